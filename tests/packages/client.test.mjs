// Tests the installed JavaScript package.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync, readdirSync } from "node:fs";
import { connect } from "node:net";
import { after, test as plainTest } from "node:test";
import { Client, Edit, NODE_CODES, Session } from "meridian-kv";
import { Queue } from "meridian-kv/recipes/queue";
import { testBatches } from "./batches.mjs";
import { testDocuments } from "./documents.mjs";
import { BINARY, Nodes, PATIENCE, PORT, serveOnce } from "./nodes.mjs";
import { testOptions } from "./options.mjs";
import { testSending } from "./sending.mjs";

const bytes = (...numbers) => new Uint8Array(numbers);
const KEYS = [".", "..", "a/../b", "a//b/", "a?b#c%2F +&x=1", "Å\u2028😀\n", bytes(255, 0, 47)];
const DIGITS = { '"\\': "9007199254740993", n: [-(2n ** 63n), 2 ** 53 - 1, 1e20, 0.1 + 0.2] };
const BINARIES = [bytes(), bytes(65), bytes(251, 255)];
const VALUES = ["7", "", "\ufeffÅ\r\n", ...BINARIES, 2n ** 64n, null, DIGITS];

const shared = new Nodes();
const SHARED = await shared.dev(PORT);
after(() => shared.close());

const test = (name, run) => plainTest(name, { timeout: 2 * PATIENCE }, run);
const at = (...endpoints) => new Client(endpoints, { timeout: PATIENCE / 2 });
const fresh = (kind = "", options = {}) => at(...SHARED).bucket(kind + randomUUID(), options);
const fails = (call, code, outcome = "not_applied") => assert.rejects(call, { code, outcome });
const same = async (call, expected) => assert.deepEqual(await call, expected);
const times = (count, call) => Promise.all(Array.from({ length: count }, (_, n) => call(n)));

async function list(entries, field = "value") {
  const found = [];
  for await (const entry of entries) found.push(entry[field]);
  return found;
}

/** Returns the next events that are no bookmarks, as [kind, key, value], and ends the watch. */
async function changes(events, count) {
  const found = [];
  for await (const { kind, key, entry } of events) {
    if (kind !== "bookmark" && found.push([kind, key, entry?.value]) === count) break;
  }
  return found;
}

function ownNodes(context) {
  const nodes = new Nodes();
  context.after(() => nodes.close());
  return nodes;
}

function node(words, variables) {
  const options = { env: { ...process.env, ...variables }, encoding: "utf8", timeout: PATIENCE };
  return execFileSync(process.execPath, words, options);
}

test("the README prints what it says", () => {
  const printed = node(["readme.mjs"], { MERIDIAN_ENDPOINTS: SHARED.join() });
  assert.equal(printed, readFileSync("readme.txt", "utf8"));
});

testBatches(test, SHARED);
testDocuments(test, SHARED);
testOptions(test, SHARED);
testSending(test, SHARED);

test("the package knows the error codes of the node", async () => {
  const { components } = (await at(...SHARED).request("GET", "/openapi.json")).value();
  assert.deepEqual(NODE_CODES, components.schemas.Code.enum.sort());
});

test("numbers keep their digits when a value is read and written back", async () => {
  const bucket = fresh();
  const numbers = "[1.10,0.12345678901234567890123,1e400,-0,1E2,10769150350006150715113082367]";
  await bucket.put("k", `{"a":${numbers},"b":2.50,"c":2.50}`, { contentType: "application/json" });
  await bucket.put("k", Object.assign(await bucket.get("k"), { c: 3 }));
  const { text } = await at(...SHARED).request("GET", `/v1/kv/${bucket.name}/k`);
  assert.equal(text, `{"a":${numbers},"b":2.50,"c":3}`);
  await same(bucket.increment("n", 2 ** 53 - 1, { as: "number" }), 2 ** 53 - 1);
  await fails(bucket.increment("n", 1, { as: "number" }), "unsafe_integer", "applied");
});

test("every value returns from a read, a listing and a watch", async () => {
  for (const bucket of [fresh(), fresh("strong.")]) {
    for (const [index, value] of VALUES.entries()) {
      await bucket.put(`${index}`, value);
      await same(bucket.get(`${index}`), value);
    }
    await same(list(bucket.entries()), VALUES);
    const watched = await changes(bucket.watch("", { since: "start" }), VALUES.length);
    await same(watched.sort((a, b) => a[1] - b[1]).map((change) => change[2]), VALUES);
  }
});

test("any key reaches exactly that key", async () => {
  const bucket = fresh();
  await times(KEYS.length, (index) => bucket.put(KEYS[index], index));
  const order = await list(bucket.entries());
  assert.equal(order.length, KEYS.length);
  await same(list(bucket.entries(), "key"), order.map((index) => KEYS[index]));
  await same(list(bucket.entries(bytes(255)), "key"), [KEYS.at(-1)]);
  assert.equal((await list(bucket.entries(), "key")).filter((key) => key.endsWith("/")).length, 2);
  for (const [index, key] of KEYS.entries()) {
    await same(bucket.get(key), index);
    await bucket.delete(key);
    await same(bucket.read(key), undefined);
  }
});

test("a sorted set keeps scores in order", async () => {
  const bucket = fresh();
  await same(Promise.all([bucket.rank("z", "a"), bucket.ranks("z")]), [undefined, []]);
  await same(bucket.score("z", "a&b", 0.1), 0.1);
  await same(bucket.addScore("z", "a&b", 0.2), 0.3);
  for (const score of [1e20, 5]) await same(bucket.score("z", "c", score, { keep: "highest" }), 1e20);
  await same(bucket.score("z", "d", -Infinity), -Infinity);
  await same(bucket.rank("z", "a&b", { reverse: true }), { member: "a&b", score: 0.3, rank: 1 });
  const range = { min: -Infinity, max: 1e20, offset: 2 };
  await same(bucket.ranks("z", range), [{ member: "c", score: 1e20, rank: 2 }]);
  await same(bucket.remove("z", ["c", "x"]), 1);
  const left = [{ member: "d", score: -Infinity }, { member: "a&b", score: 0.3 }];
  await same(bucket.get("z"), left);
  await same(bucket.entries().next().then(({ value }) => value.value), left);
  await assert.rejects(bucket.score("z", "d", NaN), TypeError);
  for (const number of [0, 1, 2]) await bucket.score("long", `${number}`.repeat(600_000), number);
  await same(bucket.ranks("long").then((all) => all.map(({ rank }) => rank)), [0, 1, 2]);
  await bucket.push("l", 1);
  await fails(bucket.ranks("l"), "wrong_type");
});

test("lists and streams keep their elements in order", async () => {
  const [bucket, bytes, ids] = [fresh(), new Uint8Array([255]), []];
  const values = ["é", bytes, { base64: "x" }, null];
  await same(Promise.all([bucket.pop("l"), bucket.items("l")]), [undefined, []]);
  for (const value of values) ids.push(await bucket.push("l", value));
  await same(bucket.items("l"), ids.map((id, at) => ({ id, value: values[at] })));
  await bucket.push("l", "first", { front: true });
  await bucket.replace("l", await bucket.push("l", 1, { after: ids[0] }), 2);
  for (const existed of [true, false]) await same(bucket.discard("l", ids[1]), existed);
  await same(bucket.pop("l", { back: true }), { id: ids[3], value: null });
  await same(bucket.trim("l", 3, { back: true }), 1);
  await same(bucket.get("l"), ["first", "é", 2]);
  const waits = [bucket.pop("jobs", { wait: 30_000 }), bucket.items("log", { after: "0", wait: 30_000 })];
  const [job, entry] = [await bucket.push("jobs", "a"), await bucket.append("log", { n: 1, b: bytes })];
  await same(Promise.all(waits), [{ id: job, value: "a" }, [{ id: entry, value: { n: "1", b: bytes } }]]);
  await same(bucket.items("log", { after: entry, wait: 50 }), []);
  for (const number of [0, 1, 2]) await bucket.append("long", { n: `${number}`.repeat(900_000) });
  await same(bucket.items("long", { reverse: true }).then((all) => all.map(({ value }) => value.n[0])), [..."210"]);
  await same(bucket.addDistinct("d", ["a", "b", "a"]), 2);
});

test("stock ends at zero, and documents change by field", async () => {
  const bucket = fresh();
  for (const [by, left] of [[9, 9], [-8, 1]]) await same(bucket.incrementBounded("tv", by), left);
  await assert.rejects(bucket.incrementBounded("tv", -2), { code: "insufficient", outcome: "not_applied" });
  const document = bucket.json("d");
  await document.set([], { a: 1, b: "é", tags: [0] });
  await document.merge({ b: null, c: { d: true } });
  await document.increment("a", 0.5);
  await document.push("tags", null);
  await document.remove(["tags", "0"]);
  await same(document.get(), { a: 1.5, c: { d: true }, tags: [null] });
  const numbered = (length, value) => Object.fromEntries(Array.from({ length }, (_, n) => [n, value]));
  const wide = numbered(11, numbered(990, 1));
  for (const [name, part] of Object.entries(wide)) await bucket.json("wide").merge({ "": { [name]: part } });
  await same(bucket.get("wide"), { "": wide });
  await same(document.get(["tags", "-1"]), null);
});

test("each type has its calls", async () => {
  const bucket = fresh();
  await same(bucket.increment("n"), 1);
  await same(bucket.increment("n", 2n ** 63n - 2n), 2n ** 63n - 1n);
  await bucket.reset("n");
  await same(bucket.add("s", new Set(["a&b", "c"])), 2);
  await same(bucket.remove("s", ["c", "d"]), 1);
  const asked = [["s", "a&b"], ["s", "c"], ["none", "c"]];
  await same(Promise.all(asked.map((pair) => bucket.contains(...pair))), [true, false, false]);
  await same(bucket.get("s"), ["a&b"]);
  await bucket.clear("s");
  await bucket.enable("f");
  await same(bucket.get("f"), true);
  await bucket.disable("f");
  for (const number of [5, 3]) {
    await same(bucket.observe("hi", number), 5);
    await same(bucket.observe("lo", number, { type: "min" }), number);
  }
  await same(bucket.remove("none", ["a"]), 0);
  await same(list(bucket.entries()), [false, 5, 3, 0, []]);
  await fails(bucket.increment("s"), "wrong_type");
});

test("a multi keeps what its writer has not read", async () => {
  const bucket = fresh();
  await bucket.put("m", ["draft"], { type: "multi" });
  const { value, context } = await bucket.read("m");
  await same([value, ...(await list(bucket.entries()))], [[["draft"]], [["draft"]]]);
  await fails(bucket.put("m", "blind"), "context_required");
  await times(2, (number) => bucket.put("m", number, { context }));
  await bucket.delete("m", { context });
  await same((await bucket.get("m")).sort(), [0, 1]);
  await bucket.put("m", "c", { overwrite: true });
  await same(bucket.get("m"), ["c"]);
});

test("an edit changes the fields of a map", async () => {
  const bucket = fresh();
  const first = new Edit().put(["a/~", ".."], "x").increment("n", 2n ** 60n).add("s", ["a", "b"]);
  await bucket.edit("m", first.enable("f").observe("lo", 3, { type: "min" }).add("t", ["a"]));
  await same(bucket.get("m", { path: ["a/~", ".."] }), "x");
  await same(bucket.get("m", { path: "n" }), 2n ** 60n);
  await same(bucket.contains("m", "b", { path: "s" }), true);
  const second = new Edit().delete("a/~").reset("n").remove("s", ["a"]).disable("f").clear("t");
  await bucket.edit("m", second.observe("lo", 4));
  await same(bucket.get("m"), { f: false, lo: 3, n: 0, s: ["b"], t: [] });
  await same(bucket.get("m", { path: "a/~" }), undefined);
});

test("keys expire", async () => {
  const bucket = fresh();
  await bucket.put("k", 1, { ttl: 600_000 });
  await bucket.increment("n", 1, { initialTtl: 600_000 });
  await bucket.increment("n", 1, { initialTtl: 9e6 });
  const left = await list(bucket.entries(), "expiresIn");
  await same(left.map((time) => Math.abs(time - 600_000) < PATIENCE), [true, true]);
  await same([await bucket.persist("k"), await bucket.expire("none", 1)], [true, false]);
  await same((await bucket.read("k")).expiresIn, undefined);
  await same(bucket.expire("k", 9e6), true);
  assert.ok((await bucket.read("k")).expiresIn > 8e6);
});

test("large values and listings arrive whole", async () => {
  const bucket = fresh();
  const members = await times(10_500, (number) => String(number).padStart(5, "0"));
  for (let first = 0; first < members.length; first += 500) {
    const part = members.slice(first, first + 500);
    await bucket.add("set", part);
    await bucket.edit("map", new Edit().add("b", part).put("__proto__", 1).put("c", 2));
  }
  await same(bucket.get("set"), members);
  await same(bucket.get("map"), { ["__proto__"]: 1, b: members, c: 2 });
  await same(list(bucket.entries("set")), [undefined]);
  // Each of these fills a page.
  const large = await times(3, () => new Uint8Array(randomBytes(1 << 20)));
  await times(3, (index) => bucket.put(`v${index}`, large[index]));
  await same(list(bucket.entries("v")), large);
  await same(changes(bucket.watch("v0", { since: "start" }), 1), [["change", "v0", large[0]]]);
  const listed = bucket.entries("", { start: "set", end: "v2", reverse: true, values: false });
  await same(list(listed, "key"), ["v1", "v0", "set"]);
  await fails(bucket.put("v", new Uint8Array(20 << 20)), "value_too_large");
});

test("a strong key checks conditions, and a watch resumes at a cursor", async () => {
  const bucket = fresh("strong.");
  const first = await bucket.put("k", 1, { ifAbsent: true });
  await fails(bucket.put("k", 0, { ifAbsent: true }), "condition_failed");
  const second = await bucket.put("k", 2, { ifRevision: first, ifAbsent: false });
  await same((await bucket.read("k")).revision, second);
  await same(list(bucket.entries(), "revision"), [second]);
  await fails(bucket.put("k", 0, { ifRevision: first }), "condition_failed");
  await fails(bucket.delete("k", { ifRevision: first }), "condition_failed");
  await bucket.delete("k", { ifRevision: second });
  const resumed = bucket.watch("", { since: first });
  await same(changes(resumed, 2), [["change", "k", 2], ["delete", "k", undefined]]);
  await bucket.put("other", 3);
  const lost = bucket.watch("", { since: 1e15 });
  await same(changes(lost, 2), [["reset", undefined, undefined], ["change", "other", 3]]);
});

test("a lock has one holder and fences its writes", async () => {
  const [bucket, key] = [fresh("strong."), KEYS.at(-1)];
  const first = await bucket.lock(key, async (held) => {
    await fails(bucket.lock(key, assert.fail, { wait: 100 }), "lock_held");
    const signal = AbortSignal.timeout(100);
    await assert.rejects(bucket.lock(key, assert.fail, { signal }), { name: "TimeoutError" });
    await held.write({ "..": 2n ** 60n });
    return held;
  });
  const lose = async ({ token, lease }) => {
    assert.ok(token > first.token);
    await fails(first.write({ "..": 2 }), "lock_lost");
    const lost = once(lease.signal, "abort");
    await Promise.all([lost, at(...SHARED).request("DELETE", `/v1/leases/${lease.id}`)]);
  };
  await fails(bucket.lock(key, lose, { ttl: 3000, wait: 0 }), "lock_lost", "unknown");
  await same(bucket.get(".."), 2n ** 60n);
});

test("bad input is refused and writes nothing", async () => {
  const session = new Session();
  const bucket = fresh("", { session });
  const refusals = {
    "invalid endpoints": () => new Client(SHARED[0]),
    "invalid timeout": () => new Client(SHARED, { timeout: 0 }),
    "invalid bucket": () => fresh("../"),
    "invalid level": () => fresh("", { level: "most" }),
    "invalid session": () => fresh("", { session: "token" }),
    "invalid key": () => bucket.delete(undefined),
    "invalid text": () => bucket.put("k", "\ud800"),
    "invalid time": () => bucket.put("k", 1, { ttl: "1m" }),
    "invalid header": () => bucket.put("k", 1, { context: "a\r\nb: c" }),
    "invalid number": () => bucket.increment("k", 2 ** 53),
    "invalid members": () => bucket.add("k", "abc"),
    "invalid options": () => bucket.put("k", 1, 60),
    "unknown option": () => bucket.put("k", 1, { if_absent: true }),
    "hold NaN": () => bucket.put("k", [NaN]),
    "hold a Map": () => bucket.put("k", new Map()),
    "hold undefined": () => bucket.put("k"),
    "an invalid Date": () => bucket.json("k").merge({ a: new Date(NaN) }),
    body_invalid: () => bucket.json("k").set("a", undefined),
    'invalid "as"': () => bucket.increment("k", 1, { as: "text" }),
    key_empty: () => bucket.get(""),
    key_too_long: () => bucket.put("k".repeat(5000), 1),
    invalid_parameter: () => bucket.put("k", 1, { ttl: 0 }),
    not_an_integer: () => bucket.increment("k", 2n ** 63n),
    condition_needs_strong: () => bucket.put("k", 1, { ifAbsent: true }),
    bad_token: () => bucket.put("k", 1, { context: "damaged" }),
    strong: () => bucket.lock("k", assert.fail),
    "since|cursor": () => bucket.watch("", { since: "a&b" }).next(),
  };
  await bucket.get("k");
  const { token } = session;
  for (const [text, call] of Object.entries(refusals)) {
    await assert.rejects(async () => call(), new RegExp(text));
  }
  assert.ok(token && session.token === token, "a bad context does not end the session");
  await same(list(bucket.entries()), []);
});

test("a write that misses its level fails and is not repeated", async () => {
  const answer = "HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\n{}";
  const [slow] = await serveOnce((peer) => peer.once("data", () => peer.end(answer)));
  const bucket = at(slow, ...SHARED).bucket("b", { level: "all" });
  await fails(bucket.delete("k"), "unconfirmed", "applied");
});

test("a pop that misses its level returns its item", async () => {
  const body = '{"acks":1,"wanted":3,"value":{"id":"07","value":1}}';
  const head = `HTTP/1.1 202 Accepted\r\nContent-Type: application/json\r\nContent-Length: ${body.length}`;
  const [slow] = await serveOnce((peer) => peer.once("data", () => peer.end(`${head}\r\n\r\n${body}`)));
  await same(at(slow).bucket("b", { level: "all" }).pop("l"), { id: "07", value: 1 });
});

test("a broken watch shows no half of a transaction or listing", async () => {
  const change = 'event: change\ndata: {"key":"old","type":"register","value":1}\n\n';
  const stream = (peer) => peer.once("data", () => peer.end(`HTTP/1.1 200 OK\r\n\r\n${change}`));
  const repaired = [["change", "old", 1], ["reset", undefined, undefined]];
  for (const [bucket, before] of [[fresh(), repaired], [fresh("strong."), []]]) {
    await bucket.put("new", 2);
    const [broken, served] = await serveOnce(stream);
    const events = at(broken, ...SHARED).bucket(bucket.name).watch("", { since: "start" });
    await same(changes(events, before.length + 1), [...before, ["change", "new", 2]]);
    await served;
  }
});

test("many calls share few connections and a session", async ({ signal }) => {
  const [many, serial] = [fresh("", { signal }), fresh("", { session: new Session() })];
  const warnings = [];
  process.once("warning", (warning) => warnings.push(warning));
  const files = readdirSync("/dev/fd").length;
  assert.equal(Math.max(...(await times(400, () => many.increment("n")))), 400);
  assert.ok(readdirSync("/dev/fd").length < files + 200);
  await same(times(100, () => serial.increment("n")), await times(100, (index) => index + 1));
  await same(warnings, []);
});

test("a recipe takes the client", async () => {
  const [queue, values] = [new Queue(at(...SHARED), "strong.recipe", "q"), []];
  await queue.push("a");
  await queue.work((job) => values.push(job.value));
  await same(values, ["a"]);
});

test("increments, a watch and a lock survive a killed node", async (context) => {
  const nodes = ownNodes(context);
  const endpoints = await nodes.dev(PORT + 10);
  const other = at(...[...endpoints].reverse());
  const counts = at(...endpoints).bucket("counts", { level: "quorum" });
  const watch = (name) => at(...endpoints).bucket(name).watch("k", { signal: context.signal });
  const watches = [watch("b"), watch("strong.b")];
  for (const events of watches) await same((await events.next()).value.kind, "bookmark");
  let [total, isKilled] = [0, false];
  const count = async () => {
    for (let left = 20; left > 0; left -= isKilled, total++) await counts.increment("n");
  };
  const [lossy, served] = await serveOnce(async (connection) => {
    const first = connection.pipe(connect(new URL(endpoints[0]).port, "127.0.0.1"));
    const answer = String(await once(first, "data"));
    first.destroy();
    nodes.kill(0);
    isKilled = true;
    connection.destroy();
    return answer;
  });
  const work = async (held) => {
    const unanswered = at(lossy, ...endpoints).bucket("counts", { level: "quorum" });
    await Promise.all([times(4, count), counts.get("n").then(() => unanswered.increment("n"))]);
    assert.match(await served, /^HTTP\/1.1 200/);
    await held.write({ k1: 1, k2: 2 });
    await other.bucket("b").put("k", 3);
    await same(changes(watches[0], 1), [["change", "k", 3]]);
    await same(changes(watches[1], 2), [["change", "k1", 1], ["change", "k2", 2]]);
    await fails(other.bucket("strong.b").lock("job", assert.fail, { wait: 9000 }), "lock_held");
  };
  await at(...endpoints).bucket("strong.b").lock("job", work, { ttl: 9000 });
  await nodes.restart(0);
  await same(other.bucket("counts", { level: "all" }).get("n"), total + 1);
});

test("sessions and levels avoid a node that is cut off or paused", async (context) => {
  const nodes = ownNodes(context);
  const [n1, n2, n3] = await nodes.dev(PORT + 10);
  const hasty = (timeout, ...endpoints) => new Client(endpoints, { timeout });
  await nodes.cutOff(2);
  const session = new Session();
  await at(n1).bucket("b", { level: "quorum", session }).put("k", 1);
  await same(at(n3).bucket("b").get("k"), undefined);
  for (const options of [{ session: new Session(session.token) }, { level: "quorum" }]) {
    await same(at(n3, n2).bucket("b", options).get("k"), 1);
  }
  await fails(hasty(8000, n3).bucket("b", { session }).get("k"), "session_ahead");
  nodes.pause(0);
  await same(hasty(6000, n1, n2).bucket("b").increment("n"), 1);
  await fails(hasty(500, n1).bucket("b").increment("n"), "unreachable", "unknown");
  await fails(hasty(500, `http://127.0.0.1:${PORT + 50}`).bucket("b").put("k", 1), "unreachable");
});

test("a lost session begins anew", async () => {
  // No node has the write to b/k that this token names.
  const ofAnotherCluster = "AdbFC-gAQQEAkC9Vwg3EAv0B";
  const session = new Session(ofAnotherCluster);
  await same(at(...SHARED).bucket("b", { session }).get("k"), undefined);
  assert.ok(session.token && session.token !== ofAnotherCluster);
});

test("a call leaves a node that lacks its placement", async (context) => {
  const nodes = ownNodes(context);
  const [, outside] = await nodes.dev(PORT + 10);
  nodes.run(`cluster commit --yes --placement eu --copies eu=1 --endpoint ${outside}`);
  const client = at(SHARED[0], outside);
  await same(client.bucket("users@eu").increment("n"), 1);
  assert.deepEqual((await at(outside).placements())[0].nodes, { n1: 32 });
  await same(client.placements(), []);
  await fails(client.bucket("users@ch").get("n"), "placement_unknown");
});

test("a node with a full disk is left", async (context) => {
  const [http, peer] = [20, 22].map((offset) => `127.0.0.1:${PORT + offset}`);
  const words = `start --data-dir n1 --http ${http} --peer ${peer} --disk-reserve-bytes ${9e18}`;
  const full = `http://${http}`;
  await ownNodes(context).start([BINARY, ...words.split(" ")], full);
  await fails(at(full).bucket("full").increment("n"), "disk_full");
  await same(at(full, SHARED[0]).bucket("full").increment("n"), 1);
});

test("TLS and a token are checked at once", async (context) => {
  const nodes = ownNodes(context);
  nodes.run("tls init --dir ca");
  nodes.run("tls issue n1 --dir ca --out tls");
  const [http, https, peer] = [20, 21, 22].map((offset) => `127.0.0.1:${PORT + offset}`);
  const words = `start --name n1 --data-dir n1 --tls-dir tls --http ${http} --https ${https}`;
  const command = [BINARY, ...words.split(" "), "--peer", peer, "--require-token"];
  await nodes.start(command, `http://${http}`);
  const created = nodes.run("token create t --allow read,write --bucket b --data-dir n1");
  const { token } = JSON.parse(created);
  const trust = { NODE_EXTRA_CA_CERTS: `${nodes.directory}/ca/ca.pem` };
  assert.equal(node(["tls.mjs", `https://${https}`, token], trust), "fulfilled,fulfilled\n");
  assert.equal(node(["tls.mjs", `https://${https}`, ""], trust), "unauthorized,unauthorized\n");
  const began = performance.now();
  for (const address of [https, http]) {
    const refused = new Client([`https://${address}`], { token, timeout: PATIENCE }).bucket("b");
    await fails(refused.put("k", 2), "unreachable");
    await fails(refused.watch("", { signal: context.signal }).next(), "unreachable");
  }
  assert.ok(performance.now() - began < PATIENCE / 4);
});

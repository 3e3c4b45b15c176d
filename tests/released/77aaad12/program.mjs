// A program written against the JavaScript package of 77aaad12. It must run unchanged.

import assert from "node:assert/strict";
import { Bucket, Client, Edit, MeridianError, Session } from "../../../client/javascript/src/index.mjs";
import { Cart } from "../../../client/recipes/javascript/cart.mjs";
import { watch } from "../../../client/recipes/javascript/config.mjs";
import { campaign, leaders } from "../../../client/recipes/javascript/election.mjs";
import { Logins } from "../../../client/recipes/javascript/logins.mjs";
import { register } from "../../../client/recipes/javascript/naming.mjs";
import { Queue } from "../../../client/recipes/javascript/queue.mjs";
import { RateLimiter } from "../../../client/recipes/javascript/rate-limit.mjs";

const HOUR = 3_600_000;
// A node waits for others for a tenth of this time.
const TIMEOUT = 300_000;
const BYTES = new Uint8Array([255]);

const same = async (call, expected) => assert.deepEqual(await call, expected);

async function fails(call, code) {
  await assert.rejects(call, MeridianError);
  await assert.rejects(call, { code, outcome: "not_applied" });
}

async function list(entries, field) {
  const found = [];
  for await (const entry of entries) found.push(entry[field]);
  return found;
}

async function first(events, isWanted) {
  for await (const event of events) if (isWanted(event)) return event;
  throw new Error("the events have ended");
}

async function registers(bucket) {
  const values = { "r/bytes": BYTES, "r/json": { n: 2n ** 64n }, "r/text": "7" };
  for (const [key, value] of Object.entries(values)) {
    await same(bucket.put(key, value), undefined);
    await same(bucket.get(key), value);
  }
  await same(list(bucket.entries("r/"), "value"), Object.values(values));
  const listed = bucket.entries("", { start: "r/c", end: "r/u", reverse: true, values: false });
  await same(list(listed, "key"), ["r/text", "r/json"]);

  await bucket.put(BYTES, "<p>", { contentType: "text/html", ttl: HOUR });
  const { type, contentType, expiresIn, context } = await bucket.read(BYTES, { type: "register" });
  await same([type, contentType, expiresIn > 0 && expiresIn <= HOUR], ["register", "text/html", true]);
  await same([await bucket.persist(BYTES), await bucket.expire("none", HOUR)], [true, false]);
  await same((await bucket.read(BYTES)).expiresIn, undefined);
  await bucket.delete(BYTES, { context });
  await same(bucket.read(BYTES), undefined);

  await bucket.put("multi", "draft", { type: "multi" });
  await fails(bucket.put("multi", "blind"), "context_required");
  await bucket.put("multi", "a", { context: (await bucket.read("multi")).context });
  await bucket.put("multi", "b", { overwrite: true });
  await same(bucket.get("multi"), ["b"]);
}

async function numbersAndSets(bucket) {
  await same(bucket.increment("n", 1, { initialTtl: HOUR }), 1);
  await same(bucket.increment("n", 2n ** 60n), 2n ** 60n + 1n);
  await bucket.reset("n");
  await same(bucket.get("n"), 0);
  await same(bucket.incrementBounded("stock", 5), 5);
  await fails(bucket.incrementBounded("stock", -6), "insufficient");
  for (const number of [5, 3]) {
    await same(bucket.observe("high", number), 5);
    await same(bucket.observe("low", number, { type: "min" }), number);
    await same(bucket.score("board", "b", number, { keep: "highest" }), 5);
  }
  await bucket.enable("flag");
  await same(bucket.get("flag"), true);
  await bucket.disable("flag");
  await same(bucket.get("flag"), false);
  await same(bucket.add("set", new Set(["a", "b"])), 2);
  await same(bucket.remove("set", ["b", "c"]), 1);
  await same(bucket.contains("set", "a"), true);
  await bucket.clear("set");
  await same(bucket.get("set"), []);
  await same(bucket.addDistinct("seen", ["a", "b", "a"]), 2);

  await same(bucket.addScore("board", "a", 0.5), 0.5);
  await same(bucket.rank("board", "a", { reverse: true }), { member: "a", score: 0.5, rank: 1 });
  const range = { min: 0, max: Infinity, offset: 1, limit: 1 };
  await same(bucket.ranks("board", range), [{ member: "b", score: 5, rank: 1 }]);
}

async function elements(bucket) {
  const id = await bucket.push("list", "a");
  const last = { id: await bucket.push("list", BYTES, { after: id }), value: BYTES };
  await bucket.push("list", 0, { front: true });
  await bucket.replace("list", await bucket.push("list", 1, { before: last.id }), { n: 2 });
  await same(bucket.items("list", { reverse: true, limit: 1 }), [last]);
  await same(bucket.pop("list", { back: true, wait: 30_000 }), last);
  await same([await bucket.discard("list", id), await bucket.trim("list", 1)], [true, 1]);
  await same(bucket.get("list"), [{ n: 2 }]);
  const entry = { id: await bucket.append("log", { n: 1, raw: BYTES }), value: { n: "1", raw: BYTES } };
  await same(bucket.items("log", { after: "0", wait: 30_000 }), [entry]);
}

async function mapsAndDocuments(bucket) {
  const edit = new Edit().put(["address", "city"], "Rome").increment("n", 2).add("s", ["a", "b"]);
  await bucket.edit("map", edit.enable("f").observe("low", 3, { type: "min" }).add("t", ["a"]));
  await same(bucket.get("map", { path: ["address", "city"] }), "Rome");
  await bucket.edit("map", new Edit().delete("address").reset("n").remove("s", ["a"]).disable("f").clear("t"));
  await same(bucket.get("map"), { f: false, low: 3, n: 0, s: ["b"], t: [] });

  const document = bucket.json("json");
  await document.set([], { a: 1, b: 2, tags: [0] });
  await document.merge({ b: null, c: true });
  await document.increment("a", 0.5);
  await document.push("tags", "x");
  await document.remove(["tags", "0"]);
  await same(document.get(), { a: 1.5, c: true, tags: ["x"] });
}

async function strongKeys(app) {
  const older = await app.put("limit", 100, { ifAbsent: true });
  const newer = await app.put("limit", 200, { ifRevision: older });
  await fails(app.delete("limit", { ifRevision: older }), "condition_failed");
  await same((await app.read("limit")).revision, newer);
  const event = await first(app.watch("limit", { since: older }), ({ kind }) => kind !== "bookmark");
  await same([event.kind, event.key, event.entry.value], ["change", "limit", 200]);
  const work = async (held) => {
    assert.ok(held.token > newer && !held.lease.lost && !held.lease.signal.aborted);
    await fails(app.lock("lock", assert.fail, { wait: 0 }), "lock_held");
    await held.write({ limit: 300 });
    return "result";
  };
  await same(app.lock("lock", work, { value: "me", ttl: HOUR }), "result");
  await same([await app.get("limit"), await app.get("lock")], [300, undefined]);
}

async function recipes(client) {
  const cart = new Cart(client, "js", "cart");
  await cart.add("tea", 2);
  await cart.checkOut(new Map([["tea", 1]]));
  await same(cart.articles(), new Map([["tea", 1]]));
  const limiter = new RateLimiter(client, "js", { limit: 1, window: HOUR });
  await same([await limiter.hit("hits"), (await limiter.hit("hits")) > 0], [0, true]);
  const logins = new Logins(client, "js");
  const cookie = await logins.logIn("ada");
  await same(logins.verify(cookie), "ada");
  await logins.logOut(cookie);
  await same(logins.verify(cookie), undefined);

  const queue = new Queue(client, "strong.js", "jobs");
  const seen = [];
  await queue.push("job");
  await queue.work((job) => seen.push(job.value));
  const lead = async () => seen.push(await first(leaders(client, "strong.js", "leader"), Boolean));
  await campaign(client, "strong.js", "leader", { value: "me", ttl: HOUR }, lead);
  await same(seen, ["job", "me"]);
  const shutdown = new AbortController();
  const registered = register(client, "strong.js", "web/1", { value: "here", signal: shutdown.signal });
  const addresses = first(watch(client, "strong.js", { prefix: "web/" }), (keys) => keys.size > 0);
  await same(addresses, new Map([["web/1", "here"]]));
  shutdown.abort();
  await registered;
}

const endpoints = process.argv.slice(2);
const client = new Client(endpoints, { timeout: TIMEOUT });
const session = new Session();
const bucket = client.bucket("js", { session });
assert.ok(bucket instanceof Bucket && bucket.name === "js");
for (const part of [registers, numbersAndSets, elements, mapsAndDocuments]) await part(bucket);
await strongKeys(client.bucket("strong.js"));
await recipes(client);
await same(client.bucket("js@eu", { level: "all" }).increment("n"), 1);
await same((await client.placements())[0].copies, { local: 2 });
await same((await client.request("GET", "/v1/kv/js@eu/n")).value(), 1);
const other = new Client([...endpoints].reverse(), { timeout: TIMEOUT });
await same(other.bucket("js", { session: new Session(session.token) }).get("r/text"), "7");
console.log("done");

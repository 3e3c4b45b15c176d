// Tests of failover, connections and pins, mostly at mocks. client.test.mjs runs them.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { setImmediate as turn } from "node:timers/promises";
import { promisify } from "node:util";
import { Batch, Client, Edit } from "meridian-kv";
import { LOST, mock, ok, refusal, script, silent } from "./mocks.mjs";
import { PATIENCE, PORT } from "./nodes.mjs";

const within = (timeout, ...all) => new Client(all.map((it) => it.url ?? it), { timeout });
const at = (...all) => within(PATIENCE, ...all);
const times = (count, call) => Promise.all(Array.from({ length: count }, (_, n) => call(n)));
const required = (pin) => refusal(428, "pin_required", { pin });
const UNKNOWN_HEADER = refusal(400, "unknown_parameter", { detail: "unknown header `meridian-pin`" });

async function until({ signal }, isSo) {
  while (!(await isSo())) await turn(undefined, { signal });
}

export function testSending(test, nodes) {
  for (const [name, run] of Object.entries({ ...FAILOVER, ...WAITS, ...PINS })) {
    test(name, (context) => run(context, nodes));
  }
}

const FAILOVER = {
  async "only a refused call goes to another endpoint"(context) {
    const second = await script(context, ok(2));
    for (const code of ["no_majority", "rights_unreachable", "not_ready"]) {
      const first = await mock(context, ({ url }) => (url.includes("/cut") ? refusal(503, code) : ok(1)));
      const client = at(first, second);
      assert.equal(await client.bucket("cut").get("k"), 2);
      if (code === "not_ready") await until(context, () => first.probes);
      assert.deepEqual(await times(3, () => client.bucket("b").get("k")), [1, 1, 1]);
    }
  },

  async "a client leaves an endpoint that is not ready, and returns"(context) {
    const first = await mock(context, () => (first.isReady ? ok(1) : refusal(503, "not_ready")));
    const second = await script(context, ok(2));
    const client = at(first, second);
    first.isReady = false;
    await client.bucket("b").get("k");
    await until(context, () => client.endpoint === second.url);
    await until(context, async () => (await client.bucket("b").get("k")) && first.probes > 1);
    assert.equal(first.requests.length, 1);
    first.isReady = true;
    await until(context, async () => (await client.bucket("b").get("k")) === 1);
  },

  async "a push and a pop pass a machine that is off, and the program ends"(context, nodes) {
    const off = await silent(context);
    const unsent = { code: "unreachable", outcome: "not_applied" };
    await assert.rejects(within(300, off).bucket("b").pop("l"), unsent);
    const program = `import { Client } from "meridian-kv";
      const bucket = () => new Client(${JSON.stringify([off, ...nodes])}, { timeout: 6000 }).bucket("off");
      const [first, second] = [bucket(), bucket()];
      await first.push("l", "a");
      console.log((await second.pop("l")).value, await first.get("l"));`;
    const words = ["--input-type=module", "--eval", program];
    const { stdout } = await promisify(execFile)(process.execPath, words, { timeout: PATIENCE });
    assert.equal(stdout, "a []\n");
  },

  async "idle connections are closed after a network error, and when they are old"(context) {
    const dead = new Set();
    const endpoint = await mock(context, ({ socket }) => (dead.has(socket) ? LOST : ok()));
    const bucket = at(endpoint).bucket("b");
    await times(20, () => bucket.get("k"));
    for (const { socket } of endpoint.requests.splice(0)) dead.add(socket);
    assert.equal(dead.size, 20);
    await bucket.get("k");
    await bucket.get("k");
    const [, fresh, reused, ...more] = endpoint.requests.map(({ socket }) => socket);
    assert.ok(fresh === reused && more.length === 0);
    await once(fresh, "close");
  },
};

const WAITS = {
  async "calls that wait or are refused hold up no others"(context) {
    const gate = new AbortController();
    const opened = once(gate.signal, "abort");
    const endpoint = await mock(context, async ({ method, url }) => {
      if (/@eu|quorum/.test(url) || (method === "POST" && url.includes("key64=aw"))) await opened;
      return url.includes("/refused") && !gate.signal.aborted ? refusal(503, "not_ready") : ok();
    });
    const client = within(4 * PATIENCE, endpoint);
    const calls = [
      () => client.bucket("b").incrementBounded("k", -1),
      () => client.bucket("b@eu").get("k"),
      () => client.bucket("b", { level: "quorum" }).get("k"),
      () => client.bucket("refused").get("k"),
    ];
    const waiting = calls.map((call) => times(100, call));
    await Promise.all([client.bucket("b").get("k"), client.bucket("b").incrementBounded("other", -1)]);
    gate.abort();
    await Promise.all(waiting);
  },

  async "a call that was only refused ends with that refusal"(context) {
    const waits = [];
    const endpoint = await mock(context, async ({ url }) => {
      waits.push(Number(/timeout=(\d+)ms/.exec(url)[1]));
      // The node waits as long as it may.
      await new Promise((resolve) => setTimeout(resolve, waits.at(-1)));
      return refusal(503, "rights_unreachable");
    });
    const sale = within(6000, endpoint, `http://127.0.0.1:${PORT + 50}`).bucket("b").incrementBounded("k", -1);
    await assert.rejects(sale, { code: "rights_unreachable", outcome: "not_applied", pin: null });
    assert.ok(waits.reduce((sum, wait) => sum + wait) <= 6000, String(waits));
  },

  async "the code of a newer node reaches the program"(context) {
    const endpoint = await script(context, refusal(409, "from_the_future"));
    await assert.rejects(at(endpoint).bucket("b").get("k"), { code: "from_the_future" });
  },
};

const PINS = {
  async "exactly the writes that could count twice have a pin"(context) {
    const endpoint = await script(context, ok({ results: [{ status: 200, value: 1 }] }, "p"));
    const client = at(endpoint);
    const [b, document] = [client.bucket("b"), client.bucket("b").json("k")];
    await Promise.all([b.put("k", 1), b.add("k", ["a"]), b.addScore("k", "a"), b.pop("k")]);
    await Promise.all([document.set("a", 1), b.edit("k", new Edit().increment("n"))]);
    await Promise.all([client.bucket("strong.b").push("k", 1), client.batch(new Batch().push("b", "k", 1))]);
    assert.deepEqual(endpoint.pins.splice(0), Array(8).fill(undefined));
    await Promise.all([b.push("k", 1), b.push("k", 1, { after: "1" }), b.append("k", { a: 1 })]);
    await Promise.all([b.increment("k"), b.incrementBounded("k", 1), document.push("a", 1)]);
    await document.remove(["a", "-1"]);
    await client.batch(new Batch().push("b", "k", 1), { atomic: true });
    await client.bucket("other").push("k", 1);
    assert.deepEqual(endpoint.pins, [...Array(8).fill("p"), "new"]);
  },

  async "a call takes better pins until an attempt with one may be applied"(context) {
    const first = await script(context, LOST, required("a"), required("b"), LOST, required("c"));
    const error = await within(3000, first).bucket("b").push("k", 1).catch((it) => it);
    assert.deepEqual(first.pins.splice(0, 4), ["new", "new", "a", "b"]);
    assert.deepEqual(new Set(first.pins), new Set(["b"]));
    assert.deepEqual([error.code, error.outcome, error.pin], ["unreachable", "unknown", "b"]);
    assert.deepEqual(new Set(first.requests.map(({ key }) => key)), new Set([error.idempotencyKey]));

    const later = await script(context, required("d"), ok());
    const refusing = at(await script(context, refusal(413, "request_too_large")));
    const refused = await refusing.repeat(error).catch((it) => it);
    assert.deepEqual([refused.code, refused.outcome], ["request_too_large", "unknown"]);
    await at(later).repeat(refused);
    assert.deepEqual([later.pins, later.requests[1].key], [["b", "b"], error.idempotencyKey]);

    // Two repeats of a write without a pin could take two pins.
    const failing = at(await script(context, refusal(500, "internal", { outcome: "unknown" })));
    await assert.rejects(failing.repeat(await failing.bucket("b").push("k", 1).catch((it) => it)), TypeError);

    const lossy = await script(context, required("a"), LOST);
    const others = [await script(context, UNKNOWN_HEADER), await script(context, required("b"), ok())];
    await at(lossy, ...others).bucket("b").push("k", 1);
    assert.deepEqual(new Set(others.flatMap(({ pins }) => pins)), new Set(["a"]));
  },

  async "a wrong clock and a failed read have applied nothing"(context) {
    const expired = refusal(409, "idempotency_expired", { outcome: "unknown" });
    const client = at(await script(context, expired, refusal(500, "internal", { outcome: "unknown" }), expired));
    const increment = () => client.bucket("b").json("k").increment("n");
    await assert.rejects(increment(), { outcome: "not_applied", message: /clock/ });
    await assert.rejects(client.repeat(await increment().catch((it) => it)), { outcome: "unknown" });
    await assert.rejects(client.bucket("b").get("k"), { outcome: "not_applied" });
  },

  async "a push whose answer is lost counts once, also with less time for its repeat"(context, nodes) {
    const proxy = await mock(context, async ({ method, url, key, pin, body }) => {
      // The second attempt has the pin of the first node. Later ones reach the second node.
      const isLater = proxy.requests.length > 2;
      const target = isLater ? nodes[1] + url.replace(/timeout=\w+/, "timeout=999ms") : nodes[0] + url;
      const headers = { "idempotency-key": key, "meridian-pin": pin };
      const reply = await fetch(target, { method, headers, body });
      const answer = { status: reply.status, body: await reply.json(), pin: reply.headers.get("meridian-pin") };
      return reply.ok && !isLater ? LOST : answer;
    });
    await at(proxy).bucket("pinned").push("l", "a");
    assert.deepEqual(proxy.pins.slice(0, 3), ["new", proxy.pins[1], proxy.pins[1]]);
    assert.deepEqual(await at(...nodes).bucket("pinned", { level: "all" }).get("l"), ["a"]);
  },

  async "without pins a push stays at its endpoint, and so does an increment that may be a sale"(context) {
    for (const noPins of [UNKNOWN_HEADER, required(undefined)]) {
      const first = await script(context, noPins, LOST, LOST, ok({}), ok({}, "p"));
      const second = await script(context, ok());
      await at(first, second).bucket("b").push("k", 1);
      assert.deepEqual([first.pins, second.pins], [["new", undefined, undefined, undefined], []]);

      await at(await script(context, noPins, LOST, ok()), second).bucket("b").increment("k");
      assert.deepEqual(second.pins, []);

      const upgraded = await script(context, noPins, ok({}), ok({}, "p"));
      const bucket = at(upgraded).bucket("b");
      for (const value of [1, 2, 3]) await bucket.push("k", value);
      assert.deepEqual(upgraded.pins, ["new", undefined, undefined, "p"]);
    }
  },

  async "a batch that is not atomic is repeated only if its writes merge"(context) {
    const refused = { status: 503, code: "overloaded", detail: "", outcome: "not_applied" };
    const endpoint = await script(context, LOST, LOST, ok({ results: [refused] }));
    await assert.rejects(at(endpoint).batch(new Batch().push("b", "k", 1)), { outcome: "unknown" });
    const [{ error }] = await at(endpoint).batch(new Batch().increment("b", "k", 1, { type: "counter" }));
    assert.deepEqual([error.code, error.outcome, endpoint.requests.length], ["overloaded", "unknown", 3]);
  },
};

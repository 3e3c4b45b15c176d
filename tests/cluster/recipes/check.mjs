// Uses each JavaScript recipe at the three nodes of the arguments. mod.rs runs it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { Cart } from "../../../client/recipes/javascript/cart.mjs";
import { Client, Session, keyTarget } from "../../../client/recipes/javascript/client.mjs";
import { read, update, watch } from "../../../client/recipes/javascript/config.mjs";
import { campaign, leaders } from "../../../client/recipes/javascript/election.mjs";
import { withLock } from "../../../client/recipes/javascript/lock.mjs";
import { Logins } from "../../../client/recipes/javascript/logins.mjs";
import { register } from "../../../client/recipes/javascript/naming.mjs";
import { Queue } from "../../../client/recipes/javascript/queue.mjs";
import { RateLimiter } from "../../../client/recipes/javascript/rate-limit.mjs";
import { ShoppingCart } from "../../../client/recipes/javascript/shopping-cart.mjs";

const [N1, N2, N3] = process.argv.slice(2);
const STRONG = "strong.js";
const ODD = [".", "..", "__proto__", "a/../b", "a//b/", "a?b#c%2F +&", "Åse\u2028\x85😀\n"];

const token = `${process.env.MERIDIAN_TOKEN}\n`;
const at = (...endpoints) => new Client(endpoints, { token, timeout: 20_000 });
const map = (object) => new Map(Object.entries(object));
const next = async (states) => (await states.next()).value;

async function ask(fault) {
  console.log(fault);
  await once(process.stdin, "data");
}

async function until(isSo) {
  while (!(await isSo())) await sleep(20);
}

const reaches = (states, state) => until(async () => isDeepStrictEqual(await next(states), state));

/** Returns an endpoint that passes its first connection to `serve`, and then closes. */
async function serveOnce(serve) {
  const server = createServer((connection) => {
    server.close();
    serve(connection);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

async function keysAndTokens() {
  for (const key of ODD) {
    const cart = new Cart(at(N1), "js.keys", key);
    await cart.add(key);
    const other = new Cart(at(N2), "js.keys", key, { session: cart.session });
    assert.deepEqual(await other.articles(), new Map([[key, 1]]));
  }
  const { keys } = (await at(N1).request("GET", "/v1/kv/js.keys")).value();
  assert.deepEqual(keys.map(({ key }) => key), ODD);
  await assert.rejects(new Cart(at(N1), "js", "").articles(), { code: "key_empty" });
  await assert.rejects(new Cart(at(N1), "js", "\ud800").articles(), /invalid key/);
  await assert.rejects(new Cart(at(N1), "../tokens", "a").articles(), /invalid bucket/);
  await assert.rejects(withLock(at(N1), "js", "merging", {}, assert.fail), /invalid bucket/);
  assert.throws(() => new Client(N1), /invalid endpoints/);
  await assert.rejects(new Cart(at(N1), "other", "a").add("tea"), { code: "forbidden" });
  const stranger = new Client([N1], { token: "mdn_wrong" });
  await assert.rejects(next(watch(stranger, STRONG)), { code: "unauthorized" });
}

async function mergingKeys() {
  const session = new Session();
  const logins = (node) => new Logins(at(node), "js");
  const secret = await logins(N1).logIn({ user: "Åse" }, session);
  assert.deepEqual(await logins(N2).prolong(secret, session), { user: "Åse" });
  assert.deepEqual(await logins(N3).verify(secret), { user: "Åse" });
  await logins(N3).logOut(secret);
  assert.equal(await logins(N1).verify(secret), undefined);
  assert.equal((await logins(N3).prolong(secret)) ?? (await logins(N3).prolong("")), undefined);

  const limiter = new RateLimiter(at(N1), "js", { limit: 1, window: 1000 });
  await until(async () => (await limiter.hit("steady")) > 0);
  await until(async () => (await limiter.hit("steady")) === 0);

  const cart = new Cart(at(N1), "js", "ada", { session: new Session("damaged") });
  await Promise.all([cart.add("tea", 2), cart.add("jam")]);
  const other = new Cart(at(N2), "js", "ada", { session: new Session(cart.session.token) });
  await other.remove("jam");
  const bought = await other.articles();
  await other.add("milk");
  await other.checkOut(bought);
  await other.checkOut(new Map());
  assert.deepEqual([bought, await other.articles()], [map({ tea: 2 }), map({ milk: 1 })]);
  await Promise.all([other.checkOut(bought), other.checkOut(bought)]);
  await other.add("tea");
  assert.deepEqual(await other.articles(), map({ milk: 1, tea: 1 }));
  // Two regions that check out at the same time leave a debt.
  await other.add("tea", -3);
  await other.add("tea", 2);
  assert.deepEqual(await other.articles(), map({ milk: 1, tea: 2 }));

  const shopping = new ShoppingCart(at(N1), "js", "grace");
  await shopping.remove("tea");
  for (const [sku, qty] of [["tea", 2], ["jam", 1], ["tea", 2]]) await shopping.add(sku, qty);
  const moved = new ShoppingCart(at(N2), "js", "grace", { session: shopping.session });
  assert.deepEqual(await moved.articles(), map({ tea: 4, jam: 1 }));
  await moved.remove("jam");
  await moved.checkOut(map({ tea: 3, milk: 1 }));
  assert.deepEqual(await shopping.articles(), map({ tea: 1 }));
  await shopping.add("tea", 5);
  await shopping.setQuantity("tea", 2);
  await shopping.setQuantity("jam", 2);
  assert.deepEqual(await moved.articles(), map({ tea: 2 }));
}

async function strongKeys() {
  const addOne = (node) => update(at(node), STRONG, "..", (count = 0) => count + 1);
  await Promise.all([N1, N2, N3, N1, N2, N3].map(addOne));
  assert.equal((await read(at(N2), STRONG, "..")).value, 6);

  const headers = { authorization: `Bearer ${token.trim()}` };
  for (const [key, body] of [["limit", "100"], ["version", "1.10"]]) {
    assert.ok((await fetch(`${N1}/v1/kv/${STRONG}/text/${key}`, { method: "PUT", body, headers })).ok);
  }
  const settings = watch(at(N1), STRONG, { prefix: "text/" });
  assert.deepEqual(await next(settings), map({ "text/limit": 100, "text/version": "1.10" }));
  await settings.return();
  await update(at(N2), STRONG, "text/limit", (limit = 0) => limit + 100);
  assert.equal((await read(at(N2), STRONG, "text/limit")).value, 200);
  const waiting = { body: 1, headers: { "if-none-match": "*" }, wait: 1000 };
  await at(N1).request("PUT", `/v1/kv/${STRONG}/waited`, waiting);
  assert.equal((await read(at(N2), STRONG, "waited")).value, 1);

  const producer = new Queue(at(N1), STRONG, ".");
  const items = [await producer.push("a"), await producer.push({ b: 1 })];
  const queue = new Queue(at(N2), STRONG, ".");
  await assert.rejects(queue.work((job) => assert.fail(`refused ${job.value}`)), /refused a/);
  const taken = [];
  while (await queue.work((job) => taken.push([job.key, job.value, job.attempts]), { wait: 100 }));
  assert.deepEqual(taken, [[items[0], "a", 2], [items[1], { b: 1 }, 1]]);
  await assert.rejects(queue.work(assert.fail, { signal: AbortSignal.timeout(100) }), /timeout/);
}

async function aWatchForgetsWhatALostCursorStoodFor() {
  const change = (key) => `event: change\ndata: {"key":"${key}","value":1}\n\n`;
  const events = `${change("old/1")}event: bookmark\nid: 999999999\ndata: {}\n\n${change("old/2")}`;
  const stream = (peer) => peer.once("data", () => peer.end(`HTTP/1.1 200 OK\r\n\r\n${events}`));
  const states = watch(at(await serveOnce(stream), N2), STRONG, { prefix: "old/" });
  assert.deepEqual([await next(states), await next(states)], [map({ "old/1": 1 }), map({})]);
  await states.return();
}

/** A candidate and an instance that know only n3 lose their keys, and get them again. */
async function aCut() {
  const terms = [];
  const lead = (held) => terms.push(held) === 1 && sleep(1e6, null, { signal: held.lease.signal });
  const names = leaders(at(N2), STRONG, "leader");
  const addresses = watch(at(N2), STRONG, { prefix: "web/" });
  assert.deepEqual([await next(names), await next(addresses)], [undefined, map({})]);
  const shutdown = new AbortController();
  const instance = { value: "10.0.0.7:80", ttl: 5000, signal: shutdown.signal };
  const registration = register(at(N3), STRONG, "web/1", instance);
  const candidate = campaign(at(N3), STRONG, "leader", { value: "a", ttl: 5000 }, lead);
  const listed = map({ "web/1": "10.0.0.7:80" });
  assert.deepEqual([await next(names), await next(addresses)], ["a", listed]);
  await until(() => terms.length);
  const near = new ShoppingCart(at(N1), "js", "both");
  await near.add("tea", 2);
  const far = new ShoppingCart(at(N3), "js", "both", { session: new Session(near.session.token) });
  const bought = await far.articles();
  await ask("cut n3");
  await near.add("tea");
  await far.checkOut(bought);
  await far.add("tea", 4);
  const cart = new Cart(at(N1), "js", "cut");
  await cart.add("tea");
  assert.deepEqual(await new Cart(at(N3), "js", "cut").articles(), map({}));
  const moved = new Cart(at(N3, N2), "js", "cut", { session: cart.session });
  assert.deepEqual(await moved.articles(), map({ tea: 1 }));
  const between = await withLock(at(N1), STRONG, "leader", { value: "b" }, async (held) => {
    assert.ok(terms[0].lease.lost && held.token > terms[0].token);
    await reaches(names, "b");
    await reaches(addresses, map({}));
    return held.token;
  });
  await ask("heal n3");
  for (const side of [near, far]) await until(async () => (await side.articles()).get("tea") === 5);
  await candidate;
  assert.ok(terms[1].token > between);
  await assert.rejects(terms[0].write({ fenced: "a" }), { code: "lock_lost" });
  assert.equal(await read(at(N2), STRONG, "fenced"), undefined);
  await reaches(addresses, listed);
  shutdown.abort();
  await Promise.all([registration, names.return(), addresses.return()]);
  assert.equal(await read(at(N1), STRONG, "web/1"), undefined);
}

/** n1 dies under a watch and a lock, and with a write whose answer the client never gets. */
async function aDeath() {
  const loseTheAnswer = async (connection) => {
    const node = connection.pipe(connect(new URL(N1).port, "127.0.0.1"));
    assert.match(String(await once(node, "data")), /^HTTP\/1.1 200/);
    node.destroy();
    await until(async () => (await new Cart(at(N2), "js", "once").articles()).size);
    await ask("kill n1");
    connection.destroy();
  };
  const states = watch(at(N1, N2), STRONG, { prefix: "app/" });
  assert.deepEqual(await next(states), map({}));
  const first = await withLock(at(N1, N2, N3), STRONG, "job", { ttl: 9000 }, async (held) => {
    const began = performance.now();
    const cart = new Cart(at(await serveOnce(loseTheAnswer), N1, N2), "js", "once");
    await cart.add("tea");
    assert.deepEqual(await cart.articles(), map({ tea: 1 }));
    const values = new Map(ODD.map((key) => [`app/${key}`, key]));
    await held.write(Object.fromEntries(values));
    assert.deepEqual(await next(states), values);
    await at(N3).request("DELETE", keyTarget(STRONG, "app/.."));
    values.delete("app/..");
    assert.deepEqual(await next(states), values);
    const wait = began + 9000 - performance.now();
    await assert.rejects(withLock(at(N3), STRONG, "job", { wait }, String), { code: "lock_held" });
    return held.token;
  });
  await withLock(at(N1, N3), STRONG, "job", { wait: 0 }, (held) => assert.ok(held.token > first));
  await states.return();
}

let step;
setTimeout(() => assert.fail(`${step.name} takes too long`), 120_000).unref();
const steps = [keysAndTokens, mergingKeys, strongKeys, aWatchForgetsWhatALostCursorStoodFor];
for (step of [...steps, aCut, aDeath]) await step();
console.log("done");

// The libraries from npm, with one server of the application at each of the nodes that main.rs names.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { createKeyv } from "@keyv/redis";
import { createAdapter } from "@socket.io/redis-adapter";
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { Redis } from "ioredis";
import { RedisStore as LimitStore } from "rate-limit-redis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createClient } from "redis";
import { Leaderboard } from "redis-rank";
import Redlock from "redlock";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const URLS = [process.env.REDIS_A, process.env.REDIS_B].map((address) => `redis://${address}/6`);
const LAG_MS = 1000 * Number(process.env.REDIS_LAG);
// Allowance for a short time to live, or for a message.
const PATIENCE_MS = 10_000;

const workload = (name, run) => test(name, { timeout: 60_000 }, run);
const atEachNode = (start) => Promise.all(URLS.map(start));

/** Asserts the result of a read. Where the nodes act as one Redis, it has one attempt. */
async function sees(read, expected, ms = LAG_MS) {
  const deadline = performance.now() + ms;
  let actual = await read();
  while (!isDeepStrictEqual(actual, expected) && performance.now() < deadline) {
    await pause(10);
    actual = await read();
  }
  assert.deepEqual(actual, expected);
}

async function nodeRedis(t, url) {
  const client = await createClient({ url }).connect();
  t.after(() => client.close());
  return client;
}

function ioRedis(t, url) {
  const client = new Redis(url);
  t.after(() => client.quit());
  return client;
}

async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

workload("redis-rank keeps the best, the latest and the added scores", async (t) => {
  const clients = URLS.map((url) => ioRedis(t, url));
  const boards = (updatePolicy, limitTopN) =>
    clients.map((it) => new Leaderboard(it, updatePolicy, { sortPolicy: "high-to-low", updatePolicy, limitTopN }));
  for (const [policy, score] of [["best", 7], ["replace", 2.25], ["aggregate", 9.25]]) {
    const [a, b] = boards(policy);
    await a.update([{ id: "ada", value: 7 }, { id: "bob", value: 1 }]);
    await sees(() => b.count(), 2);
    await b.updateOne("ada", 2.25);
    await sees(() => a.top(1), [{ id: "ada", score, rank: 1 }]);
    assert.deepEqual(await a.find("bob"), { id: "bob", score: 1, rank: 2 });
    assert.equal((await b.around("bob", 1)).length, 2);
    await b.clear();
    await sees(() => a.count(), 0);
  }
  const [a, b] = boards("replace", 3);
  await a.update([1, 2, 3, 4, 5].map((value) => ({ id: `p${value}`, value })));
  await sees(async () => (await b.listByScore(0, 4)).map(({ id }) => id), ["p4", "p3"]);
});

workload("Keyv shares, expires, lists and clears values", async (t) => {
  const [a, b] = URLS.map((url) => createKeyv(url, { namespace: "keyv", throwOnErrors: true }));
  t.after(() => Promise.all([a.disconnect(), b.disconnect()]));
  await a.set("user", { id: 42 });
  await sees(() => b.get("user"), { id: 42 });
  assert.equal(await b.delete("user"), true);
  await sees(() => a.has("user"), false);

  await a.set("brief", "value", 2000);
  await sees(() => b.get("brief"), "value");
  await sees(() => b.store.has("brief"), false, PATIENCE_MS);

  const entries = Array.from({ length: 150 }, (_, value) => ({ key: `item-${value}`, value }));
  const keys = entries.map(({ key }) => key);
  await a.setMany(entries);
  await sees(() => b.getMany(keys), [...keys.keys()]);
  const listed = async (keyv) => {
    const found = new Set();
    for await (const [key] of keyv.store.iterator("keyv")) found.add(key);
    return found;
  };
  assert.deepEqual(await listed(b), new Set(keys));
  await b.clear();
  await sees(() => listed(a), new Set());
});

workload("connect-redis shares a login, and a logout ends it", async (t) => {
  const [a, b] = await atEachNode(async (url) => {
    const store = new SessionStore({ client: await nodeRedis(t, url) });
    const options = { secret: "only for this test", resave: false, saveUninitialized: false };
    const app = express().use(session({ ...options, store, cookie: { maxAge: 600_000 } }));
    app.post("/login", (request, response) => {
      request.session.user = "user-42";
      response.end();
    });
    app.post("/logout", (request, response, next) => {
      request.session.destroy((error) => (error ? next(error) : response.end()));
    });
    app.get("/me", (request, response) => response.send(request.session.user ?? "nobody"));
    return { store, site: await listen(t, createServer(app)) };
  });
  const login = await fetch(`${a.site}/login`, { method: "POST" });
  await login.text();
  const headers = { cookie: login.headers.get("set-cookie").split(";")[0] };
  const user = async ({ site }) => (await fetch(`${site}/me`, { headers })).text();
  await sees(() => user(b), "user-42");
  assert.equal(await user(a), "user-42");
  assert.equal(await b.store.length(), 1);
  assert.equal((await fetch(`${b.site}/logout`, { method: "POST", headers })).status, 200);
  // Each of these requests prolongs the session while it is there. That must not bring it back.
  await sees(() => user(a), "nobody");
  assert.equal(await user(b), "nobody");
  assert.equal(await a.store.length(), 0);
});

workload("rate-limit-redis admits exactly its limit", async (t) => {
  const servers = await atEachNode(async (url) => {
    const client = await nodeRedis(t, url);
    const store = new LimitStore({ sendCommand: (...words) => client.sendCommand(words) });
    const limiter = rateLimit({ windowMs: 600_000, limit: 10, store, keyGenerator: () => "client" });
    const app = express().use(limiter, (request, response) => response.end());
    return { store, site: await listen(t, createServer(app)) };
  });
  const hits = () => Promise.all(servers.map(async ({ store }) => (await store.get("client"))?.totalHits || 0));
  for (let number = 1; number <= 14; number++) {
    const { status } = await fetch(servers[number % 2].site);
    assert.equal(status, number <= 10 ? 200 : 429);
    await sees(hits, [number, number]);
  }
  await servers[0].store.resetKey("client");
  await sees(hits, [0, 0]);
  assert.equal((await fetch(servers[1].site)).status, 200);
});

for (const [name, connect] of Object.entries({ redis: nodeRedis, ioredis: ioRedis })) {
  workload(`rate-limiter-flexible on ${name} admits exactly its points`, async (t) => {
    const options = { points: 10, duration: 600, keyPrefix: name, useRedisPackage: name === "redis" };
    const limiters = await atEachNode(
      async (url) => new RateLimiterRedis({ ...options, storeClient: await connect(t, url) }),
    );
    const [a, b] = limiters;
    const refused = (error) => (error instanceof RateLimiterRes ? false : Promise.reject(error));
    const admits = (limiter, key) => limiter.consume(key).then(() => true, refused);
    const consumed = (key) => Promise.all(limiters.map(async (each) => (await each.get(key))?.consumedPoints));
    for (let number = 1; number <= 14; number++) {
      assert.equal(await admits(limiters[number % 2], "steady"), number <= 10);
      await sees(() => consumed("steady"), [number, number]);
    }

    const burst = Array.from({ length: 40 }, (_, number) => admits(limiters[number % 2], "burst"));
    const admitted = (await Promise.all(burst)).filter(Boolean).length;
    // Each region may admit the limit before it hears of the other.
    assert.ok(admitted >= 10 && admitted <= (LAG_MS ? 20 : 10), `${admitted} were admitted`);
    await sees(() => consumed("burst"), [40, 40]);

    await a.block("blocked", 2);
    await sees(() => consumed("blocked"), [11, 11]);
    assert.equal(await admits(b, "blocked"), false);
    await sees(() => consumed("blocked"), [undefined, undefined], PATIENCE_MS);
    assert.equal(await admits(b, "blocked"), true);
  });
}

workload("redlock excludes on all of its resources", async (t) => {
  const clients = URLS.map((url) => ioRedis(t, url));
  const [a, b] = clients.map((client) => new Redlock([client], { retryCount: 0 }));
  const errors = [];
  for (const redlock of [a, b]) redlock.on("clientError", (error) => errors.push(error));
  const held = () => clients[1].exists("seat:1", "seat:2");
  const lock = await a.lock(["seat:1", "seat:2"], 60_000);
  await sees(held, 2);
  await assert.rejects(b.lock(["seat:2", "seat:3"], 60_000), Redlock.LockError);
  await lock.extend(600_000);
  await sees(async () => (await clients[1].ttl("seat:2")) > 500, true);
  await lock.unlock();
  await sees(held, 0);
  await (await b.lock(["seat:2", "seat:3"], 60_000)).unlock();
  assert.deepEqual(errors, []);
});

workload("the socket.io adapter reaches the sockets of the other server", async (t) => {
  const sockets = [];
  const servers = [];
  // Before the connections to Redis, which the adapters use while they close.
  t.after(async () => {
    for (const socket of sockets) socket.close();
    for (const server of servers) await server.close();
  });
  const [a, b] = await atEachNode(async (url) => {
    const http = createServer();
    const server = new Server(http, { adapter: createAdapter(ioRedis(t, url), ioRedis(t, url)) });
    server.on("connection", (socket) => socket.join(socket.handshake.query.room));
    servers.push(server);
    return { server, site: await listen(t, http) };
  });
  const visit = async (room) => {
    const socket = io(b.site, { query: { room }, transports: ["websocket"], forceNew: true });
    const received = [];
    socket.on("news", (news) => received.push(news));
    sockets.push(socket);
    await once(socket, "connect");
    return received;
  };
  const [member, outsider] = [await visit("room"), await visit("lobby")];
  // The adapter does not wait for its subscriptions, so even one Redis needs this wait.
  await sees(() => a.server.of("/").adapter.serverCount(), 2, PATIENCE_MS);
  a.server.to("room").emit("news", Buffer.from([0xff, 0]));
  a.server.emit("news", "for all");
  await sees(() => member, [Buffer.from([0xff, 0]), "for all"], PATIENCE_MS);
  await sees(() => outsider, ["for all"], PATIENCE_MS);
  const inRoom = await a.server.in("room").fetchSockets();
  assert.deepEqual(
    inRoom.map(({ id }) => id),
    [sockets[0].id],
  );
  b.server.on("question", (answer) => answer("from b"));
  assert.deepEqual(await a.server.serverSideEmitWithAck("question"), ["from b"]);
});

// Socket.IO's sharded adapter, with a server at each of REDIS_A and REDIS_B. The servers listen on
// the two ports in SITE_PORTS.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { createShardedAdapter } from "@socket.io/redis-adapter";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const ADDRESSES = [process.env.REDIS_A, process.env.REDIS_B];
const PORTS = process.env.SITE_PORTS.split(" ").map(Number);
const NUMBERS = [...Array(100).keys()];

/** Starts a server and its client, which keeps the numbers that it gets from each server. */
async function start(t, address, port) {
  const connect = () => createClient({ url: `redis://${address}` }).connect();
  const [publisher, subscriber, http] = [await connect(), await connect(), createServer()];
  const server = new Server(http, { adapter: createShardedAdapter(publisher, subscriber) });
  server.on("connection", (socket) => socket.join("room"));
  await once(http.listen(port, "127.0.0.1"), "listening");
  const socket = io(`http://127.0.0.1:${port}`, { transports: ["websocket"] });
  t.after(async () => {
    socket.close();
    await server.close();
    await Promise.all([publisher.close(), subscriber.close()]);
  });
  const received = { all: [[], []], room: [[], []] };
  socket.on("news", (audience, sender, number) => received[audience][sender].push(number));
  await once(socket, "connect");
  return { server, publisher, socket, received };
}

test("the socket.io sharded adapter delivers all broadcasts", { timeout: 60_000 }, async (t) => {
  const sites = await Promise.all(ADDRESSES.map((address, at) => start(t, address, PORTS[at])));
  // The adapter does not wait for its subscriptions, so even one Redis needs this wait.
  for (const { publisher } of sites) {
    for (const channel of ["socket.io#/#", "socket.io#/#room#"]) {
      const count = async () => (await publisher.pubSubShardNumSub(channel))[channel];
      while ((await count()) < 2) await pause(10, null, { signal: t.signal });
    }
  }
  for (const number of NUMBERS) {
    sites.forEach(({ server }, sender) => {
      server.emit("news", "all", sender, number);
      server.to("room").emit("news", "room", sender, number);
    });
  }
  const count = () => sites.flatMap(({ received }) => Object.values(received).flat(2)).length;
  const deadline = performance.now() + 10_000;
  while (count() < 8 * NUMBERS.length && performance.now() < deadline) await pause(10);
  for (const { received } of sites) {
    assert.deepEqual(received, { all: [NUMBERS, NUMBERS], room: [NUMBERS, NUMBERS] });
  }

  // A request waits for as many answers as PUBSUB SHARDNUMSUB counts servers.
  const members = await sites[0].server.in("room").fetchSockets();
  assert.deepEqual(members.map(({ id }) => id).sort(), sites.map(({ socket }) => socket.id).sort());
});

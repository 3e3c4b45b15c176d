// Socket.IO's streams adapter on database 0, with a server at each of REDIS_A and REDIS_B.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { createAdapter } from "@socket.io/redis-streams-adapter";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const NUMBERS = [...Array(100).keys()];

/** Starts a server and its client, which keeps the numbers that it gets from each server. */
async function start(t, address) {
  const [redis, http] = [new Redis(`redis://${address}`), createServer()];
  const server = new Server(http, { adapter: createAdapter(redis) });
  await once(http.listen(0, "127.0.0.1"), "listening");
  const socket = io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  t.after(async () => {
    socket.close();
    await server.close();
    await redis.quit();
  });
  const [greeted, received] = [new Set(), [[], []]];
  socket.on("hello", (sender) => greeted.add(sender));
  socket.on("news", (sender, number) => received[sender].push(number));
  return { server, greeted, received };
}

test("the socket.io streams adapter delivers all broadcasts", { timeout: 60_000 }, async (t) => {
  const sites = [await start(t, process.env.REDIS_A), await start(t, process.env.REDIS_B)];
  const broadcast = async (event, ...values) => {
    sites.forEach(({ server }, sender) => server.emit(event, sender, ...values));
    await pause(50, null, { signal: t.signal });
  };
  // An adapter misses the entries before its first read, on one Redis too.
  while (sites.some(({ greeted }) => greeted.size < 2)) await broadcast("hello");
  for (const number of NUMBERS) await broadcast("news", number);
  const missing = () => 400 - sites.flatMap(({ received }) => received.flat()).length;
  for (const deadline = performance.now() + 10_000; missing() && performance.now() < deadline; ) await pause(10);
  for (const { received } of sites) assert.deepEqual(received, [NUMBERS, NUMBERS]);
});

// node-redis with its local cache at REDIS_A. REDIS_B is the home of that node, or the node itself.
// WRITERS has the URLs at which the keys are changed: of Redis ports, and of the bucket over HTTP.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { BasicClientSideCache, createClient } from "redis";

// Maximum time for which the cache may serve a value after its change has reached the home.
const STALE_MS_MAX = 1000;
// The values of the key, one after the other. A null deletes it.
const VALUES = [...Array(20).keys()].map((number) => (number % 4 === 3 ? null : `v${number}`));

async function connect(t, url, options) {
  const client = await createClient({ url, ...options }).connect();
  t.after(() => client.close());
  return client;
}

/** Returns a function that sets a key at this URL, or deletes it if the value is null. */
async function writer(t, url) {
  if (url.startsWith("redis:")) {
    const client = await connect(t, url);
    return (key, value) => (value === null ? client.del(key) : client.set(key, value));
  }
  return async (key, body) => {
    const response = await fetch(`${url}/${key}`, { method: body === null ? "DELETE" : "PUT", body });
    assert.ok(response.ok, await response.text());
  };
}

/** Reads a key until the cache answers. Every read must return the value. */
async function fill(t, { client, cache }, key, value) {
  const hits = cache.stats().hitCount;
  while (cache.stats().hitCount === hits) {
    t.signal.throwIfAborted();
    assert.equal(await client.get(key), value);
  }
}

/** Reads until the cache has the new value. Returns for how long it was behind the home. */
async function follow(t, client, home, key, value) {
  while ((await home.get(key)) !== value) {
    // These reads race with the change, and must not leave the old value in the cache.
    await client.get(key);
    await pause(1, null, { signal: t.signal });
  }
  const arrived = performance.now();
  for (let staleMs = 0; ; staleMs = performance.now() - arrived) {
    const served = await client.get(key);
    if (served === value) return staleMs;
    assert.ok(staleMs <= STALE_MS_MAX, `${served} is served ${staleMs} ms after ${value} arrived`);
    await pause(1);
  }
}

for (const url of process.env.WRITERS.split(" ")) {
  test(`node-redis's cache follows the writes at ${url}`, { timeout: 60_000 }, async (t) => {
    const [cache, write] = [new BasicClientSideCache(), await writer(t, url)];
    const options = { RESP: 3, clientSideCache: cache };
    const client = await connect(t, `redis://${process.env.REDIS_A}`, options);
    const home = await connect(t, `redis://${process.env.REDIS_B}`);
    const [key, named, times] = [crypto.randomUUID(), [], []];
    cache.on("invalidate", (invalidated) => named.push(invalidated?.toString()));
    await fill(t, { client, cache }, key, null);
    for (const value of VALUES) {
      const [staleMs] = await Promise.all([follow(t, client, home, key, value), write(key, value)]);
      times.push(staleMs);
      await fill(t, { client, cache }, key, value);
    }
    // A busy node may drop the whole cache instead, but that must be the exception.
    const count = named.filter((name) => name === key).length;
    assert.ok(count > VALUES.length / 2, `only ${count} invalidations have named the key`);
    const behindMs = Math.max(...times).toFixed(1);
    t.diagnostic(`${cache.stats().hitCount} hits, at most ${behindMs} ms behind the home`);
  });
}

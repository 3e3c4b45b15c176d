// Tests of options that meet other features. client.test.mjs runs them at its nodes.

import assert from "node:assert/strict";
import { Client, Edit, Session } from "meridian-kv";
import { PATIENCE } from "./nodes.mjs";

const same = async (call, expected) => assert.deepEqual(await call, expected);

export function testOptions(test, endpoints) {
  const client = new Client(endpoints, { timeout: PATIENCE / 2 });

  test("a bucket with a level lists its keys", async () => {
    const bucket = client.bucket("listed-at-quorum", { level: "quorum" });
    await bucket.put("k", 1);
    await same(Array.fromAsync(bucket.entries(), (entry) => entry.key), ["k"]);
  });

  test("a raw field is stored without quotes", async () => {
    const [bucket, raw] = [client.bucket("raw-fields"), { raw: true }];
    await bucket.edit("m", new Edit().put("name", "Ada", raw).put("photo", new Uint8Array([255]), raw));
    await bucket.edit("m", new Edit().put("photo", (await bucket.get("m")).photo, raw));
    const name = await bucket.read("m", { path: "name" });
    assert.deepEqual([name.value, name.contentType.split(";")[0]], ["Ada", "text/plain"]);
    assert.deepEqual([...(await bucket.get("m", { path: "photo" }))], [255]);
  });

  test("a push and an increment in a document set its time to live", async () => {
    const bucket = client.bucket("expiring-documents");
    await bucket.json("pushed").push("items", 1, { ttl: 600_000 });
    await bucket.json("counted").increment("n", 1, { ttl: 600_000 });
    for (const key of ["pushed", "counted"]) assert.ok((await bucket.read(key)).expiresIn > 0, key);
  });

  test("a signal ends a call that waits for its turn in a session", async () => {
    const [session, stop] = [new Session(), new AbortController()];
    const inSession = (signal) => client.bucket("turns", { session, signal });
    const popped = inSession().pop("jobs", { wait: 60_000 });
    const queued = inSession(stop.signal).put("k", 1);
    stop.abort();
    await assert.rejects(queued, { name: "AbortError" });
    await client.bucket("turns").push("jobs", "first");
    assert.equal((await popped).value, "first");
    await same(inSession().get("k"), undefined);
  });
}

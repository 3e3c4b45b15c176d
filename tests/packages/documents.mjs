// Tests of `update`. client.test.mjs runs them at its nodes.

import assert from "node:assert/strict";
import { Batch, Client } from "meridian-kv";
import { PATIENCE } from "./nodes.mjs";

const same = async (call, expected) => assert.deepEqual(await call, expected);

export function testDocuments(test, endpoints) {
  const client = new Client(endpoints, { timeout: PATIENCE / 2 });
  test("an update writes only its changes, and begins again after a conflict", () => updates(client));
}

async function updates(client) {
  const bucket = client.bucket("updates");
  const document = bucket.json("d");
  await same(document.update(() => {}), undefined);
  await same(document.update(() => ({ n: [1] }), { ttl: 600_000 }), { n: [1] });
  assert.ok((await bucket.read("d")).expiresIn > 0);
  await same(document.update(() => {}, { ttl: 6_000_000 }), { n: [1] });
  assert.ok((await bucket.read("d")).expiresIn > 600_000);
  await same(bucket.json("none").update(() => {}, { ttl: 600_000 }), undefined);
  const seen = [];
  const tenfold = async (value) => {
    seen.push(value.n[0]);
    await document.increment("credit");
    if (seen.length === 1) await document.increment(["n", -1]);
    value.n[0] *= 10;
  };
  await same(document.update(tenfold), { credit: 1, n: [20] });
  assert.deepEqual([seen, await document.get()], [[1, 2], { credit: 2, n: [20] }]);
  await same(document.update((n) => n + 0.5, { path: ["n", 0] }), 20.5);
  await assert.rejects(document.update((value) => value.n.push(1)), /not both/);
  await same(document.get(["n", 0]), 20.5);
  const batch = new Batch().update("updates", "e", undefined, [1]).update("updates", "d", undefined, [1]);
  const codes = (await client.batch(batch)).map((result) => result.error?.code);
  assert.deepEqual([codes, await bucket.get("e")], [[undefined, "condition_failed"], [1]]);
}

// Uses the types of the installed package. tsc checks this file, and fails if an error is gone.

import { Client } from "meridian-kv";
import { Queue } from "meridian-kv/recipes/queue";

const client = new Client([]);
const bucket = client.bucket("b");
// @ts-expect-error: There is no such level.
client.bucket("b", { level: "most" });
// @ts-expect-error: A revision is a number.
await bucket.put("k", 1, { ifRevision: "1" });
/** @type {number} */
// @ts-expect-error: The value may be a BigInt.
export const count = await bucket.increment("k");
/** @type {[import("meridian-kv").Entry | undefined, number, string]} */
export const results = [
  await bucket.read("k"),
  await bucket.lock("k", (held) => held.token),
  await new Queue(client, "strong.b", "q").push(1),
];

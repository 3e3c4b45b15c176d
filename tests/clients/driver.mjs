// Makes the calls of `driver.rs` with the JavaScript package.

import { createInterface } from "node:readline";
import { Client, MeridianError } from "meridian-kv";
import { decode } from "meridian-kv/recipes/client";

/** @type {Record<string, (bucket: import("meridian-kv").Bucket, key: string, value: string) => Promise<unknown>>} */
const CALLS = {
  get: (bucket, key) => bucket.get(key),
  put: (bucket, key, value) => bucket.put(key, value),
  delete: (bucket, key) => bucket.delete(key),
  increment: (bucket, key, value) => bucket.increment(key, Number(value)),
  stock: (bucket, key, value) => bucket.incrementBounded(key, Number(value)),
  sell: (bucket, key, value) => bucket.incrementBounded(key, -Number(value)),
  push: (bucket, key, value) => bucket.push(key, value),
  pop: async (bucket, key, value) => (await bucket.pop(key, { wait: Number(value) * 1000 }))?.value,
  append: (bucket, key, value) => bucket.append(key, { v: value }),
  "json-push": (bucket, key, value) => bucket.json(key).push("items", value),
  "json-remove": (bucket, key, value) => bucket.json(key).remove(["items", value]),
  "json-credit": (bucket, key, value) => bucket.json(key).increment("credit", Number(value)),
  "json-update": (bucket, key, value) => update(bucket.json(key), value),
  "json-set": (bucket, key, value) => bucket.json(key).set([], decode(value)),
  "json-integer": (bucket, key, value) => bucket.json(key).merge({ n: BigInt(value) }),
  "json-float": (bucket, key, value) => bucket.json(key).merge({ n: Number(value) }),
  "put-float": (bucket, key, value) => bucket.put(key, { n: Number(value) }),
  "json-copy": async (bucket, key, value) => bucket.json(value).set([], await bucket.json(key).get()),
};

/** @type {Client} */
let client;
/** The last error for each bucket and key. */
const errors = new Map();

/**
 * Changes a cart like `update` in `driver.rs`. It copies the items, as many programs do.
 * @param {import("meridian-kv").Document} document
 * @param {string} change
 * @returns {Promise<unknown>}
 */
async function update(document, change) {
  const [verb, digits] = change.split(":");
  const number = Number(digits);
  let runs = 0;
  let chosen;
  const apply = (/** @type {{items: Record<string, unknown>[]}} */ cart = { items: [] }) => {
    const items = cart.items.map((item) => ({ ...item }));
    const index = number % items.length;
    runs++;
    chosen = ["add", "reverse"].includes(verb) ? undefined : cart.items[index];
    if (verb === "add") items.push({ sku: number });
    else if (verb === "reverse") items.reverse();
    else if (chosen && verb === "remove") items.splice(index, 1);
    else if (chosen) items[index][verb] = number;
    return { ...cart, items };
  };
  await document.update(apply, { id: "sku" });
  return [runs, chosen ?? null];
}

/**
 * Makes a call, and returns its result as text.
 * @param {string} name
 * @param {string[]} words
 * @returns {Promise<string>}
 */
async function call(name, words) {
  if (name === "connect") {
    client = new Client(words.slice(1), { timeout: Number(words[0]) * 1000 });
    return "ok";
  }
  const [level, bucket, key, argument] = words;
  try {
    const options = { level: /** @type {import("meridian-kv").Level} */ (level) };
    if (name === "repeat") return await client.repeat(errors.get(`${bucket}/${key}`)).then(() => "ok");
    const value = await CALLS[name](client.bucket(bucket, options), key, argument);
    return ["get", "pop", "json-update"].includes(name) ? `ok ${JSON.stringify(value ?? null)}` : "ok";
  } catch (error) {
    const text = JSON.stringify(String(error));
    if (error instanceof MeridianError) {
      errors.set(`${bucket}/${key}`, error);
      const isPinned = error.outcome === "unknown" && error.pin && error.idempotencyKey;
      return `${error.outcome}${isPinned ? " pinned" : ""} ${error.code} ${text}`;
    }
    return error instanceof TypeError ? `not_applied invalid ${text}` : `crashed ${text}`;
  }
}

for await (const line of createInterface(process.stdin)) {
  const [number, name, ...words] = line.split(" ");
  call(name, words).then((result) => console.log(`${number} ${result}`));
}

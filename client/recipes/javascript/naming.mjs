// Naming: each instance of a service has a key with its address for as long as it runs.
//
//   await register(client, "strong.app", "web/1", { value: "10.0.0.7:80", signal: shutdown });
//
// Clients follow the addresses with `watch` of config.mjs:
//
//   for await (const addresses of watch(client, "strong.app", { prefix: "web/" })) use(addresses);

import { campaign } from "./election.mjs";

/**
 * Waits until the name is free, and holds it until `signal` aborts. After an outage it registers
 * the name again.
 * @param {import("./client.mjs").Client} client
 * @param {string} bucket
 * @param {string} key
 * @param {{value: unknown, ttl?: number, signal: AbortSignal}} options
 * @returns {Promise<void>} A promise that resolves when the name is given up.
 */
export function register(client, bucket, key, options) {
  return campaign(client, bucket, key, options, ({ lease }) => {
    if (options.signal.aborted || lease.lost) return undefined;
    return new Promise((resolve) => {
      lease.signal.addEventListener("abort", resolve);
      options.signal.addEventListener("abort", resolve, { signal: lease.signal });
    });
  });
}

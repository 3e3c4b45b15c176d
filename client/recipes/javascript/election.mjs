// An election: a lock whose value names the holder.
//
//   await campaign(client, "strong.app", "leader", { value: "a" }, async (held) => {
//     while (!held.lease.lost) await doTheLeadersWork(held.token);
//   });

import { isDeepStrictEqual } from "node:util";
import { hasCode } from "./client.mjs";
import { watch } from "./config.mjs";
import { withLock } from "./lock.mjs";

/**
 * Runs `lead` when elected, and stands again whenever the lead is lost. `lead` must return when its
 * lease is lost. If it returns earlier, the candidate resigns. `signal` withdraws a candidate that
 * waits.
 * @param {import("./client.mjs").Client} client
 * @param {string} bucket
 * @param {string} key
 * @param {{value: unknown, ttl?: number, signal?: AbortSignal}} options
 * @param {(held: import("./lock.mjs").Lock) => unknown} lead
 * @returns {Promise<void>}
 */
export async function campaign(client, bucket, key, options, lead) {
  while (!options.signal?.aborted) {
    try {
      await withLock(client, bucket, key, options, lead);
      return;
    } catch (error) {
      const isWithdrawn = options.signal?.aborted && error === options.signal.reason;
      if (!hasCode(error, "lock_lost") && !isWithdrawn) throw error;
    }
  }
}

/**
 * Yields the name of the leader, or `undefined`: at once, and then each time that it changes.
 * @param {import("./client.mjs").Client} client
 * @param {string} bucket
 * @param {string} key
 * @param {{signal?: AbortSignal}} [options]
 * @returns {AsyncGenerator<unknown, void>}
 */
export async function* leaders(client, bucket, key, { signal } = {}) {
  /** @type {unknown} */
  let last = Symbol("unknown");
  for await (const keys of watch(client, bucket, { prefix: key, signal })) {
    if (isDeepStrictEqual(keys.get(key), last)) continue;
    last = keys.get(key);
    yield last;
  }
}

// A lock with a fencing token.
//
//   await withLock(client, "strong.app", "backup", {}, async (held) => {
//     await backUp({ token: held.token, signal: held.lease.signal });
//     await held.write({ "last-backup": "monday" });
//   });

import { MeridianError, base64url, checkBucket, except, keyTarget } from "./client.mjs";
import { claim } from "./lease.mjs";

/**
 * A lock that is held. A paused program can act after it has lost the lock. So whatever it writes
 * to must refuse a token below the highest that it has seen.
 * @typedef {object} Lock
 * @property {number} token The fencing token. Each later holder has a higher one.
 * @property {import("./lease.mjs").Lease} lease
 * @property {(values: Record<string, unknown>) => Promise<void>} write Puts keys of the lock's
 *   bucket if the lock is still held, or fails with `lock_lost`.
 */

/**
 * Runs `work` with a lock. Fails with `lock_held` if another holds it for all of `wait`, and with
 * `lock_lost` after the work if the lease was lost meanwhile.
 * @template T
 * @param {import("./client.mjs").Client} client
 * @param {string} bucket
 * @param {string | Uint8Array} key
 * @param {import("./lease.mjs").ClaimOptions & {value?: unknown}} options
 * @param {(held: Lock) => T | Promise<T>} work
 * @returns {Promise<T>}
 */
export async function withLock(client, bucket, key, options, work) {
  const path = keyTarget(checkBucket(bucket, { strong: true }), key);
  const { value: body = "", signal } = options;
  const claimed = await claim(client, options, async (lease, wait) => {
    const target = `${path}&lease=${lease.id}`;
    const headers = { "if-none-match": "*" };
    const sent = client.request("PUT", target, { body, headers, wait, signal });
    return (await sent.catch(except("condition_failed")))?.revision();
  });
  const name = JSON.stringify(String(key));
  if (!claimed) throw new MeridianError("lock_held", `another holds ${name}`);
  const { lease, got: token } = claimed;

  /** @type {Lock["write"]} */
  const write = async (values) => {
    if (values instanceof Map) throw new TypeError("invalid values: use an object, not a Map");
    const puts = Object.entries(values).map(([key, put]) => ({ bucket, key, put }));
    const ops = [{ bucket, key64: base64url(key), get: true, if_match: token }, ...puts];
    const sent = client.request("POST", "/v1/batch", { body: { atomic: true, ops } });
    if (!(await sent.catch(except("condition_failed")))) {
      throw new MeridianError("lock_lost", `${name} is no longer held`);
    }
  };
  const lost = new MeridianError("lock_lost", `${name} was lost`, { outcome: "unknown" });
  try {
    const result = await work({ token, lease, write });
    if (lease.lost) throw lost;
    return result;
  } catch (error) {
    // Work that the lease's signal has aborted throws the reason, or an error with that cause.
    const causes = [error, error instanceof Error ? error.cause : undefined];
    throw lease.lost && causes.includes(lease.signal.reason) ? lost : error;
  } finally {
    await lease.end();
  }
}

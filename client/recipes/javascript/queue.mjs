// A queue of work.
//
//   const mail = new Queue(client, "strong.app", "mail");
//   await mail.push({ to: "ada" });
//   for (;;) await mail.work((job) => send(job.value));

import { checkBucket, keyTarget } from "./client.mjs";
import { claim } from "./lease.mjs";

/**
 * An item that is taken. Its `key` is the same in all `attempts`.
 * @typedef {{key: string, value: any, attempts: number, lease: import("./lease.mjs").Lease}} Job
 */

/** A queue. The item of a worker that has died returns when its lease has run out. */
export class Queue {
  /**
   * @param {import("./client.mjs").Client} client
   * @param {string} bucket
   * @param {string} name
   */
  constructor(client, bucket, name) {
    this.client = client;
    this.bucket = checkBucket(bucket, { strong: true });
    this.name = name;
  }

  /**
   * Adds an item.
   * @param {unknown} value
   * @returns {Promise<string>} Its key.
   */
  async push(value) {
    const target = keyTarget(this.bucket, this.name);
    return (await this.client.request("POST", target, { body: { op: "push", value } })).value().key;
  }

  /**
   * Handles and finishes the oldest free item.
   *
   * If `handle` throws, the item is the next to be taken again: pause before the next call, and
   * return from `handle` when `attempts` is too high. An item can be begun several times, so make
   * the work safe to repeat. Fails with `condition_failed` if the item was lost meanwhile.
   * @param {(job: Job) => unknown} handle
   * @param {import("./lease.mjs").ClaimOptions} [options]
   * @returns {Promise<boolean>} False if no item came within `wait`.
   */
  async work(handle, options = {}) {
    const claimed = await claim(this.client, options, async (lease, wait) => {
      const target = keyTarget(this.bucket, this.name, { lease: String(lease.id) });
      const take = { body: { op: "take" }, wait, signal: options.signal };
      const answer = await this.client.request("POST", target, take);
      return answer.status === 204 ? undefined : answer.value();
    });
    if (!claimed) return false;
    const { key, value, attempts, revision } = claimed.got;
    try {
      await handle({ key, value, attempts, lease: claimed.lease });
      const headers = { "if-match": `"${revision}"` };
      await this.client.request("DELETE", keyTarget(this.bucket, key), { headers });
    } finally {
      await claimed.lease.end();
    }
    return true;
  }
}

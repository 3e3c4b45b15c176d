// The client of Meridian. All times are in milliseconds.

import { Client as BaseClient } from "../../recipes/javascript/client.mjs";
import { Bucket } from "./bucket.mjs";
import { checkOptions } from "./values.mjs";

export { MeridianError, Session } from "../../recipes/javascript/client.mjs";
export { Edit } from "./values.mjs";
export { Bucket };

/** @typedef {import("./document.mjs").Document} Document */
/** @typedef {import("./values.mjs").Entry} Entry */
/** @typedef {import("./values.mjs").Item} Item */
/** @typedef {import("./values.mjs").Level} Level */
/** @typedef {import("./values.mjs").Scored} Scored */
/** @typedef {import("./values.mjs").WatchEvent} WatchEvent */
/** @typedef {import("../../recipes/javascript/lock.mjs").Lock} Lock */

/**
 * @typedef {object} Placement
 * @property {string} name
 * @property {Record<string, number>} copies The wanted number of copies in each region.
 * @property {Record<string, number>} nodes Its holders, each with its number of the 32 shards.
 * @property {number} moving
 * @property {string[]} waits_for
 * @property {string[]} old_copies
 * @property {string[]} unanswered
 */

/** Maximum number of calls that run at once, not counting locks and watches. Further ones wait. */
const CALLS_MAX = 64;

/**
 * A client that a whole program can share. It uses the first endpoint until that one fails. For
 * your own certificate authority, start Node with `NODE_EXTRA_CA_CERTS=ca.pem`.
 */
export class Client extends BaseClient {
  #begun = 0;
  #ended = 0;
  /** @type {Map<number, (value?: unknown) => void>} The calls that wait, by their number. */
  #waiting = new Map();

  /**
   * @param {string[]} endpoints
   * @param {{token?: string, timeout?: number}} [options] A call gives up after `timeout`: 10 s.
   */
  constructor(endpoints, options = {}) {
    super(endpoints, checkOptions(options, ["token", "timeout"]));
  }

  /**
   * Returns a bucket whose calls have this level, belong to this session, and end with this signal.
   * @param {string} name
   * @param {import("./bucket.mjs").BucketOptions} [options]
   * @returns {Bucket}
   */
  bucket(name, options = {}) {
    return new Bucket(this, name, options);
  }

  /**
   * Returns the placements, as `GET /v1/cluster/placements` does.
   * @returns {Promise<Placement[]>}
   */
  async placements() {
    return (await this.request("GET", "/v1/cluster/placements")).value().placements;
  }

  /**
   * Sends a request to one node after the other, until one gives a final answer. A write is applied
   * once, however often it is sent.
   * @param {string} method
   * @param {string} target
   * @param {import("../../recipes/javascript/client.mjs").RequestOptions} [options]
   * @returns {Promise<import("../../recipes/javascript/client.mjs").Answer>}
   */
  async request(method, target, options = {}) {
    // A lease must not wait behind other calls, and they must not wait behind a lock.
    const isLimited = target.startsWith("/v1/kv/") && options.wait === undefined;
    if (!isLimited) return super.request(method, target, options);
    const number = this.#begun++;
    if (number >= this.#ended + CALLS_MAX) {
      await new Promise((resolve) => this.#waiting.set(number, resolve));
    }
    try {
      return await super.request(method, target, options);
    } finally {
      const next = this.#ended++ + CALLS_MAX;
      this.#waiting.get(next)?.();
      this.#waiting.delete(next);
    }
  }
}

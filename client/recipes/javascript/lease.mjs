// Leases that renew themselves. Locks, elections, naming and queues need this file.

import { setTimeout as sleep } from "node:timers/promises";
import { MeridianError, duration } from "./client.mjs";

/** @typedef {import("./client.mjs").Client} Client */

/**
 * @typedef {object} ClaimOptions
 * @property {number} [ttl] The time for which the lease outlasts a program that has died: 15 s by
 *   default. Keep it well above the 3 s that a change of leader may take.
 * @property {number} [wait] The time to wait, without a limit by default.
 * @property {AbortSignal} [signal] A signal that ends the wait with an error.
 */

/** The time for which one request waits at a node. A node that hangs is noticed after it. */
const WAIT_MAX = 10_000;

/**
 * A lease that is renewed until `end`. It counts as lost nine tenths of `ttl` after the last
 * confirmed request was *sent*, which is before the cluster can end it.
 */
export class Lease {
  #client;
  #ttl;
  #over = new AbortController();
  #validUntil = 0;
  /** @type {ReturnType<typeof setTimeout>[]} */
  #timers = [];

  /** @type {AbortSignal} A signal that aborts when the lease is lost or ended. */
  signal = this.#over.signal;

  /**
   * @param {Client} client
   * @param {number} ttl
   * @returns {Promise<Lease>} A new lease.
   */
  static async grant(client, ttl) {
    const sent = performance.now();
    const answer = await client.request("POST", "/v1/leases", { body: { ttl: duration(ttl) } });
    return new Lease(client, answer.value().lease, ttl, sent);
  }

  /**
   * @param {Client} client
   * @param {number} id
   * @param {number} ttl
   * @param {number} sent
   */
  constructor(client, id, ttl, sent) {
    this.id = id;
    this.#client = client;
    this.#ttl = ttl;
    this.#confirm(sent);
  }

  /** @returns {boolean} True if another may have what the lease held. It stays true. */
  get lost() {
    // Timers are late after the event loop was blocked.
    if (performance.now() >= this.#validUntil) this.#lose();
    return this.signal.aborted;
  }

  /**
   * Ends the lease, which frees what it holds.
   * @returns {Promise<void>}
   */
  async end() {
    this.#lose();
    await this.#send("DELETE").catch((error) => {
      console.warn(`cannot end the lease ${this.id}, which will run out: ${error.message}`);
    });
  }

  /** @param {number} sent */
  #confirm(sent) {
    this.#validUntil = sent + 0.9 * this.#ttl;
    this.#timers.forEach(clearTimeout);
    this.#timers = [
      setTimeout(() => this.#renew(), Math.max(0, sent + this.#ttl / 3 - performance.now())),
      setTimeout(() => this.#lose(), Math.max(0, this.#validUntil - performance.now())),
    ];
  }

  async #renew() {
    while (!this.lost) {
      const sent = performance.now();
      try {
        await this.#send("PUT");
        if (!this.lost) this.#confirm(sent);
        return;
      } catch (error) {
        console.warn(`cannot renew the lease ${this.id}: ${error}`);
        if (!(error instanceof MeridianError && error.temporary)) this.#lose();
        await sleep(100);
      }
    }
  }

  #lose() {
    this.#timers.forEach(clearTimeout);
    this.#over.abort(new MeridianError("lease_lost", "the lease is over", { temporary: true }));
  }

  /** @param {string} method */
  #send(method) {
    const timeout = Math.min(this.#client.timeout, this.#ttl / 2);
    return this.#client.request(method, `/v1/leases/${this.id}`, { timeout, repeatable: true });
  }
}

/**
 * Repeats `attempt` until it gets something, also through outages.
 * @template T
 * @param {Client} client
 * @param {ClaimOptions} options
 * @param {(lease: Lease, wait: number) => Promise<T | undefined>} attempt
 * @returns {Promise<{lease: Lease, got: T} | undefined>} `undefined` when `wait` is over.
 */
export async function claim(client, { ttl = 15_000, wait = Infinity, signal }, attempt) {
  if (typeof wait !== "number" || Number.isNaN(wait)) {
    throw new TypeError(`invalid wait ${wait}: use a number of milliseconds`);
  }
  const end = performance.now() + wait;
  for (;;) {
    signal?.throwIfAborted();
    let lease;
    let isKept = false;
    try {
      lease = await Lease.grant(client, ttl);
      do {
        const got = await attempt(lease, Math.max(0, Math.min(end - performance.now(), WAIT_MAX)));
        if (lease.lost) throw lease.signal.reason;
        isKept = got !== undefined;
        if (got !== undefined) return { lease, got };
      } while (performance.now() < end);
      return undefined;
    } catch (error) {
      if (!(error instanceof MeridianError) || performance.now() >= end) throw error;
      if (!error.temporary && error.code !== "lease_not_found") throw error;
      console.warn(`trying again with a new lease: ${error.message}`);
    } finally {
      // An attempt without an answer may have succeeded. Ending its lease undoes that.
      if (!isKept) await lease?.end();
    }
    await sleep(100);
  }
}

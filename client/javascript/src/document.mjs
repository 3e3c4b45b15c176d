// The calls on a JSON document.

import { checkOptions, checkText } from "./values.mjs";

/** @typedef {import("./bucket.mjs").Expiry} Expiry */

/**
 * The name of a member or the index of an item, or several from the document down.
 * @typedef {string | number | (string | number)[]} Path
 */

/**
 * A document that merges by field and by item. A step of a path is the name of a member, or an
 * index like 0 or -1. Writes create the document, and the objects on their path.
 */
export class Document {
  #requests;
  #key;

  /**
   * @param {import("./requests.mjs").Requests} requests
   * @param {import("./values.mjs").Key} key
   */
  constructor(requests, key) {
    this.#requests = requests;
    this.#key = key;
  }

  /**
   * @template [T=any]
   * @param {Path} [path]
   * @returns {Promise<import("./values.mjs").Named<T> | undefined>} The document or one place of
   *   it, or `undefined` if there is none.
   */
  async get(path = []) {
    return (await this.#requests.read(this.#key, { path: steps(path).map(String), type: "json" }))?.value;
  }

  /**
   * Reads the document, lets `change` edit it, and writes the differences.
   *
   * `change` gets the value at `path`, or `undefined`. It changes that in place, or returns a new
   * one. If another write has changed one of the same places, it runs again. `id` names the member
   * that identifies the items of arrays, in place of "id".
   * @template [T=any]
   * @param {(value: import("./values.mjs").Named<T> | undefined) => unknown} change
   * @param {Expiry & {path?: Path, id?: string}} [options]
   * @returns {Promise<import("./values.mjs").Named<T> | undefined>} The new value.
   */
  async update(change, options = {}) {
    const { path = [], ...rest } = checkOptions(options, ["path", "id", "ttl", "initialTtl"]);
    return this.#requests.update(this.#key, change, { ...rest, path: steps(path) });
  }

  /**
   * Applies a merge patch (RFC 7396): objects merge, `null` removes, and other values replace.
   * @param {unknown} patch
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async merge(patch, options = {}) {
    await this.#requests.post(this.#key, { op: "merge", value: patch }, options, ["ttl", "initialTtl"]);
  }

  /**
   * Replaces the value at a path. The empty array names the whole document.
   * @param {Path} path
   * @param {unknown} value
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async set(path, value, options = {}) {
    await this.#requests.post(this.#key, operation("set", path, { value }), options, ["ttl", "initialTtl"]);
  }

  /**
   * Removes a member or an item, if it exists.
   * @param {Path} path
   * @param {import("./bucket.mjs").Seen} [options]
   * @returns {Promise<void>}
   */
  async remove(path, options = {}) {
    await this.#requests.post(this.#key, operation("remove", path, {}), options, ["context"]);
  }

  /**
   * Adds to a number, or to 0. Concurrent increments add up.
   * @param {Path} path
   * @param {number | bigint} [by]
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async increment(path, by = 1, options = {}) {
    if (typeof by !== "bigint" && !Number.isFinite(by)) throw new TypeError(`invalid number ${by}`);
    await this.#requests.post(this.#key, operation("increment", path, { by }), options, ["ttl", "initialTtl"]);
  }

  /**
   * Appends to an array.
   * @param {Path} path
   * @param {unknown} value
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async push(path, value, options = {}) {
    await this.#requests.post(this.#key, operation("push", path, { value }), options, ["ttl", "initialTtl"]);
  }
}

/**
 * @param {string} op
 * @param {Path} path
 * @param {object} rest
 * @returns {object}
 */
function operation(op, path, rest) {
  return { op, type: "json", path: steps(path), ...rest };
}

/**
 * @param {Path} path
 * @returns {(string | number)[]}
 */
function steps(path) {
  const listed = Array.isArray(path) ? path : [path];
  return listed.map((step) => (Number.isSafeInteger(step) ? step : checkText(/** @type {string} */ (step))));
}

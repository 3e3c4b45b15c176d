// Reading a range of a sorted set, list or stream, in as many pages as it takes.

import { PAGE_MAX } from "./requests.mjs";
import { fromItem, fromScore } from "./values.mjs";

/** @typedef {import("./values.mjs").Item} Item */
/** @typedef {import("./values.mjs").Scored} Scored */

/**
 * @param {import("./requests.mjs").Requests} requests
 * @param {import("./values.mjs").Key} key
 * @param {{reverse?: boolean, limit?: number}} options Further ones are sent as they are.
 * @returns {Promise<Scored[]>}
 */
export async function readRanks(requests, key, options) {
  const { reverse, limit = 100, ...range } = options;
  /** @type {Scored[]} */
  const found = [];
  /** @type {string | undefined} */
  let cursor;
  while (found.length < limit) {
    const size = Math.min(limit - found.length, PAGE_MAX);
    const query = { ...range, type: "sorted", order: reverse ? "desc" : "asc", limit: size, cursor };
    /** @type {{members: any[], next?: string} | undefined} */
    const page = (await requests.read(key, query))?.value;
    found.push(...(page?.members ?? []).map((it) => ({ ...it, score: fromScore(it.score) })));
    cursor = page?.next;
    if (!cursor) break;
  }
  return found;
}

/**
 * @param {import("./requests.mjs").Requests} requests
 * @param {import("./values.mjs").Key} key
 * @param {{reverse?: boolean, limit?: number}} options Further ones are sent as they are.
 * @returns {Promise<Item[]>}
 */
export async function readItems(requests, key, options) {
  const { reverse, limit = 100, ...range } = options;
  /** @type {Item[]} */
  const found = [];
  /** @type {object | undefined} */
  let query = { ...range, order: reverse ? "desc" : "asc" };
  while (query && found.length < limit) {
    const size = Math.min(limit - found.length, PAGE_MAX);
    const entry = await requests.read(key, { ...query, limit: size });
    if (!entry) break;
    const listed = entry.value.items ?? entry.value.entries;
    if (!listed) throw new TypeError(`the key is a ${entry.type}, not a list or a stream`);
    found.push(...listed.map(fromItem));
    query = entry.value.next && { ...query, cursor: entry.value.next, wait: undefined };
  }
  return found;
}

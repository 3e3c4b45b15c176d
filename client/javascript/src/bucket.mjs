// The calls of a bucket.

import { checkBucket, duration } from "../../recipes/javascript/client.mjs";
import { follow } from "../../recipes/javascript/config.mjs";
import { withLock } from "../../recipes/javascript/lock.mjs";
import { Document } from "./document.mjs";
import { readItems, readRanks } from "./ranges.mjs";
import { PAGE_MAX, Requests, checkConsistency } from "./requests.mjs";
import { Edit, checkOptions, checkText, fromItem, fromListing, fromScore } from "./values.mjs";
import { integer, listedKey, memberList, toBody, toItem, toScore, toText } from "./values.mjs";

/** @typedef {import("../../recipes/javascript/lease.mjs").ClaimOptions} ClaimOptions */
/** @typedef {import("../../recipes/javascript/client.mjs").Session} Session */
/** @template A @typedef {import("./values.mjs").Counted<A>} Counted */
/** @template T @typedef {import("./values.mjs").Entry<Named<T>, FoundKey>} Found */
/** @template T @typedef {import("./values.mjs").Named<T>} Named */
/** @template T @typedef {import("./values.mjs").WatchEvent<Named<T>, FoundKey>} WatchEvent */
/** @typedef {import("./values.mjs").FoundKey} FoundKey */
/** @typedef {import("./values.mjs").Integer} Integer */
/** @template T @typedef {import("./values.mjs").Item<Named<T>>} Item */
/** @typedef {import("./values.mjs").Key} Key */
/** @typedef {import("./values.mjs").Path} Path */
/** @typedef {import("./values.mjs").Scored} Scored */

/**
 * @typedef {object} BucketOptions
 * @property {import("./values.mjs").Level} [level]
 * @property {Session} [session]
 * @property {AbortSignal} [signal] A signal that ends calls, watches and the wait for a lock.
 */

/**
 * @typedef {object} Expiry
 * @property {number} [ttl] The time after which the key expires.
 * @property {number} [initialTtl] The same, but only if the write creates the key.
 */

/**
 * @typedef {object} Seen
 * @property {string} [context] The context of a read. The write removes only what that has seen.
 */

const EXPIRY = ["ttl", "initialTtl"];

/** The keys of one bucket. */
export class Bucket {
  #client;
  #options;
  #requests;

  /**
   * @param {import("../../recipes/javascript/client.mjs").Client} client
   * @param {string} name
   * @param {BucketOptions} options
   */
  constructor(client, name, options) {
    checkConsistency(checkOptions(options, ["level", "session", "signal"]));
    this.name = checkBucket(name);
    this.#client = client;
    this.#options = { ...options };
    this.#requests = new Requests(client, this.name, this.#options);
  }

  /**
   * Returns the value of a key or of a map's field, or `undefined` if there is none.
   * @template [T=any]
   * @param {Key} key
   * @param {{path?: Path}} [options]
   * @returns {Promise<Named<T> | undefined>}
   */
  async get(key, options = {}) {
    return (await this.#requests.read(key, checkOptions(options, ["path"])))?.value;
  }

  /**
   * Returns a value with its type, context, revision and expiry. `type` chooses one of a key's
   * several types. `stale` reads a strong key without a majority.
   * @template [T=any]
   * @param {Key} key
   * @param {{path?: Path, type?: string, maxStaleness?: number, stale?: boolean}} [options]
   * @returns {Promise<Found<T> | undefined>}
   */
  async read(key, options = {}) {
    return this.#requests.read(key, checkOptions(options, ["path", "type", "maxStaleness", "stale"]));
  }

  /**
   * Stores a string as text, a Uint8Array as it is, and anything else as JSON. A multi that has a
   * value needs a `context`, or `overwrite`. Only strong keys take conditions.
   * @param {Key} key
   * @param {unknown} value
   * @param {Expiry & Seen & {contentType?: string, type?: "register" | "multi",
   *   overwrite?: boolean, ifRevision?: number, ifAbsent?: boolean}} [options]
   * @returns {Promise<number | undefined>} The new revision of a strong key.
   */
  async put(key, value, options = {}) {
    const known = ["contentType", "type", "context", "overwrite", "ifRevision", "ifAbsent"];
    checkOptions(options, [...EXPIRY, ...known]);
    const [bytes, usualType] = toBody(value);
    const contentType = options.contentType ?? usualType;
    const answer = await this.#requests.send("PUT", { ...options, key, contentType }, bytes);
    return answer.headers.has("meridian-revision") ? answer.revision() : undefined;
  }

  /**
   * Deletes a key of any type. A missing key is no error.
   * @param {Key} key
   * @param {Seen & {ifRevision?: number}} [options]
   * @returns {Promise<void>}
   */
  async delete(key, options = {}) {
    await this.#requests.send("DELETE", { ...checkOptions(options, ["context", "ifRevision"]), key });
  }

  /**
   * Lets a key expire.
   * @param {Key} key
   * @param {number} ttl
   * @returns {Promise<boolean>} False if there is no such key.
   */
  async expire(key, ttl) {
    return this.#requests.setExpiry(key, { op: "expire", ttl: duration(ttl) });
  }

  /**
   * Keeps a key from expiring.
   * @param {Key} key
   * @returns {Promise<boolean>} False if there is no such key.
   */
  async persist(key) {
    return this.#requests.setExpiry(key, { op: "persist" });
  }

  /**
   * Adds to a counter. With `as`, a result that needs a BigInt fails with `unsafe_integer`.
   * @template {"number" | undefined} [A=undefined]
   * @param {Key} key
   * @param {Integer} [by]
   * @param {Expiry & {as?: A}} [options]
   * @returns {Promise<Counted<A>>} The new value.
   */
  async increment(key, by = 1, options = {}) {
    return this.#requests.count(key, { op: "increment", by: integer(by) }, options, EXPIRY);
  }

  /**
   * Adds to a counter that refuses to go below zero. A negative `by` can fail with `insufficient` or
   * `rights_unreachable`.
   * @template {"number" | undefined} [A=undefined]
   * @param {Key} key
   * @param {Integer} by
   * @param {{as?: A}} [options]
   * @returns {Promise<Counted<A>>} The new value.
   */
  async incrementBounded(key, by, options = {}) {
    const query = { ...checkOptions(options, ["as"]), type: "bounded" };
    return this.#requests.count(key, { op: "increment", by: integer(by) }, query, ["type"]);
  }

  /**
   * @param {Key} key
   * @returns {Document} The calls on a JSON document.
   */
  json(key) {
    return new Document(this.#requests, key);
  }

  /**
   * Sets a counter to 0.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async reset(key, options = {}) {
    await this.#requests.post(key, { op: "reset" }, options, ["context"]);
  }

  /**
   * Adds up to 1,000 members to a set.
   * @param {Key} key
   * @param {string[] | Set<string>} members
   * @param {Expiry} [options]
   * @returns {Promise<number>} The number of new ones.
   */
  async add(key, members, options = {}) {
    const op = { op: "add", members: memberList(members) };
    return (await this.#requests.post(key, op, options, EXPIRY)).added;
  }

  /**
   * Counts up to 1,000 members.
   * @param {Key} key
   * @param {string[] | Set<string>} members
   * @param {Expiry} [options]
   * @returns {Promise<number>} The estimated number of all different ones.
   */
  async addDistinct(key, members, options = {}) {
    const query = { ...checkOptions(options, EXPIRY), type: "distinct" };
    const op = { op: "add", members: memberList(members) };
    return this.#requests.post(key, op, query, [...EXPIRY, "type"]);
  }

  /**
   * Removes up to 1,000 members from a set or a sorted set.
   * @param {Key} key
   * @param {string[] | Set<string>} members
   * @param {Seen} [options]
   * @returns {Promise<number>} The number of those that it had.
   */
  async remove(key, members, options = {}) {
    const op = { op: "remove", members: memberList(members) };
    return (await this.#requests.post(key, op, options, ["context"])).removed;
  }

  /**
   * Empties a set, a sorted set or a list.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async clear(key, options = {}) {
    await this.#requests.post(key, { op: "clear" }, options, ["context"]);
  }

  /**
   * @param {Key} key
   * @param {string} member
   * @param {{path?: Path}} [options]
   * @returns {Promise<boolean>} True if a set has the member.
   */
  async contains(key, member, options = {}) {
    const query = { ...checkOptions(options, ["path"]), contains: checkText(member) };
    return (await this.#requests.read(key, query))?.value === true;
  }

  /**
   * Gives a member of a sorted set a score, unless `keep` prefers its own.
   * @param {Key} key
   * @param {string} member
   * @param {number} score
   * @param {Expiry & {keep?: "highest" | "lowest"}} [options]
   * @returns {Promise<number>} The score that it has then.
   */
  async score(key, member, score, options = {}) {
    const { keep, ...expiry } = checkOptions(options, [...EXPIRY, "keep"]);
    const op = { op: "score", member: checkText(member), value: toScore(score), keep };
    return fromScore(await this.#requests.post(key, op, expiry, EXPIRY));
  }

  /**
   * Adds to the score of a member.
   * @param {Key} key
   * @param {string} member
   * @param {number} [by]
   * @param {Expiry} [options]
   * @returns {Promise<number>} The new score.
   */
  async addScore(key, member, by = 1, options = {}) {
    const op = { op: "increment", member: checkText(member), by: toScore(by) };
    return fromScore(await this.#requests.post(key, op, options, EXPIRY));
  }

  /**
   * Returns a member's score and rank. With `reverse`, the highest has rank 0.
   * @param {Key} key
   * @param {string} member
   * @param {{reverse?: boolean}} [options]
   * @returns {Promise<Scored | undefined>}
   */
  async rank(key, member, options = {}) {
    const order = checkOptions(options, ["reverse"]).reverse ? "desc" : "asc";
    const found = (await this.#requests.read(key, { member: checkText(member), order }))?.value;
    return found ? { member, score: fromScore(found.score), rank: found.rank } : undefined;
  }

  /**
   * Returns up to `limit` members with scores from `min` to `max`, the lowest first.
   * @param {Key} key
   * @param {{reverse?: boolean, min?: number, max?: number, offset?: number, limit?: number}}
   *   [options] The default limit is 100.
   * @returns {Promise<Scored[]>}
   */
  async ranks(key, options = {}) {
    checkOptions(options, ["reverse", "min", "max", "offset", "limit"]);
    return readRanks(this.#requests, key, options);
  }

  /**
   * Adds an item to a list: at the back, at the front, or beside an id.
   * @param {Key} key
   * @param {unknown} value
   * @param {Expiry & {front?: boolean, after?: string, before?: string}} [options]
   * @returns {Promise<string | undefined>} Its id, unless a repeated call comes too late for that.
   */
  async push(key, value, options = {}) {
    checkOptions(options, [...EXPIRY, "front", "after", "before"]);
    const { front, after, before, ...expiry } = options;
    const op = (after ?? before) === undefined ? "push" : "insert";
    const place = { end: front ? "front" : undefined, after, before };
    return (await this.#requests.post(key, { op, ...place, ...toItem(value) }, expiry, EXPIRY)).id;
  }

  /**
   * Takes the first item of a list, or the last. It is never repeated, so an item is lost with its
   * answer. It returns the item even if too few nodes have the removal yet.
   * @template [T=any]
   * @param {Key} key
   * @param {{back?: boolean, wait?: number}} [options] `wait` is at most a minute.
   * @returns {Promise<Item<T> | undefined>}
   */
  async pop(key, options = {}) {
    const { back, wait } = checkOptions(options, ["back", "wait"]);
    const op = { op: "pop", end: back ? "back" : "front" };
    const item = await this.#requests.take(key, op, wait);
    return item ? fromItem(item) : undefined;
  }

  /**
   * Gives an item another value. Fails with `item_not_found` if it is gone.
   * @param {Key} key
   * @param {string} id
   * @param {unknown} value
   * @returns {Promise<void>}
   */
  async replace(key, id, value) {
    await this.#requests.post(key, { op: "replace", id, ...toItem(value) }, {}, []);
  }

  /**
   * Removes an item or an entry.
   * @param {Key} key
   * @param {string} id
   * @returns {Promise<boolean>} False if there is none with this id.
   */
  async discard(key, id) {
    return (await this.#requests.post(key, { op: "remove", id }, {}, [])).removed > 0;
  }

  /**
   * Removes the first items or entries, or the last items, until `length` are left.
   * @param {Key} key
   * @param {number} length
   * @param {{back?: boolean}} [options]
   * @returns {Promise<number>} The number of removed ones.
   */
  async trim(key, length, options = {}) {
    const end = checkOptions(options, ["back"]).back ? "back" : undefined;
    const op = { op: "trim", length: integer(length), end };
    for (let sum = 0; ; ) {
      const { removed, more } = await this.#requests.post(key, op, {}, []);
      sum += removed;
      if (!more) return sum;
    }
  }

  /**
   * Adds an entry to a stream. Numbers are stored as text.
   * @param {Key} key
   * @param {Record<string, string | number | Uint8Array>} fields
   * @param {Expiry} [options]
   * @returns {Promise<string | undefined>} Its id, as for `push`.
   */
  async append(key, fields, options = {}) {
    const pairs = Object.entries(fields).map(([name, value]) => [name, toText(value)]);
    const op = { op: "append", fields: Object.fromEntries(pairs) };
    return (await this.#requests.post(key, op, options, EXPIRY)).id;
  }

  /**
   * Returns up to `limit` items of a list or entries of a stream. With `after`, which is an id or
   * "0", it waits up to `wait` for entries.
   * @template [T=any]
   * @param {Key} key
   * @param {{reverse?: boolean, after?: string, offset?: number, limit?: number, wait?: number}}
   *   [options] The default limit is 100.
   * @returns {Promise<Item<T>[]>}
   */
  async items(key, options = {}) {
    checkOptions(options, ["reverse", "after", "offset", "limit", "wait"]);
    return readItems(this.#requests, key, options);
  }

  /**
   * Turns a flag on.
   * @param {Key} key
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async enable(key, options = {}) {
    await this.#requests.post(key, { op: "enable" }, options, EXPIRY);
  }

  /**
   * Turns a flag off.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async disable(key, options = {}) {
    await this.#requests.post(key, { op: "disable" }, options, ["context"]);
  }

  /**
   * Offers a number to a maximum or minimum.
   * @template {"number" | undefined} [A=undefined]
   * @param {Key} key
   * @param {Integer} number
   * @param {Expiry & {type?: "max" | "min", as?: A}} [options]
   * @returns {Promise<Counted<A>>} The highest number so far, or the lowest if the key is a "min".
   */
  async observe(key, number, options = {}) {
    return this.#requests.count(key, { op: "observe", value: integer(number) }, options, [...EXPIRY, "type"]);
  }

  /**
   * Changes the fields of a map, all together.
   * @param {Key} key
   * @param {Edit} edit
   * @param {Expiry & Seen & {overwrite?: boolean}} [options]
   * @returns {Promise<void>}
   */
  async edit(key, edit, options = {}) {
    if (!(edit instanceof Edit)) throw new TypeError("invalid edit: use new Edit().put(…)");
    await this.#requests.post(key, { ops: edit.ops }, options, [...EXPIRY, "context", "overwrite"]);
  }

  /**
   * Yields the keys from `start` to before `end` in byte order. This is not a snapshot.
   * @template [T=any]
   * @param {Key} [prefix]
   * @param {{start?: Key, end?: Key, reverse?: boolean, values?: boolean}} [options]
   * @returns {AsyncGenerator<Found<T | undefined>, void>}
   */
  async *entries(prefix = "", options = {}) {
    const { values = true } = checkOptions(options, ["start", "end", "reverse", "values"]);
    let cursor;
    do {
      // A listing has no level, also in a bucket that has one.
      const query = { ...options, prefix, values, limit: PAGE_MAX, cursor, consistency: undefined };
      /** @type {{keys: unknown[], next?: string}} */
      const page = (await this.#requests.send("GET", query)).value();
      yield* page.keys.map(fromListing);
      cursor = page.next;
    } while (cursor);
  }

  /**
   * Yields changes until `signal` aborts, and resumes at another node if one fails. `since` is
   * "now", "start" for all keys first, a cursor, or a revision. "now" is the time of the first
   * event, which is a bookmark.
   * @template [T=any]
   * @param {Key} [prefix]
   * @param {{since?: string | number, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<WatchEvent<T | undefined>, void>}
   */
  async *watch(prefix = "", options = {}) {
    checkOptions(options, ["since", "signal"]);
    const { since = "now", signal = this.#options.signal } = options;
    for await (const report of follow(this.#client, this.name, prefix, String(since), signal)) {
      if (report.kind !== "change") {
        yield report;
        continue;
      }
      const key = listedKey(report.change);
      if (report.change.deleted) yield { kind: "delete", key };
      else yield { kind: "change", key, entry: fromListing(report.change) };
    }
  }

  /**
   * Runs `work` with a lock in a strong bucket. Fails with `lock_held` if another holds it for all
   * of `wait`, and with `lock_lost` after the work if the lease was lost meanwhile.
   * @template T
   * @param {Key} key
   * @param {(held: import("../../recipes/javascript/lock.mjs").Lock) => T | Promise<T>} work
   * @param {ClaimOptions & {value?: unknown}} [options]
   * @returns {Promise<T>}
   */
  async lock(key, work, options = {}) {
    if (typeof work !== "function") throw new TypeError("invalid work: use lock(key, function)");
    checkOptions(options, ["value", "ttl", "wait", "signal"]);
    const { signal = this.#options.signal } = options;
    return withLock(this.#client, this.name, key, { ...options, signal }, work);
  }
}

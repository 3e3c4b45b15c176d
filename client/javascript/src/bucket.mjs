// The calls of a bucket.

import { Buffer } from "node:buffer";
import { Session, base64url, checkBucket, duration } from "../../recipes/javascript/client.mjs";
import { encode, except, hasCode } from "../../recipes/javascript/client.mjs";
import { follow } from "../../recipes/javascript/config.mjs";
import { withLock } from "../../recipes/javascript/lock.mjs";
import { Edit, checkOptions, checkText, fromAnswer, fromBody, fromListing } from "./values.mjs";
import { fromScore, integer, listedKey, memberList, names, toBody, toScore } from "./values.mjs";

/** @typedef {import("../../recipes/javascript/client.mjs").Answer} Answer */
/** @typedef {import("../../recipes/javascript/lease.mjs").ClaimOptions} ClaimOptions */
/** @typedef {import("./values.mjs").Entry} Entry */
/** @typedef {import("./values.mjs").Integer} Integer */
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

/** Maximum number of keys, members or fields in a page. A node refuses more. */
const PAGE_MAX = 1000;
const LEVELS = ["local", "region_quorum", "quorum", "all"];
const EXPIRY = ["ttl", "initialTtl"];
const SWITCHES = ["ifAbsent", "overwrite", "reverse", "stale", "values"];

/**
 * The options that a request has under another name or in another form.
 * @type {Record<string, [name: string, form: (value: any) => string]>}
 */
const PARAMETERS = {
  key: ["key64", base64url],
  prefix: ["prefix64", base64url],
  start: ["start64", base64url],
  end: ["end64", base64url],
  ttl: ["ttl", duration],
  initialTtl: ["initial_ttl", duration],
  maxStaleness: ["max_staleness", duration],
  timeout: ["timeout", duration],
};

/** @type {typeof PARAMETERS} */
const HEADERS = {
  context: ["meridian-context", String],
  contentType: ["content-type", String],
  prefer: ["prefer", String],
  ifRevision: ["if-match", (revision) => `"${integer(revision)}"`],
  ifAbsent: ["if-none-match", () => "*"],
};

/** The keys of one bucket. */
export class Bucket {
  #client;
  #options;

  /**
   * @param {import("../../recipes/javascript/client.mjs").Client} client
   * @param {string} name
   * @param {BucketOptions} options
   */
  constructor(client, name, options) {
    const { level = "local", session } = checkOptions(options, ["level", "session", "signal"]);
    if (!LEVELS.includes(level)) {
      throw new TypeError(`invalid level "${level}": use one of ${LEVELS.join(", ")}`);
    }
    if (session !== undefined && !(session instanceof Session)) {
      throw new TypeError("invalid session: use new Session() or new Session(token)");
    }
    this.name = checkBucket(name);
    this.#client = client;
    this.#options = { ...options, level };
  }

  /**
   * Returns the value of a key or of a map's field, or `undefined` if there is none.
   * @param {Key} key
   * @param {{path?: Path}} [options]
   * @returns {Promise<any>}
   */
  async get(key, options = {}) {
    return (await this.#read(key, checkOptions(options, ["path"])))?.value;
  }

  /**
   * Returns a value with its type, context, revision and expiry. `type` chooses one of a key's
   * several types. `stale` reads a strong key without a majority.
   * @param {Key} key
   * @param {{path?: Path, type?: string, maxStaleness?: number, stale?: boolean}} [options]
   * @returns {Promise<Entry | undefined>}
   */
  async read(key, options = {}) {
    return this.#read(key, checkOptions(options, ["path", "type", "maxStaleness", "stale"]));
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
    const answer = await this.#send("PUT", { ...options, key, contentType }, bytes);
    return answer.headers.has("meridian-revision") ? answer.revision() : undefined;
  }

  /**
   * Deletes a key of any type. A missing key is no error.
   * @param {Key} key
   * @param {Seen & {ifRevision?: number}} [options]
   * @returns {Promise<void>}
   */
  async delete(key, options = {}) {
    await this.#send("DELETE", { ...checkOptions(options, ["context", "ifRevision"]), key });
  }

  /**
   * Lets a key expire.
   * @param {Key} key
   * @param {number} ttl
   * @returns {Promise<boolean>} False if there is no such key.
   */
  async expire(key, ttl) {
    return this.#setExpiry(key, { op: "expire", ttl: duration(ttl) });
  }

  /**
   * Keeps a key from expiring.
   * @param {Key} key
   * @returns {Promise<boolean>} False if there is no such key.
   */
  async persist(key) {
    return this.#setExpiry(key, { op: "persist" });
  }

  /**
   * Adds to a counter.
   * @param {Key} key
   * @param {Integer} [by]
   * @param {Expiry} [options]
   * @returns {Promise<Integer>} The new value.
   */
  async increment(key, by = 1, options = {}) {
    return this.#post(key, { op: "increment", by: integer(by) }, options, EXPIRY);
  }

  /**
   * Sets a counter to 0.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async reset(key, options = {}) {
    await this.#post(key, { op: "reset" }, options, ["context"]);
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
    return (await this.#post(key, op, options, EXPIRY)).added;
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
    return (await this.#post(key, op, options, ["context"])).removed;
  }

  /**
   * Empties a set or a sorted set.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async clear(key, options = {}) {
    await this.#post(key, { op: "clear" }, options, ["context"]);
  }

  /**
   * @param {Key} key
   * @param {string} member
   * @param {{path?: Path}} [options]
   * @returns {Promise<boolean>} True if a set has the member.
   */
  async contains(key, member, options = {}) {
    const query = { ...checkOptions(options, ["path"]), contains: checkText(member) };
    return (await this.#read(key, query))?.value === true;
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
    return fromScore(await this.#post(key, op, expiry, EXPIRY));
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
    return fromScore(await this.#post(key, op, options, EXPIRY));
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
    const found = (await this.#read(key, { member: checkText(member), order }))?.value;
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
    const { reverse, limit = 100, ...range } = options;
    /** @type {Scored[]} */
    const found = [];
    /** @type {string | undefined} */
    let cursor;
    while (found.length < limit) {
      const size = Math.min(limit - found.length, PAGE_MAX);
      const query = { ...range, order: reverse ? "desc" : "asc", limit: size, cursor };
      /** @type {{members: any[], next?: string} | undefined} */
      const page = (await this.#read(key, query))?.value;
      found.push(...(page?.members ?? []).map((it) => ({ ...it, score: fromScore(it.score) })));
      cursor = page?.next;
      if (!cursor) break;
    }
    return found;
  }

  /**
   * Turns a flag on.
   * @param {Key} key
   * @param {Expiry} [options]
   * @returns {Promise<void>}
   */
  async enable(key, options = {}) {
    await this.#post(key, { op: "enable" }, options, EXPIRY);
  }

  /**
   * Turns a flag off.
   * @param {Key} key
   * @param {Seen} [options]
   * @returns {Promise<void>}
   */
  async disable(key, options = {}) {
    await this.#post(key, { op: "disable" }, options, ["context"]);
  }

  /**
   * Offers a number to a maximum or minimum.
   * @param {Key} key
   * @param {Integer} number
   * @param {Expiry & {type?: "max" | "min"}} [options]
   * @returns {Promise<Integer>} The highest number so far, or the lowest if the key is a "min".
   */
  async observe(key, number, options = {}) {
    return this.#post(key, { op: "observe", value: integer(number) }, options, [...EXPIRY, "type"]);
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
    await this.#post(key, { ops: edit.ops }, options, [...EXPIRY, "context", "overwrite"]);
  }

  /**
   * Yields the keys from `start` to before `end` in byte order. This is not a snapshot.
   * @param {Key} [prefix]
   * @param {{start?: Key, end?: Key, reverse?: boolean, values?: boolean}} [options]
   * @returns {AsyncGenerator<Entry, void>}
   */
  async *entries(prefix = "", options = {}) {
    const { values = true } = checkOptions(options, ["start", "end", "reverse", "values"]);
    let cursor;
    do {
      const query = { ...options, prefix, values, limit: PAGE_MAX, cursor };
      /** @type {{keys: unknown[], next?: string}} */
      const page = (await this.#send("GET", query)).value();
      yield* page.keys.map(fromListing);
      cursor = page.next;
    } while (cursor);
  }

  /**
   * Yields changes until `signal` aborts, and resumes at another node if one fails. `since` is
   * "now", "start" for all keys first, a cursor, or a revision. "now" is the time of the first
   * event, which is a bookmark.
   * @param {Key} [prefix]
   * @param {{since?: string | number, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<import("./values.mjs").WatchEvent, void>}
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

  /**
   * @param {Key} key
   * @param {{path?: Path, [parameter: string]: unknown}} options
   * @returns {Promise<Entry | undefined>}
   */
  async #read(key, { path = [], ...query }) {
    const found = await this.#fetch({ ...query, key }, names(path))
      .catch(except("key_not_found"))
      .catch(except("field_not_found"));
    return found && fromAnswer(key, found.answer, found.value);
  }

  /**
   * Returns the first answer and the whole value, which may take many pages.
   * @param {object} query
   * @param {string[]} path
   * @returns {Promise<{answer: Answer, value: unknown}>}
   */
  async #fetch(query, path) {
    const pointer = path.map((name) => `/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`);
    const whole = { ...query, path: pointer.join("") || undefined };
    try {
      const answer = await this.#send("GET", whole);
      return { answer, value: fromBody(answer.bytes, answer.headers.get("content-type") ?? "") };
    } catch (error) {
      if (!hasCode(error, "page_required")) throw error;
    }
    const paged = { ...whole, limit: PAGE_MAX, skip_large: true };
    const answer = await this.#send("GET", paged);
    const parts = [];
    for (let page = answer.value(); ; ) {
      parts.push(...(page.members ?? Object.entries(page.fields)));
      if (page.skipped !== undefined) {
        // The field may have been removed after its page was read.
        const sent = this.#fetch({ ...query, type: undefined }, [...path, page.skipped]);
        const field = await sent.catch(except("field_not_found"));
        if (field) parts.push([page.skipped, field.value]);
      }
      if (!page.next) return { answer, value: page.members ? parts : Object.fromEntries(parts) };
      page = (await this.#send("GET", { ...paged, cursor: page.next })).value();
    }
  }

  /**
   * @param {Key} key
   * @param {object} body
   * @returns {Promise<boolean>}
   */
  async #setExpiry(key, body) {
    const sent = this.#send("POST", { key, prefer: "return=minimal" }, Buffer.from(encode(body)));
    return (await sent.catch(except("key_not_found"))) !== undefined;
  }

  /**
   * @param {Key} key
   * @param {object} body
   * @param {object} options
   * @param {string[]} known The names of the options that the call takes.
   * @returns {Promise<any>}
   */
  async #post(key, body, options, known) {
    const query = { ...checkOptions(options, known), key };
    return (await this.#send("POST", query, Buffer.from(encode(body)))).value();
  }

  /**
   * Sends a request without the options that are `undefined`, or switches that are off.
   * @param {string} method
   * @param {object} options
   * @param {Uint8Array} [bytes]
   * @returns {Promise<Answer>}
   */
  async #send(method, options, bytes) {
    const { level, session, signal } = this.#options;
    const { timeout } = this.#client;
    const all = {
      consistency: level === "local" ? undefined : level,
      // The wait of a node for other nodes: usually 1 s, and always less than one attempt.
      timeout: Math.min(Math.max(timeout / 10, 1000), timeout / 4, 60_000),
      ...options,
    };
    const query = new URLSearchParams();
    /** @type {Record<string, string>} */
    const headers = { "content-type": "application/json" };
    for (const [option, value] of Object.entries(all)) {
      const isOff = SWITCHES.includes(option) ? !value : value === undefined && option !== "key";
      if (isOff) continue;
      const [name, form] = HEADERS[option] ?? PARAMETERS[option] ?? [option, String];
      if (option in HEADERS) headers[name] = form(value);
      else query.set(name, form(value));
    }
    const target = `/v1/kv/${this.name}?${query}`;
    const request = { bytes, headers, signal };
    return (await this.#client.requestIn(session, method, target, request)).confirmed();
  }
}

// Batches: operations on many keys in one request.

import { MeridianError, base64url, checkBucket, duration } from "../../recipes/javascript/client.mjs";
import { checkConsistency, nodeWait } from "./requests.mjs";
import { Edit, checkOptions, checkText, foundKey, fromListing, fromScore } from "./values.mjs";
import { integer, memberList, toItem, toScore, toText } from "./values.mjs";

/** @typedef {import("../../recipes/javascript/client.mjs").Answer} Answer */
/** @typedef {import("./bucket.mjs").Expiry} Expiry */
/** @typedef {import("./bucket.mjs").Seen} Seen */
/** @typedef {import("./values.mjs").Integer} Integer */
/** @typedef {import("./values.mjs").Key} Key */
/** @typedef {{ifRevision?: number, ifAbsent?: boolean}} Condition */

/**
 * The result of one operation. `value` is what the call of a bucket with that name returns.
 * @typedef {{ok: true, value: any, error?: undefined}
 *   | {ok: false, value?: undefined, error: MeridianError}} BatchResult
 */

/**
 * @typedef {object} Operation
 * @property {{bucket: string}} fields The operation as the node takes it.
 * @property {(result: any, revision?: number) => unknown} read Returns the value of its result.
 * @property {{value: unknown}} [missing] The result if a missing key is no error.
 */

const EXPIRY = ["ttl", "initialTtl"];
const CONDITION = ["ifRevision", "ifAbsent"];
/** @type {Record<string, [name: string, form: (value: any) => unknown]>} */
const FIELDS = {
  ttl: ["ttl", duration],
  initialTtl: ["initial_ttl", duration],
  ifRevision: ["if_match", integer],
  ifAbsent: ["if_none_match", (isOn) => (isOn ? "*" : undefined)],
};
const NO_VALUE = { value: undefined };

/** @type {(batch: Batch) => Operation[]} */
let operationsOf;

/** Operations for `Client.batch`. Each is like a bucket's call, with the bucket's name first. */
export class Batch {
  /** @type {Operation[]} */
  #operations = [];

  static {
    operationsOf = (batch) => [...batch.#operations];
  }

  /**
   * Reads a value, or `undefined`. A collection that needs pages fails with `page_required`.
   * @param {string} bucket
   * @param {Key} key
   * @param {Condition} [options]
   */
  get(bucket, key, options = {}) {
    const fields = { get: true, ...toFields(options, CONDITION) };
    return this.#add(bucket, key, fields, (result) => toEntry(key, result).value, NO_VALUE);
  }

  /**
   * Reads an `Entry`, or `undefined`.
   * @param {string} bucket
   * @param {Key} key
   */
  read(bucket, key) {
    return this.#add(bucket, key, { get: true }, (result) => toEntry(key, result), NO_VALUE);
  }

  /**
   * Stores a value. The result is the new revision of a strong key.
   * @param {string} bucket
   * @param {Key} key
   * @param {unknown} value
   * @param {Expiry & Seen & Condition & {type?: "register" | "multi" | "json",
   *   overwrite?: boolean}} [options]
   */
  put(bucket, key, value, options = {}) {
    const known = [...EXPIRY, ...CONDITION, "context", "type", "overwrite"];
    const { value: put, ...type } = /** @type {{value: unknown}} */ (toItem(value));
    const fields = { put, ...type, ...toFields(options, known) };
    return this.#add(bucket, key, fields, (_, revision) => revision);
  }

  /**
   * Deletes a key.
   * @param {string} bucket
   * @param {Key} key
   * @param {Seen & {ifRevision?: number}} [options]
   */
  delete(bucket, key, options = {}) {
    return this.#add(bucket, key, { delete: true, ...toFields(options, ["context", "ifRevision"]) });
  }

  /**
   * Lets a key expire. The result is false if there is no such key.
   * @param {string} bucket
   * @param {Key} key
   * @param {number} ttl
   */
  expire(bucket, key, ttl) {
    return this.#add(bucket, key, { op: "expire", ttl: duration(ttl) }, () => true, { value: false });
  }

  /**
   * Adds to a counter. With its `type`, a batch that is not atomic can still be repeated.
   * @param {string} bucket
   * @param {Key} key
   * @param {Integer} [by]
   * @param {Expiry & {type?: "counter"}} [options]
   */
  increment(bucket, key, by = 1, options = {}) {
    const fields = { op: "increment", by: integer(by), ...toFields(options, [...EXPIRY, "type"]) };
    return this.#add(bucket, key, fields, ({ value }) => value);
  }

  /**
   * Adds to a counter that refuses to go below zero.
   * @param {string} bucket
   * @param {Key} key
   * @param {Integer} by
   */
  incrementBounded(bucket, key, by) {
    const fields = { op: "increment", by: integer(by), type: "bounded" };
    return this.#add(bucket, key, fields, ({ value }) => value);
  }

  /**
   * Adds members to a set. The result is the number of new ones.
   * @param {string} bucket
   * @param {Key} key
   * @param {string[] | Set<string>} members
   * @param {Expiry} [options]
   */
  add(bucket, key, members, options = {}) {
    const fields = { op: "add", members: memberList(members), ...toFields(options, EXPIRY) };
    return this.#add(bucket, key, fields, ({ value }) => value.added);
  }

  /**
   * Removes members from a set or a sorted set. The result is the number of those that it had.
   * @param {string} bucket
   * @param {Key} key
   * @param {string[] | Set<string>} members
   * @param {Seen} [options]
   */
  remove(bucket, key, members, options = {}) {
    const fields = { op: "remove", members: memberList(members), ...toFields(options, ["context"]) };
    return this.#add(bucket, key, fields, ({ value }) => value.removed);
  }

  /**
   * Gives a member of a sorted set a score. The result is the score that it has then.
   * @param {string} bucket
   * @param {Key} key
   * @param {string} member
   * @param {number} score
   * @param {Expiry & {keep?: "highest" | "lowest"}} [options]
   */
  score(bucket, key, member, score, options = {}) {
    const op = { op: "score", member: checkText(member), value: toScore(score) };
    const fields = { ...op, ...toFields(options, [...EXPIRY, "keep"]) };
    return this.#add(bucket, key, fields, ({ value }) => fromScore(value));
  }

  /**
   * Adds an item to a list. The result is its id.
   * @param {string} bucket
   * @param {Key} key
   * @param {unknown} value
   * @param {Expiry & {front?: boolean}} [options]
   */
  push(bucket, key, value, options = {}) {
    const { front, ...expiry } = checkOptions(options, [...EXPIRY, "front"]);
    const op = { op: "push", end: front ? "front" : undefined, ...toItem(value) };
    return this.#add(bucket, key, { ...op, ...toFields(expiry, EXPIRY) }, (it) => it.value?.id);
  }

  /**
   * Adds an entry to a stream. The result is its id.
   * @param {string} bucket
   * @param {Key} key
   * @param {Record<string, string | number | Uint8Array>} fields
   * @param {Expiry} [options]
   */
  append(bucket, key, fields, options = {}) {
    const pairs = Object.entries(fields).map(([name, value]) => [name, toText(value)]);
    const op = { op: "append", fields: Object.fromEntries(pairs), ...toFields(options, EXPIRY) };
    return this.#add(bucket, key, op, ({ value }) => value?.id);
  }

  /**
   * Changes the fields of a map.
   * @param {string} bucket
   * @param {Key} key
   * @param {Edit} edit
   * @param {Expiry & Seen & {overwrite?: boolean}} [options]
   */
  edit(bucket, key, edit, options = {}) {
    if (!(edit instanceof Edit)) throw new TypeError("invalid edit: use new Edit().put(…)");
    const known = [...EXPIRY, "context", "overwrite"];
    return this.#add(bucket, key, { ops: [...edit.ops], ...toFields(options, known) });
  }

  /**
   * Writes the differences between two values of a document, where `undefined` is a missing one. It
   * fails with `condition_failed` if a place that differs no longer equals `from`.
   * @param {string} bucket
   * @param {Key} key
   * @param {unknown} from
   * @param {unknown} to
   * @param {Expiry & {id?: string}} [options]
   */
  update(bucket, key, from, to, { id, ...options } = {}) {
    return this.#add(bucket, key, { op: "update", from, to, id, ...toFields(options, EXPIRY) });
  }

  /**
   * Applies a merge patch to a JSON document.
   * @param {string} bucket
   * @param {Key} key
   * @param {unknown} patch
   * @param {Expiry} [options]
   */
  merge(bucket, key, patch, options = {}) {
    const op = { op: "merge", type: "json", value: patch };
    return this.#add(bucket, key, { ...op, ...toFields(options, EXPIRY) });
  }

  /**
   * @param {string} bucket
   * @param {Key} key
   * @param {object} fields
   * @param {Operation["read"]} [read]
   * @param {Operation["missing"]} [missing]
   * @returns {this}
   */
  #add(bucket, key, fields, read = () => undefined, missing = undefined) {
    const place = { bucket: checkBucket(bucket), key64: base64url(key) };
    this.#operations.push({ fields: { ...place, ...fields }, read, missing });
    return this;
  }
}

/**
 * @param {import("../../recipes/javascript/client.mjs").Client} client
 * @param {import("./lanes.mjs").Lanes} lanes
 * @param {Batch} batch
 * @param {import("./bucket.mjs").BucketOptions & {atomic?: boolean}} options
 * @returns {Promise<BatchResult[]>}
 */
export async function sendBatch(client, lanes, batch, options) {
  if (!(batch instanceof Batch)) throw new TypeError("invalid batch: use new Batch().put(…)");
  checkConsistency(checkOptions(options, ["atomic", "level", "session", "signal"]));
  const { atomic = false, level = "local", session, signal } = options;
  const operations = operationsOf(batch);
  const ops = operations.map(({ fields }) => fields);
  const target = `/v1/batch?consistency=${level}&timeout=${duration(nodeWait(client.timeout))}`;
  const request = { body: { atomic, ops }, signal, enter: lanes.forBatch(ops, options) };
  const answer = (await client.requestIn(session, "POST", target, request)).confirmed();
  const { results, revision } = answer.value();
  return operations.map(({ read, missing }, position) => {
    const result = results[position];
    if (result.code === "key_not_found" && missing) return { ok: true, ...missing };
    if (result.status < 300) return { ok: true, value: read(result, revision) };
    return { ok: false, error: toError(answer, result, position) };
  });
}

/**
 * @param {object} options
 * @param {string[]} known
 * @returns {object} The options as fields of an operation.
 */
function toFields(options, known) {
  const given = Object.entries(checkOptions(options, known)).filter(([, it]) => it !== undefined);
  const fields = given.map(([option, value]) => {
    const [name, form] = FIELDS[option] ?? [option, () => value];
    return [name, form(value)];
  });
  return Object.fromEntries(fields);
}

/**
 * @param {Key} key
 * @param {any} result
 * @returns {import("./values.mjs").Entry}
 */
function toEntry(key, result) {
  return { ...fromListing({ ...result, key: foundKey(key) }), context: result.context };
}

/**
 * @param {Answer} answer
 * @param {any} result
 * @param {number} operation
 * @returns {MeridianError} The error of one operation.
 */
function toError(answer, result, operation) {
  const { code, detail = "not found", outcome = "not_applied" } = result;
  // The node speaks only of the last attempt.
  const isOpen = answer.isRepeat && outcome === "not_applied";
  const fate = { outcome: isOpen ? "unknown" : outcome, temporary: result.retryable === true };
  const error = new MeridianError(code, detail, fate);
  return Object.assign(error, { operation, idempotencyKey: answer.idempotencyKey });
}

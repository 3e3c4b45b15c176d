// Keys and values as a program sees them, and their forms in requests and answers.

import { Buffer, isUtf8 } from "node:buffer";
import { decode, encode, isJson } from "../../recipes/javascript/client.mjs";

/** @typedef {string | Uint8Array} Key */
/** @typedef {"local" | "region_quorum" | "quorum" | "all"} Level */

/**
 * A whole number. The client returns a BigInt only beyond `Number.MAX_SAFE_INTEGER`.
 * @typedef {number | bigint} Integer
 */

/**
 * The result of a call that takes `{ as: "number" }`.
 * @template A
 * @typedef {A extends "number" ? number : Integer} Counted
 */

/**
 * The type that the caller names, as in `get<User>(key)`. It is never inferred, and never checked.
 * @template T
 * @typedef {[T][T extends unknown ? 0 : never]} Named
 */

/**
 * A key that the client returns. Bytes have some methods of a string too, which read them as UTF-8.
 * So a program for text keys need not tell the two apart.
 * @typedef {string | Uint8Array & Pick<string, (typeof TEXT_METHODS)[number]>} FoundKey
 */

/**
 * The name of a map's field, or the names from the key down to a nested one.
 * @typedef {string | string[]} Path
 */

/**
 * A key with its value. The value of a multi is the array of its concurrent values.
 * @template [T=any]
 * @template [K=Key]
 * @typedef {object} Entry
 * @property {K} key Bytes only if the key is not UTF-8, or was given as bytes.
 * @property {T} value It is `undefined` if a listing or a watch has left it out.
 * @property {string} type
 * @property {string} [contentType]
 * @property {number} [expiresIn] The time until the key expires.
 * @property {number} [revision] The revision of a strong key's last change.
 * @property {string} [context] Everything that `read` has seen of a merging key. A write with it
 *   removes only that.
 */

/**
 * An event of a watch. A bookmark has a cursor for everything so far, which `watch` takes as
 * `since`. A reset means: forget all keys. Those that exist follow as changes.
 * @template [T=any]
 * @template [K=Key]
 * @typedef {{kind: "change", key: K, entry: Entry<T, K>} | {kind: "delete", key: K}
 *   | {kind: "bookmark", cursor: string} | {kind: "reset"}} WatchEvent
 */

/**
 * A member of a sorted set.
 * @typedef {object} Scored
 * @property {string} member
 * @property {number} score
 * @property {number} [rank] The number of members before it. Only `rank` and `ranks` tell it.
 */

/**
 * An item of a list, or an entry of a stream, whose value is an object of its fields.
 * @template [T=any]
 * @typedef {{id: string, value: T}} Item
 */

export const TEXT_METHODS = /** @type {const} */ ([
  "startsWith", "endsWith", "split", "substring", "replace", "match", "localeCompare",
]);

/** Changes to the fields of a map, which `Bucket.edit` applies together. */
export class Edit {
  /** @type {object[]} */
  ops = [];

  /**
   * Sets a register or a multi to a JSON value. With `raw`, a string is stored as text and a
   * `Uint8Array` unchanged, as the clients of Redis store them. So is `{base64}`, the form in which
   * a map's value has bytes.
   * @param {Path} path
   * @param {unknown} value
   * @param {{type?: "multi", raw?: boolean}} [options]
   */
  put(path, value, options = {}) {
    const { type, raw } = checkOptions(options, ["type", "raw"]);
    return this.#add(path, { op: "set", ...(raw ? toItem(fromText(value)) : { value }), ...(type && { type }) });
  }

  /**
   * Removes a field and everything below it.
   * @param {Path} path
   */
  delete(path) {
    return this.#add(path, { op: "remove" });
  }

  /**
   * Adds to a counter.
   * @param {Path} path
   * @param {Integer} [by]
   */
  increment(path, by = 1) {
    return this.#add(path, { op: "increment", by: integer(by) });
  }

  /**
   * Sets a counter to 0.
   * @param {Path} path
   */
  reset(path) {
    return this.#add(path, { op: "reset" });
  }

  /**
   * Adds members to a set.
   * @param {Path} path
   * @param {string[] | Set<string>} members
   */
  add(path, members) {
    return this.#add(path, { op: "add", members: memberList(members) });
  }

  /**
   * Removes members from a set.
   * @param {Path} path
   * @param {string[] | Set<string>} members
   */
  remove(path, members) {
    return this.#add(path, { op: "remove", members: memberList(members) });
  }

  /**
   * Empties a set.
   * @param {Path} path
   */
  clear(path) {
    return this.#add(path, { op: "clear" });
  }

  /**
   * Turns a flag on.
   * @param {Path} path
   */
  enable(path) {
    return this.#add(path, { op: "enable" });
  }

  /**
   * Turns a flag off.
   * @param {Path} path
   */
  disable(path) {
    return this.#add(path, { op: "disable" });
  }

  /**
   * Offers a number to a maximum or minimum.
   * @param {Path} path
   * @param {Integer} number
   * @param {{type?: "max" | "min"}} [options]
   */
  observe(path, number, options = {}) {
    const op = { op: "observe", value: integer(number), ...checkOptions(options, ["type"]) };
    return this.#add(path, op);
  }

  /**
   * @param {Path} path
   * @param {object} op
   * @returns {this}
   */
  #add(path, op) {
    this.ops.push({ path: names(path), ...op });
    return this;
  }
}

/**
 * Returns options if all are known. A misspelt condition must not give a write without one.
 * @template {object} T
 * @param {T} options
 * @param {string[]} known
 * @returns {T}
 */
export function checkOptions(options, known) {
  const advice = `use an object with ${known.join(", ")}`;
  if (typeof options !== "object" || !options) throw new TypeError(`invalid options: ${advice}`);
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) throw new TypeError(`unknown option "${unknown}": ${advice}`);
  return options;
}

/**
 * @param {string} text
 * @returns {string} The text, if UTF-8 can hold it.
 */
export function checkText(text) {
  if (typeof text === "string" && !/\p{Surrogate}/u.test(text)) return text;
  throw new TypeError("invalid text: use a string of whole Unicode characters");
}

/**
 * @param {Path} path
 * @returns {string[]} The names in the path.
 */
export function names(path) {
  return (Array.isArray(path) ? path : [path]).map(checkText);
}

/**
 * @param {string[] | Set<string>} members
 * @returns {string[]}
 */
export function memberList(members) {
  if (Array.isArray(members) || members instanceof Set) return [...members].map(checkText);
  throw new TypeError("invalid members: use an array or a Set of strings");
}

/**
 * @param {Integer} number
 * @returns {Integer} The number, if it is whole and cannot have been rounded.
 */
export function integer(number) {
  if (typeof number === "bigint" || Number.isSafeInteger(number)) return number;
  throw new TypeError(`invalid number ${number}: use a safe integer or a BigInt`);
}

/**
 * @param {number} score
 * @returns {number | string} The score as JSON holds it: an infinity is a string.
 */
export function toScore(score) {
  if (Number.isFinite(score)) return score;
  if (score === Infinity || score === -Infinity) return score > 0 ? "inf" : "-inf";
  throw new TypeError(`invalid score ${score}: use a number`);
}

/**
 * @param {number | bigint | string} json
 * @returns {number} The score in an answer.
 */
export function fromScore(json) {
  return Number(typeof json === "string" ? json.replace("inf", "Infinity") : json);
}

/**
 * @param {any[]} listed
 * @returns {Scored[]} The members of a sorted set, without the ranks of pages.
 */
function fromScored(listed) {
  return listed.map(({ member, score }) => ({ member, score: fromScore(score) }));
}

/**
 * @param {unknown} value
 * @returns {[Uint8Array, string]} The bytes and the content type with which a value is stored.
 */
export function toBody(value) {
  // A copy, because every attempt must send the same bytes.
  if (value instanceof Uint8Array) return [Buffer.from(value), "application/octet-stream"];
  if (typeof value !== "string") return [Buffer.from(encode(value)), "application/json"];
  return [Buffer.from(checkText(value)), "text/plain; charset=utf-8"];
}

/**
 * @param {Uint8Array} bytes
 * @param {string} type
 * @returns {any} A stored value as JSON or text if it is valid as such, and otherwise as bytes.
 */
export function fromBody(bytes, type) {
  if (!(isJson(type) || /^text\//i.test(type)) || !isUtf8(bytes)) return new Uint8Array(bytes);
  const text = Buffer.from(bytes).toString();
  try {
    return isJson(type) ? decode(text) : text;
  } catch (error) {
    // A node does not check that a value has the content type that its writer has named.
    if (error instanceof SyntaxError) return text;
    throw error;
  }
}

/**
 * @param {Key} key
 * @param {import("../../recipes/javascript/client.mjs").Answer} answer
 * @param {unknown} value
 * @returns {Entry<any, FoundKey>} The entry for the answer to a read.
 */
export function fromAnswer(key, answer, value) {
  const header = (/** @type {string} */ name) => answer.headers.get(name) ?? undefined;
  const type = header("meridian-type") ?? "register";
  const isSingle = ["register", "multi"].includes(type) && !header("meridian-siblings");
  const expiresIn = header("meridian-expires-in");
  if (type === "sorted" && Array.isArray(value)) value = fromScored(value);
  return {
    key: foundKey(key),
    value: type === "multi" && isSingle ? [value] : value,
    type,
    contentType: isSingle ? header("content-type") : undefined,
    expiresIn: expiresIn ? Number(expiresIn) : undefined,
    revision: header("meridian-revision") ? answer.revision() : undefined,
    context: header("meridian-context"),
  };
}

/**
 * @param {any} listed
 * @returns {Entry<any, FoundKey>} The entry for a key in a listing or a watch.
 */
export function fromListing(listed) {
  const { type, content_type: contentType, expires_in: expiresIn, revision } = listed;
  let { value } = listed;
  if (value !== undefined && contentType !== undefined) {
    value = fromEmbedded(value, contentType);
    if (type === "multi") value = [value];
  }
  if (value !== undefined && type === "sorted") value = fromScored(value);
  return { key: listedKey(listed), value, type, contentType, expiresIn, revision };
}

/**
 * @param {any} listed
 * @returns {FoundKey} The key of an entry in a listing or a watch.
 */
export function listedKey(listed) {
  return listed.key ?? foundKey(new Uint8Array(Buffer.from(listed.key64, "base64url")));
}

/**
 * @param {Key} key
 * @returns {FoundKey}
 */
export function foundKey(key) {
  if (typeof key === "string") return key;
  // The methods go to a view, so that the caller's bytes stay as they are.
  const [bytes, text] = [key.subarray(), Buffer.from(key).toString()];
  for (const name of TEXT_METHODS) Object.defineProperty(bytes, name, { value: text[name].bind(text) });
  return /** @type {FoundKey} */ (bytes);
}

/**
 * @param {unknown} value
 * @returns {object} The fields of an operation that stores an item, with the types of `toBody`.
 */
export function toItem(value) {
  const [, type] = toBody(value);
  return isJson(type) ? { value } : { value: toText(value), content_type: type };
}

/**
 * @param {any} value
 * @returns {unknown} The bytes of `{base64}`, and anything else as it is.
 */
function fromText(value) {
  const isBytes = typeof value?.base64 === "string" && Object.keys(value).length === 1;
  return isBytes ? Buffer.from(value.base64, "base64") : value;
}

/**
 * @param {unknown} value
 * @returns {unknown} Bytes in the form that JSON holds, and anything else as it is.
 */
export function toText(value) {
  return value instanceof Uint8Array ? { base64: Buffer.from(value).toString("base64") } : value;
}

/**
 * @param {any} listed
 * @returns {Item} An item or an entry in an answer.
 */
export function fromItem({ id, value, content_type: type = "application/json", fields }) {
  if (!fields) return { id, value: fromEmbedded(value, type) };
  const pairs = Object.entries(fields).map(([name, it]) => [name, fromEmbedded(it, "text/plain")]);
  return { id, value: Object.fromEntries(pairs) };
}

/**
 * @param {any} value
 * @param {string} type
 * @returns {any} A stored value that an answer holds as JSON.
 */
function fromEmbedded(value, type) {
  if (isJson(type)) return value;
  const isText = typeof value === "string";
  return fromBody(isText ? Buffer.from(value) : Buffer.from(value.base64, "base64"), type);
}

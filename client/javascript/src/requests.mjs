// The requests of a bucket.

import { Buffer } from "node:buffer";
import { MeridianError, Session, base64url, duration } from "../../recipes/javascript/client.mjs";
import { encode, except, hasCode } from "../../recipes/javascript/client.mjs";
import { update } from "../../recipes/javascript/document.mjs";
import { checkOptions, fromAnswer, fromBody, integer, names } from "./values.mjs";

/** @typedef {import("../../recipes/javascript/client.mjs").Answer} Answer */
/** @typedef {import("./values.mjs").Entry<any, import("./values.mjs").FoundKey>} Entry */
/** @typedef {import("./values.mjs").Key} Key */
/** @typedef {import("./values.mjs").Path} Path */

/** Maximum number of keys, members or fields in a page. A node refuses more. */
export const PAGE_MAX = 1000;
const LEVELS = ["local", "region_quorum", "quorum", "all"];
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

/** Sends the requests of one bucket. */
export class Requests {
  #client;
  #name;
  #options;

  /**
   * @param {import("../../recipes/javascript/client.mjs").Client} client
   * @param {string} name
   * @param {import("./bucket.mjs").BucketOptions} options
   */
  constructor(client, name, options) {
    this.#client = client;
    this.#name = name;
    this.#options = options;
  }

  /**
   * Does the work of `Document.update`.
   * @param {Key} key
   * @param {(value: any) => unknown} change
   * @param {{path: (string | number)[], id?: string, ttl?: number}} options These, and the other
   *   parameters of the write.
   * @returns {Promise<any>}
   */
  async update(key, change, { path, id, ...query }) {
    let hasWritten = false;
    const within = (/** @type {Session | undefined} */ session) =>
      new Requests(this.#client, this.#name, { ...this.#options, session });
    /** @type {import("../../recipes/javascript/document.mjs").Place} */
    const place = {
      path,
      id,
      session: this.#options.session,
      read: async (session) => (await within(session).read(key, { path: path.map(String), type: "json" }))?.value,
      write: async (session, bytes) => {
        await within(session).send("POST", { ...query, key }, bytes);
        hasWritten = true;
      },
    };
    const value = await update(this.#client, place, change);
    // An update without a difference sends nothing, but the caller counts on the new time.
    if (!hasWritten && query.ttl !== undefined) {
      await this.setExpiry(key, { op: "expire", ttl: duration(query.ttl) });
    }
    return value;
  }

  /**
   * Takes an item, and never asks again.
   * @param {Key} key
   * @param {object} body
   * @param {number | undefined} wait
   * @returns {Promise<any>} The item, if there is one.
   */
  async take(key, body, wait) {
    const query = { key, wait, resend: "never" };
    const answer = await this.send("POST", query, Buffer.from(encode(body)));
    return answer.status === 202 ? answer.value().value : answer.value();
  }

  /**
   * Sends a write whose answer is an integer.
   * @param {Key} key
   * @param {object} body
   * @param {{as?: "number", [parameter: string]: unknown}} options
   * @param {string[]} known The names of the other options that the call takes.
   * @returns {Promise<any>}
   */
  async count(key, body, options, known) {
    const { as, ...query } = checkOptions(options, [...known, "as"]);
    if (as !== undefined && as !== "number") throw new TypeError('invalid "as": use "number"');
    const value = await this.post(key, body, query, known);
    if (as === undefined || typeof value === "number") return value;
    throw new MeridianError("unsafe_integer", `a number cannot hold ${value}`, { outcome: "applied" });
  }

  /**
   * @param {Key} key
   * @param {{path?: Path, [parameter: string]: unknown}} options
   * @returns {Promise<Entry | undefined>}
   */
  async read(key, { path = [], ...query }) {
    const found = await this.fetch({ ...query, key }, names(path))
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
  async fetch(query, path) {
    const pointer = path.map((name) => `/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`);
    const whole = { ...query, path: pointer.join("") || undefined };
    try {
      const answer = await this.send("GET", whole);
      return { answer, value: fromBody(answer.bytes, answer.headers.get("content-type") ?? "") };
    } catch (error) {
      if (!hasCode(error, "page_required")) throw error;
    }
    const paged = { ...whole, limit: PAGE_MAX, skip_large: true };
    const answer = await this.send("GET", paged);
    const parts = [];
    for (let page = answer.value(); ; ) {
      const values = page.items?.map((/** @type {{value: unknown}} */ item) => item.value);
      parts.push(...(values ?? page.members ?? page.entries ?? Object.entries(page.fields)));
      if (page.skipped !== undefined) {
        // The field may have been removed after its page was read.
        const sent = this.fetch({ ...query, type: undefined }, [...path, page.skipped]);
        const field = await sent.catch(except("field_not_found"));
        // A document has the empty name as it is.
        const isEmpty = answer.headers.get("meridian-type") === "json" && page.skipped === "\ufffdbase64:";
        if (field) parts.push([isEmpty ? "" : page.skipped, field.value]);
      }
      if (!page.next) return { answer, value: page.fields ? Object.fromEntries(parts) : parts };
      page = (await this.send("GET", { ...paged, cursor: page.next })).value();
    }
  }

  /**
   * @param {Key} key
   * @param {object} body
   * @returns {Promise<boolean>}
   */
  async setExpiry(key, body) {
    const sent = this.send("POST", { key, prefer: "return=minimal" }, Buffer.from(encode(body)));
    return (await sent.catch(except("key_not_found"))) !== undefined;
  }

  /**
   * @param {Key} key
   * @param {object} body
   * @param {object} options
   * @param {string[]} known The names of the options that the call takes.
   * @returns {Promise<any>}
   */
  async post(key, body, options, known) {
    const query = { ...checkOptions(options, known), key };
    return (await this.send("POST", query, Buffer.from(encode(body)))).value();
  }

  /**
   * Sends a request without the options that are `undefined`, or switches that are off.
   * @param {string} method
   * @param {Record<string, any>} options
   * @param {Uint8Array} [bytes]
   * @returns {Promise<Answer>}
   */
  async send(method, { wait, resend, ...options }, bytes) {
    if (wait !== undefined) duration(wait);
    const { level, session, signal } = this.#options;
    const consistency = level === "local" ? undefined : level;
    const all = { consistency, timeout: nodeWait(this.#client.timeout), ...options };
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
    const target = `/v1/kv/${this.#name}?${query}`;
    const request = { bytes, headers, signal, wait, resend };
    const answer = await this.#client.requestIn(session, method, target, request);
    // An error would lose the item of a pop.
    return resend === "never" ? answer : answer.confirmed();
  }
}

/**
 * Refuses a level or a session of the wrong form.
 * @param {import("./bucket.mjs").BucketOptions} options
 */
export function checkConsistency({ level = "local", session }) {
  if (!LEVELS.includes(level)) {
    throw new TypeError(`invalid level "${level}": use one of ${LEVELS.join(", ")}`);
  }
  if (session !== undefined && !(session instanceof Session)) {
    throw new TypeError("invalid session: use new Session() or new Session(token)");
  }
}

/**
 * Returns the wait of a node for other nodes: usually 1 s, and always less than one attempt.
 * @param {number} timeout The timeout of the call.
 * @returns {number}
 */
export function nodeWait(timeout) {
  return Math.min(Math.max(timeout / 10, 1000), timeout / 4, 60_000);
}

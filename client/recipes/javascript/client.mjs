// Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file.
// All times are in milliseconds.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

/** A failed call. `outcome` says what became of a write: not_applied, applied or unknown. */
export class MeridianError extends Error {
  /** @type {string | null} */
  sessionToken = null;

  /**
   * @param {string} code
   * @param {string} detail
   */
  constructor(code, detail, { outcome = "not_applied", temporary = false } = {}) {
    super(`${code}: ${detail}`);
    this.name = "MeridianError";
    this.code = code;
    this.outcome = outcome;
    this.temporary = temporary;
  }
}

/** The answer of a node. */
export class Answer {
  /**
   * @param {Response} response
   * @param {string | Uint8Array} body
   */
  constructor(response, body) {
    this.status = response.status;
    /** @type {Headers} */
    this.headers = response.headers;
    this.bytes = typeof body === "string" ? new TextEncoder().encode(body) : body;
  }

  /** @returns {string} The body as text. */
  get text() {
    return new TextDecoder().decode(this.bytes);
  }

  /** @returns {any} The body: parsed if it is JSON, otherwise as text. */
  value() {
    return isJson(this.headers.get("content-type") ?? "") ? decode(this.text) : this.text;
  }

  /** @returns {number} The revision of a strong key. */
  revision() {
    return Number(this.headers.get("etag")?.replaceAll('"', ""));
  }

  /** @returns {Answer} The answer, unless it says that too few nodes have the write yet. */
  confirmed() {
    if (this.status !== 202) return this;
    const fate = { outcome: "applied", temporary: true };
    throw new MeridianError("unconfirmed", "too few nodes have the write", fate);
  }

  /** @returns {MeridianError} The error in an answer, which may also come from a proxy. */
  error() {
    const temporary = [429, 502, 503, 504].includes(this.status);
    if (!this.headers.get("content-type")?.startsWith("application/problem+json")) {
      return new MeridianError("http", `status ${this.status}`, { outcome: "unknown", temporary });
    }
    const { code, detail, outcome } = this.value();
    const error = new MeridianError(code, detail, { outcome, temporary });
    error.sessionToken = this.headers.get("meridian-session");
    return error;
  }
}

/**
 * Everything that one user has seen of merging keys. No node shows the user anything older.
 *
 * Keep `token` between the user's requests, for example in a cookie. The calls of a session run one
 * at a time, because each needs the token of the one before.
 */
export class Session {
  /** @type {Promise<unknown>} */
  turn = Promise.resolve();

  /** @param {string | null} [token] */
  constructor(token) {
    this.token = token ?? "";
  }
}

/**
 * @typedef {object} RequestOptions
 * @property {unknown} [body] A value that is sent as JSON.
 * @property {Uint8Array} [bytes] A body that is sent as it is, with the content type in `headers`.
 * @property {Record<string, string>} [headers]
 * @property {number} [wait] The time for which a node may hold the request.
 * @property {number} [timeout] The time after which the call gives up, on top of `wait`.
 * @property {boolean} [repeatable] True for a write that does no harm a second time.
 * @property {"anywhere" | "same_node" | "never"} [resend] Where it is sent again after it may have
 *   been applied. Two nodes would both add an item.
 * @property {AbortSignal} [signal]
 */

/**
 * A client that a whole program can share. It uses the first endpoint until that one fails. For
 * your own certificate authority, start Node with `NODE_EXTRA_CA_CERTS=ca.pem`.
 */
export class Client {
  /** @type {Record<string, string>} */
  #headers;

  /** @param {string[]} endpoints */
  constructor(endpoints, { token = "", timeout = 10_000 } = {}) {
    const isUrl = (/** @type {string} */ url) => /^https?:\/\/[^/@?#]+\/?$/.test(url);
    if (!Array.isArray(endpoints) || endpoints.length === 0 || !endpoints.every(isUrl)) {
      throw new TypeError('invalid endpoints: use a list like ["http://127.0.0.1:7480"]');
    }
    if (!/^[!-~]*$/.test(token.trim())) {
      throw new TypeError("invalid token: it has spaces or characters that are not ASCII");
    }
    if (!(timeout > 0 && timeout < 2 ** 31) || typeof timeout !== "number") {
      throw new TypeError("invalid timeout: use a number of milliseconds above 0");
    }
    this.endpoints = [...new Set(endpoints.map((url) => new URL(url).origin))];
    this.#headers = token.trim() ? { authorization: `Bearer ${token.trim()}` } : {};
    this.endpoint = String(this.endpoints[0]);
    this.timeout = timeout;
  }

  /**
   * Sends a request to one node after the other, until one gives a final answer. A write is applied
   * once, however often it is sent.
   * @param {string} method
   * @param {string} target
   * @param {RequestOptions} [options]
   * @returns {Promise<Answer>}
   */
  async request(method, target, options = {}) {
    const { wait = 0, timeout = this.timeout, resend = "anywhere", signal } = options;
    const body = options.body === undefined ? options.bytes : encode(options.body);
    const headers = new Headers({ ...this.#headers, ...options.headers });
    if (!options.bytes) headers.set("content-type", "application/json");
    if (method !== "GET" && !options.repeatable && resend !== "never") {
      // The same key for all attempts. It begins with the time in seconds, not milliseconds.
      headers.set("idempotency-key", `${Math.floor(Date.now() / 1000)}:${randomUUID()}`);
    }
    const waitEnd = performance.now() + wait;
    let outcome = "not_applied";
    const failover = new Failover(this);
    let pinned = "";
    for (;;) {
      const endpoint = pinned || this.endpoint;
      const waitLeft = Math.max(0, Math.floor(waitEnd - performance.now()));
      const query = waitLeft ? `${target.includes("?") ? "&" : "?"}wait=${duration(waitLeft)}` : "";
      const url = endpoint + target + query;
      // A node that hangs must leave time for the others.
      const limit = deadline(waitLeft + timeout / (resend === "never" ? 1 : 3), signal);
      const init = { method, headers, body, signal: limit.signal };
      const result = await fetch(url, { ...init, redirect: "manual" })
        .then(async (reply) => new Answer(reply, new Uint8Array(await reply.arrayBuffer())))
        .catch((cause) => unreachable(endpoint, cause))
        .finally(limit.clear);
      if (result instanceof Answer && result.status < 300) return result;
      signal?.throwIfAborted();
      const error = result instanceof Answer ? result.error() : result;
      if (error.outcome !== "not_applied") outcome = error.outcome;
      if (outcome !== "not_applied" && resend !== "anywhere") pinned = endpoint;
      const delay = failover.after(endpoint, error);
      const isFinal = !error.temporary || (pinned && resend === "never");
      if (isFinal || performance.now() + delay >= waitEnd + timeout) {
        throw Object.assign(error, { outcome });
      }
      await sleep(delay);
    }
  }

  /**
   * Sends a request in a session. A token that is damaged or lost begins a new session.
   * @param {Session | undefined} session
   * @param {string} method
   * @param {string} target
   * @param {RequestOptions} [options]
   * @returns {Promise<Answer>}
   */
  requestIn(session, method, target, options = {}) {
    if (!session) return this.request(method, target, options);
    const send = async () => {
      let token = /^[\w-]{1,6144}$/.test(session.token) ? session.token : "";
      for (;;) {
        const headers = { ...options.headers, "meridian-session": token };
        try {
          const answer = await this.request(method, target, { ...options, headers });
          session.token = answer.headers.get("meridian-session") ?? token;
          return answer;
        } catch (error) {
          if (!(error instanceof MeridianError)) throw error;
          const isMissing = ["key_not_found", "field_not_found"].includes(error.code);
          if (isMissing) session.token = error.sessionToken ?? token;
          const isUseless = token && ["session_lost", "bad_token"].includes(error.code);
          if (!isUseless || error.outcome !== "not_applied") throw error;
          // The session keeps its token for now: a context may be the bad one.
          token = "";
        }
      }
    };
    return (session.turn = session.turn.then(send, send));
  }

  /**
   * Leaves an endpoint that has failed.
   * @param {string} endpoint
   * @param {MeridianError} error
   * @param {number} failures
   * @returns {number} The time to wait before the next try.
   */
  failOver(endpoint, error, failures) {
    if (error.code === "rate_limited") return 1000 + 100 * Math.random();
    const count = this.endpoints.length;
    if (error.temporary && this.endpoint === endpoint) {
      this.endpoint = String(this.endpoints[(this.endpoints.indexOf(endpoint) + 1) % count]);
    }
    if (failures % count) return 0;
    return Math.min(1000, 25 * 2 ** (failures / count)) * (1 - Math.random() / 2);
  }

  /**
   * Opens an endless answer.
   * @param {string} endpoint
   * @param {string} target
   * @param {AbortSignal} signal
   * @returns {Promise<Response>}
   */
  stream(endpoint, target, signal) {
    return fetch(endpoint + target, { headers: this.#headers, redirect: "manual", signal });
  }
}

/** The failures of one call or watch since its last success. */
export class Failover {
  #client;
  #failures = 0;
  #unfit = new Set();

  /** @param {Client} client */
  constructor(client) {
    this.#client = client;
  }

  /**
   * Counts a failure. The error becomes final if no node is fit.
   * @param {string} endpoint
   * @param {MeridianError} error
   * @returns {number} The time to wait before the next try.
   */
  after(endpoint, error) {
    if (isUntrusted(error) || ["placement_unknown", "disk_full"].includes(error.code)) {
      // Waiting does not help, but another node may be trusted, or have a newer map or room.
      error.temporary = this.#unfit.add(endpoint).size < this.#client.endpoints.length;
    }
    return this.#client.failOver(endpoint, error, ++this.#failures);
  }
}

/**
 * Returns a signal that aborts after a time, or with another one. `stop` ends the time, and
 * `refresh` begins it again. `clear` frees the signal.
 * @param {number} time
 * @param {AbortSignal} [outer]
 * @returns {{signal: AbortSignal, stop: () => void, refresh: () => void, clear: () => void}}
 */
export function deadline(time, outer) {
  outer?.throwIfAborted();
  const controller = new AbortController();
  const abort = () => controller.abort(new Error("no answer in time"));
  let timer = setTimeout(abort, time);
  const stop = () => clearTimeout(timer);
  const refresh = () => {
    stop();
    timer = setTimeout(abort, time);
  };
  // Many calls may share a signal. Node would take their listeners for a leak.
  if (outer) setMaxListeners(Infinity, outer);
  outer?.addEventListener("abort", abort);
  const clear = () => {
    stop();
    outer?.removeEventListener("abort", abort);
    abort();
  };
  return { signal: controller.signal, stop, refresh, clear };
}

/**
 * Returns the error for a failure of `fetch`.
 * @param {string} endpoint
 * @param {any} failure
 * @returns {MeridianError}
 */
export function unreachable(endpoint, failure) {
  const cause = failure.cause ?? failure;
  const isUnsent = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN)$/.test(cause.code) || isUntrusted(failure);
  const outcome = isUnsent ? "not_applied" : "unknown";
  const detail = `${endpoint}: ${cause.message || cause.code}`;
  const error = new MeridianError("unreachable", detail, { outcome, temporary: true });
  return Object.assign(error, { cause });
}

/**
 * @param {any} failure
 * @returns {boolean} True if `fetch` has refused the certificate, or the port has no TLS.
 */
function isUntrusted(failure) {
  const refusals = /CERT|^UNABLE_TO_VERIFY|^ERR_SSL_(WRONG_VERSION|PACKET_LENGTH)/;
  return refusals.test(failure.cause?.code ?? "");
}

/**
 * @param {unknown} error
 * @param {string} code
 * @returns {boolean} True for a `MeridianError` with this code.
 */
export function hasCode(error, code) {
  return error instanceof MeridianError && error.code === code;
}

/**
 * Returns a handler for `catch` that turns one error into `undefined`.
 * @param {string} code
 * @returns {(error: unknown) => undefined}
 */
export function except(code) {
  return (error) => {
    if (!hasCode(error, code)) throw error;
    return undefined;
  };
}

/**
 * Returns the address of a key. `key64` keeps `/`, `?` and `%`, and `..`, which `fetch` would
 * remove from a path.
 * @param {string} bucket
 * @param {string | Uint8Array} key
 * @param {Record<string, string>} [parameters]
 * @returns {string}
 */
export function keyTarget(bucket, key, parameters = {}) {
  const query = new URLSearchParams({ key64: base64url(key), ...parameters });
  return `/v1/kv/${checkBucket(bucket)}?${query}`;
}

/**
 * @param {string} bucket
 * @returns {string} The name if it is valid, and that of a strong bucket if `strong` is set.
 */
export function checkBucket(bucket, { strong = false } = {}) {
  const invalid = `invalid bucket ${JSON.stringify(bucket)}`;
  const form = /^([a-z0-9-][a-z0-9._-]{0,127}(@[a-z][a-z0-9])?|queue:(1[6-9]|2[0-9]|3[01]))$/;
  if (typeof bucket !== "string" || !form.test(bucket)) {
    throw new TypeError(`${invalid}: use a-z, 0-9, ".", "_" and "-", and for a placement an end like "@eu"`);
  }
  if (strong && !bucket.startsWith("strong.")) {
    throw new TypeError(`${invalid}: the name must begin with "strong."`);
  }
  return bucket;
}

/**
 * @param {string | Uint8Array} text
 * @returns {string} The text or the bytes as base64url.
 */
export function base64url(text) {
  if (typeof text === "string" ? /\p{Surrogate}/u.test(text) : !(text instanceof Uint8Array)) {
    throw new TypeError("invalid key: use a string of whole Unicode characters, or a Uint8Array");
  }
  return Buffer.from(text).toString("base64url");
}

/**
 * @param {number} time
 * @returns {string} The time in the form of the API.
 */
export function duration(time) {
  if (!Number.isFinite(time) || time < 0) {
    throw new TypeError(`invalid time ${time}: use a number of milliseconds`);
  }
  return `${Math.round(time)}ms`;
}

/**
 * @param {string} type
 * @returns {boolean} True for a content type of JSON.
 */
export function isJson(type) {
  return /^[^;]*[/+]json\s*(;|$)/i.test(type);
}

/** The beginning of a string that stands for a number. It is random, so that no value has it. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]*)"`, "g");

/**
 * Returns a value as JSON, with all digits of a BigInt. Refuses what JSON would lose.
 * @param {unknown} value
 * @returns {string}
 */
export function encode(value) {
  const text = JSON.stringify(value, (_, part) => {
    if (typeof part === "bigint") return MARK + part;
    const isLost = part instanceof Map || part instanceof Set || part instanceof Promise;
    if (isLost || part instanceof ArrayBuffer || ArrayBuffer.isView(part)) {
      throw new TypeError(`invalid value: JSON cannot hold a ${part.constructor.name}`);
    }
    if (typeof part !== "number" || Math.abs(part) <= Number.MAX_SAFE_INTEGER) return part;
    if (!Number.isFinite(part)) throw new TypeError(`invalid value: JSON cannot hold ${part}`);
    // Such a number may have been rounded. With an exponent, nobody takes it for an exact integer.
    return MARK + part.toExponential();
  });
  if (text === undefined) throw new TypeError(`invalid value: JSON cannot hold ${typeof value}`);
  return text.replace(MARKED, "$1");
}

/**
 * Parses JSON. An integer that a number cannot hold exactly becomes a BigInt.
 * @param {string} text
 * @returns {any}
 */
export function decode(text) {
  // This also refuses what is not JSON.
  const plain = JSON.parse(text);
  if (!/\d{16}/.test(text)) return plain;
  let isInString = false;
  const marked = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    const isLarge = !isInString && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLarge ? `"${MARK}${token}"` : token;
  });
  return JSON.parse(marked, (_, part) =>
    typeof part === "string" && part.startsWith(MARK) ? BigInt(part.slice(MARK.length)) : part,
  );
}

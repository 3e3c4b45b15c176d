// Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file.
// All times are in milliseconds.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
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
   * @param {string} text
   */
  constructor(response, text) {
    this.status = response.status;
    this.headers = response.headers;
    this.text = text;
  }

  /** @returns {any} The body: parsed if it is JSON, otherwise as text. */
  value() {
    const isJson = /^[^;]*[/+]json\s*(;|$)/i.test(this.headers.get("content-type") ?? "");
    return isJson ? JSON.parse(this.text) : this.text;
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
 * @property {Record<string, string>} [headers]
 * @property {number} [wait] The time for which a node may hold the request.
 * @property {number} [timeout] The time after which the call gives up, on top of `wait`.
 * @property {boolean} [repeatable] True for a write that does no harm a second time.
 * @property {AbortSignal} [signal]
 */

/**
 * A client that a whole program can share. It uses the first endpoint until that one fails. For
 * your own certificate authority, start Node with `NODE_EXTRA_CA_CERTS=ca.pem`.
 */
export class Client {
  #endpoints;
  /** @type {Record<string, string>} */
  #headers;

  /** @param {string[]} endpoints */
  constructor(endpoints, { token = "", timeout = 10_000 } = {}) {
    const isUrl = (/** @type {string} */ url) => /^https?:\/\/[^/@]+\/?$/.test(url);
    if (!Array.isArray(endpoints) || endpoints.length === 0 || !endpoints.every(isUrl)) {
      throw new TypeError('invalid endpoints: use a list like ["http://127.0.0.1:7480"]');
    }
    if (!/^[!-~]*$/.test(token.trim())) {
      throw new TypeError("invalid token: it has spaces or characters that are not ASCII");
    }
    this.#endpoints = [...new Set(endpoints.map((url) => new URL(url).origin))];
    this.#headers = token.trim() ? { authorization: `Bearer ${token.trim()}` } : {};
    this.endpoint = String(this.#endpoints[0]);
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
    const { wait = 0, timeout = this.timeout, signal } = options;
    const body = JSON.stringify(options.body);
    const headers = new Headers({ ...this.#headers, ...options.headers });
    headers.set("content-type", "application/json");
    if (method !== "GET" && !options.repeatable) {
      // The same key for all attempts. It begins with the time in seconds, not milliseconds.
      headers.set("idempotency-key", `${Math.floor(Date.now() / 1000)}:${randomUUID()}`);
    }
    const waitEnd = performance.now() + wait;
    let outcome = "not_applied";
    const untrusted = new Set();
    for (let failures = 1; ; failures++) {
      const endpoint = this.endpoint;
      const waitLeft = Math.max(0, Math.floor(waitEnd - performance.now()));
      const query = waitLeft ? `${target.includes("?") ? "&" : "?"}wait=${duration(waitLeft)}` : "";
      const url = endpoint + target + query;
      // A node that hangs must leave time for the others.
      const limit = deadline(waitLeft + timeout / 3, signal);
      const init = { method, headers, body, signal: limit.signal };
      const result = await fetch(url, { ...init, redirect: "manual" })
        .then(async (response) => new Answer(response, await response.text()))
        .catch((cause) => {
          if (isUntrusted(cause)) untrusted.add(endpoint);
          // Waiting does not help then, but another node may have a valid certificate.
          const temporary = untrusted.size < this.#endpoints.length;
          return Object.assign(unreachable(endpoint, cause), { temporary });
        })
        .finally(limit.clear);
      if (result instanceof Answer && result.status < 300) return result;
      signal?.throwIfAborted();
      const error = result instanceof Answer ? result.error() : result;
      if (error.outcome !== "not_applied") outcome = error.outcome;
      const delay = this.failOver(endpoint, error, failures);
      if (!error.temporary || performance.now() + delay >= waitEnd + timeout) {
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
      if (!/^[\w-]{1,6144}$/.test(session.token)) session.token = "";
      for (;;) {
        const headers = { ...options.headers, "meridian-session": session.token };
        try {
          const answer = await this.request(method, target, { ...options, headers });
          session.token = answer.headers.get("meridian-session") ?? session.token;
          return answer;
        } catch (error) {
          if (!(error instanceof MeridianError)) throw error;
          if (error.code === "key_not_found") session.token = error.sessionToken ?? session.token;
          const isUseless = session.token && ["session_lost", "bad_token"].includes(error.code);
          if (!isUseless || error.outcome !== "not_applied") throw error;
          session.token = "";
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
    const count = this.#endpoints.length;
    if (error.temporary && this.endpoint === endpoint) {
      this.endpoint = String(this.#endpoints[(this.#endpoints.indexOf(endpoint) + 1) % count]);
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

/**
 * Returns a signal that aborts after a time, or with another one. `clear` frees it.
 * @param {number} time
 * @param {AbortSignal} [outer]
 * @returns {{signal: AbortSignal, refresh: () => void, clear: () => void}}
 */
export function deadline(time, outer) {
  outer?.throwIfAborted();
  const controller = new AbortController();
  const abort = () => controller.abort(new Error("no answer in time"));
  const timer = setTimeout(abort, time);
  outer?.addEventListener("abort", abort);
  const clear = () => {
    clearTimeout(timer);
    outer?.removeEventListener("abort", abort);
    abort();
  };
  return { signal: controller.signal, refresh: () => timer.refresh(), clear };
}

/**
 * Returns the error for a failure of `fetch`.
 * @param {string} endpoint
 * @param {any} failure
 * @returns {MeridianError}
 */
export function unreachable(endpoint, failure) {
  const cause = failure.cause ?? failure;
  const outcome = cause.code === "ECONNREFUSED" || isUntrusted(failure) ? "not_applied" : "unknown";
  const detail = `${endpoint}: ${cause.message || cause.code}`;
  return new MeridianError("unreachable", detail, { outcome, temporary: true });
}

/**
 * @param {any} failure
 * @returns {boolean} True if `fetch` has refused the node's certificate.
 */
function isUntrusted(failure) {
  return /CERT|^UNABLE_TO_VERIFY/.test(failure.cause?.code ?? "");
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
 * @param {string} key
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
  if (typeof bucket !== "string" || !/^[a-z0-9-][a-z0-9._-]{0,127}$/.test(bucket)) {
    throw new TypeError(`${invalid}: use a-z, 0-9, ".", "_" and "-"`);
  }
  if (strong && !bucket.startsWith("strong.")) {
    throw new TypeError(`${invalid}: the name must begin with "strong."`);
  }
  return bucket;
}

/**
 * @param {string} text
 * @returns {string} The text as base64url.
 */
export function base64url(text) {
  if (typeof text !== "string" || /\p{Surrogate}/u.test(text)) {
    throw new TypeError("invalid key: use a string of whole Unicode characters");
  }
  return Buffer.from(text).toString("base64url");
}

/**
 * @param {number} time
 * @returns {string} The time in the form of the API.
 */
export function duration(time) {
  return `${Math.round(time)}ms`;
}

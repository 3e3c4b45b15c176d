// Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file and
// the directory `client`. All times are in milliseconds.

import { Buffer } from "node:buffer";
import { Call, unfinished } from "./client/call.mjs";
import { MeridianError } from "./client/errors.mjs";
import { Failover, endpointsOf } from "./client/failover.mjs";

export { Answer } from "./client/answer.mjs";
export { except, hasCode, unreachable } from "./client/errors.mjs";
export { decode, encode, isJson } from "./client/json.mjs";
export { deadline, duration } from "./client/time.mjs";
export { Failover, MeridianError };

/** @typedef {import("./client/errors.mjs").ErrorCode} ErrorCode */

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
 * @property {"anywhere" | "same_node" | "never"} [resend] A limit on where the write is sent again
 *   after it may have been applied. Without it, the client repeats a write wherever that is safe.
 * @property {AbortSignal} [signal]
 * @property {(isRepeat: boolean) => Promise<() => void>} [enter] A limit on concurrent calls. It
 *   waits until an attempt may begin, and returns the function that ends the attempt.
 */

/**
 * A client that a whole program can share. It uses the first endpoint that is ready. For your own
 * certificate authority, start Node with `NODE_EXTRA_CA_CERTS=ca.pem`.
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
    /** The endpoint at which calls begin. */
    this.endpoint = String(this.endpoints[0]);
    this.timeout = timeout;
  }

  /**
   * Sends a request to one node after the other, until one gives a final answer. A write is applied
   * once, however often it is sent.
   * @param {string} method
   * @param {string} target
   * @param {RequestOptions} [options]
   * @returns {Promise<import("./client/answer.mjs").Answer>}
   */
  async request(method, target, options = {}) {
    const headers = { ...this.#headers, ...options.headers };
    return new Call(this, method, target, { ...options, headers }).run();
  }

  /**
   * Sends the write of a failed call again. After a success it counts once.
   * @param {MeridianError} error
   * @returns {Promise<void>}
   */
  async repeat(error) {
    const write = unfinished.get(error);
    if (!write) throw new TypeError("this error has no write that can be repeated safely");
    try {
      (await this.request(...write)).confirmed();
    } catch (again) {
      if (!(again instanceof MeridianError)) throw again;
      if (again.outcome !== "applied") again.outcome = error.outcome;
      unfinished.set(again, write);
      throw again;
    }
  }

  /**
   * Sends a request in a session. A token that is damaged or lost begins a new session.
   * @param {Session | undefined} session
   * @param {string} method
   * @param {string} target
   * @param {RequestOptions} [options]
   * @returns {Promise<import("./client/answer.mjs").Answer>}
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
          const hasRead = ["key_not_found", "field_not_found", "condition_failed"].includes(error.code);
          if (hasRead) session.token = error.sessionToken ?? token;
          const isUseless = token && ["session_lost", "bad_token"].includes(error.code);
          if (!isUseless || error.outcome !== "not_applied") throw error;
          // The session keeps its token for now: a context may be the bad one.
          token = "";
        }
      }
    };
    const earlier = session.turn;
    const sent = earlier.then(send, send);
    // The caller may have left before this turn comes, and then nobody takes its error.
    session.turn = sent.catch(() => {});
    const { signal } = options;
    if (!signal) return sent;
    return new Promise((resolve, reject) => {
      const leave = () => reject(signal.reason);
      if (signal.aborted) leave();
      signal.addEventListener("abort", leave);
      void earlier.finally(() => signal.removeEventListener("abort", leave));
      sent.then(resolve, reject);
    });
  }

  /**
   * Leaves an endpoint if the error shows that it has failed, and not only refused a request.
   * @param {string} endpoint
   * @param {MeridianError} error
   * @param {number} failures
   * @returns {number} The time to wait before the next try.
   */
  failOver(endpoint, error, failures) {
    if (error.code === "rate_limited") return 1000 + 100 * Math.random();
    endpointsOf(this).judge(endpoint, error);
    const count = this.endpoints.length;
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
    const request = { method: "GET", target, headers: this.#headers, signal };
    return endpointsOf(this).get(endpoint).connections.stream(request, this.timeout / 3);
  }
}

/**
 * Returns the address of a key. `key64` keeps `/`, `?` and `%`, and `..`, which a URL loses
 * in its path.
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

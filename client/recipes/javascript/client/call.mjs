// The attempts of one call.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Answer } from "./answer.mjs";
import { Failover, endpointsOf } from "./failover.mjs";
import { encode } from "./json.mjs";
import { NEW, classify } from "./pins.mjs";
import { deadline, duration } from "./time.mjs";

/** @typedef {import("./errors.mjs").MeridianError} MeridianError */

/** The time that the last answer may take to arrive after a node has waited until the deadline. */
const ANSWER_GRACE = 1000;
/** The time that a call must have left for another attempt, unless its timeout is very short. */
const ATTEMPT_MIN = 100;
/** The routes at which a node waits for other nodes, for the time in the parameter `timeout`. */
const WAITING = /^\/v1\/(kv\/|delete\/|batch|leases)/;
const NODE_WAIT = /([?&])timeout=(\d+(?:\.\d+)?)(ms|s|m)?(?=&|$)/;
const PINNED_AWAY = "the node that may have the write is away or has restarted: try `repeat` again later";
/** @type {Record<string, number>} */
const UNITS = { ms: 1, s: 1000, m: 60_000 };

/**
 * The writes of failed calls whose repeats cannot count twice.
 * @type {WeakMap<MeridianError, [string, string, import("../client.mjs").RequestOptions]>}
 */
export const unfinished = new WeakMap();

/** One call. It is sent to one endpoint after the other, until an answer is final. */
export class Call {
  #endpoints;
  #failover;
  #options;
  #timeout;
  #request;
  #write;
  #waitEnd = 0;
  #outcome = "not_applied";
  /** @type {MeridianError | undefined} The error with which the call would end now. */
  #error;
  /** @type {string | null} The pin of an attempt that may have been applied. It never changes. */
  #pin = null;
  /** @type {string | undefined} The only endpoint at which a repeat is safe. */
  #only;
  #takesPin;
  #pinRefusals = 0;
  /** True if the key was made for this call. */
  #isNew = false;

  /**
   * @param {import("../client.mjs").Client} client
   * @param {string} method
   * @param {string} target
   * @param {import("../client.mjs").RequestOptions} options
   */
  constructor(client, method, target, options) {
    this.#endpoints = endpointsOf(client);
    this.#failover = new Failover(client);
    this.#options = options;
    this.#timeout = options.timeout ?? client.timeout;
    const body = options.body === undefined ? options.bytes : Buffer.from(encode(options.body));
    const headers = Object.fromEntries(new Headers(options.headers));
    if (!options.bytes) headers["content-type"] = "application/json";
    const pin = headers["meridian-pin"];
    if (pin && pin !== NEW && headers["idempotency-key"]) {
      // The caller repeats an earlier call, with the key and the pin of its error.
      this.#pin = pin;
      this.#outcome = "unknown";
    } else if (method !== "GET" && !options.repeatable && options.resend !== "never") {
      // The same key for all attempts. It begins with the time in seconds, not milliseconds.
      headers["idempotency-key"] = `${Math.floor(Date.now() / 1000)}:${randomUUID()}`;
      this.#isNew = true;
    }
    this.#request = { method, target, headers, body };
    this.#write = classify(method.toUpperCase(), target, body);
    // A node refuses a pin without a key.
    this.#takesPin = this.#write.takesPin && this.#write.needsPin && this.#key !== null;
  }

  /** @returns {Promise<Answer>} */
  async run() {
    const { wait = 0, signal, enter } = this.#options;
    let leave = await enter?.(false);
    this.#waitEnd = performance.now() + wait;
    try {
      /** @type {string | undefined} */
      let again;
      for (;;) {
        const endpoint = again ?? this.#only ?? this.#failover.next();
        const pin = this.#pinAt(endpoint);
        const result = await this.#attempt(endpoint, pin);
        if (result instanceof Answer && result.status < 300) {
          const isRepeat = this.#outcome !== "not_applied";
          return Object.assign(result, { idempotencyKey: this.#key, isRepeat });
        }
        signal?.throwIfAborted();
        const next = this.#afterFailure(endpoint, pin, result);
        again = next.again;
        this.#checkTime(next.delay);
        if (again && next.delay === 0) continue;
        // A call that was refused must not take the place of calls that would succeed.
        leave?.();
        leave = undefined;
        await sleep(next.delay);
        leave = await enter?.(true);
        this.#checkTime(0);
      }
    } finally {
      leave?.();
    }
  }

  /** @returns {string | null} */
  get #key() {
    return this.#request.headers["idempotency-key"] ?? null;
  }

  /** @returns {number} The time until the deadline. */
  get #left() {
    return this.#waitEnd + this.#timeout - performance.now();
  }

  /**
   * @param {string} endpoint
   * @returns {string | null} The pin for the next attempt.
   */
  #pinAt(endpoint) {
    if (this.#pin || !this.#takesPin) return this.#pin;
    return this.#endpoints.get(endpoint).pins.get(this.#write.bucket);
  }

  /**
   * @param {string} endpoint
   * @param {string | null} pin
   * @returns {Promise<Answer | MeridianError>}
   */
  async #attempt(endpoint, pin) {
    const waitLeft = Math.max(0, Math.floor(this.#waitEnd - performance.now()));
    const left = this.#left - waitLeft;
    // A node that hangs must leave time for the others, unless no other may get the write.
    const share = this.#isSentOnce ? this.#timeout : this.#timeout / 3;
    let target = limitNodeWait(this.#request.target, Math.min(0.75 * share, left));
    if (waitLeft) target = withParameter(target, `wait=${duration(waitLeft)}`);
    const headers = { ...this.#request.headers, ...(pin && { "meridian-pin": pin }) };
    const { connections, pins } = this.#endpoints.get(endpoint);
    const limit = deadline(waitLeft + Math.min(share, left + ANSWER_GRACE), this.#options.signal);
    const request = { ...this.#request, target, headers, signal: limit.signal };
    const result = await connections.exchange(request, this.#timeout / 3).finally(limit.clear);
    const given = result instanceof Answer && result.headers.get("meridian-pin");
    if (given) pins.keep(this.#write.bucket, given);
    return result;
  }

  /** @returns {boolean} True for a write that is never repeated after it may have been applied. */
  get #isSentOnce() {
    const { needsPin, takesPin } = this.#write;
    const { resend, repeatable } = this.#options;
    return resend === "never" || (needsPin && !takesPin && !repeatable);
  }

  /**
   * Decides how the call goes on, or throws its error.
   * @param {string} endpoint
   * @param {string | null} pin The pin of the attempt.
   * @param {Answer | MeridianError} result
   * @returns {{delay: number, again?: string}} A pause, and the endpoint if it stays the same.
   */
  #afterFailure(endpoint, pin, result) {
    const error = result instanceof Answer ? result.error() : result;
    if (error.code === "idempotency_expired" && this.#isNew && this.#outcome === "not_applied") {
      // The node cannot know that this key was made a moment ago.
      error.outcome = "not_applied";
      error.message = `${error.code}: this clock is far behind the node's: check both`;
    }
    if (error.outcome !== "not_applied") this.#bind(endpoint, pin, error.outcome);
    if (pin && refusesPin(error)) error.temporary = true;
    // A refusal says more about the request than an endpoint that was never reached.
    if (!this.#error || isTelling(error) || !isTelling(this.#error)) this.#error = error;
    if (pin && refusesPin(error) && !this.#pin) {
      if (result instanceof Answer && !result.headers.has("meridian-pin")) {
        // Only the answer to `new` tells that the node is of 0.2.0, or has not made the switch.
        const { pins } = this.#endpoints.get(endpoint);
        if (pin === NEW) pins.forget();
        else pins.keep(this.#write.bucket, NEW);
      }
      const refusals = ++this.#pinRefusals;
      return { delay: refusals <= 2 ? 0 : Math.min(500, 2 ** refusals), again: endpoint };
    }
    const delay = this.#failover.after(endpoint, error);
    if (!error.temporary || (this.#isSentOnce && this.#outcome !== "not_applied")) {
      throw this.#final(error);
    }
    return { delay };
  }

  /**
   * Limits the further attempts, after one that may have been applied.
   * @param {string} endpoint
   * @param {string | null} pin
   * @param {string} outcome
   */
  #bind(endpoint, pin, outcome) {
    this.#outcome = outcome;
    if (this.#options.resend === "same_node") this.#only = endpoint;
    if (pin === null) {
      // A pin would now name a holder that may not be the one that has the write.
      this.#takesPin = false;
      if (this.#write.needsPin && !this.#options.repeatable) this.#only = endpoint;
    } else if (pin !== NEW) {
      this.#pin = pin;
    }
  }

  /**
   * Ends the call if a pause would leave too little time for another attempt.
   * @param {number} delay
   */
  #checkTime(delay) {
    const isOver = this.#left - delay < Math.min(ATTEMPT_MIN, this.#timeout / 10);
    if (isOver && this.#error) throw this.#final(this.#error);
  }

  /**
   * @param {MeridianError} error
   * @returns {MeridianError} The error, with what the caller must know of all attempts.
   */
  #final(error) {
    const { needsPin, takesPin } = this.#write;
    const isSafe = this.#pin || (!needsPin && !this.#only);
    if (this.#key && takesPin && isSafe && this.#outcome !== "not_applied") {
      const { method, target, body } = this.#request;
      /** @type {Record<string, string>} */
      const headers = { ...this.#request.headers, ...(this.#pin && { "meridian-pin": this.#pin }) };
      // The client that repeats the write has its own token, and the session has moved on.
      delete headers["authorization"];
      delete headers["meridian-session"];
      unfinished.set(error, [method, target, { bytes: body, headers, repeatable: true }]);
    }
    // The node's text is for those who send the header themselves.
    if (error.code === "pin_required" && this.#pin) error.message = `${error.code}: ${PINNED_AWAY}`;
    const outcome = this.#request.method === "GET" ? "not_applied" : this.#outcome;
    return Object.assign(error, { outcome, idempotencyKey: this.#key, pin: this.#pin });
  }
}

/**
 * @param {MeridianError} error
 * @returns {boolean} True if the node has refused the pin. One of 0.2.0 does not know the header.
 */
function refusesPin({ code, message }) {
  return code === "pin_required" || (code === "unknown_parameter" && /meridian-pin/i.test(message));
}

/**
 * @param {MeridianError} error
 * @returns {boolean} True if the error says what became of the request itself.
 */
function isTelling(error) {
  const isUnsent = error.code === "unreachable" && error.outcome === "not_applied";
  return !isUnsent && !refusesPin(error);
}

/**
 * Returns a target with which a node waits for other nodes no longer than `max`.
 * @param {string} target
 * @param {number} max
 * @returns {string}
 */
function limitNodeWait(target, max) {
  if (!WAITING.test(target)) return target;
  const limit = `timeout=${duration(Math.max(1, Math.floor(max)))}`;
  // Without the parameter, a node waits for 1 s.
  if (!/[?&]timeout=/.test(target)) return max < 1000 ? withParameter(target, limit) : target;
  return target.replace(NODE_WAIT, (named, before, number, unit = "s") =>
    number * Number(UNITS[unit]) > max ? before + limit : named,
  );
}

/**
 * @param {string} target
 * @param {string} parameter
 * @returns {string}
 */
function withParameter(target, parameter) {
  return `${target}${target.includes("?") ? "&" : "?"}${parameter}`;
}

// Pins. A write that would count at each holder of its key names the one holder that may apply it.

import { Buffer } from "node:buffer";

/** The pin that asks for a pin. No node applies a write with it that could count twice. */
export const NEW = "new";
/** Maximum number of pins for an endpoint. The oldest is dropped, and then costs a round trip. */
const PINS_MAX = 1024;
/** The buckets that have one writer, and so need no pins. */
const ONE_WRITER = /^(strong\.|queue(:|%3A))/i;

/** The last pin that an endpoint has given for each bucket. */
export class Pins {
  /** @type {Map<string, string>} */
  #pins = new Map();
  #isSupported = true;

  /**
   * @param {string} bucket
   * @returns {string | null} The pin for a new write, unless the endpoint has no pins.
   */
  get(bucket) {
    return this.#isSupported ? (this.#pins.get(bucket) ?? NEW) : null;
  }

  /**
   * @param {string} bucket
   * @param {string} pin
   */
  keep(bucket, pin) {
    this.#isSupported = true;
    this.#pins.delete(bucket);
    this.#pins.set(bucket, pin);
    if (this.#pins.size > PINS_MAX) this.#pins.delete(String(this.#pins.keys().next().value));
  }

  /** Notes that the endpoint has no pins, until an answer has one. */
  forget() {
    this.#isSupported = false;
    this.#pins.clear();
  }
}

/**
 * Tells how a request may be repeated. A batch that is not atomic takes no pin.
 * @param {string} method
 * @param {string} target
 * @param {Uint8Array | undefined} body
 * @returns {{bucket: string, needsPin: boolean, takesPin: boolean}}
 */
export function classify(method, target, body) {
  if (/^\/v1\/batch($|\?)/.test(target)) {
    const batch = parse(body);
    const parts = operations(batch);
    const needsPin = parts.some((part) => mayDoubleAtKey(String(part?.bucket), part, part?.type));
    return { bucket: String(parts[0]?.bucket), needsPin, takesPin: batch?.atomic === true };
  }
  const bucket = /^\/v1\/kv\/([^/?]+)/.exec(target)?.[1] ?? "";
  if (!bucket || method === "GET" || method === "HEAD") {
    return { bucket, needsPin: false, takesPin: false };
  }
  const type = /[?&]type=([^&]*)/.exec(target)?.[1];
  const needsPin = mayDoubleAtKey(bucket, method === "POST" ? parse(body) : undefined, type);
  return { bucket, needsPin, takesPin: true };
}

/**
 * @param {string} bucket
 * @param {any} write One operation, or several in `ops`.
 * @param {string | undefined} type The type that the request names.
 * @returns {boolean} True if attempts at two holders may both count.
 */
function mayDoubleAtKey(bucket, write, type) {
  if (ONE_WRITER.test(bucket) || write?.get) return false;
  return operations(write).some((it) => mayDouble(it ?? {}, it?.type ?? type));
}

/**
 * @param {{op?: string, path?: unknown, member?: string}} operation
 * @param {string | undefined} type
 * @returns {boolean}
 */
function mayDouble({ op = "", path, member }, type) {
  if (type === "bounded" || ["push", "insert", "append", "update"].includes(op)) return true;
  // The second attempt would find another item at the index.
  const hasIndex = Array.isArray(path) && path.some((step) => /^[+-]?\d+$/.test(step));
  if (hasIndex) return type === undefined || type === "json";
  // Without a type, the key may be a bounded counter.
  return type === undefined && op === "increment" && member === undefined && path === undefined;
}

/**
 * @param {any} write
 * @returns {any[]}
 */
function operations(write) {
  return Array.isArray(write?.ops) ? write.ops : [write];
}

/**
 * @param {Uint8Array | undefined} body
 * @returns {any} The body, if it is JSON.
 */
function parse(body) {
  try {
    return body && JSON.parse(Buffer.from(body).toString());
  } catch (error) {
    // The node refuses such a request, and says why.
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

// The update of a JSON document: a read, a change by the caller, and a write of the differences.
// `shopping-cart.mjs` shows how to use it.

import { Buffer } from "node:buffer";
import { setTimeout as sleep } from "node:timers/promises";
import { MeridianError, Session, decode, encode } from "./client.mjs";
import { restoreDigits } from "./client/json.mjs";

/**
 * The place that an update changes, and its requests.
 * @typedef {object} Place
 * @property {(string | number)[]} path
 * @property {string} [id] The member that identifies the items of arrays.
 * @property {Session} [session]
 * @property {(session: Session | undefined) => Promise<unknown>} read Returns the value, or
 *   `undefined` if there is none.
 * @property {(session: Session | undefined, operation: Uint8Array) => Promise<unknown>} write
 */

/**
 * Applies `change` at most once, and returns the new value.
 * @param {import("./client.mjs").Client} client
 * @param {Place} place
 * @param {(value: any) => unknown} change
 * @returns {Promise<any>}
 */
export async function update(client, { path, id, session, read, write }, change) {
  const end = performance.now() + client.timeout;
  const fields = encode({ op: "update", path, id }).slice(1, -1);
  for (let pauseMax = 10; ; pauseMax = Math.min(2 * pauseMax, 640)) {
    const argument = await read(session);
    const from = toText(argument);
    const result = await change(argument);
    const value = result === undefined ? argument : result;
    // Otherwise `(cart) => cart.items.push(item)` would replace the cart with a number.
    if (!Object.is(value, argument) && toText(argument) !== from) {
      throw new TypeError("invalid change: it must change its argument or return a value, not both");
    }
    if (value === undefined) return undefined;
    const to = restoreDigits(encode(value), from ?? "");
    if (to === from) return value;
    try {
      const before = from === undefined ? "" : `"from":${from},`;
      await write(session, Buffer.from(`{${fields},${before}"to":${to}}`));
      return decode(to);
    } catch (error) {
      const pause = pauseMax * (1 - Math.random() / 2);
      if (!isRefused(error) || performance.now() + pause >= end) throw error;
      // The read and the write may have reached different nodes. In a session, each of them first
      // fetches what the other has shown.
      session ??= new Session();
      await sleep(pause);
    }
  }
}

/**
 * @param {unknown} value
 * @returns {string | undefined}
 */
function toText(value) {
  return value === undefined ? undefined : encode(value);
}

/**
 * @param {unknown} error
 * @returns {boolean} True if the document has changed, and no copy of the write can count.
 */
function isRefused(error) {
  if (!(error instanceof MeridianError)) return false;
  return error.code === "condition_failed" && error.outcome === "not_applied";
}

// Sends the user's changes, one at a time, and finds out whether the node accepts them from this
// page's origin.

import { ApiError, caught, send } from "./api.js";
import { h, redraw, sentence } from "./dom.js";

export const writes = {
  /** @type {boolean | undefined} False if the node refuses this origin; undefined until it is known. */
  areAllowed: undefined,
  /** True while a change is under way. A second click must not repeat an increment. */
  isBusy: false,
};

let hasAsked = false;

/** Describes why the page only reads, if it does. The first call asks the node. */
export function readOnlyView() {
  if (!hasAsked) ask();
  const text =
    "This page only reads, because the node accepts no writes from its origin. To allow them, start the " +
    `node with \`--http-cors-origins ${location.origin}\`.`;
  return writes.areAllowed === false && h("p.notice.warn", { role: "note" }, sentence(text));
}

/**
 * Makes a change, unless another one is under way.
 * @param {() => Promise<unknown>} request
 * @param {(error: ApiError | undefined) => unknown} finish Runs before the next change may begin.
 */
export async function change(request, finish) {
  if (writes.isBusy) return;
  writes.isBusy = true;
  redraw();
  let refusal;
  try {
    await request();
  } catch (error) {
    refusal = caught(error);
  }
  if (refusal?.code === "origin_not_allowed") writes.areAllowed = false;
  if (refusal?.status === 0) {
    refusal = new ApiError(
      0,
      `${refusal.message} The change may have been made: check before you repeat it.`,
    );
  }
  await finish(refusal);
  writes.isBusy = false;
  redraw();
}

/**
 * Describes a button that begins a change. Without `onclick` it sends its form.
 * @param {string} text
 * @param {import("./dom.js").Attributes} [attributes]
 */
export function writeButton(text, attributes = {}) {
  const type = attributes.onclick ? "button" : "submit";
  return writes.areAllowed && h("button", { type, disabled: writes.isBusy, ...attributes }, text);
}

/** Sends an empty batch, because a browser names its origin only in a write. */
async function ask() {
  hasAsked = true;
  try {
    await send("v1/batch", { method: "POST", body: '{"ops":[]}' });
    writes.areAllowed = true;
  } catch (error) {
    writes.areAllowed = caught(error).code !== "origin_not_allowed";
  }
  redraw();
}

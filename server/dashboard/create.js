// The form for a new key.

import { get, invalid, send } from "./api.js";
import { card, failure, h, redraw } from "./dom.js";
import { isBucket, toKey64 } from "./format.js";
import { choice, contentInputs, form, input, newContent } from "./forms.js";
import { object } from "./json.js";
import { timeout } from "./opened.js";
import { ADDITIONS, TYPES } from "./operations.js";
import { change, writeButton } from "./writes.js";

/** @type {{type: string, error?: Error}} */
let state = { type: TYPES[0] };

/**
 * @param {string} bucket The bucket that the form proposes.
 * @param {(bucket: string, key64: string) => void} created
 */
export function createView(bucket, created) {
  if (!document.querySelector('form[aria-label="Create a key"]')) state = { type: TYPES[0] };
  const { type } = state;
  const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => {
    state = { type: event.target.value };
    redraw();
  };
  const submit = (/** @type {import("./forms.js").Filled} */ filled) => {
    const named = filled("Bucket").trim();
    const key64 = toKey64(filled("Key"));
    state.error = undefined;
    change(
      () => create(named, key64, type, filled),
      (error) => (error ? (state.error = error) : created(named, key64)),
    );
  };
  const types = TYPES.map((name) => [name]);
  return card(
    "New key",
    null,
    form(
      "Create a key",
      submit,
      input("Bucket", { value: bucket }),
      input("Key"),
      choice("Type", types, { onchange }),
      h(
        "div.inputs.wide",
        { key: type },
        Object.hasOwn(ADDITIONS, type) ? ADDITIONS[type].inputs() : contentInputs(),
      ),
      type !== "bounded" &&
        input("Time to live", { required: false, placeholder: "Optional, like 30m or 7d" }),
      writeButton("Create", { class: "primary" }),
    ),
    failure(state.error),
  );
}

/**
 * @param {string} bucket
 * @param {string} key64
 * @param {string} type
 * @param {import("./forms.js").Filled} filled
 */
async function create(bucket, key64, type, filled) {
  if (!isBucket(bucket)) throw invalid("The name of a bucket has the characters `a-z 0-9 . _ -`.");
  const ttl = filled("Time to live").trim();
  const path = `v1/kv/${bucket}?key64=${key64}&type=${type}${ttl && `&ttl=${encodeURIComponent(ttl)}`}${timeout(bucket)}`;
  /** @type {import("./api.js").Options} */
  let request;
  if (Object.hasOwn(ADDITIONS, type)) {
    request = { method: "POST", body: object(ADDITIONS[type].operation(filled, [])) };
  } else {
    const { bytes, contentType } = newContent(filled);
    const condition = bucket.startsWith("strong.") && { "if-none-match": "*" };
    request = { method: "PUT", body: bytes, headers: { "content-type": contentType, ...condition } };
  }
  // Merging keys have no conditional write. This check stops a slip, but not a concurrent write.
  const [first] = (await get(`v1/kv/${bucket}?prefix64=${key64}&limit=1${timeout(bucket)}`)).keys;
  if (first && (first.key64 ?? toKey64(first.key)) === key64) throw invalid("This key exists already.");
  await send(path, request);
}

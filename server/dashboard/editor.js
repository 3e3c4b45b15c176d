// The value of the open key, with the forms that change it.

import { failure, h } from "./dom.js";
import { elementsView } from "./elements.js";
import { count, duration } from "./format.js";
import { area, checkedJson, contentMembers, editable, form, input } from "./forms.js";
import { indent } from "./json.js";
import { ADDITIONS, op } from "./operations.js";
import { bytesView, memberText } from "./values.js";
import { writeButton, writes } from "./writes.js";

/** @typedef {import("./opened.js").OpenedKey} OpenedKey */
/** @typedef {import("./opened.js").Reading} Reading */
/** @typedef {import("./dom.js").Child} Child */

/** Maximum bytes of a value that can be edited. A text area with more would stall the page. */
const EDITED_BYTES_MAX = 256_000;
/** Maximum number of characters that are shown of a value. */
const SHOWN_CHARACTERS_MAX = 100_000;

/**
 * @param {OpenedKey} key
 * @param {string} bucket
 * @param {string} name The key as text.
 */
export function editorView(key, bucket, name) {
  const { reading, readError } = key;
  const isAbsent = readError?.status === 404;
  const remove = () => {
    if (!confirm(`Delete the key ${bucket}/${name}?`)) return;
    const headers = condition(key, reading);
    key.path = [];
    key.cursors = [];
    key.edit(undefined);
    key.write(() => key.send("DELETE", { headers }));
  };
  const exists = reading !== undefined || readError?.code === "type_conflict";
  return h(
    "section.card.editor",
    { "aria-label": "Value", key: key.target },
    h(
      "div.card-head",
      {},
      h("h2.key-name", {}, h("span.note", {}, `${bucket}/`), h("bdi", {}, name)),
      h(
        "div.row",
        {},
        h("button", { onclick: () => key.read(), "aria-label": "Refresh the value" }, "Refresh"),
        exists && writeButton("Delete", { class: "danger", onclick: remove, "aria-label": "Delete the key" }),
      ),
    ),
    factsView(key),
    key.path.length > 0 && pathView(key),
    failure(key.writeError),
    isAbsent
      ? h("p.empty", {}, `This ${readError.code === "key_not_found" ? "key" : "field"} does not exist.`)
      : failure(readError),
    key.draft && draftView(key, key.draft),
    !reading && !readError && h("p.empty", {}, "Reading…"),
    reading && !key.draft && h("div.value", {}, valueView(key, reading)),
    reading && !key.draft && additionView(key, reading.type),
  );
}

/** @param {OpenedKey} key */
function factsView(key) {
  const { reading, expiresMs } = key;
  const canExpire = reading && !key.isStrong && key.type !== "bounded";
  const expire = (/** @type {import("./operations.js").Operation} */ operation) =>
    key.post({ ...operation, path: undefined }, { prefer: "return=minimal" });
  const change = () =>
    key.edit({
      name: "Change the time to live",
      inputs: [input("Time to live", { placeholder: "90s, 30m, 12h or 7d" })],
      save: (filled) => expire(op("expire", { ttl: JSON.stringify(filled("Time to live").trim()) })),
    });
  const persist = () => key.write(() => expire(op("persist")));
  const left = expiresMs && duration(Math.max(Math.round((expiresMs - Date.now()) / 1000), 0) * 1000);
  return h(
    "div.row.facts",
    {},
    reading && h("span.tag", {}, reading.type),
    canExpire && h("span.note", {}, left ? `Expires in ${left}` : "Does not expire"),
    canExpire && writeButton(left ? "Change TTL" : "Set TTL", { class: "quiet", onclick: change }),
    canExpire && left ? writeButton("Remove TTL", { class: "quiet", onclick: persist }) : null,
    h("span.saved.good", { role: "status" }, key.isSaved && "Saved"),
  );
}

/** @param {OpenedKey} key */
function pathView(key) {
  const steps = ["All fields", ...key.path.map(memberText)].flatMap((name, depth) => [
    depth > 0 && h("span.note", {}, "›"),
    depth < key.path.length
      ? h("button.quiet", { onclick: () => key.go(key.path.slice(0, depth)) }, name)
      : h("b", {}, h("bdi", {}, name)),
  ]);
  return h("div.row.path", {}, steps);
}

/**
 * @param {OpenedKey} key
 * @param {import("./opened.js").Draft} draft
 */
function draftView(key, { name, inputs, save }) {
  const close = () => (key.draft = undefined);
  return form(
    name,
    (filled) => key.write(() => save(filled), close),
    h("h3.wide", {}, name),
    inputs,
    writeButton("Save", { class: "primary" }),
    h("button", { type: "button", onclick: () => key.edit(undefined) }, "Cancel"),
  );
}

/**
 * @param {OpenedKey} key
 * @param {string} type
 */
function additionView(key, type) {
  if (!writes.areAllowed || !Object.hasOwn(ADDITIONS, type) || ["json", "flag"].includes(type)) return null;
  const { verb, inputs, operation } = ADDITIONS[type];
  return form(
    `Add to the ${type}`,
    (filled, sent) =>
      key.write(
        () => key.post(operation(filled, key.path)),
        () => sent.reset(),
      ),
    inputs(),
    writeButton(verb, { class: "primary" }),
  );
}

/**
 * @param {OpenedKey} key
 * @param {Reading} reading
 * @returns {Child[]}
 */
function valueView(key, reading) {
  const { type, bytes, headers } = reading;
  if (reading.isPage) return elementsView(key, reading);
  if (["register", "multi", "json"].includes(type)) {
    const siblings = headers.get("meridian-siblings");
    const about = { content_type: headers.get("content-type") ?? "", bytes: bytes.length };
    const onclick = () =>
      key.edit(type === "json" ? documentDraft(key, reading) : registerDraft(key, reading));
    return [
      ...bytesView(bytes, about, SHOWN_CHARACTERS_MAX),
      siblings &&
        h("p.note", {}, `These are ${siblings} concurrent values. An edit replaces them all with one.`),
      bytes.length > EDITED_BYTES_MAX
        ? writes.areAllowed && h("p.note", {}, "This value is too large to edit here.")
        : writeButton("Edit", { class: "primary", onclick }),
    ];
  }
  const text = new TextDecoder().decode(bytes);
  const post = (/** @type {string} */ name) => key.write(() => key.post(op(name)));
  const [title, name] = text === "true" ? ["Disable", "disable"] : ["Enable", "enable"];
  return [
    h("p.number", {}, type === "distinct" ? `About ${count(Number(text), "member")}` : text),
    type === "flag" && writeButton(title, { class: "primary", onclick: () => post(name) }),
    type === "counter" &&
      writeButton("Reset", { onclick: () => confirm("Reset the counter to 0?") && post("reset") }),
  ];
}

/**
 * Begins the edit of a document. `update` writes only the places that the user has changed.
 * @param {OpenedKey} key
 * @param {Reading} reading
 * @returns {import("./opened.js").Draft}
 */
function documentDraft(key, { bytes }) {
  const from = new TextDecoder().decode(bytes);
  return {
    name: "Edit the document",
    inputs: [area("Document", indent(from))],
    save: (filled) => key.post(op("update", { from, to: checkedJson(filled("Document")) })),
  };
}

/**
 * @param {OpenedKey} key
 * @param {Reading} reading
 * @returns {import("./opened.js").Draft}
 */
function registerDraft(key, reading) {
  const { inputs, read } = editable({
    bytes: reading.bytes,
    contentType: reading.headers.get("content-type") ?? "",
  });
  const headers = condition(key, reading);
  // A `multi` replaces only the values that the user has seen.
  if (reading.type === "multi") headers["meridian-context"] = reading.headers.get("meridian-context") ?? "";
  /** @type {import("./opened.js").Draft["save"]} */
  const save = (filled) => {
    const content = read(filled);
    if (key.path.length) {
      return key.post(op("set", { type: JSON.stringify(reading.type), ...contentMembers(content) }), headers);
    }
    // Without `initial_ttl`, a PUT would remove the time to live.
    const ttl = key.expiresMs ? `&initial_ttl=${Math.max(key.expiresMs - Date.now(), 1)}ms` : "";
    return key.send(
      "PUT",
      { body: content.bytes, headers: { ...headers, "content-type": content.contentType } },
      ttl,
    );
  };
  return { name: "Edit the value", inputs, save };
}

/**
 * Returns the header that refuses a write if a strong key has changed since it was read.
 * @param {OpenedKey} key
 * @param {Reading | undefined} reading
 * @returns {Record<string, string>}
 */
function condition(key, reading) {
  // A proxy that compresses marks the tag as weak.
  const tag = reading?.headers.get("etag")?.replace(/^W\//, "");
  return key.isStrong && tag ? { "if-match": tag } : {};
}

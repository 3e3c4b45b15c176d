// The inputs for values, and the way from stored bytes to a form and back.

import { invalid } from "./api.js";
import { h } from "./dom.js";
import { hex, toBase64, utf8 } from "./format.js";
import { compact, indent, isJson, isJsonType } from "./json.js";

/** @typedef {{bytes: Uint8Array<ArrayBuffer>, contentType: string}} Content */
/** @typedef {(name: string) => string} Filled Returns the text of a form's input, or "". */

const FORMATS = new Map([
  ["text", { title: "Text", contentType: "text/plain; charset=utf-8" }],
  ["json", { title: "JSON", contentType: "application/json" }],
  ["hex", { title: "Hexadecimal", contentType: "application/octet-stream" }],
]);

/**
 * Describes a form.
 * @param {string} name
 * @param {(filled: Filled, form: HTMLFormElement) => unknown} use
 * @param {...(import("./dom.js").Child | import("./dom.js").Child[])} children
 */
export function form(name, use, ...children) {
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const sent = /** @type {HTMLFormElement} */ (event.target);
    use((input) => Reflect.get(sent.elements.namedItem(input) ?? {}, "value") ?? "", sent);
  };
  return h("form.inputs", { onsubmit, key: name, "aria-label": name, autocomplete: "off" }, ...children);
}

/**
 * Describes an input for one line. `Filled` knows it by its title.
 * @param {string} title
 * @param {import("./dom.js").Attributes} [attributes]
 */
export function input(title, attributes = {}) {
  return labelled(
    "label",
    title,
    h("input", { name: title, required: true, ...plain(title), ...attributes }),
  );
}

/**
 * Describes an input for many lines.
 * @param {string} title
 * @param {string} [text]
 * @param {string} [placeholder]
 */
export function area(title, text = "", placeholder) {
  const rows = Math.min(text.split("\n", 18).length + 1, 18);
  return labelled(
    "label.wide",
    title,
    h("textarea", { name: title, rows, placeholder, ...plain(title) }, text),
  );
}

/**
 * Describes a choice.
 * @param {string} title
 * @param {string[][]} options The value of each, and its text if that differs.
 * @param {import("./dom.js").Attributes} [attributes]
 */
export function choice(title, options, attributes = {}) {
  const views = options.map(([value, text = value]) => h("option", { value }, text));
  return labelled("label.short", title, h("select", { name: title, ...plain(title), ...attributes }, views));
}

/** Describes the inputs for a new value. */
export function contentInputs() {
  const formats = [...FORMATS].map(([name, { title }]) => [name, title]);
  return [area("Value"), choice("Format", formats)];
}

/**
 * Returns the value in `contentInputs`.
 * @param {Filled} filled
 * @returns {Content}
 */
export function newContent(filled) {
  const format = filled("Format");
  return { bytes: encode(filled("Value"), format), contentType: FORMATS.get(format)?.contentType ?? "" };
}

/**
 * Returns an input with a stored value, and the function that reads the edited value from it.
 * @param {Content} content
 */
export function editable({ bytes, contentType }) {
  const text = utf8(bytes);
  const isValid = text !== undefined && isJsonType(contentType) && isJson(text);
  // A text area would change line ends, and hide control characters.
  const isText = text !== undefined && !/[^\P{Cc}\n\t]/u.test(text);
  const format = isValid ? "json" : isText ? "text" : "hex";
  const isCompact = isValid && compact(text) === text;
  const shown = format === "hex" ? hex(bytes) : isCompact ? indent(text) : text;
  const title = format === "hex" ? "Value in hexadecimal" : "Value";
  /** @type {(filled: Filled) => Content} */
  const read = (filled) => {
    const edited = isCompact ? compact(checkedJson(filled(title))) : filled(title);
    return { bytes: encode(edited, format), contentType };
  };
  return { inputs: [area(title, shown)], read };
}

/**
 * Returns the members of an operation that stores a value, each as JSON.
 * @param {Content} content
 */
export function contentMembers({ bytes, contentType }) {
  const isEmbedded = isJsonType(contentType);
  const value = isEmbedded ? checkedJson(utf8(bytes) ?? "") : JSON.stringify({ base64: toBase64(bytes) });
  return { value, content_type: JSON.stringify(contentType) };
}

/** @param {string} text */
export function checkedJson(text) {
  try {
    JSON.parse(text);
    return text;
  } catch (error) {
    throw invalid(`This is not JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** @param {string} text */
export function checkedInteger(text) {
  if (!/^\s*[+-]?\d+\s*$/.test(text)) throw invalid("This is not a whole number.");
  return `${BigInt(text)}`;
}

/** @param {string} text */
export function checkedScore(text) {
  const score = text.trim();
  if (/^-?inf$/.test(score)) return JSON.stringify(score);
  if (!score || !Number.isFinite(Number(score))) throw invalid("A score is a number, `inf` or `-inf`.");
  return `${Number(score)}`;
}

/**
 * @param {string} text
 * @param {string} format
 */
function encode(text, format) {
  if (format !== "hex") return new TextEncoder().encode(format === "json" ? checkedJson(text) : text);
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^\da-f]/i.test(digits)) {
    throw invalid("Write each byte as two hexadecimal digits, like `ff 00`.");
  }
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/**
 * @param {string} selector
 * @param {string} title
 * @param {import("./dom.js").View} control
 */
function labelled(selector, title, control) {
  return h(selector, { key: title }, h("span.note", {}, title), control);
}

/**
 * Returns the attributes that name an input, and keep a phone from correcting its text.
 * @param {string} title
 */
function plain(title) {
  return { "aria-label": title, spellcheck: "false", autocapitalize: "off", autocorrect: "off" };
}

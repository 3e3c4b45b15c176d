// Numbers and bytes as text.

const THREE_DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
/** Characters that would be invisible, or would reorder the text around them. */
const HIDDEN = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu;

/** @param {number} number */
export function rounded(number) {
  return THREE_DIGITS.format(number);
}

/**
 * @param {number} number
 * @param {string} noun A noun whose plural ends with `s`.
 */
export function count(number, noun) {
  return `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), units.length - 1);
  return `${rounded(bytes / 1000 ** power)} ${units[power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${rounded(ms)} ms`;
  if (ms < 120e3) return `${rounded(ms / 1000)} s`;
  if (ms < 7200e3) return `${Math.round(ms / 60e3)} min`;
  return ms < 172_800e3 ? `${Math.round(ms / 3600e3)} h` : `${Math.round(ms / 86_400e3)} days`;
}

/** @param {number} timeMs */
export function clock(timeMs) {
  return new Date(timeMs).toTimeString().slice(0, 8);
}

/**
 * Formats a lag in seconds, so that its width changes little.
 * @param {number} ms
 */
export function lag(ms) {
  return ms < 10_000 ? `${(ms / 1000).toFixed(1)} s` : duration(Math.round(ms / 1000) * 1000);
}

/**
 * Replaces the characters that cannot be seen with escapes.
 * @param {string} text
 * @param {string} [kept] Characters that stay.
 */
export function visible(text, kept = "") {
  const escape = (/** @type {string} */ letter) => `\\u{${letter.charCodeAt(0).toString(16)}}`;
  return text.replace(HIDDEN, (letter) => (kept.includes(letter) ? letter : escape(letter)));
}

/**
 * Returns bytes as text, or undefined if they are not UTF-8.
 * @param {Uint8Array} bytes
 */
export function utf8(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

/** @param {Uint8Array} bytes */
export function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** @param {string} text Base64 or base64url. */
export function fromBase64(text) {
  return Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (letter) =>
    letter.charCodeAt(0),
  );
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/**
 * Returns a key as the parameter `key64`.
 * @param {string} key
 */
export function toKey64(key) {
  return toBase64(new TextEncoder().encode(key))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

/**
 * Returns true if a name looks like a bucket, and so cannot change the path of a request.
 * @param {string} name
 */
export function isBucket(name) {
  return /^([\w-][\w.-]*(@\w\w)?|queue:\d+)$/.test(name);
}

/**
 * Returns a key for display. One that is not UTF-8 has `\x…` for all bytes but printable ASCII.
 * @param {string} key64
 */
export function keyText(key64) {
  const bytes = fromBase64(key64);
  const text = utf8(bytes);
  if (text !== undefined) return visible(text);
  const escape = (/** @type {number} */ byte) => `\\x${byte.toString(16).padStart(2, "0")}`;
  return Array.from(bytes, (byte) =>
    byte > 31 && byte < 127 ? String.fromCharCode(byte) : escape(byte),
  ).join("");
}

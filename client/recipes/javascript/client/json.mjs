// JSON that keeps the digits of numbers, and refuses what it cannot hold.

/** The classes whose content `JSON.stringify` would drop. */
const LOST = [Map, Set, Promise, ArrayBuffer];

/**
 * The digits of parsed numbers that JavaScript would print differently, like 1.10, by the object or
 * array that holds them.
 * @type {WeakMap<object, Map<string, string>>}
 */
const DIGITS = new WeakMap();

/**
 * Returns a value as JSON, with all digits of a BigInt and of the numbers that `decode` has read.
 * Refuses collections that JSON would empty. Otherwise it follows `JSON.stringify`.
 * @param {unknown} value
 * @returns {string}
 */
export function encode(value) {
  const text = JSON.stringify(value, function (name, part) {
    if (typeof part === "bigint") return JSON.rawJSON(String(part));
    if (typeof part === "number" || part instanceof Number) {
      return encodeNumber(Number(part), DIGITS.get(this)?.get(name));
    }
    const lost = describeLoss(this, name, part);
    if (lost) throw new TypeError(`invalid value: JSON cannot hold ${lost}`);
    return part;
  });
  if (text === undefined) throw new TypeError(`invalid value: JSON cannot hold ${typeof value}`);
  return text;
}

/**
 * Parses JSON. An integer that a number cannot hold exactly becomes a BigInt.
 * @param {string} text
 * @returns {any}
 */
export function decode(text) {
  // A reviver is slow, and only these numbers need one.
  if (!/\d{16}|\d[.eE]|-0/.test(text)) return JSON.parse(text);
  return JSON.parse(text, function (name, part, { source = "" }) {
    if (typeof part !== "number") return part;
    if (isLarge(source)) return BigInt(source);
    if (String(part) !== source) DIGITS.getOrInsertComputed(this, () => new Map()).set(name, source);
    return part;
  });
}

/**
 * Gives the fractions in JSON the digits that they have in an earlier text. A fraction loses them
 * when a program copies it out of the object that `decode` has made.
 * @param {string} text
 * @param {string} original
 * @returns {string}
 */
export function restoreDigits(text, original) {
  /** @type {Map<string, string | undefined>} A number with several spellings has none. */
  const known = new Map();
  replaceNumbers(original, (token) => {
    const number = Number(token);
    if (Number.isSafeInteger(number) || !Number.isFinite(number) || isLarge(token)) return token;
    const rounded = encode(number);
    known.set(rounded, known.has(rounded) && known.get(rounded) !== token ? undefined : token);
    return token;
  });
  return known.size === 0 ? text : replaceNumbers(text, (token) => known.get(token) ?? token);
}

/**
 * @param {string} type
 * @returns {boolean} True for a content type of JSON.
 */
export function isJson(type) {
  return /^[^;]*[/+]json\s*(;|$)/i.test(type);
}

/**
 * @param {string} text Valid JSON.
 * @param {(digits: string) => string} replace
 * @returns {string}
 */
function replaceNumbers(text, replace) {
  let isInString = false;
  return text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    return isInString || token === '"' ? token : replace(token);
  });
}

/**
 * @param {number} number
 * @param {string | undefined} digits The text that `decode` has read at this place.
 * @returns {number | RawJSON} The number, or the text to write for it.
 */
function encodeNumber(number, digits) {
  if (digits !== undefined && Object.is(Number(digits), number)) return JSON.rawJSON(digits);
  if (Math.abs(number) <= Number.MAX_SAFE_INTEGER) return number;
  if (!Number.isFinite(number)) throw new TypeError(`invalid value: JSON cannot hold ${number}`);
  // Such a number may have been rounded. With an exponent, nobody takes it for an exact integer.
  return JSON.rawJSON(number.toExponential());
}

/**
 * @param {any} holder
 * @param {string} name
 * @param {any} part The value of `holder[name]`, after its `toJSON`.
 * @returns {string | undefined} A description of the value if JSON cannot hold it.
 */
function describeLoss(holder, name, part) {
  // It would become null, which removes a member in a merge.
  if (part === null && holder[name] instanceof Date) return "an invalid Date";
  const isLost = ArrayBuffer.isView(part) || LOST.some((kind) => part instanceof kind);
  return isLost ? `a ${part.constructor.name}` : undefined;
}

/**
 * @param {string} digits
 * @returns {boolean} True for an integer that a number cannot hold exactly.
 */
function isLarge(digits) {
  return /^-?\d+$/.test(digits) && !Number.isSafeInteger(Number(digits));
}

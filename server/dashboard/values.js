// Stored values as text. Bytes that are not UTF-8 are shown in hexadecimal.

import { h } from "./dom.js";
import { count, fromBase64, hex, size, utf8, visible } from "./format.js";
import { indent, isJson, isJsonType } from "./json.js";
import { status } from "./status.js";

/**
 * A write, a counter's slot or a set's member, as `/v1/inspect` shows it.
 * @typedef {object} Entry
 * @property {string} type
 * @property {string} [path]
 * @property {string} [of]
 * @property {string} [decimal]
 * @property {boolean} [spent]
 * @property {any} [value]
 * @property {string} [member]
 * @property {string} [content_type]
 * @property {number} [bytes]
 * @property {boolean} [truncated]
 * @property {boolean} [wins]
 * @property {string} [hlc]
 * @property {string} [expires]
 */
/**
 * @typedef {object} Replica
 * @property {string} node
 * @property {string} [digest]
 * @property {Entry[]} [head]
 * @property {unknown} [sum]
 * @property {Entry[]} [slots]
 * @property {{member: string}[]} [members]
 * @property {number} [member_count]
 * @property {Entry[]} [fields]
 * @property {boolean} [more]
 * @property {boolean} [uncounted]
 * @property {boolean} [expired]
 * @property {boolean} [purging]
 * @property {string} [damaged]
 */

/** Maximum number of characters that are shown of a value. The rest is left out, with a note. */
const CHARACTERS_MAX = 4096;
/** The same for an element of a collection. */
const LINE_CHARACTERS_MAX = 200;
/** Maximum length of JSON that is indented, at each redraw. Longer JSON is shown as it is stored. */
const INDENTED_CHARACTERS_MAX = 256_000;

/**
 * Returns the types that a key has at a replica. Concurrent writes can give it several.
 * @param {Replica} replica
 */
export function typesOf(replica) {
  const types = new Set(replica.head?.map((entry) => entry.type));
  // The increments of a number in a bucket of Redis have no write of their own in the head.
  if (replica.slots?.some((slot) => !slot.spent)) types.add("counter");
  for (const { of, spent } of replica.fields ?? []) if (of && !spent) types.add(of);
  return [...types].filter((type) => type !== "expiry");
}

/**
 * Describes what a replica holds.
 * @param {Replica} replica
 * @param {boolean} isRedis True in the buckets of Redis, where increments add to a stored number.
 * @returns {import("./dom.js").Child[]}
 */
export function contentView(replica, isRedis) {
  const { head } = replica;
  if (replica.expired) return [h("p.absent", {}, "Expired")];
  if (replica.purging) return [h("p.absent", {}, "Purging a large removal")];
  if (!head) return [h("p.failure", {}, `Out of service: ${replica.damaged ?? "data is damaged"}`)];
  const types = typesOf(replica);
  if (!types.length) return [h("p.absent", {}, "No value")];
  const expires = head
    .flatMap((entry) => entry.expires ?? [])
    .sort()
    .at(-1);
  return [
    ...types.flatMap((type) => [
      types.length > 1 && h("p.note", {}, `As a ${type}:`),
      ...typeView(
        replica,
        type,
        head.filter((entry) => entry.type === type),
        isRedis,
      ),
    ]),
    replica.more && h("p.note", {}, "Only the beginning is shown."),
    expires && h("p.note", {}, `Expires at ${time(expires)}`),
  ];
}

/**
 * Describes the bytes of a value, with a line about them.
 * @param {Uint8Array | string} value The value, or its beginning.
 * @param {{content_type?: string, bytes?: number, truncated?: boolean, hlc?: string}} about
 * @param {number} [charactersMax]
 */
export function bytesView(
  value,
  { content_type, bytes = 0, truncated, hlc },
  charactersMax = CHARACTERS_MAX,
) {
  const decoded = typeof value === "string" ? value : utf8(value);
  // Redis clients store JSON as plain text, so the content type does not decide.
  const isNested = decoded && decoded.length <= INDENTED_CHARACTERS_MAX && /^\s*[[{]/.test(decoded);
  const readable = isNested && isJson(decoded) ? indent(decoded) : decoded;
  const text = readable ?? hex(/** @type {Uint8Array} */ (value).subarray(0, charactersMax));
  const notes = [
    content_type?.split(";")[0],
    size(bytes),
    decoded === undefined && "in hexadecimal",
    (truncated || text.length > charactersMax) && "only the beginning is shown",
    hlc && time(hlc),
  ];
  return [
    text ? block(text.slice(0, charactersMax)) : h("p.absent", {}, "Empty"),
    h("p.note", {}, notes.filter(Boolean).join(" · ")),
  ];
}

/**
 * @param {Replica} replica
 * @param {string} type
 * @param {Entry[]} entries
 * @param {boolean} isRedis
 */
function typeView(replica, type, entries, isRedis) {
  const { sum = 0, slots = [], members = [], member_count = 0, uncounted, more, fields = [] } = replica;
  if (type === "register" || type === "multi") {
    return entries
      .filter((entry) => entry.wins !== false)
      .flatMap((entry) => bytesView(stored(entry), entry));
  }
  if (type === "set") {
    const note = `${uncounted ? "More than " : ""}${count(member_count, "member")}`;
    return [
      h(
        "ul.members",
        {},
        members.map(({ member }) => h("li", {}, visible(member))),
      ),
      h("p.note", {}, note),
    ];
  }
  if (type === "sorted") return [block(scoreLines(fields, more).join("\n") || "[]")];
  if (type === "list" || type === "stream") return [block(elementLines(type, fields).join("\n") || "[]")];
  if (type === "distinct") return [block(`${count(registersIn(fields), "part")} of a HyperLogLog`)];
  if (type === "json") return [block(placeLines(fields).join("\n") || "{}")];
  if (type === "bounded") return rightsView(fields);
  if (type === "map") return [block(fieldLines(fields, isRedis).join("\n") || "{}")];
  const counted = () => withFractions(JSON.stringify(sum), slots);
  return [h("p.number", {}, type === "counter" ? counted() : merged(type, entries))];
}

/**
 * Groups the entries of a type that count by their paths.
 * @param {string} type
 * @param {Entry[]} entries
 * @returns {[string, Entry[]][]}
 */
function byPath(type, entries) {
  const live = entries.filter(({ of, spent, wins }) => of === type && !spent && wins !== false);
  return [...new Set(live.map(({ path = "" }) => path))].map((path) => [
    path,
    live.filter((it) => it.path === path),
  ]);
}

/**
 * Describes a bounded counter: its value, and the rights of the nodes.
 * @param {Entry[]} entries
 */
function rightsView(entries) {
  const owners = byPath("bounded", entries);
  const lines = owners.map(([path, slots]) => `${nameOfMember(path.slice(1))}: ${merged("counter", slots)}`);
  const value = merged(
    "counter",
    owners.flatMap(([, slots]) => slots),
  );
  return [h("p.number", {}, value), h("p.note", {}, `Rights: ${lines.sort().join(", ") || "none"}`)];
}

/** @param {string} id */
function nameOfMember(id) {
  return status.cluster?.members.find((member) => member.id === id)?.name ?? "a former member";
}

/**
 * Returns a line for each stored place of a document: its value, and its increments.
 * @param {Entry[]} entries
 */
function placeLines(entries) {
  const places = byPath("json", entries);
  const lines = places.map(([path, parts]) => {
    const kinds = ["register", "counter"].map((type) => parts.filter((part) => part.type === type));
    const texts = kinds.filter((some) => some.length).map((some) => merged(some[0].type, some));
    return `${visible(path)}: ${texts.join(" + ")}`;
  });
  // An object has a row of its own, which adds nothing to the rows of its content.
  return lines.filter((line, at) => {
    const [path] = places[at];
    const isParent = path === "/" || places.some(([other]) => other.startsWith(`${path}/`));
    return !(isParent && line.endsWith(": {}"));
  });
}

/**
 * Returns a whole number plus the slots that count in decimals.
 * @param {string} whole
 * @param {Entry[]} slots
 */
function withFractions(whole, slots) {
  const fine = slots.filter((slot) => slot.decimal && !slot.spent);
  return fine.length ? rounded(fine.reduce((sum, slot) => sum + Number(slot.decimal), Number(whole))) : whole;
}

/**
 * Hides the error of a sum of floats.
 * @param {number} number
 */
function rounded(number) {
  return `${Number(number.toPrecision(15))}`;
}

/**
 * Returns a line for each member of a sorted set, highest score first.
 * @param {Entry[]} entries
 * @param {boolean} [isPart] True if these are only the first names, which then keep their order.
 */
function scoreLines(entries, isPart) {
  /** @type {Map<string, number>} */
  const scores = new Map();
  for (const { of, spent, wins, path = "", decimal, value } of entries) {
    if (of !== "sorted" || spent || wins === false) continue;
    // The slot without a decimal takes back increments that several nodes took.
    const ofSlot = () => Number(decimal ?? Number(JSON.stringify(value)) / 1e17);
    const part = wins
      ? parseFloat(new TextDecoder().decode(bytesOf(value)).replace("inf", "Infinity"))
      : ofSlot();
    const member = path.slice(1).replaceAll("~1", "/").replaceAll("~0", "~");
    scores.set(member, (scores.get(member) ?? 0) + part);
  }
  return [...scores]
    .sort(([, one], [, other]) => (isPart ? 0 : other - one))
    .map(([member, score]) => `${memberText(member)}: ${Number.isInteger(score) ? score : rounded(score)}`);
}

/**
 * Returns a member or the name of a field on one line.
 * @param {string} member Its text in JSON.
 */
export function memberText(member) {
  const encoded = /^\ufffdbase64:([\w-]*)$/.exec(member)?.[1];
  return shortText(bytesOf(encoded === undefined || encoded.length % 4 === 1 ? member : { base64: encoded }));
}

/**
 * Returns the beginning of an element on one line.
 * @param {Uint8Array} bytes
 */
export function shortText(bytes) {
  // The name of a long member ends with a hash, and the cut may divide a character.
  const cuts = [1000, 999, 998, 997].flatMap((length) => utf8(bytes.subarray(0, length)) ?? []);
  const text = cuts[0] ?? hex(bytes.subarray(0, LINE_CHARACTERS_MAX));
  return visible(text.slice(0, LINE_CHARACTERS_MAX)) + (text.length > LINE_CHARACTERS_MAX ? "…" : "");
}

/**
 * Returns a line for each item of a list or entry of a stream, in their order.
 * @param {string} type
 * @param {Entry[]} entries
 */
function elementLines(type, entries) {
  return entries
    .filter(({ of, wins, path = "" }) => of === type && wins !== false && !/^\/($|groups\/)/.test(path))
    .map((entry) => {
      const value = stored(entry);
      const bytes = typeof value === "string" ? bytesOf(value) : value;
      if (type === "list") return shortText(bytes);
      const words = netstrings(bytes).map((word, at) => (at % 2 ? "=" : " ") + shortText(word));
      return `${entry.path?.slice(1)}${words.join("")}`;
    });
}

/**
 * Splits the names and values of an entry, which are stored like `5:level,4:warn,`.
 * @param {Uint8Array} bytes The entry, or its beginning.
 */
function netstrings(bytes) {
  const words = [];
  for (let at = 0, colon; (colon = bytes.indexOf(0x3a, at)) > at;) {
    const end = colon + 1 + Number(new TextDecoder().decode(bytes.subarray(at, colon)));
    if (!(end > colon)) break;
    words.push(bytes.subarray(colon + 1, end));
    at = end + 1;
  }
  return words;
}

/**
 * Counts the parts of a HyperLogLog that have a value.
 * @param {Entry[]} entries
 */
function registersIn(entries) {
  return new Set(entries.filter(({ of }) => of === "distinct").map(({ path }) => path)).size;
}

/** @param {string | {base64: string}} value */
function bytesOf(value) {
  return typeof value === "string" ? new TextEncoder().encode(value) : fromBase64(value.base64);
}

/**
 * Returns a line for each field of a map that has a value.
 * @param {Entry[]} entries
 * @param {boolean} isRedis
 */
function fieldLines(entries, isRedis) {
  /** @type {Map<string, Entry[]>} */
  const fields = new Map();
  for (const entry of entries.filter(({ type, of }) => type !== "map" && type !== "expiry" && !of)) {
    const name = `${entry.type} ${entry.path}`;
    fields.set(name, [...(fields.get(name) ?? []), entry]);
  }
  return [...fields.values()].flatMap((field) => {
    const { type, path = "" } = field[0];
    const text = merged(type, field);
    const increments = isRedis && fields.has(`register ${path}`) && fields.get(`counter ${path}`);
    if (!increments) return `${visible(path)}: ${text}`;
    // A number that was set and then incremented is one field.
    if (type === "counter") return [];
    const added = merged("counter", increments);
    return `${visible(path)}: ${added === "0" ? text : `${text.replace(/^"([^"]*)"$/, "$1")} + ${added}`}`;
  });
}

/**
 * Returns the value that the entries of one type give together, on one line.
 * @param {string} type
 * @param {Entry[]} entries
 */
function merged(type, entries) {
  if (type === "set") return JSON.stringify(entries.flatMap((entry) => entry.member ?? []));
  if (type === "flag") return `${entries.some((entry) => entry.value)}`;
  const texts = entries
    .filter((entry) => entry.wins !== false && "value" in entry && !entry.decimal)
    .map((entry) => JSON.stringify(entry.value));
  if (type === "register" || type === "multi") {
    return texts.map((text) => (text.length > 200 ? `${text.slice(0, 200)}…` : text)).join(" | ");
  }
  const numbers = texts.map(BigInt).sort((one, other) => Number(one - other));
  if (type === "counter")
    return withFractions(`${numbers.reduce((sum, number) => sum + number, 0n)}`, entries);
  return `${numbers.at(type === "max" ? -1 : 0)}`;
}

/**
 * Returns the text or the bytes of a register.
 * @param {Entry} entry
 */
function stored({ value, content_type = "", truncated, bytes }) {
  // Text arrives with all its bytes. A string in JSON had quotes too, and so more of them.
  if (typeof value === "string") {
    return truncated || new TextEncoder().encode(value).length === bytes ? value : JSON.stringify(value);
  }
  const isBinary = truncated || !isJsonType(content_type);
  return isBinary ? fromBase64(value.base64) : JSON.stringify(value);
}

/** @param {string} text */
function block(text) {
  return h("pre", {}, visible(text, "\n\r\t"));
}

/** @param {string} stamp A time in RFC 3339. */
function time(stamp) {
  return stamp.replace("T", " ").replace(/\.\d+Z$/, " UTC");
}

// JSON as text. `JSON.parse` would round large numbers and reorder members, so values stay text.

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Maximum levels of indentation. Deeper values stay at this level, which bounds the text. */
const LEVELS_MAX = 32;

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** @param {string} contentType */
export function isJsonType(contentType) {
  return /^\s*(application\/|[^;]*\+)json\s*(;|$)/i.test(contentType);
}

/**
 * Removes the spaces between the tokens.
 * @param {string} json
 */
export function compact(json) {
  return tokens(json).join("");
}

/**
 * Puts each member and item on a line of its own.
 * @param {string} json
 */
export function indent(json) {
  let level = 0;
  const line = () => `\n${"  ".repeat(Math.min(level, LEVELS_MAX))}`;
  const spaced = tokens(json).map((token, at, all) => {
    level += step(token);
    if (step(token) > 0) return step(all[at + 1]) < 0 ? token : token + line();
    if (step(token) < 0) return step(all[at - 1]) > 0 ? token : line() + token;
    if (token === ",") return token + line();
    return token === ":" ? ": " : token;
  });
  return spaced.join("");
}

/**
 * Returns the items of an array, or the names and values of an object in turn, each as JSON.
 * @param {string} json
 */
export function parts(json) {
  const found = [""];
  let level = 0;
  for (const token of tokens(json).slice(1, -1)) {
    level += step(token);
    if (level === 0 && (token === "," || token === ":")) found.push("");
    else found[found.length - 1] += token;
  }
  return found.filter(Boolean);
}

/**
 * Returns the members of an object, with their values as JSON.
 * @param {string} json
 * @returns {Map<string, string>}
 */
export function members(json) {
  const found = parts(json);
  return new Map(found.flatMap((name, at) => (at % 2 ? [] : [[JSON.parse(name), found[at + 1]]])));
}

/**
 * Returns an object with these members.
 * @param {Record<string, string | undefined>} values Each is JSON, or is left out.
 */
export function object(values) {
  const pairs = Object.entries(values).filter(([, json]) => json !== undefined);
  return `{${pairs.map(([name, json]) => `${JSON.stringify(name)}:${json}`)}}`;
}

/** @param {string} json */
function tokens(json) {
  return json.match(TOKENS) ?? [];
}

/**
 * Returns the change of the nesting level at a token.
 * @param {string} token
 */
function step(token) {
  return Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
}

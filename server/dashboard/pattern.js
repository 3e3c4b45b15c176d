// Patterns for keys: `*` stands for any text, `?` for one character, and `\` quotes the next one.
// A pattern without `*` and `?` finds the keys that begin with it.

const ANY = Symbol("*");
const ONE = Symbol("?");

/**
 * Returns the prefix that the node can search for, and the test for the rest.
 * @param {string} pattern
 * @returns {{prefix: string, matches?: (key: string) => boolean}}
 */
export function parsePattern(pattern) {
  const steps = (pattern.match(/\\?./gsu) ?? []).map((step) => {
    if (step === "*") return ANY;
    return step === "?" ? ONE : step.replace(/^\\(?=.)/s, "");
  });
  const first = steps.findIndex((step) => typeof step === "symbol");
  if (first < 0) return { prefix: steps.join("") };
  const prefix = steps.slice(0, first).join("");
  if (first === steps.length - 1 && steps[first] === ANY) return { prefix };
  return { prefix, matches: (key) => matches(steps, [...key]) };
}

/**
 * Goes back only to the last `*`. A regular expression could take hours for a long key.
 * @param {(string | symbol)[]} steps
 * @param {string[]} letters
 */
function matches(steps, letters) {
  let step = 0;
  let star = -1;
  let starEnd = 0;
  for (let at = 0; at < letters.length;) {
    if (steps[step] === ANY) {
      star = step++;
      starEnd = at;
    } else if (steps[step] === ONE || steps[step] === letters[at]) {
      step++;
      at++;
    } else if (star >= 0) {
      step = star + 1;
      at = ++starEnd;
    } else {
      return false;
    }
  }
  return steps.slice(step).every((rest) => rest === ANY);
}

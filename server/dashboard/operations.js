// For each type, the inputs and the operation that add to a key. They also create the key.

import {
  area,
  checkedInteger,
  checkedJson,
  checkedScore,
  choice,
  contentInputs,
  contentMembers,
  input,
  newContent,
} from "./forms.js";

/** @typedef {Record<string, string | undefined>} Operation Its members, each as JSON. */
/**
 * @typedef {object} Addition
 * @property {string} verb The text of the button.
 * @property {() => import("./dom.js").View[]} inputs
 * @property {(filled: import("./forms.js").Filled, path: string[]) => Operation} operation
 */

/** @type {Addition} */
const INCREMENT = {
  verb: "Add",
  inputs: () => [input("Amount", { placeholder: "5 or -5" })],
  operation: (filled) => op("increment", { by: checkedInteger(filled("Amount")) }),
};
/** @type {Addition} */
const ADD = {
  verb: "Add",
  inputs: () => [input("Member")],
  operation: (filled) => op("add", { members: JSON.stringify([filled("Member")]) }),
};
/** @type {Addition} */
const OBSERVE = {
  verb: "Observe",
  inputs: () => [input("Number")],
  operation: (filled) => op("observe", { value: checkedInteger(filled("Number")) }),
};

/** @type {Record<string, Addition>} */
export const ADDITIONS = {
  json: {
    verb: "Create",
    inputs: () => [area("Document", "", '{"name": "Ada"}')],
    operation: (filled) => op("update", { to: checkedJson(filled("Document")) }),
  },
  counter: INCREMENT,
  bounded: INCREMENT,
  set: ADD,
  sorted: {
    verb: "Add",
    inputs: () => [input("Member"), input("Score")],
    operation: (filled) => score(filled("Member"), filled("Score")),
  },
  list: {
    verb: "Push",
    inputs: () => [
      ...contentInputs(),
      choice("End", [
        ["back", "Back"],
        ["front", "Front"],
      ]),
    ],
    operation: (filled) =>
      op("push", { end: JSON.stringify(filled("End")), ...contentMembers(newContent(filled)) }),
  },
  map: {
    verb: "Set field",
    inputs: () => [input("Field"), ...contentInputs()],
    operation: (filled, path) =>
      op("set", { path: JSON.stringify([...path, filled("Field")]), ...contentMembers(newContent(filled)) }),
  },
  flag: {
    verb: "Create",
    inputs: () => [
      choice("State", [
        ["enable", "true"],
        ["disable", "false"],
      ]),
    ],
    // `disable` alone creates no key.
    operation: (filled) => ({ ops: JSON.stringify([{ op: "enable" }, { op: filled("State") }]) }),
  },
  stream: {
    verb: "Append",
    inputs: () => [area("Fields", "", '{"level": "warn"}')],
    operation: (filled) => op("append", { fields: checkedJson(filled("Fields")) }),
  },
  distinct: ADD,
  max: OBSERVE,
  min: OBSERVE,
};

export const TYPES = ["register", ...Object.keys(ADDITIONS), "multi"];

/**
 * @param {string} name
 * @param {Operation} [members]
 * @returns {Operation}
 */
export function op(name, members) {
  return { op: JSON.stringify(name), ...members };
}

/**
 * @param {string} member
 * @param {string} text The score as it was typed.
 */
export function score(member, text) {
  return op("score", { member: JSON.stringify(member), value: checkedScore(text) });
}

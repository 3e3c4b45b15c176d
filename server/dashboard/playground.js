// Under `--faults`: keys for watching replicas diverge and merge.

import { card, h, redraw } from "./dom.js";
import { toKey64 } from "./format.js";
import { replicasView } from "./replicas.js";

const BUCKET = "playground";
/** The rule by which each type merges. The name of a type is also its key. */
const RULES = new Map([
  ["counter", "the counts of both sides add up"],
  ["set", "the set keeps the members of both sides"],
  ["register", "the last write wins"],
  ["multi", "the values of both sides stay until the next write"],
]);

let chosen = "counter";

export function playgroundView() {
  const choices = [...RULES.keys()].map((type) => {
    const onclick = () => {
      chosen = type;
      redraw();
    };
    return h("button", { onclick, "aria-pressed": `${type === chosen}` }, type);
  });
  return card(
    "Try a partition",
    h("div.choices", { role: "group", "aria-label": "Type of the key" }, choices),
    h(
      "p.note",
      {},
      "Cut a node off, write ",
      h("code", {}, `${BUCKET}/${chosen}`),
      ` on both sides, and reconnect it: ${RULES.get(chosen)}.`,
    ),
    replicasView(`${BUCKET}?key64=${toKey64(chosen)}`, chosen),
  );
}

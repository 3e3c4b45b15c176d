// The first page: the health of the cluster, its picture, and the plots.

import { card, failure, h, redraw, sentence } from "./dom.js";
import { cutLinks, faults, setLinks } from "./faults.js";
import { count, duration, size } from "./format.js";
import { loadViews } from "./load.js";
import { mapView, nodeCondition } from "./map.js";
import { playgroundView } from "./playground.js";
import { present, status } from "./status.js";
import { movesView, nodesView, placementsView } from "./tables.js";

/** @typedef {import("./status.js").Cluster} Cluster */

/** The meaning of a status without problems. */
const CHECKS = [
  "Every node answers and can write",
  "Each shard has all its copies",
  "No copy is more than 5 s behind",
  "The clocks agree",
];

/** The command that was copied last. */
let copied = "";

export function overview() {
  const { cluster, error } = status;
  if (error?.status === 403) {
    const hint = "The overview needs a token that allows `monitor`. With `read`, the page Keys works.";
    return [card("This token cannot see the cluster", null, h("p", {}, sentence(hint)), failure(error))];
  }
  if (!cluster) return [card("Cluster", null, failure(error) || h("p.empty", {}, "Asking the node…"))];
  const hint =
    faults.cuts.size > 0 && present(cluster).length > 1 && "Click the label of a link to cut or heal it";
  return [
    h("div.top", {}, healthView(cluster), card("Cluster", h("span.note", {}, hint), mapView(cluster))),
    movesView(cluster),
    faults.isEnabled && playgroundView(),
    ...loadViews(),
    nodesView(cluster),
    placementsView(cluster),
  ];
}

/**
 * Returns the state of the cluster in a few words.
 * @param {Cluster} cluster
 * @returns {import("./status.js").Condition}
 */
export function verdict(cluster) {
  if (status.error?.status === 0) return { tone: "bad", text: `${cluster.node} does not answer` };
  if (status.error) return { tone: "warn", text: "The state is unknown" };
  if (!cluster.problems.length) return { tone: "good", text: "Healthy" };
  const having = (/** @type {string} */ text) =>
    present(cluster)
      .filter((member) => nodeCondition(member).text === text)
      .map((member) => member.name);
  const silent = having("no answer");
  if (silent.length === 1) return { tone: "bad", text: `${silent[0]} does not answer` };
  if (silent.length) {
    const names =
      silent.length > 3 ? count(silent.length, "node") : new Intl.ListFormat("en-GB").format(silent);
    return { tone: "bad", text: `${names} do not answer` };
  }
  const cuts = cutLinks().length;
  return {
    tone: "warn",
    text: cuts ? `${count(cuts, "link")} cut` : count(cluster.problems.length, "problem"),
  };
}

/** @param {Cluster} cluster */
function healthView(cluster) {
  const { tone, text } = verdict(cluster);
  const cuts = cutLinks();
  const advice = [
    ...cluster.problems.map((problem) => adviceView(problem, "problem")),
    ...cluster.warnings.map((warning) => adviceView(warning, "warning")),
  ];
  return h(
    "section.card.health",
    { "aria-label": "Health" },
    h(
      "div.card-head",
      {},
      h("h1.dot", { class: tone, "aria-live": "polite" }, text),
      cuts.length > 0 && h("button.primary", { onclick: () => setLinks(cuts, false) }, "Heal all"),
    ),
    failure(faults.error),
    h(
      "div.advice",
      {},
      tone === "good" &&
        h(
          "ul.checks",
          {},
          CHECKS.map((check) => h("li", {}, check)),
        ),
      status.error ? goneView(cluster) : h("ul.items", {}, advice),
    ),
    !status.error &&
      (advice.length > 2 ? h("p.note", {}, count(cluster.problems.length, "problem")) : factsView(cluster)),
  );
}

/**
 * Describes a sentence of the status: what is wrong, what to do, and its commands.
 * @param {string} text
 * @param {string} kind
 */
function adviceView(text, kind) {
  const [what, ...rest] = text.split(": ");
  const start = (part = "") => ({
    class: !status.cluster?.members.some(({ name }) => part.startsWith(name)) && "capital",
  });
  const commands = text.split("`").filter((part, index) => index % 2 && part.startsWith("meridian "));
  const copy = (/** @type {string} */ command) => {
    const onclick = async () => {
      await navigator.clipboard.writeText(command);
      copied = command;
      redraw();
    };
    return h(
      "button.copy",
      { onclick, "aria-label": `Copy ${command}` },
      copied === command ? "Copied" : "Copy",
    );
  };
  // Browsers have a clipboard only for HTTPS and for loopback. Elsewhere a click selects a command.
  const parts = rest
    .join(": ")
    .split("`")
    .flatMap((part, index) => [
      index % 2 ? h("code", {}, part) : part,
      isSecureContext && commands.includes(part) && copy(part),
    ]);
  return h("li", { class: kind }, h("b", start(what), sentence(what)), h("p", start(rest[0]), parts));
}

/**
 * Describes what to do while the page's own node does not tell the state.
 * @param {Cluster} cluster
 */
function goneView(cluster) {
  const age = duration(Math.round((Date.now() - status.timeMs) / 1000) * 1000);
  const others = [...faults.bases].filter(([name, base]) => base && faults.cuts.has(name));
  const advice =
    "Start it again, check the network, or open the dashboard of another node. This page keeps trying.";
  return h(
    "ul.items",
    {},
    h(
      "li.problem",
      {},
      h("b", {}, `${cluster.node} serves this page, and last told the state ${age} ago`),
      h("p", {}, status.error?.status ? sentence(status.error.message) : advice),
      h(
        "p.row",
        {},
        others.map(([name, base]) => h("a", { href: base }, `Open ${name}`)),
      ),
    ),
  );
}

/** @param {Cluster} cluster */
function factsView(cluster) {
  const members = present(cluster);
  const regions = new Set(members.map((member) => member.region)).size;
  const answering = members.filter((member) => member.status).length;
  const { enabled, leader, bytes } = cluster.strong;
  const facts = {
    Nodes: `${answering} of ${members.length} answer, in ${count(regions, "region")}`,
    Data: cluster.moving ? `${cluster.moving} of ${cluster.shards} shards are moving` : cluster.placement,
    "Strong keys": enabled ? (leader ? `${size(bytes ?? 0)}, led by ${leader}` : "no leader") : "not enabled",
  };
  return h(
    "dl",
    {},
    Object.entries(facts).flatMap(([name, text]) => [h("dt", {}, name), h("dd", {}, sentence(text))]),
  );
}

// The picture of the cluster: nodes on a ring, grouped by region, and the links between them.

import { h, redraw } from "./dom.js";
import { faults, isCut, isCutOff, setLinks } from "./faults.js";
import { count, duration, lag } from "./format.js";
import { condition, present, status } from "./status.js";

/** @typedef {import("./status.js").Member} Member */
/** @typedef {{member: Member, x: number, y: number}} Place In percent of the picture. */

/** With more data nodes, only the links of the chosen node have labels. */
const LABELLED_MAX = 4;
/** With more members, nodes are small. */
const LARGE_MAX = 8;
/** With more members, nodes are dots, and only the links of the chosen node are drawn. */
const NAMED_MAX = 20;
/** A longer lag is marked. Nodes ask each other twice a second, so up to 600 ms is usual. */
const LAG_MS_USUAL = 2000;

/** The name of the node whose links are shown. */
let chosen = "";

/**
 * Returns the state of a member. Tells a cut link from a node that has stopped.
 * @param {Member} member
 * @returns {import("./status.js").Condition}
 */
export function nodeCondition(member) {
  if (status.error || !faults.cuts.has(member.name)) return condition(member);
  if (isCutOff(member.name)) return { tone: "warn", text: "cut off" };
  const isBeyondCut = !member.status && isCut(member.name, status.cluster?.node ?? "");
  return isBeyondCut ? { tone: "idle", text: "beyond a cut" } : condition(member);
}

/** @param {import("./status.js").Cluster} cluster */
export function mapView(cluster) {
  const regions = arrange(present(cluster));
  const places = regions.flat();
  const data = places.filter(({ member }) => member.role === "data");
  const isCrowded = data.length > LABELLED_MAX;
  const named = (/** @type {string} */ name) => places.find(({ member }) => member.name === name);
  const focus = named(chosen) ?? named(cluster.node);
  const isFocused = isCrowded || focus?.member.name === chosen || focus?.member.role === "gateway";
  const links = pairs(places, focus).map(([from, to]) => {
    const isLabelled = isFocused ? from === focus : from.member.role === "data" && to.member.role === "data";
    return { from, to, isLabelled, ...linkState(from.member, to.member) };
  });
  const lines = links.map(({ from, to, tone, isLabelled }) =>
    line(from, to, `link ${tone}${isLabelled ? "" : " faint"}`),
  );
  const labels = links.map((link) => {
    // Links through the middle of the ring would all have their labels there.
    const share = isFocused
      ? places.length > LARGE_MAX
        ? 0.62
        : 0.52
      : places.length > 3 && isThroughMiddle(link.from, link.to)
        ? 0.34
        : 0.5;
    return (
      link.isLabelled &&
      (places.length <= NAMED_MAX || faults.isEnabled || link.tone !== "good") &&
      label(link, share)
    );
  });
  const halos = regions.flatMap((region) =>
    region.map((place, index) => line(region[index - 1] ?? place, place, "halo")),
  );
  const scale = places.length > NAMED_MAX ? "dots" : places.length > LARGE_MAX ? "small" : "large";
  return [
    h(
      "div.map",
      { class: `${scale}${places.length > 3 ? " tall" : ""}` },
      h("svg", { "aria-hidden": "true" }, halos, lines),
      regions.map(regionLabel),
      places.map((place) => node(cluster, place, isFocused && place === focus)),
      labels,
    ),
    h(
      "p.note",
      {},
      data.length > 1 &&
        focus?.member.role === "data" &&
        "Lag is how far a node may be behind the other. Up to 0.6 s is usual. ",
      focus?.member.role === "gateway" && "The links of a gateway show their round trip. ",
      isFocused && "Choose a node to see its links.",
    ),
  ];
}

/**
 * Places the members, and returns them by region.
 * @param {Member[]} members
 * @returns {Place[][]}
 */
function arrange(members) {
  const names = [...new Set(members.map((member) => member.region))];
  // A free place between two regions keeps them apart.
  const gap = names.length > 1 && names.length < members.length ? Math.max(0.5, members.length / 30) : 0;
  const step = (2 * Math.PI) / (members.length + gap * names.length);
  // The middle of the first region is at the top, but two nodes stand side by side.
  const first = members.filter((member) => member.region === names[0]).length;
  let angle = (members.length === 2 ? Math.PI - step : -Math.PI / 2 - (step * (first + 1)) / 2) - step * gap;
  const regions = names.map((name) => {
    angle += step * gap;
    return members
      .filter((member) => member.region === name)
      .map((member) => {
        angle += step;
        return { member, x: Math.cos(angle), y: Math.sin(angle) };
      });
  });
  for (const axis of /** @type {const} */ (["x", "y"])) {
    const values = regions.flat().map((place) => place[axis]);
    const low = Math.min(...values);
    const range = Math.max(...values) - low;
    for (const place of regions.flat()) place[axis] = range < 0.01 ? 50 : (100 * (place[axis] - low)) / range;
  }
  return regions;
}

/**
 * Returns the ends of the links that are drawn. A link of `focus` begins there.
 * @param {Place[]} places
 * @param {Place | undefined} focus
 */
function pairs(places, focus) {
  const all = places.flatMap((one, index) => places.slice(index + 1).map((other) => [one, other]));
  const isDrawn = (/** @type {Place[]} */ pair) => {
    if (pair.every(({ member }) => member.role === "gateway")) return false;
    return places.length <= NAMED_MAX || pair.some((place) => place === focus);
  };
  return all.filter(isDrawn).map((pair) => (pair[1] === focus ? pair.reverse() : pair));
}

/**
 * Returns the state of a link: the worse of what its two ends report.
 * @param {Member} one
 * @param {Member} other
 */
function linkState(one, other) {
  if (isCut(one.name, other.name)) return { tone: "cut", text: "cut", detail: "" };
  const ends = [
    [one, other],
    [other, one],
  ];
  const reports = ends.flatMap(
    ([from, to]) => from.status?.links.filter((link) => link.to === to.name) ?? [],
  );
  if (status.error || !reports.length) return { tone: "idle", text: "unknown", detail: "" };
  if (reports.some((link) => link.round_trip_ms === null)) return { tone: "bad", text: "down", detail: "" };
  const roundTrip = duration(Math.max(...reports.map((link) => link.round_trip_ms ?? 0)));
  if (one.role === "gateway" || other.role === "gateway")
    return { tone: "good", text: roundTrip, detail: "round trip" };
  const ms = Math.max(...reports.map((link) => link.behind_ms ?? Infinity));
  const missing = reports.reduce((sum, link) => sum + link.missing, 0);
  return {
    tone: ms > LAG_MS_USUAL ? "warn" : "good",
    text: ms === Infinity ? "lag unknown" : `lag ${lag(ms)}`,
    detail: `round trip ${roundTrip}, ${count(missing, "write")} missing`,
  };
}

/**
 * @param {{from: Place, to: Place} & ReturnType<typeof linkState>} link
 * @param {number} share The position on the link, from 0 to 1.
 */
function label({ from, to, tone, text, detail }, share) {
  const names = [from.member.name, to.member.name];
  const link = `link between ${[...names].sort().join(" and ")}`;
  const style = position(from.x + share * (to.x - from.x), from.y + share * (to.y - from.y));
  const title = [`The ${link}: ${text}`, detail].filter(Boolean).join(", ");
  if (!names.some((name) => faults.cuts.has(name))) {
    return h("span.link-label", { class: tone, style, title, role: "img", "aria-label": title }, text);
  }
  const action = `${tone === "cut" ? "Heal" : "Cut"} the ${link}`;
  const onclick = () => setLinks([names], tone !== "cut");
  return h(
    "button.link-label",
    { class: tone, style, title: `${action}. ${title}`, "aria-label": `${action}: ${text}`, onclick },
    text,
  );
}

/**
 * @param {import("./status.js").Cluster} cluster
 * @param {Place} place
 * @param {boolean} isChosen
 */
function node(cluster, { member, x, y }, isChosen) {
  const { tone, text } = nodeCondition(member);
  const gateway = cluster.leaders.witnesses.includes(member.name) ? "witness" : "gateway";
  const role =
    member.role === "gateway" ? gateway : member.name === cluster.coordinator ? "coordinator" : text;
  const state = tone === "good" ? role : text;
  const title = `${member.name} in ${member.region}: ${state}`;
  const onclick = () => {
    chosen = chosen === member.name ? "" : member.name;
    redraw();
  };
  return h(
    "button.node",
    {
      class: `${tone} ${member.role}`,
      style: position(x, y),
      title,
      "aria-label": title,
      "aria-pressed": `${isChosen}`,
      onclick,
    },
    // Names often differ only in their last characters.
    h(
      "b.dot",
      { class: member.name.length > 7 && "long" },
      member.name.replace(/^(.{5}).{3,}(.{7})$/, "$1…$2"),
    ),
    h("small", {}, state),
  );
}

/**
 * Names a region, above or below its node that is farthest from the middle line.
 * @param {Place[]} region
 */
function regionLabel(region) {
  const [{ member, x, y }] = [...region].sort((one, other) => Math.abs(other.y - 50) - Math.abs(one.y - 50));
  return h(
    "span.region",
    { class: y > 51 ? "below" : "above", style: position(x, y), title: member.region },
    member.region,
  );
}

/**
 * @param {Place} from
 * @param {Place} to
 */
function isThroughMiddle(from, to) {
  return Math.hypot((from.x + to.x) / 2 - 50, (from.y + to.y) / 2 - 50) < 18;
}

/**
 * @param {Place} from
 * @param {Place} to
 * @param {string} classes
 */
function line(from, to, classes) {
  return h("line", { class: classes, x1: `${from.x}%`, y1: `${from.y}%`, x2: `${to.x}%`, y2: `${to.y}%` });
}

/**
 * @param {number} x
 * @param {number} y
 */
function position(x, y) {
  return `left: ${x}%; top: ${y}%`;
}

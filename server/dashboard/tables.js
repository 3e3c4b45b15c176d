// The tables of the overview: the nodes, the placements, and the shards that move.

import { card, h, sentence } from "./dom.js";
import { count, duration, lag, size } from "./format.js";
import { nodeCondition } from "./map.js";
import { longestLag, status } from "./status.js";

/** @typedef {import("./status.js").Cluster} Cluster */

/** @param {Cluster} cluster */
export function nodesView(cluster) {
  const builds = new Map(Object.entries(cluster.version.nodes));
  const resources = new Map(Object.entries(cluster.resources ?? {}));
  const rows = cluster.members.map((member) => {
    const { memory_bytes, disk_free_bytes } = resources.get(member.name) ?? {};
    const { tone, text } = nodeCondition(member);
    const isData = member.role === "data";
    const roles = [
      cluster.leaders.witnesses.includes(member.name) ? "witness" : member.role,
      member.name === cluster.coordinator ? "coordinator" : member.voter && "voter",
      Object.hasOwn(cluster.queues?.homes ?? {}, member.name) && "queue home",
    ];
    const placed = (cluster.placements ?? []).map(({ nodes }) => new Map(Object.entries(nodes)));
    const shards = placed.reduce((sum, nodes) => sum + (nodes.get(member.name) ?? 0), member.shards);
    const lagMs = status.error ? NaN : longestLag([member]);
    return [
      h("b", {}, member.name),
      h("span.dot", { class: tone }, text),
      member.region,
      roles.filter(Boolean).join(", "),
      isData ? `${shards}` : "–",
      isData && member.status ? size(member.status.data_bytes) : "–",
      memory_bytes === undefined ? "–" : size(memory_bytes),
      disk_free_bytes === undefined ? "–" : size(disk_free_bytes),
      lagMs >= 0 ? lag(lagMs) : "–",
      member.round_trip_ms === undefined ? "–" : duration(member.round_trip_ms),
      member.address,
      builds.get(member.name)?.build ?? "–",
    ];
  });
  const head = [
    "Node",
    "State",
    "Region",
    "Role",
    "Shards",
    "Data",
    "Memory",
    "Free disk",
    "Lag",
    "Round trip",
    "Peer address",
    "Build",
  ];
  return card("Nodes", leadersNote(cluster), table("Nodes", head, rows));
}

/**
 * Returns the order of leaders, and why its first entries do not lead.
 * @param {Cluster} cluster
 */
function leadersNote({ leaders }) {
  if (leaders.order.length === 0) return null;
  return [`Order of leaders: ${leaders.order.join(", ")}`, ...leaders.passed_over].join(". ");
}

/** @param {Cluster} cluster */
export function placementsView({ placements = [] }) {
  if (!placements.length) return null;
  const pairs = (/** @type {Record<string, number>} */ numbers) =>
    Object.entries(numbers)
      .map((pair) => pair.join(": "))
      .join(", ");
  const rows = placements.map(({ name, copies, nodes, moving, waits_for, old_copies }) => [
    h("b", {}, `@${name}`),
    pairs(copies),
    pairs(nodes),
    moving ? count(moving, "shard") + (waits_for.length ? `, waiting for ${waits_for.join(", ")}` : "") : "–",
    old_copies.join(", ") || "–",
  ]);
  const head = ["Placement", "Copies by region", "Shards by node", "Moving", "Yet to hand over"];
  return card("Placements", null, table("Placements", head, rows));
}

/** @param {Cluster} cluster */
export function movesView(cluster) {
  if (!cluster.moving) return null;
  const rows = cluster.members.flatMap(({ name, shards }) => {
    const moves = (cluster.holders ?? []).flatMap(({ nodes, next }) =>
      next ? [Number(next.includes(name)) - Number(nodes.includes(name))] : [],
    );
    const gains = moves.filter((change) => change > 0).length;
    const losses = moves.filter((change) => change < 0).length;
    return gains || losses ? [[h("b", {}, name), `${shards}`, `${gains}`, `${losses}`]] : [];
  });
  const done = {
    max: status.movingMax,
    value: status.movingMax - cluster.moving,
    "aria-label": "Shards moved",
  };
  return card(
    "Moves",
    h("span.note", {}, `${count(cluster.moving, "shard")} left`),
    h("progress", done),
    h("p.note", {}, sentence(cluster.placement)),
    table("Moves", ["Node", "Shards now", "Still to receive", "Still to give up"], rows),
  );
}

/**
 * @param {string} name
 * @param {string[]} head
 * @param {import("./dom.js").Child[][]} rows
 */
export function table(name, head, rows) {
  const titles = h(
    "tr",
    {},
    head.map((title) => h("th", { scope: "col" }, title)),
  );
  const body = rows.map((cells) =>
    h(
      "tr",
      {},
      cells.map((cell) => h("td", {}, cell)),
    ),
  );
  return h(
    "div.scrolls",
    {},
    h("table", { "aria-label": name }, h("thead", {}, titles), h("tbody", {}, body)),
  );
}

// The state of the cluster, from `/v1/cluster`.

import { caught, get, pauseAfter } from "./api.js";

/** @typedef {{to: string, round_trip_ms: number | null, behind_ms: number | null, missing: number}} Link */
/**
 * @typedef {object} Member
 * @property {string} name
 * @property {string} id
 * @property {string} region
 * @property {"data" | "gateway"} role
 * @property {string} address
 * @property {string} state
 * @property {boolean} voter
 * @property {number} shards
 * @property {number} [round_trip_ms]
 * @property {{links: Link[], out_of_service: number, copying: boolean, disk_full: boolean, data_bytes: number}} [status]
 */
/**
 * @typedef {object} Placement
 * @property {string} name
 * @property {Record<string, number>} copies
 * @property {Record<string, number>} nodes
 * @property {number} moving
 * @property {string[]} waits_for
 * @property {string[]} old_copies
 */
/**
 * @typedef {object} Cluster
 * @property {string} node
 * @property {number} shards
 * @property {string} placement
 * @property {Placement[]} [placements]
 * @property {number} moving
 * @property {{nodes: string[], next?: string[]}[]} [holders]
 * @property {string | null} coordinator
 * @property {string[]} problems
 * @property {string[]} warnings
 * @property {Member[]} members
 * @property {{nodes: Record<string, {build: string | null}>}} version
 * @property {{order: string[], passed_over: string[], witnesses: string[]}} leaders
 * @property {Record<string, {memory_bytes?: number, disk_free_bytes?: number}>} [resources]
 * @property {{homes: Record<string, number[]>}} [queues]
 * @property {{enabled: boolean, leader: string | null, bytes: number | null}} strong
 */
/** @typedef {{tone: "good" | "warn" | "bad" | "idle", text: string}} Condition */

/** A node waits 0.5 s for the others. One that takes this long counts as gone. */
const ANSWER_MS_MAX = 3000;

export const status = {
  /** @type {Cluster | undefined} The last answer. */
  cluster: undefined,
  /** The time of that answer. */
  timeMs: 0,
  /** @type {import("./api.js").ApiError | undefined} The error of the last request. */
  error: undefined,
  /** The highest number of moving shards since none moved. */
  movingMax: 0,
};

/** Asks for the state, and returns the pause until the next request. */
export async function pollStatus() {
  try {
    /** @type {Cluster} */
    const cluster = await get("v1/cluster", { timeMs: ANSWER_MS_MAX });
    const order = new Intl.Collator("en", { numeric: true });
    cluster.members.sort((one, other) => order.compare(one.name, other.name));
    const movingMax = cluster.moving && Math.max(cluster.moving, status.movingMax);
    Object.assign(status, { cluster, timeMs: Date.now(), error: undefined, movingMax });
  } catch (error) {
    status.error = caught(error);
  }
  // The node asks every member for each answer, so a large cluster is asked less often.
  const members = status.cluster?.members.length ?? 0;
  return pauseAfter(status.error, Math.min(Math.max(1000, 50 * members), 3000));
}

/**
 * Returns the members that have not been removed.
 * @param {Cluster} cluster
 */
export function present(cluster) {
  return cluster.members.filter((member) => member.state !== "removed");
}

/**
 * Returns the state of a member in a few words.
 * @param {Member} member
 * @returns {Condition}
 */
export function condition({ state, status: own }) {
  if (state === "removed") return { tone: "idle", text: "removed" };
  if (status.error?.status === 0 && state === "self") return { tone: "bad", text: "no answer" };
  if (status.error) return { tone: "idle", text: "unknown" };
  if (state === "other_cluster") return { tone: "bad", text: "other cluster" };
  if (!own) return { tone: "bad", text: "no answer" };
  if (own.disk_full) return { tone: "warn", text: "disk full" };
  if (own.out_of_service) return { tone: "warn", text: "damaged" };
  return own.copying ? { tone: "warn", text: "copying" } : { tone: "good", text: "up" };
}

/**
 * Returns the longest lag of the links that are connected, in ms, or NaN if there is none.
 * @param {Member[]} members
 */
export function longestLag(members) {
  const links = members.flatMap((member) => (member.role === "data" && member.status?.links) || []);
  const lags = links.flatMap((link) => (link.round_trip_ms === null ? [] : (link.behind_ms ?? [])));
  return lags.length ? Math.max(...lags) : NaN;
}

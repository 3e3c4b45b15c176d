// The load of the cluster in the last hour, from `/v1/cluster/load`.

import { caught, get, pauseAfter } from "./api.js";

/** @typedef {{count: number, median_ms: number | null, p99_ms: number | null}} Requests */
/**
 * @typedef {object} SlowRequest
 * @property {string} node
 * @property {number} micros
 * @property {string} protocol
 * @property {string} method
 * @property {number} requests
 * @property {string} caller
 * @property {string | null} bucket
 * @property {string | null} key
 */
/**
 * @typedef {object} Step
 * @property {number} time_ms
 * @property {number} nodes
 * @property {Requests} reads
 * @property {Requests} writes
 * @property {number} others
 * @property {number} failed
 * @property {number | null} lag_ms
 * @property {SlowRequest | null} slowest
 */

const POLL_MS = 2500;
/** Older steps are dropped. */
export const HOUR_MS = 3_600_000;
/** Time for which steps are read again, because a node with a slow clock ends them later. */
const OVERLAP_MS = 10_000;

export const load = {
  stepMs: 5000,
  /** @type {Step[]} The steps, oldest first. */
  steps: [],
  /** @type {string[]} The members that did not tell their load in the last answer. */
  missing: [],
  /** @type {import("./api.js").ApiError | undefined} The error of the last request. */
  error: undefined,
};
/** The time after which steps are wanted. */
let sinceMs = 0;

/** Reads the new steps, and returns the pause until the next request. */
export async function pollLoad() {
  try {
    /** @type {{step_ms: number, missing: string[], points: Step[]}} */
    const { step_ms, missing, points } = await get(`v1/cluster/load?since_ms=${sinceMs}`);
    const steps = new Map(load.steps.map((step) => [step.time_ms, step]));
    for (const step of points) {
      if (step.nodes >= (steps.get(step.time_ms)?.nodes ?? 0)) steps.set(step.time_ms, step);
    }
    const lastMs = points.at(-1)?.time_ms ?? sinceMs + OVERLAP_MS;
    // A member that answers again may have the steps that it has missed.
    sinceMs = load.missing.every((name) => missing.includes(name)) ? lastMs - OVERLAP_MS : 0;
    const kept = [...steps.values()].filter((step) => step.time_ms > lastMs - HOUR_MS);
    kept.sort((one, other) => one.time_ms - other.time_ms);
    Object.assign(load, { stepMs: step_ms, steps: kept, missing, error: undefined });
  } catch (error) {
    load.error = caught(error);
  }
  return pauseAfter(load.error, POLL_MS);
}

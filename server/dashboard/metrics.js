// Rates and latencies, computed from the counters of `/metrics`.

import { caught, pauseAfter, send } from "./api.js";
import { longestLag, present, status } from "./status.js";

/** @typedef {{timeMs: number, values: Map<string, number>}} Scrape */
/** @typedef {{timeMs: number} & Record<string, number>} Point NaN stands for no value. */

const POLL_MS = 2000;
/** Older points are dropped. */
export const HISTORY_MS = 300_000;
/** A longer time between two scrapes leaves a gap in the plots. */
const GAP_MS = 15_000;
const READ = "meridian_http_read_seconds";
const WRITE = "meridian_http_write_seconds";

/** @type {Point[]} */
export const points = [];
/** @type {Scrape | undefined} */
let previous;

/** Adds a point, and returns the pause until the next one. */
export async function pollMetrics() {
  try {
    const values = parse(new TextDecoder().decode((await send("metrics", { timeMs: 3000 })).bytes));
    const scrape = { timeMs: Date.now(), values };
    if (previous) points.push(point(previous, scrape));
    previous = scrape;
    while (points.length && points[0].timeMs < scrape.timeMs - HISTORY_MS) points.shift();
    return POLL_MS;
  } catch (error) {
    if (previous) points.push({ timeMs: Date.now() });
    previous = undefined;
    return pauseAfter(caught(error), POLL_MS);
  }
}

/** @param {string} text */
function parse(text) {
  const lines = text.split("\n").filter((line) => line.startsWith("meridian_http_"));
  return new Map(lines.map((line) => [line.slice(0, line.lastIndexOf(" ")), Number(line.split(" ").at(-1))]));
}

/**
 * Computes what happened between two scrapes. The page's own polling counts only if it fails with
 * a 5xx: it sends only GET, and none to `/v1/kv`.
 * @param {Scrape} before
 * @param {Scrape} after
 * @returns {Point}
 */
function point(before, after) {
  const { timeMs } = after;
  const rises = [...after.values].map(([name, value]) => ({
    name,
    rise: value - (before.values.get(name) ?? 0),
  }));
  const hasRestarted = rises.some(({ name, rise }) => rise < 0 && /_total|_count/.test(name));
  if (hasRestarted || timeMs - before.timeMs > GAP_MS) return { timeMs };
  const rate = (/** @type {RegExp} */ pattern) => {
    const sum = rises.reduce((sum, { name, rise }) => sum + (pattern.test(name) ? rise : 0), 0);
    return (sum * 1000) / (timeMs - before.timeMs);
  };
  const writes = rate(/_write_seconds_count/);
  return {
    timeMs,
    reads: rate(/_read_seconds_count/),
    writes,
    others: Math.max(rate(/_requests_total.*"(PUT|POST|DELETE)"/) - writes, 0),
    errors: rate(/_requests_total.*"5xx"/),
    readMedian: quantile(rises, READ, 0.5),
    readSlow: quantile(rises, READ, 0.99),
    writeMedian: quantile(rises, WRITE, 0.5),
    writeSlow: quantile(rises, WRITE, 0.99),
    lag: status.cluster && !status.error ? longestLag(present(status.cluster)) : NaN,
  };
}

/**
 * Estimates a quantile in ms, by interpolation within its bucket. Returns NaN without requests.
 * @param {{name: string, rise: number}[]} rises
 * @param {string} histogram
 * @param {number} share
 */
function quantile(rises, histogram, share) {
  const buckets = rises.filter(({ name }) => name.startsWith(`${histogram}_bucket`));
  const rank = share * (buckets.at(-1)?.rise ?? 0);
  let lower = { ms: 0, rise: 0 };
  for (const { name, rise } of rank ? buckets : []) {
    const ms = 1000 * Number(name.split('"')[1]);
    // The last bucket has no upper bound.
    if (Number.isNaN(ms)) return lower.ms;
    if (rise >= rank) return lower.ms + ((ms - lower.ms) * (rank - lower.rise)) / (rise - lower.rise);
    lower = { ms, rise };
  }
  return NaN;
}

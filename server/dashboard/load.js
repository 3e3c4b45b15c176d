// The load of the cluster: four plots, and the slowest requests.

import { card, failure, h, redraw } from "./dom.js";
import { clock, duration, rounded, visible } from "./format.js";
import { HOUR_MS, load } from "./history.js";
import { plotView } from "./plot.js";
import { table } from "./tables.js";

/** @typedef {import("./history.js").Step} Step */

/** The times that the page can show. */
const RANGES = new Map([
  ["5 min", 300_000],
  ["1 hour", HOUR_MS],
]);
/** Number of slow requests that are shown. */
const SLOWEST_MAX = 10;

/** @type {import("./plot.js").Plot[]} */
const PLOTS = [
  {
    title: "Requests per second",
    lines: [
      ["reads", "reads"],
      ["writes", "writes"],
      ["others", "batches, other"],
      ["failed", "failed"],
    ],
    format: rounded,
    topMin: 10,
    empty: "No answer",
  },
  {
    title: "Read latency",
    lines: [
      ["readMedian", "median"],
      ["readSlow", "99 %"],
    ],
    format: duration,
    topMin: 1,
    empty: "No reads",
  },
  {
    title: "Write latency",
    lines: [
      ["writeMedian", "median"],
      ["writeSlow", "99 %"],
    ],
    format: duration,
    topMin: 1,
    empty: "No writes",
  },
  {
    title: "Lag in the cluster",
    lines: [["lag", "slowest link that is up"]],
    format: duration,
    topMin: 2000,
    empty: "No link is up",
  },
];

let rangeMs = 300_000;

export function loadViews() {
  const endMs = load.steps.at(-1)?.time_ms ?? 0;
  const steps = load.steps.filter((step) => step.time_ms >= endMs - rangeMs);
  // A time without a step is a gap in the lines.
  const points = steps.flatMap((step, index) => {
    const isAfterGap = index > 0 && step.time_ms - steps[index - 1].time_ms > load.stepMs;
    return isAfterGap ? [{ timeMs: step.time_ms - load.stepMs }, point(step)] : [point(step)];
  });
  const choices = [...RANGES].map(([name, ms]) => {
    const onclick = () => {
      rangeMs = ms;
      redraw();
    };
    return h("button", { onclick, "aria-pressed": `${ms === rangeMs}` }, name);
  });
  const plots = card(
    "Load of the cluster",
    h("div.choices", { role: "group", "aria-label": "Time shown" }, choices),
    load.error?.status !== 0 && failure(load.error),
    h(
      "div.plots",
      {},
      PLOTS.map((plot) => plotView(plot, points, rangeMs)),
    ),
    load.missing.length > 0 && h("p.note", {}, `Without the requests at ${load.missing.join(", ")}.`),
  );
  return [plots, slowestView(steps)];
}

/**
 * @param {Step} step
 * @returns {import("./plot.js").Point}
 */
function point({ time_ms, reads, writes, others, failed, lag_ms }) {
  const rate = (/** @type {number} */ count) => (count * 1000) / load.stepMs;
  return {
    timeMs: time_ms,
    reads: rate(reads.count),
    writes: rate(writes.count),
    others: rate(others),
    failed: rate(failed),
    readMedian: reads.median_ms ?? NaN,
    readSlow: reads.p99_ms ?? NaN,
    writeMedian: writes.median_ms ?? NaN,
    writeSlow: writes.p99_ms ?? NaN,
    lag: lag_ms ?? NaN,
  };
}

/** @param {Step[]} steps */
function slowestView(steps) {
  const requests = steps.flatMap(({ time_ms, slowest }) => (slowest ? [{ time_ms, ...slowest }] : []));
  requests.sort((one, other) => other.micros - one.micros);
  const rows = requests.slice(0, SLOWEST_MAX).map((request) => {
    const { time_ms, micros, node, protocol, method, requests, bucket, key, caller } = request;
    const name = bucket === null ? "a batch" : visible(key === null ? bucket : `${bucket}/${key}`);
    return [
      h("b", {}, duration(micros / 1000)),
      requests > 1 ? `${visible(method)} and ${requests - 1} more` : visible(method),
      h("bdi", {}, name),
      protocol === "redis" ? "Redis" : "HTTP",
      node,
      caller,
      clock(time_ms),
    ];
  });
  const head = ["Took", "Request", "Key", "Protocol", "Node", "Caller", "Time"];
  return card(
    "Slowest requests",
    h("span.note", {}, `One at most for every ${duration(load.stepMs)}`),
    rows.length ? table("Slowest requests", head, rows) : h("p.empty", {}, "No requests for keys."),
  );
}

// A line plot over time, with axes, a legend, and a read-out by pointer or arrow keys.

import { h, redraw } from "./dom.js";
import { clock } from "./format.js";

/** @typedef {{timeMs: number} & Record<string, number>} Point NaN stands for no value. */
/**
 * @typedef {object} Plot
 * @property {string} title
 * @property {[field: string, label: string][]} lines
 * @property {(value: number) => string} format Adds the unit.
 * @property {number} topMin The axis reaches at least this far, so that noise looks small.
 * @property {string} empty The text while there is no value.
 */

/** @type {number | undefined} The time that all plots read out, in place of the newest. */
let chosen;

/**
 * @param {Plot} plot
 * @param {Point[]} points
 * @param {number} spanMsMax The time that the axis covers, unless the points need much less.
 */
export function plotView(plot, points, spanMsMax) {
  const endMs = points.at(-1)?.timeMs ?? Date.now();
  const recordedMs = endMs - (points[0]?.timeMs ?? endMs);
  const spanMs = [60_000, 120_000].find((ms) => ms >= recordedMs) ?? spanMsMax;
  const values = plot.lines.flatMap(([field]) => points.map((point) => point[field])).filter(Number.isFinite);
  const top = roundUp(Math.max(plot.topMin, ...values));
  const x = (/** @type {Point} */ point) => 100 - (100 * (endMs - point.timeMs)) / spanMs;
  const found = points.findIndex((point) => point.timeMs === chosen);
  const index = found < 0 ? points.length - 1 : found;
  const shown = points.at(index);
  const read = (/** @type {string} */ field) =>
    shown && shown[field] >= 0 ? plot.format(shown[field]) : "–";
  const time = shown ? clock(shown.timeMs) : "";
  const slider = {
    role: "slider",
    tabindex: 0,
    "aria-label": plot.title,
    "aria-valuemax": Math.max(points.length - 1, 0),
    "aria-valuenow": Math.max(index, 0),
    "aria-valuetext": [time, ...plot.lines.map(([field, label]) => `${label} ${read(field)}`)].join(", "),
    ...handlers(points, index, x),
  };
  const lines = plot.lines.map(([field], line) =>
    h(`path.line-${line}`, { d: path(points, (point) => [x(point), 100 - (100 * point[field]) / top]) }),
  );
  const legend = plot.lines.map(([field, label], line) =>
    h(`li.line-${line}`, {}, `${label} `, h("b", {}, read(field))),
  );
  return h(
    "figure.plot",
    {},
    h("figcaption", {}, plot.title, found >= 0 && h("span.note", {}, time)),
    h(
      "div.y-axis",
      {},
      [plot.format(top), plot.format(top / 2), "0"].map((text) => h("span", {}, text)),
    ),
    h(
      "div.area",
      slider,
      h(
        "svg",
        { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        h("path.grid", { d: "M0 0H100M0 50H100M0 100H100" }),
        lines.reverse(),
        found >= 0 && shown && h("path.cursor", { d: `M${x(shown)} 0V100` }),
      ),
      !values.length && h("span.note", {}, points.length ? plot.empty : "Measuring…"),
    ),
    h(
      "div.x-axis",
      {},
      [endMs - spanMs, endMs].map((ms) => h("span", {}, clock(ms))),
    ),
    h("ul.legend", {}, legend),
  );
}

/**
 * @param {Point[]} points
 * @param {number} index The position of the point that is read out.
 * @param {(point: Point) => number} x
 */
function handlers(points, index, x) {
  const choose = (/** @type {Point | undefined} */ point) => {
    chosen = point?.timeMs;
    redraw();
  };
  return {
    onblur: () => (chosen = undefined),
    onpointerleave: () => choose(undefined),
    onpointermove: (/** @type {PointerEvent} */ event) => {
      const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
      const distance = (/** @type {Point} */ point) =>
        Math.abs(x(point) - (100 * (event.clientX - left)) / width);
      choose([...points].sort((one, other) => distance(one) - distance(other))[0]);
    },
    onkeydown: (/** @type {KeyboardEvent} */ event) => {
      const next = { ArrowLeft: Math.max(index - 1, 0), ArrowRight: index + 1, Home: 0, End: points.length }[
        event.key
      ];
      if (next === undefined) return;
      event.preventDefault();
      choose(points[next]);
    },
  };
}

/**
 * Returns a line with gaps where a value is missing. A value between two gaps is a dot.
 * @param {Point[]} points
 * @param {(point: Point) => number[]} place
 */
function path(points, place) {
  const places = points.map(place);
  const steps = places.map(([x, y], index) => {
    if (Number.isNaN(y)) return "";
    return `${Number.isFinite(places[index - 1]?.[1]) ? "L" : "M"}${x.toFixed(2)} ${y.toFixed(2)}h0`;
  });
  return steps.join("");
}

/**
 * Returns the next number that is round, and whose half is round too.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

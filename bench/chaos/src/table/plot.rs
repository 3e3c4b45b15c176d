//! The trade-off as a drawing: what a write costs, and what a region gets while it is cut off.

use super::grid::{summary, time};
use crate::faults::ChaosFault;
use crate::markup::escape;
use crate::results::{ColumnResults, PROBES_MIN, Results};

/// The left edge of the first panel, the distance between two panels, and the longest bar.
const LEFT: f64 = 120.0;
const PANEL: f64 = 260.0;
const LENGTH: f64 = 170.0;
/// The top of the first bar, and the distance to the next.
const TOP: f64 = 58.0;
const PITCH: f64 = 26.0;

const STYLE: &str = "svg { --page: #ffffff; --text: #1f2328; --soft: #59636e; --bar: #5793d3; --peer: #b84e00 }
@media (prefers-color-scheme: dark) {
  svg { --page: #0f1318; --text: #e8edf2; --soft: #9aa5b1; --bar: #4479b3; --peer: #f59a4c }
}
text { font: 13px -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: var(--text) }
.title { font-weight: 600 } .soft { fill: var(--soft) } .name { text-anchor: end }
.page { fill: var(--page) } .bar { fill: var(--bar) } .etcd { fill: var(--peer) } .axis { stroke: var(--soft) }";

/// The length of a bar and its label, or the reason why there is none.
type Bar = Result<(f64, String), &'static str>;

/// Returns the drawing. A run without the fault `cut-off` has the first panel only.
pub(super) fn svg(results: &Results) -> String {
    let mut panels = panel(results, 0, ["A write takes", "median, in the slowest region"], |figures| {
        let medians = figures.of(0).filter(|cell| cell.writes).filter_map(|cell| cell.p50_ms);
        medians.reduce(f64::max).map(|ms| (ms, time(ms))).ok_or("no answer")
    });
    if let Some(cut) = results.phases.iter().position(|phase| phase.fault == Some(ChaosFault::CutOff)) {
        let there = |figures: &ColumnResults| summary(results, figures, cut, true).ok_or("not measured");
        panels +=
            &panel(results, 1, ["A region that is cut off answers", "of its reads and writes"], |figures| {
                there(figures).map(|there| (there.share(), there.percent(PROBES_MIN)))
            });
        panels += &panel(results, 2, ["Its reads are this old", "99th percentile"], |figures| {
            there(figures)?.age_p99_ms.map(|ms| (ms, time(ms))).ok_or("no answer")
        });
    }
    let name = |(place, figures): (usize, &ColumnResults)| {
        let (x, y) = (LEFT - 12.0, TOP + place as f64 * PITCH + 13.0);
        format!("<text class=\"name\" x=\"{x}\" y=\"{y}\">{}</text>\n", figures.column.name())
    };
    let names: String = results.columns.iter().enumerate().map(name).collect();
    let (width, height) = (LEFT + 3.0 * PANEL, TOP + results.columns.len() as f64 * PITCH + 8.0);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" viewBox=\"0 0 {width} {height}\">\n\
         <style>\n{STYLE}\n</style>\n<rect class=\"page\" width=\"{width}\" height=\"{height}\" rx=\"6\"/>\n\
         {names}{panels}</svg>\n"
    )
}

/// Draws a bar for each column, on a linear scale from zero.
fn panel(
    results: &Results,
    place: u8,
    [title, more]: [&str; 2],
    bar: impl Fn(&ColumnResults) -> Bar,
) -> String {
    let x = LEFT + f64::from(place) * PANEL;
    let bar =
        |figures: &ColumnResults| if figures.absent.is_some() { Err("not measured") } else { bar(figures) };
    let bars: Vec<Bar> = results.columns.iter().map(bar).collect();
    let longest = bars.iter().flatten().map(|(length, _)| *length).fold(f64::MIN_POSITIVE, f64::max);
    let mut svg = format!(
        "<text class=\"title\" x=\"{x}\" y=\"24\">{title}</text>\
         <text class=\"soft\" x=\"{x}\" y=\"42\">{more}</text>\n<path class=\"axis\" d=\"M{x} {}v{}\"/>\n",
        TOP - 4.0,
        bars.len() as f64 * PITCH,
    );
    for (row, (bar, figures)) in bars.into_iter().zip(&results.columns).enumerate() {
        let y = TOP + row as f64 * PITCH;
        let (length, class, label) = match bar {
            Ok((length, label)) => (length / longest * LENGTH, "", label),
            Err(reason) => (0.0, " class=\"soft\"", reason.into()),
        };
        svg += &format!(
            "<path class=\"bar {}\" d=\"M{x} {y}h{length:.1}v17H{x}z\"/>\
             <text{class} x=\"{:.1}\" y=\"{}\">{}</text>\n",
            figures.column.name(),
            x + length + 6.0,
            y + 13.0,
            escape(&label),
        );
    }
    svg
}

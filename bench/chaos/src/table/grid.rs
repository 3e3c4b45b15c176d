//! The rows and figures of the tables, in no particular format.

use crate::columns::Column;
use crate::markup::grouped;
use crate::results::{Cell, ColumnResults, PROBES_MIN, Phase, Results, Summary, duration};

/// A table with a column for each level.
pub(super) struct Grid {
    pub(super) title: &'static str,
    /// The meaning of the figures.
    pub(super) legend: &'static str,
    /// The rows, each with its label first.
    pub(super) rows: Vec<Vec<String>>,
}

/// Returns the first row of each table.
pub(super) fn head(results: &Results) -> Vec<String> {
    [""].into_iter()
        .chain(results.columns.iter().map(|figures| figures.column.name()))
        .map(String::from)
        .collect()
}

/// Returns the sentences that belong beside the tables.
pub(super) fn notes(results: &Results) -> Vec<String> {
    let absent = |figures: &ColumnResults| {
        Some(format!("{} was not measured: {}.", figures.column.name(), figures.absent.as_ref()?))
    };
    let mut notes =
        vec!["etcd is linearizable, so it compares with strong, not with the other levels.".to_owned()];
    if results.etcd_version.is_some() {
        notes.push("A fault that cannot be applied to etcd in the same way is not measured there.".into());
    }
    notes.push("A star marks a fault in the region of the leader.".into());
    notes.extend(results.columns.iter().filter_map(absent));
    notes
}

/// Returns the tables of a run.
pub(super) fn grids(results: &Results) -> [Grid; 3] {
    let healthy = |label: &str, writes: bool, figure: fn(&Cell) -> Option<f64>| {
        row(results, label, 0, |figures| {
            range(figures.of(0).filter(|cell| cell.writes == writes).filter_map(figure))
        })
    };
    let each_fault = |figure: &dyn Fn(&ColumnResults, usize) -> String| -> Vec<Vec<String>> {
        let phases = results.phases.iter().enumerate().skip(1);
        phases
            .map(|(index, phase)| row(results, &label(phase), index, |figures| figure(figures, index)))
            .collect()
    };
    let answered = |figures: &ColumnResults, phase: usize| {
        let shares = [true, false].into_iter().filter_map(|is_hit| summary(results, figures, phase, is_hit));
        let shares: Vec<String> = shares.map(|summary| summary.percent(PROBES_MIN)).collect();
        shares.join(" / ").replace(" % /", " /")
    };
    let late = |figures: &ColumnResults, phase: usize| {
        let all = figures.of(phase).map(Summary::from).reduce(Summary::merge);
        let times = [all.and_then(|all| all.p99_ms), all.and_then(|all| all.age_p99_ms)];
        times.map(|ms| ms.map_or_else(|| "-".into(), time)).join(" / ")
    };
    let mut shares = vec![row(results, "no fault", 0, |figures| answered(figures, 0))];
    shares.extend(each_fault(&answered));
    shares.push(row(results, "acknowledged keys lost", 0, |figures| {
        format!("{} of {}", grouped(figures.lost), grouped(figures.entries))
    }));
    let calm = vec![
        healthy("write, median", true, |cell| cell.p50_ms),
        healthy("write, 99 % within", true, |cell| cell.p99_ms),
        healthy("read, median", false, |cell| cell.p50_ms),
        healthy("read, 99 % within", false, |cell| cell.p99_ms),
        healthy("age of reads, 99 %", false, |cell| cell.age_p99_ms),
    ];
    [
        Grid { title: "Without a fault", legend: "from the best region to the worst", rows: calm },
        Grid {
            title: "Requests answered",
            legend: "in the region of the fault / in the others",
            rows: shares,
        },
        Grid {
            title: "Latency and staleness",
            legend: "99 % of the answers came within / were at most this old, in the worst region",
            rows: each_fault(&late),
        },
    ]
}

/// Returns a row about a phase.
fn row(
    results: &Results,
    label: &str,
    phase: usize,
    figure: impl Fn(&ColumnResults) -> String,
) -> Vec<String> {
    let cell = |figures: &ColumnResults| match figures.of(phase).next() {
        Some(_) => figure(figures),
        None if figures.column == Column::Etcd => "not measured".into(),
        None => "refused".into(),
    };
    [label.to_owned()].into_iter().chain(results.columns.iter().map(cell)).collect()
}

fn label(phase: &Phase) -> String {
    let hits_leader = phase.region.is_some() && phase.region == phase.leader;
    format!("{}{}", phase.name, if hits_leader { " *" } else { "" })
}

/// Summarises the requests of a column in the regions that a fault hits, or in the others.
pub(super) fn summary(
    results: &Results,
    figures: &ColumnResults,
    phase: usize,
    is_hit: bool,
) -> Option<Summary> {
    let region = results.phases[phase].region.as_ref();
    let cells = figures.of(phase).filter(|cell| region.is_none_or(|region| *region == cell.region) == is_hit);
    cells.map(Summary::from).reduce(Summary::merge)
}

/// Returns the lowest and the highest of some times, like `84–150 ms`.
fn range(times: impl Iterator<Item = f64> + Clone) -> String {
    let Some((low, high)) = times.clone().reduce(f64::min).zip(times.reduce(f64::max)) else {
        return "-".into();
    };
    let (low, high) = (time(low), time(high));
    match low.strip_suffix(" ms") {
        _ if low == high => high,
        Some(low) if high.ends_with(" ms") => format!("{low}–{high}"),
        _ => format!("{low}–{high}"),
    }
}

/// Formats a time in ms.
pub(super) fn time(ms: f64) -> String {
    if ms == 0.0 { "0".into() } else { duration(ms) }
}

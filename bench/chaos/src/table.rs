//! The consistency levels and etcd side by side: as text, as a part of the report, and in the docs.

mod docs;
mod plot;

pub use docs::publish;

use crate::columns::Column;
use crate::markup::{details, escape, grouped};
use crate::promises::Promise;
use crate::results::{Cell, ColumnResults, PROBES_MIN, Phase, Results, Summary, duration};

/// A table with a column for each level.
struct Grid {
    title: &'static str,
    /// The meaning of the figures.
    legend: &'static str,
    /// The rows, each with its label first.
    rows: Vec<Vec<String>>,
}

/// Returns the tables for a terminal.
pub fn text(results: &Results) -> String {
    let mut text = String::new();
    for grid in grids(results) {
        let rows: Vec<_> = [head(results)].into_iter().chain(grid.rows).collect();
        let width = |place: usize| rows.iter().map(|row| row[place].chars().count()).max().unwrap_or(0);
        text += &format!("{}: {}\n", grid.title, grid.legend);
        for row in &rows {
            text += &format!("{:1$}", row[0], width(0));
            text.extend((1..row.len()).map(|place| format!("  {:>1$}", row[place], width(place))));
            text += "\n";
        }
        text += "\n";
    }
    text + &notes(results).join("\n") + "\n"
}

/// Returns the section of the report; nothing if the results have no columns.
pub(crate) fn html(results: &Results) -> String {
    if results.columns.is_empty() {
        return String::new();
    }
    let row = |row: &Vec<String>, tag: &str| {
        let cells: String = row[1..].iter().map(|cell| format!("<{tag}>{}", escape(cell))).collect();
        format!("<tr><th>{}{cells}\n", escape(&row[0]))
    };
    let mut html = String::from("<section>\n<h2>Each level, and etcd</h2>\n");
    html.extend(notes(results).iter().map(|note| format!("<p>{}\n", escape(note))));
    for Grid { title, legend, rows } in grids(results) {
        html += &format!(
            "<h3>{title}</h3>\n<p class=\"soft\">{legend}\n<div class=\"wide\" tabindex=\"0\"><table class=\"levels\">\n\
             <thead>{}</thead>\n{}</table></div>\n",
            row(&head(results), "th"),
            rows.iter().map(|cells| row(cells, "td")).collect::<String>(),
        );
    }
    html.extend(
        results
            .columns
            .iter()
            .filter(|figures| figures.absent.is_none())
            .map(|figures| of_column(results, figures)),
    );
    html + "</section>\n"
}

/// Returns the promises of a column, and all its figures to open.
fn of_column(results: &Results, figures: &ColumnResults) -> String {
    let promise = |promise: &Promise| {
        let (class, found) = match figures.promises.get(promise.name())? {
            None => ("held", String::new()),
            Some(found) => ("broken", format!("<small>Violated: {}</small>", escape(found))),
        };
        Some(format!("<li class=\"{class}\">{}{found}\n", promise.describe(figures.column)))
    };
    let phase = |(index, phase): (usize, &Phase)| {
        let rows: String = figures.of(index).map(details).collect();
        let proof = phase.etcd_proof.as_ref().filter(|_| figures.column == Column::Etcd);
        let proof = proof.map_or_else(String::new, |proof| format!(": {}", escape(proof)));
        (!rows.is_empty())
            .then(|| format!("<tr><th colspan=\"9\"><b>{}</b>{proof}\n{rows}", escape(&phase.name)))
    };
    format!(
        "<h3>{}</h3>\n<ul class=\"promises\">\n{}</ul>\n<details><summary>each region</summary><div class=\"wide\"><table>\n\
         <tr><th>Region<th><th>Requests<th>Answered<th>Refused<th>No answer<th>Half within<th>99 % within<th>99 % at most old\n\
         {}</table></div></details>\n",
        figures.column.name(),
        Promise::of(figures.column).iter().filter_map(promise).collect::<String>(),
        results.phases.iter().enumerate().filter_map(phase).collect::<String>(),
    )
}

fn head(results: &Results) -> Vec<String> {
    [""].into_iter()
        .chain(results.columns.iter().map(|figures| figures.column.name()))
        .map(String::from)
        .collect()
}

/// Returns the sentences that belong beside the tables.
fn notes(results: &Results) -> Vec<String> {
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

fn grids(results: &Results) -> [Grid; 3] {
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
fn summary(results: &Results, figures: &ColumnResults, phase: usize, is_hit: bool) -> Option<Summary> {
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

fn time(ms: f64) -> String {
    if ms == 0.0 { "0".into() } else { duration(ms) }
}

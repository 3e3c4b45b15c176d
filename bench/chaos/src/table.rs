//! The consistency levels and etcd side by side: as text, as a part of the report, and in the docs.

mod docs;
mod grid;
mod plot;

pub use docs::publish;

use crate::columns::Column;
use crate::markup::{details, escape};
use crate::promises::Promise;
use crate::results::{ColumnResults, Phase, Results};
use grid::{Grid, grids, head, notes};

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

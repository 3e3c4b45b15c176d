//! The table and the plot of `docs/benchmarks.md`, from the results of the published run.

use super::grid::{Grid, grids, head, notes};
use super::plot;
use crate::probes::PROBE_RATE;
use crate::results::{Results, Verdict, duration};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::path::Path;

/// The results of the published run, from the root of the repository.
const PUBLISHED: &str = "bench/results/levels.json";
const PAGE: &str = "docs/benchmarks.md";
const PLOT: &str = "docs/levels.svg";
/// The lines around the generated part of the page.
const BEGIN: &str = "<!-- generated -->\n";
const END: &str = "<!-- end of generated -->\n";
/// Maximum length of a line of prose.
const WIDTH: usize = 100;

/// Makes a run the published one: stores its results, and writes the table and the plot.
///
/// # Errors
/// If the run has not passed, or a file cannot be read or written.
pub fn publish(results: &Path, root: &Path) -> Result<()> {
    let mut results = read(results)?;
    ensure!(results.verdict == Verdict::Pass, "the run has not passed: {}", results.reasons.join("; "));
    ensure!(!results.columns.is_empty() && !results.phases.is_empty(), "the run has no levels");
    // The table does not need these.
    results.timeline.clear();
    results.cells.clear();
    let lines = serde_json::to_string(&results)?.replace("{\"phase\"", "\n{\"phase\"") + "\n";
    fs::write(root.join(PUBLISHED), lines).with_context(|| format!("cannot write {PUBLISHED}"))?;
    for (path, text) in generated(root)? {
        fs::write(root.join(path), text).with_context(|| format!("cannot write {path}"))?;
    }
    Ok(())
}

/// Returns the files that follow from the published run, each with its path.
fn generated(root: &Path) -> Result<[(&'static str, String); 2]> {
    let results = read(&root.join(PUBLISHED))?;
    let page = fs::read_to_string(root.join(PAGE)).with_context(|| format!("cannot read {PAGE}"))?;
    let parts = page.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = parts.with_context(|| format!("{PAGE} has no place for the table"))?;
    Ok([
        (PAGE, format!("{before}{BEGIN}\n{}\n{END}{after}", markdown(&results))),
        (PLOT, plot::svg(&results)),
    ])
}

fn read(path: &Path) -> Result<Results> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("{} has no results of a run", path.display()))
}

fn markdown(results: &Results) -> String {
    let line = |row: &[String]| format!("| {} |\n", row.join(" | ").replace('*', "\\*"));
    let mut text = String::from(
        "![The time of a write, the requests that a region answers while it is cut off, and the age of its\n\
         reads, for each level and for etcd](levels.svg)\n\n",
    );
    for Grid { title, legend, rows } in grids(results) {
        text += &wrap(&format!("**{title}**, {legend}:"));
        text += &format!("\n{}|---|{}\n", line(&head(results)), "---:|".repeat(results.columns.len()));
        // A figure stays with its unit.
        text.extend(rows.iter().map(|row| line(row).replace(" ms", "\u{a0}ms").replace(" %", "\u{a0}%")));
        text += "\n";
    }
    text + &wrap(&notes(results).join(" ")) + "\n" + &wrap(&circumstances(results))
}

fn circumstances(results: &Results) -> String {
    let trips =
        results.round_trips.iter().map(|trip| format!("{} ms ({})", trip.ms, trip.between.join(" to ")));
    let etcd = results.etcd_version.as_ref().map(|version| version.replace("Version: ", ""));
    let healthy = &results.phases[0];
    format!(
        "All figures are from one run (`{PUBLISHED}`) of {} nodes of {}{} on one machine with {} cores. \
         The round trips were {}. Without a fault the leader was in {}. Each column got {PROBE_RATE} \
         requests a second in each region, half of them writes, and each fault lasted {} s. A sleeping \
         thread woke up {} late at the 99th percentile, so the times include waiting for a processor.",
        results.profile.nodes(),
        results.version,
        etcd.map_or_else(String::new, |etcd| format!(" and 3 members of {etcd}")),
        results.machine.cores,
        trips.collect::<Vec<_>>().join(", "),
        healthy.leader.as_deref().unwrap_or("no region"),
        (healthy.to_ms - healthy.from_ms) / 1000,
        duration(results.machine.wakeup_late_p99_ms),
    )
}

/// Breaks a paragraph into lines.
fn wrap(paragraph: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in paragraph.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(word.into()),
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docs_show_the_published_run() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (path, text) in generated(&root).unwrap() {
            let is_same = fs::read_to_string(root.join(path)).unwrap() == text;
            assert!(is_same, "{path} differs from the run: `meridian-chaos publish {PUBLISHED}` writes it");
        }
    }
}

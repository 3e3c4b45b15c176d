//! The differences between two versions that ran in turns with the same seed.
//!
//! A figure has changed only if every round says so, in the same direction. A verdict has changed
//! if it differs in any round.

use crate::results::{Cell, Results, duration};
use std::collections::{BTreeMap, BTreeSet};

/// Smallest difference between two shares of answered requests that counts.
const SHARE_STEP: f64 = 0.02;
/// Smallest difference between two times that counts: this factor, and this many ms.
const TIME_FACTOR: f64 = 1.2;
const TIME_STEP_MS: f64 = 1.0;

/// A figure of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Measure {
    Answered,
    Median,
    Age,
}

/// Returns a sentence for each change. Each round has the results of the old and the new version.
pub fn changes(rounds: &[[Results; 2]]) -> Vec<String> {
    let mut verdicts = BTreeSet::new();
    for [old, new] in rounds.iter().map(|round| round.each_ref().map(findings)) {
        for (name, before) in &old {
            let after = new.get(name).filter(|after| *after != before);
            verdicts.extend(after.map(|after| format!("{name}: {before} → {after}")));
        }
    }
    let figures: Vec<_> = rounds.iter().map(|round| round.each_ref().map(figures)).collect();
    let change = |key: &(String, Measure)| {
        let pairs = figures.iter().map(|[old, new]| Some((*old.get(key)?, *new.get(key)?)));
        let pairs: Vec<(f64, f64)> = pairs.collect::<Option<_>>()?;
        let (name, measure) = key;
        let rises = pairs.iter().all(|(old, new)| measure.is_above(*new, *old));
        let falls = pairs.iter().all(|(old, new)| measure.is_above(*old, *new));
        let (old, new): (Vec<f64>, Vec<f64>) = pairs.into_iter().unzip();
        (rises || falls).then(|| format!("{name}: {} → {}", measure.describe(&old), measure.describe(&new)))
    };
    let keys = figures.first().into_iter().flat_map(|[old, _]| old.keys());
    verdicts.into_iter().chain(keys.filter_map(change)).collect()
}

/// Returns the verdict of a run, and those of its checkers and columns.
fn findings(results: &Results) -> BTreeMap<String, String> {
    let held = |violation: &Option<String>| if violation.is_some() { "violated" } else { "held" }.to_owned();
    let mut findings = BTreeMap::from([("verdict".to_owned(), format!("{:?}", results.verdict))]);
    findings.extend(results.checkers.iter().map(|(name, found)| (format!("`{name}`"), held(found))));
    for figures in &results.columns {
        let column = figures.column.name();
        findings.insert(column.into(), if figures.absent.is_some() { "refused" } else { "measured" }.into());
        findings.extend(
            figures.promises.iter().map(|(name, found)| (format!("`{name}` of {column}"), held(found))),
        );
    }
    findings
}

/// Returns the figures of all cells of the columns, by name.
fn figures(results: &Results) -> BTreeMap<(String, Measure), f64> {
    let of_cell = |cell: &Cell| {
        let kind = if cell.writes { "writes" } else { "reads" };
        let name =
            format!("{}, {kind} at {} in {}", results.phases[cell.phase].name, cell.level, cell.region);
        let share = (cell.asked > 0).then(|| cell.ok as f64 / cell.asked as f64);
        let all =
            [(Measure::Answered, share), (Measure::Median, cell.p50_ms), (Measure::Age, cell.age_p99_ms)];
        all.into_iter().filter_map(move |(measure, figure)| Some(((name.clone(), measure), figure?)))
    };
    results.columns.iter().flat_map(|figures| &figures.cells).flat_map(of_cell).collect()
}

impl Measure {
    fn is_above(self, high: f64, low: f64) -> bool {
        match self {
            Measure::Answered => high > low + SHARE_STEP,
            Measure::Median | Measure::Age => high > (low * TIME_FACTOR).max(low + TIME_STEP_MS),
        }
    }

    /// Returns the mean of the rounds as text.
    fn describe(self, figures: &[f64]) -> String {
        let mean = figures.iter().sum::<f64>() / figures.len() as f64;
        match self {
            Measure::Answered => format!("{:.0} % answered", mean * 100.0),
            Measure::Median => format!("median {}", duration(mean)),
            Measure::Age => format!("{} old", duration(mean)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_changes_only_in_all_rounds_and_a_verdict_in_any() {
        let old: Results = serde_json::from_str(include_str!("../../results/levels.json")).unwrap();
        let with = |change: fn(&mut Results)| {
            let mut new = old.clone();
            change(&mut new);
            [old.clone(), new]
        };
        let slower = with(|new| new.columns[0].cells[0].p50_ms = Some(5_000.0));
        assert_eq!(changes(&[slower.clone(), with(|_| {})]), [""; 0]);
        let found = changes(&[slower.clone(), slower]);
        assert!(matches!(&found[..], [one] if one.ends_with("→ median 5.0 s")), "{found:?}");
        let lost = with(|new| _ = new.checkers.insert("lost".into(), Some("a key".into())));
        assert_eq!(changes(&[with(|_| {}), lost]), ["`lost`: held → violated"]);
    }
}

//! The verdict of a run.

use super::columns::Column;
use super::faults::ChaosFault;
use super::probes::{Action, ProbeEnd, ProbeLog};
use super::promises::{self, Promise};
use super::results::{Cell, PROBES_MIN, Phase, Results, Verdict};
use crate::clients::{Log, TIMEOUT};
use meridian_harness::checker::{self, changes};

/// All requests of a run.
pub struct Histories {
    /// The requests with all data types.
    pub types: Log,
    /// The requests of the columns.
    pub columns: ProbeLog,
}

/// Checks the histories, and sets the verdict and its reasons. `wrong` has the violations that the
/// run has found itself.
pub(super) fn judge(results: &mut Results, histories: &Histories, mut wrong: Vec<String>) {
    let history = &histories.types.history;
    let violations = checker::violations(history);
    for (name, _) in checker::CHECKERS {
        let violation = violations.iter().find(|violation| violation.checker == name);
        results.checkers.insert(name.into(), violation.map(|violation| violation.what.clone()));
    }
    wrong.extend(violations.iter().map(ToString::to_string));
    wrong.extend(unanswered(results));
    for phase in results.phases.iter().filter(|phase| !phase.false_health.is_empty()) {
        wrong.push(format!("{}: {} called the cluster healthy", phase.name, phase.false_health.join(", ")));
    }
    let mut open = unproven(results);
    open.extend(unproven_columns(results));
    check_columns(results, &histories.columns, &mut wrong, &mut open);
    for name in changes::unnoticed(history) {
        open.push(format!("the checker `{name}` does not notice a wrong history"));
    }
    results.verdict = if !wrong.is_empty() {
        Verdict::Fail
    } else if !open.is_empty() {
        Verdict::Unknown
    } else {
        Verdict::Pass
    };
    results.reasons = wrong.into_iter().chain(open).collect();
}

/// Checks the promises of each column, and that each check can fail.
fn check_columns(results: &mut Results, log: &ProbeLog, wrong: &mut Vec<String>, open: &mut Vec<String>) {
    for figures in results.columns.iter_mut().filter(|figures| figures.absent.is_none()) {
        let column = figures.column;
        let entries =
            log.of(column).filter(|probe| probe.action == Action::Entry && probe.end == ProbeEnd::Wrote);
        figures.asked = log.of(column).count() as u64;
        figures.entries = entries.count() as u64;
        figures.lost = promises::lost(log, column).count() as u64;
        for promise in Promise::of(column) {
            let name = format!("`{}` of {}", promise.name(), column.name());
            let violation = promise.violation(log, column);
            wrong.extend(violation.iter().map(|violation| format!("{name}: {violation}")));
            if !promise.can_fail(log, column) {
                open.push(format!("the checker {name} does not notice a wrong history"));
            }
            figures.promises.insert(promise.name().into(), violation);
        }
    }
}

/// Returns the clients that did not get all answers although they must: those of all types while
/// their node runs, and those whose level needs no other region while regions are cut off.
fn unanswered(results: &Results) -> Vec<String> {
    let is_running = |cell: &&Cell| {
        let phase = &results.phases[cell.phase];
        let is_hit = phase.region.as_ref().is_none_or(|region| *region == cell.region);
        !is_hit || phase.fault.is_none_or(|fault| fault.leaves_nodes_running())
    };
    let is_whole = |cell: &&Cell| {
        matches!(results.phases[cell.phase].fault, None | Some(ChaosFault::CutOff | ChaosFault::Alone))
    };
    let regional = results.columns.iter().filter(|figures| figures.column.stays_in_region());
    let regional = regional.flat_map(|figures| &figures.cells).filter(is_whole);
    let describe = |cell: &Cell| {
        format!(
            "{}: {} of {} {} at {} in {} were not answered (refused: {:?})",
            results.phases[cell.phase].name,
            cell.asked - cell.ok,
            cell.asked,
            if cell.writes { "writes" } else { "reads" },
            cell.level,
            cell.region,
            cell.refused,
        )
    };
    let cells = results.cells.iter().filter(is_running).chain(regional);
    cells.filter(|cell| cell.ok < cell.asked).map(describe).collect()
}

/// Returns what the run cannot prove about the columns.
fn unproven_columns(results: &Results) -> Vec<String> {
    let mut open = Vec::new();
    for (index, Phase { name, fault, etcd_proof, stalled, .. }) in results.phases.iter().enumerate() {
        if results.etcd_version.is_some()
            && fault.is_some_and(ChaosFault::applies_to_etcd)
            && etcd_proof.is_none()
        {
            open.push(format!("{name}: there is no evidence that the fault hit etcd"));
        }
        open.extend(
            stalled.iter().map(|column| format!("{name}: {} did not work again in time", column.name())),
        );
        let mut cells = results.columns.iter().flat_map(|figures| figures.of(index));
        if let Some(cell) = cells.find(|cell| cell.asked < PROBES_MIN) {
            open.push(format!("{name}: only {} requests at {} in {}", cell.asked, cell.level, cell.region));
        }
    }
    let local = results.columns.iter().filter(|figures| figures.column == Column::Local);
    let writes: u64 =
        local.flat_map(|figures| figures.of(0)).filter(|cell| cell.writes).map(|cell| cell.ok).sum();
    let ms = (results.phases[0].to_ms - results.phases[0].from_ms).saturating_sub(TIMEOUT.as_millis() as u64);
    if writes * 1000 < results.profile.writes_per_s_min() * ms {
        open.push(format!("only {writes} writes were answered in {ms} ms without a fault"));
    }
    open
}

/// Returns what the run cannot prove.
fn unproven(results: &Results) -> Vec<String> {
    let faults = results.phases.iter().filter(|phase| phase.fault.is_some());
    let unproven = faults.clone().filter(|phase| phase.proof.is_none());
    let apart = results.phases.iter().filter(|phase| phase.agree_after_ms.is_none());
    let few = results.cells.iter().filter(|cell| cell.asked < results.asked_min());
    let mut open: Vec<String> = unproven
        .map(|phase| format!("{}: there is no evidence that the fault was there", phase.name))
        .collect();
    open.extend(
        apart.map(|phase| format!("{}: the regions did not agree before the next fault", phase.name)),
    );
    open.extend(few.map(|cell| {
        format!("{}: only {} requests in {}", results.phases[cell.phase].name, cell.asked, cell.region)
    }));
    open
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::ASKED_MIN;
    use serde_json::json;

    fn results(proof: Option<&str>, asked: u64) -> Results {
        let results = json!({
            "schema": 1, "verdict": "unknown", "reasons": [], "seed": 1, "command": "", "version": "",
            "machine": { "cores": 2, "system": "", "wakeup_late_p99_ms": 0.1 },
            "regions": ["eu"], "round_trips": [], "levels": ["local"], "timeline": [], "checkers": {},
            "phases": [{ "fault": "cut-off", "name": "eu cut off", "region": "eu", "from_ms": 0, "to_ms": 1,
                         "proof": proof, "agree_after_ms": 1 }],
            "cells": [{ "phase": 0, "level": "local", "region": "eu", "writes": true, "asked": asked,
                        "ok": asked, "refused": {}, "unknown": 0 }],
        });
        serde_json::from_value(results).expect("these are results")
    }

    #[test]
    fn a_fault_without_evidence_and_too_few_requests_prove_nothing() {
        assert_eq!(unproven(&results(Some("packets dropped"), ASKED_MIN)), [""; 0]);
        assert_eq!(unproven(&results(None, ASKED_MIN)).len(), 1);
        assert_eq!(unproven(&results(Some("packets dropped"), ASKED_MIN - 1)).len(), 1);
    }

    #[test]
    fn a_fault_that_applies_to_etcd_needs_evidence_for_it() {
        let mut results = results(Some("packets dropped"), ASKED_MIN);
        assert_eq!(unproven_columns(&results), [""; 0]);
        results.etcd_version = Some("3.4".into());
        assert_eq!(unproven_columns(&results).len(), 1);
        results.phases[0].fault = Some(ChaosFault::Loss);
        assert_eq!(unproven_columns(&results), [""; 0]);
    }
}

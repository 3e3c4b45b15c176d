//! The verdict of a run.

use super::results::{ASKED_MIN, Results, Verdict};
use crate::checker::{self, changes};
use crate::history::History;

/// Checks the history, and sets the verdict and its reasons.
pub(super) fn judge(results: &mut Results, history: &History, not_converged: Option<anyhow::Error>) {
    let violations = checker::violations(history);
    for (name, _) in checker::CHECKERS {
        let violation = violations.iter().find(|violation| violation.checker == name);
        results.checkers.insert(name.into(), violation.map(|violation| violation.what.clone()));
    }
    let mut wrong: Vec<String> = violations.iter().map(ToString::to_string).collect();
    wrong.extend(not_converged.map(|error| format!("the regions do not agree at the end: {error:#}")));
    wrong.extend(unanswered(results));
    for phase in results.phases.iter().filter(|phase| !phase.false_health.is_empty()) {
        wrong.push(format!("{}: {} called the cluster healthy", phase.name, phase.false_health.join(", ")));
    }
    let mut open = unproven(results);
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

/// Returns the clients that did not get all answers although their node was running.
fn unanswered(results: &Results) -> Vec<String> {
    let mut wrong = Vec::new();
    for cell in results.cells.iter().filter(|cell| cell.ok < cell.asked) {
        let phase = &results.phases[cell.phase];
        let is_hit = phase.region.as_ref().is_none_or(|region| *region == cell.region);
        if !is_hit || phase.fault.is_none_or(|fault| fault.leaves_nodes_running()) {
            wrong.push(format!(
                "{}: {} of {} {} in {} were not answered (refused: {:?})",
                phase.name,
                cell.asked - cell.ok,
                cell.asked,
                if cell.writes { "writes" } else { "reads" },
                cell.region,
                cell.refused,
            ));
        }
    }
    wrong
}

/// Returns what the run cannot prove.
fn unproven(results: &Results) -> Vec<String> {
    let faults = results.phases.iter().filter(|phase| phase.fault.is_some());
    let unproven = faults.clone().filter(|phase| phase.proof.is_none());
    let apart = results.phases.iter().filter(|phase| phase.agree_after_ms.is_none());
    let few = results.cells.iter().filter(|cell| cell.asked < ASKED_MIN);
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
}

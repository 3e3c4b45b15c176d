//! Random schedules on real nodes and on the reference model. Each planted bug must make schedules
//! fail.
//!
//! For longer runs: `make model SEEDS=0..1000000`.

use crate::planted;
use meridian_tests::faults::FAULTS;
use meridian_tests::schedule::{self, run_many};
use meridian_tests::seeds::cores;

/// Number of schedules within which each planted bug must be noticed.
const SCHEDULES_PER_BUG: u64 = 3_000;

#[test]
fn thousands_of_schedules_agree_with_the_model() {
    let schedules = meridian_harness::sized(2_000, 5_000);
    let (tally, failures) = run_many(0..schedules, cores(), None, &|| ());
    println!("{tally}");
    if let Some(first) = failures.first() {
        panic!("{} of {schedules} schedules fail. The first:\n{first}", failures.len());
    }
    assert_eq!(tally.schedules, schedules);
    // The least numbers in 5,000 schedules.
    let did_something = [
        (tally.events, 125_000),
        (tally.messages, 250_000),
        (tally.crashes, 5_000),
        (tally.rollbacks, 2_000),
        (tally.quarantines, 250),
        (tally.rebuilds, 250),
        (tally.installing, 10_000),
        (tally.repairs, 5_000),
        (tally.aborts, 1_250),
        (tally.cut, 100_000),
        (tally.left, 1_000),
        (tally.expired, 1_000),
        (tally.moved, 1_000),
        (tally.contexts, 50_000),
        (tally.refusals, 50_000),
    ];
    assert!(did_something.iter().all(|(found, at_least)| found * 5_000 >= at_least * schedules), "{tally}");
}

/// The write uncovers a slot in the first schedule, where the clock has gone back. In the second
/// it replaces the last head that has kept an expired slot visible.
#[test]
fn the_context_of_a_write_names_the_increments_that_it_has_found_and_its_own() {
    for seed in [26_140, 189_096] {
        schedule::run(seed, None, false).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn every_planted_bug_is_caught() {
    for (_, fault) in FAULTS.into_iter().filter(|(_, fault)| fault.is_for_schedules()) {
        let fails = |seed| schedule::run(seed, Some(fault), false).is_err();
        planted::find("model", fault, SCHEDULES_PER_BUG, fails);
    }
}

#[test]
fn the_same_seed_gives_the_same_trace_and_another_seed_another() {
    let trace = |seed| schedule::run(seed, None, false).expect("no planted bug").trace;
    let first = [1, 77, 4_711].map(trace);
    assert_eq!(first, [1, 77, 4_711].map(trace));
    assert_ne!(first[0], first[1]);
}

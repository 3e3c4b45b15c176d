//! A few short runs of the simulator in each of its modes. `tests/long` has many more, on other
//! seeds.

use meridian_tests::sim::{self, Figures, Options};
use std::ops::ControlFlow;

fn run(mode: Options) -> Figures {
    let options = Options { hours: 0.005, nodes_max: 3, ..mode };
    let (figures, failures) = sim::run_many(1_000..1_002, 1, &options, |_| ControlFlow::Continue(()));
    if let Some(failure) = failures.first() {
        panic!("{failure}");
    }
    assert!(figures.requests > 0 && figures.faults > 0, "too few events: {figures}");
    figures
}

#[test]
fn merging_keys_have_no_violation() {
    assert!(run(Options::default()).messages > 0);
}

#[test]
fn strong_keys_have_no_violation() {
    assert!(run(Options { strong: true, ..Options::default() }).strong.answers > 0);
}

#[test]
fn redis_commands_have_no_violation() {
    assert!(run(Options { redis: true, ..Options::default() }).redis_merges > 0);
}

#[test]
fn a_queue_database_has_no_violation() {
    assert!(run(Options { queues: true, ..Options::default() }).queue_answers > 0);
}

#[test]
fn stock_and_documents_have_no_violation() {
    let figures = run(Options { shop: true, ..Options::default() });
    assert!(figures.sales > 0 && figures.document_edits > 0, "too few events: {figures}");
}

#[test]
fn pinned_writes_have_no_violation() {
    assert!(run(Options { pins: true, ..Options::default() }).pinned_repeats > 0);
}

#[test]
fn a_placement_has_no_violation() {
    assert!(run(Options { placements: true, ..Options::default() }).placed_batches > 0);
}

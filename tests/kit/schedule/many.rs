//! Many schedules in parallel.

use super::{Disk, FailedSchedule, ScheduleFigures, run_on};
use crate::faults::Fault;
use crate::seeds;
use meridian_core::store::storage::MemStorage;
use std::ops::{ControlFlow, Range};

/// Runs the schedules of many seeds on disks in memory, and calls `each` after each of them. The
/// result does not depend on `jobs`. Failures are sorted by seed.
pub fn run_many(
    seeds: Range<u64>,
    jobs: usize,
    fault: Option<Fault>,
    each: &(dyn Fn() + Sync),
) -> (ScheduleFigures, Vec<FailedSchedule>) {
    run_many_on::<MemStorage>(seeds, jobs, fault, each)
}

/// Like [`run_many`], on other disks.
pub fn run_many_on<D: Disk>(
    seeds: Range<u64>,
    jobs: usize,
    fault: Option<Fault>,
    each: &(dyn Fn() + Sync),
) -> (ScheduleFigures, Vec<FailedSchedule>) {
    let (mut figures, mut failures) = (ScheduleFigures::default(), Vec::new());
    seeds::run_all(
        seeds,
        jobs,
        |seed| run_on::<D>(seed, fault, false),
        |result| {
            match result {
                Ok(one) => figures.add(one),
                Err(failure) => failures.push(failure),
            }
            each();
            ControlFlow::Continue(())
        },
    );
    failures.sort_by_key(|failure| failure.seed);
    (figures, failures)
}

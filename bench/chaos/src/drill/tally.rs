//! The record that the clients of a drill share.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of violations that are kept. Later ones are dropped.
const VIOLATIONS_MAX: usize = 50;

/// The record, and the signal to stop.
#[derive(Default)]
pub(super) struct Tally {
    notes: Mutex<Notes>,
    is_over: AtomicBool,
}

/// The facts that the clients have noted.
#[derive(Default)]
pub(super) struct Notes {
    /// The keys that must exist in the end, by bucket.
    pub(super) written: BTreeMap<&'static str, BTreeSet<String>>,
    /// The increments of each counter that were acknowledged, and those whose outcome is unknown.
    pub(super) increments: BTreeMap<String, (u64, u64)>,
    /// The Redis sessions that each region has deleted, the latest last.
    pub(super) deleted: BTreeMap<&'static str, Vec<String>>,
    /// The Redis locks that have a winner.
    pub(super) won: BTreeSet<String>,
    /// The region whose client holds the strong lock.
    pub(super) holder: Option<&'static str>,
    /// The fencing token of the last holder.
    pub(super) token: u64,
    /// The number of rounds that each client has completed.
    rounds: BTreeMap<String, u64>,
    step: StepFigures,
    violations: Vec<String>,
}

/// The figures of a step.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StepFigures {
    /// The step, as a phrase.
    pub name: String,
    /// Time until the node was ready or stopped, in seconds.
    pub seconds: f64,
    /// The most that the machine has added to the delay of a link, in milliseconds.
    pub late_ms: u64,
    /// The requests of the SDK for merging keys.
    pub sdk: RequestFigures,
    /// Its requests for strong keys, without the waits for the lock.
    pub strong: RequestFigures,
    /// The commands of Redis. A plain connection breaks when its node stops.
    pub redis: RequestFigures,
}

/// The requests of one kind in a step.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RequestFigures {
    /// Their number.
    pub sent: u64,
    /// The number of those that failed.
    pub failed: u64,
    /// The time of the slowest, in milliseconds.
    pub slowest_ms: u64,
}

/// A kind of request: its figures in a step.
pub(super) type RequestKind = fn(&mut StepFigures) -> &mut RequestFigures;

/// A guard that stops the clients when it is dropped, also in a panic.
pub(super) struct RunningClients<'a>(&'a AtomicBool);

impl Tally {
    pub(super) fn running(&self) -> RunningClients<'_> {
        RunningClients(&self.is_over)
    }

    pub(super) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note that a client begins a round. Returns false if it must stop.
    pub(super) fn goes_on(&self, client: &str) -> bool {
        *self.notes().rounds.entry(client.into()).or_default() += 1;
        !self.is_over.load(Ordering::Relaxed)
    }

    pub(super) fn rounds(&self) -> BTreeMap<String, u64> {
        self.notes().rounds.clone()
    }

    /// True if each client has done a whole round since it had these numbers.
    pub(super) fn have_all_gone_on(&self, before: &BTreeMap<String, u64>) -> bool {
        self.notes().rounds.iter().all(|(client, rounds)| *rounds >= before.get(client).unwrap_or(&0) + 2)
    }

    /// Counts a request that has just ended.
    pub(super) fn count(&self, kind: RequestKind, began: Instant, has_failed: bool) {
        let mut notes = self.notes();
        let figures = kind(&mut notes.step);
        figures.sent += 1;
        figures.failed += u64::from(has_failed);
        figures.slowest_ms = figures.slowest_ms.max(began.elapsed().as_millis() as u64);
    }

    /// Counts an increment, whether or not it was acknowledged.
    pub(super) fn count_increment(&self, counter: &str, is_acknowledged: bool) {
        let mut notes = self.notes();
        let (acknowledged, unknown) = notes.increments.entry(counter.into()).or_default();
        *if is_acknowledged { acknowledged } else { unknown } += 1;
    }

    /// Checks the value that a node has of a counter.
    pub(super) fn check_counter(&self, node: &str, counter: &str, value: &str) {
        let (acknowledged, unknown) = self.notes().increments.get(counter).copied().unwrap_or_default();
        if !value.parse().is_ok_and(|value| (acknowledged..=acknowledged + unknown).contains(&value)) {
            self.violate(format!(
                "{counter} is {value} at {node}, after {acknowledged} increments and {unknown} unknown ones"
            ));
        }
    }

    /// Returns the figures since the last step.
    pub(super) fn end_step(&self, name: String, took: Duration, lateness: Duration) -> StepFigures {
        let late_ms = lateness.as_millis() as u64;
        StepFigures { name, seconds: took.as_secs_f64(), late_ms, ..std::mem::take(&mut self.notes().step) }
    }

    /// Records a broken promise, with the time of day that the logs of the nodes have.
    pub(super) fn violate(&self, text: impl Display) {
        let ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let time = format!(
            "{:02}:{:02}:{:02}.{:03}",
            ms / 3_600_000 % 24,
            ms / 60_000 % 60,
            ms / 1_000 % 60,
            ms % 1_000
        );
        let violations = &mut self.notes().violations;
        violations.extend((violations.len() < VIOLATIONS_MAX).then(|| format!("{time} {text}")));
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.notes().violations.clone()
    }
}

impl Drop for RunningClients<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

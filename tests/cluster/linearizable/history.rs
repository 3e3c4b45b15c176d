//! The history of one key, and its check against a register.

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum time of a check. After it the result is `Unknown`.
const TIME_MAX: Duration = Duration::from_secs(60);

/// A request and its result. Times are nanoseconds on one monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) node: usize,
    pub(super) key: usize,
    pub(super) began: i64,
    pub(super) ended: i64,
    pub(super) action: Action,
    pub(super) outcome: Outcome,
}

/// An operation on a register. No value is written twice, and `None` is a missing key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Read(Option<u64>),
    Put(u64),
    Swap { old: Option<u64>, new: u64 },
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The answer says `not_applied`, or the request was never sent.
    Failed,
    /// The request may take effect at any time after it began.
    Unknown,
}

#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Option<u64>;
    type Op = Action;
    type Metadata = ();

    fn init() -> Option<u64> {
        None
    }

    fn step(state: &Option<u64>, action: &Action) -> (bool, Option<u64>) {
        match *action {
            Action::Read(seen) => (seen == *state, *state),
            Action::Put(new) => (true, Some(new)),
            Action::Swap { old, new } => (old == *state, Some(new)),
            Action::Delete => (true, None),
        }
    }
}

impl Action {
    fn written(self) -> Option<u64> {
        match self {
            Action::Put(new) | Action::Swap { new, .. } => Some(new),
            Action::Read(_) | Action::Delete => None,
        }
    }
}

/// Checks the requests for one key.
///
/// Failed requests are left out, so a read of their value is illegal. Unknown writes whose value
/// nobody read are left out too: they explain no answer, and each doubles the search.
pub(super) fn check(calls: &[Call]) -> CheckResult {
    let seen = |call: &Call| if let Action::Read(seen) = call.action { seen } else { None };
    let seen: BTreeSet<u64> = calls.iter().filter_map(seen).collect();
    let operation = |call: &Call| {
        let is_seen = call.action.written().is_some_and(|value| seen.contains(&value));
        let return_time = match call.outcome {
            Outcome::Done => call.ended,
            Outcome::Unknown if is_seen || matches!(call.action, Action::Delete) => i64::MAX,
            Outcome::Unknown | Outcome::Failed => return None,
        };
        Some(Operation {
            client_id: None,
            call_time: call.began,
            return_time,
            op: call.action,
            metadata: None,
        })
    };
    check_operations_timeout::<Register>(&calls.iter().filter_map(operation).collect::<Vec<_>>(), TIME_MAX)
}

/// Makes the last read return a value that was overwritten shortly before the read began.
pub(super) fn plant_stale_read(calls: &mut [Call]) {
    let is_read = |call: &Call| call.outcome == Outcome::Done && matches!(call.action, Action::Read(_));
    let read = calls.iter().rposition(is_read).expect("a read has succeeded");
    let write_before = |time: i64| {
        let is_write = |call: &&Call| call.outcome == Outcome::Done && call.action.written().is_some();
        calls.iter().filter(is_write).rfind(|call| call.ended < time).expect("two writes precede it")
    };
    let stale = write_before(write_before(calls[read].began).began).action.written();
    calls[read].action = Action::Read(stale);
}

/// Formats the requests, one on each line.
pub(super) fn lines(calls: &[Call]) -> String {
    calls.iter().map(|call| format!("{call:?}\n")).collect()
}

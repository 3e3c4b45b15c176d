//! The calls that a leader has not answered: those for its next round, and those that wait until
//! they can succeed.

use super::request::{KeyAction, KeyOperation, LeaseId, StrongCall, StrongRequest};
use super::rows;
use super::wire::CallAttempt;
use crate::base::id::{NodeId, OriginId};
use crate::cluster::round::RowChange;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of places that a leader hands over. Later waiters queue anew.
const PLACES_MAX: usize = 16_384;
/// Maximum number of calls for the next round. Further ones are refused.
const NEXT_MAX: usize = 16_384;
/// Maximum size of these calls, and of the waiting ones, in bytes. Further ones are refused.
const BYTES_MAX: usize = 64 << 20;

/// The receiver of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplyAddress {
    pub(super) node: NodeId,
    pub(super) run: OriginId,
    pub(super) attempt: CallAttempt,
}

/// A call at the leader.
#[derive(Clone, Debug)]
pub(super) struct LeaderCall {
    pub(super) address: ReplyAddress,
    pub(super) call: Arc<StrongCall>,
    /// The end of the time for waiting, in milliseconds; `None` if the call does not wait any more.
    pub(super) until_ms: Option<u64>,
    /// The place of the call in its line. Lower ones go first.
    pub(super) place: u64,
}

/// The row of a key, or the prefix of a queue's ready items, for whose change calls wait.
pub(super) type AwaitedName = Vec<u8>;

/// The unanswered calls.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiters {
    /// The calls for the next round, in order of arrival.
    next: VecDeque<LeaderCall>,
    next_bytes: usize,
    /// The waiting calls, in the order of their places.
    lines: BTreeMap<AwaitedName, VecDeque<LeaderCall>>,
    waiting: usize,
    waiting_bytes: usize,
    /// The lines whose key or queue has changed. They go before all other calls.
    woken: BTreeSet<AwaitedName>,
    /// Number of places that were given.
    places: u64,
    /// For the leases whose last wait has run out, a hash of its line and its place there. A
    /// request waits for a minute at most, so a client that waits longer sends another.
    kept_places: BTreeMap<LeaseId, (u64, u64)>,
}

impl LeaderCall {
    /// Returns the only operation of the call.
    pub(super) fn operation(&self) -> Option<&KeyOperation> {
        match &self.call.request {
            StrongRequest::Transaction(operations) if operations.len() == 1 => operations.first(),
            _ => None,
        }
    }

    /// Returns the row for which a put or a take would wait.
    pub(super) fn awaited(&self) -> Option<AwaitedName> {
        let KeyOperation { bucket, key, action, .. } = self.operation().filter(|_| self.call.wait_ms > 0)?;
        match action {
            KeyAction::Put { .. } => Some(rows::key_row(bucket, key.as_bytes())),
            KeyAction::Take(_) => Some(rows::ready_prefix(bucket, key.as_bytes())),
            _ => None,
        }
    }

    pub(super) fn lease(&self) -> Option<LeaseId> {
        self.operation()?.action.lease()
    }

    fn bytes(&self) -> usize {
        self.call.request.footprint()
    }
}

impl Waiters {
    /// Adds a call for the next round. Returns false if there are too many.
    pub(super) fn add(&mut self, call: LeaderCall) -> bool {
        let fits = self.next.len() < NEXT_MAX && self.next_bytes < BYTES_MAX;
        if fits {
            self.next_bytes += call.bytes();
            self.next.push_back(call);
        }
        fits
    }

    /// Takes the first call for the next round.
    pub(super) fn pop(&mut self) -> Option<LeaderCall> {
        self.next.pop_front().inspect(|call| self.next_bytes -= call.bytes())
    }

    /// True if a round has calls to run.
    pub(super) fn has_calls(&self) -> bool {
        !self.next.is_empty() || !self.woken.is_empty()
    }

    /// Returns the number of waiting calls.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the place for a call that may wait: the one that its lease has kept, or the last.
    pub(super) fn place(&mut self, call: &LeaderCall, awaited: &AwaitedName) -> u64 {
        self.places += 1;
        let kept = call.lease().and_then(|lease| self.kept_places.remove(&lease));
        kept.filter(|(line, _)| *line == xxh3_64(awaited)).map_or(self.places, |(_, place)| place)
    }

    /// Returns the leases that wait or have kept a place, in their order, each with the hash of its
    /// line. The last ones are left out if there are too many.
    pub(super) fn order(&self) -> Vec<(LeaseId, u64)> {
        let mut all: Vec<_> =
            self.kept_places.iter().map(|(lease, (line, place))| (*place, *lease, *line)).collect();
        for (awaited, line) in &self.lines {
            all.extend(line.iter().filter_map(|call| Some((call.place, call.lease()?, xxh3_64(awaited)))));
        }
        all.sort_unstable();
        all.into_iter().take(PLACES_MAX).map(|(_, lease, line)| (lease, line)).collect()
    }

    /// Takes the [`order`](Waiters::order) of the former leader.
    pub(super) fn inherit(&mut self, order: Vec<(LeaseId, u64)>) {
        for (lease, line) in order {
            self.places += 1;
            self.kept_places.entry(lease).or_insert((line, self.places));
        }
    }

    /// Ends the waits whose time is up. Their leases keep the places.
    pub(super) fn time_out(&mut self, now_ms: u64) {
        let is_up = |call: &LeaderCall| call.until_ms.is_some_and(|until_ms| until_ms <= now_ms);
        for (awaited, line) in &self.lines {
            let kept = |call: &LeaderCall| Some((call.lease()?, (xxh3_64(awaited), call.place)));
            self.kept_places.extend(line.iter().filter(|call| is_up(call)).filter_map(kept));
        }
        self.end_waits(is_up);
    }

    /// Ends the waits of a lease that has ended.
    pub(super) fn end_lease(&mut self, lease: LeaseId) {
        self.kept_places.remove(&lease);
        self.end_waits(|call| call.lease() == Some(lease));
    }

    /// Lets a call wait at its place. Returns false if too many wait.
    pub(super) fn wait(&mut self, awaited: AwaitedName, call: LeaderCall, waiting_max: usize) -> bool {
        let fits = self.waiting < waiting_max && self.waiting_bytes < BYTES_MAX;
        if fits {
            self.waiting += 1;
            self.waiting_bytes += call.bytes();
            let line = self.lines.entry(awaited).or_default();
            line.insert(line.partition_point(|other| other.place <= call.place), call);
        }
        fits
    }

    /// Wakes the lines that wait for one of these changes.
    pub(super) fn wake(&mut self, changes: &[RowChange]) {
        for RowChange { row, value } in changes {
            let is_ready = row.first() == Some(&rows::READY) && value.is_some();
            let awaited = if is_ready { &row[..row.len() - size_of::<u64>()] } else { row };
            if self.lines.contains_key(awaited) {
                self.woken.insert(awaited.to_vec());
            }
        }
    }

    /// Takes a line that was woken. Returns it with its calls.
    pub(super) fn take_woken(&mut self) -> Option<(AwaitedName, &VecDeque<LeaderCall>)> {
        let awaited = self.woken.pop_first()?;
        let line = self.lines.get(&awaited).expect("a woken line has calls");
        Some((awaited, line))
    }

    /// Removes a call that has its answer from its line. The next one gets its turn.
    pub(super) fn leave(&mut self, awaited: AwaitedName, position: usize) {
        let line = self.lines.get_mut(&awaited).expect("the call is in a line");
        let call = line.remove(position).expect("the call is in its line");
        self.waiting -= 1;
        self.waiting_bytes -= call.bytes();
        if line.is_empty() {
            self.lines.remove(&awaited);
            self.woken.remove(&awaited);
        } else {
            self.woken.insert(awaited);
        }
    }

    /// Ends the wait of some calls. They are the first of the next round.
    pub(super) fn end_waits(&mut self, ends: impl Fn(&LeaderCall) -> bool) {
        for call in self.take_waiting(ends).into_iter().rev() {
            self.next_bytes += call.bytes();
            self.next.push_front(LeaderCall { until_ms: None, ..call });
        }
    }

    /// Removes some calls, whether they wait or not. Returns their addresses.
    pub(super) fn remove(&mut self, goes: impl Fn(&ReplyAddress) -> bool) -> Vec<ReplyAddress> {
        let mut removed = self.take_waiting(|call| goes(&call.address));
        let next = extract(&mut self.next, |call| goes(&call.address));
        self.next_bytes -= next.iter().map(LeaderCall::bytes).sum::<usize>();
        removed.extend(next);
        removed.into_iter().map(|call| call.address).collect()
    }

    fn take_waiting(&mut self, goes: impl Fn(&LeaderCall) -> bool) -> Vec<LeaderCall> {
        let mut taken = Vec::new();
        self.lines.retain(|awaited, line| {
            taken.extend(extract(line, &goes));
            if line.is_empty() {
                self.woken.remove(awaited);
            }
            !line.is_empty()
        });
        self.waiting -= taken.len();
        self.waiting_bytes -= taken.iter().map(LeaderCall::bytes).sum::<usize>();
        assert_eq!(self.lines.is_empty(), self.waiting == 0, "each waiting call is in a line");
        taken
    }
}

/// Removes some calls from a queue, and returns them in their order.
fn extract(calls: &mut VecDeque<LeaderCall>, goes: impl Fn(&LeaderCall) -> bool) -> Vec<LeaderCall> {
    let taken: Vec<LeaderCall> = calls.iter().filter(|call| goes(call)).cloned().collect();
    if !taken.is_empty() {
        calls.retain(|call| !goes(call));
    }
    taken
}

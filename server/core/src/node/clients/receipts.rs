//! The age of idempotency keys, and forgetting the receipts of old ones.
//!
//! A node refuses keys that are older than the *window*. A receipt can be deleted when no node
//! accepts its key any more, and no delta with the key is under way. The nodes find this out in two
//! rounds, by what they say in each `Report`:
//!
//! 1. *Closed*: the time up to which the sender refuses all keys for good.
//! 2. *Settled*: the time that all nodes have closed. The sender has every delta that they had
//!    then.
//!
//! When all nodes have settled a time, and this node has every delta that they had then, one node
//! makes a delta that deletes the receipts up to there on all replicas. The second round is for
//! lost disks: a delta that only a lost disk had may have reached a node that has not reported it
//! yet.

use super::key_floor::KeyFloor;
use crate::base::expiry::ClusterTime;
use crate::base::id::ShardId;
use crate::base::idempotency::{IdempotencyKey, KeyTimes, ReceiptChange};
use crate::base::planted::{Bug, Planted};
use crate::causal::delta::Delta;
use crate::node::cluster::cluster_time::ClusterClock;
use crate::node::cluster::membership::Membership;
use crate::node::replication::polls::Polls;
use crate::node::shard::{Shard, Shards};
use crate::node::{Node, Now, Output, Step, Turn};
use crate::store::rows;
use crate::store::storage::{Batch, Overlay, StorageError};
use crate::types::Refusal;
use alloc::vec::Vec;

/// Maximum number of requests whose receipts one delta deletes.
const RECEIPTS_MAX: usize = 250;

/// The age of the keys that this node accepts, and the progress of the two rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyWindow {
    /// Age up to which keys are accepted, in milliseconds.
    window_ms: u64,
    floor: KeyFloor,
    /// The time of the last key that was applied, by its client's clock; 0 before the first one.
    taken_ms: u64,
    closed_by_all: KeyRound,
    settled_by_all: KeyRound,
    planted: Planted,
}

/// The time up to which all nodes have done a step, and this node has all that they had then.
#[derive(Clone, Copy, Debug, Default)]
struct KeyRound {
    done_ms: u64,
    /// A later time that all nodes have reported, and when this node knew it.
    next: Option<(u64, Now)>,
}

impl KeyRound {
    /// Takes note of the time that all nodes have reported. `covered_ms` is the monotonic time up
    /// to which this node has everything that the other nodes had acknowledged.
    fn advance(&mut self, now: Now, reported_ms: u64, covered_ms: u64) {
        if let Some((next_ms, known)) = self.next {
            if covered_ms >= known.mono_ms && reported_ms >= next_ms {
                assert!(next_ms > self.done_ms, "a round goes back to {next_ms}");
                self.done_ms = next_ms;
            } else if reported_ms >= next_ms {
                return;
            }
        }
        self.next = (reported_ms > self.done_ms).then_some((reported_ms, now));
    }
}

impl KeyWindow {
    pub(crate) fn new(window_ms: u64, floor_ms: u64, planted: Planted) -> KeyWindow {
        KeyWindow {
            window_ms,
            floor: KeyFloor::new(floor_ms),
            taken_ms: 0,
            closed_by_all: KeyRound::default(),
            settled_by_all: KeyRound::default(),
            planted,
        }
    }

    /// Refuses a key that is too old, or that was made in the future.
    pub(crate) fn check(&self, time: ClusterTime, key: IdempotencyKey) -> Result<(), Refusal> {
        if key.time_ms > self.latest_ms(time) {
            return Err(Refusal::KeyAhead);
        }
        let floor_ms = self.floor.ms().max(time.0.saturating_sub(self.window_ms));
        if key.time_ms > floor_ms { Ok(()) } else { Err(Refusal::KeyExpired) }
    }

    /// Takes note that a client's key was accepted.
    pub(crate) fn take_key(&mut self, key: IdempotencyKey) {
        self.taken_ms = key.time_ms;
    }

    /// Returns the time of the latest key that this node accepts, in milliseconds since 1970.
    pub(crate) fn latest_ms(&self, time: ClusterTime) -> u64 {
        time.0 + self.window_ms / 24
    }

    /// Returns what this node says about the age of keys.
    pub(crate) fn times(&self, shards: &Shards) -> KeyTimes {
        let is_sound = |state: &Shard| {
            !state.replica.is_out_of_service() && !state.replica.is_frozen() && !state.has_retained
        };
        if !shards.values().all(is_sound) {
            return KeyTimes::default();
        }
        // An hour later, no delta of a lost disk is under way any more.
        let closed_ms = self.floor.ms().saturating_sub(self.window_ms / 24);
        KeyTimes { closed_ms, settled_ms: self.closed_by_all.done_ms }
    }

    /// Takes what a peer says about the age of keys. A node that has lost its disk learns which
    /// keys it had closed.
    pub(crate) fn hear(&mut self, now: Now, time: ClusterTime, times: KeyTimes, batch: &mut Batch) {
        self.floor.hear(now.mono_ms, time, times.settled_ms, batch);
    }

    /// Lowers a floor that lies in the future.
    pub(crate) fn correct(&mut self, now: Now, agreed: ClusterTime, turn: &mut Turn) {
        if self.planted.has(Bug::FloorNeverFalls) {
            return;
        }
        if let Some(ahead_ms) = self.floor.correct(now.mono_ms, agreed, &mut turn.batch) {
            // The rounds have counted keys as closed that are accepted again.
            (self.closed_by_all, self.settled_by_all) = Default::default();
            turn.outputs.push(Output::KeyFloorLowered { ahead_ms });
        }
    }

    /// Closes the keys that are older than the window, as far as the clocks prove that.
    fn close(&mut self, now: Now, clock: &ClusterClock, batch: &mut Batch) {
        let Some(time) = clock.agreed_time(now) else { return };
        let mut floor_ms = time.0.saturating_sub(self.window_ms);
        if clock.confirmed_time(now).is_none() && !self.planted.has(Bug::FloorByOneClock) {
            floor_ms = floor_ms.min(match self.floor.ms() {
                // A client's clock vouches for the first floor of a single node.
                0 => self.taken_ms.saturating_sub(self.window_ms),
                _ => self.floor.reachable_ms(now.mono_ms),
            });
        }
        if floor_ms >= self.floor.ms() + self.window_ms / 1_000 {
            self.floor.raise(now.mono_ms, floor_ms, batch);
        }
    }

    /// Advances both rounds. Returns the time that all nodes have settled, if it is a new one.
    fn advance(&mut self, now: Now, times: KeyTimes, covered_ms: u64) -> Option<u64> {
        let before_ms = self.settled_by_all.done_ms;
        self.closed_by_all.advance(now, times.closed_ms, covered_ms);
        self.settled_by_all.advance(now, times.settled_ms, covered_ms);
        Some(self.settled_by_all.done_ms).filter(|settled_ms| *settled_ms != before_ms)
    }
}

/// Returns the lowest times that the nodes report, and the monotonic time up to which this node has
/// everything that the others had acknowledged. `None` until all have reported.
fn times_of_all(now: Now, own: KeyTimes, polls: &Polls, membership: &Membership) -> Option<(KeyTimes, u64)> {
    membership.members()?;
    let mut times = own;
    for peer in membership.data_nodes() {
        let reported = polls.peers.get(&peer)?.key_times;
        times.closed_ms = times.closed_ms.min(reported.closed_ms);
        times.settled_ms = times.settled_ms.min(reported.settled_ms);
    }
    let staleness_ms = polls.freshness(membership).staleness_of_all_ms(now.mono_ms)?;
    Some((times, now.mono_ms.saturating_sub(staleness_ms)))
}

impl Node {
    /// Closes old keys, advances the rounds, and begins to delete receipts if it is this node's
    /// turn.
    pub(crate) fn forget_due(&mut self, now: Now) {
        self.key_window.close(now, &self.cluster_clock, &mut self.turn.batch);
        let own = self.key_window.times(&self.shards);
        let Some((times, covered_ms)) = times_of_all(now, own, &self.polls, &self.membership) else { return };
        let Some(settled_ms) = self.key_window.advance(now, times, covered_ms) else { return };
        // Floors in the future can be settled too. They fall again, and then the keys of the last
        // day need their receipts. A single clock must run for an hour before it names that day.
        let is_proven = !self.cluster_clock.is_unproven(now, self.key_window.window_ms / 24);
        let Some(time) = self.agreed_time(now).filter(|_| is_proven) else { return };
        let settled_ms = settled_ms.min(time.0.saturating_sub(self.key_window.window_ms));
        for shard in self.shards.ids() {
            if self.holds(shard) && self.membership.holders_before(shard) == 0 {
                self.shards[shard].forgets_to = Some(settled_ms);
                self.update_jobs(shard);
            }
        }
    }

    /// Deletes the receipts of old requests, or a part of them.
    pub(crate) fn forget_receipts(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let Some(time_ms) = self.shards[shard].forgets_to.take() else { return Ok(()) };
        let replica = &self.shards[shard].replica;
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let last = IdempotencyKey { time_ms, name: u64::MAX };
        let keys = rows::first_receipts(&rows, shard, last, RECEIPTS_MAX)?;
        let Some(last) = keys.last().filter(|_| replica.has_room_for(replica.author())) else {
            return Ok(());
        };
        let delta = Delta {
            receipts: Some(ReceiptChange::Forget(*last)),
            ..Delta::new(
                replica.next_dot(),
                replica.vector().without(replica.author()),
                self.clock.stamp(self.cluster_clock.wall_ms(step.now)),
                Vec::new(),
            )
        };
        self.apply(step, &delta, shard)?;
        self.fresh.push(shard, delta);
        self.shards[shard].forgets_to = (keys.len() == RECEIPTS_MAX).then_some(time_ms);
        Ok(())
    }
}

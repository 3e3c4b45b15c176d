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

use super::{Node, Now, Step};
use crate::delta::Delta;
use crate::id::ShardId;
use crate::idempotency::{IdempotencyKey, KeyTimes, ReceiptChange};
use crate::rows;
use crate::storage::{Overlay, StorageError};
use crate::types::Refusal;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Maximum number of requests whose receipts one delta deletes.
const RECEIPTS_MAX: usize = 250;

/// The age of the keys that this node accepts, and the progress of the two rounds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyWindow {
    /// Keys up to this time are refused, in milliseconds since 1970. It is on disk, and only grows.
    floor_ms: u64,
    closed_by_all: KeyRound,
    settled_by_all: KeyRound,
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
                self.done_ms = next_ms;
            } else if reported_ms >= next_ms {
                return;
            }
        }
        self.next = (reported_ms > self.done_ms).then_some((reported_ms, now));
    }
}

impl KeyWindow {
    pub(super) fn new(floor_ms: u64) -> KeyWindow {
        KeyWindow { floor_ms, ..KeyWindow::default() }
    }
}

impl Node {
    /// Refuses a key that is too old, or that was made in the future.
    pub(super) fn check_key(&self, now: Now, key: IdempotencyKey) -> Result<(), Refusal> {
        let window_ms = self.config.key_window_ms;
        let time_ms = self.cluster_time(now).0;
        if key.time_ms > self.latest_key_ms(now) {
            return Err(Refusal::KeyAhead);
        }
        let floor_ms = self.key_window.floor_ms.max(time_ms.saturating_sub(window_ms));
        if key.time_ms > floor_ms { Ok(()) } else { Err(Refusal::KeyExpired) }
    }

    /// Returns the time of the latest key that this node accepts, in milliseconds since 1970.
    pub(super) fn latest_key_ms(&self, now: Now) -> u64 {
        self.cluster_time(now).0 + self.config.key_window_ms / 24
    }

    /// Returns what this node says about the age of keys.
    pub(super) fn key_times(&self) -> KeyTimes {
        let is_sound = |shard: ShardId| {
            let state = &self.shards[shard];
            !state.replica.is_out_of_service() && !state.replica.is_frozen() && !state.has_retained
        };
        if !self.config.shards.shards().all(is_sound) {
            return KeyTimes::default();
        }
        let KeyWindow { floor_ms, closed_by_all, .. } = self.key_window;
        // An hour later, no delta of a lost disk is under way any more.
        let closed_ms = floor_ms.saturating_sub(self.config.key_window_ms / 24);
        KeyTimes { closed_ms, settled_ms: closed_by_all.done_ms }
    }

    /// Takes what a peer says about the age of keys. A node that has lost its disk learns which
    /// keys it had closed.
    pub(super) fn hear_key_times(&mut self, times: KeyTimes) {
        self.raise_floor(times.settled_ms);
    }

    fn raise_floor(&mut self, floor_ms: u64) {
        if floor_ms > self.key_window.floor_ms {
            self.key_window.floor_ms = floor_ms;
            rows::put_floor(&mut self.turn.batch, floor_ms);
            self.turn.batch.keep();
        }
    }

    /// Closes old keys, advances the rounds, and begins to delete receipts if it is this node's
    /// turn.
    pub(super) fn forget_due(&mut self, now: Now) {
        let window_ms = self.config.key_window_ms;
        let floor_ms = self.agreed_time(now).map_or(0, |time| time.0.saturating_sub(window_ms));
        if floor_ms >= self.key_window.floor_ms + window_ms / 1_000 {
            self.raise_floor(floor_ms);
        }
        let Some((times, covered_ms)) = self.times_of_all(now) else { return };
        let KeyWindow { closed_by_all, settled_by_all, .. } = &mut self.key_window;
        let settled_before_ms = settled_by_all.done_ms;
        closed_by_all.advance(now, times.closed_ms, covered_ms);
        settled_by_all.advance(now, times.settled_ms, covered_ms);
        let settled_ms = settled_by_all.done_ms;
        if settled_ms == settled_before_ms {
            return;
        }
        for shard in self.config.shards.shards() {
            if self.holds(shard) && self.membership.holders_before(shard) == 0 {
                self.shards[shard].forgets_to = Some(settled_ms);
                self.update_jobs(shard);
            }
        }
    }

    /// Returns the lowest times that the nodes report, and the monotonic time up to which this node
    /// has everything that the others had acknowledged. `None` until all have reported.
    fn times_of_all(&self, now: Now) -> Option<(KeyTimes, u64)> {
        let mut times = self.key_times();
        let freshness = self.freshness();
        for peer in freshness.peers.keys() {
            let reported = self.polls.peers.get(peer)?.key_times;
            times.closed_ms = times.closed_ms.min(reported.closed_ms);
            times.settled_ms = times.settled_ms.min(reported.settled_ms);
        }
        self.membership.members()?;
        Some((times, now.mono_ms.saturating_sub(freshness.staleness_of_all_ms(now.mono_ms)?)))
    }

    /// Deletes the receipts of old requests, or a part of them.
    pub(super) fn forget_receipts(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let Some(time_ms) = self.shards[shard].forgets_to.take() else { return Ok(()) };
        let replica = &self.shards[shard].replica;
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let last = IdempotencyKey { time_ms, name: u64::MAX };
        let keys = rows::first_receipts(&rows, shard, last, RECEIPTS_MAX)?;
        let Some(last) = keys.last().filter(|_| replica.has_room_for(replica.author())) else {
            return Ok(());
        };
        let delta = Delta {
            dot: replica.next_dot(),
            deps: replica.vector().without(replica.author()),
            hlc: self.clock.stamp(step.now.wall_ms),
            receipts: Some(ReceiptChange::Forget(*last)),
            changes: Vec::new(),
        };
        self.apply(step, &delta, shard)?;
        self.fresh.entry(shard).or_default().push(Arc::new(delta));
        self.shards[shard].forgets_to = Some(time_ms).filter(|_| keys.len() == RECEIPTS_MAX);
        Ok(())
    }
}

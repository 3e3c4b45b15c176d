//! The deltas behind the answers to writes with an `Idempotency-Key`.
//!
//! Such a write may be missing at the end only if each delta that an answer rested on was destroyed
//! with the last disk that had it.

use super::Simulation;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::node::{Input, Operation, Request};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Receipts {
    /// The deltas that the attempts of each write have made.
    made: BTreeMap<IdempotencyKey, Vec<(ShardId, Dot)>>,
    /// Those of them that were durable at a node when it answered.
    answered: BTreeMap<IdempotencyKey, BTreeSet<(ShardId, Dot)>>,
    /// The acknowledged deltas that no disk has any more.
    pub(super) destroyed: BTreeSet<(ShardId, Dot)>,
}

/// Returns the `Idempotency-Key` of a write.
pub(super) fn key_of(input: &Input) -> Option<IdempotencyKey> {
    let Input::Request { request: Request { operation: Operation::Write(write), .. }, .. } = input else {
        return None;
    };
    write.keyed.map(|keyed| keyed.key)
}

impl Receipts {
    /// Records the delta of an attempt.
    pub(super) fn record(&mut self, key: IdempotencyKey, shard: ShardId, dot: Dot) {
        self.made.entry(key).or_default().push((shard, dot));
    }

    /// True if an answered write was lost with a disk.
    pub(super) fn is_destroyed(&self, key: IdempotencyKey) -> bool {
        self.answered.get(&key).is_some_and(|answered| answered.is_subset(&self.destroyed))
    }
}

impl Simulation {
    /// Records that a node has answered a write with success.
    pub(super) fn acknowledge_keyed(&mut self, at: usize, key: IdempotencyKey) {
        for &(shard, dot) in self.receipts.made.get(&key).into_iter().flatten() {
            if dot.seq <= self.machines[at].durable[shard].at(dot.origin) {
                self.receipts.answered.entry(key).or_default().insert((shard, dot));
                self.writes_by_delta.entry((shard, dot.origin)).or_default().entry(dot.seq).or_default();
            }
        }
    }
}

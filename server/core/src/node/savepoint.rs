//! The state to which a node returns if several deltas are undone.

use super::Node;
use super::shard::Shards;
use crate::base::hlc::Clock;
use crate::base::id::ShardId;
use smallvec::SmallVec;

/// The state of the node before some writes. The batch and the written replicas have savepoints of
/// their own.
#[derive(Clone, Debug)]
pub(crate) struct BeforeWrites {
    clock: Clock,
    origins: usize,
    applied: u64,
    /// Number of fresh deltas.
    fresh: usize,
    /// Number of news of keys.
    news: usize,
    /// The written shards, ascending.
    shards: SmallVec<ShardId, 8>,
}

impl BeforeWrites {
    pub(crate) fn new(node: &mut Node) -> BeforeWrites {
        node.turn.batch.set_savepoint();
        let (origins, fresh, news) = (node.origins.len(), node.fresh.count(), node.news.len());
        BeforeWrites {
            clock: node.clock,
            origins,
            applied: node.applied,
            fresh,
            news,
            shards: SmallVec::new(),
        }
    }

    /// Returns the number of fresh deltas before the writes.
    pub(crate) fn fresh(&self) -> usize {
        self.fresh
    }

    /// Sets the savepoint that a write to a shard needs.
    pub(crate) fn save(&mut self, shards: &mut Shards, shard: ShardId) {
        if let Err(at) = self.shards.binary_search(&shard) {
            shards[shard].replica.set_savepoint();
            self.shards.insert(at, shard);
        }
    }

    /// Keeps or undoes the writes.
    pub(crate) fn end(self, node: &mut Node, keeps: bool) {
        node.turn.batch.end_savepoint(keeps);
        self.shards.iter().for_each(|shard| node.shards[*shard].replica.end_savepoint(keeps));
        if !keeps {
            (node.clock, node.applied) = (self.clock, self.applied);
            node.origins.truncate(self.origins);
            node.fresh.truncate(self.fresh);
            node.news.truncate(self.news);
            self.shards.into_iter().for_each(|shard| node.update_jobs(shard));
        }
    }
}

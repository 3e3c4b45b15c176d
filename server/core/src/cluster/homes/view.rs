//! The homes as one node sees them.

use super::fitness::ReachedNode;
use crate::base::id::{NodeId, ShardId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The nodes that can run jobs, each list with the home first.
#[derive(Clone, Debug, Default)]
pub struct HomeView {
    /// The nodes for whole jobs.
    pub whole: Vec<ReachedNode>,
    /// The nodes for each shard; empty until the shards are placed.
    pub shards: Vec<Vec<ReachedNode>>,
}

impl HomeView {
    /// True if jobs must be divided among the homes of the shards.
    pub fn is_divided(&self) -> bool {
        self.whole.is_empty() && !self.shards.is_empty()
    }

    /// True if every job has a home.
    pub fn is_complete(&self) -> bool {
        !self.whole.is_empty() || self.is_divided() && self.shards.iter().all(|nodes| !nodes.is_empty())
    }

    /// Returns the nodes for a shard, or for whole jobs.
    pub fn of(&self, shard: Option<ShardId>) -> &[ReachedNode] {
        shard.and_then(|shard| self.shards.get(usize::from(shard.0))).unwrap_or(&self.whole)
    }

    /// Returns the homes of the jobs of this node's clients.
    pub fn homes(&self) -> BTreeSet<NodeId> {
        let lists = if self.is_divided() { &self.shards[..] } else { core::slice::from_ref(&self.whole) };
        lists.iter().filter_map(|nodes| Some(nodes.first()?.id)).collect()
    }

    /// True if a node is the home of some job.
    pub fn has_duty(&self, node: NodeId) -> bool {
        self.duties(node).next().is_some()
    }

    /// True if a node is the home of jobs that had another home in an earlier view.
    pub fn has_new_duty(&self, node: NodeId, earlier: &HomeView) -> bool {
        let is_new = |shard| earlier.of(shard).first().is_none_or(|home| home.id != node);
        self.duties(node).any(|shard| is_new(shard) || self.is_divided() != earlier.is_divided())
    }

    fn duties(&self, node: NodeId) -> impl Iterator<Item = Option<ShardId>> {
        let all = (0..).map(ShardId).take(self.shards.len()).map(Some).chain([None]);
        all.filter(move |shard| self.of(*shard).first().is_some_and(|home| home.id == node))
    }
}

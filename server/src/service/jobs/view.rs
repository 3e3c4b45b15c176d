//! The homes as this node sees them, for all threads.
//!
//! A job holds the view with which it began. So a view that nobody holds has no job left.

use super::popped::PoppedReplies;
use crate::peers::{Fitness, ReachedNode};
use arc_swap::ArcSwap;
use meridian_core::id::{NodeId, ShardId};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The present views.
#[derive(Default)]
pub(in crate::service) struct Homes {
    /// The view for sending jobs to their homes.
    pub(super) routes: ArcSwap<HomeView>,
    /// The view for running jobs at this node.
    pub(super) duties: ArcSwap<Duties>,
    /// True once this node has run a job.
    pub(super) has_served: AtomicBool,
    /// The last time at which the disk had room, in milliseconds.
    pub(super) had_room_ms: AtomicU64,
    /// The time until which writes wait for another home if the disk is full, in milliseconds; 0 if
    /// no node would take over.
    pub(super) holds_until_ms: AtomicU64,
    pub(super) popped: PoppedReplies,
}

/// The nodes that can run jobs, each list with the home first.
#[derive(Clone, Debug, Default)]
pub(super) struct HomeView {
    /// The nodes for whole jobs.
    pub(super) whole: Vec<ReachedNode>,
    /// The nodes for each shard; empty until the shards are placed.
    pub(super) shards: Vec<Vec<ReachedNode>>,
}

/// The terms on which this node runs jobs.
#[derive(Debug, Default)]
pub(super) struct Duties {
    pub(super) view: HomeView,
    pub(super) fitness: Fitness,
    /// True while this node takes over, and jobs must wait.
    pub(super) is_taking_over: bool,
}

impl HomeView {
    /// True if jobs must be divided among the homes of the shards.
    pub(super) fn is_divided(&self) -> bool {
        self.whole.is_empty() && !self.shards.is_empty()
    }

    /// True if every job has a home.
    pub(super) fn is_complete(&self) -> bool {
        !self.whole.is_empty() || self.is_divided() && self.shards.iter().all(|nodes| !nodes.is_empty())
    }

    /// Returns the nodes for a shard, or for whole jobs.
    pub(super) fn of(&self, shard: Option<ShardId>) -> &[ReachedNode] {
        shard.and_then(|shard| self.shards.get(usize::from(shard.0))).unwrap_or(&self.whole)
    }

    /// Returns the homes of the jobs of this node's clients.
    pub(super) fn homes(&self) -> BTreeSet<NodeId> {
        let lists = if self.is_divided() { &self.shards[..] } else { std::slice::from_ref(&self.whole) };
        lists.iter().filter_map(|nodes| Some(nodes.first()?.id)).collect()
    }

    /// True if a node is the home of some job.
    pub(super) fn has_duty(&self, node: NodeId) -> bool {
        self.duties(node).next().is_some()
    }

    /// True if a node is the home of jobs that had another home in an earlier view.
    pub(super) fn has_new_duty(&self, node: NodeId, earlier: &HomeView) -> bool {
        let is_new = |shard| earlier.of(shard).first().is_none_or(|home| home.id != node);
        self.duties(node).any(|shard| is_new(shard) || self.is_divided() != earlier.is_divided())
    }

    fn duties(&self, node: NodeId) -> impl Iterator<Item = Option<ShardId>> {
        let all = (0..).map(ShardId).take(self.shards.len()).map(Some).chain([None]);
        all.filter(move |shard| self.of(*shard).first().is_some_and(|home| home.id == node))
    }
}

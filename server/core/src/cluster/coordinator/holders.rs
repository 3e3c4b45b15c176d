//! The holders of shards, as the map lists them. `placement` chooses them.

use super::member::MEMBERS_MAX;
use crate::base::id::{NodeId, ShardId};
use crate::base::placement_name::PlacementName;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

/// The copies that an operator wants of each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// The number of copies.
    pub count: u8,
    /// The number of copies in each region; empty if they may lie anywhere.
    pub regions: BTreeMap<String, u8>,
    /// The weights of nodes: one with 2 holds twice as much as others, and one with 0 nothing.
    /// Nodes that are not listed have 1.
    pub weights: BTreeMap<NodeId, u8>,
}

/// The holders of the ordinary shards, or of those of a named placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The copies that an operator wants.
    pub copies: Copies,
    /// The copies that were wanted before the shards began to move last. They are wanted again if
    /// the move is cancelled.
    pub earlier: Copies,
    /// The holders of each shard except the system shard, which every member holds.
    pub shards: Vec<Holders>,
}

/// The placements that buckets can name.
pub type NamedPlacements = BTreeMap<PlacementName, Placement>;

/// Maximum number of placements. A further one is 409 `members_conflict`: delete an empty one.
pub const PLACEMENTS_MAX: usize = 16;

/// Returns the holders of a shard; `None` if every data node holds it. Nobody holds the shards of
/// an unknown placement.
pub(crate) fn holders_of<'a>(
    ordinary: Option<&'a Placement>,
    named: &'a NamedPlacements,
    shard: ShardId,
) -> Option<&'a Holders> {
    static NOBODY: Holders = Holders { nodes: BTreeSet::new(), half: 0, since: 0, next: None };
    match shard.placement() {
        None => ordinary?.shards.get(shard.offset()),
        Some(name) => Some(named.get(&name).map_or(&NOBODY, |placement| &placement.shards[shard.offset()])),
    }
}

/// The nodes that hold a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// The nodes that answer requests for the shard.
    pub nodes: BTreeSet<NodeId>,
    /// Number of holders whose data a copy must include before levels count it: half of the nodes,
    /// rounded up. A removal leaves it as it is, because the removed node may have had newer
    /// writes.
    pub half: u8,
    /// The epoch since which levels count the present sets.
    pub since: u64,
    /// The next holders, while the shard moves.
    pub next: Option<NextHolders>,
}

/// The nodes that are going to hold a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextHolders {
    /// The nodes.
    pub nodes: BTreeSet<NodeId>,
    /// Those that have said that they have the whole shard, since the shard began to move or the
    /// next holders began to vote.
    pub filled: BTreeSet<NodeId>,
    /// True if levels need their part of the next holders too.
    pub votes: bool,
}

impl Copies {
    /// Wants copies anywhere, on nodes with equal weights.
    pub fn anywhere(count: u8) -> Copies {
        Copies { count, ..Copies::default() }
    }

    /// True if the number of copies is possible.
    pub(super) fn is_valid(&self) -> bool {
        let in_regions: usize = self.regions.values().map(|count| usize::from(*count)).sum();
        let is_sum = self.regions.is_empty() || in_regions == usize::from(self.count);
        (1..=MEMBERS_MAX).contains(&usize::from(self.count)) && is_sum
    }

    /// True if each copy has a region, as those of a named placement must.
    pub(super) fn is_regional(&self) -> bool {
        self.is_valid() && !self.regions.is_empty() && self.regions.values().all(|count| *count > 0)
    }

    pub(super) fn weight(&self, node: NodeId) -> u64 {
        self.weights.get(&node).copied().unwrap_or(1).into()
    }
}

impl Placement {
    /// True if a node gets the changes of some shard.
    pub fn contains(&self, node: NodeId) -> bool {
        self.shards.iter().any(|holders| holders.contains(node))
    }

    /// Returns the holders of the shards that have fewer copies than an operator wants. A copy that
    /// is still being made does not count.
    pub fn short_shards(&self) -> impl Iterator<Item = &Holders> {
        self.shards.iter().filter(|holders| holders.nodes.len() < usize::from(self.copies.count))
    }

    /// Returns the number of shards that are moving.
    pub fn moving(&self) -> usize {
        self.shards.iter().filter(|holders| holders.next.is_some()).count()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.moving() > 0
    }
}

impl Holders {
    pub(super) fn new(nodes: BTreeSet<NodeId>, since: u64) -> Holders {
        Holders { half: nodes.len().div_ceil(2) as u8, nodes, since, next: None }
    }

    /// True if the node gets the changes of the shard.
    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains(&node) || self.next.as_ref().is_some_and(|next| next.nodes.contains(&node))
    }

    /// Returns all nodes that get the changes of the shard.
    pub fn all(&self) -> BTreeSet<NodeId> {
        let next = self.next.iter().flat_map(|next| &next.nodes);
        self.nodes.iter().chain(next).copied().collect()
    }

    /// Returns the sets of nodes of which a level needs its part.
    pub fn electorates(&self) -> impl Iterator<Item = &BTreeSet<NodeId>> {
        let next = self.next.iter().filter(|next| next.votes).map(|next| &next.nodes);
        core::iter::once(&self.nodes).chain(next)
    }

    /// Begins to move the shard, or stops that if the nodes hold it already.
    pub(super) fn move_to(&mut self, nodes: BTreeSet<NodeId>, epoch: u64) {
        let voted = self.next.as_ref().is_some_and(|next| next.votes);
        if self.next.as_ref().map_or(&self.nodes, |next| &next.nodes) == &nodes {
            return;
        }
        // Nodes that hold the shard already can vote at once.
        let votes = nodes.is_subset(&self.nodes);
        self.next = (nodes != self.nodes).then(|| NextHolders { nodes, filled: BTreeSet::new(), votes });
        if votes || voted {
            self.since = epoch;
        }
    }

    /// Takes note that a node has the whole shard. Returns true if that changes something.
    pub(super) fn fill(&mut self, node: NodeId, at_epoch: u64, epoch: u64) -> bool {
        let Some(next) = self.next.as_mut().filter(|next| next.nodes.contains(&node)) else { return false };
        if at_epoch < self.since || !next.filled.insert(node) {
            return false;
        }
        if next.filled == next.nodes {
            if next.votes {
                *self = Holders::new(core::mem::take(&mut next.nodes), epoch);
            } else {
                next.votes = true;
                next.filled.clear();
                self.since = epoch;
            }
        }
        true
    }

    /// Removes a node that is no member any more. Returns false if nobody holds the shard then.
    pub(super) fn remove(&mut self, node: NodeId, epoch: u64) -> bool {
        if self.nodes.remove(&node) {
            self.since = epoch;
        }
        if let Some(next) = &mut self.next {
            next.nodes.remove(&node);
            // Otherwise the last one to say that it is filled may be gone.
            next.filled.clear();
        }
        !self.nodes.is_empty()
    }
}

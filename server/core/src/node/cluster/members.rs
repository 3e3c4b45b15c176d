//! The members of the cluster, and the shards that each one holds.
//!
//! The map of the coordinator names them, or the shell if the node has no coordinator.

use crate::base::id::{NodeId, ShardId};
use crate::base::shard_table::ShardRanges;
use crate::cluster::coordinator::{ClusterMap, Holders, NamedPlacements, Placement, QueueRules, holders_of};
use crate::node::{Node, Role};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// The members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// This node.
    pub own: NodeId,
    /// The other members.
    pub others: BTreeMap<NodeId, Role>,
    /// The regions of the members, this node included.
    pub regions: BTreeMap<NodeId, String>,
    /// The epoch since which the same data nodes are members.
    pub since: u64,
    /// The holders of the ordinary shards; `None` if every data node holds all of them.
    pub placement: Option<Placement>,
    /// The placements that buckets can name.
    pub placements: NamedPlacements,
    /// The region and the majority of the queue databases.
    pub queues: QueueRules,
}

impl Members {
    /// Returns members that all hold every shard.
    pub fn everywhere(own: NodeId, others: impl IntoIterator<Item = NodeId>) -> Members {
        let others = others.into_iter().map(|node| (node, Role::Data)).collect();
        Members { own, others, ..Members::default() }
    }

    /// Returns the members that a map names, for a node that runs in `region`.
    pub(crate) fn of(map: &ClusterMap, own: NodeId, region: &str) -> Members {
        // The node is no holder of what the map has given it in another region.
        let mut placements = map.placements.clone();
        placements.retain(|_, placement| map.is_in_region(own, region) || !placement.contains(own));
        let others = map.members.iter().filter(|(node, _)| **node != own);
        Members {
            own,
            others: others.map(|(node, member)| (*node, member.role)).collect(),
            regions: map.members.iter().map(|(node, member)| (*node, member.site.region.clone())).collect(),
            since: map.members_since,
            placement: map.placement.clone(),
            placements,
            queues: map.queues.clone(),
        }
    }

    /// Returns the holders of a shard; `None` if every data node holds it.
    pub(crate) fn holders(&self, shard: ShardId) -> Option<&Holders> {
        holders_of(self.placement.as_ref(), &self.placements, shard)
    }

    /// True if a member lies in a region.
    pub(crate) fn is_in_region(&self, node: NodeId, region: &str) -> bool {
        self.regions.get(&node).is_some_and(|name| name == region)
    }

    /// True if the coordinator waits until this node has a shard completely.
    pub(crate) fn awaits(&self, shard: ShardId) -> bool {
        let holders = self.holders(shard);
        let next = holders.and_then(|holders| holders.next.as_ref());
        next.is_some_and(|next| next.nodes.contains(&self.own) && !next.filled.contains(&self.own))
    }

    /// True if a shard moves to this node, which does not answer requests for it yet.
    pub(crate) fn moves_here(&self, shard: ShardId) -> bool {
        let holders = self.holders(shard);
        self.awaits(shard) && holders.is_some_and(|holders| !holders.nodes.contains(&self.own))
    }
}

impl Node {
    /// Returns the shards of which this node has a replica, which may be empty.
    pub fn ranges(&self) -> &ShardRanges {
        self.shards.ranges()
    }

    /// True if this node holds a copy of a shard, or is going to.
    pub fn holds(&self, shard: ShardId) -> bool {
        self.membership.holds(shard)
    }

    /// True if this node answers requests for a shard. It does so for a moment after its copy was
    /// moved to other nodes, for requests that are under way. A new copy answers none before it has
    /// everything.
    pub fn serves(&self, shard: ShardId) -> bool {
        self.shards
            .get(shard)
            .is_some_and(|state| self.membership.serves(shard, state.moved_ms, self.stepped_ms))
    }

    /// Returns the other members that hold a shard; `None` until the members are known.
    pub fn holders(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        self.membership.holders(shard)
    }
}

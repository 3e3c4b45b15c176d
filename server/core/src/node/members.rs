//! The members of the cluster, and the shards that each one holds.
//!
//! The map of the coordinator names them, or the shell if the node has no coordinator.

use super::{Node, Role};
use crate::coordinator::{ClusterMap, Holders, Placement};
use crate::id::{NodeId, ShardId};
use alloc::collections::{BTreeMap, BTreeSet};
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
    /// The holders of the shards; `None` if every data node holds every shard.
    pub placement: Option<Placement>,
}

impl Members {
    /// Returns members that all hold every shard.
    pub fn everywhere(own: NodeId, others: impl IntoIterator<Item = NodeId>) -> Members {
        let others = others.into_iter().map(|node| (node, Role::Data)).collect();
        Members { own, others, ..Members::default() }
    }

    /// Returns the members that a map names.
    pub(super) fn of(map: &ClusterMap, own: NodeId) -> Members {
        let others = map.members.iter().filter(|(node, _)| **node != own);
        Members {
            own,
            others: others.map(|(node, member)| (*node, member.role)).collect(),
            regions: map.members.iter().map(|(node, member)| (*node, member.site.region.clone())).collect(),
            since: map.members_since,
            placement: map.placement.clone(),
        }
    }

    /// True if the coordinator waits until this node has a shard completely.
    pub(super) fn awaits(&self, shard: ShardId) -> bool {
        let holders = self.placement.as_ref().and_then(|placement| placement.holders(shard));
        let next = holders.and_then(|holders| holders.next.as_ref());
        next.is_some_and(|next| next.nodes.contains(&self.own) && !next.filled.contains(&self.own))
    }

    /// True if a shard moves to this node, which does not answer requests for it yet.
    pub(super) fn moves_here(&self, shard: ShardId) -> bool {
        let holders = self.placement.as_ref().and_then(|placement| placement.holders(shard));
        self.awaits(shard) && holders.is_some_and(|holders| !holders.nodes.contains(&self.own))
    }
}

impl Node {
    /// Returns the holders of a shard, and this node; `None` until an operator has placed the
    /// shards.
    pub(super) fn placed(&self, shard: ShardId) -> Option<(&Holders, NodeId)> {
        let members = self.members.as_ref()?;
        Some((members.placement.as_ref()?.holders(shard)?, members.own))
    }

    /// True if this node holds a copy of a shard, or is going to.
    pub fn holds(&self, shard: ShardId) -> bool {
        match self.placed(shard) {
            Some((holders, own)) => holders.contains(own),
            None => self.config.role.holds(shard, self.config.shards),
        }
    }

    /// True if this node answers requests for a shard. It does so for a moment after its copy was
    /// moved to other nodes, for requests that are under way. A new copy answers none before it has
    /// everything.
    pub fn serves(&self, shard: ShardId) -> bool {
        match self.placed(shard) {
            Some((holders, own)) => {
                let moved_ms = self.shards[shard].moved_ms.filter(|_| !holders.contains(own));
                let until_ms = moved_ms.map(|moved_ms| moved_ms + self.config.under_way_ms);
                let is_under_way = until_ms.is_some_and(|until_ms| self.stepped_ms < until_ms);
                holders.nodes.contains(&own) && !self.is_new_copy(shard) || is_under_way
            }
            None => self.holds(shard) && !self.is_new_copy(shard),
        }
    }

    /// True if this node has something of a shard, whether it still holds it or not.
    pub(super) fn has_copy(&self, shard: ShardId) -> bool {
        let Some(state) = self.shards.get(shard) else { return false };
        let is_used = state.replica.is_out_of_service() || !state.replica.vector().is_empty();
        !state.replica.is_leaving() && (is_used || self.holds(shard))
    }

    /// Returns the other members that hold a shard; `None` until the members are known.
    pub fn holders(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let members = self.members.as_ref()?;
        let holds = |node: &NodeId| self.peer_holds(*node, shard);
        Some(members.others.keys().copied().filter(holds).collect())
    }

    /// Returns the connected peers that hold a shard. A removed node is none of them: it gets
    /// nothing, and the members pull from it what only it had.
    pub(super) fn connected_holders(&self, shard: ShardId) -> Vec<NodeId> {
        let holds = |peer: &NodeId| !self.is_removed(*peer) && self.peer_holds(*peer, shard);
        self.pulls.peers().filter(holds).collect()
    }

    /// True if a peer holds a shard. A peer that is no member yet counts as a data node, until
    /// shards are placed.
    pub(super) fn peer_holds(&self, peer: NodeId, shard: ShardId) -> bool {
        match self.placed(shard) {
            Some((holders, _)) => holders.contains(peer),
            None => self.role_of(peer).holds(shard, self.config.shards),
        }
    }

    /// Returns the role of a peer. One that is no member yet counts as a data node.
    pub(super) fn role_of(&self, peer: NodeId) -> Role {
        let role = self.members.as_ref().and_then(|members| members.others.get(&peer));
        role.copied().unwrap_or_default()
    }

    /// Returns the region of a member, if this node is a member in another one.
    pub(super) fn other_region(&self, peer: NodeId) -> Option<&str> {
        let Members { own, regions, .. } = self.members.as_ref()?;
        let (ours, theirs) = (regions.get(own)?, regions.get(&peer)?);
        (ours != theirs).then_some(theirs)
    }

    /// True if a node and this one are members in the same region.
    pub(super) fn is_in_own_region(&self, peer: NodeId) -> bool {
        let Some(Members { own, regions, .. }) = &self.members else { return false };
        regions.get(own).is_some_and(|ours| regions.get(&peer) == Some(ours))
    }

    /// The value of [`Members::awaits`].
    pub(super) fn is_awaited(&self, shard: ShardId) -> bool {
        self.members.as_ref().is_some_and(|members| members.awaits(shard))
    }

    /// The value of [`Members::moves_here`].
    pub(super) fn moves_here(&self, shard: ShardId) -> bool {
        self.members.as_ref().is_some_and(|members| members.moves_here(shard))
    }

    /// Returns the sets of nodes of which a level needs its part. There are two while a shard
    /// moves.
    pub(super) fn electorates(&self, shard: ShardId) -> Vec<BTreeSet<NodeId>> {
        if let Some((holders, _)) = self.placed(shard) {
            return holders.electorates().cloned().collect();
        }
        let own = self.members.as_ref().map(|members| members.own).unwrap_or_default();
        let own = Some(own).filter(|_| self.holds(shard) && self.is_member());
        [self.holders(shard).into_iter().flatten().chain(own).collect()].into()
    }

    /// Returns the epoch since which levels count the same holders of a shard.
    pub(super) fn holders_since(&self, shard: ShardId) -> u64 {
        let members = self.members.as_ref().map_or(0, |members| members.since);
        self.placed(shard).map_or(members, |(holders, _)| holders.since)
    }

    /// True if this node is one of the holders that levels count, except for those that a shard
    /// moves to.
    pub(super) fn is_voter_of(&self, shard: ShardId) -> bool {
        self.placed(shard).is_none_or(|(holders, own)| holders.nodes.contains(&own))
    }

    /// Returns the nodes that answer requests for a shard, and the number of their copies that a
    /// copy must include before levels count it.
    pub(super) fn voters_of(&self, shard: ShardId) -> (BTreeSet<NodeId>, usize) {
        if let Some((holders, _)) = self.placed(shard) {
            return (holders.nodes.clone(), usize::from(holders.half));
        }
        let voters = self.electorates(shard).swap_remove(0);
        let half = voters.len().div_ceil(2);
        (voters, half)
    }
}

//! The replicas that count for consistency levels.
//!
//! A majority of the holders that have a write, and a majority that is asked later, have one holder
//! in common. That is true only if no disk forgets what it has acknowledged, so a replica counts
//! only while it is *complete*:
//!
//! - A disk that was empty when its node joined, or is a copy, counts when it has everything that
//!   half of the holders had, or all other nodes if most disks were lost.
//! - When the holders change, each replica counts again when it has what half of them had, itself
//!   included.
//! - After a recovery with an old map, a new copy may be the only one that the map lists. It also
//!   counts when it has what all other nodes had.
//!
//! [`region`](crate::node::cluster::region) adds a rule for the level `region_quorum`.

use super::condition::Waited;
use super::level::Level;
use crate::base::id::{NodeId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::cluster::coordinator::Coordinator;
use crate::node::Node;
use crate::node::cluster::membership::Membership;
use crate::node::replication::polled_peer::PolledPeer;
use crate::node::replication::polls::Polls;
use crate::node::shard::Shards;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The facts that decide which replicas count: the holders, the own replicas, and the reports of
/// the peers.
#[derive(Clone, Copy)]
pub(crate) struct Completeness<'a> {
    pub(crate) membership: &'a Membership,
    pub(crate) shards: &'a Shards,
    pub(crate) polls: &'a Polls,
    pub(crate) planted: Planted,
}

impl Completeness<'_> {
    /// True if a replica counts for consistency levels.
    pub(crate) fn is_complete(&self, shard: ShardId) -> bool {
        if self.shards[shard].replica.is_out_of_service() || !self.membership.is_admitted() {
            return false;
        }
        if !self.membership.holds(shard) {
            return self.planted.has(Bug::FormerHolderConfirms);
        }
        let since = self.membership.holders_since(shard);
        let is_voter = self.membership.is_voter_of(shard) && !self.membership.is_new_copy(shard);
        let complete_at = self.membership.coordinator().map_or(since, Coordinator::complete_at);
        let has_bug = self.planted.has(Bug::EmptyReplicaCounts)
            || self.planted.has(Bug::FilledTooEarly) && self.membership.is_awaited(shard);
        if is_voter && complete_at >= since || has_bug {
            return true;
        }
        let (voters, half) = self.membership.voters_of(shard);
        let is_included = |peer: &PolledPeer| peer.is_covered(shard, self.shards[shard].learned_ms);
        let is_covered = |holder: &&NodeId| self.has_covered(**holder, shard);
        let holders = self.membership.holders(shard).unwrap_or_default();
        let covered: Vec<&NodeId> = holders.iter().filter(is_covered).collect();
        let is_intact = |holder: &&&NodeId| voters.contains(holder) && self.polls.peers[**holder].is_intact;
        let intact = covered.iter().filter(is_intact).count();
        // After a recovery with an old map, the other copies may be new too.
        let is_new_voter = self.membership.is_new_copy(shard) && self.membership.is_voter_of(shard);
        if !is_new_voter && intact + usize::from(is_voter && self.membership.is_intact()) >= half {
            return true;
        }
        // Only former holders may have the data. Any member may be one, and so may a removed node.
        let lacks = |node: NodeId| !self.polls.peers.get(&node).is_some_and(is_included);
        let mut others = self.membership.data_nodes();
        covered.len() == holders.len() && !others.any(lacks) && !self.membership.connected().any(lacks)
    }

    /// True if a replica is complete, and also has the writes of its region.
    pub(crate) fn is_complete_in_region(&self, shard: ShardId) -> bool {
        let planted = self.planted;
        let has_bug = planted.has(Bug::EmptyReplicaCounts) || planted.has(Bug::FilledTooEarly);
        self.is_complete(shard) && (self.has_writes_of_region(shard) || has_bug)
    }

    /// True if a replica has everything that a peer had when both knew the present holders.
    pub(crate) fn has_covered(&self, peer: NodeId, shard: ShardId) -> bool {
        // A disk that was filling may have got much more since the connection ended.
        if !self.polls.is_intact(peer) && !self.membership.is_connected(peer) {
            return false;
        }
        self.polls.peers.get(&peer).is_some_and(|peer| {
            peer.epoch >= self.membership.holders_since(shard)
                && peer.is_covered(shard, self.shards[shard].learned_ms)
        })
    }

    /// True if a present holder of a shard has its data, or an operator's consent to its loss.
    pub(crate) fn has_intact_holder(&self, shard: ShardId) -> bool {
        let is_own = self.membership.is_voter_of(shard) && self.membership.is_intact();
        is_own || self.membership.voters_of(shard).0.into_iter().any(|holder| self.polls.is_intact(holder))
    }

    /// True if these peers and this node are enough holders for a level.
    pub(crate) fn are_enough(&self, shard: ShardId, peers: &BTreeSet<NodeId>, level: Level) -> bool {
        let Waited { copies, wanted, .. } = self.count(shard, peers, true, level);
        copies >= wanted
    }

    /// Counts the holders that have agreed, this node included if `own_agrees`. While the shard
    /// moves, the part of the holders counts that lacks more.
    pub(crate) fn count(
        &self,
        shard: ShardId,
        agreed: &BTreeSet<NodeId>,
        own_agrees: bool,
        level: Level,
    ) -> Waited {
        let own = self.membership.members().map(|members| members.own).filter(|_| own_agrees);
        let count = |electorate: BTreeSet<NodeId>| {
            let copies =
                electorate.iter().filter(|node| agreed.contains(node) || own == Some(**node)).count();
            let has_bug = level == Level::RegionQuorum && self.planted.has(Bug::RegionMinority);
            let wanted = level.of(electorate.len()) - usize::from(has_bug && electorate.len() > 1);
            Waited { copies, wanted, is_lost: false }
        };
        let electorates = match level {
            Level::RegionQuorum => self.membership.electorates_in_region(shard),
            Level::Quorum | Level::All => self.membership.electorates(shard),
        };
        Waited::least(electorates.into_iter().map(count))
    }
}

impl Node {
    pub(crate) fn completeness(&self) -> Completeness<'_> {
        let Node { membership, shards, polls, config, .. } = self;
        Completeness { membership, shards, polls, planted: config.planted }
    }

    /// Writes down that all replicas are complete, as soon as they are. A bootstrap may still find
    /// that some are lost.
    pub(crate) fn become_complete(&mut self) {
        if self.readiness.is_in_bootstrap() {
            return;
        }
        let Some(complete_at) = self.membership.coordinator().map(Coordinator::complete_at) else { return };
        let votes = |shard: &ShardId| self.holds(*shard) && self.membership.is_voter_of(*shard);
        let voted: Vec<ShardId> = self.shards.ids().filter(votes).collect();
        let is_current = |shard: &ShardId| complete_at >= self.membership.holders_since(*shard);
        let is_known = complete_at > 0 && voted.iter().all(is_current);
        if !is_known && voted.iter().all(|shard| self.completeness().is_complete_in_region(*shard)) {
            let epoch = self.membership.epoch();
            self.coordinate(|coordinator| coordinator.set_complete_at(epoch));
        }
    }

    /// Takes note that a replica has lost deltas that it had acknowledged. It counts again when it
    /// has what half of the other holders had, and it may lack something that it had before.
    pub(crate) fn forget_covered(&mut self, shard: ShardId) {
        self.polls.forget_reported(shard);
        self.shards[shard].learned_ms = self.stepped_ms;
        self.coordinate(|coordinator| coordinator.set_complete_at(0));
        self.settling.unsettle(shard);
    }
}

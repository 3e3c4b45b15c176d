//! This node as a holder of one shard, at the moment of a step in the choice of its home.

use crate::base::id::{NodeId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::QueueMajority;
use crate::cluster::room::Room;
use crate::message::Message;
use crate::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use crate::message::queue_round::{VoteCluster, VoteScope};
use crate::node::clients::level::Level;
use crate::node::cluster::membership::Membership;
use crate::node::{Members, Output};
use crate::replica::Replica;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The facts about this node as a holder of one shard.
pub(in crate::node) struct HolderFacts<'a> {
    pub(super) shard: ShardId,
    pub(super) own: NodeId,
    pub(super) now_ms: u64,
    /// Number of deltas that the replica has applied.
    pub(super) deltas: u64,
    /// True if the replica counts for consistency levels.
    pub(super) is_complete: bool,
    /// True if this node can run the requests for the shard.
    pub(super) can_serve: bool,
    /// True if the disk is fast and has room, and the node has caught up since its start.
    pub(super) is_well: bool,
    pub(super) room: Room,
    /// True if the disk has room for all deltas of the shard.
    pub(super) takes_deltas: bool,
    /// True after the switch to format 11, from which on writes are committed in rounds.
    pub(super) has_rounds: bool,
    pub(super) scope: VoteScope,
    pub(super) replica: &'a Replica,
    pub(super) membership: &'a Membership,
    pub(super) members: &'a Members,
    pub(super) planted: Planted,
}

/// Returns the parts of the cluster map on which the votes on a shard depend.
pub(super) fn scope_of(membership: &Membership, shard: ShardId) -> VoteScope {
    let lineage = membership.map().map(|map| map.lineage);
    let cluster =
        lineage.map(|it| VoteCluster { founder: it.founder, recovery: (it.recoveries, it.recoverer) });
    let majority_since = membership.members().map_or(0, |members| members.queues.since);
    VoteScope {
        cluster: cluster.unwrap_or_default(),
        holders_since: membership.holders_since(shard),
        majority_since,
    }
}

impl HolderFacts<'_> {
    /// True if the replica is in service, and has everything that a vector covers.
    pub(super) fn has(&self, vector: &VersionVector) -> bool {
        !self.replica.is_out_of_service() && self.replica.vector().includes(vector)
    }

    /// Returns the majority that a new home needs.
    pub(super) fn majority(&self) -> &QueueMajority {
        let majority = &self.members.queues.majority;
        if majority.is_changing() && self.planted.has(Bug::OneMajorityInChange) {
            &QueueMajority::All
        } else {
            majority
        }
    }

    /// False if the home must be in another region than this node.
    pub(super) fn is_in_region(&self) -> bool {
        self.members.queues.majority.region().is_none_or(|region| {
            // The map has the former region of a node that has just started in another one.
            self.members.is_in_region(self.own, region) && self.membership.counts_in_region(self.own)
        })
    }

    /// Returns the sets of holders of which this node needs a majority each.
    pub(super) fn electorates(&self, majority: &QueueMajority) -> Vec<BTreeSet<NodeId>> {
        let all = self.membership.electorates(self.shard);
        let in_region = |nodes: &BTreeSet<NodeId>| {
            let region = majority.region()?;
            Some(nodes.iter().copied().filter(|node| self.members.is_in_region(*node, region)).collect())
        };
        all.iter().filter_map(in_region).chain(all.iter().filter(|_| majority.needs_all()).cloned()).collect()
    }

    /// True if this node could become the home.
    pub(super) fn can_stand(&self) -> bool {
        let is_able = self.can_serve && self.is_in_region() && self.is_complete && self.can_fetch();
        is_able && are_majorities(&self.electorates(self.majority()), |node| self.is_reached(node))
    }

    /// True if the disk can take the writes of an earlier home.
    pub(super) fn can_fetch(&self) -> bool {
        self.room != Room::None || self.is_alone()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.membership.data_nodes().next().is_none()
    }

    pub(super) fn is_reached(&self, node: NodeId) -> bool {
        node == self.own || self.membership.is_connected(node)
    }

    /// Returns the sort key of a candidate. Lower ones go first.
    pub(super) fn rank(&self, node: NodeId) -> ((bool, usize), NodeId) {
        let rules = &self.members.queues;
        let region = rules.majority.region().or(rules.wanted.as_ref().map(|region| &region.name[..]));
        let is_elsewhere = region.is_some_and(|region| !self.members.is_in_region(node, region));
        ((is_elsewhere, self.membership.map().map_or(0, |map| map.preference(node))), node)
    }

    pub(super) fn tell_holders(
        &self,
        request: PromiseRequest,
        content: PromiseContent,
        outputs: &mut Vec<Output>,
    ) {
        let holders = self.membership.connected_holders(self.shard);
        outputs.extend(holders.into_iter().map(|to| self.send(to, request, content)));
    }

    pub(super) fn send(&self, to: NodeId, request: PromiseRequest, content: PromiseContent) -> Output {
        let message = PromiseMessage { shard: self.shard, request, content };
        Output::Send { to, message: Message::Promise(message) }
    }
}

/// True if the nodes that agree are a majority of each set.
pub(super) fn are_majorities(electorates: &[BTreeSet<NodeId>], agrees: impl Fn(NodeId) -> bool) -> bool {
    electorates
        .iter()
        .all(|nodes| nodes.iter().filter(|node| agrees(**node)).count() >= Level::Quorum.of(nodes.len()))
}

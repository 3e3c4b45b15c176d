//! The node's view of its cluster: the members, the map, and the connected peers.
//!
//! Only the node changes it. The other parts get it for reading, and ask it who holds a shard.

use crate::base::expiry::{ClusterTime, WRONG_MS};
use crate::base::id::{NodeId, ShardId};
use crate::base::name::ShardCount;
use crate::base::planted::{Bug, Planted};
use crate::cluster::coordinator::{ClusterMap, Coordinator, Holders, Lineage};
use crate::message::Message;
use crate::node::{Config, Members, Role};
use crate::store::rows::{self, Strangers};
use crate::store::storage::Batch;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

/// The members of the cluster, the shards that they hold, and the connections to them.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    role: Role,
    shards: ShardCount,
    /// The value of [`Config::under_way_ms`].
    under_way_ms: u64,
    planted: Planted,
    /// This node as it is configured; `None` if the shell names the members.
    own: Option<OwnPlace>,
    /// The cluster map and this node's part in elections; `None` if the shell names the members.
    coordinator: Option<Coordinator>,
    /// The members of the cluster; `None` until they are known.
    members: Option<Members>,
    connected: BTreeSet<NodeId>,
    /// The peers that have connected without becoming members, with the time at which each last
    /// came or went. They may belong to the cluster that this node has yet to learn of.
    /// This node is one of them while it waits to be admitted to their cluster.
    strangers: Strangers,
    /// The strangers that the disk names.
    strangers_written: Strangers,
    /// The time of the last removal in the map if it lay in the future, and when that was noticed.
    late_removal: Option<(u64, ClusterTime)>,
}

#[derive(Clone, Debug)]
struct OwnPlace {
    node: NodeId,
    region: String,
}

impl Membership {
    pub(crate) fn new(config: &Config, coordinator: Option<Coordinator>, strangers: Strangers) -> Membership {
        let own = config.coordinator.as_ref();
        assert_eq!(own.is_some(), coordinator.is_some(), "a node has the coordinator that is configured");
        Membership {
            role: config.role,
            shards: config.shards,
            under_way_ms: config.under_way_ms,
            planted: config.planted,
            own: own.map(|own| OwnPlace { node: own.node, region: own.site.region.clone() }),
            coordinator,
            members: None,
            connected: BTreeSet::new(),
            strangers_written: strangers.clone(),
            strangers,
            late_removal: None,
        }
    }

    /// Replaces the members. Returns true if members were known before.
    pub(crate) fn set_members(&mut self, members: Members) -> bool {
        let is_own = self.own.as_ref().is_none_or(|own| own.node == members.own);
        assert!(is_own, "these are the members of another node: {members:?}");
        let is_listed = self.map().is_none_or(|map| map.members.contains_key(&members.own));
        let last_seen = self.strangers.values().max().copied().filter(|_| !is_listed);
        self.strangers.retain(|node, _| !members.others.contains_key(node) && *node != members.own);
        self.strangers.extend(last_seen.map(|seen| (members.own, seen)));
        self.members.replace(members).is_some()
    }

    /// Takes note that a peer has connected or disconnected.
    pub(crate) fn set_connected(&mut self, peer: NodeId, is_connected: bool, now: ClusterTime) {
        if is_connected {
            self.connected.insert(peer);
        } else {
            self.connected.remove(&peer);
        }
        if self.strangers.contains_key(&peer) || is_connected && self.is_stranger(peer) {
            self.strangers.insert(peer, now);
        }
    }

    /// Lets the times of strangers and removals that a wrong clock has set count from now.
    pub(crate) fn correct_times(&mut self, time: ClusterTime) {
        let is_wrong = |time_ms: u64| time_ms > time.0 + WRONG_MS;
        self.strangers.values_mut().filter(|seen| is_wrong(seen.0)).for_each(|seen| *seen = time);
        if is_wrong(self.removed_ms()) {
            self.late_removal = self.map().map(|map| (map.removed_ms, time));
        }
    }

    /// Returns the time of the last removal of a data node, in milliseconds since 1970.
    fn removed_ms(&self) -> u64 {
        let stored_ms = self.map().map_or(0, |map| map.removed_ms);
        match self.late_removal {
            Some((wrong_ms, noticed)) if wrong_ms == stored_ms => noticed.0,
            _ => stored_ms,
        }
    }

    /// Writes the strangers if they have changed, so that a restart does not end the wait for them.
    pub(crate) fn write_strangers(&mut self, batch: &mut Batch) {
        if self.strangers != self.strangers_written {
            rows::put_strangers(batch, &self.strangers);
            self.strangers_written.clone_from(&self.strangers);
        }
    }

    /// Returns the coordinator. The caller must set the members anew if the map changes.
    pub(crate) fn coordinator_mut(&mut self) -> Option<&mut Coordinator> {
        self.coordinator.as_mut()
    }

    // -- the map ----------------------------------------------------------------------------------

    pub(crate) fn coordinator(&self) -> Option<&Coordinator> {
        self.coordinator.as_ref()
    }

    pub(crate) fn map(&self) -> Option<&ClusterMap> {
        self.coordinator().map(Coordinator::map)
    }

    /// False if this node was removed from its cluster.
    pub(crate) fn is_member(&self) -> bool {
        self.own.as_ref().is_none_or(|own| !self.is_removed(own.node))
    }

    /// True if the map lists this node with its disk. Until then the others do not count its
    /// replicas, and an old disk may name holders that are none any more.
    pub(crate) fn is_admitted(&self) -> bool {
        self.coordinator.as_ref().is_none_or(Coordinator::is_admitted)
    }

    /// True once a majority of the voters has shown in this run that this node is a member.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.coordinator.as_ref().is_none_or(Coordinator::is_confirmed)
    }

    /// True if a node was removed from the cluster.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.map().is_some_and(|map| map.removed.contains_key(&node))
    }

    /// Returns a value that changes with each new map.
    pub(crate) fn map_version(&self) -> Option<(Lineage, u64)> {
        self.map().map(|map| (map.lineage, map.epoch))
    }

    /// Returns the epoch of the cluster map; 0 if the shell names the members.
    pub(crate) fn epoch(&self) -> u64 {
        self.map().map_or(0, |map| map.epoch)
    }

    /// True if this disk once had everything that the cluster had acknowledged.
    pub(crate) fn is_intact(&self) -> bool {
        self.coordinator.as_ref().is_none_or(|coordinator| coordinator.complete_at() > 0)
    }

    pub(crate) fn is_new_copy(&self, shard: ShardId) -> bool {
        self.new_copies().contains(&shard)
    }

    /// Returns the shards that this node has begun to hold, and does not have completely yet.
    pub(crate) fn new_copies(&self) -> &BTreeSet<ShardId> {
        self.coordinator().map_or(const { &BTreeSet::new() }, Coordinator::new_copies)
    }

    // -- members and peers ------------------------------------------------------------------------

    /// Returns the members; `None` until they are known.
    pub(crate) fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// Returns the role of this node.
    pub(crate) fn role(&self) -> Role {
        self.role
    }

    /// Iterates over the other members that hold data, ascending.
    pub(crate) fn data_nodes(&self) -> impl Iterator<Item = NodeId> + Clone {
        let others = self.members.iter().flat_map(|members| &members.others);
        others.filter(|(_, role)| **role == Role::Data).map(|(node, _)| *node)
    }

    /// True if a node is one of the other members.
    pub(crate) fn lists(&self, node: NodeId) -> bool {
        self.members().is_some_and(|members| members.others.contains_key(&node))
    }

    /// True if a node is no member, and was not removed either.
    pub(crate) fn is_stranger(&self, node: NodeId) -> bool {
        !self.lists(node) && !self.is_removed(node)
    }

    /// False if a message is dropped, so that a placement does not get into another cluster.
    pub(crate) fn accepts(&self, from: NodeId, message: &Message) -> bool {
        match message {
            Message::Coordinator(_) | Message::Version(_) => true,
            // The keys of a deleted placement stay where they are, whatever map the peer has.
            _ if message.shard().zip(self.map()).is_some_and(|(shard, map)| map.has_deleted(shard)) => false,
            Message::Pull { shard, .. } | Message::Ask { shard, .. }
                if shard.placement().is_some() && self.is_stranger(from) =>
            {
                false
            }
            _ => self.coordinator().is_none_or(|own| own.disputes().all(|(peer, _)| peer != from)),
        }
    }

    /// True if a node outside the cluster may return with writes: after a time, a stranger was here
    /// or a data node was removed, and it has not become a member since.
    pub(crate) fn awaits_outsider(&self, after: ClusterTime) -> bool {
        self.strangers.values().any(|seen| *seen > after)
            || self.removed_ms() > after.0 && self.map().is_some_and(|map| !map.departed.is_empty())
    }

    /// True if a stranger is connected, or was after a time.
    pub(crate) fn has_met_stranger(&self, after: ClusterTime) -> bool {
        self.strangers.iter().any(|(node, seen)| *seen > after || self.is_connected(*node))
    }

    /// Iterates over the connected peers, ascending.
    pub(crate) fn connected(&self) -> impl Iterator<Item = NodeId> {
        self.connected.iter().copied()
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.connected.contains(&peer)
    }

    /// True if a node is another member, or is connected.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.is_connected(node) || self.lists(node)
    }

    /// Returns the role of a peer. One that is no member yet counts as a data node.
    pub(crate) fn role_of(&self, peer: NodeId) -> Role {
        let role = self.members.as_ref().and_then(|members| members.others.get(&peer));
        role.copied().unwrap_or_default()
    }

    /// Returns the region of a member, if this node is a member in another one.
    pub(crate) fn other_region(&self, peer: NodeId) -> Option<&str> {
        let Members { own, regions, .. } = self.members.as_ref()?;
        let (ours, theirs) = (regions.get(own)?, regions.get(&peer)?);
        (ours != theirs).then_some(theirs)
    }

    /// True if a node and this one are members in the same region.
    pub(crate) fn is_in_own_region(&self, peer: NodeId) -> bool {
        let Some(Members { own, regions, .. }) = &self.members else { return false };
        regions.get(own).is_some_and(|ours| regions.get(&peer) == Some(ours))
    }

    /// True if a member lies in this node's region.
    pub(crate) fn counts_in_region(&self, node: NodeId) -> bool {
        let Some((map, own)) = self.map().zip(self.own.as_ref()) else {
            return self.other_region(node).is_none();
        };
        map.is_in_region(node, &own.region)
    }

    // -- holders ----------------------------------------------------------------------------------

    /// Returns the holders of a shard, and this node; `None` until an operator has placed the
    /// shards.
    pub(crate) fn placed(&self, shard: ShardId) -> Option<(&Holders, NodeId)> {
        let members = self.members.as_ref()?;
        let holders = members.holders(shard)?;
        (!(self.planted.has(Bug::UnknownHeldByAll) && holders.nodes.is_empty()))
            .then_some((holders, members.own))
    }

    /// True if this node holds a copy of a shard, or is going to.
    pub(crate) fn holds(&self, shard: ShardId) -> bool {
        match self.placed(shard) {
            Some((holders, own)) => holders.contains(own),
            None => self.role.holds(shard, self.shards),
        }
    }

    /// True if this node answers requests for a shard. `moved_ms` is the time at which it learned
    /// that its copy has moved.
    pub(crate) fn serves(&self, shard: ShardId, moved_ms: Option<u64>, now_ms: u64) -> bool {
        match self.placed(shard) {
            Some((holders, own)) => {
                let moved_ms = moved_ms.filter(|_| !holders.contains(own) && !holders.nodes.is_empty());
                let is_under_way = moved_ms.is_some_and(|moved_ms| now_ms < moved_ms + self.under_way_ms);
                holders.nodes.contains(&own) && !self.is_new_copy(shard) || is_under_way
            }
            None => self.holds(shard) && !self.is_new_copy(shard),
        }
    }

    /// Returns the other members that hold a shard; `None` until the members are known.
    pub(crate) fn holders(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        self.members.is_some().then(|| self.other_holders(shard).collect())
    }

    /// Iterates over the other members that are known to hold a shard, ascending.
    pub(crate) fn other_holders(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        let placed = self.placed(shard).map(|(holders, _)| holders);
        let others = self.members.iter().flat_map(|members| &members.others);
        others.filter_map(move |(node, role)| {
            placed.map_or_else(|| role.holds(shard, self.shards), |it| it.contains(*node)).then_some(*node)
        })
    }

    /// Returns the connected peers that hold a shard. A removed node is none of them: it gets
    /// nothing, and the members pull from it what only it had.
    pub(crate) fn connected_holders(&self, shard: ShardId) -> Vec<NodeId> {
        let holds = |peer: &NodeId| !self.is_removed(*peer) && self.peer_holds(*peer, shard);
        self.connected().filter(holds).collect()
    }

    /// Returns the number of connected holders with a lower id than this node.
    pub(crate) fn holders_before(&self, shard: ShardId) -> usize {
        let Some(own) = self.own.as_ref().map(|own| own.node) else { return 0 };
        self.connected_holders(shard).into_iter().filter(|peer| *peer < own).count()
    }

    /// Iterates over the data nodes that no level asks about a shard. Next holders are among them
    /// until they vote: they may still have writes from an earlier time as holders.
    pub(crate) fn other_data_nodes(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        let holders = self.placed(shard).map(|(holders, _)| holders);
        self.data_nodes().filter(move |node| {
            holders.is_some_and(|holders| !holders.electorates().any(|nodes| nodes.contains(node)))
        })
    }

    /// True if a peer holds a shard. A peer that is no member yet counts as a data node, until
    /// shards are placed.
    pub(crate) fn peer_holds(&self, peer: NodeId, shard: ShardId) -> bool {
        match self.placed(shard) {
            Some((holders, _)) => holders.contains(peer),
            None => self.role_of(peer).holds(shard, self.shards),
        }
    }

    /// The value of [`Members::awaits`].
    pub(crate) fn is_awaited(&self, shard: ShardId) -> bool {
        self.members.as_ref().is_some_and(|members| members.awaits(shard))
    }

    /// The value of [`Members::moves_here`].
    pub(crate) fn moves_here(&self, shard: ShardId) -> bool {
        self.members.as_ref().is_some_and(|members| members.moves_here(shard))
    }

    /// Returns the sets of nodes of which a level needs its part. There are two while a shard
    /// moves.
    pub(crate) fn electorates(&self, shard: ShardId) -> Vec<BTreeSet<NodeId>> {
        if let Some((holders, _)) = self.placed(shard) {
            return holders.electorates().cloned().collect();
        }
        let own = self.members.as_ref().map(|members| members.own).unwrap_or_default();
        let own = (self.holds(shard) && self.is_member()).then_some(own);
        [self.other_holders(shard).chain(own).collect()].into()
    }

    /// Returns the epoch since which levels count the same holders of a shard.
    pub(crate) fn holders_since(&self, shard: ShardId) -> u64 {
        let members = self.members.as_ref().map_or(0, |members| members.since);
        self.placed(shard).map_or(members, |(holders, _)| holders.since)
    }

    /// True if this node is one of the holders that levels count, except for those that a shard
    /// moves to.
    pub(crate) fn is_voter_of(&self, shard: ShardId) -> bool {
        self.placed(shard).is_none_or(|(holders, own)| holders.nodes.contains(&own))
    }

    /// Returns the nodes that answer requests for a shard, and the number of their copies that a
    /// copy must include before levels count it.
    pub(crate) fn voters_of(&self, shard: ShardId) -> (BTreeSet<NodeId>, usize) {
        if let Some((holders, _)) = self.placed(shard) {
            return (holders.nodes.clone(), usize::from(holders.half));
        }
        let voters = self.electorates(shard).swap_remove(0);
        let half = voters.len().div_ceil(2);
        (voters, half)
    }
}

//! The coordinator: the cluster map, and the voters that decide about it.
//!
//! The protocol is Raft without a log. The whole state is one small map, so a leader sends the next
//! map in place of a log entry, and a voter stores the newest one. Maps are ordered by the leader's
//! term and by their epoch. A map is committed when a majority of its own voters has accepted it in
//! the leader's term, and only then does the leader propose the next one. Successive maps differ in
//! at most one voter, so their majorities overlap.
//!
//! - `map`: the cluster map and its changes; `placement`: the holders of the shards; `message`: the
//!   messages; `residency`: placements with a name;
//! - `election`: terms, votes and leaders; `leader`: the next map; `voters`: the choice of voters;
//! - `order`: named leaders; `preference`, `peer_history`: the voter that should lead;
//! - `handover`: a leader that makes way; `gateways`: gateways that stop or stay away;
//! - `rounds`: proposals that change the strong store;
//! - `joining`: founding, meeting another cluster, joining, and commands of an operator;
//! - `doubts`: what a node proves after its start;
//! - `recovery`: a new start after most voters were lost.
//!
//! Only strong keys wait for any of this. All state is written in the turn's batch, so it is
//! durable before a message leaves.

mod member;
mod config;
mod holders;
mod order;
mod queues;
mod error;
mod map;
mod queue_region;
mod placement;
mod residency;
mod retirement;
mod encoding;
mod message;
mod voters;
mod gateways;
mod office;
mod doubts;
mod election;
mod leader;
mod peer_history;
mod preference;
mod handover;
mod rounds;
mod joining;
mod recovery;
#[cfg(test)]
mod tests;

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::ClusterTime;
use crate::base::id::{NodeId, OriginId, RequestId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::cluster::round::Round;
use crate::store::rows;
use crate::store::storage::{Batch, Read, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use config::CoordinatorConfig;
use doubts::Abstention;
pub use error::ClusterError;
pub(crate) use holders::holders_of;
pub use holders::{Copies, Holders, NamedPlacements, NextHolders, PLACEMENTS_MAX, Placement};
use joining::{PendingCommand, Rival};
pub use map::{ClusterCommand, ClusterMap, Lineage};
pub use member::{ClusterMember, MEMBERS_MAX, Role, Site, VoterId};
pub use message::{Ballot, BallotContent, CoordinatorMessage, MapStamp, Proposal};
use office::Office;
pub use order::{LEADERS_MAX, LeaderEntry};
use peer_history::PeerHistory;
pub use preference::Obstacle;
pub use queues::{QueueAliases, QueueMajority, QueueRegion, QueueRules};
pub(crate) use recovery::StoreRecovery;
pub(crate) use rounds::AcceptedRound;
pub(crate) use rounds::CopyFacts;

/// The coordinator's part of one node.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator {
    config: CoordinatorConfig,
    role: Role,
    origin: OriginId,
    planted: Planted,
    /// Number of voter ids that this run has drawn.
    voter_ids: u64,
    durable: VoterState,
    /// The accepted state of the strong store. It is durable too.
    rounds: AcceptedRound,
    copies: CopyFacts,
    /// The round that this node has just committed.
    committed: Option<Arc<Round>>,
    /// True once this run has come to a cluster that lists the node with another disk.
    has_lost_disk: bool,
    /// True once a majority of the voters has shown in this run that the node is a member.
    is_confirmed: bool,
    abstention: Option<Abstention>,
    /// The cluster's time at the last tick.
    time: ClusterTime,
    office: Office,
    /// True once this gateway has asked to leave. It then asks for no admission.
    is_leaving: bool,
    /// True once this node is about to stop.
    is_stopping: bool,
    /// The leader of the term, if this voter has heard it.
    leader: Option<NodeId>,
    /// Time since which this voter waits for a leader, in milliseconds.
    waits_since_ms: u64,
    /// The connected peers, each with its voter id once it has told it for the current lineage.
    peers: BTreeMap<NodeId, Option<VoterId>>,
    /// The round-trip times to the connected peers, in milliseconds.
    round_trips_ms: BTreeMap<NodeId, u64>,
    history: PeerHistory,
    /// The cost of this node as the leader at the last tick, in milliseconds.
    cost_ms: Option<u64>,
    /// The voter to which this node has just handed over.
    heir: Option<NodeId>,
    /// The connected peers in another cluster. Neither cluster gives way.
    rivals: BTreeMap<NodeId, Rival>,
    /// Time of the last proposal, in milliseconds.
    proposed_ms: u64,
    /// Time of the last map sent in turn, in milliseconds, and its receiver.
    told: (u64, Option<NodeId>),
    /// Commands of an operator that have no effect yet.
    commands: BTreeMap<RequestId, PendingCommand>,
    /// The shards that move to this node and are complete here, and the epoch at which they were.
    filled: (BTreeSet<ShardId>, u64),
    /// The news that this node has been the home of queue databases during a change.
    queues_copied: Option<ClusterCommand>,
    effects: Effects,
}

/// The results of a turn.
#[derive(Clone, Debug, Default)]
pub(crate) struct Effects {
    /// True if the durable state has changed.
    is_changed: bool,
    /// True if the accepted state of the store has changed.
    has_new_round: bool,
    /// True if the node has a new map.
    pub(crate) has_new_map: bool,
    pub(crate) messages: Vec<(NodeId, CoordinatorMessage)>,
    /// Answers to an operator's commands: the epoch of a map that shows the effect, or an error.
    pub(crate) answers: Vec<(RequestId, Result<u64, ClusterError>)>,
}

/// The state that must survive a restart. It is one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterState {
    /// The disk for which the state was written. On another disk, votes may be forgotten.
    pub disk: u64,
    /// The id under which this node votes.
    pub voter_id: VoterId,
    /// The newest term that this node has heard of.
    pub term: u64,
    /// The candidate that got this node's vote in the term.
    pub vote: Option<VoterId>,
    /// The term of the leader that proposed `accepted`.
    pub accepted_term: u64,
    /// The newest map that this voter has accepted. It may not be committed.
    pub accepted: ClusterMap,
    /// The newest committed map.
    pub map: ClusterMap,
    /// The last epoch at which this disk had everything that the cluster had acknowledged at its
    /// beginning. 0 if it never had.
    pub complete_at: u64,
    /// True from when the node is removed, or comes from a cluster in which it did not hold every
    /// shard, until it is a member and has all data.
    pub is_returning: bool,
    /// The shards that this node has begun to hold, and of which it does not have everything yet.
    pub new_copies: BTreeSet<ShardId>,
}

impl VoterState {
    /// Returns the state of a voter that has not taken part in any election.
    fn new(disk: u64, voter_id: VoterId, map: ClusterMap) -> VoterState {
        let accepted = map.clone();
        let (vote, is_returning) = (None, false);
        VoterState {
            disk,
            voter_id,
            term: 0,
            vote,
            accepted_term: 0,
            accepted,
            map,
            complete_at: 0,
            is_returning,
            new_copies: BTreeSet::new(),
        }
    }
}

impl Coordinator {
    /// Reads the state of this node. A node without a map founds a cluster of one.
    pub(crate) fn open(
        disk: &dyn Read,
        config: CoordinatorConfig,
        role: Role,
        origin: OriginId,
        planted: Planted,
    ) -> Result<Coordinator, StorageError> {
        let node = config.node;
        let voter_id = VoterId { run: origin, number: 1 };
        let lineage = Lineage::founded(config.started_ms, origin);
        let member = ClusterMember {
            voter_id,
            is_voter: true,
            joined: 1,
            site: config.site.clone(),
            role,
            is_witness: false,
        };
        let store = planted.has(Bug::EnabledAtFounding).then_some(lineage);
        let founded = ClusterMap { store, ..ClusterMap::founded(lineage, node, member) };
        let complete_at = founded.epoch;
        let founded = VoterState { complete_at, ..VoterState::new(config.disk, voter_id, founded) };
        let stored = rows::get_coordinator(disk, VoterState::decode)?;
        let is_original = |stored: &VoterState| stored.disk == config.disk || planted.has(Bug::VotesCopied);
        let mut is_changed = !stored.as_ref().is_some_and(is_original);
        let mut durable = match stored {
            Some(stored) if !is_changed => stored,
            Some(stored) if config.earlier_disks.contains(&stored.disk) => {
                VoterState { disk: config.disk, ..stored }
            }
            // A copied disk has lost its votes. A node that can do without its map founds a cluster
            // anew, and so needs no recovery.
            Some(stored) if !stored.map.can_be_forgotten_by(node) => {
                let new_copies = stored.new_copies;
                VoterState { new_copies, ..VoterState::new(config.disk, voter_id, stored.map) }
            }
            _ => founded,
        };
        // The disk may lack writes that it has confirmed. Without a peer nobody else has them.
        let has_data_peers = durable.map.data_nodes().any(|(other, _)| *other != node);
        if config.has_torn_log && role == Role::Data && has_data_peers {
            durable.complete_at = 0;
            is_changed = true;
        }
        let rounds = rows::get_round(disk, AcceptedRound::from_row)?;
        let rounds = rounds.filter(|(voter_id, _)| *voter_id == durable.voter_id).map(|(_, rounds)| rounds);
        let mut coordinator = Coordinator {
            abstention: config.has_torn_log.then(Abstention::default),
            is_confirmed: false,
            config,
            role,
            origin,
            planted,
            voter_ids: 1,
            durable,
            rounds: rounds.unwrap_or_default(),
            copies: CopyFacts::default(),
            committed: None,
            has_lost_disk: false,
            time: ClusterTime(0),
            office: Office::Follower,
            is_leaving: false,
            is_stopping: false,
            leader: None,
            waits_since_ms: 0,
            peers: BTreeMap::new(),
            round_trips_ms: BTreeMap::new(),
            history: PeerHistory::default(),
            cost_ms: None,
            heir: None,
            rivals: BTreeMap::new(),
            proposed_ms: 0,
            told: (0, None),
            commands: BTreeMap::new(),
            filled: (BTreeSet::new(), 0),
            queues_copied: None,
            effects: Effects { is_changed, has_new_map: true, ..Effects::default() },
        };
        coordinator.confirm();
        Ok(coordinator)
    }

    /// Returns the newest committed map that this node knows.
    pub(crate) fn map(&self) -> &ClusterMap {
        &self.durable.map
    }

    /// True once this run has come to a cluster that lists the node with another disk.
    pub(crate) fn has_lost_disk(&self) -> bool {
        self.has_lost_disk
    }

    pub(crate) fn set_time(&mut self, time: ClusterTime) {
        self.time = time;
    }

    /// Returns the leader, if this voter has heard it.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the term in which this node is the leader.
    pub(crate) fn leads(&self) -> Option<u64> {
        matches!(self.office, Office::Leader(_)).then_some(self.durable.term)
    }

    /// Returns the last epoch at which this disk had everything that the cluster had acknowledged;
    /// 0 if it never had.
    pub(crate) fn complete_at(&self) -> u64 {
        self.durable.complete_at
    }

    /// Sets the last epoch at which this disk had everything that the cluster had acknowledged.
    pub(crate) fn set_complete_at(&mut self, epoch: u64) {
        self.durable.complete_at = epoch;
        self.durable.is_returning &= epoch == 0;
        self.effects.is_changed = true;
    }

    /// True if this node is or was removed, or comes from another cluster, and lacks something that
    /// the cluster has acknowledged meanwhile.
    pub(crate) fn is_returning(&self) -> bool {
        self.durable.is_returning
    }

    /// Returns the shards that this node has begun to hold, and of which it does not have
    /// everything yet.
    pub(crate) fn new_copies(&self) -> &BTreeSet<ShardId> {
        &self.durable.new_copies
    }

    /// Takes note that this node begins to hold a shard.
    pub(crate) fn add_new_copy(&mut self, shard: ShardId) {
        self.effects.is_changed |= self.durable.new_copies.insert(shard);
    }

    /// Takes note that this node has everything of a shard, or does not hold it any more.
    pub(crate) fn end_new_copy(&mut self, shard: ShardId) {
        self.effects.is_changed |= self.durable.new_copies.remove(&shard);
    }

    /// Takes the [`ClusterCommand::QueuesCopied`] to propose, if there is one.
    pub(crate) fn set_queues_copied(&mut self, command: Option<ClusterCommand>) {
        self.queues_copied = command;
    }

    /// Takes the shards that move to this node and are complete here now.
    pub(crate) fn set_filled(&mut self, shards: BTreeSet<ShardId>) {
        self.filled = (shards, self.durable.map.epoch);
    }

    /// Takes the measured round-trip time to a peer. The known time rises only in small steps, so
    /// that one late answer does not delay the next election.
    pub(crate) fn measured(&mut self, peer: NodeId, round_trip_ms: u64) {
        self.history.measured(peer, round_trip_ms);
        let known_ms = self.round_trips_ms.entry(peer).or_default();
        *known_ms = round_trip_ms.min(*known_ms + self.config.election_ms / 20);
    }

    /// Takes the time for which an answer is late on a link that is busy. It counts at once: a link
    /// that has just filled up loses packets for seconds, and with them the measurements.
    pub(crate) fn delayed(&mut self, peer: NodeId, waited_ms: u64) {
        if let Some(known_ms) = self.round_trips_ms.get_mut(&peer) {
            *known_ms = waited_ms.max(*known_ms);
        }
    }

    /// Returns the minimum time without a leader until a voter asks for votes, in milliseconds.
    fn election_ms(&self) -> u64 {
        let round_trips_ms =
            self.durable.accepted.voters().filter_map(|(node, _)| self.round_trips_ms.get(&node));
        let slowest_ms = 10 * round_trips_ms.max().copied().unwrap_or(0);
        // A message that was delayed once must not keep the cluster without a leader.
        self.config.election_ms.max(slowest_ms.min(5 * self.config.election_ms))
    }

    /// Returns the connected peers in other clusters that do not give way to this one.
    pub(crate) fn rivals(&self) -> impl Iterator<Item = NodeId> {
        self.rivals.keys().copied()
    }

    /// Takes note that a peer has connected, and sends it the map.
    pub(crate) fn peer_up(&mut self, peer: NodeId) {
        self.peers.insert(peer, None);
        self.history.reconnect(peer);
        self.tell(peer);
    }

    /// Takes note that a peer has disconnected.
    pub(crate) fn peer_down(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.history.reconnect(peer);
        self.round_trips_ms.remove(&peer);
        self.rivals.remove(&peer);
    }

    /// Does everything that is due.
    pub(crate) fn tick(&mut self, now_ms: u64) {
        self.history.tick(now_ms, self.config.steady_ms, self.peers.keys().copied(), self.leader);
        self.cost_ms = self.estimate_cost_ms();
        self.ask_terms_due(now_ms);
        self.elect_due(now_ms);
        self.hand_over_due(now_ms);
        self.propose_due(now_ms);
        self.tell_due(now_ms);
        self.answer_commands(now_ms);
    }

    /// Handles a message of a peer.
    pub(crate) fn message(&mut self, now_ms: u64, from: NodeId, message: CoordinatorMessage) {
        match message {
            CoordinatorMessage::Map { voter_id, map } => self.hear_map(from, voter_id, *map),
            CoordinatorMessage::Propose { lineage, command } if lineage == self.durable.map.lineage => {
                self.proposed(now_ms, from, command);
            }
            CoordinatorMessage::Propose { .. } => {}
            CoordinatorMessage::Ballot(ballot) => self.ballot(now_ms, from, ballot),
        }
    }

    /// Ends the turn: writes the state into its batch, and returns the other effects.
    pub(crate) fn end_turn(&mut self, batch: &mut Batch) -> Effects {
        if self.effects.is_changed {
            rows::put_coordinator(batch, self.durable.to_bytes());
            batch.keep();
        }
        if self.effects.has_new_round {
            rows::put_round(batch, self.rounds.to_row(self.durable.voter_id));
            batch.keep();
        }
        core::mem::take(&mut self.effects)
    }

    fn send(&mut self, to: NodeId, message: CoordinatorMessage) {
        self.effects.messages.push((to, message));
    }

    /// Sends the map to a peer.
    fn tell(&mut self, peer: NodeId) {
        if self.may_be_removed(peer) {
            return;
        }
        let VoterState { voter_id, map, .. } = &self.durable;
        let message = CoordinatorMessage::Map { voter_id: *voter_id, map: map.clone().into() };
        self.send(peer, message);
    }

    /// Replaces the map with a newer committed one.
    fn set_map(&mut self, map: ClusterMap) {
        if map.removed.contains_key(&self.config.node) {
            // A removed node gets no data.
            (self.durable.complete_at, self.durable.is_returning) = (0, true);
        }
        self.check_store_kept(&map);
        self.durable.map = map;
        (self.effects.is_changed, self.effects.has_new_map) = (true, true);
        self.confirm();
    }

    /// Asserts that the next map has the store, unless a recovery has given it up.
    fn check_store_kept(&self, next: &ClusterMap) {
        let is_kept = |store| next.store == Some(store) || next.replaces.contains(&store);
        let is_planted = self.planted.has(Bug::MergeByRank) || self.planted.has(Bug::EnabledAtFounding);
        assert!(self.durable.map.store.is_none_or(is_kept) || is_planted, "only a recovery gives up a store");
    }
}

impl Encode for VoterState {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.disk.to_be_bytes());
        self.voter_id.encode(out);
        codec::put_varint(out, self.term);
        out.push(u8::from(self.vote.is_some()));
        self.vote.iter().for_each(|vote| vote.encode(out));
        codec::put_varint(out, self.accepted_term);
        self.accepted.encode(out);
        self.map.encode(out);
        codec::put_varint(out, self.complete_at);
        out.push(u8::from(self.is_returning));
        encoding::put_shards(out, &self.new_copies);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(VoterState {
            disk: input.u64()?,
            voter_id: VoterId::decode(input)?,
            term: encoding::counted(input)?,
            vote: if encoding::flag(input, "vote")? { Some(VoterId::decode(input)?) } else { None },
            accepted_term: encoding::counted(input)?,
            accepted: ClusterMap::decode(input)?,
            map: ClusterMap::decode(input)?,
            complete_at: encoding::counted(input)?,
            is_returning: encoding::flag(input, "returning")?,
            new_copies: encoding::shards(input)?,
        })
    }
}

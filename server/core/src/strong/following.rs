//! Keeping a copy current: nodes tell each other their states, and fetch what they lack.
//!
//! A node whose disk is nearly full stops taking rounds if a majority of the voters has room.
//! Otherwise the leader refuses writes, and the node goes on for reads, deletes and changes of the
//! map.

use super::forwarder::KnownLeader;
use super::own_copy::StoreName;
use super::request::Revision;
use super::source::Fetcher;
use super::wire::{CopyPart, CopyStatus, StrongContent};
use super::{Strong, StrongStep};
use crate::base::id::NodeId;
use crate::base::planted::Bug;
use crate::cluster::coordinator::{ClusterMap, Coordinator};
use crate::cluster::room::Room;
use crate::cluster::round::Round;
use crate::store::storage::StorageError;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Interval between the heartbeats of a leader, and between the statuses of other nodes, in
/// milliseconds.
const HEARTBEAT_MS: u64 = 300;
const STATUS_MS: u64 = 1_000;
/// Interval between the statuses of a leader that hands over, in milliseconds. A node that has
/// missed one goes on sending calls, and the handover waits for them.
const HANDOVER_STATUS_MS: u64 = 50;
/// Time for which a copy counts as nearly current, in milliseconds.
const CURRENT_MS: u64 = 2_000;
/// Time after which an unanswered fetch is repeated, in milliseconds. It doubles each time, up to
/// the maximum.
const FETCH_MS: u64 = 500;
const FETCH_MS_MAX: u64 = 8_000;

/// A fetch that is not answered yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenFetch {
    source: NodeId,
    /// The time at which it is repeated, in milliseconds.
    until_ms: u64,
    /// The time that it has until then, in milliseconds.
    patience_ms: u64,
}

/// True if a node keeps a copy. A gateway that is no witness does only as long as it votes.
pub(super) fn keeps_copy(map: &ClusterMap, node: NodeId) -> bool {
    map.members.get(&node).is_some_and(|member| member.is_eligible() || member.is_voter)
}

impl CopyStatus {
    /// True if the copy has revisions and does not count, as after damage.
    pub(super) fn is_unusable(&self) -> bool {
        self.has.is_none() && self.newest > 0
    }

    /// True if the disk is fast and has room.
    pub(super) fn is_fit(&self) -> bool {
        self.slow_sync_ms == 0 && self.room == Room::Enough
    }
}

impl Strong {
    /// Sends the status to a peer that has connected.
    pub(super) fn greet(&mut self, step: &StrongStep<'_>, peer: NodeId) {
        if step.name().is_some() {
            self.send(peer, StrongContent::Status(self.status(step)));
        }
    }

    /// Sends the status to all peers: from time to time, and when more than its revisions change.
    pub(super) fn tell_due(&mut self, step: &StrongStep<'_>) {
        let status = self.status(step);
        let interval_ms = match status.leads {
            Some(_) => HEARTBEAT_MS,
            None if step.coordinator.hands_over() => HANDOVER_STATUS_MS,
            None => STATUS_MS,
        };
        let state = |status: CopyStatus| (status.leads, status.has.is_some(), status.is_current, status.room);
        if self
            .told
            .is_some_and(|(told, at_ms)| state(told) == state(status) && step.now_ms < at_ms + interval_ms)
        {
            return;
        }
        self.told = Some((status, step.now_ms));
        let peers: Vec<NodeId> = self.peers.keys().copied().collect();
        for peer in peers {
            if let Some(term) = status.leads {
                self.send(peer, StrongContent::Heartbeat { run: self.run, term });
            }
            self.send(peer, StrongContent::Status(status));
        }
    }

    fn status(&self, step: &StrongStep<'_>) -> CopyStatus {
        CopyStatus {
            run: self.run,
            leads: step.coordinator.confirmed_ms(step.now_ms).and(step.coordinator.leads()),
            has: self.has(),
            newest: self.newest(step.coordinator),
            is_current: self.has().and(self.current_ms).is_some_and(|at_ms| step.now_ms < at_ms + CURRENT_MS),
            room: self.room,
            slow_sync_ms: self.slow_sync_ms,
        }
    }

    pub(super) fn hear_status(&mut self, now_ms: u64, from: NodeId, status: CopyStatus) {
        let Some(known) = self.peers.get_mut(&from) else { return };
        *known = Some(status);
        let Some(term) = status.leads else {
            return self.forwarder.hear_follower(now_ms, from, status.run, status.is_current);
        };
        let is_newest = self.forwarder.hear(now_ms, KnownLeader { node: from, run: status.run, term });
        if is_newest && self.has().is_some() && self.has() >= status.has {
            self.current_ms = Some(now_ms);
        }
    }

    pub(super) fn hear_heartbeat(&mut self, now_ms: u64, leader: KnownLeader) {
        if self.peers.contains_key(&leader.node) {
            self.forwarder.hear(now_ms, leader);
        }
    }

    /// Returns the last statuses of the connected members that keep a copy.
    pub(super) fn member_statuses(
        &self,
        coordinator: &Coordinator,
    ) -> impl Iterator<Item = (NodeId, CopyStatus)> {
        let members = self.peers.iter().filter(|(peer, _)| keeps_copy(coordinator.map(), **peer));
        members.filter_map(|(peer, status)| Some((*peer, (*status)?)))
    }

    /// Returns the revision with which a recovery on this node would begin.
    pub(super) fn newest(&self, coordinator: &Coordinator) -> Revision {
        let of_copy = self.copy.header().map_or(0, |header| header.revision);
        self.applicable_round(coordinator).map_or(of_copy, |round| round.to())
    }

    /// Returns the accepted round, if it is the next one for the copy.
    pub(super) fn applicable_round<'a>(&self, coordinator: &'a Coordinator) -> Option<&'a Arc<Round>> {
        let revision =
            self.copy.header().map_or(Some(0), |own| (own.lineage == self.lineage).then_some(own.revision));
        coordinator.accepted_round().filter(|round| Some(round.from) == revision)
    }

    // -- the disk ---------------------------------------------------------------------------------

    /// Returns the last status of a peer that can vote. A replaced disk or a damaged copy cannot,
    /// however much room it has.
    fn voting_status(&self, coordinator: &Coordinator, peer: NodeId) -> Option<CopyStatus> {
        let voter = coordinator.map().members.get(&peer)?.voter_id;
        let status = self.peers.get(&peer).copied()??;
        (coordinator.runs_as(peer, voter) && !status.is_unusable()).then_some(status)
    }

    /// Returns the free space that a majority of the voters has. Voters that are away or cannot
    /// vote are left out, because they cannot be counted on.
    pub(super) fn majority_room(&self, coordinator: &Coordinator) -> Room {
        let room_of = |node| {
            if node == self.node {
                Some(self.room)
            } else {
                Some(self.voting_status(coordinator, node)?.room)
            }
        };
        let mut rooms: Vec<Room> = coordinator.map().voters().filter_map(|(node, _)| room_of(node)).collect();
        rooms.sort_unstable();
        let middle = coordinator.map().voters().count() / 2;
        rooms.get(middle).or(rooms.last()).copied().unwrap_or(Room::Enough)
    }

    /// True if this node's disk is nearly full, and a majority of the voters has room.
    pub(super) fn is_spared(&self, coordinator: &Coordinator) -> bool {
        self.room != Room::Enough && self.majority_room(coordinator) == Room::Enough
    }

    /// True if this node's disk is slow, and a majority of the voters could do without it.
    pub(super) fn is_outpaced(&self, coordinator: &Coordinator) -> bool {
        let is_faster = |node| self.voting_status(coordinator, node).is_some_and(|status| status.is_fit());
        self.slow_sync_ms > 0 && coordinator.map().can_decide(is_faster)
    }

    pub(super) fn takes_rounds(&self, coordinator: &Coordinator) -> bool {
        self.room != Room::None && !self.is_spared(coordinator)
    }

    // -- catching up ------------------------------------------------------------------------------

    fn takes_changes(&self, coordinator: &Coordinator) -> bool {
        keeps_copy(coordinator.map(), self.node) && self.takes_rounds(coordinator)
    }

    /// True if a peer's copy is newer than the own one. A damaged copy is replaced only if no
    /// revision is lost by that, because a recovery could still save its other rows.
    fn wants(&self, coordinator: &Coordinator, revision: Option<Revision>) -> bool {
        let own = self.copy.header().filter(|own| own.lineage == self.lineage).map_or(0, |own| own.revision);
        let accepted = coordinator.accepted_round().filter(|round| round.to() == own);
        revision > self.has() && revision >= Some(accepted.map_or(own, |round| round.from))
    }

    /// Returns the newest revision that this node could fetch from some peers, if there is one.
    /// Returns `None` until all of them have told their state.
    pub(crate) fn offered(
        &self,
        coordinator: &Coordinator,
        peers: &BTreeSet<NodeId>,
    ) -> Option<Option<Revision>> {
        let mut newest = None;
        for peer in peers.iter().filter(|_| coordinator.map().store.is_some()) {
            let has = self.peers.get(peer).copied().flatten()?.has;
            newest = newest.max(has.filter(|_| self.wants(coordinator, has)));
        }
        Some(newest.filter(|_| self.takes_changes(coordinator)))
    }

    pub(super) fn hear_rounds(
        &mut self,
        step: &mut StrongStep<'_>,
        name: StoreName,
        from: NodeId,
        rounds: &[Arc<Round>],
    ) {
        if let Some(Some(status)) = self.peers.get_mut(&from) {
            status.has = status.has.max(rounds.last().map(|round| round.to()));
        }
        if !self.takes_changes(step.coordinator) {
            return;
        }
        for round in rounds {
            if self.copy.apply(step.batch, name, round) {
                self.fetching = None;
            }
        }
    }

    /// Applies the accepted round, if it is the committed one. Otherwise that one is fetched.
    pub(super) fn hear_committed(
        &mut self,
        step: &mut StrongStep<'_>,
        name: StoreName,
        from: NodeId,
        term: u64,
        revision: Revision,
    ) {
        let round = step.coordinator.round_of(term, revision).cloned();
        self.hear_rounds(step, name, from, round.as_slice());
        if let Some(Some(status)) = self.peers.get_mut(&from) {
            status.has = status.has.max(Some(revision));
        }
    }

    pub(super) fn hear_part(&mut self, step: &mut StrongStep<'_>, name: StoreName, part: CopyPart) {
        let is_newer =
            self.wants(step.coordinator, Some(part.revision)) || self.planted.has(Bug::OlderCopyInstalled);
        if is_newer && self.takes_changes(step.coordinator) && self.copy.stage(step.batch, name, part) {
            self.fetching = None;
        }
    }

    pub(super) fn hear_fetch(&mut self, step: &StrongStep<'_>, fetcher: Fetcher) -> Result<(), StorageError> {
        let peer = fetcher.peer;
        let Some(header) =
            self.copy.counting(self.lineage).filter(|_| keeps_copy(step.coordinator.map(), peer))
        else {
            return Ok(());
        };
        let answer = self.source.answer(step.disk, step.batch, header, fetcher)?;
        answer.into_iter().for_each(|answer| self.send(peer, answer));
        Ok(())
    }

    /// Asks for what the copy lacks. The leader is the best source, because its next rounds follow
    /// its answer. But another source keeps a request for some time: its answer may be on its way.
    pub(super) fn fetch_due(&mut self, step: &StrongStep<'_>) {
        let leader = self.forwarder.leader().map(|leader| leader.node);
        let asked = self.fetching.filter(|fetch| fetch.patience_ms < FETCH_MS_MAX).map(|fetch| fetch.source);
        let newest = self
            .member_statuses(step.coordinator)
            .filter(|(peer, _)| leader.is_none_or(|leader| leader == *peer) || asked == Some(*peer))
            .filter(|(_, status)| self.wants(step.coordinator, status.has))
            .map(|(peer, status)| (asked == Some(peer), status.has, peer))
            .max();
        let Some((_, _, source)) = newest.filter(|_| self.takes_changes(step.coordinator)) else {
            self.fetching = None;
            return self.copy.give_up_staging();
        };
        let patience_ms = match self.fetching.filter(|fetch| fetch.source == source) {
            None => FETCH_MS,
            Some(fetch) if step.now_ms < fetch.until_ms => return,
            Some(fetch) => FETCH_MS_MAX.min(2 * fetch.patience_ms),
        };
        self.fetching = Some(OpenFetch { source, until_ms: step.now_ms + patience_ms, patience_ms });
        self.send(source, StrongContent::Fetch { has: self.has(), staged: self.copy.staged() });
    }
}

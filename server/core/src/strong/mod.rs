//! The strong store: linearizable keys, leases and queues.
//!
//! The store is plain rows, of which each data node has a copy. Any node takes a call and forwards
//! it to the coordinator's leader. The leader runs all calls that have come against its copy, and
//! proposes the changed rows as one [round](crate::cluster::round). When the voters have committed
//! it, the leader answers, and sends the round to all data nodes.
//!
//! - `request`, `encoding`, `limits`: calls and answers; `wire`: the messages;
//! - `rows`, `copy`: a copy on disk, and reads of it; `mending`, `own_copy`: its changes;
//! - `draft`, `store`, `answers`: the changes that one request makes;
//! - `deadlines`, `waiters`, `executor`: the leader's rounds; `duplicates`, `leading`: its calls;
//! - `forwarder`: the calls of this node's clients; `relay`: those of peers without a leader;
//! - `source`, `following`: copies that are behind.
//!
//! The rules beside those of the coordinator:
//!
//! - A round without changes needs no sync. Proposals are numbered, and only an answer with the
//!   present number counts.
//! - A voter accepts a proposal, also a map, only if its copy has every earlier revision. It keeps
//!   the round, and a new leader proposes it again. Only a nearly current node is made a voter.
//! - Lease deadlines are in the leader's memory. A lease that is not renewed gets checkpoints of
//!   its remaining time, from which a new leader counts. A renewal or a recovery deletes them.
//! - A voter with a nearly full disk steps aside only while a majority has room. Otherwise no
//!   leader would be left for the deletes that free space.
//! - A voter whose copy has a damaged row keeps its id, but accepts nothing and does not lead until
//!   it has fetched another copy. If no copy is as new, a recovery keeps the other rows.
//! - Heartbeats overtake rounds. So the leader repeats its proposal without the round, behind the
//!   round, and sends the round again only if the answer shows a loss.
//! - A waiter whose request times out keeps its place with its lease. Ordering waiters by lease id
//!   would let two old leases take turns for ever.

mod request;
mod limits;
mod encoding;
mod rows;
mod copy;
mod wire;
mod mending;
mod own_copy;
mod draft;
mod store;
mod answers;
mod deadlines;
mod waiters;
mod executor;
mod duplicates;
mod forwarder;
mod relay;
mod source;
mod following;
mod leading;
#[cfg(feature = "fuzzing")]
pub mod reencode;

use crate::base::id::{NodeId, OriginId, RequestId};
use crate::base::planted::Planted;
use crate::cluster::coordinator::{ClusterError, Coordinator, CopyFacts, Lineage, StoreRecovery};
use crate::cluster::room::Room;
use crate::store::storage::{Batch, Disk, Read, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use copy::{EntryChange, EntryChanges, ExportedKey, StrongCopy};
use deadlines::Deadlines;
use duplicates::Duplicates;
use executor::Executor;
use following::OpenFetch;
use forwarder::{Forwarder, KnownLeader};
pub use limits::StrongLimits;
use own_copy::{OwnCopy, StoreName};
use relay::RelayedCalls;
pub use request::{
    KeyAction, KeyOperation, KeyOutcome, LEASE_TTL_MS, LeaseId, ListedEntry, Owner, Precondition, Revision,
    StrongAnswer, StrongCall, StrongEntry, StrongError, StrongPage, StrongReply, StrongRequest, StrongValue,
};
use source::{CopySource, Fetcher};
pub use store::KEY_BYTES;
use waiters::ReplyAddress;
pub use wire::{
    CallAttempt, CopyPart, CopyStatus, ForwardedCall, ForwardedCalls, StrongContent, StrongMessage, Verdict,
};

/// The store as one node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StrongState {
    /// The leader, if this node has heard it lately.
    pub leader: Option<NodeId>,
    /// The revision of this node's copy, if it has one that counts.
    pub revision: Option<Revision>,
    /// Size of the keys and leases in this copy, in bytes.
    pub bytes: u64,
    /// The limit of that size while this node leads.
    pub bytes_max: u64,
    /// True if a row of the copy is damaged, until another copy replaces it.
    pub is_damaged: bool,
    /// The last time at which the copy had every revision of a leader that had a majority, in
    /// milliseconds of the monotonic clock.
    pub current_ms: Option<u64>,
    /// Number of calls that wait for a key or an item, if this node leads.
    pub waiting: usize,
}

/// The part of one node in the store.
#[derive(Clone, Debug)]
pub(crate) struct Strong {
    node: NodeId,
    run: OriginId,
    limits: StrongLimits,
    planted: Planted,
    /// The lineage of the map. All that is known of other nodes belongs to it.
    lineage: Lineage,
    room: Room,
    /// The time that syncs of the disk take, in milliseconds; 0 unless they stay slow.
    slow_sync_ms: u64,
    copy: OwnCopy,
    /// See [`StrongState::current_ms`].
    current_ms: Option<u64>,
    /// The connected peers, each with its last status.
    peers: BTreeMap<NodeId, Option<CopyStatus>>,
    /// The last status that all peers got, and its time in milliseconds.
    told: Option<(CopyStatus, u64)>,
    fetching: Option<OpenFetch>,
    source: CopySource,
    forwarder: Forwarder,
    relayed: RelayedCalls,
    duplicates: Duplicates,
    /// The term of a leader that hands over to this node, and the order of its waiters.
    inherited: Option<(u64, Vec<(LeaseId, u64)>)>,
    /// The state of this node as the leader.
    executor: Option<Executor>,
    /// The deadlines of an earlier term. Only a planted bug keeps any.
    old_deadlines: Deadlines,
    /// The ends of other nodes' calls in this turn.
    verdicts: Vec<(ReplyAddress, Verdict)>,
    effects: StrongEffects,
}

/// The surroundings of the step under way.
pub(crate) struct StrongStep<'a> {
    pub(crate) now_ms: u64,
    pub(crate) disk: &'a dyn Disk,
    pub(crate) batch: &'a mut Batch,
    pub(crate) coordinator: &'a mut Coordinator,
}

/// The results of a turn.
#[derive(Clone, Debug, Default)]
pub(crate) struct StrongEffects {
    pub(crate) messages: Vec<(NodeId, StrongMessage)>,
    pub(crate) answers: Vec<(RequestId, StrongAnswer)>,
    /// The calls among those whose answers need not wait for this node's disk.
    pub(crate) early: BTreeSet<RequestId>,
    /// True if a copy with writes was given up.
    pub(crate) is_dropped: bool,
    /// The damaged rows that were found.
    pub(crate) damage: Vec<StorageError>,
}

impl StrongStep<'_> {
    /// Returns the store of the map, if it has one.
    fn name(&self) -> Option<StoreName> {
        let map = self.coordinator.map();
        map.store.map(|store| StoreName { store, lineage: map.lineage })
    }
}

impl Strong {
    /// Reads the copy of this node, and tells the coordinator about it.
    pub(crate) fn open(
        disk: &dyn Read,
        coordinator: &mut Coordinator,
        (node, run): (NodeId, OriginId),
        limits: StrongLimits,
        planted: Planted,
    ) -> Result<Strong, StorageError> {
        let strong = Strong {
            node,
            run,
            limits,
            planted,
            lineage: coordinator.map().lineage,
            room: Room::Enough,
            slow_sync_ms: 0,
            copy: OwnCopy::open(disk)?,
            current_ms: None,
            peers: BTreeMap::new(),
            told: None,
            fetching: None,
            source: CopySource::default(),
            forwarder: Forwarder::default(),
            relayed: RelayedCalls::default(),
            duplicates: Duplicates::default(),
            inherited: None,
            executor: None,
            old_deadlines: Deadlines::default(),
            verdicts: Vec::new(),
            effects: StrongEffects::default(),
        };
        coordinator.set_copies(0, strong.facts(coordinator));
        Ok(strong)
    }

    pub(crate) fn state(&self) -> StrongState {
        StrongState {
            leader: self.forwarder.leader().map(|leader| leader.node),
            revision: self.has(),
            bytes: self.copy.totals().bytes,
            bytes_max: self.limits.store_bytes_max,
            is_damaged: self.copy.header().is_some_and(|header| header.is_damaged),
            current_ms: self.current_ms,
            waiting: self.executor.as_ref().map_or(0, |executor| executor.waiters.waiting()),
        }
    }

    /// Takes a client's call.
    pub(crate) fn call(&mut self, step: &StrongStep<'_>, id: RequestId, call: StrongCall) {
        if step.name().is_none() {
            return self.forwarder.answers.push((id, StrongAnswer::unconfirmed(StrongError::NotEnabled)));
        }
        self.forwarder.add(step.now_ms, id, Arc::new(call), false);
        self.forward_here(step.now_ms);
    }

    /// Answers a call now, and withdraws it if it still waits.
    pub(crate) fn cancel(&mut self, now_ms: u64, id: RequestId) {
        self.forwarder.give_up(id);
        self.forward_here(now_ms);
    }

    /// Takes note that a peer has connected or disconnected. Messages may be lost in both cases.
    pub(crate) fn set_connected(&mut self, step: &StrongStep<'_>, peer: NodeId, is_connected: bool) {
        self.peers.remove(&peer);
        self.source.reconnect(peer);
        self.forwarder.interrupt(|leader| leader.node == peer);
        self.withdraw(|address| address.node == peer);
        if is_connected {
            self.peers.insert(peer, None);
            self.greet(step, peer);
        }
    }

    pub(crate) fn set_room(&mut self, room: Room) {
        self.room = room;
    }

    pub(crate) fn set_slow_sync(&mut self, ms: u64) {
        self.slow_sync_ms = ms;
    }

    /// Takes the time of a tick.
    pub(crate) fn tick(&mut self, now_ms: u64) {
        self.forwarder.tick(now_ms);
        self.source.tick(now_ms);
        self.duplicates.tick(now_ms);
        self.executor.iter_mut().for_each(|executor| executor.tick(now_ms, &self.limits));
    }

    /// Handles a message of a peer.
    pub(crate) fn message(
        &mut self,
        step: &mut StrongStep<'_>,
        from: NodeId,
        message: StrongMessage,
    ) -> Result<(), StorageError> {
        let Some(name) = step.name().filter(|name| name.lineage == message.lineage) else { return Ok(()) };
        match message.content {
            StrongContent::Status(status) => self.hear_status(step.now_ms, from, status),
            StrongContent::Heartbeat { run, term } => {
                self.hear_heartbeat(step.now_ms, KnownLeader { node: from, run, term });
            }
            StrongContent::Committed { term, revision } => {
                self.hear_committed(step, name, from, term, revision);
            }
            StrongContent::Places { term, order } => self.inherited = Some((term, order)),
            StrongContent::Rounds(rounds) => self.hear_rounds(step, name, from, &rounds),
            StrongContent::Part(part) => self.hear_part(step, name, part),
            StrongContent::Fetch { has, staged } => {
                let part_bytes_max = self.limits.part_bytes_max;
                self.hear_fetch(
                    step,
                    Fetcher { peer: from, now_ms: step.now_ms, has, staged, part_bytes_max },
                )?;
            }
            StrongContent::Calls(calls) => self.hear_calls(step.now_ms, from, calls),
            StrongContent::Verdicts { run, verdicts } if run == self.run => {
                self.hear_verdicts(from, verdicts);
            }
            StrongContent::Verdicts { .. } => {}
        }
        Ok(())
    }

    /// Recovers the cluster on this node, with its copy of the store if there is one.
    pub(crate) fn recover(
        &mut self,
        step: &mut StrongStep<'_>,
        id: RequestId,
        accepts_loss: bool,
        wall_ms: u64,
    ) -> Result<(), StorageError> {
        let revision = self.newest(step.coordinator);
        // Of two copies at one revision, an intact one is better.
        let own = (revision, self.has().is_some());
        let statuses = self.member_statuses(step.coordinator);
        let copies = statuses.map(|(peer, status)| ((status.newest, status.has.is_some()), peer));
        let newer = copies.max().filter(|(copy, _)| *copy > own).map(|(_, peer)| peer);
        let refusal =
            if accepts_loss { newer.map(ClusterError::NewerCopy) } else { Some(ClusterError::StrongLoss) };
        let accepted = self.applicable_round(step.coordinator).cloned();
        let Some(revision) = step.coordinator.recover(id, StoreRecovery { refusal, revision, wall_ms })
        else {
            return Ok(());
        };
        let name = step.name().expect("the store was recovered");
        self.copy.recover(step.disk, step.batch, name, accepted.as_deref(), revision)
    }

    /// Takes note of a damaged row.
    pub(crate) fn damage(&mut self, batch: &mut Batch, error: StorageError) {
        if matches!(&error, StorageError::Corrupt { key, .. } if self.copy.damage(batch, key)) {
            self.effects.damage.push(error);
        }
    }

    /// True if rows of old copies are left.
    pub(crate) fn has_garbage(&self) -> bool {
        self.copy.has_garbage()
    }

    /// Deletes some rows of old copies.
    pub(crate) fn collect_garbage(&mut self, step: &mut StrongStep<'_>) -> Result<(), StorageError> {
        self.copy.collect_garbage(step.disk, step.batch)
    }

    /// Does what follows from the last change of the coordinator or of the store. To be called
    /// after each of them.
    pub(crate) fn settle(&mut self, step: &mut StrongStep<'_>) {
        let lineage = step.coordinator.map().lineage;
        if lineage != self.lineage {
            self.begin_lineage(lineage);
        }
        self.copy.keep_only(step.batch, step.coordinator.map().store);
        let Some(name) = step.name() else { return };
        self.apply_committed(step, name);
        step.coordinator.set_copies(step.now_ms, self.facts(step.coordinator));
        self.follow_office(step, name);
        self.tell_due(step);
        self.fetch_due(step);
        self.forward_here(step.now_ms);
    }

    /// Lets the rounds go that the copy had at the last call. A leader also deletes the stored
    /// answers up to a time, in milliseconds since 1970.
    pub(crate) fn erase(&mut self, until_ms: u64) {
        self.copy.age_history();
        self.executor.iter_mut().for_each(|executor| executor.erases_to_ms = Some(until_ms));
    }

    /// Deletes the oldest rounds beyond the limit of the history.
    pub(crate) fn cut_history(&mut self, step: &mut StrongStep<'_>) -> Result<(), StorageError> {
        self.copy.cut_history(step.disk, step.batch, &self.limits)
    }

    /// Ends the turn, and returns its results.
    pub(crate) fn end_turn(&mut self, now_ms: u64) -> StrongEffects {
        self.forward(now_ms);
        self.verdicts.extend(self.relayed.take_answered(&mut self.forwarder.answers));
        self.send_verdicts();
        self.effects.answers = core::mem::take(&mut self.forwarder.answers);
        self.effects.is_dropped = core::mem::take(&mut self.copy.is_dropped);
        core::mem::take(&mut self.effects)
    }

    /// Takes the ends of this node's calls. The sender has waited for a majority of the disks.
    fn hear_verdicts(&mut self, from: NodeId, verdicts: Vec<(CallAttempt, Verdict)>) {
        let earlier = self.forwarder.answers.len();
        verdicts.into_iter().for_each(|(attempt, verdict)| self.forwarder.verdict(from, attempt, verdict));
        if self.slow_sync_ms > 0 {
            self.effects.early.extend(self.forwarder.answers[earlier..].iter().map(|(id, _)| *id));
        }
    }

    /// Forgets all that belongs to the maps of another lineage.
    fn begin_lineage(&mut self, lineage: Lineage) {
        self.resign();
        self.withdraw(|_| true);
        self.forwarder.interrupt(|_| true);
        self.lineage = lineage;
        self.peers.values_mut().for_each(|status| *status = None);
        (self.current_ms, self.told, self.fetching) = (None, None, None);
        self.source = CopySource::default();
        self.copy.give_up_staging();
    }

    /// Returns the revision of the own copy, if it counts.
    fn has(&self) -> Option<Revision> {
        self.copy.has(self.lineage)
    }

    fn facts(&self, coordinator: &Coordinator) -> CopyFacts {
        let current = self.member_statuses(coordinator).filter(|(_, status)| status.is_current);
        let unusable = self.member_statuses(coordinator).filter(|(_, status)| status.is_unusable());
        let may_lag = coordinator.has_large_round();
        let lagging =
            self.member_statuses(coordinator).filter(|(_, status)| may_lag && status.has < self.has());
        let unfit = self.member_statuses(coordinator).filter(|(_, status)| !status.is_fit());
        let mut unfit: BTreeSet<NodeId> = unfit.map(|(peer, _)| peer).collect();
        // If most disks are full or slow, one of them must lead.
        if !unfit.is_empty() && !coordinator.map().can_decide(|voter| !unfit.contains(&voter)) {
            unfit.clear();
        }
        CopyFacts {
            revision: self.has().unwrap_or(0),
            is_damaged: self.copy.has_damaged(self.lineage),
            refuses_rounds: !self.takes_rounds(coordinator),
            is_spared: self.is_spared(coordinator),
            is_outpaced: self.is_outpaced(coordinator),
            has_work: self.executor.as_ref().is_some_and(|it| it.has_work(self.room_for_writes(coordinator))),
            unfit,
            current: current.map(|(peer, _)| peer).collect(),
            unusable: unusable.map(|(peer, _)| peer).collect(),
            lagging: lagging.map(|(peer, _)| peer).collect(),
        }
    }

    fn send(&mut self, to: NodeId, content: StrongContent) {
        self.effects.messages.push((to, StrongMessage { lineage: self.lineage, content }));
    }
}

//! Polls: a node asks its peers again and again what has changed, so that nothing stays missing
//! unnoticed.
//!
//! - A `Poll` goes to a peer that connects, and to all peers once in `poll_ms`. It names the
//!   changes that the node knows of already, so the next one makes up for a lost poll or report.
//! - When the holders change, levels wait for new reports. So the node polls at once, and again
//!   while peers answer that do not know of the change yet.
//! - A `Report` has the states of the replicas that have changed. It is made at the end of the
//!   turn, so everything that it says is durable when it leaves.
//! - Reports to other regions have the roots of replicas only once in [`ROOTS_MS`], because roots
//!   cannot be compressed.
//! - The node compares a reported state with its own, and pulls or repairs what it lacks. It does
//!   so again when its own replica has changed.
//!
//! A report also shows how old the data of this node can be ([`Freshness`]): what the peer had
//! acknowledged before the poll was sent is either here, or known to be lacking.

use super::freshness::Freshness;
use super::polled_peer::PolledPeer;
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::planted::Bug;
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::Coordinator;
use crate::message::{Message, PollId, PollScope, ReplicaReport, Report};
use crate::node::cluster::cluster_time::disagreement_ms;
use crate::node::cluster::membership::Membership;
use crate::node::shard::{PeerState, Shard, Shards};
use crate::node::{Node, Now, Output, Step};
use crate::store::merkle::{self, Tree};
use crate::store::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Number of peers that are polled once in `poll_ms`. With more of them each is polled less often.
const PEERS_AT_FULL_RATE: u64 = 16;
/// Interval at which the roots of changed replicas are reported to other regions, in milliseconds.
const ROOTS_MS: u64 = 10_000;
/// Time after a change of the holders in which an outdated report brings the next poll forward, in
/// milliseconds.
const HURRY_MS: u64 = 1_000;

/// The polls that this node sends and answers.
#[derive(Clone, Debug)]
pub(crate) struct Polls {
    /// The origin of this run.
    run: OriginId,
    /// The number of the last poll.
    number: u64,
    /// The time of the next poll to all peers, in milliseconds.
    due_ms: u64,
    /// The end of [`HURRY_MS`] after the last change of the holders.
    hurries_until_ms: u64,
    /// Number of changes of the own replicas in this run, plus one.
    pub(crate) changes: u64,
    /// `changes` when the changed replicas were last compared with those of the peers.
    reviewed: u64,
    /// `changes` when the roots were last due. A peer that knows fewer changes gets roots.
    rooted: u64,
    /// The time at which they are due again, in milliseconds.
    roots_due_ms: u64,
    /// The polls of peers in this turn, with the wall time of their arrival.
    to_answer: Vec<(NodeId, PollId, PollScope, u64)>,
    pub(crate) peers: BTreeMap<NodeId, PolledPeer>,
    /// The shards that are quarantined or being rebuilt.
    damaged: BTreeSet<ShardId>,
    /// Number of deltas that no other holder has reported.
    unconfirmed: u64,
    /// True if the freshness has changed in this turn.
    has_news: bool,
}

impl Polls {
    /// Returns the time for which a peer has owed a report, in milliseconds.
    pub(crate) fn waited_ms(&self, now: Now, peer: NodeId) -> u64 {
        let unanswered_ms = self.peers.get(&peer).and_then(|peer| peer.unanswered_ms);
        unanswered_ms.map_or(0, |since_ms| now.mono_ms.saturating_sub(since_ms))
    }

    pub(crate) fn new(run: OriginId) -> Polls {
        Polls {
            run,
            number: 0,
            due_ms: 0,
            hurries_until_ms: 0,
            changes: 1,
            reviewed: 0,
            rooted: 1,
            roots_due_ms: 0,
            to_answer: Vec::new(),
            peers: BTreeMap::new(),
            damaged: BTreeSet::new(),
            unconfirmed: 0,
            has_news: true,
        }
    }

    /// Returns the shortest round trip to a peer, in milliseconds; 0 before its first report.
    pub(crate) fn round_trip_ms_min(&self, peer: NodeId) -> u64 {
        self.peers.get(&peer).and_then(|peer| peer.round_trip_ms_min).unwrap_or(0)
    }

    /// The value of [`Membership::is_intact`] in the last report of a peer.
    pub(crate) fn is_intact(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.is_intact)
    }

    /// True if a peer has answered a regular poll that was sent after this time.
    pub(crate) fn has_reported_since(&self, peer: NodeId, since_ms: u64) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.freshness.covered_ms > Some(since_ms))
    }

    /// Returns the id of a new poll.
    pub(crate) fn next_id(&mut self, sent_ms: u64) -> PollId {
        self.number += 1;
        PollId { run: self.run, number: self.number, sent_ms }
    }

    /// Takes a poll. It is answered at the end of the turn.
    pub(crate) fn polled(&mut self, now: Now, from: NodeId, id: PollId, scope: PollScope) {
        self.to_answer.push((from, id, scope, now.wall_ms));
    }

    /// Polls all peers with the next tick. With `reports_all`, they report all their replicas: this
    /// node now holds shards about which it has ignored them.
    pub(crate) fn poll_soon(&mut self, reports_all: bool) {
        self.due_ms = 0;
        if reports_all {
            self.peers.values_mut().for_each(|polled| polled.changes = 0);
        }
    }

    /// Takes note that the holders have changed. A large cluster keeps its pace.
    pub(crate) fn hurry(&mut self, now_ms: u64) {
        if self.peers.len() as u64 <= PEERS_AT_FULL_RATE {
            self.hurries_until_ms = now_ms + HURRY_MS;
        }
    }

    /// Takes note that this node may lack anything of a shard.
    pub(crate) fn forget_reported(&mut self, shard: ShardId) {
        for peer in self.peers.values_mut() {
            peer.freshness.lagging.insert(shard, None);
        }
    }

    /// Forgets nodes that are neither members nor connected.
    pub(crate) fn forget_unknown(&mut self, membership: &Membership) {
        self.peers.retain(|peer, _| membership.knows(*peer));
        self.has_news = true;
    }

    /// Sets the number of deltas of a shard that no other holder has reported.
    pub(crate) fn set_unconfirmed(&mut self, state: &mut Shard, unconfirmed: u64) {
        let before = core::mem::replace(&mut state.unconfirmed, unconfirmed);
        self.unconfirmed = self.unconfirmed - before + unconfirmed;
        self.has_news |= before != unconfirmed;
    }

    /// Takes note of whether a replica is damaged.
    pub(crate) fn note_damage(&mut self, shard: ShardId, state: &Shard) {
        let is_damaged = state.replica.is_damaged();
        self.has_news |= if is_damaged { self.damaged.insert(shard) } else { self.damaged.remove(&shard) };
    }

    /// Returns the age of this node's data.
    pub(crate) fn freshness(&self, membership: &Membership) -> Freshness {
        let freshness = |node| self.peers.get(&node).map(|peer| peer.freshness.clone()).unwrap_or_default();
        Freshness {
            peers: membership.data_nodes().map(|node| (node, freshness(node))).collect(),
            damaged: self.damaged.clone(),
            unconfirmed: self.unconfirmed,
            is_returning: membership.coordinator().is_some_and(Coordinator::is_returning),
        }
    }

    /// Asks peers which replicas have changed, unless this node was removed from the cluster: then
    /// it gets no data.
    fn poll_changes(
        &mut self,
        now: Now,
        peers: &[NodeId],
        membership: &Membership,
        outputs: &mut Vec<Output>,
    ) {
        if !membership.is_member() {
            return;
        }
        let id = self.next_id(now.mono_ms);
        for to in peers {
            let scope = PollScope::ChangedSince(self.peers.get(to).map_or(0, |peer| peer.changes));
            if let Some(peer) = self.peers.get_mut(to) {
                peer.unanswered_ms.get_or_insert(now.mono_ms);
            }
            outputs.push(Output::Send { to: *to, message: Message::Poll { id, scope } });
        }
    }

    /// When it is time, lets the replicas that have changed since the last time be reported again,
    /// with their roots.
    fn roots_due(&mut self, now: Now, shards: &mut Shards, membership: &Membership) {
        let has_other_regions = || self.peers.keys().any(|peer| membership.other_region(*peer).is_some());
        if now.mono_ms < self.roots_due_ms || !has_other_regions() {
            return;
        }
        self.roots_due_ms = now.mono_ms + ROOTS_MS;
        for shard in shards.changed_since(self.rooted) {
            self.count_change(&mut shards[shard]);
        }
        self.rooted = self.changes;
    }

    fn count_change(&mut self, state: &mut Shard) {
        self.changes += 1;
        assert!(state.changed < self.changes, "a replica has a change that was not counted");
        state.changed = self.changes;
    }

    /// Ends the lag in the shards in which this node has all that a peer has reported.
    fn end_lags(&mut self, peer: NodeId, shards: &Shards) {
        let Some(PolledPeer { freshness, .. }) = self.peers.get_mut(&peer) else { return };
        freshness.lagging.retain(|shard, _| !shards[*shard].has_all_of(peer));
        let lacking = |shard: &ShardId| {
            let state = &shards[*shard];
            state.peers.get(&peer).map_or(0, |peer| state.replica.lacking(&peer.vector))
        };
        freshness.lacking = freshness.lagging.keys().map(lacking).sum();
        self.has_news = true;
    }

    /// Takes note that a peer may have learned of new holders since its report of `epoch_before`.
    /// Until then it confirmed writes for the former ones, so its earlier reports prove nothing.
    fn doubt_earlier_reports(&mut self, peer: NodeId, epoch_before: u64, shards: &Shards) {
        let Some(PolledPeer { freshness, epoch, .. }) = self.peers.get_mut(&peer) else { return };
        for (shard, covered_ms) in &mut freshness.lagging {
            let Shard { holders_since, learned_ms, .. } = shards[*shard];
            if epoch_before < holders_since && holders_since <= *epoch {
                *covered_ms = (*covered_ms).min(Some(learned_ms));
            }
        }
    }

    /// Counts the deltas of a shard that no other holder has reported.
    fn confirm(&mut self, state: &mut Shard, membership: &Membership) {
        let holders = || membership.other_holders(state.replica.shard());
        let peers = || holders().filter_map(|holder| state.peers.get(&holder));
        let nothing = VersionVector::default();
        let first = peers().next().map_or(&nothing, |peer| &peer.vector);
        let unconfirmed = state.replica.vector().later_than(first).map(|last| {
            let confirmed = peers().map(|peer| peer.vector.at(last.origin)).max().unwrap_or(0);
            last.seq.saturating_sub(confirmed)
        });
        let unconfirmed = unconfirmed.sum();
        self.set_unconfirmed(state, unconfirmed);
    }
}

/// Returns the state of a replica for a peer. An empty one always has its root, which tells it from
/// one that is out of service.
fn report(state: &Shard, to: NodeId, has_root: bool, membership: &Membership) -> ReplicaReport {
    let replica = &state.replica;
    let shard = replica.shard();
    let holders_since = membership.holders_since(shard);
    if replica.is_out_of_service() {
        return ReplicaReport { shard, vector: VersionVector::default(), root: None, holders_since };
    }
    let tree = replica.tree().filter(|_| has_root || replica.vector().is_empty());
    let root = tree.map(|tree| merkle::short(tree.root()));
    ReplicaReport { shard, vector: state.vector_for(to), root, holders_since }
}

impl Node {
    /// Polls a peer that has connected. What it reported before may be of a disk that it has lost.
    pub(crate) fn peer_up(&mut self, now: Now, peer: NodeId) {
        self.membership.set_connected(peer, true, self.cluster_time(now));
        self.pulls.up(peer);
        self.sources.peer_up(peer);
        for shard in self.shards.values_mut() {
            shard.peers.remove(&peer);
        }
        let Polls { number, peers, .. } = &mut self.polls;
        let polled = peers.entry(peer).or_default();
        polled.first = *number + 1;
        (polled.round_trip_ms_min, polled.unanswered_ms) = (None, None);
        if !self.config.planted.has(Bug::MarkOutlivesRun) {
            polled.changes = 0;
        }
        self.polls.poll_changes(now, &[peer], &self.membership, &mut self.turn.outputs);
    }

    /// Polls all peers when it is time, and looks again at the replicas that have changed here.
    pub(crate) fn poll_due(&mut self, now: Now) -> Result<(), StorageError> {
        if now.mono_ms < self.polls.due_ms {
            return Ok(());
        }
        let peers: Vec<NodeId> = self.membership.connected().collect();
        let rate = (peers.len() as u64).div_ceil(PEERS_AT_FULL_RATE).max(1);
        self.polls.due_ms = now.mono_ms + self.config.poll_ms * rate;
        self.polls.roots_due(now, &mut self.shards, &self.membership);
        let reviewed = core::mem::replace(&mut self.polls.reviewed, self.polls.changes);
        for shard in self.shards.changed_since(reviewed) {
            let Shard { replica, peers: states, .. } = &mut self.shards[shard];
            for peer in states.values_mut() {
                replica.anchors().look_up(&mut peer.vector);
            }
            for peer in &peers {
                self.on_shard(shard, |node| node.review(now, *peer, shard, false))?;
            }
            self.polls.confirm(&mut self.shards[shard], &self.membership);
            self.rest_if_long(now, shard);
        }
        self.polls.poll_changes(now, &peers, &self.membership, &mut self.turn.outputs);
        self.cut_due();
        self.forget_due(now);
        self.move_due(now);
        self.expire_due(now);
        self.first_counts_due();
        Ok(())
    }

    /// Counts the changes of this turn, answers the polls, and tells the shell how fresh the data
    /// is.
    pub(crate) fn end_polls(&mut self) {
        for shard in &self.turn.changed {
            let state = &mut self.shards[*shard];
            self.polls.count_change(state);
            self.polls.note_damage(*shard, state);
            for (peer, polled) in &mut self.polls.peers {
                let lagging = &mut polled.freshness.lagging;
                if lagging.contains_key(shard) && state.has_all_of(*peer) {
                    lagging.remove(shard);
                    self.polls.has_news = true;
                }
            }
        }
        for (to, id, scope, wall_ms) in core::mem::take(&mut self.polls.to_answer) {
            let is_committed = matches!(scope, PollScope::Committed(_));
            let (since, shards) = match scope {
                PollScope::ChangedSince(since) => (Some(since), self.shards.changed_since(since)),
                PollScope::Shards(shards) | PollScope::Committed(shards) => (None, shards),
            };
            let is_reported = |shard: &ShardId| {
                // A faulty peer may ask for a shard that does not exist.
                let is_wanted = || match since {
                    Some(_) => self.membership.role_of(to).holds(*shard, self.config.shards),
                    None => self.completeness().is_complete(*shard),
                };
                // Purges wait for the news that a former holder has deleted its copy.
                let is_gone = || since.is_some() && !self.shards[*shard].replica.is_leaving();
                (self.shards.has_copy(*shard, &self.membership) || is_gone()) && is_wanted()
            };
            let has_roots = self.membership.other_region(to).is_none()
                || since.is_some_and(|since| since < self.polls.rooted);
            let replicas = shards
                .into_iter()
                .filter(is_reported)
                .map(|shard| report(&self.shards[shard], to, has_roots, &self.membership))
                .collect();
            let (changes, epoch, is_intact) =
                (self.polls.changes, self.membership.epoch(), self.membership.is_intact());
            let key_times = self.key_window.times(&self.shards);
            let report =
                Report { id, since, is_committed, changes, wall_ms, epoch, is_intact, key_times, replicas };
            self.turn.outputs.push(Output::Send { to, message: Message::Report(report) });
        }
        if core::mem::take(&mut self.polls.has_news) {
            self.turn.outputs.push(Output::Freshness(self.freshness()));
        }
    }

    /// Takes the answer to a poll.
    pub(crate) fn reported(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        mut report: Report,
    ) -> Result<(), StorageError> {
        let is_ignored = self.membership.is_removed(from) && self.config.planted.has(Bug::RemovedIgnored);
        let Some(polled) = self.polls.peers.get_mut(&from) else { return Ok(()) };
        let is_of_connection = report.id.run == self.origin && report.id.number >= polled.first;
        if !is_of_connection || is_ignored || !self.membership.is_connected(from) {
            return Ok(());
        }
        polled.is_intact = report.is_intact;
        polled.key_times = report.key_times;
        let is_news = polled.is_news(&report);
        self.cluster_clock.hear(step.now, from, report.wall_ms, report.id.sent_ms, &self.membership);
        self.key_window.hear(step.now, self.cluster_time(step.now), report.key_times, &mut self.turn.batch);
        let is_first = report.since == Some(0);
        if report.epoch < self.membership.epoch() && step.now.mono_ms < self.polls.hurries_until_ms {
            self.polls.poll_soon(false);
        }
        report.replicas.retain(|replica| self.shards.get(replica.shard).is_some());
        for ReplicaReport { shard, vector, .. } in &mut report.replicas {
            self.shards[*shard].replica.anchors().look_up(vector);
        }
        if report.since.is_none() {
            self.hear_replicas(step, from, report)?;
        } else if is_news {
            self.take_changes(step.now, from, report, is_first)?;
        }
        self.repairs_due(step)
    }

    /// Takes the states of the replicas that have changed at a peer.
    fn take_changes(
        &mut self,
        now: Now,
        from: NodeId,
        mut report: Report,
        is_first: bool,
    ) -> Result<(), StorageError> {
        let not_held = Vec::from_iter(report.replicas.extract_if(.., |replica| !self.holds(replica.shard)));
        let Some(polled) = self.polls.peers.get_mut(&from) else { return Ok(()) };
        let epoch_before = polled.epoch;
        (polled.changes, polled.epoch) = (report.changes, report.epoch);
        polled.filling_ms = polled.filling_ms.max((!report.is_intact).then_some(report.id.sent_ms));
        let round_trip_ms = now.mono_ms.saturating_sub(report.id.sent_ms);
        (polled.freshness.round_trip_ms, polled.unanswered_ms) = (round_trip_ms, None);
        polled.round_trip_ms_min = Some(round_trip_ms.min(polled.round_trip_ms_min.unwrap_or(u64::MAX)));
        polled.freshness.clock_ahead_ms = disagreement_ms(now, report.wall_ms, round_trip_ms);
        let has_bug = self.config.planted.has(Bug::AgeFromArrival);
        let asked_ms = if has_bug { now.mono_ms } else { report.id.sent_ms };
        let covered_ms = polled.freshness.covered_ms.replace(asked_ms);
        if is_first {
            let root = Some(merkle::short(Tree::default().root()));
            let empty = PeerState { vector: VersionVector::default(), root };
            self.shards.values_mut().for_each(|shard| drop(shard.peers.insert(from, empty.clone())));
        }
        for ReplicaReport { shard, vector, root, .. } in report.replicas {
            let had_all = !is_first && self.shards[shard].has_all_of(from);
            self.shards[shard].peers.insert(from, PeerState { vector, root });
            let has_all = self.shards[shard].has_all_of(from);
            if let Some(PolledPeer { freshness, .. }) = self.polls.peers.get_mut(&from) {
                // The node may have caught up with the last report, but not with this one.
                if had_all {
                    freshness.lagging.remove(&shard);
                }
                if !has_all {
                    freshness.lagging.entry(shard).or_insert(covered_ms);
                }
            }
            // A revocation must not wait for all other shards. An empty replica accepts no token.
            let state = &self.shards[shard];
            if is_first
                && !has_all
                && shard == self.config.shards.system()
                && !state.replica.vector().is_empty()
            {
                self.turn.outputs.push(state.express_pull(from, self.config.pull_bytes_max));
            }
            self.on_shard(shard, |node| node.review(now, from, shard, is_first))?;
            self.polls.confirm(&mut self.shards[shard], &self.membership);
        }
        // A former holder hands over only a whole copy, so a damaged one needs a source.
        for ReplicaReport { shard, vector, root, .. } in not_held {
            if self.shards[shard].replica.is_out_of_service() {
                self.shards[shard].peers.insert(from, PeerState { vector, root });
                self.rebuild_from_any(now, shard);
            }
        }
        self.pull_from_all(now);
        self.polls.end_lags(from, &self.shards);
        self.polls.doubt_earlier_reports(from, epoch_before, &self.shards);
        self.coordinate(|coordinator| coordinator.measured(from, round_trip_ms));
        self.become_complete();
        if is_first {
            self.shards.ids().for_each(|shard| self.rebuild_from_any(now, shard));
        }
        Ok(())
    }

    /// Compares a replica with the state that a peer has reported, and plans to pull or repair
    /// what is lacking here.
    fn review(&mut self, now: Now, peer: NodeId, shard: ShardId, is_first: bool) -> Result<(), StorageError> {
        let state = &self.shards[shard];
        let Some(PeerState { vector, root }) = state.peers.get(&peer).cloned() else { return Ok(()) };
        if state.replica.is_out_of_service() {
            self.rebuild_from_any(now, shard);
            return Ok(());
        }
        let compared = self.compare(peer, shard, &vector, root);
        self.catch_up.assign(now, peer, &self.shards[shard], &self.membership);
        self.plan_pull(now, peer, shard, vector, is_first);
        self.rest_if_long(now, shard);
        compared
    }

    /// Returns the age of this node's data.
    pub fn freshness(&self) -> Freshness {
        self.polls.freshness(&self.membership)
    }
}

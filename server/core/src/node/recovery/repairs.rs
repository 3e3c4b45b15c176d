//! Repairs of this node's replicas: which replicas need one, from which peer, and the requests to
//! that peer.
//!
//! - A replica needs a repair when a peer's log no longer has what is lacking here, when it is
//!   empty and a peer has much, and when it is rebuilt.
//! - At most `repairs_open_max` repairs are under way.
//! - A repair that fails leaves only staged rows, which are removed in the background. The replica
//!   is not repaired from the same peer for `pull_retry_ms`.
//! - All repairs together fetch at most `repair_bytes_per_s`. While shards move here, repairs and
//!   pulls fetch at most `move_bytes_per_s` of them.

use super::open_repairs::Repair;
use crate::base::id::{Dot, NodeId, ShardId};
use crate::base::planted::Bug;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{ORIGINS_MAX, VersionVector};
use crate::message::RepairRequestId;
use crate::node::seam::Figures;
use crate::node::shard::{Job, PeerState, Shards};
use crate::node::{Node, Now, Output, Step};
use crate::repair::{Received, Receiver, RepairRequest, RepairResponse, ReplicaSnapshot, check_row};
use crate::replica::{Draft, ReplicaStatus};
use crate::store::rows::{self, ScanLimit};
use crate::store::storage::{Overlay, Snapshot, StorageError};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// Number of times that a request is sent before the repair is given up.
const TRIES_MAX: u32 = 4;
/// Time for which a replica is not repaired from a peer whose deltas it cannot count, in
/// milliseconds.
const REFUSED_REST_MS: u64 = 60_000;
/// No limit: all staged rows.
const EVERYTHING: ScanLimit = ScanLimit { rows: usize::MAX, bytes: usize::MAX };
/// Part of a second's bytes that may be fetched at once, in milliseconds.
const BURST_MS: u64 = 250;

/// Totals over the repairs of all shards.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    /// Number of repairs begun as the receiver.
    begun: u64,
    /// The time at which the fetched bytes are within the limit again, in microseconds: many
    /// answers take less than a millisecond.
    paid_until_us: u64,
}

impl Repairs {
    /// Counts fetched bytes.
    pub(crate) fn pay(&mut self, now: Now, bytes: u64, bytes_per_s: u64) {
        let paid_us = bytes.saturating_mul(1_000_000) / bytes_per_s.max(1);
        let now_us = now.mono_ms.saturating_mul(1_000);
        self.paid_until_us = self.paid_until_us.max(now_us).saturating_add(paid_us);
    }

    /// Takes back what was counted too much.
    pub(crate) fn refund(&mut self, bytes: u64, bytes_per_s: u64) {
        let paid_us = bytes.saturating_mul(1_000_000) / bytes_per_s.max(1);
        self.paid_until_us = self.paid_until_us.saturating_sub(paid_us);
    }

    /// Ends the waits that an earlier limit has caused. They may last for days if it was far too
    /// low.
    pub(crate) fn end_waits(&mut self, now: Now, shards: &mut Shards) {
        self.paid_until_us = 0;
        for repair in shards.values_mut().filter_map(|shard| shard.repair.as_mut()) {
            repair.asked_ms = repair.asked_ms.min(now.mono_ms);
        }
    }

    /// Returns the time until the fetched bytes are within the limit again, in milliseconds.
    pub(crate) fn wait_ms(&self, now: Now) -> u64 {
        (self.paid_until_us / 1_000).saturating_sub(now.mono_ms)
    }
}

/// Judgement on a source, by its version vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offer {
    /// It has something that is lacking here.
    Good,
    /// It has nothing that is lacking here: that has arrived meanwhile.
    Nothing,
    /// It has more origins than a version vector can count, or deltas of this very run.
    NotCountable,
}

impl Node {
    /// Names a peer from which a replica can be repaired.
    pub(crate) fn want_repair(&mut self, now: Now, shard: ShardId, from: NodeId) {
        self.shards[shard].sources.entry(from).or_insert(now.mono_ms);
        self.update_jobs(shard);
    }

    /// Gives up the repairs from and to a peer: its connection is lost, or is a new one.
    pub(crate) fn end_repairs_with(&mut self, step: Step<'_>, peer: NodeId) -> Result<(), StorageError> {
        for shard in self.shards.ids() {
            let state = &mut self.shards[shard];
            let is_source = state.repair.as_ref().is_some_and(|repair| repair.from == peer);
            let was_named = state.sources.remove(&peer).is_some();
            let was_served = state.receivers.remove(&peer).is_some();
            if is_source || was_named || was_served {
                self.on_shard(shard, |node| if is_source { node.abort_repair(step, shard) } else { Ok(()) })?;
            }
        }
        Ok(())
    }

    /// Drops idle snapshots, repeats requests that were not answered in time, and starts repairs.
    pub(crate) fn repairs_due(&mut self, step: Step<'_>) -> Result<(), StorageError> {
        for job in [Job::ServeRepair, Job::AwaitAnswer] {
            let shards: Vec<ShardId> = self.jobs.shards(job).collect();
            shards.into_iter().try_for_each(|shard| self.do_job(step, shard, job))?;
        }
        let open = self.jobs.shards(Job::AwaitAnswer).count();
        let free = self.config.repairs_open_max.saturating_sub(open);
        let can_start = |shard: &ShardId| self.next_source(step.now, *shard).is_some();
        let next: Vec<ShardId> = self.jobs.shards(Job::StartRepair).filter(can_start).take(free).collect();
        next.into_iter().try_for_each(|shard| self.do_job(step, shard, Job::StartRepair))
    }

    /// Returns the nearest peer from which a replica can be repaired now; `None` also if the
    /// replica is not ready for a repair.
    fn next_source(&self, now: Now, shard: ShardId) -> Option<NodeId> {
        let state = &self.shards[shard];
        let replica = &state.replica;
        let rebuilds = state.rebuild_origin.is_some();
        let is_ready = match replica.status() {
            ReplicaStatus::InService => replica.tree().is_some() && self.holds(shard),
            ReplicaStatus::Quarantined => rebuilds,
            _ => false,
        };
        if !self.has_room_for(shard) || !is_ready || replica.is_frozen() || state.has_staged {
            return None;
        }
        let can_help = |peer: NodeId| !rebuilds || state.can_rebuild_from(peer, &self.membership);
        let due = state.sources.iter().filter(|(peer, from_ms)| **from_ms <= now.mono_ms && can_help(**peer));
        let distance_ms = |peer| self.polls.peers.get(peer).map(|peer| peer.freshness.round_trip_ms);
        due.map(|(peer, from_ms)| (distance_ms(peer), *from_ms, *peer)).min().map(|(.., peer)| peer)
    }

    /// Starts a repair, unless what was lacking has arrived meanwhile.
    pub(crate) fn start_repair(&mut self, now: Now, shard: ShardId) {
        let Some(from) = self.next_source(now, shard) else { return };
        let state = &mut self.shards[shard];
        let rebuilds = state.rebuild_origin.is_some();
        let is_current = |peer: &PeerState| !state.replica.lacks(&peer.vector);
        if !rebuilds && state.peers.get(&from).is_some_and(is_current) {
            state.sources.remove(&from);
            return;
        }
        let have = if rebuilds { VersionVector::default() } else { state.replica.vector().clone() };
        self.repairs.begun += 1;
        let repair = self.origin.0.wrapping_add(self.repairs.begun);
        let repair = state.repair.insert(Box::new(Repair {
            from,
            request: RepairRequestId { repair, snapshot: 0, number: 0 },
            ask: RepairRequest::Open { have },
            asked_ms: now.mono_ms,
            is_sent: false,
            queued_ms: 0,
            tries: 0,
            receiver: Receiver::new(shard),
            figures: Figures { ms: now.mono_ms, ..Figures::default() },
        }));
        self.turn.outputs.push(repair.send(now.mono_ms, shard));
    }

    /// Sends a request that had to wait, and repeats one that was not answered in time.
    pub(crate) fn repeat_request(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let Some(repair) = &mut self.shards[shard].repair else { return Ok(()) };
        if repair.receiver.is_listing() || repair.receiver.is_complete() {
            return Ok(());
        }
        let wait_ms = if repair.is_sent { self.config.pull_retry_ms << repair.tries.min(8) } else { 0 };
        if repair.asked_ms.max(repair.queued_ms).saturating_add(wait_ms) > step.now.mono_ms {
            return Ok(());
        }
        if repair.is_sent && repair.tries >= TRIES_MAX {
            return self.abort_repair(step, shard);
        }
        self.turn.outputs.push(repair.send(step.now.mono_ms, shard));
        Ok(())
    }

    /// Sends the next request of a repair: at once, or when the fetched bytes are within the limit
    /// again.
    fn ask_next(&mut self, now: Now, shard: ShardId, ask: RepairRequest) {
        let Some(repair) = &mut self.shards[shard].repair else { return };
        repair.ask = ask;
        repair.request.number += 1;
        repair.tries = 0;
        let wait_ms = self.repairs.wait_ms(now);
        if wait_ms > BURST_MS {
            repair.asked_ms = now.mono_ms + wait_ms - BURST_MS;
            repair.is_sent = false;
        } else {
            self.turn.outputs.push(repair.send(now.mono_ms, shard));
        }
    }

    /// Takes the answer of a source.
    pub(crate) fn repair_answered(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        request: RepairRequestId,
        mut answer: RepairResponse,
    ) -> Result<(), StorageError> {
        let state = &mut self.shards[shard];
        let Some(repair) = &mut state.repair else { return Ok(()) };
        let own = repair.request;
        let is_expected = repair.is_sent
            && repair.from == from
            && own.repair == request.repair
            && own.number == request.number
            && (own.number == 0 || own.snapshot == request.snapshot);
        if !is_expected {
            return Ok(());
        }
        if let RepairResponse::Refused(_) = answer {
            return self.abort_repair(step, shard);
        }
        let opens = repair.receiver.is_opening() && matches!(answer, RepairResponse::Opened { .. });
        if opens {
            let replica = &mut state.replica;
            if let RepairResponse::Opened { vector, anchors, .. } = &mut answer {
                let are_known = replica.learn_anchors(&mut self.turn.batch, core::mem::take(anchors));
                if !are_known || !replica.anchors().look_up(vector) {
                    return self.abort_repair(step, shard);
                }
                for peer in state.peers.values_mut() {
                    replica.anchors().look_up(&mut peer.vector);
                }
            }
            if !replica.range_tombstones().is_empty() && !replica.is_out_of_service() {
                // A large removal has begun here meanwhile. It is purged first.
                return self.abort_repair(step, shard);
            }
            // A damaged replica is repaired as if it were empty.
            let tree = replica.tree().filter(|_| !replica.is_out_of_service()).cloned().unwrap_or_default();
            replica.freeze(true);
            let rows = Snapshot::take(step.disk, &self.turn.batch);
            repair.receiver.freeze(ReplicaSnapshot { rows, tree });
        }
        let Some(received) = repair.receiver.take(answer) else { return Ok(()) };
        repair.request.snapshot = request.snapshot;
        repair.figures.requests += 1;
        let asked_ms = repair.asked_ms;
        self.note_queued(step.now, from, asked_ms);
        let offer = if opens { self.judge_source(shard, from) } else { Offer::Good };
        if offer != Offer::Good {
            self.abort_repair(step, shard)?;
            let sources = &mut self.shards[shard].sources;
            if offer == Offer::Nothing {
                sources.remove(&from);
            } else if let Some(from_ms) = sources.get_mut(&from) {
                *from_ms = step.now.mono_ms.saturating_add(REFUSED_REST_MS);
            }
            return Ok(());
        }
        if !self.stage(step, shard, &received)? {
            return self.abort_repair(step, shard);
        }
        match received.ask {
            Some(ask) => self.ask_next(step.now, shard, ask),
            None => self.complete_repair(step, shard)?,
        }
        Ok(())
    }

    /// Gives more time to the requests to a peer that followed one which it has answered now.
    fn note_queued(&mut self, now: Now, from: NodeId, asked_ms: u64) {
        for shard in self.jobs.shards(Job::AwaitAnswer) {
            let Some(repair) = &mut self.shards[shard].repair else { continue };
            if repair.from == from && repair.is_sent && repair.asked_ms >= asked_ms {
                repair.queued_ms = now.mono_ms;
            }
        }
    }

    /// Judges by the version vector of a source if the repair is worth it.
    fn judge_source(&mut self, shard: ShardId, from: NodeId) -> Offer {
        let state = &self.shards[shard];
        let Some(repair) = &state.repair else { return Offer::Nothing };
        let theirs = repair.receiver.theirs().clone();
        let replica = &state.replica;
        let author = replica.author();
        if theirs.at(author) > replica.vector().at(author) {
            let dot = Dot::new(author, theirs.at(author));
            self.turn.outputs.push(Output::OriginShared { shard, dot, from });
            return Offer::NotCountable;
        }
        let mut both = replica.vector().clone();
        both.join(&theirs);
        let with_author = both.len() + usize::from(both.at(author) == 0);
        let fits = with_author <= ORIGINS_MAX;
        let is_useful = if !replica.is_out_of_service() {
            replica.lacks(&theirs)
        } else if theirs.is_empty() {
            state.is_log_enough(&self.membership)
        } else {
            // The replica will remove its rows. Those of the source and the own log must cover all
            // that it had.
            theirs.includes(replica.low())
        };
        match (is_useful, fits) {
            (false, _) => Offer::Nothing,
            (true, false) => Offer::NotCountable,
            (true, true) => Offer::Good,
        }
    }

    /// Stages the rows of an answer. Returns false if one of them cannot be a row of this shard.
    fn stage(&mut self, step: Step<'_>, shard: ShardId, received: &Received) -> Result<bool, StorageError> {
        let moves = self.membership.moves_here(shard);
        let bytes_per_s = self.config.bytes_per_s(moves);
        let Node { repairs, shards, turn, config, .. } = self;
        let state = &mut shards[shard];
        let Some(repair) = &mut state.repair else { return Ok(false) };
        let theirs = repair.receiver.theirs();
        if !received.rows.iter().all(|row| check_row(config.shards, shard, row, theirs)) {
            return Ok(false);
        }
        state.has_staged = true;
        let mut bytes = 0;
        for row in &received.rows {
            rows::put_staged(&mut turn.batch, shard, row.at.space, &row.at.row, Some(&row.canonical));
            bytes += (row.at.row.len() + row.canonical.len()) as u64;
        }
        for known in &received.differ {
            let above = Overlay { disk: step.disk, batch: &turn.batch };
            let is_staged = rows::is_staged(&above, shard, known.at.space, &known.at.row);
            if is_staged.is_err() {
                turn.batch.roll_back();
            }
            if !is_staged? {
                rows::put_staged(&mut turn.batch, shard, known.at.space, &known.at.row, None);
                repair.figures.absent += 1;
            }
        }
        turn.batch.keep();
        repair.figures.rows += received.rows.len() as u64;
        repair.figures.row_bytes += bytes;
        repairs.pay(step.now, bytes, bytes_per_s);
        Ok(true)
    }

    /// Installs the staged rows if all that differs is staged: few rows at once, and many in
    /// portions.
    fn complete_repair(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let state = &self.shards[shard];
        let Some(repair) = state.repair.as_ref().filter(|repair| repair.receiver.is_complete()) else {
            return Ok(());
        };
        let Figures { rows, absent, row_bytes, .. } = repair.figures;
        let is_small = rows + absent <= self.config.install_rows_max as u64
            && row_bytes <= self.config.install_bytes_max;
        let reported = state.peers.get(&repair.from).map(|peer| &peer.vector);
        let theirs = match reported.filter(|_| self.config.planted.has(Bug::RepairVectorNewer)) {
            Some(newer) if newer.includes(repair.receiver.theirs()) => newer.clone(),
            _ => repair.receiver.theirs().clone(),
        };
        if state.replica.is_out_of_service() {
            self.begin_emptying(shard, theirs);
        } else if is_small {
            self.install(step, shard, theirs, EVERYTHING)?;
        } else {
            self.shards[shard].replica.count_if_empty(&mut self.turn.batch);
            self.shards[shard].replica.begin_installing(&mut self.turn.batch, theirs);
            self.turn.changed.insert(shard);
        }
        Ok(())
    }

    /// Installs staged rows. After the last one the replica has all that the source had.
    pub(crate) fn install(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        theirs: VersionVector,
        limit: ScanLimit,
    ) -> Result<(), StorageError> {
        let Step { now, disk } = step;
        self.end_purge(shard);
        self.news.miss(shard);
        let state = &mut self.shards[shard];
        let accepts =
            matches!(state.replica.status(), ReplicaStatus::InService | ReplicaStatus::Installing { .. });
        assert!(accepts, "{shard:?} installs rows while it is {:?}", state.replica.status());
        let mut draft = Draft { disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let installed = state.replica.install(&mut draft, &theirs, limit)?;
        self.clock.observe(installed.hlc, self.cluster_clock.wall_ms(now), self.config.clock_skew_ms_max);
        if !installed.all {
            return Ok(());
        }
        let newest = match &state.repair {
            Some(repair) => repair.receiver.newest().clone(),
            // The node was restarted since, and knows only the version vector.
            None => Frontier::new(&theirs, &theirs.anchored_past()),
        };
        let deltas = state.replica.take_over(&mut draft, &theirs, &newest);
        assert!(state.replica.vector().includes(&theirs), "{shard:?} lacks deltas whose rows it has");
        assert!(!state.replica.is_frozen(), "{shard:?} is repaired, and accepts no deltas");
        state.has_staged = false;
        self.applied = self.applied.wrapping_add(deltas);
        self.turn.changed.insert(shard);
        if let Some(repair) = state.repair.take() {
            state.sources.remove(&repair.from);
            let ms = now.mono_ms.saturating_sub(repair.figures.ms);
            let figures = Figures { deltas, ms, ..repair.figures };
            self.turn.outputs.push(Output::Repaired { shard, from: repair.from, figures });
            self.turn.outputs.push(repair.close(shard));
        }
        self.apply_parked(step, shard)
    }

    /// Gives a repair up; it has changed nothing but staged rows. A repair whose rows are being
    /// installed goes on, because it needs its source no more.
    fn abort_repair(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let state = &mut self.shards[shard];
        let is_installing = matches!(
            state.replica.status(),
            ReplicaStatus::Emptying { .. } | ReplicaStatus::Installing { .. }
        );
        let Some(repair) = state.repair.take_if(|_| !is_installing) else { return Ok(()) };
        if let Some(from_ms) = state.sources.get_mut(&repair.from) {
            *from_ms = step.now.mono_ms.saturating_add(self.config.pull_retry_ms);
        }
        state.replica.freeze(false);
        self.turn.outputs.push(repair.close(shard));
        self.turn.outputs.push(Output::RepairAborted { shard, from: repair.from });
        self.apply_parked(step, shard)
    }

    /// Gives up the repairs that are still fetching rows, because there is no room for more.
    pub(crate) fn abort_repairs(&mut self, step: Step<'_>) -> Result<(), StorageError> {
        let shards: Vec<ShardId> = self.jobs.shards(Job::AwaitAnswer).collect();
        for shard in shards {
            self.on_shard(shard, |node| node.abort_repair(step, shard))?;
        }
        Ok(())
    }

    /// Lists a portion of the own rows that the next request names to the source.
    pub(crate) fn list_rows(&mut self, now: Now, shard: ShardId) -> Result<(), StorageError> {
        let Node { shards, origins, config, .. } = self;
        let Some(repair) = &mut shards[shard].repair else { return Ok(()) };
        let ask =
            repair.receiver.list_on(origins, config.seed, config.repair_known_max, config.portion_rows)?;
        if let Some(ask) = ask {
            self.ask_next(now, shard, ask);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::OriginId;
    use crate::node::Config;
    use crate::store::storage::MemStorage;

    #[test]
    fn a_replica_is_fetched_from_the_nearest_peer() {
        let disk = MemStorage::default();
        let mut node = Node::open(Config::default(), &disk, OriginId(1)).expect("an empty disk");
        let (now, shard) = (Now { mono_ms: 0, wall_ms: 0 }, ShardId(0));
        for (peer, round_trip_ms) in [(2, 80), (3, 1), (4, 40)] {
            node.polls.peers.entry(NodeId(peer)).or_default().freshness.round_trip_ms = round_trip_ms;
            node.want_repair(now, shard, NodeId(peer));
        }
        assert_eq!(node.next_source(now, shard), Some(NodeId(3)));
    }
}

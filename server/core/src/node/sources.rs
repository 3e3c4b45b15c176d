//! Repairs of peers' replicas, with this node as the source: it keeps a snapshot and answers from
//! it.
//!
//! - The node keeps at most `repairs_open_max` snapshots. A peer that asks for a further one is
//!   told to retry.
//! - A snapshot is dropped when its receiver closes it, disconnects, asks for another one, or has
//!   asked nothing for `repair_idle_ms`.
//! - A repair has one answer under way. So on a long link the answers grow: the repairs of a peer
//!   share a [`Window`](super::window::Window).

use super::open_repairs::RepairSource;
use super::shard::{Job, Shard};
use super::window::Arrival;
use super::{Node, Now, Output, Step};
use crate::id::{NodeId, ShardId};
use crate::message::{Message, RepairRequestId};
use crate::repair::{ReadOptions, RepairRefusal, RepairRequest, RepairResponse, Source};
use crate::storage::{Snapshot, StorageError};
use crate::version_vector::VersionVector;
use alloc::vec::Vec;

impl Node {
    /// Answers a request of a receiver, or begins to read rows for the answer.
    pub(super) fn repair_asked(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        request: RepairRequestId,
        ask: &RepairRequest,
    ) {
        let bytes_max = self.answer_bytes_max(step.now, from, shard, request, ask);
        let receivers = &mut self.shards[shard].receivers;
        let Some(open) = receivers.get_mut(&from).filter(|open| open.request.repair == request.repair) else {
            match ask {
                RepairRequest::Open { have } => self.open_source(step, from, shard, request, have),
                RepairRequest::Close => {}
                _ => self.answer_repair(from, shard, request, RepairResponse::Refused(RepairRefusal::Gone)),
            }
            return;
        };
        if request.number < open.request.number {
            return;
        }
        match ask {
            RepairRequest::Open { .. } => {
                let first = open.request;
                let answer = open.source.opened();
                self.answer_repair(from, shard, first, answer);
            }
            _ if request.snapshot != open.request.snapshot => {
                self.answer_repair(from, shard, request, RepairResponse::Refused(RepairRefusal::Gone));
            }
            RepairRequest::Close => drop(receivers.remove(&from)),
            ask => {
                let repeats = request.number == open.request.number;
                let is_read = repeats && open.is_reading();
                open.request = request;
                open.asked_ms = step.now.mono_ms;
                open.bytes_max = bytes_max;
                if !is_read && let Some(answer) = open.source.ask(ask, repeats) {
                    self.answer_repair(from, shard, request, answer);
                }
            }
        }
    }

    /// Returns the maximum size of the answer to a request. A request for more rows shows how long
    /// the answer before has taken.
    fn answer_bytes_max(
        &mut self,
        now: Now,
        from: NodeId,
        shard: ShardId,
        request: RepairRequestId,
        ask: &RepairRequest,
    ) -> usize {
        let Node { shards, jobs, polls, config, .. } = self;
        let round_trip_ms = polls.round_trip_ms_min(from);
        let (Some(open), Some(peer)) = (shards[shard].receivers.get(&from), polls.peers.get_mut(&from))
        else {
            return config.pull_bytes_max;
        };
        let served = || jobs.shards(Job::ServeRepair).filter_map(|shard| shards[shard].receivers.get(&from));
        if matches!(ask, RepairRequest::More { .. }) && request.number > open.request.number {
            let open_bytes = served().map(|open| open.bytes_max).sum();
            let took_ms = now.mono_ms.saturating_sub(open.asked_ms);
            peer.served.adapt(Arrival { bytes: open.bytes_max, open_bytes, took_ms, round_trip_ms });
        }
        let others = served().map(|open| open.bytes_max).sum::<usize>().saturating_sub(open.bytes_max);
        let share = config.window_bytes_max / config.repairs_open_max.max(1);
        peer.served.bytes().saturating_sub(others).min(share).max(config.pull_bytes_max)
    }

    fn open_source(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        request: RepairRequestId,
        have: &VersionVector,
    ) {
        let open = self.jobs.shards(Job::ServeRepair).map(|shard| self.shards[shard].receivers.len());
        let state = &self.shards[shard];
        let is_busy =
            open.sum::<usize>() >= self.config.repairs_open_max && !state.receivers.contains_key(&from);
        let tree = state.replica.tree().filter(|_| !state.replica.is_out_of_service());
        let Some(tree) = tree.filter(|_| !is_busy) else {
            let why = if is_busy { RepairRefusal::Busy } else { RepairRefusal::NotReady };
            return self.answer_repair(from, shard, request, RepairResponse::Refused(why));
        };
        let rows = Snapshot::take(step.disk, &self.turn.batch);
        let source = Source::new(&state.replica, rows, tree.clone(), have);
        self.repairs.snapshots += 1;
        let snapshot = self.origin.0.wrapping_add(self.repairs.snapshots);
        let request = RepairRequestId { snapshot, ..request };
        let opened = source.opened();
        let open = RepairSource {
            request,
            source,
            asked_ms: step.now.mono_ms,
            bytes_max: self.config.pull_bytes_max,
        };
        self.shards[shard].receivers.insert(from, open);
        self.answer_repair(from, shard, request, opened);
    }

    fn answer_repair(
        &mut self,
        to: NodeId,
        shard: ShardId,
        request: RepairRequestId,
        answer: RepairResponse,
    ) {
        self.turn.outputs.push(Output::Send { to, message: Message::Answer { shard, id: request, answer } });
    }

    /// Reads a portion of the rows that receivers have asked for.
    pub(super) fn read_rows(&mut self, shard: ShardId) -> Result<(), StorageError> {
        let Node { shards, origins, config, .. } = self;
        let mut answers = Vec::new();
        for (to, open) in &mut shards[shard].receivers {
            let portion = ReadOptions {
                seed: config.seed,
                rows_max: config.portion_rows,
                portion_bytes_max: config.pull_bytes_max,
                bytes_max: open.bytes_max,
            };
            let answer = open.source.read_on(origins, portion)?;
            answers.extend(answer.map(|answer| (*to, open.request, answer)));
        }
        for (to, request, answer) in answers {
            self.answer_repair(to, shard, request, answer);
        }
        Ok(())
    }

    /// Drops snapshots for which no receiver has asked for a long time.
    pub(super) fn drop_idle_snapshots(&mut self, now: Now, shard: ShardId) {
        let idle_ms = self.config.repair_idle_ms;
        let Shard { receivers, .. } = &mut self.shards[shard];
        receivers.retain(|_, open| open.asked_ms.saturating_add(idle_ms) > now.mono_ms);
    }
}

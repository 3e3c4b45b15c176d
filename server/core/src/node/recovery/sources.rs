//! Repairs of peers' replicas, with this node as the source: it keeps a snapshot and answers from
//! it.
//!
//! - The node keeps at most `repairs_open_max` snapshots. A peer that asks for a further one is
//!   told to retry.
//! - A snapshot is dropped when its receiver closes it, disconnects, asks for another one, or has
//!   asked nothing for `repair_idle_ms`.
//! - A repair has one answer under way. So on a long link the answers grow: the repairs of a peer
//!   share a [`Window`].

use super::open_repairs::RepairSource;
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::causal::version_vector::VersionVector;
use crate::message::{Message, RepairRequestId};
use crate::node::cluster::membership::Membership;
use crate::node::replication::window::{Arrival, Window};
use crate::node::shard::{Job, JobQueue, Shard, Shards};
use crate::node::{Config, Node, Output, Step};
use crate::repair::{ReadOptions, RepairRefusal, RepairRequest, RepairResponse, Source};
use crate::store::rows::Origins;
use crate::store::storage::{Snapshot, StorageError};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The state that the repairs of peers share over all shards. Each snapshot is in its [`Shard`],
/// because jobs follow from it.
#[derive(Clone, Debug)]
pub(crate) struct Sources {
    /// The origin of this run.
    origin: OriginId,
    /// Number of snapshots taken.
    snapshots: u64,
    /// The window for the answers to each peer.
    windows: BTreeMap<NodeId, Window>,
}

/// The arrival of a receiver's request.
#[derive(Clone, Copy, Debug)]
struct ReceiverRequest<'a> {
    from: NodeId,
    shard: ShardId,
    id: RepairRequestId,
    ask: &'a RepairRequest,
    now_ms: u64,
    /// The shortest round trip to the receiver, in milliseconds.
    round_trip_ms: u64,
}

impl Sources {
    pub(crate) fn new(origin: OriginId) -> Sources {
        Sources { origin, snapshots: 0, windows: BTreeMap::new() }
    }

    /// Gives a new window to a peer that has connected.
    pub(crate) fn peer_up(&mut self, peer: NodeId) {
        self.windows.insert(peer, Window::default());
    }

    /// Forgets nodes that are neither members nor connected.
    pub(crate) fn forget_unknown(&mut self, membership: &Membership) {
        self.windows.retain(|peer, _| membership.knows(*peer));
    }

    /// Returns the answer to a request; `None` if it needs none, or if rows must be read first.
    fn answer(
        &mut self,
        request: ReceiverRequest<'_>,
        shards: &mut Shards,
        jobs: &JobQueue,
        config: &Config,
        take_snapshot: impl FnOnce() -> Snapshot,
    ) -> Option<Output> {
        let ReceiverRequest { from, shard, id, ask, .. } = request;
        let bytes_max = self.answer_bytes_max(request, shards, jobs, config);
        let receivers = &mut shards[shard].receivers;
        if receivers.get(&from).is_some_and(|open| open.request.repair == id.repair) {
            return continue_repair(request, receivers, bytes_max);
        }
        match ask {
            RepairRequest::Open { have } => {
                let is_new = !receivers.contains_key(&from);
                let open: usize =
                    jobs.shards(Job::ServeRepair).map(|shard| shards[shard].receivers.len()).sum();
                assert!(open <= config.repairs_open_max, "the node keeps {open} snapshots");
                if is_new && open == config.repairs_open_max {
                    return Some(request.refuse(RepairRefusal::Busy));
                }
                Some(self.open(request, have, &mut shards[shard], config, take_snapshot))
            }
            RepairRequest::Close => None,
            _ => Some(request.refuse(RepairRefusal::Gone)),
        }
    }

    /// Returns the maximum size of the answer to a request. A request for more rows shows how long
    /// the answer before has taken.
    fn answer_bytes_max(
        &mut self,
        request: ReceiverRequest<'_>,
        shards: &Shards,
        jobs: &JobQueue,
        config: &Config,
    ) -> usize {
        let ReceiverRequest { from, shard, id, ask, now_ms, round_trip_ms } = request;
        let (Some(open), Some(window)) = (shards[shard].receivers.get(&from), self.windows.get_mut(&from))
        else {
            return config.pull_bytes_max;
        };
        let served = jobs.shards(Job::ServeRepair).filter_map(|shard| shards[shard].receivers.get(&from));
        let open_bytes: usize = served.map(|open| open.bytes_max).sum();
        if matches!(ask, RepairRequest::More { .. }) && id.number > open.request.number {
            let took_ms = now_ms.saturating_sub(open.asked_ms);
            window.adapt(Arrival { bytes: open.bytes_max, open_bytes, took_ms, round_trip_ms });
        }
        let others = open_bytes.saturating_sub(open.bytes_max);
        let share = config.window_bytes_max / config.repairs_open_max.max(1);
        window.bytes().saturating_sub(others).min(share).max(config.pull_bytes_max)
    }

    /// Takes a snapshot for a receiver, in place of its earlier one. Returns the answer.
    fn open(
        &mut self,
        request: ReceiverRequest<'_>,
        have: &VersionVector,
        state: &mut Shard,
        config: &Config,
        take_snapshot: impl FnOnce() -> Snapshot,
    ) -> Output {
        let ReceiverRequest { from, shard, id, now_ms, .. } = request;
        let Some(tree) = state.replica.tree().filter(|_| !state.replica.is_out_of_service()) else {
            return request.refuse(RepairRefusal::NotReady);
        };
        let source = Source::new(&state.replica, take_snapshot(), tree.clone(), have);
        assert!(!source.is_reading(), "a new source of {shard:?} reads rows that nobody has asked for");
        self.snapshots += 1;
        let id = RepairRequestId { snapshot: self.origin.0.wrapping_add(self.snapshots), ..id };
        let opened = source.opened();
        let open = RepairSource { request: id, source, asked_ms: now_ms, bytes_max: config.pull_bytes_max };
        state.receivers.insert(from, open);
        send_answer(from, shard, id, opened)
    }
}

impl ReceiverRequest<'_> {
    fn refuse(self, why: RepairRefusal) -> Output {
        send_answer(self.from, self.shard, self.id, RepairResponse::Refused(why))
    }
}

/// Takes a request of a repair that is open. Returns the answer, if it is known at once.
fn continue_repair(
    request: ReceiverRequest<'_>,
    receivers: &mut BTreeMap<NodeId, RepairSource>,
    bytes_max: usize,
) -> Option<Output> {
    let ReceiverRequest { from, shard, id, ask, now_ms, .. } = request;
    let open = receivers.get_mut(&from).filter(|open| id.number >= open.request.number)?;
    assert_eq!(open.request.repair, id.repair, "a request continues another repair");
    match ask {
        RepairRequest::Open { .. } => Some(send_answer(from, shard, open.request, open.source.opened())),
        _ if id.snapshot != open.request.snapshot => Some(request.refuse(RepairRefusal::Gone)),
        RepairRequest::Close => {
            receivers.remove(&from);
            None
        }
        ask => {
            let repeats = id.number == open.request.number;
            open.request = id;
            open.asked_ms = now_ms;
            open.bytes_max = bytes_max;
            if repeats && open.is_reading() {
                return None;
            }
            open.source.ask(ask, repeats).map(|answer| send_answer(from, shard, id, answer))
        }
    }
}

/// Reads a portion of the rows that receivers have asked for. Returns the complete answers.
pub(crate) fn read_rows(
    state: &mut Shard,
    origins: &Origins,
    config: &Config,
) -> Result<Vec<Output>, StorageError> {
    let mut answers = Vec::new();
    for (to, open) in &mut state.receivers {
        let portion = ReadOptions {
            seed: config.seed,
            rows_max: config.portion_rows,
            portion_bytes_max: config.pull_bytes_max,
            bytes_max: open.bytes_max,
        };
        let answer = open.source.read_on(origins, portion)?;
        answers.extend(answer.map(|answer| send_answer(*to, state.replica.shard(), open.request, answer)));
    }
    Ok(answers)
}

/// Drops snapshots for which no receiver has asked for `idle_ms`.
pub(crate) fn drop_idle(state: &mut Shard, now_ms: u64, idle_ms: u64) {
    state.receivers.retain(|_, open| open.asked_ms.saturating_add(idle_ms) > now_ms);
}

fn send_answer(to: NodeId, shard: ShardId, id: RepairRequestId, answer: RepairResponse) -> Output {
    Output::Send { to, message: Message::Answer { shard, id, answer } }
}

impl Node {
    /// Answers a request of a receiver, or begins to read rows for the answer.
    pub(crate) fn repair_asked(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        id: RepairRequestId,
        ask: &RepairRequest,
    ) {
        let round_trip_ms = self.polls.round_trip_ms_min(from);
        let request = ReceiverRequest { from, shard, id, ask, now_ms: step.now.mono_ms, round_trip_ms };
        let take_snapshot = || Snapshot::take(step.disk, &self.turn.batch);
        let answer = self.sources.answer(request, &mut self.shards, &self.jobs, &self.config, take_snapshot);
        self.turn.outputs.extend(answer);
    }
}

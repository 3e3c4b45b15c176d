//! The calls for queue databases: they wait for a round, and their replies wait for its verdict.
//!
//! A connection has one job under way, and HTTP limits its open requests. That bounds both.

use crate::node::channels::Channels;
use crate::node::clock;
use crate::node::handle::QueueItem;
use crate::node::long_steps::LongSteps;
use crate::node::replies::Replies;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::base::name::{Bucket, ShardCount};
use meridian_core::message::queue_round::KeptReply;
use meridian_core::node::{Input, Node, Now, Operation, QueueDraft, Reply, Request, RoundStart, RoundTicket};
use meridian_core::store::storage::{Disk, StorageError};
use meridian_core::types::Refusal;
use meridian_redis::job::{Next, Run, Unit};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time after which a round takes no further call.
const ROUND_TIME_MAX: Duration = Duration::from_millis(20);
/// Maximum bytes of the replies that a round carries, so that it fits a message. A further one is
/// lost if the home or its link fails.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The calls that wait at this node as a home.
pub(super) struct QueueCalls {
    count: ShardCount,
    shards: BTreeMap<ShardId, ShardCalls>,
    long_steps: Arc<LongSteps>,
}

#[derive(Default)]
struct ShardCalls {
    waiting: VecDeque<QueueItem>,
    /// The open round, and the replies that depend on it.
    open: Option<(RoundTicket, Replies)>,
    /// True if calls wait although no round is open.
    has_more: bool,
}

impl QueueCalls {
    pub(super) fn new(count: ShardCount, long_steps: Arc<LongSteps>) -> QueueCalls {
        QueueCalls { count, shards: BTreeMap::new(), long_steps }
    }

    /// Keeps an item for a round, or returns it if it needs none.
    pub(super) fn defer(&mut self, item: QueueItem) -> Option<QueueItem> {
        let written = |request: &Request| {
            let is_write = request.bucket.is_queue() && matches!(request.operation, Operation::Write(_));
            is_write.then(|| self.count.shard_of_queue(&request.bucket))
        };
        let (shard, is_read) = match &item {
            QueueItem::Request(pending) => (written(&pending.request), false),
            QueueItem::Batch(batch, _) => (batch.requests().iter().find_map(written), false),
            QueueItem::Job(run, _) => {
                let database = run.job.units.front().and_then(Unit::queue);
                let shard = database.map(|it| self.count.shard_of_queue(&Bucket::of_database(it)));
                (shard, shard.is_some() && !run.job.units.iter().any(Unit::writes))
            }
            _ => (None, false),
        };
        let Some(shard) = shard else { return Some(item) };
        let waiting = &mut self.shards.entry(shard).or_default().waiting;
        // A read before the first write of a round need not wait for its verdict.
        if is_read {
            waiting.push_front(item);
        } else {
            waiting.push_back(item);
        }
        None
    }

    /// True if calls can run without a further input.
    pub(super) fn is_due(&self) -> bool {
        self.shards.values().any(|calls| calls.has_more)
    }

    /// Ends the rounds that have a verdict, and begins the next ones. Adds the replies that may
    /// leave with this turn to `ready`.
    pub(super) fn advance(
        &mut self,
        node: &mut Node,
        disk: &dyn Disk,
        channels: &Channels,
        ready: &mut Replies,
    ) -> Result<(), StorageError> {
        for (shard, calls) in &mut self.shards {
            // The lease must hold after the last call has arrived.
            let now = clock::now();
            if let Some(is_committed) = calls.open.as_ref().and_then(|(ticket, _)| ticket.verdict(node)) {
                let (_, replies) = calls.open.take().expect("the round is open");
                // A call whose sender is dropped learns that its outcome is unknown.
                if is_committed {
                    release(replies, node, now, channels, ready);
                }
            }
            calls.has_more = false;
            if calls.waiting.is_empty() {
                continue;
            }
            match node.begin_round(now, *shard) {
                RoundStart::Busy => {}
                RoundStart::NoHome => calls.waiting.drain(..).for_each(|item| refuse(item, ready)),
                RoundStart::Begun => {
                    self.long_steps.set_round(node.round_draft().map(|it| it.reminder.clone()), now.mono_ms);
                    let early = calls.run_round(node, *shard, now, disk, channels);
                    self.long_steps.set_round(None, now.mono_ms);
                    release(early?, node, clock::now(), channels, ready);
                }
            }
        }
        self.shards.retain(|_, calls| calls.open.is_some() || !calls.waiting.is_empty());
        Ok(())
    }
}

impl ShardCalls {
    /// Runs calls in the round that has begun, and ends it. Returns the replies that need no
    /// verdict.
    fn run_round(
        &mut self,
        node: &mut Node,
        shard: ShardId,
        now: Now,
        disk: &dyn Disk,
        channels: &Channels,
    ) -> Result<Replies, StorageError> {
        assert!(self.open.is_none(), "a round begins before the last one has a verdict");
        let began = Instant::now();
        let (mut early, mut held) = (Replies::default(), Replies::default());
        let has_room = |node: &Node| {
            began.elapsed() < ROUND_TIME_MAX && !node.round_draft().is_some_and(QueueDraft::is_full)
        };
        while has_room(node)
            && let Some(item) = self.waiting.pop_front()
        {
            let (id, depends) =
                (RequestId(0), |node: &Node| node.round_draft().is_some_and(QueueDraft::has_writes));
            let (input, reply) = match item {
                // Its client has been told that the outcome is unknown, and may have gone on.
                QueueItem::Job(_, reply) if reply.is_abandoned() => continue,
                // Without a reply, its sender looks for the one that the holders keep.
                QueueItem::Job(run, _) if may_have_run(&run, node, shard, &held) => continue,
                QueueItem::Job(mut run, reply) => {
                    node.transaction(now, disk, |it| run.step(it, channels))?;
                    // The rest of a pipeline would otherwise wait a round trip for each step.
                    while run.next() == Next::Write && !run.lacks_memory && has_room(node) {
                        node.transaction(now, disk, |it| run.step(it, channels))?;
                    }
                    if depends(node) { &mut held } else { &mut early }.jobs.push((reply, run));
                    continue;
                }
                QueueItem::Request(pending) => {
                    (Input::Request { id, request: pending.request }, pending.reply)
                }
                QueueItem::Batch(batch, reply) => (Input::Batch { id, batch: *batch }, reply),
                _ => unreachable!("only calls wait for a round"),
            };
            if !reply.is_abandoned() {
                node.step(now, disk, input)?;
                if depends(node) { &mut held } else { &mut early }.merging.push((reply, node.take_reply()));
            }
        }
        match node.end_round(clock::now(), kept_replies(held.jobs.iter().map(|(_, run)| &**run))) {
            Some(ticket) => self.open = Some((ticket, held)),
            None => {
                early.append(held);
                self.has_more = !self.waiting.is_empty();
            }
        }
        Ok(early)
    }
}

/// True if another attempt of a job may have taken effect. `held` has the jobs of this round.
fn may_have_run(run: &Run, node: &Node, shard: ShardId, held: &Replies) -> bool {
    let Some((name, _)) = run.kept_as.filter(|_| !run.has_begun()) else { return false };
    let is_same = |other: &Run| other.kept_as.is_some_and(|(id, _)| id == name);
    !node.is_new_job(shard, name, run.first_sent_ms) || held.jobs.iter().any(|(_, other)| is_same(other))
}

/// Returns the names of the jobs in a round, with the replies of those that end in it.
fn kept_replies<'a>(runs: impl Iterator<Item = &'a Run>) -> Vec<KeptReply> {
    let mut total = 0;
    let mut kept = Vec::new();
    for run in runs.filter(|run| run.has_begun()) {
        let Some((id, encode)) = run.kept_as else { continue };
        let fits = run.next() == Next::End && total + run.reply_bytes() <= KEPT_BYTES_MAX;
        let bytes = if fits { encode(run) } else { Vec::new() };
        total += bytes.len();
        kept.push(KeptReply { id, bytes });
    }
    kept
}

/// Publishes the messages of some calls, and lets their replies leave with this turn.
fn release(mut replies: Replies, node: &mut Node, now: Now, channels: &Channels, ready: &mut Replies) {
    for (channel, payload) in replies.jobs.iter_mut().flat_map(|(_, run)| run.messages.drain(..)) {
        let audience = channels.audience(&channel);
        node.publish(now, channel, payload, audience);
    }
    ready.append(replies);
}

/// Tells a call that nothing of it was applied.
fn refuse(item: QueueItem, ready: &mut Replies) {
    let refusal = Refusal::NoHome;
    match item {
        QueueItem::Request(pending) => ready.merging.push((pending.reply, Reply::Refused(refusal))),
        QueueItem::Batch(_, reply) => {
            ready.merging.push((reply, Reply::BatchRefused { position: 0, refusal }));
        }
        QueueItem::Job(mut run, reply) => {
            run.refuse(refusal);
            ready.jobs.push((reply, run));
        }
        _ => unreachable!("only calls wait for a round"),
    }
}

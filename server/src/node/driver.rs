//! The driver: the only thread that owns the node. It takes clients' requests, peers' messages and
//! ticks from its queue, lets the node decide, and passes the result on.
//!
//! ```text
//!   HTTP threads --request--> [queue] --> driver: step, step, ... end_turn
//!   peers -------send-------> [queue]       | stages the batch
//!                                           v
//!   HTTP threads <--replies--- committer: writes and syncs all staged turns at once,
//!   peers        <--messages--            publishes the state, releases replies and messages
//! ```
//!
//! - Every output goes through the committer, and is released when its turn is durable, unless core
//!   calls it early. Refusals wait too, because one may reveal a write that is not synced yet.
//! - If the disk fails, the driver ends without any output. The process then stops, and a restart
//!   recovers.

use crate::config::MemoryShares;
use crate::disk::data_dir::{DataDir, Mark};
use crate::disk::rocks::Rocks;
use crate::metrics::Metrics;
use crate::node::arrivals;
use crate::node::bulk::BulkQueue;
use crate::node::channels::Channels;
use crate::node::clock::{self, ClusterLead};
use crate::node::committer::{Committer, Destinations, WrittenTurn};
use crate::node::dropped;
use crate::node::handle::{CopyWait, NodeHandle, QueueItem};
use crate::node::key_news::NewsListeners;
use crate::node::membership::Membership;
use crate::node::outbox::Outbox;
use crate::node::published::{Published, ReplicaChanges, ReplicaTable};
use crate::node::replies::{PendingReply, Replies};
use crate::node::rounds::QueueCalls;
use crate::node::stalls::Stalls;
use crate::node::turn_disk::TurnDisk;
use crate::node::turn_queue::TurnQueue;
use crate::node::write_size::value_bytes;
use crate::node::writer::{BatchWriter, StagedBatches};
use anyhow::Context as _;
use arc_swap::ArcSwap;
use meridian_core::base::id::RequestId;
use meridian_core::message::Message;
use meridian_core::node::{Condition, Config, Input, Node, Now, Output, Room, Wait};
use meridian_core::store::storage::StorageError;
use meridian_core::strong::StrongAnswer;
use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;

/// Maximum number of inputs in a turn. Further ones wait for the next turn, which runs while this
/// one is synced. With larger turns all connections would wait at the same time, and CPU cores
/// would be idle.
const TURN_INPUTS_MAX: usize = 32;
/// Number of Redis commands after which a turn takes no further input, for the same reason.
const TURN_COMMANDS_MAX: usize = 64;
/// The same limit while twice as many inputs wait as the turn has taken. Those keep the cores busy.
const BUSY_TURN_COMMANDS_MAX: usize = 256;
/// Maximum bytes of a turn: values of requests, and messages. At the limit the turn takes no
/// further input.
const TURN_BYTES_MAX: usize = 4 << 20;
/// Time of a Redis job's step after which the turn takes no further input.
const LONG_STEP_TIME: Duration = Duration::from_millis(2);
/// Minimum time between the node's ticks, in milliseconds.
const TICK_MS: u64 = 100;
/// Time between steps of background work while inputs wait, in milliseconds. An idle node does
/// more.
const BACKGROUND_INTERVAL_MS: u64 = 10;
/// Pause after a step of background work while clients are active, as a multiple of the step's
/// time. Background work then takes a tenth of the driver's time.
const PAUSE_RATIO: u32 = 9;
/// Time after a request during which clients count as active.
const CLIENTS_ACTIVE: Duration = Duration::from_millis(50);
/// Time between checks of the queue during a pause.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// The driver's and the committer's threads.
pub struct Threads {
    driver: JoinHandle<anyhow::Result<()>>,
    committer: JoinHandle<anyhow::Result<()>>,
}

impl Threads {
    /// Waits until both have ended.
    ///
    /// # Errors
    /// The error that ended one of them.
    pub fn join(self) -> anyhow::Result<()> {
        let driver = self.driver.join().map_err(|_| anyhow::anyhow!("the driver panicked"))?;
        let committer = self.committer.join().map_err(|_| anyhow::anyhow!("the committer panicked"))?;
        committer?;
        driver.context("the driver stopped")
    }
}

/// Starts the threads of an opened node, whose format the data directory must have. `on_end` is
/// called when one of them ends.
///
/// # Errors
/// The disk failed, or a thread cannot be started.
pub fn start(
    (config, memory): (&Config, MemoryShares),
    mut node: Node,
    rocks: &Rocks,
    data_dir: Arc<DataDir>,
    metrics: Arc<Metrics>,
    destinations: Destinations,
    on_end: impl Fn() + Clone + Send + 'static,
) -> anyhow::Result<(NodeHandle, Threads)> {
    let first = node.end_turn();
    rocks.write_batch(&first.batch)?;
    rocks.sync_wal()?;
    data_dir.record_synced(rocks.version()).context("cannot write the file SYNCED")?;
    let replicas = ReplicaTable::new(&node, config.shards);
    let published = Published { snapshot: rocks.snapshot(), replicas: replicas.clone() };
    let published = Arc::new(ArcSwap::from_pointee(published));
    let (handle, queue) = NodeHandle::new(published.clone(), config.move_bytes_per_s);
    let membership = handle.membership().clone();
    let cluster_lead = handle.cluster_lead.clone();
    node.map().cloned().into_iter().for_each(|map| membership.set_map(map));
    membership.update(&node);
    membership.set_standing(&node);
    // Until the others have reported, the age of the data is unknown.
    membership.set_freshness(node.freshness());
    let (written, turns) = TurnQueue::new(memory.turns);
    handle.channels().set_unread_bytes_max(memory.messages);
    let outbox = destinations.outbox.clone();
    let (writer, staged) = BatchWriter::new(rocks.clone(), handle.stalls.clone(), replicas);
    let committer = Committer {
        writer,
        rocks: rocks.clone(),
        data_dir: data_dir.clone(),
        published: published.clone(),
        news: handle.news.clone(),
        stalls: handle.stalls.clone(),
        metrics: metrics.clone(),
        membership: membership.clone(),
        channels: handle.channels().clone(),
        key_news: handle.key_news.clone(),
        arrivals: handle.arrivals.clone(),
        queue_homes: handle.queue_homes.clone(),
        popped: handle.popped.clone(),
        destinations,
    };
    let mut driver = Driver {
        origins: node.origins().len(),
        node,
        stalls: handle.stalls.clone(),
        room: handle.room.clone(),
        known_room: Room::Enough,
        channels: handle.channels().clone(),
        key_news: handle.key_news.clone(),
        data_dir,
        membership,
        written,
        outbox,
        metrics,
        pull_bytes_max: config.pull_bytes_max,
        holds_version: config.holds_version,
        next_tick_ms: 0,
        next_background_ms: 0,
        paused_until: Instant::now(),
        last_request: None,
        bulk: BulkQueue::default(),
        strong_calls: HashMap::new(),
        queue_calls: QueueCalls::new(config.shards, handle.long_steps.clone()),
        ready: Replies::default(),
        cluster_lead,
    };
    driver.node.agree_on_time(clock::now());
    driver.cluster_lead.set(driver.node.cluster_lead_ms());
    let ended = on_end.clone();
    let driver = thread::Builder::new().name("driver".into()).spawn(move || {
        let _guard = OnDrop(ended);
        driver.run(queue, staged)
    })?;
    let committer = thread::Builder::new().name("committer".into()).spawn(move || {
        let _guard = OnDrop(on_end);
        committer.run(&turns)
    })?;
    Ok((handle, Threads { driver, committer }))
}

/// Calls a function when it is dropped, even by a panic.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Summary of a turn's inputs.
struct Steps {
    /// True if the node must stop after this turn.
    stops: bool,
    /// True if there was no request or message.
    is_background: bool,
    /// True if the turn has taken a part of a bulk message.
    has_bulk: bool,
}

struct Driver {
    node: Node,
    stalls: Arc<Stalls>,
    /// The free space of the disk.
    room: Arc<ArcSwap<Room>>,
    /// The value of `room` that the node knows.
    known_room: Room,
    channels: Arc<Channels>,
    key_news: Arc<NewsListeners>,
    data_dir: Arc<DataDir>,
    /// Number of origins after the last staged turn.
    origins: usize,
    membership: Arc<Membership>,
    written: TurnQueue<WrittenTurn>,
    /// The destination of early messages.
    outbox: Arc<Outbox>,
    metrics: Arc<Metrics>,
    /// Approximate bytes of the answer to a pull.
    pull_bytes_max: usize,
    holds_version: bool,
    /// Time of the node's next tick.
    next_tick_ms: u64,
    /// Time of the next step of background work while inputs wait.
    next_background_ms: u64,
    /// End of the pause in background work. It keeps the driver free for active clients.
    paused_until: Instant,
    /// Time of the last client's request.
    last_request: Option<Instant>,
    bulk: BulkQueue,
    /// The strong calls that the node has not answered. It limits their number.
    strong_calls: HashMap<RequestId, PendingReply<StrongAnswer>>,
    queue_calls: QueueCalls,
    /// The Redis jobs that have done a step in this turn, and the replies whose round has ended.
    ready: Replies,
    cluster_lead: Arc<ClusterLead>,
}

impl Driver {
    fn run(mut self, mut queue: mpsc::Receiver<QueueItem>, mut staged: StagedBatches) -> anyhow::Result<()> {
        let mut waiting = Vec::new();
        let (waits, fetches) = (self.metrics.driver_disk_reads.clone(), self.metrics.cold_reads.clone());
        while let Some(first) = self.next(&mut queue) {
            let (began, now) = (Instant::now(), clock::now());
            staged.forget_written();
            let was_idle =
                matches!(first, QueueItem::Wake) && !self.node.wants_round() && self.next_background_ms == 0;
            TurnDisk::with(&staged, metrics::Counter::noop(), &fetches, |disk| self.begin_turn(now, disk))?;
            let Steps { stops, is_background, has_bulk } =
                TurnDisk::with(&staged, waits.clone(), &fetches, |disk| {
                    let steps = self.steps(now, disk, first, &mut queue, &mut waiting)?;
                    self.queue_calls
                        .advance(&mut self.node, disk, &self.channels, &mut self.ready)
                        .map(|()| steps)
                })?;
            if self.node.wants_round() {
                let round = |disk: &TurnDisk<'_>| self.node.step(clock::now(), disk, Input::Round);
                TurnDisk::with(&staged, metrics::Counter::noop(), &fetches, round)?;
            }
            // Before the replies: a read after a write must not have an earlier time.
            self.cluster_lead.set(self.node.cluster_lead_ms());
            if stops {
                self.node.keep_trees();
            }
            let written = WrittenTurn { is_background, ..self.end_turn(&mut staged, &mut waiting)? };
            // A driver with nothing to decide shortens the time between syncs. Background work and
            // bulk messages get a share of its time, which must include their writes.
            if written.has_changes && (queue.is_empty() || is_background || has_bulk) {
                staged.write()?;
            }
            if was_idle && self.last_request.is_some_and(|at| at.elapsed() < CLIENTS_ACTIVE) {
                self.paused_until = Instant::now() + PAUSE_RATIO * began.elapsed();
            }
            self.bulk.end_turn(began);
            self.metrics.turn_seconds.record(began.elapsed());
            let bytes = written.bytes();
            if (!written.is_empty() && !self.written.send(written, bytes)) || stops {
                break;
            }
        }
        Ok(())
    }

    /// Returns the first item of the next turn: one from the queue, or `Wake` for a round, a bulk
    /// message or background work. `None` is the end.
    fn next(&mut self, queue: &mut mpsc::Receiver<QueueItem>) -> Option<QueueItem> {
        if self.queue_calls.is_due() {
            return Some(queue.try_recv().unwrap_or(QueueItem::Wake));
        }
        if !self.node.has_work() && self.bulk.is_empty() {
            return queue.blocking_recv();
        }
        if self.node.wants_round() {
            return Some(QueueItem::Wake);
        }
        loop {
            match queue.try_recv() {
                Ok(item) => return Some(item),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) if self.node.has_work() && Instant::now() >= self.paused_until => {
                    self.next_background_ms = 0;
                    return Some(QueueItem::Wake);
                }
                Err(TryRecvError::Empty) if self.bulk.is_due() => return Some(QueueItem::Wake),
                Err(TryRecvError::Empty) => thread::park_timeout(POLL_INTERVAL),
            }
        }
    }

    /// Passes inputs to the node until the queue is empty or the turn is full. Adds the requests'
    /// replies to `waiting`.
    fn steps(
        &mut self,
        mut now: Now,
        disk: &TurnDisk<'_>,
        first: QueueItem,
        queue: &mut mpsc::Receiver<QueueItem>,
        waiting: &mut Vec<PendingReply>,
    ) -> Result<Steps, StorageError> {
        let has_bulk = self.bulk.step_due(&mut self.node, now, disk, self.pull_bytes_max)?;
        let mut steps = Steps { stops: false, is_background: !has_bulk, has_bulk };
        let (mut inputs, mut commands) = (0, 0);
        let mut bytes = 0;
        let mut next = first;
        loop {
            let item = self.bulk.defer(next, &self.node).unwrap_or(QueueItem::Wake);
            steps.is_background &= matches!(item, QueueItem::Wake);
            if !matches!(item, QueueItem::Wake | QueueItem::Input(..)) {
                self.last_request = Some(Instant::now());
            }
            match self.queue_calls.defer(item).unwrap_or(QueueItem::Wake) {
                QueueItem::Stop => return Ok(Steps { stops: true, ..steps }),
                QueueItem::Wake => {}
                QueueItem::Request(pending) => {
                    bytes += value_bytes(&pending.request);
                    let id = expect_reply(waiting, pending.reply);
                    self.node.step(now, disk, Input::Request { id, request: pending.request })?;
                    if let Some((id, wait)) = pending.copies {
                        self.node.step(now, disk, Input::Wait { id, wait: self.wait_for_copies(wait) })?;
                    }
                }
                QueueItem::Batch(batch, reply) => {
                    bytes += batch.requests().iter().map(value_bytes).sum::<usize>();
                    let id = expect_reply(waiting, reply);
                    self.node.step(now, disk, Input::Batch { id, batch: *batch })?;
                }
                QueueItem::Strong(pending) => {
                    let (id, call, reply) = *pending;
                    bytes += call.request.footprint();
                    self.strong_calls.insert(id, reply);
                    self.node.step(now, disk, Input::Strong { id, call })?;
                }
                QueueItem::Job(mut run, reply) => {
                    let (began, answered) = (Instant::now(), run.replies.len());
                    let ran = self.node.transaction(now, disk, |it| run.step(it, &*self.channels))?;
                    bytes += if began.elapsed() > LONG_STEP_TIME { TURN_BYTES_MAX } else { ran };
                    commands += run.replies.len() - answered;
                    self.ready.jobs.push((reply, run));
                }
                QueueItem::Input(input, permits) => {
                    bytes += permits.memory.map_or(0, |memory| memory.num_permits());
                    // A promise or a report must not count from a time before it was sent.
                    now = clock::now();
                    if !self.is_of_other_version(&input) {
                        self.node.step(now, disk, *input)?;
                    }
                }
            }
            inputs += 1;
            self.bulk.count_others(bytes);
            let has_enough_commands = commands >= TURN_COMMANDS_MAX
                && (commands >= BUSY_TURN_COMMANDS_MAX || queue.len() < 2 * inputs);
            if inputs == TURN_INPUTS_MAX || has_enough_commands || bytes >= TURN_BYTES_MAX {
                return Ok(steps);
            }
            match queue.try_recv() {
                Ok(item) => next = item,
                Err(_) => return Ok(steps),
            }
        }
    }

    /// True if an input could join two clusters of which only one has made the version switch.
    fn is_of_other_version(&self, input: &Input) -> bool {
        let Input::Message { from, message: Message::Coordinator(_) } = input else { return false };
        self.node.versions().is_apart(self.node.map(), *from)
    }

    /// Tells the node what has changed beside it, and lets it do what is due.
    fn begin_turn(&mut self, now: Now, disk: &TurnDisk<'_>) -> Result<(), StorageError> {
        let room = **self.room.load();
        if room != self.known_room {
            self.known_room = room;
            self.node.step(now, disk, Input::Room(room))?;
        }
        self.node.set_home(self.channels.home());
        self.node.step(now, disk, Input::WantKeyNews(self.key_news.is_wanted()))?;
        if now.mono_ms >= self.next_tick_ms {
            self.next_tick_ms = now.mono_ms + TICK_MS;
            self.node.step(now, disk, Input::SlowSyncs(self.stalls.slow_sync_ms(now.mono_ms)))?;
            self.node.step(now, disk, Input::Tick)?;
            self.membership.set_standing(&self.node);
            let gauges = self.node.gauges();
            self.metrics.log_bytes.set(gauges.log_bytes as f64);
            self.metrics.deltas_cut.absolute(gauges.deltas_cut);
            self.metrics.publications_dropped.absolute(gauges.publications_dropped);
        }
        if now.mono_ms >= self.next_background_ms && self.node.has_work() {
            self.next_background_ms = now.mono_ms + BACKGROUND_INTERVAL_MS;
            self.node.step(now, disk, Input::Work)?;
            self.metrics.background_portions.increment(1);
        }
        Ok(())
    }

    /// Returns the wait for copies of everything that a replica has now.
    fn wait_for_copies(&self, CopyWait { shard, level, deadline_ms }: CopyWait) -> Wait {
        let replica = self.node.replica(shard).expect("a node has a replica of every shard");
        Wait { shard, until: Condition::Copied(replica.vector().clone(), level), deadline_ms }
    }

    /// Ends the turn, stages its batch, and matches its replies with their requests.
    fn end_turn(
        &mut self,
        staged: &mut StagedBatches,
        waiting: &mut Vec<PendingReply>,
    ) -> anyhow::Result<WrittenTurn> {
        let turn = self.node.end_turn();
        let format = self.node.versions().own().format_written();
        if format > self.membership.version().format_written() {
            self.data_dir.raise_format(format)?;
            tracing::info!(
                "switched to data format {format}: earlier releases refuse this directory from now on"
            );
            if self.holds_version {
                tracing::warn!(
                    "--hold-version has no effect: the cluster had switched before this node joined"
                );
            }
        }
        if self.node.has_lost_disk() && !self.membership.readiness().has_lost_disk() {
            self.data_dir.mark(Mark::Replaced)?;
            self.membership.readiness().set_lost_disk();
        }
        self.membership.update(&self.node);
        let Replies { merging: replies, jobs, .. } = std::mem::take(&mut self.ready);
        if let requests @ 1.. = waiting.len() + replies.len() + jobs.len() {
            self.metrics.turns.increment(1);
            self.metrics.turn_requests.record(requests as f64);
        }
        let mut waiting: Vec<Option<PendingReply>> = waiting.drain(..).map(Some).collect();
        let mut written = WrittenTurn { replies, jobs, ..WrittenTurn::default() };
        for output in turn.outputs {
            let is_early = output.is_early();
            match output {
                Output::Reply { id, reply } => {
                    let pending = waiting.get_mut(id.0 as usize).and_then(Option::take);
                    let pending = pending.expect("a request is answered once, in its turn");
                    written.replies.push((pending, reply));
                }
                Output::StrongAnswer { id, answer, .. } => {
                    let pending = self.strong_calls.remove(&id).expect("a strong call is answered once");
                    if is_early { pending.send(answer) } else { written.answers.push((pending, answer)) }
                }
                Output::StrongDropped => staged.read(|rows| dropped::export(&rows, &self.data_dir))?,
                Output::Send { to, message } if is_early => self.outbox.send([(to, message)]),
                Output::Send { to, message } => written.messages.push((to, message)),
                event => written.events.push(event),
            }
        }
        if !turn.batch.is_empty() || !turn.changed.is_empty() {
            written.row_bytes =
                turn.batch.iter().map(|(_, key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
            written.has_changes = true;
            written.grown = arrivals::written(&turn.batch);
            let origins = std::mem::replace(&mut self.origins, self.node.origins().len());
            staged.stage(turn.batch, ReplicaChanges::of(&self.node, turn.changed, origins))?;
        }
        Ok(written)
    }
}

/// Notes the sender for a reply of this turn, and returns the id of its request.
fn expect_reply(waiting: &mut Vec<PendingReply>, reply: PendingReply) -> RequestId {
    waiting.push(reply);
    RequestId(waiting.len() as u64 - 1)
}

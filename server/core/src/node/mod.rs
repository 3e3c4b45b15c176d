//! The node as a value: inputs go in, a batch and outputs come out.
//!
//! ```text
//!   step(now, disk, input) ... step(now, disk, input)   decide; changes go into the turn's batch
//!   end_turn() -> Turn { batch, outputs }
//!   the shell:  disk.write(batch)  ->  disk.sync()  ->  deliver the outputs
//! ```
//!
//! Rules:
//! - The same disk, origin and inputs give the same outputs and the same batches, byte for byte.
//! - Outputs leave the node only when the batch of their turn is durable.
//! - The disk is lent for reading. It must hold the batches of all earlier turns, synced or not.
//! - An origin is used for one run. A node does not open with an origin that its disk knows.
//! - Everything known of one shard is in its `Shard`. After each change, `Node::update_jobs`
//!   lists the jobs that follow.
//! - A mechanism is a struct that owns its state. It gets what it reads as arguments, like the
//!   `Membership`, and hands back its effects. `Node` keeps the order of the steps.

mod config;
mod stored;
mod seam;
mod shard;
mod savepoint;
mod cluster;
mod replication;
mod recovery;
mod upkeep;
mod rights;
mod clients;
mod queues;
mod tick;

use crate::base::expiry::ClusterTime;
use crate::base::hlc::Clock;
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::idempotency::ReceiptChange;
use crate::base::pin::Pin;
use crate::base::planted::PLANTED_BUGS;
use crate::causal::delta::Delta;
use crate::cluster::coordinator::Coordinator;
use crate::cluster::room::BusyWorkers;
use crate::message::{Message, PollScope};
use crate::replica::{Draft, Replica};
use crate::store::rows::{self, KeyRef, Origins};
use crate::store::storage::{Batch, Disk, Overlay, Read, StorageError};
use crate::strong::Strong;
use crate::types::{Failure, View};

pub use crate::cluster::coordinator::Role;
pub use crate::cluster::room::Room;
pub use clients::batch::{AtomicBatch, BatchError};
use clients::channels::Channels;
pub use clients::channels::HOLD_MS;
pub use clients::condition::{Condition, Wait, Waited};
pub use clients::level::Level;
use clients::news::{AppliedDelta, NewsLog};
pub use clients::operation::{Operation, Reply, Request};
use clients::receipts::KeyWindow;
use clients::requests::DefaultTtls;
pub use clients::transaction::Transaction;
use clients::unit::OpenUnit;
use clients::waits::Waits;
use cluster::cluster_time::ClusterClock;
pub use cluster::members::Members;
use cluster::membership::Membership;
pub use cluster::readiness::Lack;
use cluster::readiness::Readiness;
use cluster::residence::Residence;
pub use cluster::version::Versions;
pub use config::Config;
use queues::QueueHomes;
pub use queues::tenure::{HomeState, Tenure};
pub use queues::writes::{HomeReminder, LONG_ROUND_MS, QueueDraft, RoundStart, RoundTicket};
use recovery::repairs::Repairs;
use recovery::sources::Sources;
use replication::catch_up::CatchUp;
pub use replication::freshness::{Freshness, PeerFreshness};
use replication::polls::Polls;
use replication::pulls::Pulls;
use replication::relay::{EarlyPolls, FreshDeltas};
use rights::demands::Demands;
use rights::order::{OpenOrder, OrderEnd};
use rights::settling::Settling;
pub use seam::{Figures, Gauges, Input, Now, OpenError, Output, Turn};
use shard::{JobQueue, Shards};
use upkeep::log_epoch::OpenEpoch;

/// One running node.
#[derive(Clone, Debug)]
pub struct Node {
    config: Config,
    origin: OriginId,
    clock: Clock,
    origins: Origins,
    shards: Shards,
    residence: Residence,
    /// Number of origins that this run has drawn for copies of shards that returned.
    authors: u64,
    jobs: JobQueue,
    /// Number of deltas applied, in all shards and runs.
    applied: u64,
    /// The same number as the disk has it.
    applied_written: u64,
    membership: Membership,
    /// This node's part in the strong store, if it has a coordinator.
    strong: Option<Strong>,
    cluster_clock: ClusterClock,
    /// The defaults of buckets that were read last.
    default_ttls: DefaultTtls,
    key_window: KeyWindow,
    pin: Pin,
    versions: Versions,
    readiness: Readiness,
    catch_up: CatchUp,
    pulls: Pulls,
    polls: Polls,
    early_polls: EarlyPolls,
    waits: Waits,
    channels: Channels,
    news: NewsLog,
    homes: QueueHomes,
    settling: Settling,
    demands: Demands,
    order: OpenOrder,
    workers: BusyWorkers,
    /// The writes that a transaction has not kept yet.
    unit: Option<OpenUnit>,
    /// The time of the last step, in milliseconds.
    stepped_ms: u64,
    repairs: Repairs,
    sources: Sources,
    log_epoch: OpenEpoch,
    /// The bytes of the logs after the last step of work, if more was to be cut then.
    long_log_bytes: Option<u64>,
    /// Number of deltas cut off the logs since the start.
    deltas_cut: u64,
    /// Number of shards that were due for a scrub since the clock's beginning, at the last tick.
    scrubs_due: Option<u64>,
    /// Number of steps of erasure since 1970, at the last tick.
    erasures_due: Option<u64>,
    room: Room,
    turn: Turn,
    fresh: FreshDeltas,
}

/// The time and the disk of the step under way.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    now: Now,
    disk: &'a dyn Disk,
}

impl Node {
    /// Opens a node on what the disk holds, as a new run. `origin` must be 64 random bits that were
    /// never used before.
    ///
    /// The batch of the first turn may hold changes already.
    ///
    /// # Errors
    /// [`OpenError`]; the message says what to do.
    pub fn open(config: Config, disk: &dyn Read, origin: OriginId) -> Result<Node, OpenError> {
        let mut batch = Batch::default();
        let versions = Versions::open(disk, &config)?;
        let origins = Origins::load(disk)?;
        if origins.contains(origin) {
            return Err(OpenError::OriginUsed(origin));
        }
        let (mut coordinator, strong) = stored::open_cluster(&config, disk, origin)?.unzip();
        let (residence, shards) = Residence::load(disk, &config, origin, coordinator.as_mut(), &mut batch)?;
        let applied = shards.values().map(|shard| shard.replica.vector().deltas()).fold(0, u64::wrapping_add);
        let applied_written = rows::get_applied(disk)?;
        if applied != applied_written {
            return Err(OpenError::PartOlder { found: applied, told: applied_written });
        }
        let planted = config.planted;
        let membership = Membership::new(&config, coordinator, rows::get_strangers(disk)?);
        let key_window = KeyWindow::new(config.key_window_ms, rows::get_floor(disk)?, planted);
        let mut node = Node {
            homes: QueueHomes::open(disk, &config, origin, membership.is_intact())?,
            settling: Settling::open(disk, planted)?,
            demands: Demands::default(),
            order: OpenOrder::default(),
            unit: None,
            workers: BusyWorkers::default(),
            pin: Pin {
                node: config.coordinator.as_ref().map(|own| own.node).unwrap_or_default(),
                number: origin.0,
            },
            config,
            origin,
            clock: Clock::default(),
            origins,
            shards,
            residence,
            authors: 0,
            jobs: JobQueue::default(),
            applied,
            applied_written,
            membership,
            strong,
            cluster_clock: ClusterClock::new(rows::get_time(disk)?, planted),
            default_ttls: DefaultTtls::default(),
            key_window,
            versions,
            readiness: Readiness::default(),
            catch_up: CatchUp::default(),
            pulls: Pulls::default(),
            polls: Polls::new(origin),
            early_polls: EarlyPolls::default(),
            waits: Waits::default(),
            channels: Channels::new(origin, planted),
            news: NewsLog::new(planted),
            stepped_ms: 0,
            repairs: Repairs::default(),
            sources: Sources::new(origin),
            log_epoch: OpenEpoch::load(disk)?,
            long_log_bytes: None,
            deltas_cut: 0,
            scrubs_due: None,
            erasures_due: None,
            room: Room::Enough,
            turn: Turn { batch, ..Turn::default() },
            fresh: FreshDeltas::default(),
        };
        node.shards.ids().for_each(|shard| node.update_jobs(shard));
        node.shards.iter().for_each(|(shard, state)| node.polls.note_damage(shard, state));
        node.use_map();
        node.readiness = Readiness::new(&node.config, node.membership.data_nodes().next().is_some());
        node.versions.begin(node.membership.map());
        node.log_epoch.advance(&mut node.turn.batch, node.versions.own(), &node.config);
        Ok(node)
    }

    /// Decides about one input. Changes go into the turn's batch, and messages and replies into its
    /// outputs.
    ///
    /// # Errors
    /// [`StorageError::Io`]: the disk failed. The process must stop without delivering this turn.
    /// (A damaged row is no error here: its replica is quarantined, and an output says so.)
    pub fn step(&mut self, now: Now, disk: &dyn Disk, input: Input) -> Result<(), StorageError> {
        let step = Step { now, disk };
        self.stepped_ms = now.mono_ms;
        self.agree_on_time(now);
        match input {
            Input::Request { id, request } => {
                let reply = self.request(step, &request)?;
                self.end_order(step, OrderEnd::of(&reply))?;
                self.turn.outputs.push(Output::Reply { id, reply });
            }
            Input::Batch { id, batch } => {
                let reply = self.batch(step, &batch)?;
                self.end_order(step, OrderEnd::of(&reply))?;
                self.turn.outputs.push(Output::Reply { id, reply });
            }
            Input::Strong { id, call } => self.call_strong(step, id, call),
            Input::StrongCancel { id } => {
                self.tell_strong(step, |strong, _| strong.cancel(now.mono_ms, id))?;
            }
            Input::StrongDamaged { error } => {
                self.tell_strong(step, |strong, step| strong.damage(step.batch, error))?;
            }
            Input::Round => self.strong_round(step)?,
            Input::Message { from, message } => self.receive(step, from, message)?,
            Input::Wait { id, wait } => self.wait(now, id, wait),
            Input::Command { id, command } => {
                self.decide_with(step, |coordinator| coordinator.command(now.mono_ms, id, command))?;
            }
            Input::Recover { id, accepts_strong_loss } => {
                let wall_ms = self.cluster_clock.wall_ms(now);
                self.on_strong(step, |strong, step| strong.recover(step, id, accepts_strong_loss, wall_ms))?;
            }
            Input::PeerUp(peer) => self.connect(step, peer)?,
            Input::PeerDown(peer) => self.disconnect(step, peer)?,
            Input::Joined => {
                self.versions.joined(self.membership.map());
                self.readiness.end_bootstrap();
            }
            Input::StopWaiting => self.readiness.stop_waiting(),
            Input::Tick => self.tick(step)?,
            Input::Members(members) if self.membership.coordinator().is_none() => self.set_members(members),
            Input::Members(_) => {}
            Input::Work => {
                self.strong_work(step)?;
                self.work(step)?;
            }
            Input::Rebuild { shard, origin } => {
                self.rebuild(now, shard, origin);
                self.repairs_due(step)?;
            }
            Input::Check { shard } => self.scrub(shard),
            Input::RecoverDeltas { own, shard, deltas } => self.recover(step, own, shard, deltas)?,
            Input::Transferring(peer) => {
                let waited_ms = self.polls.waited_ms(now, peer);
                self.coordinate(|coordinator| coordinator.delayed(peer, waited_ms));
            }
            Input::SlowSyncs(ms) => {
                self.homes.set_slow_disk(ms > 0, now.mono_ms);
                self.tell_strong(step, |strong, _| strong.set_slow_sync(ms))?;
            }
            Input::RateLimits { repair_bytes_per_s, move_bytes_per_s } => {
                self.config.repair_bytes_per_s = repair_bytes_per_s;
                self.config.move_bytes_per_s = move_bytes_per_s;
                self.repairs.end_waits(now, &mut self.shards);
            }
            Input::Retire => {
                self.homes.is_stopping = true;
                self.decide_with(step, Coordinator::retire)?;
            }
            Input::WantKeyNews(is_wanted) => self.news.set_wanted(is_wanted, self.cluster_time(now)),
            Input::WantHome(shard) => self.homes.want(shard, now.mono_ms),
            Input::Room(room) => {
                self.tell_strong(step, |strong, _| strong.set_room(room))?;
                self.set_room(step, room)?;
            }
        }
        Ok(())
    }

    /// Passes a peer's message to the part that it is for.
    fn receive(&mut self, step: Step<'_>, from: NodeId, message: Message) -> Result<(), StorageError> {
        match message {
            _ if !self.membership.accepts(from, &message) => {}
            Message::Coordinator(message) => {
                self.decide_with(step, |coordinator| coordinator.message(step.now.mono_ms, from, *message))?;
            }
            Message::Strong(message) => {
                self.on_strong(step, |strong, step| strong.message(step, from, *message))?;
            }
            Message::Poll { id, scope: PollScope::Committed(shards) } => {
                self.homes.hold_poll(step.now, (from, id), shards, &self.membership, &self.shards);
            }
            Message::Poll { id, scope } => {
                if self.membership.other_region(from).is_some() {
                    self.early_polls.keep(step.now, from, id, &scope, self.shards.ranges());
                }
                self.polls.polled(step.now, from, id, scope);
            }
            Message::Report(report) => self.reported(step, from, report)?,
            Message::Channel(message) => {
                let request = self.channels.message(step.now.mono_ms, from, *message, &self.membership);
                self.turn.outputs.extend(request);
            }
            Message::Promise(message) => {
                self.elect(message.shard, |election, facts, outputs| {
                    election.hear(facts, from, message, outputs);
                });
            }
            Message::Vote(message) => self.hear_vote(step, from, *message)?,
            Message::Rights(request) => self.give_rights(step, from, request)?,
            Message::Version(notice) => {
                self.versions.hear(self.membership.map(), from, notice);
                // A new node has no rows yet, and its peer's deltas follow.
                self.first_counts_due();
            }
            message => self.message(step, from, message)?,
        }
        Ok(())
    }

    /// Ends the turn. The shell writes the batch, syncs the disk, and only then delivers the
    /// outputs.
    pub fn end_turn(&mut self) -> Turn {
        assert!(self.turn.batch.is_kept(), "a step has left half of its changes in the batch");
        assert!(self.homes.draft.is_none(), "a turn ends within a round");
        for to in self.versions.end_turn(self.applied > 0, &mut self.turn.batch) {
            let message = Message::Version(self.versions.notice(self.map()));
            self.turn.outputs.push(Output::Send { to, message });
        }
        self.fresh.send(&self.membership, &self.polls, &mut self.turn.outputs);
        self.shards.report_dropped(&mut self.turn);
        self.end_strong();
        self.end_coordination();
        self.homes.release_polls(&self.shards, &mut self.polls);
        self.end_polls();
        self.end_turn_of_waits();
        self.homes.end_turn(&self.membership, &mut self.turn, self.config.planted);
        self.end_channels();
        let time = ClusterTime(self.stepped_ms.saturating_add_signed(self.cluster_lead_ms()));
        self.news.end_turn(&mut self.turn, &self.shards, time);
        self.log_epoch.advance(&mut self.turn.batch, self.versions.own(), &self.config);
        self.settling.write(&mut self.turn.batch, self.applied > 0);
        if self.applied != self.applied_written {
            self.membership.write_strangers(&mut self.turn.batch);
            rows::put_applied(&mut self.turn.batch, self.applied);
            self.turn.batch.keep();
            self.applied_written = self.applied;
        }
        // Builds for tests have the time to check this.
        for shard in self.turn.changed.iter().filter(|_| PLANTED_BUGS) {
            let is_current = self.jobs.is_current(*shard, &self.shards[*shard]);
            assert!(is_current, "the jobs of {shard:?} do not follow from its state");
        }
        core::mem::take(&mut self.turn)
    }

    /// Takes the reply to the request or batch of the last step out of the turn, so that it can
    /// wait for its round.
    pub fn take_reply(&mut self) -> Reply {
        match self.turn.outputs.pop() {
            Some(Output::Reply { reply, .. }) => reply,
            other => panic!("the last step has no reply, but {other:?}"),
        }
    }

    /// Writes the Merkle trees into the turn's batch, so that the next start need not count all
    /// rows. To be called before the node stops.
    pub fn keep_trees(&mut self) {
        for shard in self.shards.values_mut() {
            shard.replica.keep_tree(&mut self.turn.batch);
        }
        self.turn.batch.keep();
    }

    /// Returns the pin under which this node applies writes that cannot be merged.
    pub fn pin(&self) -> Pin {
        self.pin
    }

    /// Returns the versions of this node and of its peers.
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the numbers that stand for origins in this node's rows.
    pub fn origins(&self) -> &Origins {
        &self.origins
    }

    /// Returns the replica of a shard; `None` if the cluster has no such shard.
    pub fn replica(&self, shard: ShardId) -> Option<&Replica> {
        self.shards.get(shard).map(|shard| &shard.replica)
    }

    /// Returns the figures for the metrics.
    pub fn gauges(&self) -> Gauges {
        let log_bytes = self.shards.values().filter_map(|shard| shard.replica.log_bytes()).sum();
        Gauges { log_bytes, deltas_cut: self.deltas_cut, publications_dropped: self.channels.dropped }
    }

    /// Returns the size of the deltas parked for a shard, in bytes.
    pub fn parked_bytes(&self, shard: ShardId) -> usize {
        self.shards.get(shard).map_or(0, |shard| shard.parking.bytes())
    }

    /// Reads a key as it is in this turn.
    fn with_view<T>(
        &self,
        step: Step<'_>,
        key: KeyRef<'_>,
        use_view: impl FnOnce(View<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let is_plain = self.is_plain(step, key.bucket)?;
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let now = self.cluster_time(step.now);
        let replica = &self.shards[key.shard].replica;
        use_view(
            View::new(&replica.live_rows(&rows, &self.origins), replica.vector(), now, key).plain(is_plain),
        )
    }

    /// Runs an action on one shard. If it finds a damaged row, the replica is quarantined.
    fn on_shard(
        &mut self,
        shard: ShardId,
        act: impl FnOnce(&mut Node) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let done = act(self).or_else(|error| self.quarantine(shard, error));
        self.update_jobs(shard);
        done
    }

    /// Lists the jobs that a shard needs. To be called after each change of the shard.
    fn update_jobs(&mut self, shard: ShardId) {
        self.jobs.update(shard, &self.shards[shard]);
    }

    /// Applies a delta that the gate let through.
    fn apply(&mut self, step: Step<'_>, delta: &Delta, shard: ShardId) -> Result<(), StorageError> {
        if let Some(round) = &mut self.shards[shard].purges.round {
            round.list.strike(delta);
        }
        self.turn.changed.insert(shard);
        if let Some(ReceiptChange::Add(request)) = &delta.receipts {
            self.key_window.take_key(request.key);
        }
        let (is_of_command, now) = (self.unit.is_some(), || self.cluster_time(step.now));
        let news = self.news.is_wanted().then(|| AppliedDelta { delta, now: now(), is_of_command });
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let replica = &mut self.shards[shard].replica;
        let news = news.map(|applied| (applied, self.news.before(replica, &draft, applied)));
        replica.apply(&mut draft, delta, self.log_epoch.number)?;
        self.applied = self.applied.wrapping_add(1);
        news.map_or(Ok(()), |(applied, before)| self.news.after(replica, &mut draft, applied, before))
    }
}

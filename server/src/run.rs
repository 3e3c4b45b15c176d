//! The life of a node: open, serve, supervise, drain, close.

mod certificates;
mod huge_pages;
mod leave;
mod log;
mod parts;
mod migration;
mod reload;
mod restart;
mod rivals;
mod room;
mod serve;
mod stop;

use crate::auth::Access;
use crate::bootstrap::{self, NoPeer, Startup};
use crate::config::{Config, ConfigError};
use crate::disk::data_dir::{DamagedDb, DataDir, DataDirError, Mark};
use crate::disk::reclaimer::Reclaimer;
use crate::disk::rocks::{Rocks, Sizes};
use crate::metrics::Metrics;
use crate::net::{Listener, Slots, connections_allowed, runtime_count};
use crate::node::clock;
use crate::node::committer::Destinations;
use crate::node::driver::{self, Threads};
use crate::node::handle::NodeHandle;
use crate::node::origin;
use crate::node::outbox::Outbox;
use crate::node::replies::ReplyRouter;
use crate::peers::{self, Member, PeerStatus, PeerView, Peers, PeersThread};
use crate::service::{Service, State};
use crate::token::Tokens;
use anyhow::Context as _;
use certificates::{CertificateWatch, Certificates};
use clap::ArgMatches;
use meridian_api::cluster::Role;
use meridian_core::base::id::{NodeId, OriginId};
use meridian_core::node::{self, Input, Node};
use meridian_core::store::rows::Origins;
use meridian_core::store::storage::StorageError;
use parts::{core_config, decide_to_join, peer_config, warn_of_origins};
use reload::Reloader;
use restart::restart;
use serve::Ports;
use std::sync::Arc;
use std::time::{Duration, Instant};
use stop::StopReason;
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// Time to wait for a signal that has been sent already.
const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(1);
/// Time between the supervisor's ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a node until SIGTERM, SIGINT or an error. If its database is damaged and its peers have the
/// data, it restarts in the same process, with the same command line.
///
/// # Errors
/// That of `read_config`, or the one because of which the node could not start, or had to stop.
pub fn run(
    command_line: &ArgMatches,
    read_config: impl FnOnce() -> Result<Config, ConfigError>,
    is_unoptimized: bool,
) -> anyhow::Result<()> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    // This comes first, because SIGHUP ends a process that does not catch it.
    let hangup = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let config = read_config()?;
    let reloader = Reloader { hangup, command_line, texts: config.texts.clone(), log: log::init(&config)? };
    if is_unoptimized {
        tracing::warn!("this binary is unoptimized and slow: use `make build` to measure or deploy Meridian");
    }
    huge_pages::hold_back();
    clock::set_ahead(config.fault_clock_ahead.unwrap_or_default());
    if run_once(&runtime, &config, reloader, is_unoptimized)? { Err(restart()) } else { Ok(()) }
}

/// Runs a node until it stops. Returns true if it must restart.
fn run_once(
    runtime: &Runtime,
    config: &Config,
    reloader: Reloader<'_>,
    is_unoptimized: bool,
) -> anyhow::Result<bool> {
    let certificates = Certificates::read(config)?;
    let ports = Ports::bind(config, certificates.https.clone())?;
    let (socket, peer_address) = peers::bind(config.peer)?;
    let bundles = certificates.bundle.subscribe();
    let bundle = bundles.borrow().clone();
    let mut data_dir = DataDir::open(&config.data_dir, &config.name)?;
    migration::check_hold(config.holds_version, &data_dir)?;
    migration::migrate_files(&data_dir)?;
    check_role(config, &data_dir)?;
    data_dir.enter(bundle.cluster.id)?;
    let disk = data_dir.disk_number()?;
    let mut core = core_config(config, &bundle, &disk, knows_peers(config, &data_dir)?);
    let run = origin::draw_origin(bundle.node())?;
    let (rocks, node) = open(config, &mut data_dir, &mut core, run)?;
    let damaged_dbs = match config.role {
        Role::Data => bootstrap::unrecovered(data_dir.damaged_dbs()?)?,
        // All that a gateway had is at the data nodes too.
        Role::Gateway => Vec::new(),
    };
    let is_incomplete = bootstrap::is_incomplete(&damaged_dbs)?;
    let data_dir = Arc::new(data_dir);
    let metrics =
        Arc::new(Metrics::new(&config.name, &config.region, config.zone.as_deref().unwrap_or_default()));
    metrics.unoptimized.set(u8::from(is_unoptimized));
    let ended = Arc::new(Notify::new());
    let on_end = {
        let ended = ended.clone();
        move || ended.notify_one()
    };
    let certificates = certificates.keep_current(metrics.clone())?;
    let outbox = Arc::new(Outbox::new(core.shards.system(), metrics.peer_messages_dropped.clone()));
    let (reply_router, reply_queues) = ReplyRouter::new(runtime_count());
    let destinations = Destinations { outbox: outbox.clone(), reply_router };
    migration::raise_format(&data_dir, &node)?;
    disk.begin()?;
    let (node, threads) = driver::start(
        (&core, config.memory),
        node,
        &rocks,
        data_dir.clone(),
        metrics.clone(),
        destinations,
        on_end.clone(),
    )?;
    disk.retire_earlier()?;
    warn_of_origins(&node);
    // Peers may send data as soon as they are connected.
    let joins = decide_to_join(config, &node, &data_dir, &damaged_dbs)?;
    let secret = bundle.cluster.secret;
    let (calls, forwarded) = mpsc::unbounded_channel();
    let peer_config = peer_config(config, core.shards, bundles, run, peer_address, is_incomplete, calls);
    let (peers, peers_thread) =
        peers::start(peer_config, socket, node.clone(), outbox, data_dir.clone(), metrics.clone(), on_end)?;
    let supervisor = Supervisor::new(config, data_dir, rocks.clone(), metrics, node, peers, &secret)?;
    supervisor.tick();
    let mut signals = runtime.block_on(async { signals() })?;
    let listen = || {
        ports.listen()?;
        ports.log(config, peer_address);
        ports.serve(config, &supervisor.service, &supervisor.slots, forwarded, reply_queues)
    };
    let running = supervisor.wait_for_stop(&mut signals, &ended, reloader, &certificates);
    let life = supervisor.serve(config, listen, damaged_dbs, joins, running, &ended);
    let outcome = runtime.block_on(supervisor.service.with_homes(life));
    let must_restart = finish(config, supervisor, threads, peers_thread, rocks, outcome)?;
    // A signal that came in the meantime must stop the node, and would be lost by the restart.
    Ok(must_restart && !runtime.block_on(has_signal(&mut signals)))
}

/// Returns the signals that stop a node.
fn signals() -> std::io::Result<[Signal; 2]> {
    Ok([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?])
}

/// Returns true if a signal has been sent and not received yet.
async fn has_signal([terminate, interrupt]: &mut [Signal; 2]) -> bool {
    tokio::select! {
        _ = terminate.recv() => true,
        _ = interrupt.recv() => true,
        () = sleep(SIGNAL_DELAY_MAX) => false,
    }
}

/// Opens the database and the node. If the database is damaged and there are peers with its data,
/// sets it aside and opens an empty one.
fn open(
    config: &Config,
    data_dir: &mut DataDir,
    core: &mut node::Config,
    run: OriginId,
) -> anyhow::Result<(Rocks, Node)> {
    let sizes =
        Sizes { renews_manifest: config.erase_step.is_some(), ..Sizes::with_cache(config.cache_bytes) };
    loop {
        let opened = data_dir.open_sized(sizes).map_err(anyhow::Error::from);
        let opened = opened.and_then(|rocks| {
            migration::migrate_rows(data_dir, &rocks, core, run)?;
            if data_dir.is_untagged()? {
                core.shards = core.shards.untagged();
            }
            let has_torn_log = data_dir.has_mark(Mark::Torn)?;
            core.coordinator.iter_mut().for_each(|own| own.has_torn_log = has_torn_log);
            Ok((Node::open(core.clone(), &rocks, run)?, rocks))
        });
        let error = match opened {
            Ok((node, rocks)) => return Ok((rocks, node)),
            Err(error) => error,
        };
        match damage(&error) {
            Some(found) if knows_peers(config, data_dir)? => {
                let damaged = data_dir.set_aside(&found)?;
                tracing::error!(
                    "the database is damaged: {found}. It was moved to {}. The node starts with an \
                     empty one, and copies the data from its peers",
                    damaged.path.display()
                );
            }
            _ => return Err(error),
        }
    }
}

/// Returns a description of the damage, if that is why the database or the node could not be
/// opened.
fn damage(error: &anyhow::Error) -> Option<String> {
    let found_by_core = match error.downcast_ref::<node::OpenError>() {
        Some(node::OpenError::Storage(error @ StorageError::Corrupt { .. })) => Some(error.to_string()),
        Some(error @ (node::OpenError::PartOlder { .. } | node::OpenError::FormatMissing)) => {
            Some(error.to_string())
        }
        _ => None,
    };
    found_by_core.or_else(|| error.downcast_ref::<DataDirError>()?.damage())
}

/// Returns true if there are other nodes that may have this node's data.
fn knows_peers(config: &Config, data_dir: &DataDir) -> Result<bool, DataDirError> {
    let members: Vec<Member> = data_dir.members()?;
    Ok(!config.join.is_empty() || members.iter().any(|member| member.name != config.name))
}

/// Refuses a directory of a node with the other role, and a gateway that knows no other node.
fn check_role(config: &Config, data_dir: &DataDir) -> anyhow::Result<()> {
    let members: Vec<Member> = data_dir.members()?;
    if members.iter().any(|member| member.name == config.name && member.role != config.role) {
        let with = if config.role == Role::Data { "with" } else { "without" };
        let path = config.data_dir.display();
        anyhow::bail!(
            "{path} belongs to a node {with} --gateway or --witness: start it so, or use another --data-dir"
        );
    }
    anyhow::ensure!(
        config.role == Role::Data || knows_peers(config, data_dir)?,
        "a gateway holds no data: name a data node of its cluster with --join HOST:PORT"
    );
    Ok(())
}

/// Closes everything. Returns true if the node must restart.
fn finish(
    config: &Config,
    supervisor: Supervisor,
    threads: Threads,
    peers: PeersThread,
    rocks: Rocks,
    outcome: anyhow::Result<StopReason>,
) -> anyhow::Result<bool> {
    let conflict = supervisor.service.peers.conflict();
    let data_dir = supervisor.data_dir.clone();
    let database = rocks.clone();
    let closed = close(supervisor, threads, peers, rocks);
    let corruptions = database.corruptions();
    // A client may have written since the reason was found.
    if matches!(outcome, Ok(StopReason::Untagged)) && Origins::load(&database)?.is_empty() {
        data_dir.mark_untagged()?;
    }
    drop(database);
    if let Some(conflict) = conflict {
        anyhow::bail!(conflict);
    }
    let reason = match outcome {
        Err(error) if error.is::<NoPeer>() => {
            data_dir.put_back()?;
            return Err(error);
        }
        outcome => outcome?,
    };
    if corruptions > 0 && knows_peers(config, &data_dir)? {
        if !data_dir.has_found_damage() {
            let found = closed.as_ref().err().map_or("damage was read".into(), |error| format!("{error:#}"));
            data_dir.mark_damaged(&found).context("cannot write the file DAMAGED")?;
        }
        if reason != StopReason::Signal {
            if let Err(error) = closed {
                tracing::error!("{error:#}");
            }
            tracing::warn!("restarting without the damaged database");
            return Ok(true);
        }
    }
    closed.map(|()| reason == StopReason::Untagged)
}

fn close(supervisor: Supervisor, threads: Threads, peers: PeersThread, rocks: Rocks) -> anyhow::Result<()> {
    let began = Instant::now();
    let peers_ended = peers.stop();
    supervisor.service.node.stop();
    let ended = threads.join();
    let flush_time = stop::FLUSH_TIME_MAX.saturating_sub(supervisor.service.state.stopping_for());
    drop(supervisor.service);
    let closed = supervisor.reclaimer.close(rocks, flush_time).context("cannot close the database");
    // The error of a thread comes first, because it may also be the reason why the database cannot
    // be closed.
    ended?;
    closed?;
    peers_ended?;
    tracing::info!("stopped after {:?}", began.elapsed());
    Ok(())
}

/// Supervises a running node: updates metrics, and watches the disk, the threads and damaged data.
struct Supervisor {
    service: Service,
    /// The slots for connections of clients and calls of peers.
    slots: Arc<Slots>,
    data_dir: Arc<DataDir>,
    rocks: Rocks,
    reclaimer: Reclaimer,
}

impl Supervisor {
    fn new(
        config: &Config,
        data_dir: Arc<DataDir>,
        rocks: Rocks,
        metrics: Arc<Metrics>,
        node: NodeHandle,
        peers: Peers,
        secret: &[u8; 32],
    ) -> anyhow::Result<Supervisor> {
        let connections_max = connections_allowed(config.http_connections_max);
        let path = std::path::absolute(&config.data_dir)?;
        let state =
            State::new(config.role == Role::Gateway, path, &config.name, &config.region, config.redis_home);
        let hashes_tags = node.published().replicas.count().hashes_tags();
        let tokens = if hashes_tags { Tokens::new(secret) } else { Tokens::new(secret).with_old_contexts() };
        let access =
            Access::new(node.clone(), peers.clone(), secret, &data_dir.admin_token()?, config.require_token);
        let service = Service::new(
            node,
            peers,
            tokens,
            access,
            parts::service_limits(config, connections_max),
            metrics,
            state,
        );
        let reclaimer =
            Reclaimer::start(rocks.clone(), data_dir.clone(), config.disk_reserve_bytes, config.erase_step)?;
        Ok(Supervisor { service, slots: Arc::new(Slots::new(connections_max)), data_dir, rocks, reclaimer })
    }

    /// Serves clients until the node must stop, and then waits for open requests.
    ///
    /// # Errors
    /// [`NoPeer`], and errors of the operating system.
    async fn serve(
        &self,
        config: &Config,
        listen: impl FnOnce() -> anyhow::Result<Listener>,
        damaged_dbs: Vec<DamagedDb>,
        joins: bool,
        running: impl Future<Output = StopReason>,
        ended: &Notify,
    ) -> anyhow::Result<StopReason> {
        let peers = &self.service.peers;
        if !joins && damaged_dbs.is_empty() {
            tokio::select! {
                () = peers.end_bootstrap() => {}
                () = ended.notified() => return Ok(StopReason::Failure),
            }
        }
        peers.name_checked().await;
        let listener = listen()?;
        let bootstrap = Startup {
            service: self.service.clone(),
            joins,
            damaged_dbs,
            timeout: config.bootstrap_timeout,
            data_dir: self.data_dir.clone(),
        };
        let reason = tokio::select! {
            never = self.service.measure_health() => match never {},
            never = self.service.sample_load() => match never {},
            reason = running => Ok(reason),
            Err(error) = bootstrap.run() => Err(error),
        };
        stop::stop(&self.service, listener, *reason.as_ref().unwrap_or(&StopReason::Failure)).await;
        reason
    }

    /// Ticks until the node must stop. Returns the reason.
    async fn wait_for_stop(
        &self,
        [terminate, interrupt]: &mut [Signal; 2],
        ended: &Notify,
        mut reloader: Reloader<'_>,
        certificates: &CertificateWatch,
    ) -> StopReason {
        let mut ticks = interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (reason, text) = tokio::select! {
                _ = terminate.recv() => (StopReason::Signal, "received SIGTERM"),
                _ = interrupt.recv() => (StopReason::Signal, "received SIGINT"),
                () = ended.notified() => (StopReason::Failure, "a part of the node has failed"),
                _ = reloader.hangup.recv() => {
                    certificates.check_now();
                    reloader.reload(&self.service.node, &self.reclaimer);
                    continue;
                }
                _ = ticks.tick() => {
                    self.tick();
                    self.rocks.choose_indexes_in_background();
                    if self.service.peers.has_met_untagged() && self.service.node.published().replicas.origins_max() == 0 {
                        tracing::info!("the cluster hashes no tags: restarting to join it");
                        return StopReason::Untagged;
                    }
                    if !self.must_restart().await { continue }
                    (StopReason::Damage, "the database is damaged")
                }
            };
            tracing::info!("{text}");
            return reason;
        }
    }

    /// Returns true if the database is damaged and peers have its data. Otherwise the node keeps
    /// serving what is readable.
    async fn must_restart(&self) -> bool {
        self.data_dir.has_found_damage() && bootstrap::can_refill(&self.service).await
    }

    /// Updates the metrics, checks the free disk space, and starts the rebuild of damaged replicas.
    fn tick(&self) {
        let metrics = &self.service.metrics;
        self.service.node.stalls.log_change();
        match self.data_dir.free_bytes() {
            Ok(free) => {
                metrics.disk_free.set(free as f64);
                room::check(&self.service, &self.rocks, free, self.reclaimer.reserve_bytes());
            }
            Err(error) => tracing::error!(%error, "cannot read the free disk space"),
        }
        let published = self.service.node.published();
        metrics.origins.set(published.replicas.origins_max() as f64);
        // The node ignores this while no peer has the shard's data.
        for shard in published.replicas.out_of_service() {
            match origin::draw_origin(self.service.peers.own()) {
                Ok(origin) => self.service.node.try_send(Input::Rebuild { shard, origin }),
                Err(error) => tracing::error!(%error, "cannot rebuild a damaged replica"),
            }
        }
        metrics.connections.set(self.slots.taken() as f64);
        metrics.bytes_in_flight.set(self.service.budget.taken() as f64);
        let membership = self.service.node.membership();
        let freshness = membership.freshness();
        let (own, now_ms) = (self.service.peers.own(), clock::mono_ms());
        let behind_s = |peer: &NodeId| {
            membership.behind_ms(own, *peer, now_ms).map_or(f64::INFINITY, |ms| ms as f64 / 1e3)
        };
        metrics.staleness_seconds.set(freshness.peers.keys().map(behind_s).fold(0.0, f64::max));
        let missing = freshness.peers.values().map(|peer| peer.lacking).max().unwrap_or(0);
        metrics.missing_deltas.set(missing as f64);
        metrics.unconfirmed_deltas.set(freshness.unconfirmed as f64);
        let mut members = self.service.peers.view();
        members.retain(|view| !membership.is_removed(view.member.node()));
        let connected = |view: &&PeerView| matches!(view.status, PeerStatus::Connected { .. });
        metrics.epoch.set(membership.map().map_or(0, |map| map.epoch) as f64);
        metrics.data_format.set(membership.version().format_written() as f64);
        let coordinates = membership.coordinator() == Some(self.service.peers.own());
        metrics.coordinates.set(f64::from(u8::from(coordinates)));
        metrics.members.set(members.len() as f64);
        metrics.peers_connected.set(members.iter().filter(connected).count() as f64);
        rivals::check(&self.service);
        match self.rocks.statistics() {
            Ok(statistics) => {
                metrics.disk_used.set(statistics.disk_bytes as f64);
                self.service.node.set_data_bytes(statistics.data_bytes);
                let mut held = membership.placements();
                held.retain(|name| published.replicas.has_rows(*name));
                let shares = self.rocks.placement_bytes(&held, statistics.data_bytes);
                self.service.node.placement_bytes.store(Arc::new(shares));
                huge_pages::allow_at(
                    statistics.data_bytes.max(statistics.memtable_bytes + statistics.cache_bytes),
                );
                metrics.memtable_bytes.set(statistics.memtable_bytes as f64);
                metrics.cache_bytes.set(statistics.cache_bytes as f64);
                metrics.background_errors.set(statistics.background_errors as f64);
                metrics.delayed_write_rate.set(statistics.delayed_write_rate as f64);
                metrics.write_stopped.set(f64::from(u8::from(statistics.write_stopped)));
            }
            Err(error) => tracing::error!(%error, "cannot read RocksDB statistics"),
        }
        metrics.corruptions.set(self.rocks.corruptions() as f64);
        metrics.aggregate();
    }
}

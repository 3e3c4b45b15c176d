//! Bootstrap: what a node does before it answers requests if its data is missing. That is a node
//! that joins a cluster and has not copied all data yet, or one whose damaged database was set
//! aside.
//!
//! ```text
//! database damaged --> set aside, new one created --> copy from peers --> recover deltas --> serve
//!                                                       |
//!                                                       \--> no peer found: put back, and stop
//! ```
//!
//! - Meanwhile the node refuses requests for keys, and tells its peers that its replicas are out of
//!   service. So two nodes without their data do not take each other for complete.
//! - [`meridian_core::cluster::bootstrap`] decides when it may serve. This file asks peers, and
//!   keeps notes.
//! - Deltas of the damaged database that no peer has are recovered before the node serves. So
//!   clients do not miss writes that this node has acknowledged. The core handles these deltas like
//!   those of a peer: it ignores known ones, and parks those that depend on missing ones.

use crate::disk::data_dir::{DamagedDb, DataDir, DataDirError, Mark};
use crate::disk::rocks::damaged::SalvageDb;
use crate::node::clock;
use crate::node::handle::NodeHandle;
use crate::peers::{NameClaim, Vectors};
use crate::planted::planted;
use crate::service::Service;
use anyhow::Context as _;
use futures_util::future::join_all;
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::base::shard_table::ShardRanges;
use meridian_core::causal::delta::Delta;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::bootstrap::{Bootstrap, BootstrapConfig, BootstrapStep, Evidence, Hindrance};
use meridian_core::migration::AnyFormat;
use meridian_core::node::Input;
use meridian_core::repair::salvage::{self, Salvaged, Survey};
use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval};

/// Time between checks of the progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time for a peer's answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// Time between log lines about the same hindrance.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time for a peer's answer while this node serves requests, and has found damage.
const TAKEOVER_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum bytes of deltas in a batch. A larger delta is a batch of its own.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum bytes of deltas that the node has not applied yet: about four batches. At the limit the
/// next batch waits.
const IN_FLIGHT_BYTES_MAX: u32 = 1 << 20;
/// Maximum time until the recovered deltas are durable. Then the recovery fails, and the next start
/// repeats it.
const DURABLE_TIME_MAX: Duration = Duration::from_secs(30);

/// No peer was found from which an empty node could copy its data.
#[derive(Debug, thiserror::Error)]
#[error(
    "the database in {path} is damaged: {found}. The node tried to copy the data from other nodes, \
     but found no complete one within {waited:?}. The damaged database was put back unchanged. \
     Start another node of the cluster, and then this one again. Or restore a backup of the \
     directory. If only the write-ahead log is damaged, copy the directory and delete its file \
     SYNCED, which loses the writes after the damage. Or move the directory away and start with an \
     empty one, which loses all data that no other node has",
    path = .path.display()
)]
pub struct NoPeer {
    /// The data directory.
    pub path: PathBuf,
    /// Description of the damage.
    pub found: String,
    /// Time for which the node has looked for a peer.
    pub waited: Duration,
}

/// The work before the node serves.
pub struct Startup {
    /// Everything that is needed to answer requests.
    pub service: Service,
    /// True if the node joins a cluster, and has not copied its data yet.
    pub joins: bool,
    /// Damaged databases whose deltas are not recovered yet, the latest last.
    pub damaged_dbs: Vec<DamagedDb>,
    /// Time after which an empty node with a damaged database stops looking for a peer.
    pub timeout: Duration,
    /// The data directory.
    pub data_dir: Arc<DataDir>,
}

/// The way in which a bootstrap has ended.
#[derive(Clone, Copy, Default)]
struct Filled {
    /// True if this run had learned of a lost disk by then.
    knew_of_lost_disk: bool,
    /// True if an operator has accepted a loss.
    has_consent: bool,
}

/// Returns the damaged databases whose deltas are not recovered yet.
///
/// # Errors
/// The disk failed.
pub fn unrecovered(damaged_dbs: Vec<DamagedDb>) -> Result<Vec<DamagedDb>, DataDirError> {
    let mut unrecovered = Vec::new();
    for database in damaged_dbs {
        if !database.is_recovered()? {
            unrecovered.push(database);
        }
    }
    Ok(unrecovered)
}

/// Returns true if the new database may still lack data of the peers, after one of these was set
/// aside.
///
/// # Errors
/// The disk failed.
pub fn is_incomplete(damaged_dbs: &[DamagedDb]) -> Result<bool, DataDirError> {
    for database in damaged_dbs {
        if !database.is_filled()? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Startup {
    /// Copies the missing data from peers, recovers deltas of damaged databases, and lets the node
    /// serve. Copies again if the node learns only later that it has lost a disk.
    ///
    /// # Errors
    /// [`NoPeer`]: the node is still empty, and the latest damaged database must be put back.
    pub async fn run(self) -> anyhow::Result<()> {
        let Service { node, peers, .. } = &self.service;
        let mut filled = Filled::default();
        if peers.is_filling() {
            let is_damaged = is_incomplete(&self.damaged_dbs)?;
            if is_damaged || self.joins {
                filled = self.fill(is_damaged).await?;
            }
            self.recover_damaged().await?;
            self.serve(filled).await;
        }
        if !filled.knew_of_lost_disk {
            node.membership().readiness().lost_disk().await;
            peers.resume_bootstrap();
            tracing::warn!(
                "the cluster knows this node with another disk: refusing requests until the data is back"
            );
            self.serve(self.fill(false).await?).await;
        }
        Ok(())
    }

    async fn serve(&self, filled: Filled) {
        self.service.peers.end_bootstrap().await;
        if filled.has_consent {
            tracing::warn!("the node now answers requests, without the data whose loss was accepted");
        } else {
            tracing::info!("the node has all data of its peers, and now answers requests");
        }
    }

    async fn recover_damaged(&self) -> anyhow::Result<()> {
        for database in &self.damaged_dbs {
            if !database.is_filled()? {
                database.note_filled()?;
            }
            let service = self.service.clone();
            let damaged = database.clone();
            let recovered = tokio::task::spawn_blocking(move || recover_deltas(&service, &damaged)).await?;
            if let Err(error) = recovered {
                self.service.metrics.unreadable.increment(1.0);
                let path = database.path.display();
                tracing::error!("cannot recover deltas from {path}: {error:#}. The next start tries again");
            }
        }
        Ok(())
    }

    /// Asks peers until the core decides that the node may serve, and removes the marks.
    async fn fill(&self, is_damaged: bool) -> anyhow::Result<Filled> {
        let Service { node, peers, .. } = &self.service;
        let readiness = node.membership().readiness();
        let config = BootstrapConfig {
            node: peers.own(),
            shards: node.published().replicas.count(),
            is_damaged,
            timeout_ms: self.timeout.as_millis() as u64,
            planted: planted(),
        };
        let mut bootstrap = Bootstrap::new(config, clock::mono_ms());
        let was_replaced = self.data_dir.has_mark(Mark::Replaced)?;
        let mut filled = Filled::default();
        let mut logged = Instant::now();
        let mut ticks = interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if readiness.take_consent() {
                let shards = bootstrap.accept_loss();
                tracing::warn!(shards, "an operator has accepted the loss of data");
                filled.has_consent = true;
            }
            // A node that connects from now on is not asked yet.
            let has_joined_all = peers.has_joined_all();
            let answers = self.ask_peers(bootstrap.asks_all()).await;
            let map = node.membership().map().context("the node has no cluster map")?;
            let published = node.published();
            // The driver sets this before the map that shows it is published.
            filled.knew_of_lost_disk = readiness.has_lost_disk();
            let evidence = Evidence {
                map: &map,
                region: &self.service.state.region,
                own: published.replicas.summaries(),
                peers: &answers,
                has_joined_all,
                has_lost_disk: was_replaced || filled.knew_of_lost_disk,
                is_refused: peers.name_claim() == NameClaim::Refused,
            };
            match bootstrap.step(clock::mono_ms(), &evidence) {
                BootstrapStep::Serve => break,
                BootstrapStep::Wait(hindrance) => self.report(hindrance, &mut logged),
                BootstrapStep::GiveUp => return Err(self.no_peer()?.into()),
            }
        }
        if was_replaced || filled.knew_of_lost_disk {
            self.data_dir.unmark(Mark::Replaced)?;
        }
        self.data_dir.unmark(Mark::Joining)?;
        readiness.set_hindrance(None);
        Ok(filled)
    }

    /// Returns the replicas of the connected data nodes; none for one that is not asked, or does
    /// not answer.
    async fn ask_peers(&self, asks_all: bool) -> BTreeMap<NodeId, Vectors> {
        let peers = &self.service.peers;
        let answers = peers.data_nodes().into_iter().map(|peer| async move {
            if !asks_all && !peer.is_joined {
                return (peer.id, Vectors::default());
            }
            (peer.id, peers.vectors(peer.id, ANSWER_TIME_MAX).await.unwrap_or_default())
        });
        join_all(answers).await.into_iter().collect()
    }

    /// Publishes a hindrance. Logs a loss at once, and any hindrance from time to time.
    fn report(&self, hindrance: Hindrance, logged: &mut Instant) {
        let readiness = self.service.node.membership().readiness();
        let reason = self.reason(hindrance);
        let is_due = logged.elapsed() >= LOG_INTERVAL;
        if matches!(hindrance, Hindrance::Lost { .. }) && (is_due || readiness.hindrance() != Some(hindrance))
        {
            tracing::error!("the node refuses requests: {reason}");
        } else if is_due {
            tracing::warn!("the node refuses requests: {reason}");
        }
        if is_due {
            *logged = Instant::now();
        }
        readiness.set_hindrance(Some((hindrance, reason)));
    }

    /// Describes a hindrance, and says what to do.
    fn reason(&self, hindrance: Hindrance) -> String {
        let peers = &self.service.peers;
        let name = peers.names(|view| view.member.node() == peers.own());
        let consent = format!("run `meridian cluster accept-loss` on {name}");
        match hindrance {
            Hindrance::Copying => {
                let kib = self.service.node.data_bytes() >> 10;
                format!(
                    "it is still fetching the cluster's data, and has {kib} KiB: try again later, or use another node"
                )
            }
            Hindrance::Refused => "another process has its name: stop one of the two".into(),
            Hindrance::Lost { shards } => format!(
                "it has lost its disk, and no node has a complete copy of {shards} shards: start it with its earlier data \
                 directory or a backup, run `meridian cluster add` for a removed node that has them, or \
                 {consent} to go on without their keys"
            ),
            Hindrance::Unanswered => {
                let away = peers.unreached().join("; ");
                let away = if away.is_empty() { away } else { format!(" ({away})") };
                format!(
                    "it waits for nodes that may have the data{away}: start them, and check that --join names their \
                     ports for peers and that all have certificates of one authority. Or {consent} if they are \
                     gone for good or never had any"
                )
            }
        }
    }

    fn no_peer(&self) -> Result<NoPeer, DataDirError> {
        let found = self.damaged_dbs.last().map(DamagedDb::found).transpose()?.unwrap_or_default();
        Ok(NoPeer { path: self.data_dir.path().to_owned(), found, waited: self.timeout })
    }
}

/// True if other nodes have everything that the log of this node does not have any more. Only then
/// a damaged database can be set aside while the node runs.
pub async fn can_refill(service: &Service) -> bool {
    let mut peers = Vec::new();
    for peer in service.peers.data_nodes() {
        peers.extend(service.peers.vectors(peer.id, TAKEOVER_TIME_MAX).await);
    }
    let published = service.node.published();
    published.replicas.ranges().shards().all(|shard| {
        let low = published.replicas.low(shard).expanded();
        let has_all = |theirs: &Vectors| {
            let theirs = theirs.get(shard);
            theirs.map_or(low.is_empty(), |theirs| theirs.in_service && theirs.vector.includes(&low))
        };
        peers.iter().any(has_all)
    })
}

// -- recovery of deltas ---------------------------------------------------------------------------

/// Recovers the readable deltas of a damaged database that this node lacks. This takes as long as
/// reading the database's log.
fn recover_deltas(service: &Service, damaged: &DamagedDb) -> anyhow::Result<()> {
    let began = Instant::now();
    wait_for_room(service)?;
    let disk = SalvageDb::open(&damaged.path).context("cannot open the database, even for salvage")?;
    let disk = AnyFormat(disk);
    let placements = salvage::placements(&disk);
    if let Some(region) =
        salvage::region(&disk).filter(|it| !placements.is_empty() && *it != service.state.region)
    {
        anyhow::bail!(
            "it has data of placements, which must stay in their regions: start the node with `--region {region}`"
        );
    }
    let shards = ShardRanges::new(service.shard_count(), placements).shards();
    let mut survey = Survey::begin(&disk);
    for shard in shards.clone() {
        anyhow::ensure!(service.state.is_serving(), "the node is stopping");
        survey.look(&disk, shard);
    }
    let unreadable = survey.unreadable(&disk);
    service.metrics.unreadable.increment(unreadable as f64);
    let mut sender = DeltaSender::new(&service.node, service.peers.own());
    let mut given = 0;
    let mut waiting = 0;
    let mut wanted = Vec::new();
    for shard in shards {
        wait_for_room(service)?;
        let give = |delta| {
            if service.state.is_serving() {
                sender.add(shard, delta);
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        let salvaged = give_shard(service, &disk, &survey, shard, give).context("the node is stopping")?;
        sender.send(shard);
        service.metrics.recovered.increment(salvaged.given);
        given += salvaged.given;
        waiting += salvaged.waiting;
        wanted.push((shard, salvaged.vector));
    }
    wait_durable(service, &wanted)?;
    let summary = format!("{given} deltas recovered, {unreadable} rows of the log unreadable");
    let path = damaged.path.display();
    tracing::warn!("{path}: {summary}, after {:?}", began.elapsed());
    if waiting > 0 {
        tracing::error!(
            "{waiting} more deltas of {path} depend on unreadable ones. They are applied if a peer \
             has those. The next start tries again"
        );
        return Ok(());
    }
    tracing::info!("{path} is no longer needed and can be removed");
    Ok(damaged.note_recovered(&summary)?)
}

/// Waits until there is enough free disk space.
fn wait_for_room(service: &Service) -> anyhow::Result<()> {
    while !service.node.has_room() {
        anyhow::ensure!(service.state.is_serving(), "the node is stopping");
        thread::park_timeout(CHECK_INTERVAL);
    }
    Ok(())
}

/// Passes the deltas of a shard that this node lacks to `give`. Returns `None` if `give` stops it.
fn give_shard(
    service: &Service,
    disk: &AnyFormat<SalvageDb>,
    survey: &Survey,
    shard: ShardId,
    mut give: impl FnMut(Delta) -> ControlFlow<()>,
) -> Option<Salvaged> {
    let published = service.node.published();
    survey.give(disk, shard, published.replicas.vector(shard), &mut give).continue_value()
}

/// Sends recovered deltas to the node in batches, and limits the bytes in flight.
struct DeltaSender<'a> {
    node: &'a NodeHandle,
    own: NodeId,
    runtime: Handle,
    memory: Arc<Semaphore>,
    batch: Vec<Arc<Delta>>,
    bytes: usize,
}

impl DeltaSender<'_> {
    fn new(node: &NodeHandle, own: NodeId) -> DeltaSender<'_> {
        let memory = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX as usize));
        DeltaSender { node, own, runtime: Handle::current(), memory, batch: Vec::new(), bytes: 0 }
    }

    /// Adds a delta to the batch, and first sends the batch if it is full. A unit is not divided.
    fn add(&mut self, shard: ShardId, delta: Delta) {
        let size = delta.size();
        if self.bytes + size > BATCH_BYTES_MAX && !delta.continues {
            self.send(shard);
        }
        self.bytes += size;
        self.batch.push(Arc::new(delta));
    }

    /// Sends the batch. Waits while too many bytes are in flight.
    fn send(&mut self, shard: ShardId) {
        if self.batch.is_empty() {
            return;
        }
        let bytes = u32::try_from(self.bytes).unwrap_or(u32::MAX).clamp(1, IN_FLIGHT_BYTES_MAX);
        let deltas = mem::take(&mut self.batch);
        self.bytes = 0;
        self.runtime.block_on(async {
            let memory = self.memory.clone().acquire_many_owned(bytes).await;
            let memory = memory.expect("the semaphore is never closed");
            self.node.send(Input::RecoverDeltas { own: self.own, shard, deltas }, Some(memory)).await;
        });
    }
}

/// Waits until the node's durable state includes the `wanted` version vector of each shard.
fn wait_durable(service: &Service, wanted: &[(ShardId, VersionVector)]) -> anyhow::Result<()> {
    let mut began = Instant::now();
    let is_durable = || {
        let published = service.node.published();
        wanted.iter().all(|(shard, wanted)| published.replicas.vector(*shard).includes(wanted))
    };
    while !is_durable() {
        anyhow::ensure!(service.state.is_serving(), "the node is stopping");
        if !service.node.has_room() {
            // On a full disk the node applies no deltas, so this time does not count.
            began = Instant::now();
        }
        anyhow::ensure!(began.elapsed() < DURABLE_TIME_MAX, "not durable within {DURABLE_TIME_MAX:?}");
        thread::park_timeout(CHECK_INTERVAL);
    }
    Ok(())
}

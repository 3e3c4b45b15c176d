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
//! - In a new cluster, in which all nodes join each other, nobody has data. Then nothing is copied.
//! - A shard is complete when it includes everything that some peer has, whose own replica is in
//!   service.
//! - Deltas of the damaged database that no peer has are recovered before the node serves. So
//!   clients do not miss writes that this node has acknowledged. The core handles these deltas like
//!   those of a peer: it ignores known ones, and parks those that depend on missing ones.

use crate::disk::data_dir::{DamagedDb, DataDir, DataDirError};
use crate::disk::rocks::damaged::SalvageDb;
use crate::node::handle::NodeHandle;
use crate::node::published::ReplicaSummary;
use crate::peers::{DataNode, Vectors};
use crate::service::Service;
use anyhow::Context as _;
use meridian_core::delta::Delta;
use meridian_core::id::{NodeId, ShardId};
use meridian_core::migration::AnyFormat;
use meridian_core::node::{Input, Role};
use meridian_core::salvage::{Salvaged, Survey};
use meridian_core::version_vector::VersionVector;
use std::collections::BTreeSet;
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
/// Time in which all running members connect to a node that has started.
const MEETING_TIME: Duration = Duration::from_secs(1);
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
     directory. Or move the directory away and start with an empty one, which loses all data that \
     no other node has",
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
pub struct Bootstrap {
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

impl Bootstrap {
    /// Copies the missing data from peers, recovers deltas of damaged databases, and lets the node
    /// serve.
    ///
    /// # Errors
    /// [`NoPeer`]: the node is still empty, and the latest damaged database must be put back.
    pub async fn run(self) -> anyhow::Result<()> {
        let is_incomplete = is_incomplete(&self.damaged_dbs)?;
        if is_incomplete || self.joins {
            self.fill(is_incomplete).await?;
        }
        self.data_dir.end_joining()?;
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
        self.service.peers.end_bootstrap().await;
        tracing::info!("the node has all data of its peers, and now answers requests");
        Ok(())
    }

    /// Waits until the node has copied all data of some peers. The core does the copying.
    async fn fill(&self, is_incomplete: bool) -> anyhow::Result<()> {
        let mut ticks = interval(CHECK_INTERVAL);
        let began = Instant::now();
        let mut alone_since = began;
        let mut logged = Instant::now();
        let (mut copied, mut lineage) = (BTreeSet::new(), None);
        let mut has_seen_data = false;
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let is_late = began.elapsed() >= self.timeout;
            // A node that connects from now on is not asked yet.
            let has_joined_all = self.service.peers.has_joined_all() || is_late;
            let answers = self.ask_peers(is_incomplete, has_joined_all).await;
            let has_data = |theirs: &ReplicaSummary| theirs.in_service || !theirs.vector.is_empty();
            has_seen_data |= answers.iter().flat_map(|(_, theirs)| theirs).any(has_data);
            let map = self.service.node.membership().map();
            if lineage.replace(map.map(|map| map.lineage)) != lineage {
                // Another map may say that other nodes hold the shards.
                copied.clear();
            }
            let has_met_all = has_joined_all && began.elapsed() >= MEETING_TIME;
            let nobody_has_data = !has_seen_data && !answers.is_empty() && is_late;
            let has_heard_all =
                !is_incomplete && (has_met_all && self.has_heard_all(&answers) || nobody_has_data);
            if is_filled(&self.service, &answers, has_heard_all, &mut copied) {
                return Ok(());
            }
            let is_complete =
                |(_, theirs): &&(NodeId, Vectors)| theirs.iter().any(|theirs| theirs.in_service);
            let complete = answers.iter().filter(is_complete).count();
            if complete > 0 || !is_incomplete {
                alone_since = Instant::now();
            }
            if alone_since.elapsed() >= self.timeout {
                self.give_up()?;
                alone_since = Instant::now();
            }
            if logged.elapsed() >= self.timeout {
                tracing::warn!(
                    peers = complete,
                    "still copying data from other nodes: requests are refused. If all other \
                     nodes are gone for good, remove each with `meridian cluster remove NAME`"
                );
                logged = Instant::now();
            }
        }
    }

    /// Returns the replicas of data nodes; none for one that does not answer. These are the nodes
    /// that `--join` names. Others are asked too if none of those can help, or if this node needs
    /// all.
    async fn ask_peers(&self, is_incomplete: bool, has_joined_all: bool) -> Vec<(NodeId, Vectors)> {
        let Service { node, peers, .. } = &self.service;
        let (joined, others): (Vec<_>, Vec<_>) =
            peers.data_nodes().into_iter().partition(|peer| peer.is_joined);
        let ask = async |nodes: Vec<DataNode>| {
            let mut answers: Vec<(NodeId, Vectors)> = Vec::new();
            for node in nodes {
                answers.push((node.id, peers.vectors(node.id, ANSWER_TIME_MAX).await.unwrap_or_default()));
            }
            answers
        };
        let mut answers = ask(joined).await;
        let can_help = answers.iter().any(|(_, theirs)| theirs.iter().any(|theirs| theirs.in_service));
        if is_incomplete || node.membership().has_placement() || has_joined_all && !can_help {
            answers.extend(ask(others).await);
        }
        answers
    }

    /// True if all known members have answered, and all that were asked.
    fn has_heard_all(&self, answers: &[(NodeId, Vectors)]) -> bool {
        let own = self.service.peers.own();
        let has_answered =
            |id: &NodeId| *id == own || answers.iter().any(|(peer, theirs)| peer == id && !theirs.is_empty());
        let map = self.service.node.membership().map();
        let mut members = map.iter().flat_map(|map| &map.members);
        answers.iter().all(|(peer, _)| has_answered(peer))
            && members.all(|(id, member)| member.role != Role::Data || has_answered(id))
    }

    /// Handles a timeout without any complete peer. An empty node stops. One that has copied a part
    /// keeps waiting.
    fn give_up(&self) -> anyhow::Result<()> {
        let is_empty = self.service.node.published().replicas.origins_max() == 0;
        let found = self.damaged_dbs.last().map(DamagedDb::found).transpose()?.unwrap_or_default();
        if is_empty {
            return Err(NoPeer { path: self.data_dir.path().to_owned(), found, waited: self.timeout }.into());
        }
        let waited = self.timeout;
        tracing::error!(
            "no complete peer found for {waited:?}: this node keeps looking, and refuses requests"
        );
        Ok(())
    }
}

/// Returns true if each replica that this node holds is in service, and has included everything of
/// some other holder's replica in service. Clients may write all the time, so that this is never
/// true of all shards at once: `copied` remembers them. A shard without another holder has nothing
/// to copy. If all holders join at the same time, none of them is in service: then one that has
/// everything of all others is complete.
fn is_filled(
    service: &Service,
    peers: &[(NodeId, Vectors)],
    has_heard_all: bool,
    copied: &mut BTreeSet<ShardId>,
) -> bool {
    let (published, membership) = (service.node.published(), service.node.membership());
    let map = membership.map();
    // A cluster that this node founded has removed nobody.
    let is_left_alone = map.as_ref().is_some_and(|map| {
        let mut data_nodes = map.members.iter().filter(|(_, member)| member.role == Role::Data);
        !map.removed.is_empty() && data_nodes.all(|(node, _)| *node == service.peers.own())
    });
    let is_only_holder = |shard| {
        let holders = map.as_ref().and_then(|map| map.holders(shard));
        holders.map_or(is_left_alone, |holders| holders.nodes.len() == 1)
    };
    let mut is_filled = true;
    for (shard, own) in published.replicas.count().shards().zip(published.replicas.summaries()) {
        let holders = peers.iter().filter(|(peer, _)| membership.serves(*peer, shard));
        let theirs: Vec<&ReplicaSummary> =
            holders.filter_map(|(_, replicas)| replicas.get(usize::from(shard.0))).collect();
        let is_copied = |theirs: &&ReplicaSummary| theirs.in_service && own.vector.includes(&theirs.vector);
        // A node whose damaged database was set aside has no roots.
        let has_no_more =
            |theirs: &&ReplicaSummary| theirs.root.is_some() && own.vector.includes(&theirs.vector);
        let is_best = has_heard_all && !theirs.is_empty() && theirs.iter().all(has_no_more);
        if own.in_service && (theirs.iter().any(is_copied) || is_only_holder(shard)) {
            copied.insert(shard);
        }
        let is_complete = own.in_service && (is_best || copied.contains(&shard));
        is_filled &= is_complete || !membership.serves(service.peers.own(), shard);
    }
    is_filled
}

/// True if other nodes have everything that the log of this node does not have any more. Only then
/// a damaged database can be set aside while the node runs.
pub async fn can_refill(service: &Service) -> bool {
    let mut peers = Vec::new();
    for peer in service.peers.data_nodes() {
        peers.extend(service.peers.vectors(peer.id, TAKEOVER_TIME_MAX).await);
    }
    let published = service.node.published();
    published.replicas.count().shards().all(|shard| {
        let low = published.replicas.low(shard).expanded();
        let has_all = |theirs: &Vectors| {
            let theirs = theirs.get(usize::from(shard.0));
            theirs.is_some_and(|theirs| theirs.in_service && theirs.vector.includes(&low))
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
    let shards = service.node.published().replicas.summaries().count();
    let shards = (0..shards).map(|shard| ShardId(shard as u16));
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
        service.metrics.recovered.increment(salvaged.given + salvaged.waiting);
        given += salvaged.given;
        waiting += salvaged.waiting;
        wanted.push(salvaged.vector);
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
    let have = published.replicas.summaries().nth(usize::from(shard.0))?;
    survey.give(disk, shard, &have.vector, &mut give).continue_value()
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

    /// Adds a delta to the batch, and first sends the batch if it is full.
    fn add(&mut self, shard: ShardId, delta: Delta) {
        let size = delta.size();
        if self.bytes + size > BATCH_BYTES_MAX {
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
fn wait_durable(service: &Service, wanted: &[VersionVector]) -> anyhow::Result<()> {
    let mut began = Instant::now();
    let is_durable = || {
        let published = service.node.published();
        published.replicas.summaries().zip(wanted).all(|(own, wanted)| own.vector.includes(wanted))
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

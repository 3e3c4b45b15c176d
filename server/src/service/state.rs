//! The state that all calls share, and what it says about the data that this node serves.

use super::error::ServiceError;
use super::homes::view::Homes;
use super::pop_gate::PopGate;
use super::receivers::Receivers;
use super::request::ShardSet;
use super::waiting_jobs::WaitingJobs;
use super::watch::recent::Recent;
use super::watch::tail::Tail;
use crate::auth::Access;
use crate::config::MemoryShares;
use crate::metrics::Metrics;
use crate::net::backlog::Backlog;
use crate::net::budget::Budget;
use crate::net::pool::MemoryPool;
use crate::node::cold::ColdReaders;
use crate::node::handle::NodeHandle;
use crate::node::replies::ReplyQueue;
use crate::peers::{DataNode, NameClaim, Peers};
use crate::token::Tokens;
use meridian_api::error::Code;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::homes::HomeScope;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// Maximum number of pages of listings that a node reads at the same time. Further ones wait for up
/// to 30 s, and are then 503 `overloaded`.
const LISTINGS_MAX: usize = 4;
/// Maximum number of shorter reads of many rows at the same time. Further ones wait.
const LONG_READS_MAX: usize = 8;
/// Maximum number of parts of backups that a node reads at the same time. Further ones are 503
/// `overloaded`.
const BACKUP_PARTS_MAX: usize = 16;
/// Maximum number of watches and waits for an element at a node. They also take at most 70 % of the
/// connections. Further ones are 503 `overloaded`.
const WATCHERS_MAX: usize = 7_000;
/// Maximum number of followers of the log that read their keys before requests get a turn.
const FOLLOWERS_MAX: usize = 16;
/// Maximum number of watchers that read the log at the same time. Further ones wait.
const READERS_MAX: usize = 2;
/// Time after a start in which the node connects to others.
const CONNECTION_TIME: Duration = Duration::from_secs(1);

/// Everything that is needed to answer a call.
#[derive(Clone)]
pub struct Service {
    /// The handle of the node.
    pub node: NodeHandle,
    /// The other nodes.
    pub peers: Peers,
    /// The key of contexts and cursors.
    pub tokens: Tokens,
    /// The access tokens.
    pub access: Arc<Access>,
    /// The limits of calls.
    pub limits: ServiceLimits,
    /// The metrics of this process.
    pub metrics: Arc<Metrics>,
    /// The state of the node.
    pub state: Arc<State>,
    pub(super) shards: ShardCount,
    pub(crate) budget: Budget,
    /// The memory for the requests of Redis clients.
    pub(crate) requests: Arc<MemoryPool>,
    /// The memory for the jobs that run here, and for their replies.
    pub(crate) replies: Arc<MemoryPool>,
    /// The memory for the replies of other nodes. A job holds it while it waits for their
    /// `replies`, so with one pool for both, two nodes could wait for each other.
    pub(super) relayed: Arc<MemoryPool>,
    pub(super) cold: ColdReaders,
    pub(super) listings: Arc<Semaphore>,
    /// Permits for Redis commands that read many rows, but not so many that they count as listings.
    pub(super) long_reads: Arc<Semaphore>,
    /// Permits for parts of backups.
    pub(super) backups: Arc<Semaphore>,
    /// Permits for streams of changes.
    pub(super) watchers: Arc<Semaphore>,
    /// Permits for those streams and Redis connections together. None of them is closed to make
    /// room, so a tenth of the slots is left to other requests.
    pub(crate) lasting: Arc<Semaphore>,
    /// Permits for reading the log for watchers.
    pub(super) feed_readers: Arc<Semaphore>,
    /// Permits for watchers that have caught up to read their keys.
    pub(super) followers: Arc<Semaphore>,
    pub(super) tail: Tail,
    pub(super) recent: Recent,
    pub(super) receivers: Arc<Receivers>,
    /// The homes of Redis commands.
    pub(super) homes: Arc<Homes>,
    /// The jobs that the clients of this thread have for other nodes.
    pub(super) waiting_jobs: WaitingJobs,
    pub(crate) backlog: Backlog,
}

impl Service {
    /// Creates the service of a node.
    pub fn new(
        node: NodeHandle,
        peers: Peers,
        tokens: Tokens,
        access: Access,
        limits: ServiceLimits,
        metrics: Arc<Metrics>,
        state: State,
    ) -> Self {
        metrics.memory_bytes_max.set(limits.memory.all as f64);
        let MemoryShares { requests, replies, relayed, events, .. } = limits.memory;
        let [requests, replies, relayed] =
            [requests, replies, relayed].map(|bytes| MemoryPool::new(bytes, metrics.memory_waiting.clone()));
        Service {
            shards: node.published().replicas.count(),
            cold: ColdReaders::new(node.clone(), metrics.cold_reads.clone()),
            node,
            peers,
            tokens,
            access: Arc::new(access),
            limits,
            metrics,
            state: Arc::new(state),
            budget: Budget::new(limits.bytes_in_flight_max),
            requests,
            replies,
            relayed,
            long_reads: Arc::new(Semaphore::new(LONG_READS_MAX)),
            listings: Arc::new(Semaphore::new(LISTINGS_MAX)),
            backups: Arc::new(Semaphore::new(BACKUP_PARTS_MAX)),
            watchers: Arc::new(Semaphore::new(WATCHERS_MAX.min((limits.connections_max * 7).div_ceil(10)))),
            lasting: Arc::new(Semaphore::new(limits.lasting_max())),
            feed_readers: Arc::new(Semaphore::new(READERS_MAX)),
            followers: Arc::new(Semaphore::new(FOLLOWERS_MAX)),
            tail: Tail::default(),
            recent: Recent::default(),
            receivers: Arc::default(),
            homes: Arc::default(),
            waiting_jobs: WaitingJobs::default(),
            backlog: Backlog::new(events),
        }
    }

    /// Returns a copy for the thread that serves a reply queue.
    pub(crate) fn at(&self, queue: &ReplyQueue) -> Self {
        Service { node: self.node.at(queue), waiting_jobs: WaitingJobs::default(), ..self.clone() }
    }

    /// Checks that the node serves or forwards calls.
    pub(crate) fn check_ready(&self) -> Result<(), ServiceError> {
        self.check_name()?;
        self.access.check_ready()?;
        if !self.state.is_serving() {
            Err(ServiceError::stopping())
        } else if self.node.is_disk_hanging() {
            Err(ServiceError::new(Code::NotReady, "the disk does not answer: use another node"))
        } else if !self.forwards() {
            self.check_filled()
        } else if self.data_nodes().is_empty() {
            Err(ServiceError::no_data_node())
        } else {
            Ok(())
        }
    }

    /// Checks that the node serves, and has caught up with its peers since its start. Only then
    /// should it get traffic, or another node be stopped.
    pub(crate) fn check_caught_up(&self) -> Result<(), ServiceError> {
        if let Some(reason) = self.peers.exclusion() {
            return Err(ServiceError::new(Code::NotReady, format!("the node is not ready: {reason}")));
        }
        self.check_ready()?;
        match self.node.membership().readiness().lack() {
            Some(lack) => Err(ServiceError::new(Code::NotReady, format!("the node is not ready: {lack}"))),
            None => Ok(()),
        }
    }

    /// Refuses calls while peers refuse this process: its writes would never reach them.
    pub(super) fn check_name(&self) -> Result<(), ServiceError> {
        if self.peers.name_claim() == NameClaim::Refused {
            let detail =
                "another process with this node's name is connected to the cluster: use another node";
            return Err(ServiceError::new(Code::NotReady, detail));
        }
        Ok(())
    }

    /// Refuses calls while the node fetches the cluster's data.
    pub(super) fn check_filled(&self) -> Result<(), ServiceError> {
        if self.peers.is_filling() {
            let detail = match self.node.membership().readiness().reason() {
                Some(reason) => format!("the node is not ready: {reason}"),
                None => "the node is still fetching the cluster's data: try again later, or use another node"
                    .into(),
            };
            return Err(ServiceError::new(Code::NotReady, detail));
        }
        Ok(())
    }

    /// True if this node passes requests for keys on to data nodes: a gateway, a node that was
    /// removed from the cluster, or one that has returned and still fetches what it has missed.
    pub(super) fn forwards(&self) -> bool {
        let membership = self.node.membership();
        self.state.is_gateway()
            || membership.is_removed(self.peers.own())
            || membership.is_returning() && !self.data_nodes().is_empty()
    }

    /// Returns the connected data nodes that are members, in the order in which to forward requests
    /// to them.
    pub(super) fn data_nodes(&self) -> Vec<DataNode> {
        let nodes = self.peers.data_nodes().into_iter();
        nodes.filter(|node| !self.node.membership().is_removed(node.id)).collect()
    }

    /// True if a call for a shard can go to a node. From inside a placement it takes no detour,
    /// because the third node may lie outside.
    pub(super) fn can_ask(&self, node: &DataNode, shard: ShardId) -> bool {
        let is_inside = |name| self.regions_of(name).contains(&self.state.region);
        self.node.membership().serves(node.id, shard)
            && !(node.is_indirect && shard.placement().is_some_and(is_inside))
    }

    /// Returns the regions of a placement.
    pub(super) fn regions_of(&self, name: PlacementName) -> Vec<String> {
        let map = self.node.membership().map();
        let placement = map.iter().filter_map(|map| map.placements.get(&name));
        placement.flat_map(|it| it.copies.regions.keys().cloned()).collect()
    }

    /// True if this node answers calls for a shard.
    pub(super) fn serves(&self, shard: ShardId) -> bool {
        let membership = self.node.membership();
        !self.forwards()
            && membership.assigns(self.peers.own(), &self.state.region, shard)
            && !membership.is_new_copy(shard)
    }

    /// True if [`Service::serves`] is true for every ordinary shard, and these are not placed.
    pub(super) fn serves_all(&self) -> bool {
        let membership = self.node.membership();
        !self.forwards() && !membership.has_placement() && !membership.has_new_copies()
    }

    /// Checks at the end of a read that this node still has the rows of a shard. If the shard has
    /// moved away meanwhile, the node deletes them soon afterwards.
    pub(super) fn check_kept(&self, shard: ShardId) -> Result<(), ServiceError> {
        let is_given_up = !self.serves(shard) && self.node.published().replicas.vector(shard).is_empty();
        if is_given_up { Err(ServiceError::not_served()) } else { Ok(()) }
    }

    /// Returns the shard of a key.
    pub(crate) fn shard_of(&self, bucket: &Bucket, key: &Key) -> ShardId {
        self.shards.shard_of(bucket, key)
    }

    /// Returns the number of shards.
    pub(crate) fn shard_count(&self) -> ShardCount {
        self.shards
    }

    /// Returns the shards of a placement, or else the ordinary shards and the system shard.
    pub(super) fn shards_of(&self, placement: Option<PlacementName>) -> ShardSet {
        placement.map_or_else(|| self.shards.shards().collect(), |name| name.shards().collect())
    }

    /// Checks that this node knows a placement.
    pub(super) fn check_placement(&self, name: PlacementName) -> Result<(), ServiceError> {
        let membership = self.node.membership();
        if membership.map().is_some_and(|map| map.placements.contains_key(&name)) {
            return Ok(());
        }
        if membership.map().is_some_and(|map| map.deleted.contains(&name)) {
            let detail = format!("the placement `{name}` was deleted: use a bucket outside of it");
            return Err(ServiceError::new(Code::PlacementUnknown, detail));
        }
        // A node that is still joining has yet to hear of it.
        self.check_ready()?;
        let detail = format!(
            "this node knows no placement `{name}`: check `meridian cluster placements`, or create it with `meridian \
             cluster commit --placement {name} --copies REGION=N`"
        );
        Err(ServiceError::new(Code::PlacementUnknown, detail))
    }
}

/// Limits of calls.
#[derive(Clone, Copy, Debug)]
pub struct ServiceLimits {
    /// Maximum number of connections of clients. At the limit idle ones are closed, and a new one
    /// waits a second before it is refused.
    pub connections_max: usize,
    /// The shares of the memory.
    pub memory: MemoryShares,
    /// Maximum bytes of all bodies in memory. A request beyond it is answered 503.
    pub bytes_in_flight_max: usize,
    /// Maximum bytes of a value. A longer one is answered 413.
    pub value_bytes_max: usize,
    /// Maximum time for the bytes of a peer's call or answer. Then the call fails.
    pub transfer_time_max: Duration,
    /// Maximum processor time of a script. Then it is stopped and undone.
    pub script_time_max: Duration,
}

impl ServiceLimits {
    /// Returns the maximum time for which a Redis job waits for the driver or for a busy home. A
    /// script of a queue database runs once and is applied twice. Other nodes wait a little longer.
    pub(crate) fn job_time_max(&self) -> Duration {
        (Duration::from_secs(30) + 3 * self.script_time_max).min(Duration::from_secs(90))
    }

    /// Returns the maximum number of watches and Redis connections together.
    pub(crate) fn lasting_max(&self) -> usize {
        self.connections_max - self.connections_max / 10
    }
}

/// State of the node.
#[derive(Debug)]
pub struct State {
    is_gateway: bool,
    /// The data directory, for commands on the same machine.
    pub(crate) data_dir: PathBuf,
    /// Name and region of the node: `node;region`.
    pub(crate) served_by: String,
    pub(super) name: String,
    pub(crate) region: String,
    pub(super) home_scope: HomeScope,
    pub(crate) pops: PopGate,
    started: Instant,
    /// The time at which the node began to stop.
    stopping: watch::Sender<Option<Instant>>,
}

impl State {
    /// Creates the state of a node that has just started. A gateway forwards requests for keys.
    pub fn new(
        is_gateway: bool,
        data_dir: PathBuf,
        name: &str,
        region: &str,
        home_scope: HomeScope,
    ) -> State {
        let served_by = format!("{name};{region}");
        let (stopping, _) = watch::channel(None);
        State {
            is_gateway,
            data_dir,
            served_by,
            name: name.into(),
            region: region.into(),
            home_scope,
            pops: PopGate::default(),
            started: Instant::now(),
            stopping,
        }
    }

    /// True if the node holds no keys, and forwards requests for them.
    pub fn is_gateway(&self) -> bool {
        self.is_gateway
    }

    /// True while the node may not have connected to others yet.
    pub(super) fn has_just_started(&self) -> bool {
        self.started.elapsed() < CONNECTION_TIME
    }

    /// True until the node begins to stop.
    pub fn is_serving(&self) -> bool {
        self.stopping.borrow().is_none()
    }

    /// Records that the node begins to stop.
    pub fn stop(&self) {
        self.stopping.send_modify(|since| *since = since.or_else(|| Some(Instant::now())));
    }

    /// Returns the time since the node began to stop.
    pub fn stopping_for(&self) -> Duration {
        self.stopping.borrow().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until the node begins to stop.
    pub(crate) async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // This cannot fail: the sender lives as long as this state.
        drop(stopping.wait_for(Option::is_some).await);
    }
}

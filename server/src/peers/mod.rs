//! The other nodes: the connections to them, and the member list.
//!
//! ```text
//!   dial ------\                      /-- core's messages --> the driver
//!               >-- hello --> link --<--- the member list
//!   accept ----/                      \-- the outbox's messages, requests
//! ```
//!
//! - Two nodes share one connection. Normally the node with the smaller id dials. The other one
//!   dials too after a while, because the first may not know its address. If both connect at the
//!   same time, the connection that the smaller id dialled is kept.
//! - A connection without packets for 3 s is closed. Members that are not
//!   connected are dialled again several times a second, so QUIC's growing retry intervals do not
//!   delay a reconnection.
//! - Everything runs on one thread. It never reads the database, and never waits for a sync. While
//!   the driver is busy, it only stops reading from peers.
//!
//! The modules are listed in reading order.

mod members;
pub(crate) mod quic;
mod table;
mod streams;
mod connect;
mod config;
mod homes;
mod outdated;
mod requests;
mod transfers;
#[cfg(any(test, fuzzing))]
mod decoders;

pub use config::PeerConfig;
pub use connect::dial::NO_ANSWER;
#[cfg(any(test, fuzzing))]
pub(crate) use decoders::DECODERS;
pub use members::{Member, core_role};
pub use quic::congestion::CongestionControl;
pub use streams::status::{NodeResources, StatusDetails, StatusReport, StrongDetails, milliseconds};
pub use streams::vectors::Vectors;
pub use table::call::CallStream;
pub use table::claim::NameClaim;
pub use table::hello::Build;
pub use table::presence::Settlement;
pub use table::{ConnectedNode, DataNode, PeerStatus, PeerView};

use crate::disk::data_dir::DataDir;
use crate::metrics::Metrics;
use crate::node::clock;
use crate::node::cold::ColdReaders;
use crate::node::handle::NodeHandle;
use crate::node::origin::may_be_run_of;
use crate::node::outbox::Outbox;
use anyhow::Context as _;
use members::Members;
use meridian_core::base::id::{Dot, NodeId};
use meridian_core::node::Input;
use quic::endpoint::HANDSHAKES_MAX;
use quic::faults::Cuts;
use quinn::PathStats;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use table::PeerTable;
use table::hello::{CloseReason, Handshake};
use table::presence::HomeSignals;
use table::state::PeersState;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Range of the random time between attempts to connect, in milliseconds.
const REDIAL_MS: Range<u64> = 250..500;
/// Time without a further attempt of a peer after which all that waited in the socket are read.
const ATTEMPTS_GAP: Duration = Duration::from_millis(2);
/// Time between calls of the driver to look at the clock.
const TICK: Duration = Duration::from_millis(100);
/// Maximum time to tell the peers that the node stops. Those that do not get it notice the silence.
const STOP_TIME_MAX: Duration = Duration::from_millis(500);

/// A handle of the peers, for any number of threads.
#[derive(Clone)]
pub struct Peers(Arc<PeersState>);

/// The thread that serves all connections.
pub struct PeersThread {
    thread: JoinHandle<()>,
    stop: watch::Sender<bool>,
}

impl PeersThread {
    /// Tells the peers that the node stops, and waits for the end of the thread.
    ///
    /// # Errors
    /// The thread has panicked.
    pub fn stop(self) -> anyhow::Result<()> {
        // This fails only if the thread has ended already.
        let _ended = self.stop.send(true);
        self.thread.join().map_err(|_| anyhow::anyhow!("the peers' thread panicked"))
    }
}

/// Binds the socket for peers. Returns its address too, because the system chooses the port if
/// `address` has port 0.
///
/// # Errors
/// The address cannot be used.
pub fn bind(address: SocketAddr) -> anyhow::Result<(UdpSocket, SocketAddr)> {
    let socket = quic::endpoint::bind(address)?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

/// Starts the thread that connects to the peers. It calls `on_conflict` if another process has this
/// node's name.
///
/// # Errors
/// The identity is invalid, or the member list cannot be read or written.
pub fn start(
    config: PeerConfig,
    socket: UdpSocket,
    node: NodeHandle,
    outbox: Arc<Outbox>,
    data_dir: Arc<DataDir>,
    metrics: Arc<Metrics>,
    on_conflict: impl Fn() + Send + Sync + 'static,
) -> anyhow::Result<(Peers, PeersThread)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let cuts = config.faults.then(Arc::<Cuts>::default);
    let endpoint = {
        let _guard = runtime.enter();
        quic::endpoint::listen(config.bundle.clone(), socket, config.congestion_control, cuts.clone())?
    };
    let stored = data_dir.members().context("cannot read the member list")?;
    let members = Members::new(stored, own_entry(&config));
    data_dir.keep_members(members.all()).context("cannot write the member list")?;
    let own = config.bundle.borrow().node();
    let handshake =
        Handshake { cluster: config.bundle.borrow().cluster.clone(), shards: config.shards, run: config.run };
    let (inputs, queue) = mpsc::unbounded_channel();
    let shared = Arc::new(PeersState {
        own,
        region: config.region,
        compresses: config.compresses,
        value_bytes_max: config.value_bytes_max,
        passes_on: config.passes_on,
        handshake,
        join: config.join,
        fault_names: config.fault_names,
        has_new_addresses: Notify::new(),
        has_new_members: Notify::new(),
        name_claim: watch::Sender::new(NameClaim::Unchecked),
        cold: ColdReaders::new(node.clone(), metrics.cold_reads.clone()),
        node,
        outbox,
        data_dir,
        metrics,
        endpoint,
        cuts,
        table: Mutex::new(PeerTable::new(members)),
        inputs,
        memory: Arc::new(Semaphore::new(streams::messages::RECEIVED_BYTES_MAX)),
        is_incomplete: AtomicBool::new(config.is_incomplete),
        is_filling: AtomicBool::new(true),
        has_met_untagged: AtomicBool::new(false),
        calls: config.calls,
        homes: HomeSignals::default(),
        on_conflict: Box::new(on_conflict),
    });
    let (stop, stopped) = watch::channel(false);
    let peers = Peers(shared.clone());
    let thread = thread::Builder::new().name("peers".into()).spawn(move || {
        runtime.block_on(shared.run(queue, stopped));
        // A name may still be looked up, which can take long.
        runtime.shutdown_background();
    })?;
    Ok((peers, PeersThread { thread, stop }))
}

fn own_entry(config: &PeerConfig) -> Member {
    let bundle = config.bundle.borrow();
    Member {
        name: bundle.name.clone(),
        id: uuid::Uuid::from_u128(bundle.node().0),
        region: config.region.clone(),
        role: config.role,
        address: config.advertise.clone(),
        version: clock::wall_ms(),
    }
}

impl Peers {
    /// Returns the cluster's id.
    pub fn cluster(&self) -> uuid::Uuid {
        self.0.handshake.cluster.id
    }

    /// Returns the members without departed gateways, and the state of the connections to them.
    pub fn view(&self) -> Vec<PeerView> {
        let mut table = self.0.table();
        let departed = self.0.departed(&table);
        let mut view = table.view(self.0.own, |peer| self.0.outbox.bytes(peer));
        view.retain(|view| !departed.contains(&view.member.node()));
        view
    }

    /// Returns the node with a name, even if it is a gateway that has departed.
    pub fn find(&self, name: &str) -> Option<NodeId> {
        self.0.table().members.all().iter().find(|member| member.name == name).map(Member::node)
    }

    /// Returns the name of each connected peer, and the statistics of its connection.
    pub fn paths(&self) -> Vec<(String, PathStats)> {
        let table = self.0.table();
        let path =
            |member: &Member| Some((member.name.clone(), table.connection(member.node())?.stats().path));
        table.members.others().filter_map(path).collect()
    }

    /// Returns the names of some members, with commas.
    pub fn names(&self, is_meant: impl Fn(&PeerView) -> bool) -> String {
        let meant = self.view().into_iter().filter(is_meant);
        meant.map(|view| view.member.name).collect::<Vec<_>>().join(", ")
    }

    /// Returns the name of the node that made a delta; `None` if that is unknown.
    pub fn author(&self, delta: Dot) -> Option<String> {
        let table = self.0.table();
        let is_author = |member: &&Member| may_be_run_of(delta.origin, member.node());
        let mut authors = table.members.all().iter().filter(is_author);
        authors.next().filter(|_| authors.next().is_none()).map(|member| member.name.clone())
    }

    /// Returns the build of this node or of a connected peer.
    pub fn build(&self, node: NodeId) -> Option<Build> {
        if node == self.0.own { Some(Build::own()) } else { self.0.table().build(node) }
    }

    /// True if this node hashes tags, and has met a peer that does not.
    pub fn has_met_untagged(&self) -> bool {
        self.0.has_met_untagged.load(Ordering::Relaxed)
    }

    /// Returns this node's id.
    pub fn own(&self) -> NodeId {
        self.0.own
    }

    /// True if this node is connected to all nodes that `--join` names.
    pub fn has_joined_all(&self) -> bool {
        let table = self.0.table();
        let is_connected = |peer| peer == self.0.own || table.connection(peer).is_some();
        self.0.join.iter().all(|name| table.addresses.has_met_all(name, is_connected))
    }

    /// Returns "cannot reach ADDRESS: cause" for each such address of `--join` or of a member.
    pub fn unreached(&self) -> Vec<String> {
        self.0.table().addresses.unreached()
    }

    /// Returns the reason for each peer that answers, but refuses this node or is refused by it.
    pub fn refusals(&self) -> BTreeMap<NodeId, &'static str> {
        let table = self.0.table();
        table.refusals.lasting(Instant::now()).map(|(peer, reason)| (peer, reason.text())).collect()
    }

    /// Returns the reason if this node is shut out of its cluster, with the remedy. Unlike a cut,
    /// that does not end without an operator.
    pub fn exclusion(&self) -> Option<String> {
        let bundle = self.0.endpoint.bundles.borrow().clone();
        if let Some(lapse) = bundle.lapse() {
            return Some(lapse.into());
        }
        self.0.table().exclusion().map(|reason| format!("every peer that answers refuses it: {reason}"))
    }

    /// Returns what the peers say about the name of this process.
    pub fn name_claim(&self) -> NameClaim {
        *self.0.name_claim.borrow()
    }

    /// Waits until the peers have had the chance to refuse this process: at most a second.
    pub async fn name_checked(&self) {
        let mut claim = self.0.name_claim.subscribe();
        claim.wait_for(|claim| *claim != NameClaim::Unchecked).await.expect("`self` has the sender");
    }

    /// True if a data node is cut off from the others, and a more current one is connected.
    pub fn is_outdated(&self, node: NodeId) -> bool {
        self.0.table().is_outdated(node)
    }

    /// True from the start until [`end_bootstrap`](Peers::end_bootstrap), while the node fetches
    /// its data: it joins a cluster and has not copied all data yet, or its database was damaged.
    pub fn is_filling(&self) -> bool {
        self.0.is_filling.load(Ordering::Relaxed)
    }

    /// Records that the node lacks data, although it has begun to serve.
    pub fn resume_bootstrap(&self) {
        self.0.is_filling.store(true, Ordering::Relaxed);
    }

    /// Records that the node has all its data. Peers may then copy from it.
    pub async fn end_bootstrap(&self) {
        // This input follows the versions of the connected peers. So the node knows the version of
        // its cluster before it answers a client. The receiver lives until the node stops.
        let _stopping = self.0.inputs.send((Input::Joined, None));
        self.0.node.membership().joined().await;
        self.0.is_incomplete.store(false, Ordering::Relaxed);
        self.0.is_filling.store(false, Ordering::Relaxed);
    }

    /// Returns the connected data nodes, in the order in which to forward requests to them.
    pub fn data_nodes(&self) -> Vec<DataNode> {
        self.0.table().data_nodes()
    }

    /// Returns the data nodes that only a third node reaches, the fittest first.
    pub fn indirect_nodes(&self) -> Vec<DataNode> {
        streams::detour::targets(&self.0)
    }

    /// Returns the connected data nodes, in no order. This is cheaper than [`Peers::data_nodes`].
    pub fn connected(&self) -> Vec<ConnectedNode> {
        self.0.table().connected()
    }

    /// Opens a stream for a call to a peer.
    ///
    /// # Errors
    /// The peer is not connected. Nothing was sent then.
    pub async fn open_call(&self, peer: NodeId) -> anyhow::Result<CallStream> {
        let connection = self.0.table().connection(peer).context("not connected")?;
        connect::link::open_call(connection.open_bi().await?).await
    }

    /// Records the data nodes whose disks are full. They come after the others.
    pub fn set_full(&self, nodes: &[NodeId]) {
        self.0.table().set_full(nodes);
    }

    /// Records that a data node has failed to answer a forwarded request. For a while it comes
    /// after the others.
    pub fn record_failure(&self, peer: NodeId) {
        self.0.table().record_failure(peer);
    }

    /// Cuts the links to the members with these names, and restores all others. The name of this
    /// node cuts all its links. Returns `None` if the node was started without `--faults`.
    ///
    /// # Errors
    /// The name of a member that does not exist, or does not have an IP address.
    pub fn cut(&self, names: &[String]) -> Option<Result<(), String>> {
        let cuts = self.0.cuts.as_ref()?;
        let table = self.0.table();
        let unknown = |name: &&String| !table.members.all().iter().any(|member| member.name == **name);
        if let Some(name) = names.iter().find(unknown) {
            return Some(Err(name.clone()));
        }
        let is_own = names.contains(&table.members.own().name);
        let cut = table.members.others().filter(|member| is_own || names.contains(&member.name));
        let address = |member: &Member| member.address.parse().map_err(|_| member.name.clone());
        let addresses: Result<BTreeSet<SocketAddr>, String> = cut.map(address).collect();
        Some(addresses.map(|addresses| cuts.set(addresses)))
    }

    /// Returns the members to which this node has cut its links, or `None` without `--faults`.
    pub fn cut_names(&self) -> Option<Vec<String>> {
        Some(self.0.cuts.as_ref()?.names(self.0.table().members.others()))
    }

    /// Returns the description of a conflict, if another process has this node's name. The node
    /// must then stop.
    pub fn conflict(&self) -> Option<String> {
        self.0.table().conflict.clone()
    }
}

impl PeersState {
    async fn run(
        self: Arc<Self>,
        mut inputs: mpsc::UnboundedReceiver<(Input, Option<oneshot::Sender<()>>)>,
        mut stopped: watch::Receiver<bool>,
    ) {
        let node = self.node.clone();
        tokio::spawn(async move {
            while let Some((input, guard)) = inputs.recv().await {
                node.send(input, None).await;
                drop(guard);
            }
        });
        tokio::spawn(self.clone().tick());
        tokio::spawn(self.clone().dial());
        tokio::spawn(transfers::supervise(self.clone()));
        tokio::spawn(outdated::supervise(self.clone()));
        tokio::spawn(streams::feed::supervise(self.clone()));
        let accepting = self.clone();
        tokio::spawn(async move {
            let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
            while let Some(attempts) = accepting.endpoint.newest_attempts(ATTEMPTS_GAP).await {
                for incoming in attempts {
                    let permit = handshakes.clone().acquire_owned().await;
                    let accepted = accepting.clone().accept(incoming);
                    tokio::spawn(async move {
                        accepted.await;
                        drop(permit);
                    });
                }
            }
        });
        let stored = self.store_members(stopped.clone());
        let closed = async {
            // If the sender is dropped, the thread stops too.
            drop(stopped.wait_for(|stop| *stop).await);
            let endpoint = &self.endpoint.endpoint;
            endpoint.close(CloseReason::Stopping.code(), CloseReason::Stopping.text().as_bytes());
            let _too_slow = timeout(STOP_TIME_MAX, endpoint.wait_idle()).await;
        };
        tokio::join!(stored, closed);
    }

    async fn tick(self: Arc<Self>) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.node.wake();
            self.node.long_steps.remind(&self.outbox, &self.node.stalls);
            self.publish_claim();
        }
    }

    async fn dial(self: Arc<Self>) {
        loop {
            self.dial_all();
            let _nothing_new = timeout(jitter(), self.has_new_addresses.notified()).await;
        }
    }
}

/// Returns a random time between two attempts to connect.
fn jitter() -> Duration {
    let mut byte = [128];
    // If the system has no random bytes, this is the middle of the range.
    let _not_random = SystemRandom::new().fill(&mut byte);
    let width = REDIAL_MS.end - REDIAL_MS.start;
    Duration::from_millis(REDIAL_MS.start + width * u64::from(byte[0]) / 256)
}

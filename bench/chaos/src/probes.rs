//! The clients of the columns: one for each column in each region, all with the same requests.
//!
//! Each client has a schedule of its own, and sends a request when it is due, whether or not
//! earlier ones were answered. Of four requests
//!
//! - one puts the next number into the *beat* of its region, always at the same node;
//! - one creates an *entry*, a key that is written once. At the end all entries are listed;
//! - two read the beat of some region, at the nodes of the client's region in turn.
//!
//! After each beat, the client with a session also reads it in the next region, with a copy of its
//! token. These reads are checked, but are in no figure.

mod cells;
mod log;
mod wire;

pub use log::{Action, FinalList, ProbeCall, ProbeEnd, ProbeLog};

use crate::clients::TIMEOUT;
use crate::columns::Column;
use crate::sites::{Profile, REGIONS};
use anyhow::{Context as _, Result};
use meridian_api::session::Session;
use meridian_client::Client;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// Number of requests per second of each column in each region.
pub const PROBE_RATE: u32 = 10;
/// Number of further entries per second and region at the level `local`, in the busy profile.
const BUSY_RATE: u32 = 700;
/// Maximum number of requests that wait for one server. Further ones wait in the client, and fail
/// there if their time runs out.
const CALLS_MAX: usize = 512;

/// The running clients of all columns.
pub(crate) struct Probes {
    shared: Arc<Prober>,
    running: JoinHandle<Runtime>,
}

/// The servers that the clients ask.
pub(crate) struct Targets {
    pub(crate) profile: Profile,
    /// The columns to measure.
    pub(crate) columns: Vec<Column>,
    pub(crate) nodes: Vec<SocketAddr>,
    /// The members of etcd by region; empty without etcd.
    pub(crate) etcd: Vec<SocketAddr>,
}

struct Prober {
    began: Instant,
    targets: Targets,
    nodes: Vec<Client>,
    etcd: Vec<Client>,
    is_over: AtomicBool,
    state: Mutex<ProbeState>,
}

struct ProbeState {
    log: ProbeLog,
    /// The session of each region, and the number of earlier ones that were lost.
    sessions: [(Session, u32); REGIONS.len()],
}

/// Returns a client that sends each request once, as it is.
fn connect(address: &SocketAddr) -> Result<Client> {
    let builder = Client::builder().timeout(TIMEOUT).rounds_max(1).calls_max(CALLS_MAX);
    Ok(builder.session(false).idempotency_keys(false).connect([format!("http://{address}")])?)
}

/// Returns the levels that a node refuses as unknown, each with the error code.
pub(crate) fn refused_levels(node: &SocketAddr) -> Result<BTreeMap<Column, String>> {
    let mut client = meridian_harness::http::Client::connect(*node)?;
    let mut refused = BTreeMap::new();
    for column in [Column::RegionQuorum, Column::Quorum, Column::All] {
        let answer = client.request("GET", &wire::path(column, "known"), &[], b"")?;
        if answer.status == 400 {
            refused.insert(column, answer.field("code"));
        }
    }
    Ok(refused)
}

impl Probes {
    /// Starts the clients. All times count from `began`.
    pub(crate) fn start(targets: Targets, began: Instant, seed: u64) -> Result<Probes> {
        let log = ProbeLog { nodes_per_region: targets.profile.nodes_per_region(), ..ProbeLog::default() };
        let shared = Arc::new(Prober {
            began,
            nodes: targets.nodes.iter().map(connect).collect::<Result<_>>()?,
            etcd: targets.etcd.iter().map(connect).collect::<Result<_>>()?,
            targets,
            is_over: AtomicBool::new(false),
            state: Mutex::new(ProbeState { log, sessions: Default::default() }),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let prober = shared.clone();
        let running = thread::spawn(move || {
            runtime.block_on(prober.run(seed));
            runtime
        });
        Ok(Probes { shared, running })
    }

    /// Reads the requests so far. The clients wait meanwhile.
    pub(crate) fn with_log<T>(&self, read: impl FnOnce(&ProbeLog) -> T) -> T {
        read(&self.shared.state().log)
    }

    /// Records that a node has lost its disk now, or got an older one.
    pub(crate) fn record_replaced(&self, node: usize) {
        let now = self.shared.now_us();
        self.shared.state().log.replaced.push((now, node));
    }

    /// Stops sending, calls `settle`, and lists the entries of each column at each node.
    pub(crate) fn finish(self, settle: impl FnOnce()) -> Result<ProbeLog> {
        let Probes { shared, running } = self;
        shared.is_over.store(true, Ordering::Relaxed);
        let runtime = running.join().ok().context("the clients panicked")?;
        settle();
        let mut log = std::mem::take(&mut shared.state().log);
        for column in shared.targets.columns.iter().copied() {
            for (node, client) in shared.clients(column).iter().enumerate() {
                let entries = runtime.block_on(wire::entries(column, client));
                let entries =
                    entries.with_context(|| format!("cannot list the keys of {}", column.name()))?;
                log.lists.push(FinalList { column, node, entries });
            }
        }
        Ok(log)
    }
}

impl Prober {
    fn state(&self) -> MutexGuard<'_, ProbeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn clients(&self, column: Column) -> &[Client] {
        if column == Column::Etcd { &self.etcd } else { &self.nodes }
    }

    async fn run(self: Arc<Self>, seed: u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut clients = JoinSet::new();
        for region in 0..REGIONS.len() {
            for column in self.targets.columns.iter().copied() {
                let nodes = (self.clients(column).len() / REGIONS.len()) as u64;
                let draw = move |tick| ProbeCall::scheduled(column, region, nodes, tick);
                clients.spawn(self.clone().follow(PROBE_RATE, rng.random(), draw));
            }
            if self.targets.profile == Profile::Busy {
                let draw = move |_| ProbeCall::new(Column::Local, region, region, Action::Entry);
                clients.spawn(self.clone().follow(BUSY_RATE, rng.random(), draw));
            }
        }
        clients.join_all().await;
    }

    /// Sends one request in each interval. It is due at a random time within the interval, so that
    /// reads follow writes at all distances.
    async fn follow(self: Arc<Self>, rate: u32, seed: u64, draw: impl Fn(u64) -> ProbeCall) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut requests = JoinSet::new();
        let first = self.now_us();
        let interval = 1_000_000 / u64::from(rate);
        for tick in 0.. {
            let due = first + tick * interval + rng.random_range(0..interval);
            tokio::time::sleep_until((self.began + Duration::from_micros(due)).into()).await;
            if self.is_over.load(Ordering::Relaxed) {
                break;
            }
            requests.spawn(self.clone().ask(ProbeCall { due, ..draw(tick) }));
            while requests.try_join_next().is_some() {}
        }
        requests.join_all().await;
    }

    async fn ask(self: Arc<Self>, probe: ProbeCall) {
        let ProbeCall { column, region, action, .. } = probe;
        if self.send(probe).await == ProbeEnd::Wrote && (column, action) == (Column::Session, Action::Beat) {
            let abroad = ProbeCall::new(column, region, (region + 1) % REGIONS.len(), Action::Read(region));
            self.send(ProbeCall { due: self.now_us(), ..abroad }).await;
        }
    }

    /// Sends a request, and records it with its end. The times and the token change under one lock,
    /// so a request carries all that its session was told before it began.
    async fn send(&self, mut probe: ProbeCall) -> ProbeEnd {
        let sent = {
            let mut state = self.state();
            let sent = (probe.column == Column::Session).then(|| state.sessions[probe.region].clone());
            probe.session = sent.as_ref().map_or(0, |(_, number)| *number);
            probe.number = state.log.probes.len();
            probe.began = self.now_us();
            state.log.probes.push(probe.clone());
            sent.map(|(session, _)| session)
        };
        let (end, token) = wire::send(&self.clients(probe.column)[probe.node], &probe, sent.as_ref()).await;
        let mut state = self.state();
        let (session, number) = &mut state.sessions[probe.region];
        if let Some(sent) = sent.filter(|_| *number == probe.session && !probe.is_abroad()) {
            if end == ProbeEnd::Refused("session_lost".into()) {
                (*session, *number) = (Session::default(), *number + 1);
            } else if let Some(token) = token {
                session.update(&sent, &token);
            }
        }
        state.log.probes[probe.number] = ProbeCall { ended: self.now_us(), end: end.clone(), ..probe };
        end
    }
}

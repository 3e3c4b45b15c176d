//! A run of the benchmark: a cluster in three regions, its clients, and one fault after the other.

use super::clients::{Clients, Log};
use super::faults::ChaosFault;
use super::figures::LogFigures;
use super::judge::judge;
use super::results::{Host, Phase, Results, RoundTrip, SCHEMA, Verdict};
use crate::cluster::Cluster;
use crate::links::{Link, Links};
use crate::process::{NodeProcess, binary};
use anyhow::{Context as _, Result, ensure};
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The regions.
pub(super) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The delays between the regions, one way, in ms.
const DELAYS_MS: [(usize, usize, u64); 3] = [(0, 1, 40), (0, 2, 70), (1, 2, 90)];
/// Time without a fault after each fault.
const RECOVERY: Duration = Duration::from_secs(1);
/// Maximum time after a fault until all regions agree.
const AGREEMENT_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time until all replicas are equal at the end.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum time until all shards have moved.
const MOVE_TIME_MAX: Duration = Duration::from_secs(120);
/// Time after which a silent node makes the cluster unhealthy.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval at which a thread wakes up, to notice a busy machine.
const WAKEUP: Duration = Duration::from_millis(10);

/// The options of a run.
#[derive(Clone, Debug)]
pub struct ChaosOptions {
    /// The seed. It decides the order of the faults, and the regions that they hit.
    pub seed: u64,
    /// The faults.
    pub faults: Vec<ChaosFault>,
    /// Duration of each fault.
    pub hold: Duration,
    /// The command that repeats the run.
    pub command: String,
}

impl ChaosOptions {
    /// Returns the expected duration of the run in seconds.
    pub fn expected_s(&self) -> u64 {
        (self.faults.len() as u64 + 1) * (self.hold + RECOVERY).as_secs() + 5
    }
}

/// A running benchmark.
pub(super) struct Run {
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    /// The directory of all nodes.
    pub(super) directory: PathBuf,
    clients: Clients,
    /// Duration of each fault.
    hold: Duration,
    /// The start and the end of the current phase, in µs.
    window: (u64, u64),
    /// The nodes that called the cluster healthy while others were silent.
    false_health: Vec<String>,
}

/// Runs the benchmark in an empty directory. Calls `report` after each phase, with its index.
///
/// # Errors
/// If a node does not start, or a fault cannot be injected or removed.
pub fn run(
    directory: &Path,
    options: &ChaosOptions,
    mut report: impl FnMut(&Results, usize),
) -> Result<(Results, Log)> {
    let lateness = Lateness::start();
    let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
    let mut faults = options.faults.clone();
    faults.shuffle(&mut rng);
    let mut results = begin(options)?;
    let mut run = Run::start(directory, options)?;
    for fault in std::iter::once(None).chain(faults.into_iter().map(Some)) {
        let phase = run.play(fault, rng.random_range(0..REGIONS.len()))?;
        let cells = run
            .clients
            .with_log(|log| LogFigures::new(log, &results.regions).cells(results.phases.len(), &phase));
        results.cells.extend(cells);
        results.phases.push(phase);
        report(&results, results.phases.len() - 1);
    }
    let Run { cluster, clients, links, .. } = run;
    let ledger = clients.stop()?;
    let converged = cluster.wait_converged(CONVERGENCE_TIME_MAX);
    let log = ledger.finish()?;
    drop(links);
    results.machine.wakeup_late_p99_ms = lateness.stop()?;
    results.timeline = LogFigures::new(&log, &results.regions).timeline();
    judge(&mut results, &log.history, converged.err());
    Ok((results, log))
}

/// Returns results without figures.
fn begin(options: &ChaosOptions) -> Result<Results> {
    let output = |command: &mut Command| -> Result<String> {
        Ok(String::from_utf8(command.output()?.stdout)?.trim().to_owned())
    };
    let round_trip = |(a, b, delay_ms): (usize, usize, u64)| RoundTrip {
        between: [REGIONS[a].into(), REGIONS[b].into()],
        ms: 2 * delay_ms,
    };
    Ok(Results {
        schema: SCHEMA,
        verdict: Verdict::Unknown,
        reasons: Vec::new(),
        seed: options.seed,
        command: options.command.clone(),
        version: output(Command::new(binary()).arg("--version"))?,
        machine: Host {
            cores: thread::available_parallelism()?.get(),
            system: output(Command::new("uname").arg("-sr"))?,
            wakeup_late_p99_ms: 0.0,
        },
        regions: REGIONS.map(String::from).into(),
        round_trips: DELAYS_MS.map(round_trip).into(),
        levels: vec!["local".into()],
        phases: Vec::new(),
        cells: Vec::new(),
        timeline: Vec::new(),
        checkers: Default::default(),
    })
}

/// Starts a node in each region, and the links between them.
pub(super) fn start_cluster(directory: &Path, seed: u64) -> Result<(Cluster, Links)> {
    let home = directory.join("home");
    let prepare =
        |region| NodeProcess::prepare(region, &directory.join(region), &home, &["--region", region]);
    let mut nodes = REGIONS.into_iter().map(prepare).collect::<Result<Vec<_>>>()?;
    let links = Links::start(nodes.iter().map(NodeProcess::peer).collect(), seed)?;
    links.change(|from, to, link| {
        let between = |(a, b, _): &&(usize, usize, u64)| (*a, *b) == (from.min(to), from.max(to));
        let delay = DELAYS_MS.iter().find(between).map_or(0, |(_, _, delay_ms)| *delay_ms);
        link.delay = Duration::from_millis(delay);
    });
    let addresses: Vec<SocketAddr> = (0..nodes.len()).map(|node| links.address(node)).collect();
    for (node, address) in nodes.iter_mut().zip(&addresses) {
        node.add_option("--advertise", &address.to_string());
    }
    Ok((Cluster::join(nodes, &addresses)?, links))
}

impl Run {
    /// Starts the cluster and the clients.
    fn start(directory: &Path, options: &ChaosOptions) -> Result<Run> {
        let (cluster, links) = start_cluster(directory, options.seed)?;
        let urls: Vec<String> =
            cluster.nodes.iter().map(|node| format!("http://{}", node.address())).collect();
        let clients = Clients::start(&urls, options.seed)?;
        Ok(Run {
            cluster,
            links,
            directory: directory.into(),
            clients,
            hold: options.hold,
            window: (0, 0),
            false_health: Vec::new(),
        })
    }

    /// Plays a phase, and waits until all regions agree.
    fn play(&mut self, fault: Option<ChaosFault>, target: usize) -> Result<Phase> {
        self.begin();
        let proof = match fault {
            Some(fault) => fault.play(self, target).with_context(|| fault.describe(REGIONS[target]))?,
            None => {
                self.hold();
                None
            }
        };
        self.pause(RECOVERY);
        let began = Instant::now();
        let mut agreed_at = self.agreed_at();
        while agreed_at.is_none() && began.elapsed() < AGREEMENT_TIME_MAX {
            self.pause(Duration::from_millis(100));
            agreed_at = self.agreed_at();
        }
        let (from, to) = self.window;
        Ok(Phase {
            fault,
            name: fault.map_or_else(|| "healthy".into(), |fault| fault.describe(REGIONS[target])),
            region: fault.filter(|fault| fault.has_target()).map(|_| REGIONS[target].into()),
            from_ms: from / 1000,
            to_ms: to / 1000,
            proof,
            agree_after_ms: agreed_at.map(|at| (at - to) / 1000),
            false_health: std::mem::take(&mut self.false_health),
        })
    }

    fn agreed_at(&self) -> Option<u64> {
        let regions = REGIONS.map(String::from);
        self.clients.with_log(|log| LogFigures::new(log, &regions).agreed_at(self.window.1))
    }

    /// Begins the phase now. Faults that need preparations call it again.
    pub(super) fn begin(&mut self) {
        self.window.0 = self.clients.now_us();
    }

    /// Waits for the duration of a fault, and ends the phase.
    pub(super) fn hold(&mut self) {
        self.hold_in_steps(self.hold, |_, _| {});
    }

    /// Like [`Run::hold`], while some nodes are silent. Finds the others that call the cluster
    /// healthy at the end.
    pub(super) fn hold_silence(&mut self) {
        self.hold();
        if self.hold <= SILENCE_MAX {
            return;
        }
        let is_healthy = |node: &&NodeProcess| {
            !node.is_frozen().unwrap_or(true)
                && node.get("/v1/cluster").is_ok_and(|view| view.field("healthy") != "false")
        };
        self.false_health =
            self.cluster.nodes.iter().filter(is_healthy).map(|node| node.name().into()).collect();
    }

    /// Like [`Run::hold`]. Calls `change` at the start of each step, with its number.
    pub(super) fn hold_in_steps(&mut self, step: Duration, mut change: impl FnMut(&mut Run, u32)) {
        let steps = self.hold.div_duration_f64(step).ceil() as u32;
        for number in 0..steps {
            change(self, number);
            self.pause(step);
        }
        self.window.1 = self.clients.now_us();
    }

    /// Waits while the clients go on.
    pub(super) fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        while let Some(rest) = until.checked_duration_since(Instant::now()).filter(|rest| !rest.is_zero()) {
            thread::park_timeout(rest);
        }
    }

    /// Records that a node has lost its disk now, or got an older one.
    pub(super) fn record_replaced(&self, node: usize) {
        self.clients.record_replaced(node as u32 + 1);
    }

    /// Records that nodes may answer from copies of other nodes from now on.
    pub(super) fn record_moved(&self) {
        self.clients.record_moved();
    }

    /// Moves the shards until each has this many copies.
    pub(super) fn place(&self, copies: usize) -> Result<()> {
        let began = Instant::now();
        let mut epoch = None;
        // A node that was just started may not know the coordinator.
        for node in self.cluster.nodes.iter().cycle() {
            self.record_moved();
            self.pause(Duration::from_millis(100));
            ensure!(
                began.elapsed() < MOVE_TIME_MAX,
                "the shards do not move: {}",
                node.get("/v1/cluster")?.text()
            );
            let Some(epoch) = epoch else {
                let answer = node.administer(&format!("plan/commit?copies={copies}"))?;
                epoch = answer.json()["epoch"].as_u64();
                continue;
            };
            let view = node.get("/v1/cluster")?.json();
            if view["epoch"].as_u64() >= Some(epoch) && view["moving"] == 0 {
                break;
            }
        }
        // What nodes have acknowledged last reaches the new holders.
        self.pause(RECOVERY);
        self.record_moved();
        Ok(())
    }

    /// Returns how many packets passed and how many were dropped on some of the links.
    pub(super) fn packets(&self, is_meant: impl Fn(usize, usize) -> bool) -> (u64, u64) {
        let mut packets = (0, 0);
        self.links.change(|from, to, Link { passed, dropped, .. }| {
            if is_meant(from, to) {
                packets = (packets.0 + *passed, packets.1 + *dropped);
            }
        });
        packets
    }
}

/// A thread that measures how late it wakes up.
struct Lateness {
    is_over: Arc<AtomicBool>,
    measuring: JoinHandle<Vec<Duration>>,
}

impl Lateness {
    fn start() -> Lateness {
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = is_over.clone();
        let measuring = thread::spawn(move || {
            let mut late = Vec::new();
            while !ends.load(Ordering::Relaxed) {
                let began = Instant::now();
                thread::park_timeout(WAKEUP);
                late.push(began.elapsed().saturating_sub(WAKEUP));
            }
            late
        });
        Lateness { is_over, measuring }
    }

    /// Returns the 99th percentile in ms.
    fn stop(self) -> Result<f64> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut late = self.measuring.join().ok().context("the measuring thread panicked")?;
        late.sort_unstable();
        Ok(late[late.len() * 99 / 100].as_secs_f64() * 1e3)
    }
}

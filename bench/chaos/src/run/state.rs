//! A running benchmark: its clusters, its clients, and the phase that it plays.

use super::keys::ExpectedKeys;
use super::options::{ChaosOptions, RECOVERY};
use crate::clients::Clients;
use crate::columns::Column;
use crate::faults::ChaosFault;
use crate::figures;
use crate::judge::Histories;
use crate::probes::{self, Probes, Targets};
use crate::results::{ColumnResults, Phase, Results};
use crate::sites::{self, Profile, REGIONS, Spare};
use crate::threads::poll;
use anyhow::{Context as _, Result, ensure};
use meridian_harness::etcd::Etcd;
use meridian_harness::links::Link;
use meridian_harness::{Cluster, NodeProcess, PATIENCE, pause_until, raise_file_limit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Maximum time after a fault until all regions agree.
const AGREEMENT_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time until all replicas are equal at the end.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time after which a silent node makes the cluster unhealthy.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval between two checks. The clients wait while their logs are read.
const POLL: Duration = Duration::from_millis(100);

/// Time in which a new cluster chooses the leader that it keeps. Only the profile of the published
/// table waits for that.
const LEADER_SETTLES: Duration = Duration::from_secs(35);

/// A running benchmark.
pub(super) struct Run {
    pub(super) cluster: Cluster,
    pub(super) etcd: Option<Etcd>,
    /// The evidence that the current fault has hit etcd.
    pub(super) etcd_proof: Option<String>,
    /// The nodes that have not joined yet.
    pub(super) spares: Vec<Spare>,
    /// True once shards were placed. From then on a new node holds none by itself.
    pub(super) is_spread: bool,
    /// The directory of all nodes.
    pub(super) directory: PathBuf,
    pub(super) clients: Clients,
    probes: Probes,
    /// The columns that are measured.
    columns: Vec<Column>,
    /// The keys that faults have left in buckets of their own.
    pub(super) keys: ExpectedKeys,
    /// Duration of each fault.
    hold: Duration,
    /// The start and the end of the current phase, in µs.
    window: (u64, u64),
    /// The nodes that called the cluster healthy while others were silent.
    false_health: Vec<String>,
}

impl Run {
    /// Starts the clusters and the clients, and waits until all columns work.
    pub(super) fn start(
        directory: &Path,
        options: &ChaosOptions,
        node_options: &[&str],
        results: &mut Results,
    ) -> Result<Run> {
        // Each request that waits for a node needs a connection.
        raise_file_limit().context("cannot raise the limit of open files")?;
        let spares = options.faults.iter().filter(|fault| fault.needs_spare()).count();
        let builder = Cluster::build(directory).binary(&options.binary).options(node_options);
        let (cluster, spares) = sites::start(builder, options.seed, options.profile, spares)?;
        let start_etcd = |etcd| Etcd::start(etcd, directory, Some(cluster.links().clone()));
        let etcd = options.etcd.as_deref().map(start_etcd).transpose()?;
        results.columns = columns(&cluster, etcd.is_some())?;
        if options.profile == Profile::Nine {
            pause_until(Instant::now() + LEADER_SETTLES);
        }
        sites::check_holders(&cluster, options.profile.nodes_per_region())?;
        let measured = results.columns.iter().filter(|column| column.absent.is_none());
        let columns: Vec<Column> = measured.map(|column| column.column).collect();
        let targets = Targets {
            profile: options.profile,
            columns: columns.clone(),
            nodes: cluster.nodes.iter().map(NodeProcess::address).collect(),
            etcd: etcd.iter().flat_map(Etcd::addresses).collect(),
        };
        let urls: Vec<String> = cluster.nodes[..REGIONS.len()].iter().map(NodeProcess::url).collect();
        let clients = Clients::start(&urls, options.profile.rate(), options.seed)?;
        let run = Run {
            cluster,
            etcd,
            etcd_proof: None,
            spares,
            is_spread: false,
            directory: directory.into(),
            probes: Probes::start(targets, clients.began(), options.seed)?,
            clients,
            columns,
            keys: ExpectedKeys::default(),
            hold: options.hold,
            window: (0, 0),
            false_health: Vec::new(),
        };
        run.wait_until("not all levels work", |run| Ok(run.stalled(0).is_empty()))?;
        Ok(run)
    }

    /// Stops the clients, and reads everything. Returns also what is wrong at the end.
    pub(super) fn finish(self) -> Result<(Histories, Vec<String>)> {
        let Run { cluster, clients, probes, keys, .. } = self;
        let mut wrong = Vec::new();
        let ledger = clients.stop()?;
        let columns = probes.finish(|| {
            let apart = cluster.wait_converged_within(CONVERGENCE_TIME_MAX).err();
            wrong.extend(apart.map(|error| format!("the regions do not agree at the end: {error:#}")));
        })?;
        let types = ledger.finish()?;
        wrong.extend(keys.finish(&cluster)?);
        Ok((Histories { types, columns }, wrong))
    }

    /// Plays a phase, and waits until all regions agree and all columns work. `inject`
    /// holds the fault, and returns its evidence.
    pub(super) fn play(
        &mut self,
        fault: Option<ChaosFault>,
        target: usize,
        inject: impl FnOnce(ChaosFault, &mut Run, usize) -> Result<Option<String>>,
    ) -> Result<Phase> {
        let leader = sites::leader(&self.cluster)?;
        if let (Some(etcd), Some(leader)) = (&self.etcd, leader) {
            etcd.lead_from(leader)?;
        }
        self.begin();
        let proof = match fault {
            Some(fault) => inject(fault, self, target).with_context(|| fault.describe(REGIONS[target]))?,
            None => {
                self.hold();
                None
            }
        };
        self.pause(RECOVERY);
        let mut agreed_at = None;
        // The judge finds what is missing after this time.
        poll(POLL, Instant::now() + AGREEMENT_TIME_MAX, || {
            agreed_at = agreed_at.or_else(|| self.agreed_at());
            Ok(agreed_at.is_some() && self.stalled(self.window.1).is_empty())
        })?;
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
            etcd_proof: self.etcd_proof.take(),
            leader: leader.map(|region| REGIONS[region].into()),
            stalled: self.stalled(to),
        })
    }

    /// Returns the columns that have not worked in every region since a time.
    fn stalled(&self, since: u64) -> Vec<Column> {
        let columns = self.columns.iter().copied();
        self.probes.with_log(|log| columns.filter(|column| !log.works(*column, since)).collect())
    }

    /// Waits until a condition is true. Fails with this text if that takes too long.
    pub(super) fn wait_until(&self, failure: &str, is_so: impl Fn(&Run) -> Result<bool>) -> Result<()> {
        let has_come = poll(POLL, Instant::now() + CONVERGENCE_TIME_MAX, || is_so(self))?;
        ensure!(has_come, "{failure} after {CONVERGENCE_TIME_MAX:?}");
        Ok(())
    }

    /// Returns the time since the start in µs.
    pub(super) fn now_us(&self) -> u64 {
        self.clients.now_us()
    }

    fn agreed_at(&self) -> Option<u64> {
        self.clients.with_log(|log| figures::agreed_at(log, REGIONS.len(), self.window.1))
    }

    /// Begins the phase now. Faults that need preparations call it again.
    pub(super) fn begin(&mut self) {
        self.window.0 = self.clients.now_us();
        self.etcd.iter().for_each(|etcd| _ = etcd.take_carried());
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
                && node.get("/v1/cluster").is_ok_and(|view| view.json()["healthy"] != false)
        };
        self.false_health =
            self.cluster.nodes.iter().filter(is_healthy).map(|node| node.name().into()).collect();
    }

    /// Like [`Run::hold`]. Calls `change` at the start of each step, with its number.
    pub(super) fn hold_in_steps(&mut self, step: Duration, mut change: impl FnMut(&mut Run, u32)) {
        let steps = self.hold.div_duration_f64(step).ceil() as u32;
        let began = Instant::now();
        for number in 0..steps {
            change(self, number);
            self.pause((step * (number + 1)).saturating_sub(began.elapsed()));
        }
        self.window.1 = self.clients.now_us();
    }

    /// Waits while the clients go on.
    pub(super) fn pause(&self, time: Duration) {
        pause_until(Instant::now() + time);
    }

    /// Records that a node has lost its disk now, or got an older one.
    pub(super) fn record_replaced(&self, node: usize) {
        self.clients.record_replaced(node as u32 + 1);
        self.probes.record_replaced(node);
    }

    /// Records that nodes may answer from copies of other nodes from now on.
    pub(super) fn record_moved(&self) {
        self.clients.record_moved();
    }

    /// Moves the shards until each has this many copies.
    pub(super) fn place(&mut self, copies: usize) -> Result<()> {
        self.is_spread = true;
        let mut epoch = None;
        // A node that was just started may not know the coordinator.
        let mut nodes = self.cluster.nodes.iter().cycle();
        let have_moved = poll(POLL, Instant::now() + PATIENCE, || {
            let node = nodes.next().context("no nodes")?;
            self.record_moved();
            if epoch.is_none() {
                epoch = node.administer(&format!("plan/commit?copies={copies}"))?.json()["epoch"].as_u64();
                return Ok(false);
            }
            let status = node.status()?;
            Ok(status["epoch"].as_u64() >= epoch && status["moving"] == 0)
        })?;
        ensure!(have_moved, "the shards do not move: {}", self.cluster.nodes[0].status()?);
        // What nodes have acknowledged last reaches the new holders.
        self.pause(RECOVERY);
        self.record_moved();
        Ok(())
    }

    /// Returns how many packets passed and how many were dropped on some of the links.
    pub(super) fn packets(&self, is_meant: impl Fn(usize, usize) -> bool) -> (u64, u64) {
        let mut packets = (0, 0);
        self.cluster.links().change(|from, to, Link { passed, dropped, .. }| {
            if is_meant(from, to) {
                packets = (packets.0 + *passed, packets.1 + *dropped);
            }
        });
        packets
    }
}

/// Returns the columns without figures. Enables strong keys.
fn columns(cluster: &Cluster, has_etcd: bool) -> Result<Vec<ColumnResults>> {
    let mut refused = probes::refused_levels(&cluster.nodes[0].address())?;
    if cluster.nodes[0].status()?.get("strong").is_some() {
        cluster.enable_strong()?;
    } else {
        refused.insert(Column::Strong, "no strong keys".into());
    }
    let column = |column| ColumnResults {
        column,
        absent: match refused.get(&column) {
            Some(code) => Some(format!("this version refuses the level ({code})")),
            None => (column == Column::Etcd && !has_etcd).then(|| "no program was given with --etcd".into()),
        },
        cells: Vec::new(),
        asked: 0,
        entries: 0,
        lost: 0,
        promises: BTreeMap::new(),
    };
    Ok(Column::ALL.map(column).into())
}

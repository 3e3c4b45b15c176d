//! The plan of a run: the number of nodes, the network and disk speeds, the faults and the limits
//! that a seed draws.

use super::turns::PORTION_US;
use crate::faults::Fault;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::{Bucket, ShardCount};
use meridian_core::base::shard_table::ShardRanges;
use meridian_core::cluster::coordinator::{CoordinatorConfig, Site};
use meridian_core::node::{Config, Role};
use meridian_core::store::merkle::Seed;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// Maximum factor by which a node prolongs the timeout of a peer that does not answer pulls, plus
/// the factor for the pause of the shards it was asked for (`node/replication/pulls.rs`).
const LATE: u64 = 64 + 64;
/// Maximum time until the server requests the rebuild of a damaged replica, and the rebuild is
/// done. On average it takes two seconds.
const REBUILD_US: u64 = 15 * SECOND;
/// Age up to which idempotency keys are accepted. Most runs take longer.
const KEY_WINDOW_MS: u64 = 20_000;
/// A second, in microseconds.
pub(super) const SECOND: u64 = 1_000_000;

/// A kind of fault. Each seed draws a subset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// Messages are lost.
    Loss,
    /// Messages are delivered twice.
    Duplication,
    /// Messages are delivered out of order.
    Reordering,
    /// Links are cut, in one or both directions.
    Partition,
    /// A process crashes, and restarts later.
    Crash,
    /// A node receives nothing for a while, and then everything at once.
    Pause,
    /// Syncs of a disk are slow.
    SlowDisk,
    /// A disk is full for a while.
    FullDisk,
    /// A node restarts with an empty disk.
    Wipe,
    /// A node restarts with an old image of its disk.
    OldImage,
    /// A node restarts with a copy of another node's disk.
    Clone,
    /// A bit of a row is flipped.
    BitFlip,
    /// Clocks drift, and wall clocks jump.
    Clock,
    /// An operator removes a node, lets one return, or recovers the coordinator.
    Members,
    /// An operator spreads the shards over some of the nodes, or stops moving them.
    Shards,
}

impl FaultKind {
    /// All kinds, with their names on the command line.
    pub const ALL: [(&'static str, FaultKind); 15] = [
        ("loss", FaultKind::Loss),
        ("duplication", FaultKind::Duplication),
        ("reordering", FaultKind::Reordering),
        ("partition", FaultKind::Partition),
        ("crash", FaultKind::Crash),
        ("pause", FaultKind::Pause),
        ("slow-disk", FaultKind::SlowDisk),
        ("full-disk", FaultKind::FullDisk),
        ("wipe", FaultKind::Wipe),
        ("old-image", FaultKind::OldImage),
        ("clone", FaultKind::Clone),
        ("bit-flip", FaultKind::BitFlip),
        ("clock", FaultKind::Clock),
        ("members", FaultKind::Members),
        ("shards", FaultKind::Shards),
    ];

    /// Returns true if the fault happens at certain times. The other kinds affect single messages
    /// during the whole run.
    pub(super) fn is_timed(self) -> bool {
        !matches!(self, FaultKind::Loss | FaultKind::Duplication | FaultKind::Reordering)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, _) =
            FaultKind::ALL.iter().find(|(_, kind)| kind == self).expect("the kind is in the list");
        f.write_str(name)
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = FaultKind::ALL.iter().find(|(name, _)| *name == text);
        let known = || FaultKind::ALL.map(|(name, _)| name).join(", ");
        found.map(|(_, kind)| *kind).ok_or_else(|| format!("unknown kind of fault (known: {})", known()))
    }
}

/// Options of a run, beside the seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// Simulated hours with clients and faults.
    pub hours: f64,
    /// Kinds of faults that are left out even if the seed draws them.
    pub without: Vec<FaultKind>,
    /// Maximum number of nodes.
    pub nodes_max: usize,
    /// Simulated seconds after which the run stops, without waiting for convergence.
    pub until_s: Option<f64>,
    /// A planted bug.
    pub bug: Option<Fault>,
    /// Checks the history only, and neither the state of the nodes nor their outputs.
    pub only_history: bool,
    /// Spends the run on strong keys: many requests for them, few others, and many faults.
    pub strong: bool,
    /// Adds clients of Redis.
    pub redis: bool,
    /// Adds clients of a queue database.
    pub queues: bool,
    /// Spends the run on bounded counters and JSON documents.
    pub shop: bool,
    /// Adds clients that push, append and sell with pins.
    pub pins: bool,
    /// Puts the keys of the workload into a placement.
    pub placements: bool,
    /// Lets the nodes erase their history every 20 s, as `--erase-after` does.
    pub erase: bool,
    /// True for the most nodes, long links, and frequent faults of all kinds that are not left out.
    pub storm: bool,
    /// Prints all events.
    pub trace: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            hours: 0.05,
            without: Vec::new(),
            nodes_max: 9,
            until_s: None,
            bug: None,
            only_history: false,
            strong: false,
            redis: false,
            queues: false,
            shop: false,
            pins: false,
            placements: false,
            erase: false,
            storm: false,
            trace: false,
        }
    }
}

/// The values that a seed draws.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Number of nodes, including gateways.
    pub(super) nodes: usize,
    /// Number of gateways. They are the last nodes.
    pub(super) gateways: usize,
    /// True if the gateways are witnesses.
    pub(super) has_witnesses: bool,
    /// Number of regions. The nodes take turns in them.
    pub(super) regions: usize,
    /// True if the first region gets all nodes after the first turn.
    pub(super) is_lopsided: bool,
    /// True if nodes may come back in other regions, and the regions of those that have.
    pub(super) moves_nodes: bool,
    pub(super) moved: BTreeMap<usize, usize>,
    /// The bucket of the workload, and all shards that a node may open.
    pub(super) bucket: Bucket,
    pub(super) ranges: ShardRanges,
    pub(super) kinds: Vec<FaultKind>,
    /// Latency of a message, and the maximum that is added to it.
    pub(super) delay_us: u64,
    pub(super) jitter_us: u64,
    /// One in this many messages is lost, or is delivered twice.
    pub(super) loss: u32,
    pub(super) duplication: u32,
    /// Bandwidth of a link.
    pub(super) bytes_per_second: u64,
    /// Duration of a sync.
    pub(super) sync_us: u64,
    /// Average time between two faults of a kind.
    pub(super) fault_interval_us: u64,
    /// Average duration of a fault.
    pub(super) fault_duration_us: u64,
    /// Average time between two requests of a client.
    pub(super) request_every_us: u64,
    pub(super) clients: usize,
    /// Keys of each type.
    pub(super) keys: usize,
    pub(super) config: Config,
    /// True if limits are tiny, so that runs reach them.
    pub(super) is_tiny: bool,
    /// The nodes that hold the version switch back, and the time at which each is upgraded.
    pub(super) upgrades_us: BTreeMap<usize, u64>,
}

impl Plan {
    pub(super) fn draw(rng: &mut ChaCha8Rng, options: &Options) -> Plan {
        fn one_of<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
            *choices.choose(rng).expect("not empty")
        }
        let nodes = one_of(rng, &[1, 2, 3, 3, 3, 4, 5, 5, 7, 9]);
        // Draw a subset of the faults. Some seeds have none, some have all.
        let share = one_of(rng, if options.strong { &[0.4, 0.7, 1.0] } else { &[0.0, 0.2, 0.4, 0.7, 1.0] });
        let drawn: Vec<FaultKind> = FaultKind::ALL
            .iter()
            .map(|(_, kind)| *kind)
            .filter(|_| rng.random_bool(share) || options.storm)
            .collect();
        let kinds: Vec<FaultKind> =
            drawn.into_iter().filter(|kind| !options.without.contains(kind)).collect();
        let is_tiny = rng.random();
        let erase_step_ms = options.erase.then_some(20_000);
        let config = Config { erase_step_ms, ..draw_config(rng, options.bug, is_tiny) };
        let one_of = |choices: &[u64], rng: &mut ChaCha8Rng| one_of(rng, choices);
        let nodes = nodes.min(options.nodes_max);
        let gateways = usize::from(nodes > 1 && rng.random_ratio(1, 3));
        let mut plan = Plan {
            nodes,
            gateways,
            has_witnesses: false,
            regions: 1,
            is_lopsided: false,
            moves_nodes: false,
            moved: BTreeMap::new(),
            bucket: crate::lab::bucket(),
            ranges: ShardRanges::new(config.shards, []),
            kinds,
            delay_us: one_of(&[50, 500, 5_000, 40_000, 150_000], rng),
            jitter_us: one_of(&[10, 1_000, 20_000], rng),
            loss: one_of(&[4, 20, 100, 1_000], rng) as u32,
            duplication: one_of(&[3, 20, 200], rng) as u32,
            bytes_per_second: one_of(&[100_000, 10_000_000, 1_000_000_000], rng),
            sync_us: one_of(&[50, 500, 5_000], rng),
            fault_interval_us: one_of(&[3, 10, 30, 60], rng) * SECOND,
            fault_duration_us: one_of(&[300_000, 2 * SECOND, 10 * SECOND], rng),
            request_every_us: one_of(&[20_000, 100_000, 500_000], rng),
            clients: one_of(&[1, 3, 6], rng) as usize,
            keys: one_of(&[2, 3, 10], rng) as usize,
            config,
            is_tiny,
            upgrades_us: BTreeMap::new(),
        };
        if rng.random_ratio(1, 3) {
            plan.config.expiry_grace_ms = one_of(&[3_000, 8_000], rng);
        }
        if rng.random_ratio(1, 4) {
            let within_us = one_of(&[20, 120], rng) * SECOND;
            plan.upgrades_us = (0..nodes).map(|at| (at, rng.random_range(0..within_us))).collect();
        }
        plan.regions = one_of(&[1, 2, 2, 3, 3], rng) as usize;
        (plan.has_witnesses, plan.is_lopsided) = (rng.random(), rng.random_ratio(1, 3));
        plan.follow(rng, options);
        if !plan.separates_clusters() {
            plan.config.key_window_ms = KEY_WINDOW_MS;
        }
        plan
    }

    /// Changes what was drawn, for the options that a run is spent on.
    fn follow(&mut self, rng: &mut ChaCha8Rng, options: &Options) {
        if options.strong {
            self.request_every_us = 2 * SECOND;
            self.fault_interval_us = self.fault_interval_us.min(20 * SECOND);
            self.fault_duration_us = self.fault_duration_us.max(2 * SECOND);
            self.upgrades_us.clear();
        }
        if options.storm {
            (self.nodes, self.gateways) = (options.nodes_max, 0);
            self.delay_us = self.delay_us.max(40_000);
            self.request_every_us = SECOND;
            self.fault_interval_us = self.fault_interval_us.min(10 * SECOND);
            self.upgrades_us.clear();
        }
        if options.placements {
            self.bucket = Bucket::new("profiles@eu").expect("a valid name");
            self.ranges = ShardRanges::new(self.config.shards, self.bucket.placement());
            self.nodes = self.nodes.max(3).min(options.nodes_max);
            self.regions = self.regions.max(2);
            self.moves_nodes = self.has(FaultKind::Wipe) && rng.random();
            if !self.has(FaultKind::Shards) {
                self.kinds.push(FaultKind::Shards);
            }
        }
    }

    /// Iterates over the shards in which the keys of the workload lie.
    pub(super) fn bucket_shards(&self) -> impl Iterator<Item = ShardId> + Clone + use<> {
        self.config.shards.shards_in(self.bucket.placement())
    }

    /// Draws one of them.
    pub(super) fn draw_shard(&self, rng: &mut ChaCha8Rng) -> ShardId {
        ShardId::at(self.bucket.placement(), rng.random_range(0..self.bucket_shards().count() as u16).into())
    }

    /// Iterates over the shards that a listing of these keys needs.
    pub(super) fn listed_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        self.bucket_shards().chain(self.bucket.placement().is_none().then(|| self.config.shards.system()))
    }

    /// True if a node may be in another cluster for longer than [`KEY_WINDOW_MS`]. It may then
    /// bring a request whose receipts the others have forgotten.
    pub(super) fn separates_clusters(&self) -> bool {
        let has_any = |kinds: &[FaultKind]| kinds.iter().any(|kind| self.has(*kind));
        // A node with another disk begins with a cluster of its own. With tiny limits, others may
        // still have deltas of the lost disk that wait for a repair.
        let replaces_often = (self.is_tiny || self.fault_interval_us < KEY_WINDOW_MS * 1_000)
            && has_any(&[FaultKind::Wipe, FaultKind::OldImage, FaultKind::Clone]);
        replaces_often || has_any(&[FaultKind::Partition, FaultKind::Members, FaultKind::Shards])
    }

    /// Returns the number of nodes that hold all shards.
    pub(super) fn data_nodes(&self) -> usize {
        self.nodes - self.gateways
    }

    pub(super) fn role(&self, at: usize) -> Role {
        if at < self.data_nodes() { Role::Data } else { Role::Gateway }
    }

    pub(super) fn region(&self, at: usize) -> usize {
        let first = if self.is_lopsided && at >= self.regions { 0 } else { at % self.regions };
        self.moved.get(&at).copied().unwrap_or(first)
    }

    /// Returns the configuration of a node.
    pub(super) fn config(&self, at: usize) -> Config {
        let site = Site { region: format!("r{}", self.region(at)), zone: String::new() };
        let is_witness = self.has_witnesses && self.role(at) == Role::Gateway;
        Config {
            role: self.role(at),
            coordinator: Some(CoordinatorConfig { site, is_witness, ..CoordinatorConfig::default() }),
            holds_version: self.upgrades_us.contains_key(&at),
            ..self.config.clone()
        }
    }

    pub(super) fn has(&self, kind: FaultKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns the maximum time until all nodes converge after the last fault: the time until
    /// the rebuild of a damaged replica is requested, and ten round trips. Additional time:
    ///
    /// - If messages were lost, a lost pull is repeated after up to [`LATE`] times the usual
    ///   timeout.
    /// - Links first send what is already queued, and then the missing deltas. A slow link may send
    ///   those three times.
    /// - A shard that moves is pulled in small answers, one for each round trip.
    ///
    /// Additional time if limits are tiny:
    ///
    /// - Each missing delta may need its own answer, and its pull may be refused once: two round
    ///   trips.
    /// - A log that is not needed any more is deleted one portion at a time.
    /// - If logs were truncated, or if empty replicas are repaired at once, a node may be repaired
    ///   from every other node in turn, and each of these may have to repair another one first. In
    ///   each repair, every row may need its own answer, and a request may name only
    ///   `repair_known_max` of the node's own rows. For each request the source reads all rows, one
    ///   portion at a time.
    pub(super) fn convergence_us_max(&self, lag: Lag) -> u64 {
        let round_trip_us = 2 * (self.delay_us + self.jitter_us) + 2 * self.sync_us;
        let loses = [FaultKind::Loss, FaultKind::Partition].iter().any(|kind| self.has(*kind));
        let late_us = if loses { LATE * self.config.pull_retry_ms * 1_000 } else { 0 };
        let ordinary_us = REBUILD_US + 10 * round_trip_us + late_us;
        let carried_us = lag.backlog_us + 3 * lag.bytes * SECOND / self.bytes_per_second;
        let ordinary_us = ordinary_us + carried_us;
        if !self.is_tiny {
            let moved_bytes = if self.has(FaultKind::Shards) { lag.bytes } else { 0 };
            return ordinary_us + moved_bytes / (self.config.pull_bytes_max as u64 / 4) * round_trip_us;
        }
        let pulls_us = lag.deltas * 2 * round_trip_us;
        let requests = 1 + lag.rows / self.config.repair_known_max as u64;
        let reading_us = lag.rows.div_ceil(self.config.portion_rows as u64) * PORTION_US;
        let repair_us = (lag.rows + requests) * round_trip_us + requests * reading_us;
        let repairs = if lag.is_cut { 2 * (self.nodes as u64 - 1) } else { 0 };
        let deleting_us = lag.log_rows.div_ceil(self.config.portion_rows as u64) * PORTION_US;
        ordinary_us + pulls_us + deleting_us + repairs * (repair_us + self.config.pull_retry_ms * 1_000)
    }
}

/// The differences between the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    /// Maximum number of deltas that a node lacks, and of their bytes.
    pub(super) deltas: u64,
    pub(super) bytes: u64,
    /// Time that the links need for messages already queued.
    pub(super) backlog_us: u64,
    /// Maximum number of rows of a node.
    pub(super) rows: u64,
    /// Maximum number of deltas in the logs of a node.
    pub(super) log_rows: u64,
    /// True if logs may lack the missing deltas, or if nodes repair instead of reading logs.
    pub(super) is_cut: bool,
}

/// Draws the configuration of the nodes. Some seeds have tiny limits, so that runs reach them.
fn draw_config(rng: &mut ChaCha8Rng, bug: Option<Fault>, is_tiny: bool) -> Config {
    fn one_of<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
        *choices.choose(rng).expect("not empty")
    }
    let shards = one_of(rng, &[1, 2, 8]);
    let default = Config::default();
    let planted = bug.map(Fault::planted).unwrap_or_default();
    let config = Config {
        shards: ShardCount::new(shards).expect("a power of two"),
        seed: Seed(0x5eed),
        expire_wait_ms: 1_000,
        anchor_age_ms: 2_000,
        planted,
        ..default.clone()
    };
    if !is_tiny {
        return config;
    }
    Config {
        parked_bytes_max: one_of(rng, &[0, 1_000, default.parked_bytes_max]),
        pull_bytes_max: one_of(rng, &[1, 500, default.pull_bytes_max]),
        pulls_open_max: one_of(rng, &[1, default.pulls_open_max]),
        repairs_open_max: one_of(rng, &[1, default.repairs_open_max]),
        repair_empty_min: one_of(rng, &[1, 50, default.repair_empty_min]),
        // For each request of a repair, the source reads all its rows.
        repair_known_max: one_of(rng, &[100, default.repair_known_max]),
        install_rows_max: one_of(rng, &[0, 5, default.install_rows_max]),
        removal_rows_max: one_of(rng, &[1, 5, default.removal_rows_max]),
        portion_rows: one_of(rng, &[2, 20, default.portion_rows]),
        scrub_interval_ms: one_of(rng, &[20_000, 60_000, default.scrub_interval_ms]),
        log_keep_bytes: one_of(rng, &[0, 2_000, default.log_keep_bytes]),
        log_bytes_max: one_of(rng, &[500, 5_000, default.log_bytes_max]),
        log_epoch_bytes_min: 400,
        origins_listed: 4,
        ..config
    }
}

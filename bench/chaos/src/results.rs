//! The results of a run, as `results.json` has them.

use super::clients::RATE;
use super::columns::Column;
use super::faults::ChaosFault;
use super::sites::Profile;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The version of the format.
pub const SCHEMA: u32 = 1;
/// Number of requests below which a cell proves nothing.
pub const ASKED_MIN: u64 = 200;
/// The same for a cell of a column, whose clients send fewer requests.
pub const PROBES_MIN: u64 = 12;

/// The results of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Results {
    /// The version of the format: [`SCHEMA`].
    pub schema: u32,
    /// The overall result.
    pub verdict: Verdict,
    /// The reasons for a verdict other than `pass`, one sentence each.
    pub reasons: Vec<String>,
    /// The seed of the run.
    pub seed: u64,
    /// The command that repeats the run.
    pub command: String,
    /// The output of `meridian --version`.
    pub version: String,
    /// The first line of `etcd --version`, if etcd took part.
    #[serde(default)]
    pub etcd_version: Option<String>,
    /// The machine of the run.
    pub machine: Host,
    /// The size of the cluster and of its load.
    #[serde(default)]
    pub profile: Profile,
    /// The names of the regions.
    pub regions: Vec<String>,
    /// The round-trip times between the regions.
    pub round_trips: Vec<RoundTrip>,
    /// The consistency levels of `cells`.
    pub levels: Vec<String>,
    /// The phases of the run in order. The first one has no fault.
    pub phases: Vec<Phase>,
    /// The requests with all data types, by phase, level, region and operation.
    pub cells: Vec<Cell>,
    /// The consistency levels and etcd, which all get the same requests.
    #[serde(default)]
    pub columns: Vec<ColumnResults>,
    /// The requests of each second and region.
    pub timeline: Vec<Second>,
    /// The violation that each checker found; `None` if it found none.
    pub checkers: BTreeMap<String, Option<String>>,
}

impl Results {
    /// Returns the number of requests of the whole run.
    pub fn asked(&self) -> u64 {
        let seconds = self.timeline.iter().map(|second| second.ok + second.refused + second.unknown);
        seconds.chain(self.columns.iter().map(|column| column.asked)).sum()
    }

    /// Returns [`ASKED_MIN`] for the rate of this run.
    pub fn asked_min(&self) -> u64 {
        ASKED_MIN * u64::from(self.profile.rate()) / u64::from(RATE)
    }

    /// Summarises the requests of a phase in the region that its fault hits, or in all regions if
    /// the phase names none. `None` if there are no such requests.
    pub fn hit(&self, phase: usize, level: &str, writes: bool) -> Option<Summary> {
        self.summary(phase, level, writes, true)
    }

    /// Summarises the requests of a phase in the regions that its fault does not hit. `None` if
    /// there are no such requests.
    pub fn elsewhere(&self, phase: usize, level: &str, writes: bool) -> Option<Summary> {
        self.summary(phase, level, writes, false)
    }

    fn summary(&self, phase: usize, level: &str, writes: bool, hit: bool) -> Option<Summary> {
        let region = self.phases.get(phase)?.region.as_ref();
        let is_hit = |cell: &Cell| region.is_none_or(|region| *region == cell.region);
        let same = |cell: &&Cell| cell.phase == phase && cell.level == level && cell.writes == writes;
        let cells = self.cells.iter().filter(same).filter(|cell| is_hit(cell) == hit);
        cells.map(Summary::from).reduce(Summary::merge)
    }
}

/// The results of a consistency level, or of etcd.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnResults {
    /// The level, or etcd.
    pub column: Column,
    /// The reason why the column was not measured; `None` if it was.
    pub absent: Option<String>,
    /// The requests of each phase, region and operation. A phase whose fault cannot be applied to
    /// the column has none.
    pub cells: Vec<Cell>,
    /// Number of requests of the whole run.
    pub asked: u64,
    /// Number of keys whose only write was acknowledged.
    pub entries: u64,
    /// Number of these keys that a node lacks at the end, whether or not the level allows it.
    pub lost: u64,
    /// The violation of each promise; `None` if it was kept.
    pub promises: BTreeMap<String, Option<String>>,
}

impl ColumnResults {
    /// Returns the cells of a phase.
    pub fn of(&self, phase: usize) -> impl Iterator<Item = &Cell> + Clone {
        self.cells.iter().filter(move |cell| cell.phase == phase)
    }
}

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// All faults were injected, enough requests were sent, and no rule was violated.
    Pass,
    /// A fault was not injected, or there were too few requests to judge.
    Unknown,
    /// A rule was violated.
    Fail,
}

impl Verdict {
    /// Returns the meaning in one line.
    pub fn describe(self) -> &'static str {
        match self {
            Verdict::Pass => "Nothing lost, nothing counted twice, all regions agree",
            Verdict::Unknown => "Nothing wrong found, but the run does not prove enough",
            Verdict::Fail => "A guarantee was violated",
        }
    }
}

/// The machine of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// Number of processors.
    pub cores: usize,
    /// The operating system and its version.
    pub system: String,
    /// The 99th percentile of the delay, in ms, with which a sleeping thread wakes up. Above 1 ms
    /// the machine is too busy for valid latencies.
    pub wakeup_late_p99_ms: f64,
}

impl Host {
    /// Returns true if the machine was too busy for valid latencies.
    pub fn is_busy(&self) -> bool {
        self.wakeup_late_p99_ms > 1.0
    }
}

/// The round-trip time between two regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundTrip {
    /// The two regions.
    pub between: [String; 2],
    /// The time in ms.
    pub ms: u64,
}

/// A part of the run, with one fault or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Phase {
    /// The fault; `None` in the first phase.
    pub fault: Option<ChaosFault>,
    /// The fault in words, like `eu cut off`; `healthy` without a fault.
    pub name: String,
    /// The region that the fault hits; `None` if it hits all or none.
    pub region: Option<String>,
    /// The start of the phase, in ms since the start of the run.
    pub from_ms: u64,
    /// The end of the phase.
    pub to_ms: u64,
    /// The evidence that the fault was there, like `465 packets dropped`. `None` without a fault,
    /// or if there is no evidence.
    pub proof: Option<String>,
    /// Time from the end of the fault until all regions agreed, in ms.
    pub agree_after_ms: Option<u64>,
    /// The nodes that called the cluster healthy, although the fault had silenced others for long.
    #[serde(default)]
    pub false_health: Vec<String>,
    /// The evidence that the fault hit etcd too.
    #[serde(default)]
    pub etcd_proof: Option<String>,
    /// The region of the leader of the strong keys before the fault, and of the leader of etcd.
    #[serde(default)]
    pub leader: Option<String>,
    /// The columns that did not work again in time after the fault.
    #[serde(default)]
    pub stalled: Vec<Column>,
}

/// The requests of one phase, level, region and operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cell {
    /// The index of the phase.
    pub phase: usize,
    /// The consistency level.
    pub level: String,
    /// The region of the client.
    pub region: String,
    /// True for writes, false for reads.
    pub writes: bool,
    /// Number of requests that were due.
    pub asked: u64,
    /// Number of answers. A refusal that asks the client for something, like `context_required`, is
    /// an answer.
    pub ok: u64,
    /// Number of other refusals by error code. These requests were not applied.
    pub refused: BTreeMap<String, u64>,
    /// Number of requests without a known outcome.
    pub unknown: u64,
    /// The median of the latency in ms, from the time when a request was due.
    pub p50_ms: Option<f64>,
    /// The 99th percentile of the latency.
    pub p99_ms: Option<f64>,
    /// The 99th percentile of the age of what was read from other regions, in ms. Only for reads.
    pub age_p99_ms: Option<f64>,
}

/// The requests of one or more cells.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    /// Number of requests that were due.
    pub asked: u64,
    /// Number of successful answers.
    pub ok: u64,
    /// The 99th percentile of the latency, in the cell where it is highest.
    pub p99_ms: Option<f64>,
    /// The 99th percentile of the age of what was read, in the cell where it is highest.
    pub age_p99_ms: Option<f64>,
}

impl From<&Cell> for Summary {
    fn from(cell: &Cell) -> Self {
        Self { asked: cell.asked, ok: cell.ok, p99_ms: cell.p99_ms, age_p99_ms: cell.age_p99_ms }
    }
}

impl Summary {
    pub(crate) fn merge(self, other: Self) -> Self {
        let highest = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(f64::max);
        Self {
            asked: self.asked + other.asked,
            ok: self.ok + other.ok,
            p99_ms: highest(self.p99_ms, other.p99_ms),
            age_p99_ms: highest(self.age_p99_ms, other.age_p99_ms),
        }
    }

    /// Returns the share of successful requests, from 0 to 1.
    pub fn share(&self) -> f64 {
        self.ok as f64 / self.asked.max(1) as f64
    }

    /// Returns the share as text, like `50 %`; `too few` with fewer than `asked_min` requests.
    /// Rounds down, so `100 %` means all.
    pub fn percent(&self, asked_min: u64) -> String {
        if self.asked < asked_min {
            return "too few".to_owned();
        }
        match self.ok * 1000 / self.asked {
            nearly @ 990..1000 => format!("99.{} %", nearly % 10),
            share => format!("{} %", share / 10),
        }
    }
}

/// Returns a duration as text, like `12 ms` or `4.7 s`.
pub fn duration(ms: f64) -> String {
    let (time, unit) = if ms < 999.5 { (ms, "ms") } else { (ms / 1000.0, "s") };
    if time < 9.95 { format!("{time:.1} {unit}") } else { format!("{time:.0} {unit}") }
}

/// The requests that were due in one second in one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Second {
    /// The start of the second, in s since the start of the run.
    pub at_s: u64,
    /// The region of the client.
    pub region: String,
    /// Number of successful answers.
    pub ok: u64,
    /// Number of refused requests.
    pub refused: u64,
    /// Number of requests without a known outcome.
    pub unknown: u64,
    /// The highest age of what was read from other regions, in ms.
    pub age_max_ms: Option<f64>,
}

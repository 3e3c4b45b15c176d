//! The kinds of faults, and what each one may break.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ChaosFault {
    /// The nodes of a region are killed.
    Killed,
    /// A region is cut off from all others.
    CutOff,
    /// The nodes of a region hang.
    Hangs,
    /// Every region is cut off from every other one.
    Alone,
    /// One packet in five is lost.
    Loss,
    /// All nodes are killed at the same time.
    AllKilled,
    /// A region is heard, but hears nothing.
    OneWay,
    /// All links are five times slower.
    Slow,
    /// A region is cut off and reconnected every second.
    Flapping,
    /// A node's disk is nearly full.
    DiskFull,
    /// A node loses its disk.
    DiskLost,
    /// A node's disk is replaced by a backup that is a few seconds old.
    OldBackup,
    /// A region is cut off while each shard has copies in two of the three regions only.
    FewCopies,
    /// One node is cut off, also from the others of its region.
    NodeCutOff,
    /// Each link between regions carries 1 Mbit/s, while a node gets twice as much.
    Narrow,
    /// Many keys expire while a region is cut off, which has prolonged some of them.
    Expiry,
    /// A new node joins.
    Join,
    /// A running node is removed.
    Removal,
}

impl ChaosFault {
    /// The faults of a short run.
    pub const FIRST: [ChaosFault; 5] =
        [ChaosFault::Killed, ChaosFault::CutOff, ChaosFault::Hangs, ChaosFault::Alone, ChaosFault::Loss];

    /// Returns the description of the fault in a region.
    pub fn describe(self, region: &str) -> String {
        match self {
            ChaosFault::Killed => format!("{region} killed"),
            ChaosFault::CutOff => format!("{region} cut off"),
            ChaosFault::Hangs => format!("{region} hangs"),
            ChaosFault::Alone => "every region alone".into(),
            ChaosFault::Loss => "20 % of packets lost".into(),
            ChaosFault::AllKilled => "all nodes killed".into(),
            ChaosFault::OneWay => format!("{region} hears nothing"),
            ChaosFault::Slow => "links 5 times slower".into(),
            ChaosFault::Flapping => format!("{region} flaps"),
            ChaosFault::DiskFull => format!("{region}'s disk nearly full"),
            ChaosFault::DiskLost => format!("{region}'s disk lost"),
            ChaosFault::OldBackup => format!("{region} set back to a backup"),
            ChaosFault::FewCopies => format!("2 copies, {region} cut off"),
            ChaosFault::NodeCutOff => format!("one node in {region} cut off"),
            ChaosFault::Narrow => "links full at 1 Mbit/s".into(),
            ChaosFault::Expiry => format!("keys expire, {region} cut off"),
            ChaosFault::Join => format!("a node joins in {region}"),
            ChaosFault::Removal => format!("a node leaves {region}"),
        }
    }

    /// Returns true if the fault hits one region only.
    pub fn has_target(self) -> bool {
        use ChaosFault::{AllKilled, Alone, FewCopies, Loss, Narrow, Slow};
        // With few copies, the other regions notice that the region is missing.
        !matches!(self, Alone | Loss | AllKilled | Slow | FewCopies | Narrow)
    }

    /// Returns true if all nodes run during the fault. Then every client must get all its answers.
    pub fn leaves_nodes_running(self) -> bool {
        use ChaosFault::{AllKilled, DiskFull, DiskLost, FewCopies, Hangs, Killed, OldBackup};
        !matches!(self, Killed | Hangs | AllKilled | DiskFull | DiskLost | OldBackup | FewCopies)
    }

    /// Returns true if the fault hits etcd in the same way. A TCP proxy can neither lose packets
    /// nor cut one direction, and the other faults concern Meridian's own data or members.
    pub fn applies_to_etcd(self) -> bool {
        use ChaosFault::{AllKilled, Alone, CutOff, Flapping, Hangs, Killed, Slow};
        matches!(self, Killed | AllKilled | Hangs | CutOff | Alone | Flapping | Slow)
    }

    /// Returns true if a new node joins for the fault.
    pub(super) fn needs_spare(self) -> bool {
        matches!(self, ChaosFault::Join | ChaosFault::Removal)
    }
}

impl fmt::Display for ChaosFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

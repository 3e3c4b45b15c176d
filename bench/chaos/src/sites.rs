//! The nodes in their regions, and the links between them.
//!
//! Node `i` is in region `i % 3`, so the first three nodes are one of each region.

use crate::clients::RATE;
use anyhow::{Result, ensure};
use clap::ValueEnum;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, members};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The regions.
pub(crate) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The delays between the regions, one way, in ms.
pub(crate) const DELAYS_MS: [(usize, usize, u64); 3] = [(0, 1, 40), (0, 2, 70), (1, 2, 90)];

/// The size of the cluster and of its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// One node in each region.
    #[default]
    Small,
    /// Three nodes in each region. Each holds all keys.
    Nine,
    /// One node in each region, and more than 2,000 writes per second.
    Busy,
}

impl Profile {
    /// Returns the number of nodes in each region.
    pub fn nodes_per_region(self) -> usize {
        if self == Profile::Nine { 3 } else { 1 }
    }

    /// Returns the number of all nodes.
    pub fn nodes(self) -> usize {
        self.nodes_per_region() * REGIONS.len()
    }

    /// Returns the requests per second of each client with all types. Nine nodes apply each write
    /// nine times, and must still fit on two cores.
    pub fn rate(self) -> u32 {
        if self == Profile::Nine { RATE / 4 } else { RATE }
    }

    /// Returns the writes per second that must be answered while there is no fault.
    pub fn writes_per_s_min(self) -> u64 {
        if self == Profile::Busy { 2_000 } else { 0 }
    }
}

/// A node that may join later.
pub(crate) struct Spare {
    pub(crate) node: NodeProcess,
    /// The number of the node on the links.
    pub(crate) number: usize,
}

/// Starts the nodes of a profile, and prepares so many that may join later.
pub(crate) fn start(
    mut builder: ClusterBuilder,
    seed: u64,
    profile: Profile,
    spares: usize,
) -> Result<(Cluster, Vec<Spare>)> {
    let members = profile.nodes();
    for number in 0..members {
        let region = REGIONS[region_of(number)];
        let name = match number / REGIONS.len() {
            0 => region.into(),
            place => format!("{region}{}", place + 1),
        };
        builder = builder.node(&name, &["--region", region]);
    }
    let builder = (1..=spares).fold(builder, |builder, spare| builder.node(&format!("new{spare}"), &[]));
    let mut cluster = builder.links(seed).prepare()?;
    set_delays(&cluster, region_of);
    let spares =
        cluster.nodes.drain(members..).zip(members..).map(|(node, number)| Spare { node, number }).collect();
    cluster.start_nodes()?;
    Ok((cluster, spares))
}

/// Gives each link the delay between the regions of its nodes.
pub(crate) fn set_delays(cluster: &Cluster, region_of: impl Fn(usize) -> usize) {
    cluster.links().change(|from, to, link| link.delay = delay(region_of(from), region_of(to)));
}

/// Returns the region of a node that is a member from the start.
pub(crate) fn region_of(node: usize) -> usize {
    node % REGIONS.len()
}

/// Returns the delay between two regions, one way.
pub(crate) fn delay(from: usize, to: usize) -> Duration {
    let between = |(a, b, _): &&(usize, usize, u64)| (*a, *b) == (from.min(to), from.max(to));
    Duration::from_millis(DELAYS_MS.iter().find(between).map_or(0, |(_, _, delay_ms)| *delay_ms))
}

/// Checks that in each region this many nodes hold every shard.
pub(crate) fn check_holders(cluster: &Cluster, count: usize) -> Result<()> {
    let view = cluster.nodes[0].status()?;
    for region in REGIONS {
        let holders =
            members(&view).filter(|member| member["region"] == region && member["shards"] == view["shards"]);
        ensure!(holders.count() == count, "not {count} nodes in {region} hold all shards: {view}");
    }
    Ok(())
}

/// Returns the region of the coordinator, which leads the strong keys; `None` if there is none.
pub(crate) fn leader(cluster: &Cluster) -> Result<Option<usize>> {
    let view = cluster.nodes[0].status()?;
    let leader = members(&view).find(|member| member["name"] == view["coordinator"]);
    Ok(leader.and_then(|leader| REGIONS.iter().position(|region| leader["region"] == *region)))
}

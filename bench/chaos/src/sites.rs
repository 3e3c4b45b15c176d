//! The nodes in their regions, and the links between them.
//!
//! Node `i` is in region `i % 3`, so the first three nodes are one of each region.

use crate::clients::RATE;
use anyhow::{Result, ensure};
use clap::ValueEnum;
use meridian_harness::cluster::Cluster;
use meridian_harness::links::Links;
use meridian_harness::process::{NodeProcess, binary};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The regions.
pub(crate) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The delays between the regions, one way, in ms.
pub(crate) const DELAYS_MS: [(usize, usize, u64); 3] = [(0, 1, 40), (0, 2, 70), (1, 2, 90)];
/// Maximum time until a new cluster has its voters, and until it serves strong keys.
const START_TIME_MAX: Duration = Duration::from_secs(60);
/// Number of voters in a large cluster.
const VOTERS_MAX: usize = 5;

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

/// The size of a cluster, and its program.
pub(crate) struct Layout<'a> {
    pub(crate) profile: Profile,
    /// Number of nodes that may join later.
    pub(crate) spares: usize,
    pub(crate) binary: &'a Path,
}

/// Starts a node in each region, and the links between them.
pub(crate) fn start_cluster(directory: &Path, seed: u64) -> Result<(Cluster, Links)> {
    let layout = Layout { profile: Profile::Small, spares: 0, binary: binary() };
    start(directory, seed, &layout).map(|(cluster, links, _)| (cluster, links))
}

/// Starts the nodes of all regions, and the links between them.
pub(crate) fn start(
    directory: &Path,
    seed: u64,
    layout: &Layout<'_>,
) -> Result<(Cluster, Links, Vec<Spare>)> {
    let members = layout.profile.nodes();
    let prepare = |number: usize| {
        let region = REGIONS[region_of(number)];
        let name = match number / REGIONS.len() {
            _ if number >= members => format!("new{}", number - members + 1),
            0 => region.into(),
            place => format!("{region}{}", place + 1),
        };
        let mut node = NodeProcess::prepare(&name, &directory.join(&name), &directory.join("home"), &[])?;
        node.use_binary(layout.binary);
        if number < members {
            node.add_option("--region", region);
        }
        Ok(node)
    };
    let mut nodes = (0..members + layout.spares).map(prepare).collect::<Result<Vec<_>>>()?;
    let links = Links::start(nodes.iter().map(NodeProcess::peer).collect(), seed)?;
    links.change(|from, to, link| link.delay = delay(region_of(from), region_of(to)));
    for (number, node) in nodes.iter_mut().enumerate() {
        node.add_option("--advertise", &links.address(number).to_string());
    }
    let spares = nodes.drain(members..).zip(members..).map(|(node, number)| Spare { node, number }).collect();
    let addresses: Vec<SocketAddr> = (0..members).map(|node| links.address(node)).collect();
    Ok((Cluster::join(nodes, &addresses)?, links, spares))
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
    let view = cluster.request(0, "GET", "/v1/cluster", "")?.json();
    for region in REGIONS {
        let members = view["members"].as_array().into_iter().flatten();
        let holders =
            members.filter(|member| member["region"] == region && member["shards"] == view["shards"]);
        ensure!(holders.count() == count, "not {count} nodes in {region} hold all shards: {view}");
    }
    Ok(())
}

/// Enables strong keys. Returns false if the nodes do not know them.
pub(crate) fn enable_strong(cluster: &Cluster) -> Result<bool> {
    if cluster.request(0, "GET", "/v1/cluster", "")?.json().get("strong").is_none() {
        return Ok(false);
    }
    cluster.wait_voters(cluster.nodes.len().min(VOTERS_MAX), 0)?;
    administer(&cluster.nodes[0], "strong/enable")?;
    Ok(true)
}

/// Sends an operator's command until the coordinator accepts it.
pub(crate) fn administer(node: &NodeProcess, command: &str) -> Result<()> {
    let began = Instant::now();
    loop {
        let answer = node.administer(command)?;
        if answer.status == 200 {
            return Ok(());
        }
        let may_pass = matches!(answer.status, 409 | 503 | 504) && began.elapsed() < START_TIME_MAX;
        ensure!(may_pass, "{command} is refused: {}", answer.text());
        thread::park_timeout(Duration::from_millis(100));
    }
}

/// Returns the region of the coordinator, which leads the strong keys; `None` if there is none.
pub(crate) fn leader(cluster: &Cluster) -> Result<Option<usize>> {
    let view = cluster.request(0, "GET", "/v1/cluster", "")?.json();
    let mut members = view["members"].as_array().into_iter().flatten();
    let leader = members.find(|member| member["name"] == view["coordinator"]);
    Ok(leader.and_then(|leader| REGIONS.iter().position(|region| leader["region"] == *region)))
}

//! Three nodes with strong keys, and the faults of their leader.

use crate::cluster::Cluster;
use crate::wait::eventually;
use anyhow::{Context, Result, ensure};
use std::path::Path;

/// Number of nodes. All of them vote.
pub const NODES: usize = 3;

/// A fault of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderFault {
    /// The process ends with SIGKILL.
    Killed,
    /// All packets from and to the other nodes are lost. Clients still reach the node.
    Cut,
    /// The process is suspended with SIGSTOP.
    Paused,
}

impl LeaderFault {
    /// All faults.
    pub const ALL: [LeaderFault; 3] = [LeaderFault::Killed, LeaderFault::Cut, LeaderFault::Paused];

    /// Returns the name for reports.
    pub fn as_str(self) -> &'static str {
        match self {
            LeaderFault::Killed => "killed",
            LeaderFault::Cut => "cut off",
            LeaderFault::Paused => "paused",
        }
    }

    /// Begins the fault at a node.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn inject(self, cluster: &mut Cluster, node: usize) -> Result<()> {
        match self {
            LeaderFault::Killed => cluster.nodes[node].kill().map(drop),
            LeaderFault::Cut => cluster.cut_off(node),
            LeaderFault::Paused => cluster.nodes[node].freeze(),
        }
    }

    /// Ends the fault.
    ///
    /// # Errors
    /// If the node does not come back.
    pub fn end(self, cluster: &mut Cluster, node: usize) -> Result<()> {
        match self {
            LeaderFault::Killed => cluster.nodes[node].restart(),
            LeaderFault::Cut => cluster.heal(node),
            LeaderFault::Paused => cluster.nodes[node].go_on(),
        }
    }
}

/// Starts a cluster whose links can be cut, and enables strong keys.
///
/// # Errors
/// If the cluster does not start, or does not serve strong keys.
pub fn start(directory: &Path) -> Result<Cluster> {
    let cluster = Cluster::start(directory, NODES)?;
    enable(&cluster)?;
    Ok(cluster)
}

/// Enables strong keys in a new cluster, and waits until all nodes serve them.
///
/// # Errors
/// If the cluster refuses, or does not serve strong keys in time.
pub fn enable(cluster: &Cluster) -> Result<()> {
    cluster.enable_strong()?;
    wait_leader(cluster).map(drop)
}

/// Waits until all nodes vote, take strong writes, and name the same leader. Returns its index.
///
/// # Errors
/// If that takes too long, with the last reason.
pub fn wait_leader(cluster: &Cluster) -> Result<usize> {
    eventually(|| {
        let mut leaders = Vec::new();
        for index in 0..NODES {
            cluster.request(index, "PUT", "/v1/kv/strong.chaos/ready", "yes")?;
            let seen = cluster.request(index, "GET", "/v1/cluster", "")?;
            let text = seen.text();
            ensure!(text.matches("\"voter\":true").count() == NODES, "not all nodes vote: {text}");
            ensure!(text.matches("\"connected\"").count() >= NODES - 1, "a node is away: {text}");
            leaders.push(seen.field("coordinator"));
        }
        let is_leader = |name: &str| leaders.iter().all(|leader| leader == name);
        let leader = cluster.nodes.iter().position(|node| is_leader(node.name()));
        leader.with_context(|| format!("the nodes name these leaders: {leaders:?}"))
    })
}

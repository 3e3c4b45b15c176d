//! Strong keys through the client library and the command line: locks, names and queues.

mod commands;
mod library;

use meridian_harness::{Cluster, Scratch};

/// Starts nodes that all vote, and enables strong keys.
fn start(scratch: &Scratch, count: usize) -> Cluster {
    let cluster = Cluster::start(scratch.path(), count).expect("it starts");
    cluster.enable_strong().expect("it has strong keys");
    cluster
}

/// Returns the endpoints of some nodes, with commas.
fn endpoints(cluster: &Cluster, nodes: &[usize]) -> String {
    nodes.iter().map(|node| cluster.nodes[*node].url()).collect::<Vec<_>>().join(",")
}

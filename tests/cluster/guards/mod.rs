//! Strong keys through the client library and the command line: locks, names and queues.

mod commands;
mod library;

use meridian_tests::cluster::Cluster;
use meridian_tests::process::{Scratch, wait_until};
use std::time::Duration;

/// Maximum time to wait for a condition.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Starts nodes that all vote, and enables strong keys.
fn start(scratch: &Scratch, count: usize) -> Cluster {
    let cluster = Cluster::start(scratch.path(), count).expect("it starts");
    cluster.wait_voters(count, 0).expect("all nodes vote");
    let enable = || cluster.nodes[0].administer("strong/enable").expect("it answers");
    wait_until(TIME_MAX, || enable().status == 200, || enable().text());
    cluster
}

/// Returns the endpoints of some nodes, with commas.
fn endpoints(cluster: &Cluster, nodes: &[usize]) -> String {
    nodes
        .iter()
        .map(|node| format!("http://{}", cluster.nodes[*node].address()))
        .collect::<Vec<_>>()
        .join(",")
}

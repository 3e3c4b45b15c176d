//! Finds the data nodes that answer this node, but are cut off from the writes of the others.
//!
//! A node that forwards calls asks the data nodes how many others they reach. One is outdated
//! if it reaches no majority, and another one reaches more.

use super::streams::status;
use super::table::state::PeersState;
use futures_util::future::join_all;
use meridian_api::cluster::{Link, NodeStatus};
use meridian_core::cluster::coordinator::{ClusterMap, Placement, Role};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Time between two comparisons, and for the answers of one.
const ROUND: Duration = Duration::from_secs(1);
/// Time by which an outdated node may still be behind when it counts as current again, in
/// milliseconds.
const BEHIND_MS_MAX: u64 = 5_000;

/// Compares the data nodes again and again, while this node may forward calls.
pub(super) async fn supervise(shared: Arc<PeersState>) {
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Some(map) = shared.node.membership().map() else { continue };
        let has_data = map.members.get(&shared.own).is_some_and(|own| own.role == Role::Data);
        let forwards =
            |placement: &Placement| placement.shards.iter().any(|it| !it.nodes.contains(&shared.own));
        if !has_data || map.placement.is_some() || map.placements.values().any(forwards) {
            compare(&shared, &map).await;
        }
    }
}

async fn compare(shared: &PeersState, map: &ClusterMap) {
    let data_nodes = map.members.iter().filter(|(_, member)| member.role == Role::Data);
    let data_nodes: Vec<_> = data_nodes.map(|(node, _)| *node).collect();
    let majority = data_nodes.len() / 2 + 1;
    let asked = data_nodes.into_iter().map(|node| async move {
        let connection = shared.table().connection(node)?;
        // A node that does not answer is noticed by the calls themselves.
        let status = timeout(ROUND, status::ask(&connection)).await.ok()?.ok()?.status;
        Some((node, reach(&status, shared.table().is_outdated(node)).min(majority)))
    });
    let reaches: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let best = reaches.iter().map(|(_, reach)| *reach).max().unwrap_or(0);
    let mut table = shared.table();
    for (node, reach) in reaches {
        table.record_comparison(node, reach < best);
    }
}

/// Returns the number of data nodes whose writes a node shows, with itself. Lag alone makes no node
/// outdated: under load all gateways would gather at the node that gets the most writes.
fn reach(status: &NodeStatus, is_outdated: bool) -> usize {
    let has_caught_up = |link: &Link| link.behind_ms.is_some_and(|behind_ms| behind_ms <= BEHIND_MS_MAX);
    let counts = |link: &&Link| link.round_trip_ms.is_some() && (!is_outdated || has_caught_up(link));
    if status.copying { 0 } else { 1 + status.links.iter().filter(counts).count() }
}

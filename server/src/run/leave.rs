//! A gateway that stops leaves its cluster. A witness stays.

use crate::service::Service;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use meridian_core::base::id::NodeId;
use meridian_core::base::version::FORMAT;
use meridian_core::cluster::coordinator::{ClusterCommand, ClusterMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time for the handover, and again for the coordinator's answer. Then the gateway stops
/// as a member, and is dropped later.
const STEP_TIME_MAX: Duration = Duration::from_millis(1_200);
/// Time between two questions to a data node.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Leaves the cluster. First a data node must have the gateway's copy of the system shard,
/// which may hold the only record of a revoked token.
pub(super) async fn leave(service: &Service) {
    let (membership, node) = (service.node.membership(), service.peers.own());
    let is_witness = |map: Arc<ClusterMap>| map.members.get(&node).is_some_and(|own| own.is_witness);
    if membership.is_removed(node) || membership.map().is_some_and(is_witness) {
        return;
    }
    if membership.version_notice().format_max < FORMAT {
        return tracing::info!("this gateway holds the version, so it stays a member for now");
    }
    let data_nodes = service.peers.data_nodes().into_iter();
    let mut handovers: FuturesUnordered<_> = data_nodes.map(|peer| handed_over(service, peer.id)).collect();
    if timeout(STEP_TIME_MAX, handovers.next()).await != Ok(Some(())) {
        if membership.freshness().unconfirmed > 0 {
            tracing::warn!(
                "this gateway may have changes of tokens or policies that no data node has: start it again with \
                 the same directory, or repeat them at a data node"
            );
        }
        return tracing::info!("no data node answers: this gateway stays a member for now");
    }
    if let Ok(Ok(_)) =
        timeout(STEP_TIME_MAX, service.node.change_members(ClusterCommand::Leave { node })).await
    {
        tracing::info!("this gateway has left the cluster");
    } else {
        tracing::info!("no coordinator answers: this gateway stays a member for now");
    }
}

/// Waits until a data node has all of the system shard, and both nodes are members. An admission
/// that is under way would undo the leaving.
async fn handed_over(service: &Service, peer: NodeId) {
    let published = service.node.published();
    let shard = published.replicas.count().system();
    let own = published.replicas.vector(shard).expanded();
    let is_member = |node| service.node.membership().map().is_some_and(|map| map.members.contains_key(&node));
    loop {
        if is_member(peer)
            && is_member(service.peers.own())
            && let Ok(replicas) = service.peers.vectors(peer, STEP_TIME_MAX).await
            && replicas.get(shard).is_some_and(|theirs| theirs.vector.includes(&own))
        {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

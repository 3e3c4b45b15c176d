//! A node that stops ends its open requests, and hands over its office and its writes.

use super::leave;
use crate::net::Listener;
use crate::service::Service;
use futures_util::future::join_all;
use meridian_core::base::id::NodeId;
use meridian_core::base::shard_table::ShardTable;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::bootstrap::ReplicaSummary;
use meridian_core::cluster::coordinator::ClusterMap;
use meridian_core::node::Input;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Maximum time for which the node goes on serving for the workers that have just popped a task.
const WORKERS_TIME_MAX: Duration = Duration::from_millis(1_500);
/// Maximum time for open requests. Then their connections are closed.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(7);
/// The same after a failure. Requests that wait for the driver would get no answer any more.
const FAILED_DRAIN_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum time from the signal until the node gives up handing over its writes.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(9);
/// Maximum time from the signal until the node gives up its last flush. On a slow disk the jobs of
/// that flush need some seconds more to end.
pub(super) const FLUSH_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum time until another voter leads.
const OFFICE_TIME_MAX: Duration = Duration::from_secs(3);
/// Time without progress after which the node gives up on the peers that lack its writes.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);
/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The reason why a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// SIGTERM or SIGINT.
    Signal,
    /// A thread has ended, the bootstrap has failed, or another process has the node's name.
    Failure,
    /// The database is damaged, and peers may have its data.
    Damage,
    /// The node is empty, and has met a cluster that is older than hash tags.
    Untagged,
}

/// The deltas of this node that its peers lack.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Undelivered {
    /// Number of those that no peer has.
    only_here: u64,
    /// Number of those that peers in this region lack. One of them may be the next Redis home.
    in_region: u64,
}

/// Waits for open requests. After a signal, also hands the node's duties over to its peers.
pub(super) async fn stop(service: &Service, listener: Listener, reason: StopReason) {
    let (text, drain_time) = match reason {
        StopReason::Signal => ("it is stopping", DRAIN_TIME_MAX),
        StopReason::Damage | StopReason::Untagged => ("it is restarting: read its log", DRAIN_TIME_MAX),
        StopReason::Failure => ("it is stopping after an error: read its log", FAILED_DRAIN_TIME_MAX),
    };
    service.node.membership().readiness().set_stopping(text);
    let is_planned = reason == StopReason::Signal;
    let deadline = Instant::now() + HANDOVER_TIME_MAX;
    if is_planned && timeout(WORKERS_TIME_MAX, service.state.pops.close()).await.is_err() {
        tracing::warn!("workers may not have recorded their last tasks within {WORKERS_TIME_MAX:?}");
    }
    service.state.stop();
    tracing::info!("stopping: waiting for open requests");
    let retire = async {
        if is_planned && timeout(OFFICE_TIME_MAX, hand_over_office(service)).await.is_err() {
            tracing::warn!("no other voter has taken over within {OFFICE_TIME_MAX:?}");
        }
    };
    // A long script is an open request too, and its home must still commit it.
    let leave_queues = timeout(drain_time, async {
        while is_planned && service.node.queue_homes.has_claim() {
            sleep(CHECK_INTERVAL).await;
        }
    });
    let (is_drained, (), left) = tokio::join!(listener.drain(drain_time), retire, leave_queues);
    if !is_drained || left.is_err() {
        tracing::warn!("closed connections whose requests took longer than {drain_time:?}");
    }
    if is_planned && service.state.is_gateway() {
        leave::leave(service).await;
    } else if is_planned {
        hand_over_writes(service, deadline).await;
    }
}

/// Waits until another voter leads, if this node has led. Its vote may be needed for that.
async fn hand_over_office(service: &Service) {
    let (membership, own) = (service.node.membership(), service.peers.own());
    let has_led = membership.coordinator() == Some(own);
    service.node.send(Input::Retire, None).await;
    let has_successor = || {
        let peers = answering(service);
        let can_elect = |map: &ClusterMap| map.can_decide(|node| node == own || peers.contains(&node));
        membership.map().is_some_and(|map| map.voters().count() > 1 && can_elect(&map))
    };
    let leads = || has_led && has_successor() && membership.coordinator().is_none_or(|leader| leader == own);
    while leads() {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until the connected data nodes have what this one has, and logs what stays only here.
async fn hand_over_writes(service: &Service, deadline: Instant) {
    let published = service.node.published();
    let own = published.replicas.summaries().map(|own| own.vector.expanded());
    let mut least: Option<Undelivered> = None;
    let mut until = Instant::now() + STALL_TIME_MAX;
    while let Ok(Some(unsent)) = timeout_at(until.min(deadline), ask_peers(service, &own)).await {
        if least.is_none_or(|least| unsent < least) {
            (least, until) = (Some(unsent), Instant::now() + STALL_TIME_MAX);
        }
        if unsent == Undelivered::default() {
            break;
        }
        sleep(CHECK_INTERVAL).await;
    }
    let freshness = service.node.membership().freshness();
    let answering = answering(service);
    let has_asked_all = freshness.peers.keys().all(|peer| answering.contains(peer));
    // With spread data, the other holders of a shard may all be away.
    let is_exact =
        has_asked_all || service.node.membership().map().is_none_or(|map| map.all_placements().count() == 0);
    let changes = least.filter(|_| is_exact).map_or(freshness.unconfirmed, |least| least.only_here);
    if changes > 0 && !freshness.peers.is_empty() {
        tracing::warn!(changes, "no other node has confirmed some changes: keep the data directory");
    }
}

/// Returns the other data nodes of the cluster that are connected and not silent.
fn answering(service: &Service) -> Vec<NodeId> {
    let map = service.node.membership().map();
    let is_member = |peer: &NodeId| map.as_ref().is_some_and(|map| map.members.contains_key(peer));
    let peers = service.peers.connected().into_iter().filter(|peer| !peer.is_silent);
    peers.map(|peer| peer.id).filter(is_member).collect()
}

/// Compares the version vectors of this node with those of its peers; `None` if none answers.
async fn ask_peers(service: &Service, own: &ShardTable<VersionVector>) -> Option<Undelivered> {
    let Service { peers, node, .. } = service;
    let map = node.membership().map()?;
    let ask = |peer: NodeId| async move { Some((peer, peers.vectors(peer, STALL_TIME_MAX / 2).await.ok()?)) };
    let answers: Vec<(NodeId, ShardTable<ReplicaSummary>)> =
        join_all(answering(service).into_iter().map(ask)).await.into_iter().flatten().collect();
    answers.first()?;
    let region = map.members.get(&peers.own()).map_or("", |own| &own.site.region);
    let mut unsent = Undelivered::default();
    for (shard, own) in own.iter() {
        let holders = answers.iter().filter(|(peer, _)| node.membership().serves(*peer, shard));
        let lacks = holders.filter_map(|(peer, theirs)| {
            let theirs = &theirs.get(shard)?.vector;
            Some((*peer, own.iter().map(|dot| dot.seq.saturating_sub(theirs.at(dot.origin))).sum::<u64>()))
        });
        unsent.only_here += lacks.clone().map(|(_, count)| count).min().unwrap_or(0);
        unsent.in_region +=
            lacks.filter(|(peer, _)| map.is_in_region(*peer, region)).map(|(_, count)| count).sum::<u64>();
    }
    Some(unsent)
}

//! Questions to all members at the same time.

use crate::peers::{Member as PeerMember, PeerStatus, PeerView, Peers, milliseconds};
use crate::service::state::Service;
use meridian_api::cluster::{Member, NodeStatus};
use meridian_core::coordinator::ClusterMap;
use meridian_core::id::{NodeId, ShardId};
use meridian_core::name::ShardCount;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// Maximum time for a member's answer about its replicas. Then the member counts as unreachable.
pub(super) const MEMBER_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum time for a member's answer about its state. Then the state is unknown.
const STATUS_TIME_MAX: Duration = Duration::from_millis(500);

/// Returns the members and their states. Asks each connected member how it sees itself.
pub(super) async fn members(service: &Service) -> Vec<Member> {
    let members = service.peers.view();
    let map = service.node.membership().map();
    let rivals = service.node.membership().rivals();
    let count = service.node.published().replicas.count();
    let asked =
        ask_members(
            service,
            &members,
            |peers, node| async move { peers.status(node, STATUS_TIME_MAX).await },
        );
    let mut statuses: BTreeMap<NodeId, NodeStatus> =
        asked.await.into_iter().filter_map(|(member, status)| Some((member.node(), status.ok()?))).collect();
    statuses.insert(service.peers.own(), service.peers.own_status());
    let members = members.into_iter().map(|view| {
        let status = statuses.remove(&view.member.node());
        let shards = map.as_deref().map_or(0, |map| held_shards(map, view.member.node(), count));
        Member { status, shards, ..member_view(view, map.as_deref(), &rivals) }
    });
    members.collect()
}

/// Returns the id of a member.
pub(super) fn node(member: &Member) -> NodeId {
    NodeId(member.id.parse::<Uuid>().map_or(0, |id| id.as_u128()))
}

/// Returns the number of shards that a member holds, without the system shard.
fn held_shards(map: &ClusterMap, node: NodeId, count: ShardCount) -> usize {
    (0..count.get()).filter(|shard| map.serves(node, ShardId(*shard), count)).count()
}

/// Asks all other members at the same time.
pub(super) async fn ask_members<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
    service: &Service,
    members: &[PeerView],
    ask: impl Fn(Peers, NodeId) -> F,
) -> Vec<(PeerMember, Result<T, String>)> {
    let mut answers = JoinSet::new();
    for view in members.iter().filter(|view| !matches!(view.status, PeerStatus::Own)) {
        let member = view.member.clone();
        let answer = ask(service.peers.clone(), member.node());
        answers.spawn(async move { (member, answer.await) });
    }
    answers.join_all().await
}

fn member_view(view: PeerView, map: Option<&ClusterMap>, rivals: &[NodeId]) -> Member {
    let member = view.member;
    let node = member.node();
    let voter = map.and_then(|map| map.members.get(&node)).is_some_and(|member| member.is_voter);
    let base = |state: &str| Member {
        name: member.name,
        id: member.id.to_string(),
        region: member.region,
        role: member.role,
        address: member.address,
        state: state.into(),
        voter,
        silent_ms: None,
        round_trip_ms: None,
        queued_bytes: None,
        unreachable_ms: None,
        shards: 0,
        status: None,
    };
    match view.status {
        _ if map.is_some_and(|map| map.removed.contains_key(&node)) => base("removed"),
        PeerStatus::Own => base("self"),
        PeerStatus::Connected { silence, round_trip, queued_bytes } => Member {
            silent_ms: Some(silence.as_millis() as u64),
            round_trip_ms: Some(milliseconds(round_trip)),
            queued_bytes: Some(queued_bytes),
            ..base(if rivals.contains(&node) { "other_cluster" } else { "connected" })
        },
        PeerStatus::Unreachable { since } => {
            Member { unreachable_ms: since.map(|since| since.as_millis() as u64), ..base("unreachable") }
        }
    }
}

//! `/v1/cluster`, `/v1/cluster/convergence`, `/v1/dev/links`: the members, the comparison of their
//! replicas, and links that are cut for tests.

use super::answer::{Answer, ApiError, json, no_content};
use super::app::App;
use super::body;
use super::health;
use super::parameters::Parameters;
use super::placement;
use crate::node::published::ReplicaSummary;
use crate::peers::{Member as PeerMember, PeerStatus, PeerView, Peers, Vectors, milliseconds};
use hyper::Method;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use meridian_api::cluster::{
    Cluster, ClusterVersion, Convergence, Member, NodeStatus, Replica, Role, Shard, ShardHolders,
};
use meridian_api::error::Code;
use meridian_core::coordinator::ClusterMap;
use meridian_core::id::{NodeId, ShardId};
use meridian_core::name::ShardCount;
use meridian_core::rows::{FORMAT, FORMAT_PREVIOUS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// Maximum time for a member's answer about its replicas. Then the member counts as unreachable.
pub(super) const MEMBER_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum time for a member's answer about its state. Then the state is unknown.
const STATUS_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum bytes of the body of a PUT to `/v1/dev/links`. A longer one is refused.
const LINKS_BYTES_MAX: usize = 64 << 10;

/// The answer to `/v1/cluster`.
#[derive(Serialize)]
struct VersionedCluster {
    #[serde(flatten)]
    cluster: Cluster,
    version: ClusterVersion,
}

/// Returns the members and their states. Asks each connected member how it sees itself.
pub(super) async fn members(app: &App) -> Vec<Member> {
    let members = app.peers.view();
    let map = app.node.membership().map();
    let rivals = app.node.membership().rivals();
    let count = app.node.published().replicas.count();
    let asked =
        ask_members(app, &members, |peers, node| async move { peers.status(node, STATUS_TIME_MAX).await });
    let mut statuses: BTreeMap<NodeId, NodeStatus> =
        asked.await.into_iter().filter_map(|(member, status)| Some((member.node(), status.ok()?))).collect();
    statuses.insert(app.peers.own(), app.peers.own_status());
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

/// Answers with the members, their states, and the problems of the cluster.
pub(super) async fn status(app: &App) -> Answer {
    let members = members(app).await;
    let map = app.node.membership().map();
    let own = members.iter().find(|member| node(member) == app.peers.own());
    // Another member may still name a coordinator that was lost.
    let coordinates = |member: &&Member| {
        let status = member.status.as_ref();
        status.and_then(|status| status.coordinator.as_ref()) == Some(&member.name)
    };
    let coordinator = members.iter().find(coordinates).map(|member| member.name.clone());
    let holders = map.as_deref().map(|map| holders(map, &members)).unwrap_or_default();
    let mut problems = health::problems(&members, coordinator.is_some());
    let freshness = app.node.membership().freshness();
    problems.extend(members.iter().filter(|member| member.status.is_some()).filter_map(|member| {
        let ahead_ms = freshness.peers.get(&node(member))?.clock_ahead_ms?;
        Some(health::wrong_clock(&member.name, &own?.name, ahead_ms))
    }));
    if let Some(placement) = map.as_ref().and_then(|map| map.placement.as_ref()) {
        problems.extend(health::missing_copies(&members, &holders, placement.copies.count.into()));
    }
    let data_dir = app.limits.loopback.then(|| app.state.data_dir.display().to_string());
    let version = version(app, &members);
    let cluster = Cluster {
        cluster: app.peers.cluster().to_string(),
        node: own.map(|member| member.name.clone()).unwrap_or_default(),
        data_dir,
        shards: usize::from(app.node.published().replicas.count().get()),
        placement: map.as_deref().map(|map| describe_placement(app, map, &members)).unwrap_or_default(),
        moving: map.as_deref().map_or(0, moving),
        holders,
        epoch: map.as_ref().map_or(0, |map| map.epoch),
        coordinator,
        healthy: problems.is_empty(),
        problems,
        members,
    };
    json(&VersionedCluster { cluster, version })
}

/// Returns the state of the version switch, and the builds of the members.
fn version(app: &App, members: &[Member]) -> ClusterVersion {
    let mut version = ClusterVersion::default();
    let waits_for = app.node.membership().switch_waits_for();
    version.switched = app.node.membership().version().is_switched();
    version.format = if version.switched { FORMAT } else { FORMAT_PREVIOUS };
    for member in members {
        if !version.switched && waits_for.contains(&node(member)) {
            version.waits_for.push(member.name.clone());
        }
        if let Some(build) = app.peers.build(node(member)) {
            let shown = version.nodes.entry(member.name.clone()).or_default();
            (shown.build, shown.protocol) = (build.name, build.protocol);
        }
    }
    version.waits_for.sort();
    version
}

/// Returns the names of the nodes that hold each shard; nothing until an operator has placed the
/// shards.
fn holders(map: &ClusterMap, members: &[Member]) -> Vec<ShardHolders> {
    let name = |holder: &NodeId| {
        let member = members.iter().find(|member| node(member) == *holder);
        member.map_or_else(|| Uuid::from_u128(holder.0).to_string(), |member| member.name.clone())
    };
    let names = |nodes: &BTreeSet<NodeId>| nodes.iter().map(name).collect();
    let shards = map.placement.iter().flat_map(|placement| &placement.shards);
    let holders = shards.map(|holders| ShardHolders {
        nodes: names(&holders.nodes),
        next: holders.next.as_ref().map(|next| names(&next.nodes)),
    });
    holders.collect()
}

/// Returns the number of shards that are moving.
fn moving(map: &ClusterMap) -> usize {
    let shards = map.placement.iter().flat_map(|placement| &placement.shards);
    shards.filter(|holders| holders.next.is_some()).count()
}

/// Describes which nodes hold which shards, and which command would use a new node.
fn describe_placement(app: &App, map: &ClusterMap, members: &[Member]) -> String {
    let Some(placement) = &map.placement else { return "every data node holds every shard".into() };
    let copies = &placement.copies;
    let fewest = placement.shards.iter().map(|holders| holders.nodes.len()).min().unwrap_or(0);
    let mut text = match usize::from(copies.count) {
        wanted if fewest < wanted => format!("{fewest} of {wanted} copies of each shard"),
        wanted => format!("{wanted} copies of each shard"),
    };
    if !copies.regions.is_empty() {
        let regions = copies.regions.iter().map(|(region, count)| format!("{count} in {region}"));
        text += &format!(" ({})", regions.collect::<Vec<_>>().join(", "));
    }
    let moving = moving(map);
    if moving > 0 {
        text += &format!("; {moving} shards are moving");
        let seconds = placement::seconds_left(app, map, members);
        if seconds > 0 {
            text += &format!(", for about {seconds} s more");
        }
    }
    let is_emptied = |member: &Member| copies.weights.get(&node(member)) == Some(&0);
    let is_idle = |member: &&Member| {
        let has_copies = copies.regions.is_empty() || copies.regions.contains_key(&member.region);
        let may_hold = member.role == Role::Data && !is_emptied(member) && has_copies;
        may_hold && member.state != "removed" && member.status.is_some() && member.shards == 0
    };
    let idle: Vec<&str> = members.iter().filter(is_idle).map(|member| member.name.as_str()).collect();
    if moving == 0 && !idle.is_empty() {
        text += &format!("; {} holds none: `meridian cluster commit` moves some there", idle.join(", "));
    }
    text
}

/// Returns the number of shards that a member holds, without the system shard.
fn held_shards(map: &ClusterMap, node: NodeId, count: ShardCount) -> usize {
    (0..count.get()).filter(|shard| map.serves(node, ShardId(*shard), count)).count()
}

/// Asks all other members at the same time.
pub(super) async fn ask_members<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
    app: &App,
    members: &[PeerView],
    ask: impl Fn(Peers, NodeId) -> F,
) -> Vec<(PeerMember, Result<T, String>)> {
    let mut answers = JoinSet::new();
    for view in members.iter().filter(|view| !matches!(view.status, PeerStatus::Own)) {
        let member = view.member.clone();
        let answer = ask(app.peers.clone(), member.node());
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

// -- convergence ----------------------------------------------------------------------------------

/// Asks every member for the state of its replicas, and compares them. Answers with the shards that
/// differ, or with all of them (`?all=true`).
pub(super) async fn convergence(app: &App, parts: &Parts) -> Result<Answer, ApiError> {
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Err(ApiError::method("GET, HEAD"));
    }
    let all = Parameters::parse(parts.uri.query(), &["all"])?.flag("all")?;
    let mut members = app.peers.view();
    members.retain(|view| !app.node.membership().is_removed(view.member.node()));
    let asked =
        ask_members(app, &members, |peers, node| async move { peers.vectors(node, MEMBER_TIME_MAX).await });
    let mut replicas = BTreeMap::new();
    let mut unreachable = Vec::new();
    for (member, vectors) in asked.await {
        match vectors {
            Ok(vectors) => drop(replicas.insert(member.name.clone(), (member, vectors))),
            Err(_) => unreachable.push(member.name),
        }
    }
    unreachable.sort();
    let published = app.node.published();
    let own: Vectors = published.replicas.summaries().cloned().collect();
    let count = published.replicas.count();
    if let Some(view) = members.iter().find(|view| matches!(view.status, PeerStatus::Own)) {
        replicas.insert(view.member.name.clone(), (view.member.clone(), own));
    }
    let map = app.node.membership().map();
    let compare = |shard| compare(shard, count, map.as_deref(), &replicas);
    let shards: Vec<Shard> = count.shards().map(compare).collect();
    // An empty node does not know all members yet.
    let is_complete = unreachable.is_empty() && !app.peers.is_filling();
    let converged = is_complete && shards.iter().all(|shard| shard.converged);
    let shards = shards.into_iter().filter(|shard| all || !shard.converged).collect();
    Ok(json(&Convergence { converged, asked: members.len(), unreachable, shards }))
}

/// Compares the replicas of a shard, of the members that hold it. They have converged if all are in
/// service, and have equal version vectors and equal roots, and no former holder has anything else.
fn compare(
    shard: ShardId,
    count: ShardCount,
    map: Option<&ClusterMap>,
    replicas: &BTreeMap<String, (PeerMember, Vectors)>,
) -> Shard {
    let shard_number = usize::from(shard.0);
    let holds = |member: &PeerMember| match map.and_then(|map| map.holders(shard)) {
        Some(holders) => holders.nodes.contains(&member.node()),
        None => member.core_role().holds(shard, count),
    };
    let (holders, others): (Vec<_>, Vec<_>) = replicas.iter().partition(|(_, (member, _))| holds(member));
    let found: Vec<(&String, &ReplicaSummary)> = holders
        .into_iter()
        .filter_map(|(name, (_, replicas))| Some((name, replicas.get(shard_number)?)))
        .collect();
    let mut others = others.into_iter().filter_map(|(_, (_, replicas))| replicas.get(shard_number));
    let is_equal = found.windows(2).all(|two| two[0].1 == two[1].1)
        && others.all(|other| found.first().is_none_or(|(_, holder)| holder.vector.includes(&other.vector)));
    let is_known = found.iter().all(|(_, status)| status.in_service && status.root.is_some());
    let replicas = found.into_iter().map(|(name, status)| Replica {
        node: name.clone(),
        vv: status.vector.iter().map(|dot| (dot.origin.to_string(), dot.seq)).collect(),
        root: status.root.map(|root| format!("{root:032x}")),
        quarantined: !status.in_service,
    });
    Shard { shard: shard_number, converged: is_equal && is_known, replicas: replicas.collect() }
}

// -- links ----------------------------------------------------------------------------------------

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Links {
    cut: Vec<String>,
}

/// Cuts the links to the members that the body names, and restores all others.
pub(super) async fn set_links(app: &App, parts: &Parts, body: &mut Incoming) -> Result<Answer, ApiError> {
    if parts.method != Method::PUT {
        return Err(ApiError::method("PUT"));
    }
    Parameters::parse(parts.uri.query(), &[])?;
    let (bytes, _share) = body::read(app, body, LINKS_BYTES_MAX, Code::RequestTooLarge).await?;
    let links: Links = serde_json::from_slice(&bytes).map_err(|error| {
        let detail = format!("invalid body: {error} (example: {{\"cut\":[\"n2\"]}})");
        ApiError::new(Code::BodyInvalid, detail)
    })?;
    match app.peers.cut(&links.cut) {
        Some(Ok(())) => Ok(no_content()),
        Some(Err(name)) => {
            let detail = format!("cannot cut the link to `{name}`: GET /v1/cluster lists the other members");
            Err(ApiError::new(Code::BodyInvalid, detail))
        }
        None => Err(ApiError::new(Code::PathNotFound, "cannot cut links: start the node with --faults")),
    }
}

//! The status of the cluster, and the metrics of this node.

use super::survey::{members, node};
use super::{health, placement};
use crate::auth::{Caller, Right};
use crate::metrics;
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::{Cluster, ClusterVersion, Member, Role, ShardHolders};
use meridian_core::coordinator::ClusterMap;
use meridian_core::id::NodeId;
use meridian_core::rows::{FORMAT, FORMAT_PREVIOUS};
use std::collections::BTreeSet;
use uuid::Uuid;

impl Service {
    /// Returns the members, their states, and the problems of the cluster.
    pub(crate) async fn status(&self, caller: &Caller) -> Result<(Cluster, ClusterVersion), ServiceError> {
        caller.may(Right::Monitor)?;
        let members = members(self).await;
        let map = self.node.membership().map();
        let own = members.iter().find(|member| node(member) == self.peers.own());
        // Another member may still name a coordinator that was lost.
        let coordinates = |member: &&Member| {
            let status = member.status.as_ref();
            status.and_then(|status| status.coordinator.as_ref()) == Some(&member.name)
        };
        let coordinator = members.iter().find(coordinates).map(|member| member.name.clone());
        let holders = map.as_deref().map(|map| holders(map, &members)).unwrap_or_default();
        let mut problems = health::problems(&members, coordinator.is_some());
        let freshness = self.node.membership().freshness();
        problems.extend(members.iter().filter(|member| member.status.is_some()).filter_map(|member| {
            let ahead_ms = freshness.peers.get(&node(member))?.clock_ahead_ms?;
            Some(health::wrong_clock(&member.name, &own?.name, ahead_ms))
        }));
        if let Some(placement) = map.as_ref().and_then(|map| map.placement.as_ref()) {
            problems.extend(health::missing_copies(&members, &holders, placement.copies.count.into()));
        }
        let data_dir = Some(self.state.data_dir.display().to_string());
        let version = version(self, &members);
        let cluster = Cluster {
            cluster: self.peers.cluster().to_string(),
            node: own.map(|member| member.name.clone()).unwrap_or_default(),
            data_dir,
            shards: usize::from(self.node.published().replicas.count().get()),
            placement: map.as_deref().map(|map| describe_placement(self, map, &members)).unwrap_or_default(),
            moving: map.as_deref().map_or(0, moving),
            holders,
            epoch: map.as_ref().map_or(0, |map| map.epoch),
            coordinator,
            healthy: problems.is_empty(),
            problems,
            members,
        };
        Ok((cluster, version))
    }

    /// Returns all metrics as text. Those that count replicas are computed only now.
    pub(crate) fn metrics_text(&self, caller: &Caller) -> Result<String, ServiceError> {
        caller.may(Right::Monitor)?;
        let published = self.node.published();
        self.metrics.quarantined.set(published.replicas.out_of_service().count() as f64);
        self.metrics.range_tombstones.set(published.replicas.range_tombstones() as f64);
        let links = metrics::of_links(&self.peers.own_status().links);
        Ok(self.metrics.render() + &links + &metrics::of_paths(&self.peers.paths()))
    }
}

/// Returns the state of the version switch, and the builds of the members.
fn version(service: &Service, members: &[Member]) -> ClusterVersion {
    let mut version = ClusterVersion::default();
    let waits_for = service.node.membership().switch_waits_for();
    version.switched = service.node.membership().version().is_switched();
    version.format = if version.switched { FORMAT } else { FORMAT_PREVIOUS };
    for member in members {
        if !version.switched && waits_for.contains(&node(member)) {
            version.waits_for.push(member.name.clone());
        }
        if let Some(build) = service.peers.build(node(member)) {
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
fn describe_placement(service: &Service, map: &ClusterMap, members: &[Member]) -> String {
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
        let seconds = placement::seconds_left(service, map, members);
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

//! The status of the cluster, and the metrics of this node.

use super::placement::{self, copies_text, shards_text};
use super::strong::{self, StrongStatus};
use super::survey::{Survey, node};
use super::{advice, leaders, queues, residency};
use crate::auth::{Caller, Right};
use crate::metrics;
use crate::peers::{NO_ANSWER, NodeResources};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_api::cluster::{Cluster, ClusterVersion, Member, Role, ShardHolders};
use meridian_api::leaders::Leaders;
use meridian_api::placements;
use meridian_api::queues::QueueDatabases;
use meridian_core::base::id::NodeId;
use meridian_core::base::version::FORMAT;
use meridian_core::cluster::coordinator::Placement;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The answer to a request for the status.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ClusterStatus"))]
pub(crate) struct StatusReply {
    #[serde(flatten)]
    pub(crate) cluster: Cluster,
    /// The URL of the node's `--http`, only in answers at its administration socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) url: Option<String>,
    /// Notes that do not make the cluster unhealthy.
    warnings: Vec<String>,
    version: ClusterVersion,
    strong: StrongStatus,
    leaders: Leaders,
    queues: QueueDatabases,
    placements: Vec<placements::Placement>,
    /// The memory and the free disk space of the members that have answered, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(default))]
    resources: BTreeMap<String, NodeResources>,
}

impl Service {
    /// Returns the members, their states, and the problems of the cluster.
    pub(crate) async fn status(&self, caller: &Caller) -> Result<StatusReply, ServiceError> {
        caller.may(Right::Monitor)?;
        let survey = Survey::take(self).await;
        let problems = self.problems(&survey);
        let problems: Vec<String> =
            problems.iter().map(|problem| advice::describe(&survey, problem)).collect();
        let mut warnings = advice::warnings(&survey);
        // In a healthy cluster these are only outdated addresses of `--join`.
        if !problems.is_empty() {
            let is_new = |cause: &String| !problems.iter().any(|problem| problem.contains(cause));
            // A member that was connected has the right port, and a problem names it.
            let is_of_lost = |cause: &String| {
                let mut lost = survey.members.iter().filter(|member| member.unreachable_ms.is_some());
                let words = || cause.split([' ', '(', ')']).map(|word| word.trim_end_matches(':'));
                cause.ends_with(NO_ANSWER) && lost.any(|it| words().any(|word| word == it.address))
            };
            warnings.extend(
                self.peers.unreached().into_iter().filter(|cause| is_new(cause) && !is_of_lost(cause)),
            );
        }
        let version = version(self, &survey.members);
        let strong = strong::status(&survey);
        let leaders = leaders::view(&survey, self.shards);
        let queues = queues::view(&survey);
        let placements = residency::view(&survey);
        let resources = survey.details.iter().map(|(id, told)| (survey.name(*id), told.resources)).collect();
        let cluster = Cluster {
            cluster: self.peers.cluster().to_string(),
            node: survey.name(self.peers.own()),
            data_dir: Some(self.state.data_dir.display().to_string()),
            shards: usize::from(self.shards.get()),
            placement: describe_placement(&survey),
            moving: survey.map.placement.as_ref().map_or(0, Placement::moving),
            holders: holders(&survey),
            epoch: survey.map.epoch,
            coordinator: survey.coordinator().map(|member| member.name.clone()),
            healthy: problems.is_empty(),
            problems,
            members: survey.members,
        };
        Ok(StatusReply {
            cluster,
            url: None,
            warnings,
            version,
            strong,
            leaders,
            queues,
            placements,
            resources,
        })
    }

    /// Returns all metrics as text. Those that count replicas are computed only now.
    pub(crate) fn metrics_text(&self, caller: &Caller) -> Result<String, ServiceError> {
        caller.may(Right::Monitor)?;
        let published = self.node.published();
        self.metrics.quarantined.set(published.replicas.out_of_service().count() as f64);
        self.metrics.range_tombstones.set(published.replicas.range_tombstones() as f64);
        self.metrics.disk_wait_seconds.set(self.node.stalls.wait_ms() as f64 / 1e3);
        let strong = self.node.membership().strong();
        self.metrics.strong_revision.set(strong.revision.unwrap_or(0) as f64);
        self.metrics.strong_waiting.set(strong.waiting as f64);
        self.metrics.strong_bytes.set(strong.bytes as f64);
        self.metrics.strong_bytes_max.set(strong.bytes_max as f64);
        if self.node.stalls.is_stalled() {
            // The thread that measures the health may wait for the disk too.
            self.metrics.healthy.set(0.0);
        }
        let links = metrics::of_links(&self.peers.own_status().status.links);
        Ok(self.metrics.render() + &links + &metrics::of_paths(&self.peers.paths()))
    }
}

/// Returns the state of the version switch, and the builds of the members.
fn version(service: &Service, members: &[Member]) -> ClusterVersion {
    let mut version = ClusterVersion::default();
    let waits_for = service.node.membership().switch_waits_for();
    let own = service.node.membership().version();
    version.switched = own.has_format(FORMAT);
    version.format = own.format_written();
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
fn holders(survey: &Survey) -> Vec<ShardHolders> {
    let names = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| survey.name(*node)).collect();
    let shards = survey.map.placement.iter().flat_map(|placement| &placement.shards);
    let holders = shards.map(|holders| ShardHolders {
        nodes: names(&holders.nodes),
        next: holders.next.as_ref().map(|next| names(&next.nodes)),
    });
    holders.collect()
}

/// Describes which nodes hold which shards, and which command would use a new node.
fn describe_placement(survey: &Survey) -> String {
    let Survey { map, members, .. } = survey;
    let Some(placement) = &map.placement else {
        let rest = if map.placements.is_empty() { "" } else { ", except those of placements" };
        return format!("every data node holds every shard{rest}");
    };
    let copies = &placement.copies;
    let mut text = format!("{} of each shard", copies_text(copies.count.into()));
    if !copies.regions.is_empty() {
        let regions = copies.regions.iter().map(|(region, count)| format!("{count} in {region}"));
        text += &format!(" ({})", regions.collect::<Vec<_>>().join(", "));
    }
    let short = placement.short_shards().count();
    if short > 0 {
        text += &format!(", except for {} with fewer", shards_text(short));
    }
    let moving = placement.moving();
    if moving > 0 {
        let verb = if moving == 1 { "is" } else { "are" };
        text += &format!("; {} {verb} moving{}", shards_text(moving), placement::outlook(survey, None));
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

//! The answers of `/v1/cluster` and `/v1/cluster/convergence`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// The ID of the cluster, a UUID.
    pub cluster: String,
    /// The name of the answering node.
    pub node: String,
    /// The data directory of the answering node, if only its machine can reach it over HTTP.
    /// Commands that change the cluster use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
    /// Number of shards.
    pub shards: usize,
    /// A description of which nodes hold which shards.
    pub placement: String,
    /// Number of shards that are moving to other nodes.
    pub moving: usize,
    /// The nodes that hold each shard, in the order of the shards. Empty while every data node
    /// holds every shard.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<ShardHolders>,
    /// The version of the cluster map.
    pub epoch: u64,
    /// The name of the coordinator, if the answering node knows it.
    pub coordinator: Option<String>,
    /// True if there are no problems: it is safe to stop one node, as far as the chosen number of
    /// copies allows.
    pub healthy: bool,
    /// The problems, each with what to do.
    pub problems: Vec<String>,
    /// All members, including the answering node.
    pub members: Vec<Member>,
}

/// The field `version` of `/v1/cluster`, beside those of [`Cluster`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(description = "The data format, and the builds of the nodes."))]
#[non_exhaustive]
pub struct ClusterVersion {
    /// The data format that the answering node writes.
    pub format: u64,
    /// True if that is the newest format of its build. Earlier releases cannot be put back then.
    pub switched: bool,
    /// The names of the members for which the switch waits.
    pub waits_for: Vec<String>,
    /// The builds of the answering node and of the members connected to it, by name.
    pub nodes: BTreeMap<String, NodeBuild>,
}

/// The program that a node runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct NodeBuild {
    /// Its version, with the newest data format that it reads. Nodes of protocol 2 tell none.
    pub build: Option<String>,
    /// The newest version of the protocol that it has in common with the answering node.
    pub protocol: u16,
}

/// The nodes that hold a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShardHolders {
    /// The names of the nodes that answer requests for the shard.
    pub nodes: Vec<String>,
    /// The names of the nodes that will hold it, while it moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Vec<String>>,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds data.
    Data,
    /// Holds no data, and forwards requests to data nodes.
    Gateway,
}

/// A member, as the answering node sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// The name.
    pub name: String,
    /// The ID, a UUID.
    pub id: String,
    /// The region.
    pub region: String,
    /// The role.
    pub role: Role,
    /// The address for connections from other nodes.
    pub address: String,
    /// `self`, `connected`, `unreachable`, `removed`, or `other_cluster`: connected, but a member
    /// of another cluster that does not become one with this cluster.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["self", "connected", "unreachable", "removed", "other_cluster"])))]
    pub state: String,
    /// True if the member takes part in the election of the coordinator.
    pub voter: bool,
    /// Time since the last message from the member, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Round-trip time, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// Size of the messages that wait to be sent to the member, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_bytes: Option<usize>,
    /// Time since the connection was lost, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_ms: Option<u64>,
    /// Number of shards that the member holds.
    pub shards: usize,
    /// The state of the member as the member sees it; `None` if it has not answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<NodeStatus>,
}

/// The state of a node, as the node itself sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeStatus {
    /// The other data nodes.
    pub links: Vec<Link>,
    /// Number of acknowledged writes that no other node has confirmed yet.
    pub unconfirmed: u64,
    /// Number of shards that are out of service because data is damaged.
    pub out_of_service: usize,
    /// True while the node copies its data from other nodes, and answers no requests for keys.
    pub copying: bool,
    /// True if the node refuses writes because its disk is nearly full.
    pub disk_full: bool,
    /// Estimated size of the node's data, in bytes. The log of changes is not included.
    pub data_bytes: u64,
    /// Estimated time until the node has the writes that it lacks, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_s: Option<u64>,
    /// The name of the coordinator, if the node knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coordinator: Option<String>,
}

/// The state of a node in relation to another data node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Link {
    /// The name of the other node.
    pub to: String,
    /// Round-trip time, in ms; `None` if the nodes are not connected.
    pub round_trip_ms: Option<f64>,
    /// The node has everything that the other one had acknowledged this long ago, in ms. Nodes ask
    /// each other twice a second, so up to 600 is usual. Shards that still move to the node do not
    /// count. `None` if it is unknown.
    pub behind_ms: Option<u64>,
    /// Number of writes that the node lacks.
    pub missing: u64,
}

/// The answer to a change of the members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MembersChange {
    /// The version of the cluster map that shows the change.
    pub epoch: u64,
    /// The effect of the change, and how to undo it.
    pub effect: String,
}

/// A plan of which data nodes hold which shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShardPlan {
    /// The version of the cluster map: the present one, or the one that has the plan.
    pub epoch: u64,
    /// Number of copies that each shard has afterwards. Some may have more.
    pub copies: u8,
    /// The data nodes.
    pub nodes: Vec<PlannedNode>,
    /// Estimated time until all shards have moved, if the nodes are not busy otherwise.
    pub seconds: u64,
    /// The failures that lose no data now. Copies on nodes that do not answer do not count.
    pub survives_now: Failures,
    /// The failures that lose no data afterwards.
    pub survives: Failures,
}

/// Failures at the same time that leave some copy of each shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Failures {
    /// Number of nodes.
    pub nodes: usize,
    /// Number of whole regions.
    pub regions: usize,
}

/// A data node in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedNode {
    /// The name.
    pub name: String,
    /// The region.
    pub region: String,
    /// Number of shards that the node holds now.
    pub shards_now: usize,
    /// Number of shards that it holds after the plan.
    pub shards: usize,
    /// False if the node does not answer. Then shards that move to it wait.
    pub answers: bool,
    /// Estimated bytes that the node fetches from each region.
    pub fetch_bytes: BTreeMap<String, u64>,
}

/// The result of a comparison of all replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Convergence {
    /// True if all members answered and all replicas are equal.
    pub converged: bool,
    /// Number of members compared, including the answering node.
    pub asked: usize,
    /// The names of the members that did not answer.
    pub unreachable: Vec<String>,
    /// The shards whose replicas differ, or all shards with `?all=true`.
    pub shards: Vec<Shard>,
}

/// The replicas of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Shard {
    /// The number of the shard.
    pub shard: usize,
    /// True if all replicas are equal.
    pub converged: bool,
    /// The replica of each member.
    pub replicas: Vec<Replica>,
}

/// One member's replica of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Replica {
    /// The name of the member.
    pub node: String,
    /// The version vector: the last applied sequence number of each origin.
    pub vv: BTreeMap<String, u64>,
    /// The root of the Merkle tree in hexadecimal; `None` while it is rebuilt after an unclean
    /// shutdown.
    pub root: Option<String>,
    /// True if the replica is out of service because a row is damaged or it is being rebuilt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quarantined: bool,
}

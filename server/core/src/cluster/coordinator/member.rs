//! A member of the cluster: its role, its location and its voter id.

use crate::base::id::{OriginId, ShardId};
use crate::base::name::ShardCount;
use alloc::string::String;

/// Maximum number of nodes in a cluster, including gateways. Further nodes are refused.
pub const MEMBERS_MAX: usize = 128;

/// The role of a node in its cluster. It decides which shards the node holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Holds a replica of every shard.
    #[default]
    Data,
    /// Holds the system shard only. Its shell passes requests for other shards on to their holders.
    Gateway,
}

impl Role {
    /// True if a node with this role holds the shard.
    pub fn holds(self, shard: ShardId, shards: ShardCount) -> bool {
        self == Role::Data || shard == shards.system()
    }
}

/// The location of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The region: a place that fails as a whole.
    pub region: String,
    /// The zone within the region.
    pub zone: String,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// The id under which the node votes, or would vote.
    pub voter_id: VoterId,
    /// True if the node is a voter.
    pub is_voter: bool,
    /// The epoch at which the node was added.
    pub joined: u64,
    /// The location of the node.
    pub site: Site,
    /// The role of the node.
    pub role: Role,
    /// True for a gateway that votes, keeps the strong keys, and stays a member while it is away.
    pub is_witness: bool,
}

impl ClusterMember {
    /// True for data nodes and witnesses: the members from which voters are chosen.
    pub fn is_eligible(&self) -> bool {
        self.role == Role::Data || self.is_witness
    }
}

/// The id under which a disk takes part in elections: the run that drew it, and a number.
///
/// A vote is a promise that must not be forgotten. So a node that has lost its disk, or has another
/// one, gets another id, and a voter id never has two memories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VoterId {
    /// The run that drew the id.
    pub run: OriginId,
    /// The number of the id among those of the run.
    pub number: u64,
}

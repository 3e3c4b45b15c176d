//! The answer of `/v1/cluster/placements`. The keys of a bucket `NAME@eu` are stored only in the
//! regions of the placement `eu`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The path that shows the placements.
pub const PLACEMENTS: &str = "/v1/cluster/placements";

/// The value of the parameter `placement` for a backup of everything outside of placements.
pub const NO_PLACEMENT: &str = "none";

/// The placements of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Placements {
    /// The epoch of the cluster map.
    pub epoch: u64,
    /// The placements, in the order of their names.
    pub placements: Vec<Placement>,
}

/// The regions and the nodes of a placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Placement {
    /// The name.
    pub name: String,
    /// The wanted number of copies in each region.
    pub copies: BTreeMap<String, u8>,
    /// The nodes that answer for it, each with its number of the 32 shards.
    pub nodes: BTreeMap<String, usize>,
    /// Number of shards that are moving.
    pub moving: usize,
    /// The nodes for which the move waits, because they do not answer or have a full disk.
    pub waits_for: Vec<String>,
    /// The nodes outside the wanted regions, or without a shard, that still have some of its data.
    pub old_copies: Vec<String>,
    /// The other data nodes, removed ones included, that have not said whether they have any.
    pub unanswered: Vec<String>,
}

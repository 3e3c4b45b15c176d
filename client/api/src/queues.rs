//! The answer of `/v1/cluster/queues`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The path that shows and sets the region of the queue databases.
pub const QUEUES: &str = "/v1/cluster/queues";

/// The region, the level and the homes of the queue databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct QueueDatabases {
    /// The region in which the homes should be; none if they may be anywhere.
    pub region: Option<String>,
    /// The level that was chosen: `quorum` or `region_quorum`.
    pub level: String,
    /// The region whose majority is needed besides that of all holders, while the level changes.
    pub changing: Option<String>,
    /// The names of the nodes that are homes, each with the numbers of its databases.
    pub homes: BTreeMap<String, Vec<u8>>,
    /// The numbers from 0 to 15 that mean a queue database at the Redis port: N means 16 + N.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<u8>,
}

//! The routes that `meridian backup` and `meridian restore` use.

use serde::{Deserialize, Serialize};

/// Path of the list of a backup's parts.
pub const BACKUP: &str = "/v1/backup";
/// Beginning of the path of a part.
pub const PART_ROOT: &str = "/v1/backup/";
/// Path at which a schedule of backups tells a node of its newest one.
pub const LAST_BACKUP: &str = "/v1/backups/last";
/// Path that lets the holders of each shard exchange what they have.
pub const SETTLE: &str = "/v1/restore/settle";
/// Path that raises the revision of the strong keys.
pub const RAISE: &str = "/v1/restore/revision";
/// Path that makes the buckets `redis-N` databases of Redis.
pub const RESTORE_REDIS: &str = "/v1/restore/redis";
/// Path that brings an access token back.
pub const RESTORE_TOKEN: &str = "/v1/restore/token";

/// The part with the policies of buckets.
pub const POLICIES_PART: &str = "policies";
/// The part with the access tokens.
pub const TOKENS_PART: &str = "tokens";
/// The part with the strong keys.
pub const STRONG_PART: &str = "strong";
/// Beginning of the name of a part with one shard. Its number follows.
pub const SHARD_PART: &str = "shard-";

/// The parts that together are everything that a cluster stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BackupParts {
    /// The names of the parts.
    pub parts: Vec<String>,
    /// The id of the cluster. It is empty from a node of an earlier release.
    #[serde(default)]
    pub cluster: String,
    /// A text that tells apart clusters with the same id, as all those without certificates have.
    #[serde(default)]
    pub founding: String,
}

/// The result of an exchange between the holders of each shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Settled {
    /// False if some holders were still fetching when the time was up.
    pub settled: bool,
}

/// The revision of the strong keys after it was raised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Raised {
    /// The revision.
    pub revision: u64,
}

/// The result of bringing an access token back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RestoredToken {
    /// The name of the token.
    pub name: String,
    /// The reason why the token was left out, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
}

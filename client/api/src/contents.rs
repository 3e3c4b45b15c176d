//! The JSON of the list of buckets, and of the deletion of a prefix.

use serde::{Deserialize, Serialize};
use std::ops::Not;

/// A page of the buckets that hold keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BucketPage {
    /// The buckets, in the order of their names.
    pub buckets: Vec<BucketSize>,
    /// The cursor of the next page; `None` on the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The placements whose buckets are left out, because their nodes cannot be reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
}

/// A bucket with its size. Only keys that the client may read count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct BucketSize {
    /// The name.
    pub bucket: String,
    /// Number of keys, at least 1.
    pub keys: u64,
    /// Approximate bytes of one copy of the keys and their values, without compression.
    pub bytes: u64,
    /// True if every key was read. Otherwise the numbers are estimated from a sample.
    pub exact: bool,
    /// True if even the sample was too large to read, so that the numbers are too low.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub more: bool,
}

/// The answer to one step of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DeletionStep {
    /// Number of keys that were deleted, or counted in a dry run.
    pub keys: u64,
    /// Number of these keys whose deletion is applied, but has not reached its level in time.
    pub unconfirmed: u64,
    /// The cursor of the next step; `None` after the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

//! Strong keys: the paths and bodies of leases, queues and transactions.

use crate::kv::{from_key64, key64};
use crate::listing::InvalidName;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::time::Duration;

/// The start of the name of every bucket with strong keys.
pub const BUCKET_PREFIX: &str = "strong.";
/// The path that enables strong keys in a cluster.
pub const ENABLE: &str = "/v1/cluster/strong/enable";
/// The path that creates leases. Each lease is below it.
pub const LEASES: &str = "/v1/leases";
/// The query parameter that lets a recovery lose strong writes.
pub const ACCEPT_LOSS: &str = "accept_strong_loss";
/// The longest time for which a request can wait for its condition.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// The shortest time to live of a lease.
pub const LEASE_TTL_MIN: Duration = Duration::from_secs(1);
/// The longest time to live of a lease.
pub const LEASE_TTL_MAX: Duration = Duration::from_secs(60 * 60);

/// True if the keys of this bucket are strong.
pub fn is_strong(bucket: &str) -> bool {
    bucket.starts_with(BUCKET_PREFIX)
}

/// Returns the path of a lease: `/v1/leases/9`.
pub fn lease_path(lease: u64) -> String {
    format!("{LEASES}/{lease}")
}

/// Formats a revision for `ETag` and `If-Match`: `"17"`, with the quotes.
pub fn etag(revision: u64) -> String {
    format!("\"{revision}\"")
}

/// Returns the revision in an `ETag` or `If-Match`; `None` for any other text.
pub fn revision_of(etag: &str) -> Option<u64> {
    let digits = etag.strip_prefix('"')?.strip_suffix('"')?;
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The answer when a lease is created or renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Granted {
    /// The id of the lease.
    pub lease: u64,
    /// The time that the lease lasts without a renewal, in milliseconds.
    pub ttl_ms: u64,
}

/// An item of a queue, and the answer to a `push`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Pushed {
    /// The item's key without the bucket, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The revision of the item.
    pub revision: u64,
}

/// The answer to a `take` that got an item. `V` is the value as JSON shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(description = "The answer to a `take` that got an item."))]
#[non_exhaustive]
pub struct Taken<V> {
    /// The item's key without the bucket, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The value.
    pub value: V,
    /// The content type of the value.
    pub content_type: String,
    /// The revision that the take gave the item.
    pub revision: u64,
    /// The number of times that the item was taken, including this one.
    pub attempts: u64,
}

/// The answer to a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TransactionResults {
    /// The revision of the transaction, or of the store if it changed nothing.
    pub revision: u64,
    /// The results, in the order of the operations.
    pub results: Vec<TransactionResult>,
}

/// The result of one operation of a transaction. Fields that do not apply are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct TransactionResult {
    /// The HTTP status that the operation would have as a request of its own.
    pub status: u16,
    /// The type of the key that was read.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub key_type: Option<String>,
    /// The value that was read, or the [`Pushed`] of a push.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::batch::given")]
    pub value: Option<Box<RawValue>>,
    /// The content type of the value that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The revision of the last change of the key that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The revision at which that key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The lease of that key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// `key_not_found` if the key that was read does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::error::Code>"))]
    pub code: Option<String>,
}

impl Granted {
    /// Creates the answer.
    pub fn new(lease: u64, ttl_ms: u64) -> Self {
        Granted { lease, ttl_ms }
    }
}

impl Pushed {
    /// Creates the answer for the item with this key.
    pub fn new(key: &[u8], revision: u64) -> Self {
        let (key, key64) = names(key);
        Pushed { key, key64, revision }
    }

    /// Returns the key.
    ///
    /// # Errors
    /// The answer has neither `key` nor a valid `key64`.
    pub fn key_bytes(&self) -> Result<Vec<u8>, InvalidName> {
        key_bytes(self.key.as_deref(), self.key64.as_deref())
    }
}

impl<V> Taken<V> {
    /// Creates the answer for the item with this key.
    pub fn new(key: &[u8], value: V, content_type: &str, revision: u64, attempts: u64) -> Self {
        let (key, key64) = names(key);
        Taken { key, key64, value, content_type: content_type.into(), revision, attempts }
    }

    /// Returns the key.
    ///
    /// # Errors
    /// The answer has neither `key` nor a valid `key64`.
    pub fn key_bytes(&self) -> Result<Vec<u8>, InvalidName> {
        key_bytes(self.key.as_deref(), self.key64.as_deref())
    }
}

impl TransactionResults {
    /// Creates the answer.
    pub fn new(revision: u64, results: Vec<TransactionResult>) -> Self {
        TransactionResults { revision, results }
    }
}

impl TransactionResult {
    /// Creates a result that has only a status.
    pub fn new(status: u16) -> Self {
        TransactionResult { status, ..TransactionResult::default() }
    }
}

/// Returns the fields `key` and `key64` for a key.
fn names(key: &[u8]) -> (Option<String>, Option<String>) {
    str::from_utf8(key).map_or_else(|_| (None, Some(key64(key))), |text| (Some(text.into()), None))
}

fn key_bytes(key: Option<&str>, key64: Option<&str>) -> Result<Vec<u8>, InvalidName> {
    key.map(Vec::from).or_else(|| key64.and_then(from_key64)).ok_or(InvalidName)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_is_a_revision_in_quotes() {
        assert_eq!(revision_of(&etag(17)), Some(17));
        for other in ["17", "\"\"", "\"+1\"", "W/\"17\"", "*", "\"18446744073709551616\""] {
            assert_eq!(revision_of(other), None, "{other}");
        }
    }
}

//! The buckets that have rows in a shard.

use crate::id::ShardId;
use crate::name::Bucket;
use crate::storage::{Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Returns the buckets whose names have a prefix, and that have rows of keys in a shard. The keys
/// may be deleted or expired.
///
/// # Errors
/// Returns errors of the storage.
pub fn buckets(disk: &dyn Read, shard: ShardId, prefix: &str) -> Result<Vec<Bucket>, StorageError> {
    let prefix = [&shard.0.to_be_bytes(), prefix.as_bytes()].concat();
    let mut from = prefix.clone();
    let mut buckets = Vec::new();
    loop {
        let mut first = None;
        disk.scan(Space::Head, &prefix, &from, &mut |row, _| {
            first = Some(row.to_vec());
            Ok(ControlFlow::Break(()))
        })?;
        let Some(row) = first else { return Ok(buckets) };
        let name = row[2..].split(|byte| *byte == 0).next().unwrap_or_default();
        from = [&row[..2], name, &[1]].concat();
        let bucket = str::from_utf8(name).ok().and_then(|name| Bucket::stored(name).ok());
        buckets.push(bucket.ok_or(StorageError::Corrupt {
            space: Space::Head,
            key: row,
            why: "the name of the bucket",
        })?);
    }
}

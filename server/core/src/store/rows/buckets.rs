//! The buckets that have rows in a shard, and the keys of one bucket.

use super::cells::open_cell;
use super::keys;
use super::origins::Origins;
use super::sealed::corrupt;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::causal::cell::{Cell, Sibling};
use crate::store::storage::{Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Returns the buckets whose names have a prefix, and that have rows of keys in a shard. The keys
/// may be deleted or expired.
///
/// # Errors
/// Returns errors of the storage.
pub fn buckets(disk: &dyn Read, shard: ShardId, prefix: &str) -> Result<Vec<Bucket>, StorageError> {
    let mut buckets = Vec::new();
    while let Some(bucket) = first_bucket(disk, shard, prefix, buckets.last())? {
        buckets.push(bucket);
    }
    Ok(buckets)
}

/// Returns the first bucket after a name that has rows of keys in a shard. It takes one seek.
///
/// # Errors
/// Returns errors of the storage.
pub fn next_bucket(
    disk: &dyn Read,
    shard: ShardId,
    after: Option<&Bucket>,
) -> Result<Option<Bucket>, StorageError> {
    first_bucket(disk, shard, "", after)
}

/// Callback that gets a key and its head.
pub(crate) type VisitHead<'a> =
    &'a mut dyn FnMut(Key, Cell<Sibling>) -> Result<ControlFlow<()>, StorageError>;

/// Visits the keys of a bucket that begin with `prefix` and are not less than `from`.
pub(crate) fn scan_heads(
    disk: &dyn Read,
    origins: &Origins,
    shard: ShardId,
    bucket: &Bucket,
    prefix: &[u8],
    from: &[u8],
    visit: VisitHead<'_>,
) -> Result<(), StorageError> {
    let heads = keys::heads(shard, bucket);
    disk.scan(
        Space::Head,
        &[&heads, prefix].concat(),
        &[&heads, from.max(prefix)].concat(),
        &mut |row, value| {
            let key = Key::new(&row[heads.len()..]).map_err(|_| corrupt(Space::Head, row, "invalid key"))?;
            visit(key, open_cell(origins, Space::Head, row, value)?)
        },
    )
}

fn first_bucket(
    disk: &dyn Read,
    shard: ShardId,
    prefix: &str,
    after: Option<&Bucket>,
) -> Result<Option<Bucket>, StorageError> {
    let shard = shard.0.to_be_bytes();
    let prefix = [&shard, prefix.as_bytes()].concat();
    // A name ends with a zero byte. Rows with an empty name belong to no bucket.
    let from = [&shard, after.map_or("", Bucket::as_str).as_bytes(), &[1]].concat().max(prefix.clone());
    let mut first = None;
    disk.scan(Space::Head, &prefix, &from, &mut |row, _| {
        first = Some(row.to_vec());
        Ok(ControlFlow::Break(()))
    })?;
    let Some(row) = first else { return Ok(None) };
    let name = row[2..].split(|byte| *byte == 0).next().unwrap_or_default();
    let bucket = str::from_utf8(name).ok().and_then(|name| Bucket::stored(name).ok());
    bucket.map(Some).ok_or(StorageError::Corrupt {
        space: Space::Head,
        key: row,
        why: "the name of the bucket",
    })
}

//! The index of expiry times: a row for each key that expires, ascending by time.
//!
//! The row is due when the key begins to hide something, or earlier. Then the head tells the
//! present time, so prolonging a key writes no row. The key of the row says everything, so its
//! value is not read.

use super::keys::{self, KeyRef, META_EXPIRY};
use super::sealed::{corrupt, put_row};
use crate::base::expiry::ClusterTime;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A row of the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpiryRow {
    pub(crate) due: ClusterTime,
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
}

/// Adds a key. `head` is the row of its head.
pub(super) fn put_expiry(batch: &mut Batch, head: &[u8], due: ClusterTime) {
    let (shard, name) = head.split_at(2);
    let row = [&[META_EXPIRY], shard, &due.0.to_be_bytes(), name].concat();
    put_row(batch, Space::Meta, row, Vec::new());
}

/// Adds a further row for a key.
pub(crate) fn add_expiry(batch: &mut Batch, key: KeyRef<'_>, due: ClusterTime) {
    put_expiry(batch, &[&keys::heads(key.shard, key.bucket), key.key.as_bytes()].concat(), due);
}

/// Deletes a row. If the key expires later, adds a row for that time.
pub(crate) fn replace_expiry(batch: &mut Batch, shard: ShardId, row: &ExpiryRow, due: Option<ClusterTime>) {
    let head = [&keys::heads(shard, &row.bucket), row.key.as_bytes()].concat();
    let (shard, name) = head.split_at(2);
    batch.delete(Space::Meta, [&[META_EXPIRY], shard, &row.due.0.to_be_bytes(), name].concat());
    if let Some(due) = due {
        put_expiry(batch, &head, due);
    }
}

/// Visits the rows of a shard from a time on, ascending by time.
pub(crate) fn scan_expiries(
    disk: &dyn Read,
    shard: ShardId,
    from: ClusterTime,
    visit: &mut dyn FnMut(ExpiryRow) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    scan_from(disk, shard, &from.0.to_be_bytes(), visit)
}

/// Visits the rows of a shard that follow a row, or all of them.
pub(crate) fn scan_expiries_after(
    disk: &dyn Read,
    shard: ShardId,
    last: Option<&ExpiryRow>,
    visit: &mut dyn FnMut(ExpiryRow) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let next = |ExpiryRow { due, bucket, key }: &ExpiryRow| {
        [&due.0.to_be_bytes(), &keys::heads(shard, bucket)[2..], key.as_bytes(), &[0]].concat()
    };
    scan_from(disk, shard, &last.map(next).unwrap_or_default(), visit)
}

fn scan_from(
    disk: &dyn Read,
    shard: ShardId,
    from: &[u8],
    visit: &mut dyn FnMut(ExpiryRow) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let prefix = keys::shard_row(META_EXPIRY, shard);
    disk.scan(Space::Meta, &prefix, &[&prefix[..], from].concat(), &mut |row, _| {
        let found = decode(row).ok_or_else(|| corrupt(Space::Meta, row, "invalid expiry in key"))?;
        Ok(visit(found))
    })
}

/// Returns the time at which the first row of a shard from a time on is due.
pub(crate) fn first_expiry(
    disk: &dyn Read,
    shard: ShardId,
    from: ClusterTime,
) -> Result<Option<ClusterTime>, StorageError> {
    let mut first = None;
    scan_expiries(disk, shard, from, &mut |row| {
        first = Some(row.due);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

fn decode(row: &[u8]) -> Option<ExpiryRow> {
    let (due, name) = row.get(3..)?.split_first_chunk()?;
    let end = name.iter().position(|byte| *byte == 0)?;
    let bucket = Bucket::stored(core::str::from_utf8(&name[..end]).ok()?).ok()?;
    let key = Key::new(&name[end + 1..]).ok()?;
    Some(ExpiryRow { due: ClusterTime(u64::from_be_bytes(*due)), bucket, key })
}

//! Rows of anchors: what the author of each had seen, and the anchor that a replica's version
//! vector names.

use super::keys;
use super::sealed::{corrupt, open_row, put_row};
use crate::base::codec::Encode as _;
use crate::base::id::{OriginId, ShardId};
use crate::causal::version_vector::{AnchorRecord, Anchors, VersionVector};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

pub(crate) fn put_anchor(batch: &mut Batch, shard: ShardId, anchor: &AnchorRecord) {
    put_row(batch, Space::Meta, keys::anchor_row(shard, anchor.origin), anchor.to_bytes());
}

/// Reads the anchors of a replica.
pub(super) fn anchor_records(disk: &dyn Read, shard: ShardId) -> Result<Vec<AnchorRecord>, StorageError> {
    let mut records: Vec<AnchorRecord> = Vec::new();
    disk.scan(Space::Meta, &keys::shard_row(keys::META_ANCHOR, shard), &[], &mut |row, value| {
        let record = open_row(Space::Meta, row, value, AnchorRecord::decode)?;
        if row != keys::anchor_row(shard, record.origin) {
            return Err(corrupt(Space::Meta, row, "anchor with another name"));
        }
        records.push(record);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(records)
}

/// Stores the origin of the anchor that the version vector of a replica names.
pub(crate) fn put_anchored(batch: &mut Batch, shard: ShardId, origin: OriginId) {
    let row = keys::shard_row(keys::META_ANCHORED, shard);
    put_row(batch, Space::Meta, row, origin.0.to_be_bytes().to_vec());
}

/// Reads the origin of the anchor that the version vector of a replica names.
pub(super) fn anchored(disk: &dyn Read, shard: ShardId) -> Result<Option<OriginId>, StorageError> {
    let row = keys::shard_row(keys::META_ANCHORED, shard);
    let value = disk.get(Space::Meta, &row)?;
    let origin = value.map(|value| open_row(Space::Meta, &row, &value, |input| input.u64())).transpose()?;
    Ok(origin.map(OriginId))
}

pub(crate) fn delete_anchored(batch: &mut Batch, shard: ShardId) {
    batch.delete(Space::Meta, keys::shard_row(keys::META_ANCHORED, shard));
}

/// Reads the anchors of a replica, and the part of its version vector that the anchor in use
/// covers.
pub(crate) fn get_anchors(disk: &dyn Read, shard: ShardId) -> Result<(Anchors, VersionVector), StorageError> {
    let missing = || corrupt(Space::Meta, &keys::shard_row(keys::META_ANCHOR, shard), "an anchor is missing");
    let mut anchors = Anchors::default();
    if !anchors.add(anchor_records(disk, shard)?) {
        return Err(missing());
    }
    let covered = match anchored(disk, shard)? {
        Some(origin) => VersionVector::before(anchors.get(origin).ok_or_else(missing)?),
        None => VersionVector::default(),
    };
    Ok((anchors, covered))
}

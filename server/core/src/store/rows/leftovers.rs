//! The index of leftovers: rows that no read shows, and that a purge deletes when all holders
//! agree. These are spent slots, and heads that have nothing but expiry times.
//!
//! The index may name a row that has changed since. The key of an index row says everything, so its
//! value is not read.

use super::cells::{CellWriter, scan_shard};
use super::keys::{self, KeyRef, META_INDEXED, META_LEFTOVER};
use super::sealed::{corrupt, open_row, put_row};
use crate::base::codec::Encode;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::causal::cell::{Slot, SlotId};
use crate::store::storage::{Batch, Overlay, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A row that the index names.
#[derive(Clone, Debug)]
pub(crate) struct Leftover {
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
    /// The path of the counter and the slot; `None` for the head of the key.
    pub(crate) slot: Option<(Path, SlotId)>,
    pub(crate) index_row: Vec<u8>,
}

impl Leftover {
    /// Deletes the row of the index.
    pub(crate) fn forget(self, batch: &mut Batch) {
        batch.delete(Space::Meta, self.index_row);
    }

    fn decode(index_row: &[u8]) -> Option<Leftover> {
        let [_, high, low, space, rest @ ..] = index_row else { return None };
        let space = Space::numbered(*space)?;
        let row = [&[*high, *low], rest].concat();
        let (_, bucket, key) = keys::owner(space, &row)?;
        let slot = match space {
            Space::Head => None,
            _ if keys::is_slot(&row) => Some((keys::counter_of(&row)?.2, keys::slot_of(&row)?)),
            _ => return None,
        };
        Some(Leftover { bucket, key, slot, index_row: index_row.to_vec() })
    }
}

impl CellWriter<'_> {
    /// Adds the head of a key to the index.
    pub(crate) fn index_head(&mut self, key: KeyRef<'_>) {
        let (space, row) = key.head();
        put_leftover(self.batch, space, &row);
        self.tally.leftover(index_row(space, &row));
    }

    /// Updates the index for a slot that changes.
    pub(super) fn index_slot(&mut self, row: &[u8], before: Option<Slot>, slot: Option<Slot>) {
        if slot.is_some_and(Slot::is_spent) {
            put_leftover(self.batch, Space::Cell, row);
            self.tally.leftover(index_row(Space::Cell, row));
        } else if before.is_some_and(Slot::is_spent) {
            self.batch.delete(Space::Meta, index_row(Space::Cell, row));
        }
    }
}

/// Returns the first rows of the index of a shard from `from` on, at most `rows_max` and at least
/// one if it has any.
pub(crate) fn first_leftovers(
    disk: &dyn Read,
    shard: ShardId,
    from: &[u8],
    rows_max: usize,
) -> Result<Vec<Leftover>, StorageError> {
    let mut found = Vec::new();
    disk.scan(Space::Meta, &keys::shard_row(META_LEFTOVER, shard), from, &mut |row, _| {
        found
            .push(Leftover::decode(row).ok_or_else(|| corrupt(Space::Meta, row, "invalid leftover in key"))?);
        Ok(if found.len() < rows_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// True if the spent slots that earlier formats have left in a shard are in the index.
pub(crate) fn is_indexed(disk: &dyn Read, shard: ShardId) -> Result<bool, StorageError> {
    Ok(disk.get(Space::Meta, &keys::shard_row(META_INDEXED, shard))?.is_some())
}

/// Adds the spent slots among `rows_max` rows to the index, beginning at `from`. Returns the row at
/// which to continue, or `None` when the shard is indexed.
pub(crate) fn index_old_slots(
    disk: &dyn Read,
    batch: &mut Batch,
    shard: ShardId,
    from: &[u8],
    rows_max: usize,
) -> Result<Option<Vec<u8>>, StorageError> {
    let mut spent = Vec::new();
    let mut count = 0;
    let mut next = None;
    scan_shard(&Overlay { disk, batch }, Space::Cell, shard, from, &mut |row, value| {
        if count == rows_max {
            next = Some(row.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        count += 1;
        if keys::is_slot(row) && open_row(Space::Cell, row, value, Slot::decode)?.is_spent() {
            spent.push(row.to_vec());
        }
        Ok(ControlFlow::Continue(()))
    })?;
    spent.iter().for_each(|row| put_leftover(batch, Space::Cell, row));
    if next.is_none() {
        put_row(batch, Space::Meta, keys::shard_row(META_INDEXED, shard), Vec::new());
    }
    Ok(next)
}

pub(super) fn put_leftover(batch: &mut Batch, space: Space, row: &[u8]) {
    put_row(batch, Space::Meta, index_row(space, row), Vec::new());
}

fn index_row(space: Space, row: &[u8]) -> Vec<u8> {
    let (shard, rest) = row.split_at(2);
    [&[META_LEFTOVER], shard, &[space as u8], rest].concat()
}

//! The slots that a replica had before a rebuild. They tell the totals that a
//! [wipe](crate::store::wipes) in its own log had seen.

use super::keys;
use super::sealed::{open_row, put_row};
use crate::base::codec::Encode as _;
use crate::causal::cell::Slot;
use crate::store::storage::{Batch, Overlay, Read, Space, StorageError};
use alloc::vec::Vec;

/// A slot before a rebuild.
#[derive(Clone, Copy)]
pub(crate) enum FormerSlot {
    /// The replica did not have it.
    Absent,
    Damaged,
    Was(Slot),
}

/// Keeps a row of [`Space::Cell`] that is about to be deleted, if it is a slot. An earlier attempt
/// of the rebuild may have kept it already.
pub(crate) fn keep_former_slot(disk: &dyn Read, batch: &mut Batch, row: &[u8]) -> Result<(), StorageError> {
    let (rows, former) = (Overlay { disk, batch }, former_row(row));
    if keys::is_slot(row) && rows.get(Space::Stage, &former)?.is_none() {
        let value = rows.get(Space::Cell, row)?.unwrap_or_default();
        let slot = open_row(Space::Cell, row, &value, Slot::decode).ok();
        put_row(batch, Space::Stage, former, slot.map(|slot| slot.to_bytes()).unwrap_or_default());
    }
    Ok(())
}

/// Reads what the slot in a row of [`Space::Cell`] was.
pub(crate) fn get_former_slot(disk: &dyn Read, row: &[u8]) -> Result<FormerSlot, StorageError> {
    let former = former_row(row);
    let Some(value) = disk.get(Space::Stage, &former)? else { return Ok(FormerSlot::Absent) };
    Ok(open_row(Space::Stage, &former, &value, Slot::decode).map_or(FormerSlot::Damaged, FormerSlot::Was))
}

fn former_row(row: &[u8]) -> Vec<u8> {
    let (shard, rest) = row.split_at(row.len().min(2));
    [shard, &[keys::FORMER], rest].concat()
}

//! The epochs of the log, and the index that says in which one a delta lies.
//!
//! The key of a log row begins with the *epoch* in which the node wrote it. So new rows sort after
//! all old ones, and the database need not rewrite the old ones to make room between them.
//!
//! A *segment* is the deltas of one origin in one shard and one epoch. Its row names the first of
//! them. Readers find deltas only through these rows, so a row before the first segment of its
//! origin is no part of the log, even if nobody deletes it. The disk may drop all rows before the
//! [`oldest_epoch`] at any time, in any order.

use super::keys::{self, LOG_NAME_BYTES};
use super::sealed::{corrupt, get_row, put_row};
use crate::base::codec;
use crate::base::id::{Dot, OriginId, ShardId};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The first byte of a log row with an epoch. No shard begins with it.
const EPOCH_MARK: u8 = 0xff;
/// Number of bytes that an epoch adds to the key of a log row.
const EPOCH_BYTES: usize = 5;
/// Number of bytes of the shard and the origin in the name of a delta.
const ORIGIN_NAME_BYTES: usize = 10;

/// The number of a period in which a node has written to its log. It means nothing to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEpoch(pub u32);

impl LogEpoch {
    /// The time before format 11. Its rows have no epoch in their keys, and no segments.
    pub const NONE: LogEpoch = LogEpoch(0);

    /// Returns the key of a delta in this epoch, or a prefix of such keys, given its name or a
    /// prefix of that.
    pub fn row(self, name: &[u8]) -> Vec<u8> {
        let mut row = Vec::with_capacity(EPOCH_BYTES + name.len());
        if self != LogEpoch::NONE {
            row.push(EPOCH_MARK);
            row.extend_from_slice(&self.0.to_be_bytes());
        }
        row.extend_from_slice(name);
        row
    }

    /// Divides the key of a log row into its epoch and the name of its delta.
    pub fn split(row: &[u8]) -> (LogEpoch, &[u8]) {
        match row {
            // `NONE` is written without the mark. Otherwise a delta would have two keys.
            [EPOCH_MARK, 0, 0, 0, 0, ..] => (LogEpoch::NONE, row),
            [EPOCH_MARK, a, b, c, d, name @ ..] => (LogEpoch(u32::from_be_bytes([*a, *b, *c, *d])), name),
            name => (LogEpoch::NONE, name),
        }
    }

    /// Returns the epoch that comes `count` after this one.
    pub(crate) fn after(self, count: u32) -> LogEpoch {
        LogEpoch(self.0.saturating_add(count))
    }
}

/// The deltas of an origin from `first` on, up to the next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) shard: ShardId,
    pub(crate) first: Dot,
    pub(crate) epoch: LogEpoch,
}

impl Segment {
    pub(crate) fn put(self, batch: &mut Batch) {
        put_row(batch, Space::Meta, self.row(), Vec::new());
    }

    pub(crate) fn delete(self, batch: &mut Batch) {
        batch.delete(Space::Meta, self.row());
    }

    fn row(self) -> Vec<u8> {
        let mut row = index_key(&keys::log_name(self.shard, self.first));
        row.extend_from_slice(&self.epoch.0.to_be_bytes());
        row
    }

    /// Decodes a key. The value is never read, so a damaged one hides no delta from a rebuild.
    fn of_row(row: &[u8]) -> Result<Segment, StorageError> {
        let decode = || {
            let (name, epoch) = row.get(1..)?.split_first_chunk::<LOG_NAME_BYTES>()?;
            let epoch = LogEpoch(u32::from_be_bytes(epoch.try_into().ok()?));
            let shard = ShardId(u16::from_be_bytes([name[0], name[1]]));
            Some(Segment { shard, first: keys::log_dot(name)?, epoch })
        };
        decode().ok_or_else(|| corrupt(Space::Meta, row, "invalid segment in key"))
    }
}

/// Returns the oldest epoch in which a node may still read or write rows. Rows of
/// [`LogEpoch::NONE`] do not count: the node deletes each of them.
///
/// # Errors
/// [`StorageError`] when the disk cannot be read.
pub fn oldest_epoch(disk: &dyn Read) -> Result<LogEpoch, StorageError> {
    let mut oldest = get_open_epoch(disk)?;
    scan_segments(disk, &[], &[], &mut |segment| {
        oldest = oldest.min(segment.epoch);
        ControlFlow::Continue(())
    })?;
    Ok(oldest)
}

/// Reads the epoch in which the node has written last.
pub(crate) fn get_open_epoch(disk: &dyn Read) -> Result<LogEpoch, StorageError> {
    let row = [keys::META_OPEN_EPOCH];
    let number = get_row(disk, Space::Meta, &row, |input| input.varint())?.unwrap_or(0);
    u32::try_from(number).map(LogEpoch).map_err(|_| corrupt(Space::Meta, &row, "invalid epoch"))
}

pub(crate) fn put_open_epoch(batch: &mut Batch, epoch: LogEpoch) {
    let mut body = Vec::new();
    codec::put_varint(&mut body, epoch.0.into());
    put_row(batch, Space::Meta, alloc::vec![keys::META_OPEN_EPOCH], body);
}

/// Returns the epoch in which a delta lies, if the log has it.
pub(crate) fn epoch_of(disk: &dyn Read, shard: ShardId, dot: Dot) -> Result<LogEpoch, StorageError> {
    let mut before = index_key(&keys::log_name(shard, dot));
    // A segment that begins with this very delta sorts before that.
    before.extend_from_slice(&[0xff; EPOCH_BYTES]);
    let mut epoch = LogEpoch::NONE;
    disk.scan_back(Space::Meta, &before[..=ORIGIN_NAME_BYTES], Some(&before), &mut |row, _| {
        epoch = Segment::of_row(row)?.epoch;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(epoch)
}

/// Visits the segments of an origin that begin at `from` or later.
pub(crate) fn scan_segments_of_origin(
    disk: &dyn Read,
    shard: ShardId,
    from: Dot,
    visit: &mut dyn FnMut(Segment) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let name = keys::log_name(shard, from);
    scan_segments(disk, &name[..ORIGIN_NAME_BYTES], &name, visit)
}

/// Returns the first segment of the first origin that is at least `from`.
pub(super) fn first_segment(
    disk: &dyn Read,
    shard: ShardId,
    from: OriginId,
) -> Result<Option<Segment>, StorageError> {
    let mut first = None;
    let name = keys::log_name(shard, Dot::new(from, 0));
    scan_segments(disk, &keys::shard_prefix(shard), &name, &mut |segment| {
        first = Some(segment);
        ControlFlow::Break(())
    })?;
    Ok(first)
}

/// Visits the segments by the names of their first deltas: those with a prefix, from `from` on.
pub(crate) fn scan_segments(
    disk: &dyn Read,
    prefix: &[u8],
    from: &[u8],
    visit: &mut dyn FnMut(Segment) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    disk.scan(Space::Meta, &index_key(prefix), &index_key(from), &mut |row, _| {
        Segment::of_row(row).map(&mut *visit)
    })
}

/// Returns the prefix of an origin's rows in an epoch.
pub(super) fn origin_prefix(row: &[u8]) -> &[u8] {
    &row[..row.len() - (LOG_NAME_BYTES - ORIGIN_NAME_BYTES)]
}

fn index_key(name: &[u8]) -> Vec<u8> {
    [&[keys::META_SEGMENT], name].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_parts_of_any_key_give_that_key(
            row in proptest::collection::vec(proptest::sample::select(&[0, 0, 0, 1, EPOCH_MARK][..]), 0..24),
        ) {
            let (epoch, name) = LogEpoch::split(&row);
            prop_assert_eq!(&epoch.row(name), &row);
        }
    }
}

//! Rows of the delta log: deltas, the range of each log, the format, and the number of applied
//! deltas.

use super::keys;
use super::sealed::{CHECKSUM_BYTES, corrupt, open_row, put_row};
use super::segments::{LogEpoch, epoch_of, first_segment, origin_prefix, scan_segments_of_origin};
use super::tally::Tally;
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId, Seq, ShardId};
use crate::base::name::ShardCount;
use crate::base::version::FORMAT;
use crate::causal::delta::Delta;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Description of a row whose delta has another name than its key.
const ANOTHER_NAME: &str = "delta with another name";

/// The place and the size of a delta in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) dot: Dot,
    pub(crate) epoch: LogEpoch,
    /// The bytes that count for the size of the log: name, delta and checksum.
    pub(crate) bytes: u64,
}

/// Callback that gets a delta of the log, with the key and the value of its row.
pub(crate) type VisitEntry<'a> =
    &'a mut dyn FnMut(LogEntry, &[u8], &[u8]) -> Result<ControlFlow<()>, StorageError>;

/// Reads a delta of the log.
pub(crate) fn get_delta(disk: &dyn Read, shard: ShardId, dot: Dot) -> Result<Option<Delta>, StorageError> {
    get_delta_in(disk, shard, epoch_of(disk, shard, dot)?, dot)
}

/// Reads a delta from an epoch, whatever the segments say.
pub(crate) fn get_delta_in(
    disk: &dyn Read,
    shard: ShardId,
    epoch: LogEpoch,
    dot: Dot,
) -> Result<Option<Delta>, StorageError> {
    let row = epoch.row(&keys::log_name(shard, dot));
    disk.get(Space::Log, &row)?.map(|value| open_delta(dot, &row, &value)).transpose()
}

/// Decodes the row of a delta.
pub(super) fn open_delta(dot: Dot, row: &[u8], value: &[u8]) -> Result<Delta, StorageError> {
    let delta = open_row(Space::Log, row, value, Delta::decode)?;
    if delta.dot == dot { Ok(delta) } else { Err(corrupt(Space::Log, row, ANOTHER_NAME)) }
}

/// Visits the deltas of an origin in the log from `first` on, until one is missing.
pub(crate) fn scan_deltas(
    disk: &dyn Read,
    shard: ShardId,
    first: Dot,
    visit: &mut dyn FnMut(Delta) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    scan_deltas_from(disk, shard, epoch_of(disk, shard, first)?, first, &mut |delta, _| visit(delta))
}

/// Like [`scan_deltas`], given the epoch of `first` or of the delta before it. This saves a seek.
pub(crate) fn scan_deltas_from(
    disk: &dyn Read,
    shard: ShardId,
    epoch: LogEpoch,
    first: Dot,
    visit: &mut dyn FnMut(Delta, LogEpoch) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let mut next = first;
    scan_epochs(disk, shard, epoch, first, &mut |entry, row, value| {
        if entry.dot != next {
            return Ok(ControlFlow::Break(()));
        }
        next.seq += 1;
        open_delta(entry.dot, row, value).map(|delta| visit(delta, entry.epoch))
    })
}

/// Like [`scan_deltas`], but decodes only the timestamps, and ends with the segment of `first`.
pub(crate) fn scan_stamps(
    disk: &dyn Read,
    shard: ShardId,
    first: Dot,
    visit: &mut dyn FnMut(LogEntry, Hlc) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let decode = |input: &mut Reader<'_>| {
        let stamp = Delta::decode_stamp(input)?;
        input.take(input.left()).map(|_| stamp)
    };
    let mut next = first;
    scan_epoch(disk, shard, epoch_of(disk, shard, first)?, first, &mut |entry, row, value| {
        if entry.dot != next {
            return Ok(ControlFlow::Break(()));
        }
        next.seq += 1;
        let (dot, hlc) = open_row(Space::Log, row, value, decode)?;
        if dot == entry.dot { Ok(visit(entry, hlc)) } else { Err(corrupt(Space::Log, row, ANOTHER_NAME)) }
    })
}

/// True if the log has a delta. It is not decoded.
pub(crate) fn has_delta(disk: &dyn Read, shard: ShardId, dot: Dot) -> Result<bool, StorageError> {
    let row = epoch_of(disk, shard, dot)?.row(&keys::log_name(shard, dot));
    Ok(disk.get(Space::Log, &row)?.is_some())
}

/// Writes a delta into an epoch. The caller writes the segment, if this begins one.
pub(crate) fn put_delta(
    batch: &mut Batch,
    tally: &mut Tally,
    shard: ShardId,
    epoch: LogEpoch,
    delta: &Delta,
) {
    let name = keys::log_name(shard, delta.dot);
    // The footprint is nearly always more than the size.
    let mut bytes = Vec::with_capacity(delta.footprint());
    delta.encode(&mut bytes);
    tally.log(&name, (name.len() + bytes.len() + CHECKSUM_BYTES) as i64);
    put_row(batch, Space::Log, epoch.row(&name), bytes);
}

impl LogEntry {
    /// Returns the name of the delta. Names sort by shard, origin and sequence.
    pub(crate) fn name(self, shard: ShardId) -> [u8; keys::LOG_NAME_BYTES] {
        keys::log_name(shard, self.dot)
    }

    /// Deletes the row.
    pub(crate) fn delete(self, batch: &mut Batch, shard: ShardId) {
        batch.delete(Space::Log, self.epoch.row(&self.name(shard)));
    }
}

/// Returns the error for a delta that the log should have.
pub(crate) fn missing_delta(shard: ShardId, dot: Dot) -> StorageError {
    corrupt(Space::Log, &keys::log_name(shard, dot), "missing delta")
}

/// Returns the dot of the damaged delta, if the error is about a row of this shard's log.
pub(crate) fn damaged_delta(error: &StorageError, shard: ShardId) -> Option<Dot> {
    let StorageError::Corrupt { space: Space::Log, key, .. } = error else { return None };
    let (_, name) = LogEpoch::split(key);
    keys::log_dot(name).filter(|_| name.starts_with(&keys::shard_prefix(shard)))
}

/// Returns the shard of the damaged row that an error names. `None` if the error is not about a row
/// of a replica.
pub(crate) fn shard_of(error: &StorageError) -> Option<ShardId> {
    let name = match error {
        StorageError::Corrupt { space: Space::Head | Space::Cell, key, .. } => key,
        StorageError::Corrupt { space: Space::Log, key, .. } => LogEpoch::split(key).1,
        _ => return None,
    };
    name.first_chunk().map(|shard| ShardId(u16::from_be_bytes(*shard)))
}

/// Visits the logs of all origins of a shard, beginning at the name `from`, or at the start if that
/// is no name. Deltas are not decoded.
pub(crate) fn scan_logs(
    disk: &dyn Read,
    shard: ShardId,
    from: &[u8],
    visit: VisitEntry<'_>,
) -> Result<(), StorageError> {
    let mut next = Some(keys::log_dot(from).unwrap_or(Dot::new(OriginId(0), 0)));
    while let Some(from) = next {
        let mut flow = ControlFlow::Continue(());
        scan_log(disk, shard, from, &mut |entry, row, value| {
            flow = visit(entry, row, value)?;
            Ok(flow)
        })?;
        next = match from.origin.0.checked_add(1) {
            Some(later) if flow.is_continue() => first_delta(disk, shard, OriginId(later))?,
            _ => None,
        };
    }
    Ok(())
}

/// Visits the log of one origin, beginning at `from`. Deltas are not decoded.
pub(crate) fn scan_log(
    disk: &dyn Read,
    shard: ShardId,
    from: Dot,
    visit: VisitEntry<'_>,
) -> Result<(), StorageError> {
    scan_epochs(disk, shard, epoch_of(disk, shard, from)?, from, visit)
}

/// Visits the rows of one origin in an epoch from `from` on, and then those of its later segments.
fn scan_epochs(
    disk: &dyn Read,
    shard: ShardId,
    epoch: LogEpoch,
    from: Dot,
    visit: VisitEntry<'_>,
) -> Result<(), StorageError> {
    let mut next = Some((epoch, from));
    while let Some((epoch, from)) = next.take() {
        let mut flow = ControlFlow::Continue(());
        scan_epoch(disk, shard, epoch, from, &mut |entry, row, value| {
            flow = visit(entry, row, value)?;
            Ok(flow)
        })?;
        if flow.is_continue() {
            scan_segments_of_origin(disk, shard, from, &mut |segment| {
                if segment.epoch <= epoch {
                    return ControlFlow::Continue(());
                }
                next = Some((segment.epoch, segment.first));
                ControlFlow::Break(())
            })?;
        }
    }
    Ok(())
}

/// Visits the rows of one origin in one epoch, beginning at `from`.
fn scan_epoch(
    disk: &dyn Read,
    shard: ShardId,
    epoch: LogEpoch,
    from: Dot,
    visit: VisitEntry<'_>,
) -> Result<(), StorageError> {
    let from = epoch.row(&keys::log_name(shard, from));
    disk.scan(Space::Log, origin_prefix(&from), &from, &mut |row, value| {
        let bytes = (keys::LOG_NAME_BYTES + value.len()) as u64;
        visit(LogEntry { dot: dot_of(row)?, epoch, bytes }, row, value)
    })
}

/// Returns the beginning of the log of the first origin that is at least `from`. If that is before
/// the low mark, its row may be deleted already.
pub(crate) fn first_delta(
    disk: &dyn Read,
    shard: ShardId,
    from: OriginId,
) -> Result<Option<Dot>, StorageError> {
    let mut without_epoch = None;
    let name = keys::log_name(shard, Dot::new(from, 0));
    disk.scan(Space::Log, &keys::shard_prefix(shard), &name, &mut |row, _| {
        without_epoch = Some(dot_of(row)?);
        Ok(ControlFlow::Break(()))
    })?;
    let with_epoch = first_segment(disk, shard, from)?.map(|segment| segment.first);
    Ok(without_epoch.into_iter().chain(with_epoch).min())
}

fn dot_of(row: &[u8]) -> Result<Dot, StorageError> {
    keys::log_dot(LogEpoch::split(row).1).ok_or_else(|| corrupt(Space::Log, row, "invalid delta name in key"))
}

/// The range of an origin's log: it has all deltas after `low` up to `reached`, and possibly more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogRange {
    /// The last delta that was truncated; 0 if there is none.
    pub(crate) low: Seq,
    /// A delta that was applied.
    pub(crate) reached: Seq,
    /// True if it is known that the author of another applied delta had seen `reached`.
    pub(crate) is_seen: bool,
}

/// Notes the range of an origin's log. The next opening searches for the end from there.
pub(crate) fn put_log_range(batch: &mut Batch, shard: ShardId, origin: OriginId, stretch: LogRange) {
    let mut body = Vec::new();
    codec::put_varint(&mut body, stretch.reached);
    codec::put_varint(&mut body, stretch.low);
    body.push(u8::from(stretch.is_seen));
    put_row(batch, Space::Meta, keys::log_range_row(shard, origin), body);
}

pub(crate) fn delete_log_range(batch: &mut Batch, shard: ShardId, origin: OriginId) {
    batch.delete(Space::Meta, keys::log_range_row(shard, origin));
}

/// Visits the ranges that [`put_log_range`] has noted, for all shards.
pub(crate) fn scan_log_ranges(
    disk: &dyn Read,
    visit: &mut dyn FnMut(ShardId, OriginId, LogRange),
) -> Result<(), StorageError> {
    disk.scan(Space::Meta, &[keys::META_LOG_RANGE], &[], &mut |row, value| {
        let stretch = open_row(Space::Meta, row, value, |input| {
            let reached = input.varint()?;
            let low = input.varint()?;
            match input.u8()? {
                is_seen @ (0 | 1) => Ok(LogRange { low, reached, is_seen: is_seen == 1 }),
                tag => Err(DecodeError::Tag { what: "log range", tag }),
            }
        })?;
        let mut name = Reader::new(row.get(1..).unwrap_or_default());
        let named = name.array().and_then(|shard| Ok((ShardId(u16::from_be_bytes(shard)), name.u64()?)));
        let named = named.and_then(|named| name.finish().map(|()| named));
        let (shard, origin) = named.map_err(|_| corrupt(Space::Meta, row, "invalid log range in key"))?;
        visit(shard, OriginId(origin), stretch);
        Ok(ControlFlow::Continue(()))
    })
}

/// Returns the number of deltas that all replicas had applied after the last turn. It is 0 before
/// the first one.
pub(crate) fn get_applied(disk: &dyn Read) -> Result<u64, StorageError> {
    let row = [keys::META_APPLIED];
    let value = disk.get(Space::Meta, &row)?;
    value.map_or(Ok(0), |value| open_row(Space::Meta, &row, &value, |input| input.varint()))
}

pub(crate) fn put_applied(batch: &mut Batch, applied: u64) {
    let mut body = Vec::new();
    codec::put_varint(&mut body, applied);
    put_row(batch, Space::Meta, alloc::vec![keys::META_APPLIED], body);
}

/// Reads the format version and the number of shards. After a newer format, the rest of the row is
/// not read, and the number is 0.
pub(crate) fn get_format(disk: &dyn Read) -> Result<Option<(u64, u64)>, StorageError> {
    let row = [keys::META_FORMAT];
    let value = disk.get(Space::Meta, &row)?;
    let decode = |input: &mut Reader<'_>| match input.varint()? {
        format if format > FORMAT => input.take(input.left()).map(|_| (format, 0)),
        format => Ok((format, input.varint()?)),
    };
    value.map(|value| open_row(Space::Meta, &row, &value, decode)).transpose()
}

pub(crate) fn put_format(batch: &mut Batch, format: u64, shards: ShardCount) {
    let mut body = Vec::new();
    codec::put_varint(&mut body, format);
    codec::put_varint(&mut body, u64::from(shards.get()));
    put_row(batch, Space::Meta, alloc::vec![keys::META_FORMAT], body);
}

/// True if there are no rows at all.
///
/// # Errors
/// The disk failed.
pub fn is_empty(disk: &dyn Read) -> Result<bool, StorageError> {
    let mut empty = true;
    for space in Space::ALL {
        disk.scan(space, &[], &[], &mut |_, _| {
            empty = false;
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(empty)
}

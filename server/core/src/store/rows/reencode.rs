//! Decodes a row of any kind and encodes the result again, so that the fuzzers can check that each
//! row has only one encoding. Built only with the feature `fuzzing`.

use super::anchors::{anchor_records, anchored};
use super::*;
use crate::base::codec::DecodeError;
use crate::base::expiry::ClusterTime;
use crate::base::id::{Dot, OriginId, ShardId};
use crate::base::name::{Bucket, ShardCount};
use crate::base::path::{PathKind, ROOT};
use crate::causal::version_vector::VersionVector;
use crate::store::merkle::{CountProgress, Seed};
use crate::store::order::PageId;
use crate::store::storage::{Batch, MemStorage, Read as _, Space, Storage as _, StorageError};
use alloc::vec::Vec;
use cells::{member_of, put_placeholder, slot_id};
use core::ops::ControlFlow;
use expiries::put_expiry;
use sealed::{corrupt, open_row, seal};

/// Appends the checksum to the value of a row.
pub fn sealed(space: Space, row: &[u8], body: &[u8]) -> Vec<u8> {
    seal(space, row, body.to_vec())
}

/// Decodes a row and encodes it again. Returns its key and its value with the checksum.
///
/// # Errors
/// Returns [`StorageError::Corrupt`] if this version does not write such a row.
pub fn reencode(
    origins: &Origins,
    space: Space,
    row: &[u8],
    value: &[u8],
) -> Result<(Vec<u8>, Vec<u8>), StorageError> {
    let mut disk = MemStorage::default();
    let mut batch = Batch::default();
    batch.put(space, row.to_vec(), value.to_vec());
    disk.write(&batch)?;
    let mut batch = Batch::default();
    match space {
        Space::Head | Space::Cell => content(&mut batch, origins, space, row, value)?,
        Space::Log => delta(&mut batch, &mut disk, row)?,
        Space::Meta => meta(&mut batch, &disk, row)?,
        Space::Stage => stage(&mut batch, &disk, row)?,
    }
    disk = MemStorage::default();
    disk.write(&batch)?;
    let mut written = Vec::new();
    disk.scan(space, &[], &[], &mut |row, value| {
        written.push((row.to_vec(), value.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    written.pop().ok_or_else(|| corrupt(space, row, "nothing was decoded"))
}

/// Decodes the canonical form of a row, which repairs send and stage, and encodes it again.
///
/// # Errors
/// Returns [`DecodeError`] if a row with this key cannot have this content.
pub fn reencode_canonical(space: Space, row: &[u8], bytes: &[u8]) -> Result<Option<Vec<u8>>, DecodeError> {
    let content = RowContent::from_canonical(space, row, bytes)?;
    // The result does not matter, but the check must not panic.
    let _is_within = content.is_within(row, &VersionVector::default());
    Ok(content.canonical())
}

fn content(
    batch: &mut Batch,
    origins: &Origins,
    space: Space,
    row: &[u8],
    value: &[u8],
) -> Result<(), StorageError> {
    if let Some((shard, key)) = receipt_key(row).filter(|_| space == Space::Cell) {
        let receipts = RowContent::open(origins, space, row, value)?.to_row(origins, space, row);
        let receipts = receipts.ok_or_else(|| corrupt(space, row, "empty cell"))?;
        batch.put(space, keys::receipt_row(shard, key), receipts);
        return Ok(());
    }
    let (shard, bucket, key) = owner(space, row).ok_or_else(|| corrupt(space, row, "invalid key"))?;
    let key_ref = KeyRef::key(shard, &bucket, &key);
    let content = RowContent::open(origins, space, row, value)?;
    let Some(written) = content.to_row(origins, space, row) else {
        // An empty cell is a placeholder, or damage.
        canonical(origins, space, row, value)?;
        put_placeholder(batch, origins, key_ref);
        return Ok(());
    };
    let named = if space == Space::Head { key_ref.head().1 } else { part(key_ref, row)? };
    batch.put(space, named, written);
    Ok(())
}

/// Decodes the key of a row in [`Space::Cell`] and encodes it again.
fn part(key_ref: KeyRef<'_>, row: &[u8]) -> Result<Vec<u8>, StorageError> {
    let bad = || corrupt(Space::Cell, row, "invalid part of a key");
    let (kind, rest) = row.get(key_ref.all_parts().len()..).and_then(<[u8]>::split_first).ok_or_else(bad)?;
    let (path, rest) = match *kind {
        keys::SLOT_KIND | keys::MEMBER_KIND | keys::DOUBLE_KIND => (ROOT.clone(), rest),
        _ => keys::split_path(rest, keys::path_kind(row)).ok_or_else(bad)?,
    };
    let key_ref = key_ref.at(&path);
    match keys::part_kind(row).ok_or_else(bad)? {
        keys::SLOT_KIND | keys::FIELD_SLOT_KIND => {
            let id = slot_id(rest).map_err(|_| bad())?;
            assert_eq!(slot_of(row), Some(id), "both decoders of a slot's key agree");
            Ok(key_ref.slot(id))
        }
        keys::DOUBLE_KIND | keys::FIELD_DOUBLE_KIND => Ok(key_ref.double(double_of(row).ok_or_else(bad)?)),
        keys::MEMBER_KIND | keys::FIELD_MEMBER_KIND => Ok(key_ref.member(&member_of(row, rest)?)),
        _ => Ok(key_ref.head().1),
    }
}

fn delta(batch: &mut Batch, disk: &mut MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let (epoch, name) = LogEpoch::split(row);
    let shard = shard_at(Space::Log, name, 0)?;
    if epoch != LogEpoch::NONE {
        let first = keys::log_dot(name).ok_or_else(|| corrupt(Space::Log, row, "invalid name"))?;
        let mut index = Batch::default();
        Segment { shard, first, epoch }.put(&mut index);
        disk.write(&index)?;
    }
    let dot = first_delta(disk, shard, OriginId(0))?;
    let dot = dot.ok_or_else(|| corrupt(Space::Log, row, "invalid origin"))?;
    let mut scanned = Vec::new();
    scan_log(disk, shard, dot, &mut |entry, _, _| {
        scanned.push(entry.dot);
        Ok(ControlFlow::Continue(()))
    })?;
    assert_eq!(scanned, [dot], "both decoders of a delta's key agree");
    let delta = get_delta(disk, shard, dot)?.ok_or_else(|| corrupt(Space::Log, row, "missing"))?;
    let whole = ScanLimit { rows: 1, bytes: usize::MAX };
    let first = log_first(disk, shard, whole)?;
    assert!(first.iter().any(|(_, read)| read.as_ref() == Some(&delta)), "both decoders of a delta agree");
    put_delta(batch, &mut Tally::new(Seed(0), CountProgress::All, None), shard, epoch, &delta);
    Ok(())
}

fn meta(batch: &mut Batch, disk: &MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let bad = || corrupt(Space::Meta, row, "invalid kind of row");
    match *row.first().ok_or_else(bad)? {
        keys::META_FORMAT => {
            let (format, shards) = get_format(disk)?.ok_or_else(bad)?;
            let shards = u16::try_from(shards).ok().and_then(ShardCount::new).ok_or_else(bad)?;
            put_format(batch, format, shards);
        }
        keys::META_VERSION => put_version(batch, get_version(disk)?.ok_or_else(bad)?),
        keys::META_STRANGERS | keys::META_SETTLED | keys::META_OPEN_EPOCH | keys::META_TIME
            if row.len() > 1 =>
        {
            return Err(bad());
        }
        keys::META_STRANGERS => put_strangers(batch, &get_strangers(disk)?),
        keys::META_SETTLED => put_settled(batch, &get_settled(disk)?),
        keys::META_OPEN_EPOCH => put_open_epoch(batch, get_open_epoch(disk)?),
        keys::META_TIME => put_time(batch, get_time(disk)?),
        keys::META_SEGMENT => {
            // Readers ignore the value.
            open_row(Space::Meta, row, &disk.get(Space::Meta, row)?.ok_or_else(bad)?, |_| Ok(()))?;
            scan_segments(disk, &[], &[], &mut |segment| {
                segment.put(batch);
                ControlFlow::Continue(())
            })?;
        }
        keys::META_RESIDENCE => {
            let (region, placements) = get_residence(disk)?.ok_or_else(bad)?;
            put_residence(batch, &region, &placements);
        }
        keys::META_ORIGIN => {
            let mut seen = Vec::new();
            scan_origins_unchecked(disk, &mut |origin| seen.push(origin))?;
            let read = Origins::load(disk)?;
            let mut written = Origins::default();
            assert!(seen.iter().all(|origin| read.contains(*origin)), "both decoders of the table agree");
            for origin in seen {
                written.number(batch, origin);
            }
        }
        keys::META_LOG_RANGE => scan_log_ranges(disk, &mut |shard, origin, stretch| {
            put_log_range(batch, shard, origin, stretch);
        })?,
        keys::META_APPLIED => {
            let applied = get_applied(disk)?;
            disk.get(Space::Meta, &[keys::META_APPLIED])?.ok_or_else(bad)?;
            put_applied(batch, applied);
        }
        keys::META_STATUS => {
            let shard = shard_at(Space::Meta, row, 1)?;
            let stored_status = get_status(disk, shard)?.ok_or_else(bad)?;
            put_status(batch, shard, &stored_status);
        }
        keys::META_TREE => {
            let shard = shard_at(Space::Meta, row, 1)?;
            let tree = get_tree(disk, shard)?.ok_or_else(bad)?;
            put_tree(batch, shard, &tree);
        }
        keys::META_RANGE_TOMBSTONE => tombstones(batch, disk, row)?,
        keys::META_COUNTS => stored_count(batch, disk, row)?,
        keys::META_WIPE => {
            let shard = shard_at(Space::Meta, row, 1)?;
            wipes(disk, shard)?.iter().for_each(|wipe| put_wipe(batch, shard, wipe));
        }
        keys::META_ANCHOR | keys::META_ANCHORED => {
            let shard = shard_at(Space::Meta, row, 1)?;
            anchor_records(disk, shard)?.iter().for_each(|anchor| put_anchor(batch, shard, anchor));
            anchored(disk, shard)?.into_iter().for_each(|origin| put_anchored(batch, shard, origin));
        }
        keys::META_COORDINATOR => {
            let body = get_coordinator(disk, |input| input.take(input.left()).map(<[u8]>::to_vec))?;
            put_coordinator(batch, body.ok_or_else(bad)?);
        }
        keys::META_VOTE => {
            let shard = ShardId(u16::from_be_bytes(row[1..].try_into().map_err(|_| bad())?));
            let body = get_vote(disk, shard, |input| input.take(input.left()).map(<[u8]>::to_vec))?;
            put_vote(batch, shard, body.ok_or_else(bad)?);
        }
        keys::META_FLOOR => {
            let floor_ms = get_floor(disk)?;
            disk.get(Space::Meta, &[keys::META_FLOOR])?.ok_or_else(bad)?;
            put_floor(batch, floor_ms);
        }
        keys::META_EXPIRY | keys::META_LEFTOVER | keys::META_INDEXED => index(batch, disk, row)?,
        _ => return Err(bad()),
    }
    Ok(())
}

fn tombstones(batch: &mut Batch, disk: &MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let shard = shard_at(Space::Meta, row, 1)?;
    for tombstone in range_tombstones(disk, shard)? {
        let key_ref = KeyRef::key(shard, &tombstone.bucket, &tombstone.key).at(&tombstone.path);
        put_range_tombstone(
            batch,
            key_ref,
            tombstone.name,
            tombstone.below,
            &tombstone.seen,
            &tombstone.generations,
        );
    }
    Ok(())
}

/// Writes a row of the counts again. The value of an entry is never read, and neither is a row that
/// says what its absence would.
fn stored_count(batch: &mut Batch, disk: &MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let bad = || corrupt(Space::Meta, row, "unknown row");
    let shard = shard_at(Space::Meta, row, 1)?;
    match &row[3..] {
        [counts::COVERAGE] => put_coverage(batch, shard, &get_coverage(disk, shard)?),
        [counts::OF_BUCKET, name @ .., 0] => {
            let bucket =
                str::from_utf8(name).ok().and_then(|name| Bucket::stored(name).ok()).ok_or_else(bad)?;
            let count = Some(get_key_count(disk, shard, &bucket)?).filter(|count| *count > 0);
            put_key_count(batch, shard, &bucket, count.ok_or_else(bad)?);
        }
        [counts::PLACED, name @ ..] => {
            let kinds = PathKind::ORDERED.map(|kind| kind as u8);
            let end = name.iter().position(|byte| kinds.contains(byte)).ok_or_else(bad)?;
            let kind = PathKind::numbered(name[end]).ok_or_else(bad)?;
            let (key, name) = ([&row[1..3], &name[..end]].concat(), (kind, &name[end + 1..]));
            let placed = Some(get_placed(disk, &key, name)?).filter(|placed| !placed.is_empty());
            put_placed(batch, &key, name, &placed.ok_or_else(bad)?);
        }
        [counts::PAGE, name @ ..] => {
            let (name, id) = name.split_last_chunk().ok_or_else(bad)?;
            let (key, id) = ([&row[1..3], name].concat(), PageId(u64::from_be_bytes(*id)));
            put_page(batch, &key, id, &get_page(disk, &key, id)?.ok_or_else(bad)?);
        }
        [counts::OF_KEY, name @ ..] => {
            let key = [&row[1..3], name].concat();
            put_counts(
                batch,
                &key,
                &Some(get_counts(disk, &key)?).filter(|it| !it.is_empty()).ok_or_else(bad)?,
            );
        }
        _ => return Err(bad()),
    }
    Ok(())
}

fn index(batch: &mut Batch, disk: &MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let shard = shard_at(Space::Meta, row, 1)?;
    let value = disk.get(Space::Meta, row)?.unwrap_or_default();
    open_row(Space::Meta, row, &value, |_| Ok(()))?;
    if is_indexed(disk, shard)? {
        index_old_slots(disk, batch, shard, &[], 1)?;
    }
    for Leftover { bucket, key, slot, .. } in first_leftovers(disk, shard, &[], 1)? {
        let key = KeyRef::key(shard, &bucket, &key);
        let (space, row) = slot.map_or(key.head(), |(path, id)| (Space::Cell, key.at(&path).slot(id)));
        leftovers::put_leftover(batch, space, &row);
    }
    scan_expiries(disk, shard, ClusterTime(0), &mut |found| {
        put_expiry(batch, &[&heads(shard, &found.bucket), found.key.as_bytes()].concat(), found.due);
        ControlFlow::Continue(())
    })
}

fn stage(batch: &mut Batch, disk: &MemStorage, row: &[u8]) -> Result<(), StorageError> {
    let shard = shard_at(Space::Stage, row, 0)?;
    let [staged, held] = staged_shards(disk)?;
    if staged.contains(&shard) {
        let (rows, _) = first_staged(disk, shard, ScanLimit { rows: 2, bytes: usize::MAX })?;
        for row in rows {
            put_staged(batch, shard, row.space, &row.row, row.canonical.as_deref());
        }
    }
    if held.contains(&shard) {
        let mut read = None;
        scan_retained(disk, shard, Dot::new(OriginId(0), 0), &mut |dot, delta| {
            read = Some((dot, delta));
            ControlFlow::Continue(())
        })?;
        if let Some((dot, Some(delta))) = read {
            assert_eq!(get_retained(disk, shard, dot)?.as_ref(), Some(&delta), "both decoders agree");
            put_retained(batch, shard, &delta);
        }
    }
    Ok(())
}

/// Returns the shard at an offset in the key of a row.
fn shard_at(space: Space, row: &[u8], at: usize) -> Result<ShardId, StorageError> {
    let shard = row.get(at..).and_then(<[u8]>::first_chunk).map(|shard| ShardId(u16::from_be_bytes(*shard)));
    shard.ok_or_else(|| corrupt(space, row, "missing shard"))
}

//! Estimates of the size of each space, and of its deleted rows. They come from memory: a property
//! that reads table files would hold the database's mutex meanwhile, and stall all writes.

use super::options::{COMPACTION_BYTES_MAX, Db, family, family_name};
use meridian_core::base::id::ShardId;
use meridian_core::base::placement_name::{PLACEMENT_SHARDS, PlacementName};
use meridian_core::store::storage::{Batch, Space};
use rocksdb::{Error, Range, properties};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of deleted rows of a batch for which the size of one is read.
const SAMPLE_ROWS: usize = 16;

/// The size of a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// Bytes of the table files.
    pub table_bytes: u64,
    /// Bytes of the tables that one compaction may rewrite before it deletes any of them.
    pub compaction_bytes: u64,
    /// Bytes of the memtables.
    pub memtable_bytes: u64,
    /// Number of deletions in the memtables.
    pub memtable_deletions: u64,
    /// Estimated bytes of all rows, not compressed. Deleted and replaced rows count until they are
    /// compacted away.
    pub row_bytes: u64,
    /// Estimated part of `row_bytes` that is deleted.
    pub deleted_bytes: u64,
    /// Bytes of the rows that were put since the database was opened.
    pub put_bytes: u64,
}

/// The state from which the sizes are estimated.
#[derive(Default)]
pub(super) struct UsageMeter {
    traffic: Mutex<BTreeMap<Space, SpaceTraffic>>,
    /// The sums of each space, with RocksDB's number for that set of tables.
    tables: Mutex<BTreeMap<Space, (u64, TableSums)>>,
}

#[derive(Clone, Copy, Default)]
struct SpaceTraffic {
    put_bytes: u64,
    /// Bytes that were deleted, less those put afterwards: puts make RocksDB compact by itself.
    shrunk_bytes: u64,
}

#[derive(Clone, Copy, Default)]
struct TableSums {
    file_bytes: u64,
    /// Bytes of level 0 and of the level below it, which are merged at once whatever their size.
    top_bytes: u64,
    row_bytes: u64,
    entries: u64,
    deletions: u64,
}

impl UsageMeter {
    /// Counts a batch that is about to be written. Returns the bytes of its keys and values.
    pub(super) fn count(&self, db: &Db, batch: &Batch) -> usize {
        let mut sums = [(0, 0); Space::ALL.len()];
        let mut sampled = None;
        let (mut sample_bytes, mut bytes) = (0, 0);
        for (index, (space, key, value)) in batch.iter().enumerate() {
            bytes += key.len() + value.map_or(0, <[u8]>::len);
            let (put, deleted) = &mut sums[space as usize - 1];
            if let Some(value) = value {
                *put += (key.len() + value.len()) as u64;
                continue;
            }
            let group = (space, index / SAMPLE_ROWS);
            if sampled.replace(group) != Some(group) {
                // A damaged row has no known size, and its deletion must not fail.
                let row = db.get_pinned_cf(family(db, space), key).unwrap_or(None);
                sample_bytes = row.map_or(0, |value| key.len() + value.len()) as u64;
            }
            *deleted += sample_bytes;
        }
        let mut traffic = lock(&self.traffic);
        for (space, (put, deleted)) in Space::ALL.into_iter().zip(sums) {
            let traffic = traffic.entry(space).or_default();
            traffic.put_bytes += put;
            traffic.shrunk_bytes = (traffic.shrunk_bytes + deleted).saturating_sub(put);
        }
        bytes
    }

    /// Takes note that the deleted rows of a space are being compacted away.
    pub(super) fn forget_deleted(&self, space: Space) {
        lock(&self.traffic).entry(space).or_default().shrunk_bytes = 0;
    }

    pub(super) fn usage(&self, db: &Db, space: Space) -> Result<SpaceUsage, Error> {
        let number =
            |property| db.property_int_value_cf(family(db, space), property).map(Option::unwrap_or_default);
        let tables = self.tables(db, space, number(properties::CURRENT_SUPER_VERSION_NUMBER)?)?;
        let memtable_bytes = number(properties::CUR_SIZE_ALL_MEM_TABLES)?;
        let memtable_deletions = number(properties::NUM_DELETES_ACTIVE_MEM_TABLE)?
            + number(properties::NUM_DELETES_IMM_MEM_TABLES)?;
        let entries = tables.entries
            + number(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE)?
            + number(properties::NUM_ENTRIES_IMM_MEM_TABLES)?;
        let deletions = tables.deletions + memtable_deletions;
        let row_bytes = tables.row_bytes + memtable_bytes;
        let SpaceTraffic { put_bytes, shrunk_bytes } = *lock(&self.traffic).entry(space).or_default();
        // Each deletion hides a put. That count survives a restart, but overlooks a few large rows
        // among many small ones.
        let by_count = scale(row_bytes, deletions, entries.saturating_sub(deletions).max(deletions));
        let deleted_bytes = if deletions == 0 { 0 } else { by_count.max(shrunk_bytes).min(row_bytes) };
        Ok(SpaceUsage {
            table_bytes: tables.file_bytes,
            compaction_bytes: tables.file_bytes.min(COMPACTION_BYTES_MAX).max(tables.top_bytes),
            memtable_bytes,
            memtable_deletions,
            row_bytes,
            deleted_bytes,
            put_bytes,
        })
    }

    /// Returns the sums of a space's tables. They are computed again only if `version` is new.
    fn tables(&self, db: &Db, space: Space, version: u64) -> Result<TableSums, Error> {
        let mut known = lock(&self.tables);
        if known.get(&space).is_none_or(|(at, _)| *at != version) {
            known.insert(space, (version, sum_tables(db, space)?));
        }
        Ok(known[&space].1)
    }
}

/// Sums up the tables of a space. After a start RocksDB knows the content of only some, beginning
/// with the newest. The others are taken to be like these, but without deletions.
fn sum_tables(db: &Db, space: Space) -> Result<TableSums, Error> {
    let mut sums = TableSums::default();
    let mut levels = BTreeMap::<usize, u64>::new();
    let mut known_bytes = 0;
    for file in db.live_files()?.iter().filter(|file| file.column_family_name == family_name(space)) {
        *levels.entry(file.level as usize).or_default() += file.size as u64;
        known_bytes += if file.num_entries > 0 { file.size as u64 } else { 0 };
        sums.entries += file.num_entries;
        sums.deletions += file.num_deletions;
    }
    let base = db.property_int_value_cf(family(db, space), properties::BASE_LEVEL)?.unwrap_or(0);
    sums.top_bytes = levels.range(..=base as usize).map(|(_, bytes)| bytes).sum();
    let mut ratio = 1.0;
    for (level, bytes) in levels {
        let text = db.property_value_cf(family(db, space), properties::compression_ratio_at_level(level))?;
        // An unknown ratio is -1.
        ratio = text.and_then(|text| text.parse::<f64>().ok()).filter(|ratio| *ratio > 0.0).unwrap_or(ratio);
        sums.file_bytes += bytes;
        sums.row_bytes += (bytes as f64 * ratio) as u64;
    }
    sums.entries = scale(sums.entries, sums.file_bytes, known_bytes);
    Ok(sums)
}

/// Divides `total` among some placements. This reads indexes of tables, without the mutex.
pub(super) fn shares(db: &Db, names: &[PlacementName], total: u64) -> BTreeMap<PlacementName, u64> {
    let bytes = |first: u16, count: u16| -> u64 {
        let [start, end] = [first, first + count].map(u16::to_be_bytes);
        let of = |space| db.get_approximate_sizes_cf(family(db, space), &[Range::new(&start, &end)]);
        [Space::Head, Space::Cell].into_iter().flat_map(of).sum()
    };
    let all = LazyCell::new(|| bytes(0, u16::MAX));
    let share = |name| scale(total, bytes(ShardId::at(Some(name), 0).0, PLACEMENT_SHARDS), *all).min(total);
    names.iter().map(|name| (*name, share(*name))).collect()
}

fn scale(number: u64, numerator: u64, denominator: u64) -> u64 {
    (u128::from(number) * u128::from(numerator) / u128::from(denominator.max(1))) as u64
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

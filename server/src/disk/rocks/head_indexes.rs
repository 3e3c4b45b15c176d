//! The choice between whole and partitioned indexes and filters for new tables of heads.
//!
//! Whole ones stay in the cache of blocks for as long as their table exists, and take about 3 bytes
//! a key. A read that misses the cache of rows then loads only its block. With partitions it looks
//! up, and often loads, two more. Once whole ones take their share, new tables get partitions.

use super::options::{Db, family};
use meridian_core::store::storage::Space;
use rocksdb::{Cache, Error, properties};
use std::sync::Mutex;

/// Maximum bytes of whole indexes and filters, however large the cache is. A node that starts
/// again with a smaller cache still holds those of its older tables.
const WHOLE_BYTES_MAX: usize = 64 << 20;
const WHOLE: &str = "{index_type=kBinarySearch;partition_filters=false}";
const PARTITIONED: &str = "{index_type=kTwoLevelIndexSearch;partition_filters=true}";

/// The state of that choice. A database opens with partitions.
pub(super) struct HeadIndexes {
    /// Bytes that cannot leave the cache, from which on new tables get partitions.
    pinned_bytes_max: usize,
    last: Mutex<IndexChoice>,
}

#[derive(Default)]
struct IndexChoice {
    is_whole: bool,
    /// RocksDB's number for the set of tables for which the choice was made.
    tables: Option<u64>,
}

impl HeadIndexes {
    /// Creates the state for a cache of blocks of this size.
    pub(super) fn new(blocks_bytes: usize) -> HeadIndexes {
        HeadIndexes { pinned_bytes_max: WHOLE_BYTES_MAX.min(blocks_bytes / 2), last: Mutex::default() }
    }

    /// Chooses the indexes of the next tables. After a failure it tries again when the tables have
    /// changed.
    pub(super) fn choose(&self, db: &Db, cache: &Cache) -> Result<(), Error> {
        // An earlier call still waits for the disk.
        let Ok(mut last) = self.last.try_lock() else { return Ok(()) };
        let heads = family(db, Space::Head);
        let tables = db.property_int_value_cf(heads, properties::CURRENT_SUPER_VERSION_NUMBER)?;
        // Counting the pinned bytes walks through the whole cache.
        if last.tables == tables {
            return Ok(());
        }
        last.tables = tables;
        let is_whole = cache.get_pinned_usage() < self.pinned_bytes_max;
        if is_whole != last.is_whole {
            let options = [("block_based_table_factory", if is_whole { WHOLE } else { PARTITIONED })];
            db.set_options_cf(heads, &options)?;
            last.is_whole = is_whole;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::rocks::Rocks;
    use meridian_core::store::storage::{Batch, Read as _};
    use rocksdb::perf::{PerfContext, PerfMetric};

    const CACHE_BYTES: usize = 1 << 20;

    #[test]
    fn a_read_loads_one_block_until_whole_indexes_take_their_share_of_the_cache() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(directory.path(), CACHE_BYTES).unwrap();
        // Writes a table. Returns the pinned bytes, and the blocks that a read loads.
        let write = |table: u8, rows: u32| {
            rocks.0.head_indexes.choose(&rocks.0.db, &rocks.0.cache).unwrap();
            let mut batch = Batch::default();
            (0..rows).for_each(|row| batch.put(Space::Head, key(table, row), vec![7; 50]));
            rocks.write_batch(&batch).unwrap();
            // A table that was only flushed keeps its partitions in the cache too.
            rocks.0.db.compact_range_cf(rocks.0.family(Space::Head), Some([table]), Some([table + 1]));
            (rocks.0.cache.get_pinned_usage(), blocks_read(&rocks, &key(table, rows / 2)))
        };
        let (pinned, blocks) = write(0, 200_000);
        assert!(pinned >= CACHE_BYTES / 4 && blocks == 1, "{pinned} bytes, {blocks} blocks");
        write(1, 50_000);
        assert!(!rocks.0.head_indexes.last.lock().unwrap().is_whole);
        drop(rocks);
        // Opening a table reads all its partitions, but they do not stay.
        let later = Rocks::open(directory.path(), CACHE_BYTES).unwrap().0.cache.get_pinned_usage();
        assert!((pinned / 2..pinned + 16_384).contains(&later), "{pinned} bytes, then {later}");
    }

    #[test]
    fn a_damaged_whole_index_is_found_when_the_database_opens() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(directory.path(), CACHE_BYTES).unwrap();
        rocks.0.head_indexes.choose(&rocks.0.db, &rocks.0.cache).unwrap();
        let mut batch = Batch::default();
        (0..20_000).for_each(|row| batch.put(Space::Head, key(0, row), vec![7; 50]));
        rocks.write_batch(&batch).unwrap();
        rocks.flush().unwrap();
        let table = directory.path().join(&rocks.0.db.live_files().unwrap()[0].name[1..]);
        drop(rocks);
        // A table ends with its index, and about 1,200 bytes of properties.
        let mut bytes = std::fs::read(&table).unwrap();
        let in_index = bytes.len() - 3_000;
        bytes[in_index] ^= 0x10;
        std::fs::write(&table, bytes).unwrap();
        let error = Rocks::open(directory.path(), CACHE_BYTES).err().expect("the table cannot be opened");
        assert!(error.is_damage && error.message.contains("checksum mismatch"), "{error}");
    }

    fn key(table: u8, row: u32) -> Vec<u8> {
        [&[table][..], &row.to_be_bytes()].concat()
    }

    fn blocks_read(rocks: &Rocks, key: &[u8]) -> u64 {
        // The first read of a thread turns RocksDB's counts on.
        rocks.get(Space::Meta, b"absent").unwrap();
        let before = PerfContext::default().metric(PerfMetric::BlockReadCount);
        assert!(rocks.get(Space::Head, key).unwrap().is_some());
        PerfContext::default().metric(PerfMetric::BlockReadCount) - before
    }
}

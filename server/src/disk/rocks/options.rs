//! The options with which RocksDB is opened.
//!
//! | option | reason |
//! |---|---|
//! | recovery that tolerates only a torn end | The default silently drops everything after a flipped bit. |
//! | `track_and_verify_wals_in_manifest` | It refuses a closed log file that is missing or shortened. |
//! | `track_and_verify_wals` (experimental) | It refuses a gap between two log files after a power failure. |
//! | `manual_wal_flush` | The driver can write while the committer syncs. |
//! | bloom filters, also in memtables | Most reads of absent rows search nothing. |
//! | hash index within a block | It finds a row without a search. |
//! | larger blocks outside the heads | Scans need fewer index entries. |
//! | one block cache, with indexes and filters | One number limits the memory. |
//! | partitioned indexes and filters | A miss reads one partition. But see [`super::head_indexes`]. |
//! | small tables and compactions | A compaction fits into the reserve of the disk. |
//! | `bytes_per_sync` | Writes reach the disk without bursts. |
//! | two background jobs | A node is tuned for two cores. |

use super::epoch_filter::EpochFilter;
use crate::file_limit::FILES;
use meridian_core::store::storage::Space;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, BottommostLevelCompaction, Cache,
    ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DBCompressionType, DBRecoveryMode,
    DBWithThreadMode, DataBlockIndexType, ErrorKind, LogLevel, Options, SingleThreaded, WriteBufferManager,
};
use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

pub(super) type Db = DBWithThreadMode<SingleThreaded>;

/// The recovery that accepts a torn end of the write-ahead log, and no other damage.
pub(super) const STRICT: DBRecoveryMode = DBRecoveryMode::TolerateCorruptedTailRecords;
/// Makes each log file record where the previous one ended, so that a missing part is detected.
/// (The bindings have no setter.)
const VERIFY_LOGS: &str = "track_and_verify_wals=true";
/// Lets files take only the space that they use. Otherwise each new log file takes up to 64 MiB at
/// once, which is more than a nearly full disk has for leases. (The bindings have no setter.)
const NO_PREALLOCATION: &str = "allow_fallocate=false";
/// Begins a new manifest with each change. (The bindings have no setter for the second option.)
const NEW_MANIFESTS: &str = "max_manifest_file_size=1;max_manifest_space_amp_pct=0";
/// Caches the last insert position of each origin in each shard, because the log only grows at
/// those positions. 15 is the length of an epoch, a shard and an origin in a key. (The bindings
/// have no setter.)
const LOG_INSERT_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.15";
/// Caches the last insert position of each shard, so that the search for the next begins nearby.
const CELL_INSERT_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.2";
/// Number of flushed tables of the log at which they are compacted, unless they reach
/// [`COMPACTION_BYTES_MAX`] first. That rewrites the older ones of the same epoch.
const LOG_NEW_TABLES_MAX: i32 = 10;
/// Drops the blocks of deleted tables from the cache. A large cache would otherwise fill up with
/// them, however small the data is. (The bindings have no setter.)
const UNCACHE_DELETED: &str = "uncache_aggressiveness=10000";
/// Text in RocksDB's message for a file that its manifest lists and that does not exist. RocksDB
/// reports this as an I/O error, not as corruption.
const FILE_MISSING: &str = "No such file or directory";
/// Maximum bytes of all memtables together, beside a small cache and beside a large one. At the
/// limit the largest is flushed; writers do not wait.
const MEMTABLES_BYTES: RangeInclusive<usize> = 48 << 20..=64 << 20;
/// Maximum number of memtables of one space, including those that wait for their flush. At the
/// limit writers wait.
const MEMTABLES_MAX: i32 = 3;
/// Maximum bytes of write-ahead log, all of which a restart may have to read. At the limit the
/// memtable that needs the oldest log file is flushed.
const WAL_BYTES_MAX: u64 = 256 << 20;
/// Bytes of tables that one compaction should read at most. It needs as much free space, which the
/// default reserve of the disk has.
pub(super) const COMPACTION_BYTES_MAX: u64 = 128 << 20;
/// Minimum bytes of the cache. RocksDB aborts with an empty one.
const CACHE_BYTES_MIN: usize = 256 << 10;
/// Bytes below which the cache of blocks, which has the indexes and filters, gets half of the
/// memory and not an eighth.
const BLOCKS_BYTES_MIN: usize = 128 << 20;
/// Number of adjacent deletions for which a table is compacted, because scans must step over them.
const DELETIONS_ADJACENT: usize = 128;
/// Number of table files of a space beyond which small ones are merged when the database is opened.
const SMALL_FILES_MAX: usize = 32;
/// Maximum bytes of all table files of a space for that. It takes a fraction of a second.
const SMALL_FILES_BYTES_MAX: usize = 16 << 20;
/// Maximum number of RocksDB's own (text) log files. At the limit the oldest is removed.
const INFO_LOGS_MAX: usize = 4;
/// Maximum bytes of one of RocksDB's own log files. At the limit a new file is begun.
const INFO_LOG_BYTES_MAX: usize = 1 << 20;
/// Bytes of a block of heads. A read of one key that misses the cache unpacks one.
const HEAD_BLOCK_BYTES: usize = 4 << 10;
/// Number of heads in a block that share the beginnings of their keys. A read steps through them.
const HEAD_RESTART_ROWS: i32 = 4;
/// Part of a memtable that is a bloom filter: about 12 bits for a row of 100 bytes.
const MEMTABLE_FILTER_RATIO: f64 = 1.0 / 128.0;
const BLOCK_BYTES: usize = 16 << 10;
const BLOOM_BITS: f64 = 10.0;

/// Limits of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Maximum bytes in the cache of blocks, indexes and filters, and in that of rows. At the
    /// limit entries are evicted.
    pub cache_bytes: usize,
    /// Maximum bytes of all memtables together. At the limit the largest is flushed.
    pub memtables_bytes: usize,
    /// True if RocksDB's manifest keeps no history. That has the first and last row of old tables.
    pub renews_manifest: bool,
}

impl Sizes {
    /// Returns the usual limits beside a cache of this size.
    pub fn with_cache(cache_bytes: usize) -> Sizes {
        let memtables_bytes = (cache_bytes / 2).clamp(*MEMTABLES_BYTES.start(), *MEMTABLES_BYTES.end());
        Sizes { cache_bytes, memtables_bytes, renews_manifest: false }
    }

    pub(super) fn cache(self) -> Cache {
        Cache::new_hyper_clock_cache(self.blocks_bytes(), 0)
    }

    pub(super) fn blocks_bytes(self) -> usize {
        (self.cache_bytes - self.rows_bytes()).max(CACHE_BYTES_MIN)
    }

    pub(super) fn rows_bytes(self) -> usize {
        self.cache_bytes - (self.cache_bytes / 8).max(BLOCKS_BYTES_MIN.min(self.cache_bytes / 2))
    }
}

/// RocksDB could not open a database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct OpenError {
    /// RocksDB's message.
    pub message: String,
    /// True if files are damaged or missing. False for system errors and for a lock held by another
    /// process.
    pub is_damage: bool,
}

pub(super) fn family(db: &Db, space: Space) -> &ColumnFamily {
    db.cf_handle(family_name(space)).expect("every space was opened")
}

pub(super) fn family_name(space: Space) -> &'static str {
    match space {
        Space::Head => "head",
        Space::Cell => "cell",
        Space::Log => "log",
        Space::Meta => "meta",
        Space::Stage => "stage",
    }
}

/// Returns the column families: one for each space, and RocksDB's mandatory `default`, which stays
/// empty.
pub(super) fn families(
    sizes: Sizes,
    cache: &Cache,
    filter: Option<&EpochFilter>,
) -> Vec<ColumnFamilyDescriptor> {
    let spaces = Space::ALL.into_iter().map(|space| {
        let mut options = family_options(space, sizes, cache);
        if let (Space::Log, Some(filter)) = (space, filter) {
            filter.add_to(&mut options);
        }
        ColumnFamilyDescriptor::new(family_name(space), options)
    });
    let unused = ColumnFamilyDescriptor::new("default", Options::default());
    spaces.chain([unused]).collect()
}

pub(super) fn database_options(
    path: &Path,
    sizes: Sizes,
    recovery: DBRecoveryMode,
) -> Result<Options, OpenError> {
    let mut options = Options::default().get_options_from_string(NO_PREALLOCATION).map_err(open_error)?;
    if !lacks_logs(path)? {
        options = options.get_options_from_string(VERIFY_LOGS).map_err(open_error)?;
    }
    if sizes.renews_manifest {
        options = options.get_options_from_string(NEW_MANIFESTS).map_err(open_error)?;
    }
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_wal_recovery_mode(recovery);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_manual_wal_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_background_jobs(2);
    options.set_bytes_per_sync(1 << 20);
    options.set_wal_bytes_per_sync(1 << 20);
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_max_open_files(FILES.tables as i32);
    // Each part of the cache of tables rounds its share of the files up.
    options.set_table_cache_num_shard_bits(4);
    options.set_keep_log_file_num(INFO_LOGS_MAX);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager(
        sizes.memtables_bytes,
        false,
    ));
    Ok(options)
}

/// Returns true if there is a database without any log file. With log verification RocksDB refuses
/// to open it. Without verification it opens, and the data directory reports which versions are
/// missing.
fn lacks_logs(path: &Path) -> Result<bool, OpenError> {
    let exists = path.join("CURRENT").try_exists().map_err(|error| io_error(path, &error))?;
    Ok(exists && !has_file(path, "log")?)
}

pub(super) fn has_file(path: &Path, extension: &str) -> Result<bool, OpenError> {
    let unread = |error| io_error(path, &error);
    for file in fs::read_dir(path).map_err(unread)? {
        if file.map_err(unread)?.path().extension().is_some_and(|end| end == extension) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn io_error(path: &Path, error: &io::Error) -> OpenError {
    OpenError { message: format!("cannot read {}: {error}", path.display()), is_damage: false }
}

/// Merges the table files of each space that has many small ones. Each start of a node leaves a
/// few. RocksDB does not merge them if their keys do not overlap, and reads slow down.
pub(super) fn merge_small_files(db: &Db) -> Result<(), OpenError> {
    let files = db.live_files().map_err(open_error)?;
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    for name in Space::ALL.map(family_name) {
        let sizes = files.iter().filter(|file| file.column_family_name == name).map(|file| file.size);
        if sizes.clone().count() > SMALL_FILES_MAX && sizes.sum::<usize>() < SMALL_FILES_BYTES_MAX {
            let family = db.cf_handle(name).expect("every space was opened");
            db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
        }
    }
    Ok(())
}

pub(super) fn open_error(error: rocksdb::Error) -> OpenError {
    let is_corruption = error.kind() == ErrorKind::Corruption;
    let message = error.into_string();
    OpenError { is_damage: is_corruption || message.contains(FILE_MISSING), message }
}

fn family_options(space: Space, sizes: Sizes, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_format_version(6);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    let is_read_by_key = matches!(space, Space::Head | Space::Cell | Space::Meta);
    if is_read_by_key {
        blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        blocks.set_bloom_filter(BLOOM_BITS, false);
        blocks.set_whole_key_filtering(true);
        blocks.set_partition_filters(true);
    }
    let options = Options::default().get_options_from_string(UNCACHE_DELETED);
    let mut options = options.expect("RocksDB knows its own option");
    if space == Space::Head {
        blocks.set_unpartitioned_pinning_tier(BlockBasedTablePinningTier::All);
        blocks.set_block_size(HEAD_BLOCK_BYTES);
        blocks.set_block_restart_interval(HEAD_RESTART_ROWS);
    }
    if is_read_by_key {
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        options.set_memtable_whole_key_filtering(true);
    }
    if space == Space::Cell {
        options = options.get_options_from_string(CELL_INSERT_HINT).expect("RocksDB knows its own option");
    }
    if space == Space::Log {
        options = options.get_options_from_string(LOG_INSERT_HINT).expect("RocksDB knows its own option");
        options.set_level_zero_file_num_compaction_trigger(LOG_NEW_TABLES_MAX);
    } else {
        // The log is cut all the time, and its scans begin after the deleted rows.
        options.add_compact_on_deletion_collector_factory(DELETIONS_ADJACENT, DELETIONS_ADJACENT, 0.0);
    }
    // RocksDB takes tables until it is beyond this limit, and so up to twice as much.
    options.set_max_compaction_bytes(COMPACTION_BYTES_MAX / 2);
    options.set_max_bytes_for_level_base(COMPACTION_BYTES_MAX);
    options.set_target_file_size_base(COMPACTION_BYTES_MAX / 8);
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_paranoid_checks(true);
    options.set_write_buffer_size(sizes.memtables_bytes / 2);
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options
}

#[cfg(test)]
mod tests {
    use crate::disk::rocks::Rocks;
    use meridian_core::store::storage::{Batch, Space};
    use rocksdb::{WaitForCompactOptions, properties};

    #[test]
    fn the_log_is_compacted_less_often_than_the_keys() {
        let directory = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(directory.path(), 8 << 20).unwrap();
        let is_compacted = |space| {
            let mut batch = Batch::default();
            batch.put(space, b"key".into(), b"value".into());
            rocks.write_batch(&batch).unwrap();
            rocks.flush_space(space).unwrap();
            let db = &rocks.0.db;
            db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            db.property_int_value_cf(rocks.0.family(space), properties::num_files_at_level(0)) == Ok(Some(0))
        };
        let flushes = [Space::Head, Space::Log].map(|space| (1..20).find(|_| is_compacted(space)));
        assert_eq!(flushes, [Some(4), Some(10)]);
    }
}

//! Storage of a node on RocksDB. No other module uses RocksDB.
//!
//! - Each [`Space`] has a column family. All share one write-ahead log, so a batch is atomic.
//! - [`Rocks::write_batch`] makes a batch visible without a sync. [`Rocks::sync_wal`] makes
//!   everything written before the call durable, and may run on another thread than the writes.
//! - A [`Snapshot`] is a consistent view of the rows. It can be sent to any thread.
//! - **An unreadable row is an error, never a missing row.** Damage is [`StorageError::Corrupt`],
//!   which quarantines the replica. Every other failure is [`StorageError::Io`], which stops the
//!   process.
//!
//! `docs/storage.md` gives the reasons for the options. This is one file because reading, writing
//! and opening share the options and errors. `damaged` reads a damaged database.

pub mod damaged;

use meridian_core::storage::{
    Batch, Disk, DiskSnapshot, Read, Space, Storage, StorageError, Visit, prefix_end, scan_end,
};
use rocksdb::properties;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily, ColumnFamilyDescriptor,
    CompactOptions, DBCompressionType, DBRawIteratorWithThreadMode, DBRecoveryMode, DBWithThreadMode,
    DataBlockIndexType, ErrorKind, FlushOptions, LogLevel, Options, ReadOptions, SingleThreaded,
    SnapshotWithThreadMode, WriteBatch, WriteBufferManager,
};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

type Db = DBWithThreadMode<SingleThreaded>;
type RawRows<'a> = DBRawIteratorWithThreadMode<'a, Db>;

/// Makes each log file record where the previous one ended, so that a missing part is detected.
/// (The bindings have no setter.)
const VERIFY_LOGS: &str = "track_and_verify_wals=true";
/// Caches the last insert position of each origin in each shard, because the log only grows at
/// those positions. 10 is the length of a shard and an origin in a key. (The bindings have no
/// setter.)
const LOG_INSERT_HINT: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.10";
/// Description of a row that RocksDB cannot read.
const CORRUPTION: &str = "the database reports corruption";
/// Text in RocksDB's message for a file that its manifest lists and that does not exist. RocksDB
/// reports this as an I/O error, not as corruption.
const FILE_MISSING: &str = "No such file or directory";
/// Maximum bytes of all memtables together. At the limit the largest is flushed; writers do not
/// wait.
const MEMTABLES_BYTES: usize = 64 << 20;
/// Maximum number of memtables of one space, including those that wait for their flush. At the
/// limit writers wait.
const MEMTABLES_MAX: i32 = 3;
/// Maximum bytes of write-ahead log, all of which a restart may have to read. At the limit the
/// memtable that needs the oldest log file is flushed.
const WAL_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of open table files. At the limit the least recently used is closed, and reopened
/// by its next read.
const OPEN_FILES_MAX: i32 = 1_024;
/// Number of table files of a space beyond which small ones are merged when the database is opened.
const SMALL_FILES_MAX: usize = 32;
/// Maximum bytes of all table files of a space for that. It takes a fraction of a second.
const SMALL_FILES_BYTES_MAX: usize = 16 << 20;
/// Maximum number of RocksDB's own (text) log files. At the limit the oldest is removed.
const INFO_LOGS_MAX: usize = 4;
/// Maximum bytes of one of RocksDB's own log files. At the limit a new file is begun.
const INFO_LOG_BYTES_MAX: usize = 1 << 20;
const BLOCK_BYTES: usize = 16 << 10;
const BLOOM_BITS: f64 = 10.0;

/// Memory limits of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Maximum bytes in the cache of blocks, indexes and filters. At the limit the least recently
    /// used entry is evicted.
    pub cache_bytes: usize,
    /// Maximum bytes of all memtables together. At the limit the largest is flushed.
    pub memtables_bytes: usize,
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

/// Statistics of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Bytes of all files, including the write-ahead log.
    pub disk_bytes: u64,
    /// Estimated bytes of the keys' rows, not compressed and without the delta log.
    pub data_bytes: u64,
    /// Bytes of the memtables.
    pub memtable_bytes: u64,
    /// Bytes in the block cache.
    pub cache_bytes: u64,
    /// Number of flushes and compactions that have failed since the database was opened.
    pub background_errors: u64,
    /// True while writes wait for flushes or compactions.
    pub write_stopped: bool,
}

/// An open database. Clones share it. It is closed when the last clone and the last snapshot are
/// dropped.
#[derive(Clone)]
pub struct Rocks(Arc<Inner>);

struct Inner {
    db: Db,
    cache: Cache,
    /// Number of reads and writes that found damage.
    corruptions: AtomicU64,
}

impl Rocks {
    /// Opens the database in a directory, and creates an empty one if there is none.
    ///
    /// # Errors
    /// RocksDB's: the write-ahead log is damaged before its end, a file is missing, another process
    /// holds the lock, or the disk failed.
    pub fn open(path: &Path, cache_bytes: usize) -> Result<Rocks, OpenError> {
        Rocks::open_sized(path, Sizes { cache_bytes, memtables_bytes: MEMTABLES_BYTES })
    }

    /// Opens a database like [`Rocks::open`], with other memory limits.
    ///
    /// # Errors
    /// As [`Rocks::open`].
    pub fn open_sized(path: &Path, sizes: Sizes) -> Result<Rocks, OpenError> {
        let cache = Cache::new_hyper_clock_cache(sizes.cache_bytes, 0);
        let options = database_options(path, sizes)?;
        let db = Db::open_cf_descriptors(&options, path, families(sizes, &cache)).map_err(open_error)?;
        merge_small_files(&db)?;
        Ok(Rocks(Arc::new(Inner { db, cache, corruptions: AtomicU64::new(0) })))
    }

    /// Returns the [`Rocks::version`] that a database would have after opening. Changes none of its
    /// data: the write-ahead log is only read into memory.
    ///
    /// # Errors
    /// As [`Rocks::open`], if there is no database, and if one with rows lacks a column family.
    pub fn version_at(path: &Path) -> Result<u64, OpenError> {
        let sizes = Sizes { cache_bytes: 1 << 20, memtables_bytes: MEMTABLES_BYTES };
        let cache = Cache::new_hyper_clock_cache(sizes.cache_bytes, 0);
        let mut options = database_options(path, sizes)?;
        options.create_if_missing(false);
        let names = Db::list_cf(&options, path).map_err(open_error)?;
        let is_listed = |family: &ColumnFamilyDescriptor| names.iter().any(|name| name == family.name());
        let (listed, missing): (Vec<_>, Vec<_>) = families(sizes, &cache).into_iter().partition(is_listed);
        let db = Db::open_cf_descriptors_read_only(&options, path, listed, false).map_err(open_error)?;
        let version = db.latest_sequence_number();
        // RocksDB creates the families one by one, so an interrupted first start leaves only some.
        // A shortened manifest looks the same, except for the rows in logs and tables.
        if let Some(family) = missing.first()
            && (version > 0 || has_file(path, "sst")?)
        {
            let message = format!("the column family `{}` is missing", family.name());
            return Err(OpenError { message, is_damage: true });
        }
        Ok(version)
    }

    /// Writes a batch, which is visible to every later read, and durable after the next
    /// [`Rocks::sync_wal`].
    ///
    /// # Errors
    /// [`StorageError::Io`]. Nothing of the batch is visible then, and no later write succeeds.
    pub fn write_batch(&self, batch: &Batch) -> Result<(), StorageError> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut rows = WriteBatch::default();
        for (space, key, value) in batch.iter() {
            match value {
                Some(value) => rows.put_cf(self.0.family(space), key, value),
                None => rows.delete_cf(self.0.family(space), key),
            }
        }
        self.0.db.write(rows).map_err(|error| self.0.other_error(&error))
    }

    /// Passes the buffered write-ahead log to the operating system. It then survives the end of the
    /// process, but not a power failure.
    ///
    /// # Errors
    /// As [`Rocks::sync_wal`].
    pub fn flush_wal(&self) -> Result<(), StorageError> {
        self.0.db.flush_wal(false).map_err(|error| self.0.other_error(&error))
    }

    /// Makes everything written before this call durable. May run on any thread, at the same time
    /// as writes.
    ///
    /// # Errors
    /// [`StorageError::Io`]. It is then unknown what is durable, and the process must stop.
    pub fn sync_wal(&self) -> Result<(), StorageError> {
        self.0.db.flush_wal(true).map_err(|error| self.0.other_error(&error))
    }

    /// Returns a view of the current rows. Memory and files that it needs are kept until it is
    /// dropped.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(SnapshotCell::new(Arc::clone(&self.0), |inner| {
            let snapshot = inner.db.snapshot();
            let mut options = ReadOptions::default();
            options.set_snapshot(&snapshot);
            View { snapshot, options }
        }))
    }

    /// Returns the database's version: the number of row changes ever written. Each batch adds the
    /// number of its rows.
    pub fn version(&self) -> u64 {
        self.0.db.latest_sequence_number()
    }

    /// Returns the number of reads and writes that found damage since the database was opened.
    pub fn corruptions(&self) -> u64 {
        self.0.corruptions.load(Ordering::Relaxed)
    }

    /// Returns the database's statistics.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn statistics(&self) -> Result<Statistics, StorageError> {
        let Inner { db, cache, .. } = &*self.0;
        let failed = |error: &rocksdb::Error| self.0.other_error(error);
        let mut statistics = Statistics {
            disk_bytes: bytes_of_files(db.path()).map_err(|error| StorageError::Io(error.to_string()))?,
            data_bytes: self.data_bytes(Space::Head)? + self.data_bytes(Space::Cell)?,
            cache_bytes: cache.get_usage() as u64,
            ..Statistics::default()
        };
        for space in Space::ALL {
            statistics.memtable_bytes += self.number(space, properties::CUR_SIZE_ALL_MEM_TABLES)?;
        }
        let errors = db.property_int_value(properties::BACKGROUND_ERRORS).map_err(|error| failed(&error))?;
        statistics.background_errors = errors.unwrap_or(0);
        let stopped = db.property_int_value(properties::IS_WRITE_STOPPED).map_err(|error| failed(&error))?;
        statistics.write_stopped = stopped == Some(1);
        Ok(statistics)
    }

    /// Estimates the bytes of the rows of a space. Deleted rows do not count, but replaced ones do
    /// until they are compacted away.
    fn data_bytes(&self, space: Space) -> Result<u64, StorageError> {
        let tables =
            self.0.db.property_value_cf(self.0.family(space), properties::AGGREGATED_TABLE_PROPERTIES);
        let tables = tables.map_err(|error| self.0.other_error(&error))?.unwrap_or_default();
        let in_tables = |wanted| {
            let pairs = tables.split(';').filter_map(|property| property.trim().split_once('='));
            let number =
                pairs.filter(|(name, _)| *name == wanted).find_map(|(_, number)| number.parse().ok());
            number.unwrap_or(0_u64)
        };
        let entries = in_tables("# entries")
            + self.number(space, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE)?
            + self.number(space, properties::NUM_ENTRIES_IMM_MEM_TABLES)?;
        let deletions = in_tables("# deletions")
            + self.number(space, properties::NUM_DELETES_ACTIVE_MEM_TABLE)?
            + self.number(space, properties::NUM_DELETES_IMM_MEM_TABLES)?;
        let bytes = in_tables("raw key size")
            + in_tables("raw value size")
            + self.number(space, properties::CUR_SIZE_ALL_MEM_TABLES)?;
        let puts = entries.saturating_sub(deletions);
        // Each deletion hides a put.
        let live = puts.saturating_sub(deletions);
        Ok((u128::from(bytes) * u128::from(live) / u128::from(puts.max(1))) as u64)
    }

    /// Returns the value of a property of a space.
    fn number(&self, space: Space, property: &properties::PropName) -> Result<u64, StorageError> {
        let number = self.0.db.property_int_value_cf(self.0.family(space), property);
        Ok(number.map_err(|error| self.0.other_error(&error))?.unwrap_or(0))
    }

    /// Writes the memtables to table files, so that the next start has no log to read.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn flush(&self) -> Result<(), StorageError> {
        let families = Space::ALL.map(|space| self.0.family(space));
        self.0
            .db
            .flush_cfs_opt(&families, &FlushOptions::default())
            .map_err(|error| self.0.other_error(&error))
    }

    /// Flushes like [`Rocks::flush`], but only one space.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn flush_space(&self, space: Space) -> Result<(), StorageError> {
        self.0.db.flush_cf(self.0.family(space)).map_err(|error| self.0.other_error(&error))
    }

    /// Flushes and stops background jobs. Nothing may be written afterwards. The files are released
    /// when the last clone and the last snapshot are dropped.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the flush fails. Synced writes stay durable.
    pub fn close(self) -> Result<(), StorageError> {
        let flushed = self.flush();
        self.0.db.cancel_all_background_work(true);
        flushed
    }
}

impl Read for Rocks {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.0.get(space, key, &ReadOptions::default())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.0.scan(space, prefix, from, ReadOptions::default(), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.scan_back(space, prefix, before, ReadOptions::default(), visit)
    }
}

impl Disk for Rocks {
    fn snapshot(&self) -> DiskSnapshot {
        Arc::new(self.snapshot())
    }
}

impl Storage for Rocks {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.write_batch(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.sync_wal()
    }
}

// -- snapshots ------------------------------------------------------------------------------------

/// A view of the rows at one version.
pub struct Snapshot(SnapshotCell);

struct View<'a> {
    snapshot: SnapshotWithThreadMode<'a, Db>,
    /// Options for single reads through the snapshot, made once.
    options: ReadOptions,
}

self_cell::self_cell! {
    struct SnapshotCell {
        owner: Arc<Inner>,
        #[covariant]
        dependent: View,
    }
}

impl Snapshot {
    /// Returns the [`Rocks::version`] of this view.
    pub fn version(&self) -> u64 {
        self.0.borrow_dependent().snapshot.sequence_number()
    }

    /// Returns new options for a scan, which adds its bounds to them.
    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.0.borrow_dependent().snapshot);
        options
    }
}

impl Read for Snapshot {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.0.borrow_owner().get(space, key, &self.0.borrow_dependent().options)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.0.borrow_owner().scan(space, prefix, from, self.options(), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.borrow_owner().scan_back(space, prefix, before, self.options(), visit)
    }
}

// -- reading --------------------------------------------------------------------------------------

impl Inner {
    fn family(&self, space: Space) -> &ColumnFamily {
        self.db.cf_handle(family_name(space)).expect("every space was opened")
    }

    fn get(&self, space: Space, key: &[u8], options: &ReadOptions) -> Result<Option<Vec<u8>>, StorageError> {
        self.db
            .get_cf_opt(self.family(space), key, options)
            .map_err(|error| self.read_error(space, key, &error))
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
        mut options: ReadOptions,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if let Some(end) = prefix_end(prefix) {
            options.set_iterate_upper_bound(end);
        }
        let first = prefix.max(from);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), options);
        rows.seek(first);
        // A prefix of only 0xff bytes has no upper bound: `walk` stops at the first other key.
        self.walk(rows, RawRows::next, space, prefix, first, visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        mut options: ReadOptions,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let end = scan_end(prefix, before);
        if end.as_deref().is_some_and(|end| end <= prefix) {
            return Ok(());
        }
        options.set_iterate_lower_bound(prefix);
        if let Some(end) = end {
            options.set_iterate_upper_bound(end);
        }
        let mut rows = self.db.raw_iterator_cf_opt(self.family(space), options);
        rows.seek_to_last();
        self.walk(rows, RawRows::prev, space, prefix, prefix, visit)
    }

    /// Visits the rows with a prefix, beginning at the iterator's position. If not even the first
    /// row can be read, the error names `first`.
    fn walk<'a>(
        &'a self,
        mut rows: RawRows<'a>,
        step: fn(&mut RawRows<'a>),
        space: Space,
        prefix: &[u8],
        first: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut last: Option<Vec<u8>> = None;
        while let Some((key, value)) = rows.item() {
            if !key.starts_with(prefix) || visit(key, value)?.is_break() {
                return Ok(());
            }
            let seen = last.get_or_insert_default();
            seen.clear();
            seen.extend_from_slice(key);
            step(&mut rows);
        }
        // An iterator also ends at an error.
        rows.status().map_err(|error| self.read_error(space, last.as_deref().unwrap_or(first), &error))
    }

    /// Converts the error of a read. `key` is the key that was read; for a scan, the last readable
    /// key, which is next to the damage.
    fn read_error(&self, space: Space, key: &[u8], error: &rocksdb::Error) -> StorageError {
        match error.kind() {
            ErrorKind::Corruption => {
                self.corruptions.fetch_add(1, Ordering::Relaxed);
                StorageError::Corrupt { space, key: key.to_vec(), why: CORRUPTION }
            }
            _ => StorageError::Io(error.to_string()),
        }
    }

    /// Converts the error of any other operation.
    fn other_error(&self, error: &rocksdb::Error) -> StorageError {
        self.corruptions.fetch_add(u64::from(error.kind() == ErrorKind::Corruption), Ordering::Relaxed);
        StorageError::Io(error.to_string())
    }
}

fn bytes_of_files(path: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(path)? {
        // A file may be removed after it was listed.
        bytes += file?.metadata().map_or(0, |file| file.len());
    }
    Ok(bytes)
}

// -- options --------------------------------------------------------------------------------------

fn family_name(space: Space) -> &'static str {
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
fn families(sizes: Sizes, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let spaces = Space::ALL
        .into_iter()
        .map(|space| ColumnFamilyDescriptor::new(family_name(space), family_options(space, sizes, cache)));
    let unused = ColumnFamilyDescriptor::new("default", Options::default());
    spaces.chain([unused]).collect()
}

fn database_options(path: &Path, sizes: Sizes) -> Result<Options, OpenError> {
    let mut options = Options::default();
    if !lacks_logs(path)? {
        options = options.get_options_from_string(VERIFY_LOGS).map_err(open_error)?;
    }
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_manual_wal_flush(true);
    options.set_paranoid_checks(true);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_background_jobs(2);
    options.set_bytes_per_sync(1 << 20);
    options.set_wal_bytes_per_sync(1 << 20);
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_max_open_files(OPEN_FILES_MAX);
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

fn has_file(path: &Path, extension: &str) -> Result<bool, OpenError> {
    let unread = |error| io_error(path, &error);
    for file in fs::read_dir(path).map_err(unread)? {
        if file.map_err(unread)?.path().extension().is_some_and(|end| end == extension) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn io_error(path: &Path, error: &io::Error) -> OpenError {
    OpenError { message: format!("cannot read {}: {error}", path.display()), is_damage: false }
}

/// Merges the table files of each space that has many small ones. Each start of a node leaves a
/// few. RocksDB does not merge them if their keys do not overlap, and reads slow down.
fn merge_small_files(db: &Db) -> Result<(), OpenError> {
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

fn open_error(error: rocksdb::Error) -> OpenError {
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
    if matches!(space, Space::Head | Space::Cell) {
        blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        blocks.set_bloom_filter(BLOOM_BITS, false);
        blocks.set_whole_key_filtering(true);
    }
    let mut options = Options::default();
    if space == Space::Log {
        options = options.get_options_from_string(LOG_INSERT_HINT).expect("RocksDB knows its own option");
    }
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_paranoid_checks(true);
    options.set_write_buffer_size(sizes.memtables_bytes / 2);
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options
}

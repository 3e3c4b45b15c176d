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
//! `options` and `head_indexes` choose the options, `reading` reads rows, `row_cache` caches them,
//! `announced` writes them, `waiting` notices a slow disk, `usage` estimates sizes, `old_epochs`
//! drops old parts of the log, `torn` finds what a power failure has left, and `damaged` reads a
//! damaged database.

pub mod damaged;
pub mod announced;
pub mod old_epochs;
mod epoch_filter;
mod head_indexes;
mod options;
mod row_ring;
mod row_cache;
mod slot_lists;
mod waiting;
mod reading;
mod usage;
mod torn;

pub use options::{OpenError, Sizes};
pub use torn::Cuts;
pub use usage::SpaceUsage;
pub use waiting::{has_missed, take_waited};

use epoch_filter::EpochFilter;
use head_indexes::HeadIndexes;
use meridian_core::base::placement_name::PlacementName;
use meridian_core::store::storage::{
    Batch, Disk, DiskSnapshot, Look, Read, Space, Storage, StorageError, Visit,
};
use options::{Db, STRICT, database_options, families, family, has_file, merge_small_files, open_error};
use rocksdb::properties;
use rocksdb::{
    BottommostLevelCompaction, Cache, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DBRecoveryMode,
    ErrorKind, FlushOptions, ReadOptions, SnapshotWithThreadMode,
};
use row_cache::RowCache;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;
use usage::UsageMeter;
use waiting::ReadPace;

/// Description of a row that RocksDB cannot read.
const CORRUPTION: &str = "the database reports corruption";

/// Statistics of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Bytes of all files, including the write-ahead log.
    pub disk_bytes: u64,
    /// Estimated bytes of the keys' rows, not compressed and without the delta log.
    pub data_bytes: u64,
    /// Bytes of the memtables.
    pub memtable_bytes: u64,
    /// Bytes in the caches of blocks and rows.
    pub cache_bytes: u64,
    /// Number of flushes and compactions that have failed since the database was opened.
    pub background_errors: u64,
    /// True while writes wait for flushes or compactions.
    pub write_stopped: bool,
    /// Bytes per second to which writes are slowed down while compactions are behind; otherwise 0.
    pub delayed_write_rate: u64,
}

/// An open database. Clones share it. It is closed when the last clone and the last snapshot are
/// dropped.
#[derive(Clone)]
pub struct Rocks(Arc<Inner>);

struct Inner {
    db: Db,
    cache: Cache,
    rows: RowCache,
    /// A lock for the time of a write, so that the caches know the version that the write begins.
    writing: Mutex<()>,
    /// Options for single reads of the latest rows, made once.
    latest: ReadOptions,
    /// Number of reads and writes that found damage.
    corruptions: AtomicU64,
    meter: UsageMeter,
    pace: ReadPace,
    epoch_filter: EpochFilter,
    head_indexes: HeadIndexes,
}

impl Rocks {
    /// Opens the database in a directory, and creates an empty one if there is none.
    ///
    /// # Errors
    /// RocksDB's: the write-ahead log is damaged before its end, a file is missing, another process
    /// holds the lock, or the disk failed.
    pub fn open(path: &Path, cache_bytes: usize) -> Result<Rocks, OpenError> {
        Rocks::open_sized(path, Sizes::with_cache(cache_bytes))
    }

    /// Opens a database like [`Rocks::open`], with other memory limits.
    ///
    /// # Errors
    /// As [`Rocks::open`].
    pub fn open_sized(path: &Path, sizes: Sizes) -> Result<Rocks, OpenError> {
        Rocks::open_with(path, sizes, STRICT)
    }

    /// Opens a database like [`Rocks::open`], but ends the write-ahead log at its first damaged
    /// record. All later batches are lost for good.
    ///
    /// # Errors
    /// Other files are damaged, or tables have parts of later batches. [`Rocks::version_after`]
    /// tells that beforehand.
    pub fn open_before_damage(path: &Path, sizes: Sizes) -> Result<Rocks, OpenError> {
        Rocks::open_with(path, sizes, DBRecoveryMode::PointInTime)
    }

    fn open_with(path: &Path, sizes: Sizes, recovery: DBRecoveryMode) -> Result<Rocks, OpenError> {
        let cache = sizes.cache();
        let options = database_options(path, sizes, recovery)?;
        let epoch_filter = EpochFilter::default();
        let families = families(sizes, &cache, Some(&epoch_filter));
        let db = Db::open_cf_descriptors(&options, path, families).map_err(open_error)?;
        merge_small_files(&db)?;
        Ok(Rocks(Arc::new(Inner { epoch_filter, ..Inner::new(db, cache, sizes) })))
    }

    /// Returns the [`Rocks::version`] that a database would have after opening. Changes none of its
    /// data: the write-ahead log is only read into memory.
    ///
    /// # Errors
    /// As [`Rocks::open`], if there is no database, and if one with rows lacks a column family.
    pub fn version_at(path: &Path) -> Result<u64, OpenError> {
        Rocks::version_with(path, STRICT)
    }

    /// Like [`Rocks::version_at`], after some cuts and [`Rocks::open_before_damage`]. Returns
    /// `None` if the database would still be damaged.
    ///
    /// # Errors
    /// The disk failed.
    pub fn version_after(path: &Path, cuts: &Cuts) -> io::Result<Option<u64>> {
        match cuts.try_on_copy(path, |copy| Rocks::version_with(copy, DBRecoveryMode::PointInTime))? {
            Ok(version) => Ok(Some(version)),
            Err(error) if error.is_damage => Ok(None),
            Err(error) => Err(io::Error::other(error.message)),
        }
    }

    fn version_with(path: &Path, recovery: DBRecoveryMode) -> Result<u64, OpenError> {
        let sizes = Sizes::with_cache(1 << 20);
        let cache = sizes.cache();
        let mut options = database_options(path, sizes, recovery)?;
        options.create_if_missing(false);
        let names = Db::list_cf(&options, path).map_err(open_error)?;
        let is_listed = |family: &ColumnFamilyDescriptor| names.iter().any(|name| name == family.name());
        let (listed, missing): (Vec<_>, Vec<_>) =
            families(sizes, &cache, None).into_iter().partition(is_listed);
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
        let _writing = self.0.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.write_announced(self.announce(batch, self.version()))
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
            View { version: snapshot.sequence_number(), snapshot, options }
        }))
    }

    /// Returns the database's version: the number of row changes ever written. Each batch adds the
    /// number of its rows.
    pub fn version(&self) -> u64 {
        self.0.db.latest_sequence_number()
    }

    /// Chooses the indexes of the next tables of heads, on a thread that may wait for the disk.
    pub(crate) fn choose_indexes_in_background(&self) {
        let inner = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = inner.head_indexes.choose(&inner.db, &inner.cache) {
                tracing::error!(%error, "cannot choose the indexes of new tables");
            }
        });
    }

    /// True if the latest reads have waited for the disk.
    pub fn is_slow(&self) -> bool {
        self.0.pace.is_slow()
    }

    /// Returns the number of reads and writes that found damage since the database was opened.
    pub fn corruptions(&self) -> u64 {
        self.0.corruptions.load(Ordering::Relaxed)
    }

    /// Returns the database's statistics. Reads no table file.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn statistics(&self) -> Result<Statistics, StorageError> {
        let Inner { db, cache, rows, .. } = &*self.0;
        let number = |property| {
            db.property_int_value(property)
                .map(Option::unwrap_or_default)
                .map_err(|error| self.0.other_error(&error))
        };
        let mut statistics = Statistics {
            disk_bytes: bytes_beside_tables(db.path())
                .map_err(|error| StorageError::Io(error.to_string()))?,
            cache_bytes: (cache.get_usage() + rows.bytes()) as u64,
            background_errors: number(properties::BACKGROUND_ERRORS)?,
            write_stopped: number(properties::IS_WRITE_STOPPED)? == 1,
            delayed_write_rate: number(properties::ACTUAL_DELAYED_WRITE_RATE)?,
            ..Statistics::default()
        };
        for space in Space::ALL {
            let usage = self.usage(space)?;
            statistics.disk_bytes += usage.table_bytes;
            statistics.memtable_bytes += usage.memtable_bytes;
            if matches!(space, Space::Head | Space::Cell) {
                statistics.data_bytes += usage.row_bytes - usage.deleted_bytes;
            }
        }
        Ok(statistics)
    }

    /// Divides `data_bytes` among some placements, by their shares of the table files.
    pub fn placement_bytes(&self, names: &[PlacementName], data_bytes: u64) -> BTreeMap<PlacementName, u64> {
        usage::shares(&self.0.db, names, data_bytes)
    }

    /// Estimates the size of a space. Reads no table file.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn usage(&self, space: Space) -> Result<SpaceUsage, StorageError> {
        self.0.meter.usage(&self.0.db, space).map_err(|error| self.0.other_error(&error))
    }

    /// Rewrites the tables of a space without the deleted rows, a few tables at a time, while
    /// writes go on. [`Rocks::close`] interrupts it. A failure counts as a background error.
    pub fn compact(&self, space: Space) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // The last level has deleted rows too, if a snapshot needed them when it was written.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.0.meter.forget_deleted(space);
        self.0.db.compact_range_cf_opt(self.0.family(space), None::<&[u8]>, None::<&[u8]>, &options);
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

    /// Makes all writes durable, and stops background jobs. Nothing may be written afterwards. The
    /// files are released when the last clone and the last snapshot are dropped.
    ///
    /// The last flush takes some twenty syncs, and is given up after `flush_time`. The next start
    /// then reads the rest from the write-ahead log.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the disk fails. Synced writes stay durable.
    pub fn close(self, flush_time: Duration) -> Result<(), StorageError> {
        let (done, flushed) = mpsc::channel();
        thread::scope(|scope| {
            if !flush_time.is_zero() {
                scope.spawn(|| done.send(self.flush()));
            }
            let durable = flushed.recv_timeout(flush_time).unwrap_or_else(|_| self.sync_wal());
            // This ends the wait for the flush.
            self.0.db.cancel_all_background_work(true);
            durable
        })
    }
}

impl Read for Rocks {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.0.look_cached(space, key, self.0.reading(self.version()), look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.0.scan_cached(space, prefix, from, self.0.reading(self.version()), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.scan_back(space, prefix, before, self.0.reading(self.version()), visit)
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
    version: u64,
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
        self.0.borrow_dependent().version
    }

    /// True if the latest reads have waited for the disk.
    pub fn is_slow(&self) -> bool {
        self.0.borrow_owner().pace.is_slow()
    }

    /// Runs a read of any view of the database. If the disk is slow, each row that is not in memory
    /// is an error, and the result is `None`.
    pub fn unless_cold<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        self.0.borrow_owner().pace.unless_cold(read)
    }
}

impl Read for Snapshot {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.0.borrow_owner().look_cached(space, key, self.reading(), look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.0.borrow_owner().scan_cached(space, prefix, from, self.reading(), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.0.borrow_owner().scan_back(space, prefix, before, self.reading(), visit)
    }
}

// -- the handle -----------------------------------------------------------------------------------

impl Inner {
    fn new(db: Db, cache: Cache, sizes: Sizes) -> Inner {
        Inner {
            db,
            cache,
            rows: RowCache::new(sizes.rows_bytes()),
            writing: Mutex::default(),
            latest: ReadOptions::default(),
            corruptions: AtomicU64::new(0),
            meter: UsageMeter::default(),
            pace: ReadPace::default(),
            epoch_filter: EpochFilter::default(),
            head_indexes: HeadIndexes::new(sizes.blocks_bytes()),
        }
    }

    fn family(&self, space: Space) -> &ColumnFamily {
        family(&self.db, space)
    }

    /// Converts the error of a read. `key` is the key that was read; for a scan, the last readable
    /// key, which is next to the damage.
    fn read_error(&self, space: Space, key: &[u8], error: &rocksdb::Error) -> StorageError {
        match error.kind() {
            ErrorKind::Corruption => {
                self.corruptions.fetch_add(1, Ordering::Relaxed);
                StorageError::Corrupt { space, key: key.to_vec(), why: CORRUPTION }
            }
            ErrorKind::Incomplete if waiting::is_cache_only() => {
                waiting::note_miss();
                StorageError::Io(String::new())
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

fn bytes_beside_tables(path: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(path)? {
        let file = file?;
        if !file.file_name().as_encoded_bytes().ends_with(b".sst") {
            // A file may be removed after it was listed.
            bytes += file.metadata().map_or(0, |file| file.len());
        }
    }
    Ok(bytes)
}

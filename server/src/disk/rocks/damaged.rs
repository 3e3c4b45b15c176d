//! Reading what is left of a damaged database. A healthy node never uses this module.
//!
//! The files are copied into `salvage/`, tables as links. Opening the copy skips damaged records of
//! the write-ahead log with the rest of their 32 KiB block, and damaged blocks of tables. A damaged
//! manifest is rebuilt from the tables that can be read to their end.

use super::Inner;
use super::options::{Db, OpenError, Sizes, families, family_name, io_error, open_error};
use meridian_core::store::storage::{Look, Read, Space, StorageError, Visit};
use rocksdb::{ColumnFamilyDescriptor, DBRecoveryMode, LogLevel, Options, ReadOptions};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes of the cache for reading a damaged database.
const SALVAGE_CACHE_BYTES: usize = 8 << 20;
/// Maximum number of open table files of the copy. At the limit one is closed.
const OPEN_FILES_MAX: i32 = 64;
/// Directory for the copy, inside the directory of the damaged database.
const SALVAGE: &str = "salvage";
/// A key that no row has, in any space.
const UNUSED_KEY: [u8; 1] = [0xff];
/// File number that is higher than those of any real database.
const FREE_NUMBER: u64 = 1 << 40;

/// A copy of a damaged database, opened to read what is left of its log. The damaged files are not
/// changed. Table files, which RocksDB never modifies, are hard links; other files are copied. The
/// copy is removed when this is dropped.
pub struct SalvageDb {
    /// Open copy. Fields are dropped in order, so it is closed before its files are removed.
    inner: Inner,
    _copy: SalvageCopy,
}

impl SalvageDb {
    /// Copies and opens a damaged database. Damaged records of the write-ahead log are skipped.
    /// Reading a row in a damaged part of a table is an error.
    ///
    /// If RocksDB cannot open the copy, or if table files are missing, which hides rows of others,
    /// the manifest is rebuilt from the write-ahead log and the readable tables.
    ///
    /// # Errors
    /// The rebuilt copy cannot be opened either, or the disk failed.
    pub fn open(path: &Path) -> Result<SalvageDb, OpenError> {
        let sizes = Sizes::with_cache(SALVAGE_CACHE_BYTES);
        let cache = sizes.cache();
        let options = salvage_options();
        let make_copy = || SalvageCopy::new(path).map_err(|error| io_error(path, &error));
        let open = |copy: &SalvageCopy| {
            Db::open_cf_descriptors(&options, &copy.0, families(sizes, &cache, None)).map_err(open_error)
        };
        let copy = make_copy()?;
        let (db, copy) = match open(&copy) {
            Ok(db) if has_all_tables(&db) => (db, copy),
            failed => {
                drop((failed, copy));
                let copy = make_copy()?;
                copy.add_families(families(sizes, &cache, None))?;
                Db::repair(&options, &copy.0).map_err(open_error)?;
                (open(&copy)?, copy)
            }
        };
        Ok(SalvageDb { inner: Inner::new(db, cache, sizes), _copy: copy })
    }
}

fn has_all_tables(db: &Db) -> bool {
    let exists = |name: &str| db.path().join(name.trim_start_matches('/')).exists();
    db.live_files().is_ok_and(|files| files.iter().all(|file| exists(&file.name)))
}

impl Read for SalvageDb {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.inner.get(space, key, &ReadOptions::default())?.as_deref().into_iter().for_each(look);
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.inner.scan(space, prefix, from, self.inner.reading(0), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.inner.scan_back(space, prefix, before, self.inner.reading(0), visit)
    }
}

/// Returns options that accept damage. The copy is not opened read-only: RocksDB 11.8 then follows
/// a null pointer if its manifest lists log files and log verification is off.
fn salvage_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(false);
    options.create_missing_column_families(true);
    options.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
    options.set_paranoid_checks(false);
    options.set_disable_auto_compactions(true);
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_log_level(LogLevel::Warn);
    options
}

/// Directory with a copy of a database's files, removed when this is dropped.
struct SalvageCopy(PathBuf);

impl SalvageCopy {
    fn new(path: &Path) -> io::Result<SalvageCopy> {
        let copy = SalvageCopy(path.join(SALVAGE));
        // A killed process leaves its copy.
        copy.remove()?;
        fs::create_dir(&copy.0)?;
        for entry in fs::read_dir(path)? {
            let from = entry?.path();
            let Some(name) = from.file_name().filter(|_| from.is_file()) else { continue };
            let to = copy.0.join(name);
            if from.extension().is_some_and(|end| end == "sst") {
                fs::hard_link(&from, &to)?;
            } else {
                fs::copy(&from, &to)?;
            }
        }
        Ok(copy)
    }

    /// Adds a table file for each space. A rebuilt manifest has only the column families that
    /// tables name, and RocksDB skips log records of all others. The tables come from an empty
    /// database, whose column families have the same numbers.
    fn add_families(&self, families: Vec<ColumnFamilyDescriptor>) -> Result<(), OpenError> {
        let path = self.0.join(SALVAGE);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        {
            let db = Db::open_cf_descriptors(&options, &path, families).map_err(open_error)?;
            for space in Space::ALL {
                let family = db.cf_handle(family_name(space)).expect("every space was opened");
                db.put_cf(family, UNUSED_KEY, b"").and_then(|()| db.flush_cf(family)).map_err(open_error)?;
            }
        }
        let tables = fs::read_dir(&path).map_err(|error| io_error(&path, &error))?;
        for (number, table) in (FREE_NUMBER..).zip(tables) {
            let table = table.map_err(|error| io_error(&path, &error))?.path();
            if table.extension().is_some_and(|end| end == "sst") {
                let to = self.0.join(format!("{number}.sst"));
                fs::rename(&table, to).map_err(|error| io_error(&table, &error))?;
            }
        }
        Ok(())
    }

    fn remove(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for SalvageCopy {
    fn drop(&mut self) {
        // If this fails, the next copy removes the files first.
        let _unremoved = self.remove();
    }
}

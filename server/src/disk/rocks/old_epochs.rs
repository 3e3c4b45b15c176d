//! The removal of the epochs of the log that nothing reads any more. Their rows have no deletions.
//!
//! Most go with their table files, which costs nothing. A filter takes the others out of the tables
//! that RocksDB rewrites. Both ways ignore snapshots and the write-ahead log. So an epoch stays
//! until no snapshot, and no state after a crash, has a segment in it.

use super::Rocks;
use meridian_core::store::rows::{self, LogEpoch};
use meridian_core::store::storage::{Space, StorageError};

/// The version of the oldest snapshot; 0 if there is none. (The bindings have no constant.)
const OLDEST_SNAPSHOT: &str = "rocksdb.oldest-snapshot-sequence";

/// The oldest epoch that a version of the database needs. Later versions need no older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeededEpoch {
    epoch: LogEpoch,
    version: u64,
}

impl Rocks {
    /// Finds the oldest epoch that is needed now. This reads all segments of the log.
    ///
    /// # Errors
    /// [`StorageError`] if they cannot be read.
    pub fn needed_epoch(&self) -> Result<NeededEpoch, StorageError> {
        let snapshot = self.snapshot();
        Ok(NeededEpoch { epoch: rows::oldest_epoch(&snapshot)?, version: snapshot.version() })
    }

    /// Drops the epochs before one. Does nothing and returns false while a snapshot is older than
    /// the version that was asked.
    ///
    /// # Errors
    /// [`StorageError::Io`].
    pub fn drop_epochs_before(&self, needed: NeededEpoch) -> Result<bool, StorageError> {
        let inner = &*self.0;
        // With a snapshot of its own, the answer 0 is a version too.
        let _held = self.snapshot();
        let oldest =
            inner.db.property_int_value(OLDEST_SNAPSHOT).map_err(|error| inner.other_error(&error))?;
        if oldest.expect("RocksDB knows its own property") < needed.version {
            return Ok(false);
        }
        let first = LogEpoch(1);
        if needed.epoch <= first {
            return Ok(true);
        }
        if needed.epoch > inner.epoch_filter.oldest_kept() {
            self.sync_wal()?;
            inner.epoch_filter.drop_before(needed.epoch);
        }
        // This is repeated for the same epoch, because it skips the tables of a running compaction.
        let (from, to) = (first.row(&[]), needed.epoch.row(&[]));
        let deleted = inner.db.delete_file_in_range_cf(inner.family(Space::Log), from, to);
        deleted.map(|()| true).map_err(|error| inner.other_error(&error))
    }
}

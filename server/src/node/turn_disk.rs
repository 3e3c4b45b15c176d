//! The database as the driver reads it: it notes the reads that wait for a slow disk, and fetches
//! announced rows on other threads.

use crate::disk::rocks;
use crate::disk::rocks::announced::AnnouncedRows;
use crate::node::writer::StagedBatches;
use meridian_core::store::storage::{Disk, DiskSnapshot, FetchRows, Look, Read, Space, StorageError, Visit};
use meridian_redis::lua;
use metrics::Counter;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Number of announced reads that are tried here, to notice a slow disk.
const TRIED_READS: usize = 3;
/// Maximum number of threads for the others.
const FETCH_THREADS_MAX: usize = 64;

/// The database during one turn.
pub struct TurnDisk<'a> {
    staged: &'a StagedBatches,
    disk: AnnouncedRows<'a>,
    /// The number of reads that have waited for a slow disk.
    waits: Counter,
    /// The number of reads that other threads have made.
    fetches: &'a Counter,
}

impl TurnDisk<'_> {
    /// Shows a view with its two counters to `read`.
    pub fn with<T>(
        staged: &StagedBatches,
        waits: Counter,
        fetches: &Counter,
        read: impl FnOnce(&TurnDisk<'_>) -> T,
    ) -> T {
        staged.read(|disk| read(&TurnDisk { staged, disk, waits, fetches }))
    }

    /// Passes on the result of a read, and takes note if it has waited. All writers wait with it,
    /// so a script pays with its time.
    fn noted<T>(&self, result: T) -> T {
        let waited = rocks::take_waited();
        if !waited.is_zero() && self.disk.rocks.is_slow() {
            self.waits.increment(1);
            lua::charge(waited);
        }
        result
    }
}

impl Disk for TurnDisk<'_> {
    fn snapshot(&self) -> DiskSnapshot {
        // After a failure nothing of this turn is released: the committer gets the same error.
        let _failed = self.staged.write();
        Disk::snapshot(self.disk.rocks)
    }
}

impl Read for TurnDisk<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.noted(self.disk.look(space, key, look))
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.noted(self.disk.scan(space, prefix, from, &mut |key, value| self.noted(visit(key, value))))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.noted(self.disk.scan_back(space, prefix, before, visit))
    }

    fn fetch(&self, count: usize, read: FetchRows<'_>) {
        let disk = &self.disk;
        if count <= TRIED_READS
            || !self.noted((0..TRIED_READS).all(|at| read(disk, at)))
            || !disk.rocks.is_slow()
        {
            return;
        }
        let next = AtomicUsize::new(TRIED_READS);
        let work = || {
            while Some(next.fetch_add(1, Ordering::Relaxed)).is_some_and(|at| at < count && read(disk, at)) {}
        };
        thread::scope(|scope| {
            for _ in 0..FETCH_THREADS_MAX.min(count / 2) {
                // Without further threads, the caller waits for each row itself.
                if next.load(Ordering::Relaxed) >= count
                    || thread::Builder::new().spawn_scoped(scope, work).is_err()
                {
                    break;
                }
            }
        });
        self.fetches.increment((next.into_inner().min(count) - TRIED_READS) as u64);
    }
}

//! A cache of the rows that are read during one turn.
//!
//! A write reads a row to decide and again to apply, and the requests of a turn often read the same
//! rows. During a turn nothing is written to the database: the changes are in the turn's batch. So
//! a cached row stays valid until the end of the turn.

use crate::disk::rocks::{self, Rocks};
use meridian_core::storage::{Disk, DiskSnapshot, FetchRows, Read, Space, StorageError, Visit};
use meridian_redis::lua;
use metrics::Counter;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Maximum number of cached rows of a space. Further rows are read again each time.
const ROWS_MAX: usize = 4096;
/// Maximum bytes of a cached value. A longer one is read again each time.
const VALUE_BYTES_MAX: usize = 4096;

/// Number of announced reads that are tried here, to notice a slow disk.
const TRIED_READS: usize = 3;
/// Maximum number of threads for the others.
const FETCH_THREADS_MAX: usize = 64;

/// The rows of one space by their keys; `None` if there is no such row.
type Rows = HashMap<Vec<u8>, Option<Vec<u8>>>;

/// The database during one turn.
pub struct TurnCache<'a> {
    disk: &'a Rocks,
    rows: RefCell<[Rows; Space::ALL.len()]>,
    /// The number of reads that have waited for a slow disk.
    waits: Counter,
    /// The number of reads that other threads have made.
    fetches: &'a Counter,
}

impl<'a> TurnCache<'a> {
    /// Creates an empty cache with its two counters.
    pub fn new(disk: &'a Rocks, waits: Counter, fetches: &'a Counter) -> Self {
        TurnCache { disk, rows: RefCell::default(), waits, fetches }
    }

    /// Passes on the result of a read, and takes note if it has waited. All writers wait with it,
    /// so a script pays with its time.
    fn noted<T>(&self, result: T) -> T {
        let waited = rocks::take_waited();
        if !waited.is_zero() && self.disk.is_slow() {
            self.waits.increment(1);
            lua::charge(waited);
        }
        result
    }
}

impl Disk for TurnCache<'_> {
    fn snapshot(&self) -> DiskSnapshot {
        Disk::snapshot(self.disk)
    }
}

impl Read for TurnCache<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let rows = &mut self.rows.borrow_mut()[space as usize - 1];
        if let Some(cached) = rows.get(key) {
            return Ok(cached.clone());
        }
        let value = self.noted(self.disk.get(space, key))?;
        if rows.len() < ROWS_MAX && value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            rows.insert(key.to_vec(), value.clone());
        }
        Ok(value)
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
        let disk = self.disk;
        if count <= TRIED_READS || !self.noted((0..TRIED_READS).all(|at| read(disk, at))) || !disk.is_slow() {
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

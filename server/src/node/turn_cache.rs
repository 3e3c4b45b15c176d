//! A cache of the rows that are read during one turn.
//!
//! A write reads a row to decide and again to apply, and the requests of a turn often read the same
//! rows. During a turn nothing is written to the database: the changes are in the turn's batch. So
//! a cached row stays valid until the end of the turn.

use crate::disk::rocks::Rocks;
use meridian_core::storage::{Disk, DiskSnapshot, Read, Space, StorageError, Visit};
use std::cell::RefCell;
use std::collections::HashMap;

/// Maximum number of cached rows of a space. Further rows are read again each time.
const ROWS_MAX: usize = 4096;
/// Maximum bytes of a cached value. A longer one is read again each time.
const VALUE_BYTES_MAX: usize = 4096;

/// The rows of one space by their keys; `None` if there is no such row.
type Rows = HashMap<Vec<u8>, Option<Vec<u8>>>;

/// The database during one turn.
pub struct TurnCache<'a> {
    disk: &'a Rocks,
    rows: RefCell<[Rows; Space::ALL.len()]>,
}

impl<'a> TurnCache<'a> {
    /// Creates an empty cache.
    pub fn new(disk: &'a Rocks) -> Self {
        TurnCache { disk, rows: RefCell::default() }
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
        let value = self.disk.get(space, key)?;
        if rows.len() < ROWS_MAX && value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            rows.insert(key.to_vec(), value.clone());
        }
        Ok(value)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.disk.scan(space, prefix, from, visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.disk.scan_back(space, prefix, before, visit)
    }
}

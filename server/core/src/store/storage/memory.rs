//! The storage of tests and of the simulator.

use super::sorted::SortedRows;
use super::{Batch, Disk, DiskSnapshot, Look, Read, Space, Storage, StorageError, Visit};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The space and the key of a written row, and its value before that.
type ReplacedRow = (Space, Vec<u8>, Option<Vec<u8>>);

/// Sorted rows in memory. It can simulate crashes.
#[derive(Clone, Debug, Default)]
pub struct MemStorage {
    rows: SortedRows<Vec<u8>>,
    /// The replaced values of each batch since the last sync.
    unsynced: Vec<Vec<ReplacedRow>>,
}

impl MemStorage {
    /// Returns the number of batches that a crash can lose.
    pub fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Ends a sync that began after the first `batches` batches. Later batches are not durable yet.
    pub fn sync_first(&mut self, batches: usize) {
        self.unsynced.drain(..batches.min(self.unsynced.len()));
    }

    /// Simulates a power failure. Only the first `kept` of the batches that were not synced
    /// survive.
    pub fn crash(&mut self, kept: usize) {
        while self.unsynced.len() > kept {
            let Some(batch) = self.unsynced.pop() else { break };
            for (space, key, before) in batch.into_iter().rev() {
                self.rows.replace(space, &key, before);
            }
        }
        self.unsynced.clear();
    }

    /// Changes the value of a row with `damage`, to simulate bit rot. Does nothing if there is no
    /// such row.
    pub fn damage(&mut self, space: Space, key: &[u8], damage: impl FnOnce(&mut Vec<u8>)) {
        if let Some(value) = self.rows.of_mut(space).get_mut(key) {
            damage(value);
        }
    }

    /// Iterates over all rows of a space in ascending order.
    pub fn rows(&self, space: Space) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.rows.of(space).iter().map(|(key, value)| (key.as_slice(), value.as_slice()))
    }
}

impl Read for MemStorage {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.rows.of(space).get(key).into_iter().for_each(|value| look(value));
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        visit_all(self.rows.ascending(space, prefix, from), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        visit_all(self.rows.descending(space, prefix, before), visit)
    }
}

fn visit_all<'a>(
    rows: impl Iterator<Item = (&'a [u8], &'a Vec<u8>)>,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    for (key, value) in rows {
        if visit(key, value)?.is_break() {
            break;
        }
    }
    Ok(())
}

impl Disk for MemStorage {
    fn snapshot(&self) -> DiskSnapshot {
        Arc::new(MemStorage { rows: self.rows.clone(), unsynced: Vec::new() })
    }
}

impl Storage for MemStorage {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let mut replaced = Vec::with_capacity(batch.len());
        for (space, key, value) in batch.iter() {
            replaced.push((space, key.to_vec(), self.rows.replace(space, key, value.map(<[u8]>::to_vec))));
        }
        self.unsynced.push(replaced);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.unsynced.clear();
        Ok(())
    }
}

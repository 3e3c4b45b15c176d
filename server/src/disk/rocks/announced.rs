//! Writing in two steps. A batch is *announced* to the cache of rows, where its author can read it
//! at once. Later any thread writes it to RocksDB.

use super::Rocks;
use super::reading::{BeforeRead, Reading};
use super::row_cache::RowName;
use super::slot_lists;
use meridian_core::store::storage::{Batch, Look, Read, Space, StorageError, Visit};
use rocksdb::WriteBatch;

/// Maximum bytes that RocksDB adds to a row in a batch, and to the batch itself.
const ROW_HEAD_BYTES: usize = 12;

/// The rows as they will be when all announced batches are written.
#[derive(Clone, Copy)]
pub struct AnnouncedRows<'a> {
    /// The database.
    pub rocks: &'a Rocks,
    /// The version that it will have.
    pub version: u64,
    /// A function that writes the announced batches if they change rows with a prefix.
    pub write_if_changed: BeforeRead<'a>,
}

/// A batch that was announced, in the encoding of RocksDB.
pub struct AnnouncedBatch(WriteBatch);

impl Rocks {
    /// Shows a batch to the readers of later versions. It must be written when the database has
    /// the version `after`.
    pub fn announce(&self, batch: &Batch, after: u64) -> AnnouncedBatch {
        let bytes = self.0.meter.count(&self.0.db, batch);
        let mut rows = WriteBatch::with_capacity_bytes(bytes + (batch.len() + 1) * ROW_HEAD_BYTES);
        let families = Space::ALL.map(|space| self.0.family(space));
        for (space, key, value) in batch.iter() {
            if let Some((prefix, suffix)) = slot_lists::slot_row(space, key) {
                let changed = |list: Option<&[u8]>| list.map(|list| slot_lists::changed(list, suffix, value));
                self.0.rows.change(RowName::of_slots(prefix), after + 1, changed);
            } else if let Some(name) = RowName::of(space, key) {
                self.0.rows.change(name, after + 1, |_| value);
            }
            match value {
                Some(value) => rows.put_cf(families[space as usize - 1], key, value),
                None => rows.delete_cf(families[space as usize - 1], key),
            }
        }
        AnnouncedBatch(rows)
    }

    /// Writes the next announced batch.
    ///
    /// # Errors
    /// As [`Rocks::write_batch`].
    pub fn write_announced(&self, AnnouncedBatch(rows): AnnouncedBatch) -> Result<(), StorageError> {
        if rows.is_empty() {
            Ok(())
        } else {
            self.0.db.write(rows).map_err(|error| self.0.other_error(&error))
        }
    }
}

impl AnnouncedRows<'_> {
    fn reading(&self) -> Reading<'_> {
        Reading { before: self.write_if_changed, ..self.rocks.0.reading(self.version) }
    }
}

impl Read for AnnouncedRows<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.rocks.0.look_cached(space, key, self.reading(), look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.rocks.0.scan_cached(space, prefix, from, self.reading(), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.rocks.0.scan_back(space, prefix, before, self.reading(), visit)
    }
}

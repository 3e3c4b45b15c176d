//! The part of a key that clients see: its rows without the generations that have expired.

use super::View;
use crate::base::expiry::Generation;
use crate::causal::cell::{Cell, Sibling};
use crate::store::counts::KeyCounts;
use crate::store::range_tombstones::HIDDEN_ROWS_MAX;
use crate::store::rows::{self, Narrowed, RowContent};
use crate::store::storage::{Look, Read, Space, StorageError, Visit};
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::ops::ControlFlow;

/// A key with all its generations. Reading through it uses the counts to skip rows.
pub(crate) struct StoredKey<'a> {
    view: View<'a>,
    counts: OnceCell<Option<KeyCounts>>,
    /// The generation below which scans may leave rows out.
    floor: Generation,
}

impl<'a> StoredKey<'a> {
    pub(crate) fn new(view: View<'a>) -> StoredKey<'a> {
        StoredKey { view, counts: OnceCell::new(), floor: Generation::FIRST }
    }

    /// Returns the same key for a reader that needs no generation below `floor`.
    pub(crate) fn from(&self, floor: Generation) -> StoredKey<'a> {
        StoredKey { view: self.view, counts: self.counts.clone(), floor }
    }

    /// Returns the view of the rows.
    pub(crate) fn view(&self) -> View<'_> {
        View { disk: self, counts: Some(&self.counts), ..self.view }
    }

    /// Runs a scan that needs no generation below `floor`. Those of the key's own slots, which
    /// strings make too, do not read the counts.
    fn narrowed(
        &self,
        floor: Generation,
        prefix: &[u8],
        scan: impl FnOnce(&dyn Read) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let View { disk, key_ref: key, .. } = self.view;
        match rows::split_slot(prefix).map_or_else(|| self.view().counts(), |_| Ok(None))? {
            Some(counts) => scan(&Narrowed { disk, key, counts, floor }),
            None => scan(disk),
        }
    }
}

impl Read for StoredKey<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.view.disk.look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.narrowed(self.floor, prefix, |rows| rows.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.narrowed(self.floor, prefix, |rows| rows.scan_back(space, prefix, before, visit))
    }
}

/// A key, divided into what it shows and what it hides. Reading through it skips the hidden rows
/// of [`Space::Cell`].
pub(crate) struct ShownKey<'a> {
    /// All rows, hidden or not.
    pub(crate) stored: StoredKey<'a>,
    /// The generation below which everything is hidden.
    pub(crate) floor: Generation,
    /// The hidden siblings of the head.
    pub(crate) hidden: Cell<Sibling>,
}

impl<'a> ShownKey<'a> {
    /// Reads the head of a key. Returns the key, and the siblings that it shows.
    pub(crate) fn open(stored: View<'a>) -> Result<(ShownKey<'a>, Cell<Sibling>), StorageError> {
        Ok(ShownKey::with_head(stored, stored.head()?))
    }

    /// Like [`ShownKey::open`], with a head that was read already.
    pub(crate) fn with_head(stored: View<'a>, mut head: Cell<Sibling>) -> (ShownKey<'a>, Cell<Sibling>) {
        let floor = head.floor(stored.now);
        let hidden = head.take(|_, sibling| sibling.generation < floor);
        (ShownKey { stored: StoredKey::new(stored), floor, hidden }, head)
    }

    /// Returns the view of the rows that are not hidden.
    pub(crate) fn view(&self) -> View<'_> {
        let stored = self.stored.view();
        if self.hidden.is_empty() { stored } else { View { disk: self, floor: self.floor, ..stored } }
    }

    /// True if the whole key has expired.
    pub(crate) fn is_expired(&self) -> bool {
        self.floor == Generation::END
    }

    /// Returns the value of a row without what is hidden; `None` if nothing is left.
    fn shown(&self, row: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut content = RowContent::open(self.stored.view.origins, Space::Cell, row, value)?;
        content.hide_below(self.floor);
        Ok(content.to_row(self.stored.view.origins, Space::Cell, row))
    }

    /// Runs a scan of the stored rows, and passes the shown ones on to `visit`.
    fn filter(
        &self,
        space: Space,
        visit: Visit<'_>,
        prefix: &[u8],
        scan: impl FnOnce(&dyn Read, Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        assert_eq!(space, Space::Cell, "a key has one row in other spaces");
        if self.is_expired() {
            return Ok(());
        }
        let mut skipped = 0;
        let mut visit_stored = |row: &[u8], value: &[u8]| {
            if let Some(value) = self.shown(row, value)? {
                return visit(row, &value);
            }
            skipped += 1;
            // With counts, only a read of all members or fields comes here, and has no limit.
            if skipped > HIDDEN_ROWS_MAX && self.stored.view().counts()?.is_none() {
                Err(StorageError::NotPurged)
            } else {
                Ok(ControlFlow::Continue(()))
            }
        };
        self.stored.narrowed(self.floor, prefix, |rows| scan(rows, &mut visit_stored))
    }
}

impl Read for ShownKey<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        if space != Space::Cell {
            return self.stored.look(space, key, look);
        }
        if let Some(stored) = self.stored.get(space, key)? {
            self.shown(key, &stored)?.as_deref().into_iter().for_each(look);
        }
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.filter(space, visit, prefix, |rows, visit| rows.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.filter(space, visit, prefix, |rows, visit| rows.scan_back(space, prefix, before, visit))
    }
}

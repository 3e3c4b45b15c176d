//! The part of a key that clients see: its rows without the generations that have expired.

use super::View;
use crate::cell::{Cell, Sibling};
use crate::expiry::Generation;
use crate::range_tombstones::HIDDEN_ROWS_MAX;
use crate::rows::RowContent;
use crate::storage::{Read, Space, StorageError, Visit};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A key, divided into what it shows and what it hides. Reading through it skips the hidden rows
/// of [`Space::Cell`].
pub(crate) struct ShownKey<'a> {
    /// The view of all rows, hidden or not.
    pub(crate) stored: View<'a>,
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
        (ShownKey { stored, floor, hidden }, head)
    }

    /// Returns the view of the rows that are not hidden.
    pub(crate) fn view(&self) -> View<'_> {
        if self.hidden.is_empty() { self.stored } else { View { disk: self, hides: true, ..self.stored } }
    }

    /// True if the whole key has expired.
    pub(crate) fn is_expired(&self) -> bool {
        self.floor == Generation::END
    }

    /// Returns the value of a row without what is hidden; `None` if nothing is left.
    fn shown(&self, row: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut content = RowContent::open(self.stored.origins, Space::Cell, row, value)?;
        content.hide_below(self.floor);
        Ok(content.to_row(self.stored.origins, Space::Cell, row))
    }

    /// Runs a scan of the stored rows, and passes the shown ones on to `visit`.
    fn filter(
        &self,
        space: Space,
        visit: Visit<'_>,
        scan: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        assert_eq!(space, Space::Cell, "a key has one row in other spaces");
        if self.is_expired() {
            return Ok(());
        }
        let mut skipped = 0;
        scan(&mut |row, value| {
            if let Some(value) = self.shown(row, value)? {
                return visit(row, &value);
            }
            skipped += 1;
            if skipped > HIDDEN_ROWS_MAX {
                Err(StorageError::NotPurged)
            } else {
                Ok(ControlFlow::Continue(()))
            }
        })
    }
}

impl Read for ShownKey<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self.stored.disk.get(space, key)? {
            Some(value) if space == Space::Cell => self.shown(key, &value),
            value => Ok(value),
        }
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.filter(space, visit, |visit| self.stored.disk.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.filter(space, visit, |visit| self.stored.disk.scan_back(space, prefix, before, visit))
    }
}

//! The changes that a turn has made so far.

use crate::store::rows::Origins;
use crate::store::storage::{Batch, Overlay, Read, StorageError};

/// The changes of a turn: the disk before the turn, and the batch on top of it.
pub struct Draft<'a> {
    /// The disk before the turn.
    pub disk: &'a dyn Read,
    /// The changes of the turn so far.
    pub batch: &'a mut Batch,
    /// The short numbers that stand for origins in stored rows. New ones are written with the
    /// batch.
    pub origins: &'a mut Origins,
}

impl Draft<'_> {
    /// Returns the rows as the turn sees them.
    pub fn rows(&self) -> Overlay<'_> {
        Overlay { disk: self.disk, batch: self.batch }
    }

    /// Runs `change`. If it fails, everything that it has changed is rolled back.
    pub(super) fn atomically<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let numbered = self.origins.len();
        let changed = change(self);
        match changed {
            Ok(_) => self.batch.keep(),
            Err(_) => {
                self.batch.roll_back();
                self.origins.truncate(numbered);
            }
        }
        changed
    }
}

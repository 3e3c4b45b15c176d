//! Purging the rows that a [range tombstone](crate::store::range_tombstones) hides.

use super::first_count::portion;
use super::{Draft, PurgeProgress, Replica};
use crate::store::range_tombstones::RangeTombstone;
use crate::store::rows::{self, HeadRow, KeyRef};
use crate::store::storage::{Read, Space, StorageError};

impl Replica {
    /// Purges rows that the oldest range tombstone hides, or else the oldest wipe, reading at most
    /// `rows_max`. After the last row, the range tombstone is deleted.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(crate) fn purge_hidden(
        &mut self,
        draft: &mut Draft<'_>,
        rows_max: usize,
    ) -> Result<(), StorageError> {
        let Some(tombstone) = self.range_tombstones.first().cloned() else {
            return self.purge_wiped(draft, rows_max);
        };
        let PurgeProgress { range, from, mut kept } = self.purge_progress.take().unwrap_or_default();
        let Some(prefix) = tombstone.prefixes().get::<usize>(range) else {
            return self.finish_purge(draft, &tombstone, kept);
        };
        let (found, next) = portion(draft, Space::Cell, prefix, &from, rows_max)?;
        let key = KeyRef::key(self.shard, &tombstone.bucket, &tombstone.key);
        let (mut tally, wipes) = (self.tally(), &mut self.range_tombstones.wipes.clone());
        draft.atomically(|draft| {
            let mut edit = self.edit(draft, &mut tally, wipes);
            let existed = edit.has_key(key)?;
            for (row, stored) in found {
                let before = edit.read(|rows| rows.left(Space::Cell, &row, &stored))?;
                let mut after = before.clone();
                self.range_tombstones.hide(&row, &mut after);
                kept |= after.canonical().is_some();
                if after != before {
                    edit.settle_content(Space::Cell, row.clone(), &stored)?;
                    edit.writer().content(Space::Cell, row, &before, &after);
                }
            }
            edit.count_rows()?;
            edit.count_key(key, existed, edit.has_key(key)?)
        })?;
        self.apply_tally(tally);
        let range = range + usize::from(next.is_none());
        self.purge_progress = Some(PurgeProgress { range, from: next.unwrap_or_default(), kept });
        Ok(())
    }

    /// Deletes a range tombstone after its rows are purged. If the key has no content left, this
    /// also deletes the placeholder of its head.
    fn finish_purge(
        &mut self,
        draft: &mut Draft<'_>,
        tombstone: &RangeTombstone,
        kept: bool,
    ) -> Result<(), StorageError> {
        let (mut tally, wipes) = (self.tally(), &mut self.range_tombstones.wipes.clone());
        let key = KeyRef::key(self.shard, &tombstone.bucket, &tombstone.key);
        draft.atomically(|draft| {
            let mut edit = self.edit(draft, &mut tally, wipes);
            if rows::head_row(&edit.rows(), edit.draft.origins, key)? == HeadRow::Placeholder {
                if self.range_tombstones.is_counted {
                    edit.update_placeholder(key, HeadRow::Placeholder)?;
                } else if !kept && !edit.read(|rows| has_content_left(rows, key, tombstone))? {
                    edit.writer().set_placeholder(key, false);
                }
            }
            rows::delete_range_tombstone(edit.draft.batch, self.shard, tombstone.name);
            Ok(())
        })?;
        self.apply_tally(tally);
        self.range_tombstones.remove_first();
        Ok(())
    }
}

/// True if a key has content after a range tombstone was purged that left none in its range. If the
/// live rows of the range tombstone are known, only these are read in its range: on disk, there may
/// still be traces of as many deleted rows.
fn has_content_left(
    rows: &dyn Read,
    key: KeyRef<'_>,
    tombstone: &RangeTombstone,
) -> Result<bool, StorageError> {
    let Some(live_rows) = tombstone.live_rows() else { return Ok(rows::parts(rows, key)?.any()) };
    for row in live_rows {
        if rows.get(Space::Cell, row)?.is_some() {
            return Ok(true);
        }
    }
    rows::any_beside(rows, key, tombstone.prefixes())
}

//! The first count of a replica's rows, which formats before 10 have not counted. From then on each
//! change keeps the [counts](crate::store::counts) right.

use super::edit::Edit;
use super::{Draft, Replica};
use crate::store::counts::{Coverage, Weight};
use crate::store::rows::{self, KeyRef, RowContent};
use crate::store::storage::{Batch, Read as _, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

impl Replica {
    /// Begins the first count, if the replica has not begun it. Returns true then.
    pub(crate) fn begin_first_count(&mut self, batch: &mut Batch) -> bool {
        if self.coverage != Coverage::Nothing || self.is_out_of_service() {
            return false;
        }
        self.count_if_empty(batch);
        if self.coverage == Coverage::Nothing {
            self.coverage = Coverage::Cells(Vec::new());
            rows::put_coverage(batch, self.shard, &self.coverage);
            batch.keep();
        }
        true
    }

    /// Ends the first count of a replica that has no rows yet. Those that arrive are then counted
    /// at once: a large list cannot be used without its order.
    pub(crate) fn count_if_empty(&mut self, batch: &mut Batch) {
        if self.vector.is_empty() {
            self.coverage = Coverage::All;
            self.range_tombstones.is_counted = true;
            rows::put_coverage(batch, self.shard, &self.coverage);
            batch.keep();
        }
    }

    /// True while the first count is under way.
    pub(crate) fn is_in_first_count(&self) -> bool {
        matches!(self.coverage, Coverage::Cells(_) | Coverage::Heads(_))
    }

    /// Continues the first count with at most `rows_max` rows.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(crate) fn continue_first_count(
        &mut self,
        draft: &mut Draft<'_>,
        rows_max: usize,
    ) -> Result<(), StorageError> {
        let (space, from) = match &self.coverage {
            Coverage::Cells(from) => (Space::Cell, from),
            Coverage::Heads(from) => (Space::Head, from),
            Coverage::Nothing | Coverage::All => return Ok(()),
        };
        let (found, next) = portion(draft, space, &self.shard.0.to_be_bytes(), from, rows_max)?;
        let coverage = match (space, next) {
            (Space::Cell, Some(next)) => Coverage::Cells(next),
            (Space::Cell, None) => Coverage::Heads(Vec::new()),
            (_, Some(next)) => Coverage::Heads(next),
            (_, None) => Coverage::All,
        };
        let (tally, wipes) = (&mut self.tally(), &mut self.range_tombstones.wipes.clone());
        draft.atomically(|draft| {
            rows::put_coverage(draft.batch, self.shard, &coverage);
            let mut edit = Edit { coverage: &coverage, ..self.edit(draft, tally, wipes) };
            for (row, stored) in found {
                if space == Space::Cell {
                    let weight = edit.read(|rows| rows.left(space, &row, &stored))?.weight();
                    edit.tally.weigh(space, &row, Weight::Absent, weight.max(Weight::Dead));
                } else if let Some((shard, bucket, key)) = rows::owner(space, &row) {
                    let key = KeyRef::key(shard, &bucket, &key);
                    let exists = edit.has_key(key)?;
                    edit.count_key(key, exists.map(|_| false), exists)?;
                }
            }
            edit.count_rows()
        })?;
        self.range_tombstones.is_counted = coverage == Coverage::All;
        self.coverage = coverage;
        Ok(())
    }
}

/// The rows of a portion with their content, and the row at which the next portion begins.
pub(super) type Portion = (Vec<(Vec<u8>, RowContent)>, Option<Vec<u8>>);

/// Reads the rows with a prefix from `from` on: at most `rows_max`, and fewer if they are large.
pub(super) fn portion(
    draft: &Draft<'_>,
    space: Space,
    prefix: &[u8],
    from: &[u8],
    rows_max: usize,
) -> Result<Portion, StorageError> {
    let (mut found, mut next, mut is_full) = (Vec::new(), None, false);
    let mut limit = rows::ScanLimit::rows(rows_max);
    draft.rows().scan(space, prefix, from, &mut |row, value| {
        if is_full {
            next = Some(row.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        found.push((row.to_vec(), RowContent::open(draft.origins, space, row, value)?));
        is_full = limit.count(row.len() + value.len()).is_break();
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, next))
}

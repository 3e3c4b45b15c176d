//! The rows of a replica while a step changes them, with what follows from each change: the
//! [counts](crate::store::counts), the placeholders of heads, and settling what
//! [wipes](crate::store::wipes) hide.

use super::Draft;
use crate::base::expiry::Generation;
use crate::base::id::ShardId;
use crate::causal::cell::{Cell, Sibling};
use crate::store::counts::{Counted, Coverage, KeyCounts, Weight};
use crate::store::rows::{self, CellWriter, CountedRow, HeadRow, KeyRef, Reweighed, RowContent, Tally};
use crate::store::storage::{Overlay, Read, Space, StorageError};
use crate::store::wipes::{WipedRows, Wipes};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A step that changes the rows of a replica.
pub(super) struct Edit<'a, 'd> {
    pub(super) shard: ShardId,
    pub(super) draft: &'a mut Draft<'d>,
    pub(super) tally: &'a mut Tally,
    /// The wipes, including those of this step.
    pub(super) wipes: &'a mut Wipes,
    pub(super) coverage: &'a Coverage,
    /// Number of rows beyond which a key is large.
    pub(super) rows_max: usize,
}

/// The first and the last weight of each changed row of a field.
type FieldChanges<'a> = BTreeMap<&'a [u8], (Weight, Weight)>;

impl Edit<'_, '_> {
    pub(super) fn writer(&mut self) -> CellWriter<'_> {
        CellWriter { batch: self.draft.batch, origins: self.draft.origins, tally: self.tally }
    }

    /// Reads the rows without what the wipes hide.
    pub(super) fn read<T>(&self, read: impl FnOnce(&WipedRows<'_>) -> T) -> T {
        read(&WipedRows { disk: &self.draft.rows(), origins: self.draft.origins, wipes: self.wipes })
    }

    /// Returns the stored rows.
    pub(super) fn rows(&self) -> Overlay<'_> {
        self.draft.rows()
    }

    // -- settling ---------------------------------------------------------------------------------

    /// Deletes what the wipes hide from a row. `row` is called only if there are wipes.
    pub(super) fn settle(&mut self, row: impl FnOnce() -> (Space, Vec<u8>)) -> Result<(), StorageError> {
        if self.wipes.all().is_empty() {
            return Ok(());
        }
        let (space, row) = row();
        if self.wipes.covering(space, &row).next().is_none() {
            return Ok(());
        }
        let stored = rows::get_content(&self.rows(), self.draft.origins, space, &row)?;
        self.settle_content(space, row, &stored)
    }

    /// Like [`Edit::settle`], for a row that was read already.
    pub(super) fn settle_content(
        &mut self,
        space: Space,
        row: Vec<u8>,
        stored: &RowContent,
    ) -> Result<(), StorageError> {
        let left = self.read(|rows| rows.left(space, &row, stored))?;
        if left != *stored {
            let known = self.tally.reweighed.len();
            self.writer().content(space, row, stored, &left);
            self.tally.reweighed[known..].iter_mut().for_each(|change| change.is_settled = true);
        }
        Ok(())
    }

    /// Settles all rows of a counter.
    pub(super) fn settle_counter(&mut self, counter: KeyRef<'_>) -> Result<(), StorageError> {
        if self.wipes.all().is_empty() || !self.wipes.overlap(Space::Cell, &counter.slots()) {
            return Ok(());
        }
        let mut found = Vec::new();
        for prefix in [counter.slots(), counter.doubles()] {
            self.rows().scan(Space::Cell, &prefix, &[], &mut |row, value| {
                found.push((row.to_vec(), RowContent::open(self.draft.origins, Space::Cell, row, value)?));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        found.into_iter().try_for_each(|(row, stored)| self.settle_content(Space::Cell, row, &stored))
    }

    // -- keys -------------------------------------------------------------------------------------

    /// Tells whether a key exists; `None` unless its database counts it.
    pub(super) fn has_key(&self, key: KeyRef<'_>) -> Result<Option<bool>, StorageError> {
        self.is_counted(key).then(|| self.read(|rows| rows.has_key(key))).transpose()
    }

    /// Like [`Edit::has_key`], given the settled row of the key's head.
    pub(super) fn has_key_with(
        &self,
        key: KeyRef<'_>,
        head: Option<&Cell<Sibling>>,
    ) -> Result<Option<bool>, StorageError> {
        let has_key = || self.read(|rows| rows.has_key_with(key, head.map(Cell::has_value)));
        self.is_counted(key).then(has_key).transpose()
    }

    fn is_counted(&self, key: KeyRef<'_>) -> bool {
        key.bucket.database().is_some()
            && (*self.coverage == Coverage::All || self.coverage.has(Space::Head, &key.head().1))
    }

    /// Counts a key that a change has created or removed, given [`Edit::has_key`] before and after.
    pub(super) fn count_key(
        &mut self,
        key: KeyRef<'_>,
        before: Option<bool>,
        after: Option<bool>,
    ) -> Result<(), StorageError> {
        if before != after {
            let count = rows::get_key_count(&self.rows(), self.shard, key.bucket)?;
            let count = count.checked_add_signed(if after == Some(true) { 1 } else { -1 });
            rows::put_key_count(
                self.draft.batch,
                self.shard,
                key.bucket,
                count.ok_or_else(|| rows::wrong_counts(key))?,
            );
        }
        Ok(())
    }

    /// Ends the change of a key whose rows are counted. `existed` is [`Edit::has_key`] before it.
    pub(super) fn finish_key(&mut self, key: KeyRef<'_>, existed: Option<bool>) -> Result<(), StorageError> {
        self.settle(|| key.head())?;
        let row = rows::head_row(&self.rows(), self.draft.origins, key)?;
        self.update_placeholder(key, row)?;
        self.count_key(key, existed, self.has_key(key)?)
    }

    /// Writes or deletes the placeholder of a key's head, depending on whether the key has content.
    /// `row` is the present state of the head's row. A head without a type goes into the index of
    /// leftovers.
    pub(super) fn update_placeholder(&mut self, key: KeyRef<'_>, row: HeadRow) -> Result<(), StorageError> {
        if row == HeadRow::Times {
            self.writer().index_head(key);
        }
        if matches!(row, HeadRow::Head | HeadRow::Times) {
            return Ok(());
        }
        let parts = self.read(|rows| match self.complete_counts(key)? {
            Some(counts) => rows::counted_parts(rows, key, counts.from(Generation::FIRST)),
            None => rows::parts(rows, key),
        })?;
        if parts.any() != (row == HeadRow::Placeholder) {
            self.writer().set_placeholder(key, parts.any());
        }
        Ok(())
    }

    // -- members and fields -----------------------------------------------------------------------

    /// Reads the counts of a key, if they cover all its rows and all changes so far.
    pub(super) fn complete_counts(&self, key: KeyRef<'_>) -> Result<Option<KeyCounts>, StorageError> {
        let are_complete = *self.coverage == Coverage::All && self.tally.reweighed.is_empty();
        are_complete.then(|| self.read(|rows| rows.counts(key))).transpose()
    }

    /// Adds the changes of rows since the last call to the counts and the order of their keys.
    pub(super) fn count_rows(&mut self) -> Result<(), StorageError> {
        let changes = core::mem::take(&mut self.tally.reweighed);
        let covered = changes.iter().filter(|change| self.coverage.has(Space::Cell, &change.row));
        let mut counted: Vec<_> = covered.filter_map(|it| Some((CountedRow::of(&it.row)?, it))).collect();
        counted.sort_by_key(|(row, _)| row.key);
        for of_key in counted.chunk_by(|(one, _), (other, _)| one.key == other.key) {
            let (row, change) = of_key[0];
            let invalid =
                || StorageError::Corrupt { space: Space::Cell, key: change.row.clone(), why: "invalid key" };
            let (_, bucket, key) = rows::owner(Space::Cell, &change.row).ok_or_else(invalid)?;
            let key = KeyRef::key(self.shard, &bucket, &key);
            let mut counts = self.read(|rows| rows.counts(key))?;
            self.count_changes(&mut counts, of_key)?.ok_or_else(|| rows::wrong_counts(key))?;
            rows::put_counts(self.draft.batch, row.key, &counts);
        }
        self.reorder()
    }

    /// Counts the changes of one key. Returns `None` if the counts lack a row that was there.
    fn count_changes(
        &mut self,
        counts: &mut KeyCounts,
        changes: &[(CountedRow<'_>, &Reweighed)],
    ) -> Result<Option<()>, StorageError> {
        let had_slots = counts.from(Generation::FIRST).of(Counted::Slots) > 0;
        let mut fields: BTreeMap<&[u8], FieldChanges<'_>> = BTreeMap::new();
        let mut is_sound = true;
        for (row, Reweighed { row: bytes, before, after, is_settled }) in changes {
            if let Weight::Live(generation) = *before
                && counts.has_index
            {
                row.delete_entry(self.draft.batch, generation);
            }
            if !is_settled {
                is_sound &= self.reweigh(counts, row.counted, *before, *after, Some(*row));
                if let Some(field) = row.field.filter(|_| *before.max(after) > Weight::Dead) {
                    fields.entry(field).or_default().entry(bytes).or_insert((*before, *after)).1 = *after;
                }
            }
            let [had, has] = [before, after].map(|weight| u64::from(*weight != Weight::Absent));
            is_sound &= counts.rows >= had;
            counts.rows = (counts.rows + has).saturating_sub(had);
        }
        for (field, changed) in fields {
            let rest = self.rest_of_field(changes[0].0.key, field, &changed, had_slots)?;
            let before = changed.values().fold(rest, |highest, (before, _)| highest.max(*before));
            let after = changed.values().fold(rest, |highest, (_, after)| highest.max(*after));
            is_sound &= self.reweigh(counts, Counted::Fields, before, after, None);
        }
        Ok(is_sound.then_some(()))
    }

    /// Moves a row or a field from one generation to another. Returns false if it was not counted.
    fn reweigh(
        &mut self,
        counts: &mut KeyCounts,
        counted: Counted,
        before: Weight,
        after: Weight,
        row: Option<CountedRow<'_>>,
    ) -> bool {
        if let Weight::Live(generation) = after
            && counts.add(generation, counted, self.rows_max)
            && let Some(row) = row
        {
            row.put_entry(self.draft.batch, generation);
        }
        if let Weight::Live(generation) = before { counts.take(generation, counted).is_some() } else { true }
    }

    /// Returns the highest weight among the counted rows of a field that have not changed.
    fn rest_of_field(
        &self,
        key: &[u8],
        field: &[u8],
        changed: &FieldChanges<'_>,
        has_slots: bool,
    ) -> Result<Weight, StorageError> {
        let [head, slots] = rows::rows_of_field(key, field);
        let counts = |row: &[u8]| {
            !changed.contains_key(row) && self.coverage.has(Space::Cell, row) && CountedRow::of(row).is_some()
        };
        self.read(|rows| {
            let mut highest = Weight::Absent;
            if counts(&head) {
                highest = rows::get_content(rows, rows.origins, Space::Cell, &head)?.weight();
            }
            if has_slots {
                rows.scan(Space::Cell, &slots, &[], &mut |row, value| {
                    if counts(row) {
                        highest =
                            highest.max(RowContent::open(rows.origins, Space::Cell, row, value)?.weight());
                    }
                    Ok(ControlFlow::Continue(()))
                })?;
            }
            Ok(highest)
        })
    }
}

//! Applying a [wipe](crate::store::wipes), and purging its rows.

use super::edit::Edit;
use super::first_count::portion;
use super::receipts::Receipts;
use super::survivors::Survivors;
use super::{Draft, Replica};
use crate::base::expiry::Generation;
use crate::base::name::{Bucket, Key};
use crate::base::path::{Field, Path, PathKind};
use crate::base::planted::Bug;
use crate::causal::context::Seen;
use crate::causal::delta::{Delta, SlotEnd, Spared};
use crate::store::counts::{Coverage, Weight};
use crate::store::rows::{self, KeyRef, RowContent, WipeRow};
use crate::store::storage::{Space, StorageError};
use crate::store::wipes::Wipe;
use crate::types::counter;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The row at which the purge of a wipe continues.
#[derive(Clone, Debug, Default)]
pub(super) struct WipeProgress {
    name: (u64, u32),
    range: usize,
    from: Vec<u8>,
}

impl Replica {
    /// Applies a wipe of a delta: of a key, or else of the whole bucket.
    pub(super) fn wipe(
        &self,
        edit: &mut Edit<'_, '_>,
        delta: &Delta,
        (bucket, key): (&Bucket, Option<&Key>),
        below: Generation,
        end: SlotEnd,
        spared: Option<&Spared>,
    ) -> Result<(), StorageError> {
        let seen = Seen::all_of(&self.past_of(delta));
        let number = self.vector.deltas().wrapping_add(1);
        let last = edit.wipes.all().last().map(|wipe| wipe.row.name).filter(|name| name.0 == number);
        let name = (number, last.map_or(0, |(_, place)| place + 1));
        let row = WipeRow {
            name,
            bucket: bucket.clone(),
            key: key.cloned(),
            seen,
            below,
            end,
            spared: spared.cloned(),
        };
        edit.count_rows()?;
        if !self.config.planted.has(Bug::TombstoneForgotten) {
            rows::put_wipe(edit.draft.batch, self.shard, &row);
        }
        let wipe = Wipe::new(self.shard, row);
        let survivors = self.survivors(&edit.rows(), edit.draft.origins, &wipe)?;
        let survivors = survivors.expect("the gate lets only a wipe through whose survivors are known");
        for replaced in edit.wipes.add(wipe.clone()) {
            rows::delete_wipe(edit.draft.batch, self.shard, replaced.row.name);
        }
        match key.map(|key| KeyRef::key(self.shard, bucket, key)) {
            _ if self.coverage == Coverage::Nothing => {}
            None => rows::put_key_count(edit.draft.batch, self.shard, bucket, 0),
            Some(key) => {
                let mut counts = edit.read(|rows| rows.counts(key))?;
                let before = counts.forest.clone();
                let has_slots = self.coverage.may_have_ranked_slots(&counts);
                if spared.is_some_and(|it| it.kind == PathKind::Stream) {
                    counts.wipe_entries(below);
                } else {
                    counts.wipe(below);
                }
                if self.config.planted.has(Bug::WipeKeepsOrder) {
                    counts.forest = before;
                } else if let Some(spared) = spared.filter(|it| it.kind != PathKind::Sorted) {
                    edit.keep_range(key, spared, &before, &mut counts.forest)?;
                }
                rows::put_counts(edit.draft.batch, &key.all_parts(), &counts);
                if let Some(spared) = spared.filter(|it| it.kind == PathKind::Sorted) {
                    keep_members(edit, key, &spared.names, has_slots)?;
                }
                edit.count_rows()?;
            }
        }
        for (name, survivors) in survivors {
            let of = KeyRef::key(self.shard, bucket, &name);
            self.keep_survivors(edit, &wipe, of, survivors)?;
            if key.is_none() {
                edit.finish_key(of, edit.has_key(of)?.map(|_| false))?;
            }
        }
        Ok(())
    }

    /// Settles the rows of a key that a wipe leaves, and counts them again.
    fn keep_survivors(
        &self,
        edit: &mut Edit<'_, '_>,
        wipe: &Wipe,
        key: KeyRef<'_>,
        Survivors { rows: written, mut slots }: Survivors,
    ) -> Result<(), StorageError> {
        slots.retain(|(path, id), _| wipe.covers(Space::Cell, &key.at(path).slot(*id)));
        let resets = wipe.row.end == SlotEnd::Reset && !self.config.planted.has(Bug::WipeKeepsTotals);
        for ((path, id), seen) in &slots {
            let counter = key.at(path);
            edit.settle_counter(counter)?;
            let before = rows::get_slot(&edit.rows(), counter, *id)?;
            if let Some(slot) = before.filter(|slot| resets && slot.generation < wipe.row.below) {
                edit.writer().slot(counter, *id, before, Some(counter::reset(slot, *seen)));
            }
        }
        for path in slots.keys().map(|(path, _)| path).collect::<BTreeSet<_>>() {
            Receipts { edit, installs: false }.recount(key.at(path))?;
        }
        for row in written.into_iter().filter(|row| wipe.covers(Space::Cell, row)) {
            count_again(edit, &row, wipe.row.below)?;
        }
        edit.count_rows()
    }

    /// Purges at most `rows_max` rows of the oldest wipe. After the last one, the wipe is deleted.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(super) fn purge_wiped(&mut self, draft: &mut Draft<'_>, rows_max: usize) -> Result<(), StorageError> {
        let mut wipes = self.range_tombstones.wipes.clone();
        let Some(Wipe { row: WipeRow { name, .. }, ranges }) = wipes.all().first().cloned() else {
            return Ok(());
        };
        if self.wipe_progress.name != name {
            self.wipe_progress = WipeProgress { name, ..WipeProgress::default() };
        }
        let range = self.wipe_progress.range;
        let Some((space, prefix)) = ranges.get(range) else {
            rows::delete_wipe(draft.batch, self.shard, name);
            draft.batch.keep();
            self.range_tombstones.wipes.remove_first();
            self.wipe_progress = WipeProgress::default();
            return Ok(());
        };
        let (found, next) = portion(draft, *space, prefix, &self.wipe_progress.from, rows_max)?;
        let mut tally = self.tally();
        draft.atomically(|draft| {
            let edit = &mut self.edit(draft, &mut tally, &mut wipes);
            found.into_iter().try_for_each(|(row, stored)| purge_row(edit, *space, row, &stored))?;
            edit.count_rows()
        })?;
        self.apply_tally(tally);
        let range = range + usize::from(next.is_none());
        self.wipe_progress = WipeProgress { name, range, from: next.unwrap_or_default() };
        Ok(())
    }
}

/// Counts the members of a sorted set again that a wipe spares.
fn keep_members(
    edit: &mut Edit<'_, '_>,
    key: KeyRef<'_>,
    names: &[Field],
    has_slots: bool,
) -> Result<(), StorageError> {
    for path in names.iter().cloned().map(Path::ranked) {
        let member = key.at(&path);
        count_again(edit, &member.head().1, Generation::END)?;
        if has_slots {
            edit.settle_counter(member)?;
            for (id, _) in rows::slots(&edit.rows(), member)? {
                count_again(edit, &member.slot(id), Generation::END)?;
            }
        }
    }
    Ok(())
}

/// Settles a row that stays, and counts it again after a wipe of the generations `below`.
fn count_again(edit: &mut Edit<'_, '_>, row: &[u8], below: Generation) -> Result<(), StorageError> {
    edit.settle(|| (Space::Cell, row.to_vec()))?;
    edit.tally.rank(row);
    let weight = rows::get_content(&edit.rows(), edit.draft.origins, Space::Cell, row)?.weight();
    if (Weight::Live(Generation::FIRST)..Weight::Live(below)).contains(&weight) {
        edit.tally.weigh(Space::Cell, row, Weight::Dead, weight);
    }
    Ok(())
}

/// Settles a row. `stored` is its content at the beginning of the portion.
fn purge_row(
    edit: &mut Edit<'_, '_>,
    space: Space,
    row: Vec<u8>,
    stored: &RowContent,
) -> Result<(), StorageError> {
    let is_placeholder = matches!(stored, RowContent::Head(cell) if cell.is_empty());
    let is_double = matches!(stored, RowContent::Double(_));
    match (is_placeholder || is_double).then(|| rows::location(space, &row)).flatten() {
        Some((shard, bucket, key, _)) if is_placeholder => {
            edit.update_placeholder(KeyRef::key(shard, &bucket, &key), rows::HeadRow::Placeholder)
        }
        Some((shard, bucket, key, path)) => {
            Receipts { edit, installs: false }.recount(KeyRef::key(shard, &bucket, &key).at(&path))
        }
        None => edit.settle_content(space, row, stored),
    }
}

//! Applying a delta: the function that changes cells.

use super::edit::Edit;
use super::receipts::Receipts;
use super::{Draft, Replica, ReplicaStatus};
use crate::base::expiry::Generation;
use crate::base::id::{Dot, Seq};
use crate::base::name::Member;
use crate::base::path::{PathKind, ROOT};
use crate::base::planted::Bug;
use crate::causal::cell::{Cell, RunningTotal, Sibling, Slot, SlotId, SlotSeen, SlotUnit};
use crate::causal::context::Seen;
use crate::causal::delta::{Change, Delta, Effect, SlotEnd};
use crate::store::range_tombstones::{self, RangeTombstone, TombstoneScope};
use crate::store::rows::{self, HeadRow, KeyRef, LogEpoch, Narrowed, OldCell, RowContent};
use crate::store::storage::{Overlay, Read, Space, StorageError};
use crate::types::{self};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

impl Replica {
    /// Applies a delta that [`super::write::prepare`] has made, or that is [`super::Gate::Ready`].
    /// Cells, log, version vector and Merkle tree change together. `epoch` is the one in which the
    /// node writes its log.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    ///
    /// # Panics
    /// Panics if the delta is not the next one of its origin, or if the replica is out of service.
    /// The caller checks both first.
    pub fn apply(
        &mut self,
        draft: &mut Draft<'_>,
        delta: &Delta,
        epoch: LogEpoch,
    ) -> Result<(), StorageError> {
        let is_open = matches!(self.status, ReplicaStatus::InService | ReplicaStatus::Filling(_));
        assert!(is_open, "{:?} cannot apply {:?}: it is {:?}", self.shard, delta.dot, self.status);
        let mut tally = self.tally();
        let mut tombstones = TombstoneChanges::new(self.config.removal_rows_max);
        let anchor = self.anchor_of(delta);
        let mut wipes = self.range_tombstones.wipes.clone();
        draft.atomically(|draft| {
            anchor.iter().for_each(|anchor| rows::put_anchor(draft.batch, self.shard, anchor));
            self.change_rows(&mut self.edit(draft, &mut tally, &mut wipes), &mut tombstones, delta)?;
            self.append(draft.batch, &mut tally, epoch, delta);
            Ok(())
        })?;
        self.open_segments.add(delta.dot.origin, epoch);
        self.save_before(&tally, anchor.is_some() || !tombstones.added.is_empty() || delta.wipes());
        self.range_tombstones.wipes = wipes;
        assert!(self.anchors.add(anchor.into_iter().collect()), "{:?} lacks an anchor", self.shard);
        self.advance(delta);
        let TombstoneChanges { added, replaced, .. } = tombstones;
        if self.range_tombstones.first().is_some_and(|oldest| replaced.contains(&oldest.name)) {
            self.purge_progress = None;
        }
        self.range_tombstones.replace(&replaced, added);
        self.apply_tally(tally);
        Ok(())
    }

    fn change_rows(
        &self,
        edit: &mut Edit<'_, '_>,
        tombstones: &mut TombstoneChanges,
        delta: &Delta,
    ) -> Result<(), StorageError> {
        edit.draft.origins.number(edit.draft.batch, delta.dot.origin);
        if let Some(bucket) = &delta.flush {
            self.wipe(edit, delta, (bucket, None), Generation::END, SlotEnd::Reset, None)?;
        }
        for change in &delta.changes {
            self.change_key(edit, tombstones, delta, change)?;
        }
        Receipts { edit, installs: false }.apply(delta)?;
        edit.count_rows()
    }

    fn change_key(
        &self,
        edit: &mut Edit<'_, '_>,
        tombstones: &mut TombstoneChanges,
        delta: &Delta,
        Change { bucket, key, generation, effects }: &Change,
    ) -> Result<(), StorageError> {
        let key_ref = KeyRef::key(self.shard, bucket, key);
        edit.settle(|| key_ref.head())?;
        let head = rows::get_stored_head(&edit.rows(), edit.draft.origins, key_ref)?;
        let existed = edit.has_key_with(key_ref, head.as_ref())?;
        let (dot, generation) = (delta.dot, *generation);
        let mut cells = Cells { key_ref, dot, generation, edit, tombstones, head, has_new_head: false };
        for (path, effect) in effects {
            cells.key_ref = key_ref.at(path);
            self.change_cell(&mut cells, delta, effect)?;
        }
        let Cells { head, has_new_head, .. } = cells;
        edit.count_rows()?;
        let mut adds = effects.iter().map(|(_, effect)| effect.adds());
        // Without a head and without a placeholder, the key had no content.
        if head.is_some() || has_new_head || adds.clone().any(|adds| adds) {
            edit.update_placeholder(key_ref, HeadRow::of(head.as_ref()))?;
        }
        let stays = existed == Some(true) && !has_new_head && adds.all(|adds| adds);
        let is_there = stays || head.is_some_and(|head| head.has_value());
        let exists = if is_there { existed.map(|_| true) } else { edit.has_key(key_ref)? };
        edit.count_key(key_ref, existed, exists)
    }

    fn advance(&mut self, delta: &Delta) {
        self.vector.advance(delta.dot).expect("only the next delta of an origin is applied");
        self.frontier.add(delta);
    }

    /// Returns the deltas whose content a removal deletes.
    fn removed(&self, delta: &Delta, seen: &Option<Seen>) -> Seen {
        let mut removed = match seen {
            _ if self.config.planted.has(Bug::RangeKillByReceiver) => Seen::all_of(&self.vector),
            Some(seen) => seen.clone(),
            None => Seen::all_of(&delta.past()),
        };
        removed.look_up(&self.anchors);
        removed
    }

    fn change_cell(
        &self,
        cells: &mut Cells<'_, '_, '_>,
        delta: &Delta,
        effect: &Effect,
    ) -> Result<(), StorageError> {
        match effect {
            Effect::Head { kills, put } => cells.head(|cell| {
                cell.retain(|dot| !kills.contains(&dot));
                put.iter().for_each(|sibling| cell.put(delta.dot, sibling.clone()));
            }),
            Effect::TakeTime { dots } => cells.head(|cell| dots.iter().for_each(|dot| cell.take_time(*dot))),
            Effect::Disable { dots } => cells.head(|cell| dots.iter().for_each(|dot| cell.disable(*dot))),
            Effect::Member { member, kills, put } => cells.member(member, kills, *put),
            Effect::Clear { seen } => {
                cells.remove(self, TombstoneScope::Members, &self.removed(delta, seen), &Generation::ALL)
            }
            Effect::Remove { seen } => {
                cells.remove(self, TombstoneScope::Subtree, &self.removed(delta, seen), &Generation::ALL)
            }
            Effect::Wipe { below, end, spared } => {
                let name = (cells.key_ref.bucket, Some(cells.key_ref.key));
                self.wipe(cells.edit, delta, name, *below, *end, spared.as_ref())
            }
            Effect::Purge { generations } => {
                let past = self.removed(delta, &None);
                cells.remove(self, TombstoneScope::Members, &past, generations)?;
                for path in PathKind::FLAT.map(PathKind::top).into_iter().chain([&ROOT]) {
                    cells.key_ref.path = path;
                    cells.remove(self, TombstoneScope::Subtree, &past, generations)?;
                }
                Ok(())
            }
            Effect::Reset { seen } => cells.reset(seen),
            Effect::Drop { births } => cells.drop_slots(births),
            Effect::Increment { birth, total, unit, .. } => cells.increment(*birth, *total, *unit),
        }
    }
}

/// The cells of one key while a delta is applied.
struct Cells<'a, 'e, 'd> {
    /// The key, or the field that is changed now.
    key_ref: KeyRef<'a>,
    dot: Dot,
    generation: Generation,
    edit: &'a mut Edit<'e, 'd>,
    tombstones: &'a mut TombstoneChanges,
    /// The row of the key's own head, if there is one.
    head: Option<Cell<Sibling>>,
    /// True if the delta has changed that row.
    has_new_head: bool,
}

/// The key of a row, its content, and its content after a removal.
type ContentChange = (Vec<u8>, RowContent, RowContent);

/// The changes that a delta makes to range tombstones, and the rows that it may still delete
/// without one.
struct TombstoneChanges {
    /// New range tombstones.
    added: Vec<RangeTombstone>,
    /// Older range tombstones that the new ones replace.
    replaced: Vec<(Dot, u32)>,
    /// Number of rows that the delta may still delete without a range tombstone.
    rows_left: usize,
    /// Number of rows that each removal may delete even when those are used up.
    rows_min: usize,
    /// Number of bytes that these rows may have.
    bytes_left: usize,
}

/// Maximum number of bytes of rows that a delta deletes without a range tombstone.
const REMOVAL_BYTES_MAX: usize = 16 << 20;
/// Maximum number of concurrent deltas that are searched for rows which survive a removal. Beyond
/// it, these rows are unknown.
const CONCURRENT_MAX: u64 = 1_000;

impl TombstoneChanges {
    fn new(rows_max: usize) -> TombstoneChanges {
        let added = Vec::new();
        let replaced = Vec::new();
        // An edit of a document may replace thousands of small members. A range tombstone for each
        // would cost more than its rows, and keep the shard at its limit of them for minutes.
        let rows_min = rows_max / 50;
        TombstoneChanges { added, replaced, rows_left: rows_max, rows_min, bytes_left: REMOVAL_BYTES_MAX }
    }
}

impl Replica {
    /// Returns the rows in the range of a removal that have been written by deltas which the
    /// removal had not seen. Returns `None` if there are too many such deltas, or if the log does
    /// not have all of them.
    fn unseen_rows(
        &self,
        rows: Overlay<'_>,
        key_ref: KeyRef<'_>,
        prefixes: &[Vec<u8>],
        seen: &Seen,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, StorageError> {
        let mut found = BTreeSet::new();
        let mut looked = 0;
        for last in self.vector.later_than(seen.vector()) {
            let first = seen.vector().at(last.origin) + 1;
            looked += (last.seq + 1).saturating_sub(first);
            let is_logged = first > last.seq || self.low.at(last.origin) < first;
            if looked > CONCURRENT_MAX || !is_logged {
                return Ok(None);
            }
            for seq in first..=last.seq {
                let dot = Dot::new(last.origin, seq);
                let delta = match rows::get_delta(&rows, self.shard, dot) {
                    Err(StorageError::Io(error)) => return Err(StorageError::Io(error)),
                    // A damaged log row is reported when it is needed. Here the live rows are only
                    // an optimisation.
                    Ok(None) | Err(_) => return Ok(None),
                    Ok(Some(delta)) => delta,
                };
                let of_key =
                    |change: &&Change| (&change.bucket, &change.key) == (key_ref.bucket, key_ref.key);
                for (path, effect) in delta.changes.iter().filter(of_key).flat_map(|change| &change.effects) {
                    found.extend(rows::written(key_ref.at(path), effect));
                }
            }
        }
        found.retain(|row| prefixes.iter().any(|prefix| row.starts_with(prefix)));
        Ok(Some(found))
    }
}

impl Cells<'_, '_, '_> {
    fn head(&mut self, change: impl FnOnce(&mut Cell<Sibling>)) -> Result<(), StorageError> {
        let key_ref = self.key_ref;
        let mut cell = if key_ref.path.is_root() {
            self.head.take().unwrap_or_default()
        } else {
            self.edit.settle(|| key_ref.head())?;
            rows::get_head(&self.edit.rows(), self.edit.draft.origins, key_ref)?
        };
        let before = OldCell::head(&cell);
        change(&mut cell);
        self.edit.writer().head(key_ref, before, &cell);
        if key_ref.path.is_root() {
            (self.head, self.has_new_head) = ((!cell.is_empty()).then_some(cell), true);
        }
        Ok(())
    }

    fn member(&mut self, member: &Member, kills: &[Dot], put: bool) -> Result<(), StorageError> {
        let key_ref = self.key_ref;
        self.edit.settle(|| (Space::Cell, key_ref.member(member)))?;
        let mut cell = rows::get_member(&self.edit.rows(), self.edit.draft.origins, key_ref, member)?;
        let before = OldCell::member(&cell);
        cell.retain(|dot| !kills.contains(&dot));
        if put {
            cell.put(self.dot, self.generation);
        }
        self.edit.writer().member(key_ref, member, before, &cell);
        Ok(())
    }

    /// Removes the dots of these generations that `seen` covers from a range of rows. If there are
    /// too many rows, this adds a range tombstone instead.
    fn remove(
        &mut self,
        replica: &Replica,
        scope: TombstoneScope,
        seen: &Seen,
        generations: &Range<Generation>,
    ) -> Result<(), StorageError> {
        let prefixes = range_tombstones::prefixes(self.key_ref, scope);
        let Some(changed) = self.rows_covered_by(&prefixes, seen, generations)? else {
            return self.tombstone(replica, scope, seen, generations, &prefixes);
        };
        for (row, before, after) in changed {
            self.edit.settle(|| (Space::Cell, row.clone()))?;
            self.edit.writer().content(Space::Cell, row, &before, &after);
        }
        Ok(())
    }

    /// Adds a range tombstone. Older ones that hide no more in the same range are deleted.
    fn tombstone(
        &mut self,
        replica: &Replica,
        scope: TombstoneScope,
        seen: &Seen,
        generations: &Range<Generation>,
        prefixes: &[Vec<u8>],
    ) -> Result<(), StorageError> {
        let name = (self.dot, self.tombstones.added.len() as u32);
        // Any row may have another generation.
        let is_whole = *generations == Generation::ALL;
        let live_rows = if is_whole {
            replica.unseen_rows(self.edit.rows(), self.key_ref, prefixes, seen)?
        } else {
            None
        };
        let added =
            RangeTombstone::new(name, self.key_ref, scope, seen.clone(), generations.clone(), live_rows);
        for older in replica.range_tombstones.iter().filter(|older| older.is_replaced_by(&added)) {
            self.tombstones.replaced.push(older.name);
            rows::delete_range_tombstone(self.edit.draft.batch, replica.shard, older.name);
        }
        if !replica.config.planted.has(Bug::TombstoneForgotten) {
            rows::put_range_tombstone(
                self.edit.draft.batch,
                self.key_ref,
                name,
                scope == TombstoneScope::Subtree,
                seen,
                generations,
            );
        }
        self.edit.tally.record_rows();
        self.tombstones.added.push(added);
        Ok(())
    }

    /// Returns the rows that `seen` covers at least partly, with their content before and after the
    /// removal. Returns `None` if there are too many rows to read.
    fn rows_covered_by(
        &mut self,
        prefixes: &[Vec<u8>],
        seen: &Seen,
        generations: &Range<Generation>,
    ) -> Result<Option<Vec<ContentChange>>, StorageError> {
        let mut changed = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let rows_max = self.tombstones.rows_left.max(self.tombstones.rows_min);
        let bytes_max = self.tombstones.bytes_left;
        self.edit.count_rows()?;
        let counts = self.edit.complete_counts(self.key_ref)?;
        let origins = &*self.edit.draft.origins;
        let mut visit = |row: &[u8], value: &[u8]| {
            count += 1;
            bytes += row.len() + value.len();
            if count > rows_max || bytes > bytes_max {
                return Ok(ControlFlow::Break(()));
            }
            let before = RowContent::open(origins, Space::Cell, row, value)?;
            let mut after = before.clone();
            after.remove_seen(seen, generations);
            if after != before {
                changed.push((row.to_vec(), before, after));
            }
            Ok(ControlFlow::Continue(()))
        };
        self.edit.read(|disk| {
            let (key, floor) = (self.key_ref, generations.start);
            let narrowed = counts.as_ref().map(|counts| Narrowed { disk, key, counts, floor });
            let rows = narrowed.as_ref().map_or(disk as &dyn Read, |narrowed| narrowed);
            prefixes.iter().try_for_each(|prefix| rows.scan(Space::Cell, prefix, &[], &mut visit))
        })?;
        let fits = count <= rows_max && bytes <= bytes_max;
        if fits {
            self.tombstones.rows_left = self.tombstones.rows_left.saturating_sub(count);
            self.tombstones.bytes_left -= bytes;
        }
        Ok(fits.then_some(changed))
    }

    fn reset(&mut self, seen: &[SlotSeen]) -> Result<(), StorageError> {
        for taken in seen {
            self.slot(taken.id, |slot| Some(types::counter::reset(slot?, taken.last)))?;
        }
        self.recount()
    }

    fn drop_slots(&mut self, births: &[Dot]) -> Result<(), StorageError> {
        for Dot { origin, seq } in births {
            self.slot(SlotId { origin: *origin, birth: *seq }, |_| None)?;
        }
        self.recount()
    }

    /// Sets the total of the author's slot. Only its first increment creates a slot, so one that
    /// was dropped stays away.
    fn increment(&mut self, birth: Seq, total: i128, unit: SlotUnit) -> Result<(), StorageError> {
        let Dot { origin, seq } = self.dot;
        let new = (birth == seq).then_some(Slot { generation: self.generation, unit, ..Slot::default() });
        let mut is_dropped = false;
        self.slot(SlotId { origin, birth }, |slot| {
            is_dropped = slot.or(new).is_none();
            Some(Slot { last: RunningTotal { seq, total }, ..slot.or(new)? })
        })?;
        self.edit.tally.dropped_increments += u64::from(is_dropped);
        Ok(())
    }

    fn slot(
        &mut self,
        id: SlotId,
        change: impl FnOnce(Option<Slot>) -> Option<Slot>,
    ) -> Result<(), StorageError> {
        let key_ref = self.key_ref;
        self.edit.settle_counter(key_ref)?;
        let before = rows::get_slot(&self.edit.rows(), key_ref, id)?;
        let after = change(before);
        if after != before {
            self.edit.writer().slot(key_ref, id, before, after);
        }
        Ok(())
    }

    fn recount(&mut self) -> Result<(), StorageError> {
        Receipts { edit: self.edit, installs: false }.recount(self.key_ref)
    }
}

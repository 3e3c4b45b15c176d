//! Wipes: the removal of a large key or of a whole database, whose rows are still to be purged.
//!
//! A wipe is one small delta, whatever it removes. Like a [range
//! tombstone](crate::store::range_tombstones) it hides dots, and the rows are purged in the
//! background. Unlike one, it also ends the slots of counters, and the
//! [counts](crate::store::counts) are right at once.
//!
//! - A slot whose last increment the wipe has seen shows as spent. A slot with later increments is
//!   reset when the wipe is applied, up to the total before the first of them.
//! - So a replica must know the deltas that the wipe has not seen. It reads them in its log. If
//!   they are not there, or too many, it gets the result of the wipe by a repair instead.
//! - A row is *settled* before it is changed: what the wipes hide is deleted from it.
//! - The wipe of a trim *spares* some elements. Their rows do not change, so concurrent
//!   removals still reach them.
//!
//! - The purge of an expired key drops its slots with the same effect, as it does for a small key.
//!
//! - Wipes do not count for the limits of 64 range tombstones and 20,000 hidden rows. A new one
//!   replaces an older one of the same range that hides no more.
//!
//! A rebuild replays the node's own log on top of a peer's rows, which come without their deltas.
//! That log may contain a wipe that no peer has. So the node keeps its old slots until the end of
//! the rebuild, and finds the survivors by reading the whole range. If the damaged row is a slot
//! that the wipe needs, or the log comes from a damaged database, the wipe waits until a peer
//! brings it.

use crate::base::expiry::Generation;
use crate::base::id::{Dot, ShardId};
use crate::base::lists::RareList;
use crate::base::name::Bucket;
use crate::causal::cell::{Slot, SlotId};
use crate::causal::delta::{SlotEnd, Spared};
use crate::causal::receipt::Double;
use crate::store::counts::{Counted, KeyCounts};
use crate::store::rows::{self, KeyRef, Origins, RowContent, WipeRow};
use crate::store::storage::{Look, Read, Space, StorageError, Visit};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A wipe that is not purged yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wipe {
    pub(crate) row: WipeRow,
    /// The prefixes of the rows in its range, in the order in which they are purged.
    pub(crate) ranges: Vec<(Space, Vec<u8>)>,
}

impl Wipe {
    pub(crate) fn new(shard: ShardId, row: WipeRow) -> Wipe {
        let ranges = match &row.key {
            Some(key) => {
                KeyRef::key(shard, &row.bucket, key).collections().map(|it| (Space::Cell, it)).into()
            }
            None => [Space::Cell, Space::Head].map(|space| (space, rows::heads(shard, &row.bucket))).into(),
        };
        Wipe { row, ranges }
    }

    /// True if a row is in the range.
    pub(crate) fn covers(&self, space: Space, row: &[u8]) -> bool {
        let is_spared =
            |spared: &Spared| rows::location(space, row).is_some_and(|(.., path)| spared.has(&path));
        self.ranges.iter().any(|(own, prefix)| *own == space && row.starts_with(prefix))
            && !self.row.spared.as_ref().is_some_and(is_spared)
    }

    /// True if a later wipe hides all that this one does.
    fn is_replaced_by(&self, later: &Wipe) -> bool {
        let (own, other) = (&self.row, &later.row);
        let has_more = own.below <= other.below && other.seen.includes(own.seen.vector());
        self.ranges == later.ranges && own.end == other.end && has_more && other.spared.is_none()
    }

    /// Returns what is left of a slot.
    fn end_slot(&self, id: SlotId, slot: Slot) -> Option<Slot> {
        let WipeRow { seen, below, end, .. } = &self.row;
        match end {
            _ if slot.generation >= *below => Some(slot),
            SlotEnd::Drop => (!seen.covers(id.first_dot())).then_some(slot),
            SlotEnd::Reset if seen.covers(Dot::new(id.origin, slot.last.seq)) => {
                Some(Slot { base: slot.last, ..slot })
            }
            SlotEnd::Reset => Some(slot),
        }
    }
}

/// The wipes of a replica, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wipes(RareList<Wipe>);

impl Wipes {
    pub(crate) fn new(wipes: Vec<Wipe>) -> Wipes {
        Wipes(wipes.into())
    }

    pub(crate) fn all(&self) -> &[Wipe] {
        &self.0
    }

    /// Adds a wipe. Returns the older ones that it replaces.
    pub(crate) fn add(&mut self, wipe: Wipe) -> Vec<Wipe> {
        self.0.change(|wipes| {
            let replaced = wipes.extract_if(.., |older| older.is_replaced_by(&wipe)).collect();
            wipes.push(wipe);
            replaced
        })
    }

    /// Removes the oldest one, which is purged.
    pub(crate) fn remove_first(&mut self) {
        self.0.change(|wipes| wipes.remove(0));
    }

    /// Returns the number of the newest wipe of a whole bucket.
    pub(crate) fn last_flush(&self, bucket: &Bucket) -> Option<u64> {
        let newest = self.0.iter().rfind(|wipe| wipe.row.key.is_none() && wipe.row.bucket == *bucket);
        newest.map(|wipe| wipe.row.name.0)
    }

    /// Returns the number of wipes of a key, without those of its whole bucket.
    pub(crate) fn count_of(&self, key: KeyRef<'_>) -> usize {
        self.0
            .iter()
            .filter(|it| it.row.key.as_ref() == Some(key.key) && it.row.bucket == *key.bucket)
            .count()
    }

    /// Iterates over the wipes that have a row in their range.
    pub(crate) fn covering(&self, space: Space, row: &[u8]) -> impl Iterator<Item = &Wipe> {
        self.0.iter().filter(move |wipe| wipe.covers(space, row))
    }

    /// True if a row with this prefix may be in the range of a wipe.
    pub(crate) fn overlap(&self, space: Space, prefix: &[u8]) -> bool {
        let mut ranges = self.0.iter().flat_map(|wipe| &wipe.ranges);
        ranges.any(|(of, own)| *of == space && (own.starts_with(prefix) || prefix.starts_with(own)))
    }
}

/// A view of the rows of a replica without what its wipes hide.
#[derive(Clone, Copy)]
pub(crate) struct WipedRows<'a> {
    pub(crate) disk: &'a dyn Read,
    pub(crate) origins: &'a Origins,
    pub(crate) wipes: &'a Wipes,
}

impl WipedRows<'_> {
    /// Returns what is left of the stored content of a row.
    pub(crate) fn left(
        &self,
        space: Space,
        row: &[u8],
        stored: &RowContent,
    ) -> Result<RowContent, StorageError> {
        let mut wipes = self.wipes.covering(space, row).peekable();
        Ok(match (stored, rows::slot_of(row)) {
            _ if wipes.peek().is_none() => stored.clone(),
            (RowContent::Slot(Some(_)), Some(SlotId::EXCESS)) => {
                let excess = self.with_counter(row, |counter| self.excess(counter))?;
                RowContent::Slot((excess != 0).then(|| Slot::excess(excess)))
            }
            (RowContent::Slot(Some(slot)), Some(id)) => {
                RowContent::Slot(wipes.try_fold(*slot, |slot, wipe| wipe.end_slot(id, slot)))
            }
            (RowContent::Double(Some(double)), _) => {
                let wipes: Vec<_> = wipes.collect();
                // A repair may have yet to install the slot of a copy that no wipe has seen.
                let is_seen =
                    |(id, _): &(SlotId, _)| wipes.iter().any(|it| it.row.seen.covers(id.first_dot()));
                let is_gone = double.copies.iter().all(is_seen)
                    && self.with_counter(row, |counter| self.excess_of(counter, double))?.is_none();
                RowContent::Double((!is_gone).then(|| double.clone()))
            }
            _ => {
                let mut left = stored.clone();
                wipes.for_each(|wipe| left.remove_seen(&wipe.row.seen, &(Generation::FIRST..wipe.row.below)));
                left
            }
        })
    }

    /// Reads the counts of a key. They are complete only if they cover all cells.
    pub(crate) fn counts(&self, key: KeyRef<'_>) -> Result<KeyCounts, StorageError> {
        let mut counts = rows::get_counts(self.disk, &key.all_parts())?;
        if let Some(flushed) = self.wipes.last_flush(key.bucket).filter(|last| *last != counts.flushed) {
            counts.wipe(Generation::END);
            counts.flushed = flushed;
        }
        Ok(counts)
    }

    /// True if a plain key exists, or would if it had not expired. All cells must be counted.
    pub(crate) fn has_key(&self, key: KeyRef<'_>) -> Result<bool, StorageError> {
        self.has_key_with(key, rows::head_has_value(self, self.origins, key)?)
    }

    /// Like [`WipedRows::has_key`], given the result of [`rows::head_has_value`].
    pub(crate) fn has_key_with(
        &self,
        key: KeyRef<'_>,
        has_value: Option<bool>,
    ) -> Result<bool, StorageError> {
        if has_value != Some(false) {
            return Ok(has_value.is_some());
        }
        let totals = self.counts(key)?.from(Generation::FIRST);
        Ok(totals.of(Counted::Members) + totals.of(Counted::Fields) + totals.flat_rows() > 0
            || rows::has_slots(self, key)?)
    }

    fn with_counter<T>(
        &self,
        row: &[u8],
        read: impl FnOnce(KeyRef<'_>) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let invalid =
            || StorageError::Corrupt { space: Space::Cell, key: row.to_vec(), why: "invalid counter" };
        let (shard, bucket, key, path) = rows::location(Space::Cell, row).ok_or_else(invalid)?;
        read(KeyRef::key(shard, &bucket, &key).at(&path))
    }

    /// Computes the amount by which the slots of a counter count too much.
    fn excess(&self, counter: KeyRef<'_>) -> Result<i128, StorageError> {
        rows::doubles(self.disk, counter)?.iter().try_fold(0i128, |sum, (_, double)| {
            Ok(sum.saturating_add(self.excess_of(counter, double)?.unwrap_or(0)))
        })
    }

    fn excess_of(&self, counter: KeyRef<'_>, double: &Double) -> Result<Option<i128>, StorageError> {
        let mut slots = Vec::new();
        for (id, _) in double.copies.iter().filter(|(id, _)| *id != SlotId::EXCESS) {
            slots.extend(rows::get_slot(self, counter, *id)?.map(|slot| (*id, slot)));
        }
        Ok(double.excess(&slots))
    }

    /// Returns what is left of the value of a row. The placeholder of a head stays.
    fn value(&self, space: Space, row: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let stored = RowContent::open(self.origins, space, row, value)?;
        let left = self.left(space, row, &stored)?;
        Ok(if left == stored { Some(value.to_vec()) } else { left.to_row(self.origins, space, row) })
    }

    /// Runs a scan of the stored rows, and passes on what is left of them.
    fn filter(
        &self,
        space: Space,
        prefix: &[u8],
        visit: Visit<'_>,
        scan: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if !self.wipes.overlap(space, prefix) {
            return scan(visit);
        }
        scan(&mut |row, value| match self.value(space, row, value)? {
            Some(value) => visit(row, &value),
            None => Ok(ControlFlow::Continue(())),
        })
    }
}

impl Read for WipedRows<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        if self.wipes.covering(space, key).next().is_none() {
            return self.disk.look(space, key, look);
        }
        if let Some(stored) = self.disk.get(space, key)? {
            self.value(space, key, &stored)?.as_deref().into_iter().for_each(look);
        }
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.filter(space, prefix, visit, |visit| self.disk.scan(space, prefix, from, visit))
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.filter(space, prefix, visit, |visit| self.disk.scan_back(space, prefix, before, visit))
    }
}

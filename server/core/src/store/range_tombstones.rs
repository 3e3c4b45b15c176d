//! Range tombstones: large removals whose rows are still to be purged.
//!
//! Removing a million members is one small delta. If it removes more rows than fit into one batch,
//! the batch gets a range tombstone instead, which stores the range of rows and the removed deltas.
//! Readers skip the hidden rows. In the background the rows are purged in portions, and then the
//! range tombstone is deleted.
//!
//! - A range tombstone hides dots, not rows. Later writes in its range are visible.
//! - The Merkle tree counts the rows on disk. It does not match the visible content while there are
//!   range tombstones, and is not shown to peers then.
//! - A range tombstone records the live rows of its range: rows that the removal had not seen
//!   (found in the log) and rows that were written later. So readers can skip the hidden rows.
//!   After a restart the live rows are unknown, and readers have to walk over the hidden ones, up
//!   to a limit ([`StorageError::NotPurged`]).
//! - A range tombstone replaces an older one that hides no more in the same range. So a set that is
//!   repeatedly filled and cleared has only one.

use crate::base::expiry::Generation;
use crate::base::id::Dot;
use crate::base::lists::RareList;
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::causal::context::Seen;
use crate::store::counts::KeyCounts;
use crate::store::rows::{self, KeyRef, Origins, Parts, RowContent};
use crate::store::storage::{Look, Read, Space, StorageError, Visit, prefix_end};
use crate::store::wipes::{WipedRows, Wipes};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow, Range};

/// Maximum number of large removals of a part of a key (range tombstones) that a shard is purging.
/// Further removals and writes to documents in that shard are 503 `overloaded` until one is purged.
/// Removals from peers are still applied.
pub const RANGE_TOMBSTONES_MAX: usize = 64;
/// Maximum number of live rows that a range tombstone records. Beyond it, they are dropped and
/// readers walk over the hidden rows.
const LIVE_ROWS_MAX: usize = 1_000;
/// Maximum number of rows that a read skips because a large removal hides them. Beyond it the read
/// is 503 `overloaded` until they are purged.
pub(crate) const HIDDEN_ROWS_MAX: usize = 20_000;

/// The rows that a range tombstone applies to, relative to a key or field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TombstoneScope {
    /// The members of a set.
    Members,
    /// The heads and members of a field and of everything below it. For the key itself: of all its
    /// fields.
    Subtree,
}

/// A large removal that is not purged yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeTombstone {
    /// The delta that made the removal, and the number of the removal within the delta.
    pub(crate) name: (Dot, u32),
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
    pub(crate) path: Path,
    pub(crate) scope: TombstoneScope,
    /// The deltas that were removed.
    pub(crate) seen: Seen,
    /// The generations that were removed.
    generations: Range<Generation>,
    /// The prefixes of the rows in the range.
    prefixes: Vec<Vec<u8>>,
    /// The rows that may be live. All other rows are hidden. `None` if they are unknown or too
    /// many.
    live_rows: Option<BTreeSet<Vec<u8>>>,
}

impl RangeTombstone {
    /// Creates a range tombstone. `live_rows` has all rows that may be live, if they are known.
    pub(crate) fn new(
        name: (Dot, u32),
        key_ref: KeyRef<'_>,
        scope: TombstoneScope,
        seen: Seen,
        generations: Range<Generation>,
        live_rows: Option<BTreeSet<Vec<u8>>>,
    ) -> RangeTombstone {
        RangeTombstone {
            name,
            bucket: key_ref.bucket.clone(),
            key: key_ref.key.clone(),
            path: key_ref.path.clone(),
            scope,
            seen,
            generations,
            prefixes: prefixes(key_ref, scope),
            live_rows: live_rows.filter(|rows| rows.len() <= LIVE_ROWS_MAX),
        }
    }

    /// True if another range tombstone makes this one unnecessary.
    pub(crate) fn is_replaced_by(&self, other: &RangeTombstone) -> bool {
        let RangeTombstone { prefixes, seen, generations, .. } = other;
        let singles = self.seen.dots().iter().all(|dot| seen.covers(*dot));
        let is_within =
            generations.start <= self.generations.start && self.generations.end <= generations.end;
        self.prefixes == *prefixes && is_within && singles && seen.includes(self.seen.vector())
    }

    /// Returns the prefixes of the rows in the range.
    pub(crate) fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Returns the rows that may be live, if they are known.
    pub(crate) fn live_rows(&self) -> Option<&BTreeSet<Vec<u8>>> {
        self.live_rows.as_ref()
    }

    fn prefix_of(&self, row: &[u8]) -> Option<&[u8]> {
        self.prefixes.iter().map(Vec::as_slice).find(|prefix| row.starts_with(prefix))
    }

    fn record_write(&mut self, row: &[u8]) {
        if self.prefix_of(row).is_none() {
            return;
        }
        if let Some(live_rows) = &mut self.live_rows {
            live_rows.insert(row.to_vec());
            if live_rows.len() > LIVE_ROWS_MAX {
                self.live_rows = None;
            }
        }
    }
}

/// Returns the prefixes of the rows that a removal may change.
pub(crate) fn prefixes(key_ref: KeyRef<'_>, scope: TombstoneScope) -> Vec<Vec<u8>> {
    match scope {
        TombstoneScope::Members => alloc::vec![key_ref.members()],
        TombstoneScope::Subtree => key_ref.subtree(),
    }
}

/// All range tombstones of a replica, oldest first, with the rest of what readers must know about
/// its rows. Clones share them until one changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeTombstones {
    list: RareList<RangeTombstone>,
    pub(crate) wipes: Wipes,
    /// True if the stored counts cover all rows.
    pub(crate) is_counted: bool,
}

impl RangeTombstones {
    /// Creates the list from what is stored.
    pub(crate) fn new(list: Vec<RangeTombstone>, wipes: Wipes, is_counted: bool) -> RangeTombstones {
        RangeTombstones { list: list.into(), wipes, is_counted }
    }

    /// True if there are none and no wipes, which is nearly always the case.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of range tombstones and wipes.
    pub fn len(&self) -> usize {
        self.list.len() + self.wipes.all().len()
    }

    /// Returns the same for a reader that uses no stored counts, to check them.
    pub fn without_counts(&self) -> RangeTombstones {
        RangeTombstones { is_counted: false, ..self.clone() }
    }

    /// True if a wipe of a whole bucket is not purged yet.
    pub fn has_flush(&self, bucket: &Bucket) -> bool {
        self.wipes.last_flush(bucket).is_some()
    }

    /// Returns the oldest one.
    pub(crate) fn first(&self) -> Option<&RangeTombstone> {
        self.list.first()
    }

    /// Iterates over all of them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &RangeTombstone> {
        self.list.iter()
    }

    /// Adds the range tombstones of a delta and removes those that they replace.
    pub(crate) fn replace(&mut self, replaced: &[(Dot, u32)], made: Vec<RangeTombstone>) {
        if !made.is_empty() {
            self.list.change(|list| {
                list.retain(|tombstone| !replaced.contains(&tombstone.name));
                list.extend(made);
            });
        }
    }

    /// Removes the oldest one, which is purged.
    pub(crate) fn remove_first(&mut self) {
        self.list.change(|list| list.remove(0));
    }

    /// Records rows that were written.
    pub(crate) fn record_writes(&mut self, rows: &[Vec<u8>]) {
        if self.list.is_empty() || rows.is_empty() {
            return;
        }
        self.list.change(|list| {
            rows.iter().for_each(|row| list.iter_mut().for_each(|tombstone| tombstone.record_write(row)));
        });
    }

    /// True if a row is in the range of a range tombstone.
    fn cover(&self, space: Space, row: &[u8]) -> bool {
        space == Space::Cell && self.iter().any(|tombstone| tombstone.prefix_of(row).is_some())
    }

    /// True if a row with this prefix may be in the range of a range tombstone.
    fn overlap(&self, space: Space, prefix: &[u8]) -> bool {
        let meets = |own: &Vec<u8>| own.starts_with(prefix) || prefix.starts_with(own);
        space == Space::Cell && self.iter().any(|tombstone| tombstone.prefixes.iter().any(meets))
    }

    /// Removes the hidden dots from the content of a row.
    pub(crate) fn hide(&self, row: &[u8], content: &mut RowContent) {
        for tombstone in self.list.iter().filter(|tombstone| tombstone.prefix_of(row).is_some()) {
            content.remove_seen(&tombstone.seen, &tombstone.generations);
        }
    }
}

/// A view of the rows of a replica without those that range tombstones and wipes hide.
#[derive(Clone, Copy)]
pub struct LiveRows<'a> {
    /// The rows on disk.
    pub disk: &'a dyn Read,
    /// The numbers of origins in the rows.
    pub origins: &'a Origins,
    /// The range tombstones.
    pub range_tombstones: &'a RangeTombstones,
}

impl LiveRows<'_> {
    /// Returns the view that still has what range tombstones hide. The counts describe this one.
    pub(crate) fn wiped(&self) -> WipedRows<'_> {
        WipedRows { disk: self.disk, origins: self.origins, wipes: &self.range_tombstones.wipes }
    }

    /// Reads the counts of a key; `None` if they may differ from its rows.
    pub(crate) fn counts(&self, key: KeyRef<'_>) -> Result<Option<KeyCounts>, StorageError> {
        let is_of_key = |it: &RangeTombstone| it.key == *key.key && it.bucket == *key.bucket;
        let are_right = self.range_tombstones.is_counted && !self.range_tombstones.iter().any(is_of_key);
        are_right.then(|| self.wiped().counts(key)).transpose()
    }

    /// Finds out which kinds of rows a key has besides its head.
    pub(crate) fn parts(&self, key: KeyRef<'_>) -> Result<Parts, StorageError> {
        match self.counts(key)? {
            Some(counts) => rows::counted_parts(self, key, counts.from(Generation::FIRST)),
            None => rows::parts(self, key),
        }
    }

    /// Returns the value of a row in a range tombstone's range without the hidden dots. `None` if
    /// nothing is left.
    fn live(&self, space: Space, row: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut content = RowContent::open(self.origins, space, row, value)?;
        self.range_tombstones.hide(row, &mut content);
        Ok(content.to_row(self.origins, space, row))
    }

    /// Calls `visit` with the live part of a row. `hidden` counts the rows without one.
    fn visit_live(
        &self,
        space: Space,
        row: &[u8],
        value: &[u8],
        hidden: &mut usize,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if !self.range_tombstones.cover(space, row) {
            return visit(row, value);
        }
        if let Some(value) = self.live(space, row, value)? {
            return visit(row, &value);
        }
        *hidden += 1;
        if *hidden > HIDDEN_ROWS_MAX { Err(StorageError::NotPurged) } else { Ok(ControlFlow::Continue(())) }
    }

    /// Returns a prefix that `row` begins with and whose live rows are all known, and these live
    /// rows.
    fn known(&self, row: &[u8]) -> Option<(&[u8], &BTreeSet<Vec<u8>>)> {
        self.range_tombstones
            .iter()
            .find_map(|tombstone| Some((tombstone.prefix_of(row)?, tombstone.live_rows.as_ref()?)))
    }
}

impl Read for LiveRows<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        if !self.range_tombstones.cover(space, key) {
            return self.wiped().look(space, key, look);
        }
        if let Some(stored) = self.wiped().get(space, key)? {
            self.live(space, key, &stored)?.as_deref().into_iter().for_each(look);
        }
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        if !self.range_tombstones.overlap(space, prefix) {
            return self.wiped().scan(space, prefix, from, visit);
        }
        let mut from = from.to_vec();
        let mut hidden = 0;
        loop {
            // The end of a range whose live rows are known, and these rows.
            let mut skipped = None;
            self.wiped().scan(space, prefix, &from, &mut |row, value| {
                let Some((range, live_rows)) = self.known(row) else {
                    return self.visit_live(space, row, value, &mut hidden, visit);
                };
                let rest = live_rows.range::<[u8], _>((Bound::Included(row), Bound::Unbounded));
                let rest = rest.take_while(|row| row.starts_with(range));
                let rest: Vec<_> = rest.filter(|row| row.starts_with(prefix)).cloned().collect();
                skipped = Some((prefix_end(range), rest));
                Ok(ControlFlow::Break(()))
            })?;
            let Some((next, live_rows)) = skipped else { return Ok(()) };
            for row in live_rows {
                if let Some(value) = self.get(space, &row)?
                    && visit(&row, &value)?.is_break()
                {
                    return Ok(());
                }
            }
            let Some(next) = next else { return Ok(()) };
            from = next;
        }
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if !self.range_tombstones.overlap(space, prefix) {
            return self.wiped().scan_back(space, prefix, before, visit);
        }
        let mut hidden = 0;
        self.wiped().scan_back(space, prefix, before, &mut |row, value| {
            self.visit_live(space, row, value, &mut hidden, visit)
        })
    }
}

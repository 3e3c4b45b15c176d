//! The changes of a turn, and views of the disk together with them.

use super::sorted::SortedRows;
use super::{Disk, DiskSnapshot, Look, Read, Space, StorageError, Visit};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::ControlFlow;
use smallvec::SmallVec;

/// Changes that are written atomically. If a row is changed several times, the last change counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    rows: SortedRows<Option<Vec<u8>>>,
    /// The previous state of each row that was changed since the first savepoint, or else since the
    /// last [`Batch::keep`].
    undo: Vec<FormerRow>,
    /// The keys of these rows, one after the other.
    undo_keys: Vec<u8>,
    /// The length of `undo` at the last [`Batch::keep`].
    kept: usize,
    /// The length of `undo` at each savepoint.
    savepoints: SmallVec<usize, 2>,
}

/// The state of a row in a batch before a change.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FormerRow {
    space: Space,
    /// The position of its key in `undo_keys`.
    key_at: usize,
    change: Option<Option<Vec<u8>>>,
}

impl Batch {
    /// Writes a row.
    pub fn put(&mut self, space: Space, key: Vec<u8>, value: Vec<u8>) {
        self.change(space, key, Some(value));
    }

    /// Deletes a row. It need not exist.
    pub fn delete(&mut self, space: Space, key: Vec<u8>) {
        self.change(space, key, None);
    }

    fn change(&mut self, space: Space, key: Vec<u8>, value: Option<Vec<u8>>) {
        let key_at = self.undo_keys.len();
        self.undo_keys.extend_from_slice(&key);
        let change = self.rows.of_mut(space).insert(key, value);
        self.undo.push(FormerRow { space, key_at, change });
    }

    /// Keeps the changes so far: a later [`Batch::roll_back`] does not undo them.
    pub fn keep(&mut self) {
        if self.savepoints.is_empty() {
            self.undo.clear();
            self.undo_keys.clear();
        }
        self.kept = self.undo.len();
    }

    /// True if there is no change since the last [`Batch::keep`].
    pub fn is_kept(&self) -> bool {
        self.undo.len() == self.kept
    }

    /// Undoes all changes since the last [`Batch::keep`].
    pub fn roll_back(&mut self) {
        for FormerRow { space, key_at, change } in self.undo.drain(self.kept..).rev() {
            self.rows.replace(space, &self.undo_keys[key_at..], change);
            self.undo_keys.truncate(key_at);
        }
    }

    /// Sets a savepoint: even kept changes can be undone until it ends. Savepoints may be nested.
    pub(crate) fn set_savepoint(&mut self) {
        assert!(self.is_kept(), "a savepoint is set between two changes");
        self.savepoints.push(self.kept);
    }

    /// Ends the last savepoint, with or without the changes since then.
    pub(crate) fn end_savepoint(&mut self, keeps: bool) {
        assert!(self.is_kept(), "a savepoint ends between two changes");
        self.kept = self.savepoints.pop().expect("a savepoint was set");
        if keeps { self.keep() } else { self.roll_back() }
    }

    /// Iterates over the changes by space and key. `None` is a deletion.
    pub fn iter(&self) -> impl Iterator<Item = (Space, &[u8], Option<&[u8]>)> {
        let of =
            |space| self.rows.of(space).iter().map(move |(key, value)| (space, &key[..], value.as_deref()));
        Space::ALL.into_iter().flat_map(of)
    }

    /// True if a row with this prefix is changed.
    pub fn changes(&self, space: Space, prefix: &[u8]) -> bool {
        self.rows.ascending(space, prefix, &[]).next().is_some()
    }

    /// Returns the bytes of the keys and values that are written to a space.
    pub fn put_bytes(&self, space: Space) -> usize {
        let rows = self.rows.of(space).iter();
        rows.filter_map(|(key, value)| Some(key.len() + value.as_ref()?.len())).sum()
    }

    /// Returns the number of changed rows.
    pub fn len(&self) -> usize {
        Space::ALL.into_iter().map(|space| self.rows.of(space).len()).sum()
    }

    /// True if nothing is changed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A disk together with a batch that is not written yet.
#[derive(Clone, Copy)]
pub struct Overlay<'a> {
    /// The disk.
    pub disk: &'a dyn Read,
    /// The changes on top of it.
    pub batch: &'a Batch,
}

impl Read for Overlay<'_> {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        let Some(changed) = self.batch.rows.of(space).get(key) else {
            return self.disk.look(space, key, look);
        };
        changed.as_deref().into_iter().for_each(look);
        Ok(())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        let above = self.batch.rows.ascending(space, prefix, from);
        merge_changes(above, |a, b| a < b, |visit| self.disk.scan(space, prefix, from, visit), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let above = self.batch.rows.descending(space, prefix, before);
        merge_changes(above, |a, b| a > b, |visit| self.disk.scan_back(space, prefix, before, visit), visit)
    }
}

/// Merges the rows of a scan with the changes of a batch. Both come in the same order.
fn merge_changes<'a>(
    above: impl Iterator<Item = (&'a [u8], &'a Option<Vec<u8>>)>,
    precedes: fn(&[u8], &[u8]) -> bool,
    scan_below: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    let mut above = above.map(|(key, value)| (key, value.as_deref())).peekable();
    let mut broken = false;
    scan_below(&mut |key, value| {
        while let Some((changed, new)) = above.next_if(|(changed, _)| precedes(changed, key)) {
            if let Some(new) = new
                && visit(changed, new)?.is_break()
            {
                broken = true;
                return Ok(ControlFlow::Break(()));
            }
        }
        let row = match above.next_if(|(changed, _)| *changed == key) {
            Some((_, changed)) => changed,
            None => Some(value),
        };
        let flow = row.map_or(Ok(ControlFlow::Continue(())), |row| visit(key, row))?;
        broken = flow.is_break();
        Ok(flow)
    })?;
    for (key, value) in above {
        if broken || value.map(|value| visit(key, value)).transpose()?.is_some_and(|flow| flow.is_break()) {
            break;
        }
    }
    Ok(())
}

/// All rows at one moment: a snapshot of the disk, and the changes that the turn had made by then.
#[derive(Clone)]
pub struct Snapshot {
    disk: DiskSnapshot,
    batch: Arc<Batch>,
}

impl Snapshot {
    /// Takes a snapshot of the rows as the turn sees them.
    pub fn take(disk: &dyn Disk, batch: &Batch) -> Snapshot {
        let rows = Batch { rows: batch.rows.clone(), ..Batch::default() };
        Snapshot { disk: disk.snapshot(), batch: Arc::new(rows) }
    }

    fn overlay(&self) -> Overlay<'_> {
        Overlay { disk: &*self.disk, batch: &self.batch }
    }
}

impl Read for Snapshot {
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError> {
        self.overlay().look(space, key, look)
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        self.overlay().scan(space, prefix, from, visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.overlay().scan_back(space, prefix, before, visit)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot with a batch of {} rows", self.batch.len())
    }
}

//! The storage interface: sorted rows in five spaces, which are read during a step and written in
//! batches.
//!
//! A node gets only a shared reference to the disk, so it cannot write. The shell writes the batch
//! at the end of a turn. Until then, [`Overlay`] shows the disk together with the changes of the
//! turn.
//!
//! [`MemStorage`] is the storage of tests and of the simulator. A batch is visible at once and
//! durable after a sync. A crash keeps any prefix of the batches that were not synced.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::{Bound, ControlFlow};

/// A family of rows. The numbers are used on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    /// One row for each key: its head. It is a space of its own so that listing keys does not read
    /// members.
    Head = 1,
    /// The other rows of keys: set members, counter slots and fields.
    Cell = 2,
    /// The delta log.
    Log = 3,
    /// Metadata: the format, the numbers of origins, the range of each log, replica states and
    /// Merkle trees.
    Meta = 4,
    /// Rows that a repair has fetched and not installed yet, and deltas that are retained during a
    /// rebuild.
    Stage = 5,
}

impl Space {
    /// All spaces.
    pub const ALL: [Space; 5] = [Space::Head, Space::Cell, Space::Log, Space::Meta, Space::Stage];

    /// Returns the space with this number.
    pub fn numbered(number: u8) -> Option<Space> {
        Space::ALL.into_iter().find(|space| *space as u8 == number)
    }
}

/// A failure of the storage. It is never treated as a missing row: either the replica is
/// quarantined or the process stops.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// A row exists, but its content is not what was written.
    #[error("damaged row in {space:?} ({why}): {}", key.escape_ascii())]
    Corrupt {
        /// The space of the row.
        space: Space,
        /// The key of the row.
        key: Vec<u8>,
        /// The check that failed.
        why: &'static str,
    },
    /// The disk could not be read or written.
    #[error("disk error: {0}")]
    Io(String),
    /// A read had to skip too many rows that are hidden by a range tombstone and not purged yet.
    /// Nothing is damaged.
    #[error("too many removed rows are not purged yet")]
    NotPurged,
}

impl fmt::Debug for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Callback of [`Read::scan`] and [`Read::scan_back`]. It gets the key and value of each row and
/// may end the scan.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StorageError>;

/// A consistent view of the rows: the disk, a snapshot of it, or one of them together with the
/// changes of a turn.
pub trait Read {
    /// Returns the value of a row, or `None` if there is no such row.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`]. A row that cannot be read is never `None`.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError>;

    /// Visits the rows whose keys begin with `prefix` and are not less than `from`, in ascending
    /// order.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`], and the errors of `visit`.
    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError>;

    /// Visits the rows whose keys begin with `prefix` and are less than `before`, in descending
    /// order. Without `before` it begins at the last row with the prefix.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`], and the errors of `visit`.
    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError>;

    /// Announces reads that lie far apart. A slow disk may call `read` for each number below
    /// `count` on many threads, so that its cache has the rows afterwards. Their errors do not
    /// matter.
    fn fetch(&self, _count: usize, _read: FetchRows<'_>) {}
}

/// Callback of [`Read::fetch`]. It returns false if it has met an error.
pub type FetchRows<'a> = &'a (dyn Fn(&dyn Read, usize) -> bool + Sync);

/// Returns the first key after all keys with a prefix. There is none if the prefix has only `ff`
/// bytes.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let index = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=index].to_vec();
    end[index] += 1;
    Some(end)
}

/// Returns the exclusive upper bound of a descending scan, if there is one.
pub fn scan_end(prefix: &[u8], before: Option<&[u8]>) -> Option<Vec<u8>> {
    match (prefix_end(prefix), before) {
        (Some(end), Some(before)) => Some(end.min(before.to_vec())),
        (end, before) => end.or(before.map(<[u8]>::to_vec)),
    }
}

/// A snapshot of the disk. Later writes do not change it.
pub type DiskSnapshot = Arc<dyn Read + Send + Sync>;

/// A disk that a node may read during one step.
pub trait Disk: Read {
    /// Returns a snapshot of the current rows.
    fn snapshot(&self) -> DiskSnapshot;
}

/// A disk that can be written.
pub trait Storage: Read {
    /// Writes a batch atomically. It is visible at once, and durable after the next
    /// [`Storage::sync`].
    ///
    /// # Errors
    /// Returns [`StorageError::Io`].
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError>;

    /// Makes all written batches durable.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`]. It is then unknown which batches are durable, so the process
    /// must stop.
    fn sync(&mut self) -> Result<(), StorageError>;
}

// -- batches --------------------------------------------------------------------------------------

type Row = (Space, Vec<u8>);

/// Changes that are written atomically. If a row is changed several times, the last change counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    rows: BTreeMap<Row, Option<Vec<u8>>>,
    /// The previous state of each row that was changed since the savepoint, or else since the last
    /// [`Batch::keep`].
    undo: Vec<(Row, Option<Option<Vec<u8>>>)>,
    /// The length of `undo` at the last [`Batch::keep`], while there is a savepoint.
    kept: Option<usize>,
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
        let row = (space, key);
        let before = self.rows.insert(row.clone(), value);
        self.undo.push((row, before));
    }

    /// Keeps the changes so far: a later [`Batch::roll_back`] does not undo them.
    pub fn keep(&mut self) {
        match &mut self.kept {
            Some(kept) => *kept = self.undo.len(),
            None => self.undo.clear(),
        }
    }

    /// True if there is no change since the last [`Batch::keep`].
    pub fn is_kept(&self) -> bool {
        self.undo.len() == self.kept.unwrap_or(0)
    }

    /// Undoes all changes since the last [`Batch::keep`].
    pub fn roll_back(&mut self) {
        for (row, before) in self.undo.drain(self.kept.unwrap_or(0)..).rev() {
            match before {
                Some(before) => self.rows.insert(row, before),
                None => self.rows.remove(&row),
            };
        }
    }

    /// Sets a savepoint: even kept changes can be undone until it ends.
    pub(crate) fn set_savepoint(&mut self) {
        assert!(self.undo.is_empty() && self.kept.is_none(), "a savepoint is set between two changes");
        self.kept = Some(0);
    }

    /// Ends the savepoint, with or without the changes since then.
    pub(crate) fn end_savepoint(&mut self, keeps: bool) {
        assert!(self.is_kept() && self.kept.take().is_some(), "a savepoint ends between two changes");
        if keeps { self.keep() } else { self.roll_back() }
    }

    /// Iterates over the changes by space and key. `None` is a deletion.
    pub fn iter(&self) -> impl Iterator<Item = (Space, &[u8], Option<&[u8]>)> {
        self.rows.iter().map(|((space, key), value)| (*space, key.as_slice(), value.as_deref()))
    }

    /// Returns the number of changed rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// True if nothing is changed.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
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
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if self.batch.is_empty() {
            return self.disk.get(space, key);
        }
        match self.batch.rows.get(&(space, key.to_vec())) {
            Some(changed) => Ok(changed.clone()),
            None => self.disk.get(space, key),
        }
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        let first = (space, prefix.max(from).to_vec());
        let above = self.batch.rows.range(first..);
        let above = above.take_while(|((s, key), _)| *s == space && key.starts_with(prefix)).map(changed);
        merge_changes(above, |a, b| a < b, |visit| self.disk.scan(space, prefix, from, visit), visit)
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let above = self.batch.rows.range(rows_before(space, prefix, before)).rev();
        let above = above.take_while(|((s, key), _)| *s == space && key.starts_with(prefix)).map(changed);
        merge_changes(above, |a, b| a > b, |visit| self.disk.scan_back(space, prefix, before, visit), visit)
    }
}

/// The key of a row, and its new value in a batch.
type BatchRow<'a> = (&'a [u8], Option<&'a [u8]>);

fn changed<'a>(((_, key), value): (&'a Row, &'a Option<Vec<u8>>)) -> BatchRow<'a> {
    (key, value.as_deref())
}

/// Merges the rows of a scan with the changes of a batch. Both come in the same order.
fn merge_changes<'a>(
    above: impl Iterator<Item = BatchRow<'a>>,
    precedes: fn(&[u8], &[u8]) -> bool,
    scan_below: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    let mut above = above.peekable();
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

/// Returns the range of a descending scan. It may include rows before the prefix.
fn rows_before(space: Space, prefix: &[u8], before: Option<&[u8]>) -> (Bound<Row>, Bound<Row>) {
    let end = match (scan_end(prefix, before), Space::numbered(space as u8 + 1)) {
        // The bounds of a range must be in order.
        (Some(end), _) => Bound::Excluded((space, end.max(prefix.to_vec()))),
        (None, Some(next)) => Bound::Excluded((next, Vec::new())),
        (None, None) => Bound::Unbounded,
    };
    (Bound::Included((space, prefix.to_vec())), end)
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
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.overlay().get(space, key)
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

// -- storage in memory ----------------------------------------------------------------------------

/// Sorted rows in memory. It can simulate crashes.
#[derive(Clone, Debug, Default)]
pub struct MemStorage {
    rows: BTreeMap<Row, Vec<u8>>,
    /// The replaced values of each batch since the last sync.
    unsynced: Vec<Vec<(Row, Option<Vec<u8>>)>>,
}

impl MemStorage {
    /// Returns the number of batches that a crash can lose.
    pub fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Ends a sync that began after the first `batches` batches. Later batches are not durable yet.
    pub fn sync_first(&mut self, batches: usize) {
        self.unsynced.drain(..batches.min(self.unsynced.len()));
    }

    /// Simulates a power failure. Only the first `kept` of the batches that were not synced
    /// survive.
    pub fn crash(&mut self, kept: usize) {
        while self.unsynced.len() > kept {
            let Some(batch) = self.unsynced.pop() else { break };
            for (row, before) in batch.into_iter().rev() {
                self.restore(row, before);
            }
        }
        self.unsynced.clear();
    }

    /// Changes the value of a row with `damage`, to simulate bit rot. Does nothing if there is no
    /// such row.
    pub fn damage(&mut self, space: Space, key: &[u8], damage: impl FnOnce(&mut Vec<u8>)) {
        if let Some(value) = self.rows.get_mut(&(space, key.to_vec())) {
            damage(value);
        }
    }

    /// Iterates over all rows of a space in ascending order.
    pub fn rows(&self, space: Space) -> impl Iterator<Item = (&[u8], &[u8])> {
        let first = (space, Vec::new());
        let of_space = self.rows.range(first..).take_while(move |((s, _), _)| *s == space);
        of_space.map(|((_, key), value)| (key.as_slice(), value.as_slice()))
    }

    fn restore(&mut self, row: Row, value: Option<Vec<u8>>) -> Option<Vec<u8>> {
        match value {
            Some(value) => self.rows.insert(row, value),
            None => self.rows.remove(&row),
        }
    }
}

impl Read for MemStorage {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.rows.get(&(space, key.to_vec())).cloned())
    }

    fn scan(&self, space: Space, prefix: &[u8], from: &[u8], visit: Visit<'_>) -> Result<(), StorageError> {
        let first = Bound::Included((space, prefix.max(from).to_vec()));
        for ((s, key), value) in self.rows.range((first, Bound::Unbounded)) {
            if *s != space || !key.starts_with(prefix) || visit(key, value)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn scan_back(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        for ((_, key), value) in self.rows.range(rows_before(space, prefix, before)).rev() {
            if !key.starts_with(prefix) || visit(key, value)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Disk for MemStorage {
    fn snapshot(&self) -> DiskSnapshot {
        Arc::new(MemStorage { rows: self.rows.clone(), unsynced: Vec::new() })
    }
}

impl Storage for MemStorage {
    fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let mut replaced = Vec::with_capacity(batch.len());
        for (space, key, value) in batch.iter() {
            let row = (space, key.to_vec());
            let before = self.restore(row.clone(), value.map(<[u8]>::to_vec));
            replaced.push((row, before));
        }
        self.unsynced.push(replaced);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.unsynced.clear();
        Ok(())
    }
}

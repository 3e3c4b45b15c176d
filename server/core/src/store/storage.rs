//! The storage interface: sorted rows in five spaces, which are read during a step and written in
//! batches.
//!
//! A node gets only a shared reference to the disk, so it cannot write. The shell writes the batch
//! at the end of a turn. Until then, [`Overlay`] shows the disk together with the changes of the
//! turn.
//!
//! [`MemStorage`] is the storage of tests and of the simulator. A batch is visible at once and
//! durable after a sync. A crash keeps any prefix of the batches that were not synced.
//!
//! A read error is never a missing row. A batch is applied completely or not at all, and a failed
//! sync must stop the process. A storage that kept a later batch without an earlier one would break
//! the version vectors. `tests/kit/storage_suite.rs` tests every storage for these rules.

mod batch;
mod memory;
mod sorted;

pub use batch::{Batch, Overlay, Snapshot};
pub use memory::MemStorage;

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::ControlFlow;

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

/// Callback of [`Read::look`]. It gets the value of a row, and must not read rows itself.
pub type Look<'a> = &'a mut dyn FnMut(&[u8]);

/// A consistent view of the rows: the disk, a snapshot of it, or one of them together with the
/// changes of a turn.
pub trait Read {
    /// Shows the value of a row to `look`, unless there is no such row.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`]. A row that cannot be read is never taken for a missing one.
    fn look(&self, space: Space, key: &[u8], look: Look<'_>) -> Result<(), StorageError>;

    /// Returns a copy of the value of a row, or `None` if there is no such row.
    ///
    /// # Errors
    /// As [`Read::look`].
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut found = None;
        self.look(space, key, &mut |value| found = Some(value.to_vec()))?;
        Ok(found)
    }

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

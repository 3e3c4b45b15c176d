//! The changes that a step makes to the Merkle tree, to the size of the log and to the counts.

use super::keys;
use crate::base::expiry::ClusterTime;
use crate::base::path::PathKind;
use crate::store::counts::Weight;
use crate::store::merkle::{CountProgress, NodeIndex, Seed};
use crate::store::storage::Space;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// A row of [`Space::Cell`] whose weight has changed.
#[derive(Clone, Debug)]
pub(crate) struct Reweighed {
    pub(crate) row: Vec<u8>,
    pub(crate) before: Weight,
    pub(crate) after: Weight,
    /// True if the row was only settled. The counts of its generations have changed with the wipe.
    pub(crate) is_settled: bool,
}

/// A record of the changes of a step. It is filled while rows are written, and the replica applies
/// it when the step has succeeded.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    seed: Seed,
    counted: CountProgress,
    /// The progress of a second count, which checks the rows, if one is running.
    check: Option<CountProgress>,
    /// True if written rows are recorded, which range tombstones need.
    records_rows: bool,
    /// Changes of the tree's leaves.
    pub(crate) leaves: SmallVec<(NodeIndex, u128), 2>,
    /// Changes of the leaves of the second count.
    pub(crate) checked: Vec<(NodeIndex, u128)>,
    /// Growth of the log in bytes.
    pub(crate) log_bytes: i64,
    /// The written rows of [`Space::Cell`], if they are recorded.
    pub(crate) written: Vec<Vec<u8>>,
    /// The earliest time in new rows of the index of expiry times.
    pub(crate) first_expiry: Option<ClusterTime>,
    /// The lowest of the new rows in the index of leftovers.
    pub(crate) first_leftover: Option<Vec<u8>>,
    /// The changes that the counts do not have yet.
    pub(crate) reweighed: Vec<Reweighed>,
    /// Rows of the elements whose places may have changed.
    pub(crate) ranked: Vec<Vec<u8>>,
    /// Number of increments whose slots were dropped before they arrived.
    pub(crate) dropped_increments: u64,
}

impl Tally {
    /// Starts a record without changes.
    pub(crate) fn new(seed: Seed, counted: CountProgress, check: Option<CountProgress>) -> Tally {
        Tally {
            seed,
            counted,
            check,
            records_rows: false,
            leaves: SmallVec::new(),
            checked: Vec::new(),
            log_bytes: 0,
            written: Vec::new(),
            first_expiry: None,
            first_leftover: None,
            reweighed: Vec::new(),
            ranked: Vec::new(),
            dropped_increments: 0,
        }
    }

    /// Records the keys of written rows from now on.
    pub(crate) fn record_rows(&mut self) {
        self.records_rows = true;
    }

    /// Counts the change of a row, given its canonical form before and after. `None` is a missing
    /// row.
    pub(crate) fn row(&mut self, space: Space, row: &[u8], before: Option<Vec<u8>>, after: Option<Vec<u8>>) {
        if self.records_rows && space == Space::Cell && after.is_some() {
            self.written.push(row.to_vec());
        }
        let is_counted = self.counted.has(space, row);
        let is_checked = self.check.as_ref().is_some_and(|check| check.has(space, row));
        if !is_counted && !is_checked {
            return;
        }
        let hash = |canonical: Option<Vec<u8>>| canonical.map_or(0, |is| self.seed.row(space, row, is));
        let change = (self.seed.leaf(space, row), hash(after).wrapping_sub(hash(before)));
        self.leaves.extend(is_counted.then_some(change));
        self.checked.extend(is_checked.then_some(change));
    }

    /// Takes note of the weight that a row had, and has now.
    pub(crate) fn weigh(&mut self, space: Space, row: &[u8], before: Weight, after: Weight) {
        if space == Space::Cell && before != after {
            self.reweighed.push(Reweighed { row: row.to_vec(), before, after, is_settled: false });
        }
        if space == Space::Cell {
            self.rank(row);
        }
    }

    /// Takes note that a row of [`Space::Cell`] may have another place.
    pub(crate) fn rank(&mut self, row: &[u8]) {
        if PathKind::ORDERED.contains(&keys::path_kind(row)) {
            self.ranked.push(row.to_vec());
        }
    }

    /// Takes note of a new row in the index of expiry times.
    pub(crate) fn expiry(&mut self, due: ClusterTime) {
        self.first_expiry = Some(self.first_expiry.map_or(due, |first| first.min(due)));
    }

    /// Takes note of a new row in the index of leftovers.
    pub(crate) fn leftover(&mut self, index_row: Vec<u8>) {
        self.first_leftover = self.first_leftover.take().into_iter().chain([index_row]).min();
    }

    /// Counts a log row that was added (`bytes` is positive) or deleted (negative).
    pub(crate) fn log(&mut self, row: &[u8], bytes: i64) {
        if self.counted.has(Space::Log, row) {
            self.log_bytes += bytes;
        }
    }
}

//! The round that a leader is making: the changes of its requests on top of its copy.

use super::request::Revision;
use super::rows::{Area, TOTALS, Totals};
use crate::base::codec::Encode;
use crate::cluster::round::{Round, RowChange};
use crate::store::storage::{Batch, Overlay, StorageError};
use alloc::vec::Vec;

/// A round that is not proposed yet.
pub(super) struct RoundDraft<'a> {
    copy: Area<'a>,
    /// All changes, for reads.
    batch: Batch,
    round: Round,
    /// The changes of the request under way.
    changes: Vec<RowChange>,
    /// The totals with these changes, and without them.
    pub(super) totals: Totals,
    kept_totals: Totals,
    /// Size of the changes of the round, in bytes.
    bytes: usize,
}

impl<'a> RoundDraft<'a> {
    /// Begins a round after the last revision of a copy.
    pub(super) fn begin(copy: Area<'a>, from: Revision, totals: Totals) -> RoundDraft<'a> {
        let round = Round { from, revisions: Vec::new(), skipped: 0 };
        RoundDraft {
            copy,
            batch: Batch::default(),
            round,
            changes: Vec::new(),
            totals,
            kept_totals: totals,
            bytes: 0,
        }
    }

    /// Returns the revision before the request under way.
    pub(super) fn revision(&self) -> Revision {
        self.round.to()
    }

    /// Returns the revision that the request under way gets if it changes something.
    pub(super) fn next_revision(&self) -> Revision {
        self.revision() + 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// True if the request under way has made the keys and leases larger than a limit.
    pub(super) fn outgrows(&self, bytes_max: u64) -> bool {
        self.totals.bytes > bytes_max.max(self.kept_totals.bytes)
    }

    /// Reads the rows with all changes so far.
    pub(super) fn read<T>(&self, read: impl FnOnce(Area<'_>) -> T) -> T {
        read(Area { disk: &Overlay { disk: self.copy.disk, batch: &self.batch }, id: self.copy.id })
    }

    pub(super) fn get<T: Encode>(&self, row: &[u8]) -> Result<Option<T>, StorageError> {
        self.read(|area| area.get(row))
    }

    /// Writes or deletes a row.
    pub(super) fn write(&mut self, row: Vec<u8>, value: Option<Vec<u8>>) {
        self.copy.id.write(&mut self.batch, &row, value.clone());
        self.changes.push(RowChange { row, value });
    }

    /// Undoes the changes of the request under way.
    pub(super) fn roll_back(&mut self) {
        self.batch.roll_back();
        self.changes.clear();
        self.totals = self.kept_totals;
    }

    /// Ends the request under way. Its changes, which are returned, are the next revision.
    pub(super) fn end_request(&mut self) -> &[RowChange] {
        self.batch.keep();
        self.kept_totals = self.totals;
        if self.changes.is_empty() {
            return &[];
        }
        assert!(!self.has_skipped(), "the skipped revisions are the last of their round");
        self.bytes += self.changes.iter().map(RowChange::footprint).sum::<usize>();
        self.round.revisions.push(core::mem::take(&mut self.changes));
        self.round.revisions.last().expect("the revision was added")
    }

    /// Lets the round end at a later revision. It takes no further request.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        assert!(self.has_revisions() && self.changes.is_empty(), "a skip follows a whole revision");
        self.round.skipped += revision.saturating_sub(self.revision());
    }

    pub(super) fn has_skipped(&self) -> bool {
        self.round.skipped > 0
    }

    /// True if a request has changed something.
    pub(super) fn has_revisions(&self) -> bool {
        !self.round.revisions.is_empty()
    }

    /// Returns the round, unless it has no changes. The totals, and the changes since the last
    /// request, become a part of its last revision.
    pub(super) fn finish(mut self) -> Option<Round> {
        let last = self.round.revisions.last_mut()?;
        last.append(&mut self.changes);
        last.push(RowChange { row: [TOTALS].into(), value: Some(self.totals.to_bytes()) });
        Some(self.round)
    }
}

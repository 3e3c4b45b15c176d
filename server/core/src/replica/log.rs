//! The changes of a replica's log: it grows by segments, and is truncated at the front.
//!
//! Unless an origin has garbage, none of its segments begins before the first delta after its low
//! mark. So a segment keeps an epoch on the disk only while a delta there is needed.

use super::delta_log::{self, Cut};
use super::{Draft, Replica};
use crate::base::id::{Dot, OriginId};
use crate::causal::delta::Delta;
use crate::store::rows::{self, LogEntry, LogEpoch, LogRange, Segment, Tally};
use crate::store::storage::{Batch, Overlay, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use smallvec::SmallVec;

/// The origins that have a segment in the epoch of the replica's last delta.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenSegments {
    epoch: LogEpoch,
    origins: SmallVec<OriginId, 4>,
}

impl OpenSegments {
    /// Takes note of an applied delta.
    pub(super) fn add(&mut self, origin: OriginId, epoch: LogEpoch) {
        if epoch != self.epoch {
            assert!(epoch > self.epoch, "the log goes back from {:?} to {epoch:?}", self.epoch);
            *self = OpenSegments { epoch, origins: SmallVec::new() };
        }
        if !self.has(origin, epoch) {
            self.origins.push(origin);
        }
    }

    /// True if a delta needs no new segment.
    fn has(&self, origin: OriginId, epoch: LogEpoch) -> bool {
        epoch == LogEpoch::NONE || epoch == self.epoch && self.origins.contains(&origin)
    }
}

impl Replica {
    /// Writes a delta into the log.
    pub(super) fn append(&self, batch: &mut Batch, tally: &mut Tally, epoch: LogEpoch, delta: &Delta) {
        if !self.open_segments.has(delta.dot.origin, epoch) {
            Segment { shard: self.shard, first: delta.dot, epoch }.put(batch);
        }
        rows::put_delta(batch, tally, self.shard, epoch, delta);
    }

    /// Truncates the log. Returns the number of deltas that it has lost.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(crate) fn cut_log(&mut self, draft: &mut Draft<'_>, cut: Cut<'_>) -> Result<usize, StorageError> {
        let (gone, low) = if cut.acknowledged {
            delta_log::cut_acknowledged(draft.rows(), self.shard, self.reach(), cut)?
        } else {
            delta_log::cut(draft.rows(), self.shard, self.reach(), cut)?
        };
        let is_ordered = low.includes(&self.low) && self.vector.includes(&low);
        assert!(is_ordered, "{:?} truncates its log from {:?} to {low:?}", self.shard, self.low);
        let mut passed = Vec::new();
        // Garbage is found through its segments, so they stay until it is purged.
        for last in low.later_than(&self.low).filter(|last| !self.garbage.contains(&last.origin)) {
            let from = Dot::new(last.origin, self.low.at(last.origin) + 1);
            passed.push((last.origin, self.passed_segments(draft.rows(), from, last)?));
        }
        let before = core::mem::replace(&mut self.low, low);
        for last in self.low.later_than(&before) {
            self.note_log_range(draft.batch, last.origin);
        }
        for (origin, segments) in passed {
            self.begin_segments_after_low(draft.batch, origin, &segments);
        }
        self.remove_deltas(draft.batch, &gone, cut.leaves_before);
        Ok(gone.len())
    }

    /// Truncates the log of an origin up to a delta that cannot be read. Returns false if the log
    /// did not have this delta.
    pub(crate) fn cut_over(&mut self, batch: &mut Batch, dot: Dot) -> bool {
        if self.low.covers(dot) || !self.vector.covers(dot) {
            return false;
        }
        self.low.raise(dot);
        self.garbage.insert(dot.origin);
        self.note_log_range(batch, dot.origin);
        batch.keep();
        true
    }

    /// Stores the beginning of an origin's log, and how far it reaches.
    pub(super) fn note_log_range(&self, batch: &mut Batch, origin: OriginId) {
        let last = Dot::new(origin, self.vector.at(origin));
        let is_seen = !self.frontier.dots().contains(&last);
        let range = LogRange { low: self.low.at(origin), reached: last.seq, is_seen };
        rows::put_log_range(batch, self.shard, origin, range);
    }

    /// True if the log may have rows before its beginning.
    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Deletes log rows before the beginning of the log, at most `rows_max`.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(crate) fn purge_log(&mut self, draft: &mut Draft<'_>, rows_max: usize) -> Result<(), StorageError> {
        let Some(origin) = self.garbage.first().copied() else { return Ok(()) };
        let low = Dot::new(origin, self.low.at(origin));
        let garbage = delta_log::garbage(draft.rows(), self.shard, low, rows_max)?;
        if garbage.len() < rows_max {
            let segments = self.passed_segments(draft.rows(), Dot::new(origin, 0), low)?;
            self.begin_segments_after_low(draft.batch, origin, &segments);
            self.garbage.remove(&origin);
        }
        self.remove_deltas(draft.batch, &garbage, LogEpoch::NONE);
        Ok(())
    }

    /// Returns an origin's segments from `from` on, up to the one with the delta after `low`.
    fn passed_segments(&self, rows: Overlay<'_>, from: Dot, low: Dot) -> Result<Vec<Segment>, StorageError> {
        let mut found = Vec::new();
        rows::scan_segments_of_origin(&rows, self.shard, from, &mut |segment| {
            if segment.first.seq > low.seq + 1 {
                return ControlFlow::Break(());
            }
            found.push(segment);
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Replaces the segments that an origin's low mark has passed by one that begins after it.
    fn begin_segments_after_low(&mut self, batch: &mut Batch, origin: OriginId, passed: &[Segment]) {
        passed.iter().for_each(|segment| segment.delete(batch));
        let first = Dot::new(origin, self.low.at(origin) + 1);
        if !self.vector.covers(first) {
            // The log is empty, so the next delta begins a segment.
            self.open_segments.origins.retain(|open| *open != origin);
        } else if let Some(last) = passed.last() {
            Segment { first, ..*last }.put(batch);
        }
    }

    /// Takes deltas out of the size of the log, and deletes the rows that may not be left.
    fn remove_deltas(&mut self, batch: &mut Batch, gone: &[LogEntry], leaves_before: LogEpoch) {
        let mut tally = self.tally();
        for entry in gone {
            tally.log(&entry.name(self.shard), -(entry.bytes as i64));
            let is_found = entry.epoch == LogEpoch::NONE || self.garbage.contains(&entry.dot.origin);
            if is_found || entry.epoch >= leaves_before {
                entry.delete(batch, self.shard);
            }
        }
        // The stored Merkle tree includes the size of the log, which has changed while the version
        // vector has not.
        if self.kept_at.take().is_some() {
            rows::delete_tree(batch, self.shard);
        }
        batch.keep();
        self.apply_tally(tally);
    }
}

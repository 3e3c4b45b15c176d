//! Background work of a replica, in portions: counting and checking rows, and emptying a damaged
//! replica.

use super::log::OpenSegments;
use super::wipe::WipeProgress;
use super::{Draft, Replica, ReplicaStatus, StoredReplica};
use crate::base::id::{Dot, OriginId, ShardId};
use crate::causal::delta::Delta;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::VersionVector;
use crate::store::counts::Coverage;
use crate::store::merkle::{CountProgress, Tree};
use crate::store::range_tombstones::RangeTombstones;
use crate::store::rows::{self, KeptTree, Origins, Remove, ScanLimit, StoredStatus};
use crate::store::storage::{Batch, Overlay, Space, StorageError};
use alloc::collections::BTreeSet;
use core::ops::ControlFlow;

/// Returns the progress of a count that has not begun.
pub(super) fn nothing_counted(shard: ShardId) -> CountProgress {
    CountProgress::Before(Space::Head, shard.0.to_be_bytes().to_vec())
}

// -- counting -------------------------------------------------------------------------------------

impl Replica {
    /// True if there are rows to count or to check.
    pub(crate) fn is_counting(&self) -> bool {
        self.counted != CountProgress::All || self.check.is_some()
    }

    /// Counts at most `rows_max` rows. If all are counted, continues a check of the rows.
    ///
    /// # Errors
    /// Returns [`StorageError`] if a row is damaged, or if the rows differ from the Merkle tree.
    pub(crate) fn count_rows(
        &mut self,
        rows: Overlay<'_>,
        origins: &Origins,
        rows_max: usize,
    ) -> Result<(), StorageError> {
        if let CountProgress::Before(..) = self.counted {
            let shard = self.shard;
            let seed = self.config.seed;
            let (next, log_bytes) =
                count(rows, origins, shard, seed, &self.counted, &mut self.tree, rows_max)?;
            self.counted = next;
            self.log_bytes += log_bytes;
            return Ok(());
        }
        let Some((mut tree, counted)) = self.check.take() else { return Ok(()) };
        let (next, _) = count(rows, origins, self.shard, self.config.seed, &counted, &mut tree, rows_max)?;
        match next.has_cells() {
            false => self.check = Some((tree, next)),
            true if tree == self.tree => {}
            true => {
                return Err(StorageError::Corrupt {
                    space: Space::Head,
                    key: self.shard.0.to_be_bytes().to_vec(),
                    why: "the rows differ from the Merkle tree",
                });
            }
        }
        Ok(())
    }

    /// Begins to read all rows again and to compare them with the Merkle tree.
    pub(crate) fn check_all(&mut self) {
        if self.counted == CountProgress::All && self.check.is_none() {
            self.check = Some((Tree::default(), nothing_counted(self.shard)));
        }
    }

    /// Stores the Merkle tree for the next start, unless it is unknown or already stored.
    pub(crate) fn keep_tree(&mut self, batch: &mut Batch) {
        let known = self.counted == CountProgress::All
            && self.status == ReplicaStatus::InService
            && self.range_tombstones.is_empty();
        if known && !self.vector.is_empty() && self.kept_at.as_ref() != Some(&self.vector) {
            let log_bytes = self.log_bytes.max(0) as u64;
            let kept = KeptTree { vector: self.vector.clone(), log_bytes, tree: self.tree.clone() };
            rows::put_tree(batch, self.shard, &kept);
            self.kept_at = Some(kept.vector);
        }
    }
}

/// Counts rows from where the last portion ended. Returns the new progress, and the bytes of the
/// log among these rows.
fn count(
    rows: Overlay<'_>,
    origins: &Origins,
    shard: ShardId,
    seed: crate::store::merkle::Seed,
    counted: &CountProgress,
    tree: &mut Tree,
    rows_max: usize,
) -> Result<(CountProgress, i64), StorageError> {
    let CountProgress::Before(space, from) = counted else { return Ok((CountProgress::All, 0)) };
    if *space == Space::Log {
        return count_log(rows, shard, from, rows_max);
    }
    let mut seen = 0;
    let mut next = None;
    rows::scan_shard(&rows, *space, shard, from, &mut |row, value| {
        if seen >= rows_max {
            next = Some(row.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        seen += 1;
        if let Some(canonical) = rows::canonical(origins, *space, row, value)? {
            tree.add(seed.leaf(*space, row), seed.row(*space, row, canonical));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let start = shard.0.to_be_bytes().to_vec();
    let counted = match (next, space) {
        (Some(next), _) => CountProgress::Before(*space, next),
        (None, Space::Head) => CountProgress::Before(Space::Cell, start),
        (None, _) => CountProgress::Before(Space::Log, start),
    };
    Ok((counted, 0))
}

/// Like [`count`] for the log, whose progress is the name of a delta.
fn count_log(
    rows: Overlay<'_>,
    shard: ShardId,
    from: &[u8],
    rows_max: usize,
) -> Result<(CountProgress, i64), StorageError> {
    let mut counted = CountProgress::All;
    let (mut seen, mut bytes) = (0, 0);
    rows::scan_logs(&rows, shard, from, &mut |entry, _, _| {
        if seen >= rows_max {
            counted = CountProgress::Before(Space::Log, entry.name(shard).to_vec());
            return Ok(ControlFlow::Break(()));
        }
        seen += 1;
        bytes += entry.bytes as i64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((counted, bytes))
}

// -- rebuilding -----------------------------------------------------------------------------------

impl Replica {
    /// Begins to delete the rows of a replica with a damaged row. All rows of a peer with the
    /// version vector `theirs` are staged and replace them. From now on this node makes its deltas
    /// in this shard under `author`, an origin that was never used, because the last deltas of the
    /// old origin may be lost.
    pub(crate) fn empty(&mut self, batch: &mut Batch, theirs: VersionVector, author: OriginId) {
        assert_eq!(self.status, ReplicaStatus::Quarantined, "only a damaged replica is emptied");
        let mut had = core::mem::take(&mut self.vector);
        self.frontier = Frontier::default();
        had.join(&core::mem::take(&mut self.had));
        let stored_status = StoredStatus::Emptying { had: had.clone(), theirs: theirs.clone() };
        rows::put_status(batch, self.shard, &stored_status);
        self.range_tombstones
            .iter()
            .for_each(|tombstone| rows::delete_range_tombstone(batch, self.shard, tombstone.name));
        for wipe in self.range_tombstones.wipes.all() {
            rows::delete_wipe(batch, self.shard, wipe.row.name);
        }
        self.coverage = Coverage::Nothing;
        rows::put_coverage(batch, self.shard, &self.coverage);
        batch.keep();
        self.range_tombstones = RangeTombstones::default();
        self.wipe_progress = WipeProgress::default();
        self.purge_progress = None;
        self.status = ReplicaStatus::Emptying { had, theirs };
        self.author = author;
    }

    /// Deletes at most `rows_max` rows, and retains the slots and the deltas of the log that can be
    /// read. Returns the number of deltas that cannot be read.
    ///
    /// # Errors
    /// Returns [`StorageError::Io`], and [`StorageError::Corrupt`] if the database cannot continue
    /// the scan.
    pub(crate) fn empty_step(
        &mut self,
        draft: &mut Draft<'_>,
        rows_max: usize,
    ) -> Result<usize, StorageError> {
        for what in [Remove::Heads, Remove::Cells, Remove::Counts] {
            let (space, found) = rows::rows_first(&draft.rows(), self.shard, what, rows_max)?;
            if !found.is_empty() {
                draft.atomically(|draft| {
                    for row in found {
                        if what == Remove::Cells {
                            rows::keep_former_slot(draft.disk, draft.batch, &row)?;
                        }
                        draft.batch.delete(space, row);
                    }
                    Ok(())
                })?;
                return Ok(0);
            }
        }
        let found = rows::log_first(&draft.rows(), self.shard, ScanLimit::rows(rows_max))?;
        let mut all = found.is_empty();
        if all {
            // The segments go last, because the deltas are found through them.
            let (space, segments) = rows::rows_first(&draft.rows(), self.shard, Remove::Segments, rows_max)?;
            all = segments.is_empty();
            segments.into_iter().for_each(|row| draft.batch.delete(space, row));
        }
        let mut unread = 0;
        for (row, delta) in found {
            draft.batch.delete(Space::Log, row);
            match delta {
                Some(delta) => rows::put_retained(draft.batch, self.shard, &delta),
                None => unread += 1,
            }
        }
        draft.batch.keep();
        if all {
            self.finish_emptying(draft.batch);
            self.count_if_empty(draft.batch);
        }
        Ok(unread)
    }

    /// Ends the deletion of rows. The staged rows are installed next.
    fn finish_emptying(&mut self, batch: &mut Batch) {
        let ReplicaStatus::Emptying { had, theirs } = &self.status else { return };
        let had = had.clone();
        let theirs = theirs.clone();
        for last in had.iter() {
            rows::delete_log_range(batch, self.shard, last.origin);
        }
        rows::delete_anchored(batch, self.shard);
        rows::delete_tree(batch, self.shard);
        let stored_status = StoredStatus::Installing { theirs: theirs.clone(), had: Some(had.clone()) };
        rows::put_status(batch, self.shard, &stored_status);
        batch.keep();
        *self = Replica {
            status: ReplicaStatus::Installing { theirs, had: Some(had) },
            vector: VersionVector::default(),
            low: VersionVector::default(),
            garbage: BTreeSet::new(),
            open_segments: OpenSegments::default(),
            had: VersionVector::default(),
            frozen: true,
            tree: Tree::default(),
            counted: CountProgress::All,
            check: None,
            kept_at: None,
            log_bytes: 0,
            ..self.clone()
        };
    }

    /// Finds a retained delta that can be applied now, or that is not needed any more.
    ///
    /// # Errors
    /// Returns [`StorageError`].
    pub(crate) fn next_retained(
        &self,
        rows: Overlay<'_>,
        origins: &Origins,
    ) -> Result<Option<RetainedDelta>, StorageError> {
        let mut from = Some(Dot::new(OriginId(0), 0));
        while let Some(start) = from.take() {
            let mut found = None;
            rows::scan_retained(&rows, self.shard, start, &mut |dot, delta| {
                found = Some((dot, delta));
                ControlFlow::Break(())
            })?;
            let Some((dot, delta)) = found else { break };
            match delta {
                _ if self.vector.covers(dot) => return Ok(Some(RetainedDelta::Applied(dot))),
                None => return Ok(Some(RetainedDelta::Unreadable(dot))),
                Some(delta) if self.can_replay(&rows, origins, &delta)? => {
                    return Ok(Some(RetainedDelta::Ready(delta)));
                }
                Some(_) => from = dot.origin.0.checked_add(1).map(|next| Dot::new(OriginId(next), 0)),
            }
        }
        Ok(None)
    }

    /// Ends a rebuild. The replica answers requests again.
    pub(crate) fn filled(&mut self, batch: &mut Batch) {
        let is_filling = matches!(self.status, ReplicaStatus::Filling(_));
        assert!(is_filling, "{:?} ends a rebuild in state {:?}", self.shard, self.status);
        rows::delete_status(batch, self.shard);
        batch.keep();
        self.status = ReplicaStatus::InService;
    }

    /// Begins to install the staged rows of a complete repair in portions. The replica answers no
    /// requests meanwhile.
    pub(crate) fn begin_installing(&mut self, batch: &mut Batch, theirs: VersionVector) {
        assert_eq!(self.status, ReplicaStatus::InService, "only a replica in service is repaired");
        let stored_status = StoredStatus::Installing { theirs: theirs.clone(), had: None };
        rows::put_status(batch, self.shard, &stored_status);
        batch.keep();
        self.status = ReplicaStatus::Installing { theirs, had: None };
    }
}

// -- leaving --------------------------------------------------------------------------------------

impl Replica {
    /// Begins to delete everything, because other nodes hold the shard now.
    pub(crate) fn leave(&mut self, batch: &mut Batch) {
        assert_eq!(self.status, ReplicaStatus::InService, "{:?} is given up", self.shard);
        rows::put_status(batch, self.shard, &StoredStatus::Leaving);
        batch.keep();
        let stored_status = Some(StoredStatus::Leaving);
        let found = StoredReplica { stored_status, ..StoredReplica::default() };
        *self = Replica::open(self.shard, self.author, self.config, found);
    }

    /// Deletes at most `rows_max` rows. After the last one, the replica is empty and in service,
    /// and this node makes its deltas in it under `author`.
    ///
    /// # Errors
    /// Returns [`StorageError`]. Nothing has changed then.
    pub(crate) fn leave_step(
        &mut self,
        draft: &mut Draft<'_>,
        rows_max: usize,
        author: OriginId,
    ) -> Result<(), StorageError> {
        let ReplicaStatus::Leaving { deleted } = &mut self.status else { return Ok(()) };
        let found = rows::rows_of_shard(&draft.rows(), self.shard, deleted.as_ref(), rows_max)?;
        match found.last() {
            Some(last) => *deleted = Some(last.clone()),
            // Something may have been written meanwhile, so the next portion begins at the start.
            None if deleted.is_some() => *deleted = None,
            None => {
                rows::delete_status(draft.batch, self.shard);
                *self = Replica::open(self.shard, author, self.config, StoredReplica::default());
            }
        }
        found.into_iter().for_each(|(space, row)| draft.batch.delete(space, row));
        draft.batch.keep();
        Ok(())
    }
}

/// A retained delta, and what can be done with it.
#[derive(Clone, Debug)]
pub(crate) enum RetainedDelta {
    /// The delta can be applied.
    Ready(Delta),
    /// The delta was applied and need not be retained.
    Applied(Dot),
    /// The delta cannot be read.
    Unreadable(Dot),
}

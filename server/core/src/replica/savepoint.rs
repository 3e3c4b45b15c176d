//! The state of a replica before some deltas that may still be undone. Their rows are undone by the
//! savepoint of the batch.
//!
//! Hints that may say too much stay as the deltas have left them: the first expiry time, that there
//! are leftovers, and the live rows of range tombstones.

use super::log::OpenSegments;
use super::{PurgeProgress, Replica};
use crate::base::id::OriginId;
use crate::causal::frontier::Frontier;
use crate::causal::version_vector::{Anchors, VersionVector};
use crate::store::merkle::NodeIndex;
use crate::store::range_tombstones::RangeTombstones;
use crate::store::rows::Tally;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// The state to which a replica can return.
#[derive(Clone, Debug)]
pub(super) struct Savepoint {
    author: OriginId,
    vector: VersionVector,
    frontier: Frontier,
    log_bytes: i64,
    open_segments: OpenSegments,
    /// The changes of the tree's leaves since then, and those of the second count.
    leaves: SmallVec<(NodeIndex, u128), 2>,
    checked: Vec<(NodeIndex, u128)>,
    /// The state that few deltas change. It is saved before the first of those.
    lists: Option<(Anchors, RangeTombstones, Option<PurgeProgress>)>,
}

impl Replica {
    /// Sets a savepoint. Only [`Replica::apply`] may change the replica until it ends.
    pub(crate) fn set_savepoint(&mut self) {
        assert!(self.savepoints.len() < 2, "{:?} has a savepoint beside a round and a unit", self.shard);
        let savepoint = Savepoint {
            author: self.author,
            vector: self.vector.clone(),
            frontier: self.frontier.clone(),
            log_bytes: self.log_bytes,
            open_segments: self.open_segments.clone(),
            leaves: SmallVec::new(),
            checked: Vec::new(),
            lists: None,
        };
        self.savepoints.push(savepoint);
    }

    /// Lets this node make its deltas under another origin, until the savepoint ends.
    pub(crate) fn write_as(&mut self, origin: OriginId) {
        assert!(!self.savepoints.is_empty(), "{:?} would keep {origin:?} as its author", self.shard);
        self.author = origin;
    }

    /// Ends the last savepoint, with or without the deltas since then.
    pub(crate) fn end_savepoint(&mut self, keeps: bool) {
        let savepoint = self.savepoints.pop().expect("a savepoint was set");
        let Savepoint { author, vector, frontier, log_bytes, open_segments, leaves, checked, lists } =
            savepoint;
        self.author = author;
        if keeps {
            if let Some(outer) = self.savepoints.last_mut() {
                outer.leaves.extend(leaves);
                outer.checked.extend(checked);
                outer.lists = outer.lists.take().or(lists);
            }
            return;
        }
        (self.vector, self.frontier, self.log_bytes) = (vector, frontier, log_bytes);
        self.open_segments = open_segments;
        leaves.into_iter().for_each(|(leaf, by)| self.tree.add(leaf, by.wrapping_neg()));
        if let Some((tree, _)) = &mut self.check {
            checked.into_iter().for_each(|(leaf, by)| tree.add(leaf, by.wrapping_neg()));
        }
        if let Some(lists) = lists {
            (self.anchors, self.range_tombstones, self.purge_progress) = lists;
        }
    }

    /// Saves what a delta is about to change. `changes_lists` is true if it adds an anchor, a
    /// range tombstone or a wipe.
    pub(super) fn save_before(&mut self, tally: &Tally, changes_lists: bool) {
        let Some(savepoint) = self.savepoints.last_mut() else { return };
        savepoint.leaves.extend(&tally.leaves);
        savepoint.checked.extend(&tally.checked);
        if changes_lists && savepoint.lists.is_none() {
            savepoint.lists =
                Some((self.anchors.clone(), self.range_tombstones.clone(), self.purge_progress.clone()));
        }
    }

    /// Returns the number of range tombstones that count for their limit. Those since the last
    /// savepoint do not: no purge could make room for the rest of their transaction.
    pub(super) fn counted_tombstones(&self) -> usize {
        let saved = self.savepoints.last().and_then(|savepoint| savepoint.lists.as_ref());
        saved.map_or(&self.range_tombstones, |(_, tombstones, _)| tombstones).iter().count()
    }
}

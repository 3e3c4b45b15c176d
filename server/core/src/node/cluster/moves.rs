//! Moves of shards: the next holders say when they have a shard completely, and a former holder
//! hands its copy over and deletes it.
//!
//! A former holder gets no changes any more. Others still pull from it what only it has. Again and
//! again it asks the holders whether they have everything that it has. When a majority of them says
//! yes, and nothing was added meanwhile, it deletes its copy. So no write is lost, whatever maps
//! the nodes have and in whatever order they learn them:
//!
//! - Only answers to the last question count, from nodes that know the same holders.
//! - A copy that is still being filled does not answer, and neither does one that is given up
//!   itself.
//! - A shard does not move while all its holders are on empty disks that wait for consent.
//! - If the shard returns to the node, the new copy has another origin. So no delta gets the name
//!   of an earlier one.

use crate::base::id::{OriginId, ShardId};
use crate::base::planted::Bug;
use crate::causal::version_vector::VersionVector;
use crate::message::Message;
use crate::node::{Node, Now, Room};
use crate::replica::Draft;
use crate::store::storage::{Disk, StorageError};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl Node {
    /// Returns the shards that this node has begun to hold, and of which it does not have
    /// everything yet.
    pub fn new_copies(&self) -> &BTreeSet<ShardId> {
        self.membership.new_copies()
    }

    /// True if a message asks for data of a shard that moves, or brings such data here.
    pub fn is_of_move(&self, message: &Message) -> bool {
        match message {
            Message::Pull { bytes_max, .. } => *bytes_max < self.config.pull_bytes_max as u64,
            Message::Missing { shard, .. } | Message::Answer { shard, .. } => {
                self.shards.get(*shard).is_some() && self.membership.moves_here(*shard)
            }
            _ => false,
        }
    }

    /// Tells the coordinator which of the shards that move here are complete, and asks the holders
    /// of those that have moved away.
    pub(crate) fn move_due(&mut self, now: Now) {
        let is_over = |shard: &ShardId| !self.holds(*shard) || self.completeness().is_complete(*shard);
        let over: Vec<ShardId> = self.new_copies().iter().copied().filter(is_over).collect();
        self.coordinate(|coordinator| over.into_iter().for_each(|shard| coordinator.end_new_copy(shard)));
        let is_filled = |shard: &ShardId| {
            let completeness = self.completeness();
            // A full disk has all of an empty shard, but would refuse its writes.
            self.membership.is_awaited(*shard)
                && (self.room == Room::Enough || !self.membership.moves_here(*shard))
                && completeness.is_complete_in_region(*shard)
                && completeness.has_intact_holder(*shard)
                // The votes on queue databases go with the former holders too.
                && (!self.versions.own().has_format(11) || self.homes.has_copied_votes(*shard, &self.membership))
        };
        let filled: BTreeSet<ShardId> = self.shards.ids().filter(is_filled).collect();
        self.coordinate(|coordinator| coordinator.set_filled(filled));
        let is_former = |shard: &ShardId| {
            // Retained deltas wait for another node, and are not in the version vector yet.
            let state = &self.shards[*shard];
            let is_whole = !state.replica.is_out_of_service() && !state.has_retained;
            // A removed node that held every shard keeps its copies, but tells when it may be
            // stopped.
            let is_removed = !self.is_member() && state.unconfirmed > 0;
            let is_former = !self.holds(*shard) || is_removed;
            is_former && self.shards.has_copy(*shard, &self.membership) && is_whole
        };
        let is_known = self.membership.members().is_some();
        let former: Vec<ShardId> = self.shards.ids().filter(|shard| is_known && is_former(shard)).collect();
        for shard in former {
            if self.map().is_some_and(|map| map.has_deleted(shard)) {
                // The rows stay on the disk, but no node will ever confirm them.
                self.polls.set_unconfirmed(&mut self.shards[shard], 0);
            } else {
                self.ask_holders(now, shard);
            }
        }
    }

    /// Deletes the copy of a former holder, now that a majority of the holders has everything that
    /// `asked` covers. A removed node that held every shard keeps it.
    pub(crate) fn give_up_copy(&mut self, shard: ShardId, asked: &VersionVector) {
        let state = &mut self.shards[shard];
        let has_grown = state.replica.vector() != asked && !self.config.planted.has(Bug::GrownCopyDeleted);
        if has_grown || state.replica.is_out_of_service() {
            return;
        }
        self.polls.set_unconfirmed(state, 0);
        if self.holds(shard) {
            return;
        }
        let state = &mut self.shards[shard];
        self.applied = self.applied.wrapping_sub(state.replica.vector().deltas());
        self.turn.outputs.extend(state.leave(&mut self.turn.batch).map(|repair| repair.close(shard)));
        // The receipts go with the copy, and the shard may return.
        self.pin.end();
        self.turn.changed.insert(shard);
        self.update_jobs(shard);
    }

    /// Deletes a portion of the rows of a copy that was given up.
    pub(crate) fn delete_copy(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        let author = if self.config.planted.has(Bug::OriginReused) {
            self.origin
        } else {
            self.authors += 1;
            further_origin(self.origin, self.authors)
        };
        let mut draft = Draft { disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        // Deleting a row takes longer than reading it.
        let rows_max = self.config.portion_rows.div_ceil(4);
        self.shards[shard].replica.leave_step(&mut draft, rows_max, author)?;
        self.turn.changed.insert(shard);
        if !self.shards[shard].replica.is_leaving() && self.holds(shard) {
            // The shard has returned meanwhile, and reports on it were ignored.
            self.shards[shard].learned_ms = self.stepped_ms;
            self.begin_copy(shard);
            self.polls.poll_soon(true);
        }
        Ok(())
    }
}

/// Returns the n-th further origin of a run. It names the node as the origin of the run does.
pub(crate) fn further_origin(run: OriginId, number: u64) -> OriginId {
    OriginId(run.0 & !(u64::MAX >> 16) | xxh3_64_with_seed(&number.to_be_bytes(), run.0) >> 16)
}

//! Rebuild of a replica with a damaged row.
//!
//! ```text
//! Quarantined --> Emptying ---------> Installing ------> Filling -----------> InService
//! all rows of a   own rows are        staged rows are    retained deltas
//! peer are        removed, and the    installed          are applied
//! staged          log is retained
//! ```
//!
//! - The replica removes nothing before all rows of a peer are staged here. Those rows and the own
//!   log together must cover all that the replica had applied. So two replicas that are damaged at
//!   once never discard data on each other's word: a replica that is out of service reports
//!   that.
//! - A peer that is in service and empty can be the source too, if the own log reaches back to the
//!   first delta and no reachable peer has more.
//! - From `Emptying` on the rebuild needs no peer, and a restart continues it.
//! - Deltas that only the own log had are retained while the replica is emptied, and applied at the
//!   end.

use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::causal::version_vector::VersionVector;
use crate::node::{Node, Now, Output, Step};
use crate::replica::{Draft, ReplicaStatus, RetainedDelta};
use crate::store::rows::{self, Remove, ScanLimit};
use crate::store::storage::{Disk, Overlay, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

impl Node {
    /// Takes the replica with a damaged row out of service, and returns all other errors. A damaged
    /// row of the log takes nothing out of service, because the cells are intact: the log then
    /// begins after it.
    pub(crate) fn quarantine(&mut self, shard: ShardId, error: StorageError) -> Result<(), StorageError> {
        if let StorageError::Io(_) = error {
            return Err(error);
        }
        let Node { shards, turn, news, .. } = self;
        let state = &mut shards[shard];
        if let Some(dot) = rows::damaged_delta(&error, shard)
            && !state.replica.is_out_of_service()
            && state.replica.cut_over(&mut turn.batch, dot)
        {
            turn.changed.insert(shard);
            turn.outputs.push(Output::Unread { shard, deltas: 1 });
        } else if !matches!(state.replica.status(), ReplicaStatus::Quarantined | ReplicaStatus::Ruined) {
            news.miss(shard);
            if let Some(repair) = state.quarantine(&mut turn.batch) {
                turn.outputs.push(repair.close(shard));
            }
            self.turn.changed.insert(shard);
            self.turn.outputs.push(Output::Quarantined { shard, error });
            self.end_purge(shard);
        }
        self.update_jobs(shard);
        Ok(())
    }

    /// Allows the rebuild of a quarantined replica. From the moment it is emptied, this node makes
    /// its deltas of the shard under `origin`, which must never have been used.
    pub(crate) fn rebuild(&mut self, now: Now, shard: ShardId, origin: OriginId) {
        let Some(state) = self.shards.get(shard) else { return };
        let is_damaged = *state.replica.status() == ReplicaStatus::Quarantined;
        if is_damaged && !self.origins.contains(origin) {
            if state.rebuild_origin.is_none() && !self.holds(shard) {
                // A former holder has ignored the reports on the shard.
                self.polls.poll_soon(true);
            }
            self.shards[shard].rebuild_origin.get_or_insert(origin);
            self.rebuild_from_any(now, shard);
        }
    }

    /// Names the peers that can help as sources of a rebuild, if one is allowed.
    pub(crate) fn rebuild_from_any(&mut self, now: Now, shard: ShardId) {
        if self.shards[shard].rebuild_origin.is_none() {
            return;
        }
        let can_help = |peer: &NodeId| self.shards[shard].can_rebuild_from(*peer, &self.membership);
        let peers: Vec<NodeId> = self.membership.connected().filter(can_help).collect();
        for peer in peers {
            self.want_repair(now, shard, peer);
        }
    }

    /// Begins to remove the rows of a damaged replica, once all rows of a peer that had applied
    /// `theirs` are staged.
    pub(crate) fn begin_emptying(&mut self, shard: ShardId, theirs: VersionVector) {
        let state = &mut self.shards[shard];
        let Some(origin) = state.rebuild_origin.take() else { return };
        self.applied = self.applied.wrapping_sub(state.replica.vector().deltas());
        state.replica.empty(&mut self.turn.batch, theirs, origin);
        // Neither the peer nor the own log may have all receipts.
        self.pin.end();
        assert!(state.replica.vector().is_empty(), "{shard:?} counts deltas whose rows are removed");
        self.turn.changed.insert(shard);
    }

    /// Removes a portion of the rows of a damaged replica.
    pub(crate) fn empty(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        if self.shards[shard].replica.is_leaving() {
            return self.delete_copy(disk, shard);
        }
        let mut draft = Draft { disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let unread = self.shards[shard].replica.empty_step(&mut draft, self.config.portion_rows)?;
        if unread > 0 {
            self.turn.outputs.push(Output::Unread { shard, deltas: unread });
        }
        Ok(())
    }

    /// Applies a portion of the retained deltas. When no further one can be applied, a replica that
    /// is rebuilt returns to service.
    pub(crate) fn recover_retained(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let (mut limit, mut is_over) = (ScanLimit::rows(self.config.portion_rows), false);
        loop {
            let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
            let mut bytes = 0;
            let next = self.shards[shard].replica.next_retained(rows, &self.origins)?;
            // A portion does not end within a unit.
            if is_over && !matches!(&next, Some(RetainedDelta::Ready(delta)) if delta.continues) {
                return Ok(());
            }
            match next {
                Some(RetainedDelta::Ready(mut delta)) => {
                    self.shards[shard].replica.look_up(&mut delta);
                    bytes = delta.size();
                    self.observe(step.now, &delta);
                    self.apply(step, &delta, shard)?;
                    rows::delete_retained(&mut self.turn.batch, shard, delta.dot);
                }
                Some(RetainedDelta::Applied(dot)) => rows::delete_retained(&mut self.turn.batch, shard, dot),
                Some(RetainedDelta::Unreadable(dot)) => {
                    rows::delete_retained(&mut self.turn.batch, shard, dot);
                    self.turn.outputs.push(Output::Unread { shard, deltas: 1 });
                }
                None => return self.end_recovery(step.disk, shard),
            }
            is_over = is_over || limit.count(bytes).is_break();
        }
    }

    /// Ends a recovery: none of the retained deltas that are left can be applied now. The former
    /// slots are deleted first, a portion in each call.
    fn end_recovery(&mut self, disk: &dyn Disk, shard: ShardId) -> Result<(), StorageError> {
        let rows = Overlay { disk, batch: &self.turn.batch };
        let (space, former) = rows::rows_first(&rows, shard, Remove::Former, self.config.portion_rows)?;
        if !former.is_empty() {
            former.into_iter().for_each(|row| self.turn.batch.delete(space, row));
            self.turn.batch.keep();
            return Ok(());
        }
        let mut some_left = false;
        rows::scan_retained(&rows, shard, Dot::new(OriginId(0), 0), &mut |_, _| {
            some_left = true;
            ControlFlow::Break(())
        })?;
        let mut has_lost = false;
        let Node { shards, turn, .. } = self;
        let state = &mut shards[shard];
        let replica = &mut state.replica;
        if let ReplicaStatus::Filling(had) = replica.status() {
            let lost = replica.lacking(had);
            replica.filled(&mut turn.batch);
            assert!(!replica.is_out_of_service(), "{shard:?} is rebuilt, and not in service");
            turn.changed.insert(shard);
            turn.outputs.push(Output::Rebuilt { shard, lost });
            has_lost = lost > 0;
        }
        state.has_retained = some_left;
        state.retained_tried_at = Some(state.replica.vector().clone());
        if has_lost {
            self.forget_covered(shard);
        }
        Ok(())
    }
}

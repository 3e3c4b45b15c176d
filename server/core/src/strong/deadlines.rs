//! The deadlines of leases. They are in the leader's memory, on its monotonic clock, so no clocks
//! need to agree.
//!
//! A lease's time counts from the tick after its grant or renewal. The time of the request's own
//! turn may have been read before the client sent it.
//!
//! A new leader cannot know of renewals, so it gives a lease its full time. That would keep the
//! long lease of a dead holder through any number of elections. So a lease that is not renewed gets
//! *checkpoints*: its row says how much time it has left, until the next renewal.

use super::request::LeaseId;
use super::rows::{self, Area, LeaseRow};
use crate::store::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::ControlFlow;

/// Maximum number of leases that are read for one round. The others follow with the next rounds.
const LOADED_MAX: usize = 4_096;
/// Maximum number of checkpoints in the time of a lease.
const CHECKPOINTS_MAX: u64 = 10;
/// Maximum time that a handover adds to a lease beside its own, in milliseconds.
const ADDED_MS_MAX: u64 = 1_000;

/// The deadlines of all leases.
#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// The leases whose time begins with the next tick, each with its time in milliseconds.
    renewed: BTreeMap<LeaseId, u64>,
    /// The timers of the other leases, by lease and in the order in which they are due.
    by_lease: BTreeMap<LeaseId, LeaseTimer>,
    in_order: BTreeSet<(u64, LeaseId)>,
    /// The time of the last tick, in milliseconds.
    tick_ms: u64,
    /// The first lease that is not read from the copy yet; `None` when all are.
    unread: Option<LeaseId>,
}

/// The times of a lease, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct LeaseTimer {
    deadline_ms: u64,
    /// The time of the last renewal or checkpoint.
    counted_ms: u64,
    /// The time between checkpoints.
    interval_ms: u64,
    /// The time of the next checkpoint, or the deadline.
    due_ms: u64,
}

impl Deadlines {
    /// Begins to read the leases of the copy.
    pub(super) fn begin_term(&mut self) {
        self.unread = Some(LeaseId(0));
    }

    /// Reads the next leases of the copy, if some are not read yet.
    pub(super) fn load(&mut self, copy: Area<'_>) -> Result<(), StorageError> {
        let Some(first) = self.unread.take() else { return Ok(()) };
        let mut count = 0;
        copy.scan_sealed(&[rows::LEASE], &rows::lease_row(first), &mut |row, sealed| {
            let id = LeaseId(rows::number_of_row(row).ok_or_else(|| copy.corrupt(row))?);
            if count == LOADED_MAX {
                self.unread = Some(id);
                return Ok(ControlFlow::Break(()));
            }
            count += 1;
            if !self.by_lease.contains_key(&id) {
                let LeaseRow { ttl_ms, left_ms, .. } = copy.open(row, sealed)?;
                self.renew(id, if left_ms > 0 { left_ms } else { ttl_ms });
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Gives a lease a time.
    pub(super) fn renew(&mut self, id: LeaseId, ttl_ms: u64) {
        self.remove(id);
        self.renewed.insert(id, ttl_ms);
    }

    /// Forgets a lease.
    pub(super) fn remove(&mut self, id: LeaseId) {
        self.renewed.remove(&id);
        if let Some(timer) = self.by_lease.remove(&id) {
            self.in_order.remove(&(timer.due_ms, id));
        }
        assert_eq!(self.by_lease.len(), self.in_order.len(), "a lease has one deadline");
    }

    /// Takes the time of a tick, and the minimum time between checkpoints.
    pub(super) fn tick(&mut self, now_ms: u64, checkpoint_ms: u64) {
        self.tick_ms = now_ms;
        for (id, ttl_ms) in core::mem::take(&mut self.renewed) {
            self.schedule(id, now_ms + ttl_ms, checkpoint_ms.max(ttl_ms / CHECKPOINTS_MAX));
        }
    }

    /// Gives a checkpoint at once to each lease to which the next leader would add over a second.
    pub(super) fn checkpoint_all(&mut self) {
        for (id, timer) in
            self.by_lease.iter_mut().filter(|(_, it)| it.counted_ms + ADDED_MS_MAX < self.tick_ms)
        {
            self.in_order.remove(&(timer.due_ms, *id));
            timer.due_ms = timer.due_ms.min(self.tick_ms - 1);
            self.in_order.insert((timer.due_ms, *id));
        }
    }

    /// True if a lease ends or needs a checkpoint.
    pub(super) fn is_due(&self) -> bool {
        self.in_order.first().is_some_and(|(due_ms, _)| *due_ms < self.tick_ms)
    }

    /// Takes a lease that is due. Returns it with the time that it has left: 0 if it ends now.
    pub(super) fn take_due(&mut self) -> Option<(LeaseId, u64)> {
        let (_, id) = *self.in_order.first().filter(|_| self.is_due())?;
        let LeaseTimer { deadline_ms, interval_ms, .. } = self.by_lease[&id];
        self.remove(id);
        if deadline_ms < self.tick_ms {
            return Some((id, 0));
        }
        self.schedule(id, deadline_ms, interval_ms);
        Some((id, deadline_ms - self.tick_ms + 1))
    }

    /// True while some leases are not read yet.
    pub(super) fn is_loading(&self) -> bool {
        self.unread.is_some()
    }

    fn schedule(&mut self, id: LeaseId, deadline_ms: u64, interval_ms: u64) {
        let due_ms = deadline_ms.min(self.tick_ms + interval_ms);
        self.by_lease.insert(id, LeaseTimer { deadline_ms, counted_ms: self.tick_ms, interval_ms, due_ms });
        self.in_order.insert((due_ms, id));
    }
}

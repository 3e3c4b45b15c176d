//! The deadlines of leases. They are in the leader's memory, on its monotonic clock, so no clocks
//! need to agree. A new leader gives each lease its full time.
//!
//! A lease's time counts from the tick after its grant or renewal. The time of the request's own
//! turn may have been read before the client sent it.

use super::request::LeaseId;
use super::rows::{self, Area, LeaseRow};
use crate::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::ControlFlow;

/// Maximum number of leases that are read for one round. The others follow with the next rounds.
const LOADED_MAX: usize = 4_096;

/// The deadlines of all leases.
#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// The leases whose time begins with the next tick, each with its time in milliseconds.
    renewed: BTreeMap<LeaseId, u64>,
    /// The deadlines of the other leases, in milliseconds, by lease and in their order.
    by_lease: BTreeMap<LeaseId, u64>,
    in_order: BTreeSet<(u64, LeaseId)>,
    /// The time of the last tick, in milliseconds.
    tick_ms: u64,
    /// The first lease that is not read from the copy yet; `None` when all are.
    unread: Option<LeaseId>,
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
                self.renew(id, copy.open::<LeaseRow>(row, sealed)?.ttl_ms);
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Gives a lease its full time.
    pub(super) fn renew(&mut self, id: LeaseId, ttl_ms: u64) {
        self.remove(id);
        self.renewed.insert(id, ttl_ms);
    }

    /// Forgets a lease.
    pub(super) fn remove(&mut self, id: LeaseId) {
        self.renewed.remove(&id);
        if let Some(deadline_ms) = self.by_lease.remove(&id) {
            self.in_order.remove(&(deadline_ms, id));
        }
        assert_eq!(self.by_lease.len(), self.in_order.len(), "a lease has one deadline");
    }

    /// Takes the time of a tick.
    pub(super) fn tick(&mut self, now_ms: u64) {
        self.tick_ms = now_ms;
        for (id, ttl_ms) in core::mem::take(&mut self.renewed) {
            self.by_lease.insert(id, now_ms + ttl_ms);
            self.in_order.insert((now_ms + ttl_ms, id));
        }
    }

    /// Returns a lease whose time is up.
    pub(super) fn overdue(&self) -> Option<LeaseId> {
        self.in_order.first().filter(|(deadline_ms, _)| *deadline_ms < self.tick_ms).map(|(_, id)| *id)
    }

    /// True while some leases are not read yet.
    pub(super) fn is_loading(&self) -> bool {
        self.unread.is_some()
    }
}

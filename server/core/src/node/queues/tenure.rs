//! The home of a shard, as the shell sees it.

use crate::base::id::NodeId;
use crate::cluster::room::Room;

/// The knowledge of a node about the home of a shard's queue databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HomeState {
    /// The other node that is probably the home.
    pub other: Option<NodeId>,
    /// True if some node is the home, or is about to become it.
    pub is_claimed: bool,
    /// The last time that this node was the home, or the present one.
    pub tenure: Tenure,
}

/// A time without a break in which one node is the home.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenure {
    /// A number that no other tenure of this run has.
    pub id: u64,
    /// The end unless it is renewed, in milliseconds of the monotonic clock; 0 after the end.
    pub until_ms: u64,
    /// False while the home hands its role over.
    pub is_open: bool,
    /// True if commands run in rounds. Otherwise their replies wait for `confirmed`, as they do
    /// until the switch to format 11.
    pub has_rounds: bool,
    /// Number of deltas of the replica that a majority had within this tenure.
    pub confirmed: Option<u64>,
    /// The free space that a majority has on its disks.
    pub room: Room,
}

impl Tenure {
    /// True if a client's request may begin.
    pub fn admits(&self, now_ms: u64) -> bool {
        self.is_open && now_ms < self.until_ms
    }

    /// Returns the tenure as it is after its end.
    pub(super) fn ended(self) -> Tenure {
        Tenure { until_ms: 0, is_open: false, ..self }
    }

    /// Tells whether a request that began in the tenure `id`, and saw this many deltas, may be
    /// answered. Returns `None` until that is decided.
    pub fn confirms(&self, id: u64, deltas: u64) -> Option<bool> {
        let is_confirmed = self.id == id && self.confirmed >= Some(deltas);
        (is_confirmed || self.id != id || self.until_ms == 0).then_some(is_confirmed)
    }
}

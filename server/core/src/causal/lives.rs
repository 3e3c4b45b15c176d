//! The lives of a key, as its head tells them.
//!
//! A write that creates a key, or finds it expired, begins a [`Generation`]. Each sibling, member
//! and slot has the generation of its write.
//!
//! - A sibling of the head is *live* until its expiry time.
//! - The *floor* is the oldest generation with a live sibling. If the head has a sibling below the
//!   floor, everything below the floor is *hidden*.
//! - A clock only hides. When an extension arrives late, the floor falls and the content shows
//!   again.

use crate::base::expiry::{ClusterTime, Generation};
use crate::causal::cell::{Cell, Sibling};

impl Sibling {
    /// True until the expiry time of the sibling.
    pub(crate) fn is_live(&self, now: ClusterTime) -> bool {
        self.expiry.is_none_or(|expiry| expiry > now)
    }
}

impl Cell<Sibling> {
    /// Returns the time at which the whole key expires. `None` if it does not, or has no sibling.
    pub fn expiry(&self) -> Option<ClusterTime> {
        latest(self.payloads())
    }

    /// Returns the time from which something is hidden: the end of the oldest generation.
    pub(crate) fn hides_from(&self) -> Option<ClusterTime> {
        let oldest = self.payloads().map(|sibling| sibling.generation).min()?;
        latest(self.payloads().filter(|sibling| sibling.generation == oldest))
    }

    /// Returns the generation below which everything is hidden: [`Generation::FIRST`] if nothing
    /// is, and [`Generation::END`] if the whole key has expired.
    pub(crate) fn floor(&self, now: ClusterTime) -> Generation {
        if self.hides_from().is_none_or(|from| from > now) {
            return Generation::FIRST;
        }
        self.live_generations(now).min().unwrap_or(Generation::END)
    }

    /// Iterates over the generations of the live siblings.
    pub(crate) fn live_generations(&self, now: ClusterTime) -> impl Iterator<Item = Generation> {
        self.payloads().filter(move |sibling| sibling.is_live(now)).map(|sibling| sibling.generation)
    }

    /// Returns the generation that a write would begin now. It follows the time, because nodes that
    /// have not heard of each other must put lives into the same order.
    pub(crate) fn next_generation(&self, now: ClusterTime) -> Generation {
        let highest = self.payloads().map(|sibling| sibling.generation).max().unwrap_or_default();
        Generation(now.0.max(highest.0 + 1).min(Generation::END.0 - 1))
    }
}

/// Returns the latest expiry time of siblings. `None` if one does not expire, or if there is none.
pub(crate) fn latest<'a>(siblings: impl Iterator<Item = &'a Sibling>) -> Option<ClusterTime> {
    siblings.map(|sibling| sibling.expiry).reduce(|one, other| Some(one?.max(other?)))?
}

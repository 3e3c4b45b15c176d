//! Units: deltas of a transaction that every replica applies together or not at all.
//!
//! - In a queue database, all deltas of a command, MULTI or script are one unit. Otherwise the next
//!   home could find half a script.
//! - Elsewhere, those are that follow each other in one key. Otherwise a replica could delete a key
//!   that is stored anew, and never get the rest.
//!
//! All deltas but the first are marked. Messages and parking never divide a unit.

use crate::causal::delta::Delta;

/// Maximum size of a unit in bytes, so that it fits a message of every release. A larger one is
/// divided. In a queue database it is undone, unless rounds allow more.
pub(super) const UNIT_BYTES_MAX: usize = 16 << 20;

/// The writes of a transaction that are not kept yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpenUnit {
    /// True if they are to a queue database.
    pub(crate) is_of_queue: bool,
    /// True while they are those of a command that a nearly full disk takes.
    pub(crate) is_of_removal: bool,
    has_deltas: bool,
    /// Size of the unit. Outside of a queue database it is known once a second delta has joined.
    bytes: usize,
    /// True if a delta of a queue database does more than remove.
    pub(crate) adds: bool,
}

impl OpenUnit {
    /// Adds a delta, and marks it if it continues the unit. `previous` is the last one of the turn.
    pub(crate) fn add(&mut self, delta: &mut Delta, previous: Option<&Delta>) {
        let previous = previous.filter(|_| self.has_deltas);
        self.has_deltas = true;
        delta.is_of_removal = self.is_of_removal && !delta.is_removal();
        if self.is_of_queue {
            delta.continues = previous.is_some();
            self.bytes += delta.size();
            self.adds |= !delta.only_removes();
        } else if let Some(previous) = previous.filter(|previous| previous.has_key_of(delta)) {
            self.bytes = if previous.continues { self.bytes } else { previous.size() } + delta.size();
            delta.continues = self.bytes <= UNIT_BYTES_MAX;
        }
    }

    /// True if the writes must be undone.
    pub(crate) fn is_too_large(&self, bytes_max: usize) -> bool {
        self.is_of_queue && self.bytes > bytes_max
    }
}

//! The floor of idempotency keys: the time up to which a node refuses them for good, because their
//! receipts may be gone.
//!
//! A floor in the future refuses every request, so it does not rise on the word of one clock:
//!
//! - It follows the time on which the clocks of several data nodes agree.
//! - With a single data node it begins at the first key that a client sends, and then rises by the
//!   time that passes on the monotonic clock.
//! - A peer's floor counts only up to the present.
//! - A floor that lies in the future all the same falls to the present, and no further: older
//!   receipts may be gone.

use crate::base::expiry::{ClusterTime, WRONG_MS};
use crate::store::rows;
use crate::store::storage::Batch;

/// The floor of a node. All times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyFloor {
    /// The floor, as the disk has it; 0 if the node has closed no key.
    floor_ms: u64,
    /// The monotonic time of its last change, or of the first look at it, in milliseconds.
    changed_ms: Option<u64>,
    /// The highest floor that this run has found in the future, here or at a peer.
    doubted_ms: u64,
}

impl KeyFloor {
    pub(super) fn new(floor_ms: u64) -> KeyFloor {
        KeyFloor { floor_ms, changed_ms: None, doubted_ms: 0 }
    }

    /// Returns the floor.
    pub(super) fn ms(&self) -> u64 {
        self.floor_ms
    }

    /// Returns the highest floor that the word of a single clock can justify, once there is one.
    pub(super) fn reachable_ms(&mut self, mono_ms: u64) -> u64 {
        let elapsed_ms = mono_ms - *self.changed_ms.get_or_insert(mono_ms);
        // A clock that was far behind, as after a boot, has lowered a floor that was right.
        self.floor_ms.saturating_add(elapsed_ms).max(self.doubted_ms)
    }

    /// Raises the floor to a time, unless it is there already.
    pub(super) fn raise(&mut self, mono_ms: u64, floor_ms: u64, batch: &mut Batch) {
        if floor_ms > self.floor_ms {
            self.set(mono_ms, floor_ms, batch);
        }
    }

    /// Takes the floor of a peer.
    pub(super) fn hear(&mut self, mono_ms: u64, time: ClusterTime, floor_ms: u64, batch: &mut Batch) {
        // A peer of 0.2.0 keeps its wrong floor, and reports it again and again.
        if floor_ms <= self.doubted_ms {
            return;
        }
        if floor_ms > time.0 {
            self.doubted_ms = floor_ms;
        }
        self.raise(mono_ms, floor_ms.min(time.0), batch);
    }

    /// Lowers a floor in the future to the agreed time. Returns how far ahead it was, in
    /// milliseconds.
    pub(super) fn correct(&mut self, mono_ms: u64, agreed: ClusterTime, batch: &mut Batch) -> Option<u64> {
        let ahead_ms = self.floor_ms.saturating_sub(agreed.0);
        if ahead_ms <= WRONG_MS {
            return None;
        }
        self.doubted_ms = self.doubted_ms.max(self.floor_ms);
        self.set(mono_ms, agreed.0, batch);
        Some(ahead_ms)
    }

    fn set(&mut self, mono_ms: u64, floor_ms: u64, batch: &mut Batch) {
        self.floor_ms = floor_ms;
        self.changed_ms = Some(mono_ms);
        rows::put_floor(batch, floor_ms);
        batch.keep();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: ClusterTime = ClusterTime(1 << 40);
    const FUTURE_MS: u64 = NOW.0 + 100 * WRONG_MS;

    #[test]
    fn a_floor_in_the_future_falls_to_the_present_and_stays_there() {
        let batch = &mut Batch::default();
        let mut floor = KeyFloor::new(FUTURE_MS);
        assert_eq!(floor.correct(0, NOW, batch), Some(100 * WRONG_MS));
        floor.hear(5_000, ClusterTime(NOW.0 + 5_000), FUTURE_MS, batch);
        assert_eq!(floor.correct(5_000, ClusterTime(NOW.0 + 5_000), batch), None);
        assert_eq!(floor.ms(), NOW.0);
    }

    #[test]
    fn the_floor_of_a_peer_counts_up_to_the_time_at_which_it_was_first_heard() {
        let batch = &mut Batch::default();
        let mut floor = KeyFloor::new(0);
        floor.hear(0, NOW, NOW.0 - 7, batch);
        assert_eq!(floor.ms(), NOW.0 - 7);
        floor.hear(0, NOW, FUTURE_MS, batch);
        floor.hear(5_000, ClusterTime(NOW.0 + 5_000), FUTURE_MS, batch);
        assert_eq!(floor.ms(), NOW.0);
    }

    #[test]
    fn one_clock_justifies_the_elapsed_time_and_the_floor_from_before_it_was_behind() {
        let mut floor = KeyFloor::new(NOW.0);
        assert_eq!([1_000, 4_000].map(|mono_ms| floor.reachable_ms(mono_ms)), [NOW.0, NOW.0 + 3_000]);
        floor.correct(4_000, ClusterTime(10), &mut Batch::default());
        assert_eq!((floor.ms(), floor.reachable_ms(5_000)), (10, NOW.0));
    }
}

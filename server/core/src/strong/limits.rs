//! The limits of the store, and the circumstances of a round.

use crate::base::planted::Planted;
use crate::cluster::room::Room;
use core::ops::RangeInclusive;

/// The limits of the store. Those of the leader count.
#[derive(Clone, Copy, Debug)]
pub struct StrongLimits {
    /// Maximum size of the keys and leases, in bytes. Beyond it, writes that add bytes are refused,
    /// except for those that may use the reserve.
    pub store_bytes_max: u64,
    /// Maximum number of keys and taken items on a lease. More is 413 `too_many_operations`.
    pub lease_keys_max: u64,
    /// Minimum time between the checkpoints of a lease that is not renewed, in milliseconds.
    pub checkpoint_ms: u64,
    /// Maximum number of requests that wait for a key or an item. Further ones are 503
    /// `overloaded`.
    pub waiting_max: usize,
    /// Maximum size of the history of changes, in bytes. Beyond it the oldest are deleted, and a
    /// watch with an older cursor is 410 `cursor_too_old`.
    pub history_bytes_max: u64,
    /// Maximum size of the stored answers to requests with an `Idempotency-Key`, in bytes. The
    /// oldest are deleted, and keys as old are 409 `idempotency_expired`. Taken items do not count,
    /// so the retry of a take is refused once its item is deleted.
    pub answers_bytes_max: u64,
    /// Size of changes and answers at which a round takes no further request, in bytes.
    pub round_bytes_max: usize,
    /// Size at which a part of a whole copy takes no further row, in bytes.
    pub part_bytes_max: usize,
}

/// The circumstances of a round.
pub(super) struct RoundRules {
    pub(super) limits: StrongLimits,
    /// The free space that the leader and a majority of the voters have.
    pub(super) room: Room,
    /// The times that a new idempotency key may have, in milliseconds since 1970.
    pub(super) key_times_ms: RangeInclusive<u64>,
    /// The time after which a key is of a clock that is ahead, in milliseconds since 1970.
    pub(super) ahead_ms: u64,
    pub(super) planted: Planted,
}

impl StrongLimits {
    /// Returns the room above the maximum size for leases and the small keys on them, in bytes.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.store_bytes_max / 8
    }
}

impl Default for StrongLimits {
    fn default() -> Self {
        StrongLimits {
            store_bytes_max: 256 << 20,
            lease_keys_max: 1_000,
            checkpoint_ms: 20_000,
            waiting_max: 4_096,
            history_bytes_max: 64 << 20,
            answers_bytes_max: 64 << 20,
            round_bytes_max: 4 << 20,
            part_bytes_max: 1 << 20,
        }
    }
}

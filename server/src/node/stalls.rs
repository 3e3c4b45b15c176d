//! The time for which the driver and the committer wait for the disk.
//!
//! A sync can hang. So can a write: RocksDB blocks it while its memtables are full.

use super::clock;
use meridian_core::cluster::health::{DISK_WAIT_MS_MAX, SLOW_MEMORY_MS};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Time from which a sync is slow, in milliseconds. A strong write waits for several in a row.
const SLOW_SYNC_MS: u64 = 150;
/// Number of slow syncs in a row, and the time that they must span in milliseconds, before the disk
/// counts as slow.
const SLOW_SYNCS_MIN: u64 = 4;
const SLOW_SPAN_MS: u64 = 2_000;

/// The waits for the disk that are under way.
#[derive(Debug, Default)]
pub struct Stalls {
    /// The driver's write.
    pub(super) write: DiskWait,
    /// The committer's sync.
    pub(super) sync: DiskWait,
    /// True if the last line in the log says that writes are stalled.
    is_logged: AtomicBool,
    slow_syncs: Mutex<Option<SlowSyncs>>,
    /// The time until which the node remembers a slow disk, in milliseconds.
    remembered_ms: AtomicU64,
}

/// The syncs since the last fast one. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
struct SlowSyncs {
    count: u64,
    began_ms: u64,
    ended_ms: u64,
    last_ms: u64,
}

impl SlowSyncs {
    /// True if they are too many, and have gone on for too long, to be one stall.
    fn are_lasting(&self) -> bool {
        self.count >= SLOW_SYNCS_MIN && self.ended_ms >= self.began_ms + SLOW_SPAN_MS
    }
}

impl Stalls {
    /// Returns the time of the longest wait that is under way, in milliseconds.
    pub fn wait_ms(&self) -> u64 {
        self.write.elapsed_ms().max(self.sync.elapsed_ms())
    }

    /// True if writes have waited for the disk for too long.
    pub fn is_stalled(&self) -> bool {
        self.wait_ms() > DISK_WAIT_MS_MAX
    }

    /// Records a sync that has ended now.
    pub(super) fn record_sync(&self, now_ms: u64, took_ms: u64) {
        let mut slow = self.slow_syncs.lock().unwrap_or_else(PoisonError::into_inner);
        let (count, began_ms) =
            slow.map_or((0, now_ms.saturating_sub(took_ms)), |slow| (slow.count, slow.began_ms));
        let next = SlowSyncs { count: count + 1, began_ms, ended_ms: now_ms, last_ms: took_ms };
        *slow = (took_ms >= SLOW_SYNC_MS).then_some(next);
        if slow.is_some_and(|slow| slow.are_lasting()) {
            self.remembered_ms.store(now_ms + SLOW_MEMORY_MS, Ordering::Relaxed);
        }
    }

    /// True if the disk has been slow lately. A fast sync does not end that, so a role that depends
    /// on it does not move to and fro.
    pub fn was_slow(&self, now_ms: u64) -> bool {
        now_ms < self.remembered_ms.load(Ordering::Relaxed)
    }

    /// Returns the time of the last sync in milliseconds if the disk stays slow, and otherwise 0.
    pub fn slow_sync_ms(&self, now_ms: u64) -> u64 {
        let stays = |slow: &SlowSyncs| slow.are_lasting() && now_ms < slow.ended_ms + SLOW_MEMORY_MS;
        self.slow_syncs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .filter(stays)
            .map_or(0, |slow| slow.last_ms)
    }

    /// Logs the beginning or the end of a stall since the last call.
    pub fn log_change(&self) {
        let is_stalled = self.is_stalled();
        if self.is_logged.swap(is_stalled, Ordering::Relaxed) == is_stalled {
            return;
        }
        if is_stalled {
            tracing::error!(
                write_ms = self.write.elapsed_ms(),
                sync_ms = self.sync.elapsed_ms(),
                "writes are stalled: the disk does not answer, or is too slow for the load"
            );
        } else {
            tracing::info!("writes are no longer stalled");
        }
    }
}

/// The monotonic time at which a thread began to wait, in milliseconds; 0 while it does not wait.
#[derive(Debug, Default)]
pub(super) struct DiskWait(AtomicU64);

impl DiskWait {
    /// Runs an operation that waits for the disk.
    pub(super) fn time<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.0.store(clock::mono_ms(), Ordering::Relaxed);
        let result = operation();
        self.0.store(0, Ordering::Relaxed);
        result
    }

    fn elapsed_ms(&self) -> u64 {
        match self.0.load(Ordering::Relaxed) {
            0 => 0,
            since_ms => clock::mono_ms().saturating_sub(since_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_only_while_its_syncs_stay_slow() {
        let stalls = Stalls::default();
        let mut now_ms = 0;
        let mut after = |syncs_ms: &[u64]| {
            for took_ms in syncs_ms {
                now_ms += took_ms;
                stalls.record_sync(now_ms, *took_ms);
            }
            stalls.slow_sync_ms(now_ms)
        };
        assert_eq!(after(&[5_000]), 0, "one stall");
        assert_eq!(after(&[1, 400, 400, 400, 400]), 0, "a short while");
        assert_eq!(after(&[400]), 400);
        assert_eq!(after(&[2]), 0);
        assert_eq!(after(&[400; 5]), 400);
        assert_eq!(stalls.slow_sync_ms(now_ms + SLOW_MEMORY_MS), 0);
    }

    #[test]
    fn a_slow_disk_is_remembered_through_fast_syncs() {
        let stalls = Stalls::default();
        (1..5).for_each(|sync| stalls.record_sync(400 * sync, 400));
        assert!(!stalls.was_slow(1_600));
        stalls.record_sync(2_000, 400);
        stalls.record_sync(2_001, 1);
        assert!(stalls.was_slow(1_999 + SLOW_MEMORY_MS));
        assert!(!stalls.was_slow(2_000 + SLOW_MEMORY_MS));
    }
}

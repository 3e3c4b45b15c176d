//! The time for which the driver and the committer wait for the disk.
//!
//! A sync can hang. So can a write: RocksDB blocks it while its memtables are full.

use super::clock;
use meridian_core::health::DISK_WAIT_MS_MAX;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The waits for the disk that are under way.
#[derive(Debug, Default)]
pub struct Stalls {
    /// The driver's write.
    pub(super) write: DiskWait,
    /// The committer's sync.
    pub(super) sync: DiskWait,
    /// True if the last line in the log says that writes are stalled.
    is_logged: AtomicBool,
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

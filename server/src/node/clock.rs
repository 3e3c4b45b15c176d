//! The clocks of this machine, and the cluster time for all threads.

use meridian_core::base::expiry::ClusterTime;
use meridian_core::node::Now;
use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

/// A clock that never goes back, and goes on while the machine is suspended. (On Linux the ordinary
/// monotonic clock stands still then, and old data would count as new.)
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Returns the time of a clock that never goes back, in milliseconds.
pub fn mono_ms() -> u64 {
    let now = clock_gettime(CLOCK);
    now.tv_sec as u64 * 1_000 + now.tv_nsec as u64 / 1_000_000
}

/// Returns the wall time, in milliseconds since 1970.
pub fn wall_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64 + AHEAD_MS.load(Ordering::Relaxed)
}

/// Time that `--fault-clock-ahead` adds to the wall time, in milliseconds.
static AHEAD_MS: AtomicU64 = AtomicU64::new(0);

/// Sets the wall clock of this process ahead of the machine's.
pub fn set_ahead(time: Duration) {
    AHEAD_MS.store(time.as_millis() as u64, Ordering::Relaxed);
}

/// The lead of the cluster time over the monotonic clock. The driver publishes it, so that reads do
/// not have to ask the driver.
#[derive(Default)]
pub struct ClusterLead(AtomicI64);

impl ClusterLead {
    /// Returns the cluster time.
    pub fn cluster_time(&self) -> ClusterTime {
        ClusterTime(mono_ms().saturating_add_signed(self.0.load(Ordering::Relaxed)))
    }

    /// Publishes the lead of the cluster time, in milliseconds.
    pub fn set(&self, lead_ms: i64) {
        self.0.store(lead_ms, Ordering::Relaxed);
    }
}

/// Returns the time of both clocks.
pub fn now() -> Now {
    Now { mono_ms: mono_ms(), wall_ms: wall_ms() }
}

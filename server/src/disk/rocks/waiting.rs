//! Reads that wait for the disk: noticing them, and doing without them.
//!
//! A block in the page cache takes less time than handing a request to another thread. So all
//! threads read in place until reads are slow. Then a thread that serves many clients first tries
//! the caches alone, and leaves the rest to threads that may wait.

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{ReadOptions, ReadTier};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Time from which a read is slow.
const SLOW_READ: Duration = Duration::from_micros(60);
/// Maximum time that a read counts as a wait. A longer one may be a pause of the process.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// Debt beyond which the disk is slow, in microseconds. A read adds at most as much, so a single
/// one, whose thread may only have lost the processor, changes nothing.
const SLOW_DEBT_US: u32 = 1_000;
/// Maximum debt, in microseconds.
const DEBT_US_MAX: u32 = 4_000;
/// Debt that each lookup pays back, in microseconds.
const REPAID_US: u32 = 8;

thread_local! {
    /// `Some` while this thread reads from the caches alone: true once they have lacked a block.
    static HAS_MISSED: Cell<Option<bool>> = const { Cell::new(None) };
    /// The time of this thread's slow reads since [`take_waited`].
    static WAITED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// RocksDB's counts for this thread.
    static COUNTS: PerfContext = {
        set_perf_stats(PerfStatsLevel::EnableCount);
        PerfContext::default()
    };
}

/// The speed of the latest reads.
#[derive(Default)]
pub(super) struct ReadPace {
    /// The time of slow reads, less what lookups have paid back. Threads may overwrite each
    /// other's changes.
    debt_us: AtomicU32,
}

impl ReadPace {
    pub(super) fn is_slow(&self) -> bool {
        self.debt_us.load(Ordering::Relaxed) > SLOW_DEBT_US
    }

    /// Runs a read. If the disk is slow, it gets only what the caches have, and returns `None` if
    /// that was not enough.
    pub(super) fn unless_cold<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        if !self.is_slow() {
            return Some(read());
        }
        let outer = HAS_MISSED.replace(Some(false));
        let result = read();
        (HAS_MISSED.replace(outer) == Some(false)).then_some(result)
    }

    /// Counts a lookup of a thread that may wait, also one that a cache of rows answers. So the
    /// disk is not slow for ever once everything is cached.
    pub(super) fn count_lookup(&self) {
        let debt_us = self.debt_us.load(Ordering::Relaxed);
        // A store would make all threads share a cache line that changes.
        if debt_us > 0 && !is_cache_only() {
            self.debt_us.store(debt_us.saturating_sub(REPAID_US), Ordering::Relaxed);
        }
    }

    /// Times a call of RocksDB. One that reads no file has not waited for the disk, however long it
    /// takes.
    pub(super) fn time<T>(&self, read: impl FnOnce() -> T) -> T {
        if is_cache_only() {
            return read();
        }
        let blocks_read = || COUNTS.with(|counts| counts.metric(PerfMetric::BlockReadCount));
        let (blocks, began) = (blocks_read(), Instant::now());
        let result = read();
        if blocks_read() != blocks {
            self.note(began.elapsed().min(WAIT_MAX));
        }
        result
    }

    /// Takes note of the time of a read from a file.
    fn note(&self, took: Duration) {
        if took >= SLOW_READ {
            WAITED.set(WAITED.get() + took);
            let debt_us = self.debt_us.load(Ordering::Relaxed) + SLOW_DEBT_US.min(took.as_micros() as u32);
            self.debt_us.store(debt_us.min(DEBT_US_MAX), Ordering::Relaxed);
        }
    }
}

/// True while this thread must not wait for the disk.
pub(super) fn is_cache_only() -> bool {
    HAS_MISSED.get().is_some()
}

/// Limits a read to the caches if this thread must not wait.
pub(super) fn limited(mut options: ReadOptions) -> ReadOptions {
    if is_cache_only() {
        options.set_read_tier(ReadTier::BlockCache);
    }
    options
}

/// Takes note that the caches lack a block.
pub(super) fn note_miss() {
    HAS_MISSED.set(HAS_MISSED.get().map(|_| true));
}

/// True if a read of this thread has just failed only because it must not wait.
pub fn has_missed() -> bool {
    HAS_MISSED.get() == Some(true)
}

/// Returns the time of this thread's slow reads since the last call.
pub fn take_waited() -> Duration {
    WAITED.take()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn two_slow_reads_make_the_disk_slow_and_cached_lookups_fast_again() {
        let pace = ReadPace::default();
        let wait = || pace.note(Duration::from_millis(2));
        wait();
        assert_eq!(pace.unless_cold(note_miss), Some(()), "one read changes nothing");
        wait();
        assert_eq!((pace.unless_cold(note_miss), pace.unless_cold(|| 1)), (None, Some(1)));
        assert!(!is_cache_only() && take_waited() >= Duration::from_millis(4));
        (0..DEBT_US_MAX / REPAID_US).for_each(|_| pace.count_lookup());
        assert!(!pace.is_slow());
    }

    #[test]
    fn a_pause_is_no_wait_for_the_disk() {
        let (pace, (_sender, never)) = (ReadPace::default(), channel::<()>());
        for _ in 0..3 {
            pace.time(|| never.recv_timeout(Duration::from_millis(2)).unwrap_err());
        }
        assert!(!pace.is_slow() && take_waited().is_zero());
    }
}

//! The counts of commands, errors and bytes that INFO shows.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Number of sets of counts. Each thread has its own, so that none waits for another.
const STRIPES: usize = 8;
/// Time over which the rate of commands is measured.
const RATE_TIME: Duration = Duration::from_secs(1);

/// The counts of a port since its start.
#[derive(Default)]
pub(super) struct Stats {
    stripes: [CountsStripe; STRIPES],
    /// The end of the last measurement, the number of commands then, and their rate.
    rate: Mutex<Option<(Instant, u64, u64)>>,
}

#[derive(Default)]
#[repr(align(128))]
struct CountsStripe(Mutex<Counts>);

/// The counts of some connections.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) requests: u64,
    pub(super) hits: u64,
    pub(super) misses: u64,
    pub(super) bytes_received: u64,
    pub(super) bytes_sent: u64,
    /// The counts of each command, by its name.
    pub(super) commands: BTreeMap<&'static str, CommandCounts>,
    /// The number of errors with each code.
    pub(super) errors: BTreeMap<&'static str, u64>,
}

/// The counts of one command.
#[derive(Clone, Copy, Default)]
pub(super) struct CommandCounts {
    pub(super) calls: u64,
    pub(super) micros: u64,
    /// Number of times that access was refused. These are no calls.
    pub(super) rejected: u64,
    pub(super) failed: u64,
}

impl Stats {
    /// Returns the counts of this thread.
    pub(super) fn own(&self) -> MutexGuard<'_, Counts> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES);
        self.stripes[STRIPE.with(|stripe| *stripe)].lock()
    }

    /// Returns the counts of all threads together.
    pub(super) fn all(&self) -> Counts {
        let mut all = Counts::default();
        for counts in self.stripes.iter().map(CountsStripe::lock) {
            all.requests += counts.requests;
            all.hits += counts.hits;
            all.misses += counts.misses;
            all.bytes_received += counts.bytes_received;
            all.bytes_sent += counts.bytes_sent;
            for (name, command) in &counts.commands {
                let sum = all.commands.entry(name).or_default();
                sum.calls += command.calls;
                sum.micros += command.micros;
                sum.rejected += command.rejected;
                sum.failed += command.failed;
            }
            for (code, count) in &counts.errors {
                *all.errors.entry(code).or_default() += count;
            }
        }
        all
    }

    /// Measures the rate of commands anew, if that is due. Returns the commands per second.
    pub(super) fn measure_rate(&self) -> u64 {
        let mut last = self.rate.lock().unwrap_or_else(PoisonError::into_inner);
        let (time, before, mut rate) = *last.get_or_insert_with(|| (Instant::now(), 0, 0));
        if time.elapsed() >= RATE_TIME {
            let requests: u64 = self.stripes.iter().map(|stripe| stripe.lock().requests).sum();
            rate = ((requests - before) as f64 / time.elapsed().as_secs_f64()).round() as u64;
            *last = Some((Instant::now(), requests, rate));
        }
        rate
    }
}

impl CountsStripe {
    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

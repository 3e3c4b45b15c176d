//! The start times of requests: a closed loop, or an open loop with a fixed rate.
//!
//! All connections of an open loop share a schedule. The next free connection sends the request
//! that has been due the longest. Latency counts from the time when the request was due, so a node
//! that stalls is charged for all requests that became due in the meantime. Requests that are never
//! sent are counted separately.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Minimum interval between two checks of the schedule. A request can start this much late, which
/// counts as latency.
const CHECK_INTERVAL_MIN: Duration = Duration::from_micros(100);
/// Time after the end of the run in which requests that are due may still be sent.
const GRACE: Duration = Duration::from_secs(1);

/// The start, the end of the warm-up, and the end of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) begin: Instant,
    pub(crate) measured_from: Instant,
    pub(crate) end: Instant,
}

impl Times {
    /// Returns the times of a run that begins now.
    pub(crate) fn from_now(warmup: Duration, duration: Duration) -> Self {
        let begin = Instant::now();
        Times { begin, measured_from: begin + warmup, end: begin + warmup + duration }
    }
}

/// The start times of requests.
pub(crate) enum Pace {
    /// A closed loop: a connection sends its next request when it has an answer, until this time.
    Closed(Instant),
    /// An open loop.
    Open(Schedule),
}

impl Pace {
    /// Waits until the next request is due and returns its start time; `None` after the end.
    pub(crate) async fn next(&self) -> Option<Instant> {
        match self {
            Pace::Closed(end) => Some(Instant::now()).filter(|now| now < end),
            Pace::Open(schedule) => schedule.next().await,
        }
    }
}

/// The schedule of an open loop.
pub(crate) struct Schedule {
    times: Times,
    /// Requests per second.
    pub(crate) rate: f64,
    /// One permit for each request that is due and was not taken. Closed at the end.
    due: Semaphore,
    taken: AtomicU64,
    stopped: AtomicBool,
}

impl Schedule {
    /// Creates a schedule with this number of requests per second.
    pub(crate) fn new(rate: f64, times: Times) -> Self {
        Schedule { times, rate, due: Semaphore::new(0), taken: 0.into(), stopped: false.into() }
    }

    /// Releases requests when they are due. Returns after the end of the run.
    pub(crate) fn run(&self) {
        let total = self.before(self.times.end);
        let mut given = 0;
        while given < total && !self.stopped.load(Ordering::Relaxed) {
            let now = Instant::now();
            // Include the request that is due exactly now.
            let due = (self.before(now) + u64::from(now >= self.at(self.before(now)))).min(total);
            if due > given {
                self.due.add_permits((due - given) as usize);
                given = due;
            }
            let pause = self.at(given).saturating_duration_since(Instant::now());
            thread::park_timeout(pause.clamp(CHECK_INTERVAL_MIN, GRACE));
        }
        let until = self.times.end + GRACE;
        // A permit that was handed to a connection is lost if the semaphore closes before it runs.
        while self.taken.load(Ordering::Relaxed) < total
            && Instant::now() < until
            && !self.stopped.load(Ordering::Relaxed)
        {
            thread::park_timeout(CHECK_INTERVAL_MIN);
        }
        self.due.close();
    }

    /// Ends the schedule early.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the number of requests that were due but never sent.
    pub(crate) fn unsent(&self) -> u64 {
        self.before(self.times.end) - self.taken.load(Ordering::Relaxed)
    }

    async fn next(&self) -> Option<Instant> {
        self.due.acquire().await.ok()?.forget();
        Some(self.at(self.taken.fetch_add(1, Ordering::Relaxed)))
    }

    /// Returns the time when a request is due.
    fn at(&self, number: u64) -> Instant {
        self.times.begin + Duration::from_secs_f64(number as f64 / self.rate)
    }

    /// Returns the number of requests due before a time.
    fn before(&self, time: Instant) -> u64 {
        (time.saturating_duration_since(self.times.begin).as_secs_f64() * self.rate).ceil() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Takes up to `most` requests from a schedule and returns their start times.
    fn taken(schedule: &Schedule, most: usize) -> Vec<Instant> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        thread::scope(|scope| {
            scope.spawn(|| schedule.run());
            let mut taken = Vec::new();
            while taken.len() < most {
                let Some(at) = runtime.block_on(schedule.next()) else { break };
                assert!(Instant::now() >= at, "no request starts before it is due");
                taken.push(at);
            }
            taken
        })
    }

    #[test]
    fn requests_are_due_at_the_given_rate() {
        let times = Times::from_now(20 * MS, 80 * MS);
        let schedule = Schedule::new(1000.0, times);
        let taken = taken(&schedule, usize::MAX);
        assert_eq!(taken.len(), 100);
        for (number, at) in taken.iter().enumerate() {
            let off = at.duration_since(times.begin).as_secs_f64() * 1000.0 - number as f64;
            assert!(off.abs() < 0.001, "number {number} is {off} ms off");
        }
        assert_eq!(schedule.unsent(), 0);
    }

    #[test]
    fn unsent_requests_are_counted() {
        let schedule = Schedule::new(1000.0, Times::from_now(20 * MS, 30 * MS));
        let clock = Instant::now();
        let some = taken(&schedule, 35);
        assert_eq!((some.len(), schedule.unsent()), (35, 15));
        assert!(clock.elapsed() >= GRACE, "the schedule waits for late requests");
        let early = Schedule::new(1000.0, Times::from_now(20 * MS, 30 * MS));
        early.stop();
        assert_eq!((taken(&early, 5).len(), early.unsent()), (0, 50));
    }
}

//! Waiting for a condition, with one deadline.

use anyhow::{Context as _, Result, ensure};
use std::thread;
use std::time::{Duration, Instant};

/// Maximum time for anything that is not a promise about time. It is generous, because many tests
/// share the machine, and only a failing test waits that long.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// Shortest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// Longest pause between two checks.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The end of a wait. The default is [`PATIENCE`] from now.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    began: Instant,
    time_max: Duration,
}

impl Deadline {
    /// Returns a deadline that lies this far ahead.
    pub fn after(time_max: Duration) -> Deadline {
        Deadline { began: Instant::now(), time_max }
    }

    /// Pauses before the next check: for a sixteenth of the time so far, so that a long wait costs
    /// little, and for at most half a percent of the whole time.
    ///
    /// # Errors
    /// If the deadline has passed.
    pub fn pause(&self) -> Result<()> {
        let elapsed = self.elapsed();
        ensure!(elapsed < self.time_max, "not within {:?}", self.time_max);
        thread::park_timeout((elapsed / 16).min(self.time_max / 200).clamp(PAUSE_MIN, PAUSE_MAX));
        Ok(())
    }

    /// Returns the time since the wait began.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

impl Default for Deadline {
    fn default() -> Deadline {
        Deadline::after(PATIENCE)
    }
}

/// Repeats an attempt until it succeeds, and returns its result.
///
/// # Errors
/// After [`PATIENCE`], with the last error.
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Deadline::default();
    loop {
        match attempt() {
            Ok(result) => return Ok(result),
            Err(error) => deadline.pause().with_context(|| format!("{error:#}"))?,
        }
    }
}

/// Waits until a condition is true.
///
/// # Panics
/// After [`PATIENCE`], with the text of `seen`.
#[track_caller]
pub fn wait_until(is_so: impl FnMut() -> bool, seen: impl FnOnce() -> String) {
    wait_within(PATIENCE, is_so, seen);
}

/// Like [`wait_until`], for a condition whose time is a promise.
///
/// # Panics
/// After `time_max`, with the text of `seen`.
#[track_caller]
pub fn wait_within(time_max: Duration, mut is_so: impl FnMut() -> bool, seen: impl FnOnce() -> String) {
    let deadline = Deadline::after(time_max);
    while !is_so() {
        if let Err(error) = deadline.pause() {
            panic!("{error}: {}", seen());
        }
    }
}

/// Blocks until a time in the schedule of a load or a fault. Tests wait for conditions instead.
pub fn pause_until(due: Instant) {
    while let Some(left) = due.checked_duration_since(Instant::now()) {
        thread::park_timeout(left);
    }
}

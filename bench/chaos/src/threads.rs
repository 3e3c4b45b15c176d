//! Polls and results of the threads that send requests.

use anyhow::Result;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

/// Checks a condition at a fixed interval, which is the resolution of a measurement and limits the
/// load that the checks add. Returns false if the end comes first.
pub(crate) fn poll(
    interval: Duration,
    end: Instant,
    mut is_so: impl FnMut() -> Result<bool>,
) -> Result<bool> {
    while !is_so()? {
        if Instant::now() >= end {
            return Ok(false);
        }
        thread::park_timeout(interval);
    }
    Ok(true)
}

/// Waits for a thread, and returns its result.
pub(crate) fn result_of<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("the thread does not panic")
}

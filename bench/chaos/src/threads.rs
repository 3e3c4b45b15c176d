//! Pauses and results of the threads that send requests.

use std::thread::{self, ScopedJoinHandle};
use std::time::Instant;

/// Blocks until a time.
pub(crate) fn pause_until(due: Instant) {
    while let Some(left) = due.checked_duration_since(Instant::now()) {
        thread::park_timeout(left);
    }
}

/// Waits for a thread, and returns its result.
pub(crate) fn result_of<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("the thread does not panic")
}

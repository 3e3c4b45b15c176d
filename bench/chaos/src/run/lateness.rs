//! A measure of how busy the machine is.

use anyhow::{Context as _, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval at which a thread wakes up, to notice a busy machine.
const WAKEUP: Duration = Duration::from_millis(10);

/// A thread that measures how late it wakes up.
pub(super) struct Lateness {
    is_over: Arc<AtomicBool>,
    measuring: JoinHandle<Vec<Duration>>,
}

impl Lateness {
    /// Starts the thread.
    pub(super) fn start() -> Lateness {
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = is_over.clone();
        let measuring = thread::spawn(move || {
            let mut late = Vec::new();
            while !ends.load(Ordering::Relaxed) {
                let began = Instant::now();
                thread::park_timeout(WAKEUP);
                late.push(began.elapsed().saturating_sub(WAKEUP));
            }
            late
        });
        Lateness { is_over, measuring }
    }

    /// Returns the 99th percentile in ms.
    pub(super) fn stop(self) -> Result<f64> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut late = self.measuring.join().ok().context("the measuring thread panicked")?;
        late.sort_unstable();
        Ok(late[late.len() * 99 / 100].as_secs_f64() * 1e3)
    }
}

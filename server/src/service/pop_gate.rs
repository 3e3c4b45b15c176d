//! The blocking pops of this node's clients, which end a moment before their other commands.
//!
//! A worker like Celery's records a task with further commands after it has popped it. If the node
//! stopped between the two, the task would be lost.

use crate::node::clock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::sleep;

/// Time that a worker gets for recording its task, in milliseconds.
const RECORDING_MS: u64 = 500;

/// The permission to pop, which ends when the node is about to stop.
#[derive(Debug, Default)]
pub(crate) struct PopGate {
    is_closed: AtomicBool,
    /// Each attempt holds this for reading.
    attempts: RwLock<()>,
    /// The time until which a worker may be recording its task, in milliseconds.
    busy_until_ms: AtomicU64,
}

impl PopGate {
    /// Returns a guard for the time of one attempt; `None` if the node is about to stop.
    pub(crate) fn enter(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.attempts.try_read().ok().filter(|_| !self.is_closed.load(Ordering::Relaxed))
    }

    /// Takes note that an attempt has got an element.
    pub(crate) fn note_task(&self) {
        self.busy_until_ms.fetch_max(clock::mono_ms() + RECORDING_MS, Ordering::Relaxed);
    }

    /// Refuses further attempts, and waits until the workers have had time to record their tasks.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        drop(self.attempts.write().await);
        let left_ms = self.busy_until_ms.load(Ordering::Relaxed).saturating_sub(clock::mono_ms());
        if left_ms > 0 {
            sleep(Duration::from_millis(left_ms)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_gate_stays_closed_and_gives_the_last_task_half_a_second() {
        let gate = PopGate::default();
        let attempt = gate.enter().expect("the gate is open");
        assert!(gate.close().now_or_never().is_none(), "an attempt is under way");
        assert!(gate.enter().is_none(), "a cancelled wait has opened the gate");
        let popped_ms = clock::mono_ms();
        gate.note_task();
        drop(attempt);
        gate.close().await;
        assert!(clock::mono_ms() >= popped_ms + 500);
    }
}

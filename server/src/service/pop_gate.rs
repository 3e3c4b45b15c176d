//! The blocking pops of this node's clients, which end a moment before their other commands.
//!
//! A worker like Celery's records a task with further commands after it has popped it. If the node
//! stopped between the two, the task would be lost.

use crate::node::clock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::sleep;

/// Time that a worker gets for recording its task, in milliseconds.
const RECORDING_MS: u64 = 500;

/// The permission to pop, which ends when the node is about to stop.
#[derive(Debug, Default)]
pub(crate) struct PopGate {
    is_closed: RwLock<bool>,
    /// The time until which a worker may be recording its task, in milliseconds.
    busy_until_ms: AtomicU64,
}

impl PopGate {
    /// Returns a guard for the time of one attempt; `None` if the node is about to stop.
    pub(crate) fn enter(&self) -> Option<RwLockReadGuard<'_, bool>> {
        self.is_closed.try_read().ok().filter(|is_closed| !**is_closed)
    }

    /// Takes note that an attempt has got an element.
    pub(crate) fn note_task(&self) {
        self.busy_until_ms.fetch_max(clock::mono_ms() + RECORDING_MS, Ordering::Relaxed);
    }

    /// Refuses further attempts, and waits until the workers have had time to record their tasks.
    pub(crate) async fn close(&self) {
        *self.is_closed.write().await = true;
        let left_ms = self.busy_until_ms.load(Ordering::Relaxed).saturating_sub(clock::mono_ms());
        if left_ms > 0 {
            sleep(Duration::from_millis(left_ms)).await;
        }
    }
}

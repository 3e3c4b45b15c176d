//! Slots for open connections. When none is free, idle connections are closed to make room.

use crate::file_limit::FILES;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum time that a new connection waits while `http-connections-max` are open and none is idle.
/// Then it is refused with 503 `overloaded`, except for `/healthz` and `/readyz`.
const WAIT_TIME_MAX: Duration = Duration::from_secs(1);

/// Slots for open connections.
pub(crate) struct Slots {
    free: Arc<Semaphore>,
    slots_max: usize,
    /// Number of new connections that wait.
    waiting: AtomicUsize,
    /// At most one permit for each new connection that waits. An idle connection that gets one must
    /// close.
    evictions: Semaphore,
    /// Permits for refused connections to stay open.
    pub(crate) refused: Semaphore,
}

/// The slot of an open connection. It is free again when this is dropped.
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    /// Creates free slots.
    pub(crate) fn new(slots_max: usize) -> Self {
        let free = Arc::new(Semaphore::new(slots_max));
        Slots {
            free,
            slots_max,
            waiting: AtomicUsize::new(0),
            evictions: Semaphore::new(0),
            refused: Semaphore::new(FILES.refused),
        }
    }

    /// Returns the number of slots that are taken.
    pub(crate) fn taken(&self) -> usize {
        self.slots_max - self.free.available_permits()
    }

    /// Takes a slot. If none is free, asks the connection that has been idle the longest to close,
    /// and waits. Returns `None` if no slot becomes free in time, or if too many connections wait
    /// already.
    pub(crate) async fn take(&self) -> Option<Slot> {
        if let Ok(permit) = self.free.clone().try_acquire_owned() {
            return Some(Slot { _permit: permit });
        }
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= FILES.waiting {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        self.evictions.add_permits(1);
        let _waiting = SlotWaiter(self);
        let acquired = timeout(WAIT_TIME_MAX, self.free.clone().acquire_owned()).await;
        let permit = acquired.ok()?.expect("the semaphore is never closed");
        Some(Slot { _permit: permit })
    }

    /// Waits until the calling connection must close to make room. Connections are picked in the
    /// order in which they called.
    pub(crate) async fn evicted(&self) {
        self.evictions.acquire().await.expect("the semaphore is never closed").forget();
    }
}

/// A wait for a slot. It ends when this is dropped, also if the request is cancelled.
struct SlotWaiter<'a>(&'a Slots);

impl Drop for SlotWaiter<'_> {
    fn drop(&mut self) {
        let Slots { waiting, evictions, .. } = self.0;
        let still_waiting = waiting.fetch_sub(1, Ordering::Relaxed) - 1;
        // The slot may have come from a connection that ended by itself.
        evictions.forget_permits(evictions.available_permits().saturating_sub(still_waiting));
    }
}

//! Memory that the requests and replies of Redis clients share, and for which they wait.
//!
//! - A reservation is made before its memory is taken, and corrected when the size is known.
//! - Large reservations leave an eighth of a pool free, and wait in a queue of their own. So they
//!   never hold up modest ones.
//! - An empty reservation touches nothing that threads share.

use bytes::Bytes;
use metrics::Gauge;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

/// Size of requests, and of replies, that a connection holds without a reservation, in bytes.
/// Commands with no more data never wait for memory.
pub(crate) const UNCOUNTED_BYTES: usize = 64 << 10;
/// Maximum bytes of a modest reservation.
pub(crate) const MODEST_BYTES_MAX: usize = 4 << 20;

/// A number of bytes, and the queues of those who wait for them.
pub(crate) struct MemoryPool {
    bytes_max: usize,
    taken: AtomicUsize,
    freed: Notify,
    modest: MemoryLine,
    large: MemoryLine,
    overdrafts: MemoryLine,
    waiting: Gauge,
}

#[derive(Default)]
struct MemoryLine {
    /// The lock of the oldest one that waits. It is fair.
    front: Arc<Mutex<()>>,
    length: AtomicUsize,
}

/// A place in a line, until this is dropped.
struct PlaceInLine<'a>(&'a MemoryLine, &'a Gauge);

/// A part of a pool that is taken until this is dropped.
#[derive(Default)]
pub(crate) struct Reservation {
    pool: Option<Arc<MemoryPool>>,
    bytes: usize,
}

/// The right to grow although the pool is full. One request has it at a time, so it can finish.
pub(crate) type Overdraft = OwnedMutexGuard<()>;

impl MemoryPool {
    /// Creates a pool. `waiting` counts those who wait for it.
    pub(crate) fn new(bytes_max: usize, waiting: Gauge) -> Arc<MemoryPool> {
        let [modest, large, overdrafts] = Default::default();
        let (taken, freed) = Default::default();
        Arc::new(MemoryPool { bytes_max, taken, freed, modest, large, overdrafts, waiting })
    }

    /// True if a modest reservation would succeed now.
    pub(crate) fn has_room(&self) -> bool {
        self.fits(self.taken.load(SeqCst), MODEST_BYTES_MAX)
    }

    /// True while somebody waits for this pool.
    pub(crate) fn is_wanted(&self) -> bool {
        [&self.modest, &self.large, &self.overdrafts].iter().any(|line| line.length.load(SeqCst) > 0)
    }

    /// True if bytes that could not wait have filled the pool twice.
    pub(crate) fn is_overrun(&self) -> bool {
        self.taken.load(SeqCst) / 2 > self.bytes_max
    }

    /// Reserves bytes if they are free, and nobody older waits for them.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        if self.line(bytes).length.load(SeqCst) > 0 { None } else { self.take(bytes) }
    }

    /// Waits for bytes, the oldest caller first. The caller must hold nothing of this pool that
    /// only the end of the wait would free.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        let place = self.join(self.line(bytes));
        let _front = place.0.front.lock().await;
        loop {
            let mut freed = pin!(self.freed.notified());
            freed.as_mut().enable();
            if let Some(reservation) = self.take(bytes) {
                return reservation;
            }
            freed.await;
        }
    }

    /// Waits for the overdraft, the oldest caller first.
    pub(crate) async fn overdraft(&self) -> Overdraft {
        let place = self.join(&self.overdrafts);
        place.0.front.clone().lock_owned().await
    }

    /// Sets the size of a reservation without waiting, for bytes that exist already. An empty one
    /// becomes a part of this pool, any other stays in its own.
    pub(crate) fn count(self: &Arc<Self>, reservation: &mut Reservation, bytes: usize) {
        if reservation.bytes == 0 && bytes > 0 {
            reservation.pool = Some(self.clone());
        }
        reservation.resize(bytes);
    }

    fn line(&self, bytes: usize) -> &MemoryLine {
        if bytes <= MODEST_BYTES_MAX { &self.modest } else { &self.large }
    }

    fn join<'a>(&'a self, line: &'a MemoryLine) -> PlaceInLine<'a> {
        line.length.fetch_add(1, SeqCst);
        self.waiting.increment(1);
        PlaceInLine(line, &self.waiting)
    }

    fn take(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        self.taken.try_update(SeqCst, SeqCst, |taken| self.fits(taken, bytes).then(|| taken + bytes)).ok()?;
        Some(Reservation { pool: Some(self.clone()), bytes })
    }

    fn fits(&self, taken: usize, bytes: usize) -> bool {
        if bytes <= MODEST_BYTES_MAX {
            return taken + bytes <= self.bytes_max;
        }
        // However large a reservation is, it must fit at some time.
        taken + bytes.min(self.bytes_max / 4 * 3) <= self.bytes_max / 8 * 7
    }
}

impl Drop for PlaceInLine<'_> {
    fn drop(&mut self) {
        self.0.length.fetch_sub(1, SeqCst);
        self.1.decrement(1);
    }
}

impl Reservation {
    /// Returns the size.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the pool, unless the reservation is empty.
    pub(crate) fn pool(&self) -> Option<&MemoryPool> {
        self.pool.as_deref().filter(|_| self.bytes > 0)
    }

    /// Ties the reservation to the frame that it counts.
    pub(crate) fn hold(self, frame: Vec<u8>) -> Bytes {
        if self.bytes == 0 { frame.into() } else { Bytes::from_owner(ReservedFrame { frame, _memory: self }) }
    }

    fn resize(&mut self, bytes: usize) {
        let Some(pool) = self.pool.as_ref().filter(|_| bytes != self.bytes) else { return };
        if bytes > self.bytes {
            pool.taken.fetch_add(bytes - self.bytes, SeqCst);
        } else {
            pool.taken.fetch_sub(self.bytes - bytes, SeqCst);
            if pool.is_wanted() {
                pool.freed.notify_waiters();
            }
        }
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

struct ReservedFrame {
    frame: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for ReservedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn the_oldest_large_reservation_is_next_whatever_its_size_and_modest_ones_pass_it() {
        let pool = MemoryPool::new(64 << 20, Gauge::noop());
        let first = pool.try_reserve(30 << 20).unwrap();
        let (mut huge, mut younger) = (pin!(pool.reserve(1 << 30)), pin!(pool.reserve(5 << 20)));
        assert!(huge.as_mut().now_or_never().is_none() && younger.as_mut().now_or_never().is_none());
        assert!(pool.try_reserve(5 << 20).is_none() && pool.try_reserve(MODEST_BYTES_MAX).is_some());
        drop(first);
        let huge = huge.now_or_never().unwrap();
        assert!(younger.as_mut().now_or_never().is_none() && pool.is_wanted() && !pool.has_room());
        drop(huge);
        assert!(younger.now_or_never().is_some() && !pool.is_wanted());
        assert_eq!(pool.taken.load(SeqCst), 0);
    }
}

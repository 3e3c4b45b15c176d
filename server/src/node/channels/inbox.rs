//! The publications that wait for one subscriber.

use meridian_core::message::publication::Publication;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Maximum size of the messages that wait for one subscriber, in bytes. Beyond it the subscriber's
/// connection is closed.
const INBOX_BYTES_MAX: usize = 32 << 20;

/// A publication for one subscription.
pub struct Delivery {
    /// The pattern of the subscription; `None` if it names the channel.
    pub pattern: Option<Arc<[u8]>>,
    pub(super) shared: Arc<SharedPublication>,
}

/// A publication that counts in a total until all its subscribers have taken it.
pub(super) struct SharedPublication {
    publication: Publication,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

/// The deliveries that a subscriber has not taken, in order.
#[derive(Default)]
pub struct SubscriberInbox {
    unread: Mutex<Unread>,
    changed: Notify,
}

#[derive(Default)]
struct Unread {
    deliveries: VecDeque<Delivery>,
    bytes: usize,
    is_overrun: bool,
}

impl Delivery {
    /// Returns the publication.
    pub fn publication(&self) -> &Publication {
        &self.shared.publication
    }

    fn footprint(&self) -> usize {
        size_of::<Delivery>() + self.publication().footprint()
    }
}

impl SharedPublication {
    pub(super) fn new(
        publication: Publication,
        receivers: usize,
        total: Arc<AtomicUsize>,
    ) -> SharedPublication {
        let bytes =
            size_of::<SharedPublication>() + publication.footprint() + receivers * size_of::<Delivery>();
        total.fetch_add(bytes, Ordering::Relaxed);
        SharedPublication { publication, bytes, total }
    }
}

impl Drop for SharedPublication {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl SubscriberInbox {
    /// Takes the oldest delivery, if there is one.
    pub fn take(&self) -> Option<Delivery> {
        let mut unread = self.lock();
        let delivery = unread.deliveries.pop_front()?;
        unread.bytes -= delivery.footprint();
        if unread.deliveries.is_empty() {
            unread.deliveries.shrink_to(16);
        }
        Some(delivery)
    }

    /// True if the subscriber was too far behind, or has missed a publication. It has lost its
    /// deliveries, and gets no more.
    pub fn is_overrun(&self) -> bool {
        self.lock().is_overrun
    }

    /// Waits until the inbox is no longer empty, or is overrun. May return early.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(super) fn push(&self, delivery: Delivery) {
        let mut unread = self.lock();
        if unread.is_overrun {
            return;
        }
        unread.bytes += delivery.footprint();
        unread.deliveries.push_back(delivery);
        if unread.deliveries.len() == 1 {
            self.changed.notify_one();
        } else if unread.bytes > INBOX_BYTES_MAX {
            drop(unread);
            self.overrun();
        }
    }

    /// Returns the memory of the deliveries, in bytes.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    pub(super) fn overrun(&self) {
        *self.lock() = Unread { is_overrun: true, ..Unread::default() };
        self.changed.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! The tasks that listen to the news of this node's keys. Without one, core makes no news.

use meridian_core::query::key_news::KeyNews;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::sync::Notify;

/// Maximum size of the changes of keys that wait for a node with keyspace subscribers or tracking
/// clients. Beyond it, its subscribers are closed and the caches dropped.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// All listeners.
#[derive(Default)]
pub struct NewsListeners {
    all: Mutex<Vec<Weak<NewsListener>>>,
    /// False once all listeners are known to be gone.
    is_wanted: AtomicBool,
}

/// The news that one listener has not taken. All listeners share their memory.
#[derive(Default)]
pub(crate) struct NewsListener {
    unread: Mutex<UnreadNews>,
    /// Notified when there are news.
    pub(crate) arrival: Notify,
}

#[derive(Default)]
struct UnreadNews {
    turns: Vec<Arc<[KeyNews]>>,
    bytes: usize,
}

impl NewsListeners {
    /// Adds a listener. It gets the news of the turns that begin from now on.
    pub(crate) fn listen(&self) -> Arc<NewsListener> {
        let (mut all, listener) = (lock(&self.all), Arc::default());
        all.retain(|listener| listener.strong_count() > 0);
        all.push(Arc::downgrade(&listener));
        self.is_wanted.store(true, Ordering::Release);
        listener
    }

    /// True if core must make news.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Acquire)
    }

    /// Hands out the news of a turn that readers can see.
    pub(super) fn publish(&self, news: Vec<KeyNews>) {
        let bytes: usize = news.iter().map(KeyNews::footprint).sum();
        let (mut all, news) = (lock(&self.all), Arc::from(news));
        all.retain(|listener| listener.upgrade().map(|listener| listener.add(&news, bytes)).is_some());
        self.is_wanted.store(!all.is_empty(), Ordering::Release);
    }
}

impl NewsListener {
    /// Takes the news of each turn. Returns `None` if they were too many, and for good.
    pub(crate) fn take(&self) -> Option<Vec<Arc<[KeyNews]>>> {
        let mut unread = lock(&self.unread);
        (unread.bytes <= UNREAD_BYTES_MAX).then(|| mem::take(&mut *unread).turns)
    }

    fn add(&self, news: &Arc<[KeyNews]>, bytes: usize) {
        let mut unread = lock(&self.unread);
        unread.bytes += bytes;
        if unread.bytes > UNREAD_BYTES_MAX {
            unread.turns.clear();
        } else {
            unread.turns.push(news.clone());
        }
        self.arrival.notify_one();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

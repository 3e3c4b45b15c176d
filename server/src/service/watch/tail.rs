//! The end of the log, which one task reads for all watchers that have caught up.
//!
//! The task tells each *follower* the names of its changed keys. So a write costs nothing for the
//! watchers of other keys. A follower that takes too few of the names, or for whose shards the log
//! cannot be read, is dropped. Its watcher then reads the log itself.

use crate::node::handle::NodeHandle;
use crate::node::published::{Published, ReplicaTable};
use crate::service::request::ShardSet;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::query::feed::{FeedPosition, Selection};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Minimum time between two reads of the log. More changes are then reported together.
pub(super) const READ_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Maximum bytes of the changes that wait for a follower. Beyond it the follower is dropped.
const INBOX_BYTES_MAX: usize = 128 << 10;
/// Maximum bytes of the changes in one read. The followers of further shards are dropped.
const READ_BYTES_MAX: usize = 16 << 20;

/// A change in the log.
pub(super) struct LoggedChange {
    bucket: Bucket,
    pub(super) key: Key,
    pub(super) shard: ShardId,
    pub(super) dot: Dot,
    pub(super) hlc: Hlc,
    /// The position among the changes of one read.
    order: usize,
}

/// The reader of the end of the log.
#[derive(Clone, Default)]
pub(in crate::service) struct Tail(Arc<Mutex<Followers>>);

#[derive(Default)]
struct Followers {
    /// The state up to which the log is read; `None` while no task runs.
    read: Option<Arc<ReplicaTable>>,
    inboxes: BTreeMap<u64, Inbox>,
    last_id: u64,
}

struct Inbox {
    selection: Arc<Selection>,
    shards: Arc<ShardSet>,
    /// The state up to which the follower has taken all changes. It may be ahead of the task.
    taken: Arc<ReplicaTable>,
    changes: Vec<Arc<LoggedChange>>,
    bytes: usize,
    news: Arc<Notify>,
}

/// A watcher's place among the followers.
pub(super) struct Follower {
    tail: Tail,
    id: u64,
    /// Notified when there are changes, or the follower is dropped.
    pub(super) news: Arc<Notify>,
}

impl Tail {
    /// Adds a watcher that has reported everything up to a state. Returns `None` if the task has
    /// read beyond that state.
    pub(super) fn follow(
        &self,
        node: &NodeHandle,
        selection: Arc<Selection>,
        shards: Arc<ShardSet>,
        taken: Arc<ReplicaTable>,
    ) -> Option<Follower> {
        let mut followers = self.lock();
        match &followers.read {
            Some(read) if read.is_after(&taken) => return None,
            Some(_) => {}
            None => {
                followers.read = Some(taken.clone());
                tokio::spawn(self.clone().run(node.clone(), taken.clone()));
            }
        }
        followers.last_id += 1;
        let id = followers.last_id;
        let news = Arc::new(Notify::new());
        followers.inboxes.insert(
            id,
            Inbox { selection, shards, taken, changes: Vec::new(), bytes: 0, news: news.clone() },
        );
        Some(Follower { tail: self.clone(), id, news })
    }

    /// Reads the log whenever it grows, until there is no follower.
    async fn run(self, node: NodeHandle, mut read: Arc<ReplicaTable>) {
        let mut news = node.subscribe();
        loop {
            let (tail, published) = (self.clone(), node.published());
            match spawn_blocking(move || tail.step(&read, &published)).await {
                Ok(Some(further)) => read = further,
                Ok(None) => return,
                Err(error) => {
                    tracing::error!(%error, "cannot read the log for watchers");
                    let mut followers = self.lock();
                    followers.read = None;
                    return followers.inboxes.clear();
                }
            }
            sleep(READ_INTERVAL_MIN).await;
            news.changed().await.expect("the handle has the sender");
        }
    }

    /// Hands out the changes from one state to a later one. Returns that, if followers are left.
    fn step(&self, read: &ReplicaTable, published: &Published) -> Option<Arc<ReplicaTable>> {
        let (changes, unread) = changes_since(read, published);
        let mut followers = self.lock();
        followers.inboxes.retain(|_, inbox| inbox.shards.is_disjoint(&unread) && inbox.add(&changes));
        followers.read = (!followers.inboxes.is_empty()).then(|| Arc::new(published.replicas.clone()));
        followers.read.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Followers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the changes since a state, sorted by bucket and key, and the shards whose changes are
/// not all among them. The watchers of these shards find the reason themselves.
fn changes_since(read: &ReplicaTable, published: &Published) -> (Vec<Arc<LoggedChange>>, ShardSet) {
    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut unread: ShardSet = published.replicas.out_of_service().collect();
    for shard in published
        .replicas
        .ranges()
        .shards()
        .filter(|shard| read.vector(*shard) != published.replicas.vector(*shard))
    {
        let position = FeedPosition::at(read.vector(shard), read.frontier(shard));
        // The names of the changes do not depend on the time.
        let visited = published.with_feed(ClusterTime(0), shard, |source| {
            position.visit_all(source, &mut |delta, change| {
                let (bucket, key) = (change.bucket.clone(), change.key.clone());
                let change =
                    LoggedChange { bucket, key, shard, dot: delta.dot, hlc: delta.hlc, order: changes.len() };
                bytes += change.bytes();
                changes.push(Arc::new(change));
                if bytes > READ_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
        });
        // A copy that was given up or rebuilt has lost deltas.
        if !matches!(visited, Ok(Ok(true))) || !published.replicas.vector(shard).includes(read.vector(shard))
        {
            unread.insert(shard);
        }
    }
    changes.sort_unstable_by(|one, other| one.name().cmp(&other.name()));
    (changes, unread)
}

impl LoggedChange {
    fn name(&self) -> (&Bucket, &[u8]) {
        (&self.bucket, self.key.as_bytes())
    }

    fn bytes(&self) -> usize {
        size_of::<LoggedChange>() + self.bucket.as_str().len() + self.key.as_bytes().len()
    }
}

impl Inbox {
    /// Adds the follower's part of some sorted changes. Returns false if they are too many.
    fn add(&mut self, changes: &[Arc<LoggedChange>]) -> bool {
        let Selection { bucket, prefix } = &*self.selection;
        let first = changes.partition_point(|change| change.name() < (bucket, prefix));
        let selected = changes[first..]
            .iter()
            .take_while(|change| change.bucket == *bucket && change.key.as_bytes().starts_with(prefix));
        let before = self.changes.len();
        for change in selected {
            if self.shards.contains(&change.shard) && !self.taken.vector(change.shard).covers(change.dot) {
                self.bytes += change.bytes();
                self.changes.push(change.clone());
            }
            if self.bytes > INBOX_BYTES_MAX {
                return false;
            }
        }
        if self.changes.len() > before {
            self.changes[before..].sort_unstable_by_key(|change| change.order);
            self.news.notify_one();
        }
        true
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.news.notify_one();
    }
}

impl Follower {
    /// Takes the last change of each changed key, the newest first, and the state up to which they
    /// reach. Returns `None` if the follower was dropped.
    pub(super) fn take(&self) -> Option<(Vec<Arc<LoggedChange>>, Arc<ReplicaTable>)> {
        let mut followers = self.tail.lock();
        let read = followers.read.clone()?;
        let inbox = followers.inboxes.get_mut(&self.id)?;
        if read.is_after(&inbox.taken) {
            inbox.taken = read;
        }
        inbox.bytes = 0;
        let (changes, taken) = (mem::take(&mut inbox.changes), inbox.taken.clone());
        drop(followers);
        let mut keys = BTreeSet::new();
        Some((changes.iter().rev().filter(|change| keys.insert(&change.key)).cloned().collect(), taken))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.tail.lock().inboxes.remove(&self.id);
    }
}

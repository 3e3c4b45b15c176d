//! The changes of the keys that this node holds, for one client.
//!
//! - A watcher reads the delta log until it has caught up, and then follows its `tail`.
//!   It reads the next events when the client has taken the last ones. So a slow client needs no
//!   more memory: it only falls behind in the log.
//! - A bookmark has a cursor: the frontier of each shard, and during the first listing of all keys
//!   the next key. It is valid on every node.
//! - If the log no longer has what a watcher lacks, or a replica goes out of service, the stream
//!   ends. A request with the last cursor then says what to do.

use super::log_reader::{self, CHUNK_BYTES, LogRead, Positions};
use super::tail::{Follower, LoggedChange, READ_INTERVAL_MIN};
use crate::node::published::ReplicaTable;
use crate::service::error::ServiceError;
use crate::service::local;
use crate::service::reply::{ChangedKey, Feed, FeedEvent, key_bytes};
use crate::service::request::{ListCall, ShardSet, Since, WatchCall};
use crate::service::state::Service;
use crate::token::FeedCursor;
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_api::session::{DeltaName, Session};
use meridian_core::base::id::ShardId;
use meridian_core::causal::frontier::Frontier;
use meridian_core::query::feed::{FeedPosition, Selection};
use meridian_core::query::listing::{self, Entry, Query};
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum number of keys of the first listing that are read at once.
const LISTED_MAX: usize = 1_000;
/// Maximum number of keys that a follower reads at once. Then requests on its thread go on.
const FOLLOWED_MAX: usize = 64;
/// Time between two bookmarks. Clients may rely on one every 5 s.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(4);
/// Maximum time from a change to the next bookmark, so that a client that resumes gets few changes
/// again.
const BOOKMARK_DELAY: Duration = Duration::from_millis(500);

/// Begins to watch some shards of this node.
///
/// # Errors
/// 410 if the log does not reach back to the cursor, and 503 if a replica is out of service.
pub(super) async fn open(
    service: &Service,
    call: &WatchCall,
    shards: ShardSet,
) -> Result<Feed, ServiceError> {
    let (seen, unlisted) = match &call.since {
        Since::Now => (None, None),
        Since::Start => (None, Some(listing::Position(Vec::new()))),
        Since::Cursor(cursor) => (Some(&cursor.seen), cursor.unlisted.clone()),
    };
    let watcher = Watcher {
        place: LogPlace::Behind(log_reader::begin(service, &shards, seen).await?),
        service: service.clone(),
        selection: Arc::new(call.selection.clone()),
        shards: Arc::new(shards),
        unlisted,
        next_bookmark: Instant::now(),
    };
    let next = |watcher: Option<Box<Watcher>>| async move {
        let mut watcher = watcher?;
        Some(match watcher.next().await {
            Ok(event) => (event, Some(watcher)),
            Err(error) => (FeedEvent::End(error), None),
        })
    };
    Ok(stream::unfold(Some(Box::new(watcher)), next).boxed())
}

/// A client that watches a bucket.
struct Watcher {
    service: Service,
    selection: Arc<Selection>,
    shards: Arc<ShardSet>,
    /// The first key that is not listed yet; `None` after the first listing.
    unlisted: Option<listing::Position>,
    place: LogPlace,
    next_bookmark: Instant,
}

/// The place of a watcher in the log.
enum LogPlace {
    Behind(Positions),
    Following(Following),
}

/// A watcher at the end of the log.
struct Following {
    follower: Follower,
    /// The state up to which all changes are reported.
    reported: Arc<ReplicaTable>,
    /// The changes from there up to `taken` that are not reported yet, the newest first.
    unreported: Vec<Arc<LoggedChange>>,
    taken: Arc<ReplicaTable>,
}

impl Watcher {
    /// Waits for the next event.
    async fn next(&mut self) -> Result<FeedEvent, ServiceError> {
        while self.service.state.is_serving() {
            if Instant::now() >= self.next_bookmark {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                return self.check_served().map(|()| self.bookmark());
            }
            let events = match (self.unlisted.take(), &mut self.place) {
                (Some(first), _) => self.list(first).await?,
                (None, LogPlace::Behind(positions)) => {
                    let positions = mem::take(positions);
                    self.read_log(positions).await?
                }
                (None, LogPlace::Following(following)) => {
                    let Some(events) =
                        following.next(&self.service, &self.selection, self.next_bookmark).await
                    else {
                        let state = &following.reported;
                        let position = |shard: &ShardId| {
                            (*shard, FeedPosition::at(state.vector(*shard), state.frontier(*shard)))
                        };
                        self.place = LogPlace::Behind(self.shards.iter().map(position).collect());
                        continue;
                    };
                    events
                }
            };
            if !events.is_empty() {
                self.next_bookmark = self.next_bookmark.min(Instant::now() + BOOKMARK_DELAY);
                return Ok(FeedEvent::Changes(events));
            }
        }
        Err(ServiceError::stopping())
    }

    fn check_served(&self) -> Result<(), ServiceError> {
        if self.shards.iter().all(|shard| self.service.serves(*shard)) {
            return Ok(());
        }
        Err(ServiceError::new(Code::NotReady, "some keys have moved to other nodes: resume the stream"))
    }

    /// Returns an event with the cursor of the present place.
    fn bookmark(&self) -> FeedEvent {
        let mut seen = Session::default();
        let mut see = |shard: &ShardId, frontier: &Frontier| {
            seen.set(
                shard.0,
                frontier.dots().iter().map(|dot| DeltaName { origin: dot.origin.0, seq: dot.seq }),
            );
        };
        match &self.place {
            LogPlace::Behind(positions) => positions.iter().for_each(|(shard, at)| see(shard, at.frontier())),
            LogPlace::Following(Following { reported, .. }) => {
                self.shards.iter().for_each(|shard| see(shard, reported.frontier(*shard)));
            }
        }
        FeedEvent::Bookmark(FeedCursor { unlisted: self.unlisted.clone(), seen })
    }

    /// Reports keys as they are, from `first` on.
    async fn list(&mut self, first: listing::Position) -> Result<Vec<ChangedKey>, ServiceError> {
        let Selection { bucket, prefix } = &*self.selection;
        let query = Query {
            prefix: prefix.clone(),
            values: true,
            limit: LISTED_MAX,
            after: Some(first),
            ..Query::default()
        };
        let shards = (*self.shards).clone();
        let call = ListCall { bucket: bucket.clone(), query };
        let (entries, next) = local::list(&self.service, call, shards, CHUNK_BYTES).await?;
        self.check_served()?;
        self.unlisted = next;
        let changed = |entry| match entry {
            Entry::Key(key) => ChangedKey { key, node: None, hlc: None },
            Entry::Prefix(_) => unreachable!("the listing has no delimiter"),
        };
        Ok(entries.into_iter().map(changed).collect())
    }

    /// Reports keys that have changed, from the log. At its end the watcher becomes a follower.
    async fn read_log(&mut self, mut positions: Positions) -> Result<Vec<ChangedKey>, ServiceError> {
        let (service, selection, shards) =
            (self.service.clone(), self.selection.clone(), self.shards.clone());
        let read = move || {
            let mut events = Vec::new();
            let read = service.node.read_published(|published| {
                log_reader::read(&service, published, &selection, &mut positions, &mut events)
            })?;
            let place = if let LogRead::End(state) = &read
                && let Some(follower) = service.tail.follow(&service.node, selection, shards, state.clone())
            {
                LogPlace::Following(Following {
                    follower,
                    reported: state.clone(),
                    unreported: Vec::new(),
                    taken: state.clone(),
                })
            } else {
                LogPlace::Behind(positions)
            };
            Ok((read, place, events))
        };
        let (read, place, events) = local::on_other_thread(&self.service.feed_readers, read).await?;
        self.check_served()?;
        self.place = place;
        match read {
            LogRead::Lost => return Err(log_reader::lost()),
            LogRead::Purging => sleep(READ_INTERVAL_MIN).await,
            LogRead::End(_) | LogRead::More => {}
        }
        Ok(events)
    }
}

impl Following {
    /// Waits for changes until a deadline, and reads their keys. Returns `None` if the watcher must
    /// read the log itself, which also meets the error of a key that cannot be read.
    async fn next(
        &mut self,
        service: &Service,
        selection: &Selection,
        deadline: Instant,
    ) -> Option<Vec<ChangedKey>> {
        if self.unreported.is_empty() {
            tokio::select! {
                () = self.follower.news.notified() => {}
                () = sleep_until(deadline) => {}
                () = service.state.stopped() => {}
            }
            (self.unreported, self.taken) = self.follower.take()?;
        }
        // One change may wake thousands of followers. Requests get their turns between them.
        let _turn = service.followers.acquire().await.expect("the semaphore is never closed");
        yield_now().await;
        let published = service.node.published();
        let mut events = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES
            && events.len() < FOLLOWED_MAX
            && let Some(change) = self.unreported.pop()
        {
            let key = published.entry(service.node.cluster_time(), &selection.bucket, &change.key);
            let key = key.ok().filter(|_| service.serves(change.shard))?;
            bytes += key_bytes(&key);
            events.push(ChangedKey { key, node: service.peers.author(change.dot), hlc: Some(change.hlc) });
        }
        if self.unreported.is_empty() {
            self.reported = self.taken.clone();
        }
        Some(events)
    }
}

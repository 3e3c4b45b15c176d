//! The changes of the keys that this node holds, for one client.
//!
//! - Each watcher reads the delta log itself, whenever a newer state is published. It reads the
//!   next events when the client has taken the last ones. So a slow client needs no more memory:
//!   it only falls behind in the log.
//! - A bookmark has a cursor: the frontier of each shard, and during the first listing of all keys
//!   the next key. It is valid on every node.
//! - If the log no longer has what a watcher lacks, or a replica goes out of service, the stream
//!   ends. A request with the last cursor then says what to do.

use super::error::ServiceError;
use super::reply::{ChangedKey, Feed, FeedEvent, key_bytes};
use super::request::{Consistency, ListCall, ShardSet, Since, WatchCall};
use super::state::Service;
use super::{local, sessions};
use crate::node::published::Published;
use crate::peers::Peers;
use crate::token::FeedCursor;
use futures_util::{StreamExt as _, stream};
use meridian_api::error::Code;
use meridian_api::session::{DeltaName, Session};
use meridian_core::expiry::ClusterTime;
use meridian_core::feed::{FeedPosition, KeyChange, Progress, Resumed, Selection};
use meridian_core::id::{Dot, OriginId, ShardId};
use meridian_core::listing::{self, Entry, ListedValue, Query};
use meridian_core::types::{Failure, Refusal, View};
use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

/// Number of bytes after which the events that are sent at once end. The last event may exceed it.
const CHUNK_BYTES: usize = 256 << 10;
/// Number of bytes of events from which further values are left out, because one delta may change
/// many large keys.
const VALUES_BYTES_MAX: usize = 16 << 20;
/// Maximum number of keys of the first listing that are read at once.
const LISTED_MAX: usize = 1_000;
/// Maximum time for which a watcher reads the log at once. Then it is another one's turn.
const READ_TIME_MAX: Duration = Duration::from_millis(50);
/// Minimum time between two reads of a watcher that has nothing left to read. More changes are then
/// reported together.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Time between two bookmarks. Clients may rely on one every 5 s.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(4);
/// Maximum time from a change to the next bookmark, so that a client that resumes gets few changes
/// again.
const BOOKMARK_DELAY: Duration = Duration::from_millis(500);
/// Maximum time for the node to receive the deltas that a cursor has seen. Then the cursor is
/// refused.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);

/// Begins to watch some shards of this node.
///
/// # Errors
/// 410 if the log does not reach back to the cursor, and 503 if there are too many watchers or a
/// replica is out of service.
pub(super) async fn open(
    service: &Service,
    call: &WatchCall,
    shards: ShardSet,
) -> Result<Feed, ServiceError> {
    let permit = service.watchers.clone().try_acquire_owned().map_err(|_| {
        ServiceError::new(Code::Overloaded, "too many clients watch this node: use another node")
    })?;
    let published = service.node.subscribe();
    let (seen, unlisted) = match &call.since {
        Since::Now => (None, None),
        Since::Start => (None, Some(listing::Position(Vec::new()))),
        Since::Cursor(cursor) => (Some(&cursor.seen), cursor.unlisted.clone()),
    };
    let positions = begin(service, &shards, seen).await?;
    let watcher = Watcher {
        service: service.clone(),
        selection: Arc::new(call.selection.clone()),
        unlisted,
        positions,
        first: 0,
        is_behind: false,
        published,
        next_read: Instant::now(),
        next_bookmark: Instant::now(),
        _permit: permit,
    };
    let next = |watcher: Option<Watcher>| async move { Some(watcher?.next().await) };
    Ok(stream::unfold(Some(watcher), next).boxed())
}

// -- the beginning --------------------------------------------------------------------------------

/// The reported deltas of each watched shard.
type Positions = Vec<(ShardId, FeedPosition)>;

/// Returns the positions of a cursor, or the newest ones without a cursor. Waits for deltas that
/// the node has not received yet.
async fn begin(
    service: &Service,
    shards: &ShardSet,
    cursor: Option<&Session>,
) -> Result<Positions, ServiceError> {
    if let Some(cursor) = cursor {
        let consistency = Consistency { timeout: CATCH_UP_TIME_MAX, ..Consistency::default() };
        let waited = sessions::catch_up_all(service, cursor, shards, &consistency).await;
        waited.map_err(|error| if error.problem.code == Code::SessionLost { lost() } else { error })?;
    }
    let node = service.node.clone();
    let (shards, cursor) = (shards.clone(), cursor.cloned());
    let search = move || node.read_published(|published| find(published, &shards, cursor.as_ref()));
    local::on_other_thread(&service.feed_readers, search).await?.ok_or_else(lost)
}

/// Returns the positions of a cursor; `None` if the log does not reach back to it.
fn find(
    published: &Published,
    shards: &ShardSet,
    cursor: Option<&Session>,
) -> Result<Option<Positions>, Failure> {
    let mut positions = Vec::new();
    for shard in shards.iter().copied() {
        // A position does not depend on the time.
        let resumed = published.with_feed(ClusterTime(0), shard, |source| {
            let Some(cursor) = cursor else { return Ok(Resumed::At(FeedPosition::end(source))) };
            let Some(seen) = cursor.seen(shard.0) else { return Ok(Resumed::Lost) };
            let dots: Vec<Dot> =
                seen.iter().map(|delta| Dot::new(OriginId(delta.origin), delta.seq)).collect();
            FeedPosition::resume(source, &dots)
        })?;
        match resumed? {
            Resumed::At(position) => positions.push((shard, position)),
            Resumed::NotYet | Resumed::Lost => return Ok(None),
        }
    }
    Ok(Some(positions))
}

fn lost() -> ServiceError {
    let detail = "this node cannot tell what has changed since the cursor: use another node, or begin again with \
                  `since=start`, which sends all keys first";
    ServiceError::new(Code::CursorTooOld, detail)
}

// -- the stream -----------------------------------------------------------------------------------

/// A client that watches a bucket.
struct Watcher {
    service: Service,
    selection: Arc<Selection>,
    /// The first key that is not listed yet; `None` after the first listing.
    unlisted: Option<listing::Position>,
    positions: Positions,
    /// The index of the shard that is read first. It changes, so that busy shards do not keep
    /// others waiting.
    first: usize,
    /// True if the last read has not reached the end of the log.
    is_behind: bool,
    /// Tells when a newer state is published.
    published: watch::Receiver<()>,
    next_read: Instant,
    next_bookmark: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    /// Waits for the next events. Returns the watcher too, unless these were the last ones.
    async fn next(mut self) -> (FeedEvent, Option<Watcher>) {
        match self.events().await {
            Ok(event) => (event, Some(self)),
            Err(error) => (FeedEvent::End(error), None),
        }
    }

    async fn events(&mut self) -> Result<FeedEvent, ServiceError> {
        while self.service.state.is_serving() {
            if !self.positions.iter().all(|(shard, _)| self.service.serves(*shard)) {
                return Err(ServiceError::new(
                    Code::NotReady,
                    "some keys have moved to other nodes: resume the stream",
                ));
            }
            if Instant::now() >= self.next_bookmark {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                return Ok(self.bookmark());
            }
            self.published.mark_unchanged();
            let events = match self.unlisted.take() {
                Some(first) => self.list(first).await?,
                None => self.read_log().await?,
            };
            if !events.is_empty() {
                self.next_bookmark = self.next_bookmark.min(Instant::now() + BOOKMARK_DELAY);
                return Ok(FeedEvent::Changes(events));
            }
            if self.is_behind || self.unlisted.is_some() {
                continue;
            }
            tokio::select! {
                changed = self.published.changed() => match changed {
                    Ok(()) => sleep_until(self.next_read).await,
                    Err(_) => break,
                },
                () = sleep_until(self.next_bookmark) => {}
                () = self.service.state.stopped() => {}
            }
        }
        Err(ServiceError::stopping())
    }

    /// Returns an event with the cursor of the present positions.
    fn bookmark(&self) -> FeedEvent {
        let mut seen = Session::default();
        for (shard, position) in &self.positions {
            let dots = position.frontier().dots().iter();
            seen.set(shard.0, dots.map(|dot| DeltaName { origin: dot.origin.0, seq: dot.seq }));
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
        let shards = self.positions.iter().map(|(shard, _)| *shard).collect();
        let call = ListCall { bucket: bucket.clone(), query };
        let (entries, next) = local::list(&self.service, call, shards, CHUNK_BYTES).await?;
        self.unlisted = next;
        let changed = |entry| match entry {
            Entry::Key(key) => ChangedKey { key, node: None, hlc: None },
            Entry::Prefix(_) => unreachable!("the listing has no delimiter"),
        };
        Ok(entries.into_iter().map(changed).collect())
    }

    /// Reports keys that have changed, from the log.
    async fn read_log(&mut self) -> Result<Vec<ChangedKey>, ServiceError> {
        let mut positions = mem::take(&mut self.positions);
        let selection = self.selection.clone();
        let node = self.service.node.clone();
        let peers = self.service.peers.clone();
        let first = self.first;
        let read = move || {
            let mut events = Vec::new();
            let now = node.cluster_time();
            let read = |published: &Published| {
                read_log(published, now, &peers, &selection, first, &mut positions, &mut events)
            };
            let progress = node.read_published(read)?;
            Ok((progress, positions, events))
        };
        let (progress, positions, events) = local::on_other_thread(&self.service.feed_readers, read).await?;
        self.positions = positions;
        match progress {
            LogRead::End => self.next_read = Instant::now() + READ_INTERVAL_MIN,
            LogRead::Until(shard) => self.first = shard,
            LogRead::Lost => return Err(lost()),
        }
        self.is_behind = progress != LogRead::End;
        Ok(events)
    }
}

// -- reading the log ------------------------------------------------------------------------------

/// The result of reading the log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogRead {
    /// All changes are reported.
    End,
    /// There is more. This shard comes next.
    Until(usize),
    /// The log of a shard does not have all changes.
    Lost,
}

/// Reads the logs of the watched shards, from the index `first` on, until there are enough events
/// or the time is over.
fn read_log(
    published: &Published,
    now: ClusterTime,
    peers: &Peers,
    selection: &Selection,
    first: usize,
    positions: &mut [(ShardId, FeedPosition)],
    events: &mut Vec<ChangedKey>,
) -> Result<LogRead, Failure> {
    let end = Instant::now() + READ_TIME_MAX;
    let mut bytes = 0;
    let mut report = |change: KeyChange<'_>, view: View<'_>| -> Result<ControlFlow<()>, Failure> {
        let has_room = bytes < VALUES_BYTES_MAX;
        let mut listed = listing::entry(view, has_room)?;
        if !has_room {
            listed.value = ListedValue::PageRequired;
        }
        bytes += key_bytes(&listed);
        events.push(ChangedKey { key: listed, node: peers.author(change.dot), hlc: Some(change.hlc) });
        let is_enough = bytes >= CHUNK_BYTES || Instant::now() >= end;
        Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    };
    let count = positions.len();
    for index in (first..count).chain(0..first) {
        let (shard, position) = &mut positions[index];
        let progress =
            published.with_feed(now, *shard, |source| position.advance(source, selection, &mut report))?;
        match progress {
            // The key's state is unknown until its removed rows are purged. Nothing later is
            // reported.
            Ok(Progress::End) | Err(Failure::Refused(Refusal::Purging)) => {}
            Ok(Progress::More) => return Ok(LogRead::Until((index + 1) % count)),
            Ok(Progress::Lost) => return Ok(LogRead::Lost),
            Err(error) => return Err(error),
        }
    }
    Ok(LogRead::End)
}

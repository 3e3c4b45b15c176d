//! `GET /v1/watch/{bucket}`: the changes of a bucket's keys, as server-sent events.
//!
//! - Each watcher reads the delta log itself, whenever a newer state is published. hyper asks for
//!   the next events when the client has taken the last ones. So a slow client needs no more
//!   memory: it only falls behind in the log.
//! - A bookmark has a cursor: the frontier of each shard, and during the first listing of all keys
//!   the next key. It is valid on every node.
//! - If no node has all keys, several nodes report changes, and this node merges their streams.
//! - If the log no longer has what a watcher lacks, or a replica goes out of service, the stream
//!   ends. A request with the last cursor then says what to do.

use super::answer::{self, Answer, ApiError};
use super::app::App;
use super::kv::{KeyView, key_view};
use super::levels::Consistency;
use super::parameters::Parameters;
use super::shards::{self, ShardSet};
use super::{access, inspect, merged_watch, names, sessions};
use crate::node::published::Published;
use crate::peers::Peers;
use crate::token::FeedCursor;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use hyper::Method;
use hyper::http::request::Parts;
use meridian_api::error::Code;
use meridian_api::session::{DeltaName, Session};
use meridian_core::expiry::ClusterTime;
use meridian_core::feed::{FeedPosition, KeyChange, Progress, Resumed, Selection};
use meridian_core::hlc::Hlc;
use meridian_core::id::{Dot, OriginId, ShardId};
use meridian_core::listing::{self, Entry, ListedKey, ListedValue, Query};
use meridian_core::types::{Failure, Refusal, View};
use serde::Serialize;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

/// Maximum number of watchers. Further ones are answered 503.
pub(super) const WATCHERS_MAX: usize = 100;
/// Maximum number of watchers that read the log at the same time. Further ones wait.
pub(super) const READERS_MAX: usize = 2;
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

const PARAMETERS: [&str; 3] = ["prefix", "prefix64", "since"];
const LAST_EVENT_ID: &str = "last-event-id";

/// Answers a request for a stream of changes.
///
/// # Errors
/// 400 for parameters and cursors that are not valid, 410 if the log does not reach back to the
/// cursor, and 503 if there are too many watchers or a replica is out of service.
pub(super) async fn respond(app: &App, parts: &Parts, bucket: &str) -> Result<Answer, ApiError> {
    if parts.method != Method::GET {
        return Err(ApiError::method("GET"));
    }
    let mut parameters = Parameters::parse(parts.uri.query(), &PARAMETERS)?;
    let prefix = parameters.text_or_base64("prefix", "prefix64")?.unwrap_or_default();
    let selection = Selection { bucket: names::bucket(bucket)?, prefix };
    // A browser that reconnects repeats its first request, and adds the last id that it has seen.
    let last_id = parts.headers.get(LAST_EVENT_ID).map(|id| id.as_bytes().to_vec());
    let since = last_id.or(parameters.bytes("since")).unwrap_or_else(|| b"now".to_vec());
    let cursor = match &since[..] {
        b"now" | b"start" => None,
        token => Some(app.tokens.open_feed(&selection, token).map_err(|error| {
            ApiError::new(Code::BadToken, format!("{error}: use `since=now` or `since=start`"))
        })?),
    };
    let shards = shards::asked(app, parts)?;
    if shards.is_none() && app.has_placement() {
        return merged_watch::respond(app, parts, selection).await;
    }
    let permit =
        app.watchers.clone().try_acquire_owned().map_err(|_| {
            ApiError::new(Code::Overloaded, "too many clients watch this node: use another node")
        })?;
    let published = app.node.subscribe();
    let shards = shards.unwrap_or_else(|| shards::all(app));
    let positions = begin(app, &shards, cursor.as_ref().map(|cursor| &cursor.seen)).await?;
    let unlisted = match cursor {
        Some(cursor) => cursor.unlisted,
        None => (since == b"start").then(|| listing::Position(Vec::new())),
    };
    let watcher = Watcher {
        app: app.clone(),
        selection: Arc::new(selection),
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
    Ok(answer::events(stream::unfold(Some(watcher), next)))
}

/// Like [`respond`]. The box ends the recursion of the types.
pub(super) fn respond_boxed<'a>(
    app: &'a App,
    parts: Parts,
    bucket: &'a str,
) -> BoxFuture<'a, Result<Answer, ApiError>> {
    async move { respond(app, &parts, bucket).await }.boxed()
}

// -- the beginning --------------------------------------------------------------------------------

/// The reported deltas of each watched shard.
type Positions = Vec<(ShardId, FeedPosition)>;

/// Returns the positions of a cursor, or the newest ones without a cursor. Waits for deltas that
/// the node has not received yet.
async fn begin(app: &App, shards: &ShardSet, cursor: Option<&Session>) -> Result<Positions, ApiError> {
    if let Some(cursor) = cursor {
        let waited =
            sessions::catch_up_all(app, cursor, shards, &Consistency::local(CATCH_UP_TIME_MAX)).await;
        waited.map_err(|error| if error.problem.code == Code::SessionLost { lost() } else { error })?;
    }
    let node = app.node.clone();
    let (shards, cursor) = (shards.clone(), cursor.cloned());
    let search = move || node.read_published(|published| find(published, &shards, cursor.as_ref()));
    access::on_other_thread(&app.feed_readers, search).await?.ok_or_else(lost)
}

/// Returns the positions of a cursor; `None` if the log does not reach back to it.
fn find(
    published: &Published,
    shards: &ShardSet,
    cursor: Option<&Session>,
) -> Result<Option<Positions>, Failure> {
    let mut positions = Vec::new();
    for shard in shards.0.iter().copied() {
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

fn lost() -> ApiError {
    let detail = "this node cannot tell what has changed since the cursor: use another node, or begin again with \
                  `since=start`, which sends all keys first";
    ApiError::new(Code::CursorTooOld, detail)
}

// -- the stream -----------------------------------------------------------------------------------

/// A client that watches a bucket.
struct Watcher {
    app: App,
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
    async fn next(mut self) -> (io::Result<Bytes>, Option<Watcher>) {
        match self.events().await {
            Ok(events) => (Ok(events), Some(self)),
            Err(error) => {
                let mut last = Vec::new();
                put_event(&mut last, "end", &error.problem);
                (Ok(last.into()), None)
            }
        }
    }

    async fn events(&mut self) -> Result<Bytes, ApiError> {
        while self.app.state.is_serving() {
            if !self.positions.iter().all(|(shard, _)| self.app.serves(*shard)) {
                return Err(ApiError::new(
                    Code::NotReady,
                    "some keys have moved to other nodes: resume the stream",
                ));
            }
            if Instant::now() >= self.next_bookmark {
                self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                return Ok(self.bookmark().into());
            }
            self.published.mark_unchanged();
            let events = match self.unlisted.take() {
                Some(first) => self.list(first).await?,
                None => self.read_log().await?,
            };
            if !events.is_empty() {
                self.next_bookmark = self.next_bookmark.min(Instant::now() + BOOKMARK_DELAY);
                return self.app.budget.count(events);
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
                () = self.app.state.stopped() => {}
            }
        }
        Err(ApiError::new(Code::NotReady, "the node is stopping: use another node"))
    }

    /// Returns an event with the cursor of the present positions.
    fn bookmark(&self) -> String {
        let mut seen = Session::default();
        for (shard, position) in &self.positions {
            let dots = position.frontier().dots().iter();
            seen.set(shard.0, dots.map(|dot| DeltaName { origin: dot.origin.0, seq: dot.seq }));
        }
        let cursor = FeedCursor { unlisted: self.unlisted.clone(), seen };
        bookmark(&self.app.tokens.feed(&self.selection, &cursor))
    }

    /// Reports keys as they are, from `first` on.
    async fn list(&mut self, first: listing::Position) -> Result<Vec<u8>, ApiError> {
        let Selection { bucket, prefix } = &*self.selection;
        let query = Query {
            prefix: prefix.clone(),
            values: true,
            limit: LISTED_MAX,
            after: Some(first),
            ..Query::default()
        };
        let visit = |events: &mut Vec<u8>, entry: &Entry| {
            if events.len() >= CHUNK_BYTES {
                return ControlFlow::Break(());
            }
            if let Entry::Key(listed) = entry {
                put_event(events, "change", &ChangeView::new(listed, None, None));
            }
            ControlFlow::Continue(())
        };
        let shards = ShardSet(self.positions.iter().map(|(shard, _)| *shard).collect());
        let list = access::list(&self.app, bucket.clone(), query, Some(shards), Vec::new(), visit);
        let (events, next) = list.await?;
        self.unlisted = next;
        Ok(events)
    }

    /// Reports keys that have changed, from the log.
    async fn read_log(&mut self) -> Result<Vec<u8>, ApiError> {
        let mut positions = mem::take(&mut self.positions);
        let selection = self.selection.clone();
        let node = self.app.node.clone();
        let peers = self.app.peers.clone();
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
        let (progress, positions, events) = access::on_other_thread(&self.app.feed_readers, read).await?;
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
    events: &mut Vec<u8>,
) -> Result<LogRead, Failure> {
    let end = Instant::now() + READ_TIME_MAX;
    let mut report = |change: KeyChange<'_>, view: View<'_>| -> Result<ControlFlow<()>, Failure> {
        let has_room = events.len() < VALUES_BYTES_MAX;
        let mut listed = listing::entry(view, has_room)?;
        if !has_room {
            listed.value = ListedValue::PageRequired;
        }
        put_event(events, "change", &ChangeView::new(&listed, peers.author(change.dot), Some(change.hlc)));
        let is_enough = events.len() >= CHUNK_BYTES || Instant::now() >= end;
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

// -- events ---------------------------------------------------------------------------------------

/// A changed key.
#[derive(Serialize)]
struct ChangeView<'a> {
    #[serde(flatten)]
    key: KeyView<'a>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    /// Name of the node that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hlc: Option<String>,
}

impl<'a> ChangeView<'a> {
    fn new(listed: &'a ListedKey, node: Option<String>, hlc: Option<Hlc>) -> ChangeView<'a> {
        let hlc = hlc.map(|hlc| inspect::stamp(hlc).0);
        ChangeView { key: key_view(listed), deleted: listed.types.is_empty(), node, hlc }
    }
}

/// Returns an event with a cursor.
pub(super) fn bookmark(cursor: &str) -> String {
    format!("event: bookmark\nid: {cursor}\ndata: {{}}\n\n")
}

/// Adds an event whose data is JSON on one line.
pub(super) fn put_event(events: &mut Vec<u8>, name: &str, content: &impl Serialize) {
    events.extend(format!("event: {name}\ndata: ").into_bytes());
    let begin = events.len();
    serde_json::to_writer(&mut *events, content).expect("plain data and checked JSON can be written");
    // Embedded JSON is written as the client has sent it. Line breaks can only be between its
    // tokens.
    events[begin..].iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
    events.extend(b"\n\n");
}

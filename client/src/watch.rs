//! Watching a bucket: a stream of the changes of its keys, which goes on at another node when one
//! fails.
//!
//! A node sends a cursor every few seconds, which is valid at every node. After a lost connection
//! the stream continues from the last cursor. So no change is missed, and some are repeated.
//! In a strong bucket, revisions show which changes are repeated, and those are left out.

use crate::dispatch::Dispatcher;
use crate::error::{Error, Kind};
use crate::items::{Items, items};
use crate::list::{Entry, RawEntry, decode_entry};
use crate::request::{Method, Request};
use crate::retry::pause;
use crate::transport::refusal;
use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use meridian_api::error::{Code, Outcome};
use meridian_api::kv::{key64, with_parameter};
use meridian_api::{kv, strong};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time without a byte from the node. A node sends something every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Value of `since` with which a node sends all keys first.
const START: &str = "start";
/// Value of `since` with which a node begins at the next change.
const NOW: &str = "now";

/// A stream of the changes of a bucket's keys. Select the keys first, then read the changes one by
/// one.
///
/// ```no_run
/// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
/// use meridian_client::WatchEvent;
///
/// let mut watch = client.bucket("users").watch().prefix("42/").from_start();
/// loop {
///     match watch.next().await? {
///         WatchEvent::Changed(change) => println!("{}: {:?}", change.name(), change.entry),
///         WatchEvent::Restarted => println!("forget all keys: those that exist follow"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    dispatcher: Dispatcher,
    path: String,
    prefix: Vec<u8>,
    /// `now`, `start`, or the last cursor.
    since: String,
    events: Option<EventStream>,
    /// True if a node has ended the stream since the last change because its log lacks some.
    was_lost: bool,
    /// The progress in a strong bucket; `None` in others.
    delivered: Option<Delivered>,
}

/// The newest changes that the watch of a strong bucket has returned.
#[derive(Debug, Default)]
struct Delivered {
    revision: u64,
    /// The keys that were returned with this revision.
    keys: BTreeSet<Vec<u8>>,
    /// True if some of the keys that exist were returned, and the cursor after them is still due.
    is_listing: bool,
}

/// An event of a [`Watch`].
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "almost all events are changes")]
pub enum WatchEvent {
    /// A key was written or deleted.
    Changed(KeyChange),
    /// No node can tell what has changed since the last event, because the client was away for too
    /// long. All existing keys follow. Others were deleted.
    Restarted,
}

/// An event of a [`Watch`], or its new position.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "most items are events")]
pub enum WatchItem {
    /// An event.
    Event(WatchEvent),
    /// The position after all events so far. Save it once you have handled those.
    Cursor(WatchCursor),
}

/// A position from which a watch with the same bucket and prefix can [resume](Watch::resume).
///
/// The token is opaque, valid at every node, and can be stored as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WatchCursor(String);

/// The progress of a watch, before a change is decoded.
enum WatchStep {
    Change(Box<RawValue>),
    Restart,
    Bookmark(WatchCursor),
}

/// A changed key.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct KeyChange {
    /// The key.
    pub key: Vec<u8>,
    /// The present state of the key; `None` if it does not exist any more.
    pub entry: Option<Entry>,
    /// The name of the node that made the change. Unknown for the keys that were there
    /// [before](Watch::from_start).
    pub node: Option<String>,
    /// The time of the change (RFC 3339) by the clock of that node.
    pub hlc: Option<String>,
    /// The revision of the change, in a strong bucket.
    pub revision: Option<u64>,
}

impl KeyChange {
    /// Returns the key as text, with `�` for bytes that are not UTF-8.
    pub fn name(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }
}

impl WatchCursor {
    /// Returns the token.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for WatchCursor {
    fn from(token: String) -> WatchCursor {
        WatchCursor(token)
    }
}

impl fmt::Display for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Watch {
    pub(crate) fn new(dispatcher: Dispatcher, path: String) -> Watch {
        let is_strong = path.strip_prefix(kv::WATCH_ROOT).is_some_and(strong::is_strong);
        let delivered = is_strong.then(Delivered::default);
        Watch {
            dispatcher,
            path,
            prefix: Vec::new(),
            since: NOW.into(),
            events: None,
            was_lost: false,
            delivered,
        }
    }

    /// Selects keys that begin with `prefix`.
    pub fn prefix(self, prefix: impl Into<Vec<u8>>) -> Watch {
        Watch { prefix: prefix.into(), ..self }
    }

    /// Begins with all keys that exist. By default, the stream begins with the next change.
    pub fn from_start(self) -> Watch {
        Watch { since: START.into(), ..self }
    }

    /// Begins with the first change after this revision. Only strong buckets have revisions.
    pub fn after(self, revision: u64) -> Watch {
        Watch { since: revision.to_string(), ..self }
    }

    /// Begins at the cursor of an earlier watch. No change since then is missed, and some may be
    /// repeated. If the cursor is too old, the first event is [`WatchEvent::Restarted`].
    pub fn resume(mut self, cursor: &WatchCursor) -> Watch {
        self.begin_at(cursor.as_str());
        self
    }

    /// Returns the last cursor that the watch has read; `None` before the first one. It covers no
    /// event that the watch has yet to return.
    pub fn cursor(&self) -> Option<WatchCursor> {
        (self.since != NOW && self.since != START).then(|| WatchCursor(self.since.clone()))
    }

    /// Returns the revision [after](Watch::after) which a new watch misses no change. It may repeat
    /// those of the last revision. `None` if the bucket is not strong, or the watch has no position
    /// yet.
    pub fn resume_revision(&self) -> Option<u64> {
        // More changes of the last revision may follow.
        let complete = self.delivered.as_ref()?.revision.checked_sub(1);
        self.since.parse().ok().max(complete)
    }

    /// Waits for the next event. If you drop the future, no event is lost.
    ///
    /// # Errors
    /// No node could be reached for the client's [timeout](crate::Builder::timeout), or one has
    /// refused the request, or the token was revoked or has expired. The next call continues where
    /// the last one has ended.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        let Some(json) = self.next_as_given().await? else { return Ok(WatchEvent::Restarted) };
        self.changed(&json)
    }

    /// Like [`Watch::next`], and also returns each new cursor. One follows soon after a change.
    ///
    /// # Errors
    /// The same as [`Watch::next`].
    pub async fn next_with_cursors(&mut self) -> Result<WatchItem, Error> {
        Ok(match self.advance().await? {
            WatchStep::Change(json) => WatchItem::Event(self.changed(&json)?),
            WatchStep::Restart => WatchItem::Event(WatchEvent::Restarted),
            WatchStep::Bookmark(cursor) => WatchItem::Cursor(cursor),
        })
    }

    /// Returns the results of [`Watch::next`] as a stream.
    pub fn into_stream(self) -> Items<'static, WatchEvent> {
        items(self, |watch| Box::pin(async move { watch.next().await.map(Some) }))
    }

    /// Returns the results of [`Watch::next_with_cursors`] as a stream.
    pub fn into_stream_with_cursors(self) -> Items<'static, WatchItem> {
        items(self, |watch| Box::pin(async move { watch.next_with_cursors().await.map(Some) }))
    }

    /// Waits for the next change, and returns it as the JSON that the node sent, with all digits of
    /// all numbers. See `docs/reference/http.md` for its fields. Returns `None` for
    /// [`WatchEvent::Restarted`].
    ///
    /// # Errors
    /// The same as [`Watch::next`].
    pub async fn next_as_given(&mut self) -> Result<Option<Box<RawValue>>, Error> {
        loop {
            match self.advance().await? {
                WatchStep::Change(json) => return Ok(Some(json)),
                WatchStep::Restart => return Ok(None),
                WatchStep::Bookmark(_) => {}
            }
        }
    }

    async fn advance(&mut self) -> Result<WatchStep, Error> {
        loop {
            let Some(events) = &mut self.events else {
                // A key that was returned may have been deleted since.
                if self.since == START && self.delivered.as_ref().is_some_and(|it| it.is_listing) {
                    return Ok(self.restart());
                }
                match self.connect().await {
                    Err(error) if error.code() == Some(Code::CursorTooOld) => return Ok(self.restart()),
                    connected => connected?,
                }
                continue;
            };
            match events.next(self.dispatcher.settings().answer_bytes_max).await {
                Ok(Some(ServerEvent { id: Some(cursor), .. })) => {
                    // An idle node repeats its bookmark.
                    if cursor != self.since {
                        self.since.clone_from(&cursor);
                        return Ok(WatchStep::Bookmark(WatchCursor(cursor)));
                    }
                }
                Ok(Some(ServerEvent { change: Some(change), .. })) => {
                    self.was_lost = false;
                    if self.is_new(&change).map_err(|reason| self.error(Kind::InvalidAnswer(reason)))? {
                        return Ok(WatchStep::Change(change));
                    }
                }
                Ok(Some(ServerEvent { denial: Some(kind), .. })) => {
                    self.events = None;
                    return Err(self.error(kind));
                }
                // Another node may know more. If the same happens again, none does.
                Ok(Some(ServerEvent { is_lost: true, .. })) if self.was_lost => return Ok(self.restart()),
                Ok(Some(event)) => self.was_lost |= event.is_lost,
                Ok(None) => {
                    self.events = None;
                    sleep(pause(1, fastrand::f64())).await;
                }
                Err(reason) => {
                    self.events = None;
                    return Err(self.error(Kind::InvalidAnswer(reason)));
                }
            }
        }
    }

    fn changed(&self, json: &RawValue) -> Result<WatchEvent, Error> {
        decode(json.get()).map(WatchEvent::Changed).map_err(|reason| self.error(Kind::InvalidAnswer(reason)))
    }

    /// Records a change. Returns false if it is a strong one that was returned before.
    fn is_new(&mut self, change: &RawValue) -> Result<bool, String> {
        let Some(delivered) = &mut self.delivered else { return Ok(true) };
        let KeyChange { key, revision: Some(revision), .. } = decode(change.get())? else { return Ok(true) };
        delivered.is_listing = self.since == START;
        if delivered.is_listing {
            return Ok(true);
        }
        if revision > delivered.revision {
            *delivered = Delivered { revision, ..Delivered::default() };
        }
        Ok(revision == delivered.revision && delivered.keys.insert(key))
    }

    /// Begins again with all keys.
    fn restart(&mut self) -> WatchStep {
        self.begin_at(START);
        WatchStep::Restart
    }

    fn begin_at(&mut self, since: &str) {
        self.delivered = self.delivered.take().map(|_| Delivered::default());
        self.since = since.into();
        self.events = None;
        self.was_lost = false;
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let answer =
            self.dispatcher.send::<Incoming>(&self.request(), self.dispatcher.settings().timeout).await?;
        self.events = Some(EventStream { body: answer.body, unread: BytesMut::new(), searched: 0 });
        Ok(())
    }

    fn request(&self) -> Request {
        let path = match str::from_utf8(&self.prefix) {
            Ok(prefix) => with_parameter(&self.path, "prefix", prefix),
            Err(_) => with_parameter(&self.path, "prefix64", &key64(&self.prefix)),
        };
        Request::new(Method::GET, with_parameter(&path, "since", &self.since))
    }

    fn error(&self, kind: Kind) -> Error {
        Error::new(self.request().name(), kind, Outcome::NotApplied, Vec::new())
    }
}

// -- events ---------------------------------------------------------------------------------------

/// A stream of server-sent events.
#[derive(Debug)]
struct EventStream {
    body: Incoming,
    unread: BytesMut,
    /// Number of unread bytes that do not contain the end of an event.
    searched: usize,
}

/// An event as the node sent it.
#[derive(Debug, Default)]
struct ServerEvent {
    /// The cursor of a bookmark.
    id: Option<String>,
    /// The data of a change.
    change: Option<Box<RawValue>>,
    /// True if this is the last event, because the log lacks some changes.
    is_lost: bool,
    /// The error, if this is the last event because the token no longer allows the watch.
    denial: Option<Kind>,
}

impl EventStream {
    /// Returns the next event; `None` if the connection has ended or is silent.
    async fn next(&mut self, bytes_max: usize) -> Result<Option<ServerEvent>, String> {
        loop {
            if let Some(end) = self.unread[self.searched..].windows(2).position(|two| two == b"\n\n") {
                let event = self.unread.split_to(self.searched + end + 2);
                self.searched = 0;
                return ServerEvent::parse(&event).map(Some);
            }
            self.searched = self.unread.len().saturating_sub(1);
            if self.unread.len() > bytes_max {
                return Err(format!("an event of more than {bytes_max} bytes: raise answer_bytes_max"));
            }
            let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, self.body.frame()).await else { return Ok(None) };
            if let Ok(data) = frame.into_data() {
                self.unread.extend_from_slice(&data);
            }
        }
    }
}

impl ServerEvent {
    fn parse(event: &[u8]) -> Result<ServerEvent, String> {
        let text = str::from_utf8(event).map_err(|error| error.to_string())?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let data = |event: &str| field("data").filter(|_| field("event") == Some(event));
        let change = data("change").map(|data| RawValue::from_string(data.into())).transpose();
        let change = change.map_err(|error| error.to_string())?;
        let end = data("end").and_then(refusal);
        let is_lost = matches!(end, Some(Kind::Refused { code: Some(Code::CursorTooOld), .. }));
        let denial = end.filter(|end| {
            matches!(end, Kind::Refused { code: Some(Code::Unauthorized | Code::Forbidden), .. })
        });
        Ok(ServerEvent { id: field("id").map(Into::into), change, is_lost, denial })
    }
}

fn decode(json: &str) -> Result<KeyChange, String> {
    let mut change: RawEntry = serde_json::from_str(json).map_err(|error| error.to_string())?;
    let key = change.key_bytes().map_err(|error| error.to_string())?;
    let node = change.node.take();
    let hlc = change.hlc.take();
    let revision = change.revision;
    let entry = if change.deleted { None } else { Some(decode_entry(change)?) };
    Ok(KeyChange { key, entry, node, hlc, revision })
}

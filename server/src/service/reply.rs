//! The replies to calls.

use super::error::ServiceError;
use crate::net::budget::Share;
use crate::node::published::SessionToken;
use crate::token::FeedCursor;
use futures_util::stream::BoxStream;
use meridian_api::error::Code;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::base::pin::Pin;
use meridian_core::causal::context::Context;
use meridian_core::node::Level;
use meridian_core::query::key_news::KeyNews;
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position};
use meridian_core::replica::read::ReadResult;
use meridian_core::replica::write::Written;
use meridian_core::store::storage::prefix_end;
use meridian_core::strong::{EntryChange, Revision};
use meridian_core::types::Value;
use meridian_core::value::group_record::GroupRecord;
use std::sync::Arc;

/// Bytes that an entry of a page counts beside its name and its value.
const ENTRY_BYTES: usize = 20;
/// Bytes that a string counts beside its content.
const STRING_BYTES: usize = 2;

/// The result of a call, and what the caller learns even if it has failed.
pub(crate) struct Served<T> {
    pub(crate) result: Result<T, ServiceError>,
    /// The caller's session, with everything that the result shows.
    pub(crate) session: Option<Arc<SessionToken>>,
    /// Name and region of the node that has answered, if that is another one.
    pub(crate) served_by: Option<String>,
    /// The pin for the caller's next write.
    pub(crate) pin: Option<Pin>,
    /// The memory of the result.
    pub(crate) share: Share,
}

impl<T> Served<T> {
    /// Creates a result of this node.
    pub(crate) fn new(result: Result<T, ServiceError>, session: Option<Arc<SessionToken>>) -> Self {
        Served { result, session, served_by: None, pin: None, share: Share::default() }
    }

    /// Converts a successful result.
    pub(crate) fn and_then<U>(self, convert: impl FnOnce(T) -> Result<U, ServiceError>) -> Served<U> {
        let Served { result, session, served_by, pin, share } = self;
        Served { result: result.and_then(convert), session, served_by, pin, share }
    }
}

impl<T> From<ServiceError> for Served<T> {
    fn from(error: ServiceError) -> Self {
        Served::new(Err(error), None)
    }
}

/// The level that a call has reached.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reached {
    /// The level `local`.
    Local,
    /// The level that the call asked for, with the number of nodes.
    Level { level: Level, acks: usize },
    /// A write that is applied, and that too few holders have confirmed in time. With no
    /// confirmation at all, a node that does not hold the key keeps the write for the holders.
    Unconfirmed { acks: usize, wanted: usize },
}

/// The result of the first units of a Redis job.
#[derive(Clone)]
pub(crate) struct JobReply {
    /// The reply to each of them.
    pub(crate) replies: Vec<meridian_redis::reply::Reply>,
    /// The deltas that they have made.
    pub(crate) written: Vec<(ShardId, Dot)>,
}

/// The content of a key, or of a part of it.
pub(crate) struct Found {
    pub(crate) read: ReadResult,
    /// True if there is no value because a map lacks the field. The map itself exists.
    pub(crate) lacks_field: bool,
}

/// The reply to a read.
pub(crate) struct ReadReply {
    pub(crate) found: Found,
    pub(crate) reached: Reached,
    /// Maximum age of the content, in milliseconds; `None` if it is unknown.
    pub(crate) staleness_ms: Option<u64>,
}

/// The reply to a write.
pub(crate) struct WriteReply {
    pub(crate) written: Written,
    /// The value afterwards, if the call asks for it. It may include later writes. It is missing if
    /// it is too large, or deleted by now.
    pub(crate) value: Option<Value>,
    pub(crate) context: Context,
    /// Milliseconds until the key expires, if it does.
    pub(crate) expires_in_ms: Option<u64>,
    /// True if the write was applied before, under the same idempotency key.
    pub(crate) is_repeated: bool,
    pub(crate) reached: Reached,
}

/// The reply to a batch.
pub(crate) struct BatchReply {
    /// The replies to the operations, in their order.
    pub(crate) operations: Vec<OperationReply>,
    pub(crate) reached: Reached,
}

/// The reply to an operation of a batch.
pub(crate) enum OperationReply {
    Read(Box<Found>),
    Written(Written),
    Failed(ServiceError),
}

impl OperationReply {
    /// True for an error other than a missing key.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self, OperationReply::Failed(error) if error.problem.code != Code::KeyNotFound)
    }
}

/// A page of a listing.
pub(crate) struct ListReply {
    pub(crate) entries: Vec<Entry>,
    /// The position after the page, if there is more.
    pub(crate) next: Option<Position>,
    /// Maximum age of the entries, in milliseconds; `None` if it is unknown.
    pub(crate) staleness_ms: Option<u64>,
}

impl ListReply {
    /// Ends the page after `count` entries, which is at least one.
    pub(crate) fn truncate(&mut self, count: usize, reverse: bool) {
        if count >= self.entries.len() {
            return;
        }
        self.entries.truncate(count);
        let last = self.entries.last().expect("the first entry always fits");
        let name = entry_name(last).to_vec();
        self.next = Some(Position(match last {
            _ if reverse => name,
            Entry::Key(_) => [&name[..], b"\0"].concat(),
            Entry::Prefix(_) => prefix_end(&name).unwrap_or(name),
        }));
    }
}

/// A page of the buckets that hold keys.
#[derive(Default)]
pub(crate) struct BucketsReply {
    pub(crate) buckets: Vec<CountedBucket>,
    /// The name up to which the page is complete, if more may follow. The client may have no right
    /// to see it.
    pub(crate) last: Option<Bucket>,
}

/// A bucket with the number of its keys, and the bytes of its keys and values.
pub(crate) struct CountedBucket {
    pub(crate) bucket: Bucket,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) precision: Precision,
}

/// The quality of a count, the best one first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precision {
    /// Every key was read.
    Exact,
    /// Some shards stand for the others.
    Sampled,
    /// Even those shards were too large to read.
    TooLow,
}

/// The events of a watch. The last one is [`FeedEvent::End`].
pub(crate) type Feed = BoxStream<'static, FeedEvent>;

/// An event of a watch, or of a part of a backup.
pub(crate) enum FeedEvent {
    /// Keys that have changed.
    Changes(Vec<ChangedKey>),
    /// The position after all earlier events. It is valid on every node.
    Bookmark(FeedCursor),
    /// Changes of strong keys, and the revision up to which all are reported then. It is `None`
    /// while the first listing goes on.
    Revisions(Vec<Arc<EntryChange>>, Option<Revision>),
    /// Whole lines of a part of a backup.
    Lines(Vec<u8>),
    /// Changes of Redis keys.
    KeyNews(NewsBatch),
    /// The reason why the watch ends.
    End(ServiceError),
}

/// The next changes of Redis keys.
pub(crate) struct NewsBatch {
    pub(crate) news: Vec<KeyNews>,
    /// One bit for each database whose reads show no change before the feed has it.
    pub(crate) current: u32,
}

/// The present state of a key that has changed. A deleted key has no types.
pub(crate) struct ChangedKey {
    pub(crate) key: ListedKey,
    /// Name of the node that made the change.
    pub(crate) node: Option<String>,
    pub(crate) hlc: Option<Hlc>,
}

/// Returns the key or the common prefix by which an entry is sorted.
pub(crate) fn entry_name(entry: &Entry) -> &[u8] {
    match entry {
        Entry::Key(listed) => listed.key.as_bytes(),
        Entry::Prefix(prefix) => prefix,
    }
}

/// Returns the bytes that an entry counts towards the limit of a reply.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    match entry {
        Entry::Key(listed) => key_bytes(listed),
        Entry::Prefix(prefix) => STRING_BYTES + prefix.len(),
    }
}

/// Like [`entry_bytes`], for a key.
pub(super) fn key_bytes(listed: &ListedKey) -> usize {
    let value = if let ListedValue::Value(value) = &listed.value { value_bytes(value) } else { 0 };
    ENTRY_BYTES + listed.key.as_bytes().len() + value
}

/// Like [`entry_bytes`], for a value. A protocol needs at least about as many to show it.
pub(super) fn value_bytes(value: &Value) -> usize {
    match value {
        Value::Register { bytes, .. } => STRING_BYTES + bytes.len(),
        Value::Set(members) => members.iter().map(|member| STRING_BYTES + member.as_bytes().len()).sum(),
        Value::Multi(blobs) => blobs.iter().map(|blob| STRING_BYTES + blob.value.len()).sum(),
        Value::Map(fields) => {
            fields.iter().map(|(name, value)| STRING_BYTES + name.as_bytes().len() + value_bytes(value)).sum()
        }
        Value::Sorted(page) => page.members.iter().map(|it| ENTRY_BYTES + it.member.len()).sum(),
        Value::List(page) => {
            page.items.iter().map(|it| ENTRY_BYTES + it.id.as_bytes().len() + it.blob.value.len()).sum()
        }
        Value::Stream(page) => {
            let entries = page.entries.iter().map(|it| ENTRY_BYTES + it.fields.as_bytes().len());
            entries.chain(page.groups.iter().map(GroupRecord::footprint)).sum()
        }
        Value::Distinct(sketch) => sketch.footprint(),
        Value::Json(json) => json.as_str().len(),
        Value::Counter(_) | Value::Bounded(_) | Value::Flag(_) | Value::Max(_) | Value::Min(_) => 1,
    }
}

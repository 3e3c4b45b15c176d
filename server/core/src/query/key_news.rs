//! News of the keys of Redis databases, for the caches and the subscribers of clients.
//!
//! A Redis command names its own events. For any other delta, the names follow from its effects and
//! from the key before and after it.

use super::feed::FeedSource;
use super::plain_key::{PlainKey, PlainType};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::id::{Dot, ShardId};
use crate::base::name::{Bucket, Key};
use crate::base::path::{Path, PathKind};
use crate::causal::cell::SlotUnit;
use crate::causal::delta::{Change, Effect};
use crate::causal::lives::latest;
use crate::store::rows::{self, KeyRef};
use crate::store::storage::StorageError;
use crate::value::item_id::{End, ItemId};
use alloc::borrow::Cow;

/// Something that has happened in a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyNews {
    /// The shard.
    pub shard: ShardId,
    /// The thing that has happened.
    pub fact: KeyFact,
}

/// The content of [`KeyNews`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyFact {
    /// A read of the key may have another result now.
    Changed {
        /// The number of the database.
        database: u8,
        /// The key.
        key: Key,
        /// The delta; `None` if time has changed the key.
        dot: Option<Dot>,
    },
    /// A keyspace event.
    Event {
        /// The number of the database.
        database: u8,
        /// The key.
        key: Key,
        /// The name that Redis gives to the event.
        name: Cow<'static, str>,
    },
    /// The database with this number has lost keys that are not named.
    Flushed(u8),
    /// Any keys may have changed, as in a repair.
    Missed,
}

impl KeyNews {
    /// Returns the approximate memory, in bytes.
    pub fn footprint(&self) -> usize {
        let (KeyFact::Changed { key, .. } | KeyFact::Event { key, .. }) = &self.fact else {
            return size_of::<KeyNews>();
        };
        size_of::<KeyNews>() + key.as_bytes().len()
    }
}

/// The times at which a key loses content, and the part of its head that has not expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyEnds {
    /// The end of its oldest generation.
    pub(crate) hides_from: Option<ClusterTime>,
    /// The generation below which everything is hidden.
    pub(crate) floor: Generation,
    /// The oldest generation that shows, and its end.
    pub(crate) oldest: Option<Generation>,
    pub(crate) next: Option<ClusterTime>,
    /// The end of the whole key.
    pub(crate) expiry: Option<ClusterTime>,
    /// Number of siblings with a type in the generations that show.
    pub(crate) shown: usize,
}

impl KeyEnds {
    pub(crate) fn read(source: FeedSource<'_>, bucket: &Bucket, key: &Key) -> Result<Self, StorageError> {
        let head = rows::get_head(source.rows, source.rows.origins, KeyRef::key(source.shard, bucket, key))?;
        let floor = head.floor(source.now);
        let shown = head.payloads().filter(|it| it.head.is_some() && it.generation >= floor).count();
        let oldest = head.live_generations(source.now).min();
        let next = latest(head.payloads().filter(|it| Some(it.generation) == oldest));
        Ok(KeyEnds { hides_from: head.hides_from(), floor, oldest, next, expiry: head.expiry(), shown })
    }
}

/// The facts about a key that exists from which its events follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyOutline {
    plain_type: PlainType,
    expiry: Option<ClusterTime>,
    /// The value of a bounded counter. Its deltas may only move rights.
    stock: Option<i128>,
}

impl KeyOutline {
    /// Reads a key. Returns `None` if it is absent.
    pub(crate) fn read(
        source: FeedSource<'_>,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<Option<Self>, StorageError> {
        let key = match PlainKey::open(source, bucket, key) {
            // As in a listing, a key that hides too many rows was removed.
            Err(StorageError::NotPurged) => return Ok(None),
            opened => opened?,
        };
        let Some(plain_type) = key.plain_type() else { return Ok(None) };
        let stock = (plain_type == PlainType::Bounded).then(|| key.bounded()).transpose()?;
        Ok(Some(KeyOutline { plain_type, expiry: key.expiry(), stock }))
    }

    /// Returns the event for the loss of a part of the key.
    pub(crate) fn removal_event(self) -> &'static str {
        event_name(self.plain_type, None, None)
    }

    /// Returns the events of a change that has left the key like this. `ends` are those before and
    /// after it.
    pub(crate) fn events(
        self,
        before: Option<KeyOutline>,
        change: &Change,
        ends: [KeyEnds; 2],
    ) -> [Option<&'static str>; 2] {
        // A time to live from elsewhere can bring back what has expired here, or end a part of the
        // key. A deletion kills a sibling that shows, and a purge does not. Members whose sibling
        // is gone are lost when the floor rises.
        let has_gained = before.is_none() || ends[1].oldest < ends[0].oldest;
        let has_lost =
            ends[1].oldest > ends[0].oldest || ends[1].shown < ends[0].shown || ends[1].floor > ends[0].floor;
        let content = match self.plain_type {
            PlainType::Bounded if before.is_some_and(|before| before.stock == self.stock) => None,
            plain_type => content_event(plain_type, change)
                .or_else(|| has_gained.then(|| event_name(plain_type, None, Some(End::Back))))
                .or_else(|| has_lost.then(|| self.removal_event())),
        };
        let time = match self.expiry {
            expiry if expiry == before.and_then(|before| before.expiry) => None,
            Some(_) => Some("expire"),
            // A SET ends a time to live without an event of its own.
            None => content.is_none().then_some("persist"),
        };
        [content, time]
    }
}

/// Returns the event for what a change does to the content of a key that has this type after it.
fn content_event(plain_type: PlainType, change: &Change) -> Option<&'static str> {
    let content = || change.effects.iter().filter(|(path, effect)| is_content(path, effect));
    content().next()?;
    let increment = content().find_map(|(_, effect)| match effect {
        Effect::Increment { unit, .. } => Some(*unit),
        _ => None,
    });
    let added = content().find(|(_, effect)| effect.adds()).map(|(path, _)| path);
    let end = |path: &Path| {
        let id = path.fields().first().and_then(|id| ItemId::from_bytes(id.as_bytes()));
        id.map_or(End::Back, |id| id.end())
    };
    Some(event_name(plain_type, increment, added.map(end)))
}

/// Returns the event for an increment, else for an addition at an end, and else for a removal.
fn event_name(plain_type: PlainType, increment: Option<SlotUnit>, added: Option<End>) -> &'static str {
    match (plain_type, increment, added) {
        (PlainType::String, Some(SlotUnit::Fine), _) => "incrbyfloat",
        (PlainType::String, Some(_), _) | (PlainType::Bounded, ..) => "incrby",
        (PlainType::String | PlainType::Other(_), ..) => "set",
        (PlainType::Hash, Some(SlotUnit::Fine), _) => "hincrbyfloat",
        (PlainType::Hash, Some(_), _) => "hincrby",
        (PlainType::Hash, _, Some(_)) => "hset",
        (PlainType::Hash, _, None) => "hdel",
        (PlainType::Set, _, Some(_)) => "sadd",
        (PlainType::Set, _, None) => "srem",
        (PlainType::Sorted, Some(_), _) => "zincr",
        (PlainType::Sorted, _, Some(_)) => "zadd",
        (PlainType::Sorted, _, None) => "zrem",
        (PlainType::List, _, Some(End::Front)) => "lpush",
        (PlainType::List, _, Some(_)) => "rpush",
        (PlainType::List, _, None) => "lrem",
        (PlainType::Stream, _, Some(_)) => "xadd",
        (PlainType::Stream, _, None) => "xdel",
        (PlainType::Distinct, ..) => "pfadd",
        (PlainType::Json, _, Some(_)) => "json.set",
        (PlainType::Json, _, None) => "json.del",
    }
}

/// False for an effect on the type or the time of a key, on spent slots, or on the state and the
/// groups of a stream.
fn is_content(path: &Path, effect: &Effect) -> bool {
    match effect {
        Effect::TakeTime { .. } | Effect::Drop { .. } | Effect::Purge { .. } => false,
        Effect::Wipe { below, .. } => *below == Generation::END,
        Effect::Head { put, .. } if path.is_root() => put.as_ref().is_some_and(|put| put.bytes().is_some()),
        _ if path.kind() == PathKind::Stream => {
            path.fields().first().is_none_or(|id| !id.as_bytes().is_empty())
        }
        _ => path.kind() != PathKind::Group,
    }
}

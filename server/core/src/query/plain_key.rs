//! Reading a [`plain`] key as one string, hash, set, sorted set, list, stream, HyperLogLog,
//! bounded counter or JSON document.
//!
//! Concurrent writes may give a key several types. It shows the first of them in that order. An
//! empty hash, set or list is absent.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::ClusterTime;
use crate::base::id::Dot;
use crate::base::name::{Bucket, Key, Member};
use crate::base::path::{Field, Path, PathKind};
use crate::causal::cell::{Cell, Sibling, Type};
use crate::causal::delta::{Change, Effect};
use crate::causal::version_vector::VersionVector;
use crate::query::feed::{FeedPosition, FeedSource};
use crate::store::counts::Counted;
use crate::store::rows::{self, KeyRef};
use crate::store::storage::StorageError;
use crate::types::bounded::Rights;
use crate::types::counter::Slots;
use crate::types::document::{Document, DocumentRoom};
use crate::types::elements::Elements;
use crate::types::flat::{self, FieldValue, FlatPage};
use crate::types::groups::Groups;
use crate::types::shown::ShownKey;
use crate::types::sorted::{self, Ranking, Scored};
use crate::types::{View, distinct, plain};
use crate::value::score::{Score, ScoreText};
use crate::value::sketch::Sketch;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Maximum number of changes that are searched for one of a key. Beyond it, the key counts as
/// changed.
const SEARCHED_CHANGES_MAX: usize = 100_000;

/// The type that a plain key shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainType {
    /// A register or a number.
    String,
    /// A map with a field.
    Hash,
    /// A set with a member.
    Set,
    /// A sorted set with a member.
    Sorted,
    /// A list with an item.
    List,
    /// A stream.
    Stream,
    /// A HyperLogLog. It can be read as a string.
    Distinct,
    /// A bounded counter. It can be read as a string.
    Bounded,
    /// A JSON document.
    Json,
    /// Another type.
    Other(Type),
}

/// A plain key at one moment.
pub struct PlainKey<'a> {
    shown: ShownKey<'a>,
    head: Cell<Sibling>,
    /// The types that are stored, ascending.
    types: Vec<Type>,
    plain_type: Option<PlainType>,
}

/// A function that is told about keys. A key may be absent: it has expired, or is empty.
pub type VisitKey<'a> = &'a mut dyn FnMut(&Key, Option<PlainType>) -> ControlFlow<()>;

/// A function that is told about keys, each with its state unless it is being purged.
pub type VisitOpened<'a> = &'a mut dyn FnMut(&Key, Option<&PlainKey<'_>>) -> ControlFlow<()>;

impl<'a> PlainKey<'a> {
    /// Opens a key.
    ///
    /// # Errors
    /// Returns errors of the storage, as all reads here do.
    pub fn open(source: FeedSource<'a>, bucket: &'a Bucket, key: &'a Key) -> Result<Self, StorageError> {
        let view = view_of(source, bucket, key);
        PlainKey::with_head(view, view.head()?)
    }

    /// Visits the keys of a bucket in one shard that begin with `prefix` and are not less than
    /// `from`, in byte order.
    pub fn scan(
        source: FeedSource<'_>,
        bucket: &Bucket,
        prefix: &[u8],
        from: &[u8],
        visit: VisitKey<'_>,
    ) -> Result<(), StorageError> {
        let mut visit =
            |key: &Key, opened: Option<&PlainKey<'_>>| visit(key, opened.and_then(|it| it.plain_type));
        PlainKey::scan_opened(source, bucket, prefix, from, &mut visit)
    }

    /// Like [`PlainKey::scan`], with each key opened.
    pub fn scan_opened(
        source: FeedSource<'_>,
        bucket: &Bucket,
        prefix: &[u8],
        from: &[u8],
        visit: VisitOpened<'_>,
    ) -> Result<(), StorageError> {
        rows::scan_heads(
            source.rows.disk,
            source.rows.origins,
            source.shard,
            bucket,
            prefix,
            from,
            &mut |key, head| {
                let view = view_of(source, bucket, &key);
                let head = if source.rows.range_tombstones.has_flush(bucket) { view.head()? } else { head };
                match PlainKey::with_head(view, head) {
                    // As in a listing, a key that hides too many rows was removed.
                    Err(StorageError::NotPurged) => Ok(visit(&key, None)),
                    opened => Ok(visit(&key, Some(&opened?))),
                }
            },
        )
    }

    /// Returns the number of keys that a database has in one shard; `None` if they must be read
    /// instead. `look` is told of each key that is read because it may have expired, and may end
    /// the count with `None`.
    pub fn count(
        source: FeedSource<'_>,
        bucket: &Bucket,
        look: &mut dyn FnMut() -> ControlFlow<()>,
    ) -> Result<Option<u64>, StorageError> {
        let FeedSource { rows, shard, reach, now, .. } = source;
        if !rows.range_tombstones.is_counted {
            return Ok(reach.vector.is_empty().then_some(0));
        }
        let mut count = rows::get_key_count(rows, shard, bucket)?;
        let hiding = rows.range_tombstones.iter().filter(|tombstone| tombstone.bucket == *bucket);
        let mut doubtful: BTreeSet<Key> = hiding.map(|tombstone| tombstone.key.clone()).collect();
        let mut flow = ControlFlow::Continue(());
        if count > 0 {
            rows::scan_expiries(rows, shard, ClusterTime(0), &mut |row| {
                if row.due > now {
                    return ControlFlow::Break(());
                }
                doubtful.extend((row.bucket == *bucket).then_some(row.key));
                flow = look();
                flow
            })?;
        }
        if flow.is_break() {
            return Ok(None);
        }
        for key in &doubtful {
            let is_absent = match PlainKey::open(source, bucket, key) {
                Err(StorageError::NotPurged) => true,
                opened => opened?.plain_type.is_none(),
            };
            if is_absent && rows.wiped().has_key(KeyRef::key(shard, bucket, key))? {
                count = count.saturating_sub(1);
            }
        }
        Ok(Some(count))
    }

    fn with_head(view: View<'a>, head: Cell<Sibling>) -> Result<Self, StorageError> {
        let (shown, head) = ShownKey::with_head(view, head);
        let types = shown.view().types(&head)?;
        let mut key = PlainKey { shown, head, types, plain_type: None };
        let view = key.shown.view();
        let has_fields = || match view.count(Counted::Fields)? {
            Some(count) => Ok(count > 0),
            None => key.fields(b"", 1).map(|(fields, _)| !fields.is_empty()),
        };
        let has_members = || match view.count(Counted::Members)? {
            Some(count) => Ok(count > 0),
            None => key.members(b"", 1).map(|members| !members.is_empty()),
        };
        let first_flat = || match view.counts()? {
            Some(counts) => {
                Ok(PathKind::FLAT.into_iter().find(|kind| counts.from(view.floor).rows_of(*kind) > 0))
            }
            None if !key.scored(b"", 1)?.0.is_empty() => Ok(Some(PathKind::Sorted)),
            None => view.parts().map(|parts| parts.flat_kinds().find(|kind| *kind != PathKind::Sorted)),
        };
        key.plain_type = if key.types.iter().copied().any(plain::is_string) {
            Some(PlainType::String)
        } else if key.types.contains(&Type::Map) && has_fields()? {
            Some(PlainType::Hash)
        } else if key.types.contains(&Type::Set) && has_members()? {
            Some(PlainType::Set)
        } else if key.types.iter().copied().any(Type::is_flat)
            && let Some(kind) = first_flat()?.filter(|kind| key.types.contains(&Type::of_paths(*kind)))
        {
            Some(
                [
                    PlainType::Sorted,
                    PlainType::List,
                    PlainType::Stream,
                    PlainType::Distinct,
                    PlainType::Stream,
                    PlainType::Bounded,
                    PlainType::Json,
                ][kind as usize - 1],
            )
        } else {
            key.types.iter().find(|other| other.is_value()).copied().map(PlainType::Other)
        };
        Ok(key)
    }

    /// Returns the type that the key shows; `None` if it is absent.
    pub fn plain_type(&self) -> Option<PlainType> {
        self.plain_type
    }

    /// Returns the number of fields, members, items or entries; `None` if they must be read
    /// instead, and for a bounded counter or a document. It is 0 for other keys.
    pub fn items(&self) -> Result<Option<u64>, StorageError> {
        match self.plain_type {
            Some(PlainType::Hash) => self.shown.view().count(Counted::Fields),
            Some(PlainType::Set) => self.shown.view().count(Counted::Members),
            Some(PlainType::Sorted) => Ok(Some(self.ranking()?.count())),
            Some(PlainType::List) => Ok(Some(self.list()?.count())),
            Some(PlainType::Stream) => Ok(Some(self.stream()?.count())),
            Some(PlainType::Bounded | PlainType::Json) => Ok(None),
            _ => Ok(Some(0)),
        }
    }

    /// Returns the types that the key stores and does not show. The next write must delete them.
    pub fn surplus(&self) -> Vec<Type> {
        let is_shown = |stored: Type| match self.plain_type {
            Some(PlainType::String) => plain::is_string(stored),
            Some(PlainType::Hash) => stored == Type::Map,
            Some(PlainType::Set) => stored == Type::Set,
            Some(PlainType::Sorted) => stored == Type::Sorted,
            Some(PlainType::List) => stored == Type::List,
            Some(PlainType::Stream) => stored == Type::Stream,
            Some(PlainType::Distinct) => stored == Type::Distinct,
            Some(PlainType::Bounded) => stored == Type::Bounded,
            Some(PlainType::Json) => stored == Type::Json,
            Some(PlainType::Other(_)) => true,
            None => false,
        };
        self.types.iter().copied().filter(|stored| !is_shown(*stored)).collect()
    }

    /// Returns the time at which the key expires; `None` if it does not, or is absent.
    pub fn expiry(&self) -> Option<ClusterTime> {
        self.plain_type.and(self.head.expiry())
    }

    /// True if a time ended after `since` that neither `own` nor a later delta of its run has set.
    pub fn has_expired_for_other(&self, own: Option<Dot>, since: ClusterTime) -> bool {
        let is_own = |dot: &Dot| own.is_some_and(|own| dot.origin == own.origin && dot.seq >= own.seq);
        self.shown.hidden.siblings().iter().any(|(dot, it)| !is_own(dot) && it.is_live(since))
    }

    /// Returns the string; `None` if the key shows none.
    pub fn string(&self) -> Result<Option<Vec<u8>>, StorageError> {
        match self.plain_type {
            Some(PlainType::String) => plain::string(&self.head, || Slots::read(self.shown.view())),
            Some(PlainType::Distinct) => Ok(Some(self.sketch()?.to_string_form())),
            Some(PlainType::Bounded) => Ok(Some(alloc::format!("{}", self.bounded()?).into())),
            _ => Ok(None),
        }
    }

    /// Returns the value of a field; `None` if it does not exist.
    pub fn field(&self, field: &Field) -> Result<Option<FieldValue>, StorageError> {
        flat::field(self.shown.view(), field)
    }

    /// Returns a page of at most `limit` fields that are not less than `from`.
    pub fn fields(&self, from: &[u8], limit: usize) -> Result<FlatPage, StorageError> {
        flat::page(self.shown.view(), from, limit)
    }

    /// True if the set has a member.
    pub fn has_member(&self, member: &Member) -> Result<bool, StorageError> {
        let view = self.shown.view();
        Ok(!rows::get_member(view.disk, view.origins, view.key_ref, member)?.is_empty())
    }

    /// Returns the first `limit` members that are not less than `from`.
    pub fn members(&self, from: &[u8], limit: usize) -> Result<Vec<Member>, StorageError> {
        let view = self.shown.view();
        let mut members = Vec::new();
        rows::scan_members_from(view.disk, view.origins, view.key_ref, b"", from, &mut |member, _| {
            members.push(member);
            if members.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(members)
    }

    /// Returns the last member in byte order.
    pub fn last_member(&self) -> Result<Option<Member>, StorageError> {
        let view = self.shown.view();
        rows::last_member(view.disk, view.key_ref)
    }

    /// Returns the score of a member of the sorted set; `None` if it lacks the member.
    pub fn score(&self, member: &[u8]) -> Result<Option<Score>, StorageError> {
        sorted::score(self.shown.view(), member)
    }

    /// Returns the sorted set in its order.
    pub fn ranking(&self) -> Result<Ranking<'_>, StorageError> {
        Ranking::open(self.shown.view())
    }

    /// Returns at most `limit` members of the sorted set in the order of their names, from a name
    /// on, and the name at which further ones may follow.
    pub fn scored(&self, from: &[u8], limit: usize) -> Result<(Vec<Scored>, Option<Vec<u8>>), StorageError> {
        sorted::members_from(self.shown.view(), from, limit)
    }

    /// Returns the items of the list.
    pub fn list(&self) -> Result<Elements<'_>, StorageError> {
        Elements::open(self.shown.view(), PathKind::List)
    }

    /// Returns the entries of the stream.
    pub fn stream(&self) -> Result<Elements<'_>, StorageError> {
        Elements::open(self.shown.view(), PathKind::Stream)
    }

    /// Returns the consumer groups of the stream.
    pub fn groups(&self) -> Result<Groups<'_>, StorageError> {
        Groups::open(self.shown.view())
    }

    /// Returns the sketch of the HyperLogLog.
    pub fn sketch(&self) -> Result<Sketch, StorageError> {
        distinct::read(self.shown.view())
    }

    /// Returns the value of the bounded counter.
    pub fn bounded(&self) -> Result<i128, StorageError> {
        Ok(Rights::read(self.shown.view())?.value())
    }

    /// Returns the JSON document, of which this much may be read.
    pub fn document(&self, room: DocumentRoom) -> Document<'_> {
        Document::open(self.shown.view(), room)
    }

    /// Returns a mark by which later changes of the key can be found.
    pub fn mark(&self) -> KeyMark {
        KeyMark {
            vector: self.shown.view().vector.clone(),
            exists: self.plain_type.is_some(),
            expiry: self.expiry(),
        }
    }

    /// True if the key was written or has expired since a mark, or if this replica cannot tell.
    pub fn has_changed(&self, source: FeedSource<'_>, mark: &KeyMark) -> Result<bool, StorageError> {
        let mut vector = mark.vector.clone();
        let has_all =
            source.reach.vector.look_up_anchor(&mut vector) && source.reach.vector.includes(&vector);
        if !has_all || (mark.exists, mark.expiry) != (self.plain_type.is_some(), self.expiry()) {
            return Ok(true);
        }
        let KeyRef { bucket, key, .. } = self.shown.view().key_ref;
        let mut searched = 0;
        let is_unchanged =
            FeedPosition::at(&vector, source.frontier).visit_all(source, &mut |_, change| {
                searched += 1;
                let is_hit =
                    change.key == *key && change.bucket == *bucket && is_noticed(change, mark.exists);
                if is_hit || searched > SEARCHED_CHANGES_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
        Ok(!is_unchanged)
    }
}

fn view_of<'a>(source: FeedSource<'a>, bucket: &'a Bucket, key: &'a Key) -> View<'a> {
    View::new(source.rows, source.reach.vector, source.now, KeyRef::key(source.shard, bucket, key))
        .plain(true)
}

/// False for the purge of an absent key, for adding members or scores that the key has already, and
/// for a change of consumer groups.
fn is_noticed(change: &Change, existed: bool) -> bool {
    let effects = || change.effects.iter();
    let is_added_again = |(path, effect): &(Path, Effect)| match effect {
        Effect::Member { put, kills, .. } => *put && !kills.is_empty(),
        Effect::Head { put: Some(sibling), .. } if path.is_ranked() => {
            sibling.bytes().and_then(|(_, text)| ScoreText::parse(text)).is_some_and(|text| text.is_again)
        }
        _ => false,
    };
    // A score is a head and a reset, and the head comes first.
    let follows = |at: usize| {
        let (path, effect) = &change.effects[at];
        let is_of_key = path.is_root() && matches!(effect, Effect::Head { .. } | Effect::TakeTime { .. });
        is_of_key || at > 0 && path.is_ranked() && change.effects[at - 1].0 == *path && !effect.adds()
    };
    let only_adds_again = effects().any(is_added_again)
        && effects().enumerate().all(|(at, it)| is_added_again(it) || follows(at));
    let is_record = |(path, effect): &(Path, Effect)| {
        path.kind() == PathKind::Group && matches!(effect, Effect::Head { .. })
    };
    let is_of_groups =
        effects().any(is_record) && effects().enumerate().all(|(at, it)| is_record(it) || follows(at));
    if existed { !only_adds_again && !is_of_groups } else { effects().any(|(_, effect)| effect.adds()) }
}

/// The state of a key and of its replica at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyMark {
    vector: VersionVector,
    exists: bool,
    expiry: Option<ClusterTime>,
}

impl Encode for KeyMark {
    fn encode(&self, out: &mut Vec<u8>) {
        self.vector.encode(out);
        out.push(self.exists.into());
        codec::put_option(out, self.expiry, |out, expiry| codec::put_varint(out, expiry.0));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let vector = VersionVector::decode(input)?;
        let exists = input.flag()?;
        Ok(KeyMark { vector, exists, expiry: input.option(|input| input.varint().map(ClusterTime))? })
    }
}

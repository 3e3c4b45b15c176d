//! All values of a shard, for a backup. They are passed on one by one, so a shard, a set or a map
//! of any size takes little memory.

use super::feed::FeedSource;
use crate::base::expiry::ClusterTime;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key, Member};
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Cell, Sibling, Type};
use crate::causal::version_vector::VersionVector;
use crate::replica::read;
use crate::store::range_tombstones::LiveRows;
use crate::store::rows::{self, FieldName, KeyRef};
use crate::store::storage::{Space, StorageError};
use crate::types::bounded::Rights;
use crate::types::counter::Slots;
use crate::types::document::{self, Document, DocumentRoom};
use crate::types::elements::Elements;
use crate::types::ordered::{PAGE_BYTES_MAX, RankQuery};
use crate::types::shown::ShownKey;
use crate::types::sorted::{self, SortedPage};
use crate::types::{Failure, Refusal, Value, View, distinct, map, plain, set, single};
use crate::value::json::{Json, JsonKind};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Number of keys that one scan reads.
const KEYS_AT_ONCE: usize = 1_000;
/// Maximum number of members in one value. A larger set has several values.
const MEMBERS_AT_ONCE: usize = 250;

/// The size beyond which an object of a document has a value for each member.
const DOCUMENT_ROOM: DocumentRoom = DocumentRoom { fields: 1_000, bytes: 1 << 20 };

/// The value of a key or field as one of its types, or a part of a set.
pub struct DumpedValue<'a> {
    /// The key, or the field.
    pub key_ref: KeyRef<'a>,
    /// The value. A map has values only for its fields, unless it is empty.
    pub value: Value,
    /// The time at which the key expires, if it does.
    pub expiry: Option<ClusterTime>,
    /// True if the value is in a further type of a key or field that has several.
    pub is_conflict: bool,
}

/// The reason why a dump has ended early.
pub enum DumpEnd {
    /// A row cannot be read, or too many are hidden.
    Storage(StorageError),
    /// The receiver takes no more values.
    Stopped,
}

impl From<StorageError> for DumpEnd {
    fn from(error: StorageError) -> Self {
        DumpEnd::Storage(error)
    }
}

/// The receiver of a dump.
pub type TakeValue<'a> = &'a mut dyn FnMut(DumpedValue<'_>) -> ControlFlow<()>;

/// Passes on the values of all keys that exist at the time `now`, ordered by bucket, key and path.
/// `has_databases` is true if the cluster has [the mark](crate::types::databases).
///
/// # Errors
/// Returns errors of the storage. Unlike a listing, a dump skips no key that it cannot read.
pub fn shard(
    rows: &LiveRows<'_>,
    vector: &VersionVector,
    now: ClusterTime,
    shard: ShardId,
    has_databases: bool,
    take: TakeValue<'_>,
) -> Result<(), DumpEnd> {
    let mut last = None;
    while let Some(bucket) = rows::next_bucket(rows.disk, shard, last.as_ref())? {
        let mut keys = keys_after(rows, shard, &bucket, None)?;
        while let Some(last_key) = keys.last() {
            for key in &keys {
                values(View::new(rows, vector, now, KeyRef::key(shard, &bucket, key)), has_databases, take)?;
            }
            keys = keys_after(rows, shard, &bucket, Some(last_key))?;
        }
        last = Some(bucket);
    }
    Ok(())
}

/// Passes on the values that a dump of its shard has for one key. Returns false if there are none.
///
/// # Errors
/// As [`shard`].
pub fn key(
    source: FeedSource<'_>,
    has_databases: bool,
    bucket: &Bucket,
    key: &Key,
    take: TakeValue<'_>,
) -> Result<bool, DumpEnd> {
    let FeedSource { rows, shard, reach, now, .. } = source;
    let key = KeyRef::key(shard, bucket, key);
    // A deleted key may still hide more rows than a read can pass.
    if rows::get_stored_head(rows.disk, rows.origins, key)?.is_none() {
        return Ok(false);
    }
    let mut exists = false;
    values(View::new(rows, reach.vector, now, key), has_databases, &mut |value| {
        exists = true;
        take(value)
    })?;
    Ok(exists)
}

fn values(view: View<'_>, has_databases: bool, take: TakeValue<'_>) -> Result<(), DumpEnd> {
    let bucket = view.key_ref.bucket;
    let is_plain = has_databases && bucket.database().is_some() || bucket.is_queue();
    let (shown, head) = ShownKey::open(view.plain(is_plain))?;
    let types = single::key_types(shown.view(), &head, shown.view().types(&head)?, None)?;
    KeyDump { expiry: head.expiry(), take }.each_type(shown.view(), &head, &types, false)
}

/// Returns the next keys that have a head or a placeholder.
fn keys_after(
    rows: &LiveRows<'_>,
    shard: ShardId,
    bucket: &Bucket,
    after: Option<&Key>,
) -> Result<Vec<Key>, StorageError> {
    let heads = rows::heads(shard, bucket);
    let from = after.map_or_else(Vec::new, |key| [&heads, key.as_bytes(), &[0]].concat());
    let mut keys = Vec::new();
    rows.disk.scan(Space::Head, &heads, &from, &mut |row, _| {
        let invalid = |_| StorageError::Corrupt { space: Space::Head, key: row.into(), why: "invalid key" };
        keys.push(Key::new(&row[heads.len()..]).map_err(invalid)?);
        Ok(if keys.len() < KEYS_AT_ONCE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(keys)
}

/// The dump of one key.
struct KeyDump<'a> {
    expiry: Option<ClusterTime>,
    take: TakeValue<'a>,
}

impl KeyDump<'_> {
    fn each_type(
        &mut self,
        view: View<'_>,
        head: &Cell<Sibling>,
        types: &[Type],
        is_in_conflict: bool,
    ) -> Result<(), DumpEnd> {
        for (index, key_type) in types.iter().enumerate() {
            let is_conflict = is_in_conflict || index > 0;
            match key_type {
                Type::Register | Type::Counter if view.is_plain => {
                    let slots = if plain::adds_slots(head) { Slots::read(view)? } else { Slots::default() };
                    // No write can create a counter beyond 64 bits.
                    let value = match single::string(head, *key_type, &slots) {
                        Value::Counter(sum) if i64::try_from(sum).is_err() => {
                            single::string(head, Type::Register, &slots)
                        }
                        value => value,
                    };
                    self.pass(view, value, is_conflict)?;
                }
                Type::Set => self.members(view, is_conflict)?,
                Type::Map => self.fields(view, is_conflict)?,
                Type::Sorted => self.ranked(view, is_conflict)?,
                Type::List => self.elements(view, PathKind::List, is_conflict)?,
                Type::Stream => self.stream(view, is_conflict)?,
                Type::Distinct => self.pass(view, Value::Distinct(distinct::read(view)?), is_conflict)?,
                Type::Bounded => self.pass(view, Value::Bounded(Rights::read(view)?.value()), is_conflict)?,
                Type::Json => self.document(view, is_conflict)?,
                Type::Counter => self.pass(view, Value::Counter(Slots::read(view)?.value()), is_conflict)?,
                other => {
                    let value = map::head_value(head, *other).expect("the head has this type");
                    self.pass(view, value, is_conflict)?;
                }
            }
        }
        Ok(())
    }

    fn members(&mut self, view: View<'_>, is_conflict: bool) -> Result<(), DumpEnd> {
        let mut after: Option<Member> = None;
        loop {
            let (members, more) =
                set::members(view, &[], after.as_ref().map(Member::as_bytes), MEMBERS_AT_ONCE)?;
            after = members.last().cloned();
            self.pass(view, Value::Set(members), is_conflict)?;
            if !more {
                return Ok(());
            }
        }
    }

    /// Passes on the members of a sorted set, in the order of their names.
    fn ranked(&mut self, view: View<'_>, is_conflict: bool) -> Result<(), DumpEnd> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let members;
            (members, next) = sorted::members_from(view, &from, MEMBERS_AT_ONCE)?;
            self.pass(view, Value::Sorted(SortedPage { members, ..SortedPage::default() }), is_conflict)?;
        }
        Ok(())
    }

    /// Passes on the items of a list, or the entries of a stream.
    fn elements(&mut self, view: View<'_>, kind: PathKind, is_conflict: bool) -> Result<(), DumpEnd> {
        let all = Elements::open(view, kind)?;
        let mut query = RankQuery { limit: MEMBERS_AT_ONCE, ..RankQuery::default() };
        loop {
            let value;
            (value, query.after) = read::elements(&all, Type::of_paths(kind), &query, PAGE_BYTES_MAX)?;
            self.pass(view, value, is_conflict)?;
            if query.after.is_none() {
                return Ok(());
            }
        }
    }

    /// Passes on the entries of a stream, and then its consumer groups.
    fn stream(&mut self, view: View<'_>, is_conflict: bool) -> Result<(), DumpEnd> {
        self.elements(view, PathKind::Stream, is_conflict)?;
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let page;
            (page, next) = read::group_records(view, Some(&after), MEMBERS_AT_ONCE)?;
            if !page.groups.is_empty() {
                self.pass(view, Value::Stream(page.into()), is_conflict)?;
            }
        }
        Ok(())
    }

    /// Passes on the value that a document has at the path of the view, or each of its members.
    fn document(&mut self, view: View<'_>, is_conflict: bool) -> Result<(), DumpEnd> {
        let path = document::steps(view.key_ref.path).unwrap_or_default();
        let open = |room| Document::open(view, room);
        let all = DocumentRoom { fields: usize::MAX, bytes: usize::MAX };
        // Without a limit, only a purge refuses a read.
        let unread =
            |failure| if let Failure::Storage(error) = failure { error } else { StorageError::NotPurged };
        let is_object = open(all).kind(&path).map_err(unread)? == Some(JsonKind::Object);
        match open(if is_object { DOCUMENT_ROOM } else { all }).get(&path) {
            Err(Failure::Refused(Refusal::PageRequired { .. })) => {}
            value => {
                return value
                    .map_err(unread)?
                    .map_or(Ok(()), |it| self.pass(view, Value::Json(it), is_conflict));
            }
        }
        let mut after = None;
        while let Some(name) = open(all).next_member(&path, after.as_ref()).map_err(unread)? {
            let member = view.key_ref.path.child(name.as_bytes()).expect("the path of its place is longer");
            self.document(view.at(&member), is_conflict)?;
            after = Some(name);
        }
        if after.is_none() { self.pass(view, Value::Json(Json::object([])), is_conflict) } else { Ok(()) }
    }

    fn fields(&mut self, view: View<'_>, is_conflict: bool) -> Result<(), DumpEnd> {
        let mut from = FieldName::first_with(&[]);
        let mut is_empty = true;
        while let Some(name) = rows::next_field(view.disk, view.key_ref, &from)? {
            let invalid = || {
                let key = rows::heads(view.key_ref.shard, view.key_ref.bucket);
                StorageError::Corrupt { space: Space::Cell, key, why: "invalid field in key" }
            };
            let field = name.field().ok_or_else(invalid)?;
            from = FieldName::after(&field);
            let path = Path::new([view.key_ref.path.fields(), &[field]].concat()).map_err(|_| invalid())?;
            let head = view.at(&path).head()?;
            let types = map::types(view.at(&path), &head)?;
            let types = if view.is_plain { single::field_types(&head, types, None) } else { types };
            is_empty &= types.is_empty();
            self.each_type(view.at(&path), &head, &types, is_conflict)?;
        }
        if is_empty { self.pass(view, Value::Map(Vec::new()), is_conflict) } else { Ok(()) }
    }

    fn pass(&mut self, view: View<'_>, value: Value, is_conflict: bool) -> Result<(), DumpEnd> {
        let dumped = DumpedValue { key_ref: view.key_ref, value, expiry: self.expiry, is_conflict };
        (self.take)(dumped).continue_value().ok_or(DumpEnd::Stopped)
    }
}

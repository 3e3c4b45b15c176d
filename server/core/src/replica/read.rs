//! Reading a key. Requests within a turn and HTTP threads with a published snapshot use the same
//! function.

use crate::base::id::Dot;
use crate::base::name::Member;
use crate::base::path::{Field, Path, PathKind};
use crate::causal::cell::{Cell, Sibling, Type};
use crate::causal::context::{Context, Seen};
use crate::store::rows;
use crate::store::storage::StorageError;
use crate::types::bounded::Rights;
use crate::types::counter::Slots;
use crate::types::document::{self, Document, DocumentRoom};
use crate::types::elements::Elements;
use crate::types::groups::Groups;
use crate::types::ordered::{PAGE_BYTES_MAX, PageOrder, RankQuery};
use crate::types::shown::ShownKey;
use crate::types::stream::StreamPage;
use crate::types::{
    Failure, Refusal, Value, View, choose, distinct, list, map, multi, plain, register, set, single, sorted,
    stream,
};
use crate::value::group_record::GroupName;
use alloc::string::String;
use alloc::vec::Vec;

/// Maximum number of set members, or of fields and members of a map, in one answer. A counter in a
/// map takes two or more. A larger collection is 400 `page_required`, and a listing leaves its
/// value out.
pub const MEMBERS_READ_MAX: usize = 10_000;

/// Maximum size of the values of a map in one answer, in bytes. More is 400 `page_required`.
const MAP_BYTES_READ_MAX: usize = 64 << 20;
const MAP_ROOM: map::ReadLimit = map::ReadLimit { rows: MEMBERS_READ_MAX, bytes: MAP_BYTES_READ_MAX };

/// A request to read a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadRequest {
    /// The type that the client names for the key, or for the field.
    pub named: Option<Type>,
    /// The path of a field. It is empty for the key itself.
    pub path: Path,
    /// The part to read.
    pub part: Part,
}

/// The part of a key or field to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Part {
    /// Everything.
    #[default]
    Whole,
    /// One member of a set. The response is a set with this member, or an empty set.
    Member(Member),
    /// A page of the members of a set, or of the fields of a map.
    Page {
        /// The prefix of the members or fields.
        prefix: String,
        /// The last member or field of the previous page.
        after: Option<Vec<u8>>,
        /// Maximum number of members or fields.
        limit: usize,
    },
    /// One member of a sorted set. The response has this member, or none.
    Rank {
        /// The member.
        member: Vec<u8>,
        /// True if the highest score has the rank 0.
        is_descending: bool,
    },
    /// A page of a sorted set, list or stream.
    Ranks(RankQuery),
    /// The registers of a HyperLogLog.
    Registers,
    /// A page of the records of a stream's consumer groups.
    Groups {
        /// The position that the previous page has returned.
        after: Option<Vec<u8>>,
        /// Maximum number of records.
        limit: usize,
    },
    /// The entries of a stream that a group has not delivered. The response has only their count,
    /// and no value without such a group.
    Undelivered(GroupName),
}

impl ReadRequest {
    /// Reads a complete key. `named` selects a type if the key has several.
    pub fn whole(named: Option<Type>) -> Self {
        ReadRequest { named, ..ReadRequest::default() }
    }
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadResult {
    /// The value, or `None` if the key or field does not exist.
    pub value: Option<Value>,
    /// The last member or field of this page, if there are more. With an empty page of a map, it is
    /// a field that was skipped because it is too large for a page.
    pub next: Option<Vec<u8>>,
    /// Other types of the field, which the value does not show.
    pub hidden: Vec<Type>,
    /// The dots of the writes that a register or multi-value register shows. They identify the
    /// value.
    pub shown: Vec<Dot>,
    /// Number of milliseconds until the key expires; `None` if it does not expire.
    pub expires_in_ms: Option<u64>,
    /// The context: the state of the key that the client has now seen.
    pub context: Context,
}

/// Reads a key or a part of it.
///
/// # Errors
/// Returns [`Refusal::TypeConflict`], [`Refusal::WrongType`], [`Refusal::PageRequired`], and errors
/// of the storage.
pub fn read(view: View<'_>, request: &ReadRequest) -> Result<ReadResult, Failure> {
    let (key, head) = ShownKey::open(view)?;
    let view = key.view();
    let types = view.types(&head)?;
    let is_plain_string = view.is_plain && types.iter().copied().any(plain::is_string);
    let slots =
        if is_plain_string || types.contains(&Type::Counter) { Slots::read(view)? } else { Slots::default() };
    let context = Context { seen: Seen::all_of(view.vector), slots: slots.seen() };
    let mut found = ReadResult {
        value: None,
        next: None,
        hidden: Vec::new(),
        shown: Vec::new(),
        expires_in_ms: view.expires_in_ms(&head, &types),
        context,
    };
    if !request.path.is_root() {
        return match types.first() {
            None => Ok(found),
            Some(_) if types.contains(&Type::Map) && request.named != Some(Type::Json) => {
                read_field(view, request, found)
            }
            Some(_)
                if types.contains(&Type::Json) && request.named.is_none_or(|named| named == Type::Json) =>
            {
                read_document(view, request, found)
            }
            Some(is) => Err(Refusal::WrongType { is: *is }.into()),
        };
    }
    let types = single::key_types(view, &head, types, request.named)?;
    let Some(chosen) = choose(&types, request.named)? else { return Ok(found) };
    found.shown = shown(&head, chosen);
    match (&request.part, chosen) {
        (Part::Whole, Type::Register | Type::Counter) if view.is_plain => {
            found.value = Some(single::string(&head, chosen, &slots));
            // The dot of the register does not identify a sum.
            found.shown.retain(|_| slots.value() == 0 && slots.fine().is_none());
        }
        (Part::Whole, Type::Counter) => found.value = Some(Value::Counter(slots.value())),
        (Part::Whole, Type::Bounded) => found.value = Some(Value::Bounded(Rights::read(view)?.value())),
        (_, Type::Json) => return read_document(view, request, found),
        (Part::Whole | Part::Registers, Type::Distinct) => {
            found.value = Some(Value::Distinct(distinct::read(view)?));
        }
        (Part::Whole, _) if !chosen.is_value() => found.value = Some(collection(view, chosen)?),
        (Part::Whole, other) => found.value = map::head_value(&head, other),
        (part, chosen) => read_part(view, part, chosen, &mut found)?,
    }
    Ok(found)
}

/// Returns the dots of the writes that a register or multi-value register shows.
fn shown(head: &Cell<Sibling>, key_type: Type) -> Vec<Dot> {
    match key_type {
        Type::Register => register::winner(head).map(|(dot, _)| dot).into_iter().collect(),
        Type::Multi => multi::values(head).map(|(dot, _)| dot).collect(),
        _ => Vec::new(),
    }
}

fn collection(view: View<'_>, key_type: Type) -> Result<Value, Failure> {
    let required = || Refusal::PageRequired { of: key_type };
    if key_type == Type::Set {
        let (members, more) = set::members(view, &[], None, MEMBERS_READ_MAX)?;
        return if more { Err(required().into()) } else { Ok(Value::Set(members)) };
    }
    if key_type == Type::Sorted {
        return Ok(Value::Sorted(
            sorted::whole(view, MEMBERS_READ_MAX, MAP_BYTES_READ_MAX)?.ok_or_else(required)?,
        ));
    }
    if let Some(kind) =
        [PathKind::List, PathKind::Stream].into_iter().find(|kind| Type::of_paths(*kind) == key_type)
    {
        let all = Some(Elements::open(view, kind)?).filter(|all| all.count() <= MEMBERS_READ_MAX as u64);
        let query = RankQuery { limit: MEMBERS_READ_MAX, ..RankQuery::default() };
        let (value, next) = elements(&all.ok_or_else(required)?, key_type, &query, MAP_BYTES_READ_MAX)?;
        return if next.is_some() { Err(required().into()) } else { Ok(value) };
    }
    let tree = map::read(view, MAP_ROOM)?.ok_or_else(required)?;
    Ok(tree.value(Type::Map).expect("a map has a value"))
}

/// Reads a page of a list or stream. Returns the position for the next one too.
pub(crate) fn elements(
    all: &Elements<'_>,
    key_type: Type,
    query: &RankQuery,
    bytes_max: usize,
) -> Result<(Value, Option<Vec<u8>>), StorageError> {
    if key_type == Type::List {
        list::page(all, query, bytes_max).map(|(page, next)| (Value::List(page), next))
    } else {
        stream::page(all, query, bytes_max).map(|(page, next)| (Value::Stream(page.into()), next))
    }
}

/// Like [`elements`], for the records of a stream's consumer groups.
pub(crate) fn group_records(
    view: View<'_>,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<(StreamPage, Option<Vec<u8>>), StorageError> {
    let (stream, (groups, next)) =
        (Elements::open(view, PathKind::Stream)?, Groups::open(view)?.page(after, limit)?);
    Ok((StreamPage { entries: Vec::new(), count: stream.count(), state: stream.state()?, groups }, next))
}

/// Reads a document or a place in it, or a page of an object's members.
fn read_document(
    view: View<'_>,
    request: &ReadRequest,
    mut found: ReadResult,
) -> Result<ReadResult, Failure> {
    let mut document =
        Document::open(view, DocumentRoom { fields: MEMBERS_READ_MAX, bytes: MAP_BYTES_READ_MAX });
    let Some(path) = document::steps(&request.path) else { return Ok(found) };
    let (value, next) = match &request.part {
        Part::Whole => (document.get(&path)?, None),
        Part::Page { prefix, after, limit } => {
            let after = after.as_deref().and_then(|after| Field::from_bytes(after).ok());
            document.page(&path, prefix.as_bytes(), after.as_ref(), *limit)?
        }
        _ => return Err(Refusal::WrongType { is: Type::Json }.into()),
    };
    if path.is_empty() && request.part == Part::Whole {
        found.context.note_summands(&document.summands);
    }
    Ok(ReadResult { value: value.map(Value::Json), next: next.map(|last| last.as_bytes().into()), ..found })
}

/// Reads a field of a map.
fn read_field(view: View<'_>, request: &ReadRequest, mut found: ReadResult) -> Result<ReadResult, Failure> {
    let view = view.at(&request.path);
    if request.part == Part::Whole {
        let tree = map::read(view, MAP_ROOM)?.ok_or(Refusal::PageRequired { of: Type::Map })?;
        let (chosen, hidden) = choose_field_type(tree.types(request.named), request.named)?;
        found.value = chosen.and_then(|chosen| tree.value(chosen));
        found.hidden = hidden;
        return Ok(found);
    }
    let head = view.head()?;
    let types = map::types(view, &head)?;
    let types = if view.is_plain { single::field_types(&head, types, request.named) } else { types };
    let (chosen, hidden) = choose_field_type(types, request.named)?;
    found.hidden = hidden;
    if let Some(chosen) = chosen {
        read_part(view, &request.part, chosen, &mut found)?;
    }
    Ok(found)
}

/// Chooses the type of a field to read, and returns its other types.
fn choose_field_type(
    mut types: Vec<Type>,
    named: Option<Type>,
) -> Result<(Option<Type>, Vec<Type>), Refusal> {
    let Some(first) = types.first().copied() else { return Ok((None, types)) };
    let chosen = named.unwrap_or(first);
    if !types.contains(&chosen) {
        return Err(Refusal::WrongType { is: first });
    }
    types.retain(|other| *other != chosen);
    Ok((Some(chosen), types))
}

/// Reads a member or a page of a collection.
fn read_part(view: View<'_>, part: &Part, key_type: Type, found: &mut ReadResult) -> Result<(), Failure> {
    match (part, key_type) {
        (Part::Member(member), Type::Set) => {
            let cell = rows::get_member(view.disk, view.origins, view.key_ref, member)?;
            let there = (!cell.is_empty()).then(|| member.clone());
            found.value = Some(Value::Set(there.into_iter().collect()));
        }
        (Part::Page { prefix, after, limit }, Type::Set) => {
            let (members, more) = set::members(view, prefix.as_bytes(), after.as_deref(), *limit)?;
            found.next = members.last().filter(|_| more).map(|last| last.as_bytes().into());
            found.value = Some(Value::Set(members));
        }
        (Part::Page { prefix, after, limit }, Type::Map) => {
            let after = after.as_deref().and_then(|after| Field::from_bytes(after).ok());
            let (fields, last) = map::page(view, prefix.as_bytes(), after.as_ref(), *limit, MAP_ROOM)?;
            found.next = last.map(|last| last.as_bytes().into());
            found.value = Some(Value::Map(fields));
        }
        (Part::Rank { member, is_descending }, Type::Sorted) => {
            found.value = Some(Value::Sorted(sorted::rank(view, member, *is_descending)?));
        }
        (Part::Page { prefix, after, limit }, Type::Sorted | Type::List | Type::Stream)
            if prefix.is_empty() =>
        {
            let query = RankQuery { after: after.clone(), limit: *limit, ..RankQuery::default() };
            read_part(view, &Part::Ranks(query), key_type, found)?;
        }
        (Part::Ranks(query), Type::Sorted) => {
            let (page, next) = sorted::page(view, query)?;
            (found.value, found.next) = (Some(Value::Sorted(page)), next);
        }
        (Part::Ranks(query @ RankQuery { min: None, max: None, order, .. }), Type::List | Type::Stream)
            if *order != PageOrder::ByName =>
        {
            let kind = if key_type == Type::List { PathKind::List } else { PathKind::Stream };
            let (value, next) = elements(&Elements::open(view, kind)?, key_type, query, PAGE_BYTES_MAX)?;
            (found.value, found.next) = (Some(value), next);
        }
        (Part::Groups { after, limit }, Type::Stream) => {
            let (page, next) = group_records(view, after.as_deref(), *limit)?;
            (found.value, found.next) = (Some(Value::Stream(page.into())), next);
        }
        (Part::Undelivered(group), Type::Stream) => {
            if let Some(cursor) = Groups::open(view)?.cursor(group)? {
                let count = Elements::open(view, PathKind::Stream)?.count_after(cursor)?;
                found.value = Some(Value::Stream(StreamPage { count, ..StreamPage::default() }.into()));
            }
        }
        (_, is) => return Err(Refusal::WrongType { is }.into()),
    }
    Ok(())
}

//! The data types: the value of a key, the operations on it, and the result of concurrent writes.
//!
//! Each type has a file with a function that reads its value from cells, and one that turns
//! operations into the effects of a delta. Nothing here changes a row: [`crate::replica`] does that
//! for all types. `docs/types.md` explains the rules of each type with examples.

pub mod bounded;
pub mod counter;
pub mod distinct;
pub mod document;
pub mod elements;
pub(crate) mod expiry;
pub mod extremum;
pub mod flag;
pub mod flat;
pub mod groups;
pub mod hidden;
pub mod list;
pub mod map;
pub mod multi;
mod operation;
pub mod ordered;
pub mod plain;
mod refusal;
pub mod register;
pub mod set;
pub(crate) mod shown;
pub(crate) mod single;
pub mod sorted;
pub mod stream;
pub(crate) mod trim;
pub mod policy;
pub mod databases;

pub use refusal::{Failure, Refusal};

use crate::base::expiry::{ClusterTime, Generation};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::name::{ContentType, Member};
use crate::base::path::{Field, Path};
use crate::causal::cell::{Blob, Cell, Head, Sibling, Type, VALUE_BYTES_MAX};
use crate::causal::context::{Context, Seen};
use crate::causal::delta::Effect;
use crate::causal::version_vector::VersionVector;
use crate::store::counts::{Counted, KeyCounts};
use crate::store::range_tombstones::LiveRows;
use crate::store::rows::{self, HeadRow, KeyRef, Origins, Parts};
use crate::store::storage::{Read, StorageError};
use crate::value::json::Json;
use crate::value::sketch::Sketch;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::OnceCell;
use counter::{CounterOp, Slots};
use distinct::DistinctChange;
use document::JsonOp;
use flag::FlagOp;
use list::{ListChange, ListOp, ListPage};
use map::FieldWrite;
use set::{SetChange, SetOp};
use sorted::{SortedChange, SortedOp, SortedPage};
use stream::{StreamChange, StreamOp, StreamPage};

/// An operation of a client on a key or on a field of a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets a register, a multi-value register or a JSON document.
    Put {
        /// The content type.
        content_type: ContentType,
        /// The bytes, at most [`VALUE_BYTES_MAX`].
        value: Vec<u8>,
    },
    /// Deletes the key, or the field with everything below it, regardless of the type.
    Delete,
    /// Updates a counter, bounded or not. The operations are applied together.
    Counter(Vec<CounterOp>),
    /// Updates a set. The operations are applied together.
    Set(Vec<SetOp>),
    /// Switches a flag. The operations are applied together.
    Flag(Vec<FlagOp>),
    /// Offers numbers to a maximum or a minimum.
    Observe(Vec<i64>),
    /// Writes fields of a map. The operations are applied together.
    Map(Vec<FieldWrite>),
    /// Changes nothing but the expiry time of the key.
    Touch,
    /// Updates a sorted set. The operations are applied together.
    Sorted(Vec<SortedOp>),
    /// Updates a list. The operations are applied together.
    List(Vec<ListOp>),
    /// Updates a stream. The operations are applied together.
    Stream(Vec<StreamOp>),
    /// Adds members to a HyperLogLog.
    Distinct {
        /// The sketch of the members.
        added: Sketch,
        /// True if the result is to have the new estimate, which needs all parts.
        estimates: bool,
    },
    /// Updates a JSON document. The operations are applied together.
    Json(Vec<JsonOp>),
}

/// The value of a key or field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// The winning write of a register.
    Register {
        /// The content type.
        content_type: ContentType,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// The sum of a counter. Concurrent increments, but no single one, may take it beyond an i64.
    Counter(i128),
    /// The members of a set, in byte order.
    Set(Vec<Member>),
    /// The concurrent values of a multi-value register, in the order of their dots.
    Multi(Vec<Blob>),
    /// True if the flag is enabled.
    Flag(bool),
    /// The highest number that was observed.
    Max(i64),
    /// The lowest number that was observed.
    Min(i64),
    /// The fields of a map, in byte order.
    Map(Vec<(Field, Value)>),
    /// Members of a sorted set.
    Sorted(SortedPage),
    /// Items of a list.
    List(ListPage),
    /// Entries of a stream.
    Stream(Box<StreamPage>),
    /// The sketch of a HyperLogLog.
    Distinct(Sketch),
    /// The value of a bounded counter.
    Bounded(i128),
    /// A JSON document, or a part of it.
    Json(Json),
}

impl Value {
    /// Returns the type of the value.
    pub fn key_type(&self) -> Type {
        match self {
            Value::Register { .. } => Type::Register,
            Value::Counter(_) => Type::Counter,
            Value::Set(_) => Type::Set,
            Value::Multi(_) => Type::Multi,
            Value::Flag(_) => Type::Flag,
            Value::Max(_) => Type::Max,
            Value::Min(_) => Type::Min,
            Value::Map(_) => Type::Map,
            Value::Sorted(_) => Type::Sorted,
            Value::List(_) => Type::List,
            Value::Stream(_) => Type::Stream,
            Value::Distinct(_) => Type::Distinct,
            Value::Bounded(_) => Type::Bounded,
            Value::Json(_) => Type::Json,
        }
    }

    /// Returns the number of bytes of all values and members.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Value::Register { bytes, .. } => bytes.len(),
            Value::Set(members) => members.iter().map(|member| member.as_bytes().len()).sum(),
            Value::Multi(blobs) => blobs.iter().map(|blob| blob.value.len()).sum(),
            Value::Map(fields) => fields.iter().map(|(_, value)| value.bytes()).sum(),
            Value::Sorted(page) => page.members.iter().map(|it| it.member.len()).sum(),
            Value::List(page) => {
                page.items.iter().map(|it| it.id.as_bytes().len() + it.blob.value.len()).sum()
            }
            Value::Stream(page) => page.entries.iter().map(|it| it.fields.as_bytes().len()).sum(),
            Value::Distinct(sketch) => sketch.footprint(),
            Value::Json(json) => json.as_str().len(),
            Value::Counter(_) | Value::Bounded(_) | Value::Flag(_) | Value::Max(_) | Value::Min(_) => 0,
        }
    }
}

/// The result of a write, as the client gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// The key was deleted.
    Done,
    /// The value was stored in a key of this type, or only its expiry time has changed.
    Put(Type),
    /// The new value of the counter.
    Counter(i128),
    /// The changes to the set.
    Set(SetChange),
    /// The new state of the flag.
    Flag(bool),
    /// The new value of the maximum or minimum.
    Extremum(Type, i64),
    /// The number of operations that changed something in the map. Operations on the same field
    /// count as one.
    Map(u64),
    /// The changes to the sorted set.
    Sorted(SortedChange),
    /// The changes to the list.
    List(Box<ListChange>),
    /// The changes to the stream.
    Stream(StreamChange),
    /// The change to the HyperLogLog.
    Distinct(DistinctChange),
    /// The new value of the bounded counter.
    Bounded(i128),
    /// The number of values in the document that were set or removed.
    Json(u64),
}

impl Written {
    /// True if the result shows the complete value of the key.
    pub(crate) fn shows_value(&self) -> bool {
        matches!(self, Written::Counter(_) | Written::Flag(_) | Written::Extremum(..))
    }
}

/// The key or field that a write changes, in its current state.
pub(crate) struct Target<'a> {
    pub(crate) view: View<'a>,
    pub(crate) head: Cell<Sibling>,
    /// The client's context.
    pub(crate) context: Option<&'a Context>,
    /// True if the client wants to overwrite values that it has not seen.
    pub(crate) overwrites: bool,
}

/// The dot and the timestamp of the delta that a write makes.
#[derive(Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) dot: Dot,
    pub(crate) hlc: Hlc,
    /// The generation of the write.
    pub(crate) generation: Generation,
}

/// Turns a write to a key or field of a type that supports it into effects. Writes to the fields of
/// a map are handled in [`map`]. `slots` is updated to the state after the write.
pub(crate) fn update(
    target: &Target<'_>,
    key_type: Type,
    write: &Write,
    slots: &mut Slots,
    stamp: Stamp,
) -> Result<(Vec<Effect>, Written), Failure> {
    let Target { view, head, context, overwrites } = target;
    Ok(match write {
        Write::Put { value, .. } if value.len() > VALUE_BYTES_MAX => {
            return Err(Refusal::ValueTooLarge.into());
        }
        Write::Put { content_type, value } => {
            let blob = Blob { content_type: content_type.clone(), value: value.clone() };
            let put = match key_type {
                Type::Multi => multi::put(head, *context, *overwrites, blob)?,
                _ => register::put(head, context.filter(|_| !overwrites), blob, stamp.hlc)?,
            };
            (alloc::vec![put], Written::Put(key_type))
        }
        Write::Counter(ops) => {
            let (effects, value) = if view.is_plain {
                plain::count(target, slots, ops, stamp)?
            } else {
                counter::update(head, slots, *context, ops, stamp)?
            };
            (effects, Written::Counter(value))
        }
        Write::Set(ops) => {
            let (effects, change) = set::update(*view, head, *context, ops)?;
            (effects, Written::Set(change))
        }
        Write::Flag(ops) => {
            let (effect, enabled) = flag::update(head, *context, ops);
            (effect.into_iter().collect(), Written::Flag(enabled))
        }
        Write::Observe(numbers) => {
            let (effect, number) = extremum::update(head, key_type, numbers);
            (effect.into_iter().collect(), Written::Extremum(key_type, number))
        }
        Write::Touch => (Vec::new(), present(*view, head, key_type, slots)),
        _ => unreachable!("the other writes have several paths"),
    })
}

/// Returns the result of a write that does not change the value.
pub(crate) fn present(view: View<'_>, head: &Cell<Sibling>, key_type: Type, slots: &Slots) -> Written {
    match key_type {
        Type::Register
        | Type::Multi
        | Type::List
        | Type::Stream
        | Type::Distinct
        | Type::Bounded
        | Type::Json => Written::Put(key_type),
        Type::Counter if view.is_plain => match plain::number(head, slots) {
            Some(plain::Number::Whole(sum)) => Written::Counter(sum),
            _ => Written::Put(Type::Register),
        },
        Type::Counter => Written::Counter(slots.value()),
        Type::Set => Written::Set(SetChange::default()),
        Type::Flag => Written::Flag(flag::value(head).unwrap_or_default()),
        Type::Max | Type::Min => {
            let number = extremum::value(head, key_type);
            Written::Extremum(key_type, number.expect("the key has a number"))
        }
        Type::Map => Written::Map(0),
        Type::Sorted => Written::Sorted(SortedChange::default()),
    }
}

/// A consistent view of one key: its rows, and the version vector of its replica at the same
/// moment.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The rows.
    pub disk: &'a dyn Read,
    /// The numbers of origins in the rows.
    pub origins: &'a Origins,
    /// The version vector. It must be from the same moment as the rows.
    pub vector: &'a VersionVector,
    /// The cluster time. A key that has expired by then does not exist.
    pub now: ClusterTime,
    /// The key, or a field of it.
    pub key_ref: KeyRef<'a>,
    /// The rows of the whole replica.
    pub(crate) rows: &'a LiveRows<'a>,
    /// The counts of the key, once they are read. Only an opened key uses them.
    pub(crate) counts: Option<&'a OnceCell<Option<KeyCounts>>>,
    /// The first generation that `disk` shows. The earlier ones have expired.
    pub(crate) floor: Generation,
    /// True if the key follows the rules of [`plain`].
    pub is_plain: bool,
}

impl<'a> View<'a> {
    /// Creates a view of a key. `vector` must be from the same moment as the rows.
    pub fn new(
        rows: &'a LiveRows<'a>,
        vector: &'a VersionVector,
        now: ClusterTime,
        key_ref: KeyRef<'a>,
    ) -> Self {
        let (origins, floor) = (rows.origins, Generation::FIRST);
        View { disk: rows, origins, vector, now, key_ref, rows, counts: None, floor, is_plain: false }
    }

    /// Returns the view of a key that follows the rules of [`plain`] if `is_plain` is true.
    pub fn plain(self, is_plain: bool) -> Self {
        View { is_plain, ..self }
    }

    /// Returns a view of a field of the same key, or of the key itself.
    pub(crate) fn at<'b>(self, path: &'b Path) -> View<'b>
    where
        'a: 'b,
    {
        View { key_ref: self.key_ref.at(path), ..self }
    }

    /// True if `disk` leaves out generations that have expired.
    pub(crate) fn hides(self) -> bool {
        self.floor > Generation::FIRST
    }

    /// Returns the counts of the key; `None` if its rows must be read instead.
    pub(crate) fn counts(self) -> Result<Option<&'a KeyCounts>, StorageError> {
        let Some(known) = self.counts else { return Ok(None) };
        if let Some(counts) = known.get() {
            return Ok(counts.as_ref());
        }
        let counts = self.rows.counts(self.key_ref)?;
        Ok(known.get_or_init(|| counts).as_ref())
    }

    /// Returns how many of something the key shows; `None` if its rows must be read instead.
    pub(crate) fn count(self, counted: Counted) -> Result<Option<u64>, StorageError> {
        Ok(self.counts()?.map(|counts| counts.from(self.floor).of(counted)))
    }

    /// True if the key has more rows than a removal deletes at once, and can be wiped.
    pub(crate) fn is_large(self, rows_max: usize) -> Result<bool, StorageError> {
        Ok(self.counts()?.is_some_and(|counts| counts.rows > rows_max as u64))
    }

    /// Finds out which kinds of rows the key or field has besides its head.
    pub(crate) fn parts(self) -> Result<Parts, StorageError> {
        self.more_parts(Parts::default())
    }

    /// Like [`View::parts`], but need not look for the kinds that are `known`.
    fn more_parts(self, known: Parts) -> Result<Parts, StorageError> {
        match self.counts()?.map(|counts| counts.from(self.floor)) {
            Some(totals) if self.key_ref.path.is_root() => {
                rows::counted_parts(self.disk, self.key_ref, totals)
            }
            // No field has anything but a head.
            Some(totals) if totals.field_rows() == totals.of(Counted::Heads) => Ok(known),
            _ => rows::more_parts(self.disk, self.key_ref, known),
        }
    }

    /// Returns the number of milliseconds until a key with this head and these types expires;
    /// `None` if it does not expire, or does not exist.
    pub(crate) fn expires_in_ms(self, head: &Cell<Sibling>, types: &[Type]) -> Option<u64> {
        head.expiry().filter(|_| !types.is_empty()).map(|expiry| expiry.ms_from(self.now))
    }

    /// Reads the head. That of a key includes the hidden siblings: see [`shown::ShownKey::open`].
    pub(crate) fn head(self) -> Result<Cell<Sibling>, StorageError> {
        rows::get_head(self.disk, self.origins, self.key_ref)
    }

    /// Returns the types of the key, ascending. The list is empty if the key does not exist.
    ///
    /// The types are those of the head. A key may have content but no head: after a DELETE with a
    /// concurrent add or increment. Such a key has a placeholder in place of its head, or only
    /// expiry times, so the content is searched only then. A plain map or set is searched always:
    /// its head may be newer than that DELETE, and must not hide the content of another type.
    pub(crate) fn types(self, head: &Cell<Sibling>) -> Result<Vec<Type>, StorageError> {
        let mut types: Vec<Type> = head.heads().map(|(_, head)| head.key_type()).collect();
        if types.is_empty()
            && (!head.is_empty()
                || rows::head_row(self.disk, self.origins, self.key_ref)? == HeadRow::Placeholder)
        {
            types.extend(content_types(self.parts()?));
        } else if self.is_plain && !types.is_empty() && !types.iter().any(|is| is.is_value()) {
            match self.more_parts(Parts::of_types(&types)) {
                // As in a listing, content that hides too many rows was removed.
                Err(StorageError::NotPurged) => {}
                parts => types.extend(content_types(parts?)),
            }
        }
        types.sort_unstable();
        types.dedup();
        Ok(types)
    }
}

/// Returns the types that the content of a key or field implies.
fn content_types(parts: Parts) -> impl Iterator<Item = Type> {
    parts.slots.then_some(Type::Counter).into_iter().chain(parts.collections())
}

/// Chooses one of a key's types: the one that the client names, or the only one. `None` if the key
/// does not exist.
pub(crate) fn choose(types: &[Type], named: Option<Type>) -> Result<Option<Type>, Refusal> {
    match (types, named) {
        ([], _) => Ok(None),
        (types, Some(named)) if types.contains(&named) => Ok(Some(named)),
        ([is], None) => Ok(Some(*is)),
        ([is, ..], Some(_)) => Err(Refusal::WrongType { is: *is }),
        (types, None) => Err(Refusal::TypeConflict { types: types.to_vec() }),
    }
}

/// True if a write removes a dot. Without a context it removes all of them.
pub(crate) fn removes_dot(context: Option<&Context>, dot: Dot) -> bool {
    context.is_none_or(|context| context.covers(dot))
}

/// Returns the context of a removal and the deltas that it removes, if these are fewer than the
/// replica has applied. A context is limited to the version vector of the replica. `None` means
/// that everything is removed.
pub(crate) fn partial_context<'a>(
    view: View<'_>,
    context: Option<&'a Context>,
) -> Option<(&'a Context, Seen)> {
    let context = context?;
    (!context.seen.includes(view.vector)).then(|| (context, context.seen.within(view.vector)))
}

/// Returns the siblings of the head that a write removes. `takes` selects the types.
pub(crate) fn removed_heads(
    head: &Cell<Sibling>,
    context: Option<&Context>,
    takes: impl Fn(Type) -> bool,
) -> Vec<Dot> {
    let siblings = head.heads().filter(|(_, head)| takes(head.key_type()));
    siblings.map(|(dot, _)| dot).filter(|dot| removes_dot(context, *dot)).collect()
}

/// Returns the effect that creates the head of a counter, set or map, unless the head exists.
pub(crate) fn head_if_missing(head: &Cell<Sibling>, wanted: Head) -> Option<Effect> {
    let there = head.heads().any(|(_, head)| head.key_type() == wanted.key_type());
    (!there).then_some(Effect::Head { kills: Vec::new(), put: Some(wanted.into()) })
}

//! Cells: the contents of one row, and the smallest unit that a delta changes.
//!
//! A [`Cell`] is a sorted list of `(dot, payload)`, nearly always with one entry. It has a dot if
//! an applied delta put the dot there and no applied delta killed it. An empty cell is not stored.
//! A dot that the version vector covers and that is not in the cell was deleted, so single
//! deletions need no tombstones.
//!
//! A key, and each field of a map, has three kinds of rows:
//! - its **head**, [`Cell<Sibling>`]: the type, the value of a register, `multi`, flag, maximum or
//!   minimum, and the expiry time;
//! - a set's **members**, [`Cell<Generation>`]: dots, each with its generation;
//! - a counter's **slots**, [`Slot`]: the increments of one origin, and how much of them was reset.
//!
//! This is one file because heads and members share the cell and its encoding.

mod slot;

pub use slot::{RunningTotal, Slot, SlotId, SlotSeen, SlotUnit};
pub(crate) use slot::{SLOT_SEEN_BYTES_MIN, TOTAL_MAX, total};

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::{ClusterTime, Generation};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::name::{CONTENT_TYPES, ContentType};
use crate::base::path::PathKind;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use smallvec::SmallVec;

/// Maximum number of bytes of a register's value.
pub const VALUE_BYTES_MAX: usize = 8 << 20;

/// The data type of a key. The numbers are used on disk and on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Type {
    /// A register: the last write wins, by hybrid logical clock.
    Register = 1,
    /// A counter that can be incremented and reset.
    Counter = 2,
    /// A set of strings. An add wins over a concurrent remove.
    Set = 3,
    /// A register that keeps all concurrent writes.
    Multi = 4,
    /// A flag. An enable wins over a concurrent disable.
    Flag = 5,
    /// The highest number that was observed.
    Max = 6,
    /// The lowest number that was observed.
    Min = 7,
    /// A map of fields. Each field has a type of its own, which may be a map.
    Map = 8,
    /// A set whose members have scores, and are read in their order. Only a key can be one.
    Sorted = 9,
    /// A list of values. Only a key can be one.
    List = 10,
    /// A log of entries with ascending ids. Only a key can be one.
    Stream = 11,
    /// An estimate of the number of distinct members. Only a key can be one.
    Distinct = 12,
    /// A counter that never goes below zero. Only a key can be one.
    Bounded = 13,
    /// A JSON document that merges by field. Only a key can be one.
    Json = 14,
}

impl Type {
    /// All types.
    pub const ALL: [Type; 14] = [
        Type::Register,
        Type::Counter,
        Type::Set,
        Type::Multi,
        Type::Flag,
        Type::Max,
        Type::Min,
        Type::Map,
        Type::Sorted,
        Type::List,
        Type::Stream,
        Type::Distinct,
        Type::Bounded,
        Type::Json,
    ];

    /// True for all types but the collections.
    pub(crate) fn is_value(self) -> bool {
        !matches!(self, Type::Set | Type::Map) && !self.is_flat()
    }

    /// True for the types whose elements have [flat paths](crate::base::path). No field has such a
    /// type.
    pub fn is_flat(self) -> bool {
        self >= Type::Sorted
    }

    /// Returns the type of the collection into which the paths of a kind lead.
    pub fn of_paths(kind: PathKind) -> Type {
        [
            Type::Map,
            Type::Sorted,
            Type::List,
            Type::Stream,
            Type::Distinct,
            Type::Stream,
            Type::Bounded,
            Type::Json,
        ][kind as usize]
    }

    /// The precedence of types: a field that has several types is read as the first one in this
    /// list.
    pub const PRECEDENCE: [Type; 8] =
        [Type::Map, Type::Multi, Type::Register, Type::Set, Type::Counter, Type::Max, Type::Min, Type::Flag];

    /// Returns the name that the API uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Type::Register => "register",
            Type::Counter => "counter",
            Type::Set => "set",
            Type::Multi => "multi",
            Type::Flag => "flag",
            Type::Max => "max",
            Type::Min => "min",
            Type::Map => "map",
            Type::Sorted => "sorted",
            Type::List => "list",
            Type::Stream => "stream",
            Type::Distinct => "distinct",
            Type::Bounded => "bounded",
            Type::Json => "json",
        }
    }

    /// Returns the type with this name.
    pub fn named(name: &str) -> Option<Type> {
        Type::ALL.into_iter().find(|known| known.as_str() == name)
    }
}

/// One sibling of a head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    /// The type, and the value if the head holds it. `None` if the sibling is only an expiry time,
    /// which does not make the key exist.
    pub head: Option<Head>,
    /// The time until which the sibling is live. The heads of fields have none.
    pub expiry: Option<ClusterTime>,
    /// The generation of the write.
    pub generation: Generation,
}

/// The type that a sibling gives to a key or field, and its value.
#[derive(Clone, PartialEq, Eq)]
pub enum Head {
    /// One write to a register.
    Register(Register),
    /// The key is a counter. Its slots hold the sum.
    Counter,
    /// The key is a set. Each member is a row.
    Set,
    /// One value of a multi-value register.
    Multi(Blob),
    /// True if this write enabled the flag.
    Flag(bool),
    /// A number that a maximum has observed.
    Max(i64),
    /// A number that a minimum has observed.
    Min(i64),
    /// The key is a map. Each field has its own rows.
    Map,
    /// The key is a sorted set. Each member has its own rows.
    Sorted,
    /// The key is a list. Each item is a row.
    List,
    /// The key is a stream. Each entry is a row.
    Stream,
    /// The key is a HyperLogLog. Each of its parts is a row.
    Distinct,
    /// The key is a bounded counter. The rights of each node have their own slots.
    Bounded,
    /// The key is a JSON document. Each place has its own rows.
    Json,
}

impl Head {
    /// Returns the type that this sibling gives to the key.
    pub fn key_type(&self) -> Type {
        match self {
            Head::Register(_) => Type::Register,
            Head::Counter => Type::Counter,
            Head::Set => Type::Set,
            Head::Multi(_) => Type::Multi,
            Head::Flag(_) => Type::Flag,
            Head::Max(_) => Type::Max,
            Head::Min(_) => Type::Min,
            Head::Map => Type::Map,
            Head::Sorted => Type::Sorted,
            Head::List => Type::List,
            Head::Stream => Type::Stream,
            Head::Distinct => Type::Distinct,
            Head::Bounded => Type::Bounded,
            Head::Json => Type::Json,
        }
    }

    /// Returns the content type and the bytes of a register or multi-value register.
    pub(crate) fn bytes(&self) -> Option<(&ContentType, &[u8])> {
        match self {
            Head::Register(register) => Some((&register.content_type, &register.value)),
            Head::Multi(blob) => Some((&blob.content_type, &blob.value)),
            _ => None,
        }
    }

    /// Encodes everything but the type and a register's timestamp.
    pub(crate) fn encode_value(&self, out: &mut Vec<u8>) {
        match self {
            Head::Register(Register { content_type, value, .. })
            | Head::Multi(Blob { content_type, value }) => {
                content_type.encode(out);
                codec::put_bytes(out, value);
            }
            Head::Flag(enabled) => out.push(u8::from(*enabled)),
            Head::Max(number) | Head::Min(number) => codec::put_signed(out, (*number).into()),
            Head::Counter
            | Head::Set
            | Head::Map
            | Head::Sorted
            | Head::List
            | Head::Stream
            | Head::Distinct
            | Head::Bounded
            | Head::Json => {}
        }
    }

    /// Decodes what [`Head::encode_value`] wrote. `stamp` reads the timestamp of a register.
    pub(crate) fn decode_value(
        key_type: Type,
        input: &mut Reader<'_>,
        stamp: impl FnOnce(&mut Reader<'_>) -> Result<Hlc, DecodeError>,
    ) -> Result<Head, DecodeError> {
        Ok(match key_type {
            Type::Register => {
                let hlc = stamp(input)?;
                let Blob { content_type, value } = Blob::decode(input)?;
                Head::Register(Register { hlc, content_type, value })
            }
            Type::Multi => Head::Multi(Blob::decode(input)?),
            Type::Flag => match input.u8()? {
                0 => Head::Flag(false),
                1 => Head::Flag(true),
                tag => return Err(DecodeError::Tag { what: "flag", tag }),
            },
            Type::Max => Head::Max(number(input)?),
            Type::Min => Head::Min(number(input)?),
            Type::Counter => Head::Counter,
            Type::Set => Head::Set,
            Type::Map => Head::Map,
            Type::Sorted => Head::Sorted,
            Type::List => Head::List,
            Type::Stream => Head::Stream,
            Type::Distinct => Head::Distinct,
            Type::Bounded => Head::Bounded,
            Type::Json => Head::Json,
        })
    }
}

impl From<Head> for Sibling {
    fn from(head: Head) -> Sibling {
        Sibling { head: Some(head), expiry: None, generation: Generation::FIRST }
    }
}

/// Added to the type of an encoded sibling if its expiry time follows, and if its generation does.
const EXPIRES: u8 = 0x80;
const HAS_GENERATION: u8 = 0x40;

impl Sibling {
    /// Returns the type that this sibling gives to the key, if any.
    pub fn key_type(&self) -> Option<Type> {
        self.head.as_ref().map(Head::key_type)
    }

    /// Returns the content type and the bytes of a register or multi-value register.
    pub(crate) fn bytes(&self) -> Option<(&ContentType, &[u8])> {
        self.head.as_ref()?.bytes()
    }

    /// Encodes the type, the expiry time, and `generation` unless it is the first one.
    pub(crate) fn encode_type(&self, generation: Generation, out: &mut Vec<u8>) {
        let expires = if self.expiry.is_some() { EXPIRES } else { 0 };
        let has_generation = if generation == Generation::FIRST { 0 } else { HAS_GENERATION };
        out.push(self.key_type().map_or(0, |key_type| key_type as u8) | expires | has_generation);
        if let Some(ClusterTime(ms)) = self.expiry {
            codec::put_varint(out, ms);
        }
        generation.encode_unless_first(out);
    }

    /// Decodes what [`Sibling::encode_type`] wrote. The sibling has no head yet.
    pub(crate) fn decode_type(input: &mut Reader<'_>) -> Result<(Option<Type>, Sibling), DecodeError> {
        let tag = input.u8()?;
        let key_type = Some(tag & !(EXPIRES | HAS_GENERATION)).filter(|tag| *tag != 0);
        let key_type = key_type.map(Type::tagged).transpose()?;
        let expiry = if tag & EXPIRES == 0 { None } else { Some(ClusterTime(input.varint()?)) };
        let generation = Generation::decode_if(tag & HAS_GENERATION != 0, input)?;
        Ok((key_type, Sibling { head: None, expiry, generation }))
    }
}

/// The first generation is never written, so that rows and deltas of format 8 stay as they are.
impl Generation {
    /// Encodes a generation other than the first one.
    pub(crate) fn encode_unless_first(self, out: &mut Vec<u8>) {
        if self != Generation::FIRST {
            codec::put_varint(out, self.0);
        }
    }

    /// Decodes a generation if one was written, and returns the first one otherwise.
    pub(crate) fn decode_if(is_written: bool, input: &mut Reader<'_>) -> Result<Generation, DecodeError> {
        if !is_written {
            return Ok(Generation::FIRST);
        }
        let number = input.varint()?;
        (1..Generation::END.0).contains(&number).then_some(Generation(number)).ok_or(DecodeError::Number)
    }

    /// Encodes a range of generations that has some, but not all.
    pub(crate) fn encode_range(range: &Range<Generation>, out: &mut Vec<u8>) {
        codec::put_varint(out, range.start.0);
        codec::put_varint(out, range.end.0);
    }

    /// Decodes what [`Generation::encode_range`] wrote.
    pub(crate) fn decode_range(input: &mut Reader<'_>) -> Result<Range<Generation>, DecodeError> {
        let range = Generation(input.varint()?)..Generation(input.varint()?);
        let is_part = !range.is_empty() && range.end <= Generation::END && range != Generation::ALL;
        is_part.then_some(range).ok_or(DecodeError::Invalid("range of generations"))
    }
}

fn number(input: &mut Reader<'_>) -> Result<i64, DecodeError> {
    i64::try_from(input.signed()?).map_err(|_| DecodeError::Number)
}

/// Bytes with their content type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// The content type.
    pub content_type: ContentType,
    /// The bytes, unchanged.
    pub value: Vec<u8>,
}

/// One write to a register.
#[derive(Clone, PartialEq, Eq)]
pub struct Register {
    /// The time of the write. It is higher than every timestamp that the author had in this cell.
    pub hlc: Hlc,
    /// The content type.
    pub content_type: ContentType,
    /// The bytes, unchanged.
    pub value: Vec<u8>,
}

/// The live entries of one row: a sorted list of `(dot, payload)`.
#[derive(Clone, PartialEq, Eq)]
pub struct Cell<P> {
    siblings: SmallVec<(Dot, P), 1>,
}

impl<P> Cell<P> {
    /// Returns the siblings, ascending by dot.
    pub fn siblings(&self) -> &[(Dot, P)] {
        &self.siblings
    }

    /// Returns the dots, ascending.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.siblings.iter().map(|(dot, _)| *dot)
    }

    /// Returns the payloads, ascending by dot.
    pub fn payloads(&self) -> impl Iterator<Item = &P> {
        self.siblings.iter().map(|(_, payload)| payload)
    }

    /// True if nothing is alive in this cell.
    pub fn is_empty(&self) -> bool {
        self.siblings.is_empty()
    }

    /// Adds a sibling. An existing sibling with the same dot is kept.
    pub(crate) fn put(&mut self, dot: Dot, payload: P) {
        if let Err(index) = self.siblings.binary_search_by_key(&dot, |(dot, _)| *dot) {
            self.siblings.insert(index, (dot, payload));
        }
    }

    /// Keeps only the siblings for which `keep` returns true.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(Dot) -> bool) {
        self.siblings.retain(|(dot, _)| keep(*dot));
    }

    /// Removes the siblings that `takes` selects, and returns them.
    pub(crate) fn take(&mut self, takes: impl Fn(Dot, &P) -> bool) -> Cell<P> {
        if !self.siblings.iter().any(|(dot, payload)| takes(*dot, payload)) {
            return Cell::default();
        }
        let (siblings, left) = self.siblings.drain(..).partition(|(dot, payload)| takes(*dot, payload));
        self.siblings = left;
        Cell { siblings }
    }
}

impl Cell<Sibling> {
    /// Iterates over the heads with their dots, ascending by dot.
    pub fn heads(&self) -> impl Iterator<Item = (Dot, &Head)> {
        self.siblings.iter().filter_map(|(dot, sibling)| Some((*dot, sibling.head.as_ref()?)))
    }

    /// True if a sibling has a type.
    pub(crate) fn has_type(&self) -> bool {
        self.heads().next().is_some()
    }

    /// True if a sibling has a type that is no collection.
    pub(crate) fn has_value(&self) -> bool {
        self.heads().any(|(_, head)| head.key_type().is_value())
    }

    /// Takes the time from a sibling, if it exists. It keeps its value, and is not live any more.
    pub(crate) fn take_time(&mut self, dot: Dot) {
        if let Ok(index) = self.siblings.binary_search_by_key(&dot, |(dot, _)| *dot) {
            self.siblings[index].1.expiry = Some(ClusterTime::TAKEN);
        }
    }

    /// Turns a sibling into a disable, if it exists and is an enable.
    pub(crate) fn disable(&mut self, dot: Dot) {
        if let Ok(index) = self.siblings.binary_search_by_key(&dot, |(dot, _)| *dot)
            && let Some(Head::Flag(enabled)) = &mut self.siblings[index].1.head
        {
            *enabled = false;
        }
    }
}

impl<P> Default for Cell<P> {
    fn default() -> Self {
        Cell { siblings: SmallVec::new() }
    }
}

impl<P> FromIterator<(Dot, P)> for Cell<P> {
    fn from_iter<I: IntoIterator<Item = (Dot, P)>>(siblings: I) -> Self {
        let mut cell = Cell::default();
        for (dot, payload) in siblings {
            cell.put(dot, payload);
        }
        cell
    }
}

impl Encode for ContentType {
    fn encode(&self, out: &mut Vec<u8>) {
        match CONTENT_TYPES.iter().position(|known| *known == self.as_str()) {
            Some(index) => out.push(index as u8 + 1),
            None => {
                out.push(0);
                codec::put_bytes(out, self.as_str().as_bytes());
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let number = input.u8()?;
        let unknown = DecodeError::Tag { what: "content type", tag: number };
        match number.checked_sub(1) {
            Some(index) => ContentType::common(index.into()).ok_or(unknown),
            None => {
                let text = Some(input.text()?).filter(|text| !CONTENT_TYPES.contains(text)).ok_or(unknown)?;
                ContentType::new(text).map_err(|_| DecodeError::Invalid("content type"))
            }
        }
    }
}

impl Blob {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let content_type = ContentType::decode(input)?;
        match input.bytes()? {
            value if value.len() <= VALUE_BYTES_MAX => Ok(Blob { content_type, value: value.to_vec() }),
            _ => Err(DecodeError::Invalid("value: too long")),
        }
    }
}

impl Type {
    fn tagged(tag: u8) -> Result<Type, DecodeError> {
        let found = Type::ALL.into_iter().find(|known| *known as u8 == tag);
        found.ok_or(DecodeError::Tag { what: "type", tag })
    }
}

impl Encode for Type {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Type::tagged(input.u8()?)
    }
}

impl Encode for Sibling {
    fn encode(&self, out: &mut Vec<u8>) {
        self.encode_type(self.generation, out);
        let Some(head) = &self.head else { return };
        if let Head::Register(register) = head {
            out.extend_from_slice(&register.hlc.0.to_be_bytes());
        }
        head.encode_value(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (key_type, sibling) = Sibling::decode_type(input)?;
        let head =
            key_type.map(|key_type| Head::decode_value(key_type, input, |input| Ok(Hlc(input.u64()?))));
        Ok(Sibling { head: head.transpose()?, ..sibling })
    }
}

/// The payload of a cell's dots. Members have one only in a *marked* cell: one with a generation
/// other than the first.
pub trait Payload: Sized {
    /// True if a cell with this payload is marked.
    fn marks(&self) -> bool;

    /// Encodes the payload.
    fn encode_payload(&self, is_marked: bool, out: &mut Vec<u8>);

    /// Decodes the payload.
    ///
    /// # Errors
    /// Returns [`DecodeError`].
    fn decode_payload(is_marked: bool, input: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

impl<P: Encode> Payload for P {
    fn marks(&self) -> bool {
        false
    }

    fn encode_payload(&self, _is_marked: bool, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn decode_payload(_is_marked: bool, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        P::decode(input)
    }
}

impl Payload for Generation {
    fn marks(&self) -> bool {
        *self != Generation::FIRST
    }

    fn encode_payload(&self, is_marked: bool, out: &mut Vec<u8>) {
        if is_marked {
            codec::put_varint(out, self.0);
        }
    }

    fn decode_payload(is_marked: bool, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let generation = if is_marked { Generation(input.varint()?) } else { Generation::FIRST };
        (generation < Generation::END).then_some(generation).ok_or(DecodeError::Number)
    }
}

impl<P: Payload> Cell<P> {
    /// True if the payloads need the longer form.
    pub fn is_marked(&self) -> bool {
        self.payloads().any(P::marks)
    }

    /// Decodes `count` siblings. `dot` reads a dot.
    pub(crate) fn decode_siblings(
        count: usize,
        is_marked: bool,
        input: &mut Reader<'_>,
        dot: impl Fn(&mut Reader<'_>) -> Result<Dot, DecodeError>,
    ) -> Result<Self, DecodeError> {
        let mut siblings = SmallVec::new();
        for _ in 0..count {
            siblings.push((dot(input)?, P::decode_payload(is_marked, input)?));
        }
        codec::ascending(&siblings, |(dot, _)| *dot, "cell: dots ascend")?;
        let cell = Cell { siblings };
        if cell.is_marked() == is_marked {
            Ok(cell)
        } else {
            Err(DecodeError::Invalid("cell: needless mark"))
        }
    }
}

/// The canonical form of a cell, which is the input of hashes. Origins are written in full.
impl<P: Payload> Encode for Cell<P> {
    fn encode(&self, out: &mut Vec<u8>) {
        let is_marked = self.is_marked();
        if is_marked {
            out.extend_from_slice(&codec::MARK);
        }
        codec::put_varint(out, self.siblings.len() as u64);
        for (dot, payload) in &self.siblings {
            dot.encode(out);
            payload.encode_payload(is_marked, out);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let is_marked = input.mark();
        Cell::decode_siblings(input.count(codec::DOT_BYTES_MIN)?, is_marked, input, Dot::decode)
    }
}

impl<P: fmt::Debug> fmt::Debug for Cell<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.siblings.iter().map(|(dot, payload)| (dot, payload))).finish()
    }
}

impl fmt::Debug for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Head::Register(r) => write!(f, "register {:?} at {:?}", r.value.escape_ascii(), r.hlc),
            Head::Multi(blob) => write!(f, "multi {:?}", blob.value.escape_ascii()),
            Head::Flag(enabled) => write!(f, "flag {enabled}"),
            Head::Max(number) | Head::Min(number) => write!(f, "{} {number}", self.key_type().as_str()),
            other => f.write_str(other.key_type().as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::OriginId;
    use proptest::prelude::*;

    #[test]
    fn a_cell_is_sorted_by_dot() {
        let dot = |origin, seq| Dot::new(OriginId(origin), seq);
        let one: Cell<u8> = [(dot(2, 1), 1), (dot(1, 9), 2), (dot(1, 3), 3)].into_iter().collect();
        let other: Cell<u8> = [(dot(1, 3), 3), (dot(2, 1), 1), (dot(1, 9), 2)].into_iter().collect();
        assert_eq!(one, other);
        assert!(one.dots().is_sorted());
    }

    #[test]
    fn common_content_types_take_one_byte_and_have_one_encoding() {
        for text in CONTENT_TYPES {
            assert_eq!(ContentType::new(text).unwrap().to_bytes().len(), 1);
        }
        let mut written_out = alloc::vec![0];
        codec::put_bytes(&mut written_out, b"application/json");
        assert!(ContentType::from_bytes(&written_out).is_err());
    }

    proptest! {
        #[test]
        fn heads_are_decoded_as_they_were_encoded(
            hlc: u64, value in proptest::collection::vec(any::<u8>(), 0..300), text in "[ -~]{1,40}", number: i64,
        ) {
            let content_type = ContentType::new(&text).unwrap();
            let multi = Head::Multi(Blob { content_type: content_type.clone(), value: value.clone() });
            let register = Head::Register(Register { hlc: Hlc(hlc), content_type, value });
            let numbers = [Head::Max(number), Head::Min(number), Head::Flag(number > 0)];
            for head in [register, multi, Head::Counter, Head::Set, Head::Map].into_iter().chain(numbers) {
                for expiry in [None, Some(ClusterTime(hlc))] {
                    let sibling = Sibling { head: Some(head.clone()), expiry, generation: Generation(hlc >> 16) };
                    prop_assert_eq!(Sibling::from_bytes(&sibling.to_bytes()), Ok(sibling));
                }
            }
        }

        #[test]
        fn slots_are_decoded_as_they_were_encoded(base: u32, more: u32, total in any::<i64>(), taken in any::<i64>()) {
            let base_mark = RunningTotal { seq: base.into(), total: taken.into() };
            let last = RunningTotal { seq: u64::from(base) + u64::from(more), total: total.into() };
            let slot = Slot { base: base_mark, last, generation: Generation(more.into()), ..Slot::default() };
            prop_assert_eq!(Slot::from_bytes(&slot.to_bytes()), Ok(slot));
        }
    }
}

//! The encoding of deltas. In a message, a delta is written as the difference to the one before it.
//!
//! The first byte has flags. Each effect begins with a tag:
//!
//! | tag | effect |
//! |---|---|
//! | 1, 2 | `Head`: removes siblings of a head; also adds one |
//! | 3, 4, 9 | `Clear`: removes the members that the author had seen; that a vector covers; that a vector or single dots cover |
//! | 5, 6 | `Member`: removes dots of a member; also adds the delta's |
//! | 7 | `Reset`: resets slots, each up to a given total |
//! | 8, 17 | `Increment` of the author's slot; in units of 10⁻¹⁷ |
//! | 10, 11 | `Remove`: removes what the author had seen of a field; what a vector and single dots cover |
//! | 12 | `Purge`: removes the members and fields of a range of generations |
//! | 13 | `TakeTime`: removes the expiry time from siblings |
//! | 14 | `Drop`: deletes slots for good |
//! | 15 | `Disable`: turns enables of a flag into disables, which keep their dots |
//! | 16 | `Wipe`: removes the members and fields below a generation, except those that it spares |

use super::{Change, Delta, Effect, SlotEnd, Spared, order_of};
use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId, SEQ_MAX};
use crate::base::idempotency::{IdempotencyKey, KeyedRequest, ReceiptChange};
use crate::base::name::{Bucket, Key, Member};
use crate::base::path::{Path, ROOT};
use crate::causal::cell::{self, Head, SLOT_SEEN_BYTES_MIN, Sibling, SlotUnit};
use crate::causal::context::Seen;
use crate::causal::version_vector::VersionVector;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Minimum number of encoded bytes of an effect, of a change, and of a delta in a message.
const EFFECT_BYTES_MIN: usize = 2;
const CHANGE_BYTES_MIN: usize = 5 + EFFECT_BYTES_MIN;
const DELTA_BYTES_MIN: usize = 4 + CHANGE_BYTES_MIN;

/// Maximum number of origins in the deps of a delta that is written as a difference. Decoding
/// copies all of them.
const FOLLOWS_ORIGINS_MAX: usize = 16;

/// Maximum number of bytes of memory for each byte of an encoded delta. It bounds the memory for
/// decoding a message.
pub const FOOTPRINT_PER_BYTE_MAX: usize = 128;

/// First byte of an encoded delta: written in full, or as the difference to the delta before.
const FULL: u8 = 0;
const FOLLOWS: u8 = 1;
/// Added to the first byte if the delta adds a receipt, or deletes some.
const ADDS_RECEIPT: u8 = 2;
const FORGETS: u8 = 4;
/// Added to the first byte if the delta flushes a database.
const FLUSHES: u8 = 8;
/// Added to the first byte if the delta continues a unit, or belongs to a removal.
const CONTINUES: u8 = 16;
const OF_REMOVAL: u8 = 32;
const FLAGS: u8 = ADDS_RECEIPT | FORGETS | FLUSHES | CONTINUES | OF_REMOVAL;
/// The byte before the generation of a change. It cannot be the number of effects, which follows.
const HAS_GENERATION: u8 = 0;

impl Delta {
    /// Appends this delta. `previous` is the delta before it in the same message. The result is
    /// much shorter if this delta is the next one of the same origin.
    pub fn encode_after(&self, previous: Option<&Delta>, out: &mut Vec<u8>) {
        let receipts = match self.receipts {
            None => 0,
            Some(ReceiptChange::Add(_)) => ADDS_RECEIPT,
            Some(ReceiptChange::Forget(_)) => FORGETS,
        };
        let marks =
            [(self.flush.is_some(), FLUSHES), (self.continues, CONTINUES), (self.is_of_removal, OF_REMOVAL)];
        let flags =
            marks.into_iter().fold(receipts, |flags, (is_set, flag)| flags | if is_set { flag } else { 0 });
        match previous.filter(|previous| self.follows(previous)) {
            Some(previous) => {
                out.push(FOLLOWS | flags);
                codec::put_signed(out, i128::from(self.hlc.0) - i128::from(previous.hlc.0));
                encode_deps_after(&previous.deps, &self.deps, out);
            }
            None => {
                out.push(FULL | flags);
                self.dot.encode(out);
                out.extend_from_slice(&self.hlc.0.to_be_bytes());
                self.deps.encode(out);
            }
        }
        match &self.receipts {
            None => {}
            Some(ReceiptChange::Add(request)) => request.encode(out),
            Some(ReceiptChange::Forget(last)) => last.encode(out),
        }
        self.flush.iter().for_each(|bucket| codec::put_bytes(out, bucket.as_str().as_bytes()));
        encode_changes(&self.changes, self.hlc, out);
    }

    /// Decodes what [`Delta::encode_after`] wrote, given the same previous delta.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are not a delta, or if it breaks a rule of this module.
    pub fn decode_after(previous: Option<&Delta>, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let first = input.u8()?;
        let (dot, hlc, deps) = match (first & !FLAGS, previous) {
            (FULL, _) => (Dot::decode(input)?, Hlc(input.u64()?), VersionVector::decode(input)?),
            (FOLLOWS, Some(previous)) => {
                let seq = previous.dot.seq.checked_add(1).ok_or(DecodeError::Number)?;
                let hlc =
                    i128::from(previous.hlc.0).checked_add(input.signed()?).ok_or(DecodeError::Number)?;
                let hlc = Hlc(u64::try_from(hlc).map_err(|_| DecodeError::Number)?);
                let deps = decode_deps_after(&previous.deps, input)?;
                (Dot::new(previous.dot.origin, seq), hlc, deps)
            }
            (tag, _) => return Err(DecodeError::Tag { what: "delta", tag }),
        };
        let receipts = match first & (ADDS_RECEIPT | FORGETS) {
            0 => None,
            ADDS_RECEIPT => Some(ReceiptChange::Add(KeyedRequest::decode(input)?)),
            FORGETS => Some(ReceiptChange::Forget(IdempotencyKey::decode(input)?)),
            tag => return Err(DecodeError::Tag { what: "receipts of a delta", tag }),
        };
        let flush = (first & FLUSHES != 0).then(|| decode_bucket(input)).transpose()?;
        let changes = decode_changes(hlc, input)?;
        let [continues, is_of_removal] = [CONTINUES, OF_REMOVAL].map(|flag| first & flag != 0);
        let delta = Delta { dot, deps, hlc, receipts, flush, continues, is_of_removal, changes };
        delta.check()?;
        Ok(delta)
    }

    /// Decodes only the dot and the timestamp of a delta that is written in full.
    pub(crate) fn decode_stamp(input: &mut Reader<'_>) -> Result<(Dot, Hlc), DecodeError> {
        match input.u8()? & !FLAGS {
            FULL => Ok((Dot::decode(input)?, Hlc(input.u64()?))),
            tag => Err(DecodeError::Tag { what: "delta", tag }),
        }
    }

    fn follows(&self, previous: &Delta) -> bool {
        self.dot.origin == previous.dot.origin
            && previous.dot.seq.checked_add(1) == Some(self.dot.seq)
            && self.deps.len() <= FOLLOWS_ORIGINS_MAX
            && self.deps.has_grown_from(&previous.deps)
    }
}

/// Encodes the deltas of a message.
pub(crate) fn encode_deltas(deltas: &[Arc<Delta>], out: &mut Vec<u8>) {
    codec::put_varint(out, deltas.len() as u64);
    let mut previous = None;
    for delta in deltas {
        delta.encode_after(previous, out);
        previous = Some(delta.as_ref());
    }
}

/// Decodes what [`encode_deltas`] wrote.
pub(crate) fn decode_deltas(input: &mut Reader<'_>) -> Result<Vec<Arc<Delta>>, DecodeError> {
    let mut deltas: Vec<Arc<Delta>> = Vec::new();
    for _ in 0..input.count(DELTA_BYTES_MIN)? {
        let delta = Delta::decode_after(deltas.last().map(AsRef::as_ref), input)?;
        deltas.push(Arc::new(delta));
    }
    Ok(deltas)
}

/// Encodes the changes of a delta with this timestamp.
pub(crate) fn encode_changes(changes: &[Change], hlc: Hlc, out: &mut Vec<u8>) {
    codec::put_varint(out, changes.len() as u64);
    for change in changes {
        codec::put_bytes(out, change.bucket.as_str().as_bytes());
        codec::put_bytes(out, change.key.as_bytes());
        if change.generation != Generation::FIRST {
            out.push(HAS_GENERATION);
        }
        change.generation.encode_unless_first(out);
        codec::put_varint(out, change.effects.len() as u64);
        let mut at = &ROOT;
        for (path, effect) in &change.effects {
            encode_effect(effect, (path != at).then_some(path), hlc, out);
            at = path;
        }
    }
}

/// Decodes the changes of a delta with this timestamp.
pub(crate) fn decode_changes(hlc: Hlc, input: &mut Reader<'_>) -> Result<Vec<Change>, DecodeError> {
    let count = input.count(CHANGE_BYTES_MIN)?;
    let mut changes: Vec<Change> = codec::list_for(count);
    for _ in 0..count {
        let change = decode_change(hlc, input)?;
        if changes.last().is_some_and(|last| last.name() >= change.name()) {
            return Err(DecodeError::Invalid("delta: keys ascend"));
        }
        changes.push(change);
    }
    Ok(changes)
}

impl Encode for Delta {
    fn encode(&self, out: &mut Vec<u8>) {
        self.encode_after(None, out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Delta::decode_after(None, input)
    }
}

/// Encodes a vector as the difference to an earlier one. For each origin that has grown, this
/// writes its index in the earlier vector (0 and the origin itself if it is new) and the growth.
fn encode_deps_after(earlier: &VersionVector, deps: &VersionVector, out: &mut Vec<u8>) {
    let grown: Vec<Dot> = deps.listed().filter(|dot| earlier.listed_at(dot.origin) < dot.seq).collect();
    codec::put_varint(out, grown.len() as u64);
    for dot in grown {
        match earlier.listed().position(|known| known.origin == dot.origin) {
            Some(index) => codec::put_varint(out, index as u64 + 1),
            None => {
                codec::put_varint(out, 0);
                out.extend_from_slice(&dot.origin.0.to_be_bytes());
            }
        }
        codec::put_varint(out, dot.seq - earlier.listed_at(dot.origin));
    }
}

fn decode_deps_after(earlier: &VersionVector, input: &mut Reader<'_>) -> Result<VersionVector, DecodeError> {
    if earlier.len() > FOLLOWS_ORIGINS_MAX {
        return Err(DecodeError::Invalid("delta: too many origins for one that follows"));
    }
    let mut deps = earlier.clone();
    for _ in 0..input.count(2)? {
        let origin = match input.varint()? {
            0 => OriginId(input.u64()?),
            index => {
                let index = usize::try_from(index - 1).map_err(|_| DecodeError::Number)?;
                earlier.listed().nth(index).ok_or(DecodeError::Invalid("delta: unknown origin index"))?.origin
            }
        };
        let seq = match input.varint()? {
            0 => return Err(DecodeError::Invalid("delta: deps did not grow")),
            grown => {
                let seq = earlier.listed_at(origin).saturating_add(grown);
                if seq > SEQ_MAX {
                    return Err(DecodeError::Number);
                }
                seq
            }
        };
        deps.raise(Dot::new(origin, seq));
    }
    if deps.len() <= FOLLOWS_ORIGINS_MAX {
        Ok(deps)
    } else {
        Err(DecodeError::Invalid("delta: too many origins for one that follows"))
    }
}

fn decode_bucket(input: &mut Reader<'_>) -> Result<Bucket, DecodeError> {
    Bucket::stored(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))
}

fn decode_change(hlc: Hlc, input: &mut Reader<'_>) -> Result<Change, DecodeError> {
    let bucket = decode_bucket(input)?;
    let key = Key::new(input.bytes()?).map_err(|_| DecodeError::Invalid("key"))?;
    let mut count = input.count(EFFECT_BYTES_MIN)?;
    let generation = Generation::decode_if(count == usize::from(HAS_GENERATION), input)?;
    if generation != Generation::FIRST {
        count = input.count(EFFECT_BYTES_MIN)?;
    }
    let mut effects: Vec<(Path, Effect)> = codec::list_for(count);
    for _ in 0..count {
        let at = effects.last().map_or(&ROOT, |(path, _)| path);
        let effect = decode_effect(at, hlc, input)?;
        if effects.last().is_some_and(|last| order_of(last) >= order_of(&effect)) {
            return Err(DecodeError::Invalid("delta: effects ascend"));
        }
        effects.push(effect);
    }
    Ok(Change { bucket, key, generation, effects }.in_generation(generation))
}

/// Tags of effects. The numbers are used on disk and on the wire.
mod tag {
    pub(super) const HEAD_KILL: u8 = 1;
    pub(super) const HEAD_PUT: u8 = 2;
    pub(super) const CLEAR: u8 = 3;
    pub(super) const CLEAR_SEEN: u8 = 4;
    pub(super) const MEMBER_KILL: u8 = 5;
    pub(super) const MEMBER_PUT: u8 = 6;
    pub(super) const RESET: u8 = 7;
    pub(super) const INCREMENT: u8 = 8;
    pub(super) const CLEAR_SINGLES: u8 = 9;
    pub(super) const REMOVE: u8 = 10;
    pub(super) const REMOVE_SEEN: u8 = 11;
    pub(super) const PURGE: u8 = 12;
    pub(super) const TAKE_TIME: u8 = 13;
    pub(super) const DROP: u8 = 14;
    pub(super) const DISABLE: u8 = 15;
    pub(super) const WIPE: u8 = 16;
    pub(super) const INCREMENT_FINE: u8 = 17;
    /// Added to the tag if a path follows, which is the case if the path differs from the previous
    /// effect's.
    pub(super) const ELSEWHERE: u8 = 0x80;
}

/// Encodes an effect. `elsewhere` is its path if that differs from the path of the previous effect.
fn encode_effect(effect: &Effect, elsewhere: Option<&Path>, hlc: Hlc, out: &mut Vec<u8>) {
    let mut tag = |tag: u8| {
        out.push(tag | if elsewhere.is_some() { tag::ELSEWHERE } else { 0 });
        if let Some(path) = elsewhere {
            path.encode(out);
        }
    };
    match effect {
        Effect::Head { kills, put } => {
            tag(if put.is_some() { tag::HEAD_PUT } else { tag::HEAD_KILL });
            codec::put_list(out, kills);
            if let Some(sibling) = put {
                encode_sibling(sibling, hlc, out);
            }
        }
        Effect::Wipe { below, end, spared } => {
            tag(tag::WIPE);
            end.encode_with(*below, out);
            codec::put_option(out, spared.as_ref(), |out, spared| spared.encode(out));
        }
        Effect::Purge { generations } => {
            tag(tag::PURGE);
            Generation::encode_range(generations, out);
        }
        Effect::TakeTime { dots } => {
            tag(tag::TAKE_TIME);
            codec::put_list(out, dots);
        }
        Effect::Disable { dots } => {
            tag(tag::DISABLE);
            codec::put_list(out, dots);
        }
        Effect::Drop { births } => {
            tag(tag::DROP);
            codec::put_list(out, births);
        }
        Effect::Clear { seen: None } => {
            tag(tag::CLEAR);
            out.push(0);
        }
        Effect::Clear { seen: Some(seen) } if seen.dots().is_empty() => {
            tag(tag::CLEAR_SEEN);
            seen.vector().encode(out);
        }
        Effect::Clear { seen: Some(seen) } => {
            tag(tag::CLEAR_SINGLES);
            seen.encode(out);
        }
        Effect::Remove { seen: None } => {
            tag(tag::REMOVE);
            out.push(0);
        }
        Effect::Remove { seen: Some(seen) } => {
            tag(tag::REMOVE_SEEN);
            seen.encode(out);
        }
        Effect::Member { member, kills, put } => {
            tag(if *put { tag::MEMBER_PUT } else { tag::MEMBER_KILL });
            codec::put_bytes(out, member.as_bytes());
            codec::put_list(out, kills);
        }
        Effect::Reset { seen } => {
            tag(tag::RESET);
            codec::put_list(out, seen);
        }
        Effect::Increment { birth, previous, total, amount, unit } => {
            tag(if *unit == SlotUnit::Fine { tag::INCREMENT_FINE } else { tag::INCREMENT });
            [birth, previous].into_iter().for_each(|seq| codec::put_varint(out, *seq));
            [total, amount].into_iter().for_each(|number| codec::put_signed(out, *number));
        }
    }
}

/// Decodes an effect. `at` is the path of the previous effect.
fn decode_effect(at: &Path, hlc: Hlc, input: &mut Reader<'_>) -> Result<(Path, Effect), DecodeError> {
    let tag = input.u8()?;
    let path = match tag & tag::ELSEWHERE {
        0 => at.clone(),
        _ => match Path::decode(input)? {
            path if path > *at => path,
            _ => return Err(DecodeError::Invalid("delta: effects ascend")),
        },
    };
    let effect = match tag & !tag::ELSEWHERE {
        tag::HEAD_KILL => Effect::Head { kills: input.list(DOT_BYTES_MIN)?, put: None },
        tag::HEAD_PUT => {
            Effect::Head { kills: input.list(DOT_BYTES_MIN)?, put: Some(decode_sibling(hlc, input)?) }
        }
        tag @ (tag::CLEAR | tag::REMOVE) => match (input.u8()?, tag) {
            (0, tag::CLEAR) => Effect::Clear { seen: None },
            (0, _) => Effect::Remove { seen: None },
            (tag, _) => return Err(DecodeError::Tag { what: "clear", tag }),
        },
        tag::CLEAR_SEEN => Effect::Clear { seen: Some(Seen::all_of(&VersionVector::decode(input)?)) },
        tag::CLEAR_SINGLES => match Seen::decode(input)? {
            seen if seen.dots().is_empty() => return Err(DecodeError::Invalid("clear: no single deltas")),
            seen => Effect::Clear { seen: Some(seen) },
        },
        tag::REMOVE_SEEN => Effect::Remove { seen: Some(Seen::decode(input)?) },
        kind @ (tag::MEMBER_KILL | tag::MEMBER_PUT) => {
            let member = Member::from_bytes(input.bytes()?).map_err(|_| DecodeError::Invalid("member"))?;
            Effect::Member { member, kills: input.list(DOT_BYTES_MIN)?, put: kind == tag::MEMBER_PUT }
        }
        tag::WIPE => {
            let (end, below) = SlotEnd::decode_with(input)?;
            Effect::Wipe { below, end, spared: input.option(Spared::decode)? }
        }
        tag::PURGE => Effect::Purge { generations: Generation::decode_range(input)? },
        tag::TAKE_TIME => Effect::TakeTime { dots: input.list(DOT_BYTES_MIN)? },
        tag::DISABLE => Effect::Disable { dots: input.list(DOT_BYTES_MIN)? },
        tag::DROP => Effect::Drop { births: input.list(DOT_BYTES_MIN)? },
        tag::RESET => Effect::Reset { seen: input.list(SLOT_SEEN_BYTES_MIN)? },
        kind @ (tag::INCREMENT | tag::INCREMENT_FINE) => Effect::Increment {
            birth: input.varint()?,
            previous: input.varint()?,
            total: cell::total(input)?,
            amount: cell::total(input)?,
            unit: if kind == tag::INCREMENT { SlotUnit::Whole } else { SlotUnit::Fine },
        },
        tag => return Err(DecodeError::Tag { what: "effect", tag }),
    };
    Ok((path, effect))
}

/// Encodes like [`Sibling::encode`], but writes a register's timestamp as the difference to the
/// delta's. This is nearly always 0. The generation is that of the change.
fn encode_sibling(sibling: &Sibling, hlc: Hlc, out: &mut Vec<u8>) {
    sibling.encode_type(Generation::FIRST, out);
    let Some(head) = &sibling.head else { return };
    if let Head::Register(register) = head {
        codec::put_signed(out, i128::from(register.hlc.0) - i128::from(hlc.0));
    }
    head.encode_value(out);
}

fn decode_sibling(hlc: Hlc, input: &mut Reader<'_>) -> Result<Sibling, DecodeError> {
    let (key_type, sibling) = Sibling::decode_type(input)?;
    if sibling.generation != Generation::FIRST {
        return Err(DecodeError::Invalid("delta: two generations"));
    }
    let Some(key_type) = key_type else { return Ok(sibling) };
    let head = Head::decode_value(key_type, input, |input| {
        let stamp = i128::from(hlc.0).checked_add(input.signed()?).ok_or(DecodeError::Number)?;
        Ok(Hlc(u64::try_from(stamp).map_err(|_| DecodeError::Number)?))
    })?;
    Ok(Sibling { head: Some(head), ..sibling })
}

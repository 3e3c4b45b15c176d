//! Deltas: the atomic change that one client request made to one shard.
//!
//! A delta is `{dot, deps, hlc, receipts, changes}`. Its dot names it. Its `deps` are the deltas
//! that its author had applied. Removes and resets are deltas as well and use up a sequence number,
//! so version vectors are enough to tell which deltas a replica lacks.
//!
//! Rules, checked when a delta is decoded:
//! - it changes a key, or the receipts of requests;
//! - everything that it kills or resets lies in its *past*: its deps, and the earlier deltas of its
//!   own origin;
//! - only the head of a key, and not that of a field, has an expiry time;
//! - all that it puts into a key has one generation;
//! - it changes each cell at most once, in canonical order. [`Effect::Remove`] and
//!   [`Effect::Clear`] come before the effects that put something back.
//!
//! In a message, a delta is written as the difference to the one before it (`Delta::encode_after`).
//!
//! This is one file because the rules apply to the type and to its encoding.

use crate::cell::{self, Head, SLOT_SEEN_BYTES_MIN, Sibling, SlotSeen};
use crate::codec::{self, DOT_BYTES_MIN, DecodeError, Encode, Reader};
use crate::context::Seen;
use crate::expiry::Generation;
use crate::hlc::Hlc;
use crate::id::{Dot, OriginId, SEQ_MAX, Seq};
use crate::idempotency::{IdempotencyKey, KeyedRequest, ReceiptChange};
use crate::name::{Bucket, Key, Member};
use crate::path::{Path, ROOT};
use crate::version_vector::VersionVector;
use alloc::vec::Vec;
use core::mem::{size_of, size_of_val};
use core::ops::Range;

/// The atomic change that one client request made to one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The unique name of the delta.
    pub dot: Dot,
    /// The deltas of other origins that the author had applied. Of its own origin it had applied
    /// all earlier ones.
    pub deps: VersionVector,
    /// The time at which the delta was made.
    pub hlc: Hlc,
    /// The change of the receipts, if the request has an `Idempotency-Key`.
    pub receipts: Option<ReceiptChange>,
    /// The changed keys, ascending by bucket and key.
    pub changes: Vec<Change>,
}

/// The change that a delta made to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The bucket.
    pub bucket: Bucket,
    /// The key.
    pub key: Key,
    /// The generation of the siblings, members and slots that the effects create.
    pub generation: Generation,
    /// The effects and their paths within the key, in canonical order. Each cell occurs once.
    pub effects: Vec<(Path, Effect)>,
}

/// The change of one cell, or of a range of cells, of a key or of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Kills the members and fields of the key that lie in the delta's past and have one of these
    /// generations. For all generations, [`Effect::Remove`] and [`Effect::Clear`] do that.
    Purge {
        /// The generations.
        generations: Range<Generation>,
    },
    /// Kills all heads and members of a field and of the fields below it that `seen` covers.
    /// Without `seen`, the delta's past is used. At the path of the key itself it kills all fields,
    /// but not the key's own head and members. Counters are reset by separate effects, because a
    /// version vector cannot tell what is left of a slot.
    Remove {
        /// The deltas that the client had seen, if they are fewer than its replica had applied.
        seen: Option<Seen>,
    },
    /// Kills siblings of the head, and may put a new one.
    Head {
        /// The dots that are killed, ascending.
        kills: Vec<Dot>,
        /// The new sibling, stored under the delta's dot.
        put: Option<Sibling>,
    },
    /// Takes the time from siblings of the key's head. They keep their values, and are not live.
    TakeTime {
        /// The dots of the siblings, ascending.
        dots: Vec<Dot>,
    },
    /// Kills all members of the set that `seen` covers. Without `seen`, the delta's past is used.
    Clear {
        /// The deltas that the client had seen, if they are fewer than its replica had applied.
        seen: Option<Seen>,
    },
    /// Kills a member's dots, and may add the delta's dot.
    Member {
        /// The member.
        member: Member,
        /// The dots that are killed, ascending.
        kills: Vec<Dot>,
        /// True if the member is added.
        put: bool,
    },
    /// Resets slots of a counter up to the total that the author had seen.
    Reset {
        /// The totals that the author had seen, ascending by slot.
        seen: Vec<SlotSeen>,
    },
    /// Deletes slots of a counter for good. Later increments of them are ignored.
    Drop {
        /// The first increment of each slot, ascending.
        births: Vec<Dot>,
    },
    /// Adds to the author's own slot.
    Increment {
        /// The sequence of the slot's first increment. It is the delta's own sequence if this is
        /// the first one.
        birth: Seq,
        /// The sequence of the slot's previous increment; 0 if there is none.
        previous: Seq,
        /// The slot's total after this increment.
        total: i128,
        /// The amount that is added.
        amount: i128,
    },
}

impl Change {
    /// Creates a change of the first generation, or one that creates nothing.
    pub fn new(bucket: Bucket, key: Key, effects: Vec<(Path, Effect)>) -> Change {
        Change { bucket, key, generation: Generation::FIRST, effects }
    }

    /// Gives a generation to everything that the change creates.
    pub fn in_generation(mut self, generation: Generation) -> Change {
        for (_, effect) in &mut self.effects {
            match effect {
                Effect::Head { put: Some(sibling), .. } => sibling.generation = generation,
                Effect::Member { put: true, .. } | Effect::Increment { previous: 0, .. } => {}
                _ => continue,
            }
            self.generation = generation;
        }
        self
    }

    /// True if the change puts a sibling into the head of the key.
    pub(crate) fn puts_head(&self) -> bool {
        let mut own = self.effects.iter().take_while(|(path, _)| path.is_root());
        own.any(|(_, effect)| matches!(effect, Effect::Head { put: Some(_), .. }))
    }

    /// True if nodes make such a change only after the version switch.
    pub(crate) fn needs_switch(&self) -> bool {
        let is_new = |(_, effect): &(Path, Effect)| match effect {
            Effect::Purge { .. } | Effect::TakeTime { .. } | Effect::Drop { .. } => true,
            Effect::Head { put: Some(sibling), .. } => sibling.needs_switch(),
            _ => false,
        };
        self.generation != Generation::FIRST || self.effects.iter().any(is_new)
    }

    /// Returns the sort key of a change.
    fn name(&self) -> (&Bucket, &Key) {
        (&self.bucket, &self.key)
    }
}

impl Effect {
    /// Returns the sort key of an effect. Two effects on the same cell have the same key.
    fn order(&self) -> (u8, Option<&Member>) {
        match self {
            Effect::Purge { .. } => (0, None),
            Effect::Remove { .. } => (1, None),
            Effect::Head { .. } => (2, None),
            Effect::TakeTime { .. } => (3, None),
            Effect::Clear { .. } => (4, None),
            Effect::Member { member, .. } => (5, Some(member)),
            Effect::Reset { .. } => (6, None),
            Effect::Drop { .. } => (7, None),
            Effect::Increment { .. } => (8, None),
        }
    }

    /// True if the effect puts a sibling, a member or an increment.
    pub(crate) fn adds(&self) -> bool {
        matches!(
            self,
            Effect::Head { put: Some(_), .. } | Effect::Member { put: true, .. } | Effect::Increment { .. }
        )
    }

    /// True if the effect may delete an unlimited number of rows.
    pub(crate) fn removes_range(&self) -> bool {
        matches!(self, Effect::Purge { .. } | Effect::Remove { .. } | Effect::Clear { .. })
    }

    /// Adds what another effect removes from the same cell.
    fn absorb(&mut self, removal: &Effect) {
        match (self, removal) {
            (Effect::Head { kills: dots, .. }, Effect::Head { kills: more, put: None })
            | (Effect::Member { kills: dots, .. }, Effect::Member { kills: more, put: false, .. })
            | (Effect::Drop { births: dots }, Effect::Drop { births: more }) => {
                dots.extend(more);
                dots.sort_unstable();
                dots.dedup();
            }
            (Effect::Reset { seen }, Effect::Reset { seen: more }) => {
                seen.extend(more);
                seen.sort_by_key(|slot| (slot.id, core::cmp::Reverse(slot.last.seq)));
                seen.dedup_by_key(|slot| slot.id);
            }
            (effect, removal) => assert_eq!(effect, removal, "two effects on one cell"),
        }
    }
}

/// Adds effects to a list in canonical order. An effect on a cell that the list changes already may
/// only remove.
pub(crate) fn merge(effects: &mut Vec<(Path, Effect)>, more: impl IntoIterator<Item = (Path, Effect)>) {
    effects.extend(more);
    sort(effects);
    effects.dedup_by(|later, first| {
        let is_same_cell = order_of(later) == order_of(first);
        if is_same_cell {
            first.1.absorb(&later.1);
        }
        is_same_cell
    });
}

/// Sorts effects into canonical order.
pub(crate) fn sort(effects: &mut [(Path, Effect)]) {
    effects.sort_by(|a, b| order_of(a).cmp(&order_of(b)));
}

/// Returns the sort key of an effect within a change: first the path, then the cell.
fn order_of((path, effect): &(Path, Effect)) -> (&Path, (u8, Option<&Member>)) {
    (path, effect.order())
}

impl Effect {
    fn footprint(&self) -> usize {
        size_of::<(Path, Effect)>()
            + match self {
                Effect::Head { kills, put } => {
                    let bytes = put.as_ref().and_then(Sibling::bytes);
                    let value =
                        bytes.map_or(0, |(content_type, value)| content_type.as_str().len() + value.len());
                    size_of_val(kills.as_slice()) + value
                }
                Effect::Remove { seen } | Effect::Clear { seen } => {
                    seen.as_ref().map_or(0, |seen| vector_footprint(seen.vector()) + size_of_val(seen.dots()))
                }
                Effect::Member { member, kills, .. } => size_of_val(kills.as_slice()) + member.as_str().len(),
                Effect::Reset { seen } => size_of_val(seen.as_slice()),
                Effect::TakeTime { dots } | Effect::Drop { births: dots } => size_of_val(dots.as_slice()),
                Effect::Purge { .. } | Effect::Increment { .. } => 0,
            }
    }
}

/// Estimates the memory of a version vector: the shared block, and for each entry its part of tree
/// nodes that may be half empty.
fn vector_footprint(vector: &VersionVector) -> usize {
    match vector.len() {
        0 => 40,
        entries => 232 + entries * 32,
    }
}

impl Delta {
    /// Returns all deltas that the author had applied when it made this one.
    pub fn past(&self) -> VersionVector {
        let mut past = self.deps.clone();
        if self.dot.seq > 1 {
            past.raise(Dot::new(self.dot.origin, self.dot.seq - 1));
        }
        past
    }

    /// Joins the deltas that the writes of one batch would make into one. They have the same dot,
    /// and change different keys. Returns `None` if there are none.
    pub(crate) fn join(deltas: Vec<Delta>) -> Option<Delta> {
        let mut deltas = deltas.into_iter();
        let mut joined = deltas.next()?;
        for delta in deltas {
            assert_eq!((delta.dot, delta.hlc), (joined.dot, joined.hlc), "the deltas of one batch");
            joined.changes.extend(delta.changes);
        }
        joined.changes.sort_by(|a, b| a.name().cmp(&b.name()));
        assert!(joined.is_valid(), "invalid delta: {joined:?}");
        Some(joined)
    }

    /// Returns the number of bytes of the delta's full encoding.
    pub fn size(&self) -> usize {
        self.to_bytes().len()
    }

    /// Estimates the memory of the delta, in bytes, including everything it points to. This is at
    /// most [`FOOTPRINT_PER_BYTE_MAX`] times the encoded size.
    pub fn footprint(&self) -> usize {
        let changes = self.changes.iter().map(|change| {
            let names = change.bucket.as_str().len() + change.key.as_bytes().len();
            // Effects with the same path share its memory.
            let mut at = &ROOT;
            let effects = change.effects.iter().map(|(path, effect)| {
                let shared = path == core::mem::replace(&mut at, path);
                effect.footprint() + if shared { 0 } else { path.footprint() }
            });
            size_of::<Change>() + names + effects.sum::<usize>()
        });
        size_of::<Delta>() + vector_footprint(&self.deps) + changes.sum::<usize>()
    }

    /// True if the author had applied the delta `dot` when it made this one.
    pub(crate) fn has_seen(&self, dot: Dot) -> bool {
        if dot.origin == self.dot.origin { dot.seq < self.dot.seq } else { self.deps.covers(dot) }
    }

    /// True if the delta keeps all rules in the head of this module, so that a peer accepts it.
    pub(crate) fn is_valid(&self) -> bool {
        let in_order = self.changes.is_sorted_by(|a, b| a.name() < b.name())
            && self
                .changes
                .iter()
                .all(|change| change.effects.is_sorted_by(|a, b| order_of(a) < order_of(b)));
        in_order && self.check().is_ok()
    }

    /// Checks the rules in the head of this module, except for the order.
    fn check(&self) -> Result<(), DecodeError> {
        if self.deps.lists(self.dot.origin) {
            return Err(DecodeError::Invalid("delta: deps name its own origin"));
        }
        let changes_nothing = self.changes.is_empty() && self.receipts.is_none();
        if changes_nothing || self.changes.iter().any(|change| change.effects.is_empty()) {
            return Err(DecodeError::Invalid("delta: no changes"));
        }
        self.changes.iter().try_for_each(|Change { generation, effects, .. }| {
            effects.iter().try_for_each(|(path, effect)| self.check_effect(*generation, path, effect))
        })
    }

    fn check_effect(&self, generation: Generation, path: &Path, effect: &Effect) -> Result<(), DecodeError> {
        let is_about_expiry = match effect {
            Effect::Head { put: Some(sibling), .. } if sibling.generation != generation => {
                return Err(DecodeError::Invalid("delta: two generations"));
            }
            Effect::Head { put: Some(sibling), .. } => sibling.expiry.is_some() || sibling.head.is_none(),
            effect => matches!(effect, Effect::Purge { .. } | Effect::TakeTime { .. }),
        };
        if is_about_expiry && !path.is_root() {
            return Err(DecodeError::Invalid("delta: a field expires"));
        }
        // A decoded delta does not tell what its anchor covers.
        let may_have_seen = |dot| self.has_seen(dot) || self.deps.is_partly_unknown();
        let sound = match effect {
            Effect::Purge { generations } => !generations.is_empty() && *generations != Generation::ALL,
            Effect::Head { kills, .. }
            | Effect::Member { kills, .. }
            | Effect::TakeTime { dots: kills }
            | Effect::Drop { births: kills } => {
                codec::ascending(kills, |dot| *dot, "delta: kills ascend")?;
                kills.iter().all(|dot| may_have_seen(*dot))
            }
            Effect::Remove { seen } | Effect::Clear { seen } => seen.as_ref().is_none_or(|seen| {
                seen.vector().listed().chain(seen.dots().iter().copied()).all(may_have_seen)
            }),
            Effect::Reset { seen } => {
                codec::ascending(seen, |slot| slot.id, "delta: slots ascend")?;
                seen.iter().all(|slot| may_have_seen(Dot::new(slot.id.origin, slot.last.seq)))
            }
            Effect::Increment { birth, previous, total, amount } => match *previous {
                0 => *birth == self.dot.seq && total == amount,
                previous => (1..=previous).contains(birth) && previous < self.dot.seq,
            },
        };
        if sound { Ok(()) } else { Err(DecodeError::Invalid("delta: effect outside of its past")) }
    }
}

// -- encoding -------------------------------------------------------------------------------------

/// Minimum number of encoded bytes of an effect, of a change, and of a delta in a message.
const EFFECT_BYTES_MIN: usize = 2;
const CHANGE_BYTES_MIN: usize = 5 + EFFECT_BYTES_MIN;
pub(crate) const DELTA_BYTES_MIN: usize = 4 + CHANGE_BYTES_MIN;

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
        match previous.filter(|previous| self.follows(previous)) {
            Some(previous) => {
                out.push(FOLLOWS | receipts);
                codec::put_signed(out, i128::from(self.hlc.0) - i128::from(previous.hlc.0));
                encode_deps_after(&previous.deps, &self.deps, out);
            }
            None => {
                out.push(FULL | receipts);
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
        encode_changes(&self.changes, self.hlc, out);
    }

    /// Decodes what [`Delta::encode_after`] wrote, given the same previous delta.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are not a delta, or if it breaks a rule of this module.
    pub fn decode_after(previous: Option<&Delta>, input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let first = input.u8()?;
        let (dot, hlc, deps) = match (first & !(ADDS_RECEIPT | FORGETS), previous) {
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
        let changes = decode_changes(hlc, input)?;
        let delta = Delta { dot, deps, hlc, receipts, changes };
        delta.check()?;
        Ok(delta)
    }

    fn follows(&self, previous: &Delta) -> bool {
        self.dot.origin == previous.dot.origin
            && previous.dot.seq.checked_add(1) == Some(self.dot.seq)
            && self.deps.len() <= FOLLOWS_ORIGINS_MAX
            && self.deps.has_grown_from(&previous.deps)
    }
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

fn decode_change(hlc: Hlc, input: &mut Reader<'_>) -> Result<Change, DecodeError> {
    let bucket = Bucket::stored(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))?;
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
        Effect::Purge { generations } => {
            tag(tag::PURGE);
            Generation::encode_range(generations, out);
        }
        Effect::TakeTime { dots } => {
            tag(tag::TAKE_TIME);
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
            codec::put_bytes(out, member.as_str().as_bytes());
            codec::put_list(out, kills);
        }
        Effect::Reset { seen } => {
            tag(tag::RESET);
            codec::put_list(out, seen);
        }
        Effect::Increment { birth, previous, total, amount } => {
            tag(tag::INCREMENT);
            codec::put_varint(out, *birth);
            codec::put_varint(out, *previous);
            codec::put_signed(out, *total);
            codec::put_signed(out, *amount);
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
            let member = Member::new(input.text()?).map_err(|_| DecodeError::Invalid("member"))?;
            Effect::Member { member, kills: input.list(DOT_BYTES_MIN)?, put: kind == tag::MEMBER_PUT }
        }
        tag::PURGE => Effect::Purge { generations: Generation::decode_range(input)? },
        tag::TAKE_TIME => Effect::TakeTime { dots: input.list(DOT_BYTES_MIN)? },
        tag::DROP => Effect::Drop { births: input.list(DOT_BYTES_MIN)? },
        tag::RESET => Effect::Reset { seen: input.list(SLOT_SEEN_BYTES_MIN)? },
        tag::INCREMENT => Effect::Increment {
            birth: input.varint()?,
            previous: input.varint()?,
            total: cell::total(input)?,
            amount: cell::total(input)?,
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

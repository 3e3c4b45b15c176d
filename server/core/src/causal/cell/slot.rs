//! The slots of a counter: the increments of one origin, and how much of them was reset.

use super::Payload as _;
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::id::{Dot, OriginId, Seq};
use alloc::vec::Vec;
use core::fmt;

/// The running total of a slot after one of its increments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct RunningTotal {
    /// The sequence of the last increment in the total; 0 before the first one.
    pub seq: Seq,
    /// The sum of all increments so far, including those that were reset. No sum of i64 numbers
    /// overflows it.
    pub total: i128,
}

/// The name of a slot within its counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotId {
    /// The only origin that increments this slot.
    pub origin: OriginId,
    /// The sequence of the slot's first increment.
    pub birth: Seq,
}

impl SlotId {
    /// The slot with the amount by which all other slots count too much, as a negative total. No
    /// run has this origin. See [`crate::causal::receipt`].
    pub const EXCESS: SlotId = SlotId { origin: OriginId(0), birth: 0 };

    /// Returns the delta of the slot's first increment.
    pub fn first_dot(self) -> Dot {
        Dot::new(self.origin, self.birth)
    }
}

/// The unit in which a slot counts. It is fixed by the first increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum SlotUnit {
    /// The number 1.
    #[default]
    Whole,
    /// The last place of a [decimal](crate::value::decimal).
    Fine,
}

/// The increments that one origin made to a counter. The slot's value is `last − base`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Slot {
    /// The total up to the last reset.
    pub base: RunningTotal,
    /// The total of all increments.
    pub last: RunningTotal,
    /// The generation of the increments.
    pub generation: Generation,
    /// The unit of the totals.
    pub unit: SlotUnit,
}

impl Slot {
    /// Returns the content of [`SlotId::EXCESS`].
    pub(crate) fn excess(excess: i128) -> Slot {
        Slot { last: RunningTotal { seq: 1, total: -excess }, ..Slot::default() }
    }

    /// Returns the amount that the slot adds to the counter.
    pub fn value(self) -> i128 {
        self.last.total.saturating_sub(self.base.total)
    }

    /// Merges the states of two replicas. Totals are absolute, so the later one of each wins.
    pub(crate) fn join(self, other: Slot) -> Slot {
        let later = |a: RunningTotal, b: RunningTotal| if a.seq < b.seq { b } else { a };
        Slot { base: later(self.base, other.base), last: later(self.last, other.last), ..self }
    }

    /// True if everything in the slot was reset. Such a slot is not shown to clients. It stays on
    /// disk until no node can continue it.
    pub fn is_spent(self) -> bool {
        self.base.seq >= self.last.seq
    }
}

/// The part of a slot that somebody has seen. A reset removes exactly this part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotSeen {
    /// The slot.
    pub id: SlotId,
    /// The running total that was seen.
    pub last: RunningTotal,
}

/// Minimum number of bytes of an encoded [`SlotSeen`].
pub(crate) const SLOT_SEEN_BYTES_MIN: usize = 11;

impl Encode for RunningTotal {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.seq);
        codec::put_signed(out, self.total);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(RunningTotal { seq: input.varint()?, total: total(input)? })
    }
}

/// Limit of a total: 2⁵⁷ increments of an i64 each. Sums and differences of such totals fit into
/// i128.
pub(crate) const TOTAL_MAX: i128 = 1 << 120;

/// Decodes a total or an amount. Refuses one that no sequence of increments can produce.
pub(crate) fn total(input: &mut Reader<'_>) -> Result<i128, DecodeError> {
    match input.signed()? {
        total if (-TOTAL_MAX..=TOTAL_MAX).contains(&total) => Ok(total),
        _ => Err(DecodeError::Invalid("counter: total out of range")),
    }
}

/// A slot begins with a mark if its generation follows, and with two if it is fine as well.
impl Encode for Slot {
    fn encode(&self, out: &mut Vec<u8>) {
        let marks =
            if self.unit == SlotUnit::Fine { 2 } else { usize::from(self.generation != Generation::FIRST) };
        (0..marks).for_each(|_| out.extend_from_slice(&codec::MARK));
        self.base.encode(out);
        self.last.encode(out);
        if marks > 0 {
            codec::put_varint(out, self.generation.0);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let is_marked = input.mark();
        let unit = if is_marked && input.mark() { SlotUnit::Fine } else { SlotUnit::Whole };
        let base = RunningTotal::decode(input)?;
        let last = RunningTotal::decode(input)?;
        let generation = match unit {
            SlotUnit::Whole => Generation::decode_if(is_marked, input)?,
            SlotUnit::Fine => Generation::decode_payload(true, input)?,
        };
        Ok(Slot { base, last, generation, unit })
    }
}

impl Encode for SlotSeen {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.origin.0.to_be_bytes());
        codec::put_varint(out, self.id.birth);
        self.last.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let id = SlotId { origin: OriginId(input.u64()?), birth: input.varint()? };
        let last = RunningTotal::decode(input)?;
        if (1..=last.seq).contains(&id.birth) {
            Ok(SlotSeen { id, last })
        } else {
            Err(DecodeError::Invalid("slot: first increment after the last one"))
        }
    }
}

impl fmt::Debug for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.origin, self.birth)
    }
}

//! Receipts of requests that have an `Idempotency-Key`, and increments that several nodes took.
//!
//! Nodes that have not heard of each other may take the same request: its deltas are *copies*.
//! Their increments are in several slots of the counter, and a [`Double`] tells by how much the
//! slots count too much:
//!
//! - While no copy is reset, the increment counts once.
//! - A reset that has seen one copy was meant for the increment, so that it counts no more.
//! - A copy in a slot that is dropped or hidden counts as reset.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::id::{Dot, OriginId, Seq};
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Slot, SlotId, total};
use crate::causal::delta::{self, Change, Delta, Effect};
use alloc::vec::Vec;

/// A receipt of one copy of a request. It is stored under the dot of the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The hash of the request.
    pub body: u32,
    /// The increments of the copy. There are no other effects.
    pub increments: Vec<Change>,
}

impl Receipt {
    /// Creates the receipt of a delta.
    pub(crate) fn of(delta: &Delta, body: u32) -> Receipt {
        let mut increments = delta.changes.clone();
        for change in &mut increments {
            change.generation = Generation::FIRST;
            // Each copy of a bounded write counts: its node may have spent the rights already.
            change.effects.retain(|(path, effect)| is_increment(effect) && path.kind() != PathKind::Rights);
        }
        increments.retain(|change| !change.effects.is_empty());
        Receipt { body, increments }
    }

    /// Iterates over the increments: the key, the path of the counter, the sequence of the slot's
    /// first increment, and the amount.
    pub(crate) fn increments(&self) -> impl Iterator<Item = (&Change, &Path, Seq, i128)> {
        self.increments.iter().flat_map(|change| {
            change.effects.iter().filter_map(move |(path, effect)| match effect {
                Effect::Increment { birth, amount, .. } => Some((change, path, *birth, *amount)),
                _ => None,
            })
        })
    }
}

fn is_increment(effect: &Effect) -> bool {
    matches!(effect, Effect::Increment { amount, .. } if *amount != 0)
}

impl Encode for Receipt {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.body.to_be_bytes());
        delta::encode_changes(&self.increments, Default::default(), out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let body = u32::from_be_bytes(input.array()?);
        let increments = delta::decode_changes(Default::default(), input)?;
        let only_increments = |change: &Change| {
            !change.effects.is_empty() && change.effects.iter().all(|(_, effect)| is_increment(effect))
        };
        if !increments.iter().all(only_increments) {
            return Err(DecodeError::Invalid("receipt: not an increment"));
        }
        Ok(Receipt { body, increments })
    }
}

/// An increment that several nodes took under the same key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Double {
    /// The amount that the request adds.
    pub amount: i128,
    /// The increments that the copies made, each with its slot. Ascending.
    pub copies: Vec<(SlotId, Seq)>,
}

impl Double {
    /// Returns the amount by which the slots count the increment too much; `None` if all copies are
    /// reset. `slots` are sorted. A copy whose slot is not among them counts as reset.
    pub(crate) fn excess(&self, slots: &[(SlotId, Slot)]) -> Option<i128> {
        let is_reset = |(id, seq): &&(SlotId, Seq)| {
            let slot = slots.binary_search_by_key(id, |(id, _)| *id);
            slot.ok().is_none_or(|index| slots[index].1.base.seq >= *seq)
        };
        let reset = self.copies.iter().filter(is_reset).count();
        let counted = self.copies.len() - reset;
        let wanted = usize::from(reset == 0);
        (counted > 0).then(|| self.amount.saturating_mul(counted as i128 - wanted as i128))
    }

    /// Adds the copies that another replica knows.
    pub(crate) fn join(mut self, other: Double) -> Double {
        self.copies.extend(other.copies);
        self.copies.sort_unstable();
        self.copies.dedup();
        self
    }

    /// Iterates over the deltas of the copies.
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.copies.iter().map(|(id, seq)| Dot::new(id.origin, *seq))
    }
}

impl Encode for Double {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_signed(out, self.amount);
        codec::put_varint(out, self.copies.len() as u64);
        for (id, seq) in &self.copies {
            out.extend_from_slice(&id.origin.0.to_be_bytes());
            codec::put_varint(out, id.birth);
            codec::put_varint(out, *seq);
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let amount = total(input)?;
        let mut copies = Vec::new();
        for _ in 0..input.count(COPY_BYTES_MIN)? {
            let id = SlotId { origin: OriginId(input.u64()?), birth: input.varint()? };
            copies.push((id, input.varint()?));
        }
        codec::ascending(&copies, |copy| *copy, "double: copies ascend")?;
        Ok(Double { amount, copies })
    }
}

/// Minimum number of bytes of an encoded copy.
const COPY_BYTES_MIN: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causal::cell::RunningTotal;

    #[test]
    fn an_increment_with_several_copies_counts_once_until_a_reset_has_seen_one() {
        let id = |origin| SlotId { origin: OriginId(origin), birth: 1 };
        let double = Double { amount: 5, copies: alloc::vec![(id(1), 3), (id(2), 4)] };
        let excess = |resets: [Seq; 2]| {
            let slot = |seq| Slot { base: RunningTotal { seq, total: 0 }, ..Slot::default() };
            double.excess(&[(id(1), slot(resets[0])), (id(2), slot(resets[1]))])
        };
        assert_eq!(excess([0, 0]), Some(5), "two copies count, one is wanted");
        assert_eq!(excess([2, 3]), Some(5), "earlier increments are reset");
        assert_eq!(excess([3, 0]), Some(5), "one copy counts, and none is wanted");
        assert_eq!(excess([9, 9]), None, "no copy counts");
    }
}

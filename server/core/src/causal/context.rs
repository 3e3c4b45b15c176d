//! Contexts: the state of one key that a client has seen.
//!
//! A write with a context removes only what the client had seen. A replica never trusts a context
//! beyond its own version vector, so a context from another node cannot remove more than the
//! replica has.
//!
//! Clients get a context as a token, with a checksum that is keyed by the cluster's secret.

use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Encode, Reader};
use crate::base::id::{Dot, OriginId, Seq};
use crate::causal::cell::{RunningTotal, SLOT_SEEN_BYTES_MIN, Slot, SlotId, SlotSeen};
use crate::causal::version_vector::{Anchors, VersionVector};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Maximum number of single deltas beside a vector. Beyond it, the lowest ones are dropped. This is
/// safe: a write then removes less.
pub const SINGLE_DOTS_MAX: usize = 64;
/// The first slot in a context that names the writes to a document's numbers and arrays. No run has
/// its origin.
const SUMMANDS: SlotSeen = summand(OriginId(0), 1);
/// Maximum number of origins with those. With more, a write waits for all that the context covers.
const SUMMANDS_MAX: usize = 16;

/// A set of deltas: all that a vector covers, and single ones beside it. This is a dotted version
/// vector (after Preguiça et al., 2010): a client may have seen its own delta of a node and not the
/// one before.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Seen {
    vector: VersionVector,
    /// Deltas that the vector does not cover, ascending.
    dots: Vec<Dot>,
}

impl Seen {
    /// Creates the set of all deltas that a vector covers.
    pub fn all_of(vector: &VersionVector) -> Seen {
        Seen { vector: vector.clone(), dots: Vec::new() }
    }

    /// Returns the vector.
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// Looks up the anchor of the vector. Returns false if it is not known.
    pub(crate) fn look_up(&mut self, anchors: &Anchors) -> bool {
        anchors.look_up(&mut self.vector)
    }

    /// Returns the single deltas beside the vector.
    pub fn dots(&self) -> &[Dot] {
        &self.dots
    }

    /// True if the delta is in the set.
    pub fn covers(&self, dot: Dot) -> bool {
        self.vector.covers(dot) || self.dots.binary_search(&dot).is_ok()
    }

    /// True if the set has all deltas that `vector` covers.
    pub fn includes(&self, vector: &VersionVector) -> bool {
        self.vector.includes(vector)
    }

    /// Returns the part of the set that `vector` covers.
    pub fn within(&self, vector: &VersionVector) -> Seen {
        let mut met = self.vector.clone();
        met.meet(vector);
        let dots = self.dots.iter().copied().filter(|dot| vector.covers(*dot)).collect();
        Seen { vector: met, dots }
    }

    /// Adds one delta.
    pub fn and(mut self, dot: Dot) -> Seen {
        if self.covers(dot) {
            return self;
        }
        let index = self.dots.partition_point(|other| *other < dot);
        self.dots.insert(index, dot);
        // A delta that follows the vector without a gap moves into the vector.
        while let Some(index) =
            self.dots.iter().position(|dot| dot.seq.checked_sub(1) == Some(self.vector.at(dot.origin)))
        {
            let next = self.dots.remove(index);
            self.vector.raise(next);
        }
        while self.dots.len() > SINGLE_DOTS_MAX {
            let first_other = self.dots.iter().position(|other| *other != dot).unwrap_or_default();
            self.dots.remove(first_other);
        }
        self
    }
}

impl Encode for Seen {
    fn encode(&self, out: &mut Vec<u8>) {
        self.vector.encode(out);
        codec::put_list(out, &self.dots);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let vector = VersionVector::decode(input)?;
        let dots: Vec<Dot> = input.list(DOT_BYTES_MIN)?;
        codec::ascending(&dots, |dot| *dot, "seen: dots ascend")?;
        let is_beside =
            |dot: &Dot| dot.seq.checked_sub(1).is_some_and(|before| vector.at(dot.origin) < before);
        if dots.len() <= SINGLE_DOTS_MAX && dots.iter().all(is_beside) {
            Ok(Seen { vector, dots })
        } else {
            Err(DecodeError::Invalid("seen: dots beside the vector"))
        }
    }
}

/// The state of one key that a client has seen.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Context {
    /// The deltas that the client has seen.
    pub seen: Seen,
    /// The counter's slots as they were read, ascending. For a document, see
    /// `Context::note_summands`. Empty for other types.
    pub slots: Vec<SlotSeen>,
}

impl Context {
    /// True if the client has seen the delta.
    pub fn covers(&self, dot: Dot) -> bool {
        self.seen.covers(dot)
    }

    /// Notes the last write of each origin to the numbers and arrays of a whole document that was
    /// read. A node that has these can take the document back, even if it lacks other deltas.
    ///
    /// They have the form of slots, after [`SUMMANDS`], so that earlier releases take the context.
    pub(crate) fn note_summands(&mut self, last: &BTreeMap<OriginId, Seq>) {
        if self.slots.is_empty() && last.len() <= SUMMANDS_MAX {
            self.slots.push(SUMMANDS);
            self.slots.extend(last.iter().map(|(origin, seq)| summand(*origin, *seq)));
        }
    }

    /// True if a replica has all increments and pushes that the client may have read in a document.
    pub(crate) fn has_summands_in(&self, vector: &VersionVector) -> bool {
        let Some((&SUMMANDS, summands)) = self.slots.split_first() else {
            return vector.includes(&self.seen.vector)
                && self.seen.dots.iter().all(|dot| vector.covers(*dot));
        };
        let mut dots = summands.iter().map(|slot| Dot::new(slot.id.origin, slot.last.seq));
        // The answer to a write has narrowed its context to what that node had.
        dots.all(|dot| vector.covers(dot) && self.covers(dot))
    }

    /// True if the client has seen some of the increments in a slot, and not the last one.
    pub(crate) fn divides(&self, id: SlotId, slot: Slot) -> bool {
        let open = id.birth.max(slot.base.seq + 1)..=slot.last.seq;
        let seen = self.seen.vector.at(id.origin);
        let is_open = |dot: &Dot| dot.origin == id.origin && open.contains(&dot.seq);
        seen < slot.last.seq && (open.contains(&seen) || self.seen.dots.iter().any(is_open))
    }
}

const fn summand(origin: OriginId, seq: Seq) -> SlotSeen {
    SlotSeen { id: SlotId { origin, birth: seq }, last: RunningTotal { seq, total: 0 } }
}

impl Encode for Context {
    fn encode(&self, out: &mut Vec<u8>) {
        self.seen.encode(out);
        codec::put_list(out, &self.slots);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let seen = Seen::decode(input)?;
        let slots: Vec<SlotSeen> = input.list(SLOT_SEEN_BYTES_MIN)?;
        codec::ascending(&slots, |slot| slot.id, "context: slots ascend")?;
        Ok(Context { seen, slots })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(origin: u64, seq: u64) -> Dot {
        Dot::new(OriginId(origin), seq)
    }

    #[test]
    fn a_single_delta_does_not_cover_those_before_it() {
        let seen = Seen::all_of(&[dot(1, 3)].into_iter().collect()).and(dot(1, 5));
        assert!(seen.covers(dot(1, 3)) && seen.covers(dot(1, 5)) && !seen.covers(dot(1, 4)));
        assert_eq!(Seen::from_bytes(&seen.to_bytes()), Ok(seen.clone()));
        let closed = seen.and(dot(1, 4));
        assert_eq!(closed, Seen::all_of(&[dot(1, 5)].into_iter().collect()), "the gap is closed");
    }

    #[test]
    fn the_lowest_single_deltas_are_dropped_at_the_limit() {
        let many = (0..100).fold(Seen::default(), |seen, n| seen.and(dot(7, 2 * n + 2)));
        assert_eq!(many.dots().len(), SINGLE_DOTS_MAX);
        assert!(many.covers(dot(7, 200)) && !many.covers(dot(7, 2)));
        let lower = many.clone().and(dot(1, 2));
        assert!(lower.covers(dot(1, 2)) && lower.dots().len() == SINGLE_DOTS_MAX, "the new delta is kept");
        assert_eq!(Seen::from_bytes(&many.to_bytes()), Ok(many));
    }

    #[test]
    fn a_set_can_be_limited_to_a_vector() {
        let seen = Seen::all_of(&[dot(1, 3)].into_iter().collect()).and(dot(2, 5)).and(dot(3, 9));
        let within = seen.within(&[dot(1, 2), dot(2, 7)].into_iter().collect());
        assert_eq!(within, Seen::all_of(&[dot(1, 2)].into_iter().collect()).and(dot(2, 5)));
    }
}

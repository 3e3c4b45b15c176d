//! Version vectors: the deltas that a replica has applied, as the highest sequence of each origin.
//!
//! A delta is counted only by [`VersionVector::advance`], which refuses every delta but the next
//! one of its origin.
//!
//! Each start of a node begins another origin, and most origins never make a delta again. So that
//! vectors stay short, a vector can name an [`Anchor`] in place of old origins. An anchor is a
//! delta that stands for everything its author had seen. A replica that has applied it has all of
//! that, and knows what it was. So anchors need no agreement, and they change no meaning: a vector
//! covers the same deltas with an anchor and without.

use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Encode, Reader};
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId, Seq};
use crate::base::lists::DotList;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;
use core::iter::successors;

/// Maximum number of origins in a shard: node starts and moves while one of its replicas is away. A
/// node that starts later refuses writes with 503 `origins_full`, until the absent node returns or
/// is removed. A peer's delta stays at the peer. `meridian_origins_max` shows the highest count.
pub const ORIGINS_MAX: usize = 1024;

/// The set of applied deltas: for each origin, all deltas up to a sequence.
#[derive(Clone, Default)]
pub struct VersionVector {
    /// The last deltas of the origins of which more is covered than the anchor's author had seen,
    /// ascending by origin.
    listed: DotList,
    anchor: Option<Arc<Anchor>>,
}

/// A delta that stands for everything its author had seen. It is the first one of its origin.
#[derive(Clone, Debug)]
pub struct Anchor {
    origin: OriginId,
    made: Hlc,
    /// The deltas that the author had seen. `None` if a decoded vector has named the anchor, and it
    /// was not looked up yet.
    past: Option<VersionVector>,
    /// Number of deltas in `past`.
    deltas: u64,
}

/// An anchor as it is stored, and sent to a replica that is repaired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnchorRecord {
    /// The origin of which the anchor is the first delta.
    pub origin: OriginId,
    /// The time at which the delta was made.
    pub made: Hlc,
    /// The deltas that the author had seen.
    pub past: VersionVector,
}

/// The anchors that a replica knows: those among the deltas that it has applied.
#[derive(Clone, Debug, Default)]
pub struct Anchors(BTreeMap<OriginId, Arc<Anchor>>);

impl Anchor {
    /// Returns the time at which the delta was made.
    pub(crate) fn made(&self) -> Hlc {
        self.made
    }

    /// Returns the name of the delta.
    pub fn dot(&self) -> Dot {
        Dot::new(self.origin, 1)
    }

    /// Returns what the author had seen.
    pub fn past(&self) -> &VersionVector {
        self.past.as_ref().expect("a known anchor")
    }
}

impl Anchors {
    /// Adds anchors, in any order. Returns false if one of them names an anchor that is missing.
    pub(crate) fn add(&mut self, mut records: Vec<AnchorRecord>) -> bool {
        while !records.is_empty() {
            let before = records.len();
            records.retain_mut(|AnchorRecord { origin, made, past }| {
                let is_known = self.look_up(past);
                if is_known {
                    let (past, deltas) = (past.clone(), past.deltas());
                    let anchor = Anchor { origin: *origin, made: *made, past: Some(past), deltas };
                    self.0.insert(*origin, Arc::new(anchor));
                }
                !is_known
            });
            if records.len() == before {
                return false;
            }
        }
        true
    }

    /// Returns an anchor.
    pub(crate) fn get(&self, origin: OriginId) -> Option<&Arc<Anchor>> {
        self.0.get(&origin)
    }

    /// Looks up the anchor that a decoded vector names. Until then the vector does not tell what
    /// its anchor covers. Returns false if the anchor is not known.
    pub(crate) fn look_up(&self, vector: &mut VersionVector) -> bool {
        vector.know_anchor(|origin| self.0.get(&origin))
    }

    /// Returns the anchor that covers most.
    pub(crate) fn greatest(&self) -> Option<&Arc<Anchor>> {
        self.0.values().max_by_key(|anchor| (anchor.deltas, anchor.origin))
    }

    /// Returns the anchors that a replica with the vector `have` does not know.
    pub(crate) fn after(&self, have: &VersionVector) -> Vec<AnchorRecord> {
        let unknown = self.0.values().filter(|anchor| !have.covers(anchor.dot()));
        let record = |anchor: &Arc<Anchor>| AnchorRecord {
            origin: anchor.origin,
            made: anchor.made,
            past: anchor.past().clone(),
        };
        unknown.map(record).collect()
    }
}

/// The error for a delta that is not the next one of its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{dot:?} is not the next delta of its origin: expected sequence {next}")]
pub struct NotNext {
    /// The delta that was offered.
    pub dot: Dot,
    /// The sequence that was expected.
    pub next: Seq,
}

impl VersionVector {
    /// Returns the number of applied deltas of `origin`.
    pub fn at(&self, origin: OriginId) -> Seq {
        let mut vector = self;
        loop {
            match (vector.listed_at(origin), vector.past()) {
                (0, Some(past)) => vector = past,
                (seq, _) => return seq,
            }
        }
    }

    /// True if the delta was applied.
    pub fn covers(&self, dot: Dot) -> bool {
        self.at(dot.origin) >= dot.seq
    }

    /// True if this vector covers everything that `other` covers. If the anchor of `other` is not
    /// known, the replica of this vector must have applied everything before each covered delta as
    /// well.
    pub fn includes(&self, other: &VersionVector) -> bool {
        other.later_than(self).next().is_none()
    }

    /// Counts the next delta of an origin.
    ///
    /// # Errors
    /// Returns [`NotNext`] for a gap or a repetition. The vector is then unchanged.
    pub fn advance(&mut self, dot: Dot) -> Result<(), NotNext> {
        let next = self.at(dot.origin).saturating_add(1);
        if dot.seq != next {
            return Err(NotNext { dot, next });
        }
        self.list(dot);
        Ok(())
    }

    /// Covers `dot` and everything before it, even if that leaves a gap.
    pub(crate) fn raise(&mut self, dot: Dot) {
        if !self.covers(dot) {
            self.list(dot);
        }
    }

    /// Lists a delta as the last one of its origin.
    fn list(&mut self, dot: Dot) {
        match self.listed.binary_search_by_key(&dot.origin, |last| last.origin) {
            Ok(at) => self.listed.set(at, dot),
            Err(at) => self.listed = DotList::joined(&self.listed[..at], Some(dot), &self.listed[at..]),
        }
    }

    /// Covers `dot` as well. A sequence of 0 names no delta and is ignored.
    pub(crate) fn cover(&mut self, dot: Dot) {
        if dot.seq > 0 {
            self.raise(dot);
        }
    }

    /// Adds everything that `other` covers. Only for a repair, which brings a complete state
    /// without gaps.
    pub(crate) fn join(&mut self, other: &VersionVector) {
        let anchored = |vector: &VersionVector| vector.anchor.as_ref().map_or(0, |anchor| anchor.deltas);
        let (mut joined, rest) =
            if anchored(other) > anchored(self) { (other.clone(), &*self) } else { (self.clone(), other) };
        let later: Vec<Dot> = rest.later_than(&joined).collect();
        later.into_iter().for_each(|dot| joined.raise(dot));
        *self = joined;
    }

    /// Returns the number of deltas that the vector covers.
    pub fn deltas(&self) -> u64 {
        let Some(anchor) = &self.anchor else {
            return self.listed().fold(0, |sum, dot| sum.wrapping_add(dot.seq));
        };
        let before = |origin| anchor.past.as_ref().map_or(0, |past| past.at(origin));
        self.listed().fold(anchor.deltas, |sum, dot| sum.wrapping_add(dot.seq - before(dot.origin)))
    }

    /// Keeps only what both vectors cover.
    pub fn meet(&mut self, other: &VersionVector) {
        let shared = self.anchors().find(|anchor| other.rests_on(anchor)).cloned();
        let above = self.above(shared.as_deref());
        let both = above.map(|dot| Dot::new(dot.origin, dot.seq.min(other.at(dot.origin))));
        let before = |origin| shared.as_ref().and_then(|shared| Some(shared.past.as_ref()?.at(origin)));
        let kept = both.filter(|dot| dot.seq > before(dot.origin).unwrap_or(0));
        *self = VersionVector { anchor: None, ..kept.collect() };
        self.anchor = shared;
    }

    /// Returns this vector without what it lists of one origin.
    pub fn without(&self, origin: OriginId) -> VersionVector {
        let listed = match self.listed.binary_search_by_key(&origin, |last| last.origin) {
            Ok(at) => DotList::joined(&self.listed[..at], None, &self.listed[at + 1..]),
            Err(_) => self.listed.clone(),
        };
        VersionVector { listed, anchor: self.anchor.clone() }
    }

    /// Iterates over the last delta of each origin. Without an anchor, the origins ascend.
    pub fn iter(&self) -> impl Iterator<Item = Dot> + '_ {
        self.above(None)
    }

    /// Iterates over the last deltas of the origins of which this vector covers more than `other`.
    pub(crate) fn later_than<'a>(&'a self, other: &'a VersionVector) -> impl Iterator<Item = Dot> + 'a {
        let shared = self.anchors().find(|anchor| other.rests_on(anchor));
        self.above(shared.map(|shared| &**shared)).filter(|dot| !other.covers(*dot))
    }

    /// Iterates over the last deltas of the listed origins, ascending by origin. They are all
    /// origins if there is no anchor.
    pub fn listed(&self) -> impl Iterator<Item = Dot> + '_ {
        self.listed.iter().copied()
    }

    /// True if the origin is listed.
    pub(crate) fn lists(&self, origin: OriginId) -> bool {
        self.listed_at(origin) > 0
    }

    /// Returns the sequence with which an origin is listed; 0 if it is not.
    pub(crate) fn listed_at(&self, origin: OriginId) -> Seq {
        let found = self.listed.binary_search_by_key(&origin, |dot| dot.origin);
        found.map_or(0, |at| self.listed[at].seq)
    }

    /// True if both have the same anchor, and this vector lists all that `earlier` lists.
    pub(crate) fn has_grown_from(&self, earlier: &VersionVector) -> bool {
        let name = |vector: &VersionVector| vector.anchor.as_ref().map(|anchor| anchor.origin);
        name(self) == name(earlier) && earlier.listed().all(|dot| self.listed_at(dot.origin) >= dot.seq)
    }

    /// Returns the number of listed origins.
    pub fn len(&self) -> usize {
        self.listed.len()
    }

    /// True if the vector covers nothing.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    // -- anchors ----------------------------------------------------------------------------------

    /// Returns the anchor.
    pub(crate) fn anchor(&self) -> Option<&Arc<Anchor>> {
        self.anchor.as_ref()
    }

    /// True if the vector names an anchor that was not looked up.
    pub(crate) fn is_partly_unknown(&self) -> bool {
        self.anchor.as_ref().is_some_and(|anchor| anchor.past.is_none())
    }

    /// Names an anchor in place of what its author had seen. This vector covers all of that, and
    /// the anchor itself.
    pub(crate) fn rest_on(&mut self, anchor: &Arc<Anchor>) {
        let listed: VersionVector = self.later_than(anchor.past()).collect();
        *self = VersionVector { anchor: Some(anchor.clone()), ..listed };
    }

    /// Returns the vector that covers an anchor, and what its author had seen.
    pub(crate) fn before(anchor: &Arc<Anchor>) -> VersionVector {
        let listed: VersionVector = [anchor.dot()].into_iter().collect();
        VersionVector { anchor: Some(anchor.clone()), ..listed }
    }

    /// Looks up the anchor of a decoded vector among those that this vector rests on. Returns false
    /// if it is not there.
    pub(crate) fn look_up_anchor(&self, vector: &mut VersionVector) -> bool {
        vector.know_anchor(|origin| self.anchors().find(|anchor| anchor.origin == origin))
    }

    /// Replaces an anchor of which only the name is known. Returns false if `find` does not find
    /// it.
    fn know_anchor<'a>(&mut self, find: impl FnOnce(OriginId) -> Option<&'a Arc<Anchor>>) -> bool {
        let Some(named) = self.anchor.as_mut().filter(|named| named.past.is_none()) else { return true };
        let known = find(named.origin);
        known.into_iter().for_each(|known| *named = known.clone());
        known.is_some()
    }

    /// Returns what the author of the anchor had seen.
    pub(crate) fn anchored_past(&self) -> VersionVector {
        self.past().cloned().unwrap_or_default()
    }

    /// Returns the same vector without an anchor.
    pub fn expanded(&self) -> VersionVector {
        if self.anchor.is_none() { self.clone() } else { self.iter().collect() }
    }

    fn past(&self) -> Option<&VersionVector> {
        self.anchor.as_ref()?.past.as_ref()
    }

    /// Iterates over the anchor, the anchor that it names, and so on.
    fn anchors(&self) -> impl Iterator<Item = &Arc<Anchor>> {
        successors(self.anchor.as_ref(), |anchor| anchor.past.as_ref()?.anchor.as_ref())
    }

    fn rests_on(&self, anchor: &Anchor) -> bool {
        self.anchors().any(|own| own.origin == anchor.origin)
    }

    /// Iterates over the last delta of each origin that this vector, or one of its anchors after
    /// `shared`, lists.
    fn above<'a>(&'a self, shared: Option<&'a Anchor>) -> impl Iterator<Item = Dot> + 'a {
        let is_shared =
            move |anchor: &Arc<Anchor>| shared.is_some_and(|shared| shared.origin == anchor.origin);
        let layers = successors(Some(self), move |vector| {
            vector.anchor.as_ref().filter(|anchor| !is_shared(anchor))?.past.as_ref()
        });
        let is_last = |dot: &Dot| self.anchor.is_none() || self.at(dot.origin) == dot.seq;
        layers.flat_map(VersionVector::listed).filter(is_last)
    }
}

/// Vectors are equal if they cover the same deltas.
impl PartialEq for VersionVector {
    fn eq(&self, other: &VersionVector) -> bool {
        let name = |vector: &VersionVector| vector.anchor.as_ref().map(|anchor| anchor.origin);
        if name(self) == name(other) {
            return *self.listed == *other.listed;
        }
        self.includes(other) && other.includes(self)
    }
}

impl Eq for VersionVector {}

impl FromIterator<Dot> for VersionVector {
    /// Builds the smallest vector that covers all these dots.
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut listed: Vec<Dot> = dots.into_iter().filter(|dot| dot.seq > 0).collect();
        listed.sort_unstable_by_key(|dot| (dot.origin, Reverse(dot.seq)));
        listed.dedup_by_key(|dot| dot.origin);
        VersionVector { listed: listed.into(), anchor: None }
    }
}

impl Encode for VersionVector {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.len() as u64);
        self.listed().for_each(|dot| dot.encode(out));
        out.push(u8::from(self.anchor.is_some()));
        self.anchor.iter().for_each(|anchor| out.extend_from_slice(&anchor.origin.0.to_be_bytes()));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let dots: Vec<Dot> = input.list(DOT_BYTES_MIN)?;
        codec::ascending(&dots, |dot| dot.origin, "version vector: origins ascend")?;
        let anchor = match input.u8()? {
            0 => None,
            1 => {
                let origin = OriginId(input.u64()?);
                Some(Arc::new(Anchor { origin, made: Hlc::default(), past: None, deltas: 0 }))
            }
            tag => return Err(DecodeError::Tag { what: "anchor", tag }),
        };
        Ok(VersionVector { listed: dots.into(), anchor })
    }
}

impl Encode for AnchorRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.origin.0.to_be_bytes());
        out.extend_from_slice(&self.made.0.to_be_bytes());
        self.past.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (origin, made) = (OriginId(input.u64()?), Hlc(input.u64()?));
        Ok(AnchorRecord { origin, made, past: VersionVector::decode(input)? })
    }
}

impl fmt::Debug for VersionVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let anchor = self.anchor.as_ref().map(|anchor| anchor.dot());
        f.debug_set().entries(self.listed()).entries(anchor.map(|dot| ("all before", dot))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use proptest::prelude::*;

    fn vector() -> impl Strategy<Value = VersionVector> {
        proptest::collection::vec((0..6u64, 1..6u64), 0..6)
            .prop_map(|dots| dots.into_iter().map(|(origin, seq)| Dot::new(OriginId(origin), seq)).collect())
    }

    /// Returns the version vectors of two replicas over time. Some of them rest on an anchor.
    fn histories() -> impl Strategy<Value = Vec<VersionVector>> {
        let step = (0..2usize, 0..6u64, 1..4u64, 0..3u8);
        proptest::collection::vec(step, 1..30).prop_map(|steps| {
            let mut anchors = Anchors::default();
            let mut replicas = [VersionVector::default(), VersionVector::default()];
            let mut seen = Vec::new();
            for (number, (at, origin, more, kind)) in (100..).zip(steps) {
                let other = replicas[1 - at].clone();
                let vector = &mut replicas[at];
                // Only one replica makes the deltas of an origin.
                let origin = OriginId(2 * origin + at as u64);
                vector.raise(Dot::new(origin, vector.at(origin) + more));
                match kind {
                    0 => vector.join(&other),
                    1 => {
                        let record =
                            AnchorRecord { origin: OriginId(number), made: Hlc(0), past: vector.clone() };
                        assert!(anchors.add(vec![record]));
                        vector.raise(Dot::new(OriginId(number), 1));
                        vector.rest_on(anchors.get(OriginId(number)).unwrap());
                    }
                    _ => {}
                }
                seen.push(vector.clone());
            }
            seen
        })
    }

    #[test]
    fn a_gap_and_a_repetition_are_refused() {
        let dot = |seq| Dot::new(OriginId(7), seq);
        let mut vector = VersionVector::default();
        assert_eq!(vector.advance(dot(2)), Err(NotNext { dot: dot(2), next: 1 }));
        assert_eq!(vector.advance(dot(1)), Ok(()));
        assert_eq!(vector.advance(dot(1)), Err(NotNext { dot: dot(1), next: 2 }));
        assert_eq!(vector.at(OriginId(7)), 1);
    }

    proptest! {
        #[test]
        fn an_anchor_changes_no_meaning(history in histories()) {
            for (a, b) in history.iter().flat_map(|a| history.iter().map(move |b| (a, b))) {
                let (plain_a, plain_b) = (a.expanded(), b.expanded());
                prop_assert!(plain_a.anchor.is_none() && *a == plain_a && a.deltas() == plain_a.deltas());
                prop_assert!(a.iter().all(|dot| plain_a.at(dot.origin) == dot.seq && a.at(dot.origin) == dot.seq));
                prop_assert_eq!(a.includes(b), plain_a.includes(&plain_b));
                prop_assert_eq!(a == b, plain_a == plain_b);
                let change = |change: fn(&mut VersionVector, &VersionVector), mut a: VersionVector, b| {
                    change(&mut a, b);
                    a.expanded()
                };
                for operation in [VersionVector::join, VersionVector::meet] {
                    let found = change(operation, a.clone(), b);
                    prop_assert_eq!(&*found.listed, &*change(operation, plain_a.clone(), &plain_b).listed);
                }
            }
        }

        #[test]
        fn meet_is_the_greatest_lower_bound(a in vector(), b in vector()) {
            let mut met = a.clone();
            met.meet(&b);
            prop_assert!(a.includes(&met) && b.includes(&met));
            for dot in a.iter().chain(b.iter()) {
                prop_assert_eq!(met.at(dot.origin), a.at(dot.origin).min(b.at(dot.origin)));
            }
        }

        #[test]
        fn vectors_are_decoded_as_they_were_encoded(a in vector()) {
            prop_assert_eq!(VersionVector::from_bytes(&a.to_bytes()), Ok(a));
        }

        #[test]
        fn only_canonical_bytes_are_accepted(bytes in proptest::collection::vec(0..4u8, 0..40)) {
            if let Ok(vector) = VersionVector::from_bytes(&bytes) {
                prop_assert_eq!(vector.to_bytes(), bytes);
            }
        }
    }
}

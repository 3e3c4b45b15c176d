//! Frontiers: the newest deltas of a replica.
//!
//! Deltas are applied in causal order. So a replica that has applied the deltas of another one's
//! frontier has applied everything that the other had. A frontier is mostly one or two dots, where
//! a version vector has one for each origin. Sessions and the cursors of feeds consist of
//! frontiers.
//!
//! A frontier may have more dots than necessary: some of them are in the past of others. It never
//! has fewer.

use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Reader};
use crate::base::id::Dot;
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// The applied deltas that no other applied delta has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    /// The dots, ascending. Each is the last one of its origin.
    dots: SmallVec<Dot, 2>,
}

impl Frontier {
    /// Returns the frontier of a replica whose version vector is `vector`. `seen` covers deltas
    /// that other deltas have seen; if it does not cover all of them, the frontier has more dots
    /// than necessary.
    pub fn new(vector: &VersionVector, seen: &VersionVector) -> Frontier {
        let mut dots: SmallVec<_, _> = vector.later_than(seen).collect();
        dots.sort_unstable();
        Frontier { dots }
    }

    /// Drops the dots that a delta has seen.
    pub(crate) fn forget(&mut self, seen: &VersionVector) {
        self.dots.retain(|dot| !seen.covers(*dot));
    }

    /// Creates the frontier that a peer has sent with its version vector.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if these dots cannot be the frontier.
    pub(crate) fn decode(vector: &VersionVector, input: &mut Reader<'_>) -> Result<Frontier, DecodeError> {
        let dots: Vec<Dot> = input.list(DOT_BYTES_MIN)?;
        codec::ascending(&dots, |dot| *dot, "frontier: dots ascend")?;
        let are_last = dots.iter().all(|dot| vector.at(dot.origin) == dot.seq);
        if !are_last || dots.is_empty() != vector.is_empty() {
            return Err(DecodeError::Invalid("frontier: not of this version vector"));
        }
        Ok(Frontier { dots: dots.into() })
    }

    /// Adds a delta that has just been applied.
    pub fn add(&mut self, delta: &Delta) {
        self.dots.retain(|dot| !delta.has_seen(*dot));
        let index = self.dots.partition_point(|dot| *dot < delta.dot);
        self.dots.insert(index, delta.dot);
    }

    /// Merges the frontier of another replica into that of a replica with the version vector
    /// `mine`. `theirs` is the version vector of the other one.
    pub(crate) fn merge(&mut self, other: &Frontier, mine: &VersionVector, theirs: &VersionVector) {
        self.dots.retain(|dot| !theirs.covers(*dot) || other.dots.contains(dot));
        self.dots.extend(other.dots.iter().copied().filter(|dot| !mine.covers(*dot)));
        self.dots.sort_unstable();
    }

    /// Returns the dots, ascending.
    pub fn dots(&self) -> &[Dot] {
        &self.dots
    }
}

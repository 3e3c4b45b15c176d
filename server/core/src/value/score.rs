//! The scores of a sorted set, and the places that they give to its members.

use crate::base::path::{Field, PathKind};
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use sha2::{Digest as _, Sha256};
use smallvec::SmallVec;

/// Number of bytes of a member that its name has at most. The name of a longer member ends with a
/// hash, and its register holds the rest.
pub const NAMED_BYTES_MAX: usize = 1024;

const SIGN: u64 = 1 << 63;

/// A float that is neither NaN nor -0. Its bits are stored so that they sort like the numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score(u64);

impl Score {
    /// The score 0.
    pub const ZERO: Score = Score(SIGN);

    /// Converts a float. Returns `None` for NaN.
    pub fn new(number: f64) -> Option<Score> {
        let bits = (number + 0.0).to_bits();
        (!number.is_nan()).then_some(Score(if bits & SIGN == 0 { bits | SIGN } else { !bits }))
    }

    /// Returns the float.
    pub fn get(self) -> f64 {
        f64::from_bits(if self.0 & SIGN == 0 { !self.0 } else { self.0 & !SIGN })
    }

    /// Returns bytes that sort like the scores.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Decodes what [`Score::to_bytes`] returns.
    pub fn from_bytes(bytes: [u8; 8]) -> Option<Score> {
        let score = Score(u64::from_be_bytes(bytes));
        (Score::new(score.get()) == Some(score)).then_some(score)
    }
}

impl fmt::Debug for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// The score that a write keeps: its own, or the present one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The higher one.
    Highest,
    /// The lower one.
    Lowest,
}

impl Keep {
    /// Returns the score that is kept.
    pub fn of(self, one: Score, other: Score) -> Score {
        if self == Keep::Highest { one.max(other) } else { one.min(other) }
    }
}

/// The content of a member's register. It is text, so that an inspection shows it: the score, a
/// word for its rule, and on a second line the rest of a long member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScoreText<'a> {
    pub(crate) score: Score,
    pub(crate) keep: Option<Keep>,
    /// True if the member had this score already. WATCH does not notice such a write.
    pub(crate) is_again: bool,
    /// The bytes of the member after [`NAMED_BYTES_MAX`].
    pub(crate) rest: &'a [u8],
}

impl<'a> ScoreText<'a> {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let word = match self.keep {
            Some(Keep::Highest) => " highest",
            Some(Keep::Lowest) => " lowest",
            None if self.is_again => " again",
            None => "",
        };
        let mut bytes = format!("{:?}{word}", self.score).into_bytes();
        bytes.extend((!self.rest.is_empty()).then_some(b'\n'));
        bytes.extend_from_slice(self.rest);
        bytes
    }

    pub(crate) fn parse(bytes: &'a [u8]) -> Option<ScoreText<'a>> {
        let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
        let first = str::from_utf8(lines.next()?).ok()?;
        let (number, word) = first.split_once(' ').unwrap_or((first, ""));
        let keep = match word {
            "highest" => Some(Keep::Highest),
            "lowest" => Some(Keep::Lowest),
            "again" | "" => None,
            _ => return None,
        };
        let score = Score::new(number.parse().ok()?)?;
        Some(ScoreText { score, keep, is_again: word == "again", rest: lines.next().unwrap_or_default() })
    }
}

/// Returns the name under which a member is stored.
pub fn name_of(member: &[u8]) -> Field {
    let name = match member.split_at_checked(NAMED_BYTES_MAX) {
        Some((first, [_, ..])) => Field::from_bytes(&[first, &Sha256::digest(member)].concat()),
        _ => Field::from_bytes(member),
    };
    name.expect("the name is shorter than a field's limit")
}

/// A place in an order: a score and a name, an id, or a bound between two elements.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(SmallVec<u8, 32>);

impl Place {
    /// Returns the place of a member.
    pub fn of(score: Score, member: &[u8]) -> Place {
        Place::named(score, name_of(member).as_bytes())
    }

    pub(crate) fn named(score: Score, name: &[u8]) -> Place {
        let mut place = Place::from_bytes(&score.to_bytes());
        place.0.extend(name);
        place
    }

    /// Returns the place of an element. Only a sorted set is in the order of scores.
    pub(crate) fn of_element(kind: PathKind, score: Score, name: &[u8]) -> Place {
        if kind == PathKind::Sorted { Place::named(score, name) } else { Place::from_bytes(name) }
    }

    /// Returns the bound before all members with a score.
    pub fn before(score: Score) -> Place {
        Place::named(score, &[])
    }

    /// Returns the bound after all members with a score.
    pub fn after(score: Score) -> Place {
        Place::from_bytes(&(score.0 + 1).to_be_bytes())
    }

    /// Returns the bound right after this place.
    pub fn next(mut self) -> Place {
        self.0.push(0);
        self
    }

    /// Takes any bytes as a bound.
    pub fn from_bytes(bytes: &[u8]) -> Place {
        Place(SmallVec::from(bytes))
    }

    /// Returns bytes that sort like the places.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the score and the name; `None` if this cannot be the place of a member.
    pub(crate) fn split(&self) -> Option<(Score, &[u8])> {
        let (score, name) = self.0.split_first_chunk()?;
        Some((Score::from_bytes(*score)?, name))
    }

    /// Returns the shortest bound that is greater than an earlier place, and not greater than this.
    pub(crate) fn shortened(&self, earlier: &Place) -> Place {
        let common = self.0.iter().zip(&earlier.0).take_while(|(one, other)| one == other).count();
        Place::from_bytes(&self.0[..=common])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn places_sort_like_scores_and_texts_keep_them(one: u64, other: u64, rest: Vec<u8>) {
            let [one, other] = [one, other].map(f64::from_bits);
            prop_assume!(!one.is_nan() && !other.is_nan());
            let [score, second] = [one, other].map(|number| Score::new(number).unwrap());
            prop_assert_eq!(Some(Place::before(score).cmp(&Place::before(second))), one.partial_cmp(&other));
            prop_assert!(Place::of(score, &rest).next() < Place::after(score));
            prop_assert_eq!(Score::from_bytes(score.to_bytes()).map(Score::get), Some(one));
            let text = ScoreText { score, keep: Some(Keep::Lowest), is_again: false, rest: &rest };
            let bytes = text.to_bytes();
            prop_assert_eq!(ScoreText::parse(&bytes), Some(text));
        }
    }

    #[test]
    fn zero_has_no_sign_and_nan_is_no_score() {
        assert_eq!([-0.0, 0.0, f64::NAN].map(Score::new), [Some(Score::ZERO), Some(Score::ZERO), None]);
    }
}

//! Sorted sets in JSON.

use crate::name;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Whole scores below this are written without a fraction.
const WHOLE_MAX: f64 = (1_u64 << 53) as f64;

/// A score. JSON has no infinities, so they are the strings `"inf"` and `"-inf"`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Score(pub f64);

/// A member of a sorted set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScoredMember {
    /// The member, as [text](crate::name).
    pub member: String,
    /// Its score.
    pub score: Score,
    /// In a page in the order of scores, the number of members before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u64>,
}

/// A page of a sorted set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SortedPage {
    /// The members, in the order that was asked for.
    pub members: Vec<ScoredMember>,
    /// Number of members between `min` and `max`.
    pub count: u64,
    /// The cursor of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The place of one member.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberRank {
    /// Its score.
    pub score: Score,
    /// Number of members before it.
    pub rank: u64,
}

impl ScoredMember {
    /// Creates a member without a rank.
    pub fn new(member: &[u8], score: f64) -> ScoredMember {
        ScoredMember { member: name::to_text(member).into(), score: Score(score), rank: None }
    }
}

impl SortedPage {
    /// Creates a page whose first member has this rank, if it has ranks.
    pub fn new(
        mut members: Vec<ScoredMember>,
        rank: Option<u64>,
        count: u64,
        next: Option<String>,
    ) -> SortedPage {
        members.iter_mut().zip(0..).for_each(|(member, at)| member.rank = rank.map(|first| first + at));
        SortedPage { members, count, next }
    }
}

impl MemberRank {
    /// Creates a place.
    pub fn new(score: f64, rank: u64) -> MemberRank {
        MemberRank { score: Score(score), rank }
    }
}

impl Score {
    /// Parses a number, or an infinity like `-inf`. Returns `None` for a number that is too large.
    pub fn parse(text: &str) -> Option<Score> {
        let number: f64 = text.trim().parse().ok()?;
        let is_too_large = number.is_infinite() && text.contains(|it: char| it.is_ascii_digit());
        (!number.is_nan() && !is_too_large).then_some(Score(number))
    }
}

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            number if !number.is_finite() => out.collect_str(&number),
            number if number.fract() == 0.0 && number.abs() < WHOLE_MAX => out.serialize_i64(number as i64),
            number => out.serialize_f64(number),
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Score, D::Error> {
        from.deserialize_any(ScoreVisitor)
    }
}

struct ScoreVisitor;

impl Visitor<'_> for ScoreVisitor {
    type Value = Score;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a number, "inf" or "-inf""#)
    }

    fn visit_i64<E>(self, number: i64) -> Result<Score, E> {
        Ok(Score(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Score, E> {
        Ok(Score(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Score, E> {
        Ok(Score(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Score, E> {
        let infinity = Score::parse(text).filter(|score| score.0.is_infinite());
        infinity.ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_come_back_from_json_bit_for_bit() {
        let texts =
            ["13", "0.1", r#""-inf""#, "1e+300", "5e-324", "0.9721317471273331", "1798272829.3372731"];
        for text in texts {
            let score: Score = serde_json::from_str(text).unwrap();
            assert_eq!(Some(score), Score::parse(text.trim_matches('"')));
            assert_eq!(
                serde_json::from_str::<Score>(&serde_json::to_string(&score).unwrap()).unwrap(),
                score
            );
        }
        assert_eq!(serde_json::to_string(&[Score(13.0), Score(f64::INFINITY)]).unwrap(), r#"[13,"inf"]"#);
        for text in [r#""nan""#, r#""1""#, "null", "1e400"] {
            assert!(serde_json::from_str::<Score>(text).is_err(), "{text}");
        }
    }
}

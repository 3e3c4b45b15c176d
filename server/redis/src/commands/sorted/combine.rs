//! Unions, intersections and differences of sorted sets. The members of a set have the score 1.

use super::replies;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{self, count, integer, is};
use crate::commands::values::{self, ALL_RANKS};
use crate::error::Error;
use crate::float;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::Member;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::sorted::Scored;
use meridian_core::value::score::Score;
use std::collections::BTreeMap;
use std::ops::Range;

/// Number of members that ZINTERCARD reads before it looks at its limit.
const COUNTED_AT_ONCE: u64 = 128;

/// One of the keys that are combined.
struct Operand<'a> {
    name: &'a Name,
    size: usize,
    weight: f64,
}

/// The options after the keys.
struct CombineOptions {
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
    /// The number at which ZINTERCARD stops; 0 for none.
    limit: u64,
}

/// Runs ZUNION, ZINTER and ZDIFF, their forms with STORE, and ZINTERCARD.
pub(crate) fn combine(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let name = arguments::name(words);
    let (target, sources) = keys.split_at(name.ends_with("store").into());
    if integer(&words[1 + target.len()])? < 1 {
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    } else if sources.is_empty() {
        return Err(Error::SYNTAX);
    }
    let mut operands = sources.iter().map(|name| Operand::open(call, name)).collect::<Result<Vec<_>, _>>()?;
    let options = CombineOptions::parse(&name, &words[2 + keys.len()..], &mut operands)?;
    let is_difference = name.starts_with("zdiff");
    if !is_difference {
        // The order of a sum of floats is that of Redis.
        operands.sort_by_key(|operand| operand.size);
    }
    if name == "zintercard" {
        return count_common(call, &operands, options.limit).map(Reply::count);
    }
    let mut found: BTreeMap<Vec<u8>, f64> = operands[0].members(call, ALL_RANKS)?.into_iter().collect();
    for operand in &operands[1..] {
        if name.starts_with("zunion") {
            for (member, score) in operand.members(call, ALL_RANKS)? {
                found
                    .entry(member)
                    .and_modify(|sum| *sum = (options.aggregate)(*sum, score))
                    .or_insert(score);
            }
            continue;
        }
        let mut scores = operand.scores(call, found.keys())?.into_iter();
        found.retain(|_, sum| {
            let score = scores.next().flatten();
            *sum = score.map_or(*sum, |score| (options.aggregate)(*sum, score));
            score.is_none() == is_difference
        });
    }
    let scored = |(member, score)| Scored { member, score: Score::new(score).unwrap_or(Score::ZERO) };
    let mut members: Vec<Scored> = found.into_iter().map(scored).collect();
    members.sort_by_key(|scored| scored.score);
    match target {
        [target] => {
            let event = arguments::among(words, &["zdiffstore", "zinterstore", "zunionstore"]);
            values::store(call, target, (members.len(), event), |call| {
                values::set_sorted(call, target, members, Lifetime::Usual)
            })
        }
        _ => Ok(replies::members(members, options.with_scores)),
    }
}

/// Counts the members of the first operand that all others have, up to a limit unless it is 0.
fn count_common(call: &mut Call<'_>, operands: &[Operand<'_>], limit: u64) -> Result<usize, Error> {
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let (mut read, mut count) = (0, 0);
    while read < operands[0].size && count < limit {
        let mut common = operands[0].members(call, read as u64..read as u64 + COUNTED_AT_ONCE)?;
        read += common.len().max(1);
        for operand in &operands[1..] {
            let mut scores = operand.scores(call, common.iter().map(|(member, _)| member))?.into_iter();
            common.retain(|_| scores.next().flatten().is_some());
        }
        count += common.len();
    }
    Ok(count.min(limit))
}

/// Returns 0 for NaN, as Redis does for the sum of opposite infinities.
fn or_zero(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}

impl CombineOptions {
    fn parse(name: &str, mut words: &[Vec<u8>], operands: &mut [Operand<'_>]) -> Result<Self, Error> {
        let only_counts = name == "zintercard";
        let has_weights = !only_counts && !name.starts_with("zdiff");
        let sum: fn(f64, f64) -> f64 = |one, other| or_zero(one + other);
        let mut options = CombineOptions { aggregate: sum, with_scores: false, limit: 0 };
        while let Some(word) = words.split_off_first() {
            if is(word, "weights") && has_weights {
                for (operand, word) in words
                    .split_off(..operands.len())
                    .map(|it| operands.iter_mut().zip(it))
                    .ok_or(Error::SYNTAX)?
                {
                    operand.weight =
                        float::parse(word).ok_or(Error::of("ERR weight value is not a float"))?;
                }
            } else if is(word, "aggregate") && has_weights {
                let word = words.split_off_first().ok_or(Error::SYNTAX)?;
                let known = [("sum", sum), ("min", f64::min), ("max", f64::max)];
                options.aggregate =
                    known.into_iter().find(|(name, _)| is(word, name)).ok_or(Error::SYNTAX)?.1;
            } else if is(word, "withscores") && !only_counts && !name.ends_with("store") {
                options.with_scores = true;
            } else if is(word, "limit") && only_counts {
                options.limit =
                    count(words.split_off_first().ok_or(Error::SYNTAX)?, 0, "ERR LIMIT can't be negative")?;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }
}

impl<'a> Operand<'a> {
    fn open(call: &mut Call<'_>, name: &'a Name) -> Result<Operand<'a>, Error> {
        call.may_read(name)?;
        let size = call.read(name, |key, budget| match key.plain_type() {
            None => Ok(0),
            Some(PlainType::Set | PlainType::Sorted) => values::count(key, budget),
            Some(_) => Err(Error::WRONG_TYPE),
        })?;
        Ok(Operand { name, size, weight: 1.0 })
    }

    /// Returns the members with these ranks, or all of a set, with their weighted scores.
    fn members(&self, call: &mut Call<'_>, ranks: Range<u64>) -> Result<Vec<(Vec<u8>, f64)>, Error> {
        call.read(self.name, |key, budget| {
            Ok(match key.plain_type() {
                Some(PlainType::Set) => values::members(key, budget)?
                    .iter()
                    .map(|it| (it.as_bytes().into(), self.weight))
                    .collect(),
                Some(PlainType::Sorted) => {
                    let weighted = |it: Scored| (it.member, or_zero(it.score.get() * self.weight));
                    let ranking = key.ranking()?;
                    values::ranked(&ranking, ranks.start..ranks.end.min(ranking.count()), budget)?
                        .into_iter()
                        .map(weighted)
                        .collect()
                }
                _ => Vec::new(),
            })
        })
    }

    /// Returns the weighted score of each of these members that the key has.
    fn scores<'m>(
        &self,
        call: &mut Call<'_>,
        members: impl Iterator<Item = &'m Vec<u8>>,
    ) -> Result<Vec<Option<f64>>, Error> {
        call.read(self.name, |key, budget| {
            let score = |member: &Vec<u8>| {
                budget.spend(1, member.len())?;
                Ok(match (key.plain_type(), Member::from_bytes(member)) {
                    (Some(PlainType::Sorted), _) => key.score(member)?.map(|score| score.get() * self.weight),
                    (Some(PlainType::Set), Ok(member)) => key.has_member(&member)?.then_some(self.weight),
                    _ => None,
                })
            };
            members.map(score).collect()
        })
    }
}

//! The commands that read single members, or their number.

use super::replies;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{self, integer, is};
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::plain_key::PlainType;
use meridian_core::score::Place;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of members that ZRANDMEMBER draws with repetitions.
const DRAWS_MAX: u64 = 100_000;

/// Number of calls of ZRANDMEMBER. It keeps those of one millisecond apart.
static CALLS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn zcard(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(call.read_as(&keys[0], PlainType::Sorted, values::count)?.unwrap_or(0)))
}

/// Runs ZSCORE and ZMSCORE.
pub(crate) fn zscore(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let members = &words[2..];
    let scores = call.read_as(&keys[0], PlainType::Sorted, |key, budget| {
        budget.spend(members.len(), 0)?;
        members
            .iter()
            .map(|member| Ok(key.score(member)?.map_or(Reply::Null, |it| Reply::double(it.get()))))
            .collect()
    })?;
    let mut scores = scores.unwrap_or_else(|| vec![Reply::Null; members.len()]);
    Ok(if is(&words[0], "zscore") { scores.remove(0) } else { Reply::Array(scores) })
}

/// Runs ZRANK and ZREVRANK.
pub(crate) fn zrank(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let with_score = match &words[3..] {
        [] => false,
        [option] => is(option, "withscore").then_some(true).ok_or(Error::SYNTAX)?,
        _ => return Err(Error::arity(&arguments::name(words))),
    };
    let found = call.read_as(&keys[0], PlainType::Sorted, |key, _| {
        let Some(score) = key.score(&words[2])? else { return Ok(None) };
        let ranking = key.ranking()?;
        let rank = ranking.rank(&Place::of(score, &words[2]))?;
        let rank = if is(&words[0], "zrank") { rank } else { ranking.count().saturating_sub(rank + 1) };
        Ok(Some((Reply::Integer(rank.cast_signed()), score)))
    })?;
    Ok(match found.flatten() {
        Some((rank, score)) if with_score => Reply::Array(vec![rank, Reply::double(score.get())]),
        Some((rank, _)) => rank,
        None if with_score => Reply::NullArray,
        None => Reply::Null,
    })
}

pub(crate) fn zrandmember(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let count = words.get(2).map(|word| integer(word)).transpose()?;
    let with_scores = match words.get(3..).unwrap_or_default() {
        [] => false,
        [option] if is(option, "withscores") => true,
        _ => return Err(Error::SYNTAX),
    };
    let (wanted, repeats) = count.map_or((1, false), |count| (count.unsigned_abs(), count < 0));
    if repeats && wanted > DRAWS_MAX {
        return Err(Error::limit("ERR value is out of range: the limit is 100000 members"));
    }
    let seed = xxh3_64_with_seed(&CALLS.fetch_add(1, Ordering::Relaxed).to_le_bytes(), call.seed(&keys[0])?);
    let drawn = call.read_as(&keys[0], PlainType::Sorted, |key, budget| {
        let ranking = key.ranking()?;
        let all = ranking.count();
        if !repeats && wanted >= all {
            return values::ranked(&ranking, 0..all, budget);
        }
        // A shuffle of all ranks that stops early. `moved` has those that are not in their place.
        let (mut moved, mut drawn) = (BTreeMap::new(), Vec::new());
        for draw in 0..wanted {
            let first = if repeats { 0 } else { draw };
            let mut rank = first + xxh3_64_with_seed(&draw.to_le_bytes(), seed) % (all - first).max(1);
            if !repeats {
                rank = moved.insert(rank, moved.get(&first).copied().unwrap_or(first)).unwrap_or(rank);
            }
            drawn.append(&mut values::ranked(&ranking, rank..rank + 1, budget)?);
        }
        Ok(drawn)
    })?;
    let mut drawn = drawn.unwrap_or_default();
    Ok(if count.is_some() {
        replies::members(drawn, with_scores)
    } else {
        drawn.pop().map(|it| it.member).into()
    })
}

//! The commands that read single members, or their number.

use super::replies;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{self, Draw, is};
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::query::plain_key::PlainType;
use meridian_core::value::score::Place;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
    let Draw { is_single, wanted, repeats, with_values } = Draw::parse(words, Some("withscores"))?;
    let seed = call.fresh_seed(keys[0].shard)?;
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
    Ok(if is_single { drawn.pop().map(|it| it.member).into() } else { replies::members(drawn, with_values) })
}

//! The commands that add members, and that remove them by name or from an end.

use super::replies;
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{count, float, is, multi_pop, timeout};
use crate::commands::values;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::elements::TRIMMED_MAX;
use meridian_core::types::sorted::{Scored, SortedOp};
use meridian_core::value::score::{Keep, Score};
use std::collections::BTreeMap;
use std::ops::Range;

const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];

/// Runs ZADD and ZINCRBY.
pub(crate) fn zadd(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let options = words[2..].iter().take_while(|word| OPTIONS.iter().any(|option| is(word, option))).count();
    let (options, rest) = words[2..].split_at(options);
    let [nx, xx, gt, lt, ch, incr] = OPTIONS.map(|option| options.iter().any(|word| is(word, option)));
    let incr = incr || is(&words[0], "zincrby");
    let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else { return Err(Error::SYNTAX) };
    if nx && xx {
        return Err(Error::of("ERR XX and NX options at the same time are not compatible"));
    } else if nx && (gt || lt) || gt && lt {
        return Err(Error::of("ERR GT, LT, and/or NX options at the same time are not compatible"));
    } else if incr && pairs.len() > 1 {
        return Err(Error::of("ERR INCR option supports a single increment-element pair"));
    }
    let numbers = pairs.iter().map(|[number, _]| float(number)).collect::<Result<Vec<_>, _>>()?;
    pairs.iter().try_for_each(|[_, member]| call.terms.check_value(member.len()))?;
    call.budget.spend(pairs.len(), words.iter().map(Vec::len).sum())?;
    // Without options, the write itself tells which members are new. An event needs to know if a
    // score changes, too.
    let needs_scores = !options.is_empty() || call.writer().wants_events();
    let asked = pairs.iter().filter(|_| incr || needs_scores);
    let scores = call.prepare(&keys[0], PlainType::Sorted, |key, _| {
        asked
            .filter_map(|[_, member]| {
                Some(key.score(member).transpose()?.map(|it| (member, it)).map_err(Error::from))
            })
            .collect()
    })?;
    let mut scores: BTreeMap<&Vec<u8>, Score> = scores.unwrap_or_default();
    let keep = gt.then_some(Keep::Highest).or(lt.then_some(Keep::Lowest));
    let (mut ops, mut updated, mut last) = (Vec::new(), 0, Reply::Null);
    for ([_, member], number) in pairs.iter().zip(numbers) {
        let old = scores.get(member).copied();
        if if old.is_some() { nx } else { xx } {
            continue;
        }
        let number = old.filter(|_| incr).map_or(number, |old| old.get() + number);
        let new = Score::new(number).ok_or(Error::of("ERR resulting score is not a number (NaN)"))?;
        if old.zip(keep).is_some_and(|(old, keep)| keep.of(old, new) == old) {
            continue;
        }
        updated += usize::from(old.is_some_and(|old| old != new));
        if incr {
            last = Reply::double(number);
        } else if needs_scores {
            scores.insert(member, new);
        }
        ops.push(if incr {
            SortedOp::Advance(member.clone(), new)
        } else {
            SortedOp::Score(member.clone(), new, keep)
        });
    }
    let added = values::change_sorted(call, &keys[0], ops, Lifetime::Usual)?;
    if added + updated > 0 {
        call.notify(&keys[0], if incr { "zincr" } else { "zadd" });
    }
    Ok(if incr { last } else { Reply::count(added + if ch { updated } else { 0 }) })
}

pub(crate) fn zrem(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.budget.spend(words.len() - 2, 0)?;
    call.prepare(&keys[0], PlainType::Sorted, |_, _| Ok(()))?;
    let removed = remove(call, &keys[0], words[2..].iter())?;
    call.notify_removal(&keys[0], "zrem", removed)?;
    Ok(Reply::count(removed))
}

/// Removes members. Returns the number of those that the set had.
pub(super) fn remove<'a>(
    call: &mut Call<'_>,
    name: &Name,
    members: impl Iterator<Item = &'a Vec<u8>>,
) -> Result<usize, Error> {
    values::change_sorted(call, name, members.cloned().map(SortedOp::Remove).collect(), Lifetime::Usual)
}

/// Removes members with one write if they are most of the set. Returns false if it has not.
pub(super) fn wipe_ranks(call: &mut Call<'_>, name: &Name, ranks: &Range<u64>) -> Result<bool, Error> {
    let wipe = vec![SortedOp::WipeRanks(ranks.start, ranks.end)];
    Ok(values::change_sorted(call, name, wipe, Lifetime::Usual)? > 0)
}

/// Runs ZPOPMIN and ZPOPMAX.
pub(crate) fn zpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let wanted = match &words[2..] {
        [] => None,
        [word] => Some(count(word, 0, "ERR value is out of range, must be positive")?),
        _ => return Err(Error::SYNTAX),
    };
    let popped = pop(call, &keys[0], wanted.unwrap_or(1), is(&words[0], "zpopmax"))?;
    Ok(match wanted {
        Some(_) => replies::members(popped, true),
        None => {
            Reply::Array(popped.into_iter().flat_map(|it| <[Reply; 2]>::from(replies::pair(it))).collect())
        }
    })
}

/// Runs BZPOPMIN and BZPOPMAX.
pub(crate) fn bzpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    timeout(&words[words.len() - 1])?;
    for name in keys {
        if let Some((member, score)) = pop(call, name, 1, is(&words[0], "bzpopmax"))?.pop().map(replies::pair)
        {
            return Ok(Reply::Array(vec![Reply::bulk(name.key.as_bytes()), member, score]));
        }
    }
    Ok(Reply::NullArray)
}

/// Runs ZMPOP and BZMPOP.
pub(crate) fn zmpop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (end, wanted) = multi_pop(words, keys.len(), ["min", "max"])?;
    for name in keys {
        let popped = pop(call, name, wanted, end == 1)?;
        if !popped.is_empty() {
            let pairs =
                popped.into_iter().map(|it| Reply::Array(<[Reply; 2]>::from(replies::pair(it)).into()));
            return Ok(Reply::Array(vec![Reply::bulk(name.key.as_bytes()), Reply::Array(pairs.collect())]));
        }
    }
    Ok(Reply::NullArray)
}

/// Removes at most `wanted` members from an end, and returns them from that end on.
fn pop(call: &mut Call<'_>, name: &Name, wanted: u64, is_highest: bool) -> Result<Vec<Scored>, Error> {
    call.may_read(name)?;
    let popped = call.prepare(name, PlainType::Sorted, |key, budget| {
        let ranking = key.ranking()?;
        let (all, wanted) = (ranking.count(), wanted.min(ranking.count()));
        let ranks = if is_highest { all - wanted..all } else { 0..wanted };
        Ok((values::ranked(&ranking, ranks.clone(), budget)?, ranks))
    })?;
    let (mut popped, ranks) = popped.unwrap_or_default();
    if popped.len() as u64 <= TRIMMED_MAX || !wipe_ranks(call, name, &ranks)? {
        remove(call, name, popped.iter().map(|scored| &scored.member))?;
    }
    call.notify_removal(name, if is_highest { "zpopmax" } else { "zpopmin" }, popped.len())?;
    if is_highest {
        popped.reverse();
    }
    Ok(popped)
}

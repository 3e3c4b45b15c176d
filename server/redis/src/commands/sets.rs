//! The commands on sets.

use super::arguments::{self, integer, is};
use super::values;
use crate::call::{Budget, Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::Member;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::set::SetOp;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of members, besides those that it pops, among which SPOP chooses. In a larger set they
/// are neighbours at a random position.
pub(super) const CANDIDATES: usize = 256;

fn parse_members(words: &[Vec<u8>]) -> Result<Vec<Member>, Error> {
    words.iter().map(|word| Ok(Member::from_bytes(word)?)).collect()
}

fn reply(members: impl IntoIterator<Item = Member>) -> Reply {
    Reply::Set(members.into_iter().map(|member| Reply::bulk(member.as_bytes())).collect())
}

fn members(call: &mut Call<'_>, name: &Name) -> Result<Vec<Member>, Error> {
    Ok(call.read_as(name, PlainType::Set, values::members)?.unwrap_or_default())
}

/// Returns for each member whether a set has it.
fn has(call: &mut Call<'_>, name: &Name, members: &[Member]) -> Result<Vec<bool>, Error> {
    let found = call.read_as(name, PlainType::Set, |key, budget| {
        budget.spend(members.len(), 0)?;
        members.iter().map(|member| Ok(key.has_member(member)?)).collect()
    })?;
    Ok(found.unwrap_or_else(|| vec![false; members.len()]))
}

fn change(
    call: &mut Call<'_>,
    name: &Name,
    members: &[Member],
    op: fn(Vec<Member>) -> SetOp,
) -> Result<usize, Error> {
    call.prepare(name, PlainType::Set, |_, _| Ok(()))?;
    values::change_members(call, name, members, op, Lifetime::Usual)
}

/// Runs SADD and SREM.
pub(crate) fn sadd(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let members = parse_members(&words[2..])?;
    call.budget.spend(members.len(), words.iter().map(Vec::len).sum())?;
    let adds = is(&words[0], "sadd");
    let changed = change(call, &keys[0], &members, if adds { SetOp::Add } else { SetOp::Remove })?;
    if !adds {
        call.notify_removal(&keys[0], "srem", changed)?;
    } else if changed > 0 {
        call.notify(&keys[0], "sadd");
    }
    Ok(Reply::count(changed))
}

pub(crate) fn smembers(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    members(call, &keys[0]).map(reply)
}

pub(crate) fn sismember(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    Ok(has(call, &keys[0], &parse_members(&words[2..])?)?[0].into())
}

pub(crate) fn smismember(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    Ok(Reply::Array(
        has(call, &keys[0], &parse_members(&words[2..])?)?.into_iter().map(Reply::from).collect(),
    ))
}

pub(crate) fn scard(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(call.read_as(&keys[0], PlainType::Set, values::count)?.unwrap_or(0)))
}

pub(crate) fn smove(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let [source, target] = keys else { unreachable!("SMOVE has two keys") };
    let member = parse_members(&words[3..])?;
    call.may_read(source)?;
    let found = call.read_as(source, PlainType::Set, |key, _| Ok(key.has_member(&member[0])?))?;
    let Some(is_member) = found else { return Ok(false.into()) };
    call.prepare(target, PlainType::Set, |_, budget| budget.spend(2, 0))?;
    if is_member && source.key != target.key {
        let added = values::change_members(call, target, &member, SetOp::Add, Lifetime::Usual)?;
        change(call, source, &member, SetOp::Remove)?;
        call.notify_removal(source, "srem", 1)?;
        if added > 0 {
            call.notify(target, "sadd");
        }
    }
    Ok(is_member.into())
}

/// Runs SUNION, SINTER and SDIFF.
pub(crate) fn combine(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    combined(call, keys, &arguments::name(words)).map(reply)
}

/// Runs SUNIONSTORE, SINTERSTORE and SDIFFSTORE.
pub(crate) fn store(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    keys[1..].iter().try_for_each(|source| call.may_read(source))?;
    let name = arguments::among(words, &["sdiffstore", "sinterstore", "sunionstore"]);
    let members = combined(call, &keys[1..], name)?;
    values::store(call, &keys[0], (members.len(), name), |call| {
        values::delete(call, &keys[0])?;
        values::change_members(call, &keys[0], &members, SetOp::Add, Lifetime::Usual)
    })
}

pub(crate) fn sintercard(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    arguments::count(&words[1], 1, "ERR numkeys should be greater than 0")?;
    if keys.is_empty() {
        return Err(Error::of("ERR Number of keys can't be greater than number of args"));
    }
    let mut limit = 0;
    for option in words[2 + keys.len()..].chunks(2) {
        limit = match option {
            [name, word] if is(name, "limit") => {
                arguments::count(word, 0, "ERR LIMIT can't be negative")? as usize
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    let count = combined(call, keys, "sinter")?.len();
    Ok(Reply::count(if limit > 0 { count.min(limit) } else { count }))
}

/// Returns the union, intersection or difference, as the name of the command says.
fn combined(call: &mut Call<'_>, keys: &[Name], command: &str) -> Result<Vec<Member>, Error> {
    let mut kept = members(call, &keys[0])?;
    for name in &keys[1..] {
        if command.starts_with("sunion") {
            kept.append(&mut members(call, name)?);
        } else {
            let mut is_common = has(call, name, &kept)?.into_iter();
            kept.retain(|_| is_common.next() == Some(command.starts_with("sinter")));
        }
    }
    kept.sort();
    kept.dedup();
    Ok(kept)
}

pub(crate) fn spop(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let name = &keys[0];
    let count = match words {
        [_, _] => None,
        [_, _, count] => {
            let count = integer(count).ok().and_then(|count| usize::try_from(count).ok());
            Some(count.ok_or(Error::of("ERR value is out of range, must be positive"))?)
        }
        _ => return Err(Error::SYNTAX),
    };
    call.may_read(name)?;
    let seed = call.seed(name.shard)?;
    let picked =
        call.prepare(name, PlainType::Set, |key, budget| pick(key, count.unwrap_or(1), seed, budget))?;
    let mut picked = picked.unwrap_or_default();
    values::change_members(call, name, &picked, SetOp::Remove, Lifetime::Usual)?;
    call.notify_removal(name, "spop", picked.len())?;
    Ok(if count.is_some() {
        reply(picked)
    } else {
        picked.pop().map(|member| member.as_bytes().to_vec()).into()
    })
}

/// Chooses at most `count` members at random.
fn pick(key: &PlainKey<'_>, count: usize, seed: u64, budget: &mut Budget) -> Result<Vec<Member>, Error> {
    let limit = count.min(budget.rows) + CANDIDATES;
    let mut candidates = key.members(b"", limit)?;
    if candidates.len() == limit
        && let Some(last) = key.last_member()?
    {
        let from = between(candidates[0].as_bytes(), last.as_bytes(), seed);
        // At the end of the set, its first members follow.
        let later = key.members(&from, limit)?;
        candidates.retain(|member| member.as_bytes() < &from[..]);
        candidates.truncate(limit - later.len());
        candidates.extend(later);
    }
    candidates.sort_by_cached_key(|member| xxh3_64_with_seed(member.as_bytes(), seed));
    candidates.truncate(count);
    budget.spend(candidates.len(), candidates.iter().map(|member| member.as_bytes().len()).sum())?;
    Ok(candidates)
}

/// Returns a random name between two names.
fn between(first: &[u8], last: &[u8], random: u64) -> Vec<u8> {
    let common = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let number =
        |name: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| *name.get(common + at).unwrap_or(&0)));
    let chosen = number(first) + random % (number(last) - number(first)).saturating_add(1);
    [&first[..common], &chosen.to_be_bytes()].concat()
}

//! RANDOMKEY, SRANDMEMBER and HRANDFIELD. Rows are found by name and not by rank, so every name can
//! be chosen, but in a large collection not all are equally likely.

use super::arguments::{Draw, is};
use super::scans;
use super::sets::CANDIDATES;
use super::values::{self, after};
use crate::call::{Budget, Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::flat::FieldValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A member, or a field with its value.
type Candidate = (Vec<u8>, Option<FieldValue>);

/// Returns the `index`th random number of a seed, below `count`.
fn below(count: usize, seed: u64, index: usize) -> usize {
    (xxh3_64_with_seed(&index.to_le_bytes(), seed) % count.max(1) as u64) as usize
}

/// Chooses a name byte by byte among those with a prefix. `first` returns the first name that is
/// not less than its argument.
fn random_name(
    mut prefix: Vec<u8>,
    seed: u64,
    mut first: impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, Error>,
) -> Result<Option<Vec<u8>>, Error> {
    loop {
        // The first name for each byte that follows the prefix.
        let (mut branches, mut next) = (Vec::new(), Some(prefix.clone()));
        while let Some(name) =
            next.as_deref().map(&mut first).transpose()?.flatten().filter(|it| it.starts_with(&prefix))
        {
            next = name
                .get(prefix.len())
                .map_or(Some(0), |byte| byte.checked_add(1))
                .map(|byte| [&prefix[..], &[byte]].concat());
            branches.push(name);
        }
        let Some(name) = branches.get(below(branches.len(), seed, prefix.len())) else { return Ok(None) };
        let Some(longer) = name.get(..=prefix.len()) else { return Ok(Some(prefix)) };
        if !first(&after(name))?.is_some_and(|second| second.starts_with(longer)) {
            return Ok(Some(name.clone()));
        }
        prefix = longer.to_vec();
    }
}

pub(crate) fn randomkey(call: &mut Call<'_>, _: &[Name], _: &[Vec<u8>]) -> Outcome {
    let prefix = scans::readable_prefix(call, b"*")?.unwrap_or_default();
    let mut shards: Vec<_> = scans::shards(call).collect();
    let seed = shards.first().map_or(Ok(0), |shard| call.fresh_seed(*shard))?;
    shards.sort_by_cached_key(|shard| below(usize::MAX, !seed, shard.0.into()));
    for shard in shards {
        let first = |from: &[u8]| {
            let mut found = None;
            scans::visit_keys(call, shard, &prefix, from, &mut |key, plain_type, _| {
                found = plain_type.map(|_| key.as_bytes().to_vec());
                Ok(found.is_none())
            })?;
            Ok(found)
        };
        if let Some(key) = random_name(prefix.clone(), seed, first)? {
            return Ok(Reply::Bulk(key));
        }
    }
    Ok(Reply::Null)
}

/// Runs SRANDMEMBER and HRANDFIELD.
pub(crate) fn draw(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let is_hash = is(&words[0], "hrandfield");
    let Draw { is_single, wanted, repeats, with_values } =
        Draw::parse(words, is_hash.then_some("withvalues"))?;
    let (seed, wanted) = (call.fresh_seed(keys[0].shard)?, wanted as usize);
    let drawn =
        call.read_as(&keys[0], if is_hash { PlainType::Hash } else { PlainType::Set }, |key, budget| {
            let mut all = candidates(key, wanted.saturating_add(CANDIDATES), with_values, seed, budget)?;
            all.sort_by_cached_key(|(name, _)| xxh3_64_with_seed(name, seed));
            let places = (0..if repeats { wanted } else { wanted.min(all.len()) })
                .map(|at| if repeats { below(all.len(), seed, at) } else { at });
            let pair = |(name, value): &Candidate| {
                let value = value.clone().map(|value| values::field_string(value, budget)).transpose()?;
                Ok((Reply::Bulk(values::keep(name, budget)?), value.into()))
            };
            places.filter_map(|at| all.get(at)).map(pair).collect::<Result<Vec<_>, Error>>()
        })?;
    let mut drawn = drawn.unwrap_or_default();
    Ok(if with_values {
        Reply::Pairs(drawn)
    } else if is_single {
        drawn.pop().map_or(Reply::Null, |(name, _)| name)
    } else {
        Reply::Array(drawn.into_iter().map(|(name, _)| name).collect())
    })
}

/// Returns at most `limit` neighbours at a random place. At the end, the first ones follow.
fn candidates(
    key: &PlainKey<'_>,
    limit: usize,
    with_values: bool,
    seed: u64,
    budget: &mut Budget,
) -> Result<Vec<Candidate>, Error> {
    let is_small = key.items()?.is_some_and(|count| count <= limit as u64);
    let first = |from: &[u8]| {
        budget.spend(1, 0)?;
        Ok(match key.plain_type() {
            Some(PlainType::Hash) => key.fields(from, 1)?.0.pop().map(|(field, _)| field.as_bytes().to_vec()),
            _ => key.members(from, 1)?.pop().map(|member| member.as_bytes().to_vec()),
        })
    };
    let start = if is_small { Vec::new() } else { random_name(Vec::new(), seed, first)?.unwrap_or_default() };
    let mut found = Vec::new();
    for (from, end) in [(start.clone(), None), (Vec::new(), Some(&start[..]))] {
        scans::visit_items(key, from, budget, &mut |name, value, budget| {
            let is_wanted = found.len() < limit && end.is_none_or(|end| name < end);
            let value = value.filter(|_| with_values && is_wanted);
            budget.spend(0, if let Some(FieldValue::String(string)) = &value { string.len() } else { 0 })?;
            found.extend(is_wanted.then(|| (name.to_vec(), value)));
            Ok(is_wanted)
        })?;
    }
    Ok(found)
}

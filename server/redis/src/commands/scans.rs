//! The commands that go through a database, shard by shard, or through a hash or set.

use super::arguments::{integer, is};
use super::cursors::Cursor;
use super::{keys, values};
use crate::call::{Budget, Call, Name, Outcome};
use crate::error::Error;
use crate::float;
use crate::glob::{self, PATTERN_BYTES_MAX};
use crate::reply::Reply;
use meridian_core::base::id::ShardId;
use meridian_core::base::name::Key;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::flat::FieldValue;
use meridian_core::types::sorted::Scored;
use meridian_core::value::score::name_of;
use std::ops::ControlFlow;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Number of keys that SCAN looks at without COUNT.
const COUNT_DEFAULT: usize = 10;
/// Minimum number of members or fields that a step looks at. A small collection takes one step.
const ITEMS_MIN: usize = 128;
/// Number of bytes of a reply after which a step ends.
const STEP_BYTES_MAX: usize = 1 << 20;

/// Returns the shard at which a SCAN goes on; `None` if the cursor is invalid.
pub(crate) fn cursor_shard(word: &[u8]) -> Option<ShardId> {
    Cursor::parse(word).ok().map(Cursor::shard)
}

/// Checks the length of a pattern.
pub(crate) fn pattern(word: &[u8]) -> Result<&[u8], Error> {
    let is_short = word.len() <= PATTERN_BYTES_MAX;
    is_short.then_some(word).ok_or(Error::of("ERR pattern too long: the limit is 4096 bytes"))
}

/// The options of a scan.
struct Filter<'a> {
    pattern: &'a [u8],
    count: usize,
    type_name: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(words: &'a [Vec<u8>], has_types: bool) -> Result<Self, Error> {
        let mut filter = Filter { pattern: b"*", count: COUNT_DEFAULT, type_name: None };
        for option in words.chunks(2) {
            match option {
                [name, value] if is(name, "match") => filter.pattern = pattern(value)?,
                [name, value] if is(name, "type") && has_types => filter.type_name = Some(value),
                [name, value] if is(name, "count") => {
                    let count = usize::try_from(integer(value)?).ok();
                    filter.count = count.filter(|count| *count > 0).ok_or(Error::SYNTAX)?;
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(filter)
    }
}

fn step_reply(cursor: Cursor, found: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::bulk(cursor.0.to_string()), Reply::Array(found)])
}

// -- databases ------------------------------------------------------------------------------------

/// A function that is told about keys while it returns true.
type VisitKey<'a> = &'a mut dyn FnMut(&Key, Option<PlainType>, &mut Budget) -> Result<bool, Error>;

/// Returns the shards for which this node answers.
pub(super) fn shards<'a>(call: &Call<'a>) -> impl Iterator<Item = ShardId> + use<'a> {
    let answered = call.shards;
    let (count, bucket) = (call.store.shards(), call.bucket());
    let queue = bucket.is_queue().then(|| count.shard_of_queue(bucket));
    let all = (0..count.get()).map(ShardId).filter(move |shard| queue.is_none_or(|it| it == *shard));
    all.filter(move |shard| answered.is_none_or(|answered| answered.contains(shard)))
}

/// Returns the prefix of the keys that may match a pattern, and that the client may read. Returns
/// `None` if there are no such keys.
pub(super) fn readable_prefix(call: &Call<'_>, pattern: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let allowed = &call.terms.prefix[..];
    call.terms.check(call.database, allowed, false)?;
    let wanted = glob::prefix(pattern);
    Ok((wanted.starts_with(allowed) || allowed.starts_with(wanted)).then(|| wanted.max(allowed).to_vec()))
}

/// Visits the keys of a shard that have a prefix and are not less than `from`.
pub(super) fn visit_keys(
    call: &mut Call<'_>,
    shard: ShardId,
    prefix: &[u8],
    from: &[u8],
    visit: VisitKey<'_>,
) -> Result<(), Error> {
    let bucket = call.bucket();
    call.read_shard(shard, |source, budget| {
        let mut goes_on = Ok(true);
        PlainKey::scan(source, bucket, prefix, from, &mut |key, plain_type| {
            goes_on = budget.spend(1, 0).and_then(|()| visit(key, plain_type, budget));
            if goes_on == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        goes_on.map(drop)
    })
}

pub(crate) fn keys(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    let pattern = pattern(&words[1])?;
    let mut found = Vec::new();
    let Some(prefix) = readable_prefix(call, pattern)? else { return Ok(Reply::Array(found)) };
    for shard in shards(call) {
        visit_keys(call, shard, &prefix, b"", &mut |key, plain_type, budget| {
            if plain_type.is_some() && glob::matches(pattern, key.as_bytes()) {
                found.push(Reply::Bulk(values::keep(key.as_bytes(), budget)?));
            }
            Ok(true)
        })?;
    }
    Ok(Reply::Array(found))
}

/// Returns the number of keys in a shard; `None` if they must be read instead.
fn stored_count(call: &mut Call<'_>, shard: ShardId) -> Result<Option<usize>, Error> {
    let bucket = call.bucket();
    call.read_shard(shard, |source, budget| {
        let mut spent = Ok(());
        let count = PlainKey::count(source, bucket, &mut || {
            spent = budget.spend(1, 0);
            if spent.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        spent.map(|()| count.map(|count| count as usize))
    })
}

/// Returns the number of keys in a shard that have a prefix.
pub(super) fn count_keys(call: &mut Call<'_>, shard: ShardId, prefix: &[u8]) -> Result<usize, Error> {
    if prefix.is_empty()
        && let Some(stored) = stored_count(call, shard)?
    {
        return Ok(stored);
    }
    let mut count = 0;
    visit_keys(call, shard, prefix, b"", &mut |_, plain_type, _| {
        count += usize::from(plain_type.is_some());
        Ok(true)
    })?;
    Ok(count)
}

pub(crate) fn dbsize(call: &mut Call<'_>, _: &[Name], _: &[Vec<u8>]) -> Outcome {
    let prefix = readable_prefix(call, b"*")?.unwrap_or_default();
    let counts = shards(call).map(|shard| count_keys(call, shard, &prefix));
    counts.sum::<Result<_, _>>().map(Reply::count)
}

pub(crate) fn scan(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    let cursor = Cursor::parse(&words[1])?;
    let Filter { pattern, mut count, type_name } = Filter::parse(&words[2..], true)?;
    let mut found = Vec::new();
    let Some(prefix) = readable_prefix(call, pattern)? else {
        return Ok(step_reply(Cursor::START, found));
    };
    let scope = call.database.into();
    let mut bytes = 0;
    for shard in (cursor.shard().0..call.store.shards().get()).map(ShardId) {
        if call.shards.is_some_and(|answered| !answered.contains(&shard)) {
            return Ok(step_reply(Cursor::of_shard(shard), found));
        }
        let mut from = if shard == cursor.shard() { cursor.name() } else { Some(Vec::new()) };
        if from.is_none() {
            visit_keys(call, shard, &prefix, b"", &mut |key, _, _| {
                from = (Cursor::of_name(shard, scope, key.as_bytes()) == cursor)
                    .then(|| key.as_bytes().to_vec());
                Ok(from.is_none())
            })?;
        }
        let mut next = None;
        visit_keys(call, shard, &prefix, &from.unwrap_or_default(), &mut |key, plain_type, budget| {
            let key = key.as_bytes();
            if count == 0 || bytes > STEP_BYTES_MAX {
                next = Some(Cursor::of_name(shard, scope, key).remember(key));
                return Ok(false);
            }
            let Some(plain_type) = plain_type else { return Ok(true) };
            count -= 1;
            if type_name.is_none_or(|name| is(name, keys::type_name(plain_type)))
                && glob::matches(pattern, key)
            {
                bytes += key.len();
                found.push(Reply::Bulk(values::keep(key, budget)?));
            }
            Ok(true)
        })?;
        if let Some(next) = next {
            return Ok(step_reply(next, found));
        }
    }
    Ok(step_reply(Cursor::START, found))
}

// -- collections ----------------------------------------------------------------------------------

/// A function that is told about members, or fields with their values, while it returns true.
type VisitItem<'a> = &'a mut dyn FnMut(&[u8], Option<FieldValue>, &mut Budget) -> Result<bool, Error>;

pub(super) fn visit_items(
    key: &PlainKey<'_>,
    from: Vec<u8>,
    budget: &mut Budget,
    visit: VisitItem<'_>,
) -> Result<(), Error> {
    if key.plain_type() == Some(PlainType::Hash) {
        values::visit_fields(key, from, budget, &mut |field, value, budget| {
            visit(field.as_bytes(), Some(value), budget)
        })
    } else if key.plain_type() == Some(PlainType::Sorted) {
        values::visit_scored(key, from, budget, &mut |Scored { member, score }, budget| {
            visit(&member, Some(FieldValue::String(float::format(score.get()).into())), budget)
        })
    } else {
        values::visit_members(key, from, budget, &mut |member, budget| visit(member.as_bytes(), None, budget))
    }
}

/// Runs HSCAN, SSCAN and ZSCAN.
pub(crate) fn scan_key(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let cursor = Cursor::parse(&words[2])?;
    let scope = xxh3_64_with_seed(keys[0].key.as_bytes(), call.database.into());
    let cursor_at = |name: &[u8]| Cursor::of_name(ShardId(0), scope, name);
    let wanted = match words[0][0].to_ascii_lowercase() {
        b'h' => PlainType::Hash,
        b's' => PlainType::Set,
        _ => PlainType::Sorted,
    };
    // A sorted set is read in the order of names, which a long member does not keep.
    let place = |item: &[u8]| {
        if wanted == PlainType::Sorted { name_of(item).as_bytes().to_vec() } else { item.to_vec() }
    };
    let mut found = Vec::new();
    let mut next = Cursor::START;
    call.read_as(&keys[0], wanted, |key, budget| {
        let Filter { pattern, count, .. } = Filter::parse(&words[3..], false)?;
        let mut from = cursor.name();
        if from.is_none() {
            visit_items(key, Vec::new(), budget, &mut |name, _, _| {
                from = (cursor_at(name) == cursor).then(|| place(name));
                Ok(from.is_none())
            })?;
        }
        let mut left = count.max(ITEMS_MIN);
        let bytes_before = budget.bytes;
        visit_items(key, from.unwrap_or_default(), budget, &mut |name, value, budget| {
            if left == 0 || bytes_before - budget.bytes > STEP_BYTES_MAX {
                next = cursor_at(name).remember(&place(name));
                return Ok(false);
            }
            left -= 1;
            if pattern == b"*" || glob::matches(pattern, name) {
                found.push(Reply::Bulk(values::keep(name, budget)?));
                found.extend(
                    value.map(|value| values::field_string(value, budget)).transpose()?.map(Reply::Bulk),
                );
            }
            Ok(true)
        })
    })?;
    Ok(step_reply(next, found))
}

//! FLUSHDB and FLUSHALL.
//!
//! A small database is deleted key by key, so that watchers hear of each. A larger one takes one
//! delta in each shard, and so does one with a document or a bounded counter.

use super::arguments::is;
use super::scans::{shards, visit_keys};
use super::values;
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::name::DATABASES;
use meridian_core::query::plain_key::PlainKey;
use std::ops::ControlFlow;

/// Number of keys that a flush deletes key by key.
const FEW_KEYS_MAX: usize = 200;
/// Number of members and fields that these keys may have.
const FEW_ITEMS_MAX: u64 = 2_000;

/// Runs FLUSHDB and FLUSHALL.
pub(crate) fn flush(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    if !matches!(&words[1..], [] | [_])
        || words[1..].iter().any(|word| !is(word, "sync") && !is(word, "async"))
    {
        return Err(Error::SYNTAX);
    }
    let own = call.database;
    let mut databases = if is(&words[0], "flushall") { 0..DATABASES } else { own..own + 1 };
    // The client's node flushes the queue databases that have aliases afterwards.
    let mut flushed = databases.clone().flat_map(|database| [database, call.aliases.resolve(database)]);
    flushed.try_for_each(|database| call.terms.check(database, b"", true))?;
    let mut room = (FEW_KEYS_MAX, FEW_ITEMS_MAX);
    let outcome = databases.try_for_each(|database| {
        call.database = database;
        call.flushed |= 1 << database;
        match few_keys(call, &mut room)? {
            Some(names) => names.iter().try_for_each(|name| values::delete(call, name)),
            None => shards(call).try_for_each(|shard| call.flush(shard)),
        }
    });
    call.database = own;
    outcome.map(|()| Reply::OK)
}

/// Returns the first keys of the database.
fn list(call: &mut Call<'_>, limit: usize) -> Result<Vec<Name>, Error> {
    let mut names = Vec::new();
    for shard in shards(call) {
        visit_keys(call, shard, b"", b"", &mut |key, _, _| {
            names.push(Name { key: key.clone(), shard });
            Ok(names.len() < limit)
        })?;
        if names.len() >= limit {
            break;
        }
    }
    Ok(names)
}

/// Returns the keys of the database if they and their items fit into `room`, and takes them from
/// it.
fn few_keys(call: &mut Call<'_>, room: &mut (usize, u64)) -> Result<Option<Vec<Name>>, Error> {
    let bucket = call.bucket();
    let mut stored = 0;
    for shard in shards(call) {
        let (count, is_flushed) = call.read_shard(shard, |source, _| {
            let count = PlainKey::count(source, bucket, &mut || ControlFlow::Break(()))?;
            Ok((count, source.rows.range_tombstones.has_flush(bucket)))
        })?;
        stored += count.unwrap_or(0);
        // A listing would step over the rows that the last flush has purged.
        if is_flushed || stored > room.0 as u64 {
            return Ok(None);
        }
    }
    let names = list(call, room.0 + 1)?;
    let mut items: u64 = 0;
    for name in names.iter().take(room.0) {
        items = items.saturating_add(call.read(name, |key, _| Ok(key.items()?))?.unwrap_or(u64::MAX));
    }
    let left = room.0.checked_sub(names.len()).zip(room.1.checked_sub(items));
    *room = left.unwrap_or(*room);
    Ok(left.map(|_| names))
}

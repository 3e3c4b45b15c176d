//! FLUSHDB and FLUSHALL.
//!
//! A small database is deleted key by key, so that watchers hear of each. A larger one takes one
//! delta in each shard, and so does one with a document or a bounded counter. Before the version
//! switch there is no such delta: the command then deletes the keys in steps.

use super::arguments::is;
use super::scans::{shards, visit_keys};
use super::values;
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::id::ShardId;
use meridian_core::name::DATABASES;
use meridian_core::plain_key::PlainKey;
use std::ops::ControlFlow;

/// Number of keys that one step deletes key by key.
const FLUSH_STEP_KEYS: usize = 200;
/// Number of members and fields that these keys may have after the switch.
const FLUSH_STEP_ITEMS: u64 = 2_000;

/// The keys that FLUSHDB or FLUSHALL has not reached.
#[derive(Clone)]
pub(crate) struct Flush {
    databases: std::ops::Range<u8>,
    shard: ShardId,
    from: Vec<u8>,
}

impl Flush {
    /// Checks the command.
    pub(crate) fn begin(call: &Call<'_>, words: &[Vec<u8>]) -> Result<Flush, Error> {
        if !matches!(&words[1..], [] | [_])
            || words[1..].iter().any(|word| !is(word, "sync") && !is(word, "async"))
        {
            return Err(Error::SYNTAX);
        }
        let databases =
            if is(&words[0], "flushall") { 0..DATABASES } else { call.database..call.database + 1 };
        databases.clone().try_for_each(|database| call.terms.check(database, b"", true))?;
        Ok(Flush { databases, shard: ShardId(0), from: Vec::new() })
    }

    /// Deletes some keys. Returns true if none is left.
    pub(crate) fn step(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        call.database = self.databases.start;
        for name in self.list(call, FLUSH_STEP_KEYS)? {
            values::delete(call, &name)?;
        }
        Ok(self.databases.is_empty())
    }

    /// Returns the next keys of the first database, and moves past them.
    fn list(&mut self, call: &mut Call<'_>, limit: usize) -> Result<Vec<Name>, Error> {
        let mut names = Vec::new();
        for shard in shards(call, self.shard) {
            let from = if shard == self.shard { &self.from[..] } else { b"" };
            visit_keys(call, shard, b"", from, &mut |key, _, _| {
                names.push(Name { key: key.clone(), shard });
                Ok(names.len() < limit)
            })?;
            if let Some(last) = names.get(limit - 1) {
                self.shard = shard;
                self.from = values::after(last.key.as_bytes());
                return Ok(names);
            }
        }
        *self = Flush {
            databases: self.databases.start + 1..self.databases.end,
            shard: ShardId(0),
            from: Vec::new(),
        };
        Ok(names)
    }
}

/// Runs FLUSHDB and FLUSHALL at once. Before the switch it deletes no key if they are too many.
pub(crate) fn flush(call: &mut Call<'_>, _: &[Name], words: &[Vec<u8>]) -> Outcome {
    let Flush { databases, .. } = Flush::begin(call, words)?;
    let own = call.database;
    let mut room = (FLUSH_STEP_KEYS, FLUSH_STEP_ITEMS);
    let outcome = databases.into_iter().try_for_each(|database| {
        call.database = database;
        let names = if call.writer().can_flush() {
            few_keys(call, &mut room)?
        } else {
            Some(list(call, usize::MAX)?)
        };
        match names {
            Some(names) => names.iter().try_for_each(|name| values::delete(call, name)),
            None => shards(call, ShardId(0)).try_for_each(|shard| call.flush(shard)),
        }
    });
    call.database = own;
    outcome.map(|()| Reply::OK)
}

/// Returns the first keys of the database.
fn list(call: &mut Call<'_>, limit: usize) -> Result<Vec<Name>, Error> {
    Flush { databases: call.database..call.database + 1, shard: ShardId(0), from: Vec::new() }
        .list(call, limit)
}

/// Returns the keys of the database if they and their items fit into `room`, and takes them from
/// it.
fn few_keys(call: &mut Call<'_>, room: &mut (usize, u64)) -> Result<Option<Vec<Name>>, Error> {
    let bucket = call.bucket();
    let mut stored = 0;
    for shard in shards(call, ShardId(0)) {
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

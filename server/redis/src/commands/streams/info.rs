//! XINFO. A stream has no radix tree and no groups, so their figures are 0.

use super::forms::{self, id_reply};
use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::commands::elements;
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::item_id::End;
use meridian_core::plain_key::{PlainKey, PlainType};

/// Number of entries that FULL shows without COUNT.
const FULL_ENTRIES: u64 = 10;

/// Checks the number of words of a subcommand, which Redis does before it queues a command.
pub(crate) fn check_arity(words: &[Vec<u8>]) -> Result<(), Error> {
    let subcommand = quoted(&words[1]).to_ascii_lowercase();
    match (&subcommand[..], words.len()) {
        ("stream", 3..) | ("groups", 3) | ("consumers", 4) => Ok(()),
        ("stream" | "groups" | "consumers", _) => Err(Error::arity(&format!("xinfo|{subcommand}"))),
        _ => Err(format!("ERR unknown subcommand '{}'. Try XINFO STREAM.", quoted(&words[1])).into()),
    }
}

pub(crate) fn xinfo(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let subcommand = quoted(&words[1]).to_ascii_lowercase();
    let found = call.read_as(&keys[0], PlainType::Stream, |key, budget| match &subcommand[..] {
        "stream" => describe(key, full_entries(&words[3..])?, budget),
        "groups" => Ok(Reply::Array(Vec::new())),
        _ => Err(format!(
            "NOGROUP No such consumer group '{}' for key name '{}'",
            quoted(&words[3]),
            quoted(&words[2])
        )
        .into()),
    })?;
    found.ok_or(Error::NO_KEY)
}

/// Returns the number of entries that the options ask for; `None` without FULL.
fn full_entries(options: &[Vec<u8>]) -> Result<Option<u64>, Error> {
    match options {
        [] => Ok(None),
        [full] if is(full, "full") => Ok(Some(FULL_ENTRIES)),
        [full, name, word] if is(full, "full") && is(name, "count") => {
            let count = integer(word)?;
            Ok(Some(if count == 0 { u64::MAX } else { count.try_into().unwrap_or(FULL_ENTRIES) }))
        }
        _ => Err(Error::of(
            "ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.",
        )),
    }
}

fn describe(key: &PlainKey<'_>, full: Option<u64>, budget: &mut Budget) -> Outcome {
    let stream = key.stream()?;
    let (state, count) = (stream.state()?, stream.count());
    let mut facts = vec![
        ("length", Reply::count(count as usize)),
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", id_reply(state.last)),
        ("max-deleted-entry-id", id_reply(state.deleted)),
        ("entries-added", Reply::count(state.removed.saturating_add(count) as usize)),
        ("recorded-first-entry-id", id_reply(stream.outer_id(End::Front)?.unwrap_or_default())),
    ];
    let mut read = |ranks| elements::range(&stream, ranks, End::Front, budget, elements::entry);
    if let Some(wanted) = full {
        facts.extend([("entries", forms::entries(read(0..wanted)?)), ("groups", Reply::Array(Vec::new()))]);
    } else {
        facts.push(("groups", Reply::Integer(0)));
        for (name, rank) in [("first-entry", 0), ("last-entry", count.saturating_sub(1))] {
            facts.push((name, read(rank..rank + 1)?.pop().map_or(Reply::Null, forms::entry)));
        }
    }
    Ok(Reply::Map(facts.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect()))
}

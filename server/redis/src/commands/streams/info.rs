//! XINFO. A stream has no radix tree, so its figures are 0.

use super::forms::{self, id_reply, number};
use super::group::{self, pending_of};
use super::pending;
use crate::call::{Budget, Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::commands::elements;
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::types::groups::Groups;
use meridian_core::value::group_record::{Consumer, GroupFact, GroupList, GroupName, GroupRecord};
use meridian_core::value::item_id::End;
use std::ops::Range;

/// Number of entries that FULL shows without COUNT.
const FULL_ENTRIES: u64 = 10;
/// The time of a consumer that has never got an entry.
const NEVER: Reply = Reply::Integer(-1);

/// Checks the number of words of a subcommand of XINFO or XGROUP, which Redis does before it queues
/// a command.
pub(crate) fn check_arity(name: &str, words: &[Vec<u8>]) -> Result<(), Error> {
    let advice = match name {
        "xinfo" => "XINFO STREAM",
        "xgroup" => "XGROUP CREATE",
        _ => return Ok(()),
    };
    let subcommand = quoted(&words[1]).to_ascii_lowercase();
    let counts = match (name, &subcommand[..]) {
        ("xinfo", "stream") => 3..=usize::MAX,
        ("xinfo", "groups") => 3..=3,
        ("xinfo", "consumers") | ("xgroup", "destroy") => 4..=4,
        ("xgroup", "create" | "setid") => 5..=usize::MAX,
        ("xgroup", "createconsumer" | "delconsumer") => 5..=5,
        _ => return Err(format!("ERR unknown subcommand '{}'. Try {advice}.", quoted(&words[1])).into()),
    };
    counts.contains(&words.len()).then_some(()).ok_or_else(|| Error::arity(&format!("{name}|{subcommand}")))
}

pub(crate) fn xinfo(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (subcommand, now_ms) = (quoted(&words[1]).to_ascii_lowercase(), call.now().0);
    let found = call.read_as(&keys[0], PlainType::Stream, |key, budget| match &subcommand[..] {
        "stream" => describe(key, full_entries(&words[3..])?, budget),
        "groups" => groups(key, None, budget),
        _ => consumers(key, &group::name(&words[3])?, now_ms, budget)?
            .ok_or_else(|| group::missing_in_stream(words)),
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
        facts.extend([("entries", forms::entries(read(0..wanted)?)), ("groups", groups(key, full, budget)?)]);
    } else {
        facts.push(("groups", Reply::count(key.groups()?.ranks(GroupList::Cursors)?.count())));
        for (name, rank) in [("first-entry", 0), ("last-entry", count.saturating_sub(1))] {
            facts.push((name, read(rank..rank + 1)?.pop().map_or(Reply::Null, forms::entry)));
        }
    }
    Ok(named(facts))
}

/// Describes all groups; with `full`, also their consumers and so many pending entries.
fn groups(key: &PlainKey<'_>, full: Option<u64>, budget: &mut Budget) -> Outcome {
    let (stream, records) = (key.stream()?, &key.groups()?);
    let added = stream.state()?.removed.saturating_add(stream.count());
    let pick =
        |it: GroupRecord| if let GroupFact::Cursor(id) = it.fact { Some((it.group, id)) } else { None };
    let mut all = Vec::new();
    for (name, cursor) in group::collect(records, records.ranks(GroupList::Cursors)?, u64::MAX, budget, pick)?
    {
        let (lag, pending) = (stream.count_after(cursor)?, records.ranks(GroupList::Pending(&name, None))?);
        let progress = [
            ("last-delivered-id", id_reply(cursor)),
            ("entries-read", number(added - lag)),
            ("lag", number(lag)),
        ];
        let mut facts = vec![("name", Reply::bulk(name.as_bytes()))];
        if let Some(wanted) = full {
            facts.extend(progress);
            facts.extend(details(records, &name, wanted, budget)?);
        } else {
            facts.push(("consumers", Reply::count(records.ranks(GroupList::Consumers(&name))?.count())));
            facts.push(("pending", Reply::count(pending.count())));
            facts.extend(progress);
        }
        all.push(named(facts));
    }
    Ok(Reply::Array(all))
}

/// Returns the first pending entries of a group, and its consumers with theirs.
fn details(
    records: &Groups<'_>,
    group: &GroupName,
    wanted: u64,
    budget: &mut Budget,
) -> Result<Vec<(&'static str, Reply)>, Error> {
    let members = group::consumers(records, group, budget)?;
    let mut listed = |ranks: Range<u64>, owner: Option<&GroupName>| {
        let line =
            |record| pending_of(record, owner).map(|it| pending::line(&it, owner.is_none(), it.delivered_ms));
        let lines = group::collect(records, ranks.clone(), wanted, budget, line);
        lines.map(|lines| vec![("pel-count", Reply::count(ranks.count())), ("pending", Reply::Array(lines))])
    };
    let (mut facts, mut consumers) =
        (listed(records.ranks(GroupList::Pending(group, None))?, None)?, Vec::new());
    for (Consumer { name, seen_ms, active_ms }, ranks) in members {
        let active = if active_ms == 0 { NEVER } else { number(active_ms) };
        let own =
            [("name", Reply::bulk(name.as_bytes())), ("seen-time", number(seen_ms)), ("active-time", active)];
        consumers.push(named(own.into_iter().chain(listed(ranks, Some(&name))?)));
    }
    facts.push(("consumers", Reply::Array(consumers)));
    Ok(facts)
}

/// Describes the consumers of a group; `None` without that group.
fn consumers(
    key: &PlainKey<'_>,
    group: &GroupName,
    now_ms: u64,
    budget: &mut Budget,
) -> Result<Option<Reply>, Error> {
    let (records, since) = (key.groups()?, |ms| number(now_ms.saturating_sub(ms)));
    let all = group::consumers(&records, group, budget)?.into_iter().map(|(consumer, ranks)| {
        named([
            ("name", Reply::bulk(consumer.name.as_bytes())),
            ("pending", Reply::count(ranks.count())),
            ("idle", since(consumer.seen_ms)),
            ("inactive", if consumer.active_ms == 0 { NEVER } else { since(consumer.active_ms) }),
        ])
    });
    Ok(records.cursor(group)?.map(|_| Reply::Array(all.collect())))
}

fn named(facts: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(facts.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}

//! XPENDING, which shows the entries that are not acknowledged.

use super::forms::{self, id_reply};
use super::group::{self, OpenGroup, pending_of, with_group};
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::value::group_record::{GroupList, PendingEntry};

pub(crate) fn xpending(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let missing = || group::missing(&keys[0], &words[2], "");
    let (idle_ms_min, rest) = match &words[3..] {
        [] => return with_group(call, &keys[0], &words[2], summary)?.ok_or_else(missing),
        _ if !(6..=9).contains(&words.len()) => return Err(Error::SYNTAX),
        [name, ms, rest @ ..] if is(name, "idle") => (integer(ms)?.try_into().unwrap_or(0), rest),
        rest => (0, rest),
    };
    let [first, last, count, owner @ ..] = rest else { return Err(Error::SYNTAX) };
    let count = integer(count)?.try_into().unwrap_or(0);
    let ids = [forms::first_id(first)?, forms::last_id(last)?];
    let owner = owner.first().map(|word| group::name(word)).transpose()?;
    let found = with_group(call, &keys[0], &words[2], |group| {
        let ranks = group.records.ranks_between(GroupList::Pending(group.name, owner.as_ref()), ids)?;
        group::collect(group.records, ranks, count, group.budget, |record| {
            let entry = pending_of(record, owner.as_ref())?;
            let idle_ms = group.now_ms.saturating_sub(entry.delivered_ms);
            (idle_ms >= idle_ms_min).then(|| line(&entry, true, idle_ms))
        })
    })?;
    found.map(Reply::Array).ok_or_else(missing)
}

/// Returns the id of a pending entry, its consumer if that is wanted, a time, and its deliveries.
pub(super) fn line(entry: &PendingEntry, names_consumer: bool, ms: u64) -> Reply {
    let mut line = vec![id_reply(entry.id)];
    line.extend(names_consumer.then(|| Reply::bulk(entry.consumer.as_bytes())));
    line.extend([ms, entry.deliveries].map(forms::number));
    Reply::Array(line)
}

fn summary(group: &mut OpenGroup<'_>) -> Outcome {
    let ranks = group.records.ranks(GroupList::Pending(group.name, None))?;
    if ranks.is_empty() {
        return Ok(Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let mut facts = vec![forms::number(ranks.end - ranks.start)];
    for rank in [ranks.start, ranks.end - 1] {
        let id = |record| Some(id_reply(pending_of(record, None)?.id));
        facts.extend(group::collect(group.records, rank..rank + 1, 1, group.budget, id)?);
    }
    let consumers = group::consumers(group.records, group.name, group.budget)?.into_iter();
    let busy = consumers.filter(|(_, ranks)| !ranks.is_empty()).map(|(consumer, ranks)| {
        Reply::Array(vec![Reply::bulk(consumer.name.as_bytes()), Reply::bulk(ranks.count().to_string())])
    });
    facts.push(Reply::Array(busy.collect()));
    Ok(Reply::Array(facts))
}

//! XGROUP, which creates and removes groups and consumers.

use super::forms;
use super::group::{self, OpenGroup, with_group};
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::commands::elements;
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::stream::StreamOp;
use meridian_core::value::group_record::{GroupFact, GroupList, GroupName, GroupRecord};
use meridian_core::value::stream_entry::{EntryId, StreamState};

/// Number of records that one step of a large removal takes.
const SHED_AT_ONCE: u64 = 250;
const NO_STREAM: Error = Error::of(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
);

pub(crate) fn xgroup(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    group::check_database(call)?;
    let (key, subcommand) = (&keys[0], quoted(&words[1]).to_ascii_lowercase());
    let makes_stream = check_options(words)?;
    let last = call.prepare(key, PlainType::Stream, |key, _| Ok(key.stream()?.state()?.last))?;
    if last.is_none() && !makes_stream {
        return Err(NO_STREAM);
    } else if subcommand == "create" {
        return create(call, key, words, last);
    }
    let shed = call.shed;
    let reply = with_group(call, key, &words[3], |group| match &subcommand[..] {
        "setid" if words.len() > 7 => Err(misspelled(words)),
        "setid" => {
            let id =
                last.filter(|_| is(&words[4], "$")).map_or_else(|| forms::id_or_end(&words[4], 0), Ok)?;
            group.put(GroupFact::Cursor(id));
            group.event = Some("xgroup-setid");
            Ok(Reply::OK)
        }
        "destroy" => {
            group.forget(GroupFact::Cursor(group.cursor));
            group.event = Some("xgroup-destroy");
            members(group.name).into_iter().try_for_each(|list| clear(group, list, u64::MAX).map(drop))?;
            Ok(true.into())
        }
        "createconsumer" => {
            let name = group::name(&words[4])?;
            let is_new = group.consumer(&name)?.is_none();
            is_new.then(|| group.see(&name, false)).transpose().map(|_| is_new.into())
        }
        _ => {
            let name = group::name(&words[4])?;
            if let Some(consumer) = group.consumer(&name)? {
                group.forget(GroupFact::Consumer(consumer));
                group.event = Some("xgroup-delconsumer");
            }
            Ok(Reply::count(shed + clear(group, GroupList::Pending(group.name, Some(&name)), u64::MAX)?))
        }
    })?;
    reply.or((subcommand == "destroy").then(|| false.into())).ok_or_else(|| group::missing_in_stream(words))
}

/// Removes a part of a group or consumer that XGROUP is about to remove, so that other writers need
/// not wait for all of it. Returns false if the rest is small.
pub(crate) fn shed(call: &mut Call<'_>, key: &Name, words: &[Vec<u8>]) -> Result<bool, Error> {
    if !is(&words[1], "destroy") && !is(&words[1], "delconsumer") {
        return Ok(false);
    }
    let owner = words.get(4).map(|word| group::name(word)).transpose()?;
    let removed = with_group(call, key, &words[3], |group| {
        let owned = [GroupList::Pending(group.name, owner.as_ref())];
        for list in if owner.is_some() { owned.to_vec() } else { members(group.name).to_vec() } {
            if group.records.ranks(list)?.count() as u64 > SHED_AT_ONCE {
                return clear(group, list, SHED_AT_ONCE).map(Some);
            }
        }
        Ok(None)
    })?;
    Ok(removed.flatten().inspect(|count| call.shed += count).is_some())
}

/// Returns true after MKSTREAM. ENTRIESREAD has no effect, because the lag is always counted.
fn check_options(words: &[Vec<u8>]) -> Result<bool, Error> {
    let (mut options, mut makes_stream) = (words.iter().skip(5), false);
    while let Some(option) = options.next() {
        if is(option, "mkstream") && is(&words[1], "create") {
            makes_stream = true;
        } else if integer(
            options.next().filter(|_| is(option, "entriesread")).ok_or_else(|| misspelled(words))?,
        )? < -1
        {
            return Err(Error::of("ERR value for ENTRIESREAD must be positive or -1"));
        }
    }
    Ok(makes_stream)
}

fn misspelled(words: &[Vec<u8>]) -> Error {
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try XGROUP HELP.",
        quoted(&words[1])
    )
    .into()
}

/// Creates a group. `last` is the last id of the stream, if that exists.
fn create(call: &mut Call<'_>, key: &Name, words: &[Vec<u8>], last: Option<EntryId>) -> Outcome {
    if words.len() > 8 {
        return Err(misspelled(words));
    }
    let id = if is(&words[4], "$") { last.unwrap_or_default() } else { forms::id(&words[4], 0)? };
    if with_group(call, key, &words[3], |_| Ok(()))?.is_some() {
        return Err(Error::of("BUSYGROUP Consumer Group name already exists"));
    }
    let record =
        StreamOp::Record(GroupRecord { group: group::name(&words[3])?, fact: GroupFact::Cursor(id) });
    let state = last.is_none().then(|| StreamOp::SetState(StreamState::default()));
    elements::change_stream(call, key, state.into_iter().chain([record]), Lifetime::Usual)?;
    // Writes of an earlier home may have merged after a group of this name was destroyed.
    with_group(call, key, &words[3], |group| {
        members(group.name).into_iter().try_for_each(|list| clear(group, list, u64::MAX).map(drop))
    })?;
    call.notify(key, "xgroup-create");
    Ok(Reply::OK)
}

/// Returns the lists that belong to a group.
fn members(group: &GroupName) -> [GroupList<'_>; 2] {
    [GroupList::Pending(group, None), GroupList::Consumers(group)]
}

/// Removes the first `count` records of a list. Returns their number.
fn clear(group: &mut OpenGroup<'_>, list: GroupList<'_>, count: u64) -> Result<usize, Error> {
    let (ranks, mut removed) = (group.records.ranks(list)?, 0);
    group.budget.expect(2 * count.min(ranks.end - ranks.start))?;
    for fact in group::collect(group.records, ranks, count, group.budget, |record| Some(record.fact))? {
        if let (GroupList::Pending(_, Some(owner)), GroupFact::Pending(entry)) = (list, &fact)
            && *owner != entry.consumer
        {
            // Another consumer has won the entry in a merge. Writing it again mends the index.
            group.put(fact);
        } else {
            group.forget(fact);
            removed += 1;
        }
    }
    Ok(removed)
}

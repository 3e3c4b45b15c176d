//! XREADGROUP, which delivers entries, and XACK, which acknowledges them.

use super::forms::{self, place};
use super::group::{self, OpenGroup, with_group};
use super::reads::ReadOptions;
use crate::call::{Call, Name, Outcome};
use crate::commands::elements;
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::types::stream::StreamEntry;
use meridian_core::value::group_record::{GroupFact, GroupName, PendingEntry};
use meridian_core::value::item_id::End;
use meridian_core::value::stream_entry::EntryId;
use std::collections::BTreeSet;

/// Maximum number of entries of a stream that one `XREADGROUP` delivers. Other writers wait
/// meanwhile. The client gets the rest with its next command.
pub(super) const DELIVERED_MAX: u64 = 1_000;
/// Size of the delivered entries after which that command delivers no more, in bytes.
pub(super) const DELIVERED_BYTES_MAX: usize = 4 << 20;
const NO_LAST_ID: Error = Error::of(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
);

pub(crate) fn xreadgroup(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let ReadOptions { wanted, ids, member, needs_ack, .. } = ReadOptions::parse(words)?;
    let [group, consumer] = member.ok_or(Error::of("ERR Missing GROUP option for XREADGROUP"))?;
    let (consumer, wanted) = (&group::name(consumer)?, wanted.min(DELIVERED_MAX));
    let mut places = Vec::new();
    for (key, id) in keys.iter().zip(ids) {
        call.may_read(key)?;
        let after = with_group(call, key, group, |_| match &id[..] {
            b"$" => Err(NO_LAST_ID),
            b">" => Ok(None),
            id => forms::id(id, 0).map(Some),
        })?;
        places.push(after.ok_or_else(|| group::missing(key, group, " in XREADGROUP with GROUP option"))?);
    }
    let mut found = Vec::new();
    for (key, after) in keys.iter().zip(places) {
        let entries = with_group(call, key, group, |group| match after {
            Some(after) => deliver_again(group, consumer, after, wanted),
            None => deliver(group, consumer, wanted, needs_ack),
        })?;
        let entries = entries.unwrap_or_default();
        call.has_taken |= !entries.is_empty();
        if after.is_some() || !entries.is_empty() {
            found.push((Reply::bulk(key.key.as_bytes()), Reply::Array(entries)));
        }
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Keyed(found) })
}

/// Delivers the entries after the cursor.
fn deliver(
    group: &mut OpenGroup<'_>,
    consumer: &GroupName,
    wanted: u64,
    needs_ack: bool,
) -> Result<Vec<Reply>, Error> {
    let first = group.stream.rank(&place(group.cursor).next())?;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut take = |entry: StreamEntry| {
        bytes += entry.fields.as_bytes().len();
        entries.push(entry);
        Ok(bytes < DELIVERED_BYTES_MAX)
    };
    elements::visit(
        &group.stream,
        first..first + wanted,
        End::Front,
        group.budget,
        elements::entry,
        &mut take,
    )?;
    for id in entries.iter().filter(|_| needs_ack).map(|entry| entry.id) {
        let entry =
            PendingEntry { id, consumer: consumer.clone(), delivered_ms: group.now_ms, deliveries: 1 };
        group.put(GroupFact::Pending(entry));
    }
    if let Some(last) = entries.last() {
        group.put(GroupFact::Cursor(last.id));
    }
    group.see(consumer, needs_ack && !entries.is_empty())?;
    Ok(entries.into_iter().map(forms::entry).collect())
}

/// Delivers the pending entries of a consumer after an id.
fn deliver_again(
    group: &mut OpenGroup<'_>,
    consumer: &GroupName,
    after: EntryId,
    wanted: u64,
) -> Result<Vec<Reply>, Error> {
    group.see(consumer, false)?;
    let (mut replies, mut bytes) = (Vec::new(), 0);
    let Some(first) = after.shifted(1) else { return Ok(replies) };
    for pending in group.pending_from(Some(consumer), first, wanted)? {
        if bytes >= DELIVERED_BYTES_MAX {
            break;
        } else if let Some(entry) = group.entry(pending.id)? {
            bytes += entry.fields.as_bytes().len();
            replies.push(forms::entry(entry));
            let deliveries = pending.deliveries.saturating_add(1);
            group.put(GroupFact::Pending(PendingEntry { delivered_ms: group.now_ms, deliveries, ..pending }));
        } else {
            replies.push(Reply::Array(vec![forms::id_reply(pending.id), Reply::NullArray]));
        }
    }
    Ok(replies)
}

pub(crate) fn xack(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let count = with_group(call, &keys[0], &words[2], |group| {
        let mut count = 0;
        for id in words[3..].iter().map(|word| forms::id(word, 0)).collect::<Result<BTreeSet<_>, _>>()? {
            if let Some(entry) = group.pending(id)? {
                group.forget(GroupFact::Pending(entry));
                count += 1;
            }
        }
        Ok(count)
    })?;
    Ok(Reply::count(count.unwrap_or(0)))
}

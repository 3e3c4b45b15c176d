//! XCLAIM and XAUTOCLAIM, which give pending entries to another consumer.

use super::deliveries::{DELIVERED_BYTES_MAX, DELIVERED_MAX};
use super::forms::{self, id_reply};
use super::group::{self, OpenGroup, with_group};
use crate::call::{Call, Name, Outcome};
use crate::commands::arguments::{integer, is};
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::types::stream::StreamEntry;
use meridian_core::value::group_record::{GroupFact, GroupName, PendingEntry};
use meridian_core::value::stream_entry::EntryId;
use std::collections::BTreeMap;

/// Number of entries that XAUTOCLAIM claims without COUNT, and that it looks at for each.
const COUNT_USUAL: u64 = 100;
const LOOKS_EACH: u64 = 10;

/// The options of a claim, and the entries that it has got.
struct EntryClaim {
    consumer: GroupName,
    idle_ms_min: u64,
    delivered_ms: u64,
    deliveries: Option<u64>,
    shows_only_ids: bool,
    replies: Vec<Reply>,
}

impl EntryClaim {
    fn new(words: &[Vec<u8>], now_ms: u64) -> Result<EntryClaim, Error> {
        let invalid =
            |_| format!("ERR Invalid min-idle-time argument for {}", quoted(&words[0]).to_ascii_uppercase());
        Ok(EntryClaim {
            idle_ms_min: integer(&words[4]).map_err(invalid)?.try_into().unwrap_or(0),
            consumer: group::name(&words[3])?,
            delivered_ms: now_ms,
            deliveries: None,
            shows_only_ids: false,
            replies: Vec::new(),
        })
    }

    /// Takes the options of XCLAIM. Returns true after FORCE.
    fn take_options(&mut self, words: &[Vec<u8>], group: &mut OpenGroup<'_>) -> Result<bool, Error> {
        let (mut words, mut is_forced, mut last, now_ms) = (words.iter(), false, EntryId::ZERO, group.now_ms);
        let past = |ms: Option<u64>| ms.unwrap_or(now_ms).min(now_ms);
        while let Some(word) = words.next() {
            let name = quoted(word).to_ascii_uppercase();
            let unknown = || Error::from(format!("ERR Unrecognized XCLAIM option '{}'", quoted(word)));
            let mut number = || -> Result<Option<u64>, Error> {
                let invalid = |_| format!("ERR Invalid {name} option argument for XCLAIM");
                Ok(integer(words.next().ok_or_else(unknown)?).map_err(invalid)?.try_into().ok())
            };
            match &name[..] {
                "FORCE" => is_forced = true,
                "JUSTID" => self.shows_only_ids = true,
                "IDLE" => self.delivered_ms = past(number()?.and_then(|ms| now_ms.checked_sub(ms))),
                "TIME" => self.delivered_ms = past(number()?),
                "RETRYCOUNT" => self.deliveries = number()?,
                "LASTID" => last = forms::id(words.next().ok_or_else(unknown)?, 0)?,
                _ => return Err(unknown()),
            }
        }
        if last > group.cursor {
            group.put(GroupFact::Cursor(last));
        }
        Ok(is_forced)
    }

    fn is_due(&self, pending: &PendingEntry, now_ms: u64) -> bool {
        now_ms.saturating_sub(pending.delivered_ms) >= self.idle_ms_min
    }

    /// Claims an entry that had so many deliveries. Returns its new record.
    fn take(&mut self, entry: StreamEntry, deliveries: u64) -> PendingEntry {
        let (id, counted) = (entry.id, deliveries.saturating_add((!self.shows_only_ids).into()));
        self.replies.push(if self.shows_only_ids { id_reply(id) } else { forms::entry(entry) });
        let deliveries = self.deliveries.unwrap_or(counted);
        PendingEntry { id, consumer: self.consumer.clone(), delivered_ms: self.delivered_ms, deliveries }
    }

    fn finish(self, group: &mut OpenGroup<'_>) -> Outcome {
        group.see(&self.consumer, !self.replies.is_empty()).map(|()| Reply::Array(self.replies))
    }
}

pub(crate) fn xclaim(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.may_read(&keys[0])?;
    let reply = with_group(call, &keys[0], &words[2], |group| {
        let mut claim = EntryClaim::new(words, group.now_ms)?;
        let ids: Vec<_> = words[5..].iter().map_while(|word| forms::id(word, 0).ok()).collect();
        let is_forced = claim.take_options(&words[5 + ids.len()..], group)?;
        let mut claimed = BTreeMap::new();
        for id in ids {
            match (group.entry(id)?, claimed.get(&id).cloned().or(group.pending(id)?)) {
                (None, Some(pending)) => group.forget(GroupFact::Pending(pending)),
                (Some(entry), pending)
                    if pending.as_ref().map_or(is_forced, |it| claim.is_due(it, group.now_ms)) =>
                {
                    claimed.insert(id, claim.take(entry, pending.map_or(1, |it| it.deliveries)));
                }
                _ => {}
            }
        }
        claimed.into_values().for_each(|entry| group.put(GroupFact::Pending(entry)));
        claim.finish(group)
    })?;
    reply.ok_or_else(|| group::missing(&keys[0], &words[2], ""))
}

pub(crate) fn xautoclaim(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.may_read(&keys[0])?;
    let mut claim = EntryClaim::new(words, call.now().0)?;
    let first = forms::first_id(&words[5])?;
    let (mut options, mut count) = (words[6..].iter(), COUNT_USUAL);
    while let Some(option) = options.next() {
        if is(option, "justid") {
            claim.shows_only_ids = true;
        } else {
            let given = integer(options.next().filter(|_| is(option, "count")).ok_or(Error::SYNTAX)?).ok();
            let given = given.filter(|count| *count > 0).ok_or(Error::of("ERR COUNT must be > 0"))?;
            count = given.cast_unsigned().min(DELIVERED_MAX);
        }
    }
    let reply = with_group(call, &keys[0], &words[2], |group| {
        let (mut next, mut deleted, mut bytes) = (EntryId::ZERO, Vec::new(), 0);
        for (looks, pending) in (0..).zip(group.pending_from(None, first, count * LOOKS_EACH + 1)?) {
            let is_done = (claim.replies.len() + deleted.len()) as u64 == count;
            if is_done || looks == count * LOOKS_EACH || bytes >= DELIVERED_BYTES_MAX {
                next = pending.id;
                break;
            } else if let Some(entry) = group.entry(pending.id)? {
                bytes += entry.fields.as_bytes().len();
                if claim.is_due(&pending, group.now_ms) {
                    group.put(GroupFact::Pending(claim.take(entry, pending.deliveries)));
                }
            } else {
                deleted.push(id_reply(pending.id));
                group.forget(GroupFact::Pending(pending));
            }
        }
        Ok(Reply::Array(vec![id_reply(next), claim.finish(group)?, Reply::Array(deleted)]))
    })?;
    reply.ok_or_else(|| group::missing(&keys[0], &words[2], ""))
}

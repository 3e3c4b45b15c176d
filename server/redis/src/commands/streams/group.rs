//! One consumer group, while a command reads it and collects its changes.

use crate::call::{Budget, Call, Name};
use crate::commands::elements;
use crate::error::{Error, quoted_whole};
use meridian_core::base::expiry::Lifetime;
use meridian_core::query::plain_key::PlainType;
use meridian_core::types::elements::Elements;
use meridian_core::types::groups::Groups;
use meridian_core::types::stream::{StreamEntry, StreamOp};
use meridian_core::value::group_record::{
    Consumer, GroupFact, GroupList, GroupName, GroupRecord, PendingEntry,
};
use meridian_core::value::stream_entry::EntryId;
use std::ops::Range;

/// Number of records that are read at once.
const RECORDS_AT_ONCE: u64 = 32;
/// Minimum time between two writes that only say that a consumer has asked, in milliseconds.
const SEEN_MS: u64 = 1_000;

/// A group that exists.
pub(super) struct OpenGroup<'a> {
    pub(super) name: &'a GroupName,
    /// The last id that was delivered before the command.
    pub(super) cursor: EntryId,
    pub(super) stream: Elements<'a>,
    pub(super) records: &'a Groups<'a>,
    pub(super) now_ms: u64,
    pub(super) budget: &'a mut Budget,
    changes: Vec<StreamOp>,
    /// The keyspace event of the changes, if they have one.
    pub(super) event: Option<&'static str>,
}

/// Parses the name of a group or consumer.
pub(super) fn name(word: &[u8]) -> Result<GroupName, Error> {
    GroupName::new(word).ok_or(Error::size("ERR the name of a group or consumer has at most 1024 bytes"))
}

/// Refuses a command on groups in a database that merges.
pub(super) fn check_database(call: &Call<'_>) -> Result<(), Error> {
    call.queue.map(drop).ok_or(Error::of(
        "ERR consumer groups are supported only in queue databases (16 to 31): here a group would skip entries that other regions deliver late. `meridian cluster queues --databases 0` lets the number 0 mean database 16",
    ))
}

/// Returns the error for a key or group that does not exist.
pub(super) fn missing(key: &Name, group: &[u8], place: &str) -> Error {
    format!(
        "NOGROUP No such key '{}' or consumer group '{}'{place}",
        quoted_whole(key.key.as_bytes()),
        quoted_whole(group)
    )
    .into()
}

/// Like [`missing`], for the words of XGROUP and XINFO.
pub(super) fn missing_in_stream(words: &[Vec<u8>]) -> Error {
    format!(
        "NOGROUP No such consumer group '{}' for key name '{}'",
        quoted_whole(&words[3]),
        quoted_whole(&words[2])
    )
    .into()
}

/// Calls `run` with a group, and writes its changes. Returns `None` without such a group.
pub(super) fn with_group<T>(
    call: &mut Call<'_>,
    key: &Name,
    group: &[u8],
    run: impl FnOnce(&mut OpenGroup<'_>) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    check_database(call)?;
    let (name, now_ms) = (&name(group)?, call.now().0);
    let found = call.read_as(key, PlainType::Stream, |key, budget| {
        let records = &key.groups()?;
        let Some(cursor) = records.cursor(name)? else { return Ok(None) };
        let mut group = OpenGroup {
            name,
            cursor,
            stream: key.stream()?,
            records,
            now_ms,
            budget,
            changes: Vec::new(),
            event: None,
        };
        Ok(Some((run(&mut group)?, group.changes, group.event)))
    })?;
    let Some((result, changes, event)) = found.flatten() else { return Ok(None) };
    call.budget.spend(changes.len(), 0)?;
    elements::change_stream(call, key, changes, Lifetime::Usual)?;
    event.into_iter().for_each(|event| call.notify(key, event));
    Ok(Some(result))
}

/// Reads the first `count` records with some ranks that `pick` accepts.
pub(super) fn collect<T>(
    records: &Groups<'_>,
    mut ranks: Range<u64>,
    count: u64,
    budget: &mut Budget,
    pick: impl Fn(GroupRecord) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut found = Vec::new();
    while !ranks.is_empty() && (found.len() as u64) < count {
        let end = ranks.end.min(ranks.start + RECORDS_AT_ONCE.min(count - found.len() as u64));
        let some = records.records(ranks.start..end)?;
        budget.spend(some.len(), some.iter().map(GroupRecord::footprint).sum())?;
        found.extend(some.into_iter().filter_map(&pick));
        ranks.start = end;
    }
    Ok(found)
}

/// Returns the pending entry in a record, unless it has another consumer than `owner`.
pub(super) fn pending_of(record: GroupRecord, owner: Option<&GroupName>) -> Option<PendingEntry> {
    let GroupFact::Pending(entry) = record.fact else { return None };
    owner.is_none_or(|owner| *owner == entry.consumer).then_some(entry)
}

/// Returns the consumers of a group, each with the ranks of its pending entries.
pub(super) fn consumers(
    records: &Groups<'_>,
    group: &GroupName,
    budget: &mut Budget,
) -> Result<Vec<(Consumer, Range<u64>)>, Error> {
    let pick = |record: GroupRecord| if let GroupFact::Consumer(it) = record.fact { Some(it) } else { None };
    let all = collect(records, records.ranks(GroupList::Consumers(group))?, u64::MAX, budget, pick)?;
    let with_ranks = |it: Consumer| {
        Ok(records.ranks(GroupList::Pending(group, Some(&it.name))).map(|ranks| (it, ranks))?)
    };
    all.into_iter().map(with_ranks).collect()
}

impl OpenGroup<'_> {
    pub(super) fn put(&mut self, fact: GroupFact) {
        self.changes.push(StreamOp::Record(GroupRecord { group: self.name.clone(), fact }));
    }

    pub(super) fn forget(&mut self, fact: GroupFact) {
        self.changes.push(StreamOp::Forget(GroupRecord { group: self.name.clone(), fact }));
    }

    /// Reads an entry of the stream, unless it was removed.
    pub(super) fn entry(&mut self, id: EntryId) -> Result<Option<StreamEntry>, Error> {
        self.stream.find_entry(id)?.map(|entry| elements::counted(entry, self.budget)).transpose()
    }

    pub(super) fn pending(&mut self, id: EntryId) -> Result<Option<PendingEntry>, Error> {
        self.budget.spend(1, 0)?;
        let found = self.records.get(GroupList::Pending(self.name, None), &id.to_bytes())?;
        Ok(if let Some(GroupFact::Pending(entry)) = found { Some(entry) } else { None })
    }

    /// Reads the first `count` pending entries from an id on, of one consumer or of all.
    pub(super) fn pending_from(
        &mut self,
        owner: Option<&GroupName>,
        first: EntryId,
        count: u64,
    ) -> Result<Vec<PendingEntry>, Error> {
        let ranks =
            self.records.ranks_between(GroupList::Pending(self.name, owner), [first, EntryId::MAX])?;
        collect(self.records, ranks, count, self.budget, |record| pending_of(record, owner))
    }

    pub(super) fn consumer(&self, name: &GroupName) -> Result<Option<Consumer>, Error> {
        let found = self.records.get(GroupList::Consumers(self.name), name.as_bytes())?;
        Ok(if let Some(GroupFact::Consumer(consumer)) = found { Some(consumer) } else { None })
    }

    /// Takes note that a consumer has asked for entries, and with `is_served` that it has got some.
    pub(super) fn see(&mut self, name: &GroupName, is_served: bool) -> Result<(), Error> {
        let known = self.consumer(name)?;
        if known.is_none() {
            self.event = Some("xgroup-createconsumer");
        }
        if is_served || known.as_ref().is_none_or(|known| self.now_ms.abs_diff(known.seen_ms) >= SEEN_MS) {
            let active_ms = if is_served { self.now_ms } else { known.map_or(0, |known| known.active_ms) };
            self.put(GroupFact::Consumer(Consumer { name: name.clone(), seen_ms: self.now_ms, active_ms }));
        }
        Ok(())
    }
}

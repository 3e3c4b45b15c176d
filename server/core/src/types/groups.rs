//! The consumer groups of a stream: [records](crate::value::group_record) in an order of their own.
//!
//! Only the home of a queue database decides about them. If a write of an earlier home merges late,
//! the later value of each record wins. A pending entry and its place in the index are written and
//! removed by the same deltas, so the index has a place for each of its concurrent values.
//!
//! - Consumer groups are elements of their stream, in a second order: cursors, consumers, pending
//!   entries, and an index of these by consumer. Counts and the lag are ranks, so none is stored.

use super::elements::{Elements, ElementsEdit};
use super::{Stamp, View};
use crate::base::name::ContentType;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::Blob;
use crate::causal::delta::Effect;
use crate::store::storage::{StorageError, prefix_end};
use crate::value::group_record::{GroupFact, GroupList, GroupName, GroupRecord, OWNED, split_name};
use crate::value::score::Place;
use crate::value::stream_entry::EntryId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

/// Maximum number of records in a page. With the longest names, their JSON still fits a request.
const PAGE_RECORDS_MAX: usize = 250;

/// The groups of a stream at one moment.
pub struct Groups<'a>(Elements<'a>);

impl<'a> Groups<'a> {
    pub(crate) fn open(view: View<'a>) -> Result<Groups<'a>, StorageError> {
        Elements::open(view, PathKind::Group).map(Groups)
    }

    /// Returns the fact in a list that has a name, or the bytes of an id.
    ///
    /// # Errors
    /// Returns errors of the storage, as all reads here do.
    pub fn get(&self, list: GroupList<'_>, name: &[u8]) -> Result<Option<GroupFact>, StorageError> {
        let name = list.name(name);
        let parse = |blob: Blob| GroupRecord::parse(&name, &blob.value).ok_or_else(|| self.0.wrong());
        Ok(self.0.find(&name)?.map(parse).transpose()?.map(|record| record.fact))
    }

    /// Returns the last id that a group has delivered; `None` if there is no such group.
    pub fn cursor(&self, group: &GroupName) -> Result<Option<EntryId>, StorageError> {
        let found = self.get(GroupList::Cursors, group.as_bytes())?;
        Ok(if let Some(GroupFact::Cursor(id)) = found { Some(id) } else { None })
    }

    /// Returns the ranks of a list's records.
    pub fn ranks(&self, list: GroupList<'_>) -> Result<Range<u64>, StorageError> {
        let first = list.name(&[]);
        let end = prefix_end(&first).expect("no tag is 255");
        Ok(self.0.rank(&Place::from_bytes(&first))?..self.0.rank(&Place::from_bytes(&end))?)
    }

    /// Returns the ranks of the pending entries from one id to another.
    pub fn ranks_between(&self, list: GroupList<'_>, ids: [EntryId; 2]) -> Result<Range<u64>, StorageError> {
        let [low, high] = ids.map(|id| Place::from_bytes(&list.name(&id.to_bytes())));
        Ok(self.0.rank(&low)?..self.0.rank(&high.next())?)
    }

    /// Returns the ranks of all records.
    pub fn all(&self) -> Result<Range<u64>, StorageError> {
        Ok(0..self.0.rank(&Place::from_bytes(&[OWNED]))?)
    }

    /// Returns the records with some ranks. After a late merge, a pending entry in the list of one
    /// consumer may name another.
    pub fn records(&self, ranks: Range<u64>) -> Result<Vec<GroupRecord>, StorageError> {
        let read = |place: &Place| {
            let name = match split_name(place.as_bytes()) {
                Some((group, Some(_), Some(id))) => GroupList::Pending(&group, None).name(&id.to_bytes()),
                _ => place.as_bytes().into(),
            };
            GroupRecord::parse(&name, &self.0.value(&name)?.value).ok_or_else(|| self.0.wrong())
        };
        self.0.places(ranks)?.iter().map(read).collect()
    }

    /// Reads a page of all records. Returns the position for the next one too, if more follow.
    pub(crate) fn page(
        &self,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Vec<GroupRecord>, Option<Vec<u8>>), StorageError> {
        let first = after.map_or(Ok(0), |name| self.0.rank(&Place::from_bytes(name).next()))?;
        let (end, count) = (first + limit.min(PAGE_RECORDS_MAX) as u64, self.all()?.end);
        let records = self.records(first..end.min(count))?;
        let next = records.last().filter(|_| end < count).map(GroupRecord::name);
        Ok((records, next))
    }
}

/// Returns the effects that store the records with true, and remove the others. Of those with one
/// name, the last counts.
pub(super) fn update(
    view: View<'_>,
    stored: View<'_>,
    records: &[(&GroupRecord, bool)],
    stamp: Stamp,
) -> Result<Vec<(Path, Effect)>, StorageError> {
    let blob = |value| Blob { content_type: ContentType::TEXT, value };
    let mut edit = ElementsEdit::open(view, stored, PathKind::Group)?;
    for (name, (record, stays)) in BTreeMap::from_iter(records.iter().map(|it| (it.0.name(), *it))) {
        if let Some(own) = index_name(record) {
            for sibling in stored.at(&edit.before.path(&name)?).head()?.payloads() {
                let former =
                    sibling.bytes().and_then(|(_, value)| index_name(&GroupRecord::parse(&name, value)?));
                edit.set(&former.ok_or_else(|| edit.before.wrong())?, None, None)?;
            }
            edit.set(&own, stays.then(|| blob(Vec::new())), None)?;
        }
        edit.set(&name, stays.then(|| blob(record.value())), None)?;
    }
    edit.finish(stamp)
}

/// Returns the name of a pending entry in the index.
fn index_name(GroupRecord { group, fact }: &GroupRecord) -> Option<Vec<u8>> {
    let GroupFact::Pending(entry) = fact else { return None };
    Some(GroupList::Pending(group, Some(&entry.consumer)).name(&entry.id.to_bytes()))
}

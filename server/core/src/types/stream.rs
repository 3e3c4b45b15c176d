//! The stream: entries with fields, in the order of their ids.
//!
//! - Concurrent entries all stay, because the ids that nodes choose name their origin. Of entries
//!   with one id that a client has chosen, the later one wins.
//! - An entry of another node may arrive after entries with higher ids.
//! - The [state](StreamState) is an element without a name. A write stores it when it removes
//!   entries, so an empty stream exists, and no id is used again.
//! - So a stream that one node deletes while another removes entries from it stays, without
//!   entries.
//! - `XADD key 5-*` counts from `5-0`, unless the cluster has several regions. Then the nodes
//!   choose different sequences.

use super::elements::{Elements, ElementsEdit, Removal, replacement};
use super::ordered::{RankQuery, RankWindow};
use super::{Failure, Refusal, Stamp, Target, View, groups, head_if_missing};
use crate::base::name::ContentType;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Blob, Cell, Head, Sibling, VALUE_BYTES_MAX};
use crate::causal::delta::{self, Effect};
use crate::store::storage::StorageError;
use crate::value::group_record::GroupRecord;
use crate::value::item_id::End;
use crate::value::score::Place;
use crate::value::stream_entry::{EntryFields, EntryId, StreamState};
use alloc::vec::Vec;

/// The id that a new entry is to get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// One that the node chooses by its clock.
    Chosen,
    /// The next one in this millisecond.
    Within(u64),
    /// One in this millisecond that no other node chooses.
    OwnWithin(u64),
    /// This one.
    Given(EntryId),
}

/// One operation on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamOp {
    /// Adds an entry whose id is higher than all so far.
    Append(NewId, EntryFields),
    /// Stores an entry of an export, whether it exists or not.
    Restore(EntryId, EntryFields),
    /// Removes an entry.
    Remove(EntryId),
    /// Removes the oldest entries until this many are left.
    Trim(u64),
    /// Replaces the state.
    SetState(StreamState),
    /// Merges the state of an export into the state, so that no id is used again.
    RestoreState(StreamState),
    /// Stores a record of a consumer group.
    Record(GroupRecord),
    /// Removes the record that has the name of this one.
    Forget(GroupRecord),
}

impl StreamOp {
    /// Returns the bytes that the operation stores in an entry.
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            StreamOp::Append(_, fields) | StreamOp::Restore(_, fields) => Some(fields.as_bytes()),
            _ => None,
        }
    }
}

/// The result of a write to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamChange {
    /// The write has appended entries, the last one with this id. A repeated request may lack it.
    Appended(Option<EntryId>),
    /// The write has appended none.
    Removed(Removal),
}

/// Fields with their id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEntry {
    /// The id.
    pub id: EntryId,
    /// The fields.
    pub fields: EntryFields,
}

/// Entries that follow each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPage {
    /// The entries, in the order that was asked for.
    pub entries: Vec<StreamEntry>,
    /// Number of entries of the whole stream.
    pub count: u64,
    /// The state of the stream.
    pub state: StreamState,
    /// Records of its consumer groups, if they were asked for.
    pub groups: Vec<GroupRecord>,
}

impl Elements<'_> {
    /// Returns the entry at a place of a stream.
    ///
    /// # Errors
    /// Returns errors of the storage, as all reads here do.
    pub fn entry(&self, place: &Place) -> Result<StreamEntry, StorageError> {
        let fields = EntryFields::from_bytes(self.value(place.as_bytes())?.value);
        let (id, fields) = EntryId::from_bytes(place.as_bytes()).zip(fields).ok_or_else(|| self.wrong())?;
        Ok(StreamEntry { id, fields })
    }

    /// Returns the entry with an id, if the stream has it.
    pub fn find_entry(&self, id: EntryId) -> Result<Option<StreamEntry>, StorageError> {
        let parse = |blob: Blob| EntryFields::from_bytes(blob.value).ok_or_else(|| self.wrong());
        Ok(self.find(&id.to_bytes())?.map(parse).transpose()?.map(|fields| StreamEntry { id, fields }))
    }

    /// Returns the number of entries after an id.
    pub fn count_after(&self, id: EntryId) -> Result<u64, StorageError> {
        Ok(self.count() - self.rank(&Place::from_bytes(&id.to_bytes()).next())?)
    }

    /// Returns the id of the entry at an end of a stream.
    pub fn outer_id(&self, end: End) -> Result<Option<EntryId>, StorageError> {
        Ok(self.at_end(end, 0)?.and_then(|place| EntryId::from_bytes(place.as_bytes())))
    }

    /// Returns the state of a stream.
    pub fn state(&self) -> Result<StreamState, StorageError> {
        self.state_with(&self.view.at(&self.path(&[])?).head()?)
    }

    fn state_with(&self, stored: &Cell<Sibling>) -> Result<StreamState, StorageError> {
        let last = self.outer_id(End::Back)?.unwrap_or_default();
        let states = stored.payloads().filter_map(|sibling| StreamState::parse(sibling.bytes()?.1));
        Ok(states.fold(StreamState { last, ..StreamState::default() }, StreamState::join))
    }
}

/// Reads a page. Returns the position for the next one too, if more entries follow.
pub(crate) fn page(
    stream: &Elements<'_>,
    query: &RankQuery,
    bytes_max: usize,
) -> Result<(StreamPage, Option<Vec<u8>>), StorageError> {
    let size = |entry: &StreamEntry| entry.fields.as_bytes().len();
    let RankWindow { elements: entries, count, next, .. } =
        stream.window(query, bytes_max, |it| stream.entry(it), size)?;
    Ok((StreamPage { entries, count, state: stream.state()?, groups: Vec::new() }, next))
}

/// Turns the operations of one write into effects. `stored` has the hidden rows too.
pub(crate) fn update(
    Target { view, head, context, .. }: &Target<'_>,
    stored: View<'_>,
    ops: &[StreamOp],
    stamp: Stamp,
) -> Result<(Vec<(Path, Effect)>, StreamChange), Failure> {
    let mut edit = ElementsEdit::open(*view, stored, PathKind::Stream)?;
    let state_path = edit.before.path(&[])?;
    let old_state = view.at(&state_path).head()?;
    let mut state = edit.before.state_with(&old_state)?;
    let (mut appended, mut is_set, mut records) = (None, false, Vec::new());
    for op in ops {
        match op {
            _ if op.value().is_some_and(|value| value.len() > VALUE_BYTES_MAX) => {
                return Err(Refusal::ValueTooLarge.into());
            }
            StreamOp::Append(wanted, fields) => {
                let id = match *wanted {
                    NewId::Chosen => state.last.next_of(stamp.dot.origin, view.now.0),
                    NewId::Within(ms) if ms == state.last.ms => {
                        state.last.shifted(1).filter(|id| id.ms == ms)
                    }
                    NewId::Within(ms) => Some(EntryId { ms, seq: 0 }),
                    NewId::OwnWithin(ms) => state.last.next_of(stamp.dot.origin, ms).filter(|id| id.ms == ms),
                    NewId::Given(id) => Some(id),
                };
                state.last = id.filter(|id| *id > state.last).ok_or(Refusal::EntryIdTooLow)?;
                edit.add(&state.last.to_bytes(), text(fields.as_bytes()));
                appended = Some(state.last);
            }
            StreamOp::Restore(id, fields) => {
                edit.set(&id.to_bytes(), Some(text(fields.as_bytes())), None)?;
                state.last = state.last.max(*id);
            }
            StreamOp::Remove(id) if edit.set(&id.to_bytes(), None, *context)? => {
                state.deleted = state.deleted.max(*id);
            }
            StreamOp::Remove(_) => {}
            StreamOp::Trim(length) => edit.trim(End::Front, *length)?,
            StreamOp::Record(record) => records.push((record, true)),
            StreamOp::Forget(record) => records.push((record, false)),
            StreamOp::RestoreState(saved) => (state, is_set) = (state.join(*saved), true),
            StreamOp::SetState(new) => {
                let last = edit.outer(End::Back)?.and_then(|place| EntryId::from_bytes(place.as_bytes()));
                (state, is_set) =
                    (StreamState { last: new.last.max(last.unwrap_or_default()), ..*new }, true);
            }
        }
    }
    let result = edit.result;
    let mut effects = edit.finish(stamp)?;
    if !records.is_empty() {
        effects.append(&mut groups::update(*view, stored, &records, stamp)?);
    }
    if is_set || result.removed > 0 {
        state.removed = state.removed.saturating_add(result.removed);
        effects.push((state_path, replacement(&old_state, Some(text(&state.to_bytes())), stamp)));
    }
    if effects.iter().any(|(_, effect)| effect.adds()) {
        effects.extend(head_if_missing(head, Head::Stream).map(|head| (Path::default(), head)));
    }
    delta::sort(&mut effects);
    Ok((effects, appended.map_or(StreamChange::Removed(result), |id| StreamChange::Appended(Some(id)))))
}

fn text(value: &[u8]) -> Blob {
    Blob { content_type: ContentType::TEXT_UTF8, value: value.to_vec() }
}

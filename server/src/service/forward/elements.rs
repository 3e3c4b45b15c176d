//! The encoding of lists, streams, HyperLogLogs and documents in [frames](super::frames).

use super::wire::{Wire, WireInput, wire, wire_enums, wire_structs};
use meridian_core::base::codec::{DecodeError, put_bytes};
use meridian_core::query::awaited::Awaited;
use meridian_core::types::distinct::DistinctChange;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep, JsonUpdate};
use meridian_core::types::elements::Removal;
use meridian_core::types::list::{Item, ListChange, ListOp, ListPage};
use meridian_core::types::stream::{NewId, StreamChange, StreamEntry, StreamOp, StreamPage};
use meridian_core::value::group_record::{Consumer, GroupFact, GroupName, GroupRecord, PendingEntry};
use meridian_core::value::item_id::{End, ItemId};
use meridian_core::value::json::Json;
use meridian_core::value::sketch::Sketch;
use meridian_core::value::stream_entry::{EntryFields, EntryId, StreamState};

wire_structs! {
    EntryId { ms, seq };
    StreamState { last, deleted, removed };
    Removal { removed, count, more };
    Item { id, blob };
    ListPage { items, count };
    StreamEntry { id, fields };
    StreamPage { entries, count, state, groups };
    GroupRecord { group, fact };
    Consumer { name, seen_ms, active_ms };
    PendingEntry { id, consumer, delivered_ms, deliveries };
    JsonOp { path, action };
    JsonUpdate { from, to, id };
    DistinctChange { is_changed, estimate };
}

wire_enums! {
    End { 1 Front, 2 Back }
    Awaited { 1 Item, 2 Member, 3 EntryAfter(id), 4 Undelivered(group) }
    GroupFact { 1 Cursor(id), 2 Consumer(consumer), 3 Pending(entry) }
    ListOp {
        1 Push(end, blob), 2 Pop(end), 3 Insert(id, end, blob), 4 Replace(id, blob), 5 Restore(id, blob),
        6 Remove(id), 7 Trim(end, length)
    }
    ListChange { 1 Stored { id, count }, 2 Popped(item), 3 Removed(removal) }
    NewId { 1 Chosen, 2 Within(ms), 3 Given(id), 4 OwnWithin(ms) }
    StreamOp {
        1 Append(id, fields), 2 Restore(id, fields), 3 Remove(id), 4 Trim(length), 5 SetState(state),
        6 Record(record), 7 Forget(record), 8 RestoreState(state)
    }
    JsonAction { 1 Set(value), 2 Merge(patch), 3 Remove, 4 Increment(by), 5 Push(items), 6 Insert(position, items), 7 Update(update) }
    StreamChange { 1 Appended(id), 2 Removed(removal) }
}

wire! {
    ItemId: |id, out| put_bytes(out, id.as_bytes()), |input| ItemId::from_bytes(input.bytes.bytes()?);
    GroupName: |name, out| put_bytes(out, name.as_bytes()), |input| GroupName::new(input.bytes.bytes()?);
    EntryFields: |fields, out| put_bytes(out, fields.as_bytes()), |input| EntryFields::from_bytes(Wire::take(input)?);
    Json: |json, out| put_bytes(out, json.as_str().as_bytes()), |input| Json::parse(input.bytes.bytes()?).ok();
    JsonStep: |step, out| put_bytes(out, &step_bytes(step)), |input| step_of(input.bytes.bytes()?);
    Sketch: |sketch, out| sketch.to_string_form().put(out), |input| Sketch::from_string_form(input.bytes.bytes()?);
}

/// The first byte of a step that is an index. No text has it, so other steps are what 0.2.0 sends.
const INDEX: u8 = 0xff;

fn step_bytes(step: &JsonStep) -> Vec<u8> {
    [if step.is_index { &[INDEX][..] } else { &[] }, step.text.as_bytes()].concat()
}

fn step_of(bytes: &[u8]) -> Option<JsonStep> {
    let index = bytes.strip_prefix(&[INDEX]);
    Some(JsonStep { text: str::from_utf8(index.unwrap_or(bytes)).ok()?.into(), is_index: index.is_some() })
}

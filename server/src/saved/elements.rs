//! The newer types between core and JSON: for answers, backups and imports.

use crate::saved::saved_stream;
use meridian_api::elements::{self as json, ListItem, NamedValues, Registers};
use meridian_api::name::{from_text, to_text};
use meridian_api::value::{DEPTH_MAX, Embedded, depth};
use meridian_core::base::name::ContentType;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::replica::write::Write;
use meridian_core::types::list::{Item, ListOp, ListPage};
use meridian_core::types::stream::{StreamEntry, StreamOp, StreamPage};
use meridian_core::value::group_record::{Consumer, GroupFact, GroupName, GroupRecord, PendingEntry};
use meridian_core::value::item_id::{End, ItemId};
use meridian_core::value::json::Json;
use meridian_core::value::sketch::Sketch;
use meridian_core::value::stream_entry::{EntryFields, EntryId, StreamState};
use serde_json::from_str;

pub(crate) fn item(Item { id, blob }: &Item) -> ListItem {
    ListItem::new(id.to_string(), blob.content_type.as_str(), &blob.value)
}

pub(crate) fn entry(StreamEntry { id, fields }: &StreamEntry) -> json::StreamEntry {
    json::StreamEntry::new(id.to_string(), fields.pairs().collect())
}

pub(crate) fn list_page(ListPage { items, count }: &ListPage, next: Option<String>) -> json::ListPage {
    let mut page = json::ListPage::default();
    (page.items, page.count, page.next) = (items.iter().map(item).collect(), *count, next);
    page
}

pub(crate) fn stream_page(
    StreamPage { entries, count, state, groups }: &StreamPage,
    next: Option<String>,
) -> json::StreamPage {
    let mut page = json::StreamPage::default();
    (page.entries, page.count, page.next) = (entries.iter().map(entry).collect(), *count, next);
    (page.last_id, page.removed) = (Some(state.last.to_string()), state.removed);
    page.deleted_id = (state.deleted != EntryId::ZERO).then(|| state.deleted.to_string());
    page.groups = groups.iter().map(record).collect();
    page
}

fn record(GroupRecord { group, fact }: &GroupRecord) -> json::GroupRecord {
    let text = |name: &GroupName| to_text(name.as_bytes()).into();
    let group = text(group);
    match *fact {
        GroupFact::Cursor(id) => json::GroupRecord::Cursor { group, delivered_id: id.to_string() },
        GroupFact::Consumer(Consumer { ref name, seen_ms, active_ms }) => {
            json::GroupRecord::Consumer { group, consumer: text(name), seen_ms, active_ms }
        }
        GroupFact::Pending(PendingEntry { id, ref consumer, delivered_ms, deliveries }) => {
            json::GroupRecord::Pending {
                group,
                consumer: text(consumer),
                id: id.to_string(),
                delivered_ms,
                deliveries,
            }
        }
    }
}

pub(crate) fn registers(sketch: &Sketch) -> Registers {
    Registers::new(&sketch.to_string_form())
}

pub(crate) fn embedded(json: &Json) -> Embedded<'_> {
    Embedded::of(Some("application/json"), json.as_str().as_bytes())
}

pub(crate) fn item_id(text: &str) -> Result<ItemId, String> {
    ItemId::parse(text)
        .ok_or_else(|| "the id of an item must be one that a push or a page has returned".into())
}

pub(crate) fn entry_id(text: &str) -> Result<EntryId, String> {
    EntryId::parse(text, 0).ok_or_else(|| "the id of an entry must be like 1798272829337-52".into())
}

pub(crate) fn entry_fields(fields: &NamedValues) -> Result<EntryFields, String> {
    saved_stream::stored(fields).ok_or_else(|| "an entry needs at least one field".into())
}

/// Returns the write that stores the value in a line of an export.
///
/// # Errors
/// The reason why the value is not one of this type.
pub fn restored(key_type: Type, value: &str) -> Result<Write, String> {
    match key_type {
        Type::List => restored_items(&parsed::<Vec<ListItem>>(from_str(value), r#"[{"value":"a"}]"#)?),
        Type::Stream => restored_entries(&parsed(
            saved_stream::decode(value),
            r#"{"entries":[{"id":"1-1","fields":{"a":"b"}}]}"#,
        )?),
        Type::Distinct => {
            let string = parsed::<Registers>(from_str(value), r#"{"registers":"SFlMTA…"}"#)?.bytes();
            let added = string.and_then(|it| Sketch::from_string_form(&it));
            Ok(Write::Distinct {
                added: added.ok_or("`registers` is not a HyperLogLog in base64")?,
                estimates: true,
            })
        }
        _ => Err("`restore` is for the types list, stream and distinct".into()),
    }
}

fn parsed<T>(result: serde_json::Result<T>, example: &str) -> Result<T, String> {
    result.map_err(|error| format!("the value must be like {example}: {error}"))
}

fn restored_items(items: &[ListItem]) -> Result<Write, String> {
    let (mut ops, mut last) = (Vec::new(), None);
    for item in items {
        let content_type = item.content_type.as_deref().unwrap_or("application/json");
        let content_type = ContentType::new(content_type).map_err(|error| error.to_string())?;
        let value = item.bytes().filter(|_| depth(item.value.get()) < DEPTH_MAX);
        let value =
            value.ok_or("the value of an item is nested too deeply, or does not fit its `content_type`")?;
        let (id, blob) =
            ((!item.id.is_empty()).then(|| item_id(&item.id)).transpose()?, Blob { content_type, value });
        ops.push(match id {
            Some(id) if last.replace(id.clone()).is_some_and(|last| last >= id) => {
                return Err(NOT_ASCENDING.into());
            }
            Some(id) => ListOp::Restore(id, blob),
            None => ListOp::Push(End::Back, blob),
        });
    }
    if ops.is_empty() {
        // An item that comes and goes leaves an empty list.
        let id = ItemId::imported(None, 0).expect("there is a first id");
        let blob =
            Blob { content_type: ContentType::new("text/plain").expect("it is valid"), value: Vec::new() };
        ops = vec![ListOp::Restore(id.clone(), blob), ListOp::Remove(id)];
    }
    Ok(Write::List(ops))
}

/// The error for two elements with the same id, or in the wrong order.
pub const NOT_ASCENDING: &str = "the ids must ascend";

fn restored_entries(page: &json::StreamPage) -> Result<Write, String> {
    let (mut ops, mut last) = (Vec::new(), EntryId::ZERO);
    for entry in &page.entries {
        last = Some(entry_id(&entry.id)?).filter(|id| *id > last).ok_or(NOT_ASCENDING)?;
        ops.push(StreamOp::Restore(last, entry_fields(&entry.fields)?));
    }
    for record in &page.groups {
        ops.push(StreamOp::Record(restored_record(record.clone())?));
    }
    let id = |text: &Option<String>| text.as_deref().map_or(Ok(EntryId::ZERO), entry_id);
    ops.push(StreamOp::RestoreState(StreamState {
        last: id(&page.last_id)?,
        deleted: id(&page.deleted_id)?,
        removed: page.removed,
    }));
    Ok(Write::Stream(ops))
}

fn restored_record(record: json::GroupRecord) -> Result<GroupRecord, String> {
    let name = |text: String| {
        GroupName::new(&from_text(&text)).ok_or("the name of a group or consumer has at most 1,024 bytes")
    };
    let (group, fact) = match record {
        json::GroupRecord::Cursor { group, delivered_id } => {
            (group, GroupFact::Cursor(entry_id(&delivered_id)?))
        }
        json::GroupRecord::Consumer { group, consumer, seen_ms, active_ms } => {
            (group, GroupFact::Consumer(Consumer { name: name(consumer)?, seen_ms, active_ms }))
        }
        json::GroupRecord::Pending { group, consumer, id, delivered_ms, deliveries } => {
            let (id, consumer) = (entry_id(&id)?, name(consumer)?);
            (group, GroupFact::Pending(PendingEntry { id, consumer, delivered_ms, deliveries }))
        }
    };
    Ok(GroupRecord { group: name(group)?, fact })
}

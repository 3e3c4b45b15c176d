//! A page of a stream in a backup or an export.
//!
//! It has the form of the HTTP API. But many binary fields take several times their size in JSON,
//! and such an entry would not fit into a request. It is saved as its stored bytes, in base64.

use crate::saved::line::raw;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use meridian_api::elements::{GroupRecord, NamedValues, StreamEntry, StreamPage};
use meridian_core::value::stream_entry::EntryFields;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Maximum bytes by which the JSON of fields may be longer than their base64.
const EXCESS_BYTES_MAX: usize = 1 << 10;

#[derive(Serialize, Deserialize)]
struct SavedStream {
    entries: Vec<SavedEntry>,
    #[serde(default)]
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted_id: Option<String>,
    #[serde(default)]
    removed: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<GroupRecord>,
}

#[derive(Serialize, Deserialize)]
struct SavedEntry {
    id: String,
    /// An object, or a string in base64.
    fields: Box<RawValue>,
}

/// Returns the JSON of a page, without its cursor.
pub fn encode(page: &StreamPage) -> Box<RawValue> {
    let save =
        |entry: &StreamEntry| SavedEntry { id: entry.id.clone(), fields: encode_fields(&entry.fields) };
    raw(&SavedStream {
        entries: page.entries.iter().map(save).collect(),
        count: page.count,
        last_id: page.last_id.clone(),
        deleted_id: page.deleted_id.clone(),
        removed: page.removed,
        groups: page.groups.clone(),
    })
}

/// Parses the result of [`encode`].
///
/// # Errors
/// The text has another form.
pub fn decode(json: &str) -> serde_json::Result<StreamPage> {
    let SavedStream { entries, count, last_id, deleted_id, removed, groups } = serde_json::from_str(json)?;
    let mut page = StreamPage::default();
    (page.count, page.last_id, page.deleted_id, page.removed) = (count, last_id, deleted_id, removed);
    page.groups = groups;
    for SavedEntry { id, fields } in entries {
        page.entries.push(StreamEntry::new(id, decode_fields(fields.get())?));
    }
    Ok(page)
}

/// Returns fields as they are stored; `None` if there are none.
pub fn stored(NamedValues(pairs): &NamedValues) -> Option<EntryFields> {
    EntryFields::new(&Vec::from_iter(pairs.iter().flat_map(|(name, value)| [name, value])))
}

fn encode_fields(fields: &NamedValues) -> Box<RawValue> {
    let json = raw(fields);
    let is_shorter = |it: &EntryFields| it.as_bytes().len() / 3 * 4 + EXCESS_BYTES_MAX < json.get().len();
    stored(fields).filter(is_shorter).map_or(json, |it| raw(&BASE64_STANDARD.encode(it.as_bytes())))
}

fn decode_fields(json: &str) -> serde_json::Result<NamedValues> {
    if !json.starts_with('"') {
        return serde_json::from_str(json);
    }
    let bytes = BASE64_STANDARD.decode(serde_json::from_str::<String>(json)?).ok();
    let fields = bytes.and_then(EntryFields::from_bytes).map(|fields| fields.pairs().collect());
    fields.ok_or_else(|| serde_json::Error::custom("`fields` is neither an object nor netstrings in base64"))
}

//! The operations that store the records of a list, stream or HyperLogLog. Every element gets its
//! id, so they can be repeated, and applied in any order.

use super::format::{Record, RecordValue, entry_bytes, parts};
use super::send::random_bytes;
use crate::CliError;
use crate::elements::NOT_ASCENDING;
use crate::line::raw;
use crate::saved_stream;
use meridian_api::elements::{ListItem, StreamPage};
use meridian_core::value::item_id::ItemId;
use meridian_core::value::stream_entry::EntryId;

/// Maximum number of entries in an operation. The state of the stream counts as one more.
const ENTRIES_MAX: usize = 999;

/// The ids that the earlier records of a key have ended with.
#[derive(Default)]
pub(super) struct LastIds {
    item: Option<ItemId>,
    entry: Option<EntryId>,
}

impl LastIds {
    /// Returns the operations for a record, each with the number that it counts in a batch.
    pub(super) fn operations(&mut self, record: &Record) -> Result<Vec<(String, usize)>, CliError> {
        let unordered = || CliError::Failed(format!("line {}: {NOT_ASCENDING}", record.line));
        let kind = record.kind.map_or("", |kind| kind.as_str());
        let op = |value: &str| format!(r#"{{"op":"restore","type":"{kind}","value":{value}}}"#);
        Ok(match &record.content {
            RecordValue::Items(items) if items.is_empty() => vec![(op("[]"), 2)],
            RecordValue::Items(items) => {
                let items = self.named(items, u128::from_be_bytes(random_bytes()?)).ok_or_else(unordered)?;
                parts(&items, |it| it.id.len() + it.value.get().len())
                    .map(|part| (op(raw(part).get()), part.len()))
                    .collect()
            }
            RecordValue::Entries(page) => {
                for id in page.entries.iter().map(|entry| EntryId::parse(&entry.id, 0)) {
                    self.entry = Some(id.filter(|id| Some(*id) > self.entry).ok_or_else(unordered)?);
                }
                let entries = page.entries.chunks(ENTRIES_MAX).flat_map(|chunk| parts(chunk, entry_bytes));
                let groups =
                    page.groups.chunks(ENTRIES_MAX).flat_map(|chunk| parts(chunk, |it| raw(it).get().len()));
                let mut rest = StreamPage::default();
                (rest.last_id, rest.deleted_id, rest.removed) =
                    (page.last_id.clone(), page.deleted_id.clone(), page.removed);
                let mut store = |entries: &[_], groups: &[_]| {
                    (rest.entries, rest.groups) = (entries.to_vec(), groups.to_vec());
                    (op(saved_stream::encode(&rest).get()), entries.len() + groups.len() + 1)
                };
                let mut all: Vec<_> = entries.map(|part| store(part, &[])).collect();
                all.extend(groups.map(|part| store(&[], part)));
                if all.is_empty() { vec![store(&[], &[])] } else { all }
            }
            RecordValue::Registers(json) => vec![(op(json), 1)],
            _ => Vec::new(),
        })
    }

    /// Gives ids to the items that have none. Returns `None` if the ids do not ascend.
    fn named(&mut self, items: &[ListItem], random: u128) -> Option<Vec<ListItem>> {
        let mut items = items.to_vec();
        for item in &mut items {
            let id = ItemId::parse(&item.id).or_else(|| ItemId::imported(self.item.as_ref(), random));
            self.item = Some(id.filter(|id| Some(id) > self.item.as_ref())?);
            item.id = self.item.as_ref()?.to_string();
        }
        Some(items)
    }
}

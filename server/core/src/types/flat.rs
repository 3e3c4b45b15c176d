//! Reading a plain map as fields with strings.

use super::counter::Slots;
use super::{View, plain};
use crate::base::path::{Field, Path};
use crate::causal::cell::{Cell, Sibling, Slot, SlotId};
use crate::store::rows::{self, FieldRow};
use crate::store::storage::StorageError;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Bytes of values after which a page of fields ends.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldValue {
    /// A register or a number.
    String(Vec<u8>),
    /// Another type.
    Other,
}

/// Fields in byte order, and whether further ones may follow.
pub type FlatPage = (Vec<(Field, FieldValue)>, bool);

/// The head and the slots of a field.
type FieldRows = (Cell<Sibling>, Vec<(SlotId, Slot)>);

/// Returns the value of a field; `None` if it does not exist.
pub(crate) fn field(view: View<'_>, field: &Field) -> Result<Option<FieldValue>, StorageError> {
    let path = Path::from(field.clone());
    let view = view.at(&path);
    value(&view.head()?, || Slots::read(view))
}

/// Returns the fields that are not less than `from`: at most `limit`, and at least one if there is
/// any.
pub(crate) fn page(view: View<'_>, from: &[u8], limit: usize) -> Result<FlatPage, StorageError> {
    let mut found: BTreeMap<Field, FieldRows> = BTreeMap::new();
    let mut bytes = 0;
    // The first field that the page lacks.
    let mut end: Option<Field> = None;
    // Heads come first. A field without one has increments that a removal had not seen.
    for of_slots in [false, true] {
        rows::scan_fields_from(view.disk, view.origins, view.key_ref, of_slots, from, &mut |path, row| {
            let [name] = path.fields() else { return Ok(ControlFlow::Continue(())) };
            if end.as_ref().is_some_and(|end| name >= end) {
                return Ok(ControlFlow::Break(()));
            }
            match row {
                FieldRow::Head(_) if bytes > PAGE_BYTES_MAX => end = Some(name.clone()),
                FieldRow::Head(head) => {
                    bytes += super::map::head_bytes(&head);
                    found.entry(name.clone()).or_default().0 = head;
                }
                FieldRow::Slot(id, slot) if !slot.is_spent() => {
                    found.entry(name.clone()).or_default().1.push((id, slot));
                }
                FieldRow::Slot(..) | FieldRow::Member(..) => {}
            }
            if found.len() > limit {
                end = found.pop_last().map(|(name, _)| name);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    let mut fields = Vec::with_capacity(found.len());
    for (name, (head, slots)) in found {
        let value = value(&head, || {
            // While rows are hidden, the excess is not among the rows.
            if view.hides() {
                Slots::read(view.at(&name.clone().into()))
            } else {
                Ok(Slots::of_field(slots, true))
            }
        })?;
        fields.push((name, value.unwrap_or(FieldValue::Other)));
    }
    Ok((fields, end.is_some()))
}

fn value(
    head: &Cell<Sibling>,
    slots: impl FnOnce() -> Result<Slots, StorageError>,
) -> Result<Option<FieldValue>, StorageError> {
    let string = plain::string(head, slots)?.map(FieldValue::String);
    Ok(string.or(head.has_type().then_some(FieldValue::Other)))
}

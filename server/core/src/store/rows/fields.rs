//! Rows of a map's fields.

use super::cells::{member_of, open_cell, slot_id};
use super::keys::{self, KeyRef};
use super::origins::Origins;
use super::sealed::{corrupt, open_row};
use crate::base::codec::Encode;
use crate::base::expiry::Generation;
use crate::base::name::Member;
use crate::base::path::{Field, Path};
use crate::causal::cell::{Cell, Sibling, Slot, SlotId};
use crate::store::storage::{Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// One row of a field.
pub(crate) enum FieldRow {
    /// The head.
    Head(Cell<Sibling>),
    /// A slot, spent or not.
    Slot(SlotId, Slot),
    /// A member.
    Member(Member, Cell<Generation>),
}

/// Callback that gets the path of a field and one of its rows.
pub(crate) type VisitField<'a> = &'a mut dyn FnMut(Path, FieldRow) -> Result<ControlFlow<()>, StorageError>;

/// Visits the rows of a field and of the fields below it: first all heads, then all slots, then all
/// members. For the key itself, it visits the rows of all fields.
pub(crate) fn scan_fields(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    visit: VisitField<'_>,
) -> Result<(), StorageError> {
    for kind in keys::FIELD_KINDS {
        if scan_field_kind(disk, origins, key_ref, kind, &[], visit)?.is_break() {
            break;
        }
    }
    Ok(())
}

/// Visits only the slots, like [`scan_fields`].
pub(crate) fn scan_field_slots(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    visit: VisitField<'_>,
) -> Result<(), StorageError> {
    scan_field_kind(disk, origins, key_ref, keys::FIELD_SLOT_KIND, &[], visit).map(drop)
}

/// Visits the heads or the slots of a key's fields whose names are not less than `from`.
pub(crate) fn scan_fields_from(
    disk: &dyn Read,
    origins: &Origins,
    key: KeyRef<'_>,
    of_slots: bool,
    from: &[u8],
    visit: VisitField<'_>,
) -> Result<(), StorageError> {
    let kind = if of_slots { keys::FIELD_SLOT_KIND } else { keys::FIELD_HEAD_KIND };
    let from = [key.fields(kind), keys::escaped(from)].concat();
    scan_field_kind(disk, origins, key, kind, &from, visit).map(drop)
}

fn scan_field_kind(
    disk: &dyn Read,
    origins: &Origins,
    key_ref: KeyRef<'_>,
    kind: u8,
    from: &[u8],
    visit: VisitField<'_>,
) -> Result<ControlFlow<()>, StorageError> {
    let names = key_ref.all_parts().len() + 1;
    let mut flow = ControlFlow::Continue(());
    let mut visit_row = |row: &[u8], value: &[u8]| {
        let (path, part) = row
            .get(names..)
            .and_then(|rest| keys::split_path(rest, key_ref.path.kind()))
            .ok_or_else(|| corrupt(Space::Cell, row, "invalid field in key"))?;
        let found = match kind {
            keys::FIELD_HEAD_KIND => FieldRow::Head(open_cell(origins, Space::Cell, row, value)?),
            keys::FIELD_SLOT_KIND => {
                let id = slot_id(part).map_err(|_| corrupt(Space::Cell, row, "invalid slot in key"))?;
                FieldRow::Slot(id, open_row(Space::Cell, row, value, Slot::decode)?)
            }
            _ => FieldRow::Member(member_of(row, part)?, open_cell(origins, Space::Cell, row, value)?),
        };
        visit(path, found)
    };
    for prefix in key_ref.with_those_below(kind) {
        if flow.is_continue() {
            disk.scan(Space::Cell, &prefix, from, &mut |row, value| {
                flow = visit_row(row, value)?;
                Ok(flow)
            })?;
        }
    }
    Ok(flow)
}

/// Returns the escaped name of the first field of a map that is not less than `from`.
pub(crate) fn next_field(
    disk: &dyn Read,
    key_ref: KeyRef<'_>,
    from: &FieldName,
) -> Result<Option<FieldName>, StorageError> {
    let mut first: Option<FieldName> = None;
    for kind in keys::FIELD_KINDS {
        let prefix = key_ref.fields(kind);
        let start = [&prefix[..], &from.0].concat();
        disk.scan(Space::Cell, &prefix, &start, &mut |row, _| {
            let name = row.get(prefix.len()..).and_then(keys::escaped_name);
            let name = name.ok_or_else(|| corrupt(Space::Cell, row, "invalid field in key"))?;
            if first.as_ref().is_none_or(|first| *first.0 > *name) {
                first = Some(FieldName(name.to_vec()));
            }
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok(first)
}

/// The escaped name of a field, or the position where a search for the next field begins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FieldName(Vec<u8>);

impl FieldName {
    /// Returns the position of the first name that begins with `prefix`.
    pub(crate) fn first_with(prefix: &[u8]) -> FieldName {
        let mut name = keys::escaped(prefix);
        name.pop();
        FieldName(name)
    }

    /// Returns the position after a field and everything below it.
    pub(crate) fn after(field: &Field) -> FieldName {
        let mut name = keys::escaped(field.as_bytes());
        name.push(keys::PATH_ON + 1);
        FieldName(name)
    }

    /// Decodes the name.
    pub(crate) fn field(&self) -> Option<Field> {
        keys::unescaped(&self.0)
    }
}

//! Reading a map or one of its fields.

use super::in_order;
use crate::base::name::Member;
use crate::base::path::{Field, Path};
use crate::causal::cell::{Cell, Sibling, Slot, SlotId, Type};
use crate::store::rows::{self, FieldName, FieldRow};
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::{Value, View, extremum, flag, multi, plain, register, single};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Limits for the part of a map that one response may have.
#[derive(Clone, Copy)]
pub(crate) struct ReadLimit {
    /// Number of heads, slots and members.
    pub(crate) rows: usize,
    /// Bytes of registers and multi-value registers.
    pub(crate) bytes: usize,
}

/// Number of bytes of registers after which a page ends. The last field may exceed it.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The fields of a page, and the field after which the next page begins.
type FieldPage = (Vec<(Field, Value)>, Option<Field>);

/// A field with everything below it.
#[derive(Default)]
pub(crate) struct FieldTree {
    head: Cell<Sibling>,
    slots: Vec<(SlotId, Slot)>,
    members: Vec<Member>,
    fields: BTreeMap<Field, FieldTree>,
    /// True if the field follows the rules of [`plain`].
    is_plain: bool,
}

/// Reads a field with everything below it, or all fields of the key. Returns `None` if that exceeds
/// the limit.
pub(crate) fn read(view: View<'_>, room: ReadLimit) -> Result<Option<FieldTree>, StorageError> {
    let mut tree = FieldTree::default();
    let mut count = 0;
    let mut bytes = 0;
    let depth = view.key_ref.path.fields().len();
    rows::scan_fields(view.disk, view.origins, view.key_ref, &mut |path, row| {
        if matches!(row, FieldRow::Slot(_, slot) if slot.is_spent()) {
            return Ok(ControlFlow::Continue(()));
        }
        count += 1;
        if let FieldRow::Head(cell) = &row {
            bytes += head_bytes(cell);
        }
        if count > room.rows || bytes > room.bytes {
            return Ok(ControlFlow::Break(()));
        }
        let mut field = &mut tree;
        for name in &path.fields()[depth..] {
            field = field.fields.entry(name.clone()).or_default();
        }
        field.is_plain = view.is_plain;
        match row {
            FieldRow::Head(cell) => field.head = cell,
            // While rows are hidden, the excess is not among the rows.
            FieldRow::Slot(..) if view.hides() && field.slots.is_empty() => {
                field.slots = Slots::read(view.at(&path))?.into_vec();
            }
            FieldRow::Slot(..) if view.hides() => {}
            FieldRow::Slot(id, slot) => field.slots.push((id, slot)),
            FieldRow::Member(member, _) => field.members.push(member),
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((count <= room.rows && bytes <= room.bytes).then_some(tree))
}

pub(crate) fn head_bytes(head: &Cell<Sibling>) -> usize {
    let bytes = head.heads().filter_map(|(_, head)| head.bytes());
    bytes.map(|(_, bytes)| bytes.len()).sum()
}

impl FieldTree {
    /// Returns the types of the field, in order of precedence. `named` is the one that the reader
    /// asks for.
    pub(crate) fn types(&self, named: Option<Type>) -> Vec<Type> {
        let mut found: Vec<Type> = self.head.heads().map(|(_, head)| head.key_type()).collect();
        found.extend((!self.slots.is_empty()).then_some(Type::Counter));
        found.extend((!self.members.is_empty()).then_some(Type::Set));
        found.extend((!self.fields.is_empty()).then_some(Type::Map));
        if self.is_plain {
            single::field_types(&self.head, in_order(&found), named)
        } else {
            in_order(&found)
        }
    }

    /// Returns the value of the field as one of its types.
    pub(crate) fn value(&self, key_type: Type) -> Option<Value> {
        let slots = || Slots::of_field(self.slots.clone(), true);
        Some(match key_type {
            _ if self.is_plain && plain::is_string(key_type) => {
                single::string(&self.head, key_type, &slots())
            }
            Type::Map => Value::Map(
                self.fields
                    .iter()
                    .filter_map(|(name, field)| {
                        let first = field.types(None).first().copied()?;
                        Some((name.clone(), field.value(first)?))
                    })
                    .collect(),
            ),
            Type::Set => Value::Set(self.members.clone()),
            Type::Counter => Value::Counter(slots().value()),
            other => head_value(&self.head, other)?,
        })
    }
}

/// Returns the value that a head holds for a type. `None` if there is none, and for counters, sets
/// and maps.
pub(crate) fn head_value(head: &Cell<Sibling>, key_type: Type) -> Option<Value> {
    match key_type {
        Type::Register => register::winner(head).map(|(_, register)| Value::Register {
            content_type: register.content_type.clone(),
            bytes: register.value.clone(),
        }),
        Type::Multi => {
            let blobs: Vec<_> = multi::values(head).map(|(_, blob)| blob.clone()).collect();
            (!blobs.is_empty()).then_some(Value::Multi(blobs))
        }
        Type::Flag => flag::value(head).map(Value::Flag),
        Type::Max => extremum::value(head, key_type).map(Value::Max),
        Type::Min => extremum::value(head, key_type).map(Value::Min),
        Type::Counter
        | Type::Set
        | Type::Map
        | Type::Sorted
        | Type::List
        | Type::Stream
        | Type::Distinct
        | Type::Bounded
        | Type::Json => None,
    }
}

/// Returns at most `fields_max` fields in byte order that begin with `prefix` and come after
/// `after`, and the field after which the next page begins. It returns fewer if the limits are
/// reached. If the first field alone exceeds them, the page is empty and the next begins after it.
pub(crate) fn page(
    view: View<'_>,
    prefix: &[u8],
    after: Option<&Field>,
    fields_max: usize,
    room: ReadLimit,
) -> Result<FieldPage, StorageError> {
    let first = FieldName::first_with(prefix);
    let mut from = after.map(FieldName::after).filter(|after| *after > first).unwrap_or(first);
    let mut fields = Vec::new();
    let mut left = room;
    let mut last = None;
    while let Some(name) = rows::next_field(view.disk, view.key_ref, &from)? {
        let field = name.field().filter(|field| field.as_bytes().starts_with(prefix));
        let Some(field) = field else { break };
        if fields_max == 0 {
            // Only the existence of a field matters here, not its value.
            break;
        }
        from = FieldName::after(&field);
        let mut path = view.key_ref.path.fields().to_vec();
        path.push(field.clone());
        let path = Path::new(path).expect("the path of a stored field is valid");
        let Some(tree) = read(view.at(&path), left)? else {
            return Ok((fields, last.or(Some(field))));
        };
        let Some(value) = tree.types(None).first().and_then(|first| tree.value(*first)) else { continue };
        if fields.len() == fields_max || room.bytes - left.bytes > PAGE_BYTES_MAX {
            return Ok((fields, last));
        }
        left.rows = left.rows.saturating_sub(tree.rows());
        left.bytes = left.bytes.saturating_sub(tree.bytes());
        last = Some(field.clone());
        fields.push((field, value));
    }
    Ok((fields, None))
}

impl FieldTree {
    fn rows(&self) -> usize {
        let own = usize::from(!self.head.is_empty()) + self.slots.len() + self.members.len();
        own + self.fields.values().map(FieldTree::rows).sum::<usize>()
    }

    fn bytes(&self) -> usize {
        head_bytes(&self.head) + self.fields.values().map(FieldTree::bytes).sum::<usize>()
    }
}

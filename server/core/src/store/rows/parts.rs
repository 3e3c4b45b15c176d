//! Finds out which kinds of rows a key or field has besides its head.

use super::keys::{self, KeyRef};
use super::sealed::open_row;
use crate::base::codec::Encode;
use crate::base::path::PathKind;
use crate::causal::cell::{Slot, Type};
use crate::store::counts::{Counted, GroupTotals};
use crate::store::storage::{Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The kinds of rows that a key or field has besides its head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parts {
    /// True if there is a slot that is not spent.
    pub(crate) slots: bool,
    /// True if there is a member.
    pub(crate) members: bool,
    /// True if a field below has a head, a member, or a slot that is not spent.
    pub(crate) fields: bool,
    /// For each of [`PathKind::FLAT`], true if there is an element.
    pub(crate) flat: [bool; PathKind::FLAT.len()],
}

impl Parts {
    /// True if there is any such row.
    pub(crate) fn any(self) -> bool {
        self.slots || self.has_collection()
    }

    /// True if there is any such row besides the slots.
    pub(crate) fn has_collection(self) -> bool {
        self.collections().next().is_some()
    }

    /// Returns the parts that collections of these types would have.
    pub(crate) fn of_types(types: &[Type]) -> Parts {
        let [fields, members] = [Type::Map, Type::Set].map(|is| types.contains(&is));
        Parts {
            slots: false,
            members,
            fields,
            flat: PathKind::FLAT.map(|kind| types.contains(&Type::of_paths(kind))),
        }
    }

    /// Iterates over the flat collections that have rows.
    pub(crate) fn flat_kinds(self) -> impl Iterator<Item = PathKind> {
        PathKind::FLAT.into_iter().zip(self.flat).filter_map(|(kind, is_there)| is_there.then_some(kind))
    }

    /// Iterates over the types of the collections that have rows. A plain key shows the first one.
    pub(crate) fn collections(self) -> impl Iterator<Item = Type> {
        let older = [self.fields.then_some(Type::Map), self.members.then_some(Type::Set)];
        older.into_iter().flatten().chain(self.flat_kinds().map(Type::of_paths))
    }
}

/// Finds out which kinds of rows a key or field has besides its head.
pub(crate) fn parts(disk: &dyn Read, key_ref: KeyRef<'_>) -> Result<Parts, StorageError> {
    more_parts(disk, key_ref, Parts::default())
}

/// Like [`parts`], but does not look for the kinds that are `known`.
pub(crate) fn more_parts(disk: &dyn Read, key_ref: KeyRef<'_>, known: Parts) -> Result<Parts, StorageError> {
    let mut parts = Parts {
        slots: known.slots || any_row(disk, &key_ref.slots())?,
        members: known.members || any_row(disk, &key_ref.members())?,
        ..known
    };
    for (kind, prefix) in flat_prefixes(key_ref) {
        // Most keys have none of the last kinds, and one scan shows that.
        if kind == PathKind::Rights
            && !known.flat[kind as usize - 1..].contains(&true)
            && !any_from(disk, key_ref, &prefix)?
        {
            break;
        }
        let is_there = &mut parts.flat[kind as usize - 1];
        *is_there = *is_there || any_row(disk, &prefix)?;
    }
    for kind in keys::FIELD_KINDS {
        parts.fields = parts.fields || any_row(disk, &key_ref.fields(kind))?;
    }
    Ok(parts)
}

/// Returns the prefixes of the heads and slots of elements. A field has none.
fn flat_prefixes(key_ref: KeyRef<'_>) -> impl Iterator<Item = (PathKind, Vec<u8>)> {
    let kinds =
        keys::FLAT_KINDS.into_iter().filter(move |_| key_ref.path.is_root()).filter_map(keys::split_kind);
    kinds.map(move |(of_field, kind)| (kind, key_ref.at(kind.top()).fields(of_field)))
}

/// Like [`parts`], for a key with these counts.
pub(crate) fn counted_parts(
    disk: &dyn Read,
    key: KeyRef<'_>,
    totals: GroupTotals,
) -> Result<Parts, StorageError> {
    let (members, fields) = (totals.of(Counted::Members) > 0, totals.field_rows() > 0);
    Ok(Parts {
        slots: has_slots(disk, key)?,
        members,
        fields,
        flat: PathKind::FLAT.map(|kind| totals.rows_of(kind) > 0),
    })
}

/// True if a key or field has a slot that is not spent.
pub(crate) fn has_slots(disk: &dyn Read, key_ref: KeyRef<'_>) -> Result<bool, StorageError> {
    any_row(disk, &key_ref.slots())
}

/// Reads the rows at which [`parts`] may look, also after some kinds were removed.
pub(crate) fn look_at_parts(disk: &dyn Read, key_ref: KeyRef<'_>) -> Result<(), StorageError> {
    if let Some((_, prefix)) = flat_prefixes(key_ref).find(|(kind, _)| *kind == PathKind::Rights) {
        any_from(disk, key_ref, &prefix)?;
    }
    let fields = keys::FIELD_KINDS.map(|kind| key_ref.fields(kind));
    [key_ref.slots(), key_ref.members()]
        .into_iter()
        .chain(fields)
        .chain(flat_prefixes(key_ref).map(|(_, prefix)| prefix))
        .try_for_each(|prefix| any_row(disk, &prefix).map(drop))
}

/// True if there is a row with this prefix, not counting spent slots.
fn any_row(disk: &dyn Read, prefix: &[u8]) -> Result<bool, StorageError> {
    let mut any = false;
    disk.scan(Space::Cell, prefix, &[], &mut |row, value| {
        any = !keys::is_slot(row) || !open_row(Space::Cell, row, value, Slot::decode)?.is_spent();
        Ok(if any { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(any)
}

/// True if a key has a row at or after a place.
fn any_from(disk: &dyn Read, key: KeyRef<'_>, from: &[u8]) -> Result<bool, StorageError> {
    let mut any = false;
    disk.scan(Space::Cell, &key.all_parts(), from, &mut |_, _| {
        any = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(any)
}

/// True if a key has rows besides its head that do not begin with one of `prefixes`.
pub(crate) fn any_beside(
    disk: &dyn Read,
    key: KeyRef<'_>,
    prefixes: &[Vec<u8>],
) -> Result<bool, StorageError> {
    for kind in (keys::SLOT_KIND..=keys::FIELD_MEMBER_KIND).chain(keys::FLAT_KINDS) {
        let prefix = [&key.all_parts()[..], &[kind]].concat();
        if !prefixes.contains(&prefix) && any_row(disk, &prefix)? {
            return Ok(true);
        }
    }
    Ok(false)
}

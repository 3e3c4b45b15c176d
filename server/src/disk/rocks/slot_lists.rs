//! The slots of a counter as one value, for the [cache](super::row_cache). Each read and each
//! increment of a counter scans its slots, and a scan costs more than all the rest of them.
//!
//! A list has the rest of the key and the value of each row, in the order of the keys.

use meridian_core::base::codec::{Reader, put_bytes};
use meridian_core::store::rows::split_slot;
use meridian_core::store::storage::Space;
use std::iter;

/// Appends a row.
pub(super) fn push(list: &mut Vec<u8>, (suffix, value): (&[u8], &[u8])) {
    put_bytes(list, suffix);
    put_bytes(list, value);
}

/// Iterates over the rows.
pub(super) fn rows(list: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut reader = Reader::new(list);
    iter::from_fn(move || Some((reader.bytes().ok()?, reader.bytes().expect("a key has its value"))))
}

/// Returns the value of a row.
pub(super) fn find<'a>(list: &'a [u8], suffix: &[u8]) -> Option<&'a [u8]> {
    rows(list).find(|(other, _)| *other == suffix).map(|(_, value)| value)
}

/// Returns a list after a row is written or deleted.
pub(super) fn changed(list: &[u8], suffix: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let before = rows(list).filter(|(other, _)| *other < suffix);
    let after = rows(list).filter(|(other, _)| *other > suffix);
    let mut changed = Vec::with_capacity(list.len());
    before.chain(value.map(|value| (suffix, value))).chain(after).for_each(|row| push(&mut changed, row));
    changed
}

/// Divides the key of a counter's slot, as [`split_slot`] does.
pub(super) fn slot_row(space: Space, key: &[u8]) -> Option<(&[u8], &[u8])> {
    if space == Space::Cell { split_slot(key) } else { None }
}

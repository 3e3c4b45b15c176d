//! Sorted rows of all spaces in memory.

use super::{Space, scan_end};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};

/// A value for each row. A map for each space lets a lookup borrow its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SortedRows<V>([BTreeMap<Vec<u8>, V>; Space::ALL.len()]);

impl<V> Default for SortedRows<V> {
    fn default() -> Self {
        SortedRows(Default::default())
    }
}

impl<V> SortedRows<V> {
    pub(super) fn of(&self, space: Space) -> &BTreeMap<Vec<u8>, V> {
        &self.0[space as usize - 1]
    }

    pub(super) fn of_mut(&mut self, space: Space) -> &mut BTreeMap<Vec<u8>, V> {
        &mut self.0[space as usize - 1]
    }

    /// Sets or removes a value, and returns the one before it.
    pub(super) fn replace(&mut self, space: Space, key: &[u8], value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.of_mut(space).insert(key.to_vec(), value),
            None => self.of_mut(space).remove(key),
        }
    }

    /// Iterates over the rows of a [scan](super::Read::scan).
    pub(super) fn ascending(
        &self,
        space: Space,
        prefix: &[u8],
        from: &[u8],
    ) -> impl Iterator<Item = (&[u8], &V)> {
        let rows = self.of(space).range::<[u8], _>((Included(prefix.max(from)), Unbounded));
        rows.take_while(move |(key, _)| key.starts_with(prefix)).map(|(key, value)| (&key[..], value))
    }

    /// Iterates over the rows of a [descending scan](super::Read::scan_back).
    pub(super) fn descending(
        &self,
        space: Space,
        prefix: &[u8],
        before: Option<&[u8]>,
    ) -> impl Iterator<Item = (&[u8], &V)> {
        let end = scan_end(prefix, before);
        let rows = self.of(space).range::<[u8], _>((Unbounded, end.as_deref().map_or(Unbounded, Excluded)));
        rows.rev().take_while(move |(key, _)| key.starts_with(prefix)).map(|(key, value)| (&key[..], value))
    }
}

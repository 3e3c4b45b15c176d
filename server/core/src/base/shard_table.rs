//! A value for each shard that a node has opened.
//!
//! The shards lie in ranges: first the ordinary shards and the system shard, and then those of each
//! placement.

use crate::base::id::ShardId;
use crate::base::name::ShardCount;
use crate::base::placement_name::{PLACEMENT_SHARDS, PlacementName};
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

/// The ranges of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardRanges {
    /// Number of shards in the first range.
    ordinary: usize,
    /// The further ranges, ascending.
    placements: Vec<PlacementName>,
}

impl ShardRanges {
    /// Returns the shards of a cluster with these placements.
    pub fn new(count: ShardCount, placements: impl IntoIterator<Item = PlacementName>) -> ShardRanges {
        let mut placements = Vec::from_iter(placements);
        placements.sort_unstable();
        placements.dedup();
        ShardRanges { ordinary: count.shards().count(), placements }
    }

    /// Returns the placements, ascending.
    pub fn placements(&self) -> &[PlacementName] {
        &self.placements
    }

    /// Iterates over the shards, ascending.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = ShardId> + Clone + use<> {
        let ranges = self.clone();
        (0..self.start(self.placements.len())).map(move |position| ranges.shard(position))
    }

    /// Returns the position of a shard among all; `None` if no range has it.
    #[inline]
    pub fn position(&self, shard: ShardId) -> Option<usize> {
        if usize::from(shard.0) < self.ordinary {
            return Some(shard.0.into());
        }
        Some(self.start(self.placements.binary_search(&shard.placement()?).ok()?) + shard.offset())
    }

    #[inline]
    fn shard(&self, position: usize) -> ShardId {
        let length = usize::from(PLACEMENT_SHARDS);
        match position.checked_sub(self.ordinary) {
            None => ShardId(position as u16),
            Some(rest) => ShardId::at(Some(self.placements[rest / length]), rest % length),
        }
    }

    /// Returns the position of the first shard of the n-th placement.
    fn start(&self, index: usize) -> usize {
        self.ordinary + index * usize::from(PLACEMENT_SHARDS)
    }
}

/// A value for each shard of some ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardTable<T> {
    ranges: ShardRanges,
    values: Vec<T>,
}

impl<T> ShardTable<T> {
    /// Creates a table from its values, in the order of the shards.
    pub fn new(ranges: ShardRanges, values: impl IntoIterator<Item = T>) -> ShardTable<T> {
        let values = Vec::from_iter(values);
        assert_eq!(values.len(), ranges.shards().len(), "a table has one value for each shard");
        ShardTable { ranges, values }
    }

    /// Adds the range of a placement. Returns false, and takes no value, if the table has it.
    pub fn open(&mut self, name: PlacementName, values: impl IntoIterator<Item = T>) -> bool {
        let Err(index) = self.ranges.placements.binary_search(&name) else { return false };
        let start = self.ranges.start(index);
        self.ranges.placements.insert(index, name);
        self.values.splice(start..start, values);
        assert_eq!(self.values.len(), self.ids().len(), "a table has one value for each shard");
        true
    }

    /// Returns the ranges.
    pub fn ranges(&self) -> &ShardRanges {
        &self.ranges
    }

    /// True if the table has no shard.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the value of a shard; `None` if no range has it.
    pub fn get(&self, shard: ShardId) -> Option<&T> {
        self.values.get(self.ranges.position(shard)?)
    }

    /// Iterates over the shards, ascending. The table may change meanwhile.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = ShardId> + Clone + use<T> {
        self.ranges.shards()
    }

    /// Iterates over the shards with their values, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (ShardId, &T)> {
        self.values.iter().enumerate().map(|(position, value)| (self.ranges.shard(position), value))
    }

    /// Iterates over the values.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.values.iter()
    }

    /// Iterates over the values, to change them.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.values.iter_mut()
    }

    /// Returns a table with the same shards.
    pub fn map<'a, U>(&'a self, convert: impl FnMut(&'a T) -> U) -> ShardTable<U> {
        ShardTable::new(self.ranges.clone(), self.values().map(convert))
    }
}

impl<T> Default for ShardTable<T> {
    fn default() -> Self {
        ShardTable::from_iter([])
    }
}

/// Collects the values of the first range.
impl<T> FromIterator<T> for ShardTable<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let values = Vec::from_iter(values);
        ShardTable { ranges: ShardRanges { ordinary: values.len(), placements: Vec::new() }, values }
    }
}

impl<T> Index<ShardId> for ShardTable<T> {
    type Output = T;

    fn index(&self, shard: ShardId) -> &T {
        self.get(shard).expect("the range of the shard is open")
    }
}

impl<T> IndexMut<ShardId> for ShardTable<T> {
    fn index_mut(&mut self, shard: ShardId) -> &mut T {
        &mut self.values[self.ranges.position(shard).expect("the range of the shard is open")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_keeps_its_value_while_ranges_are_opened_in_any_order() {
        for count in [1, 256, 32_768].map(|count| ShardCount::new(count).unwrap()) {
            let mut table: ShardTable<ShardId> = count.shards().collect();
            let names = [b"eu", b"zz", b"a0", b"ev"].map(|name| PlacementName::new(name).unwrap());
            for name in names {
                assert!(name.shards().all(|shard| table.get(shard).is_none()));
                assert!(table.open(name, name.shards()) && !table.open(name, []));
                assert!(table.iter().all(|(shard, value)| shard == *value && table[shard] == shard));
                assert!(table.ids().is_sorted());
            }
            assert_eq!(*table.ranges(), ShardRanges::new(count, names));
            assert_eq!(table.get(ShardId(u16::MAX)), None);
        }
    }
}

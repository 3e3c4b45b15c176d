//! The members of a sorted set in their order.

use super::Scored;
use super::member::{members_from, whole_member};
use crate::order::OrderTree;
use crate::order_tree::Pages;
use crate::path::{Field, Path};
use crate::score::{NAMED_BYTES_MAX, Place};
use crate::storage::StorageError;
use crate::types::View;
use alloc::vec::Vec;
use core::ops::Range;

/// Maximum number of members that are sorted for one read, while the stored order cannot be used.
/// Beyond it, the read is refused until the background work has ended.
const SORTED_MAX: usize = 100_000;
/// Number of members that are read at once then.
const READ_AT_ONCE: usize = 1_000;

/// A sorted set at one moment. A *rank* is the number of members before a place.
pub struct Ranking<'a> {
    view: View<'a>,
    pages: Pages<'a>,
    /// The trees of the key's floor.
    trees: Vec<&'a OrderTree>,
    /// All places, if the key has no valid counts: before the first count, and while a range
    /// tombstone hides some of its rows.
    sorted: Vec<Place>,
}

impl<'a> Ranking<'a> {
    pub(crate) fn open(view: View<'a>) -> Result<Ranking<'a>, StorageError> {
        let mut ranking =
            Ranking { view, pages: Pages::new(view.key_ref), trees: Vec::new(), sorted: Vec::new() };
        if let Some(counts) = view.counts()? {
            ranking.trees.extend(counts.forest.trees.iter().filter(|tree| tree.floors.contains(&view.floor)));
            return Ok(ranking);
        }
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let members;
            (members, next) = members_from(view, &from, READ_AT_ONCE)?;
            ranking.sorted.extend(members.iter().map(|it| Place::of(it.score, &it.member)));
            if ranking.sorted.len() > SORTED_MAX {
                return Err(StorageError::NotPurged);
            }
        }
        ranking.sorted.sort_unstable();
        Ok(ranking)
    }

    /// Returns the number of members.
    pub fn count(&self) -> u64 {
        self.trees.iter().map(|tree| tree.len).sum::<u64>() + self.sorted.len() as u64
    }

    /// Returns the number of members before a place.
    ///
    /// # Errors
    /// Returns errors of the storage, as all reads here do.
    pub fn rank(&self, place: &Place) -> Result<u64, StorageError> {
        let mut rank = self.sorted.partition_point(|other| other < place) as u64;
        for tree in &self.trees {
            rank += self.pages.rank(self.view.disk, tree.root, place)?;
        }
        Ok(rank)
    }

    /// Returns the places of the members with these ranks.
    pub fn places(&self, ranks: Range<u64>) -> Result<Vec<Place>, StorageError> {
        let wanted = ranks.end.min(self.count()).saturating_sub(ranks.start);
        if wanted == 0 || self.trees.is_empty() {
            return Ok(self
                .sorted
                .iter()
                .skip(ranks.start as usize)
                .take(wanted as usize)
                .cloned()
                .collect());
        }
        let mut places = Vec::new();
        for (tree, first) in self.trees.iter().zip(self.divide(ranks.start)?) {
            self.pages.collect(self.view.disk, tree.root, first..first + wanted, &mut places)?;
        }
        places.sort();
        places.truncate(wanted as usize);
        Ok(places)
    }

    /// Returns the member at a place that [`Ranking::places`] has returned.
    pub fn member(&self, place: &Place) -> Result<Scored, StorageError> {
        let (score, name) = place.split().ok_or_else(|| self.pages.wrong())?;
        if name.len() <= NAMED_BYTES_MAX {
            return Ok(Scored { member: name.to_vec(), score });
        }
        let path = Path::ranked(Field::from_bytes(name).map_err(|_| self.pages.wrong())?);
        Ok(Scored { member: whole_member(name, &self.view.at(&path).head()?), score })
    }

    /// Returns how many of the first `count` members each tree has.
    ///
    /// Each round looks equally far into all trees. The tree that shows the least place there has
    /// nothing but such members up to it.
    fn divide(&self, mut count: u64) -> Result<Vec<u64>, StorageError> {
        if let [_] = self.trees[..] {
            return Ok(alloc::vec![count]);
        }
        let mut taken = alloc::vec![0; self.trees.len()];
        while count > 0 {
            let step = (count / self.trees.len() as u64).max(1);
            let mut fronts = Vec::new();
            for (at, tree) in self.trees.iter().enumerate().filter(|(at, tree)| taken[*at] < tree.len) {
                let end = tree.len.min(taken[at] + step);
                let mut found = Vec::new();
                self.pages.collect(self.view.disk, tree.root, end - 1..end, &mut found)?;
                fronts.push((found.pop().ok_or_else(|| self.pages.wrong())?, at, end));
            }
            let (_, at, end) = fronts.into_iter().min().ok_or_else(|| self.pages.wrong())?;
            count -= end - core::mem::replace(&mut taken[at], end);
        }
        Ok(taken)
    }
}

//! The elements of a sorted set, list or stream in their order.

use super::View;
use crate::base::path::PathKind;
use crate::store::order::OrderTree;
use crate::store::order_tree::Pages;
use crate::store::storage::StorageError;
use crate::value::score::{Place, Score};
use alloc::vec::Vec;
use core::ops::Range;

/// Maximum size of a page of a list, stream or sorted set, in bytes. A page has at least one
/// element, however large.
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of elements that are read in order while a large `clear` with a context is
/// purged. A larger list or sorted set is 503 `overloaded` until the purge ends.
pub(super) const SORTED_MAX: usize = 100_000;

/// The order of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PageOrder {
    /// The lowest score or id comes first.
    #[default]
    Ascending,
    /// The highest score or id comes first.
    Descending,
    /// By name, without ranks, bounds and offset. The pages miss no member whose score changes.
    ByName,
}

/// A request for a page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RankQuery {
    /// The order of the elements.
    pub order: PageOrder,
    /// The lowest score to return.
    pub min: Option<Score>,
    /// The highest score to return.
    pub max: Option<Score>,
    /// Number of elements to skip, unless `after` is given.
    pub offset: u64,
    /// The position that the previous page has returned.
    pub after: Option<Vec<u8>>,
    /// Maximum number of elements.
    pub limit: usize,
}

/// Elements that follow each other.
pub(super) struct RankWindow<T> {
    pub(super) elements: Vec<T>,
    /// Number of elements of the whole collection that precede the first one.
    pub(super) rank: u64,
    /// Number of elements between the scores that were asked for.
    pub(super) count: u64,
    /// The position for the next page, if more elements follow.
    pub(super) next: Option<Vec<u8>>,
}

/// An order at one moment. A *rank* is the number of elements before a place.
pub struct Ordered<'a> {
    pub(super) view: View<'a>,
    pages: Pages<'a>,
    /// The trees of the key's floor.
    trees: Vec<&'a OrderTree>,
    /// All places, if the key has no valid counts: before the first count, and while a range
    /// tombstone hides some of its rows.
    sorted: Vec<Place>,
}

impl<'a> Ordered<'a> {
    /// Opens the order of a collection. `of_rows` reads all places, or more than [`SORTED_MAX`].
    pub(super) fn open(
        view: View<'a>,
        kind: PathKind,
        of_rows: impl FnOnce() -> Result<Vec<Place>, StorageError>,
    ) -> Result<Ordered<'a>, StorageError> {
        let mut order =
            Ordered { view, pages: Pages::new(view.key_ref), trees: Vec::new(), sorted: Vec::new() };
        if let Some(counts) = view.counts()? {
            let is_shown = |tree: &&OrderTree| tree.kind == kind && tree.floors.contains(&view.floor);
            order.trees.extend(counts.forest.trees.iter().filter(is_shown));
        } else {
            order.sorted =
                Some(of_rows()?).filter(|all| all.len() <= SORTED_MAX).ok_or(StorageError::NotPurged)?;
            order.sorted.sort_unstable();
        }
        Ok(order)
    }

    /// Returns the number of elements.
    pub fn count(&self) -> u64 {
        self.trees.iter().map(|tree| tree.len).sum::<u64>() + self.sorted.len() as u64
    }

    /// Returns the number of elements before a place.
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

    /// Returns the places of the elements with these ranks.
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

    /// Reads a page. `read` returns the element at a place, and `size` its number of bytes.
    pub(super) fn window<T>(
        &self,
        query: &RankQuery,
        bytes_max: usize,
        read: impl Fn(&Place) -> Result<T, StorageError>,
        size: fn(&T) -> usize,
    ) -> Result<RankWindow<T>, StorageError> {
        let (all, is_descending) = (self.count(), query.order == PageOrder::Descending);
        let low = query.min.map_or(Ok(0), |min| self.rank(&Place::before(min)))?;
        let high = query.max.map_or(Ok(all), |max| self.rank(&Place::after(max)))?.max(low);
        // From here on, ranks count in the order of the query.
        let (first, end) = if is_descending { (all - high, all - low) } else { (low, high) };
        let first = match query.after.as_deref().map(Place::from_bytes) {
            None => first.saturating_add(query.offset),
            Some(after) if is_descending => first.max(all - self.rank(&after)?),
            Some(after) => first.max(self.rank(&after.next())?),
        };
        let ranks = first.min(end)..first.saturating_add(query.limit as u64).min(end);
        let mut window =
            RankWindow { elements: Vec::new(), rank: ranks.start, count: high - low, next: None };
        let mut places =
            self.places(if is_descending { all - ranks.end..all - ranks.start } else { ranks })?;
        if is_descending {
            places.reverse();
        }
        let mut bytes = 0;
        for place in &places {
            let element = read(place)?;
            bytes += size(&element);
            if bytes > bytes_max && !window.elements.is_empty() {
                break;
            }
            window.elements.push(element);
        }
        let has_more = first.saturating_add(window.elements.len() as u64) < end;
        window.next =
            places[..window.elements.len()].last().filter(|_| has_more).map(|it| it.as_bytes().to_vec());
        Ok(window)
    }

    /// Returns the error for an order that cannot belong to the rows of its key.
    pub(super) fn wrong(&self) -> StorageError {
        self.pages.wrong()
    }

    /// Returns how many of the first `count` elements each tree has.
    ///
    /// Each round looks equally far into all trees. The tree that shows the least place there has
    /// nothing but such elements up to it.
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

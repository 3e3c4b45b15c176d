//! Reading and changing the trees of an [order](crate::store::order).
//!
//! Pages are read by their numbers, so no operation steps over a deletion marker. A page is split
//! when it is too large, goes when it is empty, and is never merged.

use crate::causal::delta::Spared;
use crate::store::order::{Forest, ItemSpan, OrderTree, Page, PageId, PageItem};
use crate::store::rows::{self, KeyRef};
use crate::store::storage::{Batch, Read, StorageError};
use crate::value::score::Place;
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

/// Number of bytes beyond which a page is split.
const PAGE_BYTES_MAX: usize = 1024;
/// Minimum number of items of a page that is split. So long members do not make a tree deep.
const SPLIT_ITEMS_MIN: usize = 8;
/// Number of items in each page of a tree that is built at once.
const BUILT_ITEMS: usize = 24;

/// A new page, like the second half of one that was split: the bound at its beginning, its number,
/// and the number of its members.
type SplitOff = (Place, PageId, u64);

/// The pages of one key, with the changes that are not written yet.
pub(crate) struct Pages<'a> {
    key: KeyRef<'a>,
    /// The prefix of the key's rows.
    prefix: Vec<u8>,
    changed: BTreeMap<PageId, Page>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(key: KeyRef<'a>) -> Pages<'a> {
        Pages { key, prefix: key.all_parts(), changed: BTreeMap::new() }
    }

    /// Returns the number of members of a tree before a place.
    pub(crate) fn rank(&self, disk: &dyn Read, root: PageId, place: &Place) -> Result<u64, StorageError> {
        let (mut id, mut rank, place) = (root, 0, place.as_bytes());
        loop {
            let page = self.get(disk, id)?;
            let items = page.items().map(|(_, item)| item);
            if !page.is_inner() {
                return Ok(rank + items.take_while(|item| item.place < place).count() as u64);
            }
            let mut skipped = 0;
            for (_, item) in items.enumerate().take_while(|(at, item)| *at == 0 || item.place <= place) {
                rank += skipped;
                (id, skipped) = (item.child, item.count);
            }
        }
    }

    /// Appends the places with these ranks below a page to `found`.
    pub(crate) fn collect(
        &self,
        disk: &dyn Read,
        id: PageId,
        ranks: Range<u64>,
        found: &mut Vec<Place>,
    ) -> Result<(), StorageError> {
        let page = self.get(disk, id)?;
        let mut first = 0;
        for (_, PageItem { place, child, count }) in page.items() {
            let within = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(count);
            if first >= ranks.end {
                break;
            } else if !within.is_empty() && page.is_inner() {
                self.collect(disk, child, within, found)?;
            } else if !within.is_empty() {
                found.push(Place::from_bytes(place));
            }
            first += count;
        }
        Ok(())
    }

    /// Returns the places that a wipe spares in a list or stream, for each tree that has some.
    pub(crate) fn spared<'f>(
        &self,
        disk: &dyn Read,
        forest: &'f Forest,
        Spared { kind, names }: &Spared,
    ) -> Result<Vec<(&'f OrderTree, Vec<Place>)>, StorageError> {
        let [first, last] = [0, 1].map(|at| Place::from_bytes(names[at].as_bytes()));
        let (end, mut found) = (last.next(), Vec::new());
        for tree in forest.trees.iter().filter(|tree| tree.kind == *kind && !tree.floors.is_empty()) {
            let mut places = Vec::new();
            let ranks = self.rank(disk, tree.root, &first)?..self.rank(disk, tree.root, &end)?;
            self.collect(disk, tree.root, ranks, &mut places)?;
            found.extend((!places.is_empty()).then_some((tree, places)));
        }
        Ok(found)
    }

    /// Begins a tree without members, and returns its root.
    pub(crate) fn plant(&mut self, forest: &mut Forest) -> PageId {
        let root = forest.new_page();
        self.changed.insert(root, Page::default());
        root
    }

    /// Builds a tree of ascending places, at least one, and returns its root.
    pub(crate) fn build(&mut self, forest: &mut Forest, places: &[Place]) -> PageId {
        let mut add = |is_inner, mut items: Vec<PageItem<'_>>| -> SplitOff {
            let (bound, id) = (Place::from_bytes(items[0].place), forest.new_page());
            if is_inner {
                items[0].place = &[];
            }
            self.changed.insert(id, Page::new(is_inner, &items));
            (bound, id, items.iter().map(|item| item.count).sum())
        };
        let leaves =
            places.chunks(BUILT_ITEMS).map(|leaf| leaf.iter().map(|it| PageItem::member(it.as_bytes())));
        let mut level: Vec<_> = leaves.map(|items| add(false, items.collect())).collect();
        while level.len() > 1 {
            let pages = level.chunks(BUILT_ITEMS).map(|children| {
                children.iter().map(|(bound, child, count)| PageItem {
                    place: bound.as_bytes(),
                    child: *child,
                    count: *count,
                })
            });
            level = pages.map(|items| add(true, items.collect())).collect();
        }
        level[0].1
    }

    /// Adds a place to a tree.
    pub(crate) fn insert(
        &mut self,
        disk: &dyn Read,
        forest: &mut Forest,
        root: PageId,
        place: Place,
    ) -> Result<(), StorageError> {
        if let Some((bound, right, count)) = self.insert_below(disk, forest, root, place.as_bytes())? {
            let (child, left) = (forest.new_page(), self.take(disk, root)?);
            let items = [
                PageItem { place: &[], child, count: left.count() },
                PageItem { place: bound.as_bytes(), child: right, count },
            ];
            self.changed.extend([(child, left), (root, Page::new(true, &items))]);
        }
        Ok(())
    }

    /// Adds a place below a page, which may be split.
    fn insert_below(
        &mut self,
        disk: &dyn Read,
        forest: &mut Forest,
        id: PageId,
        place: &[u8],
    ) -> Result<Option<SplitOff>, StorageError> {
        let old = self.take(disk, id)?;
        let page = match old.item_at(place) {
            None => Page::new(false, &[PageItem::member(place)]),
            Some((span, item)) if old.is_inner() => {
                let split = self.insert_below(disk, forest, item.child, place)?;
                let moved = split.as_ref().map_or(0, |(.., count)| *count);
                let count = (item.count + 1).checked_sub(moved).ok_or_else(|| self.wrong())?;
                let left = PageItem { count, ..item };
                match &split {
                    None => old.with(span, &[left]),
                    Some((bound, child, _)) => old.with(
                        span,
                        &[left, PageItem { place: bound.as_bytes(), child: *child, count: moved }],
                    ),
                }
            }
            Some((_, item)) if item.place == place => return Err(self.wrong()),
            Some((span, item)) => {
                let at = if item.place < place { span.end } else { span.start };
                old.with(at..at, &[PageItem::member(place)])
            }
        };
        let Some((left, bound, right)) = split(&page) else {
            self.changed.insert(id, page);
            return Ok(None);
        };
        let (child, count) = (forest.new_page(), right.count());
        self.changed.extend([(id, left), (child, right)]);
        Ok(Some((bound, child, count)))
    }

    /// Removes the first `count` places below a page.
    pub(crate) fn remove_first(
        &mut self,
        disk: &dyn Read,
        id: PageId,
        mut count: u64,
    ) -> Result<(), StorageError> {
        while count > 0 {
            let old = self.take(disk, id)?;
            let (span, item) = old.items().next().ok_or_else(|| self.wrong())?;
            let removed = count.min(item.count);
            if old.is_inner() {
                self.remove_first(disk, item.child, removed)?;
            }
            self.changed.insert(id, without(&old, span, item, removed));
            count -= removed;
        }
        Ok(())
    }

    /// Removes a place below a page.
    pub(crate) fn remove(&mut self, disk: &dyn Read, id: PageId, place: &Place) -> Result<(), StorageError> {
        let old = self.take(disk, id)?;
        let (span, item) = old.item_at(place.as_bytes()).ok_or_else(|| self.wrong())?;
        if old.is_inner() {
            self.remove(disk, item.child, place)?;
        } else if place.as_bytes() != item.place {
            return Err(self.wrong());
        }
        self.changed.insert(id, without(&old, span, item, 1));
        Ok(())
    }

    /// Writes the changed pages.
    pub(crate) fn write(self, batch: &mut Batch) {
        self.changed.iter().for_each(|(id, page)| rows::put_page(batch, &self.prefix, *id, page));
    }

    fn get(&self, disk: &dyn Read, id: PageId) -> Result<Cow<'_, Page>, StorageError> {
        match self.changed.get(&id) {
            Some(page) => Ok(Cow::Borrowed(page)),
            None => rows::get_page(disk, &self.prefix, id)?.map(Cow::Owned).ok_or_else(|| self.wrong()),
        }
    }

    /// Returns a page that the caller changes and puts back.
    fn take(&mut self, disk: &dyn Read, id: PageId) -> Result<Page, StorageError> {
        self.changed.remove(&id).map_or_else(|| self.get(disk, id).map(Cow::into_owned), Ok)
    }

    /// Returns the error for pages that cannot belong to the rows of the key.
    pub(crate) fn wrong(&self) -> StorageError {
        rows::wrong_counts(self.key)
    }
}

/// Returns a page after one of its items has lost some members.
fn without(old: &Page, span: ItemSpan, item: PageItem<'_>, removed: u64) -> Page {
    let left = (item.count > removed).then(|| PageItem { count: item.count - removed, ..item });
    let page = old.with(span, left.as_slice());
    // The first child takes all earlier places, so that the bounds stay in order.
    let bounded = page.items().next().filter(|(_, first)| page.is_inner() && !first.place.is_empty());
    bounded.map(|(span, first)| page.with(span, &[PageItem { place: &[], ..first }])).unwrap_or(page)
}

/// Returns the halves of a page that is too large, and the bound between them.
fn split(page: &Page) -> Option<(Page, Place, Page)> {
    if page.size() <= PAGE_BYTES_MAX || page.len() < SPLIT_ITEMS_MIN {
        return None;
    }
    let mut items: Vec<_> = page.items().map(|(_, item)| item).collect();
    let (left, right) = items.split_at_mut(page.len() / 2);
    let bound = if page.is_inner() {
        Place::from_bytes(core::mem::take(&mut right[0].place))
    } else {
        Place::from_bytes(right[0].place).shortened(&Place::from_bytes(left.last()?.place))
    };
    Some((Page::new(page.is_inner(), left), bound, Page::new(page.is_inner(), right)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ShardId;
    use crate::base::name::{Bucket, Key};
    use crate::store::storage::{MemStorage, Overlay};
    use crate::value::score::Score;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn a_tree_ranks_like_a_sorted_list_and_leaves_no_page(numbers in prop::collection::vec(0..900u16, 1..2_000)) {
            let (bucket, key) = (Bucket::new("b").unwrap(), Key::new(b"k").unwrap());
            let key = KeyRef::key(ShardId(0), &bucket, &key);
            let (disk, mut batch) = (&MemStorage::default(), Batch::default());
            let (mut pages, mut forest, mut model) = (Pages::new(key), Forest::default(), BTreeSet::new());
            let root = pages.plant(&mut forest);
            // Long names that differ at their ends make the tree deep.
            let place = |n: u16| Place::named(Score::new((n % 3).into()).unwrap(), &[&[7; 200][..], &n.to_be_bytes()].concat());
            for number in numbers {
                if model.insert(place(number)) {
                    pages.insert(disk, &mut forest, root, place(number)).unwrap();
                } else {
                    model.remove(&place(number));
                    pages.remove(disk, root, &place(number)).unwrap();
                }
                let rank = model.range(..place(number / 2)).count() as u64;
                prop_assert_eq!(pages.rank(disk, root, &place(number / 2)).unwrap(), rank);
                let mut found = Vec::new();
                pages.collect(disk, root, rank..rank + 9, &mut found).unwrap();
                prop_assert!(found.iter().eq(model.range(place(number / 2)..).take(9)));
            }
            pages.write(&mut batch);
            let mut pages = Pages::new(key);
            let (rows, all) = (&Overlay { disk, batch: &batch }, Vec::from_iter(model));
            if !all.is_empty() {
                let (built, half) = (pages.build(&mut forest, &all), all.len() / 2);
                pages.remove_first(rows, built, half as u64).unwrap();
                for (rank, place) in all[half..].iter().enumerate().rev() {
                    prop_assert_eq!(pages.rank(rows, built, place).unwrap(), rank as u64);
                    pages.remove(rows, built, place).unwrap();
                }
            }
            pages.remove_first(rows, root, all.len() as u64).unwrap();
            pages.write(&mut batch);
            prop_assert!(batch.iter().all(|(_, _, value)| value.is_none()));
        }
    }
}

//! Reading and changing the trees of an [order](crate::order).
//!
//! Pages are read by their numbers, so no operation steps over a deletion marker. A page is split
//! when it is too large, goes when it is empty, and is never merged.

use crate::order::{Forest, Page, PageId, PageItem};
use crate::rows::{self, KeyRef};
use crate::score::Place;
use crate::storage::{Batch, Read, StorageError};
use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

/// Number of bytes beyond which a page is split.
const PAGE_BYTES_MAX: usize = 1024;
/// Bytes that an item takes besides its place, about.
const ITEM_BYTES: usize = 4;
/// Minimum number of items of a page that is split. So long members do not make a tree deep.
const SPLIT_ITEMS_MIN: usize = 8;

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
        let mut page = self.get(disk, root)?;
        let mut rank = 0;
        while page.is_inner {
            let at = page.child_at(place);
            rank += page.items[..at].iter().map(|item| item.count).sum::<u64>();
            page = self.get(disk, page.items[at].child)?;
        }
        Ok(rank + page.items.partition_point(|item| item.place < *place) as u64)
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
        for PageItem { place, child, count } in &page.items {
            let within = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(*count);
            if !within.is_empty() && page.is_inner {
                self.collect(disk, *child, within, found)?;
            } else if !within.is_empty() {
                found.push(place.clone());
            }
            first += count;
        }
        Ok(())
    }

    /// Begins a tree without members, and returns its root.
    pub(crate) fn plant(&mut self, forest: &mut Forest) -> PageId {
        let root = forest.new_page();
        self.changed.insert(root, Page::default());
        root
    }

    /// Adds a place to a tree.
    pub(crate) fn insert(
        &mut self,
        disk: &dyn Read,
        forest: &mut Forest,
        root: PageId,
        place: Place,
    ) -> Result<(), StorageError> {
        if let Some(right) = self.insert_below(disk, forest, root, place)? {
            let (child, left) = (forest.new_page(), self.take(disk, root)?);
            let items = alloc::vec![PageItem { place: Place::default(), child, count: left.count() }, right];
            self.changed.extend([(child, left), (root, Page { is_inner: true, items })]);
        }
        Ok(())
    }

    /// Adds a place below a page. If that is split, returns the item of its second half.
    fn insert_below(
        &mut self,
        disk: &dyn Read,
        forest: &mut Forest,
        id: PageId,
        place: Place,
    ) -> Result<Option<PageItem>, StorageError> {
        let mut page = self.take(disk, id)?;
        if page.is_inner {
            let at = page.child_at(&place);
            let right = self.insert_below(disk, forest, page.items[at].child, place)?;
            let moved = right.as_ref().map_or(0, |right| right.count);
            page.items[at].count =
                (page.items[at].count + 1).checked_sub(moved).ok_or_else(|| self.wrong())?;
            page.items.splice(at + 1..at + 1, right);
        } else {
            let at = page.items.binary_search_by(|item| item.place.cmp(&place)).err();
            page.items.insert(at.ok_or_else(|| self.wrong())?, PageItem::member(place));
        }
        let right = split(&mut page).map(|(place, right)| {
            let item = PageItem { place, child: forest.new_page(), count: right.count() };
            self.changed.insert(item.child, right);
            item
        });
        self.changed.insert(id, page);
        Ok(right)
    }

    /// Removes a place below a page, or without one the first.
    pub(crate) fn remove(
        &mut self,
        disk: &dyn Read,
        id: PageId,
        place: Option<&Place>,
    ) -> Result<(), StorageError> {
        let mut page = self.take(disk, id)?;
        let at = place.map_or(0, |place| page.child_at(place));
        let item = page.items.get_mut(at).ok_or_else(|| self.wrong())?;
        if page.is_inner {
            self.remove(disk, item.child, place)?;
        } else if place.is_some_and(|place| *place != item.place) {
            return Err(self.wrong());
        }
        item.count = item.count.saturating_sub(1);
        if item.count == 0 {
            page.items.remove(at);
        }
        match page.items.first_mut() {
            // The first child takes all earlier places, so that the bounds stay in order.
            Some(first) if page.is_inner => first.place = Place::default(),
            Some(_) => {}
            None => page.is_inner = false,
        }
        self.changed.insert(id, page);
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

/// Takes the second half from a page that is too large. Returns it with the bound at its beginning.
fn split(page: &mut Page) -> Option<(Place, Page)> {
    let bytes: usize = page.items.iter().map(|item| ITEM_BYTES + item.place.as_bytes().len()).sum();
    if bytes <= PAGE_BYTES_MAX || page.items.len() < SPLIT_ITEMS_MIN {
        return None;
    }
    let mut items = page.items.split_off(page.items.len() / 2);
    let bound = if page.is_inner {
        core::mem::take(&mut items[0].place)
    } else {
        items[0].place.shortened(&page.items.last()?.place)
    };
    Some((bound, Page { is_inner: page.is_inner, items }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ShardId;
    use crate::name::{Bucket, Key};
    use crate::score::Score;
    use crate::storage::{MemStorage, Overlay};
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
                    pages.remove(disk, root, Some(&place(number))).unwrap();
                }
                let rank = model.range(..place(number / 2)).count() as u64;
                prop_assert_eq!(pages.rank(disk, root, &place(number / 2)).unwrap(), rank);
                let mut found = Vec::new();
                pages.collect(disk, root, rank..rank + 9, &mut found).unwrap();
                prop_assert!(found.iter().eq(model.range(place(number / 2)..).take(9)));
            }
            pages.write(&mut batch);
            let mut pages = Pages::new(key);
            model.iter().for_each(|_| pages.remove(&Overlay { disk, batch: &batch }, root, None).unwrap());
            pages.write(&mut batch);
            prop_assert!(batch.iter().all(|(_, _, value)| value.is_none()));
        }
    }
}

//! The items of an array: their runs, their ids and their order.

use super::place::{self, TreePlace};
use crate::base::id::Dot;
use crate::base::path::Path;
use crate::value::item_id::ItemId;
use crate::value::json::Json;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// The base of an array, or a push.
pub(super) struct Run {
    pub(super) id: ItemId,
    /// The write that has stored the run; `None` for an array in the text of another run.
    pub(super) dot: Option<Dot>,
    pub(super) is_push: bool,
    text: Json,
    /// For each item, the position of the comma or the bracket after it.
    ends: Vec<u32>,
    /// Number of its items that have no mark.
    shown: usize,
}

/// An item: the position of its run in [`ArrayItems`], and its index there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ArrayItem {
    run: u32,
    index: u32,
}

/// The items that an array shows.
pub(super) struct ArrayItems {
    runs: Vec<Run>,
    order: Vec<ArrayItem>,
    /// The ids by which the moved items sort.
    moved: BTreeMap<ArrayItem, ItemId>,
}

impl Run {
    pub(super) fn base(dot: Option<Dot>, text: Json) -> Run {
        Run { dot, is_push: false, ..Run::new(ItemId::of_base(dot), text) }
    }

    pub(super) fn push(id: ItemId, dot: Dot, text: Json) -> Run {
        Run { dot: Some(dot), ..Run::new(id, text) }
    }

    fn new(id: ItemId, text: Json) -> Run {
        let ends: Vec<u32> = text.item_ranges().into_iter().flatten().map(|range| range.end as u32).collect();
        Run { id, dot: None, is_push: true, text, shown: ends.len(), ends }
    }

    /// Iterates over the paths of the places and moves that the items of the run may have.
    pub(super) fn item_paths(&self, array: &Path) -> impl Iterator<Item = Path> {
        let paths = |index| [place::item(array, &self.id, index), place::moved(array, &self.id, index)];
        (0..self.ends.len() as u32).flat_map(paths)
    }
}

impl ArrayItems {
    /// Takes the items of some runs. [`ArrayItems::arrange`] gives them their order.
    pub(super) fn new(mut runs: Vec<Run>) -> ArrayItems {
        runs.sort_by(|one, other| one.id.cmp(&other.id));
        let items_of = |(run, ends): (usize, usize)| {
            (0..ends as u32).map(move |index| ArrayItem { run: run as u32, index })
        };
        let order = runs.iter().map(|run| run.ends.len()).enumerate().flat_map(items_of).collect();
        ArrayItems { runs, order, moved: BTreeMap::new() }
    }

    /// Returns the item that a place names, if its run is shown. No run may have been added.
    pub(super) fn named(&self, run: &[u8], index: u32) -> Option<ArrayItem> {
        let run = self.runs.binary_search_by(|known| known.id.as_bytes().cmp(run)).ok()?;
        ((index as usize) < self.runs[run].ends.len()).then_some(ArrayItem { run: run as u32, index })
    }

    /// Leaves out the items that have a mark, and sorts the others. `marked` is ascending.
    pub(super) fn arrange(&mut self, marked: &[ArrayItem], moved: BTreeMap<ArrayItem, ItemId>) {
        let mut order = core::mem::take(&mut self.order);
        order.retain(|item| marked.binary_search(item).is_err());
        marked.iter().for_each(|item| self.runs[item.run as usize].shown -= 1);
        self.moved = moved;
        // Only a run whose id continues that of another one lies between the items of that one.
        let is_nested = |pair: &[Run]| pair[1].id.as_bytes().starts_with(pair[0].id.as_bytes());
        if !self.moved.is_empty() || self.runs.windows(2).any(is_nested) {
            order.sort_by(|one, other| self.compare(*one, *other));
        }
        self.order = order;
    }

    fn compare(&self, one: ArrayItem, other: ArrayItem) -> Ordering {
        let is_moved = |item| self.moved.contains_key(&item);
        if one.run == other.run && !is_moved(one) && !is_moved(other) {
            return one.index.cmp(&other.index);
        }
        self.id_parts(one).cmp(self.id_parts(other))
    }

    /// Iterates over the bytes of the id by which an item sorts.
    fn id_parts(&self, item: ArrayItem) -> impl Iterator<Item = u8> {
        let moved = self.moved.get(&item);
        let implied = moved.is_none().then(|| self.runs[item.run as usize].id.item_bytes(item.index));
        moved.into_iter().flat_map(ItemId::as_bytes).copied().chain(implied.into_iter().flatten())
    }

    pub(super) fn order(&self) -> &[ArrayItem] {
        &self.order
    }

    /// Returns the position that a step names. A negative one counts from the end.
    pub(super) fn position(&self, step: &str) -> Option<usize> {
        let number: isize = step.parse().ok()?;
        let position =
            usize::try_from(number).ok().or_else(|| self.order.len().checked_add_signed(number))?;
        (position < self.order.len()).then_some(position)
    }

    /// Returns an item as its run has it, without edits.
    pub(super) fn text(&self, ArrayItem { run, index }: ArrayItem) -> &str {
        let Run { text, ends, .. } = &self.runs[run as usize];
        let start = index.checked_sub(1).map_or(0, |before| ends[before as usize]) + 1;
        &text.as_str()[start as usize..ends[index as usize] as usize]
    }

    /// Returns the place of the item at a position.
    pub(super) fn place(&self, array: &Path, position: usize) -> TreePlace {
        let item = self.order[position];
        let path = place::item(array, &self.run(position).id, item.index);
        TreePlace { path, text: Some(Json::part(self.text(item))) }
    }

    /// Returns the run of the item at a position.
    pub(super) fn run(&self, position: usize) -> &Run {
        &self.runs[self.order[position].run as usize]
    }

    /// Returns the path of the move of the item at a position.
    pub(super) fn move_path(&self, array: &Path, position: usize) -> Path {
        place::moved(array, &self.run(position).id, self.order[position].index)
    }

    /// Returns the highest id of a push or a move.
    pub(super) fn last_id(&self) -> Option<&ItemId> {
        self.runs.iter().filter(|run| run.is_push).map(|run| &run.id).chain(self.moved.values()).max()
    }

    /// Returns the ids of the items before and at a position. That of a missing item is empty.
    pub(super) fn ids_around(&self, position: usize) -> [Vec<u8>; 2] {
        let id = |position: Option<usize>| Some(self.id_parts(*self.order.get(position?)?).collect());
        [id(position.checked_sub(1)), id(Some(position))].map(Option::unwrap_or_default)
    }

    /// Adds a run whose items begin at a position.
    pub(super) fn insert(&mut self, position: usize, run: Run) {
        let items = (0..run.ends.len() as u32).map(|index| ArrayItem { run: self.runs.len() as u32, index });
        self.order.splice(position..position, items);
        self.runs.push(run);
    }

    /// Takes out the item at a position. Returns its run if that is a push with no item left.
    pub(super) fn remove(&mut self, position: usize) -> Option<&Run> {
        let run = &mut self.runs[self.order.remove(position).run as usize];
        run.shown -= 1;
        (run.is_push && run.shown == 0).then_some(run)
    }
}

/// Returns the value of a move's register.
pub(super) fn move_value(id: &ItemId) -> Json {
    Json::part(&alloc::format!("\"{id}\""))
}

/// Returns the id in a move's register.
pub(super) fn moved_id(value: &Json) -> Option<ItemId> {
    ItemId::parse(value.as_str().trim_matches('"'))
}

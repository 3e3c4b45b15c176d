//! The items of an array: their runs, their ids and their order.

use super::place::{self, Place};
use crate::base::id::Dot;
use crate::base::path::Path;
use crate::value::item_id::{ItemId, StepTag};
use crate::value::json::Json;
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

    /// Iterates over the paths of the places that the items of the run may have.
    pub(super) fn item_paths(&self, array: &Path) -> impl Iterator<Item = Path> {
        (0..self.ends.len() as u32).map(|index| place::item(array, &self.id, index))
    }
}

impl ArrayItems {
    /// Orders the items of some runs by their ids.
    pub(super) fn new(mut runs: Vec<Run>) -> ArrayItems {
        runs.sort_by(|one, other| one.id.cmp(&other.id));
        let items_of = |(run, ends): (usize, usize)| {
            (0..ends as u32).map(move |index| ArrayItem { run: run as u32, index })
        };
        let mut order: Vec<ArrayItem> =
            runs.iter().map(|run| run.ends.len()).enumerate().flat_map(items_of).collect();
        // Only a run whose id continues that of another one lies between the items of that one.
        if runs.windows(2).any(|pair| pair[1].id.as_bytes().starts_with(pair[0].id.as_bytes())) {
            order.sort_by(|one, other| compare(&runs, *one, *other));
        }
        ArrayItems { runs, order }
    }

    /// Returns the item that a place names, if its run is shown. No run may have been added.
    pub(super) fn named(&self, run: &[u8], index: u32) -> Option<ArrayItem> {
        let run = self.runs.binary_search_by(|known| known.id.as_bytes().cmp(run)).ok()?;
        ((index as usize) < self.runs[run].ends.len()).then_some(ArrayItem { run: run as u32, index })
    }

    /// Leaves out the items that have a mark. `marked` is ascending.
    pub(super) fn hide(&mut self, marked: &[ArrayItem]) {
        if !marked.is_empty() {
            self.order.retain(|item| marked.binary_search(item).is_err());
            marked.iter().for_each(|item| self.runs[item.run as usize].shown -= 1);
        }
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
    pub(super) fn place(&self, array: &Path, position: usize) -> Place {
        let item = self.order[position];
        let path = place::item(array, &self.run(position).id, item.index);
        Place { path, text: Some(Json::part(self.text(item))) }
    }

    /// Returns the run of the item at a position.
    pub(super) fn run(&self, position: usize) -> &Run {
        &self.runs[self.order[position].run as usize]
    }

    /// Returns the highest id of a push.
    pub(super) fn last_push(&self) -> Option<&ItemId> {
        self.runs.iter().filter(|run| run.is_push).map(|run| &run.id).max()
    }

    /// Returns the id for a run before the item at a position; `None` if it would be too long.
    pub(super) fn id_before(&self, position: usize, tag: StepTag) -> Option<ItemId> {
        let id = |position: usize| self.run(position).id.item_bytes(self.order[position].index).collect();
        let (low, high): (Vec<u8>, Vec<u8>) =
            (position.checked_sub(1).map(id).unwrap_or_default(), id(position));
        ItemId::between(&low, &high, tag)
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

fn compare(runs: &[Run], one: ArrayItem, other: ArrayItem) -> Ordering {
    if one.run == other.run {
        return one.index.cmp(&other.index);
    }
    let id = |item: ArrayItem| runs[item.run as usize].id.item_bytes(item.index);
    id(one).cmp(id(other))
}

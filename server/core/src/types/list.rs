//! The list: values in an order. Each item has an [id](crate::value::item_id) that is its position.
//!
//! - Concurrent pushes and inserts all stay. Pushes are in the order of their time, and those of
//!   one write lie together.
//! - Two nodes may pop the same item.
//! - A removal takes what it has seen, so an item stays after a concurrent replacement.

use super::elements::{Elements, ElementsEdit, Removal};
use super::ordered::{RankQuery, RankWindow};
use super::{Failure, Refusal, Stamp, Target, View, head_if_missing, partial_context, removes_dot};
use crate::base::hlc::Hlc;
use crate::base::id::{Dot, OriginId};
use crate::base::path::{Path, PathKind};
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Blob, Head, VALUE_BYTES_MAX};
use crate::causal::delta::{self, Effect};
use crate::store::storage::StorageError;
use crate::value::item_id::{End, ItemId, StepTag};
use crate::value::score::Place;
use alloc::vec::Vec;

/// Maximum number of items that a clear with a context counts.
const COUNTED_MAX: u64 = 10_000;

/// One operation on a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListOp {
    /// Adds an item at an end.
    Push(End, Blob),
    /// Removes the item at an end, and returns it.
    Pop(End),
    /// Adds an item beside another one, on the side of an end.
    Insert(ItemId, End, Blob),
    /// Gives an item another value.
    Replace(ItemId, Blob),
    /// Stores an item of an export, whether it exists or not.
    Restore(ItemId, Blob),
    /// Removes an item.
    Remove(ItemId),
    /// Removes items at an end until this many are left.
    Trim(End, u64),
}

impl ListOp {
    /// Returns the value that the operation stores.
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            ListOp::Push(_, blob)
            | ListOp::Insert(_, _, blob)
            | ListOp::Replace(_, blob)
            | ListOp::Restore(_, blob) => Some(&blob.value),
            ListOp::Pop(_) | ListOp::Remove(_) | ListOp::Trim(..) => None,
        }
    }
}

/// The result of a write to a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListChange {
    /// The write has stored items.
    Stored {
        /// The id of the last one. A repeated request may lack it.
        id: Option<ItemId>,
        /// Number of items afterwards.
        count: u64,
    },
    /// The write was a pop.
    Popped(Option<Item>),
    /// The write has only removed items.
    Removed(Removal),
}

/// A value with its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The id.
    pub id: ItemId,
    /// The value.
    pub blob: Blob,
}

/// Items that follow each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// The items, in the order that was asked for.
    pub items: Vec<Item>,
    /// Number of items of the whole list.
    pub count: u64,
}

impl Elements<'_> {
    /// Returns the item at a place of a list.
    ///
    /// # Errors
    /// Returns errors of the storage.
    pub fn item(&self, place: &Place) -> Result<Item, StorageError> {
        let id = ItemId::from_bytes(place.as_bytes()).ok_or_else(|| self.wrong())?;
        Ok(Item { id, blob: self.value(place.as_bytes())? })
    }
}

/// Reads a page. Returns the position for the next one too, if more items follow.
pub(crate) fn page(
    list: &Elements<'_>,
    query: &RankQuery,
    bytes_max: usize,
) -> Result<(ListPage, Option<Vec<u8>>), StorageError> {
    let size = |item: &Item| item.id.as_bytes().len() + item.blob.value.len();
    let RankWindow { elements: items, count, next, .. } =
        list.window(query, bytes_max, |it| list.item(it), size)?;
    Ok((ListPage { items, count }, next))
}

/// Turns the operations of one write into effects. `stored` has the hidden rows too.
pub(crate) fn update(
    Target { view, head, context, .. }: &Target<'_>,
    stored: View<'_>,
    ops: &[ListOp],
    stamp: Stamp,
    planted: Planted,
) -> Result<(Vec<(Path, Effect)>, ListChange), Failure> {
    let items = ElementsEdit::open(*view, stored, PathKind::List)?;
    let mut edit = ListEdit { items, numbers: [None; 2], stamp, planted };
    let (mut id, mut popped) = (None, None);
    for (index, op) in (0..).zip(ops) {
        match op {
            _ if op.value().is_some_and(|value| value.len() > VALUE_BYTES_MAX) => {
                return Err(Refusal::ValueTooLarge.into());
            }
            ListOp::Insert(known, ..) | ListOp::Replace(known, _) if !edit.items.has(known.as_bytes())? => {
                return Err(Refusal::ItemMissing.into());
            }
            ListOp::Push(end, blob) => id = Some(edit.add(None, *end, index, blob)?),
            ListOp::Insert(beside, end, blob) => id = Some(edit.add(Some(beside), *end, index, blob)?),
            ListOp::Replace(known, blob) | ListOp::Restore(known, blob) => {
                edit.items.set(known.as_bytes(), Some(blob.clone()), None)?;
                // A restored item may lie beyond the pushes so far.
                edit.numbers =
                    edit.numbers.map(|number| number.filter(|_| matches!(op, ListOp::Replace(..))));
                id = Some(known.clone());
            }
            ListOp::Pop(end) => popped = Some(edit.pop(*end)?),
            ListOp::Remove(known) => drop(edit.items.set(known.as_bytes(), None, *context)?),
            ListOp::Trim(end, length) => edit.items.trim(*end, *length)?,
        }
    }
    let result = edit.items.result;
    let mut effects = edit.items.finish(stamp)?;
    effects
        .extend(id.as_ref().and_then(|_| head_if_missing(head, Head::List)).map(|it| (Path::default(), it)));
    delta::sort(&mut effects);
    let stored = id.map(|id| ListChange::Stored { id: Some(id), count: result.count });
    Ok((effects, popped.map(ListChange::Popped).or(stored).unwrap_or(ListChange::Removed(result))))
}

/// Counts the items that a clear removes.
pub(crate) fn cleared(Target { view, context, .. }: &Target<'_>) -> Result<Removal, StorageError> {
    let list = Elements::open(*view, PathKind::List)?;
    if partial_context(*view, *context).is_none() {
        return Ok(Removal { removed: list.count(), ..Removal::default() });
    }
    let mut removed = 0;
    for id in list.places(0..COUNTED_MAX)? {
        removed += u64::from(
            view.at(&list.path(id.as_bytes())?).head()?.dots().all(|dot| removes_dot(*context, dot)),
        );
    }
    Ok(Removal { removed, count: list.count() - removed, more: list.count() > COUNTED_MAX })
}

/// A list while the operations of a write change it.
struct ListEdit<'a> {
    items: ElementsEdit<'a>,
    /// For each end, the number that the pushes of this write share.
    numbers: [Option<u64>; 2],
    stamp: Stamp,
    planted: Planted,
}

impl ListEdit<'_> {
    /// Adds an item towards an end: beside another one, or else beyond all.
    fn add(&mut self, beside: Option<&ItemId>, end: End, index: u16, blob: &Blob) -> Result<ItemId, Failure> {
        let is_untagged = self.planted.has(Bug::ItemWithoutDot);
        let tag =
            StepTag::new(if is_untagged { Dot::new(OriginId(0), 0) } else { self.stamp.dot }, index, end);
        let next = beside.map(|id| self.items.neighbour(id.as_bytes(), end)).transpose()?.flatten();
        let id = match beside.zip(next) {
            Some((low, high)) if end == End::Back => ItemId::between(low.as_bytes(), high.as_bytes(), tag),
            Some((high, low)) => ItemId::between(low.as_bytes(), high.as_bytes(), tag),
            None => self.number(end)?.map(|number| ItemId::pushed(number, tag)),
        };
        let id = id.ok_or(Refusal::NoItemId)?;
        self.items.add(id.as_bytes(), blob.clone());
        Ok(id)
    }

    /// Returns the number of a push; `None` if there is none beyond the last item.
    fn number(&mut self, end: End) -> Result<Option<u64>, StorageError> {
        if self.numbers[end as usize].is_none() {
            let outer = self.items.outer(end)?.filter(|_| !self.planted.has(Bug::PushByClock));
            let time = if self.planted.has(Bug::ItemWithoutDot) { Hlc(1) } else { self.stamp.hlc };
            self.numbers[end as usize] = ItemId::push_number(outer.as_ref().map(Place::as_bytes), end, time);
        }
        Ok(self.numbers[end as usize])
    }

    fn pop(&mut self, end: End) -> Result<Option<Item>, StorageError> {
        let Some(place) = self.items.outer(end)? else { return Ok(None) };
        let id = ItemId::from_bytes(place.as_bytes()).ok_or_else(|| self.items.before.wrong())?;
        let blob = self.items.value(&place)?;
        self.items.set(id.as_bytes(), None, None)?;
        Ok(Some(Item { id, blob }))
    }
}

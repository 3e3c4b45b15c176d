//! The rows of a document, with the changes that a write has made so far.

use super::items::ArrayItems;
use super::place;
use super::tree::{PlaceRegister, PlaceRow};
use crate::base::id::{Dot, OriginId, Seq};
use crate::base::path::{Field, Path};
use crate::base::planted::Planted;
use crate::causal::cell::{SlotId, Type};
use crate::store::rows::{self, FieldRow};
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::{Failure, Refusal, View};
use crate::value::decimal::Decimal;
use crate::value::json::{Json, JsonKind};
use alloc::collections::BTreeMap;
use core::ops::ControlFlow;

/// Bytes that a row counts beside its name and its value.
pub(super) const ROW_BYTES: usize = 64;
/// Maximum size of the JSON that one request searches in a document, in bytes. Each step into an
/// array searches the value around it. A write may also read and store half as much. More is 413
/// `request_too_large`.
const SEARCHED_BYTES_MAX: usize = 64 << 20;

/// The amount that may still be read. Beyond it, a read fails with [`Refusal::PageRequired`].
#[derive(Clone, Copy)]
pub struct DocumentRoom {
    /// Number of fields. The rows in an array are none, because an array has no pages.
    pub fields: usize,
    /// Number of bytes.
    pub bytes: usize,
}

/// A document at one moment.
pub struct Document<'a> {
    pub(super) view: View<'a>,
    /// The amount that may still be read.
    pub room: DocumentRoom,
    /// Number of bytes that were searched to follow paths.
    pub searched_bytes: usize,
    /// The last write of each origin that has set or added to a number or an array that was read.
    pub(crate) summands: BTreeMap<OriginId, Seq>,
    pub(super) changes: PlaceChanges,
    /// The items of the arrays through which a path has led. A write keeps them up to date.
    pub(super) arrays: BTreeMap<Path, ArrayItems>,
    /// The size of each array when it was first read.
    pub(super) sizes: BTreeMap<Path, ArraySize>,
    /// The write that makes the changes.
    pub(super) dot: Dot,
    pub(super) planted: Planted,
}

/// The changes of one write.
#[derive(Default)]
pub(super) struct PlaceChanges {
    /// The places whose stored rows are gone, with those below them. None is below another.
    pub(super) removed: BTreeMap<Path, RemovalScope>,
    pub(super) registers: BTreeMap<Path, NewRegister>,
    pub(super) increments: BTreeMap<Path, Decimal>,
}

/// The rows that a removal takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RemovalScope {
    /// Those that the context of the write covers, if it has one.
    Context,
    /// All that this node has, because the new value was made from them.
    All,
}

/// A register that a write stores.
pub(super) enum NewRegister {
    Value(Json),
    /// An empty object or array that only keeps its place. Every written value beats it.
    Implied(Json),
    Mark,
}

/// The rows of an array and of the places in it.
#[derive(Clone, Copy, Default)]
pub(super) struct ArraySize {
    pub(super) rows: usize,
    /// Number of bytes of their values.
    pub(super) bytes: usize,
    /// True if an item has a place.
    pub(super) is_edited: bool,
}

impl<'a> Document<'a> {
    pub(crate) fn open(view: View<'a>, room: DocumentRoom) -> Document<'a> {
        let (summands, changes, arrays, sizes, planted) = Default::default();
        let dot = Dot::new(OriginId(0), 1);
        Document { view, room, searched_bytes: 0, summands, changes, arrays, sizes, dot, planted }
    }

    pub(super) fn count_search(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.searched_bytes += bytes;
        if self.searched_bytes > SEARCHED_BYTES_MAX { Err(Refusal::DocumentWork) } else { Ok(()) }
    }

    pub(super) fn register(&self, at: &Path) -> Result<PlaceRegister, StorageError> {
        Ok(match self.changes.registers.get(at) {
            Some(new) => new.read(self.dot),
            None if self.may_be_stored(at) => {
                PlaceRegister::of(&self.view.at(at).head()?).unwrap_or_default()
            }
            None => PlaceRegister::default(),
        })
    }

    /// Visits the rows at and below a place, each with its names from there on.
    pub(super) fn visit(
        &mut self,
        at: &Path,
        visit: &mut dyn FnMut(&[Field], PlaceRow) -> ControlFlow<()>,
    ) -> Result<(), Failure> {
        let (mut room, mut fits) = (self.room, Ok(()));
        let mut take = |path: &Path, row: PlaceRow, counts: bool| {
            let names = &path.fields()[at.fields().len()..];
            let name = path.fields().last().expect("a place has a name");
            let is_field = counts && !names.is_empty() && !place::is_in_array(path);
            if let Err(refusal) = room.take(is_field.into(), ROW_BYTES + name.as_bytes().len() + row.bytes())
            {
                fits = Err(refusal);
                return ControlFlow::Break(());
            }
            visit(names, row)
        };
        if self.may_be_stored(at) {
            self.visit_stored(at, &mut take)?;
        }
        let PlaceChanges { registers, increments, .. } = &self.changes;
        let registers = registers.range(at..).take_while(|(path, _)| at.leads_to(path));
        let increments = increments.range(at..).take_while(|(path, _)| at.leads_to(path));
        let _ended = registers
            .map(|(path, new)| (path, PlaceRow::Register(new.read(self.dot))))
            .chain(increments.map(|(path, amount)| (path, PlaceRow::Increments(*amount))))
            .try_for_each(|(path, row)| take(path, row, true));
        self.room = room;
        Ok(fits?)
    }

    /// Takes away the rows at and below a place.
    pub(super) fn remove(&mut self, at: &Path, scope: RemovalScope) {
        let is_removed = self.changes.removal_of(at).is_some();
        let PlaceChanges { removed, registers, increments } = &mut self.changes;
        remove_below(registers, at);
        remove_below(increments, at);
        remove_below(&mut self.arrays, at);
        remove_below(&mut self.sizes, at);
        if !is_removed {
            remove_below(removed, at);
            removed.insert(at.clone(), scope);
        }
    }

    fn may_be_stored(&self, at: &Path) -> bool {
        at.is_valid() && self.changes.removal_of(at).is_none()
    }

    /// Visits the stored rows, each with false if the register counts for its place.
    fn visit_stored(
        &mut self,
        at: &Path,
        take: &mut dyn FnMut(&Path, PlaceRow, bool) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let (view, mut summed) = (self.view, None);
        rows::scan_fields(view.disk, view.origins, view.key_ref.at(at), &mut |path, row| {
            let row = match row {
                _ if self.changes.removal_of(&path).is_some() => None,
                FieldRow::Head(head) => {
                    let register = PlaceRegister::of(&head);
                    // Such a value may contain increments or pushes that its write has removed.
                    if let Some(PlaceRegister { value: Some((dot, value)), .. }) = &register
                        && matches!(value.kind(), JsonKind::Number | JsonKind::Array)
                    {
                        self.note_summand(*dot);
                    }
                    register.map(PlaceRow::Register)
                }
                FieldRow::Slot(id, slot) if id != SlotId::EXCESS && !slot.is_spent() => {
                    self.note_summand(Dot::new(id.origin, slot.last.seq));
                    // The first slot of a place gives the sum of all.
                    if summed.as_ref() == Some(&path) {
                        return Ok(ControlFlow::Continue(()));
                    }
                    Slots::read(view.at(summed.insert(path.clone())))?.decimal().map(PlaceRow::Increments)
                }
                FieldRow::Slot(..) | FieldRow::Member(..) => None,
            };
            let Some(row) = row else { return Ok(ControlFlow::Continue(())) };
            let counts = matches!(row, PlaceRow::Register(_)) || self.register(&path)?.value.is_none();
            Ok(take(&path, row, counts))
        })
    }

    fn note_summand(&mut self, dot: Dot) {
        let last = self.summands.entry(dot.origin).or_default();
        *last = dot.seq.max(*last);
    }
}

impl PlaceChanges {
    /// Returns the scope of the removal at or above a place, if there is one.
    pub(super) fn removal_of(&self, at: &Path) -> Option<RemovalScope> {
        let (removed, scope) = self.removed.range(..=at).next_back()?;
        removed.leads_to(at).then_some(*scope)
    }
}

impl NewRegister {
    /// Returns the text of the register's row.
    pub(super) fn as_str(&self) -> &str {
        match self {
            NewRegister::Value(value) | NewRegister::Implied(value) => value.as_str(),
            NewRegister::Mark => "",
        }
    }

    fn read(&self, dot: Dot) -> PlaceRegister {
        match self {
            NewRegister::Value(value) | NewRegister::Implied(value) => {
                PlaceRegister { value: Some((dot, value.clone())), is_marked: false }
            }
            NewRegister::Mark => PlaceRegister { value: None, is_marked: true },
        }
    }
}

impl ArraySize {
    /// Counts a row that has these names below the array.
    pub(super) fn add(&mut self, names: &[Field], bytes: usize) {
        self.rows += usize::from(!names.is_empty());
        // In the array, a push adds a comma in place of its two brackets.
        self.bytes += bytes.saturating_sub(usize::from(!names.is_empty()));
        self.is_edited |= names.iter().any(place::is_item);
    }
}

impl DocumentRoom {
    pub(super) fn take(&mut self, fields: usize, bytes: usize) -> Result<(), Refusal> {
        let left = self.fields.checked_sub(fields).zip(self.bytes.checked_sub(bytes));
        (self.fields, self.bytes) = left.ok_or(Refusal::PageRequired { of: Type::Json })?;
        Ok(())
    }
}

fn remove_below<T>(places: &mut BTreeMap<Path, T>, at: &Path) {
    while let Some(path) =
        places.range(at..).next().map(|(path, _)| path.clone()).filter(|it| at.leads_to(it))
    {
        places.remove(&path);
    }
}

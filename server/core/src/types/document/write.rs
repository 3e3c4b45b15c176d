//! The changes of single places: setting, removing, adding and inserting.

use super::draft::{ArraySize, Document, NewRegister, RemovalScope};
use super::items::{Run, moved_id};
use super::operation::{FIELDS_MAX, JsonStep, check_kind};
use super::place::{self, PlaceName, TreePlace};
use super::tree::PlaceRow;
use crate::base::path::Path;
use crate::base::planted::Bug;
use crate::causal::cell::VALUE_BYTES_MAX;
use crate::causal::context::Context;
use crate::types::{Failure, Refusal, Stamp};
use crate::value::decimal::Decimal;
use crate::value::item_id::{End, ItemId, StepTag};
use crate::value::json::{Json, JsonKind};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Number of items whose move within an array counts as one searched byte.
const MOVED_ITEMS_PER_BYTE: usize = 4;

/// A document while the operations of a write change it.
pub(super) struct DocumentEdit<'a> {
    pub(super) document: Document<'a>,
    /// Number of values that were set or removed.
    pub(super) changed: u64,
    /// Number of arrays that were stored as one value.
    pub(super) folds: u64,
    /// Number of fields that updates have changed.
    pub(super) updated: usize,
    /// The scope of the removals of the present operation.
    pub(super) scope: RemovalScope,
    pub(super) context: Option<&'a Context>,
    pub(super) stamp: Stamp,
    /// Number of runs and moves so far, which tells their ids apart.
    pub(super) runs: u16,
}

impl DocumentEdit<'_> {
    /// Follows a path, and implies the objects on it that are missing.
    pub(super) fn reach(&mut self, path: &[JsonStep]) -> Result<TreePlace, Failure> {
        let mut at = TreePlace::root();
        for step in path {
            let kind = self.document.kind_at(&at)?;
            if matches!(kind, Some(JsonKind::Object) | None) && !step.is_index {
                self.imply(&at, Json::object([]))?;
                at = at.member(&step.text, self.document.text_members(&at)?.remove(&step.text))?;
            } else {
                let position = self.position(&at, kind, step)?.ok_or(Refusal::NoPlace)?;
                at = self.document.item(&at, position)?;
            }
        }
        Ok(at)
    }

    /// Removes the member or the item at a path, if there is one. A missing index is refused.
    pub(super) fn remove(&mut self, path: &[JsonStep]) -> Result<(), Failure> {
        let (mut at, mut object) = (TreePlace::root(), None);
        for (depth, step) in path.iter().enumerate() {
            let kind = self.document.kind_at(&at)?;
            if kind == Some(JsonKind::Object) && !step.is_index {
                let text = self.document.text_members(&at)?.remove(&step.text);
                // No row has a path that is too long.
                let Ok(member) = at.member(&step.text, text) else { return Ok(()) };
                object = Some(core::mem::replace(&mut at, member));
                continue;
            }
            match self.position(&at, kind, step)? {
                Some(position) if depth + 1 == path.len() => return self.remove_item(&at, position),
                Some(position) => at = self.document.item(&at, position)?,
                None if path[depth..].iter().any(|step| step.is_index) => return Err(Refusal::NoPlace.into()),
                None => return Ok(()),
            }
        }
        if self.document.kind_at(&at)?.is_none() {
            return Ok(());
        }
        self.changed += 1;
        let Some(object) = object else { return self.replace(&at, Json::object([])) };
        // After a concurrent removal, the object may exist only through this member.
        self.imply(&object, Json::object([]))?;
        self.remove_member(&at)
    }

    /// Returns the position of the item that a step names, if the place has an array with it.
    fn position(
        &mut self,
        at: &TreePlace,
        kind: Option<JsonKind>,
        step: &JsonStep,
    ) -> Result<Option<usize>, Failure> {
        if kind == Some(JsonKind::Array) {
            Ok(self.document.items(at)?.position(&step.text))
        } else {
            Ok(None)
        }
    }

    /// Gives an object or array a register if it has none, so that it stays when it becomes empty.
    pub(super) fn imply(&mut self, at: &TreePlace, empty: Json) -> Result<(), Failure> {
        if self.has_start(at)? { Ok(()) } else { self.put(at.path.clone(), NewRegister::Implied(empty)) }
    }

    /// True if a place has a value in its register or in the text.
    fn has_start(&self, at: &TreePlace) -> Result<bool, Failure> {
        let register = self.document.register(&at.path)?;
        Ok(register.value.is_some() || at.text.is_some() && !register.is_marked)
    }

    pub(super) fn merge(&mut self, at: &TreePlace, patch: Json) -> Result<(), Failure> {
        let Some(members) = patch.members() else {
            let removes = patch.kind() == JsonKind::Null && !at.is_root();
            self.changed += u64::from(!removes || self.document.kind_at(at)?.is_some());
            return if removes { self.remove_member(at) } else { self.replace(at, patch) };
        };
        if self.document.kind_at(at)? != Some(JsonKind::Object) {
            self.changed += u64::from(members.is_empty());
            self.replace(at, Json::object([]))?;
        } else if self.document.planted.has(Bug::PatchRewritesObject) {
            let merged = patch.merged_into(self.document.value(at)?);
            return self.replace(at, merged);
        } else if !self.has_start(at)? {
            self.store(at, Json::object([]))?;
        }
        let mut texts = self.document.text_members(at)?;
        members
            .into_iter()
            .try_for_each(|(name, value)| self.merge(&at.member(&name, texts.remove(&name))?, value))
    }

    pub(super) fn increment(&mut self, at: &TreePlace, amount: Decimal) -> Result<(), Failure> {
        check_kind(self.document.kind_at(at)?, JsonKind::Number)?;
        let old = self.document.value(at)?;
        let text = old.as_ref().map_or(&b"0"[..], |old| old.as_str().as_bytes());
        if Decimal::vanishes(text) {
            return Err(Refusal::WrongValue("a number that 17 decimal places can hold").into());
        }
        let range = Decimal::of_whole(i64::MIN.into())..=Decimal::of_whole(i64::MAX.into());
        if !Decimal::parse(text).is_some_and(|old| range.contains(&old.plus(amount))) {
            return Err(Refusal::CounterOverflow.into());
        }
        let total = self.document.changes.increments.entry(at.path.clone()).or_default();
        *total = total.plus(amount);
        Ok(())
    }

    /// Appends the items of an array to the array at a place, or to `[]`.
    pub(super) fn push(&mut self, array: &TreePlace, items: Json) -> Result<(), Failure> {
        check_kind(self.document.kind_at(array)?, JsonKind::Array)?;
        let last = match self.document.arrays.get(&array.path) {
            Some(known) => known.last_id().cloned(),
            None => self.read_last_id(&array.path)?,
        };
        let id = self.id_after(last.as_ref())?;
        self.add_run(array, id, items, usize::MAX)
    }

    /// Returns a new id at the end of an array that has no higher one than `last`.
    pub(super) fn id_after(&mut self, last: Option<&ItemId>) -> Result<ItemId, Refusal> {
        let number = ItemId::push_number(last.map(ItemId::as_bytes), End::Back, self.stamp.hlc);
        Ok(ItemId::pushed(number.ok_or(Refusal::NoItemId)?, self.next_tag()))
    }

    /// Returns the highest id of an array's pushes and moves, without looking for its items.
    fn read_last_id(&mut self, array: &Path) -> Result<Option<ItemId>, Failure> {
        let (mut size, mut last) = (ArraySize::default(), None);
        self.document.visit(array, &mut |names, row| {
            size.add(names, row.bytes());
            let id = match (names.first().map(PlaceName::of), row) {
                (Some(PlaceName::Push(id)), _) => ItemId::from_bytes(id),
                (Some(PlaceName::Move(..)), PlaceRow::Register(register)) => {
                    register.value.and_then(|(_, value)| moved_id(&value))
                }
                _ => None,
            };
            last = last.take().max(id);
            ControlFlow::Continue(())
        })?;
        self.document.sizes.entry(array.clone()).or_insert(size);
        Ok(last)
    }

    /// Puts the items of an array before the item at a position, or after the last one.
    pub(super) fn insert(&mut self, array: &TreePlace, position: usize, items: Json) -> Result<(), Failure> {
        check_kind(Some(self.document.kind_at(array)?.ok_or(Refusal::NoPlace)?), JsonKind::Array)?;
        let [low, high] = self.document.items(array)?.ids_around(position);
        if high.is_empty() {
            return self.push(array, items);
        }
        if let Some(id) = ItemId::between(&low, &high, self.next_tag()) {
            return self.add_run(array, id, items, position);
        }
        // Many insertions at one place have made the ids long. The items of a base have short ones.
        self.fold(array, VALUE_BYTES_MAX)?;
        self.insert(array, position, items)
    }

    /// Replaces an array and all rows in it by its value. Concurrent edits of its items are lost.
    pub(super) fn fold(&mut self, array: &TreePlace, bytes_max: usize) -> Result<(), Failure> {
        let value = self.document.value(array)?.expect("an array with a change has a value");
        if value.as_str().len() > bytes_max {
            return Err(Refusal::ArrayTooLong.into());
        }
        self.folds += 1;
        self.document.remove(&array.path, RemovalScope::All);
        self.store(array, value)
    }

    pub(super) fn next_tag(&mut self) -> StepTag {
        self.runs += 1;
        StepTag::new(self.stamp.dot, self.runs - 1, End::Back)
    }

    fn add_run(
        &mut self,
        array: &TreePlace,
        id: ItemId,
        items: Json,
        position: usize,
    ) -> Result<(), Failure> {
        array.check_nesting(&items)?;
        self.put(place::push(&array.path, &id), NewRegister::Value(items.clone()))?;
        let Some(known) = self.document.arrays.get_mut(&array.path) else { return Ok(()) };
        let moved = known.order().len().saturating_sub(position);
        known.insert(known.order().len() - moved, Run::push(id, self.stamp.dot, items));
        Ok(self.document.count_search(moved / MOVED_ITEMS_PER_BYTE)?)
    }

    pub(super) fn remove_item(&mut self, array: &TreePlace, position: usize) -> Result<(), Failure> {
        let context = self.context.filter(|_| self.scope == RemovalScope::Context);
        let known = self.document.items(array)?;
        if context.zip(known.run(position).dot).is_some_and(|(context, dot)| !context.covers(dot)) {
            // The client has not seen this item.
            return Ok(());
        }
        let (item, moved) = (known.place(&array.path, position).path, known.order().len() - position);
        let its_move = known.move_path(&array.path, position);
        let paths_of = |run: &Run| (place::push(&array.path, &run.id), run.item_paths(&array.path).collect());
        let emptied: Option<(Path, Vec<Path>)> = known.remove(position).map(paths_of);
        self.document.count_search(moved / MOVED_ITEMS_PER_BYTE)?;
        self.changed += 1;
        self.document.remove(&item, RemovalScope::All);
        self.document.remove(&its_move, RemovalScope::All);
        let Some((push, marks)) = emptied else { return self.mark(item) };
        // The push goes with its last item, so that an array that serves as a queue does not grow.
        marks.iter().chain([&push]).for_each(|path| self.document.remove(path, RemovalScope::All));
        self.imply(array, Json::array([]))
    }

    pub(super) fn remove_member(&mut self, at: &TreePlace) -> Result<(), Failure> {
        self.document.remove(&at.path, self.scope);
        if at.text.is_some() { self.mark(at.path.clone()) } else { Ok(()) }
    }

    fn mark(&mut self, at: Path) -> Result<(), Failure> {
        if self.document.planted.has(Bug::RemovalWithoutMark) {
            Ok(())
        } else {
            self.put(at, NewRegister::Mark)
        }
    }

    pub(super) fn replace(&mut self, at: &TreePlace, value: Json) -> Result<(), Failure> {
        self.document.remove(&at.path, self.scope);
        self.store(at, value)
    }

    /// Stores a value at a place that has no register.
    fn store(&mut self, at: &TreePlace, value: Json) -> Result<(), Failure> {
        // Such an object cannot have places. It stays text, and its array becomes one value.
        let stays_text = at.is_in_array() && (!at.path.is_valid() || value.field_count() > FIELDS_MAX);
        let Some(members) = value.members().filter(|_| !stays_text) else {
            at.check_nesting(&value)?;
            return self.put(at.path.clone(), NewRegister::Value(value));
        };
        self.put(at.path.clone(), NewRegister::Value(Json::object([])))?;
        members.into_iter().try_for_each(|(name, value)| self.store(&at.member(&name, None)?, value))
    }

    pub(super) fn put(&mut self, at: Path, register: NewRegister) -> Result<(), Failure> {
        let bytes = register.as_str().len();
        if bytes > VALUE_BYTES_MAX {
            return Err(Refusal::ValueTooLarge.into());
        }
        self.document.room.take(0, at.footprint() + bytes)?;
        self.document.changes.registers.insert(at, register);
        Ok(())
    }
}

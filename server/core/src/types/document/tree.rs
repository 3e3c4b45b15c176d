//! The value that the rows at and below a place add up to.

use super::items::{ArrayItem, ArrayItems, Run, moved_id};
use super::place::{self, PlaceName};
use crate::base::id::Dot;
use crate::base::path::Field;
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Cell, Head, Sibling};
use crate::value::decimal::Decimal;
use crate::value::item_id::ItemId;
use crate::value::json::{Json, JsonKind};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// The registers of a place, as a read sees them.
#[derive(Clone, Default)]
pub(super) struct PlaceRegister {
    /// The latest value, with its write. A mark loses against every value.
    pub(super) value: Option<(Dot, Json)>,
    pub(super) is_marked: bool,
}

/// The content of a row, or of all slots of a place.
pub(super) enum PlaceRow {
    Register(PlaceRegister),
    Increments(Decimal),
}

/// A place with everything below it.
#[derive(Default)]
pub(super) struct PlaceTree {
    register: PlaceRegister,
    increments: Option<Decimal>,
    /// The members, and after them the moves, items and pushes.
    below: BTreeMap<Field, PlaceTree>,
}

impl PlaceRegister {
    /// Returns the registers in a head; `None` if it has none.
    pub(super) fn of(head: &Cell<Sibling>) -> Option<PlaceRegister> {
        let registers = || {
            head.heads().filter_map(|(dot, head)| match head {
                Head::Register(register) => Some((dot, register)),
                _ => None,
            })
        };
        let values = registers().filter(|(_, register)| !register.value.is_empty());
        let value = values.max_by_key(|(dot, register)| (register.hlc, *dot));
        let value = value.map(|(dot, register)| (dot, Json::stored(&register.value)));
        let is_marked = registers().any(|(_, register)| register.value.is_empty());
        (value.is_some() || is_marked).then_some(PlaceRegister { value, is_marked })
    }

    /// Returns the value from which a place with this text starts, with its write.
    pub(super) fn over(self, text: Option<Json>) -> Option<(Option<Dot>, Json)> {
        match self.value {
            Some((dot, value)) => Some((Some(dot), value)),
            None if self.is_marked => None,
            None => text.map(|text| (None, text)),
        }
    }
}

impl PlaceRow {
    /// Returns the length of the value.
    pub(super) fn bytes(&self) -> usize {
        match self {
            PlaceRow::Register(PlaceRegister { value: Some((_, value)), .. }) => value.as_str().len(),
            PlaceRow::Register(_) | PlaceRow::Increments(_) => 0,
        }
    }

    /// Returns the kind that the row gives to a place without a register, `names` above it. A mark
    /// gives none, and neither does an edit of an item, because its run may be gone.
    pub(super) fn kind_above(&self, names: &[Field]) -> Option<JsonKind> {
        let is_mark = matches!(self, PlaceRow::Register(PlaceRegister { value: None, .. }));
        match names.first().map(PlaceName::of) {
            _ if is_mark || names.iter().any(place::is_item) => None,
            Some(PlaceName::Member) => Some(JsonKind::Object),
            Some(_) => Some(JsonKind::Array),
            None => Some(JsonKind::Number),
        }
    }
}

impl PlaceTree {
    pub(super) fn add(&mut self, names: &[Field], row: PlaceRow) {
        let tree = names.iter().fold(self, |tree, name| tree.below.entry(name.clone()).or_default());
        match row {
            PlaceRow::Register(register) => tree.register = register,
            PlaceRow::Increments(sum) => {
                tree.increments = Some(sum.plus(tree.increments.unwrap_or_default()));
            }
        }
    }

    /// Returns the value of the place, which has this text.
    pub(super) fn value(mut self, text: Option<Json>, planted: Planted) -> Option<Json> {
        let Some((dot, start)) = core::mem::take(&mut self.register).over(text) else {
            return self.value_without_register(planted);
        };
        Some(match (start.kind(), self.increments) {
            (JsonKind::Number, Some(sum)) => start.plus(sum).unwrap_or(start),
            _ if self.below.is_empty() => start,
            (JsonKind::Object, _) => Json::object(self.take_members(Some(&start), planted)),
            (JsonKind::Array, _) => self.array(Some((dot, start)), planted),
            _ => start,
        })
    }

    /// Returns the items of the array at the place, which has this text.
    pub(super) fn items(mut self, text: Option<Json>, planted: Planted) -> ArrayItems {
        let base = core::mem::take(&mut self.register).over(text);
        self.items_with_edits(base, planted).0
    }

    fn value_without_register(mut self, planted: Planted) -> Option<Json> {
        let members = self.take_members(None, planted);
        if !members.is_empty() {
            Some(Json::object(members))
        } else if self.below.keys().any(|name| matches!(PlaceName::of(name), PlaceName::Push(_))) {
            Some(self.array(None, planted))
        } else {
            self.increments.map(Json::from)
        }
    }

    /// Returns the members in byte order: those of the text, with the places laid over them.
    fn take_members(&mut self, text: Option<&Json>, planted: Planted) -> Vec<(String, Json)> {
        let mut texts = text.and_then(Json::members).unwrap_or_default();
        let others = self.below.split_off(&place::after_members());
        let places = core::mem::replace(&mut self.below, others);
        let mut members = Vec::new();
        for (name, tree) in places {
            let name = place::text(&name);
            let value = tree.value(texts.remove(&name), planted);
            members.extend(value.map(|value| (name, value)));
        }
        if texts.is_empty() {
            return members;
        }
        texts.extend(members);
        texts.into_iter().collect()
    }

    fn array(self, base: Option<(Option<Dot>, Json)>, planted: Planted) -> Json {
        let is_appended =
            |name| matches!(PlaceName::of(name), PlaceName::Push(id) if ItemId::is_appended(id));
        // Most arrays have no edits and no insertions, and their items need not be found.
        if self.below.keys().all(is_appended) {
            let pushes = self.below.into_values().filter_map(|push| Some(push.register.value?.1));
            return Json::joined(base.map(|(_, base)| base).into_iter().chain(pushes));
        }
        let (items, mut edits) = self.items_with_edits(base, planted);
        let value = |item: &ArrayItem| {
            let text = Json::part(items.text(*item));
            match edits.remove(item) {
                Some(edit) => edit.value(Some(text), planted),
                None => Some(text),
            }
        };
        Json::array(items.order().iter().filter_map(value))
    }

    /// Returns the items that have no mark, and the places of those that were edited.
    fn items_with_edits(
        self,
        base: Option<(Option<Dot>, Json)>,
        planted: Planted,
    ) -> (ArrayItems, BTreeMap<ArrayItem, PlaceTree>) {
        let named = |dot: Option<Dot>| dot.filter(|_| !planted.has(Bug::BaseWithoutDot));
        let mut runs = Vec::from_iter(base.map(|(dot, text)| Run::base(named(dot), text)));
        let mut places = Vec::new();
        for (name, tree) in self.below {
            match PlaceName::of(&name) {
                PlaceName::Push(id) => {
                    let push = ItemId::from_bytes(id).zip(tree.register.value);
                    runs.extend(push.map(|(id, (dot, text))| Run::push(id, dot, text)));
                }
                PlaceName::Item(..) | PlaceName::Move(..) => places.push((name, tree)),
                PlaceName::Member => {}
            }
        }
        let mut items = ArrayItems::new(runs);
        let (mut edits, mut moved) = (BTreeMap::new(), BTreeMap::new());
        for (name, tree) in places {
            match PlaceName::of(&name) {
                PlaceName::Item(run, index) => edits.extend(items.named(run, index).map(|item| (item, tree))),
                PlaceName::Move(run, index) => {
                    let id = tree.register.value.and_then(|(_, value)| moved_id(&value));
                    moved.extend(items.named(run, index).zip(id));
                }
                PlaceName::Push(_) | PlaceName::Member => unreachable!("they are not of an item"),
            }
        }
        let marked = edits.iter().filter(|(_, tree)| tree.register.is_marked).map(|(item, _)| *item);
        items.arrange(&Vec::from_iter(marked), moved);
        (items, edits)
    }
}

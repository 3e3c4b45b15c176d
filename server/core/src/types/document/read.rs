//! Reading a document, with the changes that a write has made so far.

use super::place;
use crate::base::path::{Field, Path};
use crate::causal::cell::{Cell, Sibling, SlotId, Type};
use crate::store::rows::{self, FieldName, FieldRow};
use crate::store::storage::StorageError;
use crate::types::counter::Slots;
use crate::types::{Failure, Refusal, View, register};
use crate::value::decimal::Decimal;
use crate::value::json::{Json, JsonKind};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Bytes that a row counts beside its name and its value.
const ROW_BYTES: usize = 64;
/// Number of bytes after which a page ends. The last member may exceed it.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of bytes through which the paths of one read or write lead. Beyond it, that fails
/// with [`Refusal::DocumentWork`].
const SEARCHED_BYTES_MAX: usize = 64 << 20;

/// The amount that may still be read. Beyond it, a read fails with [`Refusal::PageRequired`].
#[derive(Clone, Copy)]
pub struct DocumentRoom {
    /// Number of fields. The pushes of an array are none, because an array has no pages.
    pub fields: usize,
    /// Number of bytes.
    pub bytes: usize,
}

/// A document at one moment.
pub struct Document<'a> {
    view: View<'a>,
    /// The amount that may still be read.
    pub room: DocumentRoom,
    /// Number of bytes that were searched to follow paths.
    pub searched_bytes: usize,
    /// The places whose stored rows are gone, with those below them. None is below another.
    pub(super) removed: BTreeSet<Path>,
    /// The new registers.
    pub(super) registers: BTreeMap<Path, Json>,
    /// The new increments.
    pub(super) increments: BTreeMap<Path, Decimal>,
}

/// The content of a row, or of all slots of a place.
pub(super) enum PlaceRow {
    Register(Json),
    Increments(Decimal),
}

/// A place with everything below it.
#[derive(Default)]
struct PlaceTree {
    register: Option<Json>,
    increments: Option<Decimal>,
    members: BTreeMap<Field, PlaceTree>,
    pushes: BTreeMap<Field, PlaceTree>,
}

impl<'a> Document<'a> {
    pub(crate) fn open(view: View<'a>, room: DocumentRoom) -> Document<'a> {
        Document {
            view,
            room,
            searched_bytes: 0,
            removed: BTreeSet::new(),
            registers: BTreeMap::new(),
            increments: BTreeMap::new(),
        }
    }

    /// Returns the value at a path; `None` if there is none.
    ///
    /// # Errors
    /// Returns [`Refusal::PageRequired`], [`Refusal::DocumentWork`], and errors of the storage.
    pub fn get(&mut self, path: &[String]) -> Result<Option<Json>, Failure> {
        let Some((place, rest)) = self.find(path)? else { return Ok(None) };
        // Concurrent writes can leave a key that has only its head.
        let value = self.value(&place)?.or_else(|| path.is_empty().then(|| Json::object([])));
        Ok(self.descend(value, rest, 1)?)
    }

    /// Like [`Document::get`], for the kind of the value. It reads no members.
    pub fn kind(&mut self, path: &[String]) -> Result<Option<JsonKind>, Failure> {
        match self.find(path)? {
            Some((place, [])) => Ok(self.kind_at(&place)?.or(path.is_empty().then_some(JsonKind::Object))),
            Some((array, rest)) => {
                let value = self.value(&array)?;
                Ok(self.descend(value, rest, 1)?.as_ref().map(Json::kind))
            }
            None => Ok(None),
        }
    }

    /// Follows steps into a value. Each value on the way counts as searched so many `times`.
    pub(super) fn descend(
        &mut self,
        mut value: Option<Json>,
        steps: &[String],
        times: usize,
    ) -> Result<Option<Json>, Refusal> {
        for step in steps {
            let Some(outer) = value else { return Ok(None) };
            self.count_search(times * outer.as_str().len())?;
            value = outer.child(step);
        }
        Ok(value)
    }

    fn count_search(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.searched_bytes += bytes;
        if self.searched_bytes > SEARCHED_BYTES_MAX { Err(Refusal::DocumentWork) } else { Ok(()) }
    }

    /// Returns a page of an object, as [`crate::types::map::page`] does for a map.
    pub(crate) fn page(
        &mut self,
        path: &[String],
        prefix: &[u8],
        after: Option<&Field>,
        limit: usize,
    ) -> Result<(Option<Json>, Option<Field>), Failure> {
        let object = match (self.kind(path)?, self.find(path)?) {
            (None, _) => return Ok((None, None)),
            (Some(JsonKind::Object), Some((object, []))) => object,
            _ => return Err(Refusal::WrongValue("an object outside of arrays").into()),
        };
        let mut from = after.map(FieldName::after).into_iter().fold(FieldName::first_with(prefix), Ord::max);
        let (mut members, mut last, room) = (Vec::new(), None, self.room);
        let next = loop {
            let name = self.member_from(&object, &from)?;
            let Some(name) = name.filter(|name| name.as_bytes().starts_with(prefix)) else { break None };
            if members.len() == limit || room.bytes - self.room.bytes > PAGE_BYTES_MAX {
                break last;
            }
            from = FieldName::after(&name);
            match self.value(&place::member(&object, &place::text(&name))?) {
                Err(Failure::Refused(Refusal::PageRequired { .. })) => break last.or(Some(name)),
                Err(failure) => return Err(failure),
                Ok(None) => {}
                Ok(Some(value)) => members.push((place::text(last.insert(name)), value)),
            }
        };
        Ok((Some(Json::object(members)), next))
    }

    /// Returns the name of the first member of an object after another one.
    pub(crate) fn next_member(
        &self,
        path: &[String],
        after: Option<&Field>,
    ) -> Result<Option<Field>, Failure> {
        Ok(self.member_from(
            &place::of_members(path)?,
            &after.map_or_else(|| FieldName::first_with(b""), FieldName::after),
        )?)
    }

    fn member_from(&self, object: &Path, from: &FieldName) -> Result<Option<Field>, StorageError> {
        let name = rows::next_field(self.view.disk, self.view.key_ref.at(object), from)?;
        Ok(name.and_then(|name| name.field()).filter(|name| str::from_utf8(name.as_bytes()).is_ok()))
    }

    /// Follows a path through objects. Returns the last place, and the steps into its array.
    pub(super) fn find<'p>(&mut self, path: &'p [String]) -> Result<Option<(Path, &'p [String])>, Failure> {
        let mut at = place::root();
        for (depth, step) in path.iter().enumerate() {
            at = match (self.kind_at(&at)?, place::member(&at, step)) {
                (Some(JsonKind::Object), Ok(member)) => member,
                (Some(JsonKind::Array), _) => return Ok(Some((at, &path[depth..]))),
                _ => return Ok(None),
            };
        }
        Ok(Some((at, &[])))
    }

    /// Returns the kind of the value at a place; `None` if there is none.
    pub(super) fn kind_at(&mut self, at: &Path) -> Result<Option<JsonKind>, Failure> {
        if let Some(register) = self.register(at)? {
            self.count_search(register.as_str().len())?;
            return Ok(Some(register.kind()));
        }
        let mut tree = PlaceTree::default();
        self.visit(at, &mut |names, row| {
            tree.add(names, row);
            if tree.members.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(tree.kind())
    }

    pub(super) fn value(&mut self, at: &Path) -> Result<Option<Json>, Failure> {
        let mut tree = PlaceTree { register: self.register(at)?, ..PlaceTree::default() };
        if !matches!(tree.kind(), Some(JsonKind::String | JsonKind::Boolean | JsonKind::Null)) {
            self.visit(at, &mut |names, row| {
                tree.add(names, row);
                ControlFlow::Continue(())
            })?;
        } else {
            let bytes = tree.register.as_ref().map_or(0, |it| it.as_str().len());
            self.room.take(1, ROW_BYTES + bytes)?;
        }
        Ok(tree.value())
    }

    pub(super) fn register(&self, at: &Path) -> Result<Option<Json>, StorageError> {
        match self.registers.get(at) {
            None if !self.is_removed(at) => Ok(winner(&self.view.at(at).head()?)),
            new => Ok(new.cloned()),
        }
    }

    pub(super) fn is_removed(&self, at: &Path) -> bool {
        self.removed.range(..=at).next_back().is_some_and(|removed| removed.leads_to(at))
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
            let bytes = if let PlaceRow::Register(value) = &row { value.as_str().len() } else { 0 };
            let is_field = counts && !names.is_empty() && place::push_id(name).is_none();
            if let Err(refusal) = room.take(is_field.into(), ROW_BYTES + name.as_bytes().len() + bytes) {
                fits = Err(refusal);
                return ControlFlow::Break(());
            }
            visit(names, row)
        };
        if !self.is_removed(at) {
            self.visit_stored(at, &mut take)?;
        }
        let registers = self.registers.range(at..).take_while(|(path, _)| at.leads_to(path));
        let increments = self.increments.range(at..).take_while(|(path, _)| at.leads_to(path));
        let _ended = registers
            .map(|(path, value)| (path, PlaceRow::Register(value.clone())))
            .chain(increments.map(|(path, amount)| (path, PlaceRow::Increments(*amount))))
            .try_for_each(|(path, row)| take(path, row, true));
        self.room = room;
        Ok(fits?)
    }

    /// Visits the stored rows, each with false if the register counts for its place.
    fn visit_stored(
        &self,
        at: &Path,
        take: &mut dyn FnMut(&Path, PlaceRow, bool) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let (view, mut summed) = (self.view, None);
        rows::scan_fields(view.disk, view.origins, view.key_ref.at(at), &mut |path, row| {
            let row = match row {
                _ if self.is_removed(&path) => None,
                FieldRow::Head(head) => winner(&head).map(PlaceRow::Register),
                FieldRow::Slot(id, slot)
                    if id != SlotId::EXCESS && !slot.is_spent() && summed.as_ref() != Some(&path) =>
                {
                    Slots::read(view.at(summed.insert(path.clone())))?.decimal().map(PlaceRow::Increments)
                }
                FieldRow::Slot(..) | FieldRow::Member(..) => None,
            };
            let Some(row) = row else { return Ok(ControlFlow::Continue(())) };
            let counts = matches!(row, PlaceRow::Register(_)) || self.register(&path)?.is_none();
            Ok(take(&path, row, counts))
        })
    }
}

impl DocumentRoom {
    pub(super) fn take(&mut self, fields: usize, bytes: usize) -> Result<(), Refusal> {
        let left = self.fields.checked_sub(fields).zip(self.bytes.checked_sub(bytes));
        (self.fields, self.bytes) = left.ok_or(Refusal::PageRequired { of: Type::Json })?;
        Ok(())
    }
}

impl PlaceTree {
    fn add(&mut self, names: &[Field], row: PlaceRow) {
        let tree = names.iter().fold(self, |tree, name| {
            let below = if place::push_id(name).is_some() { &mut tree.pushes } else { &mut tree.members };
            below.entry(name.clone()).or_default()
        });
        match row {
            PlaceRow::Register(value) => tree.register = Some(value),
            PlaceRow::Increments(sum) => {
                tree.increments = Some(sum.plus(tree.increments.unwrap_or_default()));
            }
        }
    }

    fn kind(&self) -> Option<JsonKind> {
        match &self.register {
            Some(register) => Some(register.kind()),
            None if !self.members.is_empty() => Some(JsonKind::Object),
            None if !self.pushes.is_empty() => Some(JsonKind::Array),
            None => self.increments.map(|_| JsonKind::Number),
        }
    }

    fn value(self) -> Option<Json> {
        match (self.kind()?, self.increments) {
            (JsonKind::Object, _) => {
                let members = self.members.into_iter();
                Some(Json::object(
                    members.filter_map(|(name, tree)| Some((place::text(&name), tree.value()?))),
                ))
            }
            (JsonKind::Array, _) => {
                let pushes = self.pushes.into_values().filter_map(|push| push.register);
                Some(Json::joined(self.register.into_iter().chain(pushes)))
            }
            (JsonKind::Number, Some(sum)) => {
                Some(self.register.map_or_else(|| sum.into(), |number| number.plus(sum).unwrap_or(number)))
            }
            _ => self.register,
        }
    }
}

fn winner(head: &Cell<Sibling>) -> Option<Json> {
    register::winner(head).map(|(_, register)| Json::stored(&register.value))
}

//! Following a path through a document, and reading the value at its end.

use super::draft::{ArraySize, Document, ROW_BYTES};
use super::items::ArrayItems;
use super::place::{self, TreePlace};
use super::tree::PlaceTree;
use crate::base::path::{Field, Path};
use crate::store::rows::{self, FieldName};
use crate::store::storage::StorageError;
use crate::types::{Failure, Refusal};
use crate::value::json::{Json, JsonKind};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Number of bytes after which a page ends. The last member may exceed it.
const PAGE_BYTES_MAX: usize = 1 << 20;

impl Document<'_> {
    /// Returns the value at a path; `None` if there is none.
    ///
    /// # Errors
    /// Returns [`Refusal::PageRequired`], [`Refusal::DocumentWork`], and errors of the storage.
    pub fn get(&mut self, path: &[String]) -> Result<Option<Json>, Failure> {
        let Some(at) = self.find(path)? else { return Ok(None) };
        // Concurrent writes can leave a key that has only its head.
        Ok(self.value(&at)?.or_else(|| path.is_empty().then(|| Json::object([]))))
    }

    /// Like [`Document::get`], for the kind of the value. It reads no members.
    pub fn kind(&mut self, path: &[String]) -> Result<Option<JsonKind>, Failure> {
        let Some(at) = self.find(path)? else { return Ok(None) };
        Ok(self.kind_at(&at)?.or(path.is_empty().then_some(JsonKind::Object)))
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
            (Some(JsonKind::Object), Some(object)) if !object.is_in_array() => object,
            _ => return Err(Refusal::WrongValue("an object outside of arrays").into()),
        };
        let mut from = after.map(FieldName::after).into_iter().fold(FieldName::first_with(prefix), Ord::max);
        let (mut members, mut last, room) = (Vec::new(), None, self.room);
        let next = loop {
            let name = self.member_from(&object.path, &from)?;
            let Some(name) = name.filter(|name| name.as_bytes().starts_with(prefix)) else { break None };
            if members.len() == limit || room.bytes - self.room.bytes > PAGE_BYTES_MAX {
                break last;
            }
            from = FieldName::after(&name);
            match self.value(&object.member(&place::text(&name), None)?) {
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
            &place::of_members(path)?.path,
            &after.map_or_else(|| FieldName::first_with(b""), FieldName::after),
        )?)
    }

    fn member_from(&self, object: &Path, from: &FieldName) -> Result<Option<Field>, StorageError> {
        let name = rows::next_field(self.view.disk, self.view.key_ref.at(object), from)?;
        Ok(name.and_then(|name| name.field()).filter(|name| str::from_utf8(name.as_bytes()).is_ok()))
    }

    /// Follows a path. The last step may name a member that does not exist.
    fn find(&mut self, path: &[String]) -> Result<Option<TreePlace>, Failure> {
        let mut at = TreePlace::root();
        for step in path {
            let next = match self.kind_at(&at)? {
                Some(JsonKind::Object) => at.member(step, self.text_members(&at)?.remove(step)).ok(),
                Some(JsonKind::Array) => match self.items(&at)?.position(step) {
                    Some(position) => Some(self.item(&at, position)?),
                    None => None,
                },
                _ => None,
            };
            let Some(next) = next else { return Ok(None) };
            at = next;
        }
        Ok(Some(at))
    }

    /// Returns the kind of the value at a place; `None` if there is none.
    pub(super) fn kind_at(&mut self, at: &TreePlace) -> Result<Option<JsonKind>, Failure> {
        if self.arrays.contains_key(&at.path) {
            return Ok(Some(JsonKind::Array));
        }
        let register = self.register(&at.path)?;
        match (register.value, &at.text) {
            (Some((_, value)), _) => {
                self.count_search(value.as_str().len())?;
                return Ok(Some(value.kind()));
            }
            (None, Some(text)) if !register.is_marked => return Ok(Some(text.kind())),
            (None, _) => {}
        }
        let mut kind = None;
        self.visit(&at.path, &mut |names, row| {
            // Members come before pushes, and those before increments.
            match (kind, row.kind_above(names)) {
                (None | Some(JsonKind::Number), found @ Some(_)) | (_, found @ Some(JsonKind::Object)) => {
                    kind = found;
                }
                _ => {}
            }
            if kind == Some(JsonKind::Object) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(kind)
    }

    pub(super) fn value(&mut self, at: &TreePlace) -> Result<Option<Json>, Failure> {
        // The rows below a value without parts are hidden, and need not be read.
        if let Some((_, start)) = self.register(&at.path)?.over(at.text.clone())
            && matches!(start.kind(), JsonKind::String | JsonKind::Boolean | JsonKind::Null)
        {
            self.room.take(1, ROW_BYTES + start.as_str().len())?;
            return Ok(Some(start));
        }
        let mut tree = PlaceTree::default();
        self.visit(&at.path, &mut |names, row| {
            tree.add(names, row);
            ControlFlow::Continue(())
        })?;
        Ok(tree.value(at.text.clone(), self.planted))
    }

    /// Returns the members that an object has in the text of a run.
    pub(super) fn text_members(&mut self, object: &TreePlace) -> Result<BTreeMap<String, Json>, Failure> {
        if !object.is_in_array() {
            return Ok(BTreeMap::new());
        }
        let start = self.register(&object.path)?.over(object.text.clone()).map(|(_, start)| start);
        self.count_search(start.as_ref().map_or(0, |start| start.as_str().len()))?;
        Ok(start.and_then(|start| start.members()).unwrap_or_default())
    }

    /// Returns the items of an array. It is read only the first time.
    pub(super) fn items(&mut self, array: &TreePlace) -> Result<&mut ArrayItems, Failure> {
        if !self.arrays.contains_key(&array.path) {
            let (mut tree, mut size) = (PlaceTree::default(), ArraySize::default());
            self.visit(&array.path, &mut |names, row| {
                size.add(names, row.bytes());
                // The places inside the items do not decide which items there are.
                if names.len() <= 1 {
                    tree.add(names, row);
                }
                ControlFlow::Continue(())
            })?;
            self.count_search(size.bytes + array.text.as_ref().map_or(0, |text| text.as_str().len()))?;
            self.sizes.entry(array.path.clone()).or_insert(size);
            self.arrays.insert(array.path.clone(), tree.items(array.text.clone(), self.planted));
        }
        Ok(self.arrays.get_mut(&array.path).expect("the items were read"))
    }

    /// Returns the place of the item at a position.
    pub(super) fn item(&mut self, array: &TreePlace, position: usize) -> Result<TreePlace, Failure> {
        let item = self.items(array)?.place(&array.path, position);
        self.count_search(item.text.as_ref().map_or(0, |text| text.as_str().len()))?;
        Ok(item)
    }
}

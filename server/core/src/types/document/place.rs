//! The paths of a document's rows. The first name is empty, and stands for the whole document.
//!
//! Inside an array, a write may use a path that is too long for a row. Its array is then stored as
//! one value.

use crate::base::path::{Field, Path, PathKind};
use crate::types::Refusal;
use crate::value::item_id::ItemId;
use crate::value::json::{Json, NESTING_MAX};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The first byte in the name of a move. No text has it or a higher one, so members sort first.
const MOVED: u8 = 0xfd;
/// The first byte in the name of an item.
const ITEM: u8 = 0xfe;
/// The first byte in the name of a push.
const PUSHED: u8 = 0xff;

/// A place, with the part of a run's text that lies there.
#[derive(Clone)]
pub(super) struct TreePlace {
    pub(super) path: Path,
    /// The value of the place unless it has a register. It is `None` outside of arrays.
    pub(super) text: Option<Json>,
}

/// The meaning of a name in a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlaceName<'a> {
    Member,
    /// The id of a run, and an index in it.
    Item(&'a [u8], u32),
    /// The same for the register with the id by which the item sorts since it was moved.
    Move(&'a [u8], u32),
    /// The id of a push.
    Push(&'a [u8]),
}

impl TreePlace {
    pub(super) fn root() -> TreePlace {
        TreePlace::of(PathKind::Json.element(Field::from_bytes(b"").expect("the name is short")))
    }

    /// Returns a place that has no text.
    pub(super) fn of(path: Path) -> TreePlace {
        TreePlace { path, text: None }
    }

    pub(super) fn is_root(&self) -> bool {
        self.path.fields().len() == 1
    }

    pub(super) fn is_in_array(&self) -> bool {
        is_in_array(&self.path)
    }

    /// Returns the place of a member, with its part of the text.
    pub(super) fn member(&self, name: &str, text: Option<Json>) -> Result<TreePlace, Refusal> {
        let path = self.path.below(name.as_bytes());
        if path.is_valid() || self.is_in_array() {
            Ok(TreePlace { path, text })
        } else {
            Err(Refusal::DocumentTooDeep)
        }
    }

    /// Checks that a value fits into the register of this place, as far as its depth goes.
    pub(super) fn check_nesting(&self, value: &Json) -> Result<(), Refusal> {
        let depth = self.path.fields().len() - 1 + value.nesting();
        if depth <= NESTING_MAX { Ok(()) } else { Err(Refusal::DocumentTooDeep) }
    }
}

impl PlaceName<'_> {
    pub(super) fn of(name: &Field) -> PlaceName<'_> {
        match name.as_bytes() {
            [PUSHED, id @ ..] => PlaceName::Push(id),
            [ITEM, run @ .., a, b, c, d] => PlaceName::Item(run, u32::from_be_bytes([*a, *b, *c, *d])),
            [MOVED, run @ .., a, b, c, d] => PlaceName::Move(run, u32::from_be_bytes([*a, *b, *c, *d])),
            _ => PlaceName::Member,
        }
    }
}

/// Returns a name that sorts after all members, and before all other places.
pub(super) fn after_members() -> Field {
    Field::from_bytes(&[MOVED]).expect("the name is short")
}

/// True for the name of an item's place, or of its move.
pub(super) fn is_item(name: &Field) -> bool {
    matches!(PlaceName::of(name), PlaceName::Item(..) | PlaceName::Move(..))
}

/// True for the path of a push, of an item, or of a place in an item.
pub(super) fn is_in_array(path: &Path) -> bool {
    path.fields().iter().any(|name| PlaceName::of(name) != PlaceName::Member)
}

/// Returns the path of the outermost array in which a path lies.
pub(super) fn array_around(path: &Path) -> Option<Path> {
    let depth = path.fields().iter().position(|name| PlaceName::of(name) != PlaceName::Member)?;
    Path::of_kind(PathKind::Json, path.fields()[..depth].into()).ok()
}

pub(super) fn of_members(names: &[String]) -> Result<TreePlace, Refusal> {
    names.iter().try_fold(TreePlace::root(), |object, name| object.member(name, None))
}

pub(super) fn push(array: &Path, id: &ItemId) -> Path {
    array.below(&[&[PUSHED], id.as_bytes()].concat())
}

pub(super) fn item(array: &Path, run: &ItemId, index: u32) -> Path {
    array.below(&[&[ITEM], run.as_bytes(), &index.to_be_bytes()].concat())
}

pub(super) fn moved(array: &Path, run: &ItemId, index: u32) -> Path {
    array.below(&[&[MOVED], run.as_bytes(), &index.to_be_bytes()].concat())
}

/// Returns the names of members, and the ids of pushes and items, that lead to a row.
pub fn steps_of(place: &Path) -> Vec<String> {
    let id = |name| match PlaceName::of(name) {
        PlaceName::Member => None,
        PlaceName::Item(run, index) => ItemId::from_bytes(run).map(|run| format!("{run}.{index}")),
        PlaceName::Move(run, index) => ItemId::from_bytes(run).map(|run| format!("{run}.{index}.move")),
        PlaceName::Push(id) => ItemId::from_bytes(id).map(|id| format!("{id}")),
    };
    place.fields().iter().skip(1).map(|name| id(name).unwrap_or_else(|| text(name))).collect()
}

/// Returns the steps that a client's path names; `None` if one is no text.
pub fn steps(path: &Path) -> Option<Vec<String>> {
    path.fields().iter().map(|name| String::from_utf8(name.as_bytes().into()).ok()).collect()
}

pub(super) fn text(name: &Field) -> String {
    String::from_utf8_lossy(name.as_bytes()).into()
}

/// Checks that a document can have a value below the members with these names.
///
/// # Errors
/// Returns [`Refusal::DocumentTooDeep`].
pub fn check_places(path: &[String], value: &Json) -> Result<(), Refusal> {
    check_below(&of_members(path)?, value)
}

fn check_below(place: &TreePlace, value: &Json) -> Result<(), Refusal> {
    let Some(members) = value.members() else { return place.check_nesting(value) };
    members.iter().try_for_each(|(name, value)| check_below(&place.member(name, None)?, value))
}

//! The paths of a document's rows. The first name is empty, and stands for the whole document.

use crate::base::path::{Field, Path, PathKind};
use crate::types::Refusal;
use crate::value::item_id::ItemId;
use crate::value::json::{Json, JsonKind, NESTING_MAX};
use alloc::string::String;
use alloc::vec::Vec;

/// The first byte in the name of a push. No text has it, so pushes sort after members.
const PUSHED: u8 = 0xff;

pub(super) fn root() -> Path {
    PathKind::Json.element(Field::from_bytes(b"").expect("the name is short"))
}

pub(super) fn member(object: &Path, name: &str) -> Result<Path, Refusal> {
    object.child(name.as_bytes()).or(Err(Refusal::DocumentTooDeep))
}

pub(super) fn of_members(names: &[String]) -> Result<Path, Refusal> {
    names.iter().try_fold(root(), |object, name| member(&object, name))
}

pub(super) fn push(array: &Path, id: &ItemId) -> Result<Path, Refusal> {
    array.child(&[&[PUSHED], id.as_bytes()].concat()).or(Err(Refusal::DocumentTooDeep))
}

/// Returns the id in the name of a push; `None` for a member.
pub(super) fn push_id(name: &Field) -> Option<&[u8]> {
    name.as_bytes().strip_prefix(&[PUSHED])
}

/// Returns the names of members and the ids of pushes that lead to a row.
pub fn steps_of(place: &Path) -> Vec<String> {
    let id = |name| push_id(name).and_then(ItemId::from_bytes).map(|id| alloc::format!("{id}"));
    place.fields().iter().skip(1).map(|name| id(name).unwrap_or_else(|| text(name))).collect()
}

/// Returns the steps that a client's path names; `None` if one is no text.
pub fn steps(path: &Path) -> Option<Vec<String>> {
    path.fields().iter().map(|name| String::from_utf8(name.as_bytes().into()).ok()).collect()
}

pub(super) fn text(name: &Field) -> String {
    String::from_utf8_lossy(name.as_bytes()).into()
}

/// Checks that a value fits into a register, as far as its depth goes.
pub(super) fn check_nesting(place: &Path, value: &Json) -> Result<(), Refusal> {
    let fits = value.kind() != JsonKind::Array || place.fields().len() - 1 + value.nesting() <= NESTING_MAX;
    fits.then_some(()).ok_or(Refusal::DocumentTooDeep)
}

/// Checks that a document can have a value below the members with these names.
///
/// # Errors
/// Returns [`Refusal::DocumentTooDeep`].
pub fn check_places(path: &[String], value: &Json) -> Result<(), Refusal> {
    check_below(&of_members(path)?, value)
}

fn check_below(place: &Path, value: &Json) -> Result<(), Refusal> {
    let Some(members) = value.members() else { return check_nesting(place, value) };
    members.iter().try_for_each(|(name, value)| check_below(&member(place, name)?, value))
}

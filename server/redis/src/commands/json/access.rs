//! Reading and writing documents of any size, within the limits of a command.

use super::path::JsonPath;
use crate::call::{Budget, Call, Name};
use crate::commands::values::{self, PART_BYTES};
use crate::error::Error;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::PlainKey;
use meridian_core::replica::write::{OPERATIONS_MAX, Write};
use meridian_core::types::Failure;
use meridian_core::types::Refusal::PageRequired;
use meridian_core::types::document::{Document, DocumentRoom, JsonAction, JsonOp};
use meridian_core::value::json::{Json, JsonKind};

/// The error of a command that needs its key.
pub(super) const NO_KEY: Error =
    Error::of("ERR could not perform this operation on a key that doesn't exist");

/// Number of fields beyond which an object is written in parts.
const PART_FIELDS: usize = OPERATIONS_MAX / 4;

/// Number of bytes of an array whose search counts as one row.
pub(super) const SEARCHED_BYTES_PER_ROW: usize = 512;
/// Number of searches of an array that count as one. Only a deep path takes more.
const SEARCHES_USUAL: usize = 4;

/// Returns a whole document.
pub(crate) fn whole(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Json, Error> {
    Ok(value(key, &JsonPath::default(), budget)?.expect("a document has a value"))
}

/// Returns the value at a path.
pub(super) fn value(key: &PlainKey<'_>, path: &JsonPath, budget: &mut Budget) -> Result<Option<Json>, Error> {
    read(key, path, budget, |document| document.get(&path.steps))
}

/// Returns the kind of the value at the first `depth` steps of a path.
pub(super) fn kind(
    key: &PlainKey<'_>,
    path: &JsonPath,
    depth: usize,
    budget: &mut Budget,
) -> Result<Option<JsonKind>, Error> {
    read(key, path, budget, |document| document.kind(&path.steps[..depth]))
}

/// Reads a document, unless the path has an index for an object, or a name for an array.
fn read<T>(
    key: &PlainKey<'_>,
    path: &JsonPath,
    budget: &mut Budget,
    read: impl Fn(&mut Document<'_>) -> Result<Option<T>, Failure>,
) -> Result<Option<T>, Error> {
    let mut document = key.document(DocumentRoom { fields: budget.rows, bytes: budget.bytes });
    let mut follow = || {
        for depth in (0..path.steps.len()).filter(|depth| path.steps[*depth].parse::<isize>().is_ok()) {
            if path.indexes[depth] != (document.kind(&path.steps[..depth])? == Some(JsonKind::Array)) {
                return Ok(None);
            }
        }
        read(&mut document)
    };
    let found = follow();
    let bytes = budget.bytes - document.room.bytes;
    let of_arrays = if path.indexes.contains(&true) { bytes } else { 0 };
    let searched = of_arrays.max(document.searched_bytes / SEARCHES_USUAL) / SEARCHED_BYTES_PER_ROW;
    budget.spend(budget.rows - document.room.fields + searched, bytes)?;
    match found {
        Ok(found) => Ok(found),
        Err(Failure::Refused(PageRequired { .. })) => budget.spend(1, usize::MAX).map(|()| None),
        Err(Failure::Refused(refusal)) => Err(refusal.into()),
        Err(Failure::Storage(error)) => Err(error.into()),
    }
}

/// Changes one place of a document.
pub(crate) fn write(call: &mut Call<'_>, name: &Name, op: JsonOp, lifetime: Lifetime) -> Result<(), Error> {
    let bytes_of = |op: &JsonOp| op.value().map_or(0, |value| value.as_str().len());
    let names = Vec::from_iter(op.path.iter().map(|step| step.text.clone()));
    call.budget.spend(op.fields(), bytes_of(&op) + op.value().map_or(0, |value| value.path_bytes(&names)))?;
    values::parts(divided(op), PART_FIELDS, |op| (op.fields(), bytes_of(op)))
        .try_for_each(|part| call.write(name, Write::Json(part), Some(Type::Json), lifetime).map(drop))
}

/// Returns small operations with the effect of one.
fn divided(JsonOp { path, action }: JsonOp) -> Vec<JsonOp> {
    let fits = |value: &Json| value.field_count() <= PART_FIELDS && value.as_str().len() <= PART_BYTES;
    match action {
        // Each part would read the array again.
        _ if path.iter().any(|step| step.is_index) => vec![JsonOp { path, action }],
        JsonAction::Set(value) if !fits(&value) => {
            let parts = [(Vec::new(), Json::object([]))].into_iter().chain(value.divided(Vec::new(), &fits));
            let below =
                |names: Vec<String>| path.iter().cloned().chain(names.into_iter().map(Into::into)).collect();
            parts
                .map(|(names, value)| JsonOp { path: below(names), action: JsonAction::Set(value) })
                .collect()
        }
        JsonAction::Merge(patch) => {
            let nested = |(names, part): (Vec<String>, Json)| {
                names.into_iter().rfold(part, |part, name| Json::object([(name, part)]))
            };
            let patches = patch.divided(Vec::new(), &fits).into_iter().map(nested);
            patches.map(|patch| JsonOp { path: path.clone(), action: JsonAction::Merge(patch) }).collect()
        }
        action => vec![JsonOp { path, action }],
    }
}

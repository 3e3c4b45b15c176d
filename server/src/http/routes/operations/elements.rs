//! The operations on lists and streams, and `restore`.

use super::json::{JsonOperation, invalid, value_of};
use crate::http::answer::ApiError;
use crate::http::names::key_type;
use crate::saved::elements::{entry_fields, entry_id, item_id, restored};
use meridian_api::input;
use meridian_core::causal::cell::Blob;
use meridian_core::replica::write::Write;
use meridian_core::types::list::ListOp;
use meridian_core::types::stream::{NewId, StreamOp};
use meridian_core::value::item_id::End;

/// Returns the fields that an operation takes; `None` if it is not one of these.
pub(super) fn fields_of(op: &JsonOperation<'_>) -> Option<&'static [&'static str]> {
    Some(match &op.op[..] {
        "push" => &["value", "content_type", "end"],
        "pop" => &["end"],
        "insert" => &["value", "content_type", "after", "before"],
        "replace" => &["value", "content_type", "id"],
        "remove" if op.id.is_some() => &["id"],
        "trim" => &["length", "end"],
        "append" => &["fields", "id"],
        "restore" => &["value"],
        _ => return None,
    })
}

/// Converts one of these operations.
pub(super) fn write(op: &JsonOperation<'_>) -> Result<Write, ApiError> {
    let lacks = |field: &str| invalid(&format!("`{}` requires {field}", op.op));
    let checked = |detail: String| invalid(&detail);
    let value = || op.value.ok_or_else(|| lacks("`value`"));
    let blob = || {
        value_of(value()?, op.content_type.as_deref())
            .map(|(content_type, value)| Blob { content_type, value })
    };
    let id = || op.id.as_deref().ok_or_else(|| lacks("`id`"));
    let end = |usual| match op.end.as_deref().map(input::word).as_deref() {
        None => Ok(usual),
        Some("front") => Ok(End::Front),
        Some("back") => Ok(End::Back),
        Some(_) => Err(invalid(r#"`end` must be "front" or "back""#)),
    };
    let of_list = match (&op.op[..], &op.after, &op.before) {
        ("push", ..) => ListOp::Push(end(End::Back)?, blob()?),
        ("pop", ..) => ListOp::Pop(end(End::Front)?),
        ("insert", Some(id), None) => ListOp::Insert(item_id(id).map_err(checked)?, End::Back, blob()?),
        ("insert", None, Some(id)) => ListOp::Insert(item_id(id).map_err(checked)?, End::Front, blob()?),
        ("insert", ..) => return Err(lacks("either `after` or `before`: the id of an item")),
        ("replace", ..) => ListOp::Replace(item_id(id()?).map_err(checked)?, blob()?),
        ("trim", ..) => {
            ListOp::Trim(end(End::Front)?, op.length.ok_or_else(|| lacks("`length`: the number to keep"))?)
        }
        ("remove", ..) if id()?.contains('-') => {
            return Ok(Write::Stream(vec![StreamOp::Remove(entry_id(id()?).map_err(checked)?)]));
        }
        ("remove", ..) => ListOp::Remove(item_id(id()?).map_err(checked)?),
        ("append", ..) => {
            let fields =
                entry_fields(op.fields.as_ref().ok_or_else(|| lacks("`fields`"))?).map_err(checked)?;
            let id = op.id.as_deref().map(entry_id).transpose().map_err(checked)?;
            return Ok(Write::Stream(vec![StreamOp::Append(id.map_or(NewId::Chosen, NewId::Given), fields)]));
        }
        _ => {
            let named = key_type(op.leaf_type.as_deref().ok_or_else(|| lacks("`type`"))?)?;
            return restored(named, value()?.get()).map_err(checked);
        }
    };
    Ok(Write::List(vec![of_list]))
}

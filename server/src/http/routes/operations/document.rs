//! The operations that only a JSON document takes. It takes `set`, `remove` and `increment` of a
//! map's field too.

use super::json::{JsonOperation, invalid};
use crate::http::answer::ApiError;
use crate::http::names::key_type;
use meridian_api::error::Code;
use meridian_api::name::from_text;
use meridian_core::causal::cell::Type;
use meridian_core::types::document::{JsonAction, JsonOp, JsonStep, JsonUpdate};
use meridian_core::value::decimal::Decimal;
use meridian_core::value::json::Json;
use serde_json::value::RawValue;

/// True if an operation shows that its request is for a document. `named` is the request's type.
pub(super) fn is_named_by(op: &JsonOperation<'_>, named: Option<Type>) -> bool {
    let is_decimal = || op.by.is_some_and(|by| has_fraction_or_exponent(by.get()));
    let names_type = || op.leaf_type.as_deref().is_some_and(|name| matches!(key_type(name), Ok(Type::Json)));
    // No field of a map has an index. Without the type, an empty name may be a mistake.
    let has_such_step = || {
        op.path
            .iter()
            .flatten()
            .any(|step| step.is_index || step.text.is_empty() && named == Some(Type::Json))
    };
    matches!(&op.op[..], "merge" | "update")
        || op.leaf_type.is_none() && matches!(&op.op[..], "set" | "remove" | "increment") && has_such_step()
        || op.path.is_some() && (op.op == "push" || names_type() || op.leaf_type.is_none() && is_decimal())
}

fn has_fraction_or_exponent(text: &str) -> bool {
    Decimal::parse(text.as_bytes())
        .is_some_and(|number| number.whole().is_none() || text.contains(['e', 'E']))
}

/// Returns the fields that an operation takes beside its path.
pub(super) fn fields_of(op: &JsonOperation<'_>) -> Result<&'static [&'static str], ApiError> {
    let is_for_document =
        op.leaf_type.as_deref().map(key_type).transpose()?.is_none_or(|named| named == Type::Json);
    match &op.op[..] {
        "merge" | "set" | "push" if is_for_document => Ok(&["value"]),
        "increment" if is_for_document => Ok(&["by"]),
        "update" if is_for_document => Ok(&["from", "to", "id"]),
        "remove" if is_for_document => Ok(&[]),
        _ => Err(ApiError::new(
            Code::WrongType,
            "a json takes `update`, `merge`, `set`, `remove`, `increment` and `push`, and its fields have no `type`",
        )),
    }
}

/// Converts an operation whose fields are checked.
pub(super) fn operation(op: &JsonOperation<'_>) -> Result<JsonOp, ApiError> {
    let text =
        || op.value.map(|value| value.get()).ok_or_else(|| invalid(&format!("`{}` requires `value`", op.op)));
    let action = match &op.op[..] {
        "merge" => JsonAction::Merge(value(text()?.as_bytes())?),
        "update" if op.from.is_none() && op.to.is_none() => {
            return Err(invalid("`update` requires `from`, the value that was read, and `to`, the new one"));
        }
        "update" => {
            let given = |text: Option<&RawValue>| text.map(|text| value(text.get().as_bytes())).transpose();
            let id = op.id.clone().unwrap_or_else(|| "id".into());
            JsonAction::Update(Box::new(JsonUpdate { from: given(op.from)?, to: given(op.to)?, id }))
        }
        _ if op.path.is_none() => return Err(invalid(&format!("`{}` requires `path` in a json", op.op))),
        "set" => JsonAction::Set(value(text()?.as_bytes())?),
        "push" => JsonAction::Push(value(format!("[{}]", text()?).as_bytes())?),
        "increment" => {
            let text = op.by.map_or("1", |by| by.get()).as_bytes();
            let by = Decimal::parse(text).filter(|_| !Decimal::vanishes(text));
            JsonAction::Increment(
                by.ok_or_else(|| invalid("`by` must be a number within 64 bits and 17 decimal places"))?,
            )
        }
        _ => JsonAction::Remove,
    };
    let path = op.path.iter().flatten().map(|step| {
        String::from_utf8(from_text(&step.text).into()).map(|text| JsonStep { text, is_index: step.is_index })
    });
    Ok(JsonOp {
        path: path.collect::<Result<_, _>>().map_err(|_| invalid("the names in a json are text"))?,
        action,
    })
}

pub(super) fn value(text: &[u8]) -> Result<Json, ApiError> {
    Json::parse(text).map_err(|error| invalid(&error.to_string()))
}

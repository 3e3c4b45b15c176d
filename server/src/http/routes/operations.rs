//! The body of a POST: one operation, or several that are applied together.

mod json;
mod elements;
mod sorted;
mod document;

use crate::http::answer::ApiError;
use crate::http::names::{field, key_type, member};
use crate::http::parameters::{text_of, time_to_live};
use crate::service::error::ServiceError;
use json::{JsonOperation, invalid};
use meridian_api::error::Code;
use meridian_api::input;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::{ContentType, Member};
use meridian_core::base::path::Path;
use meridian_core::causal::cell::Type;
use meridian_core::replica::write::{OPERATIONS_MAX, Write};
use meridian_core::types::Refusal;
use meridian_core::types::counter::CounterOp;
use meridian_core::types::document::{JsonAction, JsonOp};
use meridian_core::types::flag::FlagOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::set::SetOp;
use meridian_core::types::sorted::SortedOp;
use serde::Deserialize;
use serde_json::value::RawValue;

pub(super) use json::value_of;

const OPERATIONS: [&str; 21] = [
    "increment",
    "reset",
    "add",
    "remove",
    "clear",
    "enable",
    "disable",
    "observe",
    "set",
    "score",
    "push",
    "pop",
    "insert",
    "replace",
    "trim",
    "append",
    "merge",
    "update",
    "restore",
    "expire",
    "persist",
];

/// The body of a POST with several operations.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationList<'a> {
    #[serde(borrow)]
    ops: Vec<&'a RawValue>,
}

/// Parses the body of a POST, which may have `named` a type. Returns the write, and the expiry time
/// that it gives to the key.
///
/// # Errors
/// 400 for an invalid operation, 413 for too many, and 422 for numbers beyond 64 bits and for
/// operations of several types.
pub(in crate::http) fn parse(body: &[u8], named: Option<Type>) -> Result<(Write, Lifetime), ApiError> {
    let mut ops = read(body)?;
    check_size(ops.iter().map(|op| op.members.as_ref().map_or(1, |members| members.len().max(1))))?;
    let mut lifetime = Lifetime::Usual;
    for op in &ops {
        lifetime = new_lifetime(op)?.unwrap_or(lifetime);
    }
    ops.retain(|op| !changes_lifetime(op));
    let write = match ops.iter().filter(|op| op.path.is_some()).count() {
        _ if ops.iter().any(|op| document::is_named_by(op, named)) => {
            ops.iter().try_for_each(|op| check_fields(op, document::fields_of(op)?))?;
            check_fields_set(Write::Json(ops.iter().map(document::operation).collect::<Result<_, _>>()?))?
        }
        0 if ops.is_empty() && lifetime != Lifetime::Usual => Write::Touch,
        0 => merge(ops.iter().map(key_write).collect::<Result<_, _>>()?)?,
        count if count == ops.len() => Write::Map(ops.iter().map(field_write).collect::<Result<_, _>>()?),
        _ => return Err(several_types()),
    };
    check_size([write.size()].into_iter())?;
    if write.pops() && write.size() > 1 {
        return Err(invalid("`pop` cannot be combined with other operations on the list"));
    }
    Ok((write, lifetime))
}

/// Parses the body of a PATCH, which is a merge patch (RFC 7396).
///
/// # Errors
/// 400 if it is not JSON, 413 for too many fields, and 415 for another kind of patch.
pub(in crate::http) fn patch(declared: Option<ContentType>, body: &[u8]) -> Result<Write, ApiError> {
    let declares = |name| declared.as_ref().is_some_and(|it| it.as_str().to_ascii_lowercase().contains(name));
    // As a merge patch, its list of operations would replace the document.
    if declares("json-patch") || !declares("merge-patch") && is_json_patch(body) {
        let detail = "JSON Patch (RFC 6902) is not supported: send application/merge-patch+json";
        return Err(ApiError::new(Code::EncodingUnsupported, detail));
    }
    let op = JsonOp { path: Vec::new(), action: JsonAction::Merge(document::value(body)?) };
    check_fields_set(Write::Json(vec![op]))
}

/// True for a list of operations of JSON Patch.
fn is_json_patch(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct PatchOperation {
        op: String,
        path: String,
    }
    let is_known = |PatchOperation { op, path }: &PatchOperation| {
        ["add", "remove", "replace", "move", "copy", "test"].contains(&op.as_str())
            && (path.is_empty() || path.starts_with('/'))
    };
    let operations = input::text(body).ok().and_then(|text| serde_json::from_str::<Vec<_>>(text).ok());
    operations.is_some_and(|operations| !operations.is_empty() && operations.iter().all(is_known))
}

/// Refuses a write that sets too many fields of a document.
fn check_fields_set(write: Write) -> Result<Write, ApiError> {
    if write.size() > OPERATIONS_MAX {
        Err(ServiceError::from(Refusal::TooManyFields).into())
    } else {
        Ok(write)
    }
}

fn changes_lifetime(op: &JsonOperation<'_>) -> bool {
    matches!(&op.op[..], "expire" | "persist")
}

/// Returns the expiry time that an operation gives to the key; `None` if it gives none.
fn new_lifetime(op: &JsonOperation<'_>) -> Result<Option<Lifetime>, ApiError> {
    if !changes_lifetime(op) {
        return Ok(None);
    }
    if op.path.is_some() || op.leaf_type.is_some() {
        return Err(invalid(&format!("`{}` takes no `path`: only whole keys expire", op.op)));
    }
    check_fields(op, if op.op == "expire" { &["ttl"] } else { &[] })?;
    match &op.ttl {
        Some(ttl) => {
            Ok(Some(Lifetime::Ttl(time_to_live("ttl", &text_of(ttl)).map_err(|error| invalid(&error))?)))
        }
        None if op.op == "expire" => Err(invalid("`expire` requires `ttl`, for example \"30m\"")),
        None => Ok(Some(Lifetime::Unlimited)),
    }
}

/// Checks the number of operations and members in a request, given those of each operation.
///
/// # Errors
/// 413 if there are too many.
pub(in crate::http) fn check_size(sizes: impl Iterator<Item = usize>) -> Result<(), ApiError> {
    if sizes.sum::<usize>() > OPERATIONS_MAX {
        let detail =
            format!("too many operations: the limit is {OPERATIONS_MAX} operations and members in a request");
        return Err(ApiError::new(Code::TooManyOperations, detail));
    }
    Ok(())
}

fn read(body: &[u8]) -> Result<Vec<JsonOperation<'_>>, ApiError> {
    let text = input::text(body).map_err(|cause| invalid(&format!("the body must be JSON, and {cause}")))?;
    // The field `ops` decides how the body is read: serde's message is then about the right fields.
    #[derive(Deserialize)]
    struct Shape<'a> {
        #[serde(borrow, default)]
        ops: Option<&'a RawValue>,
    }
    match object::<Shape<'_>>(text)?.ops {
        Some(_) => object::<OperationList<'_>>(text)?.ops.into_iter().map(|op| operation(op.get())).collect(),
        None => Ok(vec![operation(text)?]),
    }
}

/// Operations that version 1 of the API has for features that do not exist yet.
const RESERVED: [&str; 4] = ["create", "transfer", "move", "delete"];

/// Parses one operation.
fn operation(text: &str) -> Result<JsonOperation<'_>, ApiError> {
    // The name is checked first: an unknown operation may have unknown fields, too.
    #[derive(Deserialize)]
    struct Name {
        op: String,
    }
    let name = input::word(&object::<Name>(text)?.op);
    if name == "decrement" {
        let detail = "`decrement` is not supported in this version: use `increment` with a negative `by`";
        return Err(ApiError::new(Code::NotAvailable, detail));
    }
    if !OPERATIONS.contains(&&name[..]) {
        let detail = format!("unknown operation `{name}`: use one of {}", OPERATIONS.join(", "));
        return Err(ApiError::unknown(Code::UnknownOperation, &RESERVED, &name, detail));
    }
    Ok(JsonOperation { op: name, ..object(text)? })
}

/// The operation that errors show as an example.
pub(super) const EXAMPLE: &str = r#"{"op":"increment","by":5}"#;

/// Parses a JSON object. (serde would take an array, too, and read its items as the fields in
/// order.)
fn object<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, ApiError> {
    if !text.trim_start().starts_with('{') {
        return Err(invalid(&format!("an operation must be a JSON object, for example {EXAMPLE}")));
    }
    serde_json::from_str(text).map_err(|error| invalid(&format!("invalid operation: {error}")))
}

/// Converts an operation on the key itself.
fn key_write(op: &JsonOperation<'_>) -> Result<Write, ApiError> {
    if op.leaf_type.is_some() && op.op != "restore" {
        return Err(invalid("`type` requires `path`: use ?type= for the type of the key"));
    }
    if let Some(fields) = elements::fields_of(op) {
        check_fields(op, fields)?;
        return elements::write(op);
    }
    let fields: &[&str] = match (&op.op[..], &op.member) {
        ("score", _) => &["member", "value", "keep"],
        ("increment", Some(_)) => &["member", "by"],
        ("remove", Some(_)) => &["member"],
        _ => return write(op),
    };
    check_fields(op, fields)?;
    let sorted = sorted::operation(&op.op, op.member.as_deref(), op.value.or(op.by), op.keep.as_deref());
    Ok(Write::Sorted(vec![sorted.map_err(|detail| invalid(&detail))?]))
}

/// Converts an operation on a field of a map.
fn field_write(op: &JsonOperation<'_>) -> Result<FieldWrite, ApiError> {
    let names = op.path.as_deref().unwrap_or_default();
    if names.iter().any(|step| step.is_index) {
        return Err(invalid(
            "only a json has indexes, and changes its arrays with `update`, `set`, `remove`, `increment` and `push`",
        ));
    }
    let path = Path::new(names.iter().map(|step| field(&step.text)).collect::<Result<_, _>>()?)?;
    let named = op.leaf_type.as_deref().map(key_type).transpose()?;
    if op.op == "score"
        || op.member.is_some()
        || elements::fields_of(op).is_some()
        || named.is_some_and(Type::is_flat)
    {
        return Err(invalid(
            "a sorted set, list, stream, distinct or bounded cannot be a field of a map: give it a key of its own. In a json, use `update`, `remove` or `push`",
        ));
    }
    if op.op == "remove" && op.members.is_none() {
        if named.is_some() {
            return Err(invalid(
                "`remove` with `type` requires `members`: to remove a field, leave out both",
            ));
        }
        check_fields(op, &[])?;
        return Ok(FieldWrite { path, named, write: Write::Delete });
    }
    if path.is_root() {
        return Err(invalid(
            "`path` must not be empty: only `remove` takes an empty path, to remove all fields",
        ));
    }
    Ok(FieldWrite { path, named, write: write(op)? })
}

/// Refuses the fields that this operation does not take.
fn check_fields(op: &JsonOperation<'_>, known: &[&str]) -> Result<(), ApiError> {
    let given = [
        ("by", op.by.is_some()),
        ("members", op.members.is_some()),
        ("value", op.value.is_some()),
        ("ttl", op.ttl.is_some()),
        ("content_type", op.content_type.is_some()),
        ("member", op.member.is_some()),
        ("keep", op.keep.is_some()),
        ("id", op.id.is_some()),
        ("end", op.end.is_some()),
        ("after", op.after.is_some()),
        ("before", op.before.is_some()),
        ("length", op.length.is_some()),
        ("fields", op.fields.is_some()),
        ("from", op.from.is_some()),
        ("to", op.to.is_some()),
    ];
    match given.into_iter().find(|(field, given)| *given && !known.contains(field)) {
        Some(("ttl", _)) if op.op != "persist" => {
            Err(invalid(&format!("`{}` does not take `ttl`: put it into the query, like ?ttl=30m", op.op)))
        }
        Some((field, _)) => Err(invalid(&format!("`{}` does not take `{field}`", op.op))),
        None => Ok(()),
    }
}

/// Converts an operation without its path.
fn write(op: &JsonOperation<'_>) -> Result<Write, ApiError> {
    let fields: &[&str] = match op.op.as_str() {
        "increment" => &["by"],
        "add" | "remove" => &["members"],
        "observe" => &["value"],
        "set" => &["value", "content_type"],
        _ => &[],
    };
    check_fields(op, fields)?;
    let value = || op.value.ok_or_else(|| invalid(&format!("`{}` requires `value`", op.op)));
    Ok(match op.op.as_str() {
        "increment" => {
            let by = op.by.map_or(Ok(1), |by| integer("by", by))?;
            Write::Counter(vec![CounterOp::Increment(by)])
        }
        "reset" => Write::Counter(vec![CounterOp::Reset]),
        "add" => Write::Set(vec![SetOp::Add(members(op)?)]),
        "remove" => Write::Set(vec![SetOp::Remove(members(op)?)]),
        "clear" => Write::Set(vec![SetOp::Clear]),
        "enable" => Write::Flag(vec![FlagOp::Enable]),
        "disable" => Write::Flag(vec![FlagOp::Disable]),
        "observe" => Write::Observe(vec![integer("value", value()?)?]),
        "set" => {
            let (content_type, value) = value_of(value()?, op.content_type.as_deref())?;
            Write::Put { content_type, value }
        }
        known => unreachable!("{known} is not in the list of operations"),
    })
}

fn integer(field: &str, number: &RawValue) -> Result<i64, ApiError> {
    let text = number.get();
    if !text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Err(invalid(&format!("`{field}` must be a number")));
    }
    let whole = text.split_once('.').filter(|(_, places)| places.bytes().all(|digit| digit == b'0'));
    whole.map_or(text, |(whole, _)| whole).parse().map_err(|_| {
        ApiError::new(Code::NotAnInteger, format!("`{field}` must be a 64-bit integer, not {text}"))
    })
}

fn members(op: &JsonOperation<'_>) -> Result<Vec<Member>, ApiError> {
    match op.members.as_deref() {
        None | Some([]) => {
            Err(invalid(&format!("`{}` requires `members`: a list of at least one string", op.op)))
        }
        Some(members) => Ok(members.iter().map(|text| member(text)).collect::<Result<_, _>>()?),
    }
}

/// Merges writes of one type into one write.
fn merge(ops: Vec<Write>) -> Result<Write, ApiError> {
    let mut ops = ops.into_iter();
    let mut all = ops.next().ok_or_else(|| invalid("`ops` must not be empty"))?;
    for op in ops {
        match (&mut all, op) {
            (Write::Counter(all), Write::Counter(more)) => all.extend(more),
            (Write::Set(all), Write::Set(more)) => all.extend(more),
            (Write::Flag(all), Write::Flag(more)) => all.extend(more),
            (Write::Observe(all), Write::Observe(more)) => all.extend(more),
            (Write::Sorted(all), Write::Sorted(more)) => all.extend(more),
            (Write::Sorted(all), Write::Set(more)) => {
                all.extend(SortedOp::of_removals(&more).ok_or_else(several_types)?);
            }
            (Write::Set(first), Write::Sorted(more)) => {
                all = Write::Sorted([SortedOp::of_removals(first).ok_or_else(several_types)?, more].concat());
            }
            (Write::List(all), Write::List(more)) => all.extend(more),
            (Write::Stream(all), more) => match more.as_type(Type::Stream).unwrap_or(more) {
                Write::Stream(more) => all.extend(more),
                _ => return Err(several_types()),
            },
            (first @ Write::List(_), Write::Stream(more)) => match first.as_type(Type::Stream) {
                Some(Write::Stream(first)) => all = Write::Stream([first, more].concat()),
                _ => return Err(several_types()),
            },
            (put @ Write::Put { .. }, last @ Write::Put { .. }) => *put = last,
            _ => return Err(several_types()),
        }
    }
    Ok(all)
}

fn several_types() -> ApiError {
    ApiError::new(
        Code::WrongType,
        "the operations are for several types: a key has one type, and for a map each operation needs a `path`",
    )
}

#[cfg(test)]
pub(super) mod schema;
#[cfg(test)]
mod tests;

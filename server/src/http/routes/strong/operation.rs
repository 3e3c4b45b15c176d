//! Operations on strong keys in JSON: the body of a POST, and the entries of a transaction.

use super::options::{self, no_contexts, no_expiry, only_registers};
use crate::http::answer::ApiError;
use crate::http::json_fields::JsonFields;
use crate::http::parameters::{Parameters, text_of};
use crate::http::routes::batch::parse::{Fields, check_true, invalid, json, name_of, take_field};
use crate::http::routes::operations;
use crate::http::routes::operations::value_of;
use meridian_api::error::Code;
use meridian_api::input;
use meridian_core::base::expiry::Lifetime;
use meridian_core::replica::write::Write;
use meridian_core::strong::{KeyAction, KeyOperation, LeaseId, StrongValue};
use serde_json::value::RawValue;

/// Fields of an entry of a transaction that are parameters of a request for one key.
const PARAMETERS: [&str; 10] = [
    "lease",
    "type",
    "overwrite",
    "ttl",
    "initial_ttl",
    "path",
    "contains",
    "member_prefix",
    "limit",
    "cursor",
];

/// Parses the body of a POST. `lease` is the parameter of the request.
///
/// # Errors
/// 400 for an invalid operation, and 422 for one of another type.
pub(in crate::http) fn of_post(body: &[u8], lease: Option<LeaseId>) -> Result<KeyAction, ApiError> {
    let fields = input::text(body).ok().and_then(|text| serde_json::from_str(text).ok());
    let mut fields = fields.map(|JsonFields(fields)| fields).unwrap_or_default();
    let name = take_field(&mut fields, "op").map(|name| input::word(&text_of(name))).unwrap_or_default();
    let action = match &name[..] {
        "push" => KeyAction::Push(value(required_value(&mut fields)?, &mut fields)?),
        "take" => KeyAction::Take(lease.ok_or_else(|| {
            ApiError::new(
                Code::InvalidParameter,
                "`take` requires `?lease=`: create one with POST /v1/leases",
            )
        })?),
        "release" => KeyAction::Release,
        _ => return Ok(KeyAction::Put { value: set_value(body)?, lease }),
    };
    if let Some((field, _)) = fields.first() {
        return Err(invalid(format!("`{name}` does not take `{field}`")));
    }
    check_lease(action, lease)
}

/// Parses an entry of a transaction.
///
/// # Errors
/// As [`of_post`].
pub(in crate::http) fn of_transaction(text: &str) -> Result<KeyOperation, ApiError> {
    let (bucket, key, mut fields) = name_of(text)?;
    if take_field(&mut fields, "context").is_some() {
        return Err(no_contexts());
    }
    let [if_match, if_none_match] =
        ["if_match", "if_none_match"].map(|name| take_field(&mut fields, name).map(text_of));
    let precondition =
        options::precondition(if_match.as_deref(), if_none_match.as_deref()).map_err(|_| {
            invalid(r#"invalid condition: use one of "if_match":17, "if_match":"*" and "if_none_match":"*""#)
        })?;
    let mut action = action(&mut fields)?;
    let pairs = fields.into_iter().map(|(name, value)| (name.into_bytes(), text_of(value).into_bytes()));
    let mut parameters = Parameters::of_listed(pairs, &PARAMETERS, &options::MERGING_ONLY)?;
    options::check_register(&mut parameters)?;
    let given = options::lease(&mut parameters)?;
    if let KeyAction::Put { lease, .. } = &mut action {
        *lease = given;
    }
    Ok(KeyOperation { bucket, key, precondition, action: check_lease(action, given)? })
}

/// Takes the action out of an entry of a transaction. A put has no lease yet.
fn action(fields: &mut Fields<'_>) -> Result<KeyAction, ApiError> {
    let is_action = |name: &str| matches!(name, "get" | "put" | "delete" | "push" | "op" | "ops");
    let actions: Vec<_> = fields.extract_if(.., |(name, _)| is_action(name)).collect();
    let [(name, given)] = &actions[..] else {
        return Err(invalid("an operation requires exactly one of `get`, `put`, `delete` and `push`"));
    };
    Ok(match (&name[..], &*if name == "op" { input::word(&text_of(given)) } else { String::new() }) {
        ("get", _) => check_true(name, given).map(|()| KeyAction::Get)?,
        ("delete", _) => check_true(name, given).map(|()| KeyAction::Delete)?,
        ("put", _) => match take_field(fields, "attempts") {
            Some(count) => {
                KeyAction::PutItem { value: value(given, fields)?, attempts: json("attempts", count)? }
            }
            None => KeyAction::Put { value: value(given, fields)?, lease: None },
        },
        ("push", _) => KeyAction::Push(value(given, fields)?),
        (_, "set") => KeyAction::Put { value: value(required_value(fields)?, fields)?, lease: None },
        (_, "push") => KeyAction::Push(value(required_value(fields)?, fields)?),
        (_, "expire" | "persist") => return Err(no_expiry()),
        _ => {
            let detail = "a transaction of strong keys supports only `get`, `put`, `delete` and `push`";
            return Err(ApiError::new(Code::WrongType, detail));
        }
    })
}

fn required_value<'a>(fields: &mut Fields<'a>) -> Result<&'a RawValue, ApiError> {
    take_field(fields, "value").ok_or_else(|| invalid("the operation requires `value`"))
}

/// Returns a value in JSON as it is stored, and takes the field `content_type`.
fn value(given: &RawValue, fields: &mut Fields<'_>) -> Result<StrongValue, ApiError> {
    let content_type: Option<String> =
        take_field(fields, "content_type").map(|named| json("content_type", named)).transpose()?;
    let (content_type, bytes) = value_of(given, content_type.as_deref())?;
    Ok(StrongValue { content_type, bytes })
}

/// Parses a body as for a merging key, and accepts only what a register without expiry supports.
fn set_value(body: &[u8]) -> Result<StrongValue, ApiError> {
    let parsed = operations::parse(body, None).map_err(|error| match error.problem.code {
        Code::UnknownOperation => {
            ApiError::new(Code::UnknownOperation, "unknown operation: use one of set, push, take, release")
        }
        Code::BodyInvalid => {
            invalid(error.problem.detail.replace(operations::EXAMPLE, r#"{"op":"push","value":"ada"}"#))
        }
        _ => error,
    });
    match parsed? {
        (Write::Put { content_type, value }, Lifetime::Usual) => {
            Ok(StrongValue { content_type, bytes: value })
        }
        (Write::Put { .. } | Write::Touch, _) => Err(no_expiry()),
        _ => Err(only_registers()),
    }
}

fn check_lease(action: KeyAction, lease: Option<LeaseId>) -> Result<KeyAction, ApiError> {
    if lease.is_some() && !matches!(action, KeyAction::Put { .. } | KeyAction::Take(_)) {
        return Err(ApiError::new(Code::UnknownParameter, "`lease` is only for a put or a take"));
    }
    Ok(action)
}

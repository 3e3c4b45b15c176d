//! The body of a batch. An operation has the fields of its own request: the parameters of the
//! query, the body of a POST, and the context.
//!
//! Each operation is parsed alone, so that an invalid one does not refuse the others.

use crate::http::answer::ApiError;
use crate::http::consistency;
use crate::http::json_fields::JsonFields;
use crate::http::names;
use crate::http::parameters::{Parameters, text_of};
use crate::http::routes::kv::request::{KvRequest, SKIP_LARGE, check_overwrite, kv_request, parameters_of};
use crate::http::routes::kv::waiting::WAIT;
use crate::http::routes::operations;
use hyper::Method;
use meridian_api::error::Code;
use meridian_api::input;
use meridian_api::kv::{KEY64, from_key64};
use meridian_api::strong::is_strong;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::replica::write::Write;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Fields of an operation that are the body of a POST. All others are parameters.
const BODY_FIELDS: [&str; 17] = [
    "from",
    "to",
    "op",
    "ops",
    "by",
    "members",
    "value",
    "content_type",
    "path",
    "member",
    "keep",
    "id",
    "end",
    "after",
    "before",
    "length",
    "fields",
];

/// The fields of a JSON object, in their order.
pub(in crate::http) type Fields<'a> = Vec<(String, &'a RawValue)>;

/// A batch.
pub(in crate::http) struct Batch<'a> {
    /// The operations, or the errors in them.
    pub(in crate::http) operations: Vec<Result<BatchOperation, ApiError>>,
    pub(super) is_atomic: bool,
    /// The JSON of each operation.
    pub(in crate::http) texts: Vec<&'a RawValue>,
    /// The positions of the operations whose buckets have the names of strong ones.
    pub(in crate::http) strong: Vec<usize>,
}

/// An operation of a batch.
pub(in crate::http) struct BatchOperation {
    /// The key. The context is still missing.
    pub(super) kv: KvRequest,
    /// The context, as the client has sent it.
    pub(super) token: Option<String>,
    /// The write; `None` for a read.
    pub(in crate::http) write: Option<Write>,
    /// The parameters of a read.
    pub(super) parameters: Parameters,
}

/// Parses the body of a batch.
///
/// # Errors
/// 400 if the body is not a batch, and 413 for too many operations and members. Errors in an
/// operation are in its place.
pub(in crate::http) fn parse(body: &[u8]) -> Result<Batch<'_>, ApiError> {
    let text = input::text(body).map_err(|cause| invalid(format!("the body must be JSON, and {cause}")))?;
    let mut found: Option<Vec<&RawValue>> = None;
    let mut is_atomic = false;
    for (name, value) in object(text)? {
        match &name[..] {
            "ops" => found = Some(json(&name, value)?),
            "atomic" => is_atomic = json(&name, value)?,
            _ => return Err(invalid(format!("unknown field `{name}`: a batch has `ops` and `atomic`"))),
        }
    }
    let found = found.ok_or_else(|| invalid("`ops` is missing: a batch is {\"ops\":[…]}"))?;
    operations::check_size(found.iter().map(|_| 1))?;
    let mut strong = Vec::new();
    let parse = |(position, text): (usize, &&RawValue)| {
        let (bucket, key, fields) = name_of(text.get())?;
        strong.extend(is_strong(bucket.as_str()).then_some(position));
        parse_one(bucket, key, fields)
    };
    let operations: Vec<_> = found.iter().enumerate().map(parse).collect();
    let size = |operation: &BatchOperation| operation.write.as_ref().map_or(1, Write::size);
    operations::check_size(operations.iter().flatten().map(size))?;
    Ok(Batch { operations, is_atomic, texts: found, strong })
}

/// Returns the bucket and the key of an operation, and its other fields.
pub(in crate::http) fn name_of(text: &str) -> Result<(Bucket, Key, Fields<'_>), ApiError> {
    let mut fields = object(text)?;
    let mut take = |name| take_field(&mut fields, name);
    let bucket: String = json("bucket", take("bucket").ok_or_else(|| invalid("`bucket` is missing"))?)?;
    let bucket = Bucket::new(&bucket)?;
    let key = key(take("key"), take(KEY64))?;
    Ok((bucket, key, fields))
}

/// Removes a field, and returns its value.
pub(in crate::http) fn take_field<'a>(fields: &mut Fields<'a>, name: &str) -> Option<&'a RawValue> {
    let place = fields.iter().position(|(known, _)| known == name)?;
    Some(fields.remove(place).1)
}

fn parse_one(bucket: Bucket, key: Key, mut fields: Fields<'_>) -> Result<BatchOperation, ApiError> {
    let mut take = |name| take_field(&mut fields, name);
    let token: Option<String> = take("context").map(|token| json("context", token)).transpose()?;
    if take("if_match").or_else(|| take("if_none_match")).is_some() {
        let detail = "unsupported condition: only keys in a bucket `strong.…` have conditions";
        return Err(ApiError::new(Code::ConditionNeedsStrong, detail));
    }
    let mut lifetime = Lifetime::Usual;
    let (method, write, rest) = if let Some(value) = take("get") {
        check_true("get", value)?;
        (Method::GET, None, fields)
    } else if let Some(value) = take("delete") {
        check_true("delete", value)?;
        (Method::DELETE, Some(Write::Delete), fields)
    } else if let Some(value) = take("put") {
        let content_type: Option<String> =
            take("content_type").map(|named| json("content_type", named)).transpose()?;
        let (content_type, value) = operations::value_of(value, content_type.as_deref())?;
        (Method::PUT, Some(Write::Put { content_type, value }), fields)
    } else {
        let ((write, named), rest) = post(fields)?;
        if write.pops() {
            return Err(invalid(
                "a batch cannot pop, because it may be sent again: use a request of its own",
            ));
        }
        lifetime = named;
        (Method::POST, Some(write), rest)
    };
    let mut parameters = parameters(rest, &method)?;
    let mut kv = kv_request(bucket, key, &mut parameters)?;
    kv.set_lifetime(lifetime)?;
    write.iter().try_for_each(|write| check_overwrite(&kv, write))?;
    Ok(BatchOperation { kv, token, write, parameters })
}

fn key(text: Option<&RawValue>, base64: Option<&RawValue>) -> Result<Key, ApiError> {
    let bytes = match (text, base64) {
        (Some(text), None) => json::<String>("key", text)?.into_bytes(),
        (None, Some(text)) => {
            let text: String = json(KEY64, text)?;
            from_key64(&text).ok_or_else(|| invalid("`key64` must be base64url: A-Z a-z 0-9 - _"))?
        }
        _ => return Err(invalid("an operation requires either `key` or `key64`")),
    };
    Ok(Key::new(&bytes)?)
}

/// Returns the write of the fields that are the body of a POST, and the other fields.
fn post(fields: Fields<'_>) -> Result<((Write, Lifetime), Fields<'_>), ApiError> {
    let has = |name: &str| fields.iter().any(|(known, _)| known == name);
    if !has("op") && !has("ops") {
        return Err(invalid("an operation requires one of `get`, `put`, `delete`, `op` and `ops`"));
    }
    let is_op = |op| fields.iter().any(|(name, value)| name == "op" && input::word(&text_of(value)) == op);
    // With a path, `type` is the type of the field. `ttl` is a parameter of other operations.
    let names_field = has("path") || is_op("restore");
    let expires = is_op("expire");
    let is_in_body =
        |name: &str| BODY_FIELDS.contains(&name) || names_field && name == "type" || expires && name == "ttl";
    let (body, rest): (Vec<_>, Vec<_>) = fields.into_iter().partition(|(name, _)| is_in_body(name));
    let body: BTreeMap<String, &RawValue> = body.into_iter().collect();
    let body = serde_json::to_vec(&body).expect("JSON can be written again");
    let named = rest.iter().find(|(name, _)| name == "type").map(|(_, name)| names::key_type(&text_of(name)));
    Ok((operations::parse(&body, named.transpose()?)?, rest))
}

/// Returns the fields as the parameters of a request with this method.
fn parameters(fields: Fields<'_>, method: &Method) -> Result<Parameters, ApiError> {
    let pairs = fields.into_iter().map(|(name, value)| (name.into_bytes(), text_of(value).into_bytes()));
    let known = parameters_of(method)?.iter().filter(|name| !consistency::PARAMETERS.contains(name));
    Parameters::of(
        pairs,
        &known.copied().filter(|name| ![SKIP_LARGE, WAIT].contains(name)).collect::<Vec<_>>(),
    )
}

pub(in crate::http) fn check_true(name: &str, value: &RawValue) -> Result<(), ApiError> {
    if value.get() == "true" { Ok(()) } else { Err(invalid(format!("`{name}` must be true"))) }
}

fn object(text: &str) -> Result<Fields<'_>, ApiError> {
    let fields = serde_json::from_str(text).map(|JsonFields(fields)| fields);
    fields.map_err(|error| invalid(format!("invalid batch: {error}")))
}

pub(in crate::http) fn json<'a, T: Deserialize<'a>>(name: &str, value: &'a RawValue) -> Result<T, ApiError> {
    serde_json::from_str(value.get()).map_err(|error| invalid(format!("invalid `{name}`: {error}")))
}

pub(in crate::http) fn invalid(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::BodyInvalid, detail)
}

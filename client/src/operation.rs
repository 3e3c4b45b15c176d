//! A small call as an operation in a batch, where that changes nothing about its result.
//!
//! Only calls that can be repeated without an idempotency key qualify. A batch has one key for all
//! its operations, so a call with a key could not go on alone after an unknown outcome.

use crate::request::{Answer, Method, Repeats, Request};
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use meridian_api::batch::OperationResult;
use meridian_api::value::{Embedded, bytes_of, is_json};
use meridian_api::{header, kv, strong};
use serde::Serialize;

/// Maximum size of a key and its value. A call with more has a request of its own.
const BYTES_MAX: usize = 4 << 10;
/// The types whose value is one number, flag or register.
const TYPES: [&str; 5] = ["register", "counter", "flag", "max", "min"];
const JSON: &str = "application/json";
/// The content types that a PUT and a batch are known to store alike.
const CONTENT_TYPES: [&str; 3] = ["application/octet-stream", "text/plain; charset=utf-8", JSON];

/// The JSON of an operation.
#[derive(Default, Serialize)]
pub(crate) struct SmallOperation<'a> {
    pub(crate) bucket: &'a str,
    #[serde(rename = "key64", serialize_with = "as_key64")]
    pub(crate) key: &'a [u8],
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    get: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    delete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    put: Option<Embedded<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    initial_ttl: Option<&'a str>,
}

fn as_key64<S: serde::Serializer>(key: &[u8], out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&kv::key64(key))
}

impl<'a> SmallOperation<'a> {
    /// Returns the operation that does exactly what a request does; `None` if there is none.
    pub(crate) fn of(request: &'a Request) -> Option<SmallOperation<'a>> {
        let (bucket, key) = request.only_key.as_ref()?;
        let has_one_writer = strong::is_strong(bucket) || bucket.starts_with("queue:");
        let is_repeatable = request.is_repeatable && request.repeats == Repeats::Anywhere;
        if has_one_writer || !is_repeatable || key.len() + request.body.len() > BYTES_MAX {
            return None;
        }
        let mut operation = SmallOperation { bucket, key, ..SmallOperation::default() };
        for (name, value) in request.parameters() {
            match name {
                "type" => operation.kind = value,
                "ttl" => operation.ttl = Some(value),
                "initial_ttl" => operation.initial_ttl = Some(value),
                kv::KEY64 => {}
                _ => return None,
            }
        }
        match (&request.method, &request.headers[..]) {
            (&Method::GET, []) => operation.get = true,
            (&Method::DELETE, []) => operation.delete = true,
            (&Method::PUT, [("content-type", named)]) if CONTENT_TYPES.contains(&named.as_str()) => {
                operation.put = Some(embedded(named, &request.body)?);
                operation.content_type = Some(named);
            }
            _ => return None,
        }
        TYPES.contains(&operation.kind).then_some(operation)
    }

    /// True if the operation reads a register, whose result [may be inexact](answer).
    pub(crate) fn reads_register(&self) -> bool {
        self.get && self.kind == "register"
    }
}

/// Returns a value inside JSON; `None` for JSON that is invalid or has white space around it.
fn embedded<'a>(content_type: &str, bytes: &'a [u8]) -> Option<Embedded<'a>> {
    match Embedded::of(Some(content_type), bytes) {
        Embedded::Json(json) if json.get().len() == bytes.len() => Some(Embedded::Json(json)),
        _ if is_json(content_type) => None,
        other => Some(other),
    }
}

/// Returns the answer that a successful operation of `batch` would have got alone.
///
/// Returns `None` if the batch may have changed a register's JSON. It drops the white space around
/// the value, which does not matter if that `is_parsed`, and shows invalid JSON as text or bytes.
pub(crate) fn answer(batch: &Answer, result: OperationResult, is_parsed: bool) -> Option<Answer> {
    let may_be_invalid = |json: &str| json.starts_with('"') || json.starts_with(r#"{"base64":"#);
    let OperationResult { status, key_type, value, content_type, context, expires_in, .. } = result;
    let body = match (value, &content_type) {
        (None, _) => Bytes::new(),
        (Some(json), Some(named)) if is_json(named) && (!is_parsed || may_be_invalid(json.get())) => {
            return None;
        }
        (Some(json), Some(named)) => bytes_of(named, &json)?.into(),
        (Some(json), None) => String::from(Box::<str>::from(json)).into(),
    };
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("content-type", content_type.or_else(|| (!body.is_empty()).then(|| JSON.into()))),
        (header::TYPE, key_type),
        (header::CONTEXT, context),
        (header::EXPIRES_IN, expires_in.map(|ms| ms.to_string())),
    ] {
        if let Some(value) = value {
            headers.insert(HeaderName::from_static(name), HeaderValue::try_from(value).ok()?);
        }
    }
    Some(Answer { status, body, headers, endpoint: batch.endpoint.clone(), earlier: batch.earlier })
}

//! PUT, POST and DELETE of a key.

use super::check_overwrite;
use super::read::value_answer;
use crate::http::access::{KvRequest, WriteResult, check_disk, read, with_context, write};
use crate::http::answer::{Answer, ApiError, JSON, KEY_TYPE, no_content, with_body};
use crate::http::app::App;
use crate::http::body::{self, POST_BYTES_MAX};
use crate::http::idempotency::{self, DUPLICATE};
use crate::http::operations;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use meridian_api::error::Code;
use meridian_core::cell::Type;
use meridian_core::name::ContentType;
use meridian_core::replica::read::{ReadRequest, ReadResult};
use meridian_core::replica::write::{Write, Written};
use meridian_core::types::set::SetChange;

const PREFER: HeaderName = HeaderName::from_static("prefer");
const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// Answers a PUT: the body is the value.
pub(super) async fn put(
    app: &App,
    parts: &Parts,
    mut request: KvRequest,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    check_disk(app)?;
    let declared = declared_type(&parts.headers)?;
    let (value, _budget_share) =
        body::read(app, body, app.limits.value_bytes_max, Code::ValueTooLarge).await?;
    request.keyed = idempotency::keyed(app.node.membership().version(), parts, &value)?;
    let content_type = declared.unwrap_or_else(|| {
        let guess = if str::from_utf8(&value).is_ok() {
            "text/plain; charset=utf-8"
        } else {
            "application/octet-stream"
        };
        ContentType::new(guess).expect("both content types are valid")
    });
    let result = write(app, &request, Write::Put { content_type, value: value.into() }).await?;
    Ok(with_result(app, &request, &result, written_answer(result.written)))
}

/// Adds the headers about a write to its answer.
fn with_result(app: &App, request: &KvRequest, result: &WriteResult, answer: Answer) -> Answer {
    let WriteResult { context, expires_in_ms, is_repeated, .. } = result;
    let mut answer = with_context(app, request, context, *expires_in_ms, answer);
    if *is_repeated {
        answer.headers_mut().insert(DUPLICATE, HeaderValue::from_static("true"));
    }
    answer
}

/// Returns the content type in the request's headers. Ignores the one that curl sends by itself.
fn declared_type(headers: &HeaderMap) -> Result<Option<ContentType>, ApiError> {
    let Some(declared) = headers.get(CONTENT_TYPE) else { return Ok(None) };
    let declared = String::from_utf8_lossy(declared.as_bytes());
    if declared.is_empty() || declared.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
        return Ok(None);
    }
    Ok(Some(ContentType::new(&declared)?))
}

/// Answers a DELETE.
pub(super) async fn delete(app: &App, parts: &Parts, mut request: KvRequest) -> Result<Answer, ApiError> {
    request.keyed = idempotency::keyed(app.node.membership().version(), parts, &[])?;
    let result = write(app, &request, Write::Delete).await?;
    Ok(with_result(app, &request, &result, no_content()))
}

/// Answers a POST: the body has one or more operations. Without a `Prefer` header the answer is the
/// new value, or for a set or map the number of changes.
pub(super) async fn post(
    app: &App,
    parts: &Parts,
    mut request: KvRequest,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    check_disk(app)?;
    let preference = preference(&parts.headers);
    let (body, _budget_share) = body::read(app, body, POST_BYTES_MAX, Code::RequestTooLarge).await?;
    let (operation, lifetime) = operations::parse(&body)?;
    check_values(app, &operation)?;
    check_overwrite(&request, &operation)?;
    request.set_lifetime(lifetime)?;
    request.keyed = idempotency::keyed(app.node.membership().version(), parts, &body)?;
    let request = &request;
    let mut result = write(app, request, operation).await?;
    let wants_value = match preference {
        Some(Preference::Minimal) => {
            let answer = preferred(no_content(), "return=minimal");
            return Ok(with_result(app, request, &result, answer));
        }
        Some(Preference::Representation) => true,
        None => matches!(result.written, Written::Put(_)),
    };
    if wants_value
        // The value may include later writes.
        && let Ok(ReadResult { value: Some(value), context, expires_in_ms, .. }) =
            read(app, request, &ReadRequest::whole(request.named)).await
    {
        let answer = value_answer(app, value).map_err(ApiError::applied)?;
        let answer = if preference.is_some() { preferred(answer, "return=representation") } else { answer };
        (result.context, result.expires_in_ms) = (context, expires_in_ms);
        return Ok(with_result(app, request, &result, answer));
    }
    // The value may be too large for one answer, or deleted by now.
    Ok(with_result(app, request, &result, written_answer(result.written)))
}

/// Refuses values that are longer than the setting allows.
pub(in crate::http) fn check_values(app: &App, write: &Write) -> Result<(), ApiError> {
    let bytes_max = app.limits.value_bytes_max;
    match write {
        Write::Put { value, .. } if value.len() > bytes_max => {
            let detail = format!("the value is too long: the limit is {bytes_max} bytes");
            Err(ApiError::new(Code::ValueTooLarge, detail))
        }
        Write::Map(ops) => ops.iter().try_for_each(|op| check_values(app, &op.write)),
        _ => Ok(()),
    }
}

/// Returns the answer that tells what a write has changed.
fn written_answer(written: Written) -> Answer {
    let key_type = match written {
        Written::Done => return no_content(),
        Written::Put(key_type) | Written::Extremum(key_type, _) => key_type,
        Written::Counter(_) => Type::Counter,
        Written::Set(_) => Type::Set,
        Written::Flag(_) => Type::Flag,
        Written::Map(_) => Type::Map,
    };
    let answer = written_json(written).map_or_else(no_content, |body| with_body(StatusCode::OK, JSON, body));
    with_type(answer, key_type)
}

/// Returns the JSON that tells what a write has changed; `None` if there is nothing to tell.
pub(in crate::http) fn written_json(written: Written) -> Option<String> {
    Some(match written {
        Written::Done | Written::Put(_) => return None,
        Written::Counter(sum) => sum.to_string(),
        Written::Set(SetChange { added, removed, more }) => {
            let more = if more { r#","more":true"# } else { "" };
            format!(r#"{{"added":{added},"removed":{removed}{more}}}"#)
        }
        Written::Flag(enabled) => enabled.to_string(),
        Written::Extremum(_, number) => number.to_string(),
        Written::Map(changed) => format!(r#"{{"changed":{changed}}}"#),
    })
}

fn with_type(mut answer: Answer, key_type: Type) -> Answer {
    answer.headers_mut().insert(KEY_TYPE, HeaderValue::from_static(key_type.as_str()));
    answer
}

/// Preferred answer to a POST (RFC 7240).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preference {
    Representation,
    Minimal,
}

/// Returns the first known preference in the header `Prefer`. The RFC lets a server ignore all
/// others.
fn preference(headers: &HeaderMap) -> Option<Preference> {
    let values = headers.get_all(PREFER).iter().filter_map(|value| value.to_str().ok());
    let mut preferences = values
        .flat_map(|value| value.split(','))
        .map(|preference| preference.split(';').next().unwrap_or_default());
    preferences.find_map(|preference| {
        let (name, value) = preference.split_once('=')?;
        let value = value.trim();
        let bare = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
        match (name.trim(), bare) {
            ("return", "representation") => Some(Preference::Representation),
            ("return", "minimal") => Some(Preference::Minimal),
            _ => None,
        }
    })
}

fn preferred(mut answer: Answer, applied: &'static str) -> Answer {
    answer.headers_mut().insert(PREFERENCE_APPLIED, HeaderValue::from_static(applied));
    answer
}

//! PUT, POST, PATCH and DELETE of a key.

use super::read::{raw, value_answer};
use super::request::{KvRequest, check_overwrite, refuse, set_context};
use super::waiting;
use crate::http::answer::{Answer, ApiError, JSON, KEY_TYPE, json, no_content, with_body};
use crate::http::exchange::Exchange;
use crate::http::idempotency::{self, DUPLICATE};
use crate::http::json_value::JsonValue;
use crate::http::parameters::Parameters;
use crate::http::routes::operations;
use crate::http::{body, consistency, pins};
use crate::net::budget::Share;
use crate::saved::elements;
use crate::service::Service;
use crate::service::error::ServiceError;
use crate::service::reply::{Reached, Served, WriteReply};
use crate::service::request::{CallOptions, WantsValue, WriteCall};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use meridian_api::elements::{Removed, Stored};
use meridian_api::error::Code;
use meridian_api::level::Unconfirmed;
use meridian_api::sorted::Score;
use meridian_core::base::name::ContentType;
use meridian_core::causal::cell::Type;
use meridian_core::query::awaited::Awaited;
use meridian_core::replica::write::{Write, WriteRequest, Written};
use meridian_core::types::Value;
use meridian_core::types::elements::Removal;
use meridian_core::types::list::ListChange;
use meridian_core::types::set::SetChange;
use meridian_core::types::sorted::SortedChange;
use meridian_core::types::stream::StreamChange;
use serde::Serialize;
use serde_json::value::RawValue;

const PREFER: HeaderName = HeaderName::from_static("prefer");
const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// The answer to a write of a set or a map.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Changes"))]
#[serde(untagged)]
pub(in crate::http) enum ChangesView {
    Set {
        added: u64,
        removed: u64,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        more: bool,
    },
    Map {
        changed: u64,
    },
}

/// Answers a write. Without a `Prefer` header the answer to a POST is the new value, or for a set
/// or map the number of changes.
pub(super) async fn respond(
    exchange: &Exchange<'_>,
    options: CallOptions,
    mut kv: KvRequest,
    mut parameters: Parameters,
    body: &mut Incoming,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, parts, .. } = exchange;
    let (request, _share) = match parse(exchange, &mut kv, body).await {
        Ok(parsed) => parsed,
        Err(error) => return refuse(service, options, &kv, error),
    };
    let is_post = matches!(parts.method, Method::POST | Method::PATCH);
    // Any other answer to a pop would lose its item.
    let preference = if is_post && !request.write.pops() { preference(&parts.headers) } else { None };
    let wants_value = match preference {
        Some(Preference::Representation) => WantsValue::Always,
        None if is_post => WantsValue::OfRegister,
        _ => WantsValue::Never,
    };
    let call = |request| WriteCall { bucket: kv.bucket.clone(), key: kv.key.clone(), request, wants_value };
    let served = match waiting::take(&mut parameters)? {
        None => service.write(caller, options, call(request)).await?,
        Some(_) if !request.write.pops() => return refuse(service, options, &kv, waiting::unfit()),
        Some(wait) => {
            let pop = || service.write(caller, options.clone(), call(request.clone()));
            let is_empty =
                |reply: &WriteReply| reply.written == Written::List(ListChange::Popped(None).into());
            Box::pin(waiting::repeat(exchange, (&kv.bucket, &kv.key, Awaited::Item), wait, pop, is_empty))
                .await?
        }
    };
    Ok(answer(service, &kv, preference, served))
}

/// Returns the answer to a write that the service has served.
pub(in crate::http) fn answer(
    service: &Service,
    kv: &KvRequest,
    preference: Option<Preference>,
    served: Served<WriteReply>,
) -> Answer {
    consistency::render(served, |reply| render(service, kv, preference, reply))
}

/// Reads the body: the value of a PUT, or the operations of a POST.
async fn parse(
    exchange: &Exchange<'_>,
    kv: &mut KvRequest,
    body: &mut Incoming,
) -> Result<(WriteRequest, Share), ApiError> {
    let Exchange { app, service, caller, parts, .. } = exchange;
    service.expect_write(caller, &kv.bucket, &kv.key, parts.method != Method::PUT)?;
    let (write, body, share) = match parts.method {
        Method::PUT => {
            let declared = declared_type(&parts.headers)?;
            let (body, share) =
                body::read(app, body, service.limits.value_bytes_max, Code::ValueTooLarge).await?;
            let content_type = declared.unwrap_or_else(|| guessed_type(&body));
            (Write::Put { content_type, value: body.to_vec() }, body, share)
        }
        Method::POST => {
            let bytes_max = body::post_bytes_max(service.limits.value_bytes_max);
            let (body, share) = body::read(app, body, bytes_max, Code::RequestTooLarge).await?;
            let (write, lifetime) = operations::parse(&body, kv.named)?;
            check_overwrite(kv, &write)?;
            kv.set_lifetime(lifetime)?;
            (write, body, share)
        }
        Method::PATCH => {
            let (body, share) =
                body::read(app, body, service.limits.value_bytes_max, Code::ValueTooLarge).await?;
            (operations::patch(declared_type(&parts.headers)?, &body)?, body, share)
        }
        _ => (Write::Delete, Bytes::new(), Share::default()),
    };
    let keyed = idempotency::keyed(service.node.membership().version().keys, parts, &body)?;
    Ok((kv.write_request(write, keyed, pins::pinning(&parts.headers)?), share))
}

fn render(
    service: &Service,
    kv: &KvRequest,
    preference: Option<Preference>,
    reply: WriteReply,
) -> Result<Answer, ApiError> {
    let WriteReply { written, value, context, expires_in_ms, is_repeated, reached } = reply;
    let is_minimal = preference == Some(Preference::Minimal);
    let unconfirmed = match reached {
        // A node that only keeps the write does not know the value.
        Reached::Unconfirmed { acks, wanted } if acks == 0 || is_minimal => {
            Some(Unconfirmed { acks, wanted, value: None })
        }
        Reached::Unconfirmed { acks, wanted } => {
            let value = value.as_ref().map_or_else(|| written_json(&written), body_json);
            Some(Unconfirmed { acks, wanted, value })
        }
        Reached::Local | Reached::Level { .. } => None,
    };
    let mut answer = match value {
        _ if is_minimal => preferred(no_content(), "return=minimal"),
        Some(value) => {
            let answer =
                value_answer(service, value).map_err(|error| ServiceError::from(error.problem).applied())?;
            if preference.is_some() { preferred(answer, "return=representation") } else { answer }
        }
        None => written_answer(&written),
    };
    if let Some(unconfirmed) = unconfirmed {
        let (accepted, body) = json(&unconfirmed).into_parts();
        answer.headers_mut().extend(accepted.headers);
        (*answer.status_mut(), *answer.body_mut()) = (StatusCode::ACCEPTED, body);
    }
    set_context(&mut answer, service.tokens.context(&kv.bucket, &kv.key, &context), expires_in_ms);
    if is_repeated {
        answer.headers_mut().insert(DUPLICATE, HeaderValue::from_static("true"));
    }
    consistency::set_level(&mut answer, reached);
    Ok(answer)
}

/// Returns the body that shows a value, if that is JSON.
fn body_json(value: &Value) -> Option<Box<RawValue>> {
    match value {
        Value::Register { bytes, .. } => serde_json::from_slice(bytes).ok(),
        Value::Multi(blobs) if blobs.len() == 1 => serde_json::from_slice(&blobs[0].value).ok(),
        value => Some(raw(&JsonValue(value))),
    }
}

/// Returns the content type of a value that has declared none.
pub(in crate::http) fn guessed_type(value: &[u8]) -> ContentType {
    let guess =
        if str::from_utf8(value).is_ok() { "text/plain; charset=utf-8" } else { "application/octet-stream" };
    ContentType::new(guess).expect("both content types are valid")
}

/// Returns the content type in the request's headers. Ignores the one that curl sends by itself.
pub(in crate::http) fn declared_type(headers: &HeaderMap) -> Result<Option<ContentType>, ApiError> {
    named_type(headers.get(CONTENT_TYPE).map_or(&[], HeaderValue::as_bytes))
}

/// Like [`declared_type`], for the value of the header.
pub(in crate::http) fn named_type(declared: &[u8]) -> Result<Option<ContentType>, ApiError> {
    let declared = String::from_utf8_lossy(declared);
    if declared.is_empty() || declared.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
        return Ok(None);
    }
    Ok(Some(ContentType::new(&declared)?))
}

/// Returns the answer that tells what a write has changed.
fn written_answer(written: &Written) -> Answer {
    let key_type = match *written {
        Written::Done => return no_content(),
        Written::Put(key_type) | Written::Extremum(key_type, _) => key_type,
        Written::Counter(_) => Type::Counter,
        Written::Set(_) => Type::Set,
        Written::Flag(_) => Type::Flag,
        Written::Map(_) => Type::Map,
        Written::Sorted(_) => Type::Sorted,
        Written::List(_) => Type::List,
        Written::Stream(_) => Type::Stream,
        Written::Distinct(_) => Type::Distinct,
        Written::Bounded(_) => Type::Bounded,
        Written::Json(_) => Type::Json,
    };
    let answer = written_json(written)
        .map_or_else(no_content, |body| with_body(StatusCode::OK, JSON, body.get().to_owned()));
    with_type(answer, key_type)
}

/// Returns the JSON that tells what a write has changed; `None` if there is nothing to tell.
pub(in crate::http) fn written_json(written: &Written) -> Option<Box<RawValue>> {
    let removed = |Removal { removed, count, more }| raw(&Removed::new(removed, count, more));
    Some(match *written {
        Written::Done | Written::Put(_) => return None,
        Written::Counter(sum) | Written::Bounded(sum) => raw(&sum),
        Written::Sorted(SortedChange { score: Some(score), .. }) => raw(&Score(score.get())),
        Written::Set(SetChange { added, removed, more })
        | Written::Sorted(SortedChange { change: SetChange { added, removed, more }, .. }) => {
            raw(&ChangesView::Set { added, removed, more })
        }
        Written::List(ref change) => match &**change {
            ListChange::Stored { id, count } => {
                raw(&Stored::new(id.as_ref().map(ToString::to_string), Some(*count)))
            }
            ListChange::Popped(item) => raw(&elements::item(item.as_ref()?)),
            ListChange::Removed(removal) => removed(*removal),
        },
        Written::Stream(StreamChange::Appended(id)) => raw(&Stored::new(id.map(|id| id.to_string()), None)),
        Written::Stream(StreamChange::Removed(removal)) => removed(removal),
        Written::Distinct(change) => raw(&change.estimate?),
        Written::Flag(enabled) => raw(&enabled),
        Written::Extremum(_, number) => raw(&number),
        Written::Map(changed) | Written::Json(changed) => raw(&ChangesView::Map { changed }),
    })
}

fn with_type(mut answer: Answer, key_type: Type) -> Answer {
    answer.headers_mut().insert(KEY_TYPE, HeaderValue::from_static(key_type.as_str()));
    answer
}

/// Preferred answer to a POST (RFC 7240).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum Preference {
    Representation,
    Minimal,
}

/// Returns the first known preference in the header `Prefer`. The RFC lets a server ignore all
/// others.
pub(in crate::http) fn preference(headers: &HeaderMap) -> Option<Preference> {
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

/// Names the preference that an answer follows.
pub(in crate::http) fn preferred(mut answer: Answer, applied: &'static str) -> Answer {
    answer.headers_mut().insert(PREFERENCE_APPLIED, HeaderValue::from_static(applied));
    answer
}

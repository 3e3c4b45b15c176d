//! GET and HEAD of a key: the whole value, one member, or a page of members or fields.

use super::request::{KvRequest, SKIP_LARGE, refuse, set_context};
use super::{sorted, waiting};
use crate::http::answer::{Answer, ApiError, JSON, KEY_TYPE, not_modified, with_body};
use crate::http::consistency;
use crate::http::exchange::Exchange;
use crate::http::json_value::JsonValue;
use crate::http::names::{self, pointer_name, pointer_text, read_pointer};
use crate::http::parameters::{LIMIT_USUAL, Parameters, invalid};
use crate::saved::elements;
use crate::service::Service;
use crate::service::reply::{Found, ReadReply, Served};
use crate::service::request::{CallOptions, ReadCall};
use crate::token::{Collection, Tokens};
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH};
use meridian_api::error::Code;
use meridian_api::header;
use meridian_api::kv::with_parameter;
use meridian_api::name::to_text;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::id::Dot;
use meridian_core::base::name::ContentType;
use meridian_core::causal::cell::Type;
use meridian_core::query::awaited::Awaited;
use meridian_core::replica::read::{Part, ReadRequest, ReadResult};
use meridian_core::types::Value;
use meridian_core::types::ordered::{PageOrder, RankQuery};
use meridian_core::value::json::Json;
use meridian_core::value::stream_entry::EntryId;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

const GROUPS: &str = "groups";
const SIBLINGS: HeaderName = HeaderName::from_static(header::SIBLINGS);
const HIDDEN: HeaderName = HeaderName::from_static(header::HIDDEN);

/// A page of a set's members or of a map's fields.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(in crate::http) struct CollectionPage<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    members: Option<JsonValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<serde_json::Map<String, serde_json::Value>>"))]
    fields: Option<JsonValue<'a>>,
    /// The name of a field that is too large for a page.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<&'a str>,
    /// The cursor of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// Answers a GET or a HEAD.
pub(super) async fn respond(
    exchange: &Exchange<'_>,
    options: CallOptions,
    kv: KvRequest,
    mut parameters: Parameters,
) -> Result<Answer, ApiError> {
    let Exchange { service, caller, parts, .. } = exchange;
    let skips_large = parameters.flag(SKIP_LARGE)?;
    let wait = waiting::take(&mut parameters)?;
    let call = match read_request(&service.tokens, &kv, parameters) {
        Ok(request) => ReadCall { bucket: kv.bucket, key: kv.key, request },
        Err(error) => return refuse(service, options, &kv, error),
    };
    let served = match wait {
        None => service.read(caller, options, &call).await?,
        Some(wait) => Box::pin(read_later(exchange, options, &call, wait)).await?,
    };
    Ok(answer(service, &parts.headers, &call, skips_large, served))
}

/// Reads a stream as soon as it has entries after an id, or when the time is up.
async fn read_later(
    exchange: &Exchange<'_>,
    options: CallOptions,
    call: &ReadCall,
    wait: Duration,
) -> Result<Served<ReadReply>, ApiError> {
    let after = match &call.request.part {
        Part::Ranks(RankQuery { order: PageOrder::Ascending, after: Some(id), .. }) => {
            EntryId::from_bytes(id)
        }
        _ => None,
    };
    let awaited = after.filter(|_| call.request.named == Some(Type::Stream)).ok_or_else(waiting::unfit)?;
    let read = || exchange.service.read(&exchange.caller, options.clone(), call);
    let is_empty = |reply: &ReadReply| !matches!(&reply.found.read.value, Some(Value::Stream(page)) if !page.entries.is_empty());
    Ok(waiting::repeat(
        exchange,
        (&call.bucket, &call.key, Awaited::EntryAfter(awaited)),
        wait,
        read,
        is_empty,
    )
    .await?)
}

/// Returns the answer to a read that the service has served.
pub(in crate::http) fn answer(
    service: &Service,
    headers: &HeaderMap,
    call: &ReadCall,
    skips_large: bool,
    served: Served<ReadReply>,
) -> Answer {
    consistency::render(served, |ReadReply { found, reached, staleness_ms }| {
        let context = service.tokens.context(&call.bucket, &call.key, &found.read.context);
        let expires_in_ms = found.read.expires_in_ms;
        let mut answer = found_answer(service, headers, call, found, skips_large)?;
        set_context(&mut answer, context, expires_in_ms);
        consistency::set_level(&mut answer, reached);
        consistency::set_staleness(&mut answer, staleness_ms);
        Ok(answer)
    })
}

fn found_answer(
    service: &Service,
    headers: &HeaderMap,
    call: &ReadCall,
    found: Found,
    skips_large: bool,
) -> Result<Answer, ApiError> {
    let ReadResult { value, next, hidden, shown, .. } = found.read;
    let Some(value) = value else { return Ok(missing(call, found.lacks_field).into()) };
    let key_type = value.key_type();
    let siblings = siblings(&value);
    let tag = tag(key_type, &shown);
    let mut answer = if is_known(headers, tag.as_deref()) {
        not_modified()
    } else if let Some(part) = part_json(service, call, &value, next, skips_large)? {
        json(service, &part)?
    } else {
        whole(service, value)?
    };
    set_value_headers(&mut answer, key_type, siblings);
    if let Some(tag) = tag {
        answer.headers_mut().insert(ETAG, text_header(tag));
    }
    if !hidden.is_empty() {
        let hidden: Vec<&str> = hidden.into_iter().map(Type::as_str).collect();
        answer.headers_mut().insert(HIDDEN, text_header(hidden.join(", ")));
    }
    Ok(answer)
}

/// Returns the core's request for what the parameters ask for.
pub(in crate::http) fn read_request(
    tokens: &Tokens,
    kv: &KvRequest,
    mut parameters: Parameters,
) -> Result<ReadRequest, ApiError> {
    if parameters.is_empty() {
        return Ok(ReadRequest::whole(kv.named));
    }
    let path = parameters.text("path")?.map(|text| read_pointer(&text)).transpose();
    let path = path.map_err(|error| invalid(format!("invalid `path`: {error}")))?.unwrap_or_default();
    let contains = parameters.text("contains")?;
    let prefix = parameters.text("member_prefix")?;
    let limit = parameters.limit()?;
    let cursor = parameters.bytes("cursor");
    let is_page = prefix.is_some() || limit.is_some() || cursor.is_some();
    let after = |prefix: &str| {
        let collection = Collection { key: &kv.key, path: &path, prefix };
        let open = |cursor: &[u8]| tokens.open_page(&kv.bucket, &collection, cursor);
        cursor.as_deref().filter(|cursor| !cursor.is_empty()).map(open).transpose()
    };
    let (anchor, anchor_type) = anchor(&mut parameters)?.unzip();
    let ordered = sorted::take(&mut parameters)?.or(anchor_type.map(|_| Part::Ranks(RankQuery::default())));
    let reads_registers = parameters.flag("registers")?;
    let part = if parameters.flag(GROUPS)? {
        if ordered.is_some() || contains.is_some() || prefix.is_some() || reads_registers {
            return Err(invalid("`groups` goes only with `limit` and `cursor`"));
        }
        Part::Groups { after: after(GROUPS)?, limit: limit.unwrap_or(LIMIT_USUAL) }
    } else if reads_registers {
        let is_alone = ordered.is_none() && contains.is_none() && !is_page;
        is_alone
            .then_some(Part::Registers)
            .ok_or_else(|| invalid("`registers` excludes pages and members"))?
    } else if let Some(part) = ordered {
        match part {
            _ if contains.is_some() || prefix.is_some() => {
                return Err(invalid(
                    "`contains` and `member_prefix` are for sets and maps, which have no order",
                ));
            }
            Part::Rank { .. } | Part::Ranks(RankQuery { offset: 1.., .. }) if anchor.is_some() => {
                return Err(invalid("`after` excludes `member` and `offset`"));
            }
            Part::Ranks(query) => {
                let after = after(scope(&Part::Ranks(query.clone())))?.or(anchor);
                Part::Ranks(RankQuery { after, limit: limit.unwrap_or(LIMIT_USUAL), ..query })
            }
            _ if is_page => {
                return Err(invalid("`member` asks for one member: it excludes `limit` and `cursor`"));
            }
            part => part,
        }
    } else if let Some(member) = contains {
        if is_page {
            let detail = "`contains` asks for one member: it excludes `member_prefix`, `limit` and `cursor`";
            return Err(invalid(detail));
        }
        let member = names::member(&member);
        Part::Member(member.map_err(|error| invalid(format!("invalid `contains`: {error}")))?)
    } else if is_page {
        let prefix = prefix.unwrap_or_default();
        Part::Page { after: after(&prefix)?, prefix, limit: limit.unwrap_or(LIMIT_USUAL) }
    } else {
        Part::Whole
    };
    if kv.named.zip(anchor_type).is_some_and(|(named, implied)| named != implied) {
        return Err(invalid("`after` is not an id of the type that `type` names"));
    }
    Ok(ReadRequest { named: kv.named.or(anchor_type), path, part })
}

/// Takes the parameter `after`: the id of an item or an entry, and the type that it implies.
fn anchor(parameters: &mut Parameters) -> Result<Option<(Vec<u8>, Type)>, ApiError> {
    let Some(text) = parameters.text("after")? else { return Ok(None) };
    let item = elements::item_id(text.trim()).map(|id| (id.as_bytes().to_vec(), Type::List));
    let anchor =
        item.or_else(|_| elements::entry_id(text.trim()).map(|id| (id.to_bytes().into(), Type::Stream)));
    anchor
        .map(Some)
        .map_err(|_| invalid("`after` must be the id of an item or an entry, or 0 for a whole stream"))
}

/// Returns the text that ties a cursor to its order.
fn scope(part: &Part) -> &'static str {
    match part {
        Part::Ranks(RankQuery { order: PageOrder::Descending, .. }) => "desc",
        Part::Ranks(RankQuery { order: PageOrder::ByName, .. }) => "member",
        Part::Groups { .. } => GROUPS,
        _ => "",
    }
}

/// Returns the error for a read that found nothing: the key is missing, or the field in its map.
pub(in crate::http) fn missing(call: &ReadCall, lacks_field: bool) -> ApiError {
    if lacks_field {
        return ApiError::new(Code::FieldNotFound, format!("the map has no field {:?}", call.request.path));
    }
    ApiError::new(Code::KeyNotFound, "the key does not exist: create it with PUT or POST")
}

/// Returns the JSON for a part of a value: a member or a page. Returns `None` for a whole value.
///
/// # Errors
/// 400 for a page that has skipped a field, unless the client expects that.
pub(in crate::http) fn part_json(
    service: &Service,
    ReadCall { bucket, key, request }: &ReadCall,
    value: &Value,
    next: Option<Vec<u8>>,
    skips_large: bool,
) -> Result<Option<Box<RawValue>>, ApiError> {
    let ordered_cursor = || {
        let collection = Collection { key, path: &request.path, prefix: scope(&request.part) };
        next.as_ref().map(|last| service.tokens.page(bucket, &collection, last))
    };
    Ok(match (&request.part, value) {
        (Part::Member(_), Value::Set(found)) => Some(raw(&!found.is_empty())),
        (Part::Whole, _) => None,
        (part, Value::Sorted(page)) => Some(raw(&sorted::answer(part, page, ordered_cursor()))),
        (_, Value::List(page)) => Some(raw(&elements::list_page(page, ordered_cursor()))),
        (_, Value::Stream(page)) => Some(raw(&elements::stream_page(page, ordered_cursor()))),
        (_, Value::Distinct(sketch)) => Some(raw(&elements::registers(sketch))),
        (Part::Page { prefix, .. }, _) => {
            let collection = Collection { key, path: &request.path, prefix };
            let is_empty = [Value::Map(Vec::new()), Value::Json(Json::object([]))].contains(value);
            let skipped = next.as_deref().filter(|_| is_empty);
            let skipped = skipped.map(to_text);
            let skipped = skipped.as_deref();
            if let Some(name) = skipped.filter(|_| !skips_large) {
                let path = format!("{}/{}", pointer_text(&request.path), pointer_name(name));
                let query = with_parameter("", "path", &path);
                let detail = format!(
                    "the field {path:?} is too large for a page: read it with {query}&limit=1000, \
                     and go on here with {SKIP_LARGE}=true"
                );
                return Err(ApiError::new(Code::PageRequired, detail));
            }
            let next = next.as_ref().map(|last| service.tokens.page(bucket, &collection, last));
            let is_map = matches!(value, Value::Map(_) | Value::Json(_));
            let members = (!is_map).then_some(JsonValue(value));
            let fields = is_map.then_some(JsonValue(value));
            Some(raw(&CollectionPage { members, fields, skipped, next }))
        }
        _ => None,
    })
}

/// Returns the JSON of a value or of a part of one.
pub(in crate::http) fn raw(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("plain data and checked JSON can be written")
}

/// Answers with JSON that may be long.
fn json(service: &Service, body: &impl Serialize) -> Result<Answer, ApiError> {
    let body = serde_json::to_vec(body).expect("plain data and checked JSON can be written");
    Ok(with_body(StatusCode::OK, JSON, service.budget.count(body)?))
}

/// Answers with a whole value.
///
/// # Errors
/// 503 if too many bytes of bodies are in memory.
pub(super) fn value_answer(service: &Service, value: Value) -> Result<Answer, ApiError> {
    let key_type = value.key_type();
    let siblings = siblings(&value);
    let mut answer = whole(service, value)?;
    set_value_headers(&mut answer, key_type, siblings);
    Ok(answer)
}

/// Answers with the bytes as they were put, or with JSON.
fn whole(service: &Service, value: Value) -> Result<Answer, ApiError> {
    let bytes = |content_type: &ContentType, bytes: Vec<u8>| {
        Ok(with_body(StatusCode::OK, content_type.as_str(), service.budget.count(bytes)?))
    };
    match value {
        Value::Register { content_type, bytes: value } => bytes(&content_type, value),
        Value::Multi(mut blobs) if blobs.len() == 1 => {
            let blob = blobs.remove(0);
            bytes(&blob.content_type, blob.value)
        }
        value => json(service, &JsonValue(&value)),
    }
}

/// Returns the number of values of a `multi` that has several.
pub(in crate::http) fn siblings(value: &Value) -> Option<usize> {
    match value {
        Value::Multi(blobs) if blobs.len() > 1 => Some(blobs.len()),
        _ => None,
    }
}

fn set_value_headers(answer: &mut Answer, key_type: Type, siblings: Option<usize>) {
    answer.headers_mut().insert(KEY_TYPE, HeaderValue::from_static(key_type.as_str()));
    if let Some(siblings) = siblings {
        answer.headers_mut().insert(SIBLINGS, HeaderValue::from(siblings));
    }
}

fn text_header(text: String) -> HeaderValue {
    HeaderValue::try_from(text).expect("it is printable ASCII")
}

// -- entity tags ----------------------------------------------------------------------------------

/// Returns the entity tag of a value that consists of the writes `shown`. It is equal on replicas
/// that agree. Types without tags have no such writes.
pub(in crate::http) fn tag(key_type: Type, shown: &[Dot]) -> Option<String> {
    if shown.is_empty() {
        return None;
    }
    let mut bytes = Vec::with_capacity(64);
    key_type.encode(&mut bytes);
    shown.iter().for_each(|dot| dot.encode(&mut bytes));
    // `format!` takes four times as long, and most reads need a tag.
    let mut tag = [b'"'; 34];
    for (digits, byte) in tag[1..33].as_chunks_mut().0.iter_mut().zip(xxh3_128(&bytes).to_be_bytes()) {
        *digits = [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
    }
    Some(str::from_utf8(&tag).expect("digits are ASCII").into())
}

/// True if the client has the value already: `If-None-Match` has its tag, weak or not, or `*`.
pub(in crate::http) fn is_known(headers: &HeaderMap, tag: Option<&str>) -> bool {
    let values = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    // The node's tags have no comma.
    values
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|given| given == "*" || tag.is_some_and(|tag| given.strip_prefix("W/").unwrap_or(given) == tag))
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::id::OriginId;

    fn known(values: &[&str], tag: Option<&str>) -> bool {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(IF_NONE_MATCH, HeaderValue::from_str(value).expect("a value"));
        }
        is_known(&headers, tag)
    }

    #[test]
    fn a_tag_depends_on_the_type_and_the_writes() {
        let dot = |origin, seq| Dot::new(OriginId(origin), seq);
        let one = tag(Type::Multi, &[dot(1, 2)]).expect("it has a tag");
        let bytes = [Type::Multi.to_bytes(), dot(1, 2).to_bytes()].concat();
        assert_eq!(one, format!("\"{:032x}\"", xxh3_128(&bytes)));
        assert_eq!(tag(Type::Multi, &[dot(1, 2)]), Some(one.clone()));
        for other in [
            tag(Type::Register, &[dot(1, 2)]),
            tag(Type::Multi, &[dot(1, 3)]),
            tag(Type::Multi, &[dot(2, 2)]),
            tag(Type::Multi, &[dot(1, 2), dot(2, 2)]),
            tag(Type::Multi, &[]),
        ] {
            assert_ne!(other, Some(one.clone()));
        }
        assert_eq!(tag(Type::Set, &[]), None);
    }

    #[test]
    fn a_client_has_the_values_whose_tags_it_sends() {
        let tag = Some("\"ab\"");
        for values in
            [&["\"ab\""][..], &["W/\"ab\""], &["\"x\", W/\"y\" ,\"ab\""], &["\"x\"", "\"ab\""], &["*"]]
        {
            assert!(known(values, tag), "{values:?}");
        }
        for values in [&[][..], &["\"x\""], &["ab"], &["w/\"ab\""], &["\"ab"], &[""], &["\"a\"b\""]] {
            assert!(!known(values, tag), "{values:?}");
        }
        assert!(!known(&["\"ab\""], None) && known(&["*"], None));
    }
}

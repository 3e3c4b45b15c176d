//! `GET /v1/kv/{bucket}`: the keys of a bucket, in pages.
//!
//! A cursor is valid for one bucket, one range and one order. `limit` and `values` may change
//! between pages.

use crate::http::answer::{Answer, ApiError, CONTEXT, JSON, set_local, with_body};
use crate::http::exchange::Exchange;
use crate::http::json_value::JsonValue;
use crate::http::parameters::{LIMIT_USUAL, Parameters, invalid};
use crate::http::{consistency, names, previous};
use crate::service::reply::ListReply;
use crate::service::request::{Consistency, ListCall};
use bytes::Bytes;
use hyper::StatusCode;
use meridian_api::error::Code;
use meridian_api::kv::key64;
use meridian_core::cell::Type;
use meridian_core::listing::{Entry, ListedKey, ListedValue, Position, Query};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// Maximum bytes of a page's entries. The page ends before the entry that exceeds it.
const PAGE_BYTES_MAX: usize = (1 << 20) - FRAME_BYTES_MAX;
/// Maximum bytes of a page beside its entries. Most are the cursor: a key in base64.
const FRAME_BYTES_MAX: usize = 6 << 10;

const PARAMETERS: [&str; 14] = [
    "prefix",
    "prefix64",
    "start",
    "start64",
    "end",
    "end64",
    "limit",
    "cursor",
    "reverse",
    "delimiter",
    "values",
    "consistency",
    "timeout",
    "max_staleness",
];

/// Answers a request for a page.
pub(super) async fn respond(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    let Exchange { service, caller, parts, .. } = exchange;
    if parts.headers.contains_key(CONTEXT) {
        let detail = "Meridian-Context is for single keys, not for listings";
        return Err(ApiError::new(Code::UnknownParameter, detail));
    }
    let ListRequest { mut query, cursor, consistency } = parse(parts.uri.query())?;
    let options = consistency::options(exchange, consistency)?;
    let bucket = names::bucket(bucket)?;
    let range = range(&query);
    query.after = cursor.map(|cursor| service.tokens.open_cursor(&bucket, &range, &cursor)).transpose()?;
    let call = ListCall { bucket, query };
    if let Some(answer) = previous::forward(exchange, &options, &call, &Bytes::new()).await? {
        return Ok(answer);
    }
    let served = match previous::list(exchange, &options, &call, &range).await? {
        Some(served) => served,
        None => service.list(caller, options, &call).await?,
    };
    Ok(consistency::render(served, |page| {
        let staleness_ms = page.staleness_ms;
        let body = page_json(page, &call.query, |next| service.tokens.cursor(&call.bucket, &range, &next));
        let mut answer = with_body(StatusCode::OK, JSON, service.budget.count(body)?);
        set_local(&mut answer);
        consistency::set_staleness(&mut answer, staleness_ms);
        Ok(answer)
    }))
}

// -- parameters -----------------------------------------------------------------------------------

/// A request for a page of keys.
#[derive(Debug)]
pub(in crate::http) struct ListRequest {
    query: Query,
    cursor: Option<Vec<u8>>,
    consistency: Consistency,
}

/// Parses the parameters of a listing.
///
/// # Errors
/// 400 for an unknown parameter, and for a value that is not valid.
pub(in crate::http) fn parse(query: Option<&str>) -> Result<ListRequest, ApiError> {
    let mut parameters = Parameters::parse(query, &PARAMETERS)?;
    let consistency = consistency::take_local(&mut parameters)?;
    let query = Query {
        prefix: parameters.text_or_base64("prefix", "prefix64")?.unwrap_or_default(),
        start: parameters.text_or_base64("start", "start64")?.unwrap_or_default(),
        end: not_empty("end", parameters.text_or_base64("end", "end64")?)?,
        delimiter: not_empty("delimiter", parameters.text("delimiter")?.map(String::into_bytes))?,
        reverse: parameters.flag("reverse")?,
        values: parameters.flag("values")?,
        limit: parameters.limit()?.unwrap_or(LIMIT_USUAL),
        after: None,
    };
    Ok(ListRequest { query, cursor: parameters.bytes("cursor"), consistency })
}

fn not_empty(name: &str, value: Option<Vec<u8>>) -> Result<Option<Vec<u8>>, ApiError> {
    if value.as_ref().is_some_and(Vec::is_empty) {
        return Err(invalid(format!("`{name}` must not be empty: leave it out instead")));
    }
    Ok(value)
}

/// Returns the range and order of a listing, as the bytes that its cursors are valid for.
fn range(query: &Query) -> Vec<u8> {
    let Query { prefix, start, end, delimiter, reverse, .. } = query;
    let mut range = vec![u8::from(*reverse)];
    // An end and a delimiter are never empty, so an empty one means none.
    for part in [Some(prefix), Some(start), end.as_ref(), delimiter.as_ref()] {
        let part = part.map_or(&[][..], |part| part);
        range.extend((part.len() as u64).to_be_bytes());
        range.extend_from_slice(part);
    }
    range
}

// -- pages ----------------------------------------------------------------------------------------

/// A page as JSON.
#[derive(Default, Serialize)]
struct ListPage {
    keys: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefixes: Option<Vec<Box<RawValue>>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    prefixes64: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A key with its value, as listings and feeds show it.
#[derive(Serialize)]
pub(in crate::http) struct KeyView<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    /// Replaces `key` if that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    /// Missing if the key does not exist.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    key_type: Option<&'static str>,
    /// Types of a key that was created under several at once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    types: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonValue<'a>>,
    /// The value has too many members to be shown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    page_required: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    /// Milliseconds until the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_in: Option<u64>,
}

/// Returns the form of a key in JSON.
pub(in crate::http) fn key_view(listed: &ListedKey) -> KeyView<'_> {
    let ListedKey { key, types, register, expires_in_ms, value } = listed;
    let text = str::from_utf8(key.as_bytes()).ok();
    let (key_type, types) = match &types[..] {
        [] => (None, Vec::new()),
        [is] => (Some(is.as_str()), Vec::new()),
        several => (Some("conflict"), several.iter().copied().map(Type::as_str).collect()),
    };
    KeyView {
        key: text,
        key64: text.is_none().then(|| key64(key.as_bytes())),
        key_type,
        types,
        value: match value {
            ListedValue::Value(value) => Some(JsonValue(value)),
            ListedValue::Nothing | ListedValue::PageRequired => None,
        },
        page_required: *value == ListedValue::PageRequired,
        content_type: register.as_ref().map(|(content_type, _)| content_type.as_str()),
        bytes: register.as_ref().map(|(_, bytes)| *bytes),
        expires_in: *expires_in_ms,
    }
}

/// Returns a page as JSON. It ends before the entry that does not fit; the first one always fits.
fn page_json(mut page: ListReply, query: &Query, cursor: impl Fn(Position) -> String) -> Vec<u8> {
    let mut shown =
        ListPage { prefixes: query.delimiter.as_ref().map(|_| Vec::new()), ..ListPage::default() };
    let mut bytes = 0;
    for (count, entry) in page.entries.iter().enumerate() {
        let (list, json) = match entry {
            Entry::Key(listed) => (&mut shown.keys, to_raw_value(&key_view(listed))),
            Entry::Prefix(prefix) => match str::from_utf8(prefix) {
                Ok(text) => (shown.prefixes.get_or_insert_default(), to_raw_value(text)),
                Err(_) => (&mut shown.prefixes64, to_raw_value(&key64(prefix))),
            },
        };
        let json = json.expect("plain data and checked JSON can be written");
        bytes += json.get().len() + 1;
        if count > 0 && bytes > PAGE_BYTES_MAX {
            page.truncate(count, query.reverse);
            break;
        }
        list.push(json);
    }
    shown.next = page.next.map(cursor);
    serde_json::to_vec(&shown).expect("JSON can be written again")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Result<Query, Code> {
        parse(Some(text)).map(|request| request.query).map_err(|error| error.problem.code)
    }

    #[test]
    fn parameters_are_valid_or_refused() {
        let all =
            query("prefix=a%2Fb+c&start64=_w&end=%C3%BC&limit=7&reverse=true&delimiter=%2F&values=true");
        let expected = Query {
            prefix: b"a/b c".to_vec(),
            start: vec![0xff],
            end: Some("ü".into()),
            delimiter: Some(b"/".to_vec()),
            reverse: true,
            values: true,
            limit: 7,
            after: None,
        };
        assert_eq!(all, Ok(expected));
        assert_eq!(query("").map(|query| query.limit), Ok(100));
        for wrong in ["delimiter=", "end=", "prefix=%ff", "delimiter=%ff", "prefix=a&prefix64=YQ"] {
            assert_eq!(query(wrong), Err(Code::InvalidParameter), "{wrong}");
        }
    }

    #[test]
    fn a_cursor_is_valid_for_one_range_and_order() {
        let of = |text: &str| range(&query(text).expect("it is valid"));
        let all = ["", "prefix=a", "start=a", "end=a", "delimiter=a", "reverse=true", "prefix=a&start=a"];
        for (index, text) in all.into_iter().enumerate() {
            assert!(all[..index].iter().all(|other| of(other) != of(text)), "{text}");
        }
        assert_eq!(of("prefix=a"), of("prefix64=YQ&limit=3&values=true&reverse=false"));
    }
}

//! `GET /v1/kv/{bucket}`: the keys of a bucket, in pages.
//!
//! A cursor is valid for one bucket, one range and one order. `limit` and `values` may change
//! between pages.

use super::read::raw;
use crate::http::answer::{Answer, ApiError, CONTEXT, JSON, set_local, with_body};
use crate::http::exchange::Exchange;
use crate::http::json_value::JsonValue;
use crate::http::parameters::{LIMIT_USUAL, Parameters, invalid};
use crate::http::{consistency, names};
use crate::service::reply::ListReply;
use crate::service::request::{Consistency, ListCall};
use hyper::StatusCode;
use meridian_api::error::Code;
use meridian_api::kv::key64;
use meridian_api::listing::{KeyEntry, KeyPage};
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position, Query};
use serde_json::value::RawValue;

/// Maximum bytes of a page's entries. The page ends before the entry that exceeds it.
const PAGE_BYTES_MAX: usize = (1 << 20) - FRAME_BYTES_MAX;
/// Maximum bytes of a page beside its entries. Most are the cursor: a key in base64.
const FRAME_BYTES_MAX: usize = 6 << 10;

/// The parameters of a listing.
pub(in crate::http) const PARAMETERS: [&str; 14] = [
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
    let served = service.list(caller, options, &call).await?;
    Ok(consistency::render(served, |page| {
        let staleness_ms = page.staleness_ms;
        let cursor = |next| service.tokens.cursor(&call.bucket, &range, &next);
        let body = page_json(page, &call.query, cursor, |listed| raw(&key_entry(listed)));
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
    Ok(ListRequest { query: take_query(&mut parameters)?, cursor: parameters.cursor(), consistency })
}

/// Takes the query for the first page out of the parameters.
pub(in crate::http) fn take_query(parameters: &mut Parameters) -> Result<Query, ApiError> {
    Ok(Query {
        prefix: parameters.text_or_base64("prefix", "prefix64")?.unwrap_or_default(),
        start: parameters.text_or_base64("start", "start64")?.unwrap_or_default(),
        end: not_empty("end", parameters.text_or_base64("end", "end64")?)?,
        delimiter: not_empty("delimiter", parameters.text("delimiter")?.map(String::into_bytes))?,
        reverse: parameters.flag("reverse")?,
        values: parameters.flag("values")?,
        limit: parameters.limit()?.unwrap_or(LIMIT_USUAL),
        after: None,
    })
}

fn not_empty(name: &str, value: Option<Vec<u8>>) -> Result<Option<Vec<u8>>, ApiError> {
    if value.as_ref().is_some_and(Vec::is_empty) {
        return Err(invalid(format!("`{name}` must not be empty: leave it out instead")));
    }
    Ok(value)
}

/// Returns the range and order of a listing, as the bytes that its cursors are valid for.
pub(in crate::http) fn range(query: &Query) -> Vec<u8> {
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

/// Returns a key as listings and watches show it. The entry borrows the value.
pub(in crate::http) fn key_entry(listed: &ListedKey) -> KeyEntry<'_, JsonValue<'_>> {
    let ListedKey { key, types, register, expires_in_ms, value } = listed;
    let mut entry = KeyEntry::new(key.as_bytes(), types.iter().map(|kind| kind.as_str()));
    match value {
        ListedValue::Value(value) => entry.value = Some(JsonValue(value)),
        ListedValue::PageRequired => entry.page_required = true,
        ListedValue::Nothing => {}
    }
    if let Some((content_type, bytes)) = register {
        entry.content_type = Some(content_type.as_str().into());
        entry.bytes = Some(*bytes);
    }
    entry.expires_in = *expires_in_ms;
    entry
}

/// Returns a page as JSON. It ends before the entry that does not fit; the first one always fits.
pub(in crate::http) fn page_json(
    mut page: ListReply,
    query: &Query,
    cursor: impl Fn(Position) -> String,
    show: impl Fn(&ListedKey) -> Box<RawValue>,
) -> Vec<u8> {
    let mut shown = KeyPage::new(query.delimiter.is_some());
    let mut bytes = 0;
    for (count, entry) in page.entries.iter().enumerate() {
        // Only its JSON tells whether an entry fits.
        let json = match entry {
            Entry::Key(listed) => show(listed),
            Entry::Prefix(prefix) => match str::from_utf8(prefix) {
                Ok(text) => raw(&text),
                Err(_) => raw(&key64(prefix)),
            },
        };
        bytes += json.get().len() + 1;
        if count > 0 && bytes > PAGE_BYTES_MAX {
            page.truncate(count, query.reverse);
            break;
        }
        match entry {
            Entry::Key(_) => shown.keys.push(json),
            Entry::Prefix(prefix) => shown.add_prefix(prefix),
        }
    }
    shown.next = page.next.map(cursor);
    let mut body = Vec::with_capacity(bytes + FRAME_BYTES_MAX);
    serde_json::to_writer(&mut body, &shown).expect("JSON can be written again");
    body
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

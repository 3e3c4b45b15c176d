//! `GET /v1/kv/strong.…`: the keys of a strong bucket, in pages.

use super::options;
use super::render::{self, unexpected};
use crate::http::answer::{Answer, ApiError, JSON, with_body};
use crate::http::exchange::Exchange;
use crate::http::parameters::invalid;
use crate::http::routes::kv::list::{PARAMETERS, page_json, range, take_query};
use crate::http::routes::kv::read::raw;
use crate::http::{consistency, names};
use crate::node::dropped::shown;
use crate::service::reply::{ListReply, entry_name};
use hyper::StatusCode;
use hyper::header::IF_MATCH;
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Position, Query};
use meridian_core::strong::{ListedEntry, StrongPage, StrongReply, StrongRequest};
use std::collections::BTreeMap;

/// Answers a request for a page.
pub(super) async fn respond(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    let service = exchange.service;
    if exchange.parts.headers.contains_key(IF_MATCH) {
        return Err(invalid("If-Match is for single keys, not for listings"));
    }
    let mut parameters = exchange.parameters(&[&PARAMETERS[..], &["stale"]].concat())?;
    let options = options::take(exchange, &mut parameters)?;
    let mut query = take_query(&mut parameters)?;
    let bucket = names::bucket(bucket)?;
    let range = range(&query);
    let open = |cursor: Vec<u8>| service.tokens.open_cursor(&bucket, &range, &cursor);
    query.after = parameters.cursor().map(open).transpose()?;
    let request = StrongRequest::List { bucket: bucket.clone(), query: query.clone() };
    render::call(exchange, options, request, |reply, _| {
        let StrongReply::Page(page) = reply? else { return Err(unexpected()) };
        let body = json(page, &query, |next| service.tokens.cursor(&bucket, &range, &next));
        let mut answer = with_body(StatusCode::OK, JSON, service.budget.count(body)?);
        consistency::set_staleness(&mut answer, (!options.is_stale).then_some(0));
        Ok(answer)
    })
    .await
}

/// Returns a page as JSON, with the limit of all pages.
fn json(
    StrongPage { keys, prefixes, next }: StrongPage,
    query: &Query,
    cursor: impl Fn(Position) -> String,
) -> Vec<u8> {
    let name = |listed: &ListedEntry| {
        let key = listed.key.clone();
        Entry::Key(ListedKey {
            key,
            types: Vec::new(),
            register: None,
            expires_in_ms: None,
            value: ListedValue::Nothing,
        })
    };
    let mut entries: Vec<Entry> =
        keys.iter().map(name).chain(prefixes.into_iter().map(Entry::Prefix)).collect();
    entries.sort_by(|one, other| entry_name(one).cmp(entry_name(other)));
    if query.reverse {
        entries.reverse();
    }
    let by_key: BTreeMap<&[u8], &ListedEntry> =
        keys.iter().map(|listed| (listed.key.as_bytes(), listed)).collect();
    page_json(ListReply { entries, next, staleness_ms: None }, query, cursor, |named| {
        let ListedEntry { key, entry, value_bytes } = by_key[named.key.as_bytes()];
        let mut shown = shown(key, entry);
        shown.bytes = Some(*value_bytes);
        shown.value.take_if(|_| !query.values);
        raw(&shown)
    })
}

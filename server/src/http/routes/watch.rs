//! `GET /v1/watch/{bucket}`: the changes of a bucket's keys, as server-sent events.

use super::inspect;
use super::kv::list::key_entry;
use crate::auth::Caller;
use crate::http::answer::{self, Answer, ApiError};
use crate::http::exchange::{Entrance, Exchange};
use crate::http::names;
use crate::http::parameters::{self, Parameters};
use crate::net::backlog::{Evicted, PIECE_BYTES, Unsent};
use crate::node::dropped;
use crate::service::Service;
use crate::service::reply::{ChangedKey, Feed, FeedEvent};
use crate::service::request::{CallOptions, Since, WatchCall};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::Method;
use hyper::header::ACCEPT;
use meridian_api::error::Code;
use meridian_api::kv::WATCH_ROOT;
use meridian_api::listing::KeyEntry;
use meridian_core::query::feed::Selection;
use meridian_core::strong::EntryChange;
use serde::Serialize;
use std::fmt::Display;
use std::{io, iter};

pub(in crate::http) const PARAMETERS: [&str; 4] = ["prefix", "prefix64", "since", "ticket"];
const LAST_EVENT_ID: &str = "last-event-id";

/// Answers a request for a stream of changes. hyper asks for the next events when the client has
/// taken the last ones.
pub(in crate::http) async fn respond(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    let call = parse(exchange, bucket)?;
    let feed = exchange.service.watch(&exchange.caller, CallOptions::default(), &call).await?;
    Ok(stream_answer(exchange, call.selection, feed))
}

/// Answers with the events of a feed.
pub(super) fn stream_answer(exchange: &Exchange<'_>, selection: Selection, feed: Feed) -> Answer {
    let text = EventText { service: exchange.service.clone(), selection, feed, unsent: None };
    answer::events(stream::try_unfold(text, EventText::next).map_err(io::Error::other))
}

/// Answers an error. `EventSource` gives up for good at any status but 200. So it gets an error
/// that will pass as a stream that ends at once.
pub(in crate::http) fn refuse(exchange: &Exchange<'_>, error: ApiError) -> Answer {
    let will_pass = error.problem.retryable && error.problem.code != Code::CursorTooOld;
    let is_event_source = matches!(exchange.entrance, Entrance::Client(_))
        && exchange.parts.uri.path().starts_with(WATCH_ROOT)
        && exchange.parts.headers.get(ACCEPT).is_some_and(|accept| accept == "text/event-stream");
    if !will_pass || !is_event_source {
        return error.into();
    }
    let mut events = b"retry: 1000\n".to_vec();
    put_event(&mut events, "end", &error.problem);
    answer::events(stream::iter([Ok(events.into())]))
}

/// Answers a request for a ticket.
pub(in crate::http) fn issue_ticket(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    if exchange.parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    let watch = selection(bucket, &mut exchange.parameters(&["prefix", "prefix64"])?)?;
    Ok(answer::secret(&exchange.service.access.issue_ticket(&exchange.caller, &watch)?))
}

/// Returns the caller of a watch, if the request has a ticket.
pub(in crate::http) fn redeem_ticket(
    exchange: &Exchange<'_>,
    bucket: &str,
) -> Result<Option<Caller>, ApiError> {
    let Some(ticket) = parameters::get(exchange.parts.uri.query(), "ticket") else { return Ok(None) };
    let watch = selection(bucket, &mut exchange.parameters(&PARAMETERS)?)?;
    Ok(Some(exchange.service.access.redeem_ticket(&ticket, &watch)?))
}

pub(in crate::http) fn selection(bucket: &str, parameters: &mut Parameters) -> Result<Selection, ApiError> {
    let prefix = parameters.text_or_base64("prefix", "prefix64")?.unwrap_or_default();
    Ok(Selection { bucket: names::bucket(bucket)?, prefix })
}

/// Returns the keys of a watch, and the text that says where it begins.
pub(super) fn parse_target(
    exchange: &Exchange<'_>,
    bucket: &str,
) -> Result<(Selection, Option<Vec<u8>>), ApiError> {
    if exchange.parts.method != Method::GET {
        return Err(ApiError::method("GET"));
    }
    let mut parameters = exchange.parameters(&PARAMETERS)?;
    let selection = selection(bucket, &mut parameters)?;
    // A browser that reconnects repeats its first request, and adds the last id that it has seen.
    let last_id = exchange
        .parts
        .headers
        .get(LAST_EVENT_ID)
        .filter(|id| !id.is_empty())
        .map(|id| id.as_bytes().to_vec());
    Ok((selection, last_id.or(parameters.bytes("since"))))
}

fn parse(exchange: &Exchange<'_>, bucket: &str) -> Result<WatchCall, ApiError> {
    let (selection, since) = parse_target(exchange, bucket)?;
    let since = match since.as_deref() {
        None => Since::Now,
        Some(word) if word.eq_ignore_ascii_case(b"now") => Since::Now,
        Some(word) if word.eq_ignore_ascii_case(b"start") => Since::Start,
        Some(token) => {
            Since::Cursor(exchange.service.tokens.open_feed(&selection, token).map_err(|error| {
                ApiError::new(Code::BadToken, format!("{error}: use `since=now` or `since=start`"))
            })?)
        }
    };
    Ok(WatchCall { selection, since })
}

/// A feed as the body of an answer.
struct EventText {
    service: Service,
    selection: Selection,
    feed: Feed,
    /// The rest of a long event.
    unsent: Option<Unsent>,
}

impl EventText {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Evicted> {
        let unsent = match self.unsent.take() {
            Some(unsent) => unsent,
            None => match self.feed.next().await.map(|event| self.render(event)) {
                None => return Ok(None),
                Some(text) if text.len() <= PIECE_BYTES => return Ok(Some((text.into(), self))),
                Some(text) => self.service.backlog.keep(text),
            },
        };
        let (piece, unsent) = unsent.split()?;
        Ok(Some((piece, EventText { unsent, ..self })))
    }

    fn render(&self, event: FeedEvent) -> Vec<u8> {
        let mut text = Vec::new();
        match event {
            FeedEvent::End(error) => put_event(&mut text, "end", &error.problem),
            // No watch has these.
            FeedEvent::Lines(_) | FeedEvent::KeyNews(_) => {}
            FeedEvent::Bookmark(cursor) => {
                put_bookmark(&mut text, self.service.tokens.feed(&self.selection, &cursor));
            }
            FeedEvent::Revisions(changes, reached) => {
                for EntryChange { revision, key, entry, .. } in changes.iter().map(|change| &**change) {
                    let deleted = || KeyEntry::new(key.as_bytes(), iter::empty());
                    let mut change = entry.as_ref().map_or_else(deleted, |entry| dropped::shown(key, entry));
                    change.revision = Some(*revision);
                    put_event(&mut text, "change", &change);
                }
                reached.into_iter().for_each(|revision| put_bookmark(&mut text, revision));
            }
            FeedEvent::Changes(keys) => {
                for ChangedKey { key, node, hlc } in keys {
                    let mut change = key_entry(&key);
                    change.node = node;
                    change.hlc = hlc.map(|hlc| inspect::stamp(hlc).0);
                    put_event(&mut text, "change", &change);
                }
            }
        }
        text
    }
}

fn put_bookmark(events: &mut Vec<u8>, cursor: impl Display) {
    events.extend(format!("event: bookmark\nid: {cursor}\ndata: {{}}\n\n").into_bytes());
}

/// Adds an event whose data is JSON on one line.
fn put_event(events: &mut Vec<u8>, name: &str, content: &impl Serialize) {
    let json = serde_json::to_string(content).expect("plain data and checked JSON can be written");
    events.extend(format!("event: {name}\ndata: ").into_bytes());
    let mut rest = &json[..];
    // Embedded JSON is written as the client has sent it, so CR and LF may be between its tokens.
    // The others can only be in strings. Python takes them for the ends of lines too.
    while let Some((at, end)) =
        rest.char_indices().find(|(_, c)| matches!(c, '\r' | '\n' | '\u{85}' | '\u{2028}' | '\u{2029}'))
    {
        events.extend(&rest.as_bytes()[..at]);
        if end.is_ascii() {
            events.push(b' ');
        } else {
            events.extend(format!("\\u{:04x}", u32::from(end)).into_bytes());
        }
        rest = &rest[at + end.len_utf8()..];
    }
    events.extend(rest.as_bytes());
    events.extend(b"\n\n");
}

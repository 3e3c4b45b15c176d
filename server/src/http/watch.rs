//! `GET /v1/watch/{bucket}`: the changes of a bucket's keys, as server-sent events.

use super::answer::{self, Answer, ApiError};
use super::exchange::Exchange;
use super::kv::list::key_entry;
use super::parameters::{self, Parameters};
use super::{inspect, names, previous};
use crate::auth::Caller;
use crate::service::Service;
use crate::service::error::ServiceError;
use crate::service::reply::{ChangedKey, Feed, FeedEvent};
use crate::service::request::{CallOptions, Since, WatchCall};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hyper::Method;
use meridian_api::error::Code;
use meridian_core::feed::Selection;
use serde::Serialize;

const PARAMETERS: [&str; 4] = ["prefix", "prefix64", "since", "ticket"];
const LAST_EVENT_ID: &str = "last-event-id";

/// Answers a request for a stream of changes. hyper asks for the next events when the client has
/// taken the last ones.
pub(super) async fn respond(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    let call = parse(exchange, bucket)?;
    let options = CallOptions { shards: exchange.shards.clone(), ..CallOptions::default() };
    let feed = match previous::watch(exchange, &options, &call).await? {
        Some(feed) => feed,
        None => exchange.service.watch(&exchange.caller, options, &call).await?,
    };
    let next = |watch: Option<(Service, Selection, Feed)>| async move {
        let (service, selection, mut feed) = watch?;
        Some(match render(&service, &selection, feed.next().await?) {
            Ok(events) => (Ok(events), Some((service, selection, feed))),
            Err(error) => {
                let mut last = Vec::new();
                put_event(&mut last, "end", &error.problem);
                (Ok(last.into()), None)
            }
        })
    };
    Ok(answer::events(stream::unfold(Some((exchange.service.clone(), call.selection, feed)), next)))
}

/// Answers a request for a ticket.
pub(super) fn issue_ticket(exchange: &Exchange<'_>, bucket: &str) -> Result<Answer, ApiError> {
    if exchange.parts.method != Method::POST {
        return Err(ApiError::method("POST"));
    }
    let watch = selection(bucket, &mut exchange.parameters(&["prefix", "prefix64"])?)?;
    Ok(answer::secret(&exchange.service.access.issue_ticket(&exchange.caller, &watch)?))
}

/// Returns the caller of a watch, if the request has a ticket.
pub(super) fn redeem_ticket(exchange: &Exchange<'_>, bucket: &str) -> Result<Option<Caller>, ApiError> {
    let Some(ticket) = parameters::get(exchange.parts.uri.query(), "ticket") else { return Ok(None) };
    let watch = selection(bucket, &mut exchange.parameters(&PARAMETERS)?)?;
    Ok(Some(exchange.service.access.redeem_ticket(&ticket, &watch)?))
}

fn selection(bucket: &str, parameters: &mut Parameters) -> Result<Selection, ApiError> {
    let prefix = parameters.text_or_base64("prefix", "prefix64")?.unwrap_or_default();
    Ok(Selection { bucket: names::bucket(bucket)?, prefix })
}

fn parse(exchange: &Exchange<'_>, bucket: &str) -> Result<WatchCall, ApiError> {
    if exchange.parts.method != Method::GET {
        return Err(ApiError::method("GET"));
    }
    let mut parameters = exchange.parameters(&PARAMETERS)?;
    let selection = selection(bucket, &mut parameters)?;
    // A browser that reconnects repeats its first request, and adds the last id that it has seen.
    let last_id = exchange.parts.headers.get(LAST_EVENT_ID).map(|id| id.as_bytes().to_vec());
    let since = match last_id.or(parameters.bytes("since")).as_deref() {
        None | Some(b"now") => Since::Now,
        Some(b"start") => Since::Start,
        Some(token) => {
            Since::Cursor(exchange.service.tokens.open_feed(&selection, token).map_err(|error| {
                ApiError::new(Code::BadToken, format!("{error}: use `since=now` or `since=start`"))
            })?)
        }
    };
    Ok(WatchCall { selection, since })
}

/// Returns the text of an event, or the error that ends the stream.
fn render(service: &Service, selection: &Selection, event: FeedEvent) -> Result<Bytes, ServiceError> {
    match event {
        FeedEvent::End(error) => Err(error),
        FeedEvent::Bookmark(cursor) => {
            let cursor = service.tokens.feed(selection, &cursor);
            Ok(format!("event: bookmark\nid: {cursor}\ndata: {{}}\n\n").into())
        }
        FeedEvent::Changes(keys) => {
            let mut events = Vec::new();
            for ChangedKey { key, node, hlc } in keys {
                let mut change = key_entry(&key);
                change.node = node;
                change.hlc = hlc.map(|hlc| inspect::stamp(hlc).0);
                put_event(&mut events, "change", &change);
            }
            Ok(service.budget.count(events)?)
        }
    }
}

/// Adds an event whose data is JSON on one line.
fn put_event(events: &mut Vec<u8>, name: &str, content: &impl Serialize) {
    events.extend(format!("event: {name}\ndata: ").into_bytes());
    let begin = events.len();
    serde_json::to_writer(&mut *events, content).expect("plain data and checked JSON can be written");
    // Embedded JSON is written as the client has sent it. Line breaks can only be between its
    // tokens.
    events[begin..].iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
    events.extend(b"\n\n");
}

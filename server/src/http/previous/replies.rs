//! Pages and events of a peer of protocol 2, as replies that the service can merge. A value becomes
//! one that is shown as the same JSON, whatever its type is.

use crate::http::answer::{JSON, STALENESS};
use crate::http::json_fields::JsonFields;
use crate::service::error::ServiceError;
use crate::service::reply::{ChangedKey, Feed, FeedEvent, ListReply};
use crate::token::Tokens;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, future, stream};
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::Incoming;
use meridian_api::kv::from_key64;
use meridian_api::value::{DEPTH_MAX, depth};
use meridian_core::cell::{Blob, Type};
use meridian_core::feed::Selection;
use meridian_core::hlc::Hlc;
use meridian_core::listing::{Entry, ListedKey, ListedValue, Position};
use meridian_core::name::{ContentType, Key};
use meridian_core::path::{self, Field};
use meridian_core::types::Value;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use time::Date;

/// A JSON object of a peer.
#[derive(Deserialize)]
struct PeerObject<'a>(#[serde(borrow)] BTreeMap<&'a str, &'a RawValue>);

impl<'a> PeerObject<'a> {
    fn get<T: Deserialize<'a>>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }

    fn texts(&self, name: &str) -> Vec<String> {
        self.get(name).unwrap_or_default()
    }
}

/// Reads a page. `open` returns the position of a cursor.
pub(super) fn page(answer: &Response<Bytes>, open: &dyn Fn(&str) -> Option<Position>) -> Option<ListReply> {
    let page: PeerObject<'_> = serde_json::from_slice(answer.body()).ok()?;
    let keys = page.get::<Vec<_>>("keys")?.into_iter().map(|key| listed(&key).map(Entry::Key));
    let prefixes = page.texts("prefixes").into_iter().map(|text| Some(Entry::Prefix(text.into())));
    let prefixes64 = page.texts("prefixes64").into_iter().map(|text| from_key64(&text).map(Entry::Prefix));
    Some(ListReply {
        entries: keys.chain(prefixes).chain(prefixes64).collect::<Option<_>>()?,
        next: if let Some(cursor) = page.get("next") { Some(open(cursor)?) } else { None },
        staleness_ms: answer.headers().get(STALENESS).and_then(|age| age.to_str().ok()?.parse().ok()),
    })
}

/// Reads a stream of events. It ends before one that cannot be read.
pub(super) fn feed(body: Incoming, tokens: Tokens, selection: Selection) -> Feed {
    let next = |(mut body, mut unread): (Incoming, BytesMut)| async move {
        let mut searched = 0;
        loop {
            if let Some(at) = unread[searched..].windows(2).position(|two| two == b"\n\n") {
                return Some((unread.split_to(searched + at + 2), (body, unread)));
            }
            searched = unread.len().saturating_sub(1);
            unread.extend_from_slice(body.frame().await?.ok()?.data_ref()?);
        }
    };
    let texts = stream::unfold((body, BytesMut::new()), next);
    texts.scan((), move |(), text| future::ready(event(&text, &tokens, &selection))).boxed()
}

fn event(text: &[u8], tokens: &Tokens, selection: &Selection) -> Option<FeedEvent> {
    let text = str::from_utf8(text).ok()?;
    let line = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    match line("event: ")? {
        "bookmark" => tokens.open_feed(selection, line("id: ")?.as_bytes()).ok().map(FeedEvent::Bookmark),
        "change" => {
            let change: PeerObject<'_> = serde_json::from_str(line("data: ")?).ok()?;
            let hlc = change.get("hlc").and_then(stamp);
            Some(FeedEvent::Changes(vec![ChangedKey {
                key: listed(&change)?,
                node: change.get("node"),
                hlc,
            }]))
        }
        _ => ServiceError::from_json(line("data: ")?.as_bytes()).map(FeedEvent::End),
    }
}

fn listed(entry: &PeerObject<'_>) -> Option<ListedKey> {
    let key = entry.get("key").map(String::into_bytes).or_else(|| from_key64(entry.get("key64")?))?;
    let types = entry.texts("types").into_iter().chain(entry.get("type"));
    let content_type = entry.get("content_type").and_then(|text: String| ContentType::new(&text).ok());
    Some(ListedKey {
        key: Key::new(&key).ok()?,
        types: types.filter_map(|name| Type::named(&name)).collect(),
        register: content_type.zip(entry.get("bytes")),
        expires_in_ms: entry.get("expires_in"),
        value: match entry.0.get("value") {
            Some(json) => ListedValue::Value(value(json)?),
            None if entry.0.contains_key("page_required") => ListedValue::PageRequired,
            None => ListedValue::Nothing,
        },
    })
}

/// Returns a value that is shown as this JSON. Only maps and the values of a `multi` can be deeper
/// than a register is shown.
fn value(json: &RawValue) -> Option<Value> {
    let content_type = ContentType::new(JSON).expect("it is valid");
    let depth = depth(json.get());
    if depth <= DEPTH_MAX {
        return Some(Value::Register { content_type, bytes: json.get().into() });
    }
    if depth > DEPTH_MAX + path::DEPTH_MAX + 1 {
        return None;
    }
    if let Ok(values) = serde_json::from_str::<Vec<&RawValue>>(json.get()) {
        let blob = |json: &RawValue| Blob { content_type: content_type.clone(), value: json.get().into() };
        return Some(Value::Multi(values.into_iter().map(blob).collect()));
    }
    let JsonFields(fields) = serde_json::from_str(json.get()).ok()?;
    let fields = fields.into_iter().map(|(name, json)| Some((Field::new(&name).ok()?, value(json)?)));
    fields.collect::<Option<_>>().map(Value::Map)
}

/// Reads a time like `2026-11-22T10:15:02.117Z`.
fn stamp(text: &str) -> Option<Hlc> {
    let two = |at: usize| text.get(at..at + 2)?.parse::<u8>().ok();
    let date =
        Date::from_calendar_date(text.get(..4)?.parse().ok()?, two(5)?.try_into().ok()?, two(8)?).ok()?;
    let time = date.with_hms_milli(two(11)?, two(14)?, two(17)?, text.get(20..23)?.parse().ok()?).ok()?;
    Some(Hlc::from_ms((time.assume_utc().unix_timestamp_nanos() / 1_000_000).try_into().ok()?))
}

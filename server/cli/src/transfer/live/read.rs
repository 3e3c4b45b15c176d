//! Reading of keys from the source. Nothing here writes.

use super::link::{Link, TOO_LARGE, first_error};
use super::streams;
use meridian_core::base::name::{KEY_BYTES_MAX, MEMBER_BYTES_MAX};
use meridian_redis::reply::Reply;
use std::collections::VecDeque;
use std::mem;

/// Maximum size of a value with any `value-bytes-max`. A key with a larger one is skipped.
const VALUE_BYTES_MAX: usize = 8 << 20;
const VALUE_TOO_LARGE: &str = "a value has more than 8 MiB";
/// Assumed size of the first page of a hash or set.
const PAGE_BYTES_GUESS: usize = 16 << 10;
/// Number of keys, fields or members that a page is asked to have.
pub(super) const PAGE_LENGTH: usize = 1000;
/// The cursor before the first page and after the last one.
pub(super) const CURSOR_START: &[u8] = b"0";

/// A type that can be imported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    String,
    Hash,
    Set,
    Sorted,
    List,
    Stream,
    Document,
}

impl Shape {
    /// Returns the number of items of each field or member in a page.
    pub(super) fn width(self) -> usize {
        if matches!(self, Shape::Hash | Shape::Sorted) { 2 } else { 1 }
    }
}

/// The result of a look at a key.
pub(super) enum Sight<T> {
    Present(T),
    Gone,
    /// The key cannot be imported, for this reason.
    Unfit(String),
}

/// A string, or a part of a collection.
pub(super) struct Portion {
    /// The value, or the members, or fields and values in turn, or members and scores.
    pub(super) items: Vec<Vec<u8>>,
    /// The place of the next page. That of a list begins with the last item of this one.
    pub(super) cursor: Vec<u8>,
    pub(super) expires_at_ms: Option<i64>,
    /// True for a stream with consumer groups, which must be read after its last page.
    pub(super) has_groups: bool,
}

/// The reason why a page has to be read in another way.
pub(super) enum Reread {
    TypeChanged,
    PageTooLarge,
}

pub(super) struct KeyReader<'a> {
    pub(super) link: Link<'a>,
    /// False before Redis 7, which added PEXPIRETIME.
    has_expiry_times: bool,
    /// The type of each page that was requested, and for a list the index of its first item.
    requested: VecDeque<(Shape, usize)>,
}

impl<'a> KeyReader<'a> {
    pub(super) fn new(mut link: Link<'a>) -> Result<KeyReader<'a>, String> {
        let has_expiry_times = matches!(link.try_call(&[b"PEXPIRETIME", b"key"])?, Reply::Integer(_));
        Ok(KeyReader { link, has_expiry_times, requested: VecDeque::new() })
    }

    /// Returns the next cursor and a page of keys.
    pub(super) fn scan(&mut self, cursor: &[u8]) -> Result<(Vec<u8>, Vec<Vec<u8>>), String> {
        let mut reply = self.link.call(&[b"SCAN", cursor, b"COUNT", PAGE_LENGTH.to_string().as_bytes()])?;
        take_page(&mut reply).ok_or_else(|| self.link.unexpected(&reply))
    }

    /// Returns the type of each key, and the approximate size of its first page.
    pub(super) fn inspect(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Sight<(Shape, usize)>>, String> {
        keys.iter().for_each(|key| self.link.queue(&[b"TYPE", key]));
        let mut sights = Vec::new();
        for key in keys {
            let name = match self.link.receive()? {
                Reply::Status(name) => name,
                other => return Err(self.link.unexpected(&other)),
            };
            sights.push(match &*name {
                "none" => Sight::Gone,
                _ if !is_valid_key(key) => Sight::Unfit("a key must have 1 to 4,096 bytes".into()),
                "string" => Sight::Present((Shape::String, 0)),
                "hash" => Sight::Present((Shape::Hash, PAGE_BYTES_GUESS)),
                "set" => Sight::Present((Shape::Set, PAGE_BYTES_GUESS)),
                "zset" => Sight::Present((Shape::Sorted, PAGE_BYTES_GUESS)),
                "list" => Sight::Present((Shape::List, PAGE_BYTES_GUESS)),
                "stream" => Sight::Present((Shape::Stream, PAGE_BYTES_GUESS)),
                "ReJSON-RL" => Sight::Present((Shape::Document, PAGE_BYTES_GUESS)),
                other => Sight::Unfit(format!("unsupported type: {other}")),
            });
        }
        let is_string = |sight: &Sight<_>| matches!(sight, Sight::Present((Shape::String, _)));
        for (key, _) in keys.iter().zip(&sights).filter(|(_, sight)| is_string(sight)) {
            self.link.queue(&[b"STRLEN", key]);
        }
        for sight in sights.iter_mut().filter(|sight| is_string(sight)) {
            // If the type has changed, the read of the value notices it too.
            if let Reply::Integer(length) = self.link.receive()? {
                *sight = match length as usize {
                    length @ ..=VALUE_BYTES_MAX => Sight::Present((Shape::String, length)),
                    _ => Sight::Unfit(VALUE_TOO_LARGE.into()),
                };
            }
        }
        Ok(sights)
    }

    /// Queues the commands that read a page and the expiry time in one step.
    pub(super) fn request(&mut self, key: &[u8], shape: Shape, cursor: &[u8], length: usize) {
        self.link.queue(&[b"MULTI"]);
        let first = str::from_utf8(cursor)
            .ok()
            .and_then(|it| it.parse().ok())
            .filter(|_| shape == Shape::List)
            .unwrap_or(0);
        let [count, last] = [length, first + length].map(|number| number.to_string().into_bytes());
        self.requested.push_back((shape, first));
        match shape {
            Shape::String => self.link.queue(&[b"GET", key]),
            Shape::Document => self.link.queue(&[b"JSON.GET", key]),
            Shape::Hash => self.link.queue(&[b"HSCAN", key, cursor, b"COUNT", &count]),
            Shape::Set => self.link.queue(&[b"SSCAN", key, cursor, b"COUNT", &count]),
            Shape::Sorted => self.link.queue(&[b"ZSCAN", key, cursor, b"COUNT", &count]),
            Shape::List => self.link.queue(&[b"LRANGE", key, cursor, &last]),
            Shape::Stream => self.link.queue(&[b"XRANGE", key, cursor, b"+", b"COUNT", &count]),
        }
        if self.has_expiry_times {
            self.link.queue(&[b"PEXPIRETIME", key]);
        } else {
            self.link.queue(&[b"PTTL", key]);
            self.link.queue(&[b"TIME"]);
        }
        match shape {
            Shape::List => self.link.queue(&[b"LLEN", key]),
            Shape::Stream => self.link.queue(&[b"XINFO", b"STREAM", key]),
            _ => {}
        }
        self.link.queue(&[b"EXEC"]);
    }

    /// Reads the replies to the oldest [`KeyReader::request`].
    pub(super) fn receive(&mut self) -> Result<Result<Sight<Portion>, Reread>, String> {
        let (shape, first) = self.requested.pop_front().expect("a page was requested");
        for _ in 0..3
            + usize::from(!self.has_expiry_times)
            + usize::from(matches!(shape, Shape::List | Shape::Stream))
        {
            if let Reply::Error(error) = self.link.receive()? {
                return Err(self.link.failed(&error));
            }
        }
        let mut reply = self.link.receive()?;
        match first_error(&reply) {
            Some(TOO_LARGE) => Ok(Err(Reread::PageTooLarge)),
            Some(error) if error.starts_with("WRONGTYPE") || error.contains("wrong Redis type") => {
                Ok(Err(Reread::TypeChanged))
            }
            _ => take_portion(&mut reply, shape, first).map(Ok).ok_or_else(|| self.link.unexpected(&reply)),
        }
    }
}

/// True if the target can have a key with this name.
pub(super) fn is_valid_key(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
}

/// Takes the contents of the reply to EXEC. Returns `None` if it has another form.
pub(super) fn take_portion(reply: &mut Reply, shape: Shape, first: usize) -> Option<Sight<Portion>> {
    let Reply::Array(replies) = reply else { return None };
    let facts =
        replies.split_off(replies.len().checked_sub(matches!(shape, Shape::List | Shape::Stream).into())?);
    let [value, Reply::Integer(expiry_ms), clock @ ..] = &mut replies[..] else { return None };
    let expires_at_ms = match (*expiry_ms, clock) {
        (-2, _) => return Some(Sight::Gone),
        (-1, _) => None,
        (time, []) => Some(time),
        (left, [now, ..]) => Some(left.saturating_add(milliseconds(now)?)),
    };
    let cursor = |next: Option<String>| next.map_or(CURSOR_START.to_vec(), String::into_bytes);
    let (cursor, items) = match (shape, value, facts.first()) {
        (Shape::String | Shape::Document, Reply::Bulk(value), _) => (cursor(None), vec![mem::take(value)]),
        (Shape::Hash | Shape::Set | Shape::Sorted, page, _) => take_page(page)?,
        (Shape::List, page, Some(Reply::Integer(length))) => {
            let items = take_strings(page)?;
            let end = first + items.len();
            let next = if end < *length as usize { Some(end.checked_sub(1)?.to_string()) } else { None };
            (cursor(next), items)
        }
        (Shape::Stream, page, Some(info)) => {
            streams::page(page, info).map(|(items, next)| (cursor(next), items))?
        }
        _ => return None,
    };
    let mut names = items.iter().step_by(shape.width());
    Some(if matches!(shape, Shape::Hash | Shape::Set) && names.any(|name| name.len() > MEMBER_BYTES_MAX) {
        Sight::Unfit("a field or member has more than 4,096 bytes".into())
    } else if items.iter().any(|item| item.len() > VALUE_BYTES_MAX) {
        Sight::Unfit(VALUE_TOO_LARGE.into())
    } else {
        Sight::Present(Portion {
            items,
            cursor,
            expires_at_ms,
            has_groups: facts.iter().any(streams::has_groups),
        })
    })
}

/// Converts the reply to TIME.
fn milliseconds(time: &mut Reply) -> Option<i64> {
    let words = take_strings(time)?;
    let number = |place: usize| str::from_utf8(words.get(place)?).ok()?.parse::<i64>().ok();
    number(0)?.checked_mul(1000)?.checked_add(number(1)? / 1000)
}

fn take_page(reply: &mut Reply) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(cursor), items] = &mut parts[..] else { return None };
    Some((mem::take(cursor), take_strings(items)?))
}

/// Takes the contents of a list of strings. Returns `None` for any other reply.
pub(super) fn take_strings(reply: &mut Reply) -> Option<Vec<Vec<u8>>> {
    let Reply::Array(items) = reply else { return None };
    let take = |item: &mut Reply| if let Reply::Bulk(bytes) = item { Some(mem::take(bytes)) } else { None };
    items.iter_mut().map(take).collect()
}

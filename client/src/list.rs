//! Lists in pages: the keys of a bucket, the members of a set, the fields of a map.
//!
//! A page costs a node the same wherever it begins. The pages together are not a snapshot: a list
//! contains later writes if they are beyond the current page. A key that nobody changes is listed
//! exactly once.

use crate::call::{Call, json, with_default_level};
use crate::collection::Reader;
use crate::dispatch::Dispatcher;
use crate::error::Error;
use crate::items::{Items, items};
use crate::request::{Method, Request};
use meridian_api::kv::{key64, with_parameter};
use meridian_api::listing::{KeyEntry, KeyPage};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

/// The query parameter for descending order.
const REVERSE: &str = "reverse";

/// A list of the keys of a bucket in byte order. Select the keys first, then read them one by one
/// or in pages.
///
/// ```no_run
/// # async fn example(client: meridian_client::Client) -> Result<(), meridian_client::Error> {
/// let mut keys = client.bucket("users").keys().prefix("42/").with_values();
/// while let Some(entry) = keys.next().await? {
///     println!("{} is a {}", entry.name(), entry.kind);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Keys {
    pages: Pages,
    unread: VecDeque<Entry>,
}

/// A list of the members of a set in byte order, one by one or in pages.
#[derive(Debug)]
pub struct Members {
    pages: Pages,
    unread: VecDeque<String>,
}

/// A list of the fields of a map with their values, in byte order, one by one or in pages.
#[derive(Debug)]
pub struct Fields<T = serde_json::Value> {
    pages: Pages,
    unread: VecDeque<(String, T)>,
    decode: fn(&[u8]) -> serde_json::Result<T>,
}

/// A page of keys.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Page {
    /// The keys.
    pub keys: Vec<Entry>,
    /// The common prefixes of keys that contain the [delimiter](Keys::delimiter), in the order of
    /// the keys.
    pub prefixes: Vec<Vec<u8>>,
}

/// A key in a list.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The type, or `conflict` if the key has several.
    pub kind: String,
    /// The types, if the key has several.
    pub types: Vec<String>,
    /// The content type of a register.
    pub content_type: Option<String>,
    /// The size of a register's value in bytes.
    pub bytes: Option<u64>,
    /// The value, with [`Keys::with_values`]: JSON as it is, text as a string, other bytes as
    /// `{"base64":"…"}`.
    ///
    /// Numbers beyond 64 bits are rounded: [`Entry::value_as`] has all digits. `None` if the node
    /// does not list the value, or if `serde_json::Value` cannot hold it, like `1e999`.
    pub value: Option<serde_json::Value>,
    /// The time until the key expires, if it does.
    pub expires_in: Option<Duration>,
    /// The revision of a strong key's last change.
    pub revision: Option<u64>,
    /// The revision at which a strong key was created.
    pub created: Option<u64>,
    /// The lease that a strong key is bound to, or that has taken an item.
    pub lease: Option<u64>,
    /// The number of times that an item of a queue was taken.
    pub attempts: Option<u64>,
    /// The value as the node sent it.
    json: Option<Box<str>>,
}

impl Entry {
    /// Returns the key as text, with `�` for bytes that are not UTF-8.
    pub fn name(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }

    /// Reads the [value](Entry::value) into a type of yours, with all digits of its numbers.
    /// Returns `None` if the node does not list the value.
    ///
    /// # Errors
    /// [`Kind::Decode`](crate::Kind::Decode) if the value is not a `T`.
    pub fn value_as<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        let value = self.json.as_deref().map(serde_json::from_str).transpose();
        value.map_err(|error| Error::decode(format!("read the value of {:?}", self.name()), error))
    }
}

impl fmt::Debug for Entry {
    /// Shows the key as text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry")
            .field("key", &self.name())
            .field("kind", &self.kind)
            .field("types", &self.types)
            .field("content_type", &self.content_type)
            .field("bytes", &self.bytes)
            .field("value", &self.value)
            .field("expires_in", &self.expires_in)
            .field("revision", &self.revision)
            .field("created", &self.created)
            .field("lease", &self.lease)
            .field("attempts", &self.attempts)
            .finish()
    }
}

impl Keys {
    pub(crate) fn new(dispatcher: Dispatcher, path: String) -> Keys {
        Keys { pages: Pages::new(dispatcher, path), unread: VecDeque::new() }
    }

    /// Selects keys that begin with `prefix`.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Keys {
        self.bytes("prefix", "prefix64", prefix.as_ref())
    }

    /// Selects `start` and the keys after it in byte order.
    pub fn start(self, start: impl AsRef<[u8]>) -> Keys {
        self.bytes("start", "start64", start.as_ref())
    }

    /// Selects keys before `end` in byte order.
    pub fn end(self, end: impl AsRef<[u8]>) -> Keys {
        self.bytes("end", "end64", end.as_ref())
    }

    /// Lists the same keys in descending order.
    pub fn reverse(self) -> Keys {
        self.parameter(REVERSE, "true")
    }

    /// Groups keys that have this delimiter after the prefix: see [`Page::prefixes`].
    pub fn delimiter(self, delimiter: &str) -> Keys {
        self.parameter("delimiter", delimiter)
    }

    /// Sets the maximum number of keys in a page, from 1 to 1,000. The default is 100.
    pub fn page_size(self, keys: u16) -> Keys {
        self.parameter("limit", &keys.to_string())
    }

    /// Includes the values.
    pub fn with_values(self) -> Keys {
        self.parameter("values", "true")
    }

    /// Lists a strong bucket from the node's own copy, which needs no majority and may be old.
    pub fn stale(self) -> Keys {
        self.parameter("stale", "true")
    }

    /// Reads the next page. Returns `None` after the last page.
    ///
    /// A page can be empty although more follow. After [`Keys::next`], returns the rest of the page
    /// that `next` has begun.
    ///
    /// # Errors
    /// The same as every call. After an error the next call reads the same page again.
    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        if !self.unread.is_empty() {
            return Ok(Some(Page { keys: self.unread.drain(..).collect(), prefixes: Vec::new() }));
        }
        let is_reversed = self.pages.parameters.iter().any(|(name, _)| *name == REVERSE);
        let page: Option<DecodedPage> = self.pages.next().await?;
        Ok(page.map(|DecodedPage(mut page)| {
            page.prefixes.sort();
            if is_reversed {
                page.prefixes.reverse();
            }
            page
        }))
    }

    /// Reads the next page as the JSON that the node sent, with all digits of all numbers. See
    /// `docs/reference/http.md` for its fields.
    ///
    /// # Errors
    /// The same as [`Keys::next_page`]. [`Kind::Invalid`](crate::Kind::Invalid) if [`Keys::next`]
    /// has begun a page.
    pub async fn next_page_as_given(&mut self) -> Result<Option<Box<RawValue>>, Error> {
        if !self.unread.is_empty() {
            return Err(Error::invalid("read a page as given", "the previous page has unread keys"));
        }
        self.pages.next().await
    }

    /// Reads the next key. Returns `None` after the last key. Skips prefixes.
    ///
    /// # Errors
    /// The same as [`Keys::next_page`].
    pub async fn next(&mut self) -> Result<Option<Entry>, Error> {
        while self.unread.is_empty() {
            let Some(page) = self.next_page().await? else { return Ok(None) };
            self.unread.extend(page.keys);
        }
        Ok(self.unread.pop_front())
    }

    /// Returns the remaining keys as a stream. Skips prefixes.
    pub fn into_stream(self) -> Items<'static, Entry> {
        items(self, |keys| Box::pin(keys.next()))
    }

    /// Sets a parameter as text, or as base64url if the bytes are not UTF-8.
    fn bytes(self, name: &'static str, name64: &'static str, bytes: &[u8]) -> Keys {
        match str::from_utf8(bytes) {
            Ok(text) => self.without(name64).parameter(name, text),
            Err(_) => self.without(name).parameter(name64, &key64(bytes)),
        }
    }

    /// Sets a parameter and replaces its old value.
    fn parameter(self, name: &'static str, value: &str) -> Keys {
        let mut keys = self.without(name);
        keys.pages.parameters.push((name, value.into()));
        keys
    }

    fn without(mut self, name: &str) -> Keys {
        self.pages.parameters.retain(|(other, _)| *other != name);
        self
    }
}

impl Members {
    pub(crate) fn new(dispatcher: Dispatcher, path: String) -> Members {
        Members { pages: Pages::new(dispatcher, path), unread: VecDeque::new() }
    }

    /// Reads the next page. Returns `None` after the last page. After [`Members::next`], returns
    /// the rest of the page that `next` has begun.
    ///
    /// # Errors
    /// The same as every call. After an error the next call reads the same page again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<String>>, Error> {
        if !self.unread.is_empty() {
            return Ok(Some(self.unread.drain(..).collect()));
        }
        let page: Option<MemberPage> = self.pages.next().await?;
        Ok(page.map(|page| page.members))
    }

    /// Reads the next member. Returns `None` after the last member.
    ///
    /// # Errors
    /// The same as [`Members::next_page`].
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        while self.unread.is_empty() {
            let Some(page) = self.next_page().await? else { return Ok(None) };
            self.unread.extend(page);
        }
        Ok(self.unread.pop_front())
    }

    /// Returns the remaining members as a stream.
    pub fn into_stream(self) -> Items<'static, String> {
        items(self, |members| Box::pin(members.next()))
    }
}

impl<T: Send + 'static> Fields<T> {
    pub(crate) fn new(
        dispatcher: Dispatcher,
        path: String,
        decode: fn(&[u8]) -> serde_json::Result<T>,
    ) -> Self {
        Fields { pages: Pages::new(dispatcher, path), unread: VecDeque::new(), decode }
    }

    /// Reads the next page. Returns `None` after the last page. After [`Fields::next`], returns the
    /// rest of the page that `next` has begun. Each field is complete, also a large set or map.
    ///
    /// # Errors
    /// The same as every call. After an error the next call reads the same page again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<(String, T)>>, Error> {
        if !self.unread.is_empty() {
            return Ok(Some(self.unread.drain(..).collect()));
        }
        let cursor = match &self.pages.next {
            Next::First => None,
            Next::At(cursor) => Some(cursor.as_str()),
            Next::End => return Ok(None),
        };
        let settings = self.pages.dispatcher.settings();
        let request = Request::new(Method::GET, &self.pages.path);
        let request = with_default_level(request, settings.level, settings.timeout);
        let (_, page) = Reader::new(&self.pages.dispatcher, None).page(&request, cursor).await?;
        let fields = page.fields.ok_or_else(|| Error::decode(request.name(), "the page has no fields"))?;
        let decoded =
            fields.into_iter().map(|(name, json)| Ok((name, (self.decode)(json.get().as_bytes())?)));
        let decoded = decoded.collect::<serde_json::Result<_>>();
        let decoded = decoded.map_err(|error| Error::decode(request.name(), error))?;
        self.pages.next = page.next.map_or(Next::End, Next::At);
        Ok(Some(decoded))
    }

    /// Reads the next field. Returns `None` after the last field.
    ///
    /// # Errors
    /// The same as [`Fields::next_page`].
    pub async fn next(&mut self) -> Result<Option<(String, T)>, Error> {
        while self.unread.is_empty() {
            let Some(page) = self.next_page().await? else { return Ok(None) };
            self.unread.extend(page);
        }
        Ok(self.unread.pop_front())
    }

    /// Returns the remaining fields as a stream.
    pub fn into_stream(self) -> Items<'static, (String, T)> {
        items(self, |fields| Box::pin(fields.next()))
    }
}

// -- pages as JSON ------------------------------------------------------------------------------

/// Pages that follow each other by their cursors.
#[derive(Debug)]
pub(crate) struct Pages {
    dispatcher: Dispatcher,
    path: String,
    parameters: Vec<(&'static str, String)>,
    next: Next,
}

#[derive(Debug)]
enum Next {
    First,
    At(String),
    End,
}

/// The field that every page has. Without a cursor it is the last page.
#[derive(Deserialize)]
struct Cursor {
    next: Option<String>,
}

#[derive(Deserialize)]
struct MemberPage {
    members: Vec<String>,
}

/// A page of keys that was decoded without an error.
#[derive(Deserialize)]
#[serde(try_from = "KeyPage<RawEntry>")]
struct DecodedPage(Page);

/// A key as a node lists it.
pub(crate) type RawEntry = KeyEntry<'static, Box<RawValue>>;

impl Pages {
    pub(crate) fn new(dispatcher: Dispatcher, path: String) -> Pages {
        Pages { dispatcher, path, parameters: Vec::new(), next: Next::First }
    }

    /// Reads the next page; `None` after the last. The cursor advances only if the page was
    /// decoded.
    pub(crate) async fn next<P: DeserializeOwned + Send + 'static>(&mut self) -> Result<Option<P>, Error> {
        let cursor = match &self.next {
            Next::First => None,
            Next::At(cursor) => Some(("cursor", cursor)),
            Next::End => return Ok(None),
        };
        let parameters = self.parameters.iter().map(|(name, value)| (*name, value)).chain(cursor);
        let path =
            parameters.fold(self.path.clone(), |path, (name, value)| with_parameter(&path, name, value));
        let request = Request::new(Method::GET, path);
        let (cursor, page) = Call::new(&self.dispatcher, Ok(request), |answer| {
            Ok((json::<Cursor>(answer)?, json::<P>(answer)?))
        })
        .await?;
        self.next = cursor.next.map_or(Next::End, Next::At);
        Ok(Some(page))
    }
}

impl TryFrom<KeyPage<RawEntry>> for DecodedPage {
    type Error = String;

    fn try_from(page: KeyPage<RawEntry>) -> Result<DecodedPage, String> {
        let prefixes = page.prefix_bytes().map_err(|error| error.to_string())?;
        let keys = page.keys.into_iter().map(decode_entry).collect::<Result<_, _>>()?;
        Ok(DecodedPage(Page { keys, prefixes }))
    }
}

/// Decodes the entry of a key that exists.
pub(crate) fn decode_entry(entry: RawEntry) -> Result<Entry, String> {
    Ok(Entry {
        key: entry.key_bytes().map_err(|error| error.to_string())?,
        kind: entry.kind.ok_or("an entry without a type")?.into(),
        types: entry.types.into_iter().map(String::from).collect(),
        content_type: entry.content_type.map(String::from),
        bytes: entry.bytes,
        expires_in: entry.expires_in.map(Duration::from_millis),
        revision: entry.revision,
        created: entry.created,
        lease: entry.lease,
        attempts: entry.attempts,
        value: entry.value.as_ref().and_then(|json| serde_json::from_str(json.get()).ok()),
        json: entry.value.map(Box::from),
    })
}

//! The JSON of listings and watches: a page of keys, and a key with its value.
//!
//! The types are generic over the value. So a node writes one from its own types without a copy,
//! and a client reads it as a `RawValue`, with all digits of its numbers.

use crate::kv::{from_key64, key64};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::ops::Not;

/// A page of a listing. `K` is a [`KeyEntry`], or its JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(description = "A page of a listing."))]
#[non_exhaustive]
pub struct KeyPage<K> {
    /// The keys, in the order of the listing.
    pub keys: Vec<K>,
    /// The common prefixes that are UTF-8; `None` if the listing has no delimiter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefixes: Option<Vec<String>>,
    /// The other common prefixes, in base64url.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes64: Vec<String>,
    /// The cursor of the next page; `None` on the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A key in a page, or in a `change` event of a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(bound(deserialize = "V: Deserialize<'de>"))]
#[non_exhaustive]
pub struct KeyEntry<'a, V> {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The type, or `conflict` if the key has several; `None` if it was deleted.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<Cow<'a, str>>,
    /// The types, if the key has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<Cow<'a, str>>,
    /// The value, if it is shown. The JSON value `null` is `Some`.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub value: Option<V>,
    /// True if the value has too many members to be shown.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub page_required: bool,
    /// The content type of a register.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<Cow<'a, str>>,
    /// The size of a register's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Milliseconds until the key expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
    /// True if the key does not exist any more. Only in watches.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub deleted: bool,
    /// The name of the node that made the change. Only in watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The time of the change (RFC 3339) by the clock of that node. Only in watches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hlc: Option<String>,
    /// The revision of a strong key's last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The revision at which a strong key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The lease that a strong key is bound to, or that has taken an item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// The number of times that an item of a queue was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
}

/// A key or prefix is missing, or is not base64url.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvalidName;

impl<K> KeyPage<K> {
    /// Creates an empty last page of a listing with or without a delimiter.
    pub fn new(is_delimited: bool) -> Self {
        KeyPage {
            keys: Vec::new(),
            prefixes: is_delimited.then(Vec::new),
            prefixes64: Vec::new(),
            next: None,
        }
    }

    /// Adds a common prefix to the list that can hold it.
    pub fn add_prefix(&mut self, prefix: &[u8]) {
        match str::from_utf8(prefix) {
            Ok(text) => self.prefixes.get_or_insert_default().push(text.into()),
            Err(_) => self.prefixes64.push(key64(prefix)),
        }
    }

    /// Returns the common prefixes of both lists, those that are UTF-8 first.
    ///
    /// # Errors
    /// A prefix is not base64url.
    pub fn prefix_bytes(&self) -> Result<Vec<Vec<u8>>, InvalidName> {
        let texts = self.prefixes.iter().flatten().map(|text| Ok(text.as_bytes().to_vec()));
        texts.chain(self.prefixes64.iter().map(|text| from_key64(text).ok_or(InvalidName))).collect()
    }
}

impl<'a, V> KeyEntry<'a, V> {
    /// Creates the entry of a key with these types. A key without a type was deleted.
    pub fn new(key: &'a [u8], mut types: impl ExactSizeIterator<Item = &'a str>) -> Self {
        let text = str::from_utf8(key).ok();
        let kind = if types.len() > 1 { Some("conflict") } else { types.next() };
        KeyEntry {
            key: text.map(Cow::Borrowed),
            key64: text.is_none().then(|| key64(key)),
            kind: kind.map(Cow::Borrowed),
            types: types.map(Cow::Borrowed).collect(),
            value: None,
            page_required: false,
            content_type: None,
            bytes: None,
            expires_in: None,
            deleted: kind.is_none(),
            node: None,
            hlc: None,
            revision: None,
            created: None,
            lease: None,
            attempts: None,
        }
    }

    /// Returns the key.
    ///
    /// # Errors
    /// The entry has neither `key` nor a valid `key64`.
    pub fn key_bytes(&self) -> Result<Vec<u8>, InvalidName> {
        match &self.key {
            Some(text) => Ok(text.as_bytes().to_vec()),
            None => self.key64.as_deref().and_then(from_key64).ok_or(InvalidName),
        }
    }
}

/// Deserializes a field that is present as `Some`, even if it is `null`.
fn present<'de, D: Deserializer<'de>, V: Deserialize<'de>>(json: D) -> Result<Option<V>, D::Error> {
    V::deserialize(json).map(Some)
}

impl fmt::Display for InvalidName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an entry without a key, or invalid base64url")
    }
}

impl std::error::Error for InvalidName {}

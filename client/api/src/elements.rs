//! Lists, streams and HyperLogLogs in JSON.

use crate::name;
use crate::value::{Embedded, bytes_of};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::de::{self, DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use std::fmt;
use std::ops::Not;

const JSON: &str = "application/json";

/// An item of a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListItem {
    /// The id. It stays the same while the item exists. An import may leave it out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The value, [embedded](crate::value) in JSON.
    pub value: Box<RawValue>,
    /// The content type, unless it is `application/json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
}

/// A page of a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListPage {
    /// The items, in the order that was asked for.
    pub items: Vec<ListItem>,
    /// Number of items of the whole list.
    pub count: u64,
    /// The cursor of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The result of a write that stores an item or an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Stored {
    /// The id. The answer to a repeated request lacks it if the node's log no longer has the write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// For a list, its number of items.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The result of a write that removes items or entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Removed {
    /// Number of those that were removed.
    pub removed: u64,
    /// Number of those that are left.
    pub count: u64,
    /// True if a trim has stopped after 1,000, and must be sent again.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub more: bool,
}

/// The names and values of an entry, in their order. In JSON they are an object of strings, in
/// which a name may occur twice. Other bytes are like `{"base64":"…"}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedValues(pub Vec<(Vec<u8>, Vec<u8>)>);

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamEntry {
    /// The id, like `1798272829337-52`.
    pub id: String,
    /// The fields.
    pub fields: NamedValues,
}

/// A page of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamPage {
    /// The entries, in the order that was asked for.
    pub entries: Vec<StreamEntry>,
    /// Number of entries of the whole stream.
    #[serde(default)]
    pub count: u64,
    /// The highest id that the stream has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_id: Option<String>,
    /// The highest id that was removed by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_id: Option<String>,
    /// Number of entries that were removed.
    #[serde(default)]
    pub removed: u64,
    /// Records of the stream's consumer groups, with `groups=true`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupRecord>,
    /// The cursor of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A fact about a consumer group: its cursor, one of its consumers, or a pending entry. Times are
/// milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(
    untagged,
    expecting = "a record of a group needs the fields of a cursor, a consumer or a pending entry"
)]
pub enum GroupRecord {
    /// An entry that was delivered, and is not acknowledged.
    Pending {
        /// The name of the group.
        group: String,
        /// The name of the consumer that has got it last.
        consumer: String,
        /// The id of the entry.
        id: String,
        /// The time of the last delivery.
        delivered_ms: u64,
        /// Number of deliveries.
        deliveries: u64,
    },
    /// A consumer.
    Consumer {
        /// The name of the group.
        group: String,
        /// The name of the consumer.
        consumer: String,
        /// The time at which it last asked for entries.
        seen_ms: u64,
        /// The time at which it last got one; 0 if it never has.
        active_ms: u64,
    },
    /// The group itself.
    Cursor {
        /// The name of the group.
        group: String,
        /// The last id that it has delivered.
        delivered_id: String,
    },
}

/// The registers of a HyperLogLog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Registers {
    /// The string in which Redis keeps them, in base64.
    pub registers: String,
}

impl ListItem {
    /// Creates an item.
    pub fn new(id: String, content_type: &str, bytes: &[u8]) -> ListItem {
        let value = to_raw_value(&compact(Some(content_type), bytes)).expect("a value is plain data");
        ListItem { id, value, content_type: (content_type != JSON).then(|| content_type.into()) }
    }

    /// Returns the bytes of the value; `None` if it does not fit its content type.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        bytes_of(self.content_type.as_deref().unwrap_or(JSON), &self.value)
    }

    /// Parses the value. That of a Redis client is a string.
    ///
    /// # Errors
    /// The value is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(self.value.get())
    }
}

impl Stored {
    /// Creates a result.
    pub fn new(id: Option<String>, count: Option<u64>) -> Stored {
        Stored { id, count }
    }
}

impl Removed {
    /// Creates a result.
    pub fn new(removed: u64, count: u64, more: bool) -> Removed {
        Removed { removed, count, more }
    }
}

impl StreamEntry {
    /// Creates an entry.
    pub fn new(id: String, fields: NamedValues) -> StreamEntry {
        StreamEntry { id, fields }
    }
}

impl Registers {
    /// Encodes the string in which Redis keeps the registers.
    pub fn new(string: &[u8]) -> Registers {
        Registers { registers: BASE64_STANDARD.encode(string) }
    }

    /// Decodes that string; `None` if it is not base64.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(&self.registers).ok()
    }
}

impl NamedValues {
    /// Returns the first value with a name, if it is text.
    pub fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(&self.0.iter().find(|(own, _)| own == name.as_bytes())?.1).ok()
    }
}

impl<N: Into<Vec<u8>>, V: Into<Vec<u8>>> FromIterator<(N, V)> for NamedValues {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> NamedValues {
        NamedValues(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Embeds a value. A long text goes into base64 if its escapes would take more room.
fn compact<'a>(content_type: Option<&str>, bytes: &'a [u8]) -> Embedded<'a> {
    match Embedded::of(content_type, bytes) {
        Embedded::Text(_) if bytes.len() > 64 << 10 && name::is_shorter_in_base64(bytes) => {
            Embedded::Bytes { base64: BASE64_STANDARD.encode(bytes) }
        }
        embedded => embedded,
    }
}

impl Serialize for NamedValues {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.0.iter().map(|(name, value)| (name::to_text(name), compact(None, value))))
    }
}

impl<'de> Deserialize<'de> for NamedValues {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<NamedValues, D::Error> {
        from.deserialize_map(InOrder)
    }
}

struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = NamedValues;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(r#"an object like {"level":"warn"}"#)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<NamedValues, A::Error> {
        let mut fields = NamedValues::default();
        while let Some((name, json)) = map.next_entry::<String, Box<RawValue>>()? {
            let is_scalar =
                json.get().starts_with(|first: char| first.is_ascii_digit() || "-tf".contains(first));
            let value = if is_scalar { Some(json.get().into()) } else { bytes_of("text/plain", &json) };
            let invalid =
                || de::Error::custom(format!("the field `{name}` must be a string, a number or a boolean"));
            fields.0.push((name::from_text(&name).into(), value.ok_or_else(invalid)?));
        }
        Ok(fields)
    }
}

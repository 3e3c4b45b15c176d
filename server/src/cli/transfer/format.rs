//! The lines of an export, and the records that an import makes of all its formats.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use meridian_api::kv::{from_key64, key64};
use meridian_api::value::{DEPTH_MAX, Embedded, bytes_of, depth};
use meridian_core::cell::{Type, VALUE_BYTES_MAX};
use meridian_core::name::{ContentType, Key, Member};
use meridian_core::path::{Field, Path};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::ops::Not;
use std::time::{SystemTime, UNIX_EPOCH};

/// Version of the format.
pub(super) const FORMAT_VERSION: u64 = 1;
/// Content type of records, and of all registers in maps.
pub(super) const JSON: &str = "application/json";
/// Maximum size of a record in a file: the largest value in base64 fits. A larger one is an error.
pub(super) const RECORD_BYTES_MAX: usize = 12 << 20;
/// Number of members, and their bytes, after which a set goes on in the next line or operation.
const MEMBERS_MAX: (usize, usize) = (1_000, 256 << 10);

/// A line of an export: the first, the last, or a value. Fields that do not apply are left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExportLine {
    /// The version of the format, in the first line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) meridian_export: Option<u64>,
    /// The number of records, in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) complete: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key64: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) path: Vec<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    pub(super) value: Option<Box<RawValue>>,
    /// The bytes of a value that `value` cannot show exactly, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) content_type: Option<String>,
    /// Seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_at: Option<u64>,
    /// True for a further type of a key or field that has several.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) conflict: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) leased: bool,
    /// True for an item of a queue.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) item: bool,
}

/// A checked value of a key or field, or a part of the value.
#[derive(Debug)]
pub(super) struct Record {
    /// The line of the file in which the record begins.
    pub(super) line: u64,
    pub(super) key: Key,
    pub(super) path: Vec<String>,
    /// The type; `None` leaves the choice between register and `multi` to the bucket's policy.
    pub(super) kind: Option<Type>,
    pub(super) content: RecordValue,
    pub(super) expires_at: Option<u64>,
    pub(super) is_conflict: bool,
    pub(super) is_leased: bool,
    pub(super) is_item: bool,
}

/// The value in a record.
#[derive(Debug)]
pub(super) enum RecordValue {
    Bytes { content_type: String, bytes: Vec<u8> },
    Number(i64),
    Members(Vec<String>),
    Flag(bool),
    EmptyMap,
}

impl ExportLine {
    pub(super) fn of_key(key: &[u8]) -> ExportLine {
        let text = str::from_utf8(key).ok().map(String::from);
        ExportLine { key64: text.is_none().then(|| key64(key)), key: text, ..ExportLine::default() }
    }

    pub(super) fn key_bytes(&self) -> Result<Vec<u8>, String> {
        match (&self.key, &self.key64) {
            (Some(text), None) => Ok(text.clone().into_bytes()),
            (None, Some(text)) => from_key64(text).ok_or_else(|| "`key64` is not base64url".into()),
            _ => Err("expected either `key` or `key64`".into()),
        }
    }

    /// Returns the line with these bytes, in the most readable form that keeps all of them.
    pub(super) fn with_bytes(mut self, content_type: &str, bytes: &[u8]) -> ExportLine {
        self.content_type = self.path.is_empty().then(|| content_type.into());
        let escapes = || bytes.iter().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count();
        match Embedded::of(Some(content_type), bytes) {
            Embedded::Json(json) if json.get().len() == bytes.len() && !json.get().contains(['\n', '\r']) => {
                self.value = Some(json.to_owned());
            }
            Embedded::Bytes { base64 } => self.base64 = Some(base64),
            _ if bytes.len() + 5 * escapes() > VALUE_BYTES_MAX => {
                self.base64 = Some(BASE64_STANDARD.encode(bytes));
            }
            Embedded::Text(text) if !is_json(content_type) => self.value = Some(raw(&text)),
            _ => self.text = Some(String::from_utf8_lossy(bytes).into_owned()),
        }
        self
    }

    /// Checks the line, and returns its record.
    pub(super) fn into_record(mut self, line: u64) -> Result<Record, String> {
        let key = Key::new(&self.key_bytes()?).map_err(|error| error.to_string())?;
        let fields: Result<Vec<_>, _> = self.path.iter().map(|name| Field::new(name)).collect();
        fields.and_then(Path::new).map_err(|error| format!("invalid `path`: {error}"))?;
        let name = self.kind.take().ok_or("`type` is missing")?;
        let kind = Type::named(&name).ok_or_else(|| format!("unknown type `{name}`"))?;
        let content = match kind {
            Type::Register | Type::Multi => self.take_bytes()?,
            _ if self.text.is_some() || self.base64.is_some() || self.content_type.is_some() => {
                return Err(format!("a {name} has no `text`, `base64` or `content_type`"));
            }
            _ => typed_value(kind, self.value.as_deref().ok_or("`value` is missing")?.get())?,
        };
        if self.expires_at.is_some_and(|time| time > now_ms() / 1_000 + 36_500 * 86_400) {
            return Err("`expires_at` is over 100 years ahead: expected seconds since 1970".into());
        }
        let ExportLine { path, expires_at, conflict: is_conflict, leased: is_leased, item: is_item, .. } =
            self;
        Ok(Record { line, key, path, kind: Some(kind), content, expires_at, is_conflict, is_leased, is_item })
    }

    fn take_bytes(&mut self) -> Result<RecordValue, String> {
        let content_type = self.content_type.take().unwrap_or_else(|| JSON.into());
        ContentType::new(&content_type).map_err(|error| error.to_string())?;
        let bytes = match (self.value.take(), self.text.take(), self.base64.take()) {
            (Some(value), None, None) => {
                bytes_of(&content_type, &value).ok_or("`value` must be a string for this content type")?
            }
            (None, Some(text), None) => text.into_bytes(),
            (None, None, Some(text)) => BASE64_STANDARD.decode(text).map_err(|_| "`base64` is invalid")?,
            _ => return Err("expected one of `value`, `text` and `base64`".into()),
        };
        if !self.path.is_empty() && (content_type != JSON || in_batch(JSON, &bytes).is_none()) {
            return Err("the value of a field must be JSON".into());
        }
        sized(content_type, bytes)
    }
}

impl Record {
    /// Creates the record for a JSON value of the user's file.
    pub(super) fn of_json(line: u64, key: &str, bytes: Vec<u8>) -> Result<Record, String> {
        Ok(Record {
            line,
            key: Key::new(key.as_bytes()).map_err(|error| error.to_string())?,
            path: Vec::new(),
            kind: None,
            content: sized(JSON.into(), bytes)?,
            expires_at: None,
            is_conflict: false,
            is_leased: false,
            is_item: false,
        })
    }

    /// True if `next` has more of the same key: members, siblings or fields.
    pub(super) fn goes_on_in(&self, next: &Record) -> bool {
        let are_fields = !self.path.is_empty() && !next.path.is_empty();
        let are_parts = self.path == next.path && self.kind == next.kind && self.has_parts();
        self.key == next.key && (are_fields || are_parts)
    }

    /// True if the value may have several records.
    pub(super) fn has_parts(&self) -> bool {
        matches!(self.kind, Some(Type::Set | Type::Multi))
    }
}

/// Returns the value of a `put` in a batch, or `None` if a batch cannot carry exactly these bytes.
pub(super) fn in_batch(content_type: &str, bytes: &[u8]) -> Option<String> {
    match Embedded::of(Some(content_type), bytes) {
        Embedded::Json(json) => {
            (json.get().len() == bytes.len() && depth(json.get()) < DEPTH_MAX).then(|| json.get().into())
        }
        _ if is_json(content_type) => None,
        other => Some(raw(&other).get().into()),
    }
}

/// Divides members into parts that fit into a request.
pub(super) fn parts(mut members: &[String]) -> impl Iterator<Item = &[String]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |member: &&String| {
            bytes += member.len();
            bytes <= MEMBERS_MAX.1
        };
        let count = members.iter().take(MEMBERS_MAX.0).take_while(fits).count();
        members.split_off(..count.max(1))
    })
}

pub(super) fn raw(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    to_raw_value(value).expect("plain data can be written")
}

/// Returns the milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

fn is_json(content_type: &str) -> bool {
    matches!(Embedded::of(Some(content_type), b"0"), Embedded::Json(_))
}

fn sized(content_type: String, bytes: Vec<u8>) -> Result<RecordValue, String> {
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(format!("the value has {} bytes: no node takes more than 8 MiB", bytes.len()));
    }
    Ok(RecordValue::Bytes { content_type, bytes })
}

fn typed_value(kind: Type, json: &str) -> Result<RecordValue, String> {
    let expected = |what| format!("the value of a {} must be {what}", kind.as_str());
    match kind {
        Type::Set => {
            let members: Vec<String> =
                serde_json::from_str(json).map_err(|_| expected("a list of strings"))?;
            members.iter().try_for_each(|it| Member::new(it).map(drop)).map_err(|error| error.to_string())?;
            Ok(RecordValue::Members(members))
        }
        Type::Flag => json.parse().map(RecordValue::Flag).map_err(|_| expected("true or false")),
        Type::Map if json == "{}" => Ok(RecordValue::EmptyMap),
        Type::Map => Err(expected("{}: each field has a line with its `path`")),
        _ => json.parse().map(RecordValue::Number).map_err(|_| expected("a 64-bit integer")),
    }
}

/// Deserializes a field that may be missing. The JSON `null` is a value.
pub(super) fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

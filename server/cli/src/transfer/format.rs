//! The records that an import or a restore makes of all its formats.

use super::clock::now_ms;
use crate::elements::restored;
use crate::http::{field, member};
use crate::line::{ExportLine, raw};
use crate::saved_stream;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use meridian_api::elements::{ListItem, StreamEntry, StreamPage};
use meridian_api::kv::{key_path, with_parameter};
use meridian_api::name::from_text;
use meridian_api::sorted::ScoredMember;
use meridian_api::value::{DEPTH_MAX, Embedded, bytes_of, depth, is_json};
use meridian_client::Code;
use meridian_core::base::name::{Bucket, ContentType, Key, MEMBER_BYTES_MAX};
use meridian_core::base::path::Path;
use meridian_core::causal::cell::{Type, VALUE_BYTES_MAX};
use meridian_core::types::document::check_places;
use meridian_core::value::json::Json;
use serde_json::value::RawValue;

/// Version of the format.
pub(super) const FORMAT_VERSION: u64 = 1;
/// Content type of records that name none.
pub(super) const JSON: &str = "application/json";
/// Maximum size of a record in a file: the largest value in base64 fits. A larger one is an error.
pub(super) const RECORD_BYTES_MAX: usize = 12 << 20;
/// Bytes that count for a strong key beside its names and its value. Its row has two more.
const STRONG_KEY_BYTES: usize = meridian_core::strong::KEY_BYTES as usize + 2;
/// Number of members, and their bytes, after which a set goes on in the next line or operation.
pub(super) const MEMBERS_MAX: (usize, usize) = (1_000, 256 << 10);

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
    /// Milliseconds since 1970.
    pub(super) expires_at_ms: Option<u64>,
    pub(super) is_conflict: bool,
    pub(super) is_leased: bool,
    pub(super) is_item: bool,
    /// Number of times that an item was taken, if it keeps its name.
    pub(super) attempts: Option<u64>,
}

/// The value in a record.
#[derive(Debug)]
pub(super) enum RecordValue {
    Bytes {
        content_type: String,
        bytes: Vec<u8>,
    },
    Number(i64),
    Members(Vec<String>),
    Scores(Vec<ScoredMember>),
    Items(Vec<ListItem>),
    Entries(StreamPage),
    /// The JSON of a HyperLogLog.
    Registers(String),
    /// The parts of a JSON document, each with its path. One write can store each.
    Document(Vec<(Vec<String>, Json)>),
    Flag(bool),
    EmptyMap,
}

/// The reason why a file gives no record. It names the line.
pub(super) enum Unread {
    /// The record is invalid. The next one can be read.
    Invalid(String),
    /// The rest of the file cannot be read.
    Broken(String),
}

impl From<String> for Unread {
    fn from(cause: String) -> Unread {
        Unread::Broken(cause)
    }
}

impl From<Unread> for String {
    fn from((Unread::Invalid(cause) | Unread::Broken(cause)): Unread) -> String {
        cause
    }
}

impl Record {
    /// Checks a line of an export or a backup, and returns its record.
    pub(super) fn of_line(mut given: ExportLine, line: u64) -> Result<Record, String> {
        let key = Key::new(&given.key_bytes()?).map_err(|error| error.to_string())?;
        let fields: Result<Vec<_>, _> = given.path.iter().map(|name| field(name)).collect();
        fields.and_then(Path::new).map_err(|error| format!("invalid `path`: {error}"))?;
        let name = given.kind.take().ok_or("`type` is missing")?;
        let kind = Type::named(&name).ok_or_else(|| format!("unknown type `{name}`"))?;
        let content = match kind {
            _ if kind.is_flat() && kind != Type::Json && !given.path.is_empty() => {
                return Err(format!("a field cannot have the type {name}"));
            }
            Type::Register | Type::Multi => take_bytes(&mut given)?,
            _ if given.text.is_some() || given.base64.is_some() || given.content_type.is_some() => {
                return Err(format!("a {name} has no `text`, `base64` or `content_type`"));
            }
            Type::Json => document(&given.path, given.value.as_deref().ok_or("`value` is missing")?.get())?,
            _ => typed_value(kind, given.value.as_deref().ok_or("`value` is missing")?.get())?,
        };
        if kind == Type::Bounded && given.expires_at.or(given.expires_at_ms).is_some() {
            return Err("a bounded counter does not expire".into());
        }
        if given.expires_at.is_some_and(|time| time > now_ms() / 1_000 + 36_500 * 86_400) {
            return Err("`expires_at` is over 100 years ahead: expected seconds since 1970".into());
        }
        let expires_at_ms = given.expires_at_ms.or(given.expires_at.map(|time| time * 1_000));
        let ExportLine { path, conflict: is_conflict, leased: is_leased, item: is_item, attempts, .. } =
            given;
        Ok(Record {
            line,
            key,
            path,
            kind: Some(kind),
            content,
            expires_at_ms,
            is_conflict,
            is_leased,
            is_item,
            attempts,
        })
    }

    /// Creates the record for a JSON value of the user's file.
    pub(super) fn of_json(line: u64, key: &str, bytes: Vec<u8>) -> Result<Record, String> {
        Ok(Record {
            line,
            key: Key::new(key.as_bytes()).map_err(|error| error.to_string())?,
            path: Vec::new(),
            kind: None,
            content: sized(JSON.into(), bytes)?,
            expires_at_ms: None,
            is_conflict: false,
            is_leased: false,
            is_item: false,
            attempts: None,
        })
    }

    /// Turns a record of the user's file into a document, and also a register of an export that
    /// holds a JSON object or array. Other records stay as they are.
    pub(super) fn into_document(self) -> Result<Record, String> {
        let RecordValue::Bytes { bytes, .. } = &self.content else { return Ok(self) };
        let is_register = self.kind == Some(Type::Register) && self.path.is_empty();
        // The content type says nothing: curl sends JSON as a form, and `meridian put` as text.
        let has_places = || bytes.trim_ascii_start().first().is_some_and(|first| b"{[".contains(first));
        let is_valid = || serde_json::from_slice::<&RawValue>(bytes).is_ok();
        if self.kind.is_some() && !(is_register && has_places() && is_valid()) {
            return Ok(self);
        }
        let content = document(&[], &String::from_utf8_lossy(bytes))?;
        Ok(Record { kind: Some(Type::Json), content, ..self })
    }

    /// True if `next` has more of the same key: members, siblings or fields.
    pub(super) fn goes_on_in(&self, next: &Record) -> bool {
        let are_fields = !self.path.is_empty() && !next.path.is_empty();
        let are_parts = self.path == next.path && self.kind == next.kind && self.has_parts();
        self.key == next.key && (are_fields || are_parts)
    }

    /// Returns the bytes that count for a node's limit of values.
    pub(super) fn value_bytes(&self) -> usize {
        match &self.content {
            RecordValue::Bytes { bytes, .. } => bytes.len(),
            RecordValue::Scores(members) => {
                let lengths = members.iter().map(|it| from_text(&it.member).len());
                lengths.filter(|bytes| *bytes > MEMBER_BYTES_MAX).max().unwrap_or(0)
            }
            RecordValue::Items(items) => {
                items.iter().filter_map(ListItem::bytes).map(|it| it.len()).max().unwrap_or(0)
            }
            RecordValue::Entries(page) => page.entries.iter().map(entry_bytes).max().unwrap_or(0),
            RecordValue::Document(parts) => {
                parts.iter().map(|(_, part)| part.as_str().len()).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Returns the bytes that the record counts as a strong key, without the name of its bucket.
    pub(super) fn strong_bytes(&self) -> u64 {
        let RecordValue::Bytes { content_type, bytes } = &self.content else { return 0 };
        (STRONG_KEY_BYTES + self.key.as_bytes().len() + content_type.len() + bytes.len()) as u64
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expires_at_ms.is_some_and(|time| time <= now_ms())
    }

    /// True if the value may have several records.
    pub(super) fn has_parts(&self) -> bool {
        matches!(self.kind, Some(Type::Set | Type::Multi | Type::Sorted | Type::List | Type::Stream))
    }
}

/// Returns the path that reads a key or a field, as one type if `kind` names it.
pub(super) fn value_path(bucket: &Bucket, key: &[u8], kind: Option<&str>, fields: &[String]) -> String {
    let mut path = key_path(bucket.as_str(), key);
    if let Some(kind) = kind {
        path = with_parameter(&path, "type", kind);
    }
    let names = fields.iter().map(|name| format!("/{}", name.replace('~', "~0").replace('/', "~1")));
    let pointer: String = names.collect();
    if pointer.is_empty() { path } else { with_parameter(&path, "path", &pointer) }
}

/// True for the error of such a read if the key or field is gone, or lacks the type.
pub(super) fn is_absent(code: Code) -> bool {
    matches!(code, Code::KeyNotFound | Code::FieldNotFound | Code::WrongType)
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

/// Returns the fields of a `set` operation with a value that [`Record::of_line`] has checked.
pub(super) fn set_fields(content_type: &str, bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let named = format!(r#""op":"set","content_type":{}"#, raw(content_type));
    if content_type == JSON {
        format!(r#""op":"set","value":{text}"#)
    } else if is_json(content_type) {
        format!(r#"{named},"value":{text}"#)
    } else {
        // Escapes could make a string six times as long.
        format!(r#"{named},"value":{{"base64":"{}"}}"#, BASE64_STANDARD.encode(bytes))
    }
}

/// Returns the bytes that an entry counts as a value.
pub(super) fn entry_bytes(entry: &StreamEntry) -> usize {
    saved_stream::stored(&entry.fields).map_or(0, |fields| fields.as_bytes().len())
}

/// Divides members into parts that fit into a request.
pub(super) fn parts<T>(mut members: &[T], bytes_of: fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |member: &&T| {
            bytes += bytes_of(member);
            bytes <= MEMBERS_MAX.1
        };
        let count = members.iter().take(MEMBERS_MAX.0).take_while(fits).count();
        members.split_off(..count.max(1))
    })
}

fn take_bytes(line: &mut ExportLine) -> Result<RecordValue, String> {
    let content_type = line.content_type.take().unwrap_or_else(|| JSON.into());
    ContentType::new(&content_type).map_err(|error| error.to_string())?;
    let bytes = match (line.value.take(), line.text.take(), line.base64.take()) {
        (Some(value), None, None) => {
            bytes_of(&content_type, &value).ok_or("`value` must be a string for this content type")?
        }
        (None, Some(text), None) => text.into_bytes(),
        (None, None, Some(text)) => BASE64_STANDARD.decode(text).map_err(|_| "`base64` is invalid")?,
        _ => return Err("expected one of `value`, `text` and `base64`".into()),
    };
    if !line.path.is_empty() && is_json(&content_type) && in_batch(&content_type, &bytes).is_none() {
        return Err("the value of a field must be JSON, or have another `content_type`".into());
    }
    sized(content_type, bytes)
}

fn sized(content_type: String, bytes: Vec<u8>) -> Result<RecordValue, String> {
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(format!("the value has {} bytes: no node takes more than 8 MiB", bytes.len()));
    }
    Ok(RecordValue::Bytes { content_type, bytes })
}

fn document(path: &[String], json: &str) -> Result<RecordValue, String> {
    let value = Json::parse(json.as_bytes()).map_err(|error| error.to_string())?;
    let names = path.iter().map(|name| String::from_utf8(from_text(name).into()));
    let names: Vec<String> = names.collect::<Result<_, _>>().or(Err("the names in a json must be text"))?;
    check_places(&names, &value).map_err(|refusal| refusal.to_string())?;
    let fits = |part: &Json| part.field_count() <= MEMBERS_MAX.0 && part.as_str().len() <= MEMBERS_MAX.1;
    Ok(RecordValue::Document(value.divided(names, &fits)))
}

fn typed_value(kind: Type, json: &str) -> Result<RecordValue, String> {
    let expected = |what| format!("the value of a {} must be {what}", kind.as_str());
    match kind {
        Type::Set => {
            let members: Vec<String> =
                serde_json::from_str(json).map_err(|_| expected("a list of strings"))?;
            members.iter().try_for_each(|it| member(it).map(drop)).map_err(|error| error.to_string())?;
            Ok(RecordValue::Members(members))
        }
        Type::Sorted => {
            let members = serde_json::from_str(json).ok();
            let is_valid =
                |it: &ScoredMember| !it.member.is_empty() && from_text(&it.member).len() <= VALUE_BYTES_MAX;
            let members = members.filter(|members: &Vec<_>| members.iter().all(is_valid));
            members
                .map(RecordValue::Scores)
                .ok_or_else(|| expected(r#"a list like [{"member":"a","score":1.5}]"#))
        }
        Type::List | Type::Stream | Type::Distinct => {
            if restored(kind, json)?.element_values().any(|value| value.len() > VALUE_BYTES_MAX) {
                return Err("an item or entry has more than 8 MiB: no node takes that".into());
            }
            let checked = "the value was parsed before";
            Ok(match kind {
                Type::List => RecordValue::Items(serde_json::from_str(json).expect(checked)),
                Type::Stream => RecordValue::Entries(saved_stream::decode(json).expect(checked)),
                _ => RecordValue::Registers(json.into()),
            })
        }
        Type::Bounded => {
            let value = json.parse().ok().filter(|value| *value >= 0);
            value.map(RecordValue::Number).ok_or_else(|| expected("a 64-bit integer that is not negative"))
        }
        Type::Flag => json.parse().map(RecordValue::Flag).map_err(|_| expected("true or false")),
        Type::Map if json == "{}" => Ok(RecordValue::EmptyMap),
        Type::Map => Err(expected("{}: each field has a line with its `path`")),
        _ => json.parse().map(RecordValue::Number).map_err(|_| expected("a 64-bit integer")),
    }
}

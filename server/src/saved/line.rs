//! The JSON lines of exports and backups. `docs/reference/formats.md` describes them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use meridian_api::kv::{from_key64, key64};
use meridian_api::value::{Embedded, is_json};
use meridian_core::causal::cell::VALUE_BYTES_MAX;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::ops::Not;

/// A line of an export or of a backup. Fields that do not apply are left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BackupLine"))]
#[serde(default, deny_unknown_fields)]
pub struct ExportLine {
    /// The version of the format, in the first line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meridian_export: Option<u64>,
    /// The number of records, in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete: Option<u64>,
    /// In a backup, the reason why a node ends a part early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// In a backup, the bucket of the lines that follow, or of `policy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// In a backup, the policy of `bucket`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Box<RawValue>>,
    /// In a backup, true if the cluster serves Redis.
    #[serde(skip_serializing_if = "Not::not")]
    pub redis: bool,
    /// In a backup, an access token as it is stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Box<RawValue>>,
    /// In a backup, the revision of the strong keys that follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The names of a field in a map.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// The type of the key or field.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The value as JSON.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    pub value: Option<Box<RawValue>>,
    /// The bytes of a value that `value` cannot show exactly, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The bytes of a value that is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The content type of a register or `multi`. A field with JSON has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// In a backup, milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// True for a further type of a key or field that has several.
    #[serde(skip_serializing_if = "Not::not")]
    pub conflict: bool,
    /// True for a strong key with a lease.
    #[serde(skip_serializing_if = "Not::not")]
    pub leased: bool,
    /// True for an item of a queue.
    #[serde(skip_serializing_if = "Not::not")]
    pub item: bool,
    /// In a backup, the number of times that the item was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
    /// Among the changes of a part, true for a key that does not exist.
    #[serde(skip_serializing_if = "Not::not")]
    pub deleted: bool,
}

impl ExportLine {
    /// Creates a line with a key.
    pub fn of_key(key: &[u8]) -> ExportLine {
        let text = str::from_utf8(key).ok().map(String::from);
        ExportLine { key64: text.is_none().then(|| key64(key)), key: text, ..ExportLine::default() }
    }

    /// True if the line has a field that only backups have.
    pub fn is_of_backup(&self) -> bool {
        self.error.is_some()
            || self.redis
            || self.deleted
            || self.bucket.is_some()
            || self.policy.as_ref().or(self.token.as_ref()).is_some()
            || self.revision.or(self.expires_at_ms).or(self.attempts).is_some()
    }

    /// Returns the key, or the reason why the line has none.
    pub fn key_bytes(&self) -> Result<Vec<u8>, String> {
        match (&self.key, &self.key64) {
            (Some(text), None) => Ok(text.clone().into_bytes()),
            (None, Some(text)) => from_key64(text).ok_or_else(|| "`key64` is not base64url".into()),
            _ => Err("expected either `key` or `key64`".into()),
        }
    }

    /// Returns the line with these bytes, in the most readable form that keeps all of them.
    pub fn with_bytes(mut self, content_type: &str, bytes: &[u8]) -> ExportLine {
        self.content_type =
            (self.path.is_empty() || content_type != "application/json").then(|| content_type.into());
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
}

/// Returns a value as JSON.
pub fn raw(value: &(impl Serialize + ?Sized)) -> Box<RawValue> {
    to_raw_value(value).expect("plain data can be written")
}

/// Deserializes a field that may be missing. The JSON `null` is a value.
pub fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

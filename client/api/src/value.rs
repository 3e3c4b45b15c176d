//! Register values inside JSON answers.
//!
//! - Valid JSON with a JSON content type is embedded as it is, with all digits of its numbers.
//! - Other UTF-8 becomes a string, and other bytes become `{"base64":"…"}`.
//!
//! The answer also contains the content type, which tells a JSON string from a text.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Maximum nesting depth of embedded JSON. Deeper JSON becomes a string.
pub const DEPTH_MAX: usize = 128;

/// A value inside a JSON answer.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Embedded<'a> {
    /// JSON, embedded as it is.
    Json(&'a RawValue),
    /// Text, or JSON that is invalid or too deep.
    Text(&'a str),
    /// Other bytes.
    Bytes {
        /// The bytes in the standard alphabet with padding.
        base64: String,
    },
}

impl<'a> Embedded<'a> {
    /// Converts bytes with this content type. Without a content type they are not JSON.
    pub fn of(content_type: Option<&str>, bytes: &'a [u8]) -> Self {
        let Ok(text) = str::from_utf8(bytes) else {
            return Embedded::Bytes { base64: BASE64_STANDARD.encode(bytes) };
        };
        if !content_type.is_some_and(is_json) || depth(text) > DEPTH_MAX {
            return Embedded::Text(text);
        }
        serde_json::from_str(text).map_or(Embedded::Text(text), Embedded::Json)
    }
}

/// Returns the bytes that [`Embedded::of`] shows as `json` for this content type, or `None` if it
/// shows no bytes like this. Invalid JSON with a JSON content type is not recognized.
pub fn bytes_of(content_type: &str, json: &RawValue) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    #[serde(untagged, deny_unknown_fields)]
    enum Shown {
        Text(String),
        Bytes { base64: String },
    }
    if is_json(content_type) {
        return Some(json.get().into());
    }
    match serde_json::from_str(json.get()).ok()? {
        Shown::Text(text) => Some(text.into_bytes()),
        Shown::Bytes { base64 } => BASE64_STANDARD.decode(base64).ok(),
    }
}

/// True if [`bytes_of`] returns the value again after it was embedded. Only JSON that is invalid or
/// too deep is lost.
pub fn is_embeddable(content_type: &str, bytes: &[u8]) -> bool {
    !is_json(content_type) || matches!(Embedded::of(Some(content_type), bytes), Embedded::Json(_))
}

/// True for a content type of JSON.
pub fn is_json(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    essence == "application/json" || essence.ends_with("+json")
}

/// Returns the nesting depth of arrays and objects. The text need not be valid JSON.
pub fn depth(json: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut quoted = false;
    let mut escaped = false;
    for byte in json.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => quoted = !quoted,
            b'[' | b'{' if !quoted => depth += 1,
            b']' | b'}' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_in_strings_do_not_count_as_depth() {
        for (json, deep) in
            [("1", 0), ("[]", 1), ("[[],{\"a\":[1]}]", 3), (r#"["[[\"[{"]"#, 1), (r#"{"\\":[]}"#, 2)]
        {
            assert_eq!(depth(json), deep, "{json}");
        }
    }

    #[test]
    fn content_types_of_json_are_recognized() {
        for json in ["application/json", "Application/JSON; charset=utf-8", "application/problem+json"] {
            assert!(is_json(json), "{json}");
        }
        for other in ["text/plain", "application/jsonp", "application/json-seq", ""] {
            assert!(!is_json(other), "{other}");
        }
    }

    #[test]
    fn embedded_bytes_are_read_back() {
        for (content_type, bytes) in [
            ("application/json", &b"{\"base64\": \"\"}"[..]),
            ("text/plain", b"[1]"),
            ("text/plain", b""),
            ("image/png", b"\xff"),
        ] {
            let shown = serde_json::value::to_raw_value(&Embedded::of(Some(content_type), bytes));
            assert_eq!(bytes_of(content_type, &shown.expect("plain data")).as_deref(), Some(bytes));
        }
        for other in ["5", "null", "[]", "{}", r#"{"base64":"?"}"#, r#"{"base64":"","a":1}"#] {
            let other: &RawValue = serde_json::from_str(other).expect("JSON");
            assert_eq!(bytes_of("text/plain", other), None, "{other}");
        }
    }

    #[test]
    fn only_valid_json_of_limited_depth_is_embedded() {
        let shown = |bytes: &[u8], content_type: &str| {
            serde_json::to_string(&Embedded::of(Some(content_type), bytes))
                .expect("a value can be serialized")
        };
        assert_eq!(shown(b" {\"n\": 1.00e2}\n", "application/json"), "{\"n\": 1.00e2}");
        assert_eq!(shown(b"12345678901234567890123", "application/json"), "12345678901234567890123");
        assert_eq!(shown(b"{\"n\":1}", "text/plain"), "\"{\\\"n\\\":1}\"");
        assert_eq!(shown(b"{broken", "application/json"), "\"{broken\"");
        assert_eq!(shown(b"1 2", "application/json"), "\"1 2\"");
        assert_eq!(shown(b"", "application/json"), "\"\"");
        assert_eq!(shown(b"\xff", "application/json"), "{\"base64\":\"/w==\"}");
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert_eq!(shown(nested(128).as_bytes(), "application/json"), nested(128));
        assert_eq!(shown(nested(129).as_bytes(), "application/json"), format!("\"{}\"", nested(129)));
        assert!(
            matches!(Embedded::of(None, b"1"), Embedded::Text("1")),
            "without a content type it is not JSON"
        );
    }
}

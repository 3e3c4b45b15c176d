//! The paths of keys and buckets.
//!
//! - The key is the rest of the path, percent-encoded except for `/` and the characters that RFC
//!   3986 calls unreserved.
//! - Some keys cannot be part of a path and are sent as base64url: empty keys, keys that are not
//!   UTF-8, and keys with a segment `.` or `..`, which browsers, curl and the `url` crate remove
//!   before they send, percent-encoded or not.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const KEY64_DECODER: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The path before the bucket of a key.
pub const ROOT: &str = "/v1/kv/";
/// The path before the bucket of a key that is inspected on every replica.
pub const INSPECT_ROOT: &str = "/v1/inspect/";
/// The path before the bucket whose keys are watched.
pub const WATCH_ROOT: &str = "/v1/watch/";
/// The path before the bucket in which a prefix is deleted.
pub const DELETE_ROOT: &str = "/v1/delete/";
/// The path of all buckets that hold keys.
pub const CONTENTS: &str = "/v1/kv";
/// The path of all policies. The policy of one bucket is below it.
pub const BUCKETS: &str = "/v1/buckets";
/// The query parameter for a key in base64url without padding.
pub const KEY64: &str = "key64";

/// The characters to encode in a segment: all except `A-Z a-z 0-9 - . _ ~`.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters to encode in a key. A key can have several segments.
const KEY: &AsciiSet = &SEGMENT.remove(b'/');

/// Returns the path of a key, with a query if needed: `/v1/kv/users/42`, `/v1/kv/users?key64=Li4`.
pub fn key_path(bucket: &str, key: &[u8]) -> String {
    path_under(ROOT, bucket, key)
}

/// Returns the path to inspect a key on every replica: `/v1/inspect/users/42`.
pub fn inspect_path(bucket: &str, key: &[u8]) -> String {
    path_under(INSPECT_ROOT, bucket, key)
}

/// Returns the path to list the keys of a bucket: `/v1/kv/users`.
pub fn bucket_path(bucket: &str) -> String {
    format!("{ROOT}{}", encoded(bucket))
}

/// Returns the path to watch the keys of a bucket: `/v1/watch/users`.
pub fn watch_path(bucket: &str) -> String {
    format!("{WATCH_ROOT}{}", encoded(bucket))
}

/// Returns the path to delete a prefix in a bucket: `/v1/delete/users`.
pub fn deletion_path(bucket: &str) -> String {
    format!("{DELETE_ROOT}{}", encoded(bucket))
}

/// Returns the path of a bucket's policy: `/v1/buckets/users`.
pub fn policy_path(bucket: &str) -> String {
    format!("{BUCKETS}/{}", encoded(bucket))
}

fn path_under(root: &str, bucket: &str, key: &[u8]) -> String {
    let bucket = encoded(bucket);
    match str::from_utf8(key) {
        Ok(key) if can_be_part_of_a_path(key) => format!("{root}{bucket}/{}", utf8_percent_encode(key, KEY)),
        _ => format!("{root}{bucket}?{KEY64}={}", key64(key)),
    }
}

/// Adds a query parameter to a path.
pub fn with_parameter(path: &str, name: &str, value: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}{name}={}", encoded(value))
}

/// Splits the path of a key, with its query, into the bucket and the parameters. The first
/// parameter is the key: `key`, or [`KEY64`]. Returns `None` for other paths.
pub fn split_key_path(path: &str) -> Option<(String, Vec<(String, String)>)> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let path = path.strip_prefix(ROOT)?;
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let key = (!key.is_empty()).then(|| ("key".to_owned(), decoded(key)));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let parameters = pairs.map(|(name, value)| (name.to_owned(), decoded(value)));
    let parameters: Vec<_> = key.into_iter().chain(parameters).collect();
    let has_key = parameters.first().is_some_and(|(name, _)| name == "key" || name == KEY64);
    has_key.then(|| (decoded(bucket), parameters))
}

/// Encodes a key in base64url without padding.
pub fn key64(key: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(key)
}

/// Decodes a key in base64url, with or without padding. Returns `None` if it is not base64url.
pub fn from_key64(text: &str) -> Option<Vec<u8>> {
    KEY64_DECODER.decode(text).ok()
}

fn can_be_part_of_a_path(key: &str) -> bool {
    !key.is_empty() && !key.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_rest_of_the_path() {
        assert_eq!(key_path("users", b"42"), "/v1/kv/users/42");
        assert_eq!(key_path("users", b"42/tags"), "/v1/kv/users/42/tags");
        assert_eq!(key_path("b", b"/a//b/"), "/v1/kv/b//a//b/");
        assert_eq!(key_path("b", b"-._~aZ9"), "/v1/kv/b/-._~aZ9");
    }

    #[test]
    fn characters_with_a_meaning_in_paths_are_encoded() {
        assert_eq!(key_path("b", b"a b?c#d%e+f"), "/v1/kv/b/a%20b%3Fc%23d%25e%2Bf");
        assert_eq!(key_path("b", b"%2e%2e/x"), "/v1/kv/b/%252e%252e/x");
        assert_eq!(key_path("b", b"\n\0"), "/v1/kv/b/%0A%00");
        assert_eq!(key_path("b", "ü".as_bytes()), "/v1/kv/b/%C3%BC");
    }

    #[test]
    fn a_key_that_cannot_be_part_of_a_path_is_sent_as_base64url() {
        assert_eq!(key_path("b", b".."), "/v1/kv/b?key64=Li4");
        assert_eq!(key_path("b", b"a/./c"), "/v1/kv/b?key64=YS8uL2M");
        assert_eq!(key_path("b", b"a/.."), "/v1/kv/b?key64=YS8uLg");
        assert_eq!(key_path("b", b"\xff\xfe"), "/v1/kv/b?key64=__4");
        assert_eq!(key_path("b", b""), "/v1/kv/b?key64=");
        assert_eq!(key_path("b", b".../.a/a."), "/v1/kv/b/.../.a/a.");
    }

    #[test]
    fn the_path_for_inspection_names_the_key_in_the_same_way() {
        assert_eq!(inspect_path("users", b"42/a b"), "/v1/inspect/users/42/a%20b");
        assert_eq!(inspect_path("b", b".."), "/v1/inspect/b?key64=Li4");
    }

    #[test]
    fn a_bucket_has_one_path_for_its_keys_and_one_for_its_policy() {
        assert_eq!(
            (bucket_path("users"), policy_path("users")),
            ("/v1/kv/users".into(), "/v1/buckets/users".into())
        );
        assert_eq!(bucket_path("a/b"), "/v1/kv/a%2Fb");
    }

    #[test]
    fn the_path_of_a_key_is_split_again() {
        for (key, name, text) in
            [(&b"a b/{c}?"[..], "key", "a b/{c}?"), (b"..", KEY64, "Li4"), (b"", KEY64, "")]
        {
            let path = with_parameter(&key_path("users", key), "path", "/a&b");
            let parameters =
                [(name, text), ("path", "/a&b")].map(|(name, value)| (name.into(), value.into()));
            assert_eq!(split_key_path(&path), Some(("users".into(), parameters.into())), "{path}");
        }
        for other in ["/v1/cluster", "/v1/kv/users", "/v1/kv/users?limit=5", "/v1/inspect/users/42"] {
            assert_eq!(split_key_path(other), None, "{other}");
        }
    }

    #[test]
    fn parameters_are_appended() {
        assert_eq!(with_parameter("/v1/kv/b/k", "type", "set-rw"), "/v1/kv/b/k?type=set-rw");
        assert_eq!(with_parameter("/v1/kv/b?key64=Li4", "type", "a&b"), "/v1/kv/b?key64=Li4&type=a%26b");
    }
}

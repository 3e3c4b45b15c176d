//! The header `Idempotency-Key`: a client may send a write with a key several times, to any nodes.
//!
//! A key's *name* is a hash of the whole key, and of the position in a batch. Format 8 took the
//! low half of a UUID and added the position. Receipts store the names, and all nodes must name a
//! request alike. So the time in the key selects the name, by the cluster's [`KeyRule`].

use super::answer::ApiError;
use super::parameters;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderName};
use hyper::http::request::Parts;
use meridian_api::error::Code;
use meridian_api::header;
use meridian_core::base::idempotency::{IdempotencyKey, KeyedRequest};
use meridian_core::base::version::KeyRule;
use uuid::Uuid;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(header::IDEMPOTENCY_KEY);
pub(super) const DUPLICATE: HeaderName = HeaderName::from_static(header::DUPLICATE);

/// Maximum number of characters after the time in a key that is no UUID.
const NAME_LEN_MAX: usize = 200;
/// Time from which a key must have a smaller unit than seconds: after the year 5000.
const WRONG_UNIT_FROM_MS: u64 = 100_000_000_000_000;

/// Returns the name of a request, if it has an `Idempotency-Key`.
///
/// # Errors
/// 400 if the key does not contain the time at which it was made.
pub(super) fn keyed(rule: KeyRule, parts: &Parts, body: &[u8]) -> Result<Option<KeyedRequest>, ApiError> {
    Ok(key(rule, parts)?.map(|key| {
        let content_type = parts.headers.get(CONTENT_TYPE).map(|value| value.as_bytes()).unwrap_or_default();
        KeyedRequest {
            key,
            body: hash(&parts.method, parts.uri.path(), parts.uri.query(), content_type, body),
        }
    }))
}

/// Like [`keyed`], without the hash of the request.
pub(super) fn key(rule: KeyRule, parts: &Parts) -> Result<Option<IdempotencyKey>, ApiError> {
    let mut keys = parts.headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(key) = keys.next() else { return Ok(None) };
    checked_key(rule, key.to_str().ok().filter(|_| keys.next().is_none())).map(Some)
}

/// Like [`key`], for the value of the header: `None` if it is no text, or is given twice.
pub(super) fn checked_key(rule: KeyRule, text: Option<&str>) -> Result<IdempotencyKey, ApiError> {
    let key = text.and_then(|text| parse(rule, text)).ok_or_else(|| {
        let detail = "the header Idempotency-Key must be given once, as a UUIDv7 or as SECONDS:NAME, with the \
                      seconds from 1970 to the first attempt and 1 to 200 printable characters. A random \
                      UUID needs the time before it, like `$(date +%s):$(uuidgen)`";
        ApiError::new(Code::IdempotencyKeyInvalid, detail)
    })?;
    if key.time_ms >= WRONG_UNIT_FROM_MS {
        let detail =
            "the time in the Idempotency-Key is too large: SECONDS:NAME takes seconds, not milliseconds";
        return Err(ApiError::new(Code::IdempotencyKeyInvalid, detail));
    }
    Ok(key)
}

/// Returns the name of an operation in a batch with a key.
pub(super) fn at_operation(rule: KeyRule, batch: KeyedRequest, position: usize) -> KeyedRequest {
    let IdempotencyKey { time_ms, name } = batch.key;
    let name = if rule.hashes(time_ms) && position > 0 {
        xxh3_64(&(u128::from(name) << 64 | position as u128).to_be_bytes())
    } else {
        name.wrapping_add(position as u64)
    };
    KeyedRequest { key: IdempotencyKey { time_ms, name }, ..batch }
}

fn parse(rule: KeyRule, text: &str) -> Option<IdempotencyKey> {
    let bare = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    if let Ok(uuid) = Uuid::try_parse(bare) {
        // The first 48 bits are the time in milliseconds.
        let time_ms = (uuid.as_u128() >> 80) as u64;
        let name = if rule.hashes(time_ms) { xxh3_64(uuid.as_bytes()) } else { uuid.as_u128() as u64 };
        return (uuid.get_version_num() == 7).then_some(IdempotencyKey { time_ms, name });
    }
    let (seconds, name) = bare.split_once(':')?;
    let is_valid = seconds.bytes().all(|byte| byte.is_ascii_digit())
        && (1..=NAME_LEN_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    let time_ms = seconds.parse::<u64>().ok()?.checked_mul(1_000)?;
    is_valid.then(|| IdempotencyKey { time_ms, name: xxh3_64(bare.as_bytes()) })
}

/// Hashes what a request does. It may be sent again with another level or session.
pub(super) fn hash(
    method: &Method,
    path: &str,
    query: Option<&str>,
    content_type: &[u8],
    body: &[u8],
) -> u32 {
    let mut hasher = Xxh3::new();
    let mut add = |part: &[u8]| {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    };
    add(method.as_str().as_bytes());
    add(path.as_bytes());
    for name in ["key64", "type", "overwrite", "ttl"] {
        add(&parameters::get(query, name).unwrap_or_default());
    }
    add(content_type);
    add(body);
    // Receipts store the hash, so it must stay the same for requests without this parameter.
    if let Some(initial_ttl) = parameters::get(query, "initial_ttl") {
        add(&initial_ttl);
    }
    hasher.digest() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const NEW: KeyRule = KeyRule::FROM_START;

    /// Returns the name of a key, and those of the first two operations of a batch with it.
    fn names(rule: KeyRule, text: &str) -> [u64; 3] {
        let keyed = KeyedRequest { key: parse(rule, text).unwrap(), body: 0 };
        [keyed, at_operation(rule, keyed, 0), at_operation(rule, keyed, 1)].map(|keyed| keyed.key.name)
    }

    #[test]
    fn keys_that_count_upwards_have_different_names_at_all_positions() {
        let keys = (0..64 * 64).map(|n| format!("0198c7f2-9c00-7{:03x}-8000-{:012x}", n / 64, n % 64));
        let names: BTreeSet<u64> = keys.flat_map(|key| names(NEW, &key).into_iter().skip(1)).collect();
        assert_eq!(names.len(), 64 * 64 * 2);
    }

    #[test]
    fn keys_of_format_8_keep_their_names() {
        let key = "0198c7f2-9c00-7000-8000-0123456789ab";
        let from = |hashed_from_ms| KeyRule { founded_ms: 0, hashed_from_ms };
        let low = 0x8000_0123_4567_89ab;
        for rule in [KeyRule::UNHEARD, from(0x0198_c7f2_9c01)] {
            assert_eq!(names(rule, key), [low, low, low + 1]);
        }
        let hashed = names(from(0x0198_c7f2_9c00), key);
        assert_eq!(hashed, names(NEW, key));
        assert_eq!(hashed[0], hashed[1], "a key that is used for a write and for a batch is noticed");
    }

    #[test]
    fn a_key_says_when_it_was_made() {
        let parse = |text: &str| parse(NEW, text);
        let time_ms = |text| parse(text).map(|key| key.time_ms);
        let uuid = "0198c7f2-9c00-7000-8000-0123456789ab";
        assert_eq!(time_ms(uuid), Some(0x0198_c7f2_9c00));
        assert_eq!(parse(&format!("\"{}\"", uuid.to_uppercase())), parse(uuid));
        assert_eq!(time_ms("1700000000:order 7"), Some(1_700_000_000_000));
        assert_ne!(parse("1700000000:a"), parse("1700000000:b"));
        let long = format!("1:{}", "x".repeat(201));
        for invalid in
            ["", "order-7", "1700000000:", "+1:a", "1:\t", &long, "0198c7f2-9c00-4000-8000-0123456789ab"]
        {
            assert_eq!(time_ms(invalid), None, "{invalid}");
        }
    }
}

//! One access token: its secret, its rights and its rate.

use super::denial::Denial;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meridian_api::error::Code;
use meridian_api::token::{ALL_BUCKETS, Allow, ListedToken, NewToken, Rights};
use meridian_api::{strong, ttl};
use meridian_core::base::expiry::{ClusterTime, TTL_MS_MAX};
use meridian_core::base::name::{Bucket, KEY_BYTES_MAX};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};

/// The first words of the error for a request beyond a token's rate.
pub const RATE_USED_UP: &str = "the rate of the token";
pub use meridian_api::token::SECRET_PREFIX;

/// Maximum length of a token's name, in bytes. A longer one is 400 `invalid_parameter`.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of buckets of a token. More is 400 `invalid_parameter`.
const BUCKETS_MAX: usize = 32;
/// Maximum `--rate` of a token, in requests a second at each node. Requests beyond a token's rate
/// are 429 `rate_limited`.
const RATE_MAX: u32 = 1_000_000;
const SECOND_NS: u64 = 1_000_000_000;

/// The SHA-256 hash of a secret. A secret has 256 random bits, so a slow hash would add nothing.
/// The time of a comparison of hashes says nothing about the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(description = "The SHA-256 hash of the secret."))]
pub(super) struct SecretHash(pub(super) [u8; 32]);

impl SecretHash {
    pub(super) fn of(secret: &[u8]) -> SecretHash {
        SecretHash(digest(&SHA256, secret).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

/// Returns a new secret.
pub(super) fn draw_secret() -> Result<String, Denial> {
    let mut bytes = [0; 32];
    let drawn = SystemRandom::new().fill(&mut bytes);
    drawn
        .map_err(|_| Denial::new(Code::Internal, "cannot create a secret: the system has no random bytes"))?;
    Ok(format!("{SECRET_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)))
}

/// A token as it is stored, in JSON. The stored fields never change.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StoredToken"))]
#[serde(deny_unknown_fields)]
pub struct Grant {
    pub(super) name: String,
    pub(super) hash: SecretHash,
    pub(super) rights: Rights,
    /// The cluster time at which the token expires.
    pub(super) expires_ms: Option<u64>,
    /// Number of revocations of the name that the creating node had seen.
    pub(super) revocations: i128,
    /// The monotonic time up to which requests at this node have used the rate.
    #[serde(skip)]
    pub(super) used_until_ns: AtomicU64,
}

impl Grant {
    /// True if the token allows a kind of request.
    pub(super) fn allows(&self, kind: Allow) -> bool {
        self.rights.allow.iter().any(|allowed| *allowed == kind || *allowed == Allow::Admin)
    }

    /// True if the token is for this bucket.
    pub(super) fn has_bucket(&self, bucket: &Bucket) -> bool {
        self.rights.buckets.iter().any(|name| name == bucket.as_str() || name == ALL_BUCKETS)
    }

    /// True if the token is for some bucket with strong keys.
    pub(super) fn has_strong_bucket(&self) -> bool {
        self.rights.buckets.iter().any(|name| strong::is_strong(name) || name == ALL_BUCKETS)
    }

    /// True if the token is for all keys of the bucket that begin with these bytes.
    pub(super) fn covers(&self, bucket: &Bucket, start: &[u8]) -> bool {
        self.has_bucket(bucket) && start.starts_with(self.rights.prefix.as_bytes())
    }

    pub(super) fn has_expired(&self, now: ClusterTime) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now.0)
    }

    /// Counts a request, unless it exceeds the rate. The requests of a second may come at once.
    /// Returns the milliseconds for which it must wait: at most `patience_ms`.
    pub(super) fn count_request(
        &self,
        mono_ms: impl FnOnce() -> u64,
        patience_ms: u64,
    ) -> Result<u64, Denial> {
        let Some(rate) = self.rights.rate else { return Ok(0) };
        let (now_ns, mut wait_ms) = (mono_ms() * 1_000_000, 0);
        let counted = self.used_until_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, |used_ns| {
            let used_ns = used_ns.max(now_ns) + SECOND_NS.checked_div(rate.into())?;
            wait_ms = used_ns.saturating_sub(now_ns + SECOND_NS).div_ceil(1_000_000);
            (wait_ms <= patience_ms).then_some(used_ns)
        });
        counted.map(|_| wait_ms).map_err(|_| {
            let detail = format!("{RATE_USED_UP} `{}` is {rate} a second: try again later", self.name);
            Denial::new(Code::RateLimited, detail)
        })
    }

    pub(super) fn listed(&self, now: ClusterTime) -> ListedToken {
        let mut listed = ListedToken::default();
        listed.name = self.name.clone();
        listed.rights = self.rights.clone();
        listed.expires_in_ms = self.expires_ms.map(|expires_ms| expires_ms.saturating_sub(now.0));
        listed
    }
}

/// Checks the name of a token.
///
/// # Errors
/// The name is invalid, or looks like a secret.
pub fn check_name(name: &str) -> Result<(), Denial> {
    require(!name.starts_with(SECRET_PREFIX), "this looks like a secret: use the name of the token")?;
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    require(
        is_valid,
        "invalid token name: use 1 to 64 of A-Z a-z 0-9 . _ - and begin with a letter or a digit",
    )
}

pub(super) fn check_rate(rate: Option<u32>) -> Result<(), Denial> {
    let is_valid = rate.is_none_or(|rate| (1..=RATE_MAX).contains(&rate));
    require(is_valid, "invalid rate: use 1 to 1000000 requests a second")
}

/// Checks the request for a token. Returns its rights, and its time to live in milliseconds.
///
/// # Errors
/// A value is invalid, or is a limit that would have no effect.
pub fn check_new(new: &NewToken) -> Result<(Rights, Option<u64>), Denial> {
    check_name(&new.name)?;
    require(!new.allow.is_empty(), "the token allows nothing: allow read, write, monitor or admin")?;
    require(new.buckets.len() <= BUCKETS_MAX, "too many buckets: the limit is 32")?;
    for name in new.buckets.iter().filter(|name| *name != ALL_BUCKETS) {
        Bucket::new(name).map_err(|error| Denial::new(Code::BucketInvalid, error.to_string()))?;
    }
    require(new.prefix.len() <= KEY_BYTES_MAX, "prefix too long: the limit is 4096 bytes")?;
    check_rate(new.rate)?;
    let ttl_ms = new.ttl.as_deref().map(|text| ttl::parse(text).unwrap_or_default().as_millis() as u64);
    let is_ttl = |ms| (1..=TTL_MS_MAX).contains(&ms);
    require(
        ttl_ms.is_none_or(is_ttl),
        "invalid ttl: use 1ms to 36500d, with one of the units ms, s, m, h and d",
    )?;

    let mut rights = Rights::default();
    rights.allow = Allow::ALL.iter().copied().filter(|kind| new.allow.contains(kind)).collect();
    rights.prefix = new.prefix.clone();
    rights.rate = new.rate;
    let is_limited = !new.prefix.is_empty() || new.buckets.iter().any(|name| name != ALL_BUCKETS);
    if rights.allow.contains(&Allow::Admin) {
        require(!is_limited, "`admin` allows everything, and cannot be limited to a bucket or a prefix")?;
        rights.buckets = vec![ALL_BUCKETS.into()];
    } else if rights.allow == [Allow::Monitor] {
        require(!is_limited, "a bucket or a prefix limits only `read` and `write`: allow one of them")?;
    } else {
        require(!new.buckets.is_empty(), "`buckets` is missing: name some, or \"*\" for all")?;
        rights.buckets = new.buckets.clone();
    }
    Ok((rights, ttl_ms))
}

fn require(is_valid: bool, detail: &str) -> Result<(), Denial> {
    if is_valid { Ok(()) } else { Err(Denial::new(Code::InvalidParameter, detail)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_rate_allows_the_requests_of_a_second_at_once_and_then_spaces_them() {
        let rights = r#"{"allow":["read"],"buckets":["*"],"prefix":"","rate":10}"#;
        let hash = [0; 32];
        let stored = format!(r#"{{"name":"a","hash":{hash:?},"rights":{rights},"revocations":0}}"#);
        let grant: Grant = serde_json::from_str(&stored).unwrap();
        let admitted = |now_ms| (0..50).filter(|_| grant.count_request(|| now_ms, 0).is_ok()).count();
        assert_eq!([5_000, 5_099, 5_100, 5_600, 60_000].map(admitted), [10, 0, 1, 5, 10]);
        let waits_ms = [(); 3].map(|()| grant.count_request(|| 60_000, 250).ok());
        assert_eq!(waits_ms, [Some(100), Some(200), None]);
    }
}

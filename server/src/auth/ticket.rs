//! Tickets: short-lived stand-ins for a token in the URL of one watch.
//!
//! ```text
//! "mdn_" base64url( hash(32) expires(8) mac(32) )
//! mac = HMAC-SHA256(key, hash expires bucket 00 prefix)
//! ```
//!
//! The key is derived from the cluster's secret, which is not in the database. So every node can
//! check a ticket, and a stored hash is not enough to make one.

use super::grant::{SECRET_PREFIX, SecretHash};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::query::feed::Selection;
use ring::hmac;

/// Time for which a ticket opens its watch, in milliseconds. An older one is 401 `unauthorized`,
/// but an open watch goes on.
pub(super) const TICKET_MS: u64 = 60_000;

/// The key that signs tickets.
pub(super) struct TicketKey(hmac::Key);

impl TicketKey {
    pub(super) fn new(cluster_secret: &[u8; 32]) -> TicketKey {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, cluster_secret), b"watch tickets");
        TicketKey(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    pub(super) fn issue(&self, token: SecretHash, watch: &Selection, now: ClusterTime) -> String {
        let expires = (now.0 + TICKET_MS).to_be_bytes();
        let mac = hmac::sign(&self.0, &signed(&token.0, &expires, watch));
        format!("{SECRET_PREFIX}{}", URL_SAFE_NO_PAD.encode([&token.0[..], &expires, mac.as_ref()].concat()))
    }

    /// Returns the token of a ticket, if the ticket is for this watch and has not expired.
    pub(super) fn open(&self, ticket: &[u8], watch: &Selection, now: ClusterTime) -> Option<SecretHash> {
        let bytes = URL_SAFE_NO_PAD.decode(ticket.strip_prefix(SECRET_PREFIX.as_bytes())?).ok()?;
        let (hash, rest) = bytes.split_first_chunk()?;
        let (expires, mac) = rest.split_first_chunk()?;
        hmac::verify(&self.0, &signed(hash, expires, watch), mac).ok()?;
        (now.0 < u64::from_be_bytes(*expires)).then_some(SecretHash(*hash))
    }
}

fn signed(hash: &[u8; 32], expires: &[u8; 8], watch: &Selection) -> Vec<u8> {
    [&hash[..], expires, watch.bucket.as_str().as_bytes(), &[0], &watch.prefix].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::base::name::Bucket;

    #[test]
    fn a_ticket_is_valid_unchanged_in_its_cluster_for_a_minute() {
        let watch = Selection { bucket: Bucket::new("users").unwrap(), prefix: b"42/".into() };
        let key = TicketKey::new(&[1; 32]);
        let token = SecretHash::of(b"secret");
        let now = ClusterTime(1_000);
        let ticket = key.issue(token, &watch, now).into_bytes();
        assert_eq!(key.open(&ticket, &watch, ClusterTime(60_999)), Some(token));
        assert_eq!(key.open(&ticket, &watch, ClusterTime(61_000)), None);
        assert_eq!(TicketKey::new(&[2; 32]).open(&ticket, &watch, now), None);
        for index in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            assert_eq!(key.open(&changed, &watch, now), None);
            assert_eq!(key.open(&ticket[..index], &watch, now), None);
        }
    }
}

//! Decoders of access tokens and tickets, for tests and fuzzers.

use super::grant::{SecretHash, check_new};
use super::table;
use super::ticket::TicketKey;
use crate::decoder::{Decoder, texts};
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::name::Bucket;
use meridian_core::query::feed::Selection;

pub(crate) const DECODERS: [Decoder; 1] =
    [Decoder { name: "access-token", check, seeds, memory_per_byte: 64 }];

const NOW: ClusterTime = ClusterTime(1_000);
const CLUSTER_SECRET: [u8; 32] = [1; 32];

/// Decodes a ticket, a stored token, and the request for a token. Only the issued ticket is valid.
fn check(bytes: &[u8]) -> bool {
    let is_ticket = TicketKey::new(&CLUSTER_SECRET).open(bytes, &watch(), NOW).is_some();
    assert!(!is_ticket || bytes == ticket().as_bytes());
    is_ticket | stored(bytes) | serde_json::from_slice(bytes).is_ok_and(|new| check_new(&new).is_ok())
}

/// Decodes a stored token. It survives being stored again, and any rate but 0 admits a request.
fn stored(bytes: &[u8]) -> bool {
    let Some(grant) = table::decode_grant(bytes) else { return false };
    let again = table::decode_grant(&serde_json::to_vec(&grant).expect("a token is plain data"));
    assert_eq!(again.as_ref().map(table::store), Some(table::store(&grant)));
    assert_eq!(grant.count_request(|| 0, 0).is_ok(), grant.rights.rate != Some(0));
    true
}

fn watch() -> Selection {
    Selection { bucket: Bucket::new("b").expect("a bucket"), prefix: Vec::new() }
}

fn ticket() -> String {
    TicketKey::new(&CLUSTER_SECRET).issue(SecretHash([2; 32]), &watch(), NOW)
}

fn seeds() -> Vec<Vec<u8>> {
    let rights = r#"{"allow":["read"],"buckets":["*"],"prefix":"","rate":10}"#;
    let hash = [0; 32];
    texts(&[
        &ticket(),
        &format!(r#"{{"name":"a","hash":{hash:?},"rights":{rights},"expires_ms":5,"revocations":0}}"#),
        r#"{"name":"a","allow":["read","write"],"buckets":["b"],"prefix":"p","rate":5,"ttl":"30d"}"#,
        r#"{"name":"a","allow":["admin","monitor"]}"#,
    ])
}

//! The tokens in the system bucket, and their copy in memory.
//!
//! | key | value |
//! |---|---|
//! | `token/NAME/HASH` | a register with a [`Grant`] |
//! | `revocations/NAME` | a counter that only grows, and is never deleted |
//!
//! A token is valid while the counter of its name has the value that it had at the token's
//! creation. So a revocation ends all tokens of the name, except those created in knowledge of it.

use super::grant::{Grant, SecretHash, check_name};
use crate::node::published::Published;
use crate::planted::planted;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::name::{Bucket, ContentType, Key};
use meridian_core::base::planted::Bug;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::{Operation, Request};
use meridian_core::query::listing::{Entry, ListedKey, ListedValue, Query};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::{Failure, Value};
use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

const GRANTS: &str = "token/";
/// Number of keys that are read at once.
const PAGE_KEYS: usize = 1_000;
/// The time of all reads. The keys of the system bucket do not expire.
const ANY_TIME: ClusterTime = ClusterTime(0);

/// The tokens at one version of the system shard.
#[derive(Default)]
pub(super) struct GrantTable {
    vector: VersionVector,
    /// The tokens that are not revoked. Some may have expired.
    pub(super) grants: HashMap<SecretHash, Arc<Grant>>,
    /// Revoked tokens that are still stored, because the revoking node had not seen them.
    pub(super) void: Vec<Grant>,
}

impl GrantTable {
    /// True if this is the table of a published state.
    pub(super) fn is_of(&self, published: &Published) -> bool {
        let system = published.replicas.system();
        system.in_service && system.vector == self.vector
    }

    /// Reads the table of a newer state. Tokens of this table keep what they have used of their
    /// rates.
    pub(super) fn reload(&self, published: &Published) -> Result<GrantTable, Failure> {
        let vector = published.replicas.system().vector.clone();
        let mut table = GrantTable { vector, ..GrantTable::default() };
        if planted().has(Bug::TokenKept) {
            table.grants.clone_from(&self.grants);
        }
        for grant in stored(published)? {
            if grant.revocations == revocations(published, &grant.name)? {
                let known = self.grants.get(&grant.hash).cloned();
                table.grants.insert(grant.hash, known.unwrap_or_else(|| Arc::new(grant)));
            } else {
                table.void.push(grant);
            }
        }
        Ok(table)
    }
}

fn stored(published: &Published) -> Result<Vec<Grant>, Failure> {
    let shards = BTreeSet::from([published.replicas.count().system()]);
    let mut query = Query { prefix: GRANTS.into(), values: true, limit: PAGE_KEYS, ..Query::default() };
    let mut grants = Vec::new();
    loop {
        query.after = published.list(ANY_TIME, &Bucket::tokens(), &query, Some(&shards), &mut |entry| {
            match decode(&entry) {
                Some(grant) => grants.push(grant),
                None => tracing::error!("cannot decode a stored token: this node refuses it"),
            }
            ControlFlow::Continue(())
        })?;
        if query.after.is_none() {
            return Ok(grants);
        }
    }
}

fn decode(entry: &Entry) -> Option<Grant> {
    let Entry::Key(ListedKey { value: ListedValue::Value(Value::Register { bytes, .. }), .. }) = entry else {
        return None;
    };
    decode_grant(bytes)
}

pub(super) fn decode_grant(bytes: &[u8]) -> Option<Grant> {
    serde_json::from_slice(bytes).ok().filter(|grant: &Grant| check_name(&grant.name).is_ok())
}

/// Returns how often a name was revoked.
pub(super) fn revocations(published: &Published, name: &str) -> Result<i128, Failure> {
    let found = published.read(ANY_TIME, &Bucket::tokens(), &counter_key(name), &ReadRequest::default())?;
    Ok(if let Some(Value::Counter(count)) = found.value { count } else { 0 })
}

/// Returns the request that stores a token.
pub(super) fn store(grant: &Grant) -> Request {
    let content_type = ContentType::new("application/json").expect("the content type is valid");
    let value = serde_json::to_vec(grant).expect("a token is plain data");
    request(grant_key(grant), Write::Put { content_type, value })
}

/// Returns the request that deletes a token.
pub(super) fn delete(grant: &Grant) -> Request {
    request(grant_key(grant), Write::Delete)
}

/// Returns the request that revokes the tokens of a name a number of times.
pub(super) fn revoke(name: &str, times: i64) -> Request {
    request(counter_key(name), Write::Counter(vec![CounterOp::Increment(times)]))
}

fn request(key: Key, write: Write) -> Request {
    Request { bucket: Bucket::tokens(), key, operation: Operation::Write(WriteRequest::of(write)) }
}

fn grant_key(grant: &Grant) -> Key {
    let key = format!("{GRANTS}{}/{}", grant.name, URL_SAFE_NO_PAD.encode(grant.hash.0));
    Key::new(key.as_bytes()).expect("the name of a token is short")
}

fn counter_key(name: &str) -> Key {
    Key::new(format!("revocations/{name}").as_bytes()).expect("the name of a token is short")
}

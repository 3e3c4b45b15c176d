//! The caller of a request, and the rights that requests need.

use super::denial::Denial;
use super::grant::Grant;
use meridian_api::error::Code;
use meridian_api::token::{ALL_BUCKETS, Allow};
use meridian_core::base::name::Bucket;
use std::fmt;
use std::sync::Arc;

/// The sender of a request, as a protocol has identified it.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A client without a token, at a node that requires none.
    Anonymous,
    /// A client with an access token.
    Token(Arc<Grant>),
    /// Somebody who can read the node's data directory.
    Administrator,
    /// Another node, which has checked the rights of its own caller.
    Peer,
}

/// The right that a request needs.
#[derive(Clone, Copy, Debug)]
pub enum Right<'a> {
    /// Reading the keys of a bucket that begin with these bytes.
    Read(&'a Bucket, &'a [u8]),
    /// Writing the keys of a bucket that begin with these bytes.
    Write(&'a Bucket, &'a [u8]),
    /// Creating, renewing and ending leases.
    Lease,
    /// Reading the policy of a bucket.
    ReadPolicy(&'a Bucket),
    /// Reading the state of the cluster.
    Monitor,
    /// Administration that is open to clients without a token.
    Operate,
    /// Changing the cluster, and managing tokens.
    Admin,
}

impl Caller {
    /// Checks that the caller has a right.
    ///
    /// # Errors
    /// 403 if the token lacks it, and 401 if it needs a token.
    pub fn may(&self, right: Right<'_>) -> Result<(), Denial> {
        match (self, right) {
            (Caller::Token(grant), _) => check(grant, right),
            (Caller::Anonymous | Caller::Peer, Right::Admin) => {
                let detail = "send a token that allows `admin`, or the one in the file `admin.token` of the \
                              node's data directory, as `Authorization: Bearer TOKEN`";
                Err(Denial::new(Code::Unauthorized, detail))
            }
            (Caller::Anonymous | Caller::Peer | Caller::Administrator, _) => Ok(()),
        }
    }

    /// Returns the buckets that the caller may read, or `None` for all, and the prefix of the keys.
    ///
    /// # Errors
    /// 403 if the token does not allow reading.
    pub fn readable(&self) -> Result<(Option<Vec<Bucket>>, Vec<u8>), Denial> {
        let Caller::Token(grant) = self else { return Ok((None, Vec::new())) };
        let Grant { name, rights, .. } = &**grant;
        if !grant.allows(Allow::Read) {
            return Err(Denial::new(Code::Forbidden, format!("the token `{name}` does not allow `read`")));
        }
        let is_limited = rights.buckets.iter().all(|name| name != ALL_BUCKETS);
        let named = rights.buckets.iter().filter_map(|name| Bucket::new(name).ok());
        Ok((is_limited.then(|| named.collect()), rights.prefix.clone().into_bytes()))
    }

    /// Returns the prefix of the keys that the caller may use.
    pub fn prefix(&self) -> &[u8] {
        if let Caller::Token(grant) = self { grant.rights.prefix.as_bytes() } else { &[] }
    }

    /// Returns the number under which the caller owns leases; `None` if it may use all leases.
    pub fn lease_owner(&self) -> Option<u64> {
        match self {
            Caller::Token(grant) if !grant.allows(Allow::Admin) => {
                grant.hash.0.first_chunk().copied().map(u64::from_be_bytes)
            }
            _ => None,
        }
    }
}

/// Formats the caller for logs.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Anonymous => f.write_str("anonymous"),
            Caller::Token(grant) => write!(f, "token:{}", grant.name),
            Caller::Administrator => f.write_str("administrator"),
            Caller::Peer => f.write_str("peer"),
        }
    }
}

fn check(grant: &Grant, right: Right<'_>) -> Result<(), Denial> {
    let (kind, is_covered) = match right {
        Right::Read(bucket, start) => (Allow::Read, grant.covers(bucket, start)),
        Right::Write(bucket, start) => (Allow::Write, grant.covers(bucket, start)),
        Right::ReadPolicy(bucket) if grant.allows(Allow::Write) => (Allow::Write, grant.has_bucket(bucket)),
        Right::ReadPolicy(bucket) => (Allow::Read, grant.has_bucket(bucket)),
        Right::Lease => (Allow::Write, grant.has_strong_bucket()),
        Right::Monitor => (Allow::Monitor, true),
        Right::Operate | Right::Admin => (Allow::Admin, true),
    };
    let Grant { name, rights, .. } = grant;
    let detail = if !grant.allows(kind) {
        format!("the token `{name}` does not allow `{}`", kind.as_str())
    } else if !is_covered {
        format!(
            "the token `{name}` is limited to the buckets {:?} and the prefix {:?}",
            rights.buckets, rights.prefix
        )
    } else {
        return Ok(());
    };
    Err(Denial::new(Code::Forbidden, detail))
}

//! The caller of a request, and the rights that requests need.

use meridian_api::error::{Code, Problem};
use meridian_core::name::Bucket;

/// The sender of a request, as a protocol has identified it.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A client without a token.
    Anonymous,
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
    /// Reading the state of the cluster.
    Monitor,
    /// Administration that is open to clients without a token.
    Operate,
    /// Changing the cluster.
    Admin,
}

impl Caller {
    /// Checks that the caller has a right.
    ///
    /// # Errors
    /// 401.
    pub fn may(&self, right: Right<'_>) -> Result<(), Box<Problem>> {
        if matches!(right, Right::Admin) && !matches!(self, Caller::Administrator) {
            let detail = "send the token in the file `admin.token` of the node's data directory, as \
                          `Authorization: Bearer TOKEN`";
            return Err(Problem::new(Code::Unauthorized, detail).into());
        }
        Ok(())
    }
}

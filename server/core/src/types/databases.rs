//! The mark that a cluster serves Redis. It is a key in the system shard, and is never deleted.
//!
//! With the mark, the keys of the buckets `redis-N` are [plain](crate::types::plain) for all
//! clients. Without it, these buckets are ordinary ones.

use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::store::rows;
use crate::store::storage::{Read, Space};
use crate::types::flag::FlagOp;
use crate::types::{Failure, Refusal, Write};

const KEY: &[u8] = b"redis";

/// Returns the write that sets the mark, with its bucket and key.
pub fn mark() -> (Bucket, Key, Write) {
    let key = Key::new(KEY).expect("the key is short");
    (Bucket::features(), key, Write::Flag(alloc::vec![FlagOp::Enable]))
}

/// True if the replica of the system shard has the mark.
///
/// # Errors
/// Returns errors of the storage, and [`Refusal::PolicyUnread`] if a replica that is out of service
/// lacks the mark.
pub fn is_marked(disk: &dyn Read, system: ShardId, is_in_service: bool) -> Result<bool, Failure> {
    let row = [&rows::heads(system, &Bucket::features()), KEY].concat();
    match disk.get(Space::Head, &row)? {
        None if !is_in_service => Err(Refusal::PolicyUnread.into()),
        found => Ok(found.is_some()),
    }
}

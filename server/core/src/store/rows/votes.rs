//! The rows with this node's votes on queue databases. The module `node::queues` defines their
//! content.

use super::keys::{META_VOTE, shard_row};
use super::sealed::{get_row, put_row};
use crate::base::codec::{DecodeError, Reader};
use crate::base::id::ShardId;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;

pub(crate) fn put_vote(batch: &mut Batch, shard: ShardId, body: Vec<u8>) {
    put_row(batch, Space::Meta, shard_row(META_VOTE, shard), body);
}

pub(crate) fn get_vote<T>(
    disk: &dyn Read,
    shard: ShardId,
    decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<T>, StorageError> {
    get_row(disk, Space::Meta, &shard_row(META_VOTE, shard), decode)
}

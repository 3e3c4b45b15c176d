//! The row with the shards in which this node may spend its rights to bounded counters.

use super::keys;
use super::sealed::{get_row, put_row};
use crate::base::codec::{self, DecodeError, Encode as _, Reader};
use crate::base::id::ShardId;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

const ROW: [u8; 1] = [keys::META_SETTLED];

/// Writes the row, or deletes it if there are no such shards.
pub(crate) fn put_settled(batch: &mut Batch, shards: &BTreeSet<ShardId>) {
    if shards.is_empty() {
        return batch.delete(Space::Meta, ROW.to_vec());
    }
    put_row(batch, Space::Meta, ROW.to_vec(), shards.iter().flat_map(ShardId::to_bytes).collect());
}

pub(crate) fn get_settled(disk: &dyn Read) -> Result<BTreeSet<ShardId>, StorageError> {
    Ok(get_row(disk, Space::Meta, &ROW, decode)?.unwrap_or_default())
}

fn decode(input: &mut Reader<'_>) -> Result<BTreeSet<ShardId>, DecodeError> {
    let mut shards = Vec::new();
    while shards.is_empty() || input.left() > 0 {
        shards.push(ShardId::decode(input)?);
    }
    codec::ascending(&shards, |shard| *shard, "settled shards out of order")?;
    Ok(shards.into_iter().collect())
}

//! Rows of [wipes](crate::store::wipes).

use super::keys::{self, META_WIPE};
use super::sealed::{corrupt, open_row, put_row};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::id::ShardId;
use crate::base::name::{Bucket, Key};
use crate::causal::context::Seen;
use crate::causal::delta::{SlotEnd, Spared};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// A wipe as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WipeRow {
    /// The number of deltas that the replica had with this one, and the place among the wipes of
    /// the delta. So wipes sort in the order in which they were applied.
    pub(crate) name: (u64, u32),
    pub(crate) bucket: Bucket,
    /// The key whose members and fields are removed; `None` for everything in the bucket.
    pub(crate) key: Option<Key>,
    /// The deltas that are removed.
    pub(crate) seen: Seen,
    /// The first generation that stays.
    pub(crate) below: Generation,
    pub(crate) end: SlotEnd,
    /// The elements of the key that stay.
    pub(crate) spared: Option<Spared>,
}

fn row(shard: ShardId, (deltas, place): (u64, u32)) -> Vec<u8> {
    [&keys::shard_row(META_WIPE, shard)[..], &deltas.to_be_bytes(), &place.to_be_bytes()].concat()
}

pub(crate) fn put_wipe(batch: &mut Batch, shard: ShardId, wipe: &WipeRow) {
    let mut body = Vec::new();
    codec::put_bytes(&mut body, wipe.bucket.as_str().as_bytes());
    codec::put_option(&mut body, wipe.key.as_ref(), |out, key| codec::put_bytes(out, key.as_bytes()));
    wipe.seen.encode(&mut body);
    wipe.end.encode_with(wipe.below, &mut body);
    codec::put_option(&mut body, wipe.spared.as_ref(), |out, spared| spared.encode(out));
    put_row(batch, Space::Meta, row(shard, wipe.name), body);
}

pub(crate) fn delete_wipe(batch: &mut Batch, shard: ShardId, name: (u64, u32)) {
    batch.delete(Space::Meta, row(shard, name));
}

/// Reads the wipes of a shard, oldest first.
pub(crate) fn wipes(disk: &dyn Read, shard: ShardId) -> Result<Vec<WipeRow>, StorageError> {
    let mut found = Vec::new();
    disk.scan(Space::Meta, &keys::shard_row(META_WIPE, shard), &[], &mut |row, value| {
        let name = name(row).ok_or_else(|| corrupt(Space::Meta, row, "invalid wipe in key"))?;
        found.push(open_row(Space::Meta, row, value, |input| decode(name, input))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

fn name(row: &[u8]) -> Option<(u64, u32)> {
    let (deltas, place) = row.get(3..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*deltas), u32::from_be_bytes(place.try_into().ok()?)))
}

fn decode(name: (u64, u32), input: &mut Reader<'_>) -> Result<WipeRow, DecodeError> {
    let bucket = Bucket::stored(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))?;
    let key = input.option(|input| Key::new(input.bytes()?).map_err(|_| DecodeError::Invalid("key")))?;
    let seen = Seen::decode(input)?;
    let (end, below) = SlotEnd::decode_with(input)?;
    Ok(WipeRow { name, bucket, key, seen, below, end, spared: input.option(Spared::decode)? })
}

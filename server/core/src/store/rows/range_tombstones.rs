//! Rows of range tombstones.

use super::keys::{self, KeyRef};
use super::sealed::{corrupt, open_row, put_row};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::expiry::Generation;
use crate::base::id::{Dot, ShardId};
use crate::base::name::{Bucket, Key};
use crate::base::path::Path;
use crate::causal::context::Seen;
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

/// A range tombstone as it is stored.
#[derive(Clone, Debug)]
pub(crate) struct RangeTombstoneRow {
    pub(crate) name: (Dot, u32),
    pub(crate) bucket: Bucket,
    pub(crate) key: Key,
    pub(crate) path: Path,
    /// True if it hides the field and everything below, false if it hides the members of a set.
    pub(crate) below: bool,
    pub(crate) seen: Seen,
    pub(crate) generations: Range<Generation>,
}

pub(crate) fn put_range_tombstone(
    batch: &mut Batch,
    key_ref: KeyRef<'_>,
    name: (Dot, u32),
    below: bool,
    seen: &Seen,
    generations: &Range<Generation>,
) {
    let mut body = Vec::new();
    codec::put_bytes(&mut body, key_ref.bucket.as_str().as_bytes());
    codec::put_bytes(&mut body, key_ref.key.as_bytes());
    key_ref.path.encode(&mut body);
    body.push(u8::from(below));
    seen.encode(&mut body);
    if *generations != Generation::ALL {
        Generation::encode_range(generations, &mut body);
    }
    put_row(batch, Space::Meta, keys::tombstone_row(key_ref.shard, name.0, name.1), body);
}

pub(crate) fn delete_range_tombstone(batch: &mut Batch, shard: ShardId, name: (Dot, u32)) {
    batch.delete(Space::Meta, keys::tombstone_row(shard, name.0, name.1));
}

/// Reads the range tombstones of a shard.
pub(crate) fn range_tombstones(
    disk: &dyn Read,
    shard: ShardId,
) -> Result<Vec<RangeTombstoneRow>, StorageError> {
    let mut found = Vec::new();
    let prefix = keys::shard_row(keys::META_RANGE_TOMBSTONE, shard);
    disk.scan(Space::Meta, &prefix, &[], &mut |row, value| {
        let name = name(row).ok_or_else(|| corrupt(Space::Meta, row, "invalid range tombstone in key"))?;
        found.push(open_row(Space::Meta, row, value, |input| decode(name, input))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

fn name(row: &[u8]) -> Option<(Dot, u32)> {
    let (dot, number) = row.get(1..)?.split_last_chunk()?;
    Some((keys::log_dot(dot)?, u32::from_be_bytes(*number)))
}

fn decode(name: (Dot, u32), input: &mut Reader<'_>) -> Result<RangeTombstoneRow, DecodeError> {
    let bucket = Bucket::stored(input.text()?).map_err(|_| DecodeError::Invalid("bucket"))?;
    let key = Key::new(input.bytes()?).map_err(|_| DecodeError::Invalid("key"))?;
    let path = Path::decode(input)?;
    let below = match input.u8()? {
        0 => false,
        1 => true,
        tag => return Err(DecodeError::Tag { what: "tombstone", tag }),
    };
    let seen = Seen::decode(input)?;
    let generations = if input.left() == 0 { Generation::ALL } else { Generation::decode_range(input)? };
    Ok(RangeTombstoneRow { name, bucket, key, path, below, seen, generations })
}

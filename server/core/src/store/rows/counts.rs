//! Rows of the [counts](crate::store::counts). Those of a shard are one range.

use super::keys::{self, KeyRef, META_COUNTS};
use super::sealed::{get_row, put_row};
use crate::base::codec::{self, DecodeError, Encode as _, Reader};
use crate::base::expiry::Generation;
use crate::base::id::ShardId;
use crate::base::name::Bucket;
use crate::causal::cell::SlotId;
use crate::store::counts::{Counted, Coverage, KeyCounts};
use crate::store::storage::{Batch, Read, Space, StorageError};
use alloc::vec::Vec;

/// The byte after the shard: the kind of the row.
pub(super) const COVERAGE: u8 = 0;
pub(super) const OF_BUCKET: u8 = 1;
pub(super) const OF_KEY: u8 = 2;
const ENTRY: u8 = 3;
pub(super) const PLACED: u8 = 4;
pub(super) const PAGE: u8 = 5;

/// A row of [`Space::Cell`] that its key counts.
#[derive(Clone, Copy)]
pub(crate) struct CountedRow<'a> {
    /// The prefix of all rows of the key.
    pub(crate) key: &'a [u8],
    /// The rest of the row.
    rest: &'a [u8],
    pub(crate) counted: Counted,
    /// The escaped name of the key's own field, if the row is its head or one of its slots.
    pub(crate) field: Option<&'a [u8]>,
}

impl<'a> CountedRow<'a> {
    /// Divides a row. The slots of the key itself, receipts, doubles and the excess do not count.
    pub(crate) fn of(row: &'a [u8]) -> Option<CountedRow<'a>> {
        let rest = keys::kind_and_rest(row)?;
        let key = &row[..row.len() - rest.len()];
        let (kind, path) = rest.split_first()?;
        let (of_field, collection) = keys::split_kind(*kind)?;
        let field = || keys::escaped_name(path).filter(|name| path.get(name.len()) == Some(&keys::PATH_END));
        let (counted, field) = match *kind {
            keys::MEMBER_KIND => (Counted::Members, None),
            keys::FIELD_MEMBER_KIND => (Counted::Nested, None),
            _ if of_field == keys::FIELD_SLOT_KIND && keys::slot_of(row) == Some(SlotId::EXCESS) => {
                return None;
            }
            flat if keys::FLAT_KINDS.contains(&flat) => {
                let slots = Counted::slots_of(collection).filter(|_| of_field == keys::FIELD_SLOT_KIND);
                (slots.or(Counted::heads_of(collection))?, None)
            }
            keys::FIELD_SLOT_KIND => field().map_or((Counted::Nested, None), |it| (Counted::Slots, Some(it))),
            keys::FIELD_HEAD_KIND => field().map_or((Counted::Nested, None), |it| (Counted::Heads, Some(it))),
            _ => return None,
        };
        Some(CountedRow { key, rest, counted, field })
    }

    /// Writes the entry of the row in the index of a generation.
    pub(crate) fn put_entry(self, batch: &mut Batch, generation: Generation) {
        put_row(batch, Space::Meta, entry(self.key, generation, self.rest), Vec::new());
    }

    /// Deletes that entry. It need not exist.
    pub(crate) fn delete_entry(self, batch: &mut Batch, generation: Generation) {
        batch.delete(Space::Meta, entry(self.key, generation, self.rest));
    }
}

/// Returns the row of the head of a key's own field, and the prefix of its slots. `field` is the
/// escaped name.
pub(crate) fn rows_of_field(key: &[u8], field: &[u8]) -> [Vec<u8>; 2] {
    [keys::FIELD_HEAD_KIND, keys::FIELD_SLOT_KIND]
        .map(|kind| [key, &[kind], field, &[keys::PATH_END]].concat())
}

/// Returns the entry for the rest of a row, or the prefix of the entries for the rest of a prefix.
pub(super) fn entry(key: &[u8], generation: Generation, rest: &[u8]) -> Vec<u8> {
    [&row(ENTRY, key)[..], &generation.0.to_be_bytes(), rest].concat()
}

/// Returns the row of a kind for a name that begins with its shard.
pub(super) fn row(kind: u8, name: &[u8]) -> Vec<u8> {
    let (shard, rest) = name.split_at(2);
    [&[META_COUNTS], shard, &[kind], rest].concat()
}

/// Reads the counts of a key, given the prefix of its rows.
pub(crate) fn get_counts(disk: &dyn Read, key: &[u8]) -> Result<KeyCounts, StorageError> {
    get(disk, &row(OF_KEY, key), KeyCounts::decode)
}

pub(crate) fn put_counts(batch: &mut Batch, key: &[u8], counts: &KeyCounts) {
    if counts.is_empty() {
        batch.delete(Space::Meta, row(OF_KEY, key));
    } else {
        put_row(batch, Space::Meta, row(OF_KEY, key), counts.to_bytes());
    }
}

/// Reads the number of keys that a database has in a shard, including those that have expired.
pub(crate) fn get_key_count(disk: &dyn Read, shard: ShardId, bucket: &Bucket) -> Result<u64, StorageError> {
    get(disk, &row(OF_BUCKET, &keys::heads(shard, bucket)), |input| input.varint())
}

pub(crate) fn put_key_count(batch: &mut Batch, shard: ShardId, bucket: &Bucket, count: u64) {
    let row = row(OF_BUCKET, &keys::heads(shard, bucket));
    if count == 0 {
        return batch.delete(Space::Meta, row);
    }
    let mut body = Vec::new();
    codec::put_varint(&mut body, count);
    put_row(batch, Space::Meta, row, body);
}

pub(crate) fn get_coverage(disk: &dyn Read, shard: ShardId) -> Result<Coverage, StorageError> {
    get(disk, &row(COVERAGE, &keys::shard_prefix(shard)), |input| match input.u8()? {
        1 => Ok(Coverage::Cells(input.bytes()?.to_vec())),
        2 => Ok(Coverage::Heads(input.bytes()?.to_vec())),
        3 => Ok(Coverage::All),
        tag => Err(DecodeError::Tag { what: "coverage", tag }),
    })
}

pub(crate) fn put_coverage(batch: &mut Batch, shard: ShardId, coverage: &Coverage) {
    let row = row(COVERAGE, &keys::shard_prefix(shard));
    let (tag, next) = match coverage {
        Coverage::Nothing => return batch.delete(Space::Meta, row),
        Coverage::Cells(next) => (1, Some(next)),
        Coverage::Heads(next) => (2, Some(next)),
        Coverage::All => (3, None),
    };
    let mut body = alloc::vec![tag];
    next.into_iter().for_each(|next| codec::put_bytes(&mut body, next));
    put_row(batch, Space::Meta, row, body);
}

/// Returns the error for counts that cannot belong to the rows of a key.
pub(crate) fn wrong_counts(key: KeyRef<'_>) -> StorageError {
    StorageError::Corrupt { space: Space::Head, key: key.head().1, why: "the rows differ from their counts" }
}

fn get<T: Default>(
    disk: &dyn Read,
    row: &[u8],
    decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<T, StorageError> {
    Ok(get_row(disk, Space::Meta, row, decode)?.unwrap_or_default())
}

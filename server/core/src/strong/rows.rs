//! The rows of a copy of the store. Each copy has an *area* of its own, so a node can stage a new
//! copy beside the old one, and switch to it with the header.
//!
//! ```text
//! row within an area                       value
//! 01 bucket 00 key                         entry
//! 02 lease(8)                              lease
//! 03 lease(8) 01 bucket 00 key             nothing: the key or item is on the lease
//! 04 bucket 00 length(2) queue created(8)  nothing: the item is not taken
//! 05 time(8) name(8)                       hash of a request, and its answer
//! 06                                       totals
//! 07 revision(8)                           round that ends at this revision
//! ```
//!
//! All copies at one revision have the same rows, except for the history (07).

use super::request::{LeaseId, Owner, Revision, StrongEntry};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::SEQ_MAX;
use crate::base::idempotency::IdempotencyKey;
use crate::base::name::{Bucket, Key};
use crate::cluster::coordinator::Lineage;
use crate::store::rows::{META_STRONG, META_STRONG_HEADER, open_row, seal};
use crate::store::storage::{Batch, Read, Space, StorageError, Visit};
use alloc::vec::Vec;
use core::ops::ControlFlow;

pub(super) const KEY: u8 = 1;
pub(super) const LEASE: u8 = 2;
const BOUND: u8 = 3;
pub(super) const READY: u8 = 4;
pub(super) const ANSWER: u8 = 5;
pub(super) const TOTALS: u8 = 6;
pub(super) const HISTORY: u8 = 7;

/// Number of bytes that an item's key has after the name of its queue: `/` and 16 digits.
const ITEM_SUFFIX_BYTES: usize = 17;
/// Number of bytes before the row within an area.
pub(super) const AREA_PREFIX_BYTES: usize = 5;

/// The state of this node's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The id of the store.
    pub(super) store: Lineage,
    /// The lineage whose rounds the copy has.
    pub(super) lineage: Lineage,
    pub(super) area: AreaId,
    pub(super) revision: Revision,
    /// True if a row is damaged. The copy then waits to be replaced.
    pub(super) is_damaged: bool,
    /// The history has all revisions after this one.
    pub(super) history_from: Revision,
    /// The rows of the history up to this revision are deleted.
    pub(super) history_cut: Revision,
    pub(super) history_bytes: u64,
}

/// The number of an area. No number is used twice while rows have it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AreaId(pub(super) u32);

/// A lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseRow {
    pub(super) ttl_ms: u64,
    pub(super) owner: Option<Owner>,
    /// Number of keys and items on the lease.
    pub(super) keys: u64,
    /// Size of the changes that end the lease, in bytes.
    pub(super) bytes: u64,
    /// The time that the lease had left at its last checkpoint, in milliseconds; 0 if it was
    /// renewed since, and in a row of format 9.
    pub(super) left_ms: u64,
}

/// The sums of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    /// Size of the keys and leases, in bytes.
    pub(super) bytes: u64,
    /// Size of the stored answers, in bytes.
    pub(super) answers_bytes: u64,
    /// The newest time of an idempotency key whose answer was deleted.
    pub(super) answers_cut_ms: u64,
    /// The revision of the last recovery. Older leases cannot be renewed.
    pub(super) recovered: Revision,
}

/// The rows of one copy.
#[derive(Clone, Copy)]
pub(super) struct Area<'a> {
    pub(super) disk: &'a dyn Read,
    pub(super) id: AreaId,
}

impl Header {
    pub(super) fn area<'a>(&self, disk: &'a dyn Read) -> Area<'a> {
        Area { disk, id: self.area }
    }

    pub(super) fn counts_in(&self, lineage: Lineage) -> bool {
        self.lineage == lineage && !self.is_damaged
    }
}

pub(super) fn get_header(disk: &dyn Read) -> Result<Option<Header>, StorageError> {
    let value = disk.get(Space::Meta, &[META_STRONG_HEADER])?;
    value.map(|value| open_row(Space::Meta, &[META_STRONG_HEADER], &value, Header::decode)).transpose()
}

pub(super) fn put_header(batch: &mut Batch, header: Option<&Header>) {
    let row = [META_STRONG_HEADER];
    match header {
        Some(header) => batch.put(Space::Meta, row.into(), seal(Space::Meta, &row, header.to_bytes())),
        None => batch.delete(Space::Meta, row.into()),
    }
}

impl AreaId {
    /// Returns the area of a row on disk.
    pub(super) fn of(key: &[u8]) -> Option<AreaId> {
        let number = key.strip_prefix(&[META_STRONG])?.first_chunk()?;
        Some(AreaId(u32::from_be_bytes(*number)))
    }

    /// Returns the key on disk of a row within the area.
    pub(super) fn key(self, row: &[u8]) -> Vec<u8> {
        [&[META_STRONG][..], &self.0.to_be_bytes(), row].concat()
    }

    /// Writes or deletes a row.
    pub(super) fn write(self, batch: &mut Batch, row: &[u8], value: Option<Vec<u8>>) {
        let key = self.key(row);
        match value.map(|value| seal(Space::Meta, &key, value)) {
            Some(sealed) => batch.put(Space::Meta, key, sealed),
            None => batch.delete(Space::Meta, key),
        }
    }
}

impl Area<'_> {
    pub(super) fn get<T: Encode>(self, row: &[u8]) -> Result<Option<T>, StorageError> {
        let key = self.id.key(row);
        let sealed = self.disk.get(Space::Meta, &key)?;
        sealed.map(|sealed| open_row(Space::Meta, &key, &sealed, T::decode)).transpose()
    }

    /// Checks and decodes a value that a scan has found.
    pub(super) fn open<T: Encode>(self, row: &[u8], sealed: &[u8]) -> Result<T, StorageError> {
        open_row(Space::Meta, &self.id.key(row), sealed, T::decode)
    }

    /// Checks a value that a scan has found, and returns it without its checksum.
    pub(super) fn unseal(self, row: &[u8], sealed: &[u8]) -> Result<Vec<u8>, StorageError> {
        open_row(Space::Meta, &self.id.key(row), sealed, |input| Ok(input.take(input.left())?.to_vec()))
    }

    /// Visits the rows with a prefix from a row on. Their values are not checked.
    pub(super) fn scan_sealed(
        self,
        prefix: &[u8],
        from: &[u8],
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let (prefix, from) = (self.id.key(prefix), self.id.key(from));
        self.disk
            .scan(Space::Meta, &prefix, &from, &mut |key, sealed| visit(&key[AREA_PREFIX_BYTES..], sealed))
    }

    /// Visits the keys of a bucket from `first` on and before `end`.
    pub(super) fn scan_keys(
        self,
        bucket: &Bucket,
        first: &[u8],
        end: Option<&[u8]>,
        is_reverse: bool,
        visit: &mut dyn FnMut(Key, StrongEntry) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let on_disk = |key| self.id.key(&key_row(bucket, key));
        let prefix = on_disk(&[]);
        let visit: Visit<'_> = &mut |on_disk, sealed| {
            let (row, key) = (&on_disk[AREA_PREFIX_BYTES..], &on_disk[prefix.len()..]);
            if key < first || end.is_some_and(|end| key >= end) {
                return Ok(ControlFlow::Break(()));
            }
            Ok(visit(Key::new(key).map_err(|_| self.corrupt(row))?, self.open(row, sealed)?))
        };
        if is_reverse {
            self.disk.scan_back(Space::Meta, &prefix, end.map(on_disk).as_deref(), visit)
        } else {
            self.disk.scan(Space::Meta, &prefix, &on_disk(first), visit)
        }
    }

    /// Returns the error for a row that must not be as it is.
    pub(super) fn corrupt(self, row: &[u8]) -> StorageError {
        StorageError::Corrupt { space: Space::Meta, key: self.id.key(row), why: "invalid row of strong keys" }
    }
}

pub(super) fn key_row(bucket: &Bucket, key: &[u8]) -> Vec<u8> {
    [&[KEY], bucket.as_str().as_bytes(), &[0], key].concat()
}

/// Returns the bucket and the key of a row; `None` if it is of another kind.
pub(super) fn key_of_row(row: &[u8]) -> Option<(Bucket, Key)> {
    let name = row.strip_prefix(&[KEY])?;
    let end = name.iter().position(|byte| *byte == 0)?;
    let bucket = Bucket::new(core::str::from_utf8(&name[..end]).ok()?).ok()?;
    Some((bucket, Key::new(&name[end + 1..]).ok()?))
}

pub(super) fn lease_row(lease: LeaseId) -> Vec<u8> {
    [&[LEASE][..], &lease.0.to_be_bytes()].concat()
}

/// Returns the row that binds the row of a key to a lease.
pub(super) fn bound_row(lease: LeaseId, key_row: &[u8]) -> Vec<u8> {
    [&[BOUND][..], &lease.0.to_be_bytes(), key_row].concat()
}

/// Returns the prefix of the rows of a queue's items that are not taken.
pub(super) fn ready_prefix(bucket: &Bucket, queue: &[u8]) -> Vec<u8> {
    [&[READY], bucket.as_str().as_bytes(), &[0], &(queue.len() as u16).to_be_bytes(), queue].concat()
}

/// Returns the same prefix for the queue of an item.
pub(super) fn ready_prefix_of_item(bucket: &Bucket, item: &Key) -> Vec<u8> {
    ready_prefix(bucket, &item.as_bytes()[..item.as_bytes().len().saturating_sub(ITEM_SUFFIX_BYTES)])
}

pub(super) fn answer_row(key: IdempotencyKey) -> Vec<u8> {
    [&[ANSWER][..], &key.time_ms.to_be_bytes(), &key.name.to_be_bytes()].concat()
}

pub(super) fn history_row(to: Revision) -> Vec<u8> {
    [&[HISTORY][..], &to.to_be_bytes()].concat()
}

/// Returns the number that follows the kind of a row: a lease, a time or a revision.
pub(super) fn number_of_row(row: &[u8]) -> Option<u64> {
    row.get(1..)?.first_chunk().copied().map(u64::from_be_bytes)
}

/// Reads a revision, a size or a time. Sums of a few of them do not overflow.
pub(super) fn number(input: &mut Reader<'_>) -> Result<u64, DecodeError> {
    Some(input.varint()?).filter(|number| *number <= SEQ_MAX).ok_or(DecodeError::Number)
}

pub(super) fn put_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| codec::put_varint(out, number));
}

impl Encode for Header {
    fn encode(&self, out: &mut Vec<u8>) {
        self.store.encode(out);
        self.lineage.encode(out);
        out.extend(self.area.0.to_be_bytes());
        out.push(u8::from(self.is_damaged));
        put_numbers(out, [self.revision, self.history_from, self.history_cut, self.history_bytes]);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Header {
            store: Lineage::decode(input)?,
            lineage: Lineage::decode(input)?,
            area: AreaId(u32::from_be_bytes(input.array()?)),
            is_damaged: input.flag()?,
            revision: number(input)?,
            history_from: number(input)?,
            history_cut: number(input)?,
            history_bytes: number(input)?,
        })
    }
}

impl Encode for LeaseRow {
    fn encode(&self, out: &mut Vec<u8>) {
        put_numbers(out, [self.ttl_ms, self.keys, self.bytes]);
        codec::put_option(out, self.owner, |out, owner| out.extend(owner.0.to_be_bytes()));
        codec::put_marked(out, self.left_ms);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(LeaseRow {
            ttl_ms: number(input)?,
            keys: number(input)?,
            bytes: number(input)?,
            owner: input.option(Reader::u64)?.map(Owner),
            left_ms: input.marked(number)?,
        })
    }
}

impl Encode for Totals {
    fn encode(&self, out: &mut Vec<u8>) {
        put_numbers(out, [self.bytes, self.answers_bytes, self.answers_cut_ms, self.recovered]);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Totals {
            bytes: number(input)?,
            answers_bytes: number(input)?,
            answers_cut_ms: number(input)?,
            recovered: number(input)?,
        })
    }
}

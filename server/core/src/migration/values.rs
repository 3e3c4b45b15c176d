//! The values of format 4 that have other bytes now.
//!
//! - A version vector began with a zero. Now it ends with one, which says that it names no anchor.
//! - A delta had a zero after its dot.
//! - A log range left out a low mark of 0, and did not say whether its last delta was seen.
//!
//! The numbers in this file are those of format 4. They never change.

use crate::base::codec::{self, DOT_BYTES_MIN, DecodeError, Encode as _, Reader};
use crate::base::hlc::Hlc;
use crate::base::id::Dot;
use crate::base::idempotency::ReceiptChange;
use crate::base::name::Bucket;
use crate::base::path::Path;
use crate::causal::cell::{Head, SLOT_SEEN_BYTES_MIN, SlotSeen, Type};
use crate::causal::context::Context;
use crate::causal::delta::Delta;
use crate::store::rows;
use crate::store::storage::{Space, StorageError};
use alloc::vec::Vec;

/// Kinds of rows in `Meta`.
const LOG_RANGE: u8 = 3;
const STATUS: u8 = 5;
const TREE: u8 = 6;
const RANGE_TOMBSTONE: u8 = 7;

/// Kinds of rows in `Stage`.
const STAGED: u8 = 1;
const RETAINED: u8 = 2;

/// Tags of effects.
const HEAD_KILL: u8 = 1;
const HEAD_PUT: u8 = 2;
const CLEAR: u8 = 3;
const CLEAR_SEEN: u8 = 4;
const MEMBER_KILL: u8 = 5;
const MEMBER_PUT: u8 = 6;
const RESET: u8 = 7;
const INCREMENT: u8 = 8;
const CLEAR_SINGLES: u8 = 9;
const REMOVE: u8 = 10;
const REMOVE_SEEN: u8 = 11;
const HAS_PATH: u8 = 0x80;

/// Decodes a context of format 4, or one of today.
///
/// # Errors
/// The bytes are neither.
pub fn decode_context(bytes: &[u8]) -> Result<Context, DecodeError> {
    // Today only an empty vector begins with a zero, and that has the same bytes in both formats.
    if bytes.first() != Some(&0) {
        return Context::from_bytes(bytes);
    }
    let mut copier = Copier { input: &mut Reader::new(bytes), out: Vec::new() };
    copier.vector()?;
    copier.rest()?;
    Context::from_bytes(&copier.out)
}

/// True for a saved Merkle tree, and for a policy that a repair has staged.
pub(super) fn is_dropped(space: Space, row: &[u8]) -> bool {
    match (space, row) {
        (Space::Meta, [TREE, ..]) => true,
        (Space::Stage, [_, _, STAGED, _, _, _, name @ ..]) => name.starts_with(b"_buckets\0"),
        _ => false,
    }
}

/// Returns the new value of a row; `None` if it stays. A row with a wrong checksum stays too: the
/// node treats it like all damage.
pub(super) fn rewritten(space: Space, row: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
    let copy: fn(&mut Copier<'_, '_>) -> Result<(), DecodeError> = match (space, row) {
        _ if !rows::is_whole(space, row, value) => return Ok(None),
        (Space::Log, _) | (Space::Stage, [_, _, RETAINED, ..]) => |copier| copier.delta(),
        (Space::Meta, [LOG_RANGE, ..]) => |copier| copier.log_range(),
        (Space::Meta, [STATUS, ..]) => |copier| copier.status(),
        (Space::Meta, [RANGE_TOMBSTONE, ..]) => |copier| copier.range_tombstone(),
        _ => return Ok(None),
    };
    rows::open_row(space, row, value, |input| {
        let mut copier = Copier { input, out: Vec::with_capacity(value.len()) };
        copy(&mut copier)?;
        Ok(Some(rows::seal(space, row, copier.out)))
    })
}

/// A reader of old bytes that writes the new ones.
struct Copier<'r, 'a> {
    input: &'r mut Reader<'a>,
    out: Vec<u8>,
}

impl<'a> Copier<'_, 'a> {
    fn delta(&mut self) -> Result<(), DecodeError> {
        self.copy(Reader::u8)?;
        self.copy(Dot::decode)?;
        self.skip_zero()?;
        self.copy(Reader::u64)?;
        self.vector()?;
        for _ in 0..self.copy(Reader::varint)? {
            self.bucket_and_key()?;
            for _ in 0..self.copy(Reader::varint)? {
                self.effect()?;
            }
        }
        let mut delta = Delta::from_bytes(&self.out)?;
        // The delta of a policy stays in the log without its change, so that the log has no gap.
        let policies = Bucket::policies();
        delta.changes.retain(|change| change.bucket != policies);
        if delta.changes.is_empty() || delta.dot.seq == 1 {
            delta.receipts = Some(ReceiptChange::MIGRATED);
        }
        self.out = delta.to_bytes();
        Ok(())
    }

    fn effect(&mut self) -> Result<(), DecodeError> {
        let tag = self.copy(Reader::u8)?;
        if tag & HAS_PATH != 0 {
            self.copy(Path::decode)?;
        }
        match tag & !HAS_PATH {
            HEAD_KILL => self.dots(),
            HEAD_PUT => self.dots().and_then(|()| self.head()),
            CLEAR | REMOVE => self.copy(Reader::u8).map(drop),
            CLEAR_SEEN => self.vector(),
            CLEAR_SINGLES | REMOVE_SEEN => self.vector().and_then(|()| self.dots()),
            MEMBER_KILL | MEMBER_PUT => self.copy(Reader::bytes).and_then(|_| self.dots()),
            RESET => self.copy(|input| input.list::<SlotSeen>(SLOT_SEEN_BYTES_MIN)).map(drop),
            INCREMENT => (0..4).try_for_each(|_| self.copy(Reader::signed).map(drop)),
            tag => Err(DecodeError::Tag { what: "effect", tag }),
        }
    }

    fn head(&mut self) -> Result<(), DecodeError> {
        let key_type = self.copy(Type::decode)?;
        let skip_time = |input: &mut Reader<'_>| input.signed().map(|_| Hlc::default());
        self.copy(|input| Head::decode_value(key_type, input, skip_time)).map(drop)
    }

    fn log_range(&mut self) -> Result<(), DecodeError> {
        self.copy(Reader::varint)?;
        let low = if self.input.left() > 0 { self.input.varint()? } else { 0 };
        codec::put_varint(&mut self.out, low);
        self.out.push(0);
        Ok(())
    }

    fn status(&mut self) -> Result<(), DecodeError> {
        self.copy(Reader::u8)?;
        while self.input.left() > 0 {
            self.vector()?;
        }
        Ok(())
    }

    fn range_tombstone(&mut self) -> Result<(), DecodeError> {
        self.bucket_and_key()?;
        self.copy(Path::decode)?;
        self.copy(Reader::u8)?;
        self.vector()?;
        self.dots()
    }

    fn vector(&mut self) -> Result<(), DecodeError> {
        self.skip_zero()?;
        self.dots()?;
        self.out.push(0);
        Ok(())
    }

    fn bucket_and_key(&mut self) -> Result<(), DecodeError> {
        self.copy(Reader::bytes)?;
        self.copy(Reader::bytes).map(drop)
    }

    fn dots(&mut self) -> Result<(), DecodeError> {
        self.copy(|input| input.list::<Dot>(DOT_BYTES_MIN)).map(drop)
    }

    fn rest(&mut self) -> Result<(), DecodeError> {
        self.copy(|input| input.take(input.left())).map(drop)
    }

    fn skip_zero(&mut self) -> Result<(), DecodeError> {
        match self.input.u8()? {
            0 => Ok(()),
            tag => Err(DecodeError::Tag { what: "reserved byte of format 4", tag }),
        }
    }

    /// Copies the bytes that `read` takes, and returns their value.
    fn copy<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let mut before = *self.input;
        let value = read(self.input)?;
        self.out.extend_from_slice(before.take(before.left() - self.input.left())?);
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{OriginId, ShardId};
    use crate::causal::context::Seen;
    use crate::causal::version_vector::VersionVector;
    use crate::store::rows::StoredStatus;
    use crate::store::storage::{Batch, MemStorage, Storage as _};
    use proptest::prelude::*;

    /// The version vector with the fifth delta of the origin 7.
    const VECTOR: [u8; 11] = [0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 5];

    fn vector() -> VersionVector {
        [Dot::new(OriginId(7), 5)].into_iter().collect()
    }

    fn migrated(space: Space, row: &[u8], body: &[&[u8]]) -> MemStorage {
        let value = rewritten(space, row, &rows::seal(space, row, body.concat())).unwrap().unwrap();
        let mut batch = Batch::default();
        batch.put(space, row.to_vec(), value);
        let mut disk = MemStorage::default();
        disk.write(&batch).unwrap();
        disk
    }

    #[test]
    fn an_unfinished_rebuild_keeps_its_state_and_its_deltas() {
        let disk = migrated(Space::Meta, &[STATUS, 0, 0], &[&[2], &VECTOR, &[0, 0]]);
        let emptying = StoredStatus::Emptying { had: vector(), theirs: VersionVector::default() };
        assert_eq!(rows::get_status(&disk, ShardId(0)), Ok(Some(emptying)));

        let dot = Dot::new(OriginId(8), 2);
        let row = [&[0, 0, RETAINED][..], &8_u64.to_be_bytes(), &2_u64.to_be_bytes()].concat();
        let clear = [1, 1, b'b', 1, b'k', 1, CLEAR_SEEN];
        let disk = migrated(Space::Stage, &row, &[&[0], &dot.to_bytes(), &[0; 9], &VECTOR, &clear, &VECTOR]);
        assert_eq!(rows::get_retained(&disk, ShardId(0), dot).unwrap().unwrap().deps, vector());
    }

    #[test]
    fn an_unfinished_removal_hides_the_same_rows() {
        let row = [&[RANGE_TOMBSTONE, 0, 0][..], &[1; 20]].concat();
        let disk = migrated(Space::Meta, &row, &[b"\x01b\x01k\0\0", &VECTOR, &[0]]);
        assert_eq!(rows::range_tombstones(&disk, ShardId(0)).unwrap()[0].seen, Seen::all_of(&vector()));
    }

    proptest! {
        #[test]
        fn a_row_with_a_wrong_checksum_stays_and_no_value_causes_a_panic(
            body in prop::collection::vec(0..12_u8, 0..80),
            kind in 0..8_u8,
        ) {
            for space in [Space::Log, Space::Meta] {
                let mut value = rows::seal(space, &[kind], body.clone());
                if let Ok(Some(new)) = rewritten(space, &[kind], &value) {
                    prop_assert!(rows::is_whole(space, &[kind], &new));
                }
                *value.last_mut().unwrap() ^= 1;
                prop_assert_eq!(rewritten(space, &[kind], &value), Ok(None));
            }
        }
    }
}

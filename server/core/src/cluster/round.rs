//! A round: the changes of the strong store that a leader proposes at once.
//!
//! The coordinator decides about rounds without looking into them. The module `strong` gives the
//! rows their meaning.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::SEQ_MAX;
use alloc::vec::Vec;

/// Consecutive revisions of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// The revision before the first one.
    pub from: u64,
    /// The rows that each revision changes. There is at least one revision.
    pub revisions: Vec<Vec<RowChange>>,
    /// Number of revisions after these that change nothing, because a restore skips them.
    pub skipped: u64,
}

/// The new state of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// The key of the row within a copy of the store.
    pub row: Vec<u8>,
    /// The value; `None` if the row is deleted.
    pub value: Option<Vec<u8>>,
}

impl Round {
    /// Returns the last revision.
    pub fn to(&self) -> u64 {
        self.from + self.revisions.len() as u64 + self.skipped
    }

    /// Returns the approximate memory of the round, in bytes.
    pub fn footprint(&self) -> usize {
        self.revisions.iter().flatten().map(RowChange::footprint).sum()
    }
}

impl RowChange {
    /// Returns the approximate memory of the change, in bytes.
    pub fn footprint(&self) -> usize {
        size_of::<RowChange>() + self.row.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

impl Encode for Round {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.from);
        codec::put_varint(out, self.skipped);
        codec::put_varint(out, self.revisions.len() as u64);
        self.revisions.iter().for_each(|changes| codec::put_list(out, changes));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (from, skipped) = (input.varint()?, input.varint()?);
        let count = input.count(1)?;
        if count == 0 || from.saturating_add(count as u64).saturating_add(skipped) >= SEQ_MAX {
            return Err(DecodeError::Invalid("round: revisions"));
        }
        let mut revisions = codec::list_for(count);
        for _ in 0..count {
            let changes = input.list(2)?;
            if changes.is_empty() {
                return Err(DecodeError::Invalid("round: a revision without changes"));
            }
            revisions.push(changes);
        }
        Ok(Round { from, revisions, skipped })
    }
}

impl Encode for RowChange {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_bytes(out, &self.row);
        codec::put_option(out, self.value.as_ref(), |out, value| codec::put_bytes(out, value));
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let row = input.bytes()?.to_vec();
        Ok(RowChange { row, value: input.option(|input| Ok(input.bytes()?.to_vec()))? })
    }
}

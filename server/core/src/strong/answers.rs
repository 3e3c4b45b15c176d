//! Stored answers: a request with an idempotency key takes effect once, and each attempt gets the
//! first answer.
//!
//! An answer is stored in the revision of its request. When the answers outgrow their limit, the
//! oldest are deleted, and keys up to their time are refused from then on.

use super::draft::RoundDraft;
use super::request::{StrongAnswer, StrongCall, StrongError};
use super::rows;
use super::store::Halt;
use crate::codec::{DecodeError, Encode, Reader};
use crate::idempotency::IdempotencyKey;
use crate::storage::StorageError;
use alloc::vec::Vec;
use core::ops::{ControlFlow, RangeInclusive};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The first answer to a request.
pub(super) struct StoredAnswer {
    /// A hash of the request and its client.
    hash: u64,
    answer: StrongAnswer,
}

/// Returns the first answer to a request; `None` if this is its first attempt. `times_ms` are the
/// times that a new key may have.
pub(super) fn find(
    draft: &RoundDraft<'_>,
    key: IdempotencyKey,
    call: &StrongCall,
    times_ms: &RangeInclusive<u64>,
) -> Result<Option<StrongAnswer>, Halt> {
    match draft.get::<StoredAnswer>(&rows::answer_row(key))? {
        Some(stored) if stored.hash != hash(call) => Err(StrongError::KeyReused.into()),
        Some(stored) => Ok(Some(StrongAnswer { is_repeated: true, ..stored.answer })),
        None if key.time_ms > *times_ms.end() => Err(StrongError::KeyAhead.into()),
        None if key.time_ms < *times_ms.start() || key.time_ms <= draft.totals.answers_cut_ms => {
            Err(StrongError::KeyExpired.into())
        }
        None => Ok(None),
    }
}

/// Stores the first answer to a request.
pub(super) fn store(
    draft: &mut RoundDraft<'_>,
    key: IdempotencyKey,
    call: &StrongCall,
    answer: &StrongAnswer,
) {
    assert_eq!(answer.revision, Some(draft.next_revision()), "an answer is stored in its own revision");
    let row = rows::answer_row(key);
    let value = StoredAnswer { hash: hash(call), answer: answer.clone() }.to_bytes();
    draft.totals.answers_bytes += (row.len() + value.len()) as u64;
    draft.write(row, Some(value));
}

/// Deletes the oldest answers beyond a size.
pub(super) fn cut(draft: &mut RoundDraft<'_>, bytes_max: u64) -> Result<(), StorageError> {
    let mut totals = draft.totals;
    if totals.answers_bytes <= bytes_max {
        return Ok(());
    }
    let first = rows::answer_row(IdempotencyKey { time_ms: totals.answers_cut_ms, name: 0 });
    let mut oldest = Vec::new();
    draft.read(|area| {
        area.scan_sealed(&[rows::ANSWER], &first, &mut |row, sealed| {
            let bytes = row.len() + area.unseal(row, sealed)?.len();
            totals.answers_bytes = totals.answers_bytes.saturating_sub(bytes as u64);
            totals.answers_cut_ms = rows::number_of_row(row).ok_or_else(|| area.corrupt(row))?;
            oldest.push(row.to_vec());
            Ok(if totals.answers_bytes > bytes_max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })
    })?;
    assert!(totals.answers_cut_ms >= draft.totals.answers_cut_ms, "a refused key stays refused");
    draft.totals = totals;
    oldest.into_iter().for_each(|row| draft.write(row, None));
    Ok(())
}

fn hash(call: &StrongCall) -> u64 {
    xxh3_64_with_seed(&call.request.to_bytes(), call.owner.map_or(0, |owner| owner.0))
}

impl Encode for StoredAnswer {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.hash.to_be_bytes());
        self.answer.encode(out);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(StoredAnswer { hash: input.u64()?, answer: StrongAnswer::decode(input)? })
    }
}

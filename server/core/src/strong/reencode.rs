//! Decodes the value of a row of the store and encodes the result again, so that the fuzzers can
//! check that it has only one encoding. Built only with the feature `fuzzing`.

use super::answers::StoredAnswer;
use super::request::StrongEntry;
use super::rows::{Header, LeaseRow, Totals};
use crate::base::codec::{DecodeError, Encode, Reader};
use crate::cluster::coordinator::AcceptedRound;
use crate::cluster::round::Round;
use alloc::vec::Vec;

/// A kind of row.
#[derive(Clone, Copy, Debug)]
pub enum StrongRow {
    /// The round that a voter has accepted.
    Accepted,
    /// The header of a copy.
    Header,
    /// A key.
    Entry,
    /// A lease.
    Lease,
    /// A stored answer.
    Answer,
    /// The totals of a copy.
    Totals,
    /// A round of the history.
    History,
}

/// Decodes a value without its checksum, and encodes it again.
///
/// # Errors
/// Returns [`DecodeError`] if this version does not write such a value.
pub fn reencode(kind: StrongRow, bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    Ok(match kind {
        StrongRow::Accepted => {
            let mut input = Reader::new(bytes);
            let (voter_id, accepted) = AcceptedRound::from_row(&mut input)?;
            input.finish()?;
            accepted.to_row(voter_id)
        }
        StrongRow::Header => Header::from_bytes(bytes)?.to_bytes(),
        StrongRow::Entry => StrongEntry::from_bytes(bytes)?.to_bytes(),
        StrongRow::Lease => LeaseRow::from_bytes(bytes)?.to_bytes(),
        StrongRow::Answer => StoredAnswer::from_bytes(bytes)?.to_bytes(),
        StrongRow::Totals => Totals::from_bytes(bytes)?.to_bytes(),
        StrongRow::History => Round::from_bytes(bytes)?.to_bytes(),
    })
}

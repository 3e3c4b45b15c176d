//! The names of requests that a client may send several times.
//!
//! A client names a request with an `Idempotency-Key`, which contains the time at which it first
//! made the request. Each delta of the request carries its name, and each replica keeps a *receipt*
//! of it until no node accepts the key any more.

use crate::base::codec::{self, DecodeError, Encode, Reader};
use alloc::vec::Vec;

/// An `Idempotency-Key`. Keys sort by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdempotencyKey {
    /// The time at which the request was first made, in milliseconds since 1970.
    pub time_ms: u64,
    /// A hash of the key's text.
    pub name: u64,
}

/// A request with an `Idempotency-Key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyedRequest {
    /// The key.
    pub key: IdempotencyKey,
    /// A hash of the request. The same key must not name two requests.
    pub body: u32,
}

/// The change of a replica's receipts by a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiptChange {
    /// Adds a receipt of the request that made the delta.
    Add(KeyedRequest),
    /// Deletes the receipts of all keys up to this one that the author had seen.
    Forget(IdempotencyKey),
}

impl ReceiptChange {
    /// A change that deletes nothing. It marks a delta that is older than receipts and anchors.
    pub(crate) const MIGRATED: ReceiptChange = ReceiptChange::Forget(IdempotencyKey { time_ms: 0, name: 0 });
}

/// The times of idempotency keys that a node has closed and settled, in milliseconds since 1970.
/// Both are 0 while a replica of the node is out of service or is being repaired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyTimes {
    /// The node refuses all keys up to this time, for good.
    pub closed_ms: u64,
    /// All nodes refuse all keys up to this time, and the node has every delta with such a key that
    /// they had.
    pub settled_ms: u64,
}

impl Encode for IdempotencyKey {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.time_ms);
        out.extend_from_slice(&self.name.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(IdempotencyKey { time_ms: input.varint()?, name: input.u64()? })
    }
}

impl Encode for KeyTimes {
    fn encode(&self, out: &mut Vec<u8>) {
        codec::put_varint(out, self.closed_ms);
        codec::put_varint(out, self.settled_ms);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(KeyTimes { closed_ms: input.varint()?, settled_ms: input.varint()? })
    }
}

impl Encode for KeyedRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.key.encode(out);
        out.extend_from_slice(&self.body.to_be_bytes());
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(KeyedRequest { key: IdempotencyKey::decode(input)?, body: u32::from_be_bytes(input.array()?) })
    }
}

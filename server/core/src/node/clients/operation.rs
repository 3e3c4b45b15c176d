//! The writes that a node takes from clients, and its replies.

use crate::base::name::{Bucket, Key};
use crate::causal::context::Context;
use crate::replica::read::{ReadRequest, ReadResult};
use crate::replica::write::{WriteRequest, Written};
use crate::types::Refusal;
use alloc::vec::Vec;

/// A client's request for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The bucket.
    pub bucket: Bucket,
    /// The key.
    pub key: Key,
    /// The operation on the key.
    pub operation: Operation,
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the key, or a part of it.
    Read(ReadRequest),
    /// Writes the key.
    Write(WriteRequest),
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The content that was read.
    Read(ReadResult),
    /// The write is done, and durable when this reply leaves.
    Written {
        /// The result of the write.
        written: Written,
        /// The part of the key that a client with this answer has seen. It covers the write.
        context: Context,
        /// Number of milliseconds until the key expires, if it does.
        expires_in_ms: Option<u64>,
        /// True if the write was applied before, under the same `Idempotency-Key`.
        is_repeated: bool,
    },
    /// The request was refused. Nothing was applied.
    Refused(Refusal),
    /// The replies to the requests of an atomic batch, in their order.
    Batch(Vec<Reply>),
    /// A request of an atomic batch was refused. Nothing of the batch was applied.
    BatchRefused {
        /// The position of the request in the batch, from 0.
        position: usize,
        /// The reason.
        refusal: Refusal,
    },
}

//! Atomic batches: requests for several keys of one shard that apply together or not at all.
//!
//! The changes of all writes are one delta. So every replica applies them together, and a read of
//! several keys in one batch never sees a part of them.

use super::operation::{Operation, Reply, Request};
use crate::base::id::{Dot, ShardId};
use crate::base::idempotency::KeyedRequest;
use crate::base::name::ShardCount;
use crate::base::planted::{Bug, Planted};
use crate::causal::delta::Delta;
use crate::node::{Node, Step};
use crate::replica::read::{self, ReadResult};
use crate::replica::write::{PreparedWrite, WriteRequest};
use crate::store::rows::KeyRef;
use crate::store::storage::StorageError;
use crate::types::{Failure, Refusal};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum size of the changes of an atomic batch with the values that it reads, in bytes. More is
/// 413 `request_too_large`, because the changes must fit into one message between nodes.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Requests for different keys of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtomicBatch {
    shard: ShardId,
    requests: Vec<Request>,
}

/// The reason why requests cannot be an atomic batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A key lies in another shard than the first key.
    #[error(
        "the keys lie in different shards: give them a common {{tag}}, like {{42}}/cart and {{42}}/orders"
    )]
    SpansShards,
    /// A key lies in another placement than the first key.
    #[error("the buckets lie in different placements, which share no shard: send a batch for each")]
    SpansPlacements,
    /// A key occurs for the second time.
    #[error("the key occurs twice: an atomic batch has one operation for each key")]
    KeyTwice,
}

impl AtomicBatch {
    /// Creates a batch.
    ///
    /// # Errors
    /// Returns the position of the first request that does not fit, and the reason.
    pub fn new(shards: ShardCount, requests: Vec<Request>) -> Result<AtomicBatch, (usize, BatchError)> {
        let shard_of = |request: &Request| shards.shard_of(&request.bucket, &request.key);
        let shard = requests.first().map_or(ShardId(0), shard_of);
        let mut keys = BTreeSet::new();
        for (position, request) in requests.iter().enumerate() {
            if request.bucket.placement() != shard.placement() {
                return Err((position, BatchError::SpansPlacements));
            } else if shard_of(request) != shard {
                return Err((position, BatchError::SpansShards));
            }
            if !keys.insert((&request.bucket, &request.key)) {
                return Err((position, BatchError::KeyTwice));
            }
        }
        Ok(AtomicBatch { shard, requests })
    }

    /// Returns the shard of all keys.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the name of the batch, if the client may send it several times. All writes have it.
    fn keyed(&self) -> Option<KeyedRequest> {
        let keyed = |request: &Request| match &request.operation {
            Operation::Write(write) => write.keyed,
            Operation::Read(_) => None,
        };
        self.requests.iter().find_map(keyed)
    }

    /// Returns the requests.
    pub fn requests(&self) -> &[Request] {
        &self.requests
    }
}

/// A request of a batch before its changes are applied.
enum PreparedRequest<'a> {
    Read(ReadResult),
    Write(&'a WriteRequest, PreparedWrite),
}

impl Node {
    /// Answers an atomic batch.
    pub(crate) fn batch(&mut self, step: Step<'_>, batch: &AtomicBatch) -> Result<Reply, StorageError> {
        let shard = batch.shard;
        if !self.serves(shard) {
            return Ok(Reply::BatchRefused { position: 0, refusal: Refusal::Moved });
        }
        if self.shards[shard].replica.is_out_of_service() {
            return Ok(Reply::BatchRefused { position: 0, refusal: Refusal::Quarantined });
        }
        let (position, failure) = match self.try_batch(step, batch) {
            Ok(replies) => return Ok(Reply::Batch(replies)),
            Err(failed) => failed,
        };
        let refusal = match failure {
            Failure::Refused(refusal) => refusal,
            Failure::Storage(error) => self.refuse_damaged(shard, error)?,
        };
        Ok(Reply::BatchRefused { position, refusal })
    }

    /// Answers a batch whose writes were applied before, as the delta `copy`.
    fn repeated_batch(
        &self,
        step: Step<'_>,
        batch: &AtomicBatch,
        copy: Dot,
    ) -> Result<Vec<Reply>, (usize, Failure)> {
        let reply = |request: &Request| {
            let key = KeyRef::key(batch.shard, &request.bucket, &request.key);
            match &request.operation {
                Operation::Read(read) => {
                    self.with_view(step, key, |view| read::read(view, read)).map(Reply::Read)
                }
                Operation::Write(write) => self.repeated(step, key, write, copy),
            }
        };
        let replies = batch.requests.iter().enumerate();
        replies.map(|(at, request)| reply(request).map_err(|failure| (at, failure))).collect()
    }

    /// Prepares all requests, and then applies their changes. Returns the position of the request
    /// that failed, and changes nothing then.
    fn try_batch(&mut self, step: Step<'_>, batch: &AtomicBatch) -> Result<Vec<Reply>, (usize, Failure)> {
        let AtomicBatch { shard, requests } = batch;
        if let Some(copy) = self.receipt(step, *shard, batch.keyed()).map_err(|failure| (0, failure))? {
            return self.repeated_batch(step, batch, copy);
        }
        let clock = self.clock;
        let mut bytes = 0;
        let mut prepared = Vec::with_capacity(requests.len());
        let mut deltas = Vec::new();
        let mut lacks = Vec::new();
        for (position, request) in requests.iter().enumerate() {
            let failed = |failure| (position, failure);
            let key = KeyRef::key(*shard, &request.bucket, &request.key);
            match &request.operation {
                Operation::Read(read) => {
                    let found = self.with_view(step, key, |view| read::read(view, read));
                    let found = found.map_err(failed)?;
                    bytes += found.value.as_ref().map_or(0, |value| value.bytes());
                    prepared.push(PreparedRequest::Read(found));
                }
                Operation::Write(write) => {
                    // With the same clock, all writes get the same timestamp.
                    self.clock = clock;
                    // Only a large map that has expired still needs deltas of its own.
                    let is_plain = self.is_plain(step, key.bucket).map_err(failed)?;
                    let made = match self.prepare(step, key, write, is_plain) {
                        // The batch goes on, so that the node asks for all its counters at once.
                        Err(Failure::Refused(Refusal::RightsLacking(lack))) => {
                            lacks.push((position, lack));
                            continue;
                        }
                        made => made.map_err(failed)?,
                    };
                    let mut made = made.ok_or((position, Refusal::Purging.into()))?;
                    let delta = made.delta.take();
                    bytes += delta.as_ref().map_or(0, Delta::size);
                    deltas.extend(delta);
                    prepared.push(PreparedRequest::Write(write, made));
                }
            }
            if bytes > BATCH_BYTES_MAX {
                return Err((position, Refusal::BatchTooLarge.into()));
            }
        }
        // The client is told of a counter for which a repetition does not help, if there is one.
        if let Some((position, lack)) = lacks.into_iter().min_by_key(|(_, lack)| !lack.needs_absent()) {
            return Err((position, Refusal::RightsLacking(lack).into()));
        }
        let mut applied = None;
        for delta in joined(deltas, self.config.planted) {
            let done = self.apply_new(step, *shard, delta).map_err(|error| (0, error.into()))?;
            applied = Some(done);
        }
        let reply = |prepared| match prepared {
            PreparedRequest::Read(found) => Reply::Read(found),
            PreparedRequest::Write(write, made) => self.written(step, *shard, write, made, applied.as_ref()),
        };
        Ok(prepared.into_iter().map(reply).collect())
    }
}

/// Returns the delta of a batch, if its writes change anything.
fn joined(mut deltas: Vec<Delta>, planted: Planted) -> Vec<Delta> {
    if planted.has(Bug::BatchSplit) {
        (0..).zip(&mut deltas).for_each(|(number, delta)| delta.dot.seq += number);
        return deltas;
    }
    Delta::join(deltas).into_iter().collect()
}

//! Batches: many operations in one call.
//!
//! All writes are sent to the node before the first reply is awaited, so that they share its turns
//! and syncs. An atomic batch is one request to the node. If several nodes hold the keys, each gets
//! only its own operations.
//!
//! An atomic batch may have a level. It waits before its reads as a read does, and after its writes
//! as a write does.

use super::batch_parts::{DividedBatch, check_count, part_replies};
use super::batch_writes::{BatchWrites, write_reply};
use super::error::ServiceError;
use super::forward::frames::PeerCall;
use super::forward::pinned::{PinnedCall, WritingCall as _};
use super::forward::remote::call_frame;
use super::forward::reroutes::Reroutes;
use super::forward::routing::Route;
use super::queues::OwnTenure;
use super::reply::{BatchReply, Found, OperationReply, Reached, Served, value_bytes};
use super::request::{BatchCall, CallOptions, Consistency, ReadCall, ShardSet};
use super::state::Service;
use super::{levels, local, rights, sessions};
use crate::auth::Caller;
use crate::net::budget::Share;
use crate::node::published::Published;
use futures_util::future::join_all;
use meridian_api::error::Code;
use meridian_core::base::id::ShardId;
use meridian_core::node::{AtomicBatch, BatchError, Operation, Reply, Request};
use meridian_core::replica::read::ReadResult;
use meridian_core::types::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Maximum size of the values that a batch reads, in bytes. The read that exceeds it is still
/// answered, and further ones are 400 `page_required`.
const VALUES_BYTES_MAX: usize = 4 << 20;

impl Service {
    /// Answers a batch. The refusal of an operation refuses all of an atomic batch.
    pub(crate) async fn batch(
        &self,
        caller: &Caller,
        options: CallOptions,
        mut call: BatchCall,
    ) -> Result<Served<BatchReply>, ServiceError> {
        for request in call.operations.iter_mut().filter(|_| !matches!(caller, Caller::Peer)) {
            if let Operation::Write(request) = &mut request.operation {
                local::fit_to_version(self.node.membership().version(), &mut request.write)?;
            }
        }
        let here = |call| self.batch_as_holder(options.clone(), call);
        let divided = |call| DividedBatch { service: self, options: &options, whole: call }.run(here);
        if let Some(write) = call.pinned(self.shards).filter(|_| !matches!(caller, Caller::Peer)) {
            let pinned = PinnedCall { service: self, options: &options, call, write };
            return Ok(match Box::pin(pinned.serve(caller, here)).await? {
                Some(served) => served.and_then(|reply| check_count(reply, pinned.call.operations.len())),
                None => divided(pinned.call).await,
            });
        }
        let reroutes = &mut Reroutes::default();
        loop {
            let nodes = match self.route(caller, &options, &call).await? {
                Route::Here => {
                    // The refusal of an atomic batch has the pin too.
                    let served = here(call).await.unwrap_or_else(Served::from);
                    return Ok(Served { pin: self.node.membership().pin(), ..served });
                }
                Route::Divided => return Ok(divided(call).await),
                Route::Forward(nodes) => nodes,
            };
            let sent = self.forward_or_pause(
                &options,
                nodes,
                PeerCall::Batch(call.clone()),
                BatchCall::is_complete,
                reroutes,
            );
            if let Some(served) = sent.await {
                return Ok(served.and_then(|reply| check_count(reply, call.operations.len())));
            }
        }
    }

    /// Answers a batch for shards of this node. The home of each queue database to which it writes
    /// gets the operations for its shard.
    async fn batch_as_holder(
        &self,
        options: CallOptions,
        call: BatchCall,
    ) -> Result<Served<BatchReply>, ServiceError> {
        let queues = self.written_queues(&call);
        let Some(first) = queues.first() else { return self.batch_here(options, call).await };
        if call.is_atomic {
            return Ok(Box::pin(self.batch_at_home(*first, &options, call)).await);
        }
        let mut parts: BTreeMap<Option<ShardId>, (Vec<usize>, Vec<Request>)> = BTreeMap::new();
        for (position, request) in call.operations.into_iter().enumerate() {
            let shard = self.shard_of(&request.bucket, &request.key);
            let part = parts
                .entry((request.bucket.is_queue() && queues.contains(&shard)).then_some(shard))
                .or_default();
            part.0.push(position);
            part.1.push(request);
        }
        let options = &options;
        let answers = join_all(parts.into_iter().map(|(queue, (positions, operations))| async move {
            let call = BatchCall { operations, is_atomic: false };
            let served = match queue {
                Some(shard) => self.batch_at_home(shard, options, call).await,
                None => self.batch_here(options.clone(), call).await.unwrap_or_else(Served::from),
            };
            (positions, served)
        }));
        let answers = answers.await;
        let session = sessions::merged(self, options, &answers);
        let replies: BTreeMap<_, _> =
            answers.into_iter().flat_map(|(positions, served)| part_replies(positions, served)).collect();
        let operations = replies.into_values().collect();
        Ok(Served::new(Ok(BatchReply { operations, reached: Reached::Local }), Some(session)))
    }

    /// Returns the shards of the queue databases to which a batch writes.
    fn written_queues(&self, call: &BatchCall) -> ShardSet {
        let writes = call
            .operations
            .iter()
            .filter(|it| it.bucket.is_queue() && matches!(it.operation, Operation::Write(_)));
        writes.map(|request| self.shard_of(&request.bucket, &request.key)).collect()
    }

    async fn batch_at_home(
        &self,
        shard: ShardId,
        options: &CallOptions,
        call: BatchCall,
    ) -> Served<BatchReply> {
        let frame = || call_frame(options, &PeerCall::HomeBatch(call.clone()));
        let here = |tenure| self.batch_as_home(tenure, options.clone(), call.clone());
        self.at_queue_home(shard, frame, here)
            .await
            .and_then(|reply| check_count(reply, call.operations.len()))
    }

    /// Answers a batch that writes to a queue database for another holder.
    pub(super) async fn batch_for_holder(
        &self,
        options: CallOptions,
        call: BatchCall,
    ) -> Result<Served<BatchReply>, ServiceError> {
        let shard = self.written_queues(&call).pop_first().ok_or_else(ServiceError::not_served)?;
        self.batch_as_home(self.own_tenure(shard).await?, options, call).await
    }

    async fn batch_as_home(
        &self,
        tenure: OwnTenure,
        mut options: CallOptions,
        call: BatchCall,
    ) -> Result<Served<BatchReply>, ServiceError> {
        for request in &call.operations {
            if let Operation::Write(request) = &request.operation {
                tenure.check_room(&request.write)?;
            }
        }
        options.consistency.level.take_if(|level| self.is_implied_in_queue(*level));
        let reaches_quorum = call.is_atomic && options.consistency.level.is_none();
        let served = self.batch_here(options, call).await?;
        self.confirm(tenure).await?;
        let reached = reaches_quorum.then(|| self.reached_in_queue(tenure.shard));
        Ok(served.and_then(|reply| Ok(BatchReply { reached: reached.unwrap_or(reply.reached), ..reply })))
    }

    async fn batch_here(
        &self,
        options: CallOptions,
        call: BatchCall,
    ) -> Result<Served<BatchReply>, ServiceError> {
        let BatchCall { operations, is_atomic } = call;
        let shards: ShardSet = operations.iter().map(|op| self.shard_of(&op.bucket, &op.key)).collect();
        let began = Instant::now();
        // An atomic batch for several shards is refused below, and need not wait for them.
        if let Some(session) = options.session.as_ref().filter(|_| !is_atomic || shards.len() == 1) {
            sessions::catch_up_all(self, session, &shards, &options.consistency).await?;
        }
        // If the batch is refused as a whole, the client sends it to another node.
        for request in &operations {
            if let Operation::Write(request) = &request.operation {
                local::check_disk(self, request.write.is_removal())?;
            }
        }
        local::warm(self, &operations).await;
        let mut run = BatchRun { service: self, share: Share::default(), bytes: 0 };
        let reply = if is_atomic {
            run.together(operations, options.consistency, began).await?
        } else {
            BatchReply {
                operations: run.each(operations, &options.consistency).await,
                reached: Reached::Local,
            }
        };
        let session = sessions::after_all(self, options.session, &shards);
        Ok(Served { share: run.share, ..Served::new(Ok(reply), Some(session)) })
    }
}

/// A batch on this node, with the memory of the values that it has read.
struct BatchRun<'a> {
    service: &'a Service,
    share: Share,
    bytes: usize,
}

impl BatchRun<'_> {
    /// Answers each operation as a call of its own.
    ///
    /// Reads see one published state of the node. A read of a key that the batch has written before
    /// waits for the writes, and sees the state after them.
    async fn each(&mut self, operations: Vec<Request>, consistency: &Consistency) -> Vec<OperationReply> {
        let service = self.service;
        let mut replies = Vec::with_capacity(operations.len());
        let mut writes = BatchWrites::new(service, *consistency);
        let mut written = BTreeSet::new();
        let mut state = service.node.published();
        for (position, request) in operations.into_iter().enumerate() {
            let key = (request.bucket.clone(), request.key.clone());
            match self.check(&request) {
                Err(error) => replies.push((position, OperationReply::Failed(error))),
                Ok(None) => {
                    writes.send(position, request).await;
                    written.insert(key);
                }
                Ok(Some(read)) => {
                    if written.contains(&key) {
                        writes.end().await;
                        written.clear();
                        state = service.node.published();
                    }
                    replies.push((
                        position,
                        self.read(&state, &read).await.unwrap_or_else(OperationReply::Failed),
                    ));
                }
            }
        }
        writes.end().await;
        replies.append(&mut writes.replies);
        replies.sort_unstable_by_key(|(position, _)| *position);
        replies.into_iter().map(|(_, reply)| reply).collect()
    }

    /// Answers an atomic batch at its level. The time for that counts from `began`.
    async fn together(
        &mut self,
        operations: Vec<Request>,
        consistency: Consistency,
        began: Instant,
    ) -> Result<BatchReply, ServiceError> {
        let mut reads = Vec::new();
        for (position, request) in operations.iter().enumerate() {
            reads.push(self.check(request).map_err(|error| error.at_operation(position))?);
        }
        let shards = self.service.shards;
        // A batch without operations has no shard, and needs no other node.
        let shard = operations.first().map(|first| self.service.shard_of(&first.bucket, &first.key));
        let shard = shard.filter(|_| consistency.level.is_some());
        let read_shard = shard.filter(|_| reads.iter().any(Option::is_some));
        let written_shard = shard.filter(|_| reads.iter().any(Option::is_none));
        let has_queues = operations.iter().any(|request| request.bucket.is_queue());
        let batch = AtomicBatch::new(shards, operations).map_err(|(position, error)| {
            let error = match error {
                BatchError::SpansShards if !shards.hashes_tags() => ServiceError::new(
                    Code::SpansShards,
                    "the keys lie in different shards, and this cluster is older than {tags}: to use them, copy \
                     the data into a new cluster",
                ),
                BatchError::SpansShards | BatchError::SpansPlacements => ServiceError::new(Code::SpansShards, error.to_string()),
                BatchError::KeyTwice => ServiceError::new(Code::BodyInvalid, error.to_string()),
            };
            error.at_operation(position)
        })?;
        let left =
            || Consistency { timeout: consistency.timeout.saturating_sub(began.elapsed()), ..consistency };
        let mut reached = Reached::Local;
        if let Some(shard) = read_shard {
            (reached, _) = levels::before_read(self.service, shard, has_queues, &left()).await?;
        } else if let Some(shard) = written_shard {
            levels::check_reachable(self.service, shard, &consistency)?;
        }
        let answered = match self.send(batch, &left()).await? {
            Reply::Batch(replies) => replies,
            Reply::BatchRefused { position, refusal } => {
                return Err(ServiceError::from(refusal).at_operation(position));
            }
            other => unreachable!("a batch is not answered by {other:?}"),
        };
        let mut replies = Vec::with_capacity(answered.len());
        for pair in reads.into_iter().zip(answered) {
            replies.push(match pair {
                (Some(call), Reply::Read(read)) => {
                    self.found(&call, read).await.unwrap_or_else(OperationReply::Failed)
                }
                (_, reply) => write_reply(reply),
            });
        }
        if let Some(shard) = written_shard {
            reached = levels::after_write(self.service, shard, &left()).await;
        }
        Ok(BatchReply { operations: replies, reached })
    }

    /// Sends an atomic batch to the node, and again while it lacks rights.
    async fn send(&self, batch: AtomicBatch, consistency: &Consistency) -> Result<Reply, ServiceError> {
        let again = batch.requests().iter().any(rights::may_wait).then(|| batch.clone());
        let send = |batch| local::answered(self.service.node.batch(batch));
        let reply = send(batch).await?;
        let Some(batch) = again else { return Ok(reply) };
        rights::repeat(self.service, batch.shard(), consistency, reply, || send(batch.clone())).await
    }

    /// Checks an operation. Returns the call for a read, and `None` for a write.
    fn check(&self, Request { bucket, key, operation }: &Request) -> Result<Option<ReadCall>, ServiceError> {
        match operation {
            Operation::Write(request) => local::check_values(self.service, &request.write).map(|()| None),
            Operation::Read(request) => {
                Ok(Some(ReadCall { bucket: bucket.clone(), key: key.clone(), request: request.clone() }))
            }
        }
    }

    /// Reads a key from a published state, unless the reply is full.
    async fn read(&mut self, state: &Published, call: &ReadCall) -> Result<OperationReply, ServiceError> {
        if self.bytes > VALUES_BYTES_MAX {
            let detail = "the values in the answer exceed 4 MiB: read this key in another request";
            return Err(ServiceError::new(Code::PageRequired, detail));
        }
        // A batch may read for a long time. Other calls on this thread go on meanwhile.
        tokio::task::yield_now().await;
        let read = match state.read(self.service.node.cluster_time(), &call.bucket, &call.key, &call.request)
        {
            Ok(read) => read,
            Err(Failure::Refused(refusal)) => return Err(refusal.into()),
            // The node finds the damaged row too, and takes the replica out of service.
            Err(Failure::Storage(_)) => local::read(self.service, call).await?,
        };
        let reply = self.found(call, read).await?;
        self.service.check_kept(self.service.shard_of(&call.bucket, &call.key))?;
        Ok(reply)
    }

    /// Returns the reply to a read, and counts its memory.
    async fn found(&mut self, call: &ReadCall, read: ReadResult) -> Result<OperationReply, ServiceError> {
        let bytes = read.value.as_ref().map_or(0, value_bytes);
        self.bytes += bytes;
        self.service.budget.take(&mut self.share, bytes)?;
        let lacks_field = local::lacks_field(self.service, call, &read).await?;
        Ok(OperationReply::Read(Box::new(Found { read, lacks_field })))
    }
}

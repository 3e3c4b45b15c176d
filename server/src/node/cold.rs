//! Threads that wait for a slow disk, so that those which serve many clients need not.
//!
//! - Redis commands and scripts rehearse with their real code, on a store that forgets writes.
//!   Scripts get 25 ms and 4 MiB for that, and log nothing.
//! - The deltas of peers are rehearsed on 64 further threads, up to 64 messages of a stream at a
//!   time. They reach the driver in their order.
//! - Purges and repairs announce the scattered rows of a portion (`Read::fetch`). While the disk is
//!   slow, 64 threads fetch them together, so the driver waits for a few reads instead of hundreds.

use crate::node::handle::NodeHandle;
use crate::node::published::Published;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::ShardId;
use meridian_core::causal::delta::Delta;
use meridian_core::message::Message;
use meridian_core::node::{Operation, Request};
use meridian_core::query::rehearsal;
use meridian_core::types::Failure;
use metrics::Counter;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet, spawn_blocking, yield_now};

/// Maximum number of threads of one [`ColdReaders`]. Further reads wait.
const THREADS_MAX: usize = 64;
/// Number of requests or deltas whose rows one thread fetches in a row.
const PART: usize = 8;

/// Threads for reads that miss the caches.
#[derive(Clone)]
pub(crate) struct ColdReaders {
    node: NodeHandle,
    permits: Arc<Semaphore>,
    reads: Counter,
}

impl ColdReaders {
    /// Creates readers, whose threads start when they are needed. `reads` counts their reads.
    pub(crate) fn new(node: NodeHandle, reads: Counter) -> ColdReaders {
        ColdReaders { node, permits: Arc::new(Semaphore::new(THREADS_MAX)), reads }
    }

    /// True while the latest reads have waited for the disk.
    pub(crate) fn are_needed(&self) -> bool {
        self.node.with_published(|published| published.snapshot.is_slow())
    }

    /// Runs a read on this thread. Returns `None` if it needs rows from a slow disk.
    pub(crate) fn try_here<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        self.node.with_published(|published| published.snapshot.unless_cold(read))
    }

    /// Runs a read on a thread that may wait.
    ///
    /// # Errors
    /// The read has panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce(&NodeHandle) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = self.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        self.reads.increment(1);
        let node = self.node.clone();
        spawn_blocking(move || (read(&node), permit).0).await
    }

    /// Brings the rows that some requests need into the caches.
    pub(crate) async fn warm_requests(&self, requests: &[Request]) {
        let mut tasks = JoinSet::new();
        for (number, part) in requests.chunks(PART).enumerate() {
            if number > 0 {
                yield_now().await;
            }
            let Some(cold) = self.first_cold(part, rehearse_request) else { continue };
            let warm = self.clone().warm(part[cold..].to_vec(), rehearse_request);
            if requests.len() <= PART {
                return warm.await;
            }
            tasks.spawn(warm);
        }
        tasks.join_all().await;
    }

    /// Begins to bring the rows that the deltas of a message need into the caches.
    pub(crate) fn warm_message(&self, message: &Message) -> Option<JoinSet<()>> {
        let (shard, deltas) = match message {
            Message::Fresh { shard, deltas, .. }
            | Message::Relay { shard, deltas, .. }
            | Message::Missing { shard, deltas, .. } => (*shard, deltas),
            Message::Vote(vote) => (vote.shard, &vote.round.as_ref()?.deltas),
            _ => return None,
        };
        let rehearse =
            move |state: &Published, now, delta: &Arc<Delta>| rehearse_delta(state, now, shard, delta);
        // Trying many deltas here would hold up the connections.
        if !self.are_needed() || deltas.len() <= PART && self.first_cold(deltas, rehearse).is_none() {
            return None;
        }
        Some(deltas.chunks(PART).map(|part| self.clone().warm(part.to_vec(), rehearse)).collect())
    }

    /// Returns the position of the first item that needs rows from a slow disk.
    fn first_cold<T>(
        &self,
        items: &[T],
        rehearse: impl Fn(&Published, ClusterTime, &T) -> Result<(), Failure>,
    ) -> Option<usize> {
        let now = self.node.cluster_time();
        self.node.with_published(|state| {
            items.iter().position(|item| state.snapshot.unless_cold(|| rehearse(state, now, item)).is_none())
        })
    }

    async fn warm<T: Send + 'static>(
        self,
        items: Vec<T>,
        rehearse: impl Fn(&Published, ClusterTime, &T) -> Result<(), Failure> + Send + 'static,
    ) {
        let read = move |node: &NodeHandle| {
            let (state, now) = (node.published(), node.cluster_time());
            for item in &items {
                // The real request or delta meets the same failure, and reports it.
                let _reported_later = rehearse(&state, now, item);
            }
        };
        if let Err(error) = self.run(read).await
            && error.is_panic()
        {
            tracing::error!(%error, "cannot read rows in advance");
        }
    }
}

fn rehearse_request(state: &Published, now: ClusterTime, request: &Request) -> Result<(), Failure> {
    let Request { bucket, key, operation } = request;
    match operation {
        Operation::Read(read) => state.read(now, bucket, key, read).map(drop),
        Operation::Write(write) => {
            let is_plain = state.is_plain(bucket)?;
            let shard = state.shard_of(bucket, key);
            state
                .with_feed(now, shard, |source| rehearsal::write(source, bucket, key, is_plain, write))?
                .map(drop)
        }
    }
}

fn rehearse_delta(state: &Published, now: ClusterTime, shard: ShardId, delta: &Delta) -> Result<(), Failure> {
    if !state.replicas.is_in_service(shard) || state.replicas.vector(shard).covers(delta.dot) {
        return Ok(());
    }
    Ok(state.with_feed(now, shard, |source| rehearsal::delta(source, delta))??)
}

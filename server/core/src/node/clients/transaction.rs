//! Transactions: the caller reads and writes [plain](crate::types::plain) keys of any shards, and
//! decides after each read.
//!
//! Nothing else runs meanwhile, and a turn is one batch. So a transaction is isolated, and durable
//! as a whole. Each write is an ordinary delta, and none is undone. Peers may show a part of the
//! writes for a while.

use crate::expiry::ClusterTime;
use crate::feed::FeedSource;
use crate::id::{Dot, NodeId, ShardId};
use crate::name::ShardCount;
use crate::node::seam::Now;
use crate::node::{Node, Room, Step};
use crate::replica::write::{WriteRequest, Written};
use crate::rows::KeyRef;
use crate::storage::{Disk, Overlay, StorageError};
use crate::types::{Failure, Refusal};
use alloc::vec::Vec;

/// A transaction under way.
pub struct Transaction<'a> {
    node: &'a mut Node,
    step: Step<'a>,
    /// The failure of the disk. Nothing is read or written after it.
    failure: Option<StorageError>,
}

impl Node {
    /// Runs a transaction as a step of this turn. Its result may leave when the turn is durable.
    ///
    /// # Errors
    /// As [`Node::step`].
    pub fn transaction<T>(
        &mut self,
        now: Now,
        disk: &dyn Disk,
        run: impl FnOnce(&mut Transaction<'_>) -> T,
    ) -> Result<T, StorageError> {
        self.stepped_ms = now.mono_ms;
        self.agree_on_time(now);
        let mut transaction = Transaction { node: self, step: Step { now, disk }, failure: None };
        let result = run(&mut transaction);
        transaction.failure.map_or(Ok(result), Err)
    }
}

impl Transaction<'_> {
    /// Returns the cluster time. It stands still during a transaction.
    pub fn now(&self) -> ClusterTime {
        self.node.cluster_time(self.step.now)
    }

    /// Returns the number of shards.
    pub fn shards(&self) -> ShardCount {
        self.node.config.shards
    }

    /// Returns the free space of the disk. The caller refuses writes that do not fit.
    pub fn room(&self) -> Room {
        self.node.room
    }

    /// Checks that this node reads and writes a shard.
    ///
    /// # Errors
    /// Returns [`Refusal::Moved`] and [`Refusal::Quarantined`].
    pub fn check(&self, shard: ShardId) -> Result<(), Refusal> {
        if !self.node.serves(shard) {
            Err(Refusal::Moved)
        } else if self.failure.is_some() || self.node.shards[shard].replica.is_out_of_service() {
            Err(Refusal::Quarantined)
        } else {
            Ok(())
        }
    }

    /// Calls `read` with a replica as the writes so far have left it.
    ///
    /// # Errors
    /// Those of [`Transaction::check`] and of `read`. A damaged row quarantines the replica.
    pub fn read(
        &mut self,
        shard: ShardId,
        read: &mut dyn FnMut(FeedSource<'_>) -> Result<(), StorageError>,
    ) -> Result<(), Refusal> {
        self.check(shard)?;
        let replica = &self.node.shards[shard].replica;
        let rows = Overlay { disk: self.step.disk, batch: &self.node.turn.batch };
        let rows = &replica.live_rows(&rows, &self.node.origins);
        let source =
            FeedSource { rows, shard, reach: replica.reach(), frontier: replica.frontier(), now: self.now() };
        read(source).map_err(|error| self.refuse(shard, error.into()))
    }

    /// Writes a key. The policy of its bucket does not apply.
    ///
    /// # Errors
    /// Those of [`Transaction::check`], and the refusals of a write. Nothing is written then.
    pub fn write(&mut self, key: KeyRef<'_>, request: &WriteRequest) -> Result<Written, Refusal> {
        self.check(key.shard)?;
        assert!(request.keyed.is_none(), "a transaction has no idempotency keys");
        let applied = self.node.apply_write(self.step, key, request, true);
        applied.map(|(made, _)| made.written).map_err(|failure| self.refuse(key.shard, failure))
    }

    /// Returns the last delta that this node has made in a shard.
    pub fn last_dot(&self, shard: ShardId) -> Option<Dot> {
        let replica = &self.node.shards[shard].replica;
        let seq = replica.vector().at(replica.author());
        (seq > 0).then(|| Dot::new(replica.author(), seq))
    }

    /// Publishes a message, which follows the writes so far.
    pub fn publish(&mut self, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>) {
        self.node.publish(self.step.now, channel, payload, to);
    }

    fn refuse(&mut self, shard: ShardId, failure: Failure) -> Refusal {
        match failure {
            Failure::Refused(refusal) => refusal,
            Failure::Storage(error) => self.node.refuse_damaged(shard, error).unwrap_or_else(|error| {
                self.failure = Some(error);
                Refusal::Quarantined
            }),
        }
    }
}

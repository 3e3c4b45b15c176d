//! Transactions: the caller reads and writes [plain](crate::types::plain) keys of any shards, and
//! decides after each read.
//!
//! Nothing else runs meanwhile, and a turn is one batch. So a transaction is isolated, and durable
//! as a whole. Each write is an ordinary delta, which can be undone until the caller keeps it: no
//! reader or peer has seen it by then. Peers may show a part of the kept writes for a while,
//! but never a part of a [unit](super::unit).

use super::news::NewsLog;
use super::unit::UNIT_BYTES_MAX;
use crate::base::expiry::ClusterTime;
use crate::base::id::{Dot, NodeId, ShardId};
use crate::base::name::{Bucket, ShardCount};
use crate::base::planted::Bug;
use crate::causal::delta::Delta;
use crate::cluster::room::Workers;
use crate::node::savepoint::BeforeWrites;
use crate::node::seam::Now;
use crate::node::{Node, QueueDraft, Room, Step};
use crate::query::feed::FeedSource;
use crate::replica::write::{WriteRequest, Written};
use crate::store::rows::KeyRef;
use crate::store::storage::{Disk, Overlay, StorageError};
use crate::types::{Failure, Refusal};
use alloc::vec::Vec;

/// A transaction under way.
pub struct Transaction<'a> {
    node: &'a mut Node,
    step: Step<'a>,
    /// The failure of the disk. Nothing is read or written after it.
    failure: Option<StorageError>,
    /// The state before the writes that are not kept yet, if there are any.
    before: Option<BeforeWrites>,
    /// True if kept writes to a queue database have done more than remove.
    has_added: bool,
    /// True if the next writes belong to a command that a nearly full disk takes. Peers with such a
    /// disk then take all of them, also the push of a move.
    pub is_of_removal: bool,
}

impl Node {
    /// Runs a transaction as a step of this turn. Its result may leave when the turn is durable.
    /// The writes that it has not undone are kept.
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
        let mut transaction = Transaction {
            node: self,
            step: Step { now, disk },
            failure: None,
            before: None,
            has_added: false,
            is_of_removal: false,
        };
        let result = run(&mut transaction);
        transaction.keep();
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

    /// Returns the free space for writes to a bucket: that of the disk, and for a queue database
    /// also that of a majority. The caller refuses writes that do not fit.
    pub fn room(&self, bucket: &Bucket) -> Room {
        let of_majority =
            bucket.is_queue().then(|| self.node.homes.room(self.shards().shard_of_queue(bucket)));
        self.node.room.max(of_majority.unwrap_or_default())
    }

    /// Returns the workers of a database.
    pub fn workers(&mut self, database: u8) -> Workers<'_> {
        self.node.workers.of(database, self.step.now.mono_ms)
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
    /// Those of [`Transaction::check`] and of `read`. A damaged row quarantines the replica, and
    /// undoes the writes that are not kept.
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

    /// Writes a key. Of the policy of its bucket, only the time to live applies.
    ///
    /// # Errors
    /// Those of [`Transaction::check`], and the refusals of a write. Nothing is written then. A
    /// damaged row acts as in [`Transaction::read`]. [`Refusal::UnitTooLarge`] undoes the writes
    /// that are not kept too.
    pub fn write(&mut self, key: KeyRef<'_>, request: &WriteRequest) -> Result<Written, Refusal> {
        self.check(key.shard)?;
        assert!(request.keyed.is_none(), "a transaction has no idempotency keys");
        self.save(key.shard, key.bucket);
        let applied = self.node.apply_write(self.step, key, request, true);
        let has_rounds = self.node.versions.own().has_format(11);
        let bytes_max = if has_rounds { self.node.config.queue_unit_bytes_max } else { UNIT_BYTES_MAX };
        if applied.is_ok() && self.node.unit.is_some_and(|unit| unit.is_too_large(bytes_max)) {
            self.undo();
            return Err(Refusal::UnitTooLarge(bytes_max >> 20));
        }
        applied.map(|(made, _)| made.written).map_err(|failure| self.refuse(key.shard, failure))
    }

    /// Returns the first own delta of a shard whose expiry times the present clock has set. To be
    /// called before each lock is taken.
    pub fn steady_since(&mut self, shard: ShardId) -> Option<Dot> {
        let (next, lead_ms) = (self.node.replica(shard)?.next_dot(), self.node.cluster_lead_ms());
        Some(self.node.homes.steady_since(shard, next, lead_ms))
    }

    /// True if a data node lies in another region, where clients may write the same keys.
    pub fn has_other_regions(&self) -> bool {
        let membership = &self.node.membership;
        membership.data_nodes().any(|peer| membership.other_region(peer).is_some())
    }

    /// Removes all keys that a database has in a shard, with one small delta.
    ///
    /// # Errors
    /// As [`Transaction::write`].
    ///
    /// # Panics
    /// If the bucket is no database.
    pub fn flush(&mut self, shard: ShardId, database: &Bucket) -> Result<(), Refusal> {
        self.check(shard)?;
        let replica = &self.node.shards[shard].replica;
        if database.is_queue() && !self.node.homes.admits(shard, self.step.now.mono_ms) {
            return Err(Refusal::NoHome);
        } else if replica.vector().is_empty() || shard == self.shards().system() {
            return Ok(());
        } else if !replica.has_room_for(replica.author()) {
            return Err(Refusal::OriginsFull);
        }
        let (dot, deps) = (replica.next_dot(), replica.vector().without(replica.author()));
        self.save(shard, database);
        let hlc = self.node.clock.stamp(self.node.cluster_clock.wall_ms(self.step.now));
        let delta = Delta { flush: Some(database.clone()), ..Delta::new(dot, deps, hlc, Vec::new()) };
        assert!(delta.is_valid(), "invalid flush: {delta:?}");
        let applied = self.node.apply_new(self.step, shard, delta);
        applied.map(drop).map_err(|error| self.refuse(shard, error.into()))
    }

    /// Keeps the writes so far: a later [`Transaction::undo`] does not reach them.
    pub fn keep(&mut self) {
        self.end_savepoints(true);
    }

    /// Undoes the writes that are not kept.
    pub fn undo(&mut self) {
        self.end_savepoints(self.node.config.planted.has(Bug::UndoKeepsWrites));
    }

    /// True if kept writes to a queue database have done more than remove.
    pub fn has_added(&self) -> bool {
        self.has_added
    }

    /// Returns the round of which the transaction is a part.
    pub fn round(&self) -> Option<&QueueDraft> {
        self.node.round_draft()
    }

    /// Returns the last delta that this node has made in a shard.
    pub fn last_dot(&self, shard: ShardId) -> Option<Dot> {
        let replica = &self.node.shards[shard].replica;
        let seq = replica.vector().at(replica.author());
        (seq > 0).then(|| Dot::new(replica.author(), seq))
    }

    /// Publishes a message, which follows the writes so far.
    ///
    /// # Panics
    /// If those are not kept, or belong to a round, because a message cannot be undone.
    pub fn publish(&mut self, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>) {
        assert!(
            self.before.is_none() && self.round().is_none(),
            "a message follows writes that may be undone"
        );
        self.node.publish(self.step.now, channel, payload, to);
    }

    /// Returns the news of this turn, if somebody listens. Events are undone with the writes that
    /// are not kept, and so are all those of a round: each holder derives them when it applies it.
    pub fn news(&mut self) -> Option<&mut NewsLog> {
        if !self.node.news.is_wanted() {
            return None;
        }
        // A command may have an event without a write.
        self.before.get_or_insert_with(|| BeforeWrites::new(self.node));
        Some(&mut self.node.news)
    }

    /// Sets the savepoints that a write to a bucket needs.
    fn save(&mut self, shard: ShardId, bucket: &Bucket) {
        self.before.get_or_insert_with(|| BeforeWrites::new(self.node)).save(&mut self.node.shards, shard);
        let unit = self.node.unit.get_or_insert_default();
        (unit.is_of_queue, unit.is_of_removal) = (bucket.is_queue(), self.is_of_removal);
    }

    fn end_savepoints(&mut self, keeps: bool) {
        let Some(before) = self.before.take() else { return };
        self.has_added |= self.node.unit.take().is_some_and(|unit| unit.adds) && keeps;
        before.end(self.node, keeps);
        // Requests for rights must tell what is left after the undo.
        if let Err(error) = self.node.end_order(self.step, self.node.order.end_of_transaction(keeps)) {
            self.failure = Some(error);
        }
    }

    fn refuse(&mut self, shard: ShardId, failure: Failure) -> Refusal {
        let error = match failure {
            Failure::Refused(refusal) => return refusal,
            Failure::Storage(error) => error,
        };
        // No later undo may take the quarantine back.
        self.undo();
        self.node.refuse_damaged(shard, error).unwrap_or_else(|error| {
            self.failure = Some(error);
            Refusal::Quarantined
        })
    }
}

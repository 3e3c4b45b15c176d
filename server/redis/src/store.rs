//! The data and the channels on which commands run.

use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{Dot, NodeId, ShardId};
use meridian_core::base::name::{Bucket, Key, ShardCount};
use meridian_core::cluster::room::Workers;
use meridian_core::node::{QueueDraft, Room, Transaction};
use meridian_core::query::feed::FeedSource;
use meridian_core::replica::write::{WriteRequest, Written};
use meridian_core::store::rows::KeyRef;
use meridian_core::store::storage::StorageError;
use meridian_core::types::Refusal;

/// A function that reads a replica.
pub type ReadReplica<'a> = &'a mut dyn FnMut(FeedSource<'_>) -> Result<(), StorageError>;

/// A snapshot or a transaction. The functions are those of [`Transaction`].
pub trait Store {
    /// Returns the cluster time, which stands still.
    fn now(&self) -> ClusterTime;

    /// Returns the number of shards.
    fn shards(&self) -> ShardCount;

    /// Checks that a shard is served.
    fn check(&self, shard: ShardId) -> Result<(), Refusal>;

    /// Reads a replica.
    fn read(&mut self, shard: ShardId, read: ReadReplica<'_>) -> Result<(), Refusal>;

    /// Returns the writing side; `None` for a snapshot.
    fn writer(&mut self) -> Option<&mut dyn Writer>;
}

/// The writing side of a transaction.
pub trait Writer {
    /// Returns the free space for writes to a database.
    fn room(&self, database: &Bucket) -> Room;

    /// Returns the workers of a database; `None` in a rehearsal.
    fn workers(&mut self, database: u8) -> Option<Workers<'_>>;

    /// Says if the next writes belong to a command that a nearly full disk takes.
    fn set_removal(&mut self, is_removal: bool);

    /// Writes a key.
    fn write(&mut self, key: KeyRef<'_>, request: &WriteRequest) -> Result<Written, Refusal>;

    /// Removes all keys that a database has in a shard.
    fn flush(&mut self, shard: ShardId, database: &Bucket) -> Result<(), Refusal>;

    /// Keeps the writes so far.
    fn keep(&mut self);

    /// Undoes the writes that are not kept.
    fn undo(&mut self);

    /// True if kept writes to a queue database have done more than remove.
    fn has_added(&self) -> bool;

    /// Returns the round of a queue database of which the transaction is a part.
    fn round(&self) -> Option<&QueueDraft>;

    /// Returns the first own delta of a shard whose expiry times the present clock has set.
    fn steady_since(&mut self, shard: ShardId) -> Option<Dot>;

    /// Returns the last delta that this node has made in a shard.
    fn last_dot(&self, shard: ShardId) -> Option<Dot>;

    /// True if a data node lies in another region.
    fn has_other_regions(&self) -> bool;

    /// True if somebody listens to the events of keys.
    fn wants_events(&mut self) -> bool;

    /// Adds a keyspace event, which is undone with the writes that are not kept.
    fn add_event(&mut self, shard: ShardId, database: u8, key: &Key, name: &'static str);

    /// Sends a message to the subscribers at this node and at some others.
    fn publish(&mut self, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>);
}

/// The subscriptions at all connected nodes.
pub trait Audience {
    /// Returns the number of receivers of a message.
    fn receivers(&self, channel: &[u8]) -> usize;

    /// Returns the other nodes that have receivers of a message. One [`Writer::publish`] must
    /// follow each call, so that both count the messages alike.
    fn audience(&self, channel: &[u8]) -> Vec<NodeId>;

    /// Returns the number of subscribers of a channel, without those of patterns.
    fn subscribers(&self, channel: &[u8]) -> usize;

    /// Returns the channels that have subscribers.
    fn names(&self) -> Vec<Vec<u8>>;

    /// Returns the number of patterns that have subscribers.
    fn patterns(&self) -> usize;
}

impl Store for Transaction<'_> {
    fn now(&self) -> ClusterTime {
        self.now()
    }

    fn shards(&self) -> ShardCount {
        self.shards()
    }

    fn check(&self, shard: ShardId) -> Result<(), Refusal> {
        self.check(shard)
    }

    fn read(&mut self, shard: ShardId, read: ReadReplica<'_>) -> Result<(), Refusal> {
        self.read(shard, read)
    }

    fn writer(&mut self) -> Option<&mut dyn Writer> {
        Some(self)
    }
}

impl Writer for Transaction<'_> {
    fn room(&self, database: &Bucket) -> Room {
        self.room(database)
    }

    fn workers(&mut self, database: u8) -> Option<Workers<'_>> {
        Some(self.workers(database))
    }

    fn set_removal(&mut self, is_removal: bool) {
        self.is_of_removal = is_removal;
    }

    fn write(&mut self, key: KeyRef<'_>, request: &WriteRequest) -> Result<Written, Refusal> {
        self.write(key, request)
    }

    fn flush(&mut self, shard: ShardId, database: &Bucket) -> Result<(), Refusal> {
        self.flush(shard, database)
    }

    fn keep(&mut self) {
        self.keep();
    }

    fn undo(&mut self) {
        self.undo();
    }

    fn steady_since(&mut self, shard: ShardId) -> Option<Dot> {
        self.steady_since(shard)
    }

    fn has_added(&self) -> bool {
        self.has_added()
    }

    fn round(&self) -> Option<&QueueDraft> {
        self.round()
    }

    fn last_dot(&self, shard: ShardId) -> Option<Dot> {
        self.last_dot(shard)
    }

    fn has_other_regions(&self) -> bool {
        self.has_other_regions()
    }

    fn wants_events(&mut self) -> bool {
        self.news().is_some()
    }

    fn add_event(&mut self, shard: ShardId, database: u8, key: &Key, name: &'static str) {
        if let Some(news) = self.news() {
            news.event(shard, database, key, name);
        }
    }

    fn publish(&mut self, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>) {
        self.publish(channel, payload, to);
    }
}

//! The handle of the node: queues clients' requests and peers' messages for the driver, and answers
//! reads.
//!
//! - Requests and messages have separate limits. Beyond its limit a request is refused, and nothing
//!   is applied. Beyond theirs no further messages are read from peers.
//! - Reads of the published state do not need the driver.

use crate::node::arrivals::ElementWaits;
use crate::node::channels::Channels;
use crate::node::clock::ClusterLead;
use crate::node::key_news::NewsListeners;
use crate::node::long_steps::LongSteps;
use crate::node::membership::{CommandAnswer, Membership};
use crate::node::popped::PoppedReplies;
use crate::node::published::Published;
use crate::node::queue_homes::HomeStates;
use crate::node::replies::{PendingReply, ReplyQueue};
use crate::node::stalls::Stalls;
use arc_swap::ArcSwap;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::placement_name::PlacementName;
use meridian_core::cluster::coordinator::{ClusterCommand, ClusterError};
use meridian_core::node::{AtomicBatch, Input, Level, Operation, Reply, Request, Room, Wait, Waited};
use meridian_core::query::inspect::{Finding, Inspection};
use meridian_core::replica::read::{ReadRequest, ReadResult};
use meridian_core::store::storage::StorageError;
use meridian_core::strong::{StrongAnswer, StrongCall};
use meridian_core::types::{Failure, Refusal};
use meridian_redis::job::Run;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

/// Maximum number of requests that wait for a node's writing thread. Further ones are 503
/// `overloaded`.
const REQUESTS_MAX: usize = 4096;
/// Maximum number of peers' messages that wait for the driver. At the limit no further ones are
/// read from peers. The limit is separate, so that messages cannot crowd out requests.
const INPUTS_MAX: usize = 1024;

/// A request, and the sender for its reply.
pub(crate) struct PendingRequest {
    pub(crate) request: Request,
    pub(crate) reply: PendingReply,
    /// The wait that begins with a write, and its id.
    pub(crate) copies: Option<(RequestId, CopyWait)>,
}

/// A wait until enough holders have a write, and everything that it has seen.
#[derive(Clone, Copy)]
pub(crate) struct CopyWait {
    pub(crate) shard: ShardId,
    pub(crate) level: Level,
    /// End of the wait, in milliseconds of the monotonic clock.
    pub(crate) deadline_ms: u64,
}

/// An item in the driver's queue.
pub(crate) enum QueueItem {
    /// A client's request.
    Request(Box<PendingRequest>),
    /// An atomic batch of a client, and the sender for its reply.
    Batch(Box<AtomicBatch>, PendingReply),
    /// A call for strong keys, and the sender for its answer.
    Strong(Box<(RequestId, StrongCall, PendingReply<StrongAnswer>)>),
    /// A Redis job whose next step is a transaction, and the sender for it after the step.
    Job(Box<Run>, PendingReply<Box<Run>>),
    /// A peer's message, or another input.
    Input(Box<Input>, InputPermits),
    /// A call to look at the clock.
    Wake,
    /// An order to stop.
    Stop,
}

/// Permits that are returned when the driver has decided about an input.
pub(crate) struct InputPermits {
    /// Permits for the input's bytes of memory.
    pub(crate) memory: Option<OwnedSemaphorePermit>,
    /// One of [`INPUTS_MAX`] permits.
    _input: OwnedSemaphorePermit,
}

/// Error of a request that got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// Too many requests wait. Nothing was applied.
    Full,
    /// The node has stopped. Nothing was applied.
    Stopped,
    /// The node stopped, or lost its role as a home, after it took the request. That may have been
    /// applied.
    Unknown,
}

/// A handle of the node, for any number of threads.
#[derive(Clone)]
pub struct NodeHandle {
    pub(super) queue: mpsc::Sender<QueueItem>,
    inputs: Arc<Semaphore>,
    published: Arc<ArcSwap<Published>>,
    /// Tells subscribers when a newer state is published.
    pub(crate) news: watch::Sender<()>,
    membership: Arc<Membership>,
    channels: Arc<Channels>,
    /// The tasks that listen to the changes of Redis keys.
    pub(crate) key_news: Arc<NewsListeners>,
    /// The clients that wait for elements.
    pub(crate) arrivals: Arc<ElementWaits>,
    pub(crate) cluster_lead: Arc<ClusterLead>,
    /// The homes of the queue databases.
    pub(crate) queue_homes: Arc<HomeStates>,
    /// The replies that a client's node may ask for again.
    pub(crate) popped: Arc<PoppedReplies>,
    /// The free space of the disk. The driver reads it in each turn.
    pub(crate) room: Arc<ArcSwap<Room>>,
    data_bytes: Arc<AtomicU64>,
    /// The part of `data_bytes` that each placement takes.
    pub(crate) placement_bytes: Arc<ArcSwap<BTreeMap<PlacementName, u64>>>,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) long_steps: Arc<LongSteps>,
    /// Maximum speed at which this node fetches shards that move to it.
    pub(crate) move_bytes_per_s: Arc<AtomicU64>,
    pub(super) reply_queue: usize,
}

impl NodeHandle {
    /// Creates a handle, and the receiver of its queue.
    pub(crate) fn new(
        published: Arc<ArcSwap<Published>>,
        move_bytes_per_s: u64,
    ) -> (NodeHandle, mpsc::Receiver<QueueItem>) {
        let (queue, receiver) = mpsc::channel(REQUESTS_MAX + INPUTS_MAX);
        let inputs = Arc::new(Semaphore::new(INPUTS_MAX));
        let room = Arc::new(ArcSwap::from_pointee(Room::Enough));
        let membership = Arc::default();
        let cluster_lead = Arc::default();
        let queue_homes = Arc::new(HomeStates::new(published.load().replicas.count()));
        let (news, _) = watch::channel(());
        (
            NodeHandle {
                queue,
                inputs,
                published,
                news,
                membership,
                channels: Arc::default(),
                key_news: Arc::default(),
                arrivals: Arc::default(),
                cluster_lead,
                queue_homes,
                popped: Arc::default(),
                room,
                data_bytes: Arc::default(),
                placement_bytes: Arc::default(),
                stalls: Arc::default(),
                long_steps: Arc::default(),
                move_bytes_per_s: Arc::new(move_bytes_per_s.into()),
                reply_queue: 0,
            },
            receiver,
        )
    }

    /// Returns a handle whose replies go through this reply queue. Without this call they go
    /// through the first one.
    pub fn at(&self, reply_queue: &ReplyQueue) -> NodeHandle {
        NodeHandle { reply_queue: reply_queue.number(), ..self.clone() }
    }

    /// Reads a key, or a part of one, from the published state. Returns `None` if a row is damaged.
    /// The read must then be repeated with [`NodeHandle::request`], which quarantines the replica.
    ///
    /// # Errors
    /// A [`Refusal`].
    pub fn read(
        &self,
        bucket: &Bucket,
        key: &Key,
        request: &ReadRequest,
    ) -> Result<Option<ReadResult>, Refusal> {
        match self.published.load().read(self.cluster_lead.cluster_time(), bucket, key, request) {
            Ok(found) => Ok(Some(found)),
            Err(Failure::Refused(refusal)) => Err(refusal),
            Err(Failure::Storage(_)) => Ok(None),
        }
    }

    /// Returns the cluster time.
    pub fn cluster_time(&self) -> ClusterTime {
        self.cluster_lead.cluster_time()
    }

    /// Reads from the published state. If a row is damaged, the node checks all rows of its shard,
    /// and quarantines the replica.
    ///
    /// # Errors
    /// Those of `read`. A damaged row is [`Refusal::Quarantined`].
    pub fn read_published<T>(
        &self,
        read: impl FnOnce(&Published) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.report_damage(read(&self.published()))
    }

    /// Like [`NodeHandle::read_published`], with the result of a read.
    pub(crate) fn report_damage<T>(&self, found: Result<T, Failure>) -> Result<T, Failure> {
        if let Err(Failure::Storage(StorageError::Corrupt { key, .. })) = &found
            && let Some(shard) = key.first_chunk()
        {
            self.try_send(Input::Check { shard: ShardId(u16::from_be_bytes(*shard)) });
            return Err(Refusal::Quarantined.into());
        }
        found
    }

    /// Returns what this node's replica stores for a key. If a row is damaged, the node reads the
    /// key too, and quarantines the replica.
    pub fn inspect(&self, bucket: &Bucket, key: &Key) -> Inspection {
        let inspection = self.published.load().inspect(self.cluster_lead.cluster_time(), bucket, key);
        if let Finding::Damaged(_) = inspection.finding {
            let operation = Operation::Read(ReadRequest::default());
            let request = Request { bucket: bucket.clone(), key: key.clone(), operation };
            let (reply, _unused) = PendingReply::at(self.reply_queue);
            // If the queue is full, a later inspection or read reports the damage.
            let _full = self.queue.try_send(QueueItem::Request(Box::new(PendingRequest {
                request,
                reply,
                copies: None,
            })));
        }
        inspection
    }

    /// Sends a request to the node at once. The future returns the reply when everything it says is
    /// durable, or a [`RequestError`].
    pub fn request(&self, request: Request) -> impl Future<Output = Result<Reply, RequestError>> + use<> {
        let (reply, receiver) = PendingReply::at(self.reply_queue);
        self.ask(QueueItem::Request(Box::new(PendingRequest { request, reply, copies: None })), receiver)
    }

    /// Sends a write like [`NodeHandle::request`], and begins a wait in the same turn. The peers
    /// then get the write together with the question whether they have it.
    pub(crate) fn request_copied(
        &self,
        request: Request,
        wait: CopyWait,
    ) -> (impl Future<Output = Result<Reply, RequestError>> + use<>, oneshot::Receiver<Waited>) {
        let (id, waited) = self.membership.waits().begin(self.reply_queue);
        let (reply, receiver) = PendingReply::at(self.reply_queue);
        let sent = self.enqueue(QueueItem::Request(Box::new(PendingRequest {
            request,
            reply,
            copies: Some((id, wait)),
        })));
        if sent.is_err() {
            self.membership.waits().take(id);
        }
        (reply_to(sent, receiver), waited)
    }

    /// Sends an atomic batch to the node, like [`NodeHandle::request`].
    pub fn batch(&self, batch: AtomicBatch) -> impl Future<Output = Result<Reply, RequestError>> + use<> {
        let (reply, receiver) = PendingReply::at(self.reply_queue);
        self.ask(QueueItem::Batch(Box::new(batch), reply), receiver)
    }

    fn ask(
        &self,
        item: QueueItem,
        reply: oneshot::Receiver<Reply>,
    ) -> impl Future<Output = Result<Reply, RequestError>> + use<> {
        reply_to(self.enqueue(item), reply)
    }

    /// Queues a client's request, unless too many wait.
    pub(super) fn enqueue(&self, item: QueueItem) -> Result<(), RequestError> {
        self.queue.try_send(item).map_err(|error| match error {
            TrySendError::Full(_) => RequestError::Full,
            TrySendError::Closed(_) => RequestError::Stopped,
        })
    }

    /// Queues an input, and waits while there is no room. `memory` is returned when the driver has
    /// decided about the input. Does nothing if the node has stopped.
    pub async fn send(&self, input: Input, memory: Option<OwnedSemaphorePermit>) {
        let permit = self.inputs.clone().acquire_owned().await.expect("the semaphore is never closed");
        let permits = InputPermits { memory, _input: permit };
        let _stopped = self.queue.send(QueueItem::Input(Box::new(input), permits)).await;
    }

    /// Queues an input if there is room. Otherwise drops it: the caller must try again later.
    pub fn try_send(&self, input: Input) {
        if let Ok(permit) = self.inputs.clone().try_acquire_owned() {
            let permits = InputPermits { memory: None, _input: permit };
            let _full_or_stopped = self.queue.try_send(QueueItem::Input(Box::new(input), permits));
        }
    }

    /// Returns the cluster map, as far as it is durable.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    /// Returns the subscriptions to channels.
    pub fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    /// Changes the members of the cluster. Returns the epoch of a map that shows the effect.
    ///
    /// # Errors
    /// The change is refused, or there is no coordinator.
    pub async fn change_members(&self, command: ClusterCommand) -> CommandAnswer {
        let (id, answer) = self.membership.commands().begin(self.reply_queue);
        self.send(Input::Command { id, command }, None).await;
        answer.await.unwrap_or(Err(ClusterError::NoCoordinator))
    }

    /// Starts the coordinator anew on this node, after the majority of the voters was lost.
    ///
    /// # Errors
    /// A majority of the voters can be reached, or strong keys may be lost without consent.
    pub async fn recover_cluster(&self, accepts_strong_loss: bool) -> CommandAnswer {
        let (id, answer) = self.membership.commands().begin(self.reply_queue);
        self.send(Input::Recover { id, accepts_strong_loss }, None).await;
        answer.await.unwrap_or(Err(ClusterError::NoCoordinator))
    }

    /// Waits for other holders of a shard. Returns `None` if the node stops first.
    pub async fn wait(&self, wait: Wait) -> Option<Waited> {
        let (id, waited) = self.membership.waits().begin(self.reply_queue);
        self.send(Input::Wait { id, wait }, None).await;
        waited.await.ok()
    }

    /// True if the disk has not ended a write or a sync for a long time. Writes wait for it.
    pub fn is_disk_hanging(&self) -> bool {
        self.stalls.is_stalled()
    }

    /// True if the syncs of the disk are slow, or were a short while ago.
    pub fn has_slow_disk(&self) -> bool {
        self.stalls.was_slow(super::clock::mono_ms())
    }

    /// Returns the size of the data, as last measured.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }

    /// Takes the measured size of the data.
    pub fn set_data_bytes(&self, bytes: u64) {
        self.data_bytes.store(bytes, Ordering::Relaxed);
    }

    /// True while there is enough free disk space for all writes.
    pub fn has_room(&self) -> bool {
        self.room() == Room::Enough
    }

    /// Returns the free space of the disk.
    pub fn room(&self) -> Room {
        **self.room.load()
    }

    /// Sets the free space of the disk, with which the node's next turn begins. Returns true if
    /// that begins or ends the refusal of writes, or of removals.
    pub fn set_room(&self, room: Room) -> bool {
        let before = *self.room.swap(Arc::new(room));
        if before != room {
            self.wake();
        }
        [false, true]
            .into_iter()
            .any(|is_removal| before.takes_write(is_removal) != room.takes_write(is_removal))
    }

    /// Wakes an idle driver, so that it looks at the clock. A busy one does so anyway.
    pub fn wake(&self) {
        let _busy = self.queue.try_send(QueueItem::Wake);
    }

    /// Returns the latest durable state.
    pub fn published(&self) -> Arc<Published> {
        self.published.load_full()
    }

    /// Looks at the latest durable state. Unlike [`NodeHandle::published`], this changes no
    /// reference count that threads share.
    pub fn with_published<T>(&self, look: impl FnOnce(&Published) -> T) -> T {
        look(&self.published.load())
    }

    /// Returns a receiver that is notified when a newer state is published.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Stops the driver after all earlier items in its queue. Must not be called in an async
    /// runtime.
    pub fn stop(&self) {
        // This waits while the queue is full, and fails only if the driver has ended already.
        let _ended = self.queue.blocking_send(QueueItem::Stop);
    }
}

async fn reply_to(
    sent: Result<(), RequestError>,
    reply: oneshot::Receiver<Reply>,
) -> Result<Reply, RequestError> {
    sent?;
    reply.await.map_err(|_| RequestError::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::rocks::Rocks;
    use crate::node::published::ReplicaTable;
    use meridian_core::base::id::OriginId;
    use meridian_core::node::{Config, Node};
    use meridian_core::store::storage::{Batch, Space, Storage as _};
    use std::time::Duration;
    use tokio::time::timeout;

    /// Time to wait for something that must not happen.
    const A_WHILE: Duration = Duration::from_millis(20);

    fn read() -> Request {
        let bucket = Bucket::new("b").expect("a bucket");
        let key = Key::new(b"k").expect("a key");
        Request { bucket, key, operation: Operation::Read(ReadRequest::default()) }
    }

    #[tokio::test]
    async fn a_flood_of_messages_from_peers_does_not_refuse_requests() {
        let dir = tempfile::tempdir().expect("a directory");
        let rocks = Rocks::open(dir.path(), 1 << 20).expect("RocksDB opens");
        let config = Config::default();
        let node = Node::open(config.clone(), &rocks, OriginId(1)).expect("an empty disk opens");
        let replicas = ReplicaTable::new(&node, config.shards);
        let published = Arc::new(ArcSwap::from_pointee(Published { snapshot: rocks.snapshot(), replicas }));
        // There is no driver that empties the queue.
        let (handle, mut queue) = NodeHandle::new(published, 1);
        for _ in 0..INPUTS_MAX {
            timeout(A_WHILE, handle.send(Input::Tick, None)).await.expect("there is room");
        }
        assert!(timeout(A_WHILE, handle.send(Input::Tick, None)).await.is_err(), "the next one waits");
        for _ in 0..REQUESTS_MAX {
            let (reply, _) = PendingReply::at(0);
            let request = Box::new(PendingRequest { request: read(), reply, copies: None });
            assert!(handle.queue.try_send(QueueItem::Request(request)).is_ok(), "there is room for requests");
        }
        assert_eq!(handle.request(read()).await, Err(RequestError::Full));
        // Each item that the driver takes makes room for another.
        drop(queue.recv().await);
        timeout(A_WHILE, handle.send(Input::Tick, None)).await.expect("there is room again");
    }

    #[tokio::test]
    async fn an_inspection_that_finds_a_damaged_row_makes_the_node_read_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut rocks = Rocks::open(dir.path(), 1 << 20).expect("RocksDB opens");
        let config = Config::default();
        let node = Node::open(config.clone(), &rocks, OriginId(1)).expect("an empty disk opens");
        let Request { bucket, key, .. } = read();
        let shard = config.shards.shard_of(&bucket, &key);
        // The key of the head's row: shard, bucket, 00, key.
        let mut batch = Batch::default();
        batch.put(
            Space::Head,
            [&shard.0.to_be_bytes()[..], b"b\0k"].concat(),
            b"not what was written".into(),
        );
        rocks.write(&batch).expect("it is written");
        let replicas = ReplicaTable::new(&node, config.shards);
        let published = Arc::new(ArcSwap::from_pointee(Published { snapshot: rocks.snapshot(), replicas }));
        let (handle, mut queue) = NodeHandle::new(published, 1);
        let found = handle.inspect(&bucket, &key).finding;
        assert!(matches!(found, Finding::Damaged(_)), "{found:?}");
        let is_read =
            matches!(queue.try_recv(), Ok(QueueItem::Request(pending)) if pending.request == read());
        assert!(is_read, "the node must read the row");
        let other = Key::new(b"other").expect("a key");
        assert!(matches!(handle.inspect(&bucket, &other).finding, Finding::Content(_)));
        assert!(queue.try_recv().is_err());
    }
}

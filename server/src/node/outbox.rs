//! Messages that wait to be sent: two bounded queues for each connected peer. The committer adds a
//! message when its content is durable. The peer's connection takes it out.
//!
//! The messages of the coordinator and of strong keys have a queue of their own, so that no
//! election or round waits for data.
//!
//! Nothing waits for a slow peer. A message that does not fit is dropped and counted. The peer
//! detects the gap with the next delta or report, and pulls what it lacks.

use meridian_core::coordinator::CoordinatorMessage;
use meridian_core::id::NodeId;
use meridian_core::message::{Message, ReplicaReport};
use meridian_core::strong::StrongMessage;
use meridian_core::version_vector::VersionVector;
use metrics::Counter;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// Maximum bytes of memory for the messages to one peer. Beyond it messages are dropped, but an
/// empty queue takes a message of any size.
pub const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The queues of all connected peers.
pub struct Outbox {
    queues: Mutex<BTreeMap<NodeId, Arc<Queues>>>,
    dropped: Counter,
}

/// The queues of one peer.
#[derive(Default)]
pub struct Queues {
    /// Messages of the coordinator.
    pub coordinator: Queue,
    /// All other messages.
    pub data: Queue,
}

/// Messages in order.
#[derive(Default)]
pub struct Queue {
    waiting: Mutex<Waiting>,
    not_empty: Notify,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl Outbox {
    /// Creates an outbox without queues. `dropped` counts dropped messages.
    pub fn new(dropped: Counter) -> Self {
        Outbox { queues: Mutex::default(), dropped }
    }

    /// Creates empty queues for a peer that has connected.
    pub fn open(&self, peer: NodeId) -> Arc<Queues> {
        let opened = Arc::new(Queues::default());
        lock(&self.queues).insert(peer, opened.clone());
        opened
    }

    /// Removes the queues of a connection that has ended, unless a newer connection has replaced
    /// them.
    pub fn close(&self, peer: NodeId, closed: &Arc<Queues>) {
        let mut queues = lock(&self.queues);
        if queues.get(&peer).is_some_and(|open| Arc::ptr_eq(open, closed)) {
            queues.remove(&peer);
        }
    }

    /// Queues messages. Drops those to peers that are not connected or whose queue is full.
    pub fn send(&self, messages: impl IntoIterator<Item = (NodeId, Message)>) {
        let queues = lock(&self.queues);
        for (to, message) in messages {
            let is_data = match &message {
                Message::Coordinator(_) | Message::Version(_) => false,
                Message::Strong(message) => message.is_bulk(),
                _ => true,
            };
            let queue =
                queues.get(&to).map(|queues| if is_data { &queues.data } else { &queues.coordinator });
            match queue.map(|queue| queue.push(message)) {
                Some(true) | None => {}
                Some(false) => self.dropped.increment(1),
            }
        }
    }

    /// Returns the bytes of memory of the messages to a peer.
    pub fn bytes(&self, peer: NodeId) -> usize {
        lock(&self.queues).get(&peer).map_or(0, |queues| lock(&queues.data.waiting).bytes)
    }
}

impl Queue {
    /// Adds a message. Returns false if the queue is full.
    fn push(&self, message: Message) -> bool {
        let bytes = footprint(&message);
        let mut waiting = lock(&self.waiting);
        if !waiting.messages.is_empty() && waiting.bytes + bytes > QUEUE_BYTES_MAX {
            return false;
        }
        waiting.bytes += bytes;
        waiting.messages.push_back(message);
        if waiting.messages.len() == 1 {
            self.not_empty.notify_one();
        }
        true
    }

    /// Waits until the queue is not empty, and takes all messages.
    pub async fn take(&self) -> VecDeque<Message> {
        loop {
            let taken = {
                let mut waiting = lock(&self.waiting);
                waiting.bytes = 0;
                mem::take(&mut waiting.messages)
            };
            if !taken.is_empty() {
                return taken;
            }
            self.not_empty.notified().await;
        }
    }
}

/// Returns the approximate memory of a message, in bytes.
fn footprint(message: &Message) -> usize {
    let deltas = match message {
        Message::Fresh { deltas, .. } | Message::Missing { deltas, .. } => deltas.as_slice(),
        Message::Pull { have, .. } => return size_of::<Message>() + vector_bytes(have),
        Message::Poll { .. } | Message::Version(_) => return size_of::<Message>(),
        Message::Report(report) => {
            let replicas = report.replicas.iter();
            let bytes = replicas.map(|replica| size_of::<ReplicaReport>() + vector_bytes(&replica.vector));
            return size_of::<Message>() + bytes.sum::<usize>();
        }
        Message::Coordinator(message) => {
            return size_of::<Message>() + size_of::<CoordinatorMessage>() + message.footprint();
        }
        Message::Strong(message) => {
            return size_of::<Message>() + size_of::<StrongMessage>() + message.footprint();
        }
        Message::Ask { ask, .. } => return size_of::<Message>() + ask.footprint(),
        Message::Answer { answer, .. } => return size_of::<Message>() + answer.footprint(),
    };
    size_of::<Message>() + deltas.iter().map(|delta| delta.footprint()).sum::<usize>()
}

fn vector_bytes(vector: &VersionVector) -> usize {
    vector.len() * size_of::<(u64, u64)>()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // No code that holds one of these locks can panic in the middle of a change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::id::ShardId;

    fn message() -> Message {
        Message::Pull { shard: ShardId(1), number: 1, bytes_max: 1, have: VersionVector::default() }
    }

    #[test]
    fn messages_beyond_the_limit_or_to_an_unconnected_peer_are_dropped() {
        let peer = NodeId(7);
        let outbox = Outbox::new(Counter::noop());
        outbox.send([(peer, message())]);
        let queues = outbox.open(peer);
        assert_eq!(outbox.bytes(peer), 0, "nothing is queued for an unconnected peer");
        let fits = QUEUE_BYTES_MAX / footprint(&message());
        outbox.send((0..fits + 10).map(|_| (peer, message())));
        assert_eq!(lock(&queues.data.waiting).messages.len(), fits);
        outbox.close(peer, &Arc::new(Queues::default()));
        assert!(outbox.bytes(peer) > 0, "the end of another connection does not close this queue");
        outbox.close(peer, &queues);
        assert_eq!(outbox.bytes(peer), 0);
    }
}

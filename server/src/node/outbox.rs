//! Messages that wait to be sent: a bounded queue for each [`Lane`] of each connected peer. The
//! committer adds a message when its content is durable. The peer's connection takes it out.
//!
//! Nothing waits for a slow peer. A message that does not fit is dropped and counted. The peer
//! detects the gap with the next delta or report, and pulls what it lacks.

use meridian_core::coordinator::CoordinatorMessage;
use meridian_core::id::{NodeId, ShardId};
use meridian_core::message::{Message, PollScope, ReplicaReport};
use meridian_core::strong::StrongMessage;
use meridian_core::version_vector::VersionVector;
use metrics::Counter;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// Maximum bytes of memory for the messages in one queue. Beyond it messages are dropped, but
/// an empty queue takes a message of any size.
pub const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The queues of all connected peers.
pub struct Outbox {
    queues: Mutex<BTreeMap<NodeId, Arc<Queues>>>,
    dropped: Counter,
}

/// A class of messages that keep their order. On a full link, each lane goes before the later ones,
/// except that rounds share it with polls, and queues with fresh messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Heartbeats, elections, promises and cluster maps.
    Coordinator,
    /// Calls and rounds of strong keys, and what must follow them.
    Rounds,
    /// Regular polls, reports and pulls.
    Polls,
    /// New deltas of queue databases, and the polls that ask for them.
    Queues,
    /// Other new deltas, publications, and the polls of requests, which ask whether deltas have
    /// arrived.
    Fresh,
    /// Answers to pulls, repairs, and copies of the strong keys.
    Bulk,
}

/// The queues of one peer.
#[derive(Default)]
pub struct Queues([Queue; Lane::ALL.len()]);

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
    has_dropped: bool,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Lane; 6] =
        [Lane::Coordinator, Lane::Rounds, Lane::Polls, Lane::Queues, Lane::Fresh, Lane::Bulk];

    fn of(message: &Message) -> Lane {
        match message {
            Message::Strong(message) if message.is_bulk() => Lane::Bulk,
            _ if message.is_urgent() => Lane::Coordinator,
            Message::Coordinator(_) | Message::Version(_) | Message::Strong(_) | Message::Promise(_) => {
                Lane::Rounds
            }
            _ if queue_shard(message).is_some() => Lane::Queues,
            Message::Fresh { .. } | Message::Relay { .. } | Message::Channel(_) | Message::Rights(_) => {
                Lane::Fresh
            }
            Message::Poll { scope: PollScope::Shards(_), .. } => Lane::Fresh,
            Message::Poll { .. } | Message::Report(_) | Message::Pull { .. } => Lane::Polls,
            Message::Missing { .. } | Message::Ask { .. } | Message::Answer { .. } => Lane::Bulk,
        }
    }
}

impl Queues {
    /// Returns the queue of a lane.
    pub fn of(&self, lane: Lane) -> &Queue {
        &self.0[lane as usize]
    }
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
    /// them. Returns true if it has removed them.
    pub fn close(&self, peer: NodeId, closed: &Arc<Queues>) -> bool {
        let mut queues = lock(&self.queues);
        queues.get(&peer).is_some_and(|open| Arc::ptr_eq(open, closed)) && queues.remove(&peer).is_some()
    }

    /// Queues messages. Drops those to peers that are not connected or whose queue is full.
    pub fn send(&self, messages: impl IntoIterator<Item = (NodeId, Message)>) {
        let queues = lock(&self.queues);
        let push = |to, lane, message| {
            if queues.get(&to).is_some_and(|queues| !queues.of(lane).push(message)) {
                self.dropped.increment(1);
            }
        };
        let mut of_queues = BTreeSet::new();
        for (to, message) in messages {
            of_queues.extend(queue_shard(&message).map(|shard| (to, shard)));
            // A poll follows the deltas that it asks for, in each lane that has some.
            if let Message::Poll { scope: PollScope::Shards(shards), .. } = &message
                && let count @ 1.. = shards.iter().filter(|shard| of_queues.contains(&(to, **shard))).count()
            {
                push(to, Lane::Queues, message.clone());
                if count == shards.len() {
                    continue;
                }
            }
            push(to, Lane::of(&message), message);
        }
    }

    /// Returns the bytes of memory of the messages to a peer.
    pub fn bytes(&self, peer: NodeId) -> usize {
        let queues = lock(&self.queues);
        queues.get(&peer).map_or(0, |queues| queues.0.iter().map(|queue| lock(&queue.waiting).bytes).sum())
    }
}

impl Queue {
    /// Adds a message. Returns false if the queue is full.
    fn push(&self, message: Message) -> bool {
        let bytes = footprint(&message);
        let mut waiting = lock(&self.waiting);
        if !waiting.messages.is_empty() && waiting.bytes + bytes > QUEUE_BYTES_MAX {
            waiting.has_dropped = true;
            return false;
        }
        waiting.bytes += bytes;
        waiting.messages.push_back(message);
        if waiting.messages.len() == 1 {
            self.not_empty.notify_one();
        }
        true
    }

    /// Returns true if a message was dropped since the last call.
    pub fn take_has_dropped(&self) -> bool {
        mem::take(&mut lock(&self.waiting).has_dropped)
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

/// Returns the shard of new deltas, if they begin with one of a queue database.
fn queue_shard(message: &Message) -> Option<ShardId> {
    let (Message::Fresh { shard, deltas } | Message::Relay { shard, deltas }) = message else { return None };
    deltas.first()?.changes.first()?.bucket.is_queue().then_some(*shard)
}

/// Returns the approximate memory of a message, in bytes.
pub fn footprint(message: &Message) -> usize {
    let deltas = match message {
        Message::Fresh { deltas, .. } | Message::Relay { deltas, .. } | Message::Missing { deltas, .. } => {
            deltas.as_slice()
        }
        Message::Pull { have, .. } => return size_of::<Message>() + vector_bytes(have),
        Message::Rights(request) => {
            return size_of_val(&**request) + request.key.as_bytes().len() + size_of_val(&request.seen[..]);
        }
        Message::Poll { .. } | Message::Version(_) | Message::Promise(_) => return size_of::<Message>(),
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
        Message::Channel(message) => return size_of::<Message>() + message.footprint(),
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
        assert_eq!(lock(&queues.of(Lane::Polls).waiting).messages.len(), fits);
        assert_eq!([0, 1].map(|_| queues.of(Lane::Polls).take_has_dropped()), [true, false]);
        outbox.close(peer, &Arc::new(Queues::default()));
        assert!(outbox.bytes(peer) > 0, "the end of another connection does not close this queue");
        outbox.close(peer, &queues);
        assert_eq!(outbox.bytes(peer), 0);
    }
}

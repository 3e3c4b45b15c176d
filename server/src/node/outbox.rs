//! Messages that wait to be sent: a bounded queue for each [`Lane`] of each connected peer. The
//! committer adds a message when its content is durable. The peer's connection takes it out.
//!
//! Nothing waits for a slow peer. A message that does not fit is dropped and counted. The peer
//! detects the gap with the next delta or report, and pulls what it lacks.

use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::coordinator::CoordinatorMessage;
use meridian_core::message::{Message, PollScope, ReplicaReport};
use meridian_core::strong::StrongMessage;
use metrics::Counter;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// Maximum bytes of memory for the messages in one queue. Beyond it messages are dropped. The
/// largest message does not count, or a round of that size would never pass on a busy link.
pub const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The queues of all connected peers.
pub struct Outbox {
    queues: Mutex<BTreeMap<NodeId, Arc<Queues>>>,
    /// The shards whose new deltas and polls do not take [`Lane::Fresh`], with their lanes.
    lanes: Mutex<BTreeMap<ShardId, Lane>>,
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
    /// Regular polls, reports and pulls; new deltas and polls of the system shard, with the tokens.
    Polls,
    /// New deltas and polls of the shards whose queue databases are in use, votes and express
    /// deltas. The other keys of such a shard belong here too, because its deltas are applied in
    /// order.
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
    /// Bytes of the largest message.
    largest: usize,
    has_dropped: bool,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Lane; 6] =
        [Lane::Coordinator, Lane::Rounds, Lane::Polls, Lane::Queues, Lane::Fresh, Lane::Bulk];

    fn of(message: &Message, lanes: &BTreeMap<ShardId, Lane>) -> Lane {
        match message {
            Message::Strong(message) if message.is_bulk() => Lane::Bulk,
            _ if message.is_urgent() => Lane::Coordinator,
            Message::Coordinator(_) | Message::Version(_) | Message::Strong(_) | Message::Promise(_) => {
                Lane::Rounds
            }
            Message::Fresh { shard, .. } | Message::Relay { shard, .. } => {
                lanes.get(shard).copied().unwrap_or(Lane::Fresh)
            }
            Message::Missing { number: Message::EXPRESS, .. } | Message::Vote(_) => Lane::Queues,
            Message::Channel(_) | Message::Rights(_) => Lane::Fresh,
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
    pub fn new(system_shard: ShardId, dropped: Counter) -> Self {
        Outbox { queues: Mutex::default(), lanes: Mutex::new([(system_shard, Lane::Polls)].into()), dropped }
    }

    /// Takes note whether the queue databases of a shard have or get a home.
    pub fn set_claimed(&self, shard: ShardId, is_claimed: bool) {
        let mut lanes = lock(&self.lanes);
        if is_claimed {
            lanes.insert(shard, Lane::Queues);
        } else {
            lanes.remove(&shard);
        }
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
        let lanes = lock(&self.lanes);
        for (to, mut message) in messages {
            // A poll follows the deltas that it asks for, so each lane gets its part.
            if let Message::Poll { id, scope: PollScope::Shards(shards) } = &mut message
                && shards.iter().any(|shard| lanes.contains_key(shard))
            {
                for shard in shards.extract_if(.., |shard| lanes.contains_key(shard)) {
                    push(to, lanes[&shard], Message::Poll { id: *id, scope: PollScope::Shards(vec![shard]) });
                }
                if shards.is_empty() {
                    continue;
                }
            }
            push(to, Lane::of(&message, &lanes), message);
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
        let largest = waiting.largest.max(bytes);
        if waiting.bytes + bytes - largest > QUEUE_BYTES_MAX {
            waiting.has_dropped = true;
            return false;
        }
        waiting.largest = largest;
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
                waiting.largest = 0;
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
pub fn footprint(message: &Message) -> usize {
    let deltas = match message {
        Message::Fresh { deltas, .. } | Message::Relay { deltas, .. } | Message::Missing { deltas, .. } => {
            deltas.as_slice()
        }
        Message::Pull { have, .. } => return size_of::<Message>() + vector_bytes(have),
        Message::Rights(request) => {
            return size_of_val(&**request) + request.key.as_bytes().len() + size_of_val(&request.seen[..]);
        }
        Message::Vote(vote) => {
            return size_of_val(&**vote) + vote.round.as_ref().map_or(0, |it| it.footprint());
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
    use meridian_core::base::id::OriginId;
    use meridian_core::message::PollId;

    fn message() -> Message {
        Message::Pull { shard: ShardId(1), number: 1, bytes_max: 1, have: VersionVector::default() }
    }

    #[test]
    fn the_deltas_and_polls_of_a_shard_take_the_lane_of_the_queues_while_it_is_claimed() {
        let (peer, outbox) = (NodeId(7), Outbox::new(ShardId(256), Counter::noop()));
        let queues = outbox.open(peer);
        let fresh = |shard| Message::Fresh { shard: ShardId(shard), deltas: Vec::new() };
        let poll = |shards: &[u16]| Message::Poll {
            id: PollId { run: OriginId(1), number: 1, sent_ms: 0 },
            scope: PollScope::Shards(shards.iter().copied().map(ShardId).collect()),
        };
        outbox.set_claimed(ShardId(1), true);
        outbox.send([fresh(1), fresh(2), poll(&[1, 2]), poll(&[1])].map(|message| (peer, message)));
        outbox.set_claimed(ShardId(1), false);
        outbox.send([(peer, fresh(1))]);
        assert_eq!(lock(&queues.of(Lane::Queues).waiting).messages, [fresh(1), poll(&[1]), poll(&[1])]);
        assert_eq!(lock(&queues.of(Lane::Fresh).waiting).messages, [fresh(2), poll(&[2]), fresh(1)]);
    }

    #[test]
    fn messages_beyond_the_limit_or_to_an_unconnected_peer_are_dropped() {
        let peer = NodeId(7);
        let outbox = Outbox::new(ShardId(256), Counter::noop());
        outbox.send([(peer, message())]);
        let queues = outbox.open(peer);
        assert_eq!(outbox.bytes(peer), 0, "nothing is queued for an unconnected peer");
        let fits = QUEUE_BYTES_MAX / footprint(&message()) + 1;
        outbox.send((0..fits + 10).map(|_| (peer, message())));
        assert_eq!(lock(&queues.of(Lane::Polls).waiting).messages.len(), fits);
        assert_eq!([0, 1].map(|_| queues.of(Lane::Polls).take_has_dropped()), [true, false]);
        outbox.close(peer, &Arc::new(Queues::default()));
        assert!(outbox.bytes(peer) > 0, "the end of another connection does not close this queue");
        outbox.close(peer, &queues);
        assert_eq!(outbox.bytes(peer), 0);
    }
}

//! Publications of clients. They are delivered at most once, in the order of the publishing node,
//! and after everything that this node had applied.
//!
//! ```text
//!   publisher -- Publish { after } --> receiver -- Await { after } --> the receiver's home
//!                                      holds it <- Applied ----------- has applied `after`
//! ```
//!
//! - A publication names the frontiers that have changed since the last one to the same receiver.
//!   The receiver holds it until it has applied them, in whatever way they arrive.
//! - If an earlier publication was lost, so were its frontiers. The next one is held for as long as
//!   possible.
//! - Clients read at their node's home. So a receiver with another home also waits for that node.
//!   Without a connection to it, that wait is as long as possible.
//! - A publication is held for at most [`HOLD_MS`], and then delivered in any case.

use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::message::Message;
use crate::message::publication::{ChannelMessage, Prerequisites, Publication};
use crate::node::cluster::membership::Membership;
use crate::node::shard::{Shard, Shards};
use crate::node::{Node, Now, Output};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

/// Maximum time for which a publication is held, in milliseconds.
pub const HOLD_MS: u64 = 1_000;
/// Maximum bytes of the held publications. Further ones are dropped.
const HELD_BYTES_MAX: usize = 64 << 20;
/// Maximum bytes of the unanswered requests of other nodes. Further ones get no answer.
const AWAITED_BYTES_MAX: usize = 4 << 20;
/// Maximum number of publishing runs that are known. At the limit all are forgotten, so the next
/// publication of each seems to follow a lost one.
const RUNS_MAX: usize = 4096;

/// The publications that this node sends and holds.
#[derive(Clone, Debug)]
pub(crate) struct Channels {
    /// The origin of this run.
    origin: OriginId,
    planted: Planted,
    /// The node at which this node's clients read, if that is another one.
    home: Option<NodeId>,
    /// The number of this run's last publication.
    number: u64,
    /// The publications of this turn, with the peers that have subscribers.
    outgoing: Vec<(Publication, BTreeSet<NodeId>)>,
    sent: BTreeMap<NodeId, LastSent>,
    /// The number of the last publication from each run of a peer.
    received: BTreeMap<OriginId, u64>,
    /// The held publications of each run, in order.
    held: BTreeMap<OriginId, VecDeque<HeldPublication>>,
    held_bytes: usize,
    /// The requests of nodes whose home this is, by node and publishing run, in order.
    awaited: BTreeMap<(NodeId, OriginId), VecDeque<Hold>>,
    awaited_bytes: usize,
    /// Number of publications that were dropped at [`HELD_BYTES_MAX`].
    pub(crate) dropped: u64,
}

/// The last publication to a peer.
#[derive(Clone, Copy, Debug, Default)]
struct LastSent {
    number: u64,
    /// The number of changes of the replicas at that time.
    changes: u64,
}

/// A wait for deltas.
#[derive(Clone, Debug)]
struct Hold {
    id: Dot,
    /// The deltas that may still be missing.
    after: Prerequisites,
    until_ms: u64,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct HeldPublication {
    hold: Hold,
    publication: Publication,
    follows_gap: bool,
    /// The home whose answer is missing.
    asked: Option<NodeId>,
}

impl Channels {
    pub(crate) fn new(origin: OriginId, planted: Planted) -> Channels {
        Channels {
            origin,
            planted,
            home: None,
            number: 0,
            outgoing: Vec::new(),
            sent: BTreeMap::new(),
            received: BTreeMap::new(),
            held: BTreeMap::new(),
            held_bytes: 0,
            awaited: BTreeMap::new(),
            awaited_bytes: 0,
            dropped: 0,
        }
    }

    /// Forgets what was sent on a connection that has ended or was replaced.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.sent.remove(&peer);
    }

    /// Takes a peer's message. Returns the output of [`Channels::hold`] for a publication.
    pub(crate) fn message(
        &mut self,
        now_ms: u64,
        from: NodeId,
        message: ChannelMessage,
        membership: &Membership,
    ) -> Option<Output> {
        let bytes = message.footprint();
        let until_ms = now_ms + HOLD_MS;
        match message {
            ChannelMessage::Publish { id, previous, after, publication } => {
                let home = self.home.filter(|home| *home != from);
                let output = self.hold(previous, Hold { id, after, until_ms, bytes }, publication, home);
                return output.filter(
                    |output| !matches!(output, Output::Send { to, .. } if !membership.is_connected(*to)),
                );
            }
            ChannelMessage::Await { id, after } => {
                if self.awaited_bytes + bytes <= AWAITED_BYTES_MAX {
                    self.awaited_bytes += bytes;
                    let hold = Hold { id, after, until_ms, bytes };
                    self.awaited.entry((from, id.origin)).or_default().push_back(hold);
                }
            }
            ChannelMessage::Applied { id } => {
                if let Some(queue) = self.held.get_mut(&id.origin)
                    && let Ok(index) = queue.binary_search_by_key(&id, |held| held.hold.id)
                {
                    queue[index].asked.take_if(|home| *home == from);
                }
            }
        }
        None
    }

    /// Keeps a publication until the end of the turn.
    fn publish(&mut self, publication: Publication, to: BTreeSet<NodeId>) {
        self.outgoing.push((publication, to));
    }

    /// Holds a peer's publication, unless it is a duplicate or there is no memory. Returns the
    /// request to `home` if the publication waits for it, or the news that it was dropped.
    fn hold(
        &mut self,
        previous: u64,
        hold: Hold,
        publication: Publication,
        home: Option<NodeId>,
    ) -> Option<Output> {
        let id = hold.id;
        let last = self.received.get(&id.origin).copied().unwrap_or(0);
        if id.seq <= last {
            return None;
        }
        if self.held_bytes + hold.bytes > HELD_BYTES_MAX {
            self.dropped += 1;
            return Some(Output::PublicationDropped(publication));
        }
        self.held_bytes += hold.bytes;
        if self.received.len() == RUNS_MAX {
            self.received.clear();
        }
        self.received.insert(id.origin, id.seq);
        assert!(self.received.len() <= RUNS_MAX, "too many publishing runs are known");
        let asked = home.filter(|_| !hold.after.is_empty());
        let request = asked.map(|home| send(home, ChannelMessage::Await { id, after: hold.after.clone() }));
        let held = HeldPublication { hold, publication, follows_gap: previous > last, asked };
        self.held.entry(id.origin).or_default().push_back(held);
        request
    }

    /// Sends the publications of the turn. `changes` is the number of changes of the replicas.
    fn send_outgoing(&mut self, shards: &Shards, changes: u64, outputs: &mut Vec<Output>) {
        for (publication, to) in mem::take(&mut self.outgoing) {
            self.number += 1;
            for peer in to {
                outputs.push(self.send_publication(peer, publication.clone(), shards, changes));
            }
            outputs.push(Output::Published(publication));
        }
    }

    fn send_publication(
        &mut self,
        to: NodeId,
        publication: Publication,
        shards: &Shards,
        changes: u64,
    ) -> Output {
        let sent = LastSent { number: self.number, changes };
        let last = self.sent.insert(to, sent).unwrap_or_default();
        assert!(last.number < sent.number && last.changes <= changes, "{sent:?} follows {last:?}");
        let mut after = Vec::new();
        if last.changes < changes && !self.planted.has(Bug::EarlyPublication) {
            for shard in shards.changed_since(last.changes) {
                after.extend(shards[shard].replica.frontier().dots().iter().map(|dot| (shard, *dot)));
            }
        }
        let id = Dot::new(self.origin, sent.number);
        send(to, ChannelMessage::Publish { id, previous: last.number, after, publication })
    }

    /// Answers the requests of other nodes whose waits are over.
    fn answer_awaited(
        &mut self,
        now_ms: u64,
        lacks: impl Fn(ShardId, Dot) -> bool,
        outputs: &mut Vec<Output>,
    ) {
        for ((to, _), queue) in &mut self.awaited {
            while let Some(hold) = queue.pop_front_if(|hold| hold.is_applied(&lacks) || hold.is_over(now_ms))
            {
                self.awaited_bytes -= hold.bytes;
                outputs.push(send(*to, ChannelMessage::Applied { id: hold.id }));
            }
        }
        self.awaited.retain(|_, queue| !queue.is_empty());
        assert!(!self.awaited.is_empty() || self.awaited_bytes == 0, "answered requests are still counted");
    }

    /// Delivers the held publications whose waits are over.
    fn release_held(&mut self, now_ms: u64, lacks: impl Fn(ShardId, Dot) -> bool, outputs: &mut Vec<Output>) {
        let may_deliver = |held: &mut HeldPublication| {
            held.hold.is_over(now_ms)
                || !held.follows_gap && held.asked.is_none() && held.hold.is_applied(&lacks)
        };
        for queue in self.held.values_mut() {
            while let Some(held) = queue.pop_front_if(may_deliver) {
                self.held_bytes -= held.hold.bytes;
                outputs.push(Output::Published(held.publication));
            }
        }
        self.held.retain(|_, queue| !queue.is_empty());
        assert!(!self.held.is_empty() || self.held_bytes == 0, "delivered publications are still counted");
    }
}

impl Hold {
    fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }

    /// True if no delta is lacking. Forgets those that are there.
    fn is_applied(&mut self, lacks: impl Fn(ShardId, Dot) -> bool) -> bool {
        while self.after.pop_if(|(shard, dot)| !lacks(*shard, *dot)).is_some() {}
        self.after.is_empty()
    }
}

fn send(to: NodeId, message: ChannelMessage) -> Output {
    Output::Send { to, message: Message::Channel(Box::new(message)) }
}

impl Node {
    /// Publishes a message to the subscribers at this node and at the nodes `to`, which need not
    /// be connected. It leaves with the turn's outputs, and follows all writes of the turn.
    pub fn publish(&mut self, now: Now, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>) {
        self.stepped_ms = now.mono_ms;
        let publication = Publication { channel: channel.into(), payload: payload.into() };
        self.channels.publish(publication, to.into_iter().collect());
    }

    /// Sets the node at which the clients of this node read; `None` if they read here.
    pub fn set_home(&mut self, home: Option<NodeId>) {
        self.channels.home = home;
    }

    /// Sends the publications of the turn, and ends the waits that are over. The changes of the
    /// turn must have been counted.
    pub(crate) fn end_channels(&mut self) {
        let (now_ms, outputs) = (self.stepped_ms, &mut self.turn.outputs);
        // Only shards that this node serves count.
        let lacks = |shard, dot| {
            self.shards.get(shard).is_some_and(|Shard { replica, moved_ms, .. }| {
                !replica.is_out_of_service()
                    && !replica.vector().covers(dot)
                    && self.membership.serves(shard, *moved_ms, now_ms)
            })
        };
        self.channels.send_outgoing(&self.shards, self.polls.changes, outputs);
        self.channels.answer_awaited(now_ms, lacks, outputs);
        self.channels.release_held(now_ms, lacks, outputs);
    }
}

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
//! - A publication is held for at most [`HOLD_MS`], and then delivered in any case.

use super::{Node, Now, Output};
use crate::id::{Dot, NodeId, OriginId};
use crate::message::Message;
use crate::planted::Bug;
use crate::publication::{ChannelMessage, Prerequisites, Publication};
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
#[derive(Clone, Debug, Default)]
pub(super) struct Channels {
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
    dropped: u64,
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
    /// Forgets what was sent on a connection that has ended or was replaced.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.sent.remove(&peer);
    }
}

impl Node {
    /// Publishes a message to the subscribers at this node and at the peers `to`. It leaves with
    /// the turn's outputs, and follows all writes of the turn.
    pub fn publish(&mut self, now: Now, channel: Vec<u8>, payload: Vec<u8>, to: Vec<NodeId>) {
        self.stepped_ms = now.mono_ms;
        let publication = Publication { channel: channel.into(), payload: payload.into() };
        let is_reachable = |peer: &NodeId| self.membership.is_connected(*peer);
        let to = to.into_iter().filter(is_reachable).collect();
        self.channels.outgoing.push((publication, to));
    }

    /// Sets the node at which the clients of this node read; `None` if they read here.
    pub fn set_home(&mut self, home: Option<NodeId>) {
        self.channels.home = home;
    }

    /// Returns the number of peers' publications that this run had no memory to hold.
    pub fn publications_dropped(&self) -> u64 {
        self.channels.dropped
    }

    /// Takes a peer's message.
    pub(super) fn channel_message(&mut self, now: Now, from: NodeId, message: ChannelMessage) {
        let bytes = message.footprint();
        let until_ms = now.mono_ms + HOLD_MS;
        match message {
            ChannelMessage::Publish { id, previous, after, publication } => {
                let hold = Hold { id, after, until_ms, bytes };
                self.hold_publication(from, previous, hold, publication);
            }
            ChannelMessage::Await { id, after } => {
                let Channels { awaited, awaited_bytes, .. } = &mut self.channels;
                if *awaited_bytes + bytes <= AWAITED_BYTES_MAX {
                    *awaited_bytes += bytes;
                    awaited.entry((from, id.origin)).or_default().push_back(Hold {
                        id,
                        after,
                        until_ms,
                        bytes,
                    });
                }
            }
            ChannelMessage::Applied { id } => {
                if let Some(queue) = self.channels.held.get_mut(&id.origin)
                    && let Ok(index) = queue.binary_search_by_key(&id, |held| held.hold.id)
                {
                    queue[index].asked.take_if(|home| *home == from);
                }
            }
        }
    }

    /// Sends the publications of the turn, and ends the waits that are over. The changes of the
    /// turn must have been counted.
    pub(super) fn end_channels(&mut self) {
        for (publication, to) in mem::take(&mut self.channels.outgoing) {
            self.channels.number += 1;
            to.into_iter().for_each(|peer| self.send_publication(peer, publication.clone()));
            self.turn.outputs.push(Output::Published(publication));
        }
        self.answer_awaited();
        self.release_held();
    }

    fn send_publication(&mut self, to: NodeId, publication: Publication) {
        let sent = LastSent { number: self.channels.number, changes: self.polls.changes };
        let last = self.channels.sent.insert(to, sent).unwrap_or_default();
        let mut after = Vec::new();
        if last.changes < sent.changes && !self.config.planted.has(Bug::EarlyPublication) {
            for shard in self.changed_since(last.changes) {
                after.extend(self.shards[shard].replica.frontier().dots().iter().map(|dot| (shard, *dot)));
            }
        }
        let id = Dot::new(self.origin, sent.number);
        self.send_to_channels(to, ChannelMessage::Publish { id, previous: last.number, after, publication });
    }

    fn hold_publication(&mut self, from: NodeId, previous: u64, hold: Hold, publication: Publication) {
        let Channels { home, received, held_bytes, dropped, .. } = &mut self.channels;
        let id = hold.id;
        let last = received.get(&id.origin).copied().unwrap_or(0);
        if id.seq <= last {
            return;
        }
        if *held_bytes + hold.bytes > HELD_BYTES_MAX {
            *dropped += 1;
            return;
        }
        *held_bytes += hold.bytes;
        if received.len() == RUNS_MAX {
            received.clear();
        }
        received.insert(id.origin, id.seq);
        let asked = home
            .filter(|home| *home != from && !hold.after.is_empty() && self.membership.is_connected(*home));
        if let Some(home) = asked {
            self.send_to_channels(home, ChannelMessage::Await { id, after: hold.after.clone() });
        }
        let held = HeldPublication { hold, publication, follows_gap: previous > last, asked };
        self.channels.held.entry(id.origin).or_default().push_back(held);
    }

    fn answer_awaited(&mut self) {
        let mut awaited = mem::take(&mut self.channels.awaited);
        for ((to, _), queue) in &mut awaited {
            while let Some(hold) = queue.pop_front_if(|hold| self.has_applied(hold) || self.is_over(hold)) {
                self.channels.awaited_bytes -= hold.bytes;
                self.send_to_channels(*to, ChannelMessage::Applied { id: hold.id });
            }
        }
        awaited.retain(|_, queue| !queue.is_empty());
        self.channels.awaited = awaited;
    }

    fn release_held(&mut self) {
        let mut queues = mem::take(&mut self.channels.held);
        for queue in queues.values_mut() {
            while let Some(held) = queue.pop_front_if(|held| self.may_deliver(held)) {
                self.channels.held_bytes -= held.hold.bytes;
                self.turn.outputs.push(Output::Published(held.publication));
            }
        }
        queues.retain(|_, queue| !queue.is_empty());
        self.channels.held = queues;
    }

    fn may_deliver(&self, held: &mut HeldPublication) -> bool {
        self.is_over(&held.hold)
            || !held.follows_gap && held.asked.is_none() && self.has_applied(&mut held.hold)
    }

    fn is_over(&self, hold: &Hold) -> bool {
        self.stepped_ms >= hold.until_ms
    }

    /// True if no delta is missing in a shard that this node serves. Forgets those that are there.
    fn has_applied(&self, hold: &mut Hold) -> bool {
        while let Some((shard, dot)) = hold.after.last() {
            let replica = self.replica(*shard).filter(|replica| !replica.is_out_of_service());
            if replica.is_some_and(|replica| !replica.vector().covers(*dot) && self.serves(*shard)) {
                return false;
            }
            hold.after.pop();
        }
        true
    }

    fn send_to_channels(&mut self, to: NodeId, message: ChannelMessage) {
        self.turn.outputs.push(Output::Send { to, message: Message::Channel(Box::new(message)) });
    }
}

//! Pulls: what peers have that is lacking here, which peer is asked for it, and when.
//!
//! Peers say what they have: by a `Report`, and by a `Fresh`, whose last delta names everything
//! that its author had applied. Rules:
//!
//! - The last state that a peer has told of a shard counts. It is kept only while some of it is
//!   lacking here, and this node holds the shard.
//! - What a `Fresh` shows to be missing before it is pulled at once. So is what the first report
//!   since the peer connected shows, because nothing of that is on its way. What a later report
//!   shows probably is, so it is pulled only if it is still lacking after `lacking_ms`.
//! - `pulls_open_max` pulls to one peer may be unanswered, and on a long link as many as its
//!   [`Window`] has room for. A shard is asked of one peer at a time. Further pulls wait, the
//!   longest due first, and go when an answer makes room. But if a peer has answered nothing for
//!   longer than `pull_retry_ms`, another peer that has nothing else to give is asked for its
//!   shards too.
//! - Peers answer in order: an answer also ends the pulls that were sent before its own. When a
//!   peer has answered nothing for as long as its time limit, all pulls to it end. So a lost answer
//!   takes no place for good.
//! - The time limit of a peer is `pull_retry_ms` at first. Each time it passes, it doubles and the
//!   number of pulls halves, up to [`SLOWDOWNS_MAX`] times: on a slow link the answers are still on
//!   their way, and further requests only queue up behind them. Each answer in half the time, to a
//!   pull that has not ended, takes one of these steps back.
//! - A shard whose pull ended unanswered, or brought nothing, rests at this peer, so that another
//!   peer comes first. It rests for `pull_retry_ms`, or the time limit of the peer. A late answer
//!   that brings something ends the rest.
//! - Shards that move here must not slow clients down. So their pulls are small, and spread evenly
//!   over time and over the peers, within `move_bytes_per_s`. The other shards come first. Of those
//!   that move, one that was begun goes on first, so that they are completed one after the other.
//! - Other pulls keep within `repair_bytes_per_s`, except for the system shard and for shards that
//!   requests wait for.

use super::window::{Arrival, Window};
use crate::base::id::{NodeId, ShardId};
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use crate::message::Message;
use crate::node::{Config, Node, Now, Output};
use crate::replica::Replica;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Maximum number of times that a peer's limit doubles and its pulls halve: 64 times the time. An
/// answer may be one delta with the largest value, which a link of 2 Mbit/s carries in 34 s.
const SLOWDOWNS_MAX: u32 = 6;
/// Time that the pulls of shards that move here may be ahead of their limit, in milliseconds. A
/// tick of the node is not shorter.
const MOVES_AHEAD_MS: u64 = 100;

/// The connected peers, and the pulls to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pulls {
    peers: BTreeMap<NodeId, PulledPeer>,
    /// The shards with an unanswered pull, each with the peer that was asked last.
    asked: BTreeMap<ShardId, NodeId>,
    /// The number of the last pull, and the peer that was asked.
    last_number: u64,
    last_asked: Option<NodeId>,
}

#[derive(Clone, Debug, Default)]
struct PulledPeer {
    /// The shards of which something was lacking here.
    offers: BTreeMap<ShardId, PullOffer>,
    /// The times at which to look at these shards again, except those with an unanswered pull.
    due: BTreeSet<(u64, ShardId)>,
    /// The unanswered pulls, in the order in which they were sent.
    open: VecDeque<OpenPull>,
    /// When it last answered, or was asked with no other pull open.
    silent_since_ms: u64,
    /// Number of times that its time limit was doubled, and its number of pulls halved.
    slowdowns: u32,
    window: Window,
    /// Size of its last answer, in bytes. One delta may be larger than what a pull asks for.
    answer_bytes: usize,
}

/// An unanswered pull. An answer to an earlier run of this node may have the same number.
#[derive(Clone, Copy, Debug)]
struct OpenPull {
    number: u64,
    shard: ShardId,
    /// Expected size of the answer, in bytes.
    bytes: usize,
    sent_ms: u64,
}

/// Priority of a due shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PullPriority {
    First,
    /// After the others, because the shard moves here.
    Later,
    /// Not now.
    Never,
}

#[derive(Clone, Debug)]
struct PullOffer {
    vector: VersionVector,
    /// True if the last answer left something out.
    has_more: bool,
    due_ms: u64,
    /// True if the peer is not to be asked before `due_ms`, whatever it reports.
    rests: bool,
}

impl Pulls {
    /// Adds a peer that has connected. Everything known of an earlier connection is dropped.
    pub(crate) fn up(&mut self, peer: NodeId) {
        self.down(peer);
        self.peers.insert(peer, PulledPeer::default());
    }

    /// Removes a peer that has disconnected.
    pub(crate) fn down(&mut self, peer: NodeId) {
        for open in self.peers.remove(&peer).into_iter().flat_map(|peer| peer.open) {
            end(&mut self.asked, open.shard, peer);
        }
    }

    /// Keeps what a peer has of a shard, to be pulled when it is due and still lacking. If nothing
    /// of it is lacking, it is dropped.
    fn offer(&mut self, peer: NodeId, shard: ShardId, vector: VersionVector, is_lacking: bool, due_ms: u64) {
        let Some(peer) = self.peers.get_mut(&peer) else { return };
        let old = peer.offers.remove(&shard);
        let (due_ms, rests) = match &old {
            Some(old) if old.rests => (old.due_ms, true),
            Some(old) => (old.due_ms.min(due_ms), false),
            None => (due_ms, false),
        };
        if peer.is_asked_for(shard) {
            peer.offers.insert(shard, PullOffer { vector, has_more: false, due_ms, rests });
            return;
        }
        if let Some(old) = old {
            peer.due.remove(&(old.due_ms, shard));
        }
        if is_lacking {
            peer.offers.insert(shard, PullOffer { vector, has_more: false, due_ms, rests });
            peer.due.insert((due_ms, shard));
        }
    }

    /// Returns the next shard to ask a peer for, and counts it as asked. `None` if no shard is due
    /// or the window is full. `turn` says which shards must wait. An offer that is not wanted is
    /// dropped.
    fn next(
        &mut self,
        id: NodeId,
        now_ms: u64,
        config: &Config,
        turn: impl Fn(ShardId) -> PullPriority,
        wants: impl Fn(ShardId, &PullOffer) -> bool,
    ) -> Option<OpenPull> {
        loop {
            let (due_ms, shard) = self.first_due(id, now_ms, config, &turn)?;
            let Pulls { peers, asked, last_number, last_asked } = self;
            let peer = peers.get_mut(&id)?;
            peer.due.remove(&(due_ms, shard));
            let offer = peer.offers.get(&shard).expect("a shard is due only with an offer");
            if wants(shard, offer) {
                if peer.open.is_empty() {
                    peer.silent_since_ms = now_ms;
                }
                (*last_number, *last_asked) = (*last_number + 1, Some(id));
                let moves = turn(shard) == PullPriority::Later;
                let bytes = peer.answer_bytes.max(config.pulled_bytes_max(moves));
                let pull = OpenPull { number: *last_number, shard, bytes, sent_ms: now_ms };
                peer.open.push_back(pull);
                asked.insert(shard, id);
                return Some(pull);
            }
            peer.offers.remove(&shard);
        }
    }

    /// Returns the first due shard that no peer is asked for, else the first one that another peer
    /// is slow to answer.
    fn first_due(
        &self,
        peer: NodeId,
        now_ms: u64,
        config: &Config,
        turn: impl Fn(ShardId) -> PullPriority,
    ) -> Option<(u64, ShardId)> {
        let peer = self.peers.get(&peer)?;
        let has_room = || {
            peer.open_bytes() < peer.window.bytes()
                && self.peers.values().map(PulledPeer::open_bytes).sum::<usize>() < config.window_bytes_max
        };
        if peer.open.len() >= (config.pulls_open_max >> peer.slowdowns).max(1) && !has_room() {
            return None;
        }
        let retry_ms = config.pull_retry_ms;
        let is_slow = |of: &NodeId| self.peers.get(of).is_some_and(|peer| peer.is_silent(now_ms, retry_ms));
        let turn = &turn;
        let due = |wanted| {
            let due = peer.due.range(..=(now_ms, ShardId(u16::MAX)));
            due.filter(move |(_, shard)| turn(*shard) == wanted)
        };
        let unasked = |wanted| due(wanted).find(|(_, shard)| !self.asked.contains_key(shard));
        let slow = |wanted| due(wanted).find(|(_, shard)| self.asked.get(shard).is_some_and(is_slow));
        let turns = [PullPriority::First, PullPriority::Later];
        turns.into_iter().find_map(unasked).or_else(|| turns.into_iter().find_map(slow)).copied()
    }

    /// Adapts the window of a peer to an answer of so many bytes.
    fn arrived(&mut self, id: NodeId, pull: (u64, ShardId), bytes: usize, now_ms: u64, round_trip_ms: u64) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.answer_bytes = bytes;
        if let Some(open) = peer.open.iter().find(|open| open.is(pull.0, pull.1)) {
            let took_ms = now_ms.saturating_sub(open.sent_ms);
            let open_bytes = peer.open_bytes();
            peer.window.adapt(Arrival { bytes: open.bytes, open_bytes, took_ms, round_trip_ms });
        }
    }

    /// Takes note of an answer. `brought` is `None` if the answer brought nothing, else it says if
    /// the answer left something out. `moves` is true if the shard moves here.
    fn answered(
        &mut self,
        id: NodeId,
        (number, shard): (u64, ShardId),
        brought: Option<bool>,
        moves: bool,
        now_ms: u64,
        retry_ms: u64,
    ) {
        let Pulls { peers, asked, .. } = self;
        let Some(peer) = peers.get_mut(&id) else { return };
        let silent_ms = now_ms.saturating_sub(core::mem::replace(&mut peer.silent_since_ms, now_ms));
        let Some(index) = peer.open.iter().position(|open| open.is(number, shard)) else {
            if let Some(has_more) = brought.filter(|_| !peer.is_asked_for(shard)) {
                peer.wake(shard, has_more, now_ms);
            }
            return;
        };
        if silent_ms <= peer.time_limit_ms(retry_ms) / 2 {
            peer.slowdowns = peer.slowdowns.saturating_sub(1);
        }
        let rested_ms = now_ms.saturating_add(retry_ms);
        let ended: Vec<OpenPull> = peer.open.drain(..=index).collect();
        for ended in ended {
            end(asked, ended.shard, id);
            match brought.filter(|_| ended.number == number) {
                Some(has_more) => {
                    let due_ms = if has_more && moves { peer.offers[&ended.shard].due_ms } else { now_ms };
                    peer.put_back(ended.shard, has_more, due_ms, false);
                }
                None => peer.put_back(ended.shard, false, rested_ms, true),
            }
        }
    }

    /// Drops what a peer has of a shard, if nothing of it is lacking and the last answer left
    /// nothing out. Perhaps it came from another peer. A later offer must not inherit the rest of
    /// this one.
    fn settle(&mut self, peer: NodeId, shard: ShardId, lacks: impl FnOnce(&VersionVector) -> bool) {
        let Some(peer) = self.peers.get_mut(&peer) else { return };
        let is_settled = |offer: &PullOffer| !offer.has_more && !lacks(&offer.vector);
        if !peer.is_asked_for(shard)
            && let Some(offer) = peer.offers.get(&shard).filter(|offer| is_settled(offer))
        {
            peer.due.remove(&(offer.due_ms, shard));
            peer.offers.remove(&shard);
        }
        if peer.open.is_empty() && peer.due.is_empty() {
            // The answers may have been prompt only because they were small.
            peer.window = Window::default();
        }
    }

    /// Ends the pulls to peers that have answered nothing within their time limit.
    fn end_unanswered(&mut self, now_ms: u64, retry_ms: u64) {
        let Pulls { peers, asked, .. } = self;
        let is_too_long = |peer: &PulledPeer| peer.is_silent(now_ms, peer.time_limit_ms(retry_ms));
        for (id, peer) in peers.iter_mut().filter(|(_, peer)| is_too_long(peer)) {
            let rested_ms = now_ms.saturating_add(peer.time_limit_ms(retry_ms));
            peer.slowdowns = (peer.slowdowns + 1).min(SLOWDOWNS_MAX);
            peer.window = Window::default();
            for OpenPull { shard, .. } in core::mem::take(&mut peer.open) {
                end(asked, shard, *id);
                peer.put_back(shard, false, rested_ms, true);
            }
        }
    }
}

/// Ends a pull to a peer.
fn end(asked: &mut BTreeMap<ShardId, NodeId>, shard: ShardId, peer: NodeId) {
    if asked.get(&shard) == Some(&peer) {
        asked.remove(&shard);
    }
}

impl OpenPull {
    fn is(&self, number: u64, shard: ShardId) -> bool {
        self.number == number && self.shard == shard
    }
}

impl PulledPeer {
    fn open_bytes(&self) -> usize {
        self.open.iter().map(|open| open.bytes).sum()
    }

    /// True if a pull of the shard is unanswered.
    fn is_asked_for(&self, shard: ShardId) -> bool {
        self.open.iter().any(|open| open.shard == shard)
    }

    /// True if it has pulls to answer, and has answered nothing for so long.
    fn is_silent(&self, now_ms: u64, for_ms: u64) -> bool {
        !self.open.is_empty() && self.silent_since_ms.saturating_add(for_ms) <= now_ms
    }

    /// Returns how long it may answer nothing.
    fn time_limit_ms(&self, retry_ms: u64) -> u64 {
        retry_ms.saturating_mul(1 << self.slowdowns)
    }

    /// Ends the rest of a shard after a late answer.
    fn wake(&mut self, shard: ShardId, has_more: bool, now_ms: u64) {
        if let Some(offer) = self.offers.get(&shard) {
            self.due.remove(&(offer.due_ms, shard));
            self.put_back(shard, has_more, now_ms, false);
        }
    }

    /// Makes a shard whose pull has ended due again.
    fn put_back(&mut self, shard: ShardId, has_more: bool, due_ms: u64, rests: bool) {
        let offer = self.offers.get_mut(&shard).expect("a shard is asked for only with an offer");
        offer.has_more = has_more;
        offer.due_ms = due_ms;
        offer.rests = rests;
        self.due.insert((due_ms, shard));
    }
}

/// True if a replica should be repaired from a peer with this version vector, rather than sent the
/// peer's log: the replica is empty, and the peer has applied much.
fn is_repair_better(replica: &Replica, vector: &VersionVector, config: &Config) -> bool {
    replica.vector().is_empty() && vector.deltas() >= config.repair_empty_min
}

impl Node {
    /// Plans to pull or repair what is lacking of the state that a peer has reported. The first
    /// report after the peer has connected shows deltas that are not on their way, so they are due
    /// at once. Call [`Node::pull_from_all`] after the last shard of the message.
    pub(crate) fn plan_pull(
        &mut self,
        now: Now,
        from: NodeId,
        shard: ShardId,
        vector: VersionVector,
        is_first: bool,
    ) {
        if vector.is_empty() {
            self.shards[shard].sources.remove(&from);
        }
        if is_repair_better(&self.shards[shard].replica, &vector, &self.config) {
            self.pulls.offer(from, shard, vector, false, now.mono_ms);
            return self.want_repair(now, shard, from);
        }
        let wait_ms = if is_first { 0 } else { self.config.lacking_ms };
        let is_lacking = self.shards[shard].replica.lacks(&vector);
        self.pulls.offer(from, shard, vector, is_lacking, now.mono_ms.saturating_add(wait_ms));
    }

    /// Pulls or repairs what is lacking after a peer has sent new deltas, and had `vector` then. It
    /// lies before those deltas, or they were not taken.
    pub(crate) fn pull_gap(&mut self, now: Now, from: NodeId, shard: ShardId, vector: VersionVector) {
        if is_repair_better(&self.shards[shard].replica, &vector, &self.config) {
            self.want_repair(now, shard, from);
        } else if self.shards[shard].replica.lacks(&vector) {
            self.pulls.offer(from, shard, vector, true, now.mono_ms);
            self.pull_from_all(now);
        }
    }

    /// Counts the deltas of an answer for the peer's window, and for the limit of the rate.
    pub(crate) fn count_pulled(
        &mut self,
        now: Now,
        from: NodeId,
        pull: (u64, ShardId),
        deltas: &[Arc<Delta>],
    ) {
        let bytes: usize = deltas.iter().map(|delta| delta.size()).sum();
        self.pulls.arrived(from, pull, bytes, now.mono_ms, self.polls.round_trip_ms_min(from));
        let moves = self.membership.moves_here(pull.1);
        // The pull was counted as if the answer had the maximum size.
        let (counted, bytes_per_s) = (self.config.pulled_bytes_max(moves), self.config.bytes_per_s(moves));
        self.repairs.refund(counted.saturating_sub(bytes) as u64, bytes_per_s);
        // A single delta may be larger.
        self.repairs.pay(now, bytes.saturating_sub(counted) as u64, bytes_per_s);
    }

    /// Takes note of the answer to a pull, and sends the next ones. `brought` is `None` if nothing
    /// of it was applied, else it says if the answer left something out.
    pub(crate) fn pull_answered(
        &mut self,
        now: Now,
        from: NodeId,
        shard: ShardId,
        number: u64,
        brought: Option<bool>,
    ) {
        let moves = self.membership.moves_here(shard);
        self.pulls.answered(from, (number, shard), brought, moves, now.mono_ms, self.config.pull_retry_ms);
        let replica = &self.shards[shard].replica;
        self.pulls.settle(from, shard, |vector| replica.lacks(vector));
        self.pull_from_all(now);
    }

    /// Ends the pulls that were not answered in time, and sends those that are due.
    pub(crate) fn pull_due(&mut self, now: Now) {
        self.pulls.end_unanswered(now.mono_ms, self.config.pull_retry_ms);
        self.pull_from_all(now);
    }

    /// Sends the pulls that are due. This looks at every shard that waits, for every peer.
    pub(crate) fn pull_from_all(&mut self, now: Now) {
        let mut peers: Vec<NodeId> = self.membership.connected().collect();
        // Each peer has its turn. The first ones could use up what moves may transfer.
        let next = peers.partition_point(|peer| Some(*peer) <= self.pulls.last_asked);
        peers.rotate_left(next);
        for peer in peers {
            self.pull_from(now, peer);
        }
    }

    /// Asks a peer for what is due, as far as the disk has room.
    fn pull_from(&mut self, now: Now, peer: NodeId) {
        let room = self.room;
        let is_far = self.membership.other_region(peer).is_some();
        let Node {
            pulls, repairs, shards, config, membership, catch_up, waits, homes, turn: node_turn, ..
        } = self;
        let is_left = |shard| is_far && catch_up.is_left(now, shard) && !waits.has_requests(shard);
        let wants = |shard, offer: &PullOffer| {
            membership.holds(shard) && (offer.has_more || shards[shard].replica.lacks(&offer.vector))
        };
        let moves = |shard| membership.moves_here(shard);
        loop {
            let may_move = repairs.wait_ms(now) <= MOVES_AHEAD_MS;
            let is_limited =
                config.repair_bytes_per_s != u64::MAX && repairs.wait_ms(now) > 2 * MOVES_AHEAD_MS;
            let is_urgent = |shard| shard == config.shards.system() || waits.has_requests(shard);
            let turn = |shard| {
                let replica = &shards[shard].replica;
                let room = homes.room_for_deltas(room, shard, now.mono_ms);
                let room = room.for_shard(shard == config.shards.system(), moves(shard));
                match moves(shard) {
                    _ if !shards[shard].may_pull(room) || is_left(shard) => PullPriority::Never,
                    // During a repair, pulled deltas would only wait.
                    _ if replica.is_frozen() || replica.is_out_of_service() => PullPriority::Never,
                    false if is_limited && !is_urgent(shard) => PullPriority::Never,
                    false => PullPriority::First,
                    true if may_move => PullPriority::Later,
                    true => PullPriority::Never,
                }
            };
            let Some(OpenPull { number, shard, .. }) = pulls.next(peer, now.mono_ms, config, turn, wants)
            else {
                return;
            };
            let bytes_max = config.pulled_bytes_max(moves(shard)) as u64;
            repairs.pay(now, bytes_max, config.bytes_per_s(moves(shard)));
            let message = Message::Pull { shard, number, bytes_max, have: shards[shard].vector_for(peer) };
            node_turn.outputs.push(Output::Send { to: peer, message });
        }
    }
}

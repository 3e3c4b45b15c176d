//! The writes of a round: the home makes them and takes them back, and each holder applies them
//! when they are committed.
//!
//! ```text
//!   begin_round, requests and transactions, end_round --> ticket ... verdict: answer, or hang up
//! ```
//!
//! The shell begins a round whenever clients wait. A reply from before the round's first write may
//! leave with its turn: the lease shows that the replica has all rounds. The others wait for the
//! verdict.
//!
//! A script may take longer than a promise lasts. The shell then repeats the home's last request,
//! so that no other node takes over, and the home takes office anew when the script has ended. The
//! protocol allows both at any time, so its safety does not depend on them.

use super::election::HomeElection;
use super::holder::scope_of;
use crate::base::id::{Dot, NodeId, ShardId};
use crate::base::planted::Bug;
use crate::message::Message;
use crate::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use crate::message::queue_round::{KeptReply, QueueRound, VoteMessage};
use crate::node::cluster::moves::further_origin;
use crate::node::replication::messages::{belongs, units};
use crate::node::savepoint::BeforeWrites;
use crate::node::{Node, Now, Step};
use crate::replica::Gate;
use crate::store::storage::StorageError;
use alloc::vec::Vec;

/// Memory of a round's deltas after which it takes no further command, in bytes.
const ROUND_BYTES_MAX: usize = 4 << 20;
/// Time from which a round is long, and between two repetitions of its [`HomeReminder`], in
/// milliseconds.
pub const LONG_ROUND_MS: u64 = 500;

/// A round that is being made.
#[derive(Clone, Debug)]
pub struct QueueDraft {
    pub(super) shard: ShardId,
    /// The state before the round; `None` after a damaged row has undone it.
    pub(crate) before: Option<BeforeWrites>,
    /// Memory of the deltas that were made, also of those that were undone, in bytes.
    pub(crate) bytes: usize,
    began_ms: u64,
    /// The request that keeps the promises while the round is being made.
    pub reminder: HomeReminder,
}

/// The last request of a home, and the holders that have promised it.
#[derive(Clone, Debug)]
pub struct HomeReminder {
    shard: ShardId,
    request: PromiseRequest,
    holders: Vec<NodeId>,
}

impl HomeReminder {
    /// Iterates over the messages and their receivers.
    pub fn messages(&self) -> impl Iterator<Item = (NodeId, Message)> {
        let ask = PromiseMessage { shard: self.shard, request: self.request, content: PromiseContent::Ask };
        self.holders.iter().map(move |to| (*to, Message::Promise(ask)))
    }
}

/// The answer to the wish for a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundStart {
    /// Requests and transactions may follow, and then [`Node::end_round`] must.
    Begun,
    /// The last round is still open.
    Busy,
    /// This node is not the home. The waiting clients must be refused.
    NoHome,
}

/// The name under which the shell asks for the verdict on a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundTicket {
    shard: ShardId,
    /// The last delta; `None` if the round was undone.
    last: Option<Dot>,
}

impl RoundTicket {
    /// Returns the last delta of the round, if it was proposed.
    pub fn last(&self) -> Option<Dot> {
        self.last
    }

    /// Returns true once the round is applied at the node, and false if its outcome is unknown.
    pub fn verdict(&self, node: &Node) -> Option<bool> {
        let Some(last) = self.last else { return Some(false) };
        if node.shards[self.shard].replica.vector().covers(last) {
            return Some(true);
        }
        // A later home may commit the round, so the end of a claim decides nothing.
        let rounds = &node.homes.shards[&self.shard].rounds;
        (rounds.vote.round().last() != Some(last) || !rounds.may_commit).then_some(false)
    }
}

impl QueueDraft {
    /// True if the replies from now on depend on the round.
    pub fn has_writes(&self) -> bool {
        self.bytes > 0
    }

    /// True if the round takes no further command.
    pub fn is_full(&self) -> bool {
        self.bytes >= ROUND_BYTES_MAX || self.before.is_none()
    }
}

impl Node {
    /// Begins a round of the queue databases of a shard. Until it ends, the node may get only the
    /// requests and transactions for these. Before the version switch, and at a sole holder, their
    /// writes are kept at once.
    pub fn begin_round(&mut self, now: Now, shard: ShardId) -> RoundStart {
        assert!(self.homes.draft.is_none(), "a round begins within another one");
        self.stepped_ms = now.mono_ms;
        let Some(claim) = self.homes.claim(shard).filter(|claim| claim.admits(now.mono_ms)) else {
            return RoundStart::NoHome;
        };
        if !claim.is_idle() && !self.config.planted.has(Bug::ReadDuringRound) {
            return RoundStart::Busy;
        } else if claim.writes_at_once() || !claim.is_idle() {
            return RoundStart::Begun;
        }
        let own = self.membership.members().map(|members| members.own);
        let holders = claim.promisers().filter(|holder| Some(*holder) != own).collect();
        let reminder = HomeReminder { shard, request: claim.request, holders };
        // Writes to other keys use the dots of the run's first origin while the round is open. A
        // dot that was proposed may still be committed, so the next round must not have it again.
        let applied = self.shards[shard].replica.vector();
        let is_reused = self.config.planted.has(Bug::RoundOriginReused);
        let proposed = self.homes.shards[&shard].rounds.proposed;
        let origin = match proposed.filter(|last| applied.at(last.origin) == last.seq || is_reused) {
            Some(last) => last.origin,
            None => {
                self.authors += 1;
                further_origin(self.origin, self.authors)
            }
        };
        let mut before = BeforeWrites::new(self);
        before.save(&mut self.shards, shard);
        self.shards[shard].replica.write_as(origin);
        self.homes.draft =
            Some(QueueDraft { shard, before: Some(before), bytes: 0, began_ms: now.mono_ms, reminder });
        RoundStart::Begun
    }

    /// Returns the round that is being made, unless its writes are kept at once.
    pub fn round_draft(&self) -> Option<&QueueDraft> {
        self.homes.draft.as_ref()
    }

    /// True if a job may begin in the round that has begun, because no earlier one has its name. A
    /// job that is sent again has the time of its first attempt, by this node's monotonic clock.
    pub fn is_new_job(&self, shard: ShardId, name: u64, first_sent_ms: Option<u64>) -> bool {
        let history = &self.homes.shards[&shard].rounds.vote.history;
        // Writes that are kept at once leave no names.
        let is_known = |sent_ms| self.homes.draft.is_some() && history.is_whole_from(sent_ms);
        !history.has(name) && first_sent_ms.is_none_or(is_known)
    }

    /// Takes the writes of the round back, and proposes them. Every holder that applies them puts
    /// out `replies`. Returns `None` if all replies may leave with this turn.
    pub fn end_round(&mut self, now: Now, replies: Vec<KeptReply>) -> Option<RoundTicket> {
        let QueueDraft { shard, before, bytes, began_ms, .. } = self.homes.draft.take()?;
        self.stepped_ms = now.mono_ms;
        let mut ticket = (before.is_none() && bytes > 0).then_some(RoundTicket { shard, last: None });
        if let Some(before) = before {
            let (deltas, clock) = (self.fresh.split_off(before.fresh()), self.clock);
            before.end(self, false);
            // Other writes must not get the timestamps of these.
            self.clock = clock;
            if let Some(last) = deltas.last() {
                ticket = Some(RoundTicket { shard, last: Some(last.dot) });
                let base = self.shards[shard].replica.vector().clone();
                let round = QueueRound { base, deltas, replies, ..QueueRound::default() };
                self.homes.propose(shard, round, now.mono_ms);
            }
        }
        if now.mono_ms >= began_ms + LONG_ROUND_MS {
            self.elect(shard, HomeElection::stand_again);
        }
        ticket
    }

    /// Takes a peer's vote.
    pub(crate) fn hear_vote(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        message: VoteMessage,
    ) -> Result<(), StorageError> {
        let shard = message.shard;
        let is_holder = self.versions.own().has_format(11) && self.membership.holds(shard);
        let scope = scope_of(&self.membership, shard);
        let Some(election) = self.homes.shards.get(&shard).filter(|_| is_holder) else { return Ok(()) };
        if message.scope.cluster != scope.cluster {
            return Ok(());
        } else if election.rounds.canvass.scope() != scope {
            // The map has changed since the last tick.
            self.elect(shard, HomeElection::look);
        }
        let election = self.homes.shards.get_mut(&shard).expect("the shard has a queue database");
        election.rounds.canvass.hear(from, &message);
        if let Some(missed) = election.rounds.vote.hear(from, message.term, message.round) {
            self.on_shard(shard, |node| node.fresh(step, from, shard, missed.deltas.clone()).map(drop))?;
        }
        // The answer must show the round that the last one makes room for.
        self.apply_round(step, shard)?;
        self.elect(shard, HomeElection::look);
        if self.apply_round(step, shard)? {
            self.elect(shard, HomeElection::look);
        }
        let replica = &self.shards[shard].replica;
        if let Some(offer) = self.homes.shards[&shard].rounds.vote.offer_of(from)
            && !replica.is_out_of_service()
            && self.membership.is_member()
        {
            let mut base = offer.base.clone();
            replica.anchors().look_up(&mut base);
            self.pull_gap(step.now, from, shard, base);
        }
        Ok(())
    }

    /// Applies the accepted round of a shard if it is committed, unless a repair holds it up.
    /// Returns true if it has tried.
    pub(crate) fn apply_round(&mut self, step: Step<'_>, shard: ShardId) -> Result<bool, StorageError> {
        let replica = &self.shards[shard].replica;
        let is_ready = |round: &&QueueRound| {
            !replica.is_out_of_service() && !replica.is_frozen() && replica.vector().includes(&round.base)
        };
        let vote = &self.homes.shards[&shard].rounds.vote;
        let Some(round) = vote.committed_round().map(|round| &**round).filter(is_ready) else {
            return Ok(false);
        };
        // Pulls may have brought the first ones.
        let deltas =
            round.deltas.iter().filter(|delta| !replica.vector().covers(delta.dot)).cloned().collect();
        self.on_shard(shard, |node| {
            for unit in units(deltas) {
                unit.iter().for_each(|delta| node.observe(step.now, delta));
                let is_valid = unit.iter().all(|delta| belongs(delta, shard, node.config.shards));
                if !is_valid || node.apply_received(step, shard, unit, true)? != Gate::Ready {
                    // The histories of two homes have merged, or the shard has too many origins.
                    // The rest comes by a repair if any holder can apply it, and the queue goes on.
                    node.homes
                        .shards
                        .get_mut(&shard)
                        .expect("the shard has a round")
                        .rounds
                        .vote
                        .drop_deltas(None);
                    break;
                }
            }
            node.apply_parked(step, shard)
        })?;
        Ok(true)
    }
}

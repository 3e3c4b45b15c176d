//! The questions for votes that a holder asks, and those that it answers.
//!
//! Questions and answers are small, and are repeated. Deltas are sent again only after a later
//! answer has shown that they did not arrive. A lane keeps its order, so nothing piles up on a slow
//! link.

use super::holder::{HolderFacts, are_majorities};
use super::promiser::{PROMISE_MS, TENURE_MS};
use super::vote::HolderVote;
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::planted::Bug;
use crate::cluster::coordinator::QueueMajority;
use crate::message::Message;
use crate::message::queue_round::{
    HomeTerm, QueueRoundId, VoteMessage, VotePurpose, VoteQuestion, VoteScope, VoteWeight,
};
use crate::node::Output;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

/// Time between two questions, in milliseconds.
const ASK_MS: u64 = 200;

/// The exchange of votes with the other holders of one shard.
#[derive(Clone, Debug)]
pub(super) struct Canvass {
    run: OriginId,
    /// The cluster as this node and those that have answered know it.
    scope: VoteScope,
    /// The time of the start, or at which the own vote was lost, in milliseconds.
    lost_ms: Option<u64>,
    /// The time of the last question, in milliseconds; `None` if one is due at once.
    asked_ms: Option<u64>,
    /// True if the next question is to carry the deltas of the own round.
    is_proposing: bool,
    heard: BTreeMap<NodeId, HeardVote>,
    /// The time at which deltas were last sent to a holder or asked of it, in milliseconds.
    transfers: BTreeMap<NodeId, u64>,
    /// The last question of each peer.
    questions: BTreeMap<NodeId, PeerQuestion>,
}

/// The last answer of a holder.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeardVote {
    asked_ms: u64,
    pub(super) term: HomeTerm,
    pub(super) accepted: QueueRoundId,
    waiting: QueueRoundId,
    weight: VoteWeight,
}

#[derive(Clone, Copy, Debug)]
struct PeerQuestion {
    question: VoteQuestion,
    wants_deltas: bool,
    is_answered: bool,
}

impl Canvass {
    pub(super) fn new(run: OriginId) -> Canvass {
        Canvass {
            run,
            scope: VoteScope::default(),
            lost_ms: None,
            asked_ms: None,
            is_proposing: false,
            heard: BTreeMap::new(),
            transfers: BTreeMap::new(),
            questions: BTreeMap::new(),
        }
    }

    pub(super) fn scope(&self) -> VoteScope {
        self.scope
    }

    /// Forgets the answers that no longer count. Each step begins with this.
    pub(super) fn look(&mut self, facts: &HolderFacts<'_>, has_lost_vote: bool) {
        if has_lost_vote || self.lost_ms.is_none() {
            self.lost_ms = Some(facts.now_ms);
        }
        if mem::replace(&mut self.scope, facts.scope) != facts.scope || has_lost_vote {
            self.heard.clear();
            self.transfers.clear();
            self.asked_ms = None;
        }
    }

    /// Takes note of a peer's question or answer.
    pub(super) fn hear(&mut self, from: NodeId, message: &VoteMessage) {
        match message.purpose {
            VotePurpose::Ask { question, wants_deltas } => {
                let known = self.questions.get(&from);
                // A question that follows in the same turn must not hide the wish for deltas.
                let wants_deltas = wants_deltas || known.is_some_and(|it| it.wants_deltas && !it.is_answered);
                self.questions.insert(from, PeerQuestion { question, wants_deltas, is_answered: false });
            }
            VotePurpose::Answer { question: VoteQuestion { run, asked_ms }, waiting, weight } => {
                let heard =
                    HeardVote { asked_ms, term: message.term, accepted: message.accepted, waiting, weight };
                let is_newer = self.heard.get(&from).is_none_or(|known| {
                    (known.asked_ms, known.accepted, known.term) <= (asked_ms, heard.accepted, heard.term)
                });
                let is_asked = run == self.run && Some(asked_ms) >= self.lost_ms;
                if is_asked && is_newer && message.scope == self.scope {
                    self.heard.insert(from, heard);
                }
            }
            VotePurpose::Applied => {}
        }
    }

    /// Lets the next question leave at once. With `is_proposing` it carries the own round.
    pub(super) fn hurry(&mut self, is_proposing: bool) {
        self.asked_ms = None;
        self.is_proposing = is_proposing;
    }

    /// True if the holders whose votes count and agree are a majority. This node agrees.
    pub(super) fn has_majority(
        &self,
        facts: &HolderFacts<'_>,
        majority: &QueueMajority,
        own: VoteWeight,
        agrees: impl Fn(&HeardVote) -> bool,
    ) -> bool {
        // An older answer may be from a disk that was lost since, and has copied other votes.
        let counts = |vote: &HeardVote| {
            vote.weight == VoteWeight::Counts && facts.now_ms < vote.asked_ms.saturating_add(TENURE_MS)
        };
        are_majorities(&facts.electorates(majority), |node| {
            if node == facts.own {
                own == VoteWeight::Counts
            } else {
                self.heard.get(&node).is_some_and(|vote| counts(vote) && agrees(vote))
            }
        })
    }

    /// True if a holder has got a round, and lacks its base.
    pub(super) fn is_waiting_for(&self, round: QueueRoundId) -> bool {
        self.heard.values().any(|vote| vote.waiting == round)
    }

    /// True if the own vote is as high as all that a majority may have given before this disk was
    /// new, or before the holders changed. The numbers are those that make a replica complete.
    pub(super) fn has_copied(&self, facts: &HolderFacts<'_>, vote: &HolderVote) -> bool {
        let HolderFacts { shard, own, membership, .. } = *facts;
        let copied = |node: &NodeId| self.heard.get(node).filter(|it| it.accepted <= vote.round().id);
        let is_intact = vote.weight(facts) >= VoteWeight::Intact;
        // A home may still count an answer that this disk has forgotten. That home has the round
        // itself, so there is no need to wait if all holders answer.
        let from_ms = if is_intact || facts.planted.has(Bug::LostVoteAsksAtOnce) {
            0
        } else {
            self.lost_ms.map_or(u64::MAX, |ms| ms + PROMISE_MS)
        };
        let is_source = |node: &NodeId| {
            if *node == own {
                is_intact && !membership.is_new_copy(shard)
            } else {
                copied(node).is_some_and(|it| it.weight >= VoteWeight::Intact && it.asked_ms >= from_ms)
            }
        };
        let count = |nodes: &BTreeSet<NodeId>| nodes.iter().filter(|node| is_source(node)).count();
        let (mut voters, half) = membership.voters_of(shard);
        let has_half = count(&voters) >= half;
        // A round of a region that counts alone may be on no disk of another one.
        let region = facts.members.queues.majority.region().filter(|it| facts.members.is_in_region(own, it));
        voters.retain(|node| region.is_some_and(|region| facts.members.is_in_region(*node, region)));
        let has_region = count(&voters) >= voters.len().div_ceil(2)
            || voters.iter().all(|node| *node == own || copied(node).is_some());
        has_half && has_region
            || membership.other_holders(shard).all(|node| copied(&node).is_some())
            || facts.planted.has(Bug::VoteNotCopied)
    }

    /// Asks the holders for their votes if that is due, and moves the rounds that did not arrive.
    pub(super) fn ask(&mut self, facts: &HolderFacts<'_>, vote: &HolderVote, outputs: &mut Vec<Output>) {
        let (now_ms, own) = (facts.now_ms, vote.round());
        let is_due = self.asked_ms.is_none_or(|asked_ms| now_ms >= asked_ms + ASK_MS);
        let is_proposing = mem::take(&mut self.is_proposing);
        if is_due {
            self.asked_ms = Some(now_ms);
        }
        for to in facts.membership.connected_holders(facts.shard) {
            let heard = self.heard.get(&to).filter(|it| Some(&it.asked_ms) > self.transfers.get(&to));
            // The round of an earlier term would have to be sent once more.
            let is_own = own.id.term == vote.term() && own.id.term.run == self.run && !own.deltas.is_empty();
            let sends =
                is_proposing || is_own && heard.is_some_and(|it| it.accepted.max(it.waiting) < own.id);
            let known = vote.offer_of(to).map_or(own.id, |offer| offer.id);
            let wants_deltas = heard.is_some_and(|it| it.accepted > known);
            if sends || wants_deltas {
                self.transfers.insert(to, now_ms);
            } else if !is_due {
                continue;
            }
            let purpose =
                VotePurpose::Ask { question: VoteQuestion { run: self.run, asked_ms: now_ms }, wants_deltas };
            outputs.push(self.message(facts.shard, to, vote, purpose, sends));
        }
    }

    /// Answers the open questions. `accepted` is the peer whose round was accepted just now.
    pub(super) fn answer(
        &mut self,
        facts: &HolderFacts<'_>,
        vote: &HolderVote,
        accepted: Option<NodeId>,
        outputs: &mut Vec<Output>,
    ) {
        for (to, asked) in &self.questions {
            if !asked.is_answered || accepted == Some(*to) {
                let waiting = vote.offer_of(*to).map(|offer| offer.id).unwrap_or_default();
                let purpose =
                    VotePurpose::Answer { question: asked.question, waiting, weight: vote.weight(facts) };
                outputs.push(self.message(
                    facts.shard,
                    *to,
                    vote,
                    purpose,
                    asked.wants_deltas && !asked.is_answered,
                ));
            }
        }
        // A question is answered again when the round that came with it is accepted.
        self.questions.retain(|peer, asked| {
            asked.is_answered = true;
            vote.offer_of(*peer).is_some()
        });
    }

    /// Returns a message with the own vote.
    pub(super) fn message(
        &self,
        shard: ShardId,
        to: NodeId,
        vote: &HolderVote,
        purpose: VotePurpose,
        has_deltas: bool,
    ) -> Output {
        let round = (has_deltas || vote.round().deltas.is_empty()).then(|| vote.round().clone());
        let (scope, term, accepted) = (self.scope, vote.term(), vote.round().id);
        let message = VoteMessage { shard, scope, term, accepted, round, purpose };
        Output::Send { to, message: Message::Vote(Box::new(message)) }
    }
}

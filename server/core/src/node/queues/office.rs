//! A home's term, and its rounds.
//!
//! ```text
//!   Gathering -- a majority has the term --> Open -- has the round --> Committed --> Idle
//!                                             ^                                       |
//!                                             +------------- clients write -----------+
//! ```
//!
//! This is Paxos with one open entry. A committed round is stored at a majority. A later home asks
//! a majority, whose votes no longer count for earlier terms, so it hears of that round or of a
//! higher one. Its first round repeats the highest that it has heard of, and it answers nothing
//! before that is committed. From then on, no home chooses a round that this one did not see.

use super::canvass::{Canvass, HeardVote};
use super::holder::HolderFacts;
use super::vote::HolderVote;
use crate::base::id::OriginId;
use crate::base::planted::Bug;
use crate::cluster::coordinator::QueueMajority;
use crate::message::queue_round::{HomeTerm, QueueRound, VoteScope};

/// The part of a claim that orders the writes.
#[derive(Clone, Debug, Default)]
pub(super) struct HomeOffice {
    /// The term; `None` until a majority has promised, and while the map is too old for one.
    term: Option<HomeTerm>,
    phase: OfficePhase,
    /// True once the replica has what a majority had. That includes the writes without rounds.
    pub(super) has_fetched: bool,
    /// True if this node is a majority by itself, and the cluster for which that holds.
    is_sole: Option<(bool, VoteScope)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OfficePhase {
    #[default]
    Gathering,
    Open,
    /// The round is not applied here yet.
    Committed,
    Idle,
}

impl HomeOffice {
    /// True if the replica has all rounds, and the next one may begin.
    pub(super) fn is_idle(&self) -> bool {
        self.phase == OfficePhase::Idle
    }

    /// True if writes need no round, because no other holder has to store them.
    pub(super) fn writes_alone(&self) -> bool {
        self.is_idle() && self.is_sole.is_some_and(|(is_sole, _)| is_sole)
    }

    /// True while the home needs votes.
    pub(super) fn is_asking(&self) -> bool {
        matches!(self.phase, OfficePhase::Gathering | OfficePhase::Open)
    }

    /// Proposes the writes of clients.
    pub(super) fn propose(
        &mut self,
        round: QueueRound,
        vote: &mut HolderVote,
        canvass: &mut Canvass,
        now_ms: u64,
    ) {
        assert!(self.phase != OfficePhase::Open && self.term == Some(vote.term()), "a round has no term");
        vote.propose(round, now_ms);
        canvass.hurry(true);
        self.phase = OfficePhase::Open;
    }

    /// Goes on as far as the votes allow. Returns true if a round has ended.
    pub(super) fn advance(
        &mut self,
        facts: &HolderFacts<'_>,
        (run, majority): (OriginId, &QueueMajority),
        vote: &mut HolderVote,
        canvass: &mut Canvass,
    ) -> bool {
        let has_lost_round = self.phase != OfficePhase::Gathering && self.term != Some(vote.round().id.term);
        let rule = if facts.planted.has(Bug::TermWithoutEpoch) { (0, 0) } else { facts.scope.rule() };
        // A candidate that has failed may have left a higher term at a minority.
        let is_outdated = self.term.is_none_or(|term| term != vote.term() || term.rule != rule);
        if is_outdated || has_lost_round {
            self.term = vote.begin_term(rule, run);
            self.phase = OfficePhase::Gathering;
            if self.term.is_none() {
                return false;
            }
            canvass.hurry(false);
        }
        let (term, weight) = (vote.term(), vote.weight(facts));
        if self.phase == OfficePhase::Gathering && self.has_fetched && !facts.replica.is_out_of_service() {
            let own = vote.round().clone();
            let is_copied =
                |heard: &HeardVote| heard.accepted <= own.id || facts.planted.has(Bug::HomeLacksWrites);
            if canvass.has_majority(facts, majority, weight, |heard| heard.term == term && is_copied(heard)) {
                let mut opening =
                    QueueRound { base: facts.replica.vector().clone(), ..QueueRound::clone(&own) };
                if facts.planted.has(Bug::RoundNotRepeated) {
                    opening.deltas.clear();
                }
                if facts.planted.has(Bug::RepliesNotRepeated) {
                    opening.replies.clear();
                }
                self.propose(opening, vote, canvass, facts.now_ms);
                if facts.planted.has(Bug::NoOpeningRound) && own.deltas.is_empty() {
                    self.phase = OfficePhase::Committed;
                }
            }
        }
        let id = vote.round().id;
        if self.phase == OfficePhase::Open
            && (canvass
                .has_majority(facts, majority, weight, |heard| heard.term == term && heard.accepted == id)
                || facts.planted.has(Bug::HomeConfirmsAlone))
        {
            vote.commit();
            self.phase = OfficePhase::Committed;
        }
        let has_ended = self.phase == OfficePhase::Committed && vote.round().deltas.is_empty();
        if has_ended {
            self.phase = OfficePhase::Idle;
        }
        // This runs in every turn, and the holders rarely change.
        if self.is_sole.is_none_or(|(_, scope)| scope != facts.scope) {
            let is_sole = facts.electorates(majority).iter().all(|nodes| nodes.iter().eq([&facts.own]));
            self.is_sole = Some((is_sole, facts.scope));
        }
        has_ended
    }
}

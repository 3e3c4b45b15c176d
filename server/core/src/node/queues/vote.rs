//! A holder's vote: the highest term and the highest round that it has heard of. Both only rise.
//!
//! - Any holder may pass its round on. The receiver accepts it when its replica has the round's
//!   base, so the deltas on which a round depends do not die with the home.
//! - A holder may accept a round below its term. Its answer names the term, so that round's home
//!   does not count it. And a later home may repeat any round that was ever proposed, unless it
//!   hears of a higher one.
//! - A base has only committed deltas. So a base that covers the accepted round proves that it is
//!   committed, and no other notice is needed.

use super::history::JobHistory;
use super::holder::HolderFacts;
use crate::base::codec::Encode as _;
use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::causal::version_vector::VersionVector;
use crate::message::queue_round::{
    HomeTerm, KeptReply, QueueRound, QueueRoundId, StoredVote, VoteScope, VoteWeight,
};
use crate::store::rows;
use crate::store::storage::{Batch, Read, StorageError};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

/// This node's vote on the rounds of one shard.
#[derive(Clone, Debug)]
pub(super) struct HolderVote {
    stored: StoredVote,
    is_unwritten: bool,
    /// The last delta of a round that is known to be committed.
    committed: Option<Dot>,
    /// The time at which the accepted round came, in milliseconds.
    accepted_ms: u64,
    /// The last round of each peer that this holder cannot accept yet.
    offers: BTreeMap<NodeId, Arc<QueueRound>>,
    pub(super) history: JobHistory,
}

impl HolderVote {
    /// Reads the vote. On a disk that is not intact it may be an old one.
    pub(super) fn open(disk: &dyn Read, shard: ShardId, is_intact: bool) -> Result<HolderVote, StorageError> {
        let mut vote = HolderVote {
            stored: StoredVote::read(disk, shard)?.unwrap_or_default(),
            is_unwritten: false,
            committed: None,
            accepted_ms: 0,
            offers: BTreeMap::new(),
            history: JobHistory::default(),
        };
        if !is_intact {
            vote.set_copied_at(None);
        }
        Ok(vote)
    }

    pub(super) fn term(&self) -> HomeTerm {
        self.stored.term
    }

    pub(super) fn round(&self) -> &Arc<QueueRound> {
        &self.stored.round
    }

    /// Returns the last delta of the accepted round, unless the replica has applied it.
    pub(super) fn open_delta(&self, applied: &VersionVector) -> Option<Dot> {
        self.round().last().filter(|last| !applied.covers(*last))
    }

    /// Returns the time for which the accepted round has been open, in milliseconds.
    pub(super) fn open_ms(&self, now_ms: u64) -> Option<u64> {
        self.round().last().map(|_| now_ms - self.accepted_ms)
    }

    /// True if a change of the replica may change the vote.
    pub(super) fn awaits_deltas(&self) -> bool {
        self.round().last().is_some() || !self.offers.is_empty()
    }

    /// Returns the round of a peer that this holder cannot accept yet.
    pub(super) fn offer_of(&self, peer: NodeId) -> Option<&QueueRound> {
        self.offers.get(&peer).map(Arc::as_ref)
    }

    /// Returns the accepted round if it is committed, and its deltas are to be applied.
    pub(super) fn committed_round(&self) -> Option<&Arc<QueueRound>> {
        (self.committed.is_some() && self.committed == self.round().last()).then(|| self.round())
    }

    /// True if this holder has copied the votes that were given before the present holders counted.
    pub(super) fn is_copied(&self, scope: VoteScope) -> bool {
        self.stored.cluster == scope.cluster && self.stored.copied_at == Some(scope.holders())
    }

    pub(super) fn weight(&self, facts: &HolderFacts<'_>) -> VoteWeight {
        if facts.is_complete && self.is_copied(facts.scope) {
            VoteWeight::Counts
        } else if self.stored.copied_at.is_some() {
            VoteWeight::Intact
        } else {
            VoteWeight::Lost
        }
    }

    /// Gives up what this holder cannot stand for any more. Returns true if the vote was lost.
    pub(super) fn review(&mut self, facts: &HolderFacts<'_>) -> bool {
        let was_intact = self.stored.copied_at.is_some();
        let (own, cluster) = (self.stored.cluster, facts.scope.cluster);
        // The last round before a recovery may have been answered.
        if own.founder == cluster.founder && own.recovery.0 < cluster.recovery.0 {
            self.stored.cluster = cluster;
        }
        // The terms of two clusters have no order, and the next holders have copied the vote.
        if self.stored.cluster != cluster || !facts.membership.holds(facts.shard) {
            let empty = StoredVote { cluster, ..StoredVote::default() };
            let former = mem::replace(&mut self.stored, empty);
            self.is_unwritten |= former.copied_at.is_some() || former.term != HomeTerm::default();
            self.offers.clear();
            self.history.interrupt();
        } else if facts.is_complete && !facts.has(&self.round().base) && !facts.planted.has(Bug::BaseIgnored)
        {
            // Deltas were lost on all disks that had them, so nobody could accept this round again.
            (self.stored.round, self.is_unwritten) = (Arc::default(), true);
            self.history.interrupt();
            self.set_copied_at(None);
        } else if !facts.membership.is_member() {
            self.set_copied_at(None);
        }
        was_intact && self.stored.copied_at.is_none()
    }

    /// Takes a peer's term and round. Returns an earlier offer of that peer if it is committed now.
    pub(super) fn hear(
        &mut self,
        from: NodeId,
        term: HomeTerm,
        round: Option<Arc<QueueRound>>,
    ) -> Option<Arc<QueueRound>> {
        self.raise(term);
        let round = round?;
        let is_committed = |other: &QueueRound| other.last().is_some_and(|last| round.base.covers(last));
        if is_committed(self.round()) {
            self.commit();
        }
        let committed = self.offers.get(&from).filter(|offer| is_committed(offer)).cloned();
        let is_news = self.offers.get(&from).is_none_or(|offer| offer.id < round.id) || committed.is_some();
        if is_news {
            self.offers.insert(from, round);
        }
        committed
    }

    /// Accepts the highest offer that it can. Returns the peer that has made it.
    pub(super) fn accept(&mut self, facts: &HolderFacts<'_>) -> Option<NodeId> {
        let can_accept = |round: &QueueRound| {
            // Free space is checked now. A committed round is applied in any case.
            (facts.has(&round.base) || facts.planted.has(Bug::BaseIgnored))
                && (facts.takes_deltas || round.deltas.is_empty())
        };
        let offers = self.offers.iter().filter(|(_, round)| round.id > self.round().id && can_accept(round));
        let best = offers.max_by_key(|(_, round)| round.id).map(|(from, round)| (*from, round.clone()));
        let from = best.map(|(from, round)| {
            // A round without deltas has lost its names too, or opens the term of another home.
            let last = self.round().id;
            let follows =
                round.id == QueueRoundId { number: last.number + 1, ..last } && !round.deltas.is_empty();
            self.set_round(round, follows || facts.planted.has(Bug::MissedRoundIgnored), facts.now_ms);
            from
        });
        let accepted = self.round().id;
        self.offers.retain(|peer, round| round.id > accepted && facts.is_reached(*peer));
        from
    }

    /// Drops the deltas of the accepted round once the replica has them. Returns its replies then.
    pub(super) fn close(&mut self, facts: &HolderFacts<'_>) -> Vec<KeptReply> {
        let Some(last) = self.round().last().filter(|last| facts.replica.vector().covers(*last)) else {
            return Vec::new();
        };
        self.drop_deltas(Some(last))
    }

    /// Drops the deltas of the accepted round. The base then covers those up to `applied`.
    pub(super) fn drop_deltas(&mut self, applied: Option<Dot>) -> Vec<KeptReply> {
        let QueueRound { id, base, replies, .. } = &**self.round();
        let (mut closed, replies) =
            (QueueRound { id: *id, base: base.clone(), ..QueueRound::default() }, replies.clone());
        applied.into_iter().for_each(|last| closed.base.raise(last));
        (self.stored.round, self.is_unwritten) = (closed.into(), true);
        replies
    }

    /// Takes note that the accepted round is committed.
    pub(super) fn commit(&mut self) {
        self.committed = self.round().last();
    }

    /// Stores a term of this run above all that it has heard of, and returns it. Returns `None`
    /// while this node lacks the map of the highest term.
    pub(super) fn begin_term(&mut self, rule: (u64, u64), run: OriginId) -> Option<HomeTerm> {
        let term = HomeTerm { rule, number: self.term().number.saturating_add(1), run };
        self.raise(term);
        (self.term() == term).then_some(term)
    }

    /// Accepts the next round of this node as the home. `content` has all but the name.
    pub(super) fn propose(&mut self, content: QueueRound, now_ms: u64) {
        let last = self.round().id;
        let number = if last.term == self.term() { last.number + 1 } else { 0 };
        // A home's first round repeats its last one. But under another rule it may have been the
        // sole holder, and have written without rounds.
        let follows = last.term.rule == self.term().rule;
        let round = QueueRound { id: QueueRoundId { term: self.term(), number }, ..content };
        self.set_round(round.into(), follows, now_ms);
    }

    pub(super) fn set_copied_at(&mut self, copied_at: Option<(u64, u64)>) {
        self.is_unwritten |= mem::replace(&mut self.stored.copied_at, copied_at) != copied_at;
    }

    /// Writes the vote if it has changed. No answer leaves before the batch is durable.
    pub(super) fn write(&mut self, batch: &mut Batch, shard: ShardId, planted: Planted) {
        if !mem::take(&mut self.is_unwritten) {
            return;
        }
        let mut stored = self.stored.clone();
        if planted.has(Bug::RoundInMemory) {
            stored.round = Arc::default();
        }
        rows::put_vote(batch, shard, stored.to_bytes());
        batch.keep();
    }

    fn raise(&mut self, term: HomeTerm) {
        if term > self.stored.term {
            (self.stored.term, self.is_unwritten) = (term, true);
        }
    }

    fn set_round(&mut self, round: Arc<QueueRound>, follows: bool, now_ms: u64) {
        assert!(self.round().id < round.id, "{:?} replaces a higher round", round.id);
        assert!(round.id.term <= self.term(), "{:?} is above the term", round.id);
        self.history.add(round.replies.iter().map(|reply| reply.id), follows, now_ms);
        (self.stored.round, self.accepted_ms, self.is_unwritten) = (round, now_ms, true);
    }
}

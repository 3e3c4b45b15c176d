//! This node's part in the rounds of one shard, as a holder and as the home.

use super::canvass::Canvass;
use super::claim::Claim;
use super::holder::HolderFacts;
use super::promiser::TENURE_MS;
use super::vote::HolderVote;
use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::base::planted::Planted;
use crate::causal::version_vector::VersionVector;
use crate::message::queue_round::VotePurpose;
use crate::message::{PollId, PollScope};
use crate::node::cluster::membership::Membership;
use crate::node::replication::polls::Polls;
use crate::node::shard::Shards;
use crate::node::{Now, Output, Turn};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

/// Time after which a holder asks the others about a round that is still open, in milliseconds.
const DOUBT_MS: u64 = 1_000;

/// The state of the rounds of one shard.
#[derive(Clone, Debug)]
pub(super) struct ShardRounds {
    run: OriginId,
    pub(super) vote: HolderVote,
    pub(super) canvass: Canvass,
    /// The last delta that this run has proposed.
    pub(super) proposed: Option<Dot>,
    /// True if a holder has not been told that the last round of this home is committed.
    pub(super) is_untold: bool,
    /// False if no home within reach can end the accepted round.
    pub(super) may_commit: bool,
    /// The last poll of each peer that waits for the round with this last delta, and its arrival.
    polls: BTreeMap<(NodeId, Option<Dot>), (PollId, Now)>,
}

impl ShardRounds {
    pub(super) fn new(run: OriginId, vote: HolderVote) -> ShardRounds {
        let canvass = Canvass::new(run);
        ShardRounds {
            run,
            vote,
            canvass,
            proposed: None,
            is_untold: false,
            may_commit: true,
            polls: BTreeMap::new(),
        }
    }

    /// Does what follows from the votes and from the replica.
    pub(super) fn advance(
        &mut self,
        facts: &HolderFacts<'_>,
        claim: Option<&mut Claim>,
        outputs: &mut Vec<Output>,
    ) {
        let ShardRounds { run, vote, canvass, .. } = self;
        self.may_commit = claim.is_some() || vote.round().last().is_some() && facts.can_stand();
        canvass.look(facts, vote.review(facts));
        if !facts.membership.holds(facts.shard) {
            return;
        }
        let mut replies = vote.close(facts);
        let accepted = vote.accept(facts);
        replies.extend(vote.close(facts));
        outputs.extend(replies.into_iter().map(Output::KeptReply));
        let is_copying = !vote.is_copied(facts.scope) && facts.membership.is_member();
        if is_copying && canvass.has_copied(facts, vote) {
            vote.set_copied_at(Some(facts.scope.holders()));
        }
        // This holder may have missed the end of its round, or the round of a later home.
        let mut is_asking =
            vote.open_ms(facts.now_ms) >= Some(DOUBT_MS) || is_copying && !vote.is_copied(facts.scope);
        if let Some(claim) = claim.filter(|claim| claim.is_home())
            && let Some(office) = &mut claim.office
        {
            let has_ended = office.advance(facts, (*run, &claim.majority), vote, canvass);
            is_asking |= office.is_asking();
            if has_ended {
                self.is_untold = true;
                claim.open();
            }
        }
        if is_asking {
            canvass.ask(facts, vote, outputs);
        }
        canvass.answer(facts, vote, accepted, outputs);
    }

    /// True if a round is open for so long that its home must have failed. Readers wait for it.
    pub(super) fn needs_home(&self, now_ms: u64) -> bool {
        self.vote.open_ms(now_ms) >= Some(TENURE_MS)
    }

    /// Keeps a poll until the round that is open now has ended.
    pub(super) fn hold_poll(&mut self, now: Now, from: NodeId, id: PollId, applied: &VersionVector) {
        let held = self.polls.entry((from, self.vote.open_delta(applied))).or_insert((id, now));
        if held.0.run != id.run || held.0.number < id.number {
            *held = (id, now);
        }
    }

    /// Lets the polls be answered whose round has ended.
    pub(super) fn release_polls(&mut self, shard: ShardId, shards: &Shards, polls: &mut Polls) {
        if self.polls.is_empty() {
            return;
        }
        let open = self.vote.open_delta(shards[shard].replica.vector());
        for ((from, _), (id, now)) in
            self.polls.extract_if(.., |(_, last), _| last.is_none() || *last != open)
        {
            polls.polled(now, from, id, PollScope::Committed([shard].into()));
        }
    }

    /// Writes the vote, and tells the holders of a committed round unless the next one does.
    pub(super) fn end_turn(
        &mut self,
        shard: ShardId,
        membership: &Membership,
        turn: &mut Turn,
        planted: Planted,
    ) {
        self.vote.write(&mut turn.batch, shard, planted);
        if mem::take(&mut self.is_untold) && self.vote.round().deltas.is_empty() {
            for to in membership.connected_holders(shard) {
                turn.outputs.push(self.canvass.message(shard, to, &self.vote, VotePurpose::Applied, false));
            }
        }
    }
}

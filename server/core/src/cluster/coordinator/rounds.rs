//! Rounds: proposals that change the strong store in place of the map.
//!
//! The store is a part of the state that the voters decide about, but a proposal carries only the
//! difference. So a voter accepts a proposal, also a map, only if its copy of the store has every
//! earlier revision. It keeps the round, and a new leader proposes that round again. Only committed
//! rounds change a copy, so nothing is ever rolled back.
//!
//! A round without changes proves that the leader still leads, and needs no sync. Proposals are
//! numbered for that, and only an answer with the present number counts.

use super::office::Office;
use super::{Coordinator, VoterId, encoding};
use crate::base::codec::{self, DecodeError, Encode, Reader};
use crate::base::id::NodeId;
use crate::base::planted::Bug;
use crate::cluster::round::Round;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Size from which a round is not sent to a voter that may have no use for it, in bytes.
const LARGE_ROUND_BYTES: usize = 64 << 10;

/// The state of the store that a voter has accepted. It is one row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AcceptedRound {
    /// The last revision. It may not be committed.
    pub(super) revision: u64,
    /// The round that leads to it; `None` if the voter's copy had the revision already.
    pub(super) round: Option<Arc<Round>>,
}

/// The facts about copies of the store on which the coordinator depends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyFacts {
    /// The revision of this node's copy; 0 if it has none that counts.
    pub(crate) revision: u64,
    /// True if the copy is damaged and has revisions. It then is not even that of an empty store.
    pub(crate) is_damaged: bool,
    /// True if the disk has no room for a round.
    pub(crate) refuses_rounds: bool,
    /// True if the disk is nearly full, and a majority of the voters can do without this node.
    pub(crate) is_spared: bool,
    /// True if the disk is slow, and those of a majority of the voters are not.
    pub(crate) is_outpaced: bool,
    /// True if this node leads, and has calls or leases for another round.
    pub(crate) has_work: bool,
    /// The peers that should not lead, because their disks are full or slow.
    pub(crate) unfit: BTreeSet<NodeId>,
    /// The peers whose copies are nearly current. Only they are made voters.
    pub(crate) current: BTreeSet<NodeId>,
    /// The peers whose copies have revisions and do not count, as after damage.
    pub(crate) unusable: BTreeSet<NodeId>,
    /// The peers whose copies are older than the own one, while the accepted round is large.
    pub(crate) lagging: BTreeSet<NodeId>,
}

impl Coordinator {
    /// Takes the facts about the copies. A leader that cannot go on resigns.
    pub(crate) fn set_copies(&mut self, now_ms: u64, copies: CopyFacts) {
        self.copies = copies;
        if matches!(self.office, Office::Leader(_)) && !self.has_copy_to_lead() {
            self.resign_for(now_ms, self.successor(now_ms));
        }
    }

    /// Returns the round that this voter has accepted. It may not be committed.
    pub(crate) fn accepted_round(&self) -> Option<&Arc<Round>> {
        self.rounds.round.as_ref()
    }

    /// True if the accepted round takes a while on a narrow link.
    pub(crate) fn has_large_round(&self) -> bool {
        self.accepted_round().is_some_and(|round| round.footprint() >= LARGE_ROUND_BYTES)
    }

    /// Returns the round up to a revision, if this voter has it from the leader of a term.
    pub(crate) fn round_of(&self, term: u64, revision: u64) -> Option<&Arc<Round>> {
        self.accepted_round().filter(|round| self.durable.accepted_term == term && round.to() == revision)
    }

    /// True if this node leads, and a peer has accepted a round or was ready for it when it was
    /// sent.
    pub(crate) fn has_proposed_to(&self, peer: NodeId, round: &Round) -> bool {
        let Office::Leader(leadership) = &self.office else { return false };
        let voter = self.durable.accepted.members.get(&peer).map(|member| member.voter_id);
        let answer = voter.and_then(|voter| leadership.answers.get(&voter));
        answer.is_some_and(|answer| answer.epoch > 0 && answer.revision >= round.from)
    }

    /// Takes the round that this node has just committed as the leader. It must be applied to the
    /// copy before the next call.
    pub(crate) fn take_committed(&mut self) -> Option<Arc<Round>> {
        self.committed.take()
    }

    /// Returns the number of the last proposal that this node has committed, while it leads.
    pub(crate) fn committed_number(&self) -> Option<u64> {
        let Office::Leader(leadership) = &self.office else { return None };
        Some(leadership.number.saturating_sub(u64::from(!leadership.is_committed)))
    }

    /// True if this node leads a cluster with a store, and its last proposal is committed.
    pub(crate) fn awaits_round(&self) -> bool {
        let is_idle = matches!(&self.office, Office::Leader(leadership) if leadership.is_committed);
        is_idle && self.durable.accepted.store.is_some()
    }

    /// Returns the last time at which a majority of the voters had answered this node as their
    /// leader, in milliseconds; `None` if that is longer ago than an election takes to begin, or
    /// during a handover.
    pub(crate) fn confirmed_ms(&self, now_ms: u64) -> Option<u64> {
        let Office::Leader(leadership) = &self.office else { return None };
        let own = self.durable.voter_id;
        let answers = leadership.answers.iter();
        let mut times: Vec<u64> =
            answers.map(|(voter, answer)| if *voter == own { now_ms } else { answer.at_ms }).collect();
        times.sort_unstable();
        let holds_calls = self.hands_over() && !self.planted.has(Bug::HandoverWithoutHold);
        Some(times[(times.len() - 1) / 2])
            .filter(|at_ms| now_ms <= at_ms + self.election_ms() && !holds_calls)
    }

    /// Proposes a round, or without one only that this node still leads. Returns the number of the
    /// proposal.
    pub(crate) fn propose_round(&mut self, now_ms: u64, round: Option<Arc<Round>>) -> u64 {
        assert!(self.awaits_round(), "a round follows a committed proposal");
        assert_eq!(self.copies.revision, self.rounds.revision, "the leader's copy has every revision");
        let has_changes = round.is_some();
        if let Some(round) = round {
            assert_eq!(round.from, self.rounds.revision, "a round begins at the committed revision");
            self.set_rounds(AcceptedRound { revision: round.to(), round: Some(round) });
        }
        let number = self.propose_accepted(now_ms, has_changes);
        self.advance(now_ms);
        number
    }

    /// True if the copy is at the accepted revision, or at the beginning of the accepted round.
    /// A copy that is ahead shows that a later leader has decided.
    pub(super) fn has_copy_to_lead(&self) -> bool {
        let CopyFacts { revision, is_damaged, is_spared, .. } = self.copies;
        let begins_round = self.rounds.round.as_ref().is_some_and(|round| round.from == revision);
        let is_excused = revision < self.rounds.revision && self.planted.has(Bug::AcceptWithoutCopy);
        !is_spared && !is_damaged && (revision == self.rounds.revision || begins_round || is_excused)
    }

    /// True if this voter may accept a state of the store.
    pub(super) fn can_accept(&self, next: &AcceptedRound) -> bool {
        let earlier = next.round.as_ref().map_or(next.revision, |round| round.from);
        let has_room = next.round.is_none() || !self.copies.refuses_rounds;
        let has_copy = !self.copies.is_damaged && self.copies.revision >= earlier;
        has_room && (has_copy || self.planted.has(Bug::AcceptWithoutCopy))
    }

    pub(super) fn set_rounds(&mut self, rounds: AcceptedRound) {
        let ends = rounds.round.as_ref().is_none_or(|round| round.to() == rounds.revision);
        assert!(ends, "the accepted round ends at the accepted revision");
        self.effects.has_new_round |= rounds.revision != self.rounds.revision || rounds.round.is_some();
        self.rounds = rounds;
    }

    /// Hands over the accepted round, which a majority has now.
    pub(super) fn commit_round(&mut self) {
        let Some(round) = self.rounds.round.clone() else { return };
        assert!(self.committed.is_none(), "a committed round is applied before the next one");
        if self.copies.revision == round.from {
            self.copies.revision = round.to();
        }
        self.committed = Some(round);
    }
}

impl AcceptedRound {
    /// Returns the bytes of the row. The row counts only for the voter that wrote it.
    pub(crate) fn to_row(&self, voter_id: VoterId) -> Vec<u8> {
        let mut out = voter_id.to_bytes();
        codec::put_varint(&mut out, self.revision);
        codec::put_option(&mut out, self.round.as_deref(), |out, round| round.encode(out));
        out
    }

    pub(crate) fn from_row(input: &mut Reader<'_>) -> Result<(VoterId, AcceptedRound), DecodeError> {
        let voter_id = VoterId::decode(input)?;
        let revision = encoding::counted(input)?;
        Ok((voter_id, AcceptedRound { revision, round: encoding::round_to(input, revision)? }))
    }
}

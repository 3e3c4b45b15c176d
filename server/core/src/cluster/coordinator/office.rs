//! The state that a voter has for the current term only.

use super::gateways::AbsentGateways;
use super::map::ClusterCommand;
use super::member::VoterId;
use crate::base::id::NodeId;
use alloc::collections::{BTreeMap, BTreeSet};

/// The part of a node in the current term.
#[derive(Clone, Debug)]
pub(super) enum Office {
    /// Waits for a leader.
    Follower,
    /// Asks for votes.
    Candidate {
        /// True if it only asks whether it could win the next term.
        is_trial: bool,
        /// The voters that have agreed.
        votes: BTreeSet<VoterId>,
    },
    /// Proposes maps and rounds.
    Leader(Leadership),
}

/// The state of a leader.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    /// The last answer of each voter.
    pub(super) answers: BTreeMap<VoterId, VoterAnswer>,
    /// The number of the last proposal; 0 in a cluster without a store.
    pub(super) number: u64,
    /// True if the last proposal is committed in this term.
    pub(super) is_committed: bool,
    /// True if the last proposal has a round.
    pub(super) has_round: bool,
    /// Time of the last heartbeat, in milliseconds.
    pub(super) sent_ms: u64,
    /// The last command of each proposer.
    pub(super) waiting: BTreeMap<NodeId, ClusterCommand>,
    pub(super) absent_gateways: AbsentGateways,
    /// True if the node has begun to stop in this term, or is about to lose its vote.
    pub(super) retires: bool,
    /// The time at which the handover under way has begun, in milliseconds.
    pub(super) handover_ms: Option<u64>,
    /// The time before which no handover begins, in milliseconds.
    pub(super) serves_until_ms: u64,
}

/// The last answer of a voter to the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VoterAnswer {
    /// The epoch of the map that the voter has accepted in this term; 0 if there is none.
    pub(super) epoch: u64,
    /// The revision that the voter has accepted in this term.
    pub(super) revision: u64,
    /// The number of the last proposal that the voter has answered.
    pub(super) number: u64,
    /// True if the voter has answered the last proposal without accepting it, until it gets the
    /// round again.
    pub(super) lacks_round: bool,
    /// The time of the answer, in milliseconds. At first it is the time of the question.
    pub(super) at_ms: u64,
    /// The cost in its last answer, in milliseconds.
    pub(super) cost_ms: Option<u64>,
}

impl VoterAnswer {
    /// True if the voter has accepted the proposal with this number, map and revision.
    pub(super) fn has(&self, number: u64, epoch: u64, revision: u64) -> bool {
        (self.number, self.epoch, self.revision) == (number, epoch, revision)
    }
}

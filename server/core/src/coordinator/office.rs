//! The state that a voter has for the current term only.

use super::gateways::AbsentGateways;
use super::map::ClusterCommand;
use super::member::VoterId;
use crate::id::NodeId;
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
    /// Proposes maps.
    Leader(Leadership),
}

/// The state of a leader.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    /// The last answer of each voter.
    pub(super) answers: BTreeMap<VoterId, VoterAnswer>,
    /// True if the accepted map is committed in this term.
    pub(super) is_committed: bool,
    /// Time of the last message to all voters, in milliseconds.
    pub(super) sent_ms: u64,
    /// The last command of each proposer.
    pub(super) waiting: BTreeMap<NodeId, ClusterCommand>,
    pub(super) absent_gateways: AbsentGateways,
}

/// The last answer of a voter to the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoterAnswer {
    /// The epoch of the map that the voter has accepted in this term; 0 if there is none.
    pub(super) epoch: u64,
    /// The time of the answer, in milliseconds. At first it is the time of the question.
    pub(super) at_ms: u64,
}

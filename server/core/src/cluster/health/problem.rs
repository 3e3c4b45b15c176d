//! The reasons why it is not safe to stop a node.

use crate::base::id::NodeId;
use crate::base::placement_name::PlacementName;
use alloc::collections::BTreeSet;

/// A problem of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// A problem of one node.
    Node(NodeId, NodeProblem),
    /// A problem that the first node has with the second one.
    Link(NodeId, NodeId, LinkProblem),
    /// A number of shards of a placement that no node serves, and the nodes that hold them.
    Unreadable(Option<PlacementName>, usize, BTreeSet<NodeId>),
    /// A number of shards of a placement with too few copies, and the way to more.
    MissingCopies(Option<PlacementName>, usize, Remedy),
    /// No coordinator answers.
    NoCoordinator,
    /// No coordinator can be elected, because these voters have other disks now.
    VotersReplaced(BTreeSet<NodeId>),
    /// The coordinator depends on each voter, although there are enough nodes for three voters.
    FewVoters,
    /// Strong keys are enabled, and no leader runs their requests.
    StrongNoMajority,
    /// The share of their maximum size that strong keys take, in percent.
    StrongFull(u64),
}

/// A problem of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeProblem {
    /// The node does not answer.
    Unreachable,
    /// The node is in another cluster that does not give way.
    OtherCluster,
    /// The node refuses requests for keys.
    NotServing,
    /// The node knows other members or copies than the node that asks.
    MapDiffers,
    /// The cluster map does not list the node with its present disk.
    NotAdmitted,
    /// A number of shards that the node still copies.
    Incomplete(usize),
    /// The node's copy of the strong keys is missing or old, although they have a leader.
    StrongBehind,
    /// A number of shards that are out of service.
    Damaged(usize),
    /// A number of shards whose last copy was on a former disk of the node.
    Lost(usize),
    /// The node has data of a placement that the cluster map has lost.
    LostPlacement(PlacementName),
    /// The disk is nearly full.
    DiskFull,
    /// The time for which writes have waited for the disk, in milliseconds.
    Stalled(u64),
    /// A certificate has expired, so new connections fail.
    CertificateExpired,
}

/// A problem that a node has with a data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkProblem {
    /// Both answer, but they are not connected.
    Disconnected,
    /// The age of the writes that the node may lack, in milliseconds; `None` if it is unknown.
    Behind(Option<u64>),
    /// The node is behind, and the link from the other node is full. It carries so many bytes in a
    /// second.
    Slow(u64),
    /// The lead of the other node's clock, in milliseconds.
    Clock(i64),
}

/// The way to the missing copies of shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The copies are being made.
    Wait,
    /// An operator must commit a plan.
    Commit,
    /// An operator must add a node, or ask for this number of copies, in any regions.
    AddNode(usize),
}

impl Problem {
    /// The names of all kinds of problems.
    pub const KINDS: [&str; 24] = [
        "unreachable",
        "other_cluster",
        "not_serving",
        "map_differs",
        "not_admitted",
        "incomplete",
        "strong_behind",
        "damaged",
        "lost_shards",
        "lost_placement",
        "disk_full",
        "stalled",
        "certificate_expired",
        "disconnected",
        "behind",
        "slow_link",
        "clock",
        "unreadable",
        "missing_copies",
        "no_coordinator",
        "voters_replaced",
        "few_voters",
        "strong_no_majority",
        "strong_full",
    ];

    /// Returns the name of the problem's kind, which is one of [`Problem::KINDS`].
    pub fn kind(&self) -> &'static str {
        match self {
            Problem::Node(_, NodeProblem::Unreachable) => "unreachable",
            Problem::Node(_, NodeProblem::OtherCluster) => "other_cluster",
            Problem::Node(_, NodeProblem::NotServing) => "not_serving",
            Problem::Node(_, NodeProblem::MapDiffers) => "map_differs",
            Problem::Node(_, NodeProblem::NotAdmitted) => "not_admitted",
            Problem::Node(_, NodeProblem::Incomplete(_)) => "incomplete",
            Problem::Node(_, NodeProblem::StrongBehind) => "strong_behind",
            Problem::Node(_, NodeProblem::Damaged(_)) => "damaged",
            Problem::Node(_, NodeProblem::Lost(_)) => "lost_shards",
            Problem::Node(_, NodeProblem::LostPlacement(_)) => "lost_placement",
            Problem::Node(_, NodeProblem::DiskFull) => "disk_full",
            Problem::Node(_, NodeProblem::Stalled(_)) => "stalled",
            Problem::Node(_, NodeProblem::CertificateExpired) => "certificate_expired",
            Problem::Link(.., LinkProblem::Disconnected) => "disconnected",
            Problem::Link(.., LinkProblem::Behind(_)) => "behind",
            Problem::Link(.., LinkProblem::Slow(_)) => "slow_link",
            Problem::Link(.., LinkProblem::Clock(_)) => "clock",
            Problem::Unreadable(..) => "unreadable",
            Problem::MissingCopies(..) => "missing_copies",
            Problem::NoCoordinator => "no_coordinator",
            Problem::VotersReplaced(_) => "voters_replaced",
            Problem::FewVoters => "few_voters",
            Problem::StrongNoMajority => "strong_no_majority",
            Problem::StrongFull(_) => "strong_full",
        }
    }
}

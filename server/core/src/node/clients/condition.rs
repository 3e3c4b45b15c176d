//! The conditions for which a request can wait, and the results of waiting.

use super::level::Level;
use crate::base::id::ShardId;
use crate::causal::version_vector::VersionVector;

/// A request that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The shard of the request.
    pub shard: ShardId,
    /// The condition that ends the wait.
    pub until: Condition,
    /// Time at which the wait ends without success, in milliseconds of the monotonic clock.
    pub deadline_ms: u64,
}

impl Wait {
    /// True if the wait includes the open rounds of queue databases.
    pub(crate) fn awaits_rounds(&self) -> bool {
        matches!(self.until, Condition::Committed(_))
    }
}

/// The condition that a request waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Enough holders have everything that the vector covers on disk.
    Copied(VersionVector, Level),
    /// More than this many holders have everything that the vector covers on disk.
    Replicated(VersionVector, usize),
    /// This node has everything that enough holders had when the wait began.
    Newest(Level),
    /// The same, with the answered writes to queue databases. Those may be applied only at their
    /// home, so each holder answers when the round that it has accepted has ended.
    Committed(Level),
    /// This node has everything that the vector covers.
    Arrived(VersionVector),
}

impl Condition {
    /// Returns the same condition at the level `region_quorum`.
    pub(crate) fn in_region(&self) -> Condition {
        match self {
            Condition::Copied(vector, _) => Condition::Copied(vector.clone(), Level::RegionQuorum),
            Condition::Newest(_) => Condition::Newest(Level::RegionQuorum),
            other => other.clone(),
        }
    }

    /// True if only the holders in the node's own region count.
    pub(crate) fn is_regional(&self) -> bool {
        use Condition::{Committed, Copied, Newest};
        matches!(self, Copied(_, level) | Newest(level) | Committed(level) if *level == Level::RegionQuorum)
    }
}

/// The result of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waited {
    /// Number of holders that have agreed, including this node.
    pub copies: usize,
    /// Number of holders that were needed. The wait was successful if there are as many copies.
    pub wanted: usize,
    /// True if all data nodes have answered, and none has what the request waits for: a disk was
    /// lost.
    pub is_lost: bool,
}

impl Waited {
    /// Returns the one that lacks most copies.
    pub fn least(all: impl Iterator<Item = Waited>) -> Waited {
        let least = all.min_by_key(|Waited { copies, wanted, .. }| copies.wrapping_sub(*wanted) as isize);
        least.unwrap_or(Waited { copies: 0, wanted: 1, is_lost: false })
    }
}

//! The state of a shard's purges. [`expire`](super::expire) explains the rounds.

use crate::base::expiry::ClusterTime;
use crate::node::clients::level::Level;
use crate::replica::expire::PurgeList;

/// Time for the answers of one round, in milliseconds. Then another round begins, with twice the
/// time, so that purges go on while replication lags.
const ROUND_MS: u64 = 10_000;
/// Maximum number of times that this time doubles.
const DOUBLINGS_MAX: u32 = 6;

/// The purges of one shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Purges {
    /// The round that is under way.
    pub(crate) round: Option<PurgeRound>,
    /// True if the last round has waited in vain for all holders.
    pub(crate) has_failed: bool,
    /// Number of times that the time for a round has doubled.
    doublings: u32,
    /// The time since which the replica has leftovers, in milliseconds.
    pub(crate) leftovers_ms: Option<u64>,
}

/// A purge that is under way.
#[derive(Clone, Debug)]
pub(crate) struct PurgeRound {
    /// The number of holders that must answer.
    pub(crate) level: Level,
    /// The time by which the listed generations had expired.
    pub(crate) expired_at: ClusterTime,
    /// True if the next list includes leftovers.
    pub(crate) takes_leftovers: bool,
    pub(crate) phase: PurgePhase,
    pub(crate) list: PurgeList,
    /// The time at which the list was made, in milliseconds.
    pub(crate) listed_ms: u64,
}

/// The phases of a round, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PurgePhase {
    Listing,
    Listed,
    Copying,
    Fetching,
    Deleting,
}

impl Purges {
    /// Returns the time for the answers of a round, in milliseconds.
    pub(crate) fn patience_ms(&self) -> u64 {
        ROUND_MS << self.doublings
    }

    /// Takes note that a round has waited so long, with or without success.
    pub(crate) fn record_wait(&mut self, waited_ms: u64) {
        self.doublings = (waited_ms / ROUND_MS).checked_ilog2().map_or(0, |log| (log + 1).min(DOUBLINGS_MAX));
    }
}

impl PurgeRound {
    pub(crate) fn new(level: Level, expired_at: ClusterTime, takes_leftovers: bool) -> PurgeRound {
        assert!(level == Level::All || !takes_leftovers, "leftovers need all holders");
        PurgeRound {
            level,
            expired_at,
            takes_leftovers,
            phase: PurgePhase::Listing,
            list: PurgeList::default(),
            listed_ms: 0,
        }
    }

    /// True if the round waits for no other node.
    pub(crate) fn has_work(&self) -> bool {
        matches!(self.phase, PurgePhase::Listing | PurgePhase::Deleting)
    }
}

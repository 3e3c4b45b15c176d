//! The state of a peer, as its reports show it.

use super::freshness::PeerFreshness;
use crate::base::id::ShardId;
use crate::base::idempotency::KeyTimes;
use crate::message::Report;

/// The results of the polls to a peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolledPeer {
    /// The first poll of this connection. Reports on earlier polls do not count, because the peer
    /// may have lost its disk since then.
    pub(super) first: u64,
    /// The number of changes in the last report; 0 before the first one of this connection.
    pub(super) changes: u64,
    /// The epoch of the peer's cluster map.
    pub(crate) epoch: u64,
    /// True if the peer's disk once had everything that the cluster had acknowledged.
    pub(crate) is_intact: bool,
    /// The time of the last regular poll that it has answered without that, in milliseconds.
    pub(super) filling_ms: Option<u64>,
    pub(crate) key_times: KeyTimes,
    pub(crate) freshness: PeerFreshness,
    /// The shortest time from a poll to its report on this connection, in milliseconds.
    pub(super) round_trip_ms_min: Option<u64>,
    /// The time of the first regular poll since the last report, in milliseconds.
    pub(super) unanswered_ms: Option<u64>,
}

impl PolledPeer {
    /// True if this node has everything of a shard that the peer had at some time after `after_ms`.
    /// Once the peer's disk is intact, the little that it had while it filled is not enough.
    pub(crate) fn is_covered(&self, shard: ShardId, after_ms: u64) -> bool {
        self.freshness.covered_ms_of(shard) > self.filling_ms.filter(|_| self.is_intact).max(Some(after_ms))
    }

    /// True if a report goes on from the last one, or replaces it: a poll that was sent before that
    /// one arrived asks for some of its changes again.
    pub(super) fn is_news(&self, report: &Report) -> bool {
        let is_later = report.changes >= self.changes && Some(report.id.sent_ms) > self.freshness.covered_ms;
        report
            .since
            .is_some_and(|since| since == self.changes || (1..self.changes).contains(&since) && is_later)
    }
}

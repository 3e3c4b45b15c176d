//! The age of a node's data, as its polls show it.

use crate::base::id::{NodeId, ShardId};
use alloc::collections::{BTreeMap, BTreeSet};

/// Usual interval between polls to a peer, in milliseconds.
pub(crate) const POLL_MS: u64 = 500;

/// The age of a node's data, compared with each other member that holds data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// The other members that hold data.
    pub peers: BTreeMap<NodeId, PeerFreshness>,
    /// The shards that are quarantined or being rebuilt. They have no age: a rebuild may lose
    /// deltas, and a reader may take the age before its end and the rows after it.
    pub damaged: BTreeSet<ShardId>,
    /// Number of deltas that no other member has reported: they may exist on this node only.
    pub unconfirmed: u64,
    /// The value of [`crate::node::Node::is_returning`].
    pub is_returning: bool,
}

/// The age of a node's data, compared with one other member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerFreshness {
    /// A time of the monotonic clock, in milliseconds. The node has everything that the peer had
    /// acknowledged before, except in the shards of `lagging`. `None` before the first report.
    pub covered_ms: Option<u64>,
    /// The shards in which this node lacks something that the peer has reported, each with the time
    /// up to which it lacks nothing.
    pub lagging: BTreeMap<ShardId, Option<u64>>,
    /// Number of deltas that this node lacks.
    pub lacking: u64,
    /// Time from the last answered poll to its report, in milliseconds.
    pub round_trip_ms: u64,
    /// Time by which the peer's clock is at least ahead of this node's, in milliseconds, or behind
    /// if it is negative. `None` if the clocks agree.
    pub clock_ahead_ms: Option<i64>,
}

impl PeerFreshness {
    /// Returns the time since which this node may lack something that the peer had acknowledged, in
    /// milliseconds. `None` if it is unknown.
    pub fn behind_ms(&self, now_ms: u64) -> Option<u64> {
        let mut covered_ms = self.covered_ms?;
        for lagging_ms in self.lagging.values() {
            covered_ms = covered_ms.min((*lagging_ms)?);
        }
        Some(now_ms.saturating_sub(covered_ms))
    }

    /// Returns the time up to which this node lacks nothing of a shard that the peer had
    /// acknowledged; `None` if it is unknown.
    pub fn covered_ms_of(&self, shard: ShardId) -> Option<u64> {
        self.lagging.get(&shard).copied().unwrap_or(self.covered_ms)
    }
}

impl Freshness {
    /// True if a peer has answered one of the last three polls.
    pub fn is_reachable(&self, peer: NodeId, now_ms: u64) -> bool {
        let Some(peer) = self.peers.get(&peer) else { return false };
        let patience_ms = 3 * POLL_MS + 2 * peer.round_trip_ms;
        peer.covered_ms.is_some_and(|asked_ms| asked_ms + patience_ms >= now_ms)
    }

    /// Returns the maximum age of what a read of any shard shows, in milliseconds. `None` if it is
    /// unknown.
    pub fn staleness_of_all_ms(&self, now_ms: u64) -> Option<u64> {
        let mut behind_ms = 0;
        for peer in self.peers.values() {
            behind_ms = behind_ms.max(peer.behind_ms(now_ms)?);
        }
        Some(behind_ms)
    }

    /// Returns the maximum age of what a read of the shard shows, in milliseconds: the read
    /// includes every write that a holder of the shard acknowledged longer ago. `None` if it is
    /// unknown.
    pub fn staleness_ms(&self, shard: ShardId, now_ms: u64, holds: impl Fn(NodeId) -> bool) -> Option<u64> {
        if self.damaged.contains(&shard) {
            return None;
        }
        let mut oldest_ms = now_ms;
        for peer in self.peers.iter().filter(|(node, _)| holds(**node)).map(|(_, peer)| peer) {
            oldest_ms = oldest_ms.min(peer.covered_ms_of(shard)?);
        }
        Some(now_ms - oldest_ms)
    }
}

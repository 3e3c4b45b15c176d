//! The recent past of each connected peer: how far away it is, and since when it is steady.

use crate::base::id::NodeId;
use alloc::collections::BTreeMap;

/// Time for which handovers to a node are counted, in milliseconds.
const COUNTED_MS: u64 = 3_600_000;
/// Maximum number of times that handovers double the time until a node is steady.
const DOUBLINGS_MAX: u32 = 5;

/// The history of all peers. It is in memory only.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerHistory {
    /// The time at which each connected peer has connected, lost the lead or was offered it, in
    /// milliseconds.
    unsettled_ms: BTreeMap<NodeId, u64>,
    /// The number of recent handovers to each node, and the time of the last, in milliseconds.
    handovers: BTreeMap<NodeId, (u32, u64)>,
    /// The last leader that was heard, unless it has handed over to this node.
    leader: Option<NodeId>,
    /// The shortest round trips in this period and in the one before, in milliseconds.
    round_trips_ms: [BTreeMap<NodeId, u64>; 2],
    /// The end of this period, in milliseconds.
    period_ends_ms: u64,
}

impl PeerHistory {
    /// Takes the time of a tick, the length of a period, the connected peers and the leader.
    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        period_ms: u64,
        peers: impl Iterator<Item = NodeId>,
        leader: Option<NodeId>,
    ) {
        for peer in peers {
            self.unsettled_ms.entry(peer).or_insert(now_ms);
        }
        if leader.is_some()
            && let Some(former) =
                core::mem::replace(&mut self.leader, leader).filter(|it| Some(*it) != leader)
        {
            self.unsettle(former, now_ms);
        }
        self.handovers.retain(|_, (_, last_ms)| now_ms < *last_ms + COUNTED_MS);
        if now_ms >= self.period_ends_ms {
            self.period_ends_ms = now_ms + period_ms;
            self.round_trips_ms = [BTreeMap::new(), core::mem::take(&mut self.round_trips_ms[0])];
        }
    }

    /// Takes note that a connection has begun or ended.
    pub(super) fn reconnect(&mut self, peer: NodeId) {
        self.unsettled_ms.remove(&peer);
    }

    /// Takes note that the leader has made way by itself, so that it has not lost the lead.
    pub(super) fn forget_leader(&mut self) {
        self.leader = None;
    }

    /// Counts an attempt to hand over to a node.
    pub(super) fn count_handover(&mut self, node: NodeId, now_ms: u64) {
        let (count, last_ms) = self.handovers.entry(node).or_default();
        (*count, *last_ms) = (DOUBLINGS_MAX.min(*count + 1), now_ms);
        self.unsettle(node, now_ms);
    }

    /// Returns the time until a peer is steady, in milliseconds. The first time takes `steady_ms`.
    pub(super) fn settles_in_ms(&self, peer: NodeId, now_ms: u64, steady_ms: u64) -> u64 {
        let doublings = self.handovers.get(&peer).map_or(0, |(count, _)| *count);
        let since_ms = self.unsettled_ms.get(&peer).copied().unwrap_or(now_ms);
        (since_ms + (steady_ms << doublings)).saturating_sub(now_ms)
    }

    pub(super) fn measured(&mut self, peer: NodeId, round_trip_ms: u64) {
        let shortest_ms = self.round_trips_ms[0].entry(peer).or_insert(round_trip_ms);
        *shortest_ms = round_trip_ms.min(*shortest_ms);
    }

    /// Returns the shortest recent round trip to a peer, in milliseconds. Queues and jitter do not
    /// change it.
    pub(super) fn distance_ms(&self, peer: NodeId) -> Option<u64> {
        self.round_trips_ms.iter().filter_map(|period| period.get(&peer).copied()).min()
    }

    fn unsettle(&mut self, peer: NodeId, now_ms: u64) {
        self.unsettled_ms.entry(peer).and_modify(|since_ms| *since_ms = now_ms);
    }
}

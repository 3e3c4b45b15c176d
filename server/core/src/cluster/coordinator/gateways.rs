//! Gateways come and go. One that stops asks to leave, and the leader drops one that stays away.
//!
//! Neither is a removal: the map keeps no trace, the rank of the cluster stays, and a gateway that
//! runs asks for its admission again. So a late `Leave` does no harm. A witness stays.

use super::map::ClusterMap;
use crate::base::id::NodeId;
use alloc::collections::BTreeMap;

/// The gateways that are not connected to the leader, each with the time since which it is not, in
/// milliseconds. A new leader counts anew: it may have been cut off itself.
#[derive(Clone, Debug, Default)]
pub(super) struct AbsentGateways(BTreeMap<NodeId, u64>);

impl AbsentGateways {
    /// Takes note of the gateways that are absent now.
    pub(super) fn update(&mut self, now_ms: u64, map: &ClusterMap, is_connected: impl Fn(NodeId) -> bool) {
        let gateways = map.members.iter().filter(|(_, member)| !member.is_eligible());
        let absent = gateways.map(|(node, _)| *node).filter(|node| !is_connected(*node));
        self.0 = absent.map(|node| (node, self.0.get(&node).copied().unwrap_or(now_ms))).collect();
    }

    /// Returns a gateway that has been absent for `grace_ms`.
    pub(super) fn overdue(&self, now_ms: u64, grace_ms: u64) -> Option<NodeId> {
        self.0.iter().find(|(_, since_ms)| **since_ms + grace_ms <= now_ms).map(|(node, _)| *node)
    }
}

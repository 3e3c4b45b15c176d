//! Catching up: what a region has missed crosses to it once, like a new delta.
//!
//! - The connected holders of a region divide the shards among them. Each one pulls its own share
//!   from other regions, and the rest from its *neighbours*, the other holders in its region.
//! - A node also leaves a shard to a neighbour that is far ahead of it, as after a restart.
//! - It pulls from other regions when its neighbours have brought nothing for [`PATIENCE_MS`], and
//!   whenever a request waits for the shard.

use crate::base::id::{NodeId, ShardId};
use crate::node::Now;
use crate::node::cluster::membership::Membership;
use crate::node::shard::{PeerState, Shard, Shards};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Minimum number of lacking deltas of a shard that are left to a neighbour. Fewer are pulled from
/// any peer.
const LACKING_MIN: u64 = 8;
/// Time for a neighbour to pull from another region and to report it, in milliseconds.
const PATIENCE_MS: u64 = 1_500;

/// The shards that this node leaves to its neighbours.
#[derive(Clone, Debug, Default)]
pub(crate) struct CatchUp {
    /// The peer in another region that has reported each one, and the time in milliseconds.
    left: BTreeMap<ShardId, (NodeId, u64)>,
    /// The time at which a neighbour last brought deltas of one, in milliseconds.
    brought_ms: u64,
}

impl CatchUp {
    /// True if a shard is not to be pulled from other regions now.
    pub(crate) fn is_left(&self, now: Now, shard: ShardId) -> bool {
        let since_ms = self.left.get(&shard).map(|(_, since_ms)| self.brought_ms.max(*since_ms));
        since_ms.is_some_and(|since_ms| now.mono_ms < since_ms + PATIENCE_MS)
    }

    /// Decides who pulls what a peer has reported.
    pub(crate) fn assign(&mut self, now: Now, peer: NodeId, state: &Shard, membership: &Membership) {
        let shard = state.replica.shard();
        let is_new = !self.left.contains_key(&shard);
        if !(is_new && membership.other_region(peer).is_some() && is_far_behind(state, peer, membership)) {
            return;
        }
        let Some(own) = membership.members().map(|members| members.own) else { return };
        let can_pull = |node: &NodeId| {
            membership.is_in_own_region(*node)
                && !state.peers.get(node).is_some_and(PeerState::is_out_of_service)
        };
        let neighbours: Vec<NodeId> =
            membership.connected_holders(shard).into_iter().filter(can_pull).collect();
        let rank = neighbours.partition_point(|node| *node < own);
        let is_own = usize::from(shard.0) % (neighbours.len() + 1) == rank;
        if !is_own || neighbours.iter().any(|node| is_far_behind(state, *node, membership)) {
            assert!(!neighbours.is_empty(), "{shard:?} is left to neighbours that do not exist");
            self.left.insert(shard, (peer, now.mono_ms));
        }
    }

    /// Takes note that a pull has brought deltas.
    pub(crate) fn note_brought(&mut self, now: Now, from: NodeId, shard: ShardId, membership: &Membership) {
        if self.left.contains_key(&shard) && membership.is_in_own_region(from) {
            self.brought_ms = now.mono_ms;
        }
    }

    /// Forgets the shards that have caught up.
    pub(crate) fn forget_caught_up(&mut self, shards: &Shards, membership: &Membership) {
        self.left.retain(|shard, (peer, _)| is_far_behind(&shards[*shard], *peer, membership));
    }
}

/// True if a connected peer has reported many deltas that are lacking here.
fn is_far_behind(state: &Shard, peer: NodeId, membership: &Membership) -> bool {
    let reported = state.peers.get(&peer).filter(|_| membership.is_connected(peer));
    reported.is_some_and(|reported| state.replica.lacking(&reported.vector) >= LACKING_MIN)
}

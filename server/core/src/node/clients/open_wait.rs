//! One [wait](super::waits), and how far the answers of the holders meet its condition.

use super::completeness::Completeness;
use super::condition::{Condition, Wait, Waited};
use super::level::Level;
use crate::base::id::{Dot, NodeId};
use crate::base::planted::Bug;
use crate::causal::version_vector::VersionVector;
use alloc::collections::BTreeSet;

/// Time for former holders of a shard to hand over what only they have, in milliseconds. Until then
/// nothing counts as lost.
const HAND_OVER_MS: u64 = 10_000;

/// A wait, and the answers that it has.
#[derive(Clone, Debug)]
pub(super) struct OpenWait {
    pub(super) wait: Wait,
    /// The first poll whose answers count.
    pub(super) first_poll: u64,
    /// The time at which the wait began, in milliseconds.
    pub(super) began_ms: u64,
    /// The other holders that have answered, or that have what a write waits for.
    pub(super) holders: BTreeSet<NodeId>,
    /// Those of them whose disks were intact when they answered.
    pub(super) intact: BTreeSet<NodeId>,
    /// Everything that these holders have.
    pub(super) joined: VersionVector,
    /// The round of this node that [`Condition::Committed`] waits for.
    pub(super) own_round: OwnRound,
}

/// The state of the round that this node had accepted when a wait began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OwnRound {
    /// The node has yet to copy the votes of the other holders.
    Unknown,
    /// The round with this last delta is open.
    Open(Dot),
    Ended,
}

impl OpenWait {
    /// Returns how far the answers meet a condition.
    pub(super) fn progress(&self, until: &Condition, facts: Completeness<'_>, now_ms: u64) -> Waited {
        let OpenWait { wait: Wait { shard, .. }, holders, joined, .. } = self;
        let replica = &facts.shards[*shard].replica;
        let has = |vector: &VersionVector| !replica.is_out_of_service() && replica.vector().includes(vector);
        match until {
            Condition::Copied(vector, level) => {
                let own_agrees = has(vector) && facts.membership.is_admitted();
                let mut waited = facts.count(*shard, holders, own_agrees, *level);
                if facts.planted.has(Bug::OneCopyIsEnough) {
                    waited.wanted = 1;
                }
                waited
            }
            Condition::Replicated(vector, others) => {
                let copies = holders.len() + usize::from(has(vector));
                Waited { copies, wanted: others.saturating_add(1), is_lost: false }
            }
            Condition::Newest(level) | Condition::Committed(level) => {
                let mut waited = match level {
                    Level::RegionQuorum => self.count_read_in_region(facts),
                    Level::Quorum | Level::All => {
                        facts.count(*shard, holders, facts.is_complete(*shard), *level)
                    }
                };
                if facts.planted.has(Bug::MajorityTooSmall) {
                    waited.wanted = (waited.wanted - 1).max(1);
                }
                if !has(joined) || self.own_round != OwnRound::Ended {
                    // The answers are complete, and this node still fetches what they have shown.
                    waited.copies = waited.copies.min(waited.wanted - 1);
                }
                waited
            }
            Condition::Arrived(vector) => {
                let has_all = has(vector) || facts.planted.has(Bug::SessionBehind);
                let is_lost = self.is_lost(vector, facts, now_ms) || facts.planted.has(Bug::SessionLostEarly);
                Waited { copies: usize::from(has_all), wanted: 1, is_lost: is_lost && !has_all }
            }
        }
    }

    /// True if all data nodes have answered, and together lack something that `vector` covers.
    fn is_lost(&self, vector: &VersionVector, facts: Completeness<'_>, now_ms: u64) -> bool {
        let (shard, membership) = (self.wait.shard, facts.membership);
        let state = &facts.shards[shard];
        let mut known = self.joined.clone();
        known.join(state.replica.vector());
        let Waited { copies, wanted, .. } =
            facts.count(shard, &self.holders, facts.is_complete(shard), Level::All);
        // Soon after a shard has moved, a former holder may still have it.
        let is_moving = membership.placed(shard).is_some() && now_ms < state.learned_ms + HAND_OVER_MS;
        // So may a node that was cut off from the holders, and has kept writes for them, and one
        // that is no member: a node with an empty disk meets its cluster again.
        let mut is_known = !is_moving && membership.connected().all(|peer| membership.lists(peer));
        for peer in membership.data_nodes() {
            match state.peers.get(&peer).filter(|_| membership.is_connected(peer)) {
                Some(peer) if !peer.is_out_of_service() && !peer.vector.is_partly_unknown() => {
                    known.join(&peer.vector);
                }
                _ => is_known = false,
            }
        }
        // Only holders answer the wait. An earlier report of another node may lack the write.
        let has_reported = |node| facts.polls.has_reported_since(node, self.began_ms);
        is_known &= membership.other_data_nodes(shard).all(has_reported);
        copies == wanted && is_known && !known.includes(vector)
    }

    /// Counts the holders that have answered a read at `region_quorum`. If all holders in the
    /// region have, it does not matter what their disks have lost.
    fn count_read_in_region(&self, facts: Completeness<'_>) -> Waited {
        let (shard, membership) = (self.wait.shard, facts.membership);
        let is_own = |node| membership.is_admitted() && membership.members().is_some_and(|it| it.own == node);
        let mut holders = membership.electorates_in_region(shard).into_iter().flatten();
        if holders.all(|node| self.holders.contains(&node) || is_own(node)) {
            return facts.count(shard, &self.holders, true, Level::RegionQuorum);
        }
        let is_complete = facts.is_complete_in_region(shard);
        let waited = facts.count(shard, &self.intact, is_complete, Level::RegionQuorum);
        if is_complete { waited } else { Waited { copies: waited.copies.min(waited.wanted - 1), ..waited } }
    }
}

//! The level `region_quorum`: a majority of the holders in this node's region.
//!
//! A write at this level may be on no disk of another region. So a new disk, or a replica whose
//! holders have changed, must also get what half of the holders in its own region had. Until then:
//!
//! - Its disk is not written down as complete. So its reports do not call a new disk intact.
//! - A shard does not finish its move to it.
//! - Its own reads at this level need all holders in the region.
//!
//! A read takes the writes of earlier holders from its own replica, and those of the present
//! holders from a majority of intact disks. Neither needs another region, also after a restart.

use super::membership::Membership;
use crate::base::id::{NodeId, ShardId};
use crate::cluster::coordinator::Coordinator;
use crate::node::clients::completeness::Completeness;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Membership {
    /// Returns the sets of nodes of which `region_quorum` needs a majority. The next holders of a
    /// shard that leaves the region do not count.
    pub(crate) fn electorates_in_region(&self, shard: ShardId) -> Vec<BTreeSet<NodeId>> {
        let mut electorates = self.electorates(shard);
        electorates.iter_mut().for_each(|nodes| nodes.retain(|node| self.counts_in_region(*node)));
        electorates.pop_if(|next| next.is_empty());
        electorates
    }
}

impl Completeness<'_> {
    /// True if a replica has what `region_quorum` had confirmed in this region before the disk was
    /// new, and before the holders changed.
    pub(crate) fn has_writes_of_region(&self, shard: ShardId) -> bool {
        let is_voter = self.membership.is_voter_of(shard) && !self.membership.is_new_copy(shard);
        let complete_at = self.membership.coordinator().map_or(u64::MAX, Coordinator::complete_at);
        if is_voter && complete_at >= self.membership.holders_since(shard) {
            return true;
        }
        let (mut voters, _) = self.membership.voters_of(shard);
        voters.retain(|node| self.membership.counts_in_region(*node));
        // With one holder the level is `local`. Of two holders, each read asks both.
        if voters.len() <= 1 + usize::from(is_voter) {
            return true;
        }
        let half = voters.len().div_ceil(2);
        voters.retain(|node| self.membership.members().is_none_or(|members| members.own != *node));
        let covered = || voters.iter().filter(|node| self.has_covered(**node, shard));
        let intact = covered().filter(|node| self.polls.is_intact(**node)).count();
        intact + usize::from(is_voter && self.membership.is_intact()) >= half
            || covered().count() == voters.len()
    }
}

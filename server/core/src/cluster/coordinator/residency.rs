//! Named placements: the shards of the buckets `NAME@eu` lie only in regions that a plan of `eu`
//! has named.
//!
//! - A placement begins on its chosen holders, and each later holder is chosen in its regions.
//! - A node whose region changes stops being a holder in the same map.
//! - Two clusters that give one name different regions do not become one. Neither do they if
//!   only one has deleted the placement.
//!
//! - `old_copies` names nodes that are known to have rows, and `unanswered` those that might. So
//!   the map needs no list of former holders.
//! - Any node in the regions serves a backup, also a gateway. The bytes stay inside either way.
//! - `--accept-loss` deletes a placement only if all its holders leave. It takes no keys from a
//!   node that stays.
//! - One command removes several nodes. Its first map takes the shards from all of them, and each
//!   further one removes one more voter.

use super::error::ClusterError;
use super::holders::{Copies, Holders, PLACEMENTS_MAX, Placement};
use super::map::ClusterMap;
use super::placement::best_placement;
use crate::base::id::{NodeId, ShardId};
use crate::base::placement_name::{PLACEMENT_SHARDS, PlacementName};
use crate::base::planted::{Bug, Planted};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

impl ClusterMap {
    /// True if a data node that runs in `region` is to answer for a shard. The map may still list
    /// it with the placements of its former region.
    pub fn assigns(&self, node: NodeId, region: &str, shard: ShardId) -> bool {
        self.holders(shard).is_none_or(|holders| holders.nodes.contains(&node))
            && (shard.placement().is_none() || self.is_in_region(node, region))
    }

    /// Iterates over the named placements that list a node.
    pub fn placements_on(&self, node: NodeId) -> impl Iterator<Item = PlacementName> {
        self.placements.iter().filter(move |(_, placement)| placement.contains(node)).map(|(name, _)| *name)
    }

    /// Returns a placement that has other regions in the map of another cluster, or that only one
    /// of the two has deleted.
    pub fn disputed_with(&self, other: &ClusterMap) -> Option<PlacementName> {
        let differs = |(name, own): &(&PlacementName, &Placement)| {
            other
                .placements
                .get(name)
                .is_some_and(|theirs| theirs.copies.regions.keys().ne(own.copies.regions.keys()))
        };
        if self.lineage.cluster() == other.lineage.cluster() {
            return None;
        }
        let deleted_here = self.deleted.iter().filter(|name| other.placements.contains_key(name));
        let deleted_there = other.deleted.iter().filter(|name| self.placements.contains_key(name));
        let differing = self.placements.iter().filter(differs).map(|(name, _)| name);
        differing.chain(deleted_here).chain(deleted_there).min().copied()
    }

    /// True if no other node knows the cluster, and no data depends on the map. Placements do, and
    /// a store must not go on as if a copied disk had all of its writes.
    pub(super) fn can_be_forgotten_by(&self, node: NodeId) -> bool {
        let has_names = !self.placements.is_empty() || !self.deleted.is_empty();
        self.members.keys().eq([&node]) && self.store.is_none() && !has_names
    }

    /// Creates a placement, or moves its shards. Returns false if they lie as wanted.
    pub(super) fn place_named(
        &mut self,
        name: PlacementName,
        copies: &Copies,
        if_epoch: u64,
        planted: Planted,
    ) -> Result<bool, ClusterError> {
        if self.deleted.contains(&name) {
            return Err(ClusterError::Deleted(name));
        }
        let has_node = |region: &String| {
            self.data_nodes().any(|(node, it)| it.site.region == *region && copies.weight(*node) > 0)
        };
        if !copies.is_regional() || !copies.regions.keys().all(has_node) {
            return Err(ClusterError::EmptyRegion);
        }
        let changed_at =
            name.shards().map(|shard| self.holders_since(shard)).fold(self.members_since, u64::max);
        let is_new = !self.placements.contains_key(&name);
        if is_new {
            self.create(name, copies, planted)?;
        }
        if !self.move_shards(Some(name), copies, &BTreeSet::new()) && !is_new {
            return Ok(false);
        }
        let planned = self.placements[&name]
            .shards
            .iter()
            .flat_map(|it| it.next.as_ref().map_or(&it.nodes, |next| &next.nodes));
        let mut regions = planned.map(|node| &self.members[node].site.region);
        assert!(regions.all(|region| copies.regions.contains_key(region)), "{name} leaves its regions");
        self.rank = self.rank.max(1);
        if changed_at > if_epoch { Err(ClusterError::PlanPassed) } else { Ok(true) }
    }

    fn create(&mut self, name: PlacementName, copies: &Copies, planted: Planted) -> Result<(), ClusterError> {
        if self.placements.len() >= PLACEMENTS_MAX {
            return Err(ClusterError::ManyPlacements);
        }
        let nobody = &BTreeSet::new();
        let mut chosen =
            best_placement(self.data_nodes().collect(), copies, &[nobody; PLACEMENT_SHARDS as usize], nobody);
        if planted.has(Bug::BornEverywhere) {
            chosen.fill(self.data_nodes().map(|(node, _)| *node).collect());
        }
        let shards = chosen.into_iter().map(|nodes| Holders::new(nodes, self.epoch)).collect();
        self.placements.insert(name, Placement { copies: copies.clone(), earlier: copies.clone(), shards });
        Ok(())
    }

    /// Removes a node from the holders of all named placements.
    pub(super) fn unplace_named(
        &mut self,
        node: NodeId,
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), ClusterError> {
        for name in Vec::from_iter(self.placements.keys().copied()) {
            if !self.unplace(Some(name), node, absent) {
                return Err(ClusterError::OnlyHolderOf(name));
            }
        }
        Ok(())
    }
}

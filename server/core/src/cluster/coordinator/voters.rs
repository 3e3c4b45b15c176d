//! The choice of the voters: one for one or two members, three from three on, and five from five
//! on. They are in distinct regions, and then in distinct zones, as far as possible. There are only
//! three if those survive the loss of any region, and five would not.
//!
//! Witnesses count as members here. They and the entries of the order of leaders get seats first.
//! Another gateway votes only until a data node can take its place.

use super::map::ClusterMap;
use super::member::{ClusterMember, Role};
use crate::base::id::NodeId;
use crate::base::planted::{Bug, Planted};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Returns the next change of the voters: a member, and whether it becomes a voter. Voters are
/// added before others are removed, so that their number never falls below the target.
///
/// Two voters are worse than one, because the loss of either ends the elections. So the second one
/// is added only when a third can follow at once.
///
/// A voter counts as present for a while after its connection has ended, so that a restart changes
/// nothing. But if there are too many voters, those without a connection go first.
pub(super) fn next_change(
    map: &ClusterMap,
    is_present: impl Fn(NodeId) -> bool,
    is_connected: impl Fn(NodeId) -> bool,
    planted: Planted,
) -> Option<(NodeId, bool)> {
    let count = map.voters().count();
    let has_too_many = count > wanted_count(map, planted);
    let is_present = |node| is_present(node) && (!has_too_many || is_connected(node));
    let best = best_voters(map, wanted_count(map, planted), &is_present);
    let is_voter = |node: &NodeId| map.members[node].is_voter;
    let missing: Vec<&NodeId> = best.iter().filter(|node| !is_voter(node) && is_present(**node)).collect();
    let is_handover =
        best.len() == 1 || map.voters().all(|(node, _)| map.members[&node].role == Role::Gateway);
    let is_safe = is_handover || count + missing.len() > 2;
    if let Some(missing) = missing.first().filter(|_| count <= best.len() && is_safe) {
        return Some((**missing, true));
    }
    let surplus = map.voters().map(|(node, _)| node).filter(|node| !best.contains(node));
    surplus.min_by_key(|node| is_present(*node)).map(|node| (node, false))
}

/// Returns the number of voters that a map should have. It rises to five if the order of leaders
/// and the witnesses need that.
pub(super) fn wanted_count(map: &ClusterMap, planted: Planted) -> usize {
    let regions = per_region(map.members.values().filter(|member| member.is_eligible()));
    let minorities: usize = regions.values().map(|count| 2.min(*count)).sum();
    let named = map.leaders.len() + map.members.values().filter(|member| member.is_witness).count();
    match regions.values().sum() {
        0..=2 => 1,
        3 | 4 => 3,
        _ if regions.len() >= 3 && minorities < 5 && named <= 3 && !planted.has(Bug::RegionHoldsMajority) => {
            3
        }
        _ => 5,
    }
}

/// Counts members by their regions.
fn per_region<'a>(members: impl Iterator<Item = &'a ClusterMember>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    members.for_each(|member| *counts.entry(member.site.region.as_str()).or_default() += 1);
    counts
}

impl ClusterMap {
    /// Returns a region that has a majority of the voters, if others could have voters too.
    pub fn deciding_region(&self) -> Option<&str> {
        let eligible = self.members.values().filter(|member| member.is_eligible());
        let voters = per_region(self.members.values().filter(|member| member.is_voter));
        let (region, count) = voters.into_iter().max_by_key(|(_, count)| *count)?;
        (2 * count > self.voters().count() && per_region(eligible).len() > 1).then_some(region)
    }

    /// Returns the map with the voters that it gets while all members run.
    pub fn with_best_voters(&self) -> ClusterMap {
        let best = best_voters(self, wanted_count(self, Planted::default()), &|_| true);
        let mut map = self.clone();
        map.members.iter_mut().for_each(|(node, member)| member.is_voter = best.contains(node));
        map
    }

    /// True if a majority of the voters runs.
    pub fn can_decide(&self, runs: impl Fn(NodeId) -> bool) -> bool {
        self.has_majority(|node, _| runs(node))
    }
}

/// Returns the members that should be voters: a present node for each entry in the order of
/// leaders, present witnesses up to a minority, and then the best of the others.
fn best_voters(map: &ClusterMap, count: usize, is_present: &impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let mut best = Vec::new();
    let mut add = |is_wanted: &dyn Fn(NodeId, &ClusterMember) -> bool| {
        if best.len() < count {
            best.extend(next_best(map, &best, is_present, is_wanted));
        }
    };
    map.leaders.iter().for_each(|entry| add(&|node, member| entry.names(node, member) && is_present(node)));
    (0..count / 2).for_each(|_| add(&|node, member| member.is_witness && is_present(node)));
    (0..count).for_each(|_| add(&|_, _| true));
    best
}

/// Returns the best of the wanted members that are not chosen. Those that are eligible come first,
/// then present ones, then data nodes, then those that share their region and zone with the fewest
/// others, and then those that are voters already.
fn next_best(
    map: &ClusterMap,
    chosen: &[NodeId],
    is_present: &impl Fn(NodeId) -> bool,
    is_wanted: &dyn Fn(NodeId, &ClusterMember) -> bool,
) -> Option<NodeId> {
    let sites = || chosen.iter().map(|node| &map.members[node].site);
    let rank = |(node, member): &(&NodeId, &ClusterMember)| {
        let in_region = sites().filter(|site| site.region == member.site.region).count();
        let in_zone = sites().filter(|site| **site == member.site).count();
        (!member.is_eligible(), !is_present(**node), member.is_witness, in_region, in_zone, !member.is_voter)
    };
    let others =
        map.members.iter().filter(|(node, member)| !chosen.contains(node) && is_wanted(**node, member));
    others.min_by_key(rank).map(|(node, _)| *node)
}

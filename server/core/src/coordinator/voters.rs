//! The choice of the voters: one for one or two members, three from three on, and five from five
//! on. They are in distinct regions, and then in distinct zones, as far as possible. There are only
//! three if those survive the loss of any region, and five would not.
//!
//! A gateway votes only until a data node can take its place.

use super::map::ClusterMap;
use super::member::{ClusterMember, Role};
use crate::id::NodeId;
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
) -> Option<(NodeId, bool)> {
    let count = map.voters().count();
    let has_too_many = count > wanted_count(map);
    let is_present = |node| is_present(node) && (!has_too_many || is_connected(node));
    let best = best_voters(map, &is_present);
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

/// Returns the number of voters that a map should have.
pub(super) fn wanted_count(map: &ClusterMap) -> usize {
    let regions = per_region(map.members.values().filter(|member| member.role == Role::Data));
    let minorities: usize = regions.values().map(|count| 2.min(*count)).sum();
    match regions.values().sum() {
        0..=2 => 1,
        3 | 4 => 3,
        _ if regions.len() >= 3 && minorities < 5 => 3,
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
    /// Returns a region that has a majority of the voters, if there are data nodes in others.
    pub fn deciding_region(&self) -> Option<&str> {
        let data_nodes = self.members.values().filter(|member| member.role == Role::Data);
        let voters = per_region(self.members.values().filter(|member| member.is_voter));
        let (region, count) = voters.into_iter().max_by_key(|(_, count)| *count)?;
        (2 * count > self.voters().count() && per_region(data_nodes).len() > 1).then_some(region)
    }

    /// True if a majority of the voters runs.
    pub fn can_decide(&self, runs: impl Fn(NodeId) -> bool) -> bool {
        self.has_majority(|node, _| runs(node))
    }
}

/// Returns the members that should be voters. Data nodes come first, then present nodes, then those
/// that share their region and zone with the fewest others, and then those that are voters already.
fn best_voters(map: &ClusterMap, is_present: &impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let mut best: Vec<(NodeId, &ClusterMember)> = Vec::new();
    let count = wanted_count(map);
    while best.len() < count {
        let rank = |node: NodeId, member: &ClusterMember| {
            let in_region =
                best.iter().filter(|(_, chosen)| chosen.site.region == member.site.region).count();
            let in_zone = best.iter().filter(|(_, chosen)| chosen.site == member.site).count();
            let is_gateway = member.role == Role::Gateway;
            (is_gateway, !is_present(node), in_region, in_zone, !member.is_voter, node)
        };
        let others = map.members.iter().filter(|(node, _)| best.iter().all(|(chosen, _)| chosen != *node));
        let Some((node, member)) = others.min_by_key(|(node, member)| rank(**node, member)) else { break };
        best.push((*node, member));
    }
    best.into_iter().map(|(node, _)| node).collect()
}

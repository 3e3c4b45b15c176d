//! The choice of the voters: one for one or two members, three from three on, and five from five
//! on. They are in distinct regions, and then in distinct zones, as far as possible.
//!
//! A gateway votes only until a data node can take its place.

use super::map::ClusterMap;
use super::member::{ClusterMember, Role};
use crate::id::NodeId;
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

fn wanted_count(map: &ClusterMap) -> usize {
    match map.members.values().filter(|member| member.role == Role::Data).count() {
        0..=2 => 1,
        3 | 4 => 3,
        _ => 5,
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

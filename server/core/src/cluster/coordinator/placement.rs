//! Placement: which nodes hold a copy of each shard.
//!
//! Until an operator places the shards, every data node holds all of them. From then on the map
//! lists the holders of each shard. To move a shard, the map names its next holders:
//!
//! ```text
//! holders a b c   next -              a, b and c answer requests
//! holders a b c   next b c d          d fetches the shard; b, c and d say when they have all of it
//! holders a b c   next b c d (votes)  a level needs its part of both sets, and b, c and d say it again
//! holders b c d   next -              a hands over what only it had, and deletes its copy
//! ```
//!
//! In the third state each write at `quorum` reaches a majority of the next holders too. So the
//! switch hides no write from later reads at `quorum`, whichever nodes it replaces.

use super::error::ClusterError;
use super::holders::{Copies, Holders, Placement, holders_of};
use super::map::ClusterMap;
use super::member::{ClusterMember, Role};
use crate::base::id::{NodeId, ShardId};
use crate::base::name::ShardCount;
use crate::base::placement_name::PlacementName;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

impl ClusterMap {
    /// Returns the holders of a shard; `None` if every data node holds it.
    pub fn holders(&self, shard: ShardId) -> Option<&Holders> {
        holders_of(self.placement.as_ref(), &self.placements, shard)
    }

    /// Returns a named placement, or that of the ordinary shards.
    pub fn placement_of(&self, name: Option<PlacementName>) -> Option<&Placement> {
        name.map_or(self.placement.as_ref(), |name| self.placements.get(&name))
    }

    fn placement_mut(&mut self, name: Option<PlacementName>) -> Option<&mut Placement> {
        name.map_or(self.placement.as_mut(), |name| self.placements.get_mut(&name))
    }

    /// Iterates over the placement of the ordinary shards, if there is one, and the named ones.
    pub fn all_placements(&self) -> impl Iterator<Item = (Option<PlacementName>, &Placement)> {
        let named = self.placements.iter().map(|(name, placement)| (Some(*name), placement));
        self.placement.iter().map(|placement| (None, placement)).chain(named)
    }

    /// Returns the epoch since which levels count the same holders of a shard.
    pub fn holders_since(&self, shard: ShardId) -> u64 {
        self.holders(shard).map_or(self.members_since, |holders| holders.since)
    }

    /// True if a member answers requests for a shard.
    pub fn serves(&self, node: NodeId, shard: ShardId, shards: ShardCount) -> bool {
        match self.holders(shard) {
            Some(holders) => holders.nodes.contains(&node),
            None => self.members.get(&node).is_some_and(|member| member.role.holds(shard, shards)),
        }
    }

    /// True if a node is a member that lies in a region.
    pub fn is_in_region(&self, node: NodeId, region: &str) -> bool {
        self.members.get(&node).is_some_and(|member| member.site.region == region)
    }

    /// True if a data node holds every shard.
    pub(super) fn places_all_on(&self, node: NodeId) -> bool {
        let mut placed = self.placement.iter().flat_map(|placement| &placement.shards);
        placed.all(|holders| holders.nodes.contains(&node))
    }

    /// Iterates over the members that hold data.
    pub fn data_nodes(&self) -> impl Iterator<Item = (&NodeId, &ClusterMember)> {
        self.members.iter().filter(|(_, member)| member.role == Role::Data)
    }

    /// Places the ordinary shards anew. Returns false if they lie as wanted, or if there is no data
    /// node.
    pub(super) fn place(&mut self, copies: &Copies, shards: ShardCount) -> bool {
        let everywhere = Holders::new(self.data_nodes().map(|(node, _)| *node).collect(), self.epoch);
        if everywhere.nodes.is_empty() {
            return false;
        }
        let is_first = self.placement.is_none();
        self.placement.get_or_insert_with(|| Placement {
            copies: Copies::anywhere(everywhere.nodes.len() as u8),
            earlier: Copies::default(),
            shards: vec![everywhere; shards.get().into()],
        });
        self.move_shards(None, copies, &BTreeSet::new()) || is_first
    }

    /// Moves the shards of a placement to their best holders. Returns false if nothing changes.
    pub(super) fn move_shards(
        &mut self,
        name: Option<PlacementName>,
        copies: &Copies,
        absent: &BTreeSet<NodeId>,
    ) -> bool {
        let before = self.placement_of(name).expect("the placement exists").clone();
        let held: Vec<&BTreeSet<NodeId>> = before.shards.iter().map(|holders| &holders.nodes).collect();
        let (wanted, epoch) =
            (best_placement(self.data_nodes().collect(), copies, &held, absent), self.epoch);
        let placed = self.placement_mut(name).expect("the placement exists");
        for (holders, nodes) in placed.shards.iter_mut().zip(wanted) {
            holders.move_to(nodes, epoch);
        }
        placed.copies = copies.clone();
        if !before.is_moving() && placed.is_moving() {
            placed.earlier = before.copies.clone();
        }
        *placed != before
    }

    /// Leaves the shards of a placement where they are. Returns false if none moves.
    pub(super) fn stop_moving(&mut self, name: Option<PlacementName>) -> bool {
        let epoch = self.epoch;
        let Some(placement) = self.placement_mut(name).filter(|placement| placement.is_moving()) else {
            return false;
        };
        for holders in &mut placement.shards {
            holders.move_to(holders.nodes.clone(), epoch);
        }
        placement.copies = placement.earlier.clone();
        true
    }

    /// Takes note that a node has some shards completely, as of an epoch. Returns false if that
    /// changes nothing.
    pub(super) fn fill(&mut self, node: NodeId, filled: &BTreeSet<ShardId>, at_epoch: u64) -> bool {
        let (mut is_new, epoch) = (false, self.epoch);
        for shard in filled {
            if let Some(holders) =
                self.placement_mut(shard.placement()).and_then(|it| it.shards.get_mut(shard.offset()))
            {
                is_new |= holders.fill(node, at_epoch, epoch);
            }
        }
        is_new
    }

    /// Removes a node from the holders of all shards.
    pub(super) fn unplace_all(
        &mut self,
        node: NodeId,
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), ClusterError> {
        if !self.unplace(None, node, absent) {
            return Err(ClusterError::OnlyHolder);
        }
        self.unplace_named(node, absent)
    }

    /// Removes a node from the holders of a placement, and places its shards anew. Returns false if
    /// some shard would have no holder.
    pub(super) fn unplace(
        &mut self,
        name: Option<PlacementName>,
        node: NodeId,
        absent: &BTreeSet<NodeId>,
    ) -> bool {
        let epoch = self.epoch;
        let Some(placement) = self.placement_mut(name) else { return true };
        // If the node returns, it holds data like any other.
        placement.copies.weights.remove(&node);
        placement.earlier.weights.remove(&node);
        if !placement.contains(node) {
            return true;
        }
        let mut is_held = true;
        for holders in &mut placement.shards {
            is_held &= holders.remove(node, epoch);
        }
        if is_held {
            let copies = placement.copies.clone();
            self.move_shards(name, &copies, absent);
        }
        is_held
    }
}

// -- the choice of holders ------------------------------------------------------------------------

/// The share of a node with one shard and the weight 1. All weights divide it nearly without a
/// rest.
const SHARE: u64 = 1 << 32;

/// Returns the best holders of each shard: in distinct regions, and then in distinct zones, as far
/// as possible; then as even as the weights allow; then with as few moves as possible. An `absent`
/// node gets a new copy only if no other node can take it.
pub(super) fn best_placement(
    mut nodes: BTreeMap<&NodeId, &ClusterMember>,
    copies: &Copies,
    held: &[&BTreeSet<NodeId>],
    absent: &BTreeSet<NodeId>,
) -> Vec<BTreeSet<NodeId>> {
    nodes.retain(|node, _| copies.weight(**node) > 0);
    let mut load: BTreeMap<NodeId, u64> = nodes.keys().map(|node| (**node, 0)).collect();
    let mut placed = Vec::with_capacity(held.len());
    // The region of each copy, if it matters.
    let in_regions = copies.regions.iter().flat_map(|(region, count)| vec![Some(region); (*count).into()]);
    let mut regions: Vec<Option<&String>> = in_regions.collect();
    regions.resize(copies.count.into(), None);
    for held in held {
        let mut chosen = BTreeSet::new();
        for region in &regions {
            let is_there = |node: &NodeId| region.is_none_or(|region| nodes[node].site.region == *region);
            let others =
                nodes.keys().map(|node| **node).filter(|node| !chosen.contains(node) && is_there(node));
            let rank = |node: &NodeId| {
                let member = nodes[node];
                let alike = |is_alike: &dyn Fn(&ClusterMember) -> bool| {
                    chosen.iter().filter(|other| is_alike(nodes[*other])).count()
                };
                let in_region = alike(&|other| other.site.region == member.site.region);
                let in_zone = alike(&|other| other.site == member.site);
                let share = load[node] * SHARE / copies.weight(*node);
                let is_new = !held.contains(node);
                (is_new && absent.contains(node), in_region, in_zone, is_new, share, *node)
            };
            let Some(best) = others.min_by_key(rank) else { continue };
            chosen.insert(best);
            *load.entry(best).or_default() += 1;
        }
        placed.push(if chosen.is_empty() { (*held).clone() } else { chosen });
    }
    load.retain(|node, _| !absent.contains(node));
    let mut first_movable = FirstMovable::new();
    while let Some((shard, from, to)) = next_move(&nodes, copies, &load, &placed, &mut first_movable) {
        placed[shard].remove(&from);
        placed[shard].insert(to);
        *load.entry(from).or_default() -= 1;
        *load.entry(to).or_default() += 1;
        for ((from, to), first) in first_movable.iter_mut().filter(|(_, first)| **first > shard) {
            if can_move(&nodes, &placed[shard], *from, *to) {
                *first = shard;
            }
        }
    }
    placed
}

/// For two nodes, no shard before this one can move from the first node to the second. Without it,
/// each move would search all shards.
type FirstMovable = BTreeMap<(NodeId, NodeId), usize>;

/// Returns a copy that makes the placement more even if it moves: the shard and the two nodes.
fn next_move(
    nodes: &BTreeMap<&NodeId, &ClusterMember>,
    copies: &Copies,
    load: &BTreeMap<NodeId, u64>,
    placed: &[BTreeSet<NodeId>],
    first_movable: &mut FirstMovable,
) -> Option<(usize, NodeId, NodeId)> {
    let share = |node: &NodeId, load: u64| load * SHARE / copies.weight(*node);
    let mut pairs: Vec<(u64, NodeId, NodeId)> = Vec::new();
    for (from, from_load) in load {
        let from_share = share(from, *from_load);
        let is_near =
            |to: &NodeId| copies.regions.is_empty() || nodes[to].site.region == nodes[from].site.region;
        let lighter = load.iter().filter(|(to, load)| is_near(to) && share(to, *load + 1) < from_share);
        pairs.extend(lighter.map(|(to, load)| (from_share - share(to, *load), *from, *to)));
    }
    pairs.sort_unstable_by_key(|(difference, from, to)| (u64::MAX - difference, *from, *to));
    pairs.into_iter().find_map(|(_, from, to)| {
        let first = first_movable.entry((from, to)).or_default();
        let found = placed[*first..].iter().position(|holders| can_move(nodes, holders, from, to));
        *first = found.map_or(placed.len(), |at| *first + at);
        found.map(|_| (*first, from, to))
    })
}

/// True if a copy can move between two nodes without bringing the copies of its shard closer
/// together.
fn can_move(
    nodes: &BTreeMap<&NodeId, &ClusterMember>,
    holders: &BTreeSet<NodeId>,
    from: NodeId,
    to: NodeId,
) -> bool {
    let moved = || holders.iter().copied().filter(|node| *node != from).chain([to]);
    holders.contains(&from)
        && !holders.contains(&to)
        && spread(nodes, moved()) >= spread(nodes, holders.iter().copied())
}

/// Returns the number of regions and of zones in which some nodes lie.
fn spread(
    nodes: &BTreeMap<&NodeId, &ClusterMember>,
    holders: impl Iterator<Item = NodeId> + Clone,
) -> (usize, usize) {
    let sites = || holders.clone().map(|node| &nodes[&node].site);
    let regions: BTreeSet<_> = sites().map(|site| &site.region).collect();
    let zones: BTreeSet<_> = sites().map(|site| (&site.region, &site.zone)).collect();
    (regions.len(), zones.len())
}

//! The choice of homes. Nothing is elected: nodes that have heard the same announcements rank the
//! holders alike, by their fitness and then by a hash. One home for the whole cluster follows the
//! order of leaders before the hash.

use super::fitness::{Fitness, ReachedNode};
use super::view::HomeView;
use crate::base::id::{NodeId, ShardId};
use crate::base::name::ShardCount;
use crate::cluster::coordinator::{ClusterMap, Role};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The nodes that share a home: the node that runs the commands of their Redis clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HomeScope {
    /// A node that holds the data is its own home.
    Node,
    /// Each region has a home.
    Region,
    /// All regions have one home.
    Cluster,
}

/// The facts from which a node chooses homes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeRanking {
    /// The id of this node.
    pub own: NodeId,
    /// The region of this node.
    pub region: String,
    /// The nodes that share a home.
    pub scope: HomeScope,
    /// The number of shards.
    pub shards: ShardCount,
    /// The cluster map of this node.
    pub map: Arc<ClusterMap>,
    /// The other data nodes.
    pub reached: Vec<ReachedNode>,
    /// The regions of the connected data nodes, the nearest first.
    pub regions: Vec<String>,
    /// True if this node answers calls from its own data.
    pub is_ready: bool,
    /// True if the disk takes the writes of other nodes.
    pub has_room: bool,
    /// True if it does not, and this node has lacked writes of a rival for a while.
    pub is_stuck: bool,
    /// True if the syncs of the disk were slow lately, or if it has been full for a while.
    pub has_poor_disk: bool,
}

impl HomeRanking {
    /// Returns the fitness of this node before it catches up, from the one that it had. A node
    /// with a full disk falls behind, unless it is a home: that has the writes of its clients.
    pub fn fitness(&self, before: Fitness, was_home: bool) -> Fitness {
        match before {
            _ if !self.is_ready => Fitness::Off,
            _ if self.is_stuck && (!was_home || before <= Fitness::Behind) => Fitness::Stuck,
            _ if !self.has_room && !was_home => Fitness::Behind,
            _ => before.clamp(Fitness::Behind, self.fitness_max()),
        }
    }

    /// Returns the fitness of this node once it has caught up. The others rank only members.
    pub fn fitness_max(&self) -> Fitness {
        if !self.map.members.contains_key(&self.own) {
            Fitness::Behind
        } else if 2 * self.rivals().count() < self.rival_count() {
            Fitness::Minority
        } else if self.has_poor_disk {
            Fitness::Slow
        } else {
            Fitness::Current
        }
    }

    /// True if some rivals are not reached, and none of the others has caught up.
    pub fn may_miss_home(&self) -> bool {
        self.rivals().count() < self.rival_count()
            && self.rivals().all(|rival| rival.fitness <= Fitness::Behind)
    }

    /// True if another node would take the role of this one, if its disk were poor.
    pub fn has_deputy(&self) -> bool {
        self.scope != HomeScope::Node && self.rivals().any(|rival| rival.fitness == Fitness::Current)
    }

    /// Returns the reached nodes with which this node shares a home.
    pub fn rivals(&self) -> impl Iterator<Item = &ReachedNode> {
        self.reached.iter().filter(|node| self.is_rival(node.id))
    }

    /// Returns the reached nodes that may have been the home: the rivals, and removed nodes. Those
    /// are off as soon as they know of their removal.
    pub fn predecessors(&self) -> impl Iterator<Item = ReachedNode> {
        let removed = self.reached.iter().filter(|node| self.map.removed.contains_key(&node.id));
        self.rivals().copied().chain(removed.map(|node| ReachedNode { fitness: Fitness::Off, ..*node }))
    }

    /// Returns the homes, if this node has this fitness.
    pub fn view(&self, fitness: Fitness) -> HomeView {
        let mut nodes = self.reached.clone();
        nodes.retain(|node| self.map.members.contains_key(&node.id));
        nodes.push(ReachedNode { id: self.own, fitness, since_ms: None });
        nodes.retain(|node| node.fitness != Fitness::Off);
        let holders: Vec<_> = holders(&self.map, self.shards).collect();
        let of_shard = |holders: &&BTreeSet<NodeId>| {
            // Shards with other holders get other homes.
            let salt = holders.iter().fold(0, |salt, node| salt ^ node.0 as u64);
            self.rank(nodes.iter().copied().filter(|node| holders.contains(&node.id)).collect(), salt)
        };
        let shards = holders.iter().map(of_shard).collect();
        let holds_some = |node: &ReachedNode| holders.iter().any(|holders| holders.contains(&node.id));
        let has_near_holder = nodes.iter().any(|node| self.is_near(node) && holds_some(node));
        nodes.retain(|node| holders.iter().all(|holders| holders.contains(&node.id)));
        if self.scope != HomeScope::Cluster && has_near_holder && !nodes.iter().any(|node| self.is_near(node))
        {
            nodes.clear();
        }
        HomeView { whole: self.rank(nodes, 0), shards }
    }

    fn rank(&self, mut nodes: Vec<ReachedNode>, salt: u64) -> Vec<ReachedNode> {
        let has_node = |region: &&String| nodes.iter().any(|node| self.map.is_in_region(node.id, region));
        let has_near = nodes.iter().any(|node| self.is_near(node));
        let region = self.regions.iter().find(has_node).filter(|_| !has_near).unwrap_or(&self.region);
        nodes.sort_by_key(|node| {
            let is_own = node.id == self.own;
            let is_preferred = self.scope == HomeScope::Node && is_own && node.fitness > Fitness::Behind;
            let is_far =
                self.scope != HomeScope::Cluster && !is_own && !self.map.is_in_region(node.id, region);
            let place = (self.scope == HomeScope::Cluster).then(|| self.map.preference(node.id));
            (
                !is_preferred,
                is_far,
                Reverse(node.fitness),
                place,
                xxh3_64_with_seed(&node.id.0.to_le_bytes(), salt),
            )
        });
        nodes
    }

    fn is_near(&self, node: &ReachedNode) -> bool {
        node.id == self.own || self.map.is_in_region(node.id, &self.region)
    }

    fn is_rival(&self, node: NodeId) -> bool {
        self.map.members.get(&node).is_some_and(|member| {
            let shares_home = self.scope == HomeScope::Cluster || member.site.region == self.region;
            node != self.own && member.role == Role::Data && shares_home
        })
    }

    fn rival_count(&self) -> usize {
        self.map.members.keys().filter(|node| self.is_rival(**node)).count()
    }
}

/// Returns the holders of each shard but the system shard; nothing until the shards are placed.
pub fn holders(map: &ClusterMap, shards: ShardCount) -> impl Iterator<Item = &BTreeSet<NodeId>> {
    (0..shards.get()).map_while(|shard| map.holders(ShardId(shard))).map(|holders| &holders.nodes)
}

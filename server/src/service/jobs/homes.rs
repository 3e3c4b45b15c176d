//! The choice of homes. Nothing is elected: nodes that are connected to the same holders rank them
//! alike.

use crate::node::clock;
use crate::peers::ConnectedNode;
use crate::service::state::{HomeScope, Service};
use meridian_core::coordinator::ClusterMap;
use meridian_core::id::{NodeId, ShardId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum time after a peer has connected for which a home waits for its writes, in milliseconds.
const CATCH_UP_MS: u64 = 3_000;
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Service {
    /// Returns the other node that runs all jobs of this node's clients. Returns `None` if this
    /// node does, and for spread data.
    pub(crate) fn home(&self) -> Option<NodeId> {
        self.homes(None).first().copied().filter(|home| *home != self.peers.own())
    }

    /// Returns the name of the node that runs all jobs; an empty one if there is none.
    pub(crate) fn home_name(&self) -> String {
        let home = self.homes(None).first().copied();
        self.peers.names(|view| Some(view.member.node()) == home)
    }

    /// Returns the connected nodes that hold a shard, or all shards, in the order in which to ask
    /// them. Without a shard it returns none if jobs must be divided.
    pub(super) fn homes(&self, shard: Option<ShardId>) -> Vec<NodeId> {
        let Some(map) = self.node.membership().map() else { return Vec::new() };
        let own = self.peers.own();
        let scope = self.state.home_scope;
        let mut nodes: Vec<NodeId> = self.peers.connected().into_iter().map(|node| node.id).collect();
        nodes.retain(|node| map.members.contains_key(node));
        nodes.extend((!self.forwards()).then_some(own));
        let is_near = |node: &NodeId| *node == own || map.is_in_region(*node, &self.state.region);
        let mut salt = 0;
        if let Some(holders) = shard.and_then(|shard| map.holders(shard)) {
            nodes.retain(|node| holders.nodes.contains(node));
            // Shards with other holders get other homes.
            salt = holders.nodes.iter().fold(0, |salt, node| salt ^ node.0 as u64);
        } else if map.placement.is_some() {
            let holds_some = |node: &NodeId| self.holders(&map).any(|holders| holders.contains(node));
            let has_near_holder = nodes.iter().any(|node| is_near(node) && holds_some(node));
            nodes.retain(|node| self.holders(&map).all(|holders| holders.contains(node)));
            if scope != HomeScope::Cluster && has_near_holder && !nodes.iter().any(is_near) {
                return Vec::new();
            }
        }
        if nodes.len() > 1 {
            let region = if nodes.iter().any(is_near) {
                &self.state.region
            } else {
                self.nearest_region(&map, &nodes)
            };
            nodes.sort_by_key(|node| {
                let is_preferred = scope == HomeScope::Node && *node == own;
                let is_far = scope != HomeScope::Cluster && *node != own && !map.is_in_region(*node, region);
                (!is_preferred, is_far, xxh3_64_with_seed(&node.0.to_le_bytes(), salt))
            });
        }
        nodes
    }

    /// Returns those of `homes` that answer this node, and would take the place of `home`.
    pub(super) fn rivals(&self, home: NodeId, homes: &[NodeId]) -> Vec<NodeId> {
        let Some(map) = self.node.membership().map() else { return Vec::new() };
        let region = |node| map.members.get(&node).map(|member| &member.site.region);
        let is_rival = |node: NodeId| {
            node != home && (self.state.home_scope == HomeScope::Cluster || region(node) == region(home))
        };
        // The home reaches this node.
        if homes.contains(&self.peers.own()) && is_rival(self.peers.own()) {
            return Vec::new();
        }
        let answering = self.peers.connected().into_iter().filter(|node| !node.is_silent).map(|node| node.id);
        answering.filter(|node| homes.contains(node) && is_rival(*node)).collect()
    }

    /// Returns the holders of each shard but the system shard; nothing until the shards are placed.
    pub(super) fn holders<'a>(
        &self,
        map: &'a ClusterMap,
    ) -> impl Iterator<Item = &'a BTreeSet<NodeId>> + use<'a> {
        (0..self.shards.get()).map_while(|shard| map.holders(ShardId(shard))).map(|holders| &holders.nodes)
    }

    fn nearest_region<'a>(&self, map: &'a ClusterMap, nodes: &[NodeId]) -> &'a str {
        let nearest = self.data_nodes().into_iter().find(|node| nodes.contains(&node.id));
        nearest.and_then(|node| map.members.get(&node.id)).map_or("", |member| &member.site.region)
    }

    /// Waits until this node has the writes of peers that have just connected. One of them may have
    /// been the home while this node was away.
    pub(super) async fn catch_up_as_home(&self) {
        while self.lacks_writes_of_new_peer() {
            sleep(CATCH_UP_CHECK_INTERVAL).await;
        }
    }

    fn lacks_writes_of_new_peer(&self) -> bool {
        let membership = self.node.membership();
        self.peers.connected().into_iter().any(|ConnectedNode { id: peer, since_ms, .. }| {
            let now_ms = clock::mono_ms();
            let may_be_home = || {
                self.state.home_scope == HomeScope::Cluster
                    || membership.map().is_some_and(|map| map.is_in_region(peer, &self.state.region))
            };
            let is_covered = || {
                let behind_ms = membership.behind_ms(self.peers.own(), peer, now_ms);
                behind_ms.is_some_and(|behind_ms| behind_ms <= now_ms - since_ms)
            };
            now_ms < since_ms + CATCH_UP_MS && may_be_home() && !is_covered()
        })
    }
}

//! The promises of the choice of homes, on random clusters.

use super::*;
use crate::base::id::{NodeId, OriginId};
use crate::base::name::ShardCount;
use crate::cluster::coordinator::{
    ClusterMap, ClusterMember, Copies, Holders, LeaderEntry, Lineage, Placement, Role, Site, VoterId,
};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

const REGIONS: [&str; 3] = ["eu", "us", "asia"];
const SHARDS: usize = 4;

#[derive(Clone, Debug)]
struct TestCluster {
    map: Arc<ClusterMap>,
    scope: HomeScope,
    /// All nodes, with the fitness that each has announced.
    nodes: Vec<ReachedNode>,
}

impl TestCluster {
    /// Returns the facts of a node. It hears of the nodes in `cut` only through a third one.
    fn ranking(&self, own: NodeId, cut: &[NodeId]) -> HomeRanking {
        let mut reached = self.nodes.clone();
        reached.retain(|node| node.id != own);
        for node in reached.iter_mut().filter(|node| cut.contains(&node.id)) {
            node.since_ms = None;
        }
        // The order in which a node has heard of the others must not matter.
        let turn = own.0 as usize % reached.len();
        reached.rotate_left(turn);
        HomeRanking {
            own,
            region: self.map.members[&own].site.region.clone(),
            scope: self.scope,
            shards: ShardCount::new(SHARDS as _).unwrap(),
            map: self.map.clone(),
            reached,
            regions: REGIONS.map(Into::into).into(),
            is_ready: true,
            has_room: true,
            is_stuck: false,
            has_poor_disk: false,
        }
    }

    /// Returns the home for whole jobs, and those of the shards, as a node sees them.
    fn homes(&self, node: &ReachedNode, cut: &[NodeId]) -> Vec<Option<NodeId>> {
        let view = self.ranking(node.id, cut).view(node.fitness);
        [&view.whole].into_iter().chain(&view.shards).map(|nodes| Some(nodes.first()?.id)).collect()
    }

    fn share_a_home(&self, one: NodeId, other: NodeId) -> bool {
        self.scope == HomeScope::Cluster || self.map.members[&one].site == self.map.members[&other].site
    }
}

/// Returns clusters of three to seven data nodes. Some have spread data or a named leader.
fn clusters() -> impl Strategy<Value = TestCluster> {
    let fitness =
        prop_oneof![Just(Fitness::Current), (0..6_u8).prop_map(|it| Fitness::from_byte(it).unwrap())];
    let nodes = vec((any::<u128>(), select(&REGIONS[..]), fitness), 3..8);
    let holders = prop::option::of(vec(vec(any::<Index>(), 1..5), SHARDS));
    let scope = select(&[HomeScope::Region, HomeScope::Cluster][..]);
    (nodes, holders, prop::option::of(any::<Index>()), scope).prop_map(|(drawn, holders, leader, scope)| {
        // The low byte keeps the ids apart while a failure shrinks.
        let id = |at: usize| NodeId(drawn[at].0 << 8 | at as u128);
        let member = |at: usize| ClusterMember {
            voter_id: VoterId { run: OriginId(at as u64), number: 0 },
            is_voter: false,
            joined: 0,
            site: Site { region: drawn[at].1.into(), zone: "".into() },
            role: Role::Data,
            is_witness: false,
        };
        let lineage = Lineage { founded_ms: 0, founder: OriginId(0), recoveries: 0, recoverer: OriginId(0) };
        let mut map = ClusterMap::founded(lineage, id(0), member(0));
        map.members = (0..drawn.len()).map(|at| (id(at), member(at))).collect();
        let pick = |index: &Index| id(index.index(drawn.len()));
        map.leaders.extend(leader.map(|leader| LeaderEntry::Node(pick(&leader))));
        let of_shard =
            |nodes: &Vec<_>| Holders { nodes: nodes.iter().map(pick).collect(), ..Holders::default() };
        map.placement = holders.map(|holders| Placement {
            copies: Copies::anywhere(1),
            earlier: Copies::anywhere(1),
            shards: holders.iter().map(of_shard).collect(),
        });
        let node = |at: usize| ReachedNode { id: id(at), fitness: drawn[at].2, since_ms: Some(1) };
        TestCluster { map: Arc::new(map), scope, nodes: (0..drawn.len()).map(node).collect() }
    })
}

proptest! {
    #[test]
    fn nodes_that_have_heard_the_same_choose_the_same_homes(cluster in clusters()) {
        for one in &cluster.nodes {
            for other in cluster.nodes.iter().filter(|other| cluster.share_a_home(one.id, other.id)) {
                prop_assert_eq!(cluster.homes(one, &[]), cluster.homes(other, &[]));
            }
        }
    }

    #[test]
    fn one_cut_link_changes_no_home_and_holds_up_none(cluster in clusters()) {
        for node in &cluster.nodes {
            let before = cluster.ranking(node.id, &[]);
            for other in &cluster.nodes {
                prop_assert_eq!(cluster.homes(node, &[other.id]), cluster.homes(node, &[]));
                let after = cluster.ranking(node.id, &[other.id]);
                prop_assert_eq!(after.fitness_max(), before.fitness_max());
                prop_assert_eq!(Takeover::needed(&after, &before, node.fitness, false), None);
            }
        }
    }

    #[test]
    fn the_home_of_a_shard_is_its_fittest_holder_nearby(cluster in clusters()) {
        let everyone: BTreeSet<NodeId> = cluster.map.members.keys().copied().collect();
        for node in &cluster.nodes {
            let homes = cluster.homes(node, &[]);
            let duties: Vec<_> = match &cluster.map.placement {
                None => [(homes[0], &everyone)].into(),
                Some(spread) => homes[1..].iter().copied().zip(spread.shards.iter().map(|it| &it.nodes)).collect(),
            };
            for (home, holders) in duties {
                let runs = |it: &&ReachedNode| holders.contains(&it.id) && it.fitness != Fitness::Off;
                let running = || cluster.nodes.iter().filter(runs);
                let home = running().find(|it| Some(it.id) == home);
                prop_assert_eq!(home.is_some(), running().count() > 0);
                for near in running().filter(|it| cluster.share_a_home(node.id, it.id)) {
                    let home = home.unwrap();
                    prop_assert!(cluster.share_a_home(node.id, home.id) && home.fitness >= near.fitness);
                }
            }
        }
    }

    #[test]
    fn a_home_waits_for_a_rival_that_returns_and_may_have_served(cluster in clusters()) {
        for node in &cluster.nodes {
            let now = cluster.ranking(node.id, &[]);
            prop_assert_eq!(Takeover::needed(&now, &now, node.fitness, true), Some(Takeover::Succession));
            for rival in now.rivals().filter(|rival| rival.fitness >= Fitness::Minority) {
                let mut earlier = now.clone();
                earlier.reached.retain(|other| other.id != rival.id);
                prop_assert!(Takeover::needed(&now, &earlier, node.fitness, false).is_some());
            }
        }
    }
}

//! Members that are not connected: gateways leave, and data nodes get no new duties.

use super::*;

impl World {
    pub(super) fn disconnect(&mut self, lost: usize) {
        self.cut.insert(lost);
        for other in (0..self.seats.len()).filter(|other| *other != lost) {
            self.act(other, |coordinator, _| coordinator.peer_down(id(lost)));
            self.act(lost, |coordinator, _| coordinator.peer_down(id(other)));
        }
    }

    fn voters(&self, at: usize) -> Vec<NodeId> {
        self.map(at).voters().map(|(node, _)| node).collect()
    }
}

#[test]
fn gateways_leave_and_return_by_themselves() {
    let mut world = World::with_gateways(3, 2, 1, Planted::default());
    world.calm(10_000);
    world.disconnect(3);
    world.calm(70_000);
    assert_eq!(world.map(0).members.len(), 4, "the absent gateway is dropped");
    let request = world.command(4, ClusterCommand::Leave { node: id(4) });
    world.calm(2_000);
    assert!(world.answers[&request].is_ok());
    let map = world.map(0);
    assert_eq!((map.members.len(), map.removed.len(), map.rank), (3, 0, 0));
    assert_eq!(map.after(&ClusterCommand::Leave { node: id(1) }), Ok(None), "a data node stays");
    world.cut.clear();
    world.connect(3);
    world.restart(4, world.seats[4].storage.clone(), 4);
    world.calm(2_000);
    assert!(world.all_agree());
    world.disconnect(3);
    world.calm(50_000);
    assert_eq!(world.map(0).members.len(), 5, "the grace begins anew");
}

#[test]
fn a_gateway_gives_up_its_vote() {
    let mut world = World::with_gateways(3, 1, 2, Planted::default());
    world.calm(10_000);
    world.disconnect(2);
    // In a map of format 8, the gateway has taken the place of the absent voter.
    let map = world.map(0).with_voter(id(3), true).with_voter(id(2), false);
    for Seat { coordinator, .. } in &mut world.seats {
        coordinator.durable.map = map.clone();
        coordinator.durable.accepted = map.clone();
    }
    assert_eq!(world.voters(0), [0, 1, 3].map(id));
    world.calm(5_000);
    assert_eq!(world.voters(0), [0, 1].map(id));
    world.disconnect(1);
    world.act(3, recover);
    world.calm(5_000);
    assert_eq!(world.voters(0), [id(0)], "also after a recovery on the gateway");
}

#[test]
fn a_removal_gives_shards_and_votes_to_nodes_that_answer() {
    let mut world = World::new(5, 3, Planted::default());
    world.calm(10_000);
    let if_epoch = world.map(1).epoch;
    world.command(1, ClusterCommand::Place { copies: Copies::anywhere(3), shards: shards(), if_epoch });
    world.calm(5_000);
    let held = |map: &ClusterMap| -> Vec<bool> {
        shards().shards().filter_map(|shard| Some(map.holders(shard)?.contains(id(3)))).collect()
    };
    let before = held(world.map(1));
    assert!(before.contains(&false));
    // These two are a region.
    world.disconnect(0);
    world.disconnect(3);
    world.calm(4_000);
    world.command(1, ClusterCommand::Remove { node: id(0), if_epoch });
    world.calm(2_000);
    let map = world.map(1);
    assert_eq!(world.voters(1), [1, 2, 4].map(id));
    assert_eq!(held(map), before);
    let placement = map.placement.as_ref().expect("the shards are placed");
    assert!(placement.shards.iter().all(|holders| holders.nodes.len() == 3));
}

#[test]
fn a_new_leader_does_not_count_on_the_one_that_has_died() {
    let mut world = World::new(3, 4, Planted::default());
    world.calm(10_000);
    let dead = world.leader().expect("a leader");
    world.disconnect(dead);
    let others = [1, 2].map(|step| (dead + step) % 3);
    let leads = |world: &World| others.into_iter().find(|at| world.seats[*at].coordinator.leads().is_some());
    let elected = (0..1_000).find_map(|_| {
        world.calm(TICK_MS);
        leads(&world)
    });
    let (leader, if_epoch) = (elected.expect("a new leader"), world.map(others[0]).epoch);
    let request = world.command(leader, ClusterCommand::Remove { node: id(3 - dead - leader), if_epoch });
    world.calm(20_000);
    assert!(world.answers[&request].is_err());
    assert_eq!(leads(&world), Some(leader));
    assert_eq!(world.seats[leader].coordinator.durable.accepted.members.len(), 3);
}

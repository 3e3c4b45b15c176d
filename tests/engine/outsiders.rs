//! Nodes that have data and are no members: removed ones, and those of another cluster.

use crate::queue_homes::pass;
use meridian_core::coordinator::{ClusterCommand, CoordinatorConfig};
use meridian_core::id::RequestId;
use meridian_core::node::{Config, Input, Node};
use meridian_core::replica::write::Write;
use meridian_core::storage::MemStorage;
use meridian_tests::lab::{Lab, config, increment, node_id};

/// Returns nodes with coordinators that have formed a cluster.
fn cluster(count: usize) -> Lab {
    let mut lab = Lab::new(count);
    (0..count).for_each(|at| start_empty(&mut lab, at));
    (0..count).for_each(|at| lab.meet(at));
    pass(&mut lab, 20_000, &[]);
    lab
}

/// Starts a node on a new disk, without connections.
fn start_empty(lab: &mut Lab, at: usize) {
    let origin = lab.fresh_origin();
    let (node, started_ms) = (node_id(at), lab.now_ms + at as u64);
    let own = CoordinatorConfig { node, disk: origin.0, started_ms, ..CoordinatorConfig::default() };
    let member = &mut lab.members[at];
    member.disk = MemStorage::default();
    member.node = Node::open(Config { coordinator: Some(own), ..config() }, &member.disk, origin)
        .expect("an empty disk");
}

fn cut_off(lab: &mut Lab, at: usize) {
    for peer in (0..lab.members.len()).filter(|peer| *peer != at) {
        lab.step(at, Input::PeerDown(node_id(peer)));
        lab.step(peer, Input::PeerDown(node_id(at)));
    }
}

#[test]
fn a_removed_node_keeps_its_increments_if_it_is_added_before_it_is_back() {
    let lab = &mut cluster(3);
    lab.write(2, "hits", increment(5));
    lab.exchange();
    cut_off(lab, 2);
    lab.write(0, "hits", Write::Delete);
    lab.write(2, "hits", increment(3));
    let (node, if_epoch) = (node_id(2), 1_000);
    for command in [ClusterCommand::Remove { node, if_epoch }, ClusterCommand::Allow { node, if_epoch }] {
        lab.step(0, Input::Command { id: RequestId(1), command });
        pass(lab, 20_000, &[2]);
    }
    let map = lab.members[0].node.map().expect("a map");
    assert_eq!((map.members.len(), map.removed.len()), (2, 0));
    (0..2).for_each(|peer| lab.reconnect(2, peer));
    pass(lab, 20_000, &[]);
    lab.reads("hits", ["3"; 3]);

    lab.write(0, "hits", Write::Delete);
    pass(lab, 20_000, &[]);
    assert_eq!(lab.content(0), [], "no purge waits for a node that is back");
}

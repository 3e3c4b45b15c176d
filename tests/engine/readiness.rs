//! The wait of a node after its start. The simulator compares its end with what the peers have.

use crate::strong::{Nodes, config};
use meridian_core::base::id::{NodeId, OriginId, ShardId};
use meridian_core::message::Message;
use meridian_core::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use meridian_core::node::{Input, Lack, Node};
use meridian_core::strong::StrongLimits;

/// The node that has started.
const STARTED: usize = 2;

/// Returns three nodes. One has just started and met the others, and has no answer from them yet.
fn just_started() -> Nodes {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    let (node, disk) = &mut nodes.nodes[STARTED];
    *node = Node::open(config(STARTED, StrongLimits::default()), disk, OriginId(9)).expect("the disk opens");
    nodes.silent = Some(STARTED);
    for peer in 0..STARTED {
        nodes.give(STARTED, Input::PeerUp(NodeId(peer as u128)));
        nodes.give(peer, Input::PeerUp(NodeId(STARTED as u128)));
    }
    nodes.pass(100);
    assert!(!is_ready(&nodes));
    nodes
}

fn is_ready(nodes: &Nodes) -> bool {
    nodes.nodes[STARTED].0.lack().is_none()
}

#[test]
fn a_node_does_not_wait_for_silent_peers() {
    let mut nodes = just_started();
    nodes.pass(4_500);
    assert!(!is_ready(&nodes));
    nodes.pass(1_000);
    assert!(is_ready(&nodes));
}

#[test]
fn a_node_waits_until_it_can_support_a_home_or_a_candidate() {
    for is_home in [true, false] {
        let mut nodes = just_started();
        nodes.silent = None;
        let request = PromiseRequest {
            run: OriginId(1),
            asked_ms: nodes.now_ms,
            holders_since: 0,
            majority_since: 0,
            deltas: 0,
            is_home,
            lacks_room: false,
            has_rounds: true,
        };
        let message =
            Message::Promise(PromiseMessage { shard: ShardId(0), request, content: PromiseContent::Ask });
        nodes.give(STARTED, Input::Message { from: NodeId(0), message });
        nodes.pass(1_500);
        assert_eq!(nodes.nodes[STARTED].0.lack(), Some(Lack::Promises), "a home: {is_home}");
        nodes.pass(2_000);
        assert!(is_ready(&nodes));
    }
}

#[test]
fn a_pause_of_the_node_itself_does_not_end_its_wait() {
    for loses_connections in [false, true] {
        let mut nodes = just_started();
        nodes.now_ms += 15_000;
        let peers = || (0..STARTED).map(|peer| NodeId(peer as u128));
        peers().filter(|_| loses_connections).for_each(|peer| nodes.give(STARTED, Input::PeerDown(peer)));
        nodes.pass(1_000);
        assert!(!is_ready(&nodes), "connections lost: {loses_connections}");
        nodes.silent = None;
        peers().for_each(|peer| nodes.give(STARTED, Input::PeerUp(peer)));
        nodes.pass(3_000);
        assert!(is_ready(&nodes), "connections lost: {loses_connections}");
    }
}

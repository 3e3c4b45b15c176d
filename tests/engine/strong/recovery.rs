//! Damaged copies of the strong store, and recoveries.

use super::*;

#[test]
fn a_leader_with_a_damaged_row_resigns_and_fetches_a_copy() {
    let mut nodes = Nodes::start(3, StrongLimits { part_bytes_max: 1, ..StrongLimits::default() });
    ["first", "second"].into_iter().for_each(|key| drop(nodes.ask(put(key, 5, None)).unwrap()));
    let damaged = nodes.leader();
    nodes.damage(damaged, "first");
    let read = nodes.send(StrongCall { timeout_ms: 4_000, ..call("first", KeyAction::Get) });
    nodes.pass(4_000);
    assert!(matches!(nodes.answers.remove(&read).unwrap().result.map(only), Ok(KeyOutcome::Found(_))));
    assert_eq!(
        nodes.copy(damaged).get(&bucket(), &Key::new(b"first").unwrap()).unwrap().unwrap().value,
        value(5)
    );
}

#[test]
fn the_only_copy_is_recovered_without_its_damaged_row() {
    let mut nodes = Nodes::start(1, StrongLimits::default());
    let puts = ["first", "second"]
        .map(|key| operation(key, Precondition::None, KeyAction::Put { value: value(5), lease: None }));
    nodes.ask(StrongCall::of(StrongRequest::Transaction(puts.into()))).unwrap();
    nodes.damage(0, "first");
    let read = nodes.send(call("first", KeyAction::Get));
    nodes.pass(2_000);
    assert_eq!(nodes.answers.remove(&read).unwrap().result, Err(StrongError::NoMajority));
    nodes.give(0, Input::Recover { id: RequestId(0), accepts_strong_loss: true });
    nodes.pass(100);
    assert_eq!((nodes.read("first"), nodes.read("second")), (None, Some(value(5).bytes)));
}

#[test]
fn a_recovery_keeps_a_lease_whose_renewal_it_has_lost() {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    let lease = nodes.grant();
    nodes.ask(lock(lease)).unwrap();
    nodes.pass(45_000);
    let checkpointed = nodes.nodes[2].1.clone();
    nodes.ask(StrongCall::of(StrongRequest::Renew(lease))).unwrap();
    let node = Node::open(config(2, StrongLimits::default()), &checkpointed, OriginId(9)).unwrap();
    (nodes.nodes, nodes.silent) = (vec![(node, checkpointed)], Some(0));
    nodes.pass(5_000);
    nodes.give(0, Input::Recover { id: RequestId(0), accepts_strong_loss: true });
    nodes.pass(54_000);
    assert!(nodes.read("lock").is_some(), "the holder relies on 60 s");
    nodes.pass(7_000);
    assert!(nodes.read("lock").is_none());
}

#[test]
fn a_recovery_mends_the_queue_when_all_copies_are_damaged() {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    nodes.ask(call("jobs", KeyAction::Push(value(5)))).unwrap();
    // The row that says that the item is ready ends with the queue and the item's number.
    let ready = "jobs\0\0\0\0\0\0\0\x01";
    let mut errors = Vec::new();
    for at in 0..3 {
        nodes.damage(at, ready);
        let row =
            nodes.nodes[at].1.rows(Space::Meta).find(|(row, _)| row.ends_with(ready.as_bytes())).unwrap();
        let error = StorageError::Corrupt { space: Space::Meta, key: row.0.to_vec(), why: "wrong checksum" };
        errors.push(error);
    }
    for (at, error) in errors.into_iter().enumerate() {
        nodes.give(at, Input::StrongDamaged { error });
    }
    nodes.pass(3_000);
    nodes.give(2, Input::Recover { id: RequestId(0), accepts_strong_loss: true });
    nodes.pass(3_000);
    let lease = nodes.grant();
    assert!(matches!(nodes.ask(call("jobs", KeyAction::Take(lease))).map(only), Ok(KeyOutcome::Taken(..))));
}

#[test]
fn a_damaged_copy_is_not_replaced_by_an_older_one() {
    let mut nodes = Nodes::start(2, StrongLimits::default());
    let voter = nodes.leader();
    nodes.give(1 - voter, Input::Room(Room::None));
    ["first", "second", "third"].into_iter().for_each(|key| drop(nodes.ask(put(key, 5, None)).unwrap()));
    nodes.give(voter, Input::PeerDown(NodeId(1 - voter as u128)));
    nodes.damage(voter, "first");
    nodes.give(voter, Input::Strong { id: RequestId(0), call: call("first", KeyAction::Get) });
    nodes.give(voter, Input::PeerUp(NodeId(1 - voter as u128)));
    nodes.pass(3_000);
    assert!(nodes.nodes[voter].0.strong_state().is_damaged);
    assert_eq!((nodes.copy(voter).revision(), nodes.copy(1 - voter).revision()), (3, 0));
}

#[test]
fn a_voter_with_a_full_disk_helps_to_admit_a_replaced_one() {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    nodes.ask(put("a", 1, None)).unwrap();
    nodes.give(1, Input::Room(Room::Low));
    nodes.pass(3_000);
    nodes.ask(put("b", 1, None)).unwrap();
    let disk = MemStorage::default();
    nodes.nodes[0] = (Node::open(config(0, StrongLimits::default()), &disk, OriginId(9)).unwrap(), disk);
    for peer in 1..3 {
        nodes.give(peer, Input::PeerDown(NodeId(0)));
        nodes.give(peer, Input::PeerUp(NodeId(0)));
        nodes.give(0, Input::PeerUp(NodeId(peer as u128)));
    }
    nodes.pass(10_000);
    nodes.grant();
    nodes.ask(put("c", 1, None)).unwrap();
    assert!(nodes.read("b").is_some());
    assert_eq!(nodes.copy(0).revision(), nodes.copy(2).revision());
}

#[test]
fn a_voter_with_a_full_disk_grants_leases_while_another_one_is_away() {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    nodes.give(1, Input::Room(Room::Low));
    nodes.pass(3_000);
    nodes.ask(put("a", 1, None)).unwrap();
    nodes.silent = Some(0);
    for peer in 1..3 {
        nodes.give(peer, Input::PeerDown(NodeId(0)));
        nodes.give(0, Input::PeerDown(NodeId(peer as u128)));
    }
    nodes.pass(10_000);
    nodes.grant();
    assert!(nodes.read("a").is_some());
    assert_eq!(nodes.ask(put("b", 1, None)), Err(StrongError::DiskFull));
}

#[test]
fn a_slow_leader_stays_until_most_disks_are_faster() {
    let mut nodes = Nodes::start(3, StrongLimits::default());
    let slow = nodes.leader();
    for others_ms in [400, 0] {
        (0..3).filter(|at| *at != slow).for_each(|at| nodes.give(at, Input::SlowSyncs(others_ms)));
        nodes.pass(2_000);
        nodes.give(slow, Input::SlowSyncs(400));
        nodes.pass(5_000);
        assert_eq!(nodes.leader() == slow, others_ms > 0);
        nodes.ask(put("a", 1, None)).unwrap();
    }
}

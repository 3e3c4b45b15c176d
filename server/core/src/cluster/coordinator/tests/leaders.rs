//! Named leaders: the turns after a failure, and a primary that keeps failing.

use super::*;

/// Returns three nodes of which the last is named first, and the second next.
fn named() -> World {
    let mut world = World::new(3, 1, Planted::default());
    world.calm(10_000);
    let order = ClusterCommand::Leaders([2, 1].map(|at| LeaderEntry::Node(id(at))).into());
    world.command(0, order);
    world.calm(31_000);
    assert!(world.seats[2].coordinator.leads().is_some());
    world
}

fn fail(world: &mut World, at: usize) {
    world.disconnect(at);
    world.calm(3_000);
}

fn restart(world: &mut World, at: usize) {
    world.cut.clear();
    world.restart(at, world.seats[at].storage.clone(), world.seats[at].disk);
}

#[test]
fn the_next_entry_takes_over_and_the_first_returns_after_half_a_minute() {
    let mut world = named();
    for wait_ms in [30_000, 60_000] {
        fail(&mut world, 2);
        assert!(world.seats[1].coordinator.leads().is_some());
        restart(&mut world, 2);
        world.calm(wait_ms - 1_000);
        assert!(world.seats[1].coordinator.leads().is_some());
        world.calm(2_000);
        assert!(world.seats[2].coordinator.leads().is_some());
    }
}

#[test]
fn a_primary_that_keeps_failing_gets_few_handovers() {
    let mut world = named();
    let mut handovers = 0;
    for _ in 0..90 {
        fail(&mut world, 2);
        restart(&mut world, 2);
        world.calm(37_000);
        handovers += usize::from(world.seats[2].coordinator.leads().is_some());
    }
    assert!((1..=8).contains(&handovers), "{handovers} in an hour");
}

#[test]
fn a_slow_leader_resigns_although_its_work_never_ends() {
    let mut world = World::new(3, 1, Planted::default());
    world.calm(10_000);
    let slow = world.leader().expect("a leader");
    let coordinator = &mut world.seats[slow].coordinator;
    (coordinator.copies.is_outpaced, coordinator.copies.has_work) = (true, true);
    let patience_ms = 2 * coordinator.election_ms();
    world.calm(patience_ms + 3 * TICK_MS);
    assert!(world.leader().is_some_and(|leader| leader != slow));
}

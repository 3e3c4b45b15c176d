//! Disks that are replaced or damaged during a move.

use crate::outsiders::{cluster_with, cut_off, place, start_empty};
use crate::queue_homes::{pass, pass_losing};
use meridian_core::base::id::RequestId;
use meridian_core::cluster::coordinator::{ClusterCommand, Copies};
use meridian_core::message::Message;
use meridian_core::node::{Config, Input};
use meridian_core::store::storage::Space;
use meridian_tests::lab::{Lab, SHARD, add, config, node_id, put};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const NODES: usize = 4;

fn held_by(nodes: &[usize]) -> Copies {
    let weights = (0..NODES).filter(|at| !nodes.contains(at)).map(|at| (node_id(at), 0)).collect();
    Copies { weights, ..Copies::anywhere(nodes.len() as u8) }
}

/// Starts a node on an empty disk, with a new speed for moves.
fn replace_disk(lab: &mut Lab, at: usize, move_bytes_per_s: u64) {
    cut_off(lab, at);
    lab.take_messages(at);
    (lab.config.joins, lab.config.move_bytes_per_s) = (true, move_bytes_per_s);
    start_empty(lab, at);
    (0..NODES).filter(|peer| *peer != at).for_each(|peer| lab.reconnect(at, peer));
}

fn run(mut lab: Lab, seed: u64) {
    let (lab, rng) = (&mut lab, &mut ChaCha8Rng::seed_from_u64(seed));
    let written = lab.replica(0).vector().clone();
    let targets: &[usize] = [&[1, 2][..], &[2, 3], &[1, 2, 3]][rng.random_range(0..3)];
    let command =
        ClusterCommand::Place { copies: held_by(targets), shards: config().shards, if_epoch: 1_000 };
    lab.step(0, Input::Command { id: RequestId(2), command });
    pass(lab, 500, &[]);
    // A tenth of a second, in which one node may get no data.
    let tick = |lab: &mut Lab, starved: Option<usize>| {
        pass_losing(lab, 100, |_, to, message| {
            Some(to) == starved && matches!(message, Message::Missing { .. } | Message::Answer { .. })
        });
        for (at, member) in lab.members.iter().enumerate() {
            // Requests go by the map. `serves` stays true for those that are under way.
            let is_asked = member.node.map().is_some_and(|map| map.assigns(node_id(at), "", SHARD));
            let answers = is_asked && member.node.lack().is_none() && member.node.serves(SHARD);
            assert!(
                !answers || lab.replica(at).vector().includes(&written),
                "seed {seed}: node {at} lacks keys"
            );
        }
    };
    for _ in 0..8 {
        let (at, starved_ticks) = (rng.random_range(0..NODES), rng.random_range(0..20));
        replace_disk(lab, at, [200, 1_000, 100_000][rng.random_range(0..3)]);
        let is_ready = (0..600).any(|ticks| {
            tick(lab, (ticks < starved_ticks).then_some(at));
            if lab.members[at].node.has_lost_disk() {
                lab.step(at, Input::Joined);
            }
            lab.members[at].node.lack().is_none()
        });
        assert!(is_ready, "seed {seed}: node {at} waits for {:?}", lab.members[at].node.lack());
        (0..rng.random_range(0..30)).for_each(|_| tick(lab, None));
    }
    let has_moved = (0..2_000).any(|_| {
        tick(lab, None);
        (0..NODES).all(|at| lab.members[at].node.serves(SHARD) == targets.contains(&at))
    });
    assert!(has_moved, "seed {seed}: the move does not end");
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_ready_node_has_all_keys_that_it_serves_and_the_move_ends() {
    let mut lab = cluster_with(NODES, Config { pull_bytes_max: 500, move_bytes_per_s: 500, ..config() });
    lab.step_ms = 0;
    place(&mut lab, 0, held_by(&[0, 1]));
    for key in 0..50 {
        lab.write(0, &key.to_string(), put(&"x".repeat(100)));
    }
    pass(&mut lab, 2_000, &[]);
    (0..100).for_each(|seed| run(lab.clone(), seed));
}

#[test]
fn a_former_holder_rebuilds_a_damaged_copy_and_hands_it_over() {
    let lab = &mut cluster_with(2, Config { log_keep_bytes: 200, log_bytes_max: 500, ..config() });
    for member in 0..50 {
        lab.write(0, "k", add(&[&member.to_string()]));
    }
    pass(lab, 20_000, &[]);
    assert!(!lab.replica(0).low().is_empty(), "the log alone must not be enough");
    lab.damage_cell(0);
    lab.step(0, Input::Check { shard: SHARD });
    place(lab, 1, Copies { weights: [(node_id(0), 0)].into(), ..Copies::anywhere(1) });
    lab.reconnect(0, 1);
    pass(lab, 2_000, &[]);
    assert!(lab.replica(0).is_out_of_service() && !lab.members[0].node.holds(SHARD));

    let origin = lab.fresh_origin();
    lab.step(0, Input::Rebuild { shard: SHARD, origin });
    pass(lab, 5_000, &[]);
    assert!(!lab.replica(0).is_out_of_service(), "the copy stays damaged");
    assert_eq!([0, 1].map(|at| lab.rows(at, Space::Cell).is_empty()), [true, false]);
}

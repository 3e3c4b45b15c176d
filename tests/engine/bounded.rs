//! Bounded counters: who may sell, and how rights move. The simulator checks them under faults.

use crate::queue_homes::pass;
use crate::wipes::restart;
use meridian_core::causal::cell::Type;
use meridian_core::node::{Input, Members, Reply};
use meridian_core::replica::write::Write;
use meridian_core::store::storage::Space;
use meridian_core::types::Refusal;
use meridian_tests::lab::{Lab, increment, node_id, write_of};

/// Returns three nodes that have a third of a stock each.
fn shop(stock: i64) -> Lab {
    let mut lab = Lab::new(3);
    lab.name_members();
    lab.write_as(0, "tv", Type::Bounded, increment(stock));
    lab.purge();
    lab
}

/// True if a write succeeds, and false if it lacks rights.
pub(crate) fn tries(lab: &mut Lab, at: usize, write: Write) -> bool {
    match lab.ask(at, "tv", write_of(write, None, None)) {
        Reply::Refused(Refusal::RightsLacking { .. }) => false,
        Reply::Refused(other) => panic!("{other:?}"),
        _ => true,
    }
}

/// Repeats a write for 3 s, as the shell does.
pub(crate) fn succeeds(lab: &mut Lab, at: usize, write: &Write, silent: &[usize]) -> bool {
    (0..30).any(|_| {
        let is_done = tries(lab, at, write.clone());
        pass(lab, 100, silent);
        is_done
    })
}

#[test]
fn each_side_of_a_cut_sells_its_share_and_a_deletion_needs_all() {
    let lab = &mut shop(9);
    assert!(!succeeds(lab, 0, &increment(-4), &[0]) && succeeds(lab, 0, &increment(-3), &[0]));
    assert!(!succeeds(lab, 1, &increment(-7), &[0]) && succeeds(lab, 1, &increment(-5), &[0]));
    assert!(!succeeds(lab, 0, &Write::Delete, &[0]));
    assert_eq!([0, 1].map(|at| lab.read(at, "tv", None)), ["6", "4"]);
    pass(lab, 3_000, &[]);
    assert_eq!(lab.refused(0, "tv", write_of(increment(-2), None, None)), Refusal::Insufficient { value: 1 });
    assert!(succeeds(lab, 0, &Write::Delete, &[]));
}

#[test]
fn rights_arrive_before_the_only_seller_needs_them() {
    let lab = &mut shop(3_000);
    for sale in 0..2_700 {
        assert!(tries(lab, 1, increment(-1)), "sale {sale} waits");
        if sale % 10 == 0 {
            pass(lab, 100, &[]);
        }
    }
}

#[test]
fn one_of_three_nodes_that_all_want_the_rest_gets_it() {
    let lab = &mut shop(9);
    let has_sold = (0..10).any(|_| {
        pass(lab, 100, &[]);
        (0..3).any(|at| tries(lab, at, increment(-9)))
    });
    assert!(has_sold);
}

#[test]
fn a_restart_keeps_the_rights_and_their_slots_are_folded() {
    let lab = &mut shop(3_000);
    for _ in 0..50 {
        restart(lab, 1);
        assert!(tries(lab, 1, increment(-1)), "it has heard from nobody since its start");
    }
    (0..3).for_each(|_| lab.purge());
    lab.reads("tv", ["2950"; 3]);
    assert!(lab.rows(0, Space::Cell).len() < 20, "{} slots", lab.rows(0, Space::Cell).len());
}

#[test]
fn a_new_disk_sells_only_when_it_has_the_sales_of_the_old_one() {
    let lab = &mut shop(9);
    assert!(tries(lab, 0, increment(-3)));
    lab.carry(0, 2);
    lab.take_messages(1);
    lab.wipe(0);
    lab.name_members();
    pass(lab, 3_000, &[2]);
    assert_eq!(lab.read(0, "tv", None), "9");
    assert!(!succeeds(lab, 0, &increment(-1), &[2]));
    pass(lab, 3_000, &[]);
    assert!(succeeds(lab, 0, &increment(-6), &[]));
    lab.reads("tv", ["0"; 3]);
}

#[test]
fn the_rights_of_a_removed_node_are_sold_once() {
    let lab = &mut shop(9);
    for at in [0, 1] {
        lab.step(at, Input::PeerDown(node_id(2)));
        lab.step(at, Input::Members(Members::everywhere(node_id(at), [node_id(1 - at)])));
    }
    pass(lab, 3_000, &[2]);
    assert_eq!([0, 1].map(|at| tries(lab, at, increment(-5))), [true, false]);
    pass(lab, 1_000, &[2]);
    assert!(succeeds(lab, 1, &increment(-4), &[2]));
}

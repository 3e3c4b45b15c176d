//! Bounded counters: who may sell, and how rights move. The simulator checks them under faults.

use crate::commands::say;
use crate::queue_homes::pass;
use crate::wipes::restart;
use meridian_core::causal::cell::Type;
use meridian_core::node::{Input, Members, Now, Reply};
use meridian_core::replica::write::Write;
use meridian_core::store::storage::Space;
use meridian_core::types::Refusal;
use meridian_redis::command::Command;
use meridian_redis::job::{Job, Next, Run, Unit};
use meridian_redis::terms::Terms;
use meridian_tests::lab::{Lab, Nobody, increment, node_id, write_of};

const ITEMS: [&str; 3] = ["tv", "pc", "cd"];

/// A way to order 9 of some items at a node. Returns false if rights are lacking.
type Order = fn(&mut Lab, usize, &[&'static str]) -> bool;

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

/// Returns three nodes that have 3 of each item, as keys of a bucket and of a Redis database.
fn store() -> Lab {
    let mut lab = Lab::new(3);
    // Reports without a delay give all nodes the same cluster time, and so true ages.
    lab.step_ms = 0;
    lab.name_members();
    for item in ITEMS {
        lab.write_as(0, item, Type::Bounded, increment(9));
        say(&mut lab, 0, &format!("BOUNDED.INCRBY {item} 9"));
    }
    lab.purge();
    lab
}

fn batch(lab: &mut Lab, at: usize, items: &[&'static str]) -> Reply {
    lab.batch(at, items.iter().map(|item| (*item, write_of(increment(-9), None, None))))
}

fn order_by_batch(lab: &mut Lab, at: usize, items: &[&'static str]) -> bool {
    match batch(lab, at, items) {
        Reply::Batch(_) => true,
        Reply::BatchRefused { refusal: Refusal::RightsLacking(_), .. } => false,
        other => panic!("{other:?}"),
    }
}

/// Takes each item in two parts.
fn order_by_multi(lab: &mut Lab, at: usize, items: &[&'static str]) -> bool {
    let sale = |item: &str, by: &str| {
        Command::new(0, vec!["BOUNDED.INCRBY".into(), item.into(), by.into()]).expect("a command")
    };
    let sales = items.iter().flat_map(|item| [sale(item, "-2"), sale(item, "-7")]);
    let units = [Unit::Multi(sales.collect(), Vec::new())].into();
    let mut run = Run::new(Job { units, terms: Terms::unlimited(1 << 20).into(), shards: None });
    let (now, member) = (Now { mono_ms: lab.now_ms, wall_ms: lab.now_ms }, &mut lab.members[at]);
    let ran = member.node.transaction(now, &member.disk, |transaction| run.step(transaction, &Nobody));
    ran.expect("the disk works");
    lab.step(at, Input::Round);
    let is_sold = matches!(run.replies[..], [meridian_redis::reply::Reply::Array(_)]);
    assert!(is_sold || matches!(run.next(), Next::Refused(Refusal::RightsLacking(_))), "{:?}", run.replies);
    is_sold
}

/// Lets 25 ms pass, as the shell does between two attempts.
fn pause(lab: &mut Lab) {
    lab.tick_all(25);
    lab.exchange_all();
}

#[test]
fn the_oldest_of_three_orders_for_the_last_items_wins_in_whatever_order_they_are_listed() {
    let lists = [[0, 1, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0], [1, 0, 2], [0, 2, 1]];
    for (order, kind) in [(order_by_batch as Order, "batch"), (order_by_multi, "MULTI")] {
        for (nodes, lists) in lists.iter().flat_map(|nodes| lists.windows(3).map(move |it| (nodes, it))) {
            let lab = &mut store();
            // A demand that is not renewed ends after 600 ms. No order may have to wait for that.
            let winner = (0..22).find_map(|_| {
                pause(lab);
                nodes.iter().copied().find(|at| {
                    lab.now_ms += 1;
                    order(lab, *at, &lists[*at].map(|item| ITEMS[item]))
                })
            });
            assert_eq!(winner, Some(nodes[0]), "{kind}: {lists:?} at {nodes:?}");
        }
    }
}

#[test]
fn a_batch_fetches_the_rights_to_all_its_items_at_once() {
    let lab = &mut store();
    assert!(!order_by_batch(lab, 1, &ITEMS));
    lab.exchange_all();
    assert!(order_by_batch(lab, 1, &ITEMS));
}

#[test]
fn an_order_that_has_lost_one_item_does_not_keep_the_others() {
    let lab = &mut store();
    assert!(!order_by_batch(lab, 0, &["tv"]));
    lab.exchange_all();
    assert!(!order_by_batch(lab, 1, &["tv", "pc"]) && order_by_batch(lab, 0, &["tv"]));
    pause(lab);
    let refusal = Refusal::Insufficient { value: 0 };
    assert_eq!(batch(lab, 1, &["tv", "pc"]), Reply::BatchRefused { position: 0, refusal });
    assert!(!order_by_batch(lab, 2, &["pc"]));
    pause(lab);
    assert!(order_by_batch(lab, 2, &["pc"]));
}

#[test]
fn a_silent_node_gets_no_new_stock_and_an_order_that_needs_it_keeps_no_other_item() {
    let lab = &mut shop(9);
    pass(lab, 1_600, &[2]);
    lab.write_as(0, "pc", Type::Bounded, increment(9));
    pass(lab, 100, &[2]);
    let Reply::BatchRefused { position: 1, refusal: Refusal::RightsLacking(mut lack) } =
        batch(lab, 0, &["pc", "tv"])
    else {
        panic!("the refusal is not about the item that needs n3")
    };
    lack.set_names(|node| Some(format!("n{}", node.0)));
    assert_eq!(
        lack.to_string(),
        "n1 needs the rights to 9 of the bounded counter, and has 3; n2 has 3; n3 has 3 and cannot be reached. \
         Wait until n3 is back, or run `meridian cluster remove n3` if it is gone for good"
    );
    assert!(!order_by_batch(lab, 1, &["pc"]));
    pass(lab, 100, &[2]);
    assert!(order_by_batch(lab, 1, &["pc"]));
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

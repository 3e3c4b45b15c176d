//! Lists, streams and HyperLogLogs: what their commands cost, and how concurrent writes merge.

use crate::commands::{assert_logarithmic, counted, measure, say};
use crate::wipes::{all_say, fill, restart, settle};
use meridian_core::node::{Config, Input, Operation, Output};
use meridian_core::replica::read::ReadRequest;
use meridian_core::types::Refusal;
use meridian_harness::sized;
use meridian_redis::reply::Reply;
use meridian_tests::lab::{Lab, SHARD, add, config};

#[test]
fn commands_take_a_few_more_reads_for_far_more_items_and_none_for_earlier_pops() {
    let commands = [
        "LLEN l",
        "LPUSH l a",
        "RPUSH l b",
        "LINDEX l 5",
        "LSET l -5 c",
        "LRANGE l 5 6",
        "LPOP l",
        "RPOP l",
        "LREM l 1 stuck",
    ];
    let [few, many] = [25, sized(50_000, 1_000_000)].map(|size: usize| {
        let lab = &mut counted(1, config());
        let step = size.min(200);
        for first in (0..2 * size).step_by(step) {
            measure(lab, 0, &(first..first + step).fold("RPUSH l".to_owned(), |all, n| format!("{all} {n}")));
            if first >= size {
                measure(lab, 0, &format!("LPOP l {step}"));
            }
        }
        all_say(lab, &[("LLEN l", &size.to_string()), ("LINDEX l 0", &size.to_string())]);
        say(lab, 0, "LSET l 1 stuck");
        commands.map(|line| measure(lab, 0, line).1)
    });
    assert_logarithmic(&commands, &few, &many);
}

#[test]
fn a_new_shard_orders_a_list_from_its_first_item_and_a_large_trim_costs_what_it_keeps() {
    let lab = &mut Lab::with(1, config());
    lab.name_members();
    lab.purge();
    lab.works = false;
    fill(lab, "RPUSH l #", 0..21_000);
    for (line, cost_max) in [("LINDEX l 500", 10), ("LTRIM l -3 -1", 50)] {
        let cost = measure(lab, 0, line).1;
        assert!(cost.iter().all(|count| *count < cost_max), "{line}: {cost:?}");
    }
    assert_eq!(say(lab, 0, "LRANGE l 0 -1"), "20997 20998 20999");
}

#[test]
fn a_replaced_or_rebuilt_replica_has_the_order_of_a_list_as_soon_as_it_serves() {
    // The replica pulls the deltas, gets the rows by a repair, or is emptied before that.
    for (repair_empty_min, is_damaged) in [(u64::MAX, false), (1, false), (1, true)] {
        let lab = &mut counted(2, Config { repair_empty_min, install_rows_max: 100, ..config() });
        lab.write(0, "tags", add(&["a"]));
        fill(lab, "RPUSH l #", 0..3_000);
        lab.exchange_all();
        if is_damaged {
            lab.damage_cell(1);
            assert_eq!(lab.refused(1, "tags", Operation::Read(ReadRequest::default())), Refusal::Quarantined);
            let origin = lab.fresh_origin();
            lab.step(1, Input::Rebuild { shard: SHARD, origin });
        } else {
            lab.wipe(1);
        }
        let serves = |lab: &Lab| !lab.replica(1).is_out_of_service() && lab.vector(1) == lab.vector(0);
        for round in 0.. {
            assert!(round < 1_000, "the replica does not come back");
            lab.tick_all(100);
            lab.exchange_all();
            if serves(lab) {
                break;
            }
            (0..2).for_each(|at| lab.work_once(at));
        }
        let is_repaired = lab.news.iter().any(|news| matches!(news, (1, Output::Repaired { .. })));
        assert_eq!(is_repaired, repair_empty_min == 1);
        let (reply, cost) = measure(lab, 1, "LINDEX l 1500");
        assert_eq!(reply, Reply::bulk("1500"));
        assert!(cost.iter().all(|count| *count < 10), "{repair_empty_min}, {is_damaged}: {cost:?}");
    }
}

#[test]
fn concurrent_additions_all_stay_and_two_nodes_may_pop_one_item() {
    let lab = &mut counted(2, config());
    say(lab, 0, "RPUSH l a b c; XADD x 1-1 f v; PFADD h a b");
    lab.exchange_all();
    assert_eq!(say(lab, 0, "RPUSH l d e; LREM l 1 b; XDEL x 1-1; XADD x * f v; PFADD h c; LPOP l"), "a");
    lab.tick_all(1_000);
    assert_eq!(say(lab, 1, "RPUSH l f; LSET l 1 B; XADD x * f w; PFADD h c d; LPOP l"), "a");
    lab.exchange_all();
    all_say(lab, &[("LRANGE l 0 -1", "B c d e f"), ("XLEN x", "2"), ("PFCOUNT h", "4")]);
    assert!(say(lab, 1, "XRANGE x - + COUNT 1").ends_with("f v"), "the earlier entry comes first");
}

#[test]
fn a_large_deletion_leaves_a_concurrent_push_and_an_expired_list_begins_empty() {
    let lab = &mut counted(2, config());
    settle(lab);
    lab.works = false;
    fill(lab, "RPUSH l #", 0..21_000);
    fill(lab, "RPUSH brief #", 0..500);
    say(lab, 0, "PEXPIRE brief 1");
    lab.exchange_all();
    say(lab, 1, "LPUSH l kept");
    let cost = measure(lab, 0, "DEL l").1;
    assert!(cost.iter().all(|count| *count < 20), "{cost:?}");
    restart(lab, 0);
    lab.tick_all(1_000);
    assert_eq!(say(lab, 0, "RPUSH brief new; RPUSH l new"), "1");
    lab.tick_all(1_000);
    lab.exchange_all();
    let replies =
        [("LRANGE l 0 -1", "kept new"), ("LLEN l", "2"), ("LRANGE brief 0 -1", "new"), ("TTL brief", "-1")];
    all_say(lab, &replies);
    settle(lab);
    all_say(lab, &replies);
}

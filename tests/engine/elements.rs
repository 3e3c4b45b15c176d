//! Lists, streams and HyperLogLogs: what their commands cost, and how concurrent writes merge.

use crate::commands::{assert_logarithmic, attempt, counted, measure, say};
use crate::wipes::{all_say, fill, restart, settle};
use meridian_core::node::{Config, Input, Members, Operation, Output};
use meridian_core::replica::read::ReadRequest;
use meridian_core::types::Refusal;
use meridian_harness::sized;
use meridian_redis::reply::Reply;
use meridian_tests::lab::{Lab, SHARD, add, config, node_id};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

#[cfg_attr(not(debug_assertions), test)]
fn heavy_commands_take_a_few_more_reads_for_far_more_items_and_none_for_earlier_pops() {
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

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_new_shard_orders_a_list_from_its_first_item_and_a_large_trim_costs_what_it_keeps() {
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

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_large_trim_undoes_nothing_that_another_node_does_at_the_same_time() {
    let lab = &mut counted(2, config());
    fill(lab, "RPUSH l #; RPUSH gone #; XADD x #-1 f v", 0..21_000);
    lab.exchange_all();
    say(lab, 1, "LSET l 0 early; LREM l 1 11; LSET l 11 twelve; RPUSH l new; DEL gone; XDEL x 20998-1");
    lab.tick_all(1_000);
    for line in ["LTRIM l 10 13", "LTRIM gone 0 1", "XTRIM x MAXLEN 3"] {
        let cost = measure(lab, 0, line).1;
        assert!(cost.iter().all(|count| *count < 60), "{line}: {cost:?}");
    }
    lab.exchange_all();
    restart(lab, 1);
    let replies = [
        ("LRANGE l 0 -1", "early 10 twelve 13 new"),
        ("LLEN l", "5"),
        ("EXISTS gone", "0"),
        ("XRANGE x - +", "20997-1 f v 20999-1 f v"),
        ("DBSIZE", "3"),
    ];
    all_say(lab, &replies);
    settle(lab);
    all_say(lab, &replies);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_pop_of_most_elements_is_one_write_and_takes_only_what_it_returns() {
    for (push, pop, from_front) in [
        ("RPUSH k #", "LPOP", true),
        ("RPUSH k #", "RPOP", false),
        ("ZADD k # #", "ZPOPMIN", true),
        ("ZADD k # #", "ZPOPMAX", false),
    ] {
        for count in [2_200, 4_998, 5_000] {
            let lab = &mut counted(2, config());
            fill(lab, push, 0..5_000);
            lab.exchange_all();
            say(lab, 1, &push.replace('#', "9999"));
            let before = lab.replica(0).vector().deltas();
            let popped = say(lab, 0, &format!("{pop} k {count}"));
            let last = if from_front { count - 1 } else { 5_000 - count };
            assert!(popped.ends_with(&format!(" {last}")), "{pop} {count}");
            assert_eq!(lab.replica(0).vector().deltas() - before == 1, count > 2_500, "{pop} {count}");
            assert_eq!(say(lab, 0, "EXISTS k") == "0", count == 5_000, "{pop} {count}");
            lab.exchange_all();
            let kept = if from_front { count..5_000 } else { 0..5_000 - count };
            let length = (kept.len() + 1).to_string();
            let end = kept.last().map_or("9999".into(), |it| format!("{it} 9999"));
            let [counts, reads] = if pop.starts_with('Z') {
                ["ZCARD k", "ZRANGE k -2 -1"]
            } else {
                ["LLEN k", "LRANGE k -2 -1"]
            };
            for _ in 0..2 {
                all_say(lab, &[(counts, &length), (reads, &end)]);
                settle(lab);
            }
        }
    }
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_large_trims_may_follow_each_other_before_their_rows_are_purged() {
    let lab = &mut counted(2, config());
    fill(lab, "RPUSH l #; XADD x #-1 f v", 0..3_000);
    say(lab, 0, "LTRIM l 1500 1501; LPUSH l front; RPUSH l back; XTRIM x MAXLEN 0");
    // The next trim spares a range with all rows that the first one hides.
    fill(lab, "RPUSH l #", 0..3_000);
    say(lab, 0, "LTRIM l 0 4");
    lab.exchange_all();
    let replies = [("LRANGE l 0 -1", "front 1500 1501 back 0"), ("XLEN x", "0"), ("EXISTS x", "1")];
    all_say(lab, &replies);
    settle(lab);
    all_say(lab, &replies);
    assert_eq!(say(lab, 1, "XADD x 2999-* f v"), "2999-2");
    assert!(say(lab, 1, "XINFO STREAM x").contains("entries-added 3001"));

    // A smaller trim is cheap too, but frequent trims do not pile up wipes.
    lab.works = false;
    fill(lab, "RPUSH l #", 0..6_000);
    say(lab, 0, "LTRIM l 0 1999");
    let (_, cost) = measure(lab, 0, "LTRIM l 0 1");
    assert!(cost.iter().all(|count| *count < 100), "{cost:?}");
    (0..8).for_each(|_| drop(say(lab, 0, &format!("RPUSH l {}; LTRIM l -5 -1", "v ".repeat(1_500)))));
    assert_eq!(lab.replica(0).range_tombstones().len(), 4);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_sorted_set_that_keeps_more_than_4_mib_of_names_is_trimmed_member_by_member() {
    let lab = &mut counted(2, config());
    fill(lab, "ZADD z 0 #", 0..4_500);
    fill(lab, &format!("ZADD z 1 {}#", "m".repeat(1_000)), 0..4_250);
    lab.works = false;
    assert_eq!(say(lab, 0, "ZREMRANGEBYSCORE z 0 0"), "4500");
    assert_eq!(lab.replica(0).range_tombstones().len(), 0);
    lab.exchange_all();
    all_say(lab, &[("ZCARD z", "4250"), ("ZCOUNT z 1 1", "4250")]);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_trims_that_wipe_merge_like_those_that_remove_elements_one_by_one() {
    let lines = [
        "RPUSH l # # # # # #",
        "LPUSH l # # #",
        "LPOP l",
        "LSET l -1 #",
        "LTRIM l 1 2",
        "LTRIM l -1 -1",
        "XADD x @-1 f #; XADD x @-2 f #; XADD x @-3 f #",
        "XTRIM x MAXLEN 1",
        "ZADD z # m# # m# # m# # m# # m# # m#",
        "ZINCRBY z 0.# m#; ZINCRBY z # m#; ZINCRBY z # m#",
        "ZREM z m#",
        "ZREMRANGEBYRANK z 0 -3",
        "ZREMRANGEBYSCORE z 1 7",
    ];
    let reads = ["LRANGE l 0 -1", "XINFO STREAM x FULL", "ZRANGE z 0 -1 WITHSCORES", "ZSCAN z 0", "DBSIZE"];
    let mut wiped = 0;
    for seed in 0..30 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut labs = [1, 1_000].map(|removal_rows_max| counted(2, Config { removal_rows_max, ..config() }));
        for step in 1..100 {
            let (at, event) = (rng.random_range(0..2), rng.random_range(0..8));
            let line = lines[rng.random_range(0..lines.len())].replace('@', &step.to_string());
            let line: String =
                line.chars().map(|it| if it == '#' { rng.random_range('0'..='9') } else { it }).collect();
            let [shown, right] = labs.each_mut().map(|lab| {
                lab.now_ms += 1;
                match event {
                    0 => lab.exchange_all(),
                    1 => (0..20).for_each(|_| lab.work_once(at)),
                    _ => {}
                }
                (say(lab, at, &line), reads.map(|read| say(lab, at, read)))
            });
            assert_eq!(shown, right, "seed {seed}, step {step}: {line}");
            wiped += usize::from(!labs[0].replica(at).range_tombstones().is_empty());
        }
        settle(&mut labs[0]);
    }
    assert!(wiped > 1_000, "{wiped}");
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_leaderboard_of_any_size_is_cut_to_its_best_and_larger_work_is_refused_before_it_begins() {
    let lab = &mut counted(1, config());
    for first in (0..100_250).step_by(250) {
        let members: String = (first..first + 250).map(|number| format!(" {number} m{number}")).collect();
        say(lab, 0, &format!("ZADD z {members}; RPUSH l {}", "v ".repeat(250)));
    }
    for line in ["ZPOPMIN z 100001", "LPOP l 100001", "RENAME l other", "LREM l 0 v"] {
        let (reply, cost, _) = attempt(lab, 0, line);
        assert!(format!("{reply:?}").contains("too many rows") && cost[0] < 20, "{line}: {cost:?}");
    }
    let (reply, cost) = measure(lab, 0, "ZREMRANGEBYRANK z 0 -3");
    assert!(reply == Reply::Integer(100_248) && cost.iter().all(|count| *count < 60), "{cost:?}");
    all_say(lab, &[("ZRANGE z 0 -1", "m100248 m100249"), ("ZSCORE z m7", "Null")]);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_replaced_or_rebuilt_replica_has_the_order_of_a_list_as_soon_as_it_serves() {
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

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_large_deletion_leaves_a_concurrent_push_and_an_expired_list_begins_empty() {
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

#[test]
fn two_regions_choose_different_sequences_for_one_millisecond() {
    let lab = &mut counted(2, config());
    assert_eq!(say(lab, 0, "XADD near 5-* f v"), "5-0");
    for at in 0..2 {
        let regions = [(node_id(0), "eu".into()), (node_id(1), "us".into())].into();
        lab.step(
            at,
            Input::Members(Members { regions, ..Members::everywhere(node_id(at), [node_id(1 - at)]) }),
        );
        assert!(say(lab, at, "XADD x 5-* f v; XADD x 5-* f v").starts_with("5-"));
        assert!(say(lab, at, "XADD x 4-* f v").contains("equal or smaller"));
    }
    lab.exchange_all();
    all_say(lab, &[("XLEN x", "4")]);
}

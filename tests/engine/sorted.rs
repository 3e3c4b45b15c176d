//! Sorted sets: what their commands cost, and their order through deletions and expiry.

use crate::commands::{assert_logarithmic, counted, measure, say};
use crate::wipes::{all_say, fill, restart, settle};
use meridian_core::store::storage::Space;
use meridian_harness::sized;
use meridian_tests::lab::config;

#[cfg_attr(not(debug_assertions), test)]
fn heavy_commands_take_a_few_more_reads_for_far_more_members_and_none_for_earlier_pops() {
    let commands = [
        "ZCARD z",
        "ZADD z 0.5 new",
        "ZINCRBY z 0.1 new",
        "ZSCORE z new",
        "ZREVRANK z new",
        "ZCOUNT z 0 +inf",
        "ZRANGE z 5 6",
        "ZPOPMIN z",
        "ZPOPMAX z",
    ];
    let [few, many] = [10, sized(100_000, 1_000_000)].map(|size: usize| {
        let lab = &mut counted(1, config());
        let step = size.min(200);
        for first in (0..2 * size).step_by(step) {
            let line = (first..first + step).fold("ZADD z".to_owned(), |all, n| format!("{all} {n} m{n}"));
            measure(lab, 0, &line);
            if first >= size {
                measure(lab, 0, &format!("ZPOPMIN z {step}"));
            }
        }
        all_say(lab, &[("ZCARD z", &size.to_string()), ("ZRANGE z 0 0", &format!("m{size}"))]);
        commands.map(|line| measure(lab, 0, line).1)
    });
    assert_logarithmic(&commands, &few, &many);
}

#[cfg_attr(not(debug_assertions), test)]
fn heavy_a_large_deletion_leaves_concurrent_scores_and_no_page() {
    let lab = &mut counted(2, config());
    settle(lab);
    lab.works = false;
    let local_rows = lab.rows(0, Space::Meta).len();
    fill(lab, "ZINCRBY z # m#", 0..21_000);
    lab.exchange_all();
    say(lab, 1, "ZINCRBY z 0.5 m7; ZADD z 3 m9");
    let cost = measure(lab, 0, "DEL z").1;
    assert!(cost.iter().all(|count| *count < 20), "{cost:?}");
    restart(lab, 0);
    assert_eq!(say(lab, 0, "ZADD z 1 new; ZRANGE z 0 -1"), "new");
    lab.tick_all(1_000);
    lab.exchange_all();
    let replies = [("ZRANGE z 0 -1 WITHSCORES", "m7 0.5 new 1 m9 3"), ("ZRANK z m9", "2"), ("ZCARD z", "3")];
    all_say(lab, &replies);
    settle(lab);
    all_say(lab, &replies);
    let left = lab.rows(0, Space::Meta).len();
    assert!(left < local_rows + 20, "{left} local rows are left, after {local_rows}");
}

#[test]
fn a_set_that_has_expired_begins_empty() {
    let lab = &mut counted(2, config());
    fill(lab, "ZADD z # m#", 0..500);
    say(lab, 0, "PEXPIRE z 1");
    lab.exchange_all();
    lab.tick_all(1_000);
    assert_eq!(say(lab, 0, "ZINCRBY z 2 m400"), "2");
    say(lab, 1, "ZADD z 1 a 3 b");
    lab.exchange_all();
    let replies = [("ZRANGE z 0 -1 WITHSCORES", "a 1 m400 2 b 3"), ("ZRANGE z 1 1", "m400"), ("TTL z", "-1")];
    all_say(lab, &replies);
    settle(lab);
    all_say(lab, &replies);
}

#[test]
fn an_intersection_is_counted_only_up_to_its_limit() {
    let lab = &mut counted(1, config());
    fill(lab, "ZADD z # m#", 0..900);
    fill(lab, "ZADD some # m#", 500..1_500);
    let reads = |lab: &mut _, line| measure(lab, 0, line).1[0];
    assert!(5 * reads(lab, "ZINTERCARD 2 z z LIMIT 5") < reads(lab, "SET k v; ZINTERCARD 2 z z"));
    all_say(
        lab,
        &[("SET k v; ZINTERCARD 2 z some", "400"), ("SET k v; ZINTERCARD 2 z some LIMIT 300", "300")],
    );
}

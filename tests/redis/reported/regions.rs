//! Writes in several regions, through cuts and restarts.

use crate::queue_databases::REGIONS;
use crate::setup::{connect_all, expect, numbered, start};
use anyhow::Result;
use meridian_harness::{Cluster, Scratch, conditions};
use std::fs;

/// Before a cut, in two regions during it, and everywhere afterwards.
const CASES: [[&str; 4]; 5] = [
    // redis/redis#7483: an increment with a fraction drops the expiry at a replica.
    [
        "SET fuel 4; INCR fuel; EXPIREAT fuel 4000000000",
        "INCRBYFLOAT fuel 0.25",
        "INCRBYFLOAT fuel 0.5",
        r#"GET fuel -> "5.75"; EXPIRETIME fuel -> 400000000…"#,
    ],
    // basho/riak_dt#98: a concurrent increment undoes the removal of a nested counter.
    ["HINCRBYFLOAT tab kim 40.5", "HDEL tab kim", "HINCRBYFLOAT tab kim 2", r#"HGET tab kim -> "2""#],
    [
        "ZINCRBY top 40 kim",
        "ZPOPMAX top",
        "ZINCRBY top 2 kim",
        r#"ZRANGEBYSCORE top 2 2 -> ["kim"]; ZCARD top -> 1"#,
    ],
    // RedisJSON/RedisJSON#611: a number grows beyond the largest double.
    [
        r#"JSON.SET star $ {"m":1.1e308}; JSON.NUMINCRBY star $.m 9e307 -> -ERR…"#,
        "JSON.NUMINCRBY star $.m 5e307 -> -ERR…",
        "",
        r#"JSON.GET star $.m -> "[1.1e308]""#,
    ],
    [
        r#"JSON.SET sum $ {"n":0}"#,
        "JSON.NUMINCRBY sum $.n 9000000000000000000",
        "JSON.NUMINCRBY sum $.n 9000000000000000000",
        r#"JSON.GET sum $.n -> "[18000000000000000000]""#,
    ],
];

fn expect_everywhere(cluster: &Cluster, steps: &str) -> Result<()> {
    cluster.wait_converged()?;
    connect_all(cluster).iter_mut().for_each(|connection| expect(connection, steps));
    Ok(())
}

#[test]
fn increments_and_entries_of_both_sides_survive_a_cut_and_a_restore() -> Result<()> {
    let scratch = Scratch::new("reported-cut");
    let mut cluster = start(&scratch, &REGIONS[..2]);
    let mut sides = connect_all(&cluster);
    let column = |at: usize| CASES.map(|case| case[at]).join(";");
    expect(&mut sides[1], &column(0));
    cluster.wait_converged()?;
    cluster.cut_off(1)?;
    sides.iter_mut().zip(1..).for_each(|(side, at)| expect(side, &column(at)));
    // Snapchat/KeyDB#361: a stream loses entries that two masters add at once.
    std::thread::scope(|scope| {
        for side in &mut sides {
            scope.spawn(|| side.pipeline(&["XADD trail * a b"; 500]).expect("replies"));
        }
    });
    cluster.heal(1)?;
    expect_everywhere(&cluster, &(column(3) + "; XLEN trail -> 1000"))?;
    let entries = format!("XRANGE trail - + -> {}", sides[0].say("XRANGE trail - +"));
    expect(&mut sides[1], &entries);
    conditions::restore_backup(&mut cluster, |_| Ok(()))?;
    expect_everywhere(&cluster, &format!("{}; {entries}", column(3)))
}

/// Snapchat/KeyDB#617: a key that is written again after a flush is not counted.
#[test]
fn keys_that_follow_a_flush_are_counted_after_a_crash_and_at_an_absent_node() -> Result<()> {
    let scratch = Scratch::new("reported-flush");
    let mut cluster = start(&scratch, &REGIONS[..2]);
    let connection = &mut cluster.nodes[0].redis_client();
    for (command, form) in [("MSET", "k:# v"), ("RPUSH l", "#"), ("ZADD z", "0 m#")] {
        expect(connection, &format!("{command} {}", numbered(form, 5_000)));
    }
    cluster.wait_converged()?;
    cluster.nodes[1].terminate()?;
    expect(connection, "FLUSHDB; SET k:1 new EX 900; RPUSH l new; ZADD z 1 new");
    cluster.nodes[0].kill()?;
    cluster.nodes.iter_mut().try_for_each(|node| node.restart())?;
    expect_everywhere(&cluster, r#"DBSIZE -> 3; KEYS * -> ["k:1", "l", "z"]; LLEN l -> 1; ZRANK z new -> 0"#)
}

/// Snapchat/KeyDB#111: a master that restarts amid increments ends with less than the others.
#[test]
fn sums_are_whole_after_a_restart_and_a_new_disk() -> Result<()> {
    let scratch = Scratch::new("reported-sums");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy()?;
    let increments = "INCRBYFLOAT km 0.5; ZINCRBY laps 1 kim; BOUNDED.INCRBY seats 1;".repeat(10);
    for (at, is_wiped) in [(2, false), (1, true)] {
        expect(&mut cluster.nodes[at].redis_client(), &increments);
        cluster.nodes[at].terminate()?;
        expect(&mut cluster.nodes[0].redis_client(), &increments);
        if is_wiped {
            fs::remove_dir_all(cluster.nodes[at].data())?;
        }
        cluster.nodes[at].restart()?;
        expect(&mut cluster.nodes[at].redis_client(), &increments);
    }
    expect_everywhere(&cluster, r#"GET km -> "30"; ZSCORE laps kim -> "60"; GET seats -> "60""#)?;
    crate::setup::repeat_until(&mut cluster.nodes[0].redis_client(), "BOUNDED.INCRBY seats -60", "0");
    Ok(())
}

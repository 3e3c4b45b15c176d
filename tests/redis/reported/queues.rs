//! Consumer groups and waiting clients in a queue database.

use crate::blocking::{block_on, reply};
use crate::groups::deliver;
use crate::queue_databases::{REGIONS, connect, home};
use crate::setup::{expect, numbered, repeat_until, start};
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, NodeProcess, Scratch, conditions};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

fn three_regions(scratch: &Scratch) -> (Cluster, Vec<Connection>) {
    let cluster = start(scratch, &REGIONS);
    cluster.wait_healthy().expect("the nodes agree");
    let mut connections = connect(&cluster);
    connections.iter_mut().for_each(|connection| repeat_until(connection, "DBSIZE", "0"));
    (cluster, connections)
}

#[test]
fn timed_quiet_groups_account_for_entries_that_are_gone() {
    let scratch = Scratch::alone("reported-groups");
    let mut cluster = start(&scratch, &["--shards=4"]);
    let connection = &mut connect(&cluster)[0];
    // redis/redis#13957: trimmed entries stay in the backlog.
    expect(connection, &numbered("XADD ship #-1 box #;", 8));
    for (step, lag) in [
        ("XGROUP CREATE ship dock 0", 8),
        ("XREADGROUP GROUP dock ann COUNT 2 STREAMS ship >", 6),
        ("XTRIM ship MAXLEN 3", 3),
        ("XDEL ship 6-1", 2),
        ("XREADGROUP GROUP dock ann STREAMS ship >", 0),
    ] {
        expect(connection, step);
        assert!(connection.say("XINFO GROUPS ship").ends_with(&format!(r#""lag", {lag}]]"#)), "{step}");
    }
    // redis/redis#10198: a claim leaves trimmed entries pending.
    deliver(connection, 6);
    expect(
        connection,
        r#"XTRIM s MINID 5; XAUTOCLAIM s g ben 0 0 COUNT 3 -> ["4-1", [], ["1-1", "2-1", "3-1"]];
        XAUTOCLAIM s g ben 0 4-1 JUSTID -> ["0-0", ["5-1", "6-1"], ["4-1"]]"#,
    );
    // redis/redis#7406: the highest id is taken for `>`.
    let last = format!("{0}-{0}", u64::MAX);
    let steps = r#"XADD edge LAST k 1; XGROUP CREATE edge g 0; XREADGROUP GROUP g ann STREAMS edge LAST -> [["edge", []]];
        XREADGROUP GROUP g ann STREAMS edge > -> [["edge", [["LAST"…; XREADGROUP GROUP g ann STREAMS edge > -> *nil;
        XAUTOCLAIM edge g ben 0 LAST JUSTID -> ["0-0", ["LAST"], []]; XADD edge * k 2 -> -ERR…"#;
    expect(connection, &steps.replace("LAST", &last));
    // redis/redis#15729: deleted entries are no longer pending after a reload.
    expect(connection, "XCLAIM s g ben 0 6-1 RETRYCOUNT 41; XDEL s 5-1 6-1; COPY s t");
    conditions::restore_backup(&mut cluster, |_| Ok(())).unwrap();
    let connection = &mut connect(&cluster)[0];
    for key in ["s", "t"] {
        let steps = r#"XPENDING KEY g -> [2, "5-1", "6-1", [["ben", "2"]]]; XADD KEY 6-1 a b -> -ERR…; XLEN edge -> 1"#;
        expect(connection, &steps.replace("KEY", key));
        assert!(connection.say(&format!("XPENDING {key} g - + 9")).ends_with(", 41]]"));
    }
}

#[test]
fn timed_clients_that_wait_in_three_regions_share_the_work_once() {
    let scratch = Scratch::new("reported-waiters");
    let (mut cluster, mut workers) = three_regions(&scratch);
    let producer = &mut connect(&cluster)[1];
    // Snapchat/KeyDB#820: two masters give one item to two clients.
    for _ in 0..5 {
        cluster
            .nodes
            .iter()
            .zip(&mut workers)
            .for_each(|(node, worker)| block_on(node, worker, "BLPOP oven 0", 1));
        expect(producer, "RPUSH oven rye spelt oat corn");
        assert_eq!(BTreeSet::from_iter(workers.iter_mut().map(reply)).len(), 3);
        expect(producer, r#"LPOP oven 9 -> ["corn"]"#);
    }
    // Snapchat/KeyDB#778: after a group has read, masters exchange changes without end.
    let read = "XREADGROUP GROUP g ann BLOCK 0 NOACK STREAMS bell >";
    expect(producer, "XGROUP CREATE bell g $ MKSTREAM; XADD bell 1-1 n 1");
    expect(&mut workers[2], read);
    block_on(&cluster.nodes[2], &mut workers[2], read, 1);
    let logged = [(); 2].map(|()| {
        expect(producer, "BLPOP nothing 1.5 -> *nil");
        cluster.nodes[0].metric("meridian_log_bytes").unwrap()
    });
    assert_eq!(logged[0], logged[1], "a consumer writes while it waits");
    // redis/redis#7105: a restart forgets what waiting consumers have got.
    expect(producer, "XADD bell 2-1 n 2");
    assert!(reply(&mut workers[2]).contains("2-1"));
    cluster.nodes.iter_mut().for_each(|node| assert!(node.kill().is_ok() && node.spawn().is_ok()));
    cluster.nodes.iter_mut().try_for_each(NodeProcess::wait_ready).unwrap();
    let worker = &mut connect(&cluster)[0];
    repeat_until(worker, "XLEN bell", "2");
    expect(worker, "XREADGROUP GROUP g ann STREAMS bell > -> *nil");
}

/// redis/redis#12998: a timeout begins again when another consumer is served. redis/redis#5770: it
/// never ends after a fail-over.
#[test]
fn timed_a_timeout_runs_on_through_a_wake_up_and_a_change_of_the_home() {
    let scratch = Scratch::new("reported-timeouts");
    let (mut cluster, mut waiters) = three_regions(&scratch);
    let old = home(&cluster);
    let [first, second] = [1, 2].map(|step| (old + step) % 3);
    expect(&mut waiters[old], "XGROUP CREATE ring g $ MKSTREAM");
    let began = Instant::now();
    block_on(
        &cluster.nodes[first],
        &mut waiters[first],
        "XREADGROUP GROUP g ben BLOCK 5000 STREAMS ring >",
        1,
    );
    block_on(&cluster.nodes[second], &mut waiters[second], "BLPOP work 0", 1);
    expect(
        &mut waiters[old],
        "BLPOP nothing 3 -> *nil; MULTI; XADD ring * a 1; XREADGROUP GROUP g ann STREAMS ring >; EXEC",
    );
    cluster.nodes[old].terminate().unwrap();
    assert_eq!(reply(&mut waiters[first]), "*nil");
    let waited = began.elapsed();
    assert!((Duration::from_secs(5)..Duration::from_secs(8)).contains(&waited), "{waited:?}");
    expect(&mut waiters[first], "RPUSH work w");
    assert_eq!(reply(&mut waiters[second]), r#"["work", "w"]"#);
}

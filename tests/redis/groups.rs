//! Consumer groups on real nodes. The comparison with Redis has their replies.

use crate::queue_databases::{REGIONS, connect, home};
use crate::setup::{expect, repeat_until, start};
use meridian_harness::resp::{Connection, encode_line};
use meridian_harness::{Scratch, conditions};
use std::collections::BTreeSet;

/// Adds the entries `1-1` and so on to the stream `s`, and has the group `g` deliver them to `ada`.
pub(crate) fn deliver(connection: &mut Connection, count: usize) {
    expect(connection, "XGROUP CREATE s g 0 MKSTREAM");
    connection
        .pipeline(&Vec::from_iter((1..=count).map(|n| format!("XADD s {n}-1 n {n}"))))
        .expect("replies");
    repeat_until(connection, "XREADGROUP GROUP g ada STREAMS s >", "*nil");
}

#[test]
fn timed_each_waiting_consumer_gets_one_entry_which_stays_pending_through_a_fail_over() {
    let scratch = Scratch::new("groups-waiting");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let (mut consumers, mut others) = (connect(&cluster), connect(&cluster));
    repeat_until(&mut others[0], "EXISTS s", "0");
    expect(&mut others[0], "XGROUP CREATE s g $ MKSTREAM; XGROUP CREATE s audit $");
    others[1].send(&encode_line("XREADGROUP GROUP audit a COUNT 1 BLOCK 0 STREAMS s >")).unwrap();
    for (at, consumer) in consumers.iter_mut().enumerate() {
        consumer
            .send(&encode_line(&format!("XREADGROUP GROUP g c{at} COUNT 1 BLOCK 0 STREAMS s >")))
            .unwrap();
        cluster.nodes[at].wait_for_metric("meridian_waiting_clients", |count| count > u64::from(at == 1));
    }
    expect(&mut others[0], "XADD s 1-1 n 1; XADD s 2-1 n 2; XADD s 3-1 n 3; XADD s 4-1 n 4");
    let delivery = |n| format!(r#"[["s", [["{n}-1", ["n", "{n}"]]]]]"#);
    let got: BTreeSet<_> = consumers.iter_mut().map(|it| it.receive().unwrap().to_string()).collect();
    assert_eq!(
        (got, others[1].receive().unwrap().to_string()),
        ([1, 2, 3].map(delivery).into(), delivery(1))
    );

    let killed = home(&cluster);
    cluster.nodes[killed].kill().unwrap();
    let (consumer, other) = (&mut consumers[(killed + 1) % 3], &mut others[(killed + 2) % 3]);
    repeat_until(consumer, "XPENDING s g", r#"[3, "1-1", "3-1", [["c0", "1"], ["c1", "1"], ["c2", "1"]]]"#);
    expect(consumer, r#"XACK s g 2-1 -> 1; XAUTOCLAIM s g new 0 0 JUSTID -> ["0-0", ["1-1", "3-1"], []]"#);
    assert!(consumer.say("XINFO GROUPS s").ends_with(r#""3-1", "entries-read", 3, "lag", 1]]"#));
    assert_eq!(consumer.say("XREADGROUP GROUP g new STREAMS s >"), delivery(4));
    consumer.send(&encode_line("XREADGROUP GROUP g new BLOCK 0 STREAMS s >")).unwrap();
    cluster.nodes[(killed + 1) % 3].wait_for_metric("meridian_waiting_clients", |count| count == 1);
    expect(other, "XGROUP DESTROY s g -> 1");
    assert!(consumer.receive().unwrap().to_string().starts_with("-NOGROUP"));
}

#[test]
fn timed_quiet_groups_survive_a_backup_an_export_and_a_new_name() {
    let scratch = Scratch::alone("groups-saved");
    let mut cluster = start(&scratch, &["--shards=4"]);
    let connection = &mut connect(&cluster)[0];
    deliver(connection, 1_200);
    connection.call(&[&b"XCLAIM"[..], b"s", b"g", b"\xff/", b"0", b"7-1"]);
    expect(
        connection,
        "XDEL s 2-1; XACK s g 3-1; XGROUP CREATE s other 5; XGROUP CREATECONSUMER s other bob",
    );
    expect(connection, &format!("XGROUP CREATE s {} 0 -> -ERR the name of a group…", "g".repeat(1_025)));
    let all = format!("XINFO STREAM s FULL COUNT 0 -> {}", connection.say("XINFO STREAM s FULL COUNT 0"));
    conditions::restore_backup(&mut cluster, |_| Ok(())).unwrap();
    let (node, connection) = (&cluster.nodes[0], &mut connect(&cluster)[0]);
    expect(connection, &format!("{all}; RENAME s t; RENAME t s; {all}"));
    let backup = scratch.path().join("again").display().to_string();
    node.prints(&["backup", "--to", &backup]);
    expect(connection, "XACK s g 1-1 -> 1; XGROUP CREATE s late 0");
    for _ in 0..2 {
        node.prints(&["restore", "--from", &backup, "--yes"]);
        expect(connection, &all);
    }
    node.cli(&["import", "queue:17", "-"]).input(&node.prints(&["export", "queue:16"])).run().unwrap();
    expect(connection, &format!("SELECT 17; {all}; XGROUP DELCONSUMER s g ada -> 1198; XTRIM s MAXLEN 0"));
    node.wait_for("/v1/inspect/queue:17/s", "/groups/g/pending/7-1");
    expect(connection, "DEL s; XGROUP CREATE s g 0 MKSTREAM; XPENDING s g - + 9 -> []");
}

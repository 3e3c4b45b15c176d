//! Collections beyond core's limits of 1,000 operations and 10,000 members or counters.

use crate::setup::{connect_all, expect, numbered, scan, start};
use meridian_harness::Scratch;
use meridian_harness::resp::Frame;

const COUNT: usize = 10_500;

#[test]
fn large_sets_and_hashes_are_written_read_renamed_and_deleted() {
    let scratch = Scratch::new("redis-large");
    let cluster = start(&scratch, &["--region=eu", "--region=us"]);
    let mut connections = connect_all(&cluster);
    let (names, writer) = (numbered("m#", COUNT), &mut connections[0]);
    expect(writer, &format!("SADD set {names} -> {COUNT}; HSET hash {} -> {COUNT}", numbered("m# v", COUNT)));
    let increments: Vec<String> = names.split(' ').map(|name| format!("HINCRBY counters {name} 7")).collect();
    assert!(writer.pipeline(&increments).unwrap().iter().all(|reply| *reply == Frame::Integer(7)));
    expect(writer, "RENAME set s; RENAME hash h; RENAME counters c; EXISTS set hash counters -> 0");
    cluster.wait_converged().unwrap();

    let mut sorted: Vec<&str> = names.split(' ').collect();
    sorted.sort_unstable();
    for connection in &mut connections {
        expect(connection, &format!("SCARD s -> {COUNT}; HLEN h -> {COUNT}; HLEN c -> {COUNT}"));
        expect(connection, &format!("SMEMBERS s -> {sorted:?}; HKEYS h -> {sorted:?}"));
        expect(connection, &format!("HVALS c -> {:?}", vec!["7"; COUNT]));
    }
    assert_eq!(scan(&mut connections, "SSCAN s CURSOR COUNT 500"), sorted);
    assert_eq!(scan(&mut connections, "HSCAN c CURSOR COUNT 500"), [&["7"], &sorted[..]].concat());

    let (some, writer) = (numbered("m#", 1_500), &mut connections[1]);
    expect(writer, &format!("SREM s {some} -> 1500; HDEL h {some} -> 1500; SCARD s -> 9000; HLEN h -> 9000"));
    let picks = [(); 20].map(|()| {
        let member = writer.ask("SPOP s").text();
        expect(writer, &format!("SADD s {member} -> 1"));
        member
    });
    assert!(picks.iter().any(|pick| *pick != picks[0]), "SPOP always takes {}", picks[0]);
    assert_eq!(writer.ask("SPOP s 1500").items().len(), 1_500);
    expect(writer, "SCARD s -> 7500; SET h text; DEL s c -> 2; HINCRBY c m1 1 -> 1; SADD s m1 -> 1");
    cluster.wait_converged().unwrap();
    for connection in &mut connections {
        expect(connection, r#"GET h -> "text"; HGETALL c -> ["m1", "1"]; SMEMBERS s -> ["m1"]; DBSIZE -> 3"#);
    }
}

#[test]
fn a_trim_may_not_both_remove_and_keep_more_than_100_000_items_at_a_small_node() {
    let scratch = Scratch::new("redis-trim");
    let cluster = start(&scratch, &["--memory-bytes=512MiB"]);
    let connection = &mut cluster.nodes[0].redis_client();
    let push = format!("RPUSH l {}", numbered("#", COUNT));
    (0..20).for_each(|_| expect(connection, &push));
    expect(connection, "EXPIREAT l 4000000000; LTRIM l 105000 -1 -> -ERR too many rows: a trim may…");
    expect(connection, r#"LLEN l -> 210000; LTRIM l 1 -2001; LLEN l -> 207999; LINDEX l 0 -> "1""#);
    expect(
        connection,
        r#"LTRIM l 0 100000 -> -ERR too many rows: a trim may…; LTRIM l 0 99999; LLEN l -> 100000"#,
    );
    expect(connection, r#"LTRIM l 5 6; LRANGE l 0 -1 -> ["6", "7"]; EXPIRETIME l -> 4000000000"#);
}

#[test]
fn a_large_trim_may_keep_items_of_any_size() {
    let scratch = Scratch::new("redis-trim-bytes");
    let cluster = start(&scratch, &[""]);
    let connection = &mut cluster.nodes[0].redis_client();
    let (push, large) =
        (format!("RPUSH l {}", numbered("#", COUNT)), format!("RPUSH l {}", "v".repeat(1 << 20)));
    [&push; 12].into_iter().chain([&large; 17]).for_each(|line| expect(connection, line));
    expect(connection, "LTRIM l -17 -1; LLEN l -> 17");
}

#[test]
fn many_keys_are_written_counted_and_flushed() {
    let scratch = Scratch::new("redis-many");
    let cluster = start(&scratch, &[""]);
    let connection = &mut cluster.nodes[0].redis_client();
    expect(connection, &format!("MSET {}; DBSIZE -> {COUNT}", numbered("k# v", COUNT)));
    assert_eq!(connection.ask("KEYS k*").items().len(), COUNT);
    expect(
        connection,
        &format!("DEL {} -> 1500; DBSIZE -> 9000; FLUSHDB; DBSIZE -> 0", numbered("k#", 1_500)),
    );
}

#[test]
fn a_kill_after_a_flush_or_a_large_deletion_brings_nothing_back() {
    let scratch = Scratch::new("redis-wipes");
    let mut cluster = start(&scratch, &["--region=eu", "--region=us"]);
    let writer = &mut cluster.nodes[0].redis_client();
    let increments: Vec<String> = (0..COUNT).map(|n| format!("HINCRBY counters {n} 7")).collect();
    writer.pipeline(&increments).unwrap();
    expect(writer, &format!("SELECT 1; MSET {}; INCRBY hits 1000; SELECT 0", numbered("k# v", COUNT)));
    cluster.wait_converged().unwrap();
    cluster.cut_off(1).unwrap();
    expect(&mut cluster.nodes[1].redis_client(), "HINCRBY counters 5 1 -> 8; SELECT 1; INCR hits -> 1001");
    expect(writer, "DEL counters -> 1; SELECT 1; FLUSHDB");
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].restart().unwrap();
    expect(
        &mut cluster.nodes[0].redis_client(),
        "HGET counters 6 -> nil; SELECT 1; GET k1 -> nil; SET k2 new",
    );
    cluster.heal(1).unwrap();
    cluster.wait_converged().unwrap();
    for connection in &mut connect_all(&cluster) {
        expect(connection, r#"HGETALL counters -> ["5", "1"]; HLEN counters -> 1; DBSIZE -> 1; SELECT 1"#);
        expect(connection, r#"KEYS * -> ["hits", "k2"]; GET hits -> "1"; DBSIZE -> 2"#);
    }
}

#[test]
fn a_command_that_must_wait_fails_no_other_one_of_its_pipeline() {
    let scratch = Scratch::new("redis-pipeline");
    let mut cluster = start(&scratch, &["--region=eu", "--region=us"]);
    cluster.wait_healthy().unwrap();
    let connection = &mut cluster.nodes[0].redis_client();
    expect(connection, "BOUNDED.INCRBY k 90 -> 90");
    cluster.wait_converged().unwrap();
    // A sale of everything waits in vain for the share of the other node.
    cluster.nodes[1].kill().unwrap();
    let replies = connection.pipeline(&["BOUNDED.INCRBY k -90", "INCR n"].repeat(2)).unwrap();
    let words: Vec<_> =
        replies.iter().map(|reply| reply.to_string().split(' ').next().unwrap().to_owned()).collect();
    assert_eq!(words, ["-TRYAGAIN", "1", "-TRYAGAIN", "2"]);
}

#[test]
fn large_replies_through_another_node_do_not_count_as_bodies_of_http() {
    let scratch = Scratch::new("redis-large-replies");
    let cluster = start(&scratch, &["--shards=1 --http-bytes-in-flight-max=2MiB"; 2]);
    cluster.wait_healthy().unwrap();
    let (value, read) = ("v".repeat(1 << 20), format!("MGET{}", " large".repeat(5)));
    let mut connections = connect_all(&cluster);
    expect(&mut connections[0], &format!("SET large {value}"));
    for (count, connection) in (1..).zip(&mut connections) {
        let replies = connection.pipeline(&["INCR count", &read]).unwrap();
        assert_eq!((&replies[0], replies[1].items().len()), (&Frame::Integer(count), 5));
        assert!(replies[1].items().iter().all(|item| item.text() == value));
    }
}

#[test]
fn an_entry_whose_json_exceeds_a_request_comes_back_from_a_backup_and_an_export() {
    let scratch = Scratch::new("redis-bulky-entry");
    let cluster = start(&scratch, &["--shards=1"]);
    let (node, zeros) = (&cluster.nodes[0], "\0".repeat(60_000));
    let connection = &mut node.redis_client();
    expect(connection, &format!("XADD log 1-1 a b; XADD log 2-1 {}", numbered(&format!("f# {zeros}"), 16)));
    let entries = connection.ask("XRANGE log - +");
    let [file, backup] = ["log.jsonl", "backup"].map(|name| scratch.path().join(name).display().to_string());
    std::fs::write(&file, node.prints(&["export", "redis-0"])).unwrap();
    node.prints(&["backup", "--to", &backup]);
    for command in [&["restore", "--from", &backup, "--yes"][..], &["import", "redis-0", &file]] {
        expect(connection, "DEL log -> 1");
        node.prints(command);
        assert!(connection.ask("XRANGE log - +") == entries, "{command:?}");
    }
}

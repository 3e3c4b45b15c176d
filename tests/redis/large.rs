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
    assert_eq!(writer.ask("SPOP s 1500").items().len(), 1_500);
    expect(writer, "SCARD s -> 7500; SET h text; DEL s c -> 2; HINCRBY c m1 1 -> 1; SADD s m1 -> 1");
    cluster.wait_converged().unwrap();
    for connection in &mut connections {
        expect(connection, r#"GET h -> "text"; HGETALL c -> ["m1", "1"]; SMEMBERS s -> ["m1"]; DBSIZE -> 3"#);
    }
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

//! Commands on several keys, when no node holds all shards.

use crate::setup::{connect_all, expect, numbered, scan, spread};
use meridian_harness::Scratch;

#[test]
fn commands_are_divided_or_need_one_shard() {
    let scratch = Scratch::new("redis-spread");
    let cluster = spread(&scratch);
    let mut connections = connect_all(&cluster);
    let (keys, values) = (numbered("k#", 200), numbered("\"#\"", 200).replace(' ', ", "));
    let mut sorted: Vec<&str> = keys.split(' ').collect();
    sorted.sort_unstable();
    expect(&mut connections[0], "RANDOMKEY -> nil; SET k7 7; WAIT 1 0 -> 1");
    let script = connections[0].ask("SCRIPT LOAD return(redis.call(ARGV[1],KEYS[1]))").text();
    expect(
        &mut connections[0],
        &format!(r#"EVALSHA_RO {script} 1 k7 DEL -> -ERR…; EVALSHA_RO {script} 1 k7 GET -> "7""#),
    );
    connections.iter_mut().for_each(|connection| expect(connection, r#"RANDOMKEY -> "k7""#));
    expect(&mut connections[0], &format!("MSET {}; WAIT 1 0 -> 1", numbered("k# #", 200)));
    for connection in &mut connections {
        expect(connection, &format!("MGET {keys} -> [{values}]; EXISTS {keys} k0 none -> 201"));
        expect(connection, &format!("DBSIZE -> 200; KEYS * -> {sorted:?}"));
    }
    assert_eq!(scan(&mut connections[..1], "SCAN CURSOR"), sorted);
    assert_eq!(scan(&mut connections, "SCAN CURSOR COUNT 3"), sorted, "a cursor works at any node");

    let increments = numbered("INCR k#;", 200);
    let results: Vec<usize> = (1..=200).collect();
    expect(&mut connections[1], &format!("MULTI; {increments} EXEC -> {results:?}"));
    let (some, new) = (numbered("k#", 20), numbered("new# 1", 20));
    for command in [
        format!("MSETNX {new}"),
        format!("SUNION {some}"),
        format!("EVAL redis.call('DEL',unpack(KEYS)) 20 {some}"),
    ] {
        expect(&mut connections[2], &format!("{command} -> -CROSSSLOT…"));
    }
    let watched = [&format!("WATCH {some}"), "MULTI", &format!("DEL {some}"), "EXEC"];
    let replies = connections[2].pipeline(&watched[..1]).unwrap();
    if replies[0].to_string() == "OK" {
        let replies = connections[2].pipeline(&watched[1..]).unwrap();
        assert!(replies.iter().any(|reply| reply.to_string().contains("CROSSSLOT")), "{replies:?}");
    } else {
        assert!(replies[0].to_string().starts_with("-CROSSSLOT"), "{replies:?}");
    }
    expect(&mut connections[2], "DBSIZE -> 200");
    expect(
        &mut connections[3],
        r#"MSETNX {u}a 1 {u}b 2 -> 1; RENAME {u}a {u}c; WATCH {u}b {u}c; MULTI; INCR {u}b; INCR {u}c;
        EXEC -> [3, 2]; EVAL return(redis.call('MGET',unpack(KEYS))) 2 {u}b {u}c -> ["3", "2"]"#,
    );

    expect(&mut connections[0], &format!("DEL {some} none -> 20; SELECT 1; MSET {new}"));
    expect(&mut connections[1], "DBSIZE -> 182; FLUSHDB");
    expect(&mut connections[2], "DBSIZE -> 0; KEYS * -> []; SELECT 1; DBSIZE -> 20");
}

//! Writes in regions that are cut off from each other, and what they merge to.

use crate::setup::{connect_all, expect, repeat_until, start};
use meridian_harness::Scratch;
use meridian_harness::resp::{Connection, Frame, encode_line};

/// The commands before a cut, on one side of it, later on the other side, and after it on both.
const CASES: [[&str; 4]; 43] = [
    // SET replaces any type and the TTL, and the last one wins.
    [
        "HSET s f 1; EXPIRE s 1000",
        "SET s x; TTL s -> -1; TYPE s -> string",
        "SET s y",
        r#"GET s -> "y"; TTL s -> -1"#,
    ],
    // Increments add. SET and DEL remove those that they saw.
    ["SET n 5", "INCR n -> 6", "INCRBY n 2 -> 7", r#"GET n -> "8""#],
    ["HSET hn f 5", "HINCRBY hn f 1 -> 6", "HINCRBY hn f 2 -> 7", r#"HGETALL hn -> ["f", "8"]"#],
    ["SET ns 5; INCRBY ns 10", "INCRBY ns 3 -> 18", "SET ns 100", r#"GET ns -> "103""#],
    ["SET nd 5; INCRBY nd 10", "INCRBY nd 3 -> 18", "DEL nd -> 1", r#"GET nd -> "3""#],
    ["SET nt 5", "INCR nt -> 6", "SET nt text", r#"GET nt -> "text""#],
    ["SET f 1.5", r#"INCRBYFLOAT f 0.1 -> "1.6""#, "INCRBYFLOAT f 0.2", r#"GET f -> "1.8""#],
    ["HSET fi f 1", "HINCRBYFLOAT fi f 0.25", "HINCRBY fi f 2 -> 3", r#"HGET fi f -> "3.25""#],
    // Scores merge like numbers, and the order follows them.
    ["ZADD z 1 a 2 b", "ZADD z 9 a", "ZADD z 5 a 7 c", r#"ZRANGE z 0 -1 -> ["b", "a", "c"]"#],
    ["ZADD zi 1 a 2 b", "ZINCRBY zi 0.6 a", "ZINCRBY zi 0.6 a", r#"ZSCORE zi a -> "2.2"; ZRANK zi a -> 1"#],
    ["ZADD zr 4.1 a", "ZREM zr a -> 1", r#"ZINCRBY zr 2 a -> "6.1""#, r#"ZSCORE zr a -> "2""#],
    ["ZINCRBY zs 5 a", "ZINCRBY zs 3 a", "ZADD zs 100 a", r#"ZSCORE zs a -> "103""#],
    ["ZADD zg 1 a", "ZADD zg GT 9 a", "ZADD zg GT 5 a", r#"ZSCORE zg a -> "9""#],
    ["ZADD zl 9 a", "ZADD zl LT 1 a", "ZADD zl LT 5 a", r#"ZSCORE zl a -> "1""#],
    ["ZADD zp 1 a 2 b", r#"ZPOPMIN zp -> ["a", "1"]"#, r#"ZPOPMIN zp -> ["a", "1"]"#, "ZCARD zp -> 1"],
    ["", "ZADD zt 1 a", "SADD zt m", "TYPE zt -> set; ZCARD zt -> -WRONGTYPE…"],
    // Conditions and counts are exact on each side, and each side may have a winner.
    [
        "",
        "SET lock a NX -> OK; SET lock c NX -> nil",
        r#"SET lock b XX -> nil; SET lock b NX GET -> nil; SETNX lock c -> 0"#,
        r#"GET lock -> "b""#,
    ],
    ["SET d 1", "DEL d -> 1; SADD c m -> 1", "DEL d -> 1; SADD c m -> 1", "EXISTS d -> 0; SCARD c -> 1"],
    // An add wins, and an empty hash or set is absent.
    ["SADD a m n", "SREM a m; SADD a m", "SREM a m n -> 2; EXISTS a -> 0", r#"SMEMBERS a -> ["m"]"#],
    ["SADD again m", "SADD again m -> 0", "SREM again m -> 1", r#"SMEMBERS again -> ["m"]"#],
    ["HSET h f 1 g 1", "HSET h f x i y", "DEL h", r#"HMGET h f g i -> ["x", nil, "y"]; HLEN h -> 2"#],
    [
        "SADD empty-set m n; HSET empty-hash f 1 g 1",
        "SREM empty-set m; HDEL empty-hash f",
        "SREM empty-set n; HDEL empty-hash g",
        "EXISTS empty-set empty-hash -> 0; TYPE empty-set -> none; TTL empty-hash -> -2; KEYS empty* -> []",
    ],
    // A string hides a hash, and a hash hides a set.
    ["", "SET sh x", "HSET sh f 1", r#"TYPE sh -> string; GET sh -> "x"; HGET sh f -> -WRONGTYPE…"#],
    ["", "HSET hs f 1", "SADD hs m", r#"TYPE hs -> hash; HGET hs f -> "1"; SCARD hs -> -WRONGTYPE…"#],
    // So does what a DEL had not seen.
    ["INCR ds", "DEL ds; SADD ds m", "INCRBY ds 5", r#"GET ds -> "5"; SCARD ds -> -WRONGTYPE…"#],
    ["INCR dh", "DEL dh; HSET dh f 1", "INCRBY dh 5", r#"GET dh -> "5"; HLEN dh -> -WRONGTYPE…"#],
    ["HSET df f 1", "DEL df; SADD df m", "HSET df g 2", r#"HGETALL df -> ["g", "2"]; TYPE df -> hash"#],
    // EXPIRE writes only a time. The latest time wins, PERSIST over all, and DEL over EXPIRE.
    ["SET v old", "SET v new", "EXPIRE v 1000 -> 1", r#"GET v -> "new""#],
    ["SADD e m", "EXPIREAT e 4100000000", "EXPIREAT e 4000000000", "EXPIRETIME e -> 4100000000"],
    [
        "SET limit 1",
        "EXPIREAT limit 4000000000",
        "INCR limit -> 2",
        r#"GET limit -> "2"; EXPIRETIME limit -> 4000000000"#,
    ],
    ["SET p x EX 1000", "PERSIST p -> 1", "EXPIRE p 2000 -> 1", r#"TTL p -> -1; GET p -> "x""#],
    ["HSET session f 1", "DEL session -> 1", "EXPIRE session 1000 -> 1", "EXISTS session -> 0"],
    // The expired window starts at 0 on each side, and running windows add.
    [
        "INCRBY window 9; PEXPIRE window 1",
        "INCR window -> 1; EXPIREAT window 4000000000; INCR window -> 2",
        "INCR window -> 1; EXPIREAT window 4000000001; INCR window -> 2",
        r#"GET window -> "4"; EXPIRETIME window -> 4000000001"#,
    ],
    // APPEND and RENAME merge as SET and DEL.
    ["SET text a", "APPEND text x -> 2", "APPEND text y -> 2", r#"GET text -> "ay""#],
    ["SET from a", "RENAME from to", "SET from b", r#"MGET from to -> ["b", "a"]"#],
    // RENAME of a hash or set is a DEL and writes of each item, so those of both sides stay.
    ["SADD r old", "SADD r1 a; RENAME r1 r", "SADD r2 b; RENAME r2 r", r#"SMEMBERS r -> ["a", "b"]"#],
    ["", "HSET q1 f 1 g 1; RENAME q1 q", "HSET q2 f 2; RENAME q2 q", r#"HGETALL q -> ["f", "2", "g", "1"]"#],
    // A write that has not heard of a TTL expires with the key, but a SET has none.
    ["HSET th f 1", "EXPIREAT th 4000000000", "HSET th g 2; HINCRBY th f 1", "EXPIRETIME th -> 4000000000"],
    ["SADD ts a", "EXPIREAT ts 4000000000", "SADD ts b; SREM ts a", "EXPIRETIME ts -> 4000000000"],
    ["SET tn 1", "EXPIREAT tn 4000000000", "SET tn 2", "TTL tn -> -1"],
    // A write that has heard of it keeps it against a DEL.
    [
        "SADD td a; EXPIREAT td 4000000000",
        "DEL td",
        "SADD td b",
        "SCARD td -> 1; EXPIRETIME td -> 4000000000",
    ],
    // The effects of MULTI, scripts and MSET replicate.
    [
        "",
        "MULTI; INCR m1; SADD m2 a; EXEC -> [1, 1]",
        "EVAL return{redis.call('INCR','m1'),redis.call('SADD','m2',redis.call('GET','m1'))} 0 -> [1, 1]",
        r#"GET m1 -> "2"; SMEMBERS m2 -> ["1", "a"]"#,
    ],
    ["", "MSET k1 a k2 a", "MSET k2 b k3 b", r#"MGET k1 k2 k3 -> ["a", "b", "b"]"#],
];

#[test]
fn concurrent_commands_merge_as_documented() {
    let scratch = Scratch::new("redis-merging");
    let cluster = start(&scratch, &["--region=eu", "--region=us"]);
    // In database 0 the first node writes first, and in database 1 the second one.
    let mut databases = [connect_all(&cluster), connect_all(&cluster)];
    databases[1].reverse();
    databases[1].iter_mut().for_each(|connection| expect(connection, "SELECT 1"));
    let run = |databases: &mut [Vec<Connection>; 2], side: usize, column: usize| {
        for sides in databases {
            CASES.iter().for_each(|case| expect(&mut sides[side], case[column]));
        }
    };
    run(&mut databases, 0, 0);
    cluster.wait_converged().unwrap();
    databases.iter_mut().flatten().for_each(|connection| repeat_until(connection, "EXISTS window", "0"));
    cluster.cut_off(1).unwrap();
    run(&mut databases, 0, 1);
    run(&mut databases, 1, 2);
    cluster.heal(1).unwrap();
    cluster.wait_converged().unwrap();
    run(&mut databases, 0, 3);
    run(&mut databases, 1, 3);
    assert_eq!(cluster.request(1, "GET", "/v1/kv/redis-0/n", "").unwrap().text(), "8");

    // The next write deletes the hidden types.
    let hidden_hash = || cluster.nodes[1].get("/v1/kv/redis-0/sh?type=map").unwrap();
    expect(&mut databases[0][1], "INCR sh -> -ERR value is not an integer…");
    assert_eq!(hidden_hash().status, 200, "a command that fails changes nothing");
    expect(&mut databases[0][0], "HDEL hs f -> 1; APPEND sh y -> 2");
    for (method, target, body) in [
        ("PUT", "multi?type=multi", "1"),
        ("POST", "flag", r#"{"op":"enable"}"#),
        ("POST", "max", r#"{"op":"observe","value":1}"#),
        ("POST", "min?type=min", r#"{"op":"observe","value":1}"#),
    ] {
        cluster.request(0, method, &format!("/v1/kv/redis-0/{target}"), body).unwrap();
    }
    cluster.wait_converged().unwrap();
    expect(&mut databases[0][1], "TYPE hs -> none");
    assert_eq!(hidden_hash().field("code"), "wrong_type");
    for key in ["multi", "flag", "max", "min"] {
        let steps =
            "GET k -> -WRONGTYPE…; INCR k -> -WRONGTYPE…; SADD k m -> -WRONGTYPE…; SET k 1; INCR k -> 2";
        expect(&mut databases[0][1], &steps.replace(" k", &format!(" {key}")));
    }
}

#[test]
fn increments_in_three_regions_with_cuts_count_exactly_once() {
    const SHARES: [usize; 3] = [1_700, 1_700, 1_600];
    let scratch = Scratch::new("redis-increments");
    let cluster = start(&scratch, &["--region=eu", "--region=us", "--region=ap"]);
    let mut connections = connect_all(&cluster);
    for half in 0..20 {
        let alone = half / 2 % 3;
        if half % 2 == 0 {
            cluster.cut_off(alone).unwrap();
        }
        for (connection, share) in connections.iter_mut().zip(SHARES) {
            connection.send(&encode_line("INCR visits").repeat(share)).unwrap();
        }
        // The cut ends while the second half of its increments runs.
        if half % 2 == 1 {
            cluster.heal(alone).unwrap();
        }
        for (connection, share) in connections.iter_mut().zip(SHARES) {
            for reply in (0..share).map(|_| connection.receive().unwrap()) {
                assert!(matches!(reply, Frame::Integer(1..=100_000)), "{reply}");
            }
        }
        if half % 2 == 0 {
            let seen: usize = connections[alone].ask("GET visits").text().parse().unwrap();
            assert!(seen <= half * 5_000 + SHARES[alone], "the cut lets increments through");
        }
    }
    cluster.wait_converged().unwrap();
    connections.iter_mut().for_each(|connection| expect(connection, r#"GET visits -> "100000""#));
}

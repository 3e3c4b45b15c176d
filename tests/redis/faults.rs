//! One node that is killed or paused, runs endless scripts, or cannot write.

use crate::setup::{connect_all, expect, numbered, repeat_until, start};
use meridian_harness::resp::{Connection, Frame, encode};
use meridian_harness::{Scratch, conditions, wait_until};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// Number of keys of a MULTI. They lie on many shards.
const KEYS: usize = 20;
/// Number of transactions that a writer sends at once.
const DEPTH: usize = 4;

/// Sends transactions until the connection breaks. Returns the number of acknowledged ones.
fn write(mut connection: Connection, name: &str, total: &AtomicUsize) -> usize {
    let transaction = |number| {
        let sets = (0..KEYS).map(move |key| format!("SET {name}:{number}:{key} x"));
        ["MULTI".into()].into_iter().chain(sets).chain([format!("INCR {name}"), "EXEC".into()])
    };
    let mut done = 0;
    while let Ok(replies) =
        connection.pipeline(&(done..done + DEPTH).flat_map(transaction).collect::<Vec<_>>())
    {
        done += DEPTH;
        assert_eq!(replies[replies.len() - 1].items()[KEYS], Frame::Integer(done as i64));
        total.fetch_add(DEPTH, Ordering::Relaxed);
    }
    done
}

#[test]
fn after_a_kill_each_multi_is_whole_or_absent() {
    let scratch = Scratch::new("redis-kill");
    let node = &mut start(&scratch, &[""]).nodes[0];
    for round in 0..5 {
        let (names, total) = ([0, 1, 2, 3].map(|writer| format!("{round}-{writer}")), &AtomicUsize::new(0));
        let acknowledged = thread::scope(|scope| {
            let writers = names.each_ref().map(|name| {
                let connection = node.redis_client();
                scope.spawn(move || write(connection, name, total))
            });
            let is_due = || total.load(Ordering::Relaxed) >= 100 || writers.iter().all(|it| it.is_finished());
            wait_until(is_due, || node.log());
            node.kill().unwrap();
            writers.map(|writer| writer.join().unwrap())
        });
        assert!(total.load(Ordering::Relaxed) >= 100, "the connections broke early");
        node.restart().unwrap();
        let mut connection = node.redis_client();
        for (name, acknowledged) in names.iter().zip(acknowledged) {
            let applied: usize = connection.say(&format!("INCRBY {name} 0")).parse().unwrap();
            assert!((acknowledged..=acknowledged + DEPTH).contains(&applied), "{applied} of {acknowledged}");
            for number in 0..acknowledged + DEPTH {
                let (keys, count) =
                    (numbered(&format!("{name}:{number}:#"), KEYS), usize::from(number < applied));
                expect(&mut connection, &format!("EXISTS {keys} -> {}", count * KEYS));
            }
        }
    }
}

#[test]
fn other_clients_write_between_endless_scripts() {
    const SCRIPTS: usize = 12;
    let scratch = Scratch::new("redis-endless");
    let node = &start(&scratch, &["--redis-script-timeout-ms=200"]).nodes[0];
    let (mut stuck, mut other) = (node.redis_client(), node.redis_client());
    expect(&mut other, r#"CONFIG GET lua-time-limit -> ["lua-time-limit", "200"]"#);
    let endless = "redis.call('INCR', 'undone') while true do pcall(function() while true do end end) end";
    stuck
        .send(&[encode(&["INCR", "begun"]), encode(&["EVAL", endless, "0"])].concat().repeat(SCRIPTS))
        .unwrap();
    let mut begun = 0;
    let has_begun = || {
        begun = other.say("INCRBY begun 0").parse().unwrap();
        begun > 0
    };
    wait_until(has_begun, || node.log());
    assert!(begun < SCRIPTS, "a write has waited for the whole pipeline");
    assert_eq!(node.request("PUT", "/v1/kv/t/k", &[], b"v").unwrap().status, 204);
    for begun in 1..=SCRIPTS {
        assert_eq!(stuck.receive().unwrap(), Frame::Integer(begun as i64));
        let reply = stuck.receive().unwrap().to_string();
        assert!(
            reply.starts_with("-ERR the script ran longer than 200 ms (--redis-script-timeout-ms)"),
            "{reply}"
        );
    }
    expect(&mut stuck, "EXISTS undone -> 0; EVAL return(1) 0 -> 1");
}

#[test]
fn pauses_under_load_stop_no_script() {
    let scratch = Scratch::new("redis-pauses");
    let node = &start(&scratch, &[""]).nodes[0];
    let transfer = "redis.call('DECR', 'a') for i = 1, 2e4 do end return redis.call('INCR', 'b')";
    let (mut connection, mut count) = (node.redis_client(), 0);
    thread::scope(|scope| {
        let pauses = scope.spawn(|| conditions::pause_repeatedly(node, 6));
        while !pauses.is_finished() {
            connection.send(&encode(&["EVAL", transfer, "0"]).repeat(100)).unwrap();
            for _ in 0..100 {
                count += 1;
                assert_eq!(connection.receive().unwrap(), Frame::Integer(count));
            }
        }
        pauses.join().unwrap().unwrap();
    });
    expect(&mut connection, &format!(r#"MGET a b -> ["-{count}", "{count}"]"#));
}

#[test]
fn a_limit_undoes_a_multi_or_script_and_an_error_does_not() {
    let scratch = Scratch::new("redis-undo");
    let cluster =
        start(&scratch, &["--region=eu --redis-script-timeout-ms=400 --memory-bytes=512MiB", "--region=us"]);
    let [connection, far] = &mut connect_all(&cluster)[..] else { unreachable!() };
    let (members, mut subscriber) = (numbered("m#", 3_000), cluster.nodes[1].redis_client());
    expect(&mut subscriber, "SUBSCRIBE news");
    expect(connection, &format!("SET text old; INCR count; SADD set {members}; SADD other {members}"));
    let writes = ["SET text new EX 100", "INCR count", "DEL set", "HSET hash f v", "PUBLISH news undone"];
    let calls = writes.map(|line| format!("redis.call('{}')", line.replace(' ', "', '"))).join(" ");
    for (limit, text) in [
        ("while true do end", "ran longer than 400 ms"),
        ("string.rep('a', 1e8)", "not enough memory"),
        ("redis.pcall('SRANDMEMBER', 'other', -100001)", "the limit is 100000 members"),
    ] {
        let script = format!("{calls} pcall(function() {limit} end) return 'caught'");
        let reply = connection.call(&["EVAL", &script, "0"]).to_string();
        assert!(reply.starts_with("-ERR") && reply.contains(text), "{limit}: {reply}");
    }
    let too_many_rows = format!("MULTI; {}; {}", writes.join("; "), "SMEMBERS other; ".repeat(34));
    expect(connection, &too_many_rows);
    expect(connection, "EXEC -> -EXECABORT Transaction discarded because of: ERR too many rows…");
    let node = &cluster.nodes[0];
    assert_eq!(node.metric("meridian_redis_limits_reached_total").unwrap(), 3);
    assert!(node.log().contains("undone at a limit") && node.log().contains("longer than 400 ms"));
    let warnings = cluster.nodes[1].status().unwrap()["warnings"].to_string();
    assert!(warnings.contains("n1 has undone a Redis command"), "{warnings}");

    expect(connection, "EVAL redis.call('INCR','count')redis.call('INCR','text') 0 -> -ERR value is not…");
    expect(connection, "MULTI; INCR count; INCR text; PUBLISH news kept; EXEC; WAIT 1 0 -> 1");
    assert_eq!(subscriber.receive().unwrap().to_string(), r#"["message", "news", "kept"]"#);
    cluster.wait_converged().unwrap();
    for connection in [connection, far] {
        expect(
            connection,
            r#"MGET text count -> ["old", "3"]; TTL text -> -1; SCARD set -> 3000; DBSIZE -> 4"#,
        );
    }
}

#[test]
fn a_bad_key_or_a_large_value_fails_only_its_own_command() {
    let scratch = Scratch::new("redis-sizes");
    let node = &start(&scratch, &["--value-bytes-max=5000"]).nodes[0];
    let connection = &mut node.redis_client();
    let (long, large) = ("x".repeat(4_097), "x".repeat(5_001));
    expect(connection, &format!("SET text {long}"));
    let script = "redis.call('INCR', 'before') local reply = redis.pcall(unpack(ARGV)) \
        redis.call('INCR', 'after') return reply.err";
    let commands: [(&[&str], &str); 8] = [
        (&["GET", ""], "the empty key"),
        (&["SET", &long, "v"], "key too long"),
        (&["MSET", "k", "v", "l", &large], "value too large"),
        (&["RPUSH", "k", "v", &large], "value too large"),
        (&["APPEND", "text", &long], "value too large"),
        (&["SADD", "k", "m", &long], "member or field too long"),
        (&["HSET", "k", "f", "v", &long, "v"], "member or field too long"),
        (&["PUBLISH", &long, "v"], "channel too long"),
    ];
    for (command, text) in commands {
        let reply = connection.call(&[&["EVAL", script, "0"], command].concat());
        assert!(matches!(reply, Frame::Bulk(_)) && reply.to_string().contains(text), "{text}: {reply}");
    }
    expect(connection, r#"MGET before after -> ["8", "8"]"#);

    expect(connection, "EVAL redis.call('INCR','before')redis.call('GET','') 0 -> -ERR the empty key…");
    expect(connection, &format!("MULTI; INCR before; APPEND text {long}; SADD k m {long}; INCR after"));
    let reply = connection.call(&["EXEC"]);
    let [Frame::Integer(10), append, add, Frame::Integer(9)] = reply.items() else { panic!("{reply}") };
    assert!(append.to_string().starts_with("-ERR value too large"), "{append}");
    assert!(add.to_string().starts_with("-ERR member or field too long"), "{add}");
    expect(connection, "STRLEN text -> 4097; DBSIZE -> 3");
}

#[test]
fn a_pipeline_of_100_sets_takes_at_most_5_syncs() {
    let scratch = Scratch::new("redis-syncs");
    let node = &start(&scratch, &[""]).nodes[0];
    let mut connection = node.redis_client();
    expect(&mut connection, "SET first 1");
    let syncs = || node.metric("meridian_sync_seconds_count").unwrap();
    let sets: Vec<String> = (0..100).map(|key| format!("SET {key} value")).collect();
    let before = syncs();
    assert_eq!(connection.pipeline(&sets).unwrap(), vec![Frame::Status("OK".into()); 100]);
    let count = syncs() - before;
    assert!((1..=5).contains(&count), "{count} syncs");
}

#[test]
fn full_disks_refuse_writes_and_take_reads_and_expiry_times() {
    let scratch = Scratch::new("redis-full");
    let mut cluster = start(&scratch, &["--shards=1 --redis-home=node"; 2]);
    expect(
        &mut cluster.nodes[0].redis_client(),
        "MSET k 1 a 1 b 1 c 1 d 1; SADD s x; HSET h f 1; WAIT 1 0 -> 1",
    );
    for node in &mut cluster.nodes {
        node.kill().unwrap();
        node.add_option("--disk-reserve-bytes", "9000000000000000000");
        node.restart().unwrap();
    }
    let [connection, other] = &mut connect_all(&cluster)[..] else { unreachable!() };
    expect(connection, "SET k 2 -> -OOM…; INCR k -> -OOM…; EVAL redis.call('INCR','k') 0 -> -OOM…");
    expect(connection, "EVAL redis.call('DEL','k')redis.pcall('SET','big','x') 0 -> -OOM…; EXISTS big -> 0");
    let replies = connection.pipeline(&["MULTI", "INCR k", "EXEC"]).unwrap();
    assert!(replies.iter().any(|reply| reply.to_string().contains("OOM")), "{replies:?}");
    expect(
        connection,
        r#"GET k -> "1"; GETEX k -> "1"; EXPIRE k 900 -> 1; PERSIST k -> 1; EXPIRE a 0 -> 1; GETEX b PX 50 -> "1";
        PEXPIRE s 50 -> 1; EXPIREAT h 4000000000 -> 1; EVAL return(redis.call('PEXPIRE','c',50)) 0 -> 1"#,
    );
    let expire = br#"{"op":"expire","ttl":"1s"}"#;
    let answer = cluster.nodes[0].request("POST", "/v1/kv/redis-0/d", &[], expire).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    // The other node is full too.
    repeat_until(other, "EXISTS a b c d s", "0");
    expect(other, "EXPIRETIME h -> 4000000000; TTL k -> -1");
}

#[test]
fn of_full_nodes_the_one_with_the_last_writes_is_the_home() {
    let scratch = Scratch::new("redis-all-full");
    let mut cluster = start(&scratch, &["--shards=1"; 2]);
    cluster.wait_healthy().unwrap();
    // Each node gets the last write in turn, so one of them ranks second by its hash.
    for (first, value) in [(0, "a"), (1, "b")] {
        for at in [first, 1 - first] {
            let node = &mut cluster.nodes[at];
            node.kill().unwrap();
            node.add_option("--disk-reserve-bytes", "9000000000000000000");
            node.restart().unwrap();
            if at == first {
                repeat_until(&mut cluster.nodes[1 - first].redis_client(), &format!("SET k {value}"), "OK");
            }
        }
        connect_all(&cluster).iter_mut().for_each(|it| repeat_until(it, "GET k", &format!("{value:?}")));
        for node in &mut cluster.nodes {
            node.kill().unwrap();
            node.remove_option("--disk-reserve-bytes");
            node.restart().unwrap();
        }
        cluster.wait_converged().unwrap();
    }
}

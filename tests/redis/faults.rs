//! One node that is killed, runs endless scripts, or cannot write.

use crate::setup::{connect_all, expect, numbered, repeat_until, start};
use meridian_harness::resp::{Connection, Frame, encode};
use meridian_harness::{Scratch, wait_until};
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
    let node = &start(&scratch, &[""]).nodes[0];
    let (mut stuck, mut other) = (node.redis_client(), node.redis_client());
    let endless = "redis.call('INCR', 'begun') while true do pcall(function() while true do end end) end";
    stuck.send(&encode(&["EVAL", endless, "0"]).repeat(SCRIPTS)).unwrap();
    let mut begun = 0;
    let has_begun = || {
        begun = other.say("INCRBY begun 0").parse().unwrap();
        begun > 0
    };
    wait_until(has_begun, || node.log());
    assert!(begun < SCRIPTS, "a write has waited for the whole pipeline");
    assert_eq!(node.request("PUT", "/v1/kv/t/k", &[], b"v").unwrap().status, 204);
    for reply in (0..SCRIPTS).map(|_| stuck.receive().unwrap()) {
        assert!(matches!(reply, Frame::Error(_)), "{reply}");
    }
    expect(&mut stuck, &format!("INCRBY begun 0 -> {SCRIPTS}; EVAL return(1) 0 -> 1"));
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

//! The clients of a queue database while its home or a link fails.

use crate::queue_databases::{REGIONS, connect, home};
use crate::setup::{expect, repeat_until, start};
use meridian_harness::resp::{Frame, encode, encode_line};
use meridian_harness::{Scratch, wait_until};
use std::time::Instant;

#[test]
fn a_worker_at_a_node_without_a_home_gets_nil_in_time_and_takes_no_job_after_it_has_left() {
    let scratch = Scratch::new("queue-left");
    let cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    repeat_until(&mut connections[0], "LLEN jobs", "0");
    let at = home(&cluster);
    let away = (at + 1) % 3;
    expect(&mut connections[at], "RPUSH jobs a b c");
    cluster.cut_off(away).unwrap();
    cluster.wait_alone(away).unwrap();
    expect(
        &mut connections[away],
        "LLEN jobs -> -LOADING the queue database has no home…; BRPOP jobs 0.2 -> *nil",
    );
    let node = &cluster.nodes[away];
    let clients = || node.metric("meridian_redis_connections").unwrap();
    let before = clients();
    for _ in 0..3 {
        let mut worker = node.redis_client();
        expect(&mut worker, "SELECT 16");
        worker.send(&encode_line("BRPOP jobs 0")).unwrap();
    }
    wait_until(|| clients() <= before, || "the workers are still held".into());
    connections[away].send(&encode_line("BRPOP jobs 0")).unwrap();
    cluster.heal(away).unwrap();
    assert_eq!(connections[away].receive().unwrap().to_string(), r#"["jobs", "c"]"#);
    expect(&mut connections[at], "LLEN jobs -> 2");
}

#[test]
fn a_reply_and_a_message_wait_for_their_round_and_the_reply_outlives_a_cut() {
    let scratch = Scratch::new("queue-kept");
    let cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    repeat_until(&mut connections[0], "LLEN jobs", "0");
    let at = home(&cluster);
    let mut subscriber = cluster.nodes[at].redis_client();
    subscriber.ask("SUBSCRIBE news");
    let pop = encode(&[
        "EVAL",
        "local job = redis.call('LPOP', 'jobs') redis.call('PUBLISH', 'news', job) return job",
        "0",
    ]);
    expect(&mut connections[at], "RPUSH jobs a b");
    connections[at].send(&pop).unwrap();
    assert_eq!(connections[at].receive().unwrap().to_string(), r#""a""#);
    assert_eq!(subscriber.receive().unwrap().to_string(), r#"["message", "news", "a"]"#);

    // The others store the round when they go on, but the home has lost its role by then.
    let others = [1, 2].map(|step| &cluster.nodes[(at + step) % 3]);
    others.iter().for_each(|node| node.freeze().unwrap());
    connections[at].send(&pop).unwrap();
    cluster.nodes[at].wait_for_log("no longer the home of queue:16");
    let stored = cluster.request(at, "GET", "/v1/kv/queue:16/jobs", "").unwrap();
    assert_eq!(stored.status, 200, "the pop is applied without a majority: {}", stored.text());
    others.iter().for_each(|node| node.go_on().unwrap());
    // The round is dropped if the others choose a home without this node.
    let got = connections[at].receive().is_ok_and(|reply| reply.to_string() == r#""b""#);
    repeat_until(&mut connect(&cluster)[at], "LLEN jobs", if got { "0" } else { "1" });
}

#[test]
fn the_writes_of_clients_at_other_nodes_count_once_and_are_answered_when_the_home_hangs() {
    let scratch = Scratch::new("queue-repeated");
    let mut cluster = start(&scratch, &REGIONS);
    cluster.wait_healthy().unwrap();
    let mut connections = connect(&cluster);
    repeat_until(&mut connections[0], "EXISTS count", "0");
    let (at, began) = (home(&cluster), Instant::now());
    // The next home must have followed the rounds for longer than a call can be under way.
    let mut count = 0;
    while began.elapsed().as_secs() < 4 {
        count += 1;
        expect(&mut connections[at], &format!("INCR count -> {count}"));
    }
    let others = [1, 2].map(|step| (at + step) % 3);
    let mut worker = connect(&cluster).remove(others[0]);
    cluster.nodes[at].freeze().unwrap();
    others.iter().for_each(|other| connections[*other].send(&encode(&["INCR", "count"])).unwrap());
    // This timeout ends before the next home serves.
    worker.send(&encode_line("BLPOP none 0.5")).unwrap();
    assert_eq!(worker.receive().unwrap().to_string(), "*nil");
    cluster.nodes[at].kill().unwrap();
    let mut replies = others.map(|other| connections[other].receive().unwrap());
    replies.sort();
    assert_eq!(replies, [1, 2].map(|step| Frame::Integer(count + step)));
}

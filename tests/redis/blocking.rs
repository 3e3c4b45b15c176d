//! Commands that wait for an element, at the home and through other nodes.

use crate::setup::{connect_all, expect, home, numbered, repeat_until, start};
use meridian_harness::resp::{Connection, encode_line};
use meridian_harness::{NodeProcess, Scratch, wait_until};
use std::collections::BTreeSet;
use std::thread;

/// Waits until so many clients of a node wait.
fn wait_for_blocked(node: &NodeProcess, count: usize) {
    let (mut connection, line) = (node.redis_client(), format!("blocked_clients:{count}\\r"));
    wait_until(|| connection.say("INFO clients").contains(&line), || format!("no {line}"));
    node.wait_for_metric("meridian_waiting_clients", |waiting| waiting == count as u64);
}

/// Sends a command that finds nothing. It is the node's `count`th client that waits.
pub(crate) fn block(node: &NodeProcess, line: &str, count: usize) -> Connection {
    let mut connection = node.redis_client();
    block_on(node, &mut connection, line, count);
    connection
}

/// Like [`block`], on an open connection.
pub(crate) fn block_on(node: &NodeProcess, connection: &mut Connection, line: &str, count: usize) {
    wait_for_blocked(node, count - 1);
    connection.send(&encode_line(line)).expect("the node listens");
    wait_for_blocked(node, count);
}

pub(crate) fn reply(connection: &mut Connection) -> String {
    connection.receive().expect("a reply").to_string()
}

#[test]
fn clients_are_served_in_their_order_and_one_that_leaves_takes_nothing() {
    let scratch = Scratch::new("redis-blocking");
    let cluster = start(&scratch, &["--shards=8", "--shards=8", "--shards=8 --gateway"]);
    let writer = &mut cluster.nodes[0].redis_client();
    for node in &cluster.nodes {
        drop(block(node, "BLPOP jobs 0", 1));
        let mut first = block(node, "BLPOP other jobs 0", 1);
        let mut second = block(node, "BLMOVE jobs taken LEFT LEFT 0", 2);
        let mut ranked = block(node, "BZPOPMIN top 0", 3);
        let mut readers = [4, 5].map(|count| block(node, "XREAD BLOCK 0 STREAMS log $", count));
        // A push that its transaction takes back wakes nobody.
        expect(writer, "MULTI; RPUSH jobs x; DEL jobs; EXEC; RPUSH jobs a -> 1");
        assert_eq!(reply(&mut first), r#"["jobs", "a"]"#);
        expect(writer, "RPUSH jobs b c -> 2; ZADD top 1.5 m; XADD log 7-1 f v");
        assert_eq!([reply(&mut second), reply(&mut ranked)], [r#""b""#, r#"["top", "m", "1.5"]"#]);
        assert_eq!(readers.each_mut().map(reply), [r#"[["log", [["7-1", ["f", "v"]]]]]"#; 2]);
        expect(&mut first, r#"RPOP jobs -> "c"; RPOP taken -> "b"; DEL log -> 1; BRPOP jobs 0.05 -> *nil"#);
        expect(&mut first, "XREAD BLOCK 20 STREAMS log 0 -> *nil; MULTI; BLPOP jobs 0; EXEC -> [*nil]");
    }
    let mut waiting = block(&cluster.nodes[2], "BLPOP jobs 0", 1);
    let body = br#"{"op":"push","value":"h","content_type":"text/plain"}"#;
    assert_eq!(cluster.nodes[1].request("POST", "/v1/kv/redis-0/jobs", &[], body).unwrap().status, 200);
    assert_eq!(reply(&mut waiting), r#"["jobs", "h"]"#);
}

#[test]
fn workers_at_other_nodes_get_each_task_once_while_the_home_stops() {
    let scratch = Scratch::new("redis-workers");
    let mut cluster = start(&scratch, &["--shards=8"; 3]);
    cluster.wait_healthy().unwrap();
    let first = home(&mut connect_all(&cluster)[0]);
    let [one, other] = [1, 2].map(|step| (first + step) % 3);
    let workers =
        [(one, 1), (one, 2), (other, 1)].map(|(at, count)| block(&cluster.nodes[at], "BLPOP q 0", count));
    let workers = workers.map(|mut connection| {
        thread::spawn(move || {
            let mut tasks = vec![connection.receive().unwrap().items()[1].text()];
            while tasks.last().unwrap() != "end" {
                tasks.push(connection.ask("BLPOP q 0").items()[1].text());
            }
            tasks
        })
    });
    let producer = &mut cluster.nodes[one].redis_client();
    for task in 0..200 {
        expect(producer, &format!("RPUSH q {task}"));
        if task == 100 {
            assert!(cluster.nodes[first].terminate().unwrap().success());
        }
    }
    expect(producer, "RPUSH q end end end");
    let tasks = workers.map(|worker| worker.join().unwrap()).concat();
    assert_eq!((tasks.len(), tasks.iter().collect::<BTreeSet<_>>().len()), (203, 201));
}

#[test]
fn timed_a_node_that_stops_lets_its_workers_record_the_tasks_that_they_have_popped() {
    let scratch = Scratch::new("redis-last-tasks");
    let mut cluster = start(&scratch, &["--shards=1"]);
    let node = &mut cluster.nodes[0];
    let observer = &mut node.redis_client();
    expect(observer, &format!("RPUSH tasks {}", numbered("#", 5_000)));
    thread::scope(|scope| {
        for _ in 0..8 {
            let [mut taker, mut recorder] = [(); 2].map(|()| node.redis_client());
            scope.spawn(move || {
                while let Ok(reply) = taker.send(&encode_line("BRPOP tasks 0")).and_then(|()| taker.receive())
                {
                    expect(&mut recorder, &format!("SADD taken {}", reply.items()[1].text()));
                }
            });
        }
        repeat_until(observer, "SISMEMBER taken 4900", "1");
        assert!(node.terminate().unwrap().success());
    });
    node.restart().unwrap();
    let [left, taken] =
        ["LLEN tasks", "SCARD taken"].map(|line| node.redis_client().say(line).parse::<u32>().unwrap());
    assert!(left > 0 && left + taken == 5_000, "{left} tasks are left, and {taken} recorded");
}

#[test]
fn an_item_that_a_repair_brings_ends_a_wait() {
    let scratch = Scratch::new("redis-repaired-wait");
    let options =
        ["eu", "us"].map(|it| format!("--region={it} --shards=1 --log-keep-bytes=0 --log-bytes-max=0"));
    let cluster = start(&scratch, &[&options[0], &options[1]]);
    cluster.wait_healthy().unwrap();
    cluster.cut_off(1).unwrap();
    cluster.wait_alone(0).unwrap();
    let mut worker = block(&cluster.nodes[1], "BLPOP jobs 0", 1);
    let (producer, truncated) = (&cluster.nodes[0], "meridian_log_cut_deltas_total");
    let before = producer.metric(truncated).unwrap();
    expect(&mut producer.redis_client(), &numbered("RPUSH jobs #;", 100));
    producer.wait_for_metric(truncated, |count| count > before + 50);
    cluster.heal(1).unwrap();
    assert_eq!(reply(&mut worker), r#"["jobs", "0"]"#);
}

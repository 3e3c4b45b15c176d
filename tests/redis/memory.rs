//! Many large requests at nodes with the least `memory-bytes`.

use crate::setup::{expect, home, start};
use meridian_harness::resp::{Connection, Frame, encode_line};
use meridian_harness::{Cluster, NodeProcess, Scratch};
use std::thread;

const LIMIT: &str = "--memory-bytes=512MiB --shards=4";
const VALUE_BYTES: usize = 1_000_000;

/// Returns a value that does not compress.
fn value_of(bytes: usize) -> Vec<u8> {
    let mut state = 1_u64;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    (0..bytes).map(next).collect()
}

/// Writes a value to the ten keys from `first` on.
fn write_ten(connection: &mut Connection, first: usize, value: &[u8]) {
    let keys: Vec<String> = (first..first + 10).map(|key| key.to_string()).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_bytes(), value]);
    let words: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs).collect();
    assert_eq!(connection.call(&words).to_string(), "OK");
}

/// Runs all clients at once. Another one sends small requests until they have ended.
fn crowd(node: &NodeProcess, count: usize, client: impl Fn(&mut Connection, usize) + Sync) {
    let (mut small, client) = (node.redis_client(), &client);
    thread::scope(|scope| {
        let spawn = |number| {
            let mut connection = node.redis_client();
            scope.spawn(move || client(&mut connection, number))
        };
        let clients: Vec<_> = (0..count).map(spawn).collect();
        while !clients.iter().all(thread::ScopedJoinHandle::is_finished) {
            expect(&mut small, r#"SET small v; GET small -> "v""#);
        }
    });
}

fn check_peaks(cluster: &Cluster) {
    for node in &cluster.nodes {
        let peak =
            node.process().and_then(|it| it.memory_bytes("VmHWM")).expect("it runs").expect("Linux tells");
        println!("{} has taken {} MiB", node.name(), peak >> 20);
        assert!(peak < node.metric("meridian_memory_max_bytes").expect("the node answers"));
        assert!(node.metric("meridian_memory_bytes").expect("the node answers") > 1 << 20);
    }
}

fn write_and_read(cluster: &Cluster, node: &NodeProcess, clients: usize) {
    let value = value_of(VALUE_BYTES);
    crowd(node, clients, |connection, number| write_ten(connection, number % 3 * 10, &value));
    check_peaks(cluster);
    let read = format!("MGET {}", (0..30).map(|key| key.to_string()).collect::<Vec<_>>().join(" "));
    let expected = Frame::Array(vec![Frame::Bulk(value); 30]);
    crowd(node, clients, |connection, _| assert!(connection.ask(&read) == expected));
    check_peaks(cluster);
}

#[test]
fn forty_clients_with_large_writes_and_reads_get_their_results_within_the_memory() {
    let scratch = Scratch::new("redis-memory");
    let cluster = start(&scratch, &[LIMIT]);
    write_and_read(&cluster, &cluster.nodes[0], 40);
}

#[test]
fn large_requests_stay_within_the_memory_of_a_node_that_forwards_them_and_of_the_home() {
    let scratch = Scratch::new("redis-memory-forwarded");
    let cluster = start(&scratch, &[LIMIT; 2]);
    cluster.wait_healthy().unwrap();
    write_and_read(&cluster, &cluster.nodes[1 - home(&mut cluster.nodes[0].redis_client())], 10);
    cluster.wait_converged().unwrap();
    check_peaks(&cluster);
}

#[test]
fn timed_quiet_forty_values_of_the_largest_size_stay_within_the_memory_of_a_home_with_two_peers() {
    let scratch = Scratch::alone("redis-memory-values");
    let cluster = start(&scratch, &[LIMIT; 3]);
    cluster.wait_healthy().unwrap();
    let (node, value) = (&cluster.nodes[home(&mut cluster.nodes[0].redis_client())], value_of(8 << 20));
    crowd(node, 40, |connection, number| {
        assert_eq!(connection.call(&[&b"SET"[..], number.to_string().as_bytes(), &value]).to_string(), "OK");
    });
    cluster.wait_converged().unwrap();
    check_peaks(&cluster);
}

#[test]
fn clients_that_do_not_read_hold_up_no_small_request_and_lose_their_memory_to_others() {
    let scratch = Scratch::new("redis-memory-slow");
    let cluster = start(&scratch, &[LIMIT]);
    let (node, value) = (&cluster.nodes[0], value_of(VALUE_BYTES));
    let connection = &mut node.redis_client();
    for field in 0..30 {
        connection.call(&[&b"HSET"[..], b"hash", field.to_string().as_bytes(), &value]);
    }
    let stall = |_| {
        let mut stalled = node.redis_client();
        stalled.send(&encode_line("HGETALL hash")).unwrap();
        stalled
    };
    let _stalled: Vec<_> = (0..3).map(stall).collect();
    node.wait_for_metric("meridian_memory_waiting", |count| count > 0);
    assert!(connection.ask("HGET hash 0") == Frame::Bulk(value));
    // A transaction that lacks memory is undone and runs again. It must count once.
    let replies = connection.pipeline(&["MULTI", "INCR n", "HVALS hash", "EXEC"]).unwrap();
    assert_eq!(replies[3].items()[1].items().len(), 30);
    expect(connection, r#"GET n -> "1""#);
    node.wait_for_log("closing a slow Redis client");
    check_peaks(&cluster);
}

#[test]
fn a_failed_multi_of_a_tracking_client_keeps_no_keys() {
    let scratch = Scratch::new("redis-memory-multi");
    let cluster = start(&scratch, &[LIMIT]);
    let connection = &mut cluster.nodes[0].redis_client();
    expect(connection, "HELLO 3; CLIENT TRACKING ON; MULTI; NOSUCH -> -ERR…");
    let words = [vec!["DEL".into()], vec!["k".repeat(4_000); 100]].concat();
    (0..1_500).for_each(|_| assert_eq!(connection.call(&words).to_string(), "QUEUED"));
    check_peaks(&cluster);
}

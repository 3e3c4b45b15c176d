//! Nodes that run short of disk space or of files, and the space of deleted data.

use meridian_harness::{Cluster, NodeProcess, Scratch, binary, raise_file_limit, wait_until};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::fs::{self, Permissions};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;

/// Returns a value of 1 MB that cannot be compressed.
fn noise() -> Vec<u8> {
    let mut value = vec![0; 1_000_000];
    ChaCha8Rng::seed_from_u64(1).fill(&mut value[..]);
    value
}

/// Starts a node from a shell that first runs a command.
fn start_after(scratch: &Scratch, command: &str) -> NodeProcess {
    let script = scratch.path().join("start");
    fs::write(&script, format!("#!/bin/sh\n{command}\nexec '{}' \"$@\"\n", binary().display()))
        .expect("the directory is writable");
    fs::set_permissions(&script, Permissions::from_mode(0o700)).expect("the file is ours");
    let mut node =
        Cluster::build(scratch.path()).binary(&script).prepare_node("n1", &[]).expect("it is prepared");
    node.restart().expect("it starts");
    node
}

fn write_keys(node: &NodeProcess, method: &str, count: usize, body: &[u8]) {
    for key in 0..count {
        let answer = node.request(method, &format!("/v1/kv/large/{key}"), &[], body).expect("it answers");
        assert_eq!(answer.status, 204, "{}", answer.text());
    }
}

fn write_batch(node: &NodeProcess, keys: Range<usize>, json: &str) {
    let ops: Vec<_> = keys.map(|key| format!(r#"{{"bucket":"small","key":"{key}","put":{json}}}"#)).collect();
    let batch = format!(r#"{{"ops":[{}]}}"#, ops.join(","));
    assert_eq!(node.request("POST", "/v1/batch", &[], batch.as_bytes()).expect("it answers").status, 200);
}

fn wait_until_smaller(node: &NodeProcess, bytes_max: u64) {
    let bytes = || {
        let files = fs::read_dir(node.data().join("db")).expect("it can be listed");
        files.map(|file| file.expect("an entry").metadata().map_or(0, |file| file.len())).sum::<u64>()
    };
    wait_until(|| bytes() < bytes_max, || format!("{} bytes: {}", bytes(), node.log()));
}

#[test]
fn the_space_of_a_few_large_keys_among_many_small_ones_is_freed() {
    let scratch = Scratch::new("reclaim");
    let node = NodeProcess::start(scratch.path(), &["--log-bytes-max=1048576"]).unwrap();
    write_batch(&node, 0..1_000, "1");
    write_keys(&node, "PUT", 40, &noise());
    write_keys(&node, "DELETE", 40, b"");
    wait_until_smaller(&node, 5_000_000);
    assert_eq!(node.get("/v1/kv/small/999").unwrap().text(), "1");
}

#[test]
fn deletes_free_tables_and_logs_while_all_nodes_are_full() {
    let scratch = Scratch::new("all-full");
    let mut cluster = Cluster::start(scratch.path(), 2).unwrap();
    write_keys(&cluster.nodes[0], "PUT", 20, &noise());
    cluster.wait_converged().unwrap();
    for node in &mut cluster.nodes {
        node.terminate().unwrap();
        node.add_option("--disk-reserve-bytes", "9000000000000000000");
        node.restart().unwrap();
    }
    write_keys(&cluster.nodes[0], "DELETE", 20, b"");
    cluster.wait_converged().unwrap();
    cluster.nodes.iter().for_each(|node| wait_until_smaller(node, 8_000_000));
}

#[test]
fn clients_cannot_take_the_files_of_the_database() {
    raise_file_limit().unwrap();
    let scratch = Scratch::new("files");
    let node = start_after(&scratch, "ulimit -n 1024");
    // The writer is never idle, so it keeps its connection. It fills a memtable, which needs files.
    let head = b"PUT /v1/kv/b/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n";
    let mut writer = node.client().unwrap();
    writer.send(head).unwrap();
    let unfinished = |_| {
        let mut client = node.client().unwrap();
        let _refused =
            client.send(b"PUT /v1/kv/b/u HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n");
        client
    };
    let clients: Vec<_> = (0..1_500).map(unfinished).collect();
    let body_and_head = [&noise()[..], head].concat();
    for _ in 0..40 {
        writer.send(&body_and_head).unwrap();
        assert_eq!(writer.answer(false).unwrap().status, 204, "{}", node.log());
    }
    drop(clients);
    node.wait_for_metric("meridian_http_connections_refused_total", |count| count > 0);
    assert!(!node.log().contains("Too many open files"), "{}", node.log());
}

#[test]
fn a_node_takes_huge_pages_only_with_much_data_and_if_the_operator_allows_them() {
    let has_huge_pages =
        |pid: u32| fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("THP_enabled:\t1");
    let are_offered = has_huge_pages(std::process::id());
    for (command, is_allowed) in [("unset MIMALLOC_ALLOW_THP", true), ("export MIMALLOC_ALLOW_THP=0", false)]
    {
        let scratch = Scratch::new("resources-huge-pages");
        let node = start_after(&scratch, &format!("{command}; export MERIDIAN_CACHE_BYTES=256MiB"));
        let pid = node.process().unwrap().id();
        write_keys(&node, "PUT", 100, b"value");
        assert!(!has_huge_pages(pid), "{command}");
        for batch in 0..120 {
            write_batch(&node, batch * 100..(batch + 1) * 100, &format!("{:?}", "x".repeat(3_000)));
        }
        node.wait_for_metric("meridian_database_cache_bytes", |bytes| bytes >= 32 << 20);
        assert_eq!(has_huge_pages(pid), is_allowed && are_offered, "{command}");
    }
}

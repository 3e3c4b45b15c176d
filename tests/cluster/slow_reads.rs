//! With data beyond the cache and a slow disk, no thread that serves many clients waits for a read.
#![cfg(target_os = "linux")]

use anyhow::{Result, ensure};
use meridian_harness::conditions::{self, SLOW_READ, Size};
use meridian_harness::resp::Frame;
use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use serde_json::json;
use std::fs;
use std::time::Duration;

/// Number of keys that each kind of request uses.
const KEYS: usize = 40;
/// Distance between two of them. Their rows lie in different blocks.
const GAP: usize = 150;

type UseKey<'a> = &'a dyn Fn(usize) -> Result<()>;

/// Returns the reads that a node has left to other threads, and those for which its driver waited.
fn counts(node: &NodeProcess) -> Result<[u64; 2]> {
    Ok([node.metric("meridian_cold_reads_total")?, node.metric("meridian_driver_disk_reads_total")?])
}

/// Starts two nodes with 6,000 strings and 6,000 hashes in `redis-0`, and slow disks.
fn start(scratch: &Scratch) -> Result<Cluster> {
    let builder = Cluster::build(scratch.path()).regions(&["eu", "us"]).redis();
    let mut cluster = conditions::start_with_disks(builder.options(&["--shards=4", "--cache-bytes=8MiB"]))?;
    let mut connection = cluster.nodes[0].redis_client();
    conditions::enlarge(&cluster.nodes[0], "redis-0", Size::Values { count: KEYS * GAP, bytes: 4_000 })?;
    let text = "x".repeat(4_000);
    let hashes: Vec<_> = (0..KEYS * GAP).map(|key| format!("HSET h{key} n 1 text {text}")).collect();
    for part in hashes.chunks(500) {
        ensure!(connection.pipeline(part)?.iter().all(|reply| *reply == Frame::Integer(2)));
    }
    cluster.wait_converged()?;
    conditions::restart_in_turn(&mut cluster)?;
    cluster.wait_healthy()?;
    for node in &cluster.nodes {
        conditions::slow_disk(node, Duration::ZERO, SLOW_READ)?;
    }
    Ok(cluster)
}

#[test]
fn other_threads_fetch_the_rows_of_reads_writes_scripts_and_deltas() -> Result<()> {
    let scratch = Scratch::new("slow-reads");
    let cluster = start(&scratch)?;
    let redis = |line: String, expected: &str| {
        let reply = cluster.nodes[0].redis_client().say(&line);
        ensure!(reply.contains(expected), "{line}: {reply:.200}");
        Ok(())
    };
    let http = |method, path: String, body: &str| cluster.request(0, method, &path, body);
    let batch = |key: usize| {
        let put = |value| json!({"bucket": "redis-0", "key": key.to_string(), "put": value});
        http("POST", "/v1/batch".into(), &json!({"ops": [put("first"), put("second")]}).to_string())?;
        redis(format!("GET {key}"), "second")
    };
    let script = "return(redis.call('HINCRBY','h'..ARGV[1],'n',redis.call('STRLEN',ARGV[1])))";
    let kinds: [(&str, UseKey<'_>); 8] = [
        ("GET", &|key| {
            ensure!(http("GET", format!("/v1/kv/redis-0/{key}"), "")?.body.len() >= 4_000);
            Ok(())
        }),
        ("HGET", &|key| redis(format!("HGET h{key} n"), "1")),
        ("PUT", &|key| http("PUT", format!("/v1/kv/redis-0/{key}"), "new").map(drop)),
        ("batch", &batch),
        ("SET", &|key| redis(format!("SET {key} new NX"), "nil")),
        ("HINCRBY", &|key| redis(format!("HINCRBY h{key} n 6"), "7")),
        ("DEL", &|key| redis(format!("DEL h{key} {key}"), "2")),
        ("EVAL", &|key| redis(format!("EVAL {script} 0 {key}"), "400")),
    ];
    for (number, (name, run)) in kinds.into_iter().enumerate() {
        let before = [counts(&cluster.nodes[0])?, counts(&cluster.nodes[1])?];
        (0..KEYS).try_for_each(|key| run(key * GAP + number * 18))?;
        cluster.wait_converged()?;
        let has_deltas = !matches!(name, "GET" | "HGET" | "SET");
        for (node, before) in cluster.nodes.iter().zip(before).take(1 + usize::from(has_deltas)) {
            let after = counts(node)?;
            let [elsewhere, waited] = [0, 1].map(|count| (after[count] - before[count]) as usize);
            // The first slow reads show that the disk is slow.
            ensure!(
                elsewhere >= KEYS / 2 && waited < KEYS / 4,
                "{name} at {}: {elsewhere}, {waited}",
                node.name()
            );
        }
    }
    Ok(())
}

#[test]
fn a_running_node_gives_new_tables_of_heads_whole_indexes() -> Result<()> {
    let scratch = Scratch::new("whole-indexes");
    let node = NodeProcess::start(scratch.path(), &[])?;
    // RocksDB writes its options into a new file whenever they change.
    let options = || {
        let files = fs::read_dir(node.data().join("db")).expect("the database is there").flatten();
        let files = files.filter(|file| file.file_name().to_string_lossy().starts_with("OPTIONS"));
        files.filter_map(|file| fs::read_to_string(file.path()).ok()).collect::<String>()
    };
    let is_whole = |section: &str| {
        section.starts_with(r#"TableOptions/BlockBasedTable "head"]"#)
            && section.contains("partition_filters=false")
    };
    wait_until(|| options().split('[').any(is_whole), options);
    Ok(())
}

#[test]
fn a_purge_fetches_the_rows_of_expired_keys_together() -> Result<()> {
    let scratch = Scratch::new("slow-purge");
    let builder = Cluster::build(scratch.path()).nodes(1).faults().redis();
    let mut cluster = conditions::start_with_disks(builder.options(&["--shards=1", "--cache-bytes=8MiB"]))?;
    let node = &mut cluster.nodes[0];
    // Each key fills a block.
    let writes: Vec<_> = (0..500).map(|key| format!("SET {key} {} EX 3600", "x".repeat(4_000))).collect();
    node.redis_client().pipeline(&writes)?;
    node.terminate()?;
    node.restart()?;
    node.wait_for_metric("meridian_log_bytes", |bytes| bytes > 0);
    let written = node.metric("meridian_log_bytes")?;
    node.terminate()?;
    node.add_option("--fault-clock-ahead", "2h");
    conditions::slow_disk(node, Duration::ZERO, SLOW_READ)?;
    node.restart()?;
    // The deltas of the purge name each key.
    node.wait_for_metric("meridian_log_bytes", |bytes| bytes > written + 500 * 20);
    let [fetched, _] = counts(node)?;
    ensure!(fetched >= 400, "other threads have fetched {fetched} keys");
    Ok(())
}

//! `make expiry-test`: shows that counters that expire leave no row behind.
//!
//! Each of three nodes increments every counter. After the purge the nodes are stopped, and the
//! rows in their databases are counted. One counter does not expire, and its rows must be found.

use anyhow::{Context, Result, ensure};
use meridian_core::store::storage::{Read, Space};
use meridian_harness::{Cluster, NodeProcess, Scratch};
use meridian_server::disk::data_dir::DataDir;
use serde_json::{Value as Json, json};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use std::{env, thread};

const NODES: usize = 3;
const BUCKET: &str = "expiring-counters";
/// Number of increments in a request.
const BATCH: usize = 500;
/// Maximum time in which the purge makes no progress.
const STANDSTILL_MAX: Duration = Duration::from_secs(120);
/// Interval between checks.
const PAUSE: Duration = Duration::from_secs(1);

/// The rows of a node, without its log of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RowCounts {
    heads: usize,
    cells: usize,
    /// The rows of indexes and range tombstones that name the bucket.
    others: usize,
}

fn main() -> Result<()> {
    let counters = env::args().nth(1).and_then(|text| text.parse().ok());
    let counters: usize = counters.context("the argument must be the number of counters")?;
    let scratch = Scratch::new("expired-counters");
    let mut cluster = Cluster::start(scratch.path(), NODES)?;
    for node in 0..NODES {
        cluster.request(node, "POST", "/v1/kv/other/stays?consistency=all", r#"{"op":"increment"}"#)?;
    }
    let before = checksums(&cluster)?;
    let began = Instant::now();
    thread::scope(|scope| {
        let start = |node| scope.spawn(move || increment_all(node, counters));
        let writers: Vec<_> = cluster.nodes.iter().map(start).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })?;
    println!("{counters} counters incremented at each of {NODES} nodes in {:.1?}", began.elapsed());
    let began = Instant::now();
    wait_for_checksums(&cluster, &before)?;
    println!("the checksums are as before {:.1?} after the last write, with ttl=10s", began.elapsed());
    // Each node cleans its own index, some later than others.
    let expected = RowCounts { heads: 1, cells: NODES, others: 0 };
    for node in &mut cluster.nodes {
        let mut changed = Instant::now();
        let mut last = None;
        loop {
            let rows = count_rows(node)?;
            println!("{}: {rows:?}", node.name());
            if rows == expected {
                break;
            }
            if last.replace(rows) != Some(rows) {
                changed = Instant::now();
            }
            ensure!(changed.elapsed() < STANDSTILL_MAX, "rows are left: expected {expected:?}");
            thread::park_timeout(15 * PAUSE);
        }
    }
    println!("only the rows of the counter without a time to live are left");
    Ok(())
}

fn increment_all(node: &NodeProcess, counters: usize) -> Result<()> {
    let mut client = node.client()?;
    let increment =
        |key: usize| json!({"bucket": BUCKET, "key": key.to_string(), "op": "increment", "ttl": "10s"});
    for first in (0..counters).step_by(BATCH) {
        let ops: Vec<Json> = (first..counters).take(BATCH).map(increment).collect();
        let answer =
            client.request("POST", "/v1/batch", &[], json!({"ops": ops}).to_string().as_bytes())?.json();
        let results =
            answer["results"].as_array().with_context(|| format!("a batch has failed: {answer}"))?;
        for result in results {
            ensure!(result["status"] == 200, "an increment has failed: {result}");
        }
    }
    Ok(())
}

/// Returns the checksums of all replicas.
fn checksums(cluster: &Cluster) -> Result<Vec<Json>> {
    let answer = cluster.request(0, "GET", "/v1/cluster/convergence?all=true", "")?.json();
    let shards = answer["shards"].as_array().context("the answer lists no shards")?;
    let replicas = shards.iter().filter_map(|shard| shard["replicas"].as_array()).flatten();
    Ok(replicas.map(|replica| replica["root"].clone()).collect())
}

fn wait_for_checksums(cluster: &Cluster, expected: &[Json]) -> Result<()> {
    let mut changed = Instant::now();
    let mut last = checksums(cluster)?;
    while last != expected {
        ensure!(
            changed.elapsed() < STANDSTILL_MAX,
            "rows are left, and nothing has changed for {STANDSTILL_MAX:?}"
        );
        thread::park_timeout(PAUSE);
        let now = checksums(cluster)?;
        if now != last {
            changed = Instant::now();
            last = now;
        }
    }
    Ok(())
}

/// Stops a node, counts the rows in its database, and starts it again.
fn count_rows(node: &mut NodeProcess) -> Result<RowCounts> {
    ensure!(node.terminate()?.success(), "{} does not stop cleanly: {}", node.name(), node.log());
    let directory = DataDir::open(&node.data(), node.name())?;
    let database = directory.open_database(16 << 20)?;
    let names_bucket = |bytes: &[u8]| bytes.windows(BUCKET.len()).any(|name| name == BUCKET.as_bytes());
    let count = |space| -> Result<usize> {
        let mut rows = 0;
        database.scan(space, &[], &[], &mut |key, value| {
            rows += usize::from(space != Space::Meta || names_bucket(key) || names_bucket(value));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(rows)
    };
    let rows =
        RowCounts { heads: count(Space::Head)?, cells: count(Space::Cell)?, others: count(Space::Meta)? };
    database.close(Duration::MAX)?;
    drop(directory);
    node.restart()?;
    Ok(rows)
}

//! The writes of other clients, in two regions, while a node does something large.

use crate::options::CeilingOptions;
use crate::race::summary::quantile;
use anyhow::{Result, ensure};
use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{Cluster, NodeProcess, pause_until, wait_within};
use serde::Serialize;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{panic, thread};

/// Time between the writes of the client in each region. One that is late counts from when it was
/// due.
const INTERVAL: Duration = Duration::from_millis(5);
/// Number of clients in each region that share these writes.
const CLIENTS: u32 = 8;
/// Number of commands in a pipeline that fills.
const PIPELINE: u64 = 2_000;
/// Bytes that a node catches up on, and of each value.
const MISSED_BYTES: u64 = 200_000_000;
const MISSED_VALUE_BYTES: u64 = 1_000;
/// Time that the nodes may take to purge.
const PURGE_TIME_MAX: Duration = Duration::from_secs(600);
/// Time within which the purge of an expired key begins.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Number of portions of background work that idle nodes may do in that time.
const IDLE_PORTIONS_MAX: u64 = 100;
/// Number of elements of a large command.
const ELEMENTS: usize = 10_000;
/// Scripts that reach their limit: while they write, compute, compare, match and allocate.
const SCRIPTS: [&str; 6] = [
    "for i = 1, 1e9 do redis.call('HSET', 'undone', i, i) end",
    "redis.call('SET', 'undone', 1) while true do end",
    "local s = string.rep('a', 2^23) local t = s:sub(1, -2) .. 'b' while s < t do end",
    "while true do string.find(string.rep('a', 1e5), '(.-)a*a*b') end",
    "while true do pcall(string.rep, 'a', 2^24) end",
    "local t = {} for i = 1, 3e5 do t[i] = (i * 7919) % 1000003 end while true do table.sort(t) t[1] = 1e9 end",
];

/// The result of one large piece of work.
#[derive(Serialize)]
pub(super) struct Disturbance {
    work: &'static str,
    /// Time until the answer, and until the nodes had done the rest, in seconds.
    seconds: [f64; 2],
    /// The p99 and the maximum of the other writes in each region, in milliseconds.
    p99_max_ms: [[f64; 2]; 2],
}

/// Measures all kinds of work on two nodes, each the home of its region.
pub(super) fn run(directory: &Path, options: &CeilingOptions) -> Result<Vec<Disturbance>> {
    let builder =
        Cluster::build(directory).binary(Path::new(&options.bin)).regions(&["a", "b"]).redis().faults();
    let cluster = &builder.options(&["--log=warn", "--redis-script-timeout-ms=400"]).start()?;
    let (count, value) = (options.keys, &"v".repeat(options.value_bytes));
    let mut found = Vec::new();
    let writes = [
        ("SADD of 10,000 members", "SADD members", " member-#"),
        ("ZADD of 10,000 members", "ZADD scores", " # member-#"),
        ("MSET of 10,000 keys", "MSET", " many-# 7"),
        ("RENAME of that sorted set", "RENAME scores renamed", ""),
    ];
    for (work, begin, element) in writes {
        let command =
            (0..ELEMENTS).fold(begin.to_owned(), |all, n| all + &element.replace('#', &n.to_string()));
        found.push(disturb(cluster, work, || ask(&cluster.nodes[0], &[&command]))?);
    }
    let removals = [
        ("DEL of a hash", "HSET large field-# 7", "DEL large"),
        ("DEL of an incremented hash", "HINCRBY large field-# 7", "DEL large"),
        ("DEL of a sorted set", "ZINCRBY large # member-#", "DEL large"),
        ("expiry of a hash", "HSET large field-# 7", "PEXPIRE large 1"),
        ("expiry of an incremented hash", "HINCRBY large field-# 7", "PEXPIRE large 1"),
    ];
    for (work, write, removal) in removals {
        fill(&cluster.nodes[0], count, |n| write.replace('#', &n.to_string()))?;
        found.push(disturb(cluster, work, || ask(&cluster.nodes[0], &[removal]))?);
    }
    fill(&cluster.nodes[0], count, |n| format!("SET key-{n} {value}"))?;
    for command in ["DBSIZE", "KEYS *", "FLUSHDB"] {
        found.push(disturb(cluster, command, || ask(&cluster.nodes[0], &[command]))?);
    }
    found.push(disturb(cluster, "scripts that reach their limit", || run_scripts(&cluster.nodes[0]))?);
    cluster.cut_off(1)?;
    let value = "v".repeat(MISSED_VALUE_BYTES as usize);
    fill(&cluster.nodes[0], MISSED_BYTES / MISSED_VALUE_BYTES, |n| format!("SET missed-{n} {n}{value}"))?;
    let catch_up = || cluster.heal(1).and_then(|()| cluster.wait_converged_within(PURGE_TIME_MAX)).map(drop);
    found.push(measure(cluster, "catching up 200 MB", catch_up)?);
    Ok(found)
}

/// Formats the results as a Markdown table.
pub(super) fn table(all: &[Disturbance]) -> String {
    let mut text =
        String::from("| | answered | done | p99 there | longest | p99 in the other region | longest |\n");
    text += "|---|---:|---:|---:|---:|---:|---:|\n";
    for Disturbance { work, seconds: [answered, done], p99_max_ms } in all {
        let cells =
            p99_max_ms.as_flattened().iter().fold(String::new(), |cells, ms| format!("{cells} {ms:.0} ms |"));
        writeln!(text, "| {work} | {:.0} ms | {done:.0} s |{cells}", answered * 1e3)
            .expect("text can be written");
    }
    text
}

fn fill(node: &NodeProcess, count: u64, command: impl Fn(u64) -> String) -> Result<()> {
    eprintln!("Writing {count} times: {:.40}", command(0));
    let mut connection = node.redis_client();
    for first in (0..count).step_by(PIPELINE as usize) {
        let commands: Vec<_> = (first..count.min(first + PIPELINE)).map(&command).collect();
        check(&connection.pipeline(&commands)?)?;
    }
    Ok(())
}

fn ask(node: &NodeProcess, commands: &[&str]) -> Result<()> {
    check(&node.redis_client().pipeline(commands)?)
}

fn check(replies: &[Frame]) -> Result<()> {
    let error = replies.iter().find(|reply| matches!(reply, Frame::Error(_)));
    ensure!(error.is_none(), "a command has failed: {error:?}");
    Ok(())
}

fn run_scripts(node: &NodeProcess) -> Result<()> {
    for script in SCRIPTS {
        let reply = node.redis_client().call(&["EVAL", script, "0"]);
        ensure!(matches!(reply, Frame::Error(_)), "the script `{script}` has reached no limit");
        pause_until(Instant::now() + Duration::from_millis(500));
    }
    Ok(())
}

/// Measures a piece of work that begins when both nodes have all writes.
fn disturb(cluster: &Cluster, name: &'static str, work: impl FnOnce() -> Result<()>) -> Result<Disturbance> {
    cluster.wait_converged_within(PURGE_TIME_MAX)?;
    measure(cluster, name, work)
}

/// Measures the writes of other clients from the beginning of some work until the nodes are idle.
fn measure(cluster: &Cluster, name: &'static str, work: impl FnOnce() -> Result<()>) -> Result<Disturbance> {
    eprintln!("Measuring: {name}");
    let (began, is_done) = (Instant::now(), &AtomicBool::new(false));
    thread::scope(|scope| {
        let clients = [0, 1].map(|region| {
            let address = cluster.nodes[region].redis();
            let client =
                |number| scope.spawn(move || write_steadily(address, began + INTERVAL * number, is_done));
            (0..CLIENTS).map(client).collect::<Vec<_>>()
        });
        let worked = work().map(|()| began.elapsed());
        wait_idle(cluster);
        is_done.store(true, Ordering::Relaxed);
        let seconds = [worked?, began.elapsed()].map(|time| time.as_secs_f64());
        let mut p99_max_ms = [[0.0; 2]; 2];
        for (figures, clients) in p99_max_ms.iter_mut().zip(clients) {
            let joined =
                clients.into_iter().map(|it| it.join().unwrap_or_else(|it| panic::resume_unwind(it)));
            let times_ms = joined.collect::<Result<Vec<_>>>()?.concat();
            *figures = [0.99, 1.0].map(|share| quantile(times_ms.clone(), share));
        }
        Ok(Disturbance { work: name, seconds, p99_max_ms })
    })
}

/// Writes a key of another database on a schedule. Returns the times of the writes in milliseconds.
fn write_steadily(address: SocketAddr, mut due: Instant, is_done: &AtomicBool) -> Result<Vec<f64>> {
    let mut connection = Connection::try_open(address)?;
    check(&connection.pipeline(&["SELECT 1"])?)?;
    let mut times_ms = Vec::new();
    while times_ms.is_empty() || !is_done.load(Ordering::Relaxed) {
        pause_until(due);
        check(&connection.pipeline(&[format!("SET other-{} 1", times_ms.len() % 100)])?)?;
        times_ms.push(due.elapsed().as_secs_f64() * 1e3);
        due += INTERVAL * CLIENTS;
    }
    Ok(times_ms)
}

/// Waits until no node has done background work for a while.
fn wait_idle(cluster: &Cluster) {
    let portions = || {
        cluster
            .nodes
            .iter()
            .map(|node| node.metric("meridian_background_portions_total").ok())
            .sum::<Option<u64>>()
    };
    let is_idle = || {
        let before = portions();
        pause_until(Instant::now() + IDLE_TIME);
        portions().zip(before).is_some_and(|(after, before)| after - before <= IDLE_PORTIONS_MAX)
    };
    wait_within(PURGE_TIME_MAX, is_idle, || "the nodes go on working".into());
}

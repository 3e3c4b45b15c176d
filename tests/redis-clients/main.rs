//! Libraries for Redis from PyPI, npm and Debian, on each topology. `make redis-clients` runs them.
//!
//! A workload gets two addresses in `REDIS_A` and `REDIS_B`. With `REDIS_LAG=0` it may not wait
//! between a write at one and a read at the other.

mod applications;
mod backlogs;
mod jobs;
mod outages;

use anyhow::{Context as _, Result};
use meridian_harness::redis_server::RedisServer;
use meridian_harness::{Cluster, Program, Scratch};
use std::net::SocketAddr;
use std::path::PathBuf;

const WORKLOADS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/redis-clients");

/// Checks the workloads themselves.
#[test]
fn real_redis() -> Result<()> {
    let scratch = Scratch::new("clients-redis");
    let server = RedisServer::start(&scratch);
    run_workloads([server.address(); 2], 0)?;
    run_streams([server.address(); 2])
}

#[test]
fn one_region() -> Result<()> {
    run_on_nodes(["eu", "eu"], &[], 0)
}

#[test]
fn two_regions() -> Result<()> {
    run_on_nodes(["eu", "us"], &[], 10)
}

#[test]
fn one_home() -> Result<()> {
    run_on_nodes(["eu", "us"], &["--redis-home=cluster"], 0)
}

/// Runs the task queues on a queue database, with producers and workers in different regions.
#[test]
fn queue_database() -> Result<()> {
    let scratch = Scratch::new("clients-queues");
    let cluster = Cluster::build(scratch.path()).regions(&["eu", "us", "ap"]).redis().start()?;
    cluster.wait_healthy()?;
    let queues = python()?.words("test_queues").env("QUEUE_DATABASE", "16");
    run(queues, [0, 1].map(|at| cluster.nodes[at].redis()), 0).with_context(|| logs(&cluster))
}

/// Runs libraries that need one order of a stream, on a database 0 that means database 16.
#[test]
fn database_0_as_a_queue_database() -> Result<()> {
    let scratch = Scratch::new("clients-streams");
    let cluster = outages::start(&scratch, 20)?;
    let command = cluster.nodes[0].cli(&["cluster", "queues", "--databases", "0", "--yes", "--data-dir"]);
    command.arg(cluster.nodes[0].data()).run()?;
    for node in &cluster.nodes {
        node.wait_status(|status| status["queues"]["databases"][0] == 0)?;
    }
    run_streams([0, 1].map(|at| cluster.nodes[at].redis())).with_context(|| logs(&cluster))
}

fn logs(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(|node| node.log()).collect()
}

fn run_on_nodes(regions: [&str; 2], options: &[&str], lag_seconds: u64) -> Result<()> {
    let scratch = Scratch::new("clients");
    let cluster = Cluster::build(scratch.path()).regions(&regions).options(options).redis().start()?;
    cluster.wait_healthy()?;
    run_workloads([0, 1].map(|at| cluster.nodes[at].redis()), lag_seconds).with_context(|| logs(&cluster))
}

/// Runs all workloads. A read may wait `lag_seconds` for a write.
fn run_workloads(addresses: [SocketAddr; 2], lag_seconds: u64) -> Result<()> {
    run(python()?, addresses, lag_seconds)?;
    run(node("workloads.mjs")?, addresses, lag_seconds)
}

fn run_streams(addresses: [SocketAddr; 2]) -> Result<()> {
    run(php("messenger.php"), addresses, 0)?;
    run(node("streams.mjs")?, addresses, 0)
}

fn installed() -> Result<PathBuf> {
    std::env::var_os("CLIENTS").map(PathBuf::from).context("no libraries: use `make redis-clients`")
}

fn python() -> Result<Program> {
    let python = Program::new(installed()?.join("python/bin/python"));
    Ok(python.words("-B -m unittest --verbose").current_dir(WORKLOADS))
}

fn node(file: &str) -> Result<Program> {
    Ok(Program::new("node").args(["--test-reporter=spec", file]).current_dir(installed()?.join("node")))
}

fn php(file: &str) -> Program {
    Program::new("php").arg(file).current_dir(WORKLOADS)
}

fn run(program: Program, [first, second]: [SocketAddr; 2], lag_seconds: u64) -> Result<()> {
    let output = program
        .envs([("REDIS_A", first.to_string()), ("REDIS_B", second.to_string())])
        .env("REDIS_LAG", lag_seconds.to_string())
        .output()?;
    println!("{}{}", output.stdout, output.stderr);
    anyhow::ensure!(output.status.success(), "the workloads ended with {}", output.status);
    Ok(())
}

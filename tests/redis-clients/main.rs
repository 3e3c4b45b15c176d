//! Libraries for Redis from PyPI, npm and Debian, on each topology. `make redis-clients` runs them.
//!
//! A workload gets two addresses in `REDIS_A` and `REDIS_B`. With `REDIS_LAG=0` it may not wait
//! between a write at one and a read at the other.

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
    run_workloads([server.address(); 2], 0)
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

fn run_on_nodes(regions: [&str; 2], options: &[&str], lag_seconds: u64) -> Result<()> {
    let scratch = Scratch::new("clients");
    let cluster = Cluster::build(scratch.path()).regions(&regions).options(options).redis().start()?;
    cluster.wait_healthy()?;
    let logs = || cluster.nodes.iter().map(|node| node.log()).collect::<String>();
    run_workloads([0, 1].map(|at| cluster.nodes[at].redis()), lag_seconds).with_context(logs)
}

/// Runs all workloads. A read may wait `lag_seconds` for a write.
fn run_workloads([first, second]: [SocketAddr; 2], lag_seconds: u64) -> Result<()> {
    let installed = std::env::var_os("CLIENTS").context("no libraries: use `make redis-clients`")?;
    let installed = PathBuf::from(installed);
    let python = Program::new(installed.join("python/bin/python")).words("-B -m unittest --verbose");
    let node = Program::new("node").words("--test-reporter=spec workloads.mjs");
    for program in [python.current_dir(WORKLOADS), node.current_dir(installed.join("node"))] {
        let output = program
            .envs([("REDIS_A", first.to_string()), ("REDIS_B", second.to_string())])
            .env("REDIS_LAG", lag_seconds.to_string())
            .output()?;
        println!("{}{}", output.stdout, output.stderr);
        anyhow::ensure!(output.status.success(), "the workloads ended with {}", output.status);
    }
    Ok(())
}

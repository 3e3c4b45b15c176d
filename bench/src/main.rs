//! `meridian-bench`: a load generator that measures Meridian nodes over HTTP.
//!
//! ```text
//!   options -> plan (operations from a seed) -> load (connections, threads) <- pace (start times)
//!                                                 |  http: one request in flight a connection
//!                                                 v
//!          report (table, JSON) <- record (latencies, errors)
//! ```
//!
//! `ceilings` compares a node with the limits of its machine, under the same load. `peers`
//! compares it with Redis and etcd, and `baseline` and `queues` with another binary of Meridian.
//! `stalls` slows the disks. All five are lists of races. `transfer` measures the commands that
//! move data in and out.
//!
//! The load generator often shares a machine with the nodes, so the work for each request is small.

mod distribution;
mod workload;
mod transfer;
mod chain;
mod options;
mod plan;
mod http;
mod record;
mod pace;
mod load;
mod machine;
mod report;
mod race;
mod ceilings;
mod peers;
mod baseline;
mod queues;
mod stalls;
mod watch;

use clap::Parser;
use options::{Cli, Command, RunOptions};
use plan::Plan;
use report::{Endpoint, Report};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::SystemTime;

/// Exit code if a request or the run failed.
const FAILED: u8 = 1;
/// Exit code after wrong usage.
const BAD_USAGE: u8 = 2;

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run(options) => exit(options.check().map(|()| run(*options))),
        Command::Watch(options) => exit(Ok(watch::run(&options).map(|()| true))),
        Command::Chain(options) => exit(Ok(chain::run(&options).map(|()| true))),
        Command::Transfer(options) => exit(Ok(transfer::run(&options).map(|()| true))),
        Command::Ceilings(options) => exit(options.check().map(|()| ceilings::run(&options).map(|()| true))),
        Command::Peers(options) => exit(options.check().map(|()| peers::run(&options).map(|()| true))),
        Command::Stalls(options) => {
            exit(options.common.check().map(|()| stalls::run(&options).map(|()| true)))
        }
        Command::Baseline(options) => {
            exit(options.common.check_for_cluster().map(|()| baseline::run(&options).map(|()| true)))
        }
        Command::Queues(options) => {
            exit(options.common.check_for_cluster().map(|()| queues::run(&options).map(|()| true)))
        }
    }
}

/// Converts a result to an exit code. The inner result is false if requests failed.
fn exit(outcome: Result<anyhow::Result<bool>, String>) -> ExitCode {
    match outcome {
        Err(reason) => fail(BAD_USAGE, &reason),
        Ok(Err(error)) => fail(FAILED, &format!("{error:#}")),
        Ok(Ok(false)) => fail(FAILED, "requests failed, see above (use --allow-errors to ignore them)"),
        Ok(Ok(true)) => ExitCode::SUCCESS,
    }
}

fn fail(code: u8, reason: &str) -> ExitCode {
    eprintln!("meridian-bench: {reason}");
    ExitCode::from(code)
}

/// Runs a workload and reports the results. Returns false if requests failed.
fn run(options: RunOptions) -> anyhow::Result<bool> {
    let started = SystemTime::now();
    let plan = Plan::new(&options);
    let nodes = load::resolve(&options.endpoints)?;
    let endpoints = nodes
        .iter()
        .map(|node| Ok(Endpoint { url: format!("http://{}", node.authority), version: load::version(node)? }))
        .collect::<anyhow::Result<_>>()?;
    let loaded = if plan.reads_registers() && !options.no_load {
        Some(load::keys(&plan, &options, &nodes)?)
    } else {
        None
    };
    let measured = load::measure(&plan, &options, &nodes)?;
    let succeeded = options.allow_errors || measured.records.errors() == 0;
    let json = options.json.clone();
    let report = Report::new(options, endpoints, started, loaded, &measured);
    if let Some(path) = json {
        report.write(&path)?;
    }
    io::stdout().write_all(report.table().as_bytes())?;
    Ok(succeeded)
}

//! A comparison of a node with the limits of its machine.
//!
//! ```text
//!   round 1: echo GET, node GET, echo PUT, node PUT, increment, add, disk    round 2: the same ...
//! ```
//!
//! The speed of a machine varies, so only the ratios within a round count, and of those the median
//! of all rounds. The node and the plain HTTP server (the echo) get the same load from the same
//! threads, one after the other.

mod summary;

use crate::http::Connection;
use crate::load;
use crate::machine::Machine;
use crate::options::{CeilingOptions, RunOptions};
use crate::plan::Plan;
use crate::race::row_with;
use crate::race::servers::{Disk, Processes};
use crate::report::Row;
use crate::workload::Workload;
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::fs;
use std::io::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};
use summary::Summary;

/// Version of the JSON. It increases when a field is removed or changes its meaning.
const SCHEMA: u32 = 1;

/// The results as JSON.
#[derive(Serialize)]
struct Comparison {
    schema: u32,
    label: Option<String>,
    started_unix_ms: u64,
    machine: Machine,
    /// The version of the node.
    version: String,
    options: CeilingOptions,
    summary: Summary,
    rounds: Vec<Round>,
}

/// The results of one round.
#[derive(Serialize)]
struct Round {
    echo_get: Row,
    node_get: Row,
    echo_put: Row,
    node_put: Row,
    node_increment: Row,
    node_add: Row,
    disk: Disk,
}

/// Runs all rounds and reports the results.
///
/// # Errors
/// A process does not start, or an operation fails.
pub(crate) fn run(options: CeilingOptions) -> anyhow::Result<()> {
    let started = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    let processes = Processes::start(&options)?;
    let node = options.run(processes.node(), Workload::Get);
    load::keys(&Plan::new(&node), &node, &load::resolve(&node.endpoints)?)?;
    let style = ProgressStyle::with_template("round {pos} of {len}, {eta} left")
        .expect("the template is well formed");
    let bar = ProgressBar::new(options.rounds.into()).with_style(style);
    let mut rounds = Vec::new();
    for number in 0..options.rounds {
        rounds.push(round(&options, &processes, number)?);
        bar.inc(1);
    }
    bar.finish_and_clear();
    let version = processes.version()?;
    processes.stop()?;
    let summary = Summary::of(&rounds, options.connections);
    io::stdout().write_all(summary.table().as_bytes())?;
    let Some(path) = options.json.clone() else { return Ok(()) };
    let label = options.label.clone();
    let comparison = Comparison {
        schema: SCHEMA,
        label,
        started_unix_ms: started,
        machine: Machine::here(),
        version,
        options,
        summary,
        rounds,
    };
    let text = serde_json::to_string_pretty(&comparison)? + "\n";
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn round(options: &CeilingOptions, processes: &Processes, number: u32) -> anyhow::Result<Round> {
    let measure = |endpoint: &str, workload| row_with::<Connection>(&options.run(endpoint, workload));
    let echo = processes.echo();
    let node = processes.node();
    Ok(Round {
        echo_get: measure(echo, Workload::Get)?,
        node_get: measure(node, Workload::Get)?,
        echo_put: measure(echo, Workload::Put)?,
        node_put: measure(node, Workload::Put)?,
        node_increment: measure(node, Workload::Increment)?,
        node_add: measure(node, Workload::Add)?,
        disk: processes.disk(options, number)?,
    })
}

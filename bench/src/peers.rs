//! A comparison of strong keys with etcd: three nodes each, on this machine, under the same load.
//!
//! ```text
//!   round 1: writes to Meridian, etcd (gRPC), etcd (JSON), then reads    round 2: the other way round
//! ```
//!
//! Both clusters run all the time, and one at a time has load. As in `ceilings`, only the ratios
//! within a round count.

mod protobuf;
mod grpc;
mod clients;
mod clusters;
mod summary;

use crate::ceilings::row_with;
use crate::load::{self, Driver};
use crate::machine::Machine;
use crate::options::{CeilingOptions, PeerOptions, RunOptions};
use crate::plan::Plan;
use crate::workload::Workload;
use anyhow::Context as _;
use clients::{EtcdGrpc, EtcdJson, Strong};
use clusters::Clusters;
use serde::Serialize;
use std::fs;
use std::io::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};
use summary::{Heat, Standing};

/// Version of the JSON. It increases when a field is removed or changes its meaning.
const SCHEMA: u32 = 1;

/// The results as JSON.
#[derive(Serialize)]
struct PeerReport {
    schema: u32,
    label: Option<String>,
    started_unix_ms: u64,
    machine: Machine,
    version: String,
    etcd_version: String,
    options: CeilingOptions,
    writes: Standing,
    reads: Standing,
}

/// Runs all rounds and reports the results.
///
/// # Errors
/// A process does not start, an operation fails, or an answer is wrong.
pub(crate) fn run(PeerOptions { etcd, common: options }: PeerOptions) -> anyhow::Result<()> {
    let started = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    let etcd_version = clusters::version(&etcd)?;
    let version = clusters::version(&options.bin)?;
    let clusters = Clusters::start(&options, &etcd)?;
    fill::<Strong>(&run_on(&options, clusters.meridian(), Workload::Put)).context("Meridian")?;
    fill::<EtcdGrpc>(&run_on(&options, clusters.etcd(), Workload::Put)).context("etcd")?;
    let mut writes = Vec::new();
    let mut reads = Vec::new();
    for number in 0..options.rounds {
        writes.push(heat(&options, &clusters, Workload::Put, number)?);
        reads.push(heat(&options, &clusters, Workload::Get, number)?);
    }
    clusters.stop()?;
    let report = PeerReport {
        schema: SCHEMA,
        label: options.label.clone(),
        started_unix_ms: started,
        machine: Machine::here(),
        version,
        etcd_version,
        options,
        writes: Standing::of(writes),
        reads: Standing::of(reads),
    };
    let table = summary::table(&report.writes, &report.reads);
    write!(io::stdout(), "{}; {}\n\n{table}", report.version, report.etcd_version)?;
    let Some(path) = &report.options.json else { return Ok(()) };
    let text = serde_json::to_string_pretty(&report)? + "\n";
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn run_on(options: &CeilingOptions, endpoints: Vec<String>, workload: Workload) -> RunOptions {
    RunOptions { endpoints, ..options.run("", workload) }
}

/// Writes all keys, and reads them at every node.
fn fill<D: Driver>(run: &RunOptions) -> anyhow::Result<()> {
    load::keys_with::<D>(&Plan::new(run), run, &load::resolve(&run.endpoints)?).map(drop)
}

/// Measures one workload on all three interfaces. Odd rounds have the reverse order.
fn heat(
    options: &CeilingOptions,
    clusters: &Clusters,
    workload: Workload,
    round: u32,
) -> anyhow::Result<Heat> {
    let meridian = || row_with::<Strong>(&run_on(options, clusters.meridian(), workload)).context("Meridian");
    let etcd = run_on(options, clusters.etcd(), workload);
    let grpc = || row_with::<EtcdGrpc>(&etcd).context("etcd, gRPC");
    let json = || row_with::<EtcdJson>(&etcd).context("etcd, JSON");
    Ok(if round.is_multiple_of(2) {
        Heat { meridian: meridian()?, etcd_grpc: grpc()?, etcd_json: json()? }
    } else {
        Heat { etcd_json: json()?, etcd_grpc: grpc()?, meridian: meridian()? }
    })
}

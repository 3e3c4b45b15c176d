//! A comparison of a node with the limits of its machine: a plain HTTP server, and a plain writer
//! on the disk.

use crate::http::Connection;
use crate::options::CeilingOptions;
use crate::race::report::RaceReport;
use crate::race::servers::{self, BareHttp, Disk};
use crate::race::summary::{Heat, Standing, quantile};
use crate::race::{self, Entrant, ageing};
use crate::workload::Workload::{Get, Put};
use std::cell::RefCell;
use std::path::Path;

/// Runs all races and reports the results.
///
/// # Errors
/// A process does not start, or an operation fails.
pub(crate) fn run(options: &CeilingOptions) -> anyhow::Result<()> {
    let mut report = RaceReport::begin(options)?;
    let syncs_ms = RefCell::new(Vec::new());
    report.race(|directory| races(options, directory, &syncs_ms))?;
    report.detail("fdatasync_ms", quantile(syncs_ms.into_inner(), 0.5));
    report.finish("")
}

/// Measures reads, then writes. Records the time of a sync in each round.
fn races(
    options: &CeilingOptions,
    directory: &Path,
    syncs_ms: &RefCell<Vec<f64>>,
) -> anyhow::Result<Vec<Standing>> {
    let process = servers::node(&options.bin, directory)?;
    let server = BareHttp::start(options)?;
    ageing::fill_log(&process, options)?;
    race::fill::<Connection>(&options.run(&[process.address()], Put))?;
    let node = |name, workload| {
        Entrant::server::<Connection>(name, options.run(&[process.address()], workload))
            .served_by(process.process().ok())
    };
    let bare = |workload| {
        Entrant::server::<Connection>("bare HTTP", options.run(&[server.address], workload))
            .served_by([&server.process])
    };
    let disk = |_| {
        let disk = Disk::measure(options, directory)?;
        syncs_ms.borrow_mut().push(disk.fdatasync_ms);
        Ok(Heat::from(disk))
    };
    let writes = [node("Meridian", Put), bare(Put), Entrant::new("bare disk", Some(disk))];
    Ok(vec![
        race::run("GET", options.rounds, &[node("Meridian", Get), bare(Get)])?,
        race::run("durable PUT", options.rounds, &writes)?,
    ])
}

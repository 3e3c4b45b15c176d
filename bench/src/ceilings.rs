//! A comparison of a node with the limits of its machine: a plain HTTP server, and a plain writer
//! on the disk.

use crate::http::Connection;
use crate::options::CeilingOptions;
use crate::race::report::RaceReport;
use crate::race::servers::{self, BareHttp, Disk};
use crate::race::summary::{Heat, Standing, quantile};
use crate::race::{self, Entrant, ageing};
use crate::workload::Workload::{Add, Get, Increment, Put};
use std::cell::RefCell;
use std::path::Path;

/// Minimum share of the GET rate of bare HTTP that a node must reach.
const GET_BAR: f64 = 0.5;
/// Share of the GET rate of bare HTTP that is the goal.
const GET_GOAL: f64 = 0.85;
/// Minimum share of the PUT rate of bare HTTP for durable PUTs.
const PUT_BAR: f64 = 0.25;
/// Share of the PUT rate of bare HTTP that is the goal.
const PUT_GOAL: f64 = 0.6;
/// Share of the node's PUT rate that is the goal for other writes.
const WRITE_GOAL: f64 = 0.8;

/// Runs all races and reports the results.
///
/// # Errors
/// A process does not start, or an operation fails.
pub(crate) fn run(options: &CeilingOptions) -> anyhow::Result<()> {
    let mut report = RaceReport::begin(options)?;
    let syncs_ms = RefCell::new(Vec::new());
    report.race(|directory| races(options, directory, &syncs_ms))?;
    let syncs_ms = syncs_ms.into_inner();
    let writes = &report.standings[1];
    let bars =
        writes.rates(1).iter().zip(&syncs_ms).map(|(bare, ms)| put_bar(*bare, *ms, options.connections));
    let reached = writes.rates(0).iter().zip(bars.clone()).map(|(node, bar)| node / bar);
    let [reached, bar, sync_ms] =
        [reached.collect(), bars.collect(), syncs_ms.clone()].map(|all| quantile(all, 0.5));
    report.detail("fdatasync_ms", sync_ms);
    report.detail("put_bar_per_second", bar);
    report.detail("put_of_bar", reached);
    report.finish(&format!(
        "GET: the minimum is {GET_BAR} of bare HTTP, and the goal {GET_GOAL}.\n\
         PUT: the minimum is {PUT_BAR} of bare HTTP, or less if the disk syncs slowly, and the goal {PUT_GOAL}.\n\
         With an fdatasync of {sync_ms:.3} ms, the minimum is {bar:.0}/s. The node reaches {reached:.2} of it.\n\
         Other writes: the goal is {WRITE_GOAL} of PUT, which is a ratio of at most {:.2} in the table.\n",
        1.0 / WRITE_GOAL
    ))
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
    let writes = [
        node("Meridian", Put),
        bare(Put),
        Entrant::new("bare disk", Some(disk)),
        node("Meridian, increment", Increment),
        node("Meridian, add to a set", Add),
    ];
    Ok(vec![
        race::run("GET", options.rounds, &[node("Meridian", Get), bare(Get)])?,
        race::run("durable PUT", options.rounds, &writes)?,
    ])
}

/// Returns the minimum PUT rate: a quarter of the rate of bare HTTP, or 0.6 of the rate at which
/// all connections can write if each round of them waits for 1.5 syncs, whichever is less.
fn put_bar(bare_per_second: f64, fdatasync_ms: f64, connections: usize) -> f64 {
    let syncs_alone = 0.6 * connections as f64 / (1.5 * fdatasync_ms / 1000.0);
    (PUT_BAR * bare_per_second).min(syncs_alone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minimum_for_put_depends_on_bare_http_and_the_disk() {
        assert_eq!(put_bar(100_000.0, 0.2, 64), 25_000.0, "with a fast disk bare HTTP decides");
        let slow = put_bar(100_000.0, 4.0, 64);
        assert!((slow - 6_400.0).abs() < 1e-6, "a slow disk decides: {slow}");
    }
}

//! The price of a queue database in two binaries: the rate of writes on loopback, and the latency
//! of one client across regions.

use crate::baseline::pair;
use crate::options::BaselineOptions;
use crate::race::redis::Redis;
use crate::race::report::RaceReport;
use crate::race::servers;
use crate::workload::Workload::Put;
use anyhow::{Context as _, Result, ensure};
use meridian_harness::resp::{Connection, Frame};
use meridian_harness::{Cluster, NodeProcess};
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time that a packet takes between two regions.
const DELAY: Duration = Duration::from_millis(35);
/// Number of times that each command is measured.
const SAMPLES: usize = 41;

/// Measures both binaries and reports the results.
///
/// # Errors
/// A process does not start, an operation fails, or an answer is wrong.
pub(crate) fn run(both: &BaselineOptions) -> Result<()> {
    let options = &both.common;
    let mut report = RaceReport::begin(options)?;
    report.race(|directory| {
        pair::<Redis<16>>(both, "SET in a queue database, three nodes", directory, |binary, directory| {
            let cluster = servers::redis_cluster(binary, directory)?;
            let addresses = Vec::from_iter(cluster.nodes.iter().map(NodeProcess::redis));
            Ok((options.run_on_cluster(&addresses, Put), cluster.nodes))
        })
    })?;
    let old = servers::version(&both.old)?;
    let mut notes = format!("The old binary is {old}.\n\nMedians, with regions {:?} apart:\n", 2 * DELAY);
    report.race(|directory| {
        for (name, binary) in [("new", &options.bin), ("old", &both.old)] {
            for (place, [push, pop]) in measure_regions(binary, &directory.join(name))? {
                writeln!(notes, "  {name}, client {place}: RPUSH {push:.1?}, LPOP {pop:.1?}")?;
            }
        }
        Ok(Vec::new())
    })?;
    report.detail("old_version", &*old);
    report.detail("latencies", &*notes);
    report.finish(&notes)
}

/// Starts a node in each of three regions. Returns the latencies at the home and at another node.
fn measure_regions(binary: &Path, directory: &Path) -> Result<[(&'static str, [Duration; 2]); 2]> {
    let settings = servers::settings(binary, directory);
    let cluster = settings.regions(&["eu", "us", "ap"]).redis().links(1).start()?;
    cluster.links().change(|_, _, link| link.delay = DELAY);
    cluster.wait_healthy()?;
    // The first command starts the election.
    measure(&cluster, 0)?;
    let is_home = |node: &NodeProcess| node.metric("meridian_queue_homes").is_ok_and(|count| count > 0);
    let home = cluster.nodes.iter().position(is_home).context("the database has no home")?;
    Ok([("at the home", measure(&cluster, home)?), ("elsewhere", measure(&cluster, (home + 1) % 3)?)])
}

/// Returns the median latencies of a push and of a pop at one node.
fn measure(cluster: &Cluster, at: usize) -> Result<[Duration; 2]> {
    let connection = &mut cluster.nodes[at].redis_client();
    ensure!(connection.say("SELECT 16") == "OK", "cannot select the queue database");
    Ok([median(connection, "RPUSH jobs job")?, median(connection, "LPOP jobs")?])
}

fn median(connection: &mut Connection, command: &str) -> Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let began = Instant::now();
        let reply = connection.ask(command);
        times.push(began.elapsed());
        ensure!(matches!(reply, Frame::Integer(_) | Frame::Bulk(_)), "{command} is answered with {reply}");
    }
    times.sort();
    Ok(times[SAMPLES / 2])
}

//! A comparison of two binaries of Meridian, to see what a change costs.

mod writing_thread;

use crate::http::Connection;
use crate::load::Driver;
use crate::options::{BaselineOptions, RunOptions};
use crate::race::clients::Quorum;
use crate::race::redis::Redis;
use crate::race::report::RaceReport;
use crate::race::summary::Standing;
use crate::race::{self, Entrant, ageing, servers};
use crate::workload::Workload::{Get, Put};
use meridian_harness::NodeProcess;
use std::path::Path;

/// Runs all races and reports the results. Each race has new nodes.
///
/// # Errors
/// A process does not start, an operation fails, or an answer is wrong.
pub(crate) fn run(both: &BaselineOptions) -> anyhow::Result<()> {
    let options = &both.common;
    let mut report = RaceReport::begin(options)?;
    let old = servers::version(&both.old)?;
    for (work, workload) in [("GET", Get), ("durable PUT", Put)] {
        report.race(|directory| {
            pair::<Connection>(both, work, directory, |binary, directory| {
                let node = servers::node(binary, directory)?;
                Ok((options.run(&[node.address()], workload), vec![node]))
            })
        })?;
    }
    report.race(|directory| {
        pair::<Quorum>(both, "`quorum` PUT, three nodes", directory, |binary, directory| {
            let cluster = servers::cluster(binary, directory)?;
            Ok((options.run_on_cluster(&servers::addresses(&cluster), Put), cluster.nodes))
        })
    })?;
    for (work, workload) in [("GET at the Redis port", Get), ("SET at the Redis port", Put)] {
        report.race(|directory| {
            pair::<Redis>(both, work, directory, |binary, directory| {
                let node = servers::redis_node(binary, directory)?;
                Ok((options.run(&[node.redis()], workload), vec![node]))
            })
        })?;
    }
    report.race(|directory| writing_thread::run(both, directory))?;
    report.detail("old_version", &*old);
    report.finish(&format!("The old binary is {old}. A ratio below 1 means that the new one is slower.\n"))
}

/// Races the two binaries. `start` returns the load for a binary, and its running nodes.
pub(crate) fn pair<D: Driver>(
    both: &BaselineOptions,
    work: &str,
    directory: &Path,
    start: impl Fn(&Path, &Path) -> anyhow::Result<(RunOptions, Vec<NodeProcess>)>,
) -> anyhow::Result<Vec<Standing>> {
    let mut running = Vec::new();
    for (name, binary) in [("new", &both.common.bin), ("old", &both.old)] {
        let (load, nodes) = start(binary, &directory.join(name))?;
        if load.workload == Put {
            ageing::fill_log(&nodes[0], &both.common)?;
        }
        race::fill::<D>(&load)?;
        running.push((name, load, nodes));
    }
    let entrants = running.iter().map(|(name, load, nodes)| {
        Entrant::server::<D>(name, load.clone())
            .served_by(nodes.iter().filter_map(|node| node.process().ok()))
    });
    Ok(vec![race::run(work, both.common.rounds, &Vec::from_iter(entrants))?])
}

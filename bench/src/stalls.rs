//! Nodes with much more data than cache, on disks with slow reads; and [`large`] pieces of work.

mod large;

use crate::http::Connection;
use crate::options::{CeilingOptions, RunOptions, StallOptions, StallPart};
use crate::race::redis::Redis;
use crate::race::report::RaceReport;
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant, row_with, servers};
use crate::workload::Workload::{self, Get, Put};
use anyhow::Result;
use meridian_harness::Cluster;
use meridian_harness::conditions::{self, SLOW_READ};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{panic, thread};

/// Bytes of values for each byte of the cache.
const DATA_RATIO: u64 = 10;
/// Writes in a second that the second node is asked to apply.
const OFFERED_PER_SECOND: f64 = 12_000.0;

/// Two nodes of one binary, each with all keys, and each the home of its region.
struct Candidate<'a> {
    name: &'static str,
    cluster: Cluster,
    options: &'a CeilingOptions,
}

/// Runs all races and reports the results.
///
/// # Errors
/// A process does not start, an operation fails, or an answer is wrong.
pub(crate) fn run(StallOptions { old, parts, common: options }: &StallOptions) -> Result<()> {
    let mut report = RaceReport::begin(options)?;
    let mut notes = String::new();
    for part in parts {
        let mut disturbances = Vec::new();
        report.race(|directory| {
            if *part == StallPart::LargeWork {
                disturbances = large::run(directory, options)?;
                return Ok(Vec::new());
            }
            let binaries = [("new", &options.bin)].into_iter().chain(old.iter().map(|old| ("old", old)));
            let start =
                |(name, binary): (_, &_)| Candidate::start(name, Path::new(binary), directory, options);
            races(&mut binaries.map(start).collect::<Result<Vec<_>>>()?)
        })?;
        if !disturbances.is_empty() {
            notes += &large::table(&disturbances);
            report.detail("large_work", serde_json::to_value(disturbances)?);
        }
    }
    let old = old.as_deref().map(servers::version).transpose()?;
    report.detail("old_version", old.clone());
    report.finish(&(notes + &old.map(|old| format!("\nThe old binary is {old}.\n")).unwrap_or_default()))
}

fn races(all: &mut [Candidate<'_>]) -> Result<Vec<Standing>> {
    all.iter_mut().try_for_each(|it| it.slow_down(0))?;
    let mut standings = vec![
        race(all, "GET", |it, round| race::heat::<Connection>(&it.http(Get, round)))?,
        race(all, "GET at the Redis port", |it, round| race::heat::<Redis>(&it.redis(Get, round)))?,
        race(all, "GET of a cached key beside those", Candidate::cached_read)?,
    ];
    for it in &mut *all {
        conditions::slow_disk(&it.cluster.nodes[0], Duration::ZERO, Duration::ZERO)?;
        it.slow_down(1)?;
    }
    standings.push(race(all, "SETs that a second node applies", Candidate::replication)?);
    for it in &mut *all {
        it.cluster.nodes[1].terminate()?;
        it.slow_down(0)?;
    }
    standings
        .push(race(all, "SET at the Redis port", |it, round| race::heat::<Redis>(&it.redis(Put, round)))?);
    standings.push(race(all, "durable PUT", |it, round| race::heat::<Connection>(&it.http(Put, round)))?);
    Ok(standings)
}

/// Runs a race. No two rounds, of any races, use the same sequence of keys.
fn race<'a>(
    all: &[Candidate<'a>],
    work: &str,
    measure: fn(&Candidate<'a>, u32) -> Result<Heat>,
) -> Result<Standing> {
    let first = work.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    let entrant = |it| (it, move |round| measure(it, first.wrapping_add(round)));
    let entrants: Vec<_> =
        all.iter().map(entrant).map(|(it, measure)| Entrant::new(it.name, Some(measure))).collect();
    race::run(work, all[0].options.rounds, &entrants)
}

impl<'a> Candidate<'a> {
    fn start(
        name: &'static str,
        binary: &Path,
        directory: &Path,
        options: &'a CeilingOptions,
    ) -> Result<Self> {
        let cache = format!("--cache-bytes={}", options.keys * options.value_bytes as u64 / DATA_RATIO);
        let builder = Cluster::build(&directory.join(name)).binary(binary).regions(&["a", "b"]).redis();
        let cluster = conditions::start_with_disks(builder.options(&["--log=warn", &cache]))?;
        drop(cluster.nodes[0].redis_client());
        let candidate = Candidate { name, cluster, options };
        eprintln!("Writing {} keys", options.keys);
        race::fill::<Redis>(&candidate.redis(Put, 0))?;
        candidate.cluster.wait_converged()?;
        Ok(candidate)
    }

    /// Restarts a node, so that it has nothing in memory, and slows its disk.
    fn slow_down(&mut self, node: usize) -> Result<()> {
        let node = &mut self.cluster.nodes[node];
        node.terminate()?;
        node.restart()?;
        drop(node.redis_client());
        conditions::slow_disk(node, Duration::ZERO, SLOW_READ).map(drop)
    }

    fn http(&self, workload: Workload, round: u32) -> RunOptions {
        let run = self.options.run(&[self.cluster.nodes[0].address()], workload);
        RunOptions { bucket: "redis-0".into(), round, ..run }
    }

    fn redis(&self, workload: Workload, round: u32) -> RunOptions {
        RunOptions { round, ..self.options.run(&[self.cluster.nodes[0].redis()], workload) }
    }

    /// Measures one client that reads one key, while the others read all keys.
    fn cached_read(&self, round: u32) -> Result<Heat> {
        let others = self.redis(Get, round);
        thread::scope(|scope| {
            let load = scope.spawn(|| race::heat::<Redis>(&others));
            let heat = race::heat::<Redis>(&RunOptions { keys: 1, connections: 1, ..others.clone() });
            load.join().unwrap_or_else(|it| panic::resume_unwind(it)).and(heat)
        })
    }

    /// Measures the rate of writes to the first node, up to the moment when both have them all.
    fn replication(&self, round: u32) -> Result<Heat> {
        let began = Instant::now();
        let run =
            RunOptions { rate: Some(OFFERED_PER_SECOND), warmup: Duration::ZERO, ..self.redis(Put, round) };
        let count = row_with::<Redis>(&run)?.count;
        self.cluster.wait_converged()?;
        Ok(Heat::of_rate(count as f64 / began.elapsed().as_secs_f64()))
    }
}

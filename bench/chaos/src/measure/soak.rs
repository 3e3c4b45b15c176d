//! The soak: three regions under a steady load with a constant amount of live data. The run has six
//! equal periods, and the last may take at most a fifth more of anything than the third.
//!
//! The node in `eu` runs all the time, because a restart would hide its leaks. The two others are
//! restarted once in each period. A control node tells the speed of the machine.

mod control;
mod load;
mod periods;
mod watcher;

use crate::sites::{self, Profile};
use crate::threads::result_of;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use load::{LOADS, SoakClient};
use meridian_harness::{Cluster, NodeProcess, pause_until, processor_time};
use periods::{Gauge, PERIODS, Periods};
use std::mem;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Number of times that the nodes are measured in a period.
const SAMPLES: u32 = 60;
/// The samples after which a node is stopped with SIGTERM, and another one is killed.
const RESTARTS: [u32; 2] = [SAMPLES / 6, SAMPLES * 4 / 6];
/// Time after a restart in which a request may still fail.
const FAILOVER: Duration = Duration::from_secs(10);
/// The limit of the log, for each second of the run. The load reaches it in the first period.
const LOG_BYTES_PER_S: u32 = 16 << 10;

/// The options of `meridian-chaos soak`.
#[derive(Args)]
pub struct SoakArgs {
    /// Duration of the run in seconds.
    #[arg(long, default_value_t = 3_600, value_parser = clap::value_parser!(u32).range(30..=86_400))]
    pub seconds: u32,
}

/// The result of a run.
pub struct SoakReport {
    /// A table in Markdown, with a column for each period.
    pub table: String,
    /// The rows that have grown by more than a fifth.
    pub grown: Vec<String>,
    /// The nodes whose logs had not reached their limit when the third period began.
    pub short_logs: Vec<String>,
    /// The requests that failed away from a restart, and the other broken promises.
    pub violations: Vec<String>,
}

/// Runs the soak in an empty directory, and reports the number of each period that has ended.
///
/// # Errors
/// If a node does not start or stop, or ends by itself, or a request to the control fails.
pub fn measure(directory: &Path, args: &SoakArgs, report: impl FnMut(u32)) -> Result<SoakReport> {
    let log = format!("--log-keep-bytes={}", args.seconds * LOG_BYTES_PER_S);
    let nodes = Cluster::build(directory).redis().options(&[&log, "--cache-bytes=64MiB"]);
    let (mut cluster, _) = sites::start(nodes, 0, Profile::Small, 0)?;
    cluster.enable_strong()?;
    cluster.nodes[0].command("plan/commit?placement=eu&copies=eu=1,us=1")?;
    cluster.wait_healthy()?;
    load::prepare(&cluster)?;
    let young = cluster.prepare_node("control", &[])?;
    let hours = &(Instant::now()..Instant::now() + Duration::from_secs(args.seconds.into()));
    let mut periods = Periods::new(hours.clone());
    let urls = Vec::from_iter(cluster.nodes.iter().map(NodeProcess::url));
    let mut violations = Vec::new();
    let is_aborted = &AtomicBool::new(false);
    let control = thread::scope(|scope| {
        let control = scope.spawn(|| control::measure(young, hours, is_aborted));
        let watchers = [0, 1, 2].map(|first| {
            let urls = [&urls[first..], &urls[..first]].concat();
            scope.spawn(move || watcher::follow(&urls, hours.end, is_aborted))
        });
        let clients = LOADS.each_ref().map(|load| {
            [0, 1, 2]
                .map(|at| SoakClient::new(load, &cluster.nodes[at]))
                .map(|it| scope.spawn(|| it.work(hours, is_aborted)))
        });
        let outages = operate(&mut cluster, hours, &mut periods, report)
            .inspect_err(|_| is_aborted.store(true, Ordering::Relaxed))?;
        for (load, clients) in LOADS.iter().zip(clients) {
            let sent: Vec<_> = clients.into_iter().map(result_of).collect::<Result<_>>()?;
            let at_nodes =
                sent.into_iter().enumerate().flat_map(|(at, sent)| sent.into_iter().map(move |it| (at, it)));
            for (at, (time, result)) in at_nodes {
                let is_disturbed = outages.iter().any(|(node, it)| {
                    (*node == at || load.needs_peers) && it.start < time.end && time.start < it.end
                });
                match result {
                    Ok(()) => periods.add_latency(load.name, &time),
                    Err(error) => violations.extend((!is_disturbed).then(|| format!("{error:#}"))),
                }
            }
        }
        violations.extend(watchers.into_iter().filter_map(|it| Some(format!("{:#}", result_of(it).err()?))));
        result_of(control).context("the control has failed")
    })?;
    violations.extend(cluster.wait_healthy().err().map(|error| format!("{error:#}")));
    let short_logs = periods.short_logs();
    let (table, grown) = periods.judge(control);
    Ok(SoakReport { table, grown, short_logs, violations })
}

/// Measures and restarts the nodes. Returns each restarted node, with the time in which requests
/// may fail.
fn operate(
    cluster: &mut Cluster,
    hours: &Range<Instant>,
    periods: &mut Periods,
    mut report: impl FnMut(u32),
) -> Result<Vec<(usize, Range<Instant>)>> {
    let mut outages = Vec::new();
    let eu = cluster.nodes[0].process()?.id();
    let mut worked = processor_time(eu)?;
    for sample in 0..PERIODS * SAMPLES {
        let due = hours.start + (hours.end - hours.start) * (2 * sample + 1) / (2 * PERIODS * SAMPLES);
        pause_until(due);
        for node in &cluster.nodes {
            Gauge::ALL.iter().try_for_each(|gauge| periods.add_gauge(gauge, node, due))?;
            periods.add_cut_deltas(node.name(), node.metric("meridian_log_cut_deltas_total")?, due);
        }
        let before = mem::replace(&mut worked, processor_time(eu)?);
        periods.add_work(worked - before, due);
        if let Some(turn) = RESTARTS.iter().position(|it| *it == sample % SAMPLES) {
            let (node, began) = (&mut cluster.nodes[1 + turn], Instant::now());
            let status = if turn == 0 { node.terminate() } else { node.kill() }?;
            ensure!(turn > 0 || status.success(), "{} has ended with {status}", node.name());
            node.restart()?;
            outages.push((1 + turn, began..Instant::now() + FAILOVER));
        }
        if (sample + 1).is_multiple_of(SAMPLES) {
            report((sample + 1) / SAMPLES);
        }
    }
    Ok(outages)
}

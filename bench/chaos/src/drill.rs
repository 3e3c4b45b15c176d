//! The drill: clients work in three regions while every node is restarted, every disk is replaced,
//! a node is added and one is removed. Nothing may be lost, and no request of the SDK may fail.
//!
//! - `steps`: the maintenance;
//! - `sdk` and `redis`: the clients, and the checks of what they have written;
//! - `tally`: what they have seen.

mod tally;
mod sdk;
mod redis;
mod steps;

use crate::companion::{Companion, Moment};
use crate::results::Verdict;
use crate::sites::{self, REGIONS};
use crate::threads::poll;
use anyhow::Result;
use clap::Args;
use meridian_harness::conditions::{self, Size};
use meridian_harness::{Cluster, NodeProcess, PATIENCE, binary};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde::Serialize;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};
use steps::{Maintenance, NODES, Step};
use tally::Tally;
pub use tally::{RequestFigures, StepFigures};

/// Interval between two looks at the clients.
const POLL: Duration = Duration::from_millis(20);

/// The options of a drill.
#[derive(Args, Clone, Copy, Debug)]
pub struct DrillOptions {
    /// Seed for the order of the steps.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Limit all links to 8 Mbit/s.
    #[arg(long)]
    pub narrow: bool,
    /// Restart only one node, and replace only one disk.
    #[arg(long)]
    pub short: bool,
}

/// The results of a drill.
#[derive(Debug, Serialize)]
pub struct DrillReport {
    /// The verdict.
    pub verdict: Verdict,
    /// A sentence for each promise that was broken.
    pub violations: Vec<String>,
    /// The steps, in their order.
    pub steps: Vec<StepFigures>,
    /// The logs of all runs of the nodes.
    #[serde(skip)]
    pub logs: String,
}

impl DrillOptions {
    /// Returns the command that repeats the drill.
    pub fn command(&self) -> String {
        let flags = [(self.narrow, " --narrow"), (self.short, " --short")];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        format!("make drill ARGS=\"--seed {}{flags}\"", self.seed)
    }
}

/// Runs the drill, and reports each step when it has ended.
///
/// # Errors
/// If the cluster does not start.
pub fn run(directory: &Path, options: DrillOptions, report: impl FnMut(&StepFigures)) -> Result<DrillReport> {
    run_beside(directory, options, Companion { options: &[], look: &mut |_, _| Ok(()) }, report)
}

/// Like [`run`], with a companion.
///
/// # Errors
/// Also if the companion fails at the start. Its later errors are violations.
pub fn run_beside(
    directory: &Path,
    options: DrillOptions,
    Companion { options: node_options, look }: Companion<'_>,
    mut report: impl FnMut(&StepFigures),
) -> Result<DrillReport> {
    let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
    let plan = Step::plan(&mut rng, options.short);
    let mut maintenance = Maintenance::new(start(directory, options, node_options, plan.new_region)?);
    look(&maintenance.cluster, Moment::Start)?;
    let tally = &Tally::default();
    let mut steps = Vec::new();
    let played = thread::scope(|scope| {
        let _running = tally.running();
        for region in REGIONS {
            let (near, far): (Vec<_>, Vec<_>) = maintenance.sites().partition(|(site, _)| *site == region);
            let urls: Vec<String> = near.iter().chain(&far).map(|(_, node)| node.url()).collect();
            sdk::start(scope, tally, region, &urls)?;
            redis::start(scope, tally, region, &Vec::from_iter(near.iter().map(|(_, node)| node.redis())));
        }
        for step in plan.steps {
            let (name, began) = (maintenance.describe(step), Instant::now());
            maintenance.play(step, look).map_err(|error| error.context(format!("cannot {name}")))?;
            let took = began.elapsed();
            let rounds = tally.rounds();
            if !poll(POLL, Instant::now() + PATIENCE, || Ok(tally.have_all_gone_on(&rounds)))? {
                tally.violate(format!("a client stands still after the step: {name}"));
            }
            steps.push(tally.end_step(name, took, maintenance.cluster.links().take_lateness()));
            report(&steps[steps.len() - 1]);
        }
        Ok(())
    });
    let cluster = &maintenance.cluster;
    let checked = played
        .and_then(|()| look(cluster, Moment::End))
        .and_then(|()| cluster.wait_converged())
        .and_then(|_| {
            cluster.wait_healthy()?;
            cluster.nodes.iter().try_for_each(|node| check(node, tally))
        });
    checked.unwrap_or_else(|error| tally.violate(format!("{error:#}")));
    let violations = tally.violations();
    let verdict = if violations.is_empty() { Verdict::Pass } else { Verdict::Fail };
    Ok(DrillReport { verdict, violations, steps, logs: maintenance.logs() })
}

/// Starts the nodes with some data, so that a new disk takes a while to fill. The last node, in the
/// given region, is not started yet.
fn start(
    directory: &Path,
    options: DrillOptions,
    node_options: &[&str],
    new_region: usize,
) -> Result<(Cluster, NodeProcess, usize)> {
    let region_of = |node: usize| if node == NODES { new_region } else { sites::region_of(node) };
    let regions: Vec<&str> = (0..=NODES).map(|node| REGIONS[region_of(node)]).collect();
    let mut cluster = Cluster::build(directory)
        .binary(binary())
        .options(node_options)
        .regions(&regions)
        .redis()
        .links(options.seed)
        .prepare()?;
    sites::set_delays(&cluster, region_of);
    let new = cluster.nodes.remove(NODES);
    cluster.start_nodes()?;
    cluster.enable_strong()?;
    conditions::enlarge(&cluster.nodes[0], "old", Size::Values { count: 2_000, bytes: 1_000 })?;
    conditions::enlarge(&cluster.nodes[0], "strong.old", Size::Values { count: 1_000, bytes: 1_000 })?;
    cluster.wait_converged()?;
    cluster.wait_healthy()?;
    cluster.nodes.iter().for_each(|node| drop(node.redis_client()));
    if options.narrow {
        conditions::narrow_links(&mut cluster, None)?;
    }
    Ok((cluster, new, new_region))
}

/// Checks that a node has what was written before and during the drill.
fn check(node: &NodeProcess, tally: &Tally) -> Result<()> {
    for (bucket, count) in [("old", 2_000), ("strong.old", 1_000)] {
        sdk::check_keys(node, tally, bucket, (0..count).map(|key: usize| key.to_string()))?;
    }
    sdk::check(node, tally)?;
    redis::check(node, tally)
}

//! A run of the benchmark: a cluster in three regions, its clients, and one fault after the other.

mod inject;
mod keys;
mod lateness;
mod options;
mod state;

pub use crate::judge::Histories;
pub use options::ChaosOptions;

use super::columns::Column;
use super::faults::ChaosFault;
use super::figures::LogFigures;
use super::judge::judge;
use super::results::{Host, Phase, Results, RoundTrip, SCHEMA, Verdict};
use super::sites::{DELAYS_MS, REGIONS};
use crate::companion::{Companion, Moment};
use anyhow::Result;
use lateness::Lateness;
use meridian_harness::Program;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use state::Run;
use std::path::Path;
use std::thread;

/// Runs the benchmark in an empty directory. Calls `report` after each phase, with its index.
///
/// # Errors
/// If a node does not start, or a fault cannot be injected or removed.
pub fn run(
    directory: &Path,
    options: &ChaosOptions,
    report: impl FnMut(&Results, usize),
) -> Result<(Results, Histories)> {
    run_beside(directory, options, Companion { options: &[], look: &mut |_, _| Ok(()) }, report)
}

/// Like [`run`], with a companion.
///
/// # Errors
/// Also those of the companion.
pub fn run_beside(
    directory: &Path,
    options: &ChaosOptions,
    Companion { options: node_options, look }: Companion<'_>,
    mut report: impl FnMut(&Results, usize),
) -> Result<(Results, Histories)> {
    let lateness = Lateness::start();
    let mut rng = ChaCha8Rng::seed_from_u64(options.seed);
    let mut faults = options.faults.clone();
    faults.shuffle(&mut rng);
    let mut results = begin(options)?;
    let mut run = Run::start(directory, options, node_options, &mut results)?;
    look(&run.cluster, Moment::Start)?;
    for fault in std::iter::once(None).chain(faults.into_iter().map(Some)) {
        let phase = run.play(fault, rng.random_range(0..REGIONS.len()), inject::play)?;
        let cells = run
            .clients
            .with_log(|log| LogFigures::new(log, &results.regions).cells(results.phases.len(), &phase));
        results.cells.extend(cells);
        look(&run.cluster, Moment::After(&phase.name))?;
        results.phases.push(phase);
        report(&results, results.phases.len() - 1);
    }
    look(&run.cluster, Moment::End)?;
    results.machine.wakeup_late_p99_ms = lateness.stop()?;
    let (histories, wrong) = run.finish()?;
    results.timeline = LogFigures::new(&histories.types, &results.regions).timeline();
    for column in results.columns.iter_mut().filter(|column| column.absent.is_none()) {
        let is_applied = |(_, phase): &(usize, &Phase)| {
            column.column != Column::Etcd || phase.fault.is_none_or(ChaosFault::applies_to_etcd)
        };
        let phases = results.phases.iter().enumerate().filter(is_applied);
        column.cells =
            phases.flat_map(|(index, phase)| histories.columns.cells(column.column, index, phase)).collect();
    }
    judge(&mut results, &histories, wrong);
    Ok((results, histories))
}

/// Returns the first line that a program prints.
fn output(program: &Path, option: &str) -> Result<String> {
    Ok(Program::new(program).arg(option).run()?.lines().next().unwrap_or_default().to_owned())
}

/// Returns results without figures.
fn begin(options: &ChaosOptions) -> Result<Results> {
    let round_trip = |(a, b, delay_ms): (usize, usize, u64)| RoundTrip {
        between: [REGIONS[a].into(), REGIONS[b].into()],
        ms: 2 * delay_ms,
    };
    Ok(Results {
        schema: SCHEMA,
        verdict: Verdict::Unknown,
        reasons: Vec::new(),
        seed: options.seed,
        command: options.command.clone(),
        version: output(&options.binary, "--version")?,
        etcd_version: options.etcd.as_ref().map(|etcd| output(etcd, "--version")).transpose()?,
        profile: options.profile,
        machine: Host {
            cores: thread::available_parallelism()?.get(),
            system: output(Path::new("uname"), "-sr")?,
            wakeup_late_p99_ms: 0.0,
        },
        regions: REGIONS.map(String::from).into(),
        round_trips: DELAYS_MS.map(round_trip).into(),
        levels: vec!["local".into()],
        phases: Vec::new(),
        cells: Vec::new(),
        columns: Vec::new(),
        timeline: Vec::new(),
        checkers: Default::default(),
    })
}

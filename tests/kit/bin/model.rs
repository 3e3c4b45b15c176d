//! `meridian-model`: runs and repeats random schedules on real nodes and the reference model.

use clap::{Parser, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use meridian_tests::faults::{FAULTS, Fault};
use meridian_tests::schedule::{self, FailedSchedule, ScheduleFigures};
use meridian_tests::seeds;
use std::ops::Range;
use std::process::ExitCode;

/// Maximum number of failing seeds that a run prints.
const SEEDS_NAMED_MAX: usize = 20;

/// Runs random schedules on real nodes and the reference model, and compares them after each step.
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  meridian-model run --seeds 0..20000
  meridian-model run --seeds 0..2000 --bug no-causal-gate
  meridian-model replay --seed 42 --trace
  meridian-model mutants --seeds 3000"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the schedules of many seeds. The exit status is 1 if one fails.
    Run {
        /// Range of seeds, as FIRST..END (END is not included).
        #[arg(long, value_parser = seeds::parse)]
        seeds: Range<u64>,
        /// Number of threads (default: the number of cores).
        #[arg(long)]
        jobs: Option<usize>,
        /// Plant a bug, which the schedules should notice.
        #[arg(long)]
        bug: Option<Fault>,
    },
    /// Run the schedule of one seed.
    Replay {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// Plant a bug.
        #[arg(long)]
        bug: Option<Fault>,
        /// Print every step.
        #[arg(long)]
        trace: bool,
    },
    /// Plant each bug in turn, and count the schedules that notice it. The exit status is 1 if no
    /// schedule notices one of them.
    Mutants {
        /// Number of seeds, from 0.
        #[arg(long, default_value_t = 3000)]
        seeds: u64,
    },
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(what) => {
            eprintln!("{what}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), String> {
    match Cli::parse().command {
        Command::Run { seeds, jobs, bug } => {
            let (tally, failures) = run_all(seeds, jobs, bug);
            println!("{tally}");
            if let Some(first) = failures.first() {
                let seeds = Vec::from_iter(failures.iter().take(SEEDS_NAMED_MAX).map(|failure| failure.seed));
                return Err(format!(
                    "{} schedules failed, like {seeds:?}. The first:\n{first}",
                    failures.len()
                ));
            }
            println!("0 failures");
        }
        Command::Replay { seed, bug, trace } => match schedule::run(seed, bug, trace) {
            Ok(tally) => println!("{tally}\n0 failures"),
            Err(failure) => return Err(failure.to_string()),
        },
        Command::Mutants { seeds } => {
            let mut missed = Vec::new();
            for (name, fault) in FAULTS.into_iter().filter(|(_, fault)| fault.is_for_schedules()) {
                let (_, failures) = run_all(0..seeds, None, Some(fault));
                let first = failures.first().map(|failure| failure.seed);
                println!(
                    "{name:26} {:6} of {seeds} schedules fail; the first seed: {first:?}",
                    failures.len()
                );
                missed.extend(first.is_none().then_some(name));
            }
            if !missed.is_empty() {
                return Err(format!("not noticed: {}", missed.join(", ")));
            }
        }
    }
    Ok(())
}

fn run_all(
    seeds: Range<u64>,
    jobs: Option<usize>,
    bug: Option<Fault>,
) -> (ScheduleFigures, Vec<FailedSchedule>) {
    let style =
        ProgressStyle::with_template("{wide_bar} {pos}/{len} schedules, {eta} left").expect("a template");
    let bar = ProgressBar::new(seeds.end - seeds.start).with_style(style);
    let outcome = schedule::run_many(seeds, jobs.unwrap_or_else(seeds::cores), bug, &|| bar.inc(1));
    bar.finish_and_clear();
    outcome
}

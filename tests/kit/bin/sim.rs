//! `meridian-sim`: runs simulated clusters, repeats and reduces failing runs, and checks histories.

use clap::{Args, Parser, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use meridian_tests::checker;
use meridian_tests::faults::Fault;
use meridian_tests::history::History;
use meridian_tests::seeds::{self, cores};
use meridian_tests::sim::{self, Failure, FaultKind, Figures, Options};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write as _};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Interval between progress messages without a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);

/// The server's allocator, which makes runs 14 % faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs simulated clusters with random faults, and checks that their nodes converge and that no
/// acknowledged write is lost.
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  meridian-sim run --seeds 0..200
  meridian-sim run --seeds 0..20 --hours 1
  meridian-sim replay --seed 42 --until 30 --trace
  meridian-sim replay --seed 42 --history seen.jsonl
  meridian-sim check seen.jsonl
  meridian-sim shrink --seed 42
  meridian-sim determinism --seeds 0..3"
)]
struct SimCli {
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Subcommand)]
enum SimCommand {
    /// Run many seeds. The exit status is 1 if a run fails.
    Run {
        /// Range of seeds, as FIRST..END (END is not included).
        #[arg(long, value_parser = seeds::parse)]
        seeds: Range<u64>,
        /// Number of threads (default: the number of cores).
        #[arg(long)]
        jobs: Option<usize>,
        /// Write the history of the first failing run, or of the first run if none fails.
        #[arg(long)]
        history: Option<PathBuf>,
        #[command(flatten)]
        run_args: RunArgs,
    },
    /// Run one seed.
    Replay {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// Stop after this many simulated seconds.
        #[arg(long)]
        until: Option<f64>,
        /// Print all events.
        #[arg(long)]
        trace: bool,
        /// Write the history of the run.
        #[arg(long)]
        history: Option<PathBuf>,
        #[command(flatten)]
        run_args: RunArgs,
    },
    /// Check a history. The exit status is 1 if it has a violation.
    Check {
        /// The history, as JSON lines.
        file: PathBuf,
    },
    /// Run each seed twice and compare the traces. The exit status is 1 if they differ.
    Determinism {
        /// Range of seeds, as FIRST..END (END is not included).
        #[arg(long, value_parser = seeds::parse)]
        seeds: Range<u64>,
        #[command(flatten)]
        run_args: RunArgs,
    },
    /// Reduce a failing run: leave out faults, nodes and time while it still fails.
    Shrink {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        run_args: RunArgs,
    },
}

/// The arguments of all commands that run seeds.
#[derive(Args)]
struct RunArgs {
    /// Simulated hours with faults.
    #[arg(long, default_value_t = Options::default().hours)]
    hours: f64,
    /// Leave out a kind of fault: loss, duplication, reordering, partition, crash, pause,
    /// slow-disk, full-disk, wipe, old-image, clone, bit-flip, clock, members. May be repeated.
    #[arg(long)]
    without: Vec<FaultKind>,
    /// Maximum number of nodes.
    #[arg(long, default_value_t = Options::default().nodes_max)]
    nodes_max: usize,
    /// Plant a bug, which runs should notice.
    #[arg(long)]
    bug: Option<Fault>,
    /// Check only the history, and neither the state of the nodes nor their outputs.
    #[arg(long)]
    only_history: bool,
    /// Spend the run on strong keys: many requests for them, few others, and many faults.
    #[arg(long)]
    strong: bool,
    /// Add clients that run commands of Redis and publish messages.
    #[arg(long)]
    redis: bool,
    /// Add clients of a queue database.
    #[arg(long)]
    queues: bool,
    /// Spend the run on bounded counters and JSON documents: there are few other requests.
    #[arg(long)]
    shop: bool,
    /// Add clients that push, append and sell with pins.
    #[arg(long)]
    pins: bool,
    /// Put the keys into a placement, and check that no node outside stores them.
    #[arg(long)]
    placements: bool,
    /// Let the nodes erase their history every 20 s.
    #[arg(long)]
    erase: bool,
    /// Give every run the most nodes, long links, and frequent faults of all kinds that are not
    /// left out.
    #[arg(long)]
    storm: bool,
}

impl RunArgs {
    fn options(self, trace: bool) -> Options {
        Options {
            hours: self.hours,
            without: self.without,
            nodes_max: self.nodes_max.max(1),
            until_s: None,
            bug: self.bug,
            only_history: self.only_history,
            strong: self.strong,
            redis: self.redis,
            queues: self.queues,
            shop: self.shop,
            pins: self.pins,
            placements: self.placements,
            erase: self.erase,
            storm: self.storm,
            trace,
        }
    }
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
    match SimCli::parse().command {
        SimCommand::Run { seeds, jobs, history, run_args } => {
            let first = seeds.start;
            let options = run_args.options(false);
            let (figures, failures) = run_all(seeds, jobs.unwrap_or_else(cores), &options);
            println!("{figures}");
            if let Some(file) = history {
                let seed = failures.first().map_or(first, |failure| failure.seed);
                write(&sim::run_with_history(seed, &options).1, &file)?;
            }
            match failures.first() {
                Some(first) => {
                    return Err(format!("{} runs failed. The first failure:\n{first}", failures.len()));
                }
                None => println!("0 violations"),
            }
            // A storm has more faults than the caps allow for.
            if !options.storm {
                figures.check_excuses()?;
            }
        }
        SimCommand::Replay { seed, until, trace, history, run_args } => {
            let options = Options { until_s: until, ..run_args.options(trace) };
            let (outcome, saw) = sim::run_with_history(seed, &options);
            history.map_or(Ok(()), |file| write(&saw, &file))?;
            let figures = outcome.map_err(|failure| failure.to_string())?;
            println!("{figures}\n0 violations, trace {:016x}", figures.trace);
        }
        SimCommand::Check { file } => check_history(&file)?,
        SimCommand::Determinism { seeds, run_args } => {
            let options = run_args.options(false);
            for seed in seeds {
                let runs = [(); 2].map(|()| sim::run(seed, &options).map(|figures| figures.trace));
                match runs {
                    [Ok(one), Ok(other)] if one == other => println!("seed {seed}: {one:016x} in both runs"),
                    [Ok(one), Ok(other)] => {
                        return Err(format!("seed {seed}: {one:016x}, then {other:016x}"));
                    }
                    [Err(failure), _] | [_, Err(failure)] => return Err(failure.to_string()),
                }
            }
        }
        SimCommand::Shrink { seed, run_args } => {
            let mut tell = |failure: &Failure| eprintln!("reduced: {failure}\n");
            match sim::shrink(seed, &run_args.options(false), &mut tell) {
                Some(failure) => println!("{failure}"),
                None => return Err(format!("seed {seed} does not fail")),
            }
        }
    }
    Ok(())
}

fn write(history: &History, file: &Path) -> Result<(), String> {
    let wrong = |error: io::Error| format!("{}: {error}", file.display());
    let mut out = BufWriter::new(File::create(file).map_err(wrong)?);
    history.write(&mut out).and_then(|()| out.flush()).map_err(wrong)
}

fn check_history(file: &Path) -> Result<(), String> {
    let lines = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let history =
        History::read(BufReader::new(lines)).map_err(|what| format!("{}: {what}", file.display()))?;
    let violations = checker::violations(&history);
    let requests = history.ops.len();
    if violations.is_empty() {
        println!("{requests} requests, 0 violations");
    } else {
        let all = violations.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        return Err(format!(
            "{requests} requests, violations found by {} checkers:\n{all}",
            violations.len()
        ));
    }
    Ok(())
}

/// Returns the seed and the first line of a failure.
fn summary(failure: &Failure) -> String {
    let what = failure.what.lines().next().unwrap_or_default();
    format!("seed {}: {what:.200}", failure.seed)
}

/// Runs seeds on several threads, and prints each failure at once. Returns the failures sorted by
/// seed.
fn run_all(seeds: Range<u64>, jobs: usize, options: &Options) -> (Figures, Vec<Failure>) {
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} runs, {eta} left").expect("a template");
    let all = seeds.end - seeds.start;
    let bar = ProgressBar::new(all).with_style(style);
    let mut done = 0;
    let mut next_progress_at = Instant::now() + PROGRESS_INTERVAL;
    let outcome = sim::run_many(seeds, jobs, options, |failure| {
        done += 1;
        bar.inc(1);
        if let Some(failure) = failure {
            bar.suspend(|| eprintln!("{}", summary(failure)));
        }
        if bar.is_hidden() && Instant::now() >= next_progress_at {
            eprintln!("{done}/{all} runs");
            next_progress_at = Instant::now() + PROGRESS_INTERVAL;
        }
        ControlFlow::Continue(())
    });
    bar.finish_and_clear();
    outcome
}

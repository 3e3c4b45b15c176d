//! `meridian-chaos`: starts a cluster in three regions, breaks it in many ways, and says what
//! survived.

use anyhow::{Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum as _};
use meridian_chaos::compare;
use meridian_chaos::drill::{self, DrillOptions, RequestFigures};
use meridian_chaos::faults::ChaosFault;
use meridian_chaos::measure::failover;
use meridian_chaos::measure::fill::{CASES, FillOptions};
use meridian_chaos::measure::lag::ROUTES;
use meridian_chaos::measure::levels;
use meridian_chaos::measure::regions::{self, RegionsArgs};
use meridian_chaos::measure::shop::{self, ShopArgs};
use meridian_chaos::measure::soak::{self, SoakArgs};
use meridian_chaos::report;
use meridian_chaos::results::{Phase, Results, Summary, Verdict, duration};
use meridian_chaos::run::{self, ChaosOptions, Histories};
use meridian_chaos::sites::Profile;
use meridian_chaos::table;
use meridian_harness::{Scratch, binary, optimized};
use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

/// Starts a cluster of real nodes in three regions on this machine, injects faults, and checks that
/// no acknowledged write is lost.
#[derive(Parser)]
#[command(
    version,
    after_help = "Exit status: 0 pass, 1 fail, 2 unknown (a fault was not injected, or there were too few requests).

Examples:
  meridian-chaos run
  meridian-chaos run --seed 42 --all
  meridian-chaos run --faults cut-off,killed --seconds 30
  meridian-chaos run --profile nine --etcd /usr/bin/etcd
  meridian-chaos compare --bin ./old --bin ./new"
)]
struct ChaosCli {
    #[command(subcommand)]
    command: ChaosCommand,
}

#[derive(Subcommand)]
enum ChaosCommand {
    /// Run the benchmark.
    Run(RunArgs),
    /// Restart every node, replace every disk, add a node and remove one, while clients work.
    Drill(DrillArgs),
    /// Run the benchmark with two versions in turns, and say what has changed.
    Compare(CompareArgs),
    /// Write the table and the plot of a run into the docs.
    Publish(PublishArgs),
    /// Measure how long requests take at each consistency level.
    Levels,
    /// Measure replication between two nodes over long, lossy and narrow links.
    Lag(LagArgs),
    /// Measure the bytes and the delay of replication between three regions of three nodes.
    Regions(RegionsArgs),
    /// Measure how fast a node catches up, joins and gets shards, and what clients notice.
    Fill(FillOptions),
    /// Measure how soon strong keys work again after their leader is killed, cut off or paused.
    Failover(FailoverArgs),
    /// Check and measure jobs, a lock, stock and a document in three regions, through faults.
    Shop(ShopArgs),
    /// Check that memory, open files, disk and latency stay level in an hour of steady load.
    Soak(SoakArgs),
}

#[derive(Args)]
struct DrillArgs {
    #[command(flatten)]
    options: DrillOptions,
    /// Directory for the results and the logs of the nodes (default: `drill-SEED`).
    #[arg(long)]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct FailoverArgs {
    /// Number of times that each of the three faults is injected.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    rounds: u16,
    /// Number of clusters that share the rounds. Each has three nodes.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=32))]
    clusters: u16,
}

#[derive(Args)]
struct LagArgs {
    /// Links to measure, separated by commas (default: all).
    #[arg(long, value_delimiter = ',', value_parser = ROUTES.map(|route| route.name))]
    links: Vec<String>,
    /// Congestion controls to measure, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = ["bbr", "cubic"], default_value = "bbr,cubic")]
    controls: Vec<String>,
    /// Measure how fast a new node fetches data, instead of the lag.
    #[arg(long)]
    join: bool,
    /// Seed for the loss of packets.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    chaos: ChaosArgs,
    /// Program of etcd. Without it, the column of etcd is empty.
    #[arg(long)]
    etcd: Option<PathBuf>,
}

#[derive(Args)]
struct CompareArgs {
    #[command(flatten)]
    chaos: ChaosArgs,
    /// Program of a version. Give it twice, the old one first.
    #[arg(long, required = true)]
    bin: Vec<PathBuf>,
    /// Number of runs of each version.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
}

#[derive(Args)]
struct PublishArgs {
    /// The `results.json` of a run that has passed.
    results: PathBuf,
    /// Root of the repository.
    #[arg(long, default_value = ".")]
    root: PathBuf,
}

#[derive(Args)]
struct ChaosArgs {
    /// Seed for the order of the faults and the regions that they hit (default: a new one).
    #[arg(long)]
    seed: Option<u64>,
    /// Faults to inject, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = ChaosFault::FIRST)]
    faults: Vec<ChaosFault>,
    /// Inject all faults.
    #[arg(long, conflicts_with = "faults")]
    all: bool,
    /// Duration of each fault in seconds.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Size of the cluster and of its load.
    #[arg(long, value_enum, default_value_t)]
    profile: Profile,
    /// Directory for the report and the results (default: `chaos-SEED`).
    #[arg(long)]
    out: Option<PathBuf>,
}

fn main() -> ExitCode {
    match execute(ChaosCli::parse().command) {
        Ok(Verdict::Pass) => ExitCode::SUCCESS,
        Ok(Verdict::Fail) => ExitCode::from(1),
        Ok(Verdict::Unknown) => ExitCode::from(2),
        Err(error) => {
            eprintln!("The run was not completed: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn execute(command: ChaosCommand) -> Result<Verdict> {
    let measured = match &command {
        ChaosCommand::Publish(_) => Vec::new(),
        ChaosCommand::Compare(args) => args.bin.clone(),
        ChaosCommand::Fill(FillOptions { bin: Some(bin), .. }) => vec![bin.clone()],
        _ => vec![binary().into()],
    };
    for binary in measured {
        optimized(&binary)?;
    }
    match command {
        ChaosCommand::Run(args) => run_and_report(&args),
        ChaosCommand::Drill(args) => print_drill(&args),
        ChaosCommand::Compare(args) => print_comparison(&args),
        ChaosCommand::Publish(args) => table::publish(&args.results, &args.root).map(|()| Verdict::Pass),
        ChaosCommand::Levels => print_levels().map(|()| Verdict::Pass),
        ChaosCommand::Lag(args) => print_lag(&args).map(|()| Verdict::Pass),
        ChaosCommand::Regions(args) => {
            regions::print(Scratch::new("regions").path(), &args).map(|()| Verdict::Pass)
        }
        ChaosCommand::Fill(options) => print_fill(&options).map(|()| Verdict::Pass),
        ChaosCommand::Soak(args) => print_soak(&args),
        ChaosCommand::Failover(args) => print_failover(&args),
        ChaosCommand::Shop(args) => shop::measure(Scratch::new("shop").path(), &args).map(|report| {
            print!("{}", report.table);
            if report.has_passed { Verdict::Pass } else { Verdict::Fail }
        }),
    }
}

impl ChaosArgs {
    /// Returns the options of a run, and the directory for its results.
    fn options(&self, binary: &Path, etcd: Option<PathBuf>) -> (ChaosOptions, PathBuf) {
        let seed = self.seed.unwrap_or_else(new_seed);
        let faults = if self.all { ChaosFault::value_variants().to_vec() } else { self.faults.clone() };
        let mut command = format!("make chaos ARGS=\"--seed {seed} --seconds {}", self.seconds);
        if self.all {
            command += " --all";
        } else if faults != ChaosFault::FIRST {
            let names: Vec<String> = faults.iter().map(ToString::to_string).collect();
            command += &format!(" --faults {}", names.join(","));
        }
        if self.profile != Profile::Small {
            command += &format!(" --profile {:?}", self.profile).to_lowercase();
        }
        command += "\"";
        let hold = Duration::from_secs(self.seconds);
        let options =
            ChaosOptions { seed, faults, hold, command, profile: self.profile, binary: binary.into(), etcd };
        (options, self.out.clone().unwrap_or_else(|| format!("chaos-{seed}").into()))
    }
}

fn run_and_report(args: &RunArgs) -> Result<Verdict> {
    let (options, directory) = args.chaos.options(binary(), args.etcd.clone());
    fs::create_dir_all(&directory)?;
    let scratch = Scratch::new("chaos");
    println!(
        "Starting {} nodes in three regions. This takes about {} s.",
        options.profile.nodes(),
        options.expected_s()
    );
    let (results, histories) = run::run(scratch.path(), &options, |results, phase| {
        if phase == 0 {
            print_head(results);
        }
        print_phase(results, phase);
    })?;
    let page = save(&directory, &results, &histories)?;
    print!("\n{}", table::text(&results));
    print_verdict(&results);
    println!("Report: {}", page.display());
    println!("Again:  {}", results.command);
    Ok(results.verdict)
}

fn print_drill(DrillArgs { options, out }: &DrillArgs) -> Result<Verdict> {
    let directory = out.clone().unwrap_or_else(|| format!("drill-{}", options.seed).into());
    fs::create_dir_all(&directory)?;
    println!("Starting seven nodes in three regions. Requests: sent, failed, and the slowest in ms.\n");
    println!("{:30} {:>6} {:>19} {:>19} {:>19}  links late", "step", "time", "SDK", "strong", "Redis");
    let report = drill::run(Scratch::new("drill").path(), *options, |step| {
        let text = |it: RequestFigures| format!("{:7} {:4} {:6}", it.sent, it.failed, it.slowest_ms);
        let requests = [step.sdk, step.strong, step.redis].map(text).join(" ");
        println!("{:30} {:4.1} s {requests} {:8} ms", step.name, step.seconds, step.late_ms);
    })?;
    fs::write(directory.join("results.json"), serde_json::to_vec_pretty(&report)?)?;
    fs::write(directory.join("nodes.log"), &report.logs)?;
    println!("\n{}: {}", format!("{:?}", report.verdict).to_uppercase(), report.verdict.describe());
    report.violations.iter().for_each(|violation| println!("  {violation}"));
    println!("Report: {}\nAgain:  {}", directory.display(), options.command());
    Ok(report.verdict)
}

/// Writes the files of a run. Returns the path of the report.
fn save(directory: &Path, results: &Results, histories: &Histories) -> Result<PathBuf> {
    fs::create_dir_all(directory)?;
    fs::write(directory.join("results.json"), serde_json::to_vec_pretty(results)?)?;
    let mut lines = BufWriter::new(File::create(directory.join("history.jsonl"))?);
    histories.types.history.write(&mut lines)?;
    lines.flush()?;
    let mut lines = BufWriter::new(File::create(directory.join("levels.jsonl"))?);
    histories.columns.write(&mut lines)?;
    lines.flush()?;
    let page = directory.join("report.html");
    fs::write(&page, report::html(results))?;
    Ok(page)
}

/// Runs two versions in turns. Returns the worst verdict of the new one.
fn print_comparison(args: &CompareArgs) -> Result<Verdict> {
    ensure!(args.bin.len() == 2, "give --bin twice: the old version, then the new one");
    for binary in &args.bin {
        ensure!(binary.is_file(), "cannot find {}", binary.display());
    }
    let (options, directory) = args.chaos.options(&args.bin[0], None);
    println!("Running each version {} times, for about {} s each.", args.rounds, options.expected_s());
    let mut rounds = Vec::new();
    for round in 1..=args.rounds {
        let play = |name: &str, binary: &PathBuf| -> Result<Results> {
            let scratch = Scratch::new("chaos");
            let options = ChaosOptions { binary: std::path::absolute(binary)?, ..options.clone() };
            let (results, histories) = run::run(scratch.path(), &options, |_, _| {})?;
            let page = save(&directory.join(format!("{name}-{round}")), &results, &histories)?;
            println!("{name} {round}: {:?}, {}", results.verdict, page.display());
            Ok(results)
        };
        rounds.push([play("old", &args.bin[0])?, play("new", &args.bin[1])?]);
    }
    let changes = compare::changes(&rounds);
    println!("\nChanges from the old version to the new one: {}", changes.len());
    changes.iter().for_each(|change| println!("  {change}"));
    Ok(rounds.iter().map(|[_, new]| new.verdict).max().unwrap_or(Verdict::Unknown))
}

fn print_levels() -> Result<()> {
    let scratch = Scratch::new("levels");
    println!("Median time of a request in ms\n");
    println!("region  write: {}  read: {}", levels::LEVELS.join(" "), levels::LEVELS.join(" "));
    for price in levels::measure(scratch.path())? {
        let ms = |times: &[Duration]| -> String {
            times.iter().map(|time| format!("{:7.1}", time.as_secs_f64() * 1000.0)).collect()
        };
        println!("{:6}{}{}", price.region, ms(&price.writes), ms(&price.reads));
    }
    Ok(())
}

fn print_fill(options: &FillOptions) -> Result<()> {
    println!("case              MB/s   p99 in ms, before and meanwhile");
    let is_chosen = |name| options.cases.is_empty() || options.cases.iter().any(|chosen| chosen == name);
    for case in CASES.iter().filter(|case| is_chosen(case.name)) {
        let figures = case.measure(options)?;
        let latencies = figures.latencies.map(|[calm, busy]| {
            let ms = [calm.get, busy.get, calm.put, busy.put].map(|time| time.as_secs_f64() * 1e3);
            format!("   GET {:5.1} {:5.1}   PUT {:5.1} {:5.1}", ms[0], ms[1], ms[2], ms[3])
        });
        let note = if figures.is_complete { "" } else { "   (not finished: bytes of messages)" };
        println!("{:14} {:7.1}{}{note}", case.name, figures.bytes_per_s / 1e6, latencies.unwrap_or_default());
    }
    Ok(())
}

fn print_failover(args: &FailoverArgs) -> Result<Verdict> {
    let scratch = Scratch::new("failover");
    println!("Killing, cutting off and pausing leaders, {} times each.\n", args.rounds);
    let failovers = failover::measure(scratch.path(), args.rounds.into(), args.clusters.into())?;
    print!("{}", failover::tables(&failovers));
    let wrong = failover::wrong_answers(&failovers);
    if wrong > 0 {
        println!("\nFAIL: {wrong} requests to nodes that were cut off got a wrong answer, or none");
        return Ok(Verdict::Fail);
    }
    Ok(Verdict::Pass)
}

fn print_soak(args: &SoakArgs) -> Result<Verdict> {
    println!("Starting three regions. The load lasts for {} s.", args.seconds);
    let report =
        soak::measure(Scratch::new("soak").path(), args, |period| println!("Period {period} has ended."))?;
    println!("\n{}\n{} violations", report.table, report.violations.len());
    report.violations.iter().take(50).for_each(|violation| println!("FAIL: {violation}"));
    report.grown.iter().for_each(|row| println!("FAIL: grown by more than a fifth: {row}"));
    report.short_logs.iter().for_each(|node| println!("FAIL: the log of {node} was not full in time"));
    let has_passed = [report.violations, report.grown, report.short_logs].iter().all(Vec::is_empty);
    Ok(if has_passed { Verdict::Pass } else { Verdict::Fail })
}

/// Returns a seed that differs from run to run.
fn new_seed() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() % 1_000_000
}

fn print_head(results: &Results) {
    let trips: Vec<String> = results.round_trips.iter().map(|trip| trip.ms.to_string()).collect();
    println!(
        "{} regions, round trips {} ms, {} requests/s with all types at the level {}\n",
        results.regions.len(),
        trips.join(", "),
        results.profile.rate() as usize * results.regions.len(),
        results.levels.join(", ")
    );
    println!("                            answered in the region            elsewhere   regions agree");
    println!("fault                       writes   reads  write p99  age p99  answered    again after");
}

/// Prints the line of a phase.
fn print_phase(results: &Results, phase: usize) {
    let share = |summary: Option<Summary>| {
        summary.map_or_else(|| "-".into(), |summary| summary.percent(results.asked_min()))
    };
    let time = |ms: Option<f64>| ms.map_or_else(|| "-".into(), duration);
    let [writes, reads] = [true, false].map(|writes| results.hit(phase, "local", writes));
    let elsewhere = [true, false].map(|writes| results.elsewhere(phase, "local", writes));
    let Phase { name, agree_after_ms, .. } = &results.phases[phase];
    println!(
        "{name:26} {:>7} {:>7} {:>10} {:>8} {:>9} {:>14}",
        share(writes),
        share(reads),
        time(writes.and_then(|summary| summary.p99_ms)),
        time(reads.and_then(|summary| summary.age_p99_ms)),
        share(elsewhere[0]),
        time(agree_after_ms.map(|ms| ms as f64)),
    );
}

fn print_verdict(results: &Results) {
    let verdict = format!("{:?}", results.verdict).to_uppercase();
    println!("\n{verdict}: {} ({} requests)", results.verdict.describe(), results.asked());
    results.reasons.iter().for_each(|reason| println!("  {reason}"));
}

fn print_lag(args: &LagArgs) -> Result<()> {
    let columns = if args.join { "    MB/s" } else { "writes/s     lag p99  quorum in time" };
    println!("link        control  {columns}  packets lost");
    let is_chosen = |name| args.links.is_empty() || args.links.iter().any(|chosen| chosen == name);
    for route in ROUTES.iter().filter(|route| is_chosen(route.name)) {
        for control in &args.controls {
            let (figures, lost) = if args.join {
                let transfer = route.transfer(control, args.seed)?;
                (format!("{:8.2}", transfer.bytes_per_s / 1e6), transfer.lost)
            } else {
                let lag = route.lag(control, args.seed)?;
                let p99 =
                    format!("{}{:.3} s", if lag.is_complete { "" } else { "> " }, lag.p99.as_secs_f64());
                let in_time = lag.quorums.iter().filter(|in_time| **in_time).count();
                (
                    format!("{:8.0} {p99:>11} {in_time:9} of {:2}", lag.writes_per_s, lag.quorums.len()),
                    lag.lost,
                )
            };
            println!("{:11} {control:8} {figures} {:11.1} %", route.name, 100.0 * lost);
        }
    }
    Ok(())
}

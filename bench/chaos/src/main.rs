//! `meridian-chaos`: starts a cluster in three regions, breaks it in many ways, and says what
//! survived.

use anyhow::Result;
use clap::{Args, Parser, Subcommand, ValueEnum as _};
use meridian_chaos::clients::RATE;
use meridian_chaos::failover;
use meridian_chaos::faults::ChaosFault;
use meridian_chaos::fill::{CASES, FillOptions};
use meridian_chaos::lag::ROUTES;
use meridian_chaos::levels;
use meridian_chaos::process::Scratch;
use meridian_chaos::regions::{self, RegionsArgs};
use meridian_chaos::report;
use meridian_chaos::results::{Phase, Results, Summary, Verdict, duration};
use meridian_chaos::run::{self, ChaosOptions};
use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::PathBuf;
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
  meridian-chaos run --faults cut-off,killed --seconds 30"
)]
struct ChaosCli {
    #[command(subcommand)]
    command: ChaosCommand,
}

#[derive(Subcommand)]
enum ChaosCommand {
    /// Run the benchmark.
    Run(ChaosArgs),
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
    /// Directory for the report and the results (default: `chaos-SEED`).
    #[arg(long)]
    out: Option<PathBuf>,
}

fn main() -> ExitCode {
    let verdict = match ChaosCli::parse().command {
        ChaosCommand::Run(args) => run_and_report(args),
        ChaosCommand::Levels => print_levels().map(|()| Verdict::Pass),
        ChaosCommand::Lag(args) => print_lag(&args).map(|()| Verdict::Pass),
        ChaosCommand::Regions(args) => {
            regions::print(Scratch::new("regions").path(), args).map(|()| Verdict::Pass)
        }
        ChaosCommand::Fill(options) => print_fill(&options).map(|()| Verdict::Pass),
        ChaosCommand::Failover(args) => print_failover(&args),
    };
    match verdict {
        Ok(Verdict::Pass) => ExitCode::SUCCESS,
        Ok(Verdict::Fail) => ExitCode::from(1),
        Ok(Verdict::Unknown) => ExitCode::from(2),
        Err(error) => {
            eprintln!("The run was not completed: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run_and_report(args: ChaosArgs) -> Result<Verdict> {
    let seed = args.seed.unwrap_or_else(new_seed);
    let faults = if args.all { ChaosFault::value_variants().to_vec() } else { args.faults };
    let mut command = format!("make chaos ARGS=\"--seed {seed} --seconds {}", args.seconds);
    if args.all {
        command += " --all";
    } else if faults != ChaosFault::FIRST {
        let names: Vec<String> = faults.iter().map(ToString::to_string).collect();
        command += &format!(" --faults {}", names.join(","));
    }
    command += "\"";
    let options = ChaosOptions { seed, faults, hold: Duration::from_secs(args.seconds), command };
    let scratch = Scratch::new("chaos");
    println!("Starting one node in each of three regions. This takes about {} s.", options.expected_s());
    let (results, log) = run::run(scratch.path(), &options, |results, phase| {
        if phase == 0 {
            print_head(results);
        }
        print_phase(results, phase);
    })?;
    let directory = args.out.unwrap_or_else(|| format!("chaos-{seed}").into());
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("results.json"), serde_json::to_vec_pretty(&results)?)?;
    let mut lines = BufWriter::new(File::create(directory.join("history.jsonl"))?);
    log.history.write(&mut lines)?;
    lines.flush()?;
    let page = directory.join("report.html");
    fs::write(&page, report::html(&results))?;
    print_verdict(&results);
    println!("Report: {}", page.display());
    println!("Again:  {}", results.command);
    Ok(results.verdict)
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

/// Returns a seed that differs from run to run.
fn new_seed() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() % 1_000_000
}

fn print_head(results: &Results) {
    let trips: Vec<String> = results.round_trips.iter().map(|trip| trip.ms.to_string()).collect();
    println!(
        "{} regions, round trips {} ms, {} requests/s, level {}\n",
        results.regions.len(),
        trips.join(", "),
        RATE as usize * results.regions.len(),
        results.levels.join(", ")
    );
    println!("                          answered in the region            elsewhere   regions agree");
    println!("fault                     writes   reads  write p99  age p99  answered    again after");
}

/// Prints the line of a phase.
fn print_phase(results: &Results, phase: usize) {
    let share = |summary: Option<Summary>| summary.map_or_else(|| "-".into(), |summary| summary.percent());
    let time = |ms: Option<f64>| ms.map_or_else(|| "-".into(), duration);
    let [writes, reads] = [true, false].map(|writes| results.hit(phase, "local", writes));
    let elsewhere = [true, false].map(|writes| results.elsewhere(phase, "local", writes));
    let Phase { name, agree_after_ms, .. } = &results.phases[phase];
    println!(
        "{name:24} {:>7} {:>7} {:>10} {:>8} {:>9} {:>14}",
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

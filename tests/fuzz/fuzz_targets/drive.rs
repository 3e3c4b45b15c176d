//! Runs every target in its own process, on all cores, and prints the results.
//!
//! The directory contains for each target: `corpus/TARGET`, from which the next run continues,
//! `seeds/TARGET`, `log/TARGET`, and in `found/TARGET` the inputs that broke it.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use meridian_server::decoder::Decoder;
use meridian_server::decoders;
use meridian_tests::decoders::{Target, all, commands, found};
use meridian_tests::seeds::{cores, run_all};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};
use std::time::{Duration, Instant};

/// The environment variable that selects the target of a process.
pub(crate) const NAME: &str = "FUZZ_TARGET";
/// Maximum length of an input, in bytes. Names, keys and the first block of a side file are
/// shorter.
const BYTES_MAX: usize = 5 << 10;
/// Seconds after which an input counts as a hang.
const SECONDS_MAX: u64 = 20;
/// Number of log lines that are shown if a decoder breaks.
const LINES_SHOWN: usize = 60;

/// Runs the decoders under libFuzzer.
#[derive(Parser)]
struct Cli {
    /// Number of inputs for each target.
    #[arg(long, default_value_t = 2_000_000)]
    runs: u64,
    /// Seconds after which a slow target stops, with fewer inputs.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Run only this target.
    #[arg(long)]
    target: Option<String>,
    /// Run the target only on this input.
    #[arg(long, requires = "target")]
    input: Option<PathBuf>,
    /// Directory for corpora, logs and failing inputs.
    #[arg(long)]
    directory: PathBuf,
}

/// The result of a target's run.
struct Ran {
    name: &'static str,
    executions: u64,
    time: Duration,
    corpus: usize,
    /// The failing input, with the log.
    broken: Option<String>,
}

/// Returns all targets of the kit, the command line and the server. The slowest come first.
pub(crate) fn targets() -> Vec<Target> {
    let shell = meridian_cli::decoders::all().into_iter().chain(decoders::all());
    let shell = shell.map(|Decoder { name, check, seeds, memory_per_byte }| Target {
        name,
        check,
        seeds,
        memory_per_byte,
    });
    commands::TARGETS.into_iter().chain(shell).chain(all()).collect()
}

/// Runs the targets, and exits.
pub(crate) fn main() -> ! {
    match drive(&Cli::parse()) {
        Ok(()) => exit(0),
        Err(error) => {
            eprintln!("{error:#}");
            exit(1);
        }
    }
}

fn drive(cli: &Cli) -> Result<()> {
    let mut targets = targets();
    if let Some(name) = &cli.target {
        let names: Vec<&str> = targets.iter().map(|target| target.name).collect();
        ensure!(names.contains(&&name[..]), "unknown target {name} (known: {})", names.join(", "));
        targets.retain(|target| target.name == name);
    }
    if let Some(input) = &cli.input {
        let status = itself(targets[0].name)?.arg(input).status().context("cannot start the fuzzer")?;
        ensure!(status.success(), "{} breaks {}", input.display(), targets[0].name);
        return Ok(());
    }
    let mut broken = Vec::new();
    let mut heard = 0;
    let count = targets.len();
    println!(
        "{count} decoders, {} executions or {} s each, {} at a time.",
        cli.runs,
        cli.seconds,
        cores().min(count)
    );
    run_all(
        0..count as u64,
        cores(),
        |place| run(&targets[place as usize], cli),
        |ran| {
            heard += 1;
            match ran {
                Ok(ran) => {
                    println!("{heard:3} of {count}  {ran}");
                    broken.extend(ran.broken);
                }
                Err(error) => broken.push(format!("{error:#}")),
            }
            ControlFlow::Continue(())
        },
    );
    if broken.is_empty() { Ok(println!("No decoder broke.")) } else { bail!("{}", broken.join("\n\n")) }
}

fn run(target: &Target, cli: &Cli) -> Result<Ran> {
    let directory = |kind: &str| -> Result<PathBuf> {
        let path = cli.directory.join(kind).join(target.name);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(path)
    };
    let corpus = directory("corpus")?;
    let seeds = directory("seeds")?;
    let kept = directory("found")?;
    for (number, seed) in (target.seeds)().into_iter().chain(found(target.name)).enumerate() {
        fs::write(seeds.join(number.to_string()), seed)?;
    }
    let log = directory("log")?.join("last");
    let begun = Instant::now();
    let status = itself(target.name)?
        .arg(format!("-runs={}", cli.runs))
        .arg(format!("-max_total_time={}", cli.seconds))
        .arg(format!("-max_len={BYTES_MAX}"))
        .arg(format!("-timeout={SECONDS_MAX}"))
        .arg(format!("-artifact_prefix={}/", kept.display()))
        .args(["-print_final_stats=1", "-verbosity=1"])
        .args([&corpus, &seeds])
        .stdout(fs::File::create(log.with_extension("out"))?)
        .stderr(fs::File::create(&log)?)
        .status()
        .context("cannot start the fuzzer")?;
    let said = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    let executions = said.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    let executions = executions.and_then(|number| number.trim().parse().ok()).unwrap_or(0);
    let is_whole = status.success() && (executions >= cli.runs || begun.elapsed().as_secs() >= cli.seconds);
    Ok(Ran {
        name: target.name,
        executions,
        time: begun.elapsed(),
        corpus: fs::read_dir(&corpus)?.count(),
        broken: (!is_whole).then(|| words(target.name, &said, &log)),
    })
}

/// Returns a command that runs this binary with one target.
fn itself(name: &str) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this binary")?);
    command.env(NAME, name).env("RUST_BACKTRACE", "0");
    Ok(command)
}

/// Describes a failure: the log, and the command to repeat it.
fn words(name: &str, said: &str, log: &Path) -> String {
    let lines: Vec<&str> = said.lines().collect();
    let begin =
        lines.iter().position(|line| line.contains("panicked at") || line.contains("ERROR: libFuzzer"));
    let end: Vec<&str> = lines.iter().skip(begin.unwrap_or(0)).take(LINES_SHOWN).copied().collect();
    let input = said.lines().find_map(|line| line.split_once("Test unit written to ").map(|(_, path)| path));
    let again = match input {
        Some(input) => format!("To repeat: make fuzz TARGET={name} INPUT={input}"),
        None => "There is no failing input.".into(),
    };
    format!("{name} failed. Full log: {}\n{}\n{again}", log.display(), end.join("\n"))
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ran { name, executions, time, corpus, broken } = self;
        let seconds = time.as_secs();
        let end = if broken.is_some() { ", BROKE" } else { "" };
        write!(f, "{name:18} {executions:9} executions {seconds:5} s, {corpus:5} inputs in its corpus{end}")
    }
}

//! The command line.

use crate::distribution::Shape;
use crate::workload::Workload;
use clap::{Args, Parser, Subcommand, ValueEnum};
use meridian_api::input;
use serde::{Serialize, Serializer};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Maximum size of a value: the highest limit that a node can have.
const VALUE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a set's member.
const MEMBER_BYTES_MAX: usize = 4096;
/// Minimum size of a set's member, so that it can contain a unique number.
const MEMBER_BYTES_MIN: usize = 16;
/// Maximum size of a value for `peers`. etcd sends longer JSON answers in chunks, which the load
/// generator does not read.
const PEER_VALUE_BYTES_MAX: usize = 1024;
/// Maximum number of keys of a race of clusters. It keeps the time to write and check them short.
const CLUSTER_KEYS_MAX: u64 = 10_000;
/// Maximum rate of an open loop. Beyond it, the load generator itself is the limit.
const RATE_MAX: f64 = 10_000_000.0;

/// Measures Meridian nodes under load over HTTP.
#[derive(Parser)]
#[command(name = "meridian-bench", version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The options of `watch`.
#[derive(Args)]
pub(crate) struct WatchOptions {
    /// The node.
    #[arg(long, default_value = "http://127.0.0.1:7480")]
    pub(crate) endpoint: String,
    /// Number of watchers, each with a connection of its own.
    #[arg(long, default_value_t = 5_000)]
    pub(crate) watchers: usize,
    /// Number of writes.
    #[arg(long, default_value = "20")]
    pub(crate) rounds: NonZeroUsize,
}

/// The options of `transfer`.
#[derive(Args)]
pub(crate) struct TransferOptions {
    /// The binary `meridian`.
    #[arg(long, value_parser = measurable)]
    pub(crate) bin: PathBuf,
    /// Number of keys. Each has a value of 100 bytes, and needs about 1 kB in TMPDIR.
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) keys: u64,
}

/// The options of `chain`.
#[derive(Args)]
pub(crate) struct ChainOptions {
    #[command(flatten)]
    pub(crate) transfer: TransferOptions,
    /// Number of keys that change before each increment.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) changed: u64,
    /// Number of increments. Each takes a second.
    #[arg(long, default_value_t = 1_440, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) increments: u64,
}

/// The commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Runs a workload on one or more nodes, and prints rates and latencies.
    #[command(after_help = "\
Workloads:
  get, put, increment, add  one kind of operation
  a  50 % get, 50 % put     b  95 % get, 5 % put     c  get
  d  95 % get of the newest keys, 5 % insert
  f  50 % get, 50 % read-modify-write (a get, then a put with its context)

Examples:
  meridian-bench run --workload put
  meridian-bench run --workload a --rate 5000/s --duration 30s --json a.json
  meridian-bench run --workload get --no-load --endpoint http://127.0.0.1:7480 --endpoint http://127.0.0.1:7481

Exit code: 1 if a request failed (unless --allow-errors), 2 after wrong usage.")]
    Run(Box<RunOptions>),
    /// Measures the time from a write until the last of many watchers has it.
    Watch(WatchOptions),
    /// Measures import, export, backup and restore on a node that it starts.
    Transfer(TransferOptions),
    /// Compares increments with full backups, and the restore of a chain with that of a full
    /// backup.
    Chain(ChainOptions),
    /// Compares a node with the limits of this machine: a plain HTTP server, and a plain writer on
    /// the disk.
    #[command(after_help = "\
This command starts the processes itself, on free ports and in a temporary directory. It measures
them in turns, because only the ratios within a round are comparable.

Examples:
  meridian-bench ceilings --bin target/release/meridian
  meridian-bench ceilings --bin target/release/meridian --rounds 5 --duration 2s --json figures.json")]
    Ceilings(Box<CeilingOptions>),
    /// Compares Meridian with Redis, with etcd and with the limits of this machine.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("9")),
        after_help = "\
This command starts all processes itself, on free loopback ports and in a temporary directory. It
measures them in turns. A peer that is not installed keeps its row in the table.

Examples:
  meridian-bench peers --bin target/release/meridian --json figures.json
  meridian-bench peers --bin target/release/meridian --redis /usr/bin/valkey-server --parts one-node"
    )]
    Peers(Box<PeerOptions>),
    /// Compares two binaries of Meridian in GET, PUT, `quorum` PUT and SET at the Redis port.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("28")),
        mut_arg("bin", |bin| bin.help("The new binary `meridian`")),
        after_help = "\
This command starts all nodes itself, and measures them in turns. A round takes ten times
--duration. The same binary on both sides shows the noise of the machine.

Example:
  meridian-bench baseline --bin target/release/meridian --old /usr/bin/meridian"
    )]
    Baseline(Box<BaselineOptions>),
    /// Compares the queue databases of two binaries: their rate, and their latency across regions.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("20")),
        mut_arg("bin", |bin| bin.help("The new binary `meridian`")),
        after_help = "\
Example:
  meridian-bench queues --bin target/release/meridian --old /usr/bin/meridian"
    )]
    Queues(Box<BaselineOptions>),
    /// Measures nodes with ten times as much data as cache, on disks whose reads take 1 ms.
    #[command(
        mut_arg("rounds", |rounds| rounds.default_value("3")),
        mut_arg("duration", |duration| duration.default_value("2s")),
        mut_arg("keys", |keys| keys.default_value("1000000")),
        mut_arg("bin", |bin| bin.help("The binary `meridian`")),
        after_help = "\
This command starts all nodes itself. It needs Linux and a C compiler, for the library that slows
the disks.

Example:
  meridian-bench stalls --bin target/release/meridian"
    )]
    Stalls(Box<StallOptions>),
}

/// The options of `stalls`.
#[derive(Args)]
pub(crate) struct StallOptions {
    /// A binary to compare with, like that of the last release.
    #[arg(long, value_name = "FILE", value_parser = measurable)]
    pub(crate) old: Option<PathBuf>,
    /// The parts to run.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "slow-reads,large-work")]
    pub(crate) parts: Vec<StallPart>,
    #[command(flatten)]
    pub(crate) common: CeilingOptions,
}

/// A part of `stalls`.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StallPart {
    /// Data beyond the cache, on disks with slow reads.
    SlowReads,
    /// Other clients' writes beside large removals, scans, scripts and a catch-up; without `--old`.
    LargeWork,
}

/// The options of `baseline` and `queues`.
#[derive(Args)]
pub(crate) struct BaselineOptions {
    /// The binary to compare with, like that of the last release.
    #[arg(long, value_name = "FILE", value_parser = measurable)]
    pub(crate) old: PathBuf,
    #[command(flatten)]
    pub(crate) common: CeilingOptions,
}

/// The options of `peers`.
#[derive(Args)]
pub(crate) struct PeerOptions {
    /// The binary of Redis, or of a server with the same options. The default is `redis-server`.
    #[arg(long, value_name = "FILE")]
    pub(crate) redis: Option<PathBuf>,
    /// The binary of Valkey, for the part `redis-port`.
    #[arg(long, value_name = "FILE")]
    pub(crate) valkey: Option<PathBuf>,
    /// The binary of Kvrocks, for the part `redis-port`.
    #[arg(long, value_name = "FILE")]
    pub(crate) kvrocks: Option<PathBuf>,
    /// Time for which each server takes writes before the rounds of the part `redis-port`.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    pub(crate) load_time: Duration,
    /// The binary of etcd. The default is `etcd`.
    #[arg(long, value_name = "FILE")]
    pub(crate) etcd: Option<PathBuf>,
    /// Number of keys of the larger node in the part `many-keys`.
    #[arg(long, value_name = "N", default_value_t = 10_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(100_000..=1_000_000_000))]
    pub(crate) many_keys: u64,
    /// `--cache-bytes` of both nodes in that part, like 4GiB.
    #[arg(long, value_name = "SIZE")]
    pub(crate) many_keys_cache: Option<String>,
    /// The parts to run.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "one-node,three-nodes,many-keys")]
    pub(crate) parts: Vec<Part>,
    #[command(flatten)]
    pub(crate) common: CeilingOptions,
}

/// A part of `peers`.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Part {
    /// PUT and GET, compared with Redis and the limits of the machine.
    OneNode,
    /// The Rust client beside the load generator, with many calls at a time and with one.
    RustClient,
    /// `quorum` and strong keys, compared with etcd.
    ThreeNodes,
    /// GET and PUT among many keys, compared with a tenth of them.
    ManyKeys,
    /// The Redis port beside Redis, Valkey and Kvrocks, with the `redis-benchmark` beside `--redis`.
    RedisPort,
    /// The Redis ports of a region of three nodes, with the same program.
    RedisRegion,
    /// Commands on sorted sets, lists and streams beside SET at one node, with the same program.
    RedisTypes,
    /// Pipelined SETs at a node whose log is full and at a young one, with the same program.
    FullLog,
}

impl PeerOptions {
    /// Checks the combination of options.
    pub(crate) fn check(&self) -> Result<(), String> {
        if !(1..=PEER_VALUE_BYTES_MAX).contains(&self.common.value_bytes) {
            return Err(format!("--value-bytes must be from 1 to {PEER_VALUE_BYTES_MAX}"));
        }
        self.common.check_for_cluster()
    }
}

/// The options of `ceilings`, which all races have.
#[derive(Args, Clone, Debug, Serialize)]
pub(crate) struct CeilingOptions {
    /// The binary `meridian`. `meridian-ceiling` must be in the same directory.
    #[arg(long, value_name = "FILE", value_parser = measurable)]
    #[serde(skip)]
    pub(crate) bin: PathBuf,
    /// Parent of the temporary directory, on the disk to measure. The default is that of the
    /// system.
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Number of rounds. Many short rounds are better than a few long ones, because a shared
    /// machine changes its speed within seconds.
    #[arg(long, value_name = "N", default_value_t = 21, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Duration of each measurement in a round, like 10s, 500ms or 2m.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
    #[serde(serialize_with = "seconds", rename = "duration_seconds")]
    pub(crate) duration: Duration,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub(crate) connections: usize,
    /// Number of keys.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub(crate) keys: u64,
    /// Size of a value in bytes.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) value_bytes: usize,
    /// Do not fill the log of a node before its writes are measured. That saves minutes, and gives
    /// higher rates than a node in use has.
    #[arg(long)]
    pub(crate) young: bool,
    /// Seed for keys and values.
    #[arg(long, value_name = "N", default_value_t = 42)]
    pub(crate) seed: u64,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) json: Option<PathBuf>,
    /// Label in the JSON, like the commit.
    #[arg(long, value_name = "TEXT")]
    #[serde(skip)]
    pub(crate) label: Option<String>,
}

impl CeilingOptions {
    /// Returns the options of one measurement.
    pub(crate) fn run(&self, servers: &[SocketAddr], workload: Workload) -> RunOptions {
        RunOptions {
            endpoints: servers.iter().map(|address| format!("http://{address}")).collect(),
            connections: self.connections,
            duration: self.duration,
            warmup: self.duration / 4,
            rate: None,
            workload,
            keys: self.keys,
            value_bytes: self.value_bytes,
            distribution: None,
            bucket: "bench".into(),
            seed: self.seed,
            round: 0,
            no_load: true,
            threads: 1,
            allow_errors: false,
            json: None,
            label: None,
        }
    }

    /// Like [`CeilingOptions::run`], with at most [`CLUSTER_KEYS_MAX`] keys.
    pub(crate) fn run_on_cluster(&self, servers: &[SocketAddr], workload: Workload) -> RunOptions {
        RunOptions { keys: self.keys.min(CLUSTER_KEYS_MAX), ..self.run(servers, workload) }
    }

    /// Checks the combination of options.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.run(&[], Workload::Add).check()
    }

    /// Checks the combination of options for PUTs at three nodes.
    pub(crate) fn check_for_cluster(&self) -> Result<(), String> {
        let endpoints = vec![String::new(); meridian_harness::strong::NODES];
        RunOptions { endpoints, ..self.run(&[], Workload::Put) }.check()
    }
}

/// The options of `run`.
#[derive(Args, Clone, Debug, Serialize)]
pub(crate) struct RunOptions {
    /// URL of a node. Repeat the option to spread the connections over several nodes.
    #[arg(long = "endpoint", value_name = "URL", default_value = "http://127.0.0.1:7480")]
    pub(crate) endpoints: Vec<String>,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub(crate) connections: usize,
    /// Duration of the measurement, like 10s, 500ms or 2m.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    #[serde(serialize_with = "seconds", rename = "duration_seconds")]
    pub(crate) duration: Duration,
    /// Duration of the load before the measurement.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    #[serde(serialize_with = "seconds", rename = "warmup_seconds")]
    pub(crate) warmup: Duration,
    /// Open loop: start requests at this rate, like 5000/s, even if answers are late. Latency
    /// counts from the planned start. Without this option, each connection sends its next request
    /// when it has an answer.
    #[arg(long, value_name = "N/s", value_parser = rate)]
    pub(crate) rate: Option<f64>,
    /// Workload: get, put, increment, add, or a, b, c, d, f of YCSB.
    #[arg(long, value_name = "NAME", default_value = "get", value_parser = Workload::parse)]
    pub(crate) workload: Workload,
    /// Number of keys.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    pub(crate) keys: u64,
    /// Size of a value or of a set's member in bytes.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) value_bytes: usize,
    /// Distribution of the keys. The default is zipfian for a, b, c and f, and uniform for others.
    /// Workload d has its own.
    #[arg(long, value_enum, value_name = "SHAPE")]
    pub(crate) distribution: Option<Shape>,
    /// Bucket for the keys.
    #[arg(long, value_name = "NAME", default_value = "bench")]
    pub(crate) bucket: String,
    /// Seed for keys, operations and values.
    #[arg(long, value_name = "N", default_value_t = 42)]
    pub(crate) seed: u64,
    /// The round of a race. Each has other operations, and the same values.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) round: u32,
    /// Do not write the keys first, because they exist.
    #[arg(long)]
    pub(crate) no_load: bool,
    /// Number of threads.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) threads: usize,
    /// Exit with 0 even if requests failed.
    #[arg(long)]
    pub(crate) allow_errors: bool,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) json: Option<PathBuf>,
    /// Label in the JSON.
    #[arg(long, value_name = "TEXT")]
    #[serde(skip)]
    pub(crate) label: Option<String>,
}

impl RunOptions {
    /// Returns the distribution of the keys: the chosen one, or the default of the workload.
    pub(crate) fn shape(&self) -> Shape {
        self.distribution.unwrap_or(self.workload.shape())
    }

    /// Checks the combination of options.
    pub(crate) fn check(&self) -> Result<(), String> {
        let add = matches!(self.workload, Workload::Add);
        let plain = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-');
        let rules = [
            (self.connections > 0, "--connections must be at least 1"),
            ((1..=self.connections).contains(&self.threads), "--threads must be from 1 to --connections"),
            (
                self.connections >= self.endpoints.len(),
                "--connections must be at least the number of endpoints",
            ),
            (!self.duration.is_zero(), "--duration must be greater than 0"),
            ((1..=1_000_000_000).contains(&self.keys), "--keys must be from 1 to 1000000000"),
            (self.value_bytes <= VALUE_BYTES_MAX, "--value-bytes must be at most 8388608"),
            (
                !add || (MEMBER_BYTES_MIN..=MEMBER_BYTES_MAX).contains(&self.value_bytes),
                "--value-bytes must be from 16 to 4096 with --workload add",
            ),
            (
                !self.bucket.is_empty() && self.bucket.chars().all(plain),
                "--bucket must have at least one character and only a-z 0-9 . _ -",
            ),
        ];
        rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, reason)| Err((*reason).into()))
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    input::duration(text, None)
        .ok()
        .filter(|duration| *duration <= Duration::from_secs(86_400))
        .ok_or_else(|| "expected a duration like 10s, 500ms or 2m, up to a day".into())
}

fn rate(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix("/s").unwrap_or(text).parse::<f64>();
    number
        .ok()
        .filter(|rate| *rate >= 0.1 && *rate <= RATE_MAX)
        .ok_or_else(|| "expected a rate like 5000/s, from 0.1/s to 10000000/s".into())
}

fn seconds<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_f64(duration.as_secs_f64())
}

/// Parses the path of a binary of Meridian, which must be optimized.
fn measurable(path: &str) -> Result<PathBuf, String> {
    meridian_harness::optimized(path.as_ref()).map_err(|error| format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(words: &[&str]) -> Result<RunOptions, clap::Error> {
        let cli = Cli::try_parse_from(["meridian-bench", "run"].iter().chain(words))?;
        let Command::Run(options) = cli.command else { panic!("not a run") };
        Ok(*options)
    }

    #[test]
    fn durations_and_rates_have_units() {
        assert_eq!(duration("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("1.5m"), Ok(Duration::from_secs(90)));
        for bad in ["10", "s", "-1s", "NaNs", "infs", "9999m", "25h"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
        assert_eq!((rate("5000/s"), rate("0.5")), (Ok(5000.0), Ok(0.5)));
        for bad in ["0", "-1/s", "x/s", "inf", "NaN", "5/m"] {
            assert!(rate(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_unknown_workload_is_refused_with_the_known_ones() {
        let refused = parsed(&["--workload", "e"]).unwrap_err();
        assert_eq!(refused.exit_code(), 2);
        assert!(refused.to_string().contains("scans ranges"), "{refused}");
        assert!(parsed(&["--workload", "g"]).unwrap_err().to_string().contains("increment"));
    }

    #[test]
    fn invalid_combinations_of_options_are_refused() {
        assert_eq!(parsed(&[]).unwrap().check(), Ok(()));
        assert_eq!(parsed(&["--workload", "add", "--value-bytes", "16"]).unwrap().check(), Ok(()));
        let bad: [&[&str]; 8] = [
            &["--connections", "0"],
            &["--threads", "65"],
            &["--threads", "0"],
            &["--connections", "1", "--endpoint", "http://a:1", "--endpoint", "http://b:1"],
            &["--duration", "0s"],
            &["--keys", "0"],
            &["--workload", "add", "--value-bytes", "5000"],
            &["--bucket", "A/b"],
        ];
        for words in bad {
            assert!(parsed(words).unwrap().check().is_err(), "{words:?}");
        }
    }
}

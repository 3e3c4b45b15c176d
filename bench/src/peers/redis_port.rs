//! The Redis port of one node, compared with Redis under the load of `redis-benchmark`.

use super::redis;
use crate::options::CeilingOptions;
use crate::race::servers::{self, Server};
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant};
use anyhow::{Context as _, ensure};
use meridian_harness::process::bind_unused;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// Maximum time until a server accepts writes.
const START_TIME_MAX: Duration = Duration::from_secs(30);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of commands in a pipeline.
const PIPELINE: u64 = 16;
/// Number of random writes for each key before the races. They miss one key in 3,000.
const FILL_FACTOR: u64 = 8;
/// Number of round trips of each connection in the run that estimates a rate.
const TRIAL_TRIPS: u64 = 200;

/// One kind of load from `redis-benchmark`.
#[derive(Clone, Copy)]
struct CommandLoad<'a> {
    program: &'a Path,
    options: &'a CeilingOptions,
    command: &'a str,
    pipeline: u64,
}

/// Measures SET, INCR and GET, without and with pipelines.
pub(super) fn run(options: &CeilingOptions, redis: Option<&Path>) -> anyhow::Result<Vec<Standing>> {
    let binary = redis.context("cannot find Redis: name it with --redis")?;
    let program = binary.with_file_name("redis-benchmark");
    let directory = servers::directory(options)?;
    let port = bind_unused(TcpListener::bind)?.local_addr()?;
    let node = Server::node_with(&options.bin, directory.path(), &["--redis", &port.to_string()])?;
    let redis = redis::start(binary, directory.path())?;
    let servers = [("Meridian", port), ("Redis", redis.address())];
    let fill = CommandLoad { program: &program, options, command: "SET", pipeline: PIPELINE };
    for (_, address) in servers {
        fill.wait_served(address)?;
        fill.measure(address, FILL_FACTOR * options.keys)?;
        CommandLoad { command: "INCR", ..fill }.measure(address, FILL_FACTOR * options.keys)?;
    }
    let mut standings = Vec::new();
    for (pipeline, suffix) in [(1, String::new()), (PIPELINE, format!(", pipelines of {PIPELINE}"))] {
        for command in ["SET", "INCR", "GET"] {
            let load = CommandLoad { command, pipeline, ..fill };
            let entrants = servers.iter().map(|(name, address)| load.entrant(name, *address));
            let entrants = entrants.collect::<anyhow::Result<Vec<_>>>()?;
            standings.push(race::run(&format!("{command}{suffix}"), options.rounds, &entrants)?);
        }
    }
    drop((node, redis));
    directory.close()?;
    Ok(standings)
}

impl<'a> CommandLoad<'a> {
    /// Returns an entrant whose rounds take about the duration of the options. `redis-benchmark`
    /// only takes a number of requests, so a trial run estimates it.
    fn entrant(self, name: &str, address: SocketAddr) -> anyhow::Result<Entrant<'a>> {
        let in_flight = self.options.connections as u64 * self.pipeline;
        let trial = self.measure(address, TRIAL_TRIPS * in_flight)?;
        let requests = (trial.per_second * self.options.duration.as_secs_f64()) as u64;
        let requests = requests.max(1).next_multiple_of(in_flight);
        Ok(Entrant::new(name, Some(move |_| self.measure(address, requests))))
    }

    fn wait_served(self, address: SocketAddr) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Err(error) = self.measure(address, 1) {
            ensure!(began.elapsed() < START_TIME_MAX, "{error:#}");
            thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Sends so many requests. The program fails at the first error reply.
    fn measure(self, address: SocketAddr, requests: u64) -> anyhow::Result<Heat> {
        let mut command = Command::new(self.program);
        command.args(["--csv", "-h", &address.ip().to_string(), "-t", self.command]);
        for (option, number) in [
            ("-p", address.port().into()),
            ("-c", self.options.connections as u64),
            ("-r", self.options.keys),
            ("-d", self.options.value_bytes as u64),
            ("-P", self.pipeline),
            ("-n", requests),
        ] {
            command.args([option, &number.to_string()]);
        }
        let output = command.output().with_context(|| format!("cannot run {}", self.program.display()))?;
        ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
        heat(&String::from_utf8(output.stdout)?)
    }
}

/// Reads the CSV of one test.
fn heat(csv: &str) -> anyhow::Result<Heat> {
    let (names, values) = csv.trim().split_once('\n').with_context(|| format!("cannot parse {csv:?}"))?;
    let column = |name: &str| -> anyhow::Result<f64> {
        let cell = names.split(',').zip(values.split(',')).find(|(head, _)| head.trim_matches('"') == name);
        let number = cell.and_then(|(_, value)| value.trim_matches('"').parse().ok());
        number.with_context(|| format!("no {name} in {csv:?}"))
    };
    let latencies = [column("p50_latency_ms")?, column("p99_latency_ms")?];
    Ok(Heat { per_second: column("rps")?, p50_p99_ms: Some(latencies) })
}

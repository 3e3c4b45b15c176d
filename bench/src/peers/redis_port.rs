//! The Redis port of one node, compared with Redis under the load of `redis-benchmark`.

use crate::options::CeilingOptions;
use crate::race::servers;
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant};
use anyhow::Context as _;
use meridian_harness::redis_server::unpacked;
use std::net::SocketAddr;
use std::path::Path;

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
pub(super) fn run(
    options: &CeilingOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let binary = redis.context("cannot find Redis: name it with --redis")?;
    let node = servers::redis_node(&options.bin, directory)?;
    let redis = servers::redis(binary, directory)?;
    let servers = [("Meridian", node.redis()), ("Redis", redis.address())];
    let program = binary.with_file_name("redis-benchmark");
    let fill = CommandLoad { program: &program, options, command: "SET", pipeline: PIPELINE };
    for (_, address) in servers {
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

    /// Sends so many requests. The program fails at the first error reply.
    fn measure(self, address: SocketAddr, requests: u64) -> anyhow::Result<Heat> {
        let CeilingOptions { connections, keys, value_bytes, .. } = self.options;
        let program = unpacked(self.program)
            .words(&format!("--csv -h {} -p {} -t {}", address.ip(), address.port(), self.command))
            .words(&format!(
                "-c {connections} -r {keys} -d {value_bytes} -P {} -n {requests}",
                self.pipeline
            ));
        heat(&program.run()?)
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

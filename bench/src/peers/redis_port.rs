//! The Redis port under the load of `redis-benchmark`: one node beside Redis, Valkey and Kvrocks,
//! a region of three nodes, and the ordered types beside SET.

use crate::options::{CeilingOptions, PeerOptions};
use crate::race::servers;
use crate::race::summary::{Heat, Standing};
use crate::race::{self, Entrant, ageing};
use anyhow::{Context as _, ensure};
use meridian_harness::Process;
use meridian_harness::redis_server::{RedisServer, unpacked};
use meridian_harness::resp::{Connection, Frame};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Number of commands in a pipeline.
const PIPELINE: u64 = 16;
/// Number of commands in a pipeline that fills a server.
const FILL_PIPELINE: usize = 1_000;
/// Number of requests of the run that estimates a rate.
const TRIAL_REQUESTS: u64 = 20_000;
/// Number of members from which SADD chooses. Redis writes nothing for one that it has already.
const MEMBERS: u64 = 2_000_000_000;
/// The commands that write.
const WRITES: [&str; 7] = ["SET", "INCR", "HSET", "SADD", "ZADD", "LPUSH", "XADD"];
/// Number of items that one command adds to the list of LPOP.
const REFILL_ITEMS: u64 = 100;

/// A server, or the nodes of a region behind one address.
struct NamedServer<'a> {
    name: &'a str,
    /// `None` if the server is not installed.
    address: Option<SocketAddr>,
    processes: Vec<&'a Process>,
}

/// One kind of load from `redis-benchmark`.
#[derive(Clone, Copy)]
struct CommandLoad<'a> {
    program: &'a Path,
    options: &'a CeilingOptions,
    command: &'a str,
    pipeline: u64,
}

/// Measures one node and its peers, without and with pipelines.
pub(super) fn one_node(
    peers: &PeerOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let program = &benchmark(redis)?;
    let load = CommandLoad { program, options: &peers.common, command: "GET", pipeline: 1 };
    let node = servers::redis_node(&peers.common.bin, directory)?;
    let start =
        |name: &str, binary: Option<&Path>, start: fn(&Path, &Path) -> anyhow::Result<RedisServer>| {
            let directory = directory.join(name);
            std::fs::create_dir(&directory)?;
            binary.map(|binary| start(binary, &directory)).transpose()
        };
    let others = [
        ("Redis", start("redis", redis, servers::redis)?),
        ("Valkey", start("valkey", peers.valkey.as_deref(), servers::redis)?),
        ("Kvrocks", start("kvrocks", peers.kvrocks.as_deref(), servers::kvrocks)?),
    ];
    ageing::fill_log(&node, &peers.common)?;
    let mut servers =
        vec![NamedServer { name: "Meridian", address: Some(node.redis()), processes: vec![node.process()?] }];
    servers.extend(others.iter().map(|(name, server)| NamedServer {
        name,
        address: server.as_ref().map(RedisServer::address),
        processes: server.iter().map(RedisServer::process).collect(),
    }));
    for NamedServer { name, address, .. } in &servers {
        eprintln!("Loading: {name}");
        address.iter().try_for_each(|address| load.prepare(*address, peers.load_time))?;
    }
    // Single GETs would measure the limit of `redis-benchmark`.
    let single = WRITES.into_iter().chain(["LPOP"]).map(|command| CommandLoad { command, ..load });
    let pipelined = ["SET", "INCR", "GET"].map(|command| CommandLoad { command, pipeline: PIPELINE, ..load });
    single.chain(pipelined).map(|load| load.race("", &servers)).collect()
}

/// Measures a region of three nodes through another node, and at its home.
pub(super) fn region(
    options: &CeilingOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let load = CommandLoad { program: &benchmark(redis)?, options, command: "GET", pipeline: 1 };
    let cluster = servers::redis_cluster(&options.bin, directory)?;
    let info = cluster.nodes[0].redis_client().say("INFO server");
    let find = |is_home: bool| {
        let mut nodes = cluster.nodes.iter();
        let node = nodes.find(|node| info.contains(&format!("meridian_home:{}", node.name())) == is_home);
        node.map(|node| node.redis()).context("the region has no home")
    };
    let (other, home) = (find(false)?, find(true)?);
    ageing::fill_log(&cluster.nodes[0], options)?;
    load.prepare(home, Duration::ZERO)?;
    cluster.wait_converged()?;
    let servers = [("through another node", other), ("at the home", home)].map(|(name, address)| {
        NamedServer { name, address: Some(address), processes: servers::processes(&cluster).collect() }
    });
    let loads = ["GET", "SET"].map(|command| CommandLoad { command, ..load });
    loads.into_iter().map(|load| load.race(", three nodes", &servers)).collect()
}

/// Measures the commands on ordered types in the same rounds as SET.
pub(super) fn types(
    peers: &PeerOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let options = &peers.common;
    let load = CommandLoad { program: &benchmark(redis)?, options, command: "SET", pipeline: 1 };
    let node = servers::redis_node(&options.bin, directory)?;
    ageing::fill_log(&node, options)?;
    load.prepare(node.redis(), peers.load_time)?;
    let entrant = |command| {
        let server =
            NamedServer { name: command, address: Some(node.redis()), processes: vec![node.process()?] };
        CommandLoad { command, ..load }.entrant(&server)
    };
    let entrants = ["SET", "ZADD", "LPUSH", "LPOP", "XADD"].map(entrant);
    let entrants = entrants.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    Ok(vec![race::run("ordered types", options.rounds, &entrants)?])
}

/// Measures a node whose log is full beside a young one. Too many rounds fill that log too.
pub(super) fn full_log(
    options: &CeilingOptions,
    directory: &Path,
    redis: Option<&Path>,
) -> anyhow::Result<Vec<Standing>> {
    let load = CommandLoad { program: &benchmark(redis)?, options, command: "SET", pipeline: PIPELINE };
    let start = |name| servers::redis_node(&options.bin, &directory.join(name));
    let (full, young) = (start("full")?, start("young")?);
    ageing::fill_log(&full, options)?;
    let mut servers = Vec::new();
    for (name, node) in [("full log", &full), ("young", &young)] {
        load.prepare(node.redis(), Duration::ZERO)?;
        servers.push(NamedServer { name, address: Some(node.redis()), processes: vec![node.process()?] });
    }
    let standing = load.race("", &servers)?;
    let [full, young] = [full.metric("meridian_log_bytes")?, young.metric("meridian_log_bytes")?];
    ensure!(young < full / 10 * 9, "the log of the young node has filled: use fewer or shorter rounds");
    Ok(vec![standing])
}

/// Returns the `redis-benchmark` beside a Redis.
fn benchmark(redis: Option<&Path>) -> anyhow::Result<PathBuf> {
    Ok(redis.context("cannot find Redis: name it with --redis")?.with_file_name("redis-benchmark"))
}

impl<'a> CommandLoad<'a> {
    /// Writes each key that GET reads, and then keeps a server busy with all kinds of writes.
    fn prepare(self, address: SocketAddr, time: Duration) -> anyhow::Result<()> {
        let value = "x".repeat(self.options.value_bytes);
        let writes: Vec<_> = (0..self.options.keys).map(|key| format!("SET key:{key:012} {value}")).collect();
        let mut connection = Connection::try_open(address)?;
        for part in writes.chunks(FILL_PIPELINE) {
            let replies = connection.pipeline(part)?;
            let failed = replies.iter().find(|reply| matches!(reply, Frame::Error(_)));
            ensure!(failed.is_none(), "a write failed: {failed:?}");
        }
        let began = Instant::now();
        for command in WRITES.into_iter().cycle().take_while(|_| began.elapsed() < time) {
            CommandLoad { command, pipeline: PIPELINE, ..self }.trial(address)?;
        }
        Ok(())
    }

    fn race(self, place: &str, servers: &[NamedServer<'a>]) -> anyhow::Result<Standing> {
        let entrants =
            servers.iter().map(|server| self.entrant(server)).collect::<anyhow::Result<Vec<_>>>()?;
        let pipelines = if self.pipeline > 1 { format!(", pipelines of {PIPELINE}") } else { String::new() };
        race::run(&format!("{}{pipelines}{place}", self.command), self.options.rounds, &entrants)
    }

    /// Returns an entrant whose rounds take about the duration of the options. `redis-benchmark`
    /// only takes a number of requests, so a trial run estimates it.
    fn entrant(self, server: &NamedServer<'a>) -> anyhow::Result<Entrant<'a>> {
        let rounds = |address| -> anyhow::Result<_> {
            let requests = (self.trial(address)?.per_second * self.options.duration.as_secs_f64()) as u64;
            let requests = requests.max(1).next_multiple_of(self.in_flight());
            Ok(move |_| self.measure(address, requests))
        };
        Ok(Entrant::new(server.name, server.address.map(rounds).transpose()?)
            .served_by(server.processes.clone()))
    }

    fn in_flight(self) -> u64 {
        self.options.connections as u64 * self.pipeline
    }

    fn trial(self, address: SocketAddr) -> anyhow::Result<Heat> {
        self.measure(address, TRIAL_REQUESTS.next_multiple_of(self.in_flight()))
    }

    /// Sends so many requests. The program fails at the first error reply.
    fn measure(self, address: SocketAddr, requests: u64) -> anyhow::Result<Heat> {
        let CeilingOptions { connections, keys, value_bytes, .. } = *self.options;
        let keys = if self.command == "SADD" { MEMBERS } else { keys };
        let program =
            || unpacked(self.program).words(&format!("--csv -h {} -p {}", address.ip(), address.port()));
        let value = format!(" {}", "x".repeat(value_bytes));
        if self.command == "LPOP" {
            // Each pop must find an item.
            let (pushes, items) = (requests.div_ceil(REFILL_ITEMS), value.repeat(REFILL_ITEMS as usize));
            program().words(&format!("-c 1 -n {pushes} RPUSH mylist{items}")).run()?;
        }
        // Before 7.2 the program has no test for XADD.
        let test = if self.command == "XADD" {
            format!("XADD mystream * myfield{value}")
        } else {
            format!("-t {}", self.command)
        };
        let load =
            format!("-c {connections} -r {keys} -d {value_bytes} -P {} -n {requests} {test}", self.pipeline);
        // The pushes for LPOP take processor time too, so that of a pop is not known.
        let counted = if self.command == "LPOP" { 0 } else { requests };
        heat(&program().words(&load).run()?, counted)
    }
}

/// Reads the CSV of one test.
fn heat(csv: &str, requests: u64) -> anyhow::Result<Heat> {
    let (names, values) = csv.trim().split_once('\n').with_context(|| format!("cannot parse {csv:?}"))?;
    let column = |name: &str| -> anyhow::Result<f64> {
        let cell = names.split(',').zip(values.split(',')).find(|(head, _)| head.trim_matches('"') == name);
        let number = cell.and_then(|(_, value)| value.trim_matches('"').parse().ok());
        number.with_context(|| format!("no {name} in {csv:?}"))
    };
    let latencies = [column("p50_latency_ms")?, column("p99_latency_ms")?];
    Ok(Heat { per_second: column("rps")?, p50_p99_ms: Some(latencies), requests: requests as f64 })
}

//! The rate at which a node catches up, joins, or gets shards that move to it, and the latency of
//! clients meanwhile.

use super::requests::{has_key, is_ready};
use crate::threads::{poll, result_of};
use anyhow::{Result, ensure};
use meridian_harness::http::Client;
use meridian_harness::links::Bottleneck;
use meridian_harness::{Cluster, NodeProcess, Scratch, binary, members, pause_until};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value as Json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes of a value: a multiple of three, so that its base64 needs no padding.
const VALUE_BYTES: usize = 2_001;
const KEY_BYTES: usize = 8;
const BATCH_KEYS: usize = 250;
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// Number of connections of clients. Half of them write.
const CLIENTS: u32 = 48;
const REQUESTS_PER_S: u32 = 600;
/// Time for which clients are measured before the transfer.
const CALM_TIME: Duration = Duration::from_secs(2);
/// Maximum time of a transfer. Then its rate is estimated from the bytes of messages.
const TIME_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);

const JOIN: FillCase =
    FillCase { name: "join", kind: FillKind::Join, is_far: true, shards: 256, has_clients: false };
const CATCH_UP: FillCase = FillCase { name: "catch-up", kind: FillKind::CatchUp, ..JOIN };
const MOVE: FillCase = FillCase { name: "move", kind: FillKind::Move, is_far: false, ..JOIN };

/// The cases that the benchmark measures.
pub const CASES: [FillCase; 8] = [
    CATCH_UP,
    FillCase { name: "catch-up-busy", has_clients: true, ..CATCH_UP },
    JOIN,
    FillCase { name: "join-busy", has_clients: true, ..JOIN },
    // Shards with 1,000 deltas or more are copied by repairs, and not from the log.
    FillCase { name: "join-repair", shards: 32, ..JOIN },
    MOVE,
    FillCase { name: "move-busy", has_clients: true, ..MOVE },
    FillCase { name: "move-far", is_far: true, ..MOVE },
];

/// A transfer from one node to another.
#[derive(Clone, Copy, Debug)]
pub struct FillCase {
    /// Name on the command line.
    pub name: &'static str,
    kind: FillKind,
    /// True for the long link. Otherwise the nodes are connected without a proxy.
    is_far: bool,
    shards: u16,
    has_clients: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FillKind {
    CatchUp,
    Join,
    Move,
}

/// The options of the benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct FillOptions {
    /// Cases to measure, separated by commas (default: all).
    #[arg(long, value_delimiter = ',', value_parser = CASES.map(|case| case.name))]
    pub cases: Vec<String>,
    /// Program of the nodes (default: the `meridian` beside this program).
    #[arg(long)]
    pub bin: Option<PathBuf>,
    /// Size of the keys and values, in MB.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    megabytes: u16,
    /// Round trip of the long link, in ms.
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    round_trip_ms: u64,
    /// Packets of a thousand that the long link loses.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(..=100))]
    loss_per_mille: u8,
    /// Bandwidth of the long link, in Mbit/s, with a queue of 20 ms (default: no limit).
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    mbits: Option<u64>,
}

/// The figures of a transfer.
#[derive(Debug)]
pub struct FillFigures {
    /// Bytes of keys and values per second.
    pub bytes_per_s: f64,
    /// False if the time was over first. Then the rate is that of the bytes of messages.
    pub is_complete: bool,
    /// The clients' latencies before the transfer, and during it.
    pub latencies: Option<[FillLatency; 2]>,
}

/// The 99th percentiles of the time from when a request was due until its answer.
#[derive(Clone, Copy, Debug)]
pub struct FillLatency {
    /// The percentile of GETs.
    pub get: Duration,
    /// The percentile of PUTs.
    pub put: Duration,
}

impl FillCase {
    /// Fills one node, and lets another one fetch everything.
    ///
    /// # Errors
    /// If a node does not start, or a request fails.
    pub fn measure(&self, options: &FillOptions) -> Result<FillFigures> {
        let scratch = Scratch::new("fill");
        let mut cluster = self.start(&scratch, options)?;
        let keys = usize::from(options.megabytes) * 1_000_000 / (KEY_BYTES + VALUE_BYTES);
        load(&cluster.nodes[0], keys)?;
        // A node that joins or gets shards serves none of them yet.
        let served = cluster.nodes[usize::from(self.kind == FillKind::CatchUp)].address();
        let calm = self.with_clients(served, || {
            pause_until(Instant::now() + CALM_TIME);
            Ok(())
        })?;
        let ((took, is_complete), busy) = self.with_clients(served, || {
            let began = Instant::now();
            match self.kind {
                FillKind::CatchUp => cluster.links().change(|_, _, link| link.is_cut = false),
                FillKind::Join => cluster.nodes[1].spawn()?,
                FillKind::Move => drop(cluster.nodes[0].command("plan/commit?copies=2&weights=receiver=1")?),
            }
            let is_complete = poll(POLL, began + TIME_MAX, || self.is_done(&cluster.nodes[1], began))?;
            Ok((began.elapsed(), is_complete))
        })?;
        let receiver = &cluster.nodes[1];
        let bytes = if is_complete {
            (keys * (KEY_BYTES + VALUE_BYTES)) as u64
        } else {
            receiver.metric("meridian_peer_bytes_received_total")?
        };
        if is_complete {
            check(receiver, keys)?;
        }
        let latencies = calm.1.zip(busy).map(Into::into);
        Ok(FillFigures { bytes_per_s: bytes as f64 / took.as_secs_f64(), is_complete, latencies })
    }

    /// Returns the source and the receiver, which gets none of the source's writes for now.
    fn start(&self, scratch: &Scratch, options: &FillOptions) -> Result<Cluster> {
        let builder = Cluster::build(scratch.path()).node("source", &[]).node("receiver", &[]);
        let builder = builder.options(&[&format!("--shards={}", self.shards)]);
        let builder = builder.binary(options.bin.as_deref().unwrap_or_else(|| binary()));
        let mut cluster = if self.is_far { builder.links(0) } else { builder }.prepare()?;
        if self.is_far {
            let queue = Duration::from_millis(20);
            cluster.links().change(|_, _, link| {
                link.delay = Duration::from_millis(options.round_trip_ms) / 2;
                link.loss = f64::from(options.loss_per_mille) / 1_000.0;
                link.bottleneck =
                    options.mbits.map(|mbits| Bottleneck { bits_per_s: mbits * 1_000_000, queue });
            });
        }
        if self.kind == FillKind::Join {
            let [source, receiver] = cluster.nodes.get_disjoint_mut([0, 1])?;
            source.restart()?;
            receiver.join(source);
            return Ok(cluster);
        }
        cluster.start_nodes()?;
        cluster.nodes[0].wait_healthy()?;
        if self.kind == FillKind::Move {
            cluster.nodes[0].command("plan/commit?copies=1&weights=receiver=0")?;
            cluster.nodes[1].wait_status(|status| holds(status, 0))?;
        } else {
            cluster.links().change(|_, _, link| link.is_cut = true);
        }
        Ok(cluster)
    }

    fn is_done(&self, receiver: &NodeProcess, began: Instant) -> Result<bool> {
        match self.kind {
            FillKind::CatchUp => {
                let since_s = began.elapsed().as_secs_f64();
                let page = receiver.get("/metrics")?.text();
                let name = "meridian_peer_behind_seconds{peer=\"source\"} ";
                let behind_s = page.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
                Ok(behind_s.is_some_and(|behind_s| behind_s < since_s))
            }
            FillKind::Join => Ok(is_ready(receiver)),
            FillKind::Move => Ok(holds(&receiver.status()?, self.shards.into())),
        }
    }

    /// Runs a function while clients, if the case has any, send requests to a node.
    fn with_clients<T>(
        &self,
        node: SocketAddr,
        run: impl FnOnce() -> Result<T>,
    ) -> Result<(T, Option<FillLatency>)> {
        if !self.has_clients {
            return Ok((run()?, None));
        }
        let is_over = &AtomicBool::new(false);
        let began = Instant::now();
        thread::scope(|scope| {
            let spawn = |client| scope.spawn(move || send_requests(node, client, began, is_over));
            let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
            let result = run();
            is_over.store(true, Ordering::Relaxed);
            let mut times = [Vec::new(), Vec::new()];
            for (client, thread) in clients.into_iter().enumerate() {
                times[client % 2].extend(result_of(thread)?);
            }
            let [put, get] = times.map(|mut times| {
                times.sort_unstable();
                times[times.len() * 99 / 100]
            });
            Ok((result?, Some(FillLatency { get, put })))
        })
    }
}

/// Sends one client's requests until the end, at least one. Returns their latencies.
fn send_requests(
    node: SocketAddr,
    client: u32,
    began: Instant,
    is_over: &AtomicBool,
) -> Result<Vec<Duration>> {
    let mut connection = Client::connect(node)?;
    let mut rng = ChaCha8Rng::seed_from_u64(client.into());
    let mut times = Vec::new();
    for number in (client..).step_by(CLIENTS as usize) {
        let value: Vec<u8> = (0..VALUE_BYTES).map(|_| rng.random()).collect();
        let (method, body) = if client.is_multiple_of(2) { ("PUT", &value[..]) } else { ("GET", &[][..]) };
        let due = began + Duration::from_secs(1) * number / REQUESTS_PER_S;
        pause_until(due);
        let target = format!("/v1/kv/clients/{}", rng.random_range(0..500));
        let answer = connection.request(method, &target, &[], body)?;
        ensure!(matches!(answer.status, 200 | 204 | 404), "{method} {target}: {}", answer.text());
        times.push(due.elapsed());
        if is_over.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(times)
}

/// Writes random values, which cannot be compressed.
fn load(node: &NodeProcess, keys: usize) -> Result<()> {
    let mut client = node.client()?;
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    let mut digits = [0_u8; VALUE_BYTES / 3 * 4];
    for first in (0..keys).step_by(BATCH_KEYS) {
        let operations = (first..keys.min(first + BATCH_KEYS)).map(|key| {
            rng.fill(&mut digits[..]);
            digits.iter_mut().for_each(|digit| *digit = BASE64[usize::from(*digit % 64)]);
            format!(
                r#"{{"bucket":"fill","key":"{key:0KEY_BYTES$}","content_type":"application/octet-stream","put":{{"base64":"{}"}}}}"#,
                String::from_utf8_lossy(&digits)
            )
        });
        let operations: Vec<String> = operations.collect();
        let body = format!(r#"{{"ops":[{}]}}"#, operations.join(","));
        let answer = client.request("POST", "/v1/batch", &[], body.as_bytes())?.text();
        ensure!(answer.matches(r#""status":204"#).count() == operations.len(), "cannot write: {answer:.500}");
    }
    Ok(())
}

/// Checks that a node has the last keys, which are at the ends of their shards' logs.
fn check(node: &NodeProcess, keys: usize) -> Result<()> {
    let mut client = node.client()?;
    for key in keys.saturating_sub(500)..keys {
        let target = format!("/v1/kv/fill/{key:0KEY_BYTES$}");
        ensure!(has_key(&mut client, &target)?, "the receiver lacks key {key}");
    }
    Ok(())
}

/// True if a node's status says that it holds so many shards, and that none moves.
fn holds(status: &Json, shards: u64) -> bool {
    status["moving"] == 0
        && members(status).any(|member| member["state"] == "self" && member["shards"] == shards)
}

//! Replication between two nodes over long, lossy and narrow links: the lag under a steady load,
//! and the rate at which a new node fetches data.

use super::requests::{has_key, is_ready, put};
use crate::threads::{poll, result_of};
use anyhow::{Result, ensure};
use meridian_harness::links::Bottleneck;
use meridian_harness::{Cluster, NodeProcess, Scratch, pause_until};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// Duration of the load, and maximum duration of a copy.
const LOAD_TIME: Duration = Duration::from_secs(15);
/// Maximum time for a write to arrive. Then the measurement ends with a lower bound.
const LAG_MAX: Duration = Duration::from_secs(20);
/// Number of connections that write. The lag is measured for the writes of one of them.
const WRITERS: u32 = 16;
const VALUE_BYTES: usize = 1_000;
/// Time between reads of a key that has not arrived.
const POLL: Duration = Duration::from_millis(2);
/// Time between the answer to a write at the level `quorum` and the next one.
const QUORUM_PAUSE: Duration = Duration::from_millis(300);
/// Number of values that a new node copies.
const COPIED_VALUES: usize = 5_000;
const COPIED_VALUE_BYTES: usize = 20_000;

const FAR: Route =
    Route { name: "no-loss", round_trip_ms: 140, loss: 0.0, bottleneck: None, writes_per_s: 2_000 };
const NARROW: Bottleneck = Bottleneck { bits_per_s: 10_000_000, queue: Duration::from_millis(20) };

/// The routes that the benchmark measures.
pub const ROUTES: [Route; 6] = [
    FAR,
    Route { name: "loss-0.1", loss: 0.001, ..FAR },
    Route { name: "loss-1", loss: 0.01, ..FAR },
    Route { name: "narrow", bottleneck: Some(NARROW), writes_per_s: 800, ..FAR },
    Route { name: "overloaded", bottleneck: Some(NARROW), ..FAR },
    Route { name: "loopback", round_trip_ms: 0, ..FAR },
];

/// The link between two nodes, equal in both directions, and its load.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Name on the command line.
    pub name: &'static str,
    /// Round-trip time. With 0 the nodes are connected without a proxy.
    round_trip_ms: u64,
    loss: f64,
    bottleneck: Option<Bottleneck>,
    writes_per_s: u32,
}

/// The figures of a steady load.
#[derive(Debug)]
pub struct LagFigures {
    /// Rate of writes that was reached.
    pub writes_per_s: f64,
    /// 99th percentile of the time from sending a write to one node until the other one shows it.
    pub p99: Duration,
    /// False if writes were still missing at the end. Then `p99` is a lower bound.
    pub is_complete: bool,
    /// For each write at the level `quorum`, true if it reached that within a second.
    pub quorums: Vec<bool>,
    /// Share of its packets that the writing node counts as lost.
    pub lost: f64,
}

/// The figures of a new node's copy.
#[derive(Debug)]
pub struct Transfer {
    /// Bytes of messages that the new node received per second.
    pub bytes_per_s: f64,
    /// Share of its packets that the other node counts as lost.
    pub lost: f64,
}

impl Route {
    /// Writes to one node at a fixed rate, and reads at the other one.
    ///
    /// # Errors
    /// If a node does not start, or a request fails.
    pub fn lag(&self, congestion_control: &str, seed: u64) -> Result<LagFigures> {
        let scratch = Scratch::new("lag");
        let mut cluster = self.prepare(&scratch, congestion_control, seed)?;
        cluster.start_nodes()?;
        let near = &cluster.nodes[0];
        let far = &cluster.nodes[1];
        let began = Instant::now();
        thread::scope(|scope| {
            let (sender, samples) = mpsc::channel();
            let mut sender = Some(sender);
            let spawn = |writer| {
                let sender = sender.take();
                scope.spawn(move || self.write(near, writer, began, sender))
            };
            let writers: Vec<_> = (0..WRITERS).map(spawn).collect();
            let quorums = scope.spawn(|| write_quorums(near, began + LOAD_TIME));
            let reader = scope.spawn(|| read(far, samples));
            writers.into_iter().try_for_each(result_of)?;
            let writes_per_s = f64::from(self.writes()) / began.elapsed().as_secs_f64();
            let (p99, is_complete) = result_of(reader)?;
            Ok(LagFigures { writes_per_s, p99, is_complete, quorums: result_of(quorums)?, lost: lost(near)? })
        })
    }

    /// Fills one node, and lets the other one join it.
    ///
    /// # Errors
    /// If a node does not start, or a request fails.
    pub fn transfer(&self, congestion_control: &str, seed: u64) -> Result<Transfer> {
        let scratch = Scratch::new("transfer");
        let mut cluster = self.prepare(&scratch, congestion_control, seed)?;
        let [near, far] = cluster.nodes.get_disjoint_mut([0, 1])?;
        near.restart()?;
        let mut client = near.client()?;
        let value = random_value(COPIED_VALUE_BYTES);
        for number in 0..COPIED_VALUES {
            put(&mut client, &format!("/v1/kv/lag/{number}"), &value)?;
        }
        far.join(near);
        far.spawn()?;
        let began = Instant::now();
        poll(10 * POLL, began + LOAD_TIME, || Ok(is_ready(far)))?;
        let bytes = far.metric("meridian_peer_bytes_received_total")?;
        Ok(Transfer { bytes_per_s: bytes as f64 / began.elapsed().as_secs_f64(), lost: lost(near)? })
    }

    /// Returns the two nodes, which are not started yet.
    fn prepare(&self, scratch: &Scratch, congestion_control: &str, seed: u64) -> Result<Cluster> {
        let builder = Cluster::build(scratch.path()).node("near", &[]).node("far", &[]);
        let builder = builder.options(&["--congestion-control", congestion_control]);
        if self.round_trip_ms == 0 {
            return builder.prepare();
        }
        let cluster = builder.links(seed).prepare()?;
        cluster.links().change(|_, _, link| {
            link.delay = Duration::from_millis(self.round_trip_ms) / 2;
            link.loss = self.loss;
            link.bottleneck = self.bottleneck;
        });
        Ok(cluster)
    }

    fn writes(&self) -> u32 {
        self.writes_per_s * LOAD_TIME.as_secs() as u32
    }

    /// Sends one writer's share of the load, and passes on the key and the time of each write.
    fn write(
        &self,
        node: &NodeProcess,
        writer: u32,
        began: Instant,
        samples: Option<Sender<(String, Instant)>>,
    ) -> Result<()> {
        let mut client = node.client()?;
        let value = random_value(VALUE_BYTES);
        for number in (writer..self.writes()).step_by(WRITERS as usize) {
            pause_until(began + LOAD_TIME * number / self.writes());
            let key = format!("/v1/kv/lag/{number}");
            let sent = Instant::now();
            put(&mut client, &key, &value)?;
            if let Some(samples) = &samples {
                samples.send((key, sent))?;
            }
        }
        Ok(())
    }
}

/// Waits for each sample in turn. Returns the 99th percentile of the lag, and true if all arrived.
fn read(node: &NodeProcess, samples: Receiver<(String, Instant)>) -> Result<(Duration, bool)> {
    let mut client = node.client()?;
    let mut lags = Vec::new();
    let mut is_complete = true;
    for (key, sent) in samples {
        is_complete = is_complete && poll(POLL, sent + LAG_MAX, || has_key(&mut client, &key))?;
        lags.push(sent.elapsed());
    }
    ensure!(!lags.is_empty(), "no write was answered");
    lags.sort_unstable();
    Ok((lags[lags.len() * 99 / 100], is_complete))
}

fn write_quorums(node: &NodeProcess, end: Instant) -> Result<Vec<bool>> {
    let mut client = node.client()?;
    let mut in_time = Vec::new();
    while Instant::now() < end {
        let answer = client.request("PUT", "/v1/kv/lag/quorum?consistency=quorum&timeout=1s", &[], b"ada")?;
        ensure!(matches!(answer.status, 202 | 204 | 503 | 504), "cannot write: {}", answer.text());
        in_time.push(answer.status == 204);
        pause_until(Instant::now() + QUORUM_PAUSE);
    }
    Ok(in_time)
}

fn lost(near: &NodeProcess) -> Result<f64> {
    let packets = |kind| near.metric(&format!("meridian_peer_packets_{kind}_total{{peer=\"far\"}}"));
    Ok(packets("lost")? as f64 / packets("sent")? as f64)
}

fn random_value(bytes: usize) -> Vec<u8> {
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    (0..bytes).map(|_| rng.random()).collect()
}

//! The clients of a soak. Whatever they add is overwritten, removed or expires within minutes.

use crate::measure::requests::NodeConnections;
use anyhow::{Context as _, Result, ensure};
use meridian_harness::{Cluster, NodeProcess, eventually, pause_until};
use rand::distr::Alphanumeric;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Number of rounds after which a client removes what it has added.
const KEPT_ROUNDS: u32 = 100;
/// Number of keys that all regions overwrite, for each type.
const SHARED_KEYS: u32 = 500;
/// Number of rounds for which a connection is used.
const CONNECTION_ROUNDS: u32 = 20;

/// The requests that a client in each region repeats.
pub(super) struct SoakLoad {
    pub(super) name: &'static str,
    /// True if a request may fail while another node restarts.
    pub(super) needs_peers: bool,
    /// The Redis database, or `None` for HTTP.
    database: Option<u8>,
    /// Time between two rounds.
    interval: Duration,
    value_bytes: usize,
    /// A request on each line. `NEW` is a name of this round, `OLD` that of an earlier one, `ANY` a
    /// random number, `VALUE` random text, and `LEASE` the last lease.
    round: &'static str,
}

pub(super) const LOADS: [SoakLoad; 5] = [
    SoakLoad {
        name: "HTTP",
        needs_peers: false,
        database: None,
        interval: Duration::from_millis(250),
        value_bytes: 8_000,
        round: r#"PUT /v1/kv/soak/value/ANY VALUE
            PUT /v1/kv/soak/session/NEW?ttl=60s VALUE
            GET /v1/kv/soak/session/NEW
            PUT /v1/kv/soak/multi/NEW?type=multi&ttl=30s&overwrite=true NEW
            POST /v1/kv/soak/count/ANY {"op":"increment"}
            POST /v1/kv/soak/stock?type=bounded {"op":"increment","by":-1}
            POST /v1/kv/soak/set {"op":"add","members":["NEW"]}
            POST /v1/kv/soak/set {"op":"remove","members":["OLD"]}
            POST /v1/kv/soak/flag/ANY {"op":"enable"}
            POST /v1/kv/soak/max/ANY {"op":"observe","value":ANY}
            POST /v1/kv/soak/min/ANY?type=min {"op":"observe","value":ANY}
            POST /v1/kv/soak/cart/NEW?ttl=30s {"op":"increment","path":["items","ANY"]}
            PATCH /v1/kv/soak/document {"NEW":{"n":ANY},"OLD":null}
            PUT /v1/kv/watched/NEW ANY
            DELETE /v1/kv/watched/OLD
            GET /v1/kv/watched?limit=10"#,
    },
    SoakLoad {
        name: "Redis",
        needs_peers: false,
        database: Some(0),
        interval: Duration::from_millis(250),
        value_bytes: 4_000,
        round: "SET session:NEW VALUE EX 60
            GET session:OLD
            EVAL redis.call('INCR',KEYS[1])redis.call('EXPIRE',KEYS[1],20) 1 limit:NEW
            HINCRBYFLOAT hash NEW 0.5
            HDEL hash OLD
            ZADD top ANY NEW
            ZREMRANGEBYRANK top 0 -300
            RPUSH list VALUE
            LTRIM list -300 -1
            XADD log MAXLEN 300 * text VALUE
            XRANGE log - + COUNT 2
            PFADD visitors ANY
            SETBIT bits ANY 1
            PUBLISH news NEW",
    },
    SoakLoad {
        name: "queue database",
        needs_peers: true,
        database: Some(16),
        interval: Duration::from_secs(1),
        value_bytes: 1_000,
        round: "RPUSH jobs VALUE
            BLPOP jobs 1
            SET lock NEW NX PX 2000
            XADD events MAXLEN 100 * text VALUE
            XREADGROUP GROUP workers one STREAMS events >
            XAUTOCLAIM events workers two 0 0 JUSTID",
    },
    // The values fill the history of 64 MiB in the first two periods of an hour.
    SoakLoad {
        name: "strong keys",
        needs_peers: true,
        database: None,
        interval: Duration::from_secs(1),
        value_bytes: 40_000,
        round: r#"POST /v1/leases?timeout=5s {"ttl":"20s"}
            PUT /v1/kv/strong.soak/NEW?lease=LEASE&timeout=5s VALUE
            GET /v1/kv/strong.soak/NEW?timeout=5s"#,
    },
    SoakLoad {
        name: "quorum in a placement",
        needs_peers: true,
        database: None,
        interval: Duration::from_millis(500),
        value_bytes: 1_000,
        round: "PUT /v1/kv/soak@eu/ANY?consistency=quorum&timeout=5s VALUE",
    },
];

/// Creates the stock and the consumer group.
pub(super) fn prepare(cluster: &Cluster) -> Result<()> {
    create_stock(&cluster.nodes[0])?;
    let mut client = SoakClient::new(&LOADS[2], &cluster.nodes[0]);
    eventually(|| {
        client.send("DEL events").and_then(|()| client.send("XGROUP CREATE events workers $ MKSTREAM"))
    })?;
    cluster.wait_converged().map(drop)
}

pub(super) fn create_stock(node: &NodeProcess) -> Result<()> {
    let fill = r#"POST /v1/kv/soak/stock?type=bounded {"op":"increment","by":10000000}"#;
    SoakClient::new(&LOADS[0], node).send(fill)
}

pub(super) struct SoakClient {
    load: &'static SoakLoad,
    region: String,
    connections: NodeConnections,
    lease: String,
}

impl SoakClient {
    pub(super) fn new(load: &'static SoakLoad, node: &NodeProcess) -> SoakClient {
        let connections = NodeConnections::new(node);
        SoakClient { load, region: node.name().into(), connections, lease: String::new() }
    }

    /// Returns the time and result of each request. A round that fails is repeated, so that no
    /// removal is left out. So is the first, to show that this works.
    pub(super) fn work(
        mut self,
        hours: &Range<Instant>,
        is_aborted: &AtomicBool,
    ) -> Result<Vec<(Range<Instant>, Result<()>)>> {
        let mut rng = ChaCha8Rng::seed_from_u64(
            self.region.bytes().map(u64::from).sum::<u64>() + self.load.value_bytes as u64,
        );
        let (mut sent, mut round, mut due) = (Vec::new(), KEPT_ROUNDS, hours.start);
        while due < hours.end && !is_aborted.load(Ordering::Relaxed) {
            pause_until(due);
            let [new, old] = [round, round - KEPT_ROUNDS].map(|round| format!("{}-{round:07}", self.region));
            let is_first = sent.is_empty();
            let is_whole = self.load.round.lines().map(str::trim).all(|form| {
                let any = rng.random_range(0..SHARED_KEYS).to_string();
                let named = form
                    .replace("NEW", &new)
                    .replace("OLD", &old)
                    .replace("ANY", &any)
                    .replace("LEASE", &self.lease);
                let bytes = if form.contains("VALUE") { self.load.value_bytes } else { 0 };
                let value: String = (0..bytes).map(|_| char::from(rng.sample(Alphanumeric))).collect();
                let (line, began) = (named.replace("VALUE", &value), Instant::now());
                let result = self.send(&line).with_context(|| {
                    format!("{named} at {}, after {} s", self.region, hours.start.elapsed().as_secs())
                });
                let is_answered = result.is_ok();
                sent.push((began..Instant::now(), result));
                is_answered
            });
            round += u32::from(is_whole && !is_first);
            if !is_whole || round.is_multiple_of(CONNECTION_ROUNDS) {
                self.connections.close();
            }
            // Uneven pauses keep the clients from falling into step.
            due = Instant::now().max(due + self.load.interval.mul_f64(rng.random_range(0.5..1.5)));
        }
        ensure!(round > KEPT_ROUNDS, "no round is answered: {:?}", sent.last());
        Ok(sent)
    }

    fn send(&mut self, line: &str) -> Result<()> {
        if let Some(database) = self.load.database {
            return self.connections.command(database, &[line]).map(drop);
        }
        let mut parts = line.splitn(3, ' ');
        let [method, target, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let answer = self.connections.request(method, target, &[], body)?;
        ensure!(answer.status < 300 && answer.status != 202, "{} {}", answer.status, answer.text());
        if target.starts_with("/v1/leases") {
            self.lease = answer.field("lease");
        }
        Ok(())
    }
}

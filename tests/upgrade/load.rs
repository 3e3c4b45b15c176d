//! HTTP, strong and Redis clients that write all the time, and the check that nothing is lost.

use crate::redis::WORKLOADS;
use anyhow::{Context as _, Result, ensure};
use meridian_client::{Client, Lock};
use meridian_harness::{NodeProcess, eventually, wait_until};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Number of rounds that each client completes after each step of the upgrade.
const ROUNDS: u64 = 5;
/// Number of rounds that write to the same keys. So each step changes old keys and creates new
/// ones.
const ROUNDS_PER_KEY: u64 = 8;
const LONG: Duration = Duration::from_secs(3_600);
const SHORT: Duration = Duration::from_secs(1);

/// A strong client, a Redis client for each workload, and an HTTP client for each node, which
/// prefers that node. Each client knows all nodes.
#[derive(Default)]
pub(crate) struct Load {
    stops: Arc<AtomicBool>,
    clients: Vec<(Arc<AtomicU64>, JoinHandle<()>)>,
    /// Number of rounds of each Redis client that were interrupted, and repeated at the next node.
    interrupted: Vec<Arc<AtomicU64>>,
}

/// The numbers of rounds that the clients have completed.
#[derive(Debug)]
pub(crate) struct Rounds {
    strong: u64,
    /// The completed and the interrupted rounds of each Redis client.
    redis: Vec<(u64, u64)>,
    http: Vec<u64>,
}

impl Load {
    pub(crate) fn start(nodes: &[NodeProcess]) -> Result<Load> {
        let connect = |first| {
            let client =
                Client::connect(nodes.iter().cycle().skip(first).take(nodes.len()).map(NodeProcess::url));
            anyhow::Ok((client?, tokio::runtime::Builder::new_current_thread().enable_all().build()?))
        };
        let mut load = Load::default();
        let (client, runtime) = connect(0)?;
        let lock = runtime.block_on(async { client.strong("strong.load").lock("lock").ttl(LONG).await })?;
        load.add(move |round| runtime.block_on(strong_round(&client, &lock, round)));
        for workload in WORKLOADS {
            let addresses: Vec<SocketAddr> = nodes.iter().map(NodeProcess::redis).collect();
            let interrupted = Arc::new(AtomicU64::new(0));
            load.interrupted.push(interrupted.clone());
            load.add(move |round| {
                eventually(|| {
                    let at = (round + interrupted.load(Ordering::Relaxed)) as usize % addresses.len();
                    let done = workload.round(addresses[at], round);
                    interrupted.fetch_add(done.is_err().into(), Ordering::Relaxed);
                    done
                })
            });
        }
        for first in 0..nodes.len() {
            let (client, runtime) = connect(first)?;
            load.add(move |round| runtime.block_on(write_round(&client, first, round)));
        }
        Ok(load)
    }

    /// Waits until each client has completed some more rounds.
    pub(crate) fn goes_on(&self, step: &str) {
        println!("{step}");
        let before: Vec<u64> =
            self.clients.iter().map(|(rounds, _)| rounds.load(Ordering::Relaxed)).collect();
        for ((rounds, thread), before) in self.clients.iter().zip(before) {
            let is_done = || thread.is_finished() || rounds.load(Ordering::Relaxed) >= before + ROUNDS;
            wait_until(is_done, || step.into());
            assert!(!thread.is_finished(), "a request has failed: {step}");
        }
    }

    /// Stops the clients, and returns the number of rounds of each.
    pub(crate) fn stop(self) -> Rounds {
        self.stops.store(true, Ordering::Relaxed);
        let end = |(rounds, thread): (Arc<AtomicU64>, JoinHandle<()>)| {
            thread.join().expect("no request fails");
            rounds.load(Ordering::Relaxed)
        };
        let rounds: Vec<u64> = self.clients.into_iter().map(end).collect();
        let (redis, http) = rounds[1..].split_at(WORKLOADS.len());
        let interrupted = self.interrupted.iter().map(|count| count.load(Ordering::Relaxed));
        Rounds {
            strong: rounds[0],
            redis: redis.iter().copied().zip(interrupted).collect(),
            http: http.into(),
        }
    }

    /// Starts a client that does one round after the other.
    fn add(&mut self, work: impl Fn(u64) -> Result<()> + Send + 'static) {
        let rounds = Arc::new(AtomicU64::new(0));
        let (stops, done) = (self.stops.clone(), rounds.clone());
        let run = move || {
            for round in (0..).take_while(|_| !stops.load(Ordering::Relaxed)) {
                work(round).expect("no request fails");
                done.store(round + 1, Ordering::Relaxed);
            }
        };
        self.clients.push((rounds, thread::spawn(run)));
    }
}

/// Counts under a lock that is held all the time, and passes the number through a queue.
async fn strong_round(client: &Client, lock: &Lock, round: u64) -> Result<()> {
    let bucket = client.strong("strong.load");
    let count = bucket.key("count").get().await?.map_or(Ok(0), |count| count.value.parse::<u64>())?;
    ensure!(count == round, "the count is {count} in round {round}");
    bucket.transaction().holding(lock).put("count", round + 1).push("queue", round).await?;
    let job = bucket.queue("queue").ttl(LONG).take().await?;
    ensure!((job.value.parse::<u64>()?, job.attempts) == (round, 1), "{job:?} in round {round}");
    Ok(job.done().await?)
}

async fn write_round(client: &Client, number: usize, round: u64) -> Result<()> {
    let bucket = client.bucket("load");
    let key = |name: &str| format!("{number}/{}/{name}", round / ROUNDS_PER_KEY);
    let text = format!("r{round:08}");
    bucket.register(key("register")).put_json(&round)?.await?;
    bucket.multi(key("multi")).overwrite(text.clone()).await?;
    bucket.counter(key("counter")).increment(1).await?;
    bucket.set(key("set")).add([&text, "removed"]).await?;
    bucket.set(key("set")).remove(["removed"]).await?;
    bucket.flag(key("flag")).enable().await?;
    bucket.flag(key("disabled")).enable().await?;
    bucket.flag(key("disabled")).disable().await?;
    bucket.max(key("max")).observe(round as i64).await?;
    bucket.min(key("min")).observe(round as i64).await?;
    bucket.map(key("map")).change().set("last", &round).increment("count", 1).add("all", [&text]).await?;
    // The first of these implies two objects, and the second edits an item.
    let document = bucket.json(key("document"));
    document.set(["in", "items"], &[0, 0]).await?;
    document.set(["in", "items", "1"], &round).await?;
    bucket.set(key("cart")).ttl(LONG).add([&text]).await?;
    ensure!(bucket.set(key("cart")).expire(LONG).await?, "the cart exists");
    bucket.counter(key("deleted")).increment(1).await?;
    bucket.counter(key("deleted")).delete().await?;
    bucket.counter(key("expired")).ttl(SHORT).increment(1).await?;
    let mut batch = client.batch();
    let total = batch.add(bucket.counter("total").increment(1));
    let limit = batch.add(bucket.counter("limit").ttl(LONG).increment(1));
    let results = batch.await?;
    results.get(&total)?;
    results.get(&limit)?;
    let read = bucket.register(key("register")).get_json::<u64>().await?;
    ensure!(read == Some(round), "the client reads {read:?} after it wrote {round}");
    bucket.keys().prefix(key("")).next_page().await?.context("a page")?;
    Ok(())
}

/// Checks that a node shows what the clients have written in their rounds.
pub(crate) fn check(node: &NodeProcess, rounds: &Rounds) {
    assert_eq!(node.get("/v1/kv/strong.load/count").expect("an answer").json(), rounds.strong);
    for (workload, (done, interrupted)) in WORKLOADS.iter().zip(&rounds.redis) {
        (workload.check)(&mut node.redis_client(), *done, *interrupted);
    }
    check_http(node, &rounds.http);
}

fn check_http(node: &NodeProcess, rounds: &[u64]) {
    let mut client = node.client().expect("the node listens");
    let mut get =
        |key: &str| client.request("GET", &format!("/v1/kv/load/{key}"), &[], b"").expect("an answer");
    for key in ["total", "limit"] {
        assert_eq!(get(key).json(), rounds.iter().sum::<u64>(), "{key} at {}", node.name());
    }
    for (number, end) in rounds.iter().enumerate() {
        for first in (0..*end).step_by(ROUNDS_PER_KEY as usize) {
            let key = |name: &str| format!("{number}/{}/{name}", first / ROUNDS_PER_KEY);
            let last = (first + ROUNDS_PER_KEY).min(*end) - 1;
            for (name, value) in expected(first, last) {
                assert_eq!(get(&key(name)).json(), value, "{} at {}", key(name), node.name());
            }
            assert!(get(&key("multi")).text().contains(&format!("r{last:08}")), "{}", key("multi"));
            assert!(get(&key("cart")).header(meridian_api::header::EXPIRES_IN).is_some(), "{}", key("cart"));
            assert_eq!(get(&key("deleted")).status, 404, "{}", key("deleted"));
            wait_until(|| get(&key("expired")).status == 404, || key("expired"));
        }
    }
}

/// Returns the values of the keys that some rounds have written.
fn expected(first: u64, last: u64) -> [(&'static str, Json); 10] {
    let all: Vec<String> = (first..=last).map(|round| format!("r{round:08}")).collect();
    [
        ("register", json!(last)),
        ("counter", json!(all.len())),
        ("set", json!(all)),
        ("flag", json!(true)),
        ("disabled", json!(false)),
        ("max", json!(last)),
        ("min", json!(first)),
        ("map", json!({"last": last, "count": all.len(), "all": all})),
        ("document", json!({"in": {"items": [0, last]}})),
        ("cart", json!(all)),
    ]
}

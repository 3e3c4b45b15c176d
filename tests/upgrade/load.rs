//! Clients that write keys of every type, and the check that nothing of it is lost.

use anyhow::{Context as _, Result, ensure};
use meridian_client::Client;
use meridian_tests::process::{NodeProcess, wait_until};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Number of rounds that each client completes after each step of the upgrade.
const ROUNDS: u64 = 10;
/// Number of rounds that write to the same keys. So each step changes old keys and creates new
/// ones.
const ROUNDS_PER_KEY: u64 = 8;
const LONG: Duration = Duration::from_secs(3_600);
const SHORT: Duration = Duration::from_secs(1);

/// One client for each node. It prefers that node, and knows all others.
pub(crate) struct Load {
    stops: Arc<AtomicBool>,
    clients: Vec<(Arc<AtomicU64>, JoinHandle<()>)>,
}

impl Load {
    pub(crate) fn start(nodes: &[NodeProcess]) -> Load {
        let stops = Arc::new(AtomicBool::new(false));
        let start = |first: usize| {
            let nodes = nodes.iter().cycle().skip(first).take(nodes.len());
            let client = Client::connect(nodes.map(|node| format!("http://{}", node.address())));
            let client = client.expect("valid endpoints");
            let rounds = Arc::new(AtomicU64::new(0));
            let (stops, done) = (stops.clone(), rounds.clone());
            let work = async move {
                for round in (0..).take_while(|_| !stops.load(Ordering::Relaxed)) {
                    write_round(&client, first, round).await.expect("no request fails");
                    done.store(round + 1, Ordering::Relaxed);
                }
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            (rounds, thread::spawn(move || runtime.expect("a runtime").block_on(work)))
        };
        Load { clients: (0..nodes.len()).map(start).collect(), stops }
    }

    /// Waits until each client has completed some more rounds.
    pub(crate) fn goes_on(&self, step: &str) {
        println!("{step}");
        let before: Vec<u64> =
            self.clients.iter().map(|(rounds, _)| rounds.load(Ordering::Relaxed)).collect();
        for ((rounds, thread), before) in self.clients.iter().zip(before) {
            let is_done = || thread.is_finished() || rounds.load(Ordering::Relaxed) >= before + ROUNDS;
            wait_until(crate::PATIENCE, is_done, || step.into());
            assert!(!thread.is_finished(), "a request has failed: {step}");
        }
    }

    /// Stops the clients, and returns the number of rounds of each.
    pub(crate) fn stop(self) -> Vec<u64> {
        self.stops.store(true, Ordering::Relaxed);
        let end = |(rounds, thread): (Arc<AtomicU64>, JoinHandle<()>)| {
            thread.join().expect("no request fails");
            rounds.load(Ordering::Relaxed)
        };
        self.clients.into_iter().map(end).collect()
    }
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
    bucket.max(key("max")).observe(round as i64).await?;
    bucket.min(key("min")).observe(round as i64).await?;
    bucket.map(key("map")).change().set("last", &round).increment("count", 1).add("all", [&text]).await?;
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
pub(crate) fn check(node: &NodeProcess, rounds: &[u64]) {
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
            wait_until(crate::PATIENCE, || get(&key("expired")).status == 404, || key("expired"));
        }
    }
}

/// Returns the values of the keys that some rounds have written.
fn expected(first: u64, last: u64) -> [(&'static str, Json); 8] {
    let all: Vec<String> = (first..=last).map(|round| format!("r{round:08}")).collect();
    [
        ("register", json!(last)),
        ("counter", json!(all.len())),
        ("set", json!(all)),
        ("flag", json!(true)),
        ("max", json!(last)),
        ("min", json!(first)),
        ("map", json!({"last": last, "count": all.len(), "all": all})),
        ("cart", json!(all)),
    ]
}

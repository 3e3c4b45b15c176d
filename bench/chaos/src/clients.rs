//! One client in each region, which asks only the node of its region.
//!
//! Requests are due at fixed times, whether or not earlier ones were answered. So a node that hangs
//! cannot hide how many requests it delays.
//!
//! Most requests come from the [workload](meridian_harness::workload). In addition, each client
//! writes a number to the *beat* of its region with every tenth request, and reads the beats of the
//! others. They show how old the data of another region is.

use anyhow::{Context as _, Result};
use meridian_client::Client;
use meridian_harness::history::{Asked, End, Fact, History, Kind, Op};
use meridian_harness::workload::{Drawn, Workload, http};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Usual number of requests per second in each region.
pub const RATE: u32 = 100;
/// Timeout of a request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of keys of each type.
const KEYS: usize = 12;
/// The bucket of all keys.
const BUCKET: &str = "chaos";
/// Prefix of the keys of beats.
const BEAT: &str = "beat/";
/// Time in µs in which a write reaches other nodes.
pub(crate) const REPLICATION_US_MAX: u64 = 2_000_000;
/// Maximum time in µs between two records that shards are moving.
const MOVING_US_MAX: u64 = 5_000_000;
/// One in this many requests writes the beat; two others read the beats of other regions.
const BEAT_EVERY: u32 = RATE / 10;

/// The clients of all regions.
pub struct Clients {
    ledger: Arc<Ledger>,
    is_over: Arc<AtomicBool>,
    running: JoinHandle<()>,
}

/// Everything that the clients have asked and were answered.
pub struct Ledger {
    began: Instant,
    urls: Vec<String>,
    state: Mutex<State>,
}

struct State {
    endpoints: Vec<Client>,
    workload: Workload<String>,
    rng: ChaCha8Rng,
    log: Log,
}

/// The requests and the times when they were due.
#[derive(Clone, Default)]
pub struct Log {
    /// The requests, in the order in which they were sent.
    pub history: History,
    /// For each request, the time in µs when it was due.
    pub due: Vec<u64>,
}

impl Clients {
    /// Starts one client for each of these nodes, with `rate` requests per second.
    ///
    /// # Errors
    /// If the runtime cannot be started.
    pub fn start(urls: &[String], rate: u32, seed: u64) -> Result<Clients> {
        let endpoints = urls.iter().map(|url| connect(url)).collect::<Result<_>>()?;
        let state = State {
            endpoints,
            workload: Workload::new(urls.len()),
            rng: ChaCha8Rng::seed_from_u64(seed),
            log: Log::default(),
        };
        let ledger = Arc::new(Ledger { began: Instant::now(), urls: urls.into(), state: Mutex::new(state) });
        let is_over = Arc::new(AtomicBool::new(false));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (shared, ends) = (ledger.clone(), is_over.clone());
        let running = thread::spawn(move || runtime.block_on(run(shared, rate, ends)));
        Ok(Clients { ledger, is_over, running })
    }

    /// Reads the requests so far. The clients wait meanwhile.
    pub fn with_log<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.ledger.state().log)
    }

    /// Returns the time of the start.
    pub fn began(&self) -> Instant {
        self.ledger.began
    }

    /// Returns the time since the start in µs.
    pub fn now_us(&self) -> u64 {
        self.ledger.now_us()
    }

    /// Records that a node has lost its disk now, or got an older one. What it has acknowledged a
    /// moment ago may have been on this disk only. So its client begins a new session: the old one
    /// may have seen such a write, and would be refused.
    pub fn record_replaced(&self, node: u32) {
        let now = self.now_us();
        let mut state = self.ledger.state();
        let at = node as usize - 1;
        state.endpoints[at] = connect(&self.ledger.urls[at]).expect("the URL was accepted before");
        let is_destroyed = |op: &&Op| {
            let acknowledged = op.ended.as_ref().map(|(at, _)| *at);
            op.node == node && acknowledged.is_some_and(|at| at + REPLICATION_US_MAX > now)
        };
        let ops = state.log.history.ops.iter();
        let mut facts: Vec<Fact> = ops.filter(is_destroyed).map(|op| Fact::Destroyed { op: op.op }).collect();
        facts.push(Fact::Replaced { node });
        state.log.history.facts.extend(facts.into_iter().map(|fact| (now, fact)));
    }

    /// Records that each node may answer from copies of other nodes now, and since the last such
    /// record. Each request may have met another copy, which lacked what the node had acknowledged
    /// a moment before.
    pub fn record_moved(&self) {
        let now = self.now_us();
        let mut state = self.ledger.state();
        let History { ops, facts, .. } = &mut state.log.history;
        let recorded = facts.iter().rev().find(|(_, fact)| matches!(fact, Fact::Replaced { .. }));
        let since = recorded.map_or(0, |(at, _)| *at).max(now.saturating_sub(MOVING_US_MAX));
        let ends = ops.iter().filter_map(|op| Some((op.ended.as_ref()?.0, op.node)));
        facts.extend(ends.filter(|(at, _)| *at > since).map(|(at, node)| (at, Fact::Replaced { node })));
        let nodes = 1..=self.ledger.urls.len() as u32;
        facts.extend(nodes.map(|node| (now, Fact::Replaced { node })));
    }

    /// Stops sending, and waits for the last answers.
    ///
    /// # Errors
    /// If the clients have panicked.
    pub fn stop(self) -> Result<Arc<Ledger>> {
        self.is_over.store(true, Ordering::Relaxed);
        self.running.join().ok().context("the clients panicked")?;
        Ok(self.ledger)
    }
}

fn connect(url: &str) -> Result<Client> {
    Ok(Client::builder().timeout(TIMEOUT).rounds_max(1).calls_max(10_000).connect([url])?)
}

/// Sends the requests of all regions when they are due.
async fn run(ledger: Arc<Ledger>, rate: u32, is_over: Arc<AtomicBool>) {
    let regions = ledger.urls.len();
    let mut requests = JoinSet::new();
    let mut due = tokio::time::interval_at(ledger.began.into(), Duration::from_secs(1) / rate);
    for number in 0.. {
        let due_at = due.tick().await.into_std();
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        for region in 0..regions {
            let drawn = ledger.draw(region, number, rate);
            requests.spawn(ledger.clone().send(region, drawn, due_at));
        }
        while requests.try_join_next().is_some() {}
    }
    requests.join_all().await;
}

impl Ledger {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }

    fn draw(&self, region: usize, number: u32, rate: u32) -> Drawn<String> {
        let regions = self.urls.len();
        let after_ms = |ms: u32| (ms * rate).div_ceil(1000);
        match number % BEAT_EVERY {
            0 => beat(region, Asked::Put((number / BEAT_EVERY).to_string())),
            step if step == after_ms(40) => beat((region + 1) % regions, Asked::Read),
            step if step == after_ms(80) => beat((region + regions - 1) % regions, Asked::Read),
            _ => {
                let State { workload, rng, .. } = &mut *self.state();
                workload.draw(rng, KEYS, region)
            }
        }
    }

    /// Sends a request to the node of a region, records it with its end, and returns the end.
    async fn send(self: Arc<Self>, region: usize, drawn: Drawn<String>, due: Instant) -> End {
        let index = self.record_start(region, &drawn, due);
        let client = self.state().endpoints[region].clone();
        let result = client.send(http::request(BUCKET, &drawn)).await;
        let (end, context) = http::end(&drawn, result);
        let now = self.now_us();
        let mut state = self.state();
        state.workload.record(region, &drawn, &end, context);
        if matches!((&end, &drawn.asked), (End::Info { .. }, Asked::Increment(_))) {
            // Any sum with or without this increment is right. So the next ones go to a new
            // counter, which still shows a wrong sum.
            state.workload.leave(&drawn.key);
        }
        state.log.history.ops[index].ended = Some((now, end.clone()));
        end
    }

    fn record_start(&self, region: usize, drawn: &Drawn<String>, due: Instant) -> usize {
        let mut state = self.state();
        let index = state.log.history.ops.len();
        let (op, number, began) = (index as u64 + 1, region as u32 + 1, self.now_us());
        let sent = Op { op, client: number, node: number, began, ..drawn.op(drawn.context.clone()) };
        state.log.history.ops.push(sent);
        state.log.due.push((due - self.began).as_micros() as u64);
        index
    }

    /// Reads all keys in all regions, and returns all requests.
    ///
    /// # Errors
    /// If the runtime cannot be started.
    pub fn finish(self: Arc<Self>) -> Result<Log> {
        let now = self.now_us();
        self.state().log.history.facts.push((now, Fact::Quiet));
        let last: Vec<Drawn<String>> = self.state().workload.last_requests().collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            for region in 0..self.urls.len() {
                let beats = (0..self.urls.len()).map(|other| beat(other, Asked::Read));
                for first in last.iter().cloned().chain(beats) {
                    let mut next = Some(first);
                    while let Some(drawn) = next {
                        let end = self.clone().send(region, drawn.clone(), Instant::now()).await;
                        next = drawn.next_page(&end);
                    }
                }
            }
        });
        Ok(self.state().log.clone())
    }
}

/// Returns a request for the beat of a region.
fn beat(region: usize, asked: Asked) -> Drawn<String> {
    Drawn::new(beat_key(region), Some(Kind::Register), asked)
}

/// Returns the key of the beat of a region.
pub fn beat_key(region: usize) -> String {
    format!("{BEAT}{}", region + 1)
}

/// Returns the region whose beat has this key.
pub fn beat_region(key: &str) -> Option<usize> {
    key.strip_prefix(BEAT)?.parse::<usize>().ok()?.checked_sub(1)
}

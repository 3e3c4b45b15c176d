//! Failover under load: nodes are killed and frozen. Every repeatable call must succeed, and the
//! errors of increments must report the correct outcome.

use meridian_client::{Client, Error, Outcome, WatchEvent};
use meridian_harness::{Cluster, Scratch, sized, wait_until};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Number of concurrent tasks.
const TASKS: u64 = 8;
/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of rounds that all tasks together complete before and after each fault.
const ROUNDS: u64 = 400;

/// Returns how often one node is killed and the next one frozen.
fn fault_rounds() -> usize {
    sized(1, 3)
}

/// Counters that all tasks share.
#[derive(Default)]
struct Tally {
    stop: AtomicBool,
    /// Completed rounds. A round is one call of each kind.
    rounds: AtomicU64,
    counted: AtomicU64,
    /// Increments with an unknown outcome.
    unknown: AtomicU64,
}

/// The number of rounds that a task has completed.
struct Done {
    task: u64,
    rounds: u64,
}

/// Makes one call of each kind in a loop, until told to stop. Only increments may fail.
async fn work(client: Client, task: u64, tally: Arc<Tally>) -> Result<Done, Error> {
    let bucket = client.bucket("load");
    let own = bucket.register(format!("own/{task}"));
    let members = bucket.set(format!("set/{task}"));
    let high = bucket.max("high");
    let on = bucket.flag(format!("on/{task}"));
    let fields = bucket.map(format!("map/{task}"));
    let mut rounds = 0;
    while !tally.stop.load(Ordering::Relaxed) {
        rounds += 1;
        own.put(rounds.to_string()).await?;
        members.add([rounds.to_string()]).await?;
        high.observe((rounds * TASKS + task) as i64).await?;
        on.enable().await?;
        fields.change().set("last", &rounds).add("all", [rounds.to_string()]).await?;
        own.get().await?;
        bucket.keys().prefix("own/").next_page().await?;
        match bucket.counter("count").increment(1).timeout(Duration::from_secs(2)).await {
            Ok(_) => tally.counted.fetch_add(1, Ordering::Relaxed),
            Err(error) if error.outcome() == Outcome::Unknown => {
                tally.unknown.fetch_add(1, Ordering::Relaxed)
            }
            Err(error) => return Err(error),
        };
        tally.rounds.fetch_add(1, Ordering::Relaxed);
    }
    Ok(Done { task, rounds })
}

/// Starts the tasks on a new thread, and gives each one of the clients.
fn start(clients: &[Client], tally: &Arc<Tally>) -> thread::JoinHandle<Vec<Done>> {
    let clients = clients.to_vec();
    let tally = Arc::clone(tally);
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let tasks = (0..TASKS).zip(clients.iter().cycle());
            let tasks =
                tasks.map(|(task, client)| tokio::spawn(work(client.clone(), task, Arc::clone(&tally))));
            let mut done = Vec::new();
            for task in tasks.collect::<Vec<_>>() {
                done.push(task.await.expect("the task ends").expect("repeatable calls succeed"));
            }
            done
        })
    })
}

/// The values of some keys, as a client that watches them was told.
#[derive(Clone, Default)]
struct Watched(Arc<Mutex<BTreeMap<String, String>>>);

impl Watched {
    /// Watches the registers of all tasks on a new thread, until the test ends.
    fn start(client: Client) -> Watched {
        let watched = Watched::default();
        let told = watched.clone();
        let follow = async move {
            let mut watch = client.bucket("load").watch().prefix("own/").from_start();
            loop {
                // Without any node that answers, the next call goes on.
                let Ok(event) = watch.next().await else { continue };
                let mut keys = told.0.lock().unwrap_or_else(PoisonError::into_inner);
                match event {
                    WatchEvent::Changed(change) => {
                        let value = change.entry.and_then(|entry| entry.value).expect("a register");
                        keys.insert(String::from_utf8_lossy(&change.key).into(), value.to_string());
                    }
                    WatchEvent::Restarted => keys.clear(),
                }
            }
        };
        thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(follow)
        });
        watched
    }

    fn knows(&self, done: &[Done]) -> bool {
        let keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = |done: &Done| (format!("own/{}", done.task), format!("\"{}\"", done.rounds));
        *keys == done.iter().map(last).collect()
    }
}

/// Waits until a condition is true. The tasks must go on meanwhile.
fn while_working(what: &str, worker: &thread::JoinHandle<Vec<Done>>, mut is_met: impl FnMut() -> bool) {
    wait_until(|| is_met() || worker.is_finished(), || what.into());
    assert!(!worker.is_finished(), "{what}: a task has ended");
}

#[test]
fn repeatable_calls_succeed_while_nodes_are_killed_and_frozen() {
    let scratch = Scratch::new("sdk-killed");
    let mut cluster = Cluster::start(scratch.path(), 3).expect("three nodes");
    // Each node is preferred by one client.
    let clients = [0, 1, 2].map(|first| client(&cluster, first));
    let tally = Arc::new(Tally::default());
    let worker = start(&clients, &tally);
    let watched = Watched::start(client(&cluster, 0));
    let continues = |what: &str| {
        let before = tally.rounds.load(Ordering::Relaxed);
        while_working(what, &worker, || tally.rounds.load(Ordering::Relaxed) >= before + ROUNDS);
    };
    continues("before the first fault");
    for round in 0..fault_rounds() {
        let killed = round;
        let frozen = (round + 1) % 3;
        cluster.nodes[killed].kill().expect("the node runs");
        continues("one node is killed");
        cluster.nodes[frozen].freeze().expect("the node runs");
        continues("the next one is frozen too");
        cluster.nodes[killed].restart().expect("the node restarts");
        while_working("its client uses the killed node again", &worker, || {
            clients[killed].endpoint_statuses()[0].is_healthy
        });
        continues("the killed node has recovered");
        cluster.nodes[frozen].go_on().expect("the node answers");
        while_working("all endpoints are healthy", &worker, || {
            clients.iter().flat_map(Client::endpoint_statuses).all(|status| status.is_healthy)
        });
    }
    tally.stop.store(true, Ordering::Relaxed);
    let done = worker.join().expect("the tasks end");
    cluster.wait_converged().expect("all replicas are equal");
    check(&cluster, &done, &tally);
    wait_until(|| watched.knows(&done), || "a watcher has missed changes".into());
}

/// Creates a client that prefers this node.
fn client(cluster: &Cluster, first: usize) -> Client {
    let nodes = cluster.nodes.iter().cycle().skip(first).take(cluster.nodes.len());
    // If only a frozen node has what a session has seen, its calls wait until that node goes on.
    let builder = Client::builder().timeout(TIMEOUT).attempt_timeout(Duration::from_millis(300));
    builder.connect(nodes.map(|node| node.url())).expect("endpoints")
}

/// Checks that every node has all writes.
fn check(cluster: &Cluster, done: &[Done], tally: &Tally) {
    let counted = tally.counted.load(Ordering::Relaxed);
    let unknown = tally.unknown.load(Ordering::Relaxed);
    println!(
        "{} rounds of 8 calls, {counted} increments counted, {unknown} unknown",
        tally.rounds.load(Ordering::Relaxed)
    );
    for index in 0..cluster.nodes.len() {
        let get = |key: &str| {
            cluster.request(index, "GET", &format!("/v1/kv/load/{key}"), "").expect("the node answers").text()
        };
        for Done { task, rounds } in done {
            assert_eq!(get(&format!("own/{task}")), rounds.to_string(), "the last put of {task}");
            assert_eq!(get(&format!("on/{task}")), "true");
            assert_eq!(get(&format!("map/{task}?path=/last")), rounds.to_string());
            let all: BTreeSet<String> = (1..=*rounds).map(|round| round.to_string()).collect();
            let all = serde_json::to_string(&all).expect("a list");
            assert_eq!(get(&format!("set/{task}")), all);
            assert_eq!(get(&format!("map/{task}?path=/all")), all);
        }
        let high =
            done.iter().map(|Done { task, rounds }| rounds * TASKS + task).max().expect("there are tasks");
        assert_eq!(get("high"), high.to_string());
        let count: u64 = get("count").parse().expect("a number");
        assert!((counted..=counted + unknown).contains(&count), "{count} of {counted} and {unknown} unknown");
    }
    // A round has two faults. Each may interrupt one increment of each task, and a slow restart
    // another.
    assert!(
        unknown <= 4 * fault_rounds() as u64 * TASKS,
        "too many increments with an unknown outcome: {unknown}"
    );
}

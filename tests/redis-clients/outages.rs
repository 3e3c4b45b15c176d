//! Homes of a queue database that are killed, paused and cut off, and what clients notice of that.

use crate::php;
use anyhow::{Result, ensure};
use meridian_harness::resp::Connection;
use meridian_harness::{Cluster, Process, Scratch, pause_until, wait_until};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Time for which a home stays away.
const OUTAGE: Duration = Duration::from_secs(20);
/// Time to live of the lock. It is longer than a fail-over.
const LOCK: Duration = Duration::from_secs(4);

pub(crate) fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Starts a node in each of three regions. A packet between them takes `delay_ms`, unless
/// `DELAY_MS` says otherwise.
pub(crate) fn start(scratch: &Scratch, delay_ms: u64) -> Result<Cluster> {
    let cluster = Cluster::build(scratch.path()).regions(&["eu", "us", "ap"]).redis().links(1).start()?;
    cluster.links().change(|_, _, link| link.delay = Duration::from_millis(variable("DELAY_MS", delay_ms)));
    cluster.wait_healthy()?;
    Ok(cluster)
}

/// Waits until the queue databases have a home, and returns the index of that node.
pub(crate) fn home(cluster: &Cluster) -> usize {
    // The first command starts the election.
    wait_until(|| is_serving(cluster.nodes[0].redis()), || "the database does not answer".into());
    let mut home = None;
    let find = || {
        home = cluster
            .nodes
            .iter()
            .position(|node| node.metric("meridian_queue_homes").is_ok_and(|count| count > 0));
        home.is_some()
    };
    wait_until(find, || "the database has no home".into());
    home.expect("it was found")
}

/// Takes the home away for a while, in one of three ways, and returns its index. The others must
/// take merging writes.
pub(crate) fn strike(cluster: &mut Cluster, number: usize) -> Result<usize> {
    let (home, began) = (home(cluster), Instant::now());
    let mut others = [1, 2].map(|step| cluster.nodes[(home + step) % 3].redis_client());
    match number % 3 {
        0 => cluster.nodes[home].kill().map(drop)?,
        1 => cluster.nodes[home].freeze()?,
        _ => cluster.links().change(|from, to, link| link.is_cut = from == home || to == home),
    }
    while began.elapsed() < OUTAGE {
        for other in &mut others {
            ensure!(other.say("SET merges 1") == "OK", "a merging key is refused");
        }
        // Writes without a pause would take the processor from the workers.
        pause_until(Instant::now() + Duration::from_millis(10));
    }
    match number % 3 {
        0 => cluster.nodes[home].restart()?,
        1 => cluster.nodes[home].go_on()?,
        _ => cluster.links().change(|_, _, link| link.is_cut = false),
    }
    cluster.wait_healthy()?;
    Ok(home)
}

/// Asks for the lock until the end. Returns for each answer the time of the request, its own time,
/// and true if it grants the lock.
fn contend(address: SocketAddr, is_done: &AtomicBool) -> Vec<(Instant, Instant, bool)> {
    let lines = ["SELECT 16".into(), format!("SET lock holder NX PX {}", LOCK.as_millis())];
    let mut answers = Vec::new();
    while !is_done.load(Ordering::Relaxed) {
        wait_until(|| Connection::try_open(address).is_ok(), || "the node does not return".into());
        let Ok(mut connection) = Connection::try_open(address) else { continue };
        while !is_done.load(Ordering::Relaxed)
            && let asked = Instant::now()
            && let Ok(replies) = connection.pipeline(&lines)
        {
            if let ("OK", reply @ ("OK" | "nil")) = (&replies[0].to_string()[..], &replies[1].to_string()[..])
            {
                answers.push((asked, Instant::now(), reply == "OK"));
            }
        }
    }
    answers
}

#[test]
fn a_lock_has_one_holder() -> Result<()> {
    let scratch = Scratch::new("clients-lock");
    let (mut cluster, is_done) = (start(&scratch, 1)?, &AtomicBool::new(false));
    let addresses = [0, 1, 2].map(|at| cluster.nodes[at].redis());
    let mut answers = thread::scope(|scope| {
        let clients = addresses.map(|address| scope.spawn(move || contend(address, is_done)));
        let struck =
            scope.spawn(|| (0..12).try_for_each(|number| strike(&mut cluster, number).map(drop))).join();
        is_done.store(true, Ordering::Relaxed);
        struck
            .expect("the faults end")
            .map(|()| clients.map(|client| client.join().expect("a client")).concat())
    })?;
    answers.sort_by_key(|(_, answered, _)| *answered);
    let pauses = answers.windows(2).map(|pair| pair[1].1 - pair[0].1).filter(|pause| pause.as_secs() > 0);
    let pauses = Vec::from_iter(pauses);
    println!("times without an answer: {pauses:.1?}");
    ensure!(pauses.iter().all(|pause| *pause < OUTAGE / 2), "the other nodes have waited for the struck one");
    answers.retain(|(.., is_granted)| *is_granted);
    // Each grant lies between its request and its answer. Times have whole milliseconds.
    let is_apart = |pair: &[(Instant, Instant, bool)]| {
        (pair[1].1 - pair[0].0).max(pair[0].1 - pair[1].0) + Duration::from_millis(2) >= LOCK
    };
    ensure!(answers.len() > 10 && answers.windows(2).all(is_apart), "the grants: {answers:?}");
    Ok(())
}

/// The cut home gets a request for the lock and cannot commit it. That request must not take effect
/// after the next home has granted the lock.
#[test]
fn a_symfony_lock_has_one_holder_after_a_cut() -> Result<()> {
    let scratch = Scratch::new("clients-symfony-lock");
    let cluster = start(&scratch, 1)?;
    let url = |at: usize| format!("redis://{}/16", cluster.nodes[at % 3].redis());
    let call = |client: &mut Process, method: &str| {
        client.send(&format!("{method}\n"))?;
        client.line()
    };
    let home = home(&cluster);
    let mut ada = php("lock.php").env("REDIS_URL", url(home)).start()?;
    let mut bob = php("lock.php").env("REDIS_URL", url(home + 1)).start()?;
    assert_eq!(call(&mut ada, "isAcquired")?, "false");

    cluster.links().change(|from, to, link| link.is_cut = from == home || to == home);
    assert_eq!(call(&mut ada, "acquire")?, "failed");
    wait_until(|| is_serving(cluster.nodes[(home + 1) % 3].redis()), || "no node takes over".into());
    assert_eq!(call(&mut bob, "acquire")?, "true");
    cluster.links().change(|_, _, link| link.is_cut = false);
    cluster.wait_healthy()?;
    cluster.wait_converged()?;

    assert_eq!(call(&mut ada, "acquire")?, "false");
    assert_eq!([call(&mut ada, "isAcquired")?, call(&mut bob, "isAcquired")?], ["false", "true"]);
    assert_eq!([call(&mut bob, "release")?, call(&mut ada, "acquire")?], ["null", "true"]);
    Ok(())
}

/// Returns true if a node answers a read of database 16.
fn is_serving(address: SocketAddr) -> bool {
    let replies = Connection::open(address).pipeline(&["SELECT 16", "EXISTS nothing"]);
    replies.is_ok_and(|replies| replies[1].to_string() == "0")
}

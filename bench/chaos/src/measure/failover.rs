//! The time without strong writes after a fault of the leader, and the answers of a leader that is
//! cut off.
//!
//! Requests start at fixed intervals, whether or not earlier ones were answered, and have the
//! default `timeout`. So a request that waits for the old leader does not hide the new one.

use crate::figures::percentile_ms;
use crate::threads::result_of;
use anyhow::{Context, Result, ensure};
use meridian_harness::Cluster;
use meridian_harness::http::Client;
use meridian_harness::strong::{self, LeaderFault, NODES};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Interval between two writes in the majority. A measured time can be this much too long.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time without a write in the majority. Beyond it the benchmark fails.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// Interval between two requests to the node that is cut off.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Time after a cut from which every strong request must get 503.
const SETTLED: Duration = Duration::from_secs(4);
/// Time after a cut in which the node gets requests.
const CUT_TIME: Duration = Duration::from_secs(5);

const STRONG_KEY: &str = "/v1/kv/strong.chaos/failover";
const MERGING_KEY: &str = "/v1/kv/chaos/failover";
/// The requests to the node that is cut off, in turns.
const PROBES: [(&str, &str); 4] =
    [("PUT", STRONG_KEY), ("PUT", MERGING_KEY), ("GET", STRONG_KEY), ("GET", MERGING_KEY)];

/// The result of one fault.
pub struct Failover {
    fault: LeaderFault,
    /// Time from the fault until a write was acknowledged that began after it.
    outage: Duration,
    probes: Vec<Probe>,
}

/// A request to the node that is cut off.
struct Probe {
    key: &'static str,
    /// Time from the cut to the request.
    began: Duration,
    took: Duration,
    /// The status; `None` without an answer.
    status: Option<u16>,
}

/// Injects each fault `rounds` times. The work is shared by several clusters that run at once.
///
/// # Errors
/// If a cluster does not start, or does not recover from a fault.
pub fn measure(directory: &Path, rounds: usize, clusters: usize) -> Result<Vec<Failover>> {
    let count = rounds * LeaderFault::ALL.len();
    let next = AtomicUsize::new(0);
    let work = |mut cluster: Cluster| {
        let mut failovers = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                return Ok(failovers);
            }
            let fault = LeaderFault::ALL[number % LeaderFault::ALL.len()];
            let failover =
                fail_over(&mut cluster, fault).with_context(|| format!("leader {}", fault.as_str()));
            // After an error the other clusters stop too.
            failovers.push(failover.inspect_err(|_| next.store(count, Ordering::Relaxed))?);
        }
    };
    // All clusters start before the first fault, so that their start disturbs no measurement.
    let start = |number: usize| strong::start(&directory.join(number.to_string()));
    let clusters = in_parallel(0..clusters.min(count), start)?;
    Ok(in_parallel(clusters, work)?.into_iter().flatten().collect())
}

/// Formats the results as two Markdown tables.
pub fn tables(failovers: &[Failover]) -> String {
    let mut text = String::from("| leader | rounds | first write in the majority: p50 | p99 | max |\n");
    text += "|---|---|---|---|---|\n";
    for fault in LeaderFault::ALL {
        let of_fault = failovers.iter().filter(|failover| failover.fault == fault);
        let outages: Vec<Duration> = of_fault.map(|failover| failover.outage).collect();
        text += &format!("| {} | {} | {} |\n", fault.as_str(), outages.len(), percentiles(&outages));
    }
    text += "\n| requests to the node that is cut off | count | answers | p50 | p99 | max |\n";
    text += "|---|---|---|---|---|---|\n";
    let settled_s = SETTLED.as_secs();
    for (name, key, times) in [
        (format!("strong, in the first {settled_s} s"), STRONG_KEY, Duration::ZERO..SETTLED),
        ("strong, later".into(), STRONG_KEY, SETTLED..Duration::MAX),
        ("merging".into(), MERGING_KEY, Duration::ZERO..Duration::MAX),
    ] {
        let probes = failovers.iter().flat_map(|failover| &failover.probes);
        let probes: Vec<&Probe> =
            probes.filter(|probe| probe.key == key && times.contains(&probe.began)).collect();
        let took: Vec<Duration> = probes.iter().map(|probe| probe.took).collect();
        text += &format!("| {name} | {} | {} | {} |\n", probes.len(), shares(&probes), percentiles(&took));
    }
    text
}

/// Returns the number of requests to nodes that were cut off whose answer breaks a promise.
pub fn wrong_answers(failovers: &[Failover]) -> usize {
    failovers.iter().flat_map(|failover| &failover.probes).filter(|probe| !probe.is_as_promised()).count()
}

impl Probe {
    fn is_as_promised(&self) -> bool {
        match self.status {
            Some(200 | 204) => self.key == MERGING_KEY,
            Some(503) => self.key == STRONG_KEY,
            Some(504) => self.key == STRONG_KEY && self.began < SETTLED,
            _ => false,
        }
    }
}

fn fail_over(cluster: &mut Cluster, fault: LeaderFault) -> Result<Failover> {
    let leader = strong::wait_leader(cluster)?;
    cluster.request(leader, "PUT", MERGING_KEY, "before")?;
    let [minority, majority @ ..] = [0, 1, 2].map(|step| cluster.nodes[(leader + step) % NODES].address());
    let before = Instant::now();
    fault.inject(cluster, leader)?;
    let (outage, probes) = thread::scope(|scope| {
        let outage = scope.spawn(|| first_write(majority, before));
        let probes = if fault == LeaderFault::Cut { probe(minority) } else { Vec::new() };
        (result_of(outage), probes)
    });
    fault.end(cluster, leader)?;
    Ok(Failover { fault, outage: outage?, probes })
}

/// Writes at two nodes in turns. Returns the time from `fault` to the first acknowledgement.
fn first_write(nodes: [SocketAddr; 2], fault: Instant) -> Result<Duration> {
    let first = &OnceLock::new();
    thread::scope(|scope| {
        for node in nodes.into_iter().cycle().take_while(|_| first.get().is_none()) {
            ensure!(fault.elapsed() < OUTAGE_MAX, "the majority takes no write for {OUTAGE_MAX:?}");
            scope.spawn(move || {
                if status(node, "PUT", STRONG_KEY) == Some(204) {
                    first.get_or_init(|| fault.elapsed());
                }
            });
            thread::park_timeout(WRITE_INTERVAL);
        }
        Ok(*first.wait())
    })
}

/// Sends strong and merging requests to a node that has just been cut off.
fn probe(node: SocketAddr) -> Vec<Probe> {
    let cut = Instant::now();
    thread::scope(|scope| {
        let mut requests = Vec::new();
        for (method, key) in PROBES.into_iter().cycle().take_while(|_| cut.elapsed() < CUT_TIME) {
            requests.push(scope.spawn(move || {
                let began = cut.elapsed();
                let status = status(node, method, key);
                Probe { key, began, took: cut.elapsed() - began, status }
            }));
            thread::park_timeout(PROBE_INTERVAL);
        }
        requests.into_iter().map(result_of).collect()
    })
}

/// Sends a request on a new connection. Returns its status; `None` without an answer.
fn status(node: SocketAddr, method: &str, key: &str) -> Option<u16> {
    let body: &[u8] = if method == "PUT" { b"after" } else { b"" };
    Some(Client::connect(node).ok()?.request(method, key, &[], body).ok()?.status)
}

fn in_parallel<T: Send, U: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<U> + Sync,
) -> Result<Vec<U>> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(result_of).collect()
    })
}

/// Formats p50, p99 and the maximum as cells.
fn percentiles(times: &[Duration]) -> String {
    let mut times_us: Vec<u64> = times.iter().map(|time| time.as_micros() as u64).collect();
    let cell = |percent| percentile_ms(&mut times_us, percent).map_or("-".into(), |ms| format!("{ms:.0} ms"));
    [50, 99, 100].map(cell).join(" | ")
}

/// Formats the share of each status. All successes count as one.
fn shares(probes: &[&Probe]) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for probe in probes {
        let name = match probe.status {
            Some(200 | 204) => "success".into(),
            Some(status) => status.to_string(),
            None => "none".into(),
        };
        *counts.entry(name).or_default() += 1;
    }
    let share = |(name, count)| format!("{name}: {:.2} %", 100.0 * count as f64 / probes.len() as f64);
    counts.into_iter().map(share).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_cut_off_must_refuse_strong_keys_and_serve_merging_keys() {
        let is_right = |key, began_s, status| {
            Probe { key, began: Duration::from_secs(began_s), took: Duration::ZERO, status }.is_as_promised()
        };
        assert!(is_right(STRONG_KEY, 3, Some(504)) && is_right(STRONG_KEY, 4, Some(503)));
        assert!(!is_right(STRONG_KEY, 4, Some(504)) && !is_right(STRONG_KEY, 0, Some(200)));
        assert!(is_right(MERGING_KEY, 0, Some(204)));
        assert!(!is_right(MERGING_KEY, 0, Some(503)) && !is_right(MERGING_KEY, 0, None));
    }
}

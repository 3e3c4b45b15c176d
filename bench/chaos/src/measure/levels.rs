//! The price of consistency: how long requests take at each level, in each region.

use crate::sites::{self, Profile, REGIONS};
use crate::threads::result_of;
use anyhow::{Result, ensure};
use meridian_harness::{Cluster, NodeProcess};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The levels, in the order of [`Price::writes`] and [`Price::reads`].
pub const LEVELS: [&str; 3] = ["local", "quorum", "all"];
/// Number of requests of each kind.
const REQUESTS: usize = 30;

/// Medians of the time that requests take in one region.
#[derive(Debug)]
pub struct Price {
    /// The region.
    pub region: &'static str,
    /// A PUT at each level.
    pub writes: [Duration; LEVELS.len()],
    /// A GET at each level.
    pub reads: [Duration; LEVELS.len()],
}

/// Starts the three regions of the benchmark in an empty directory, and measures them.
///
/// # Errors
/// If a node does not start, or a request fails.
pub fn measure(directory: &Path) -> Result<Vec<Price>> {
    let (cluster, _) = sites::start(Cluster::build(directory), 0, Profile::Small, 0)?;
    thread::scope(|scope| {
        let regions = REGIONS.into_iter().zip(&cluster.nodes);
        let threads: Vec<_> =
            regions.map(|(region, node)| scope.spawn(move || price(region, node))).collect();
        threads.into_iter().map(result_of).collect()
    })
}

fn price(region: &'static str, node: &NodeProcess) -> Result<Price> {
    let mut price = Price { region, writes: Default::default(), reads: Default::default() };
    for (index, level) in LEVELS.into_iter().enumerate() {
        price.writes[index] = median(node, "PUT", level)?;
        price.reads[index] = median(node, "GET", level)?;
    }
    Ok(price)
}

fn median(node: &NodeProcess, method: &str, level: &str) -> Result<Duration> {
    let mut client = node.client()?;
    let target = format!("/v1/kv/levels/{}?consistency={level}&timeout=5s", node.name());
    let mut times = Vec::with_capacity(REQUESTS);
    for _ in 0..REQUESTS {
        let began = Instant::now();
        let answer = client.request(method, &target, &[], if method == "PUT" { b"ada" } else { b"" })?;
        times.push(began.elapsed());
        ensure!(matches!(answer.status, 200 | 204), "{method} {target}: {} {}", answer.status, answer.text());
    }
    times.sort_unstable();
    Ok(times[REQUESTS / 2])
}

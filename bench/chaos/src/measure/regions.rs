//! The cost of replication between regions with several nodes each: the bytes on the links, and the
//! time until a write is visible elsewhere.

use super::requests::{has_key, put};
use crate::sites::{self, REGIONS};
use crate::threads::{poll, result_of};
use anyhow::{Result, ensure};
use clap::Args;
use meridian_harness::{Cluster, NodeProcess, PATIENCE, pause_until};
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// Number of connections that write at each node.
const WRITERS: u32 = 2;
/// Time between reads of a key that has not arrived.
const POLL: Duration = Duration::from_millis(2);
/// Time after the load in which its reports still count.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The options of `meridian-chaos regions`.
#[derive(Args)]
pub struct RegionsArgs {
    /// Writes per second at all nine nodes together, separated by commas. The timed writes are
    /// added to them.
    #[arg(long, value_delimiter = ',', default_value = "200,500,1000", value_parser = clap::value_parser!(u32).range(10..=20_000))]
    rates: Vec<u32>,
    /// Bytes of each value; JSON documents have about as many.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    value_bytes: u32,
    /// Duration of each load in seconds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Seed for the values.
    #[arg(long, default_value_t = 0)]
    seed: u32,
}

/// One load.
#[derive(Clone, Copy)]
struct RegionLoad {
    rate: u32,
    kind: ValueKind,
    value_bytes: usize,
    seconds: u32,
    /// The seed of its keys and values. Each load has another one.
    seed: u64,
}

/// The content of the values of a load.
#[derive(Clone, Copy, Debug)]
pub enum ValueKind {
    /// Random bytes, which cannot be compressed.
    Random,
    /// Carts with random ids, prices and times.
    Json,
}

/// A running cluster whose nodes are spread over regions.
pub struct RegionalCluster {
    /// The nodes, region by region.
    pub cluster: Cluster,
    /// The region of each node.
    regions: Vec<usize>,
}

impl RegionalCluster {
    /// Starts so many nodes in each region, of at most three. All nodes hold all shards.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn start(directory: &Path, sizes: &[usize], options: &[&str]) -> Result<RegionalCluster> {
        let regions: Vec<usize> = (0..sizes.len()).flat_map(|region| vec![region; sizes[region]]).collect();
        let names: Vec<&str> = regions.iter().map(|region| REGIONS[*region]).collect();
        let mut cluster = Cluster::build(directory).regions(&names).options(options).links(0).prepare()?;
        sites::set_delays(&cluster, |node| regions[node]);
        cluster.start_nodes()?;
        // Then every node knows the regions of all members.
        cluster.wait_healthy()?;
        Ok(RegionalCluster { cluster, regions })
    }

    /// Returns the bytes that have passed between regions so far, with the IP and UDP headers.
    pub fn bytes_between_regions(&self) -> u64 {
        let mut bytes = 0;
        self.cluster.links().change(|from, to, link| {
            bytes += if self.regions[from] == self.regions[to] { 0 } else { link.bytes };
        });
        bytes
    }

    /// Sends one connection's share of a load. Returns the bytes of its keys and values.
    fn write(&self, load: RegionLoad, writer: u32, began: Instant) -> Result<usize> {
        let mut client = self.cluster.nodes[(writer / WRITERS) as usize].client()?;
        let mut rng = ChaCha8Rng::seed_from_u64(load.seed << 8 | u64::from(writer));
        let rate = f64::from(load.rate) / f64::from(WRITERS) / self.regions.len() as f64;
        let (mut bytes, mut due_s) = (0, 0.0);
        loop {
            // Independent clients: the pauses are distributed exponentially.
            due_s -= (1.0 - rng.random::<f64>()).ln() / rate;
            if due_s >= f64::from(load.seconds) {
                return Ok(bytes);
            }
            pause_until(began + Duration::from_secs_f64(due_s));
            let key = format!("{:016x}", rng.random::<u64>());
            let value = load.kind.value(load.value_bytes, &mut rng);
            put(&mut client, &format!("/v1/kv/values/{key}"), &value)?;
            bytes += key.len() + value.len();
        }
    }

    /// Writes at one node, and reads at each node of the other regions in turn. Returns the bytes
    /// written, and the times from sending a write until it was read, less the one-way delay.
    fn sample(&self, load: RegionLoad, from: usize, end: Instant) -> Result<(usize, Vec<Duration>)> {
        let mut clients = self.cluster.nodes.iter().map(NodeProcess::client).collect::<Result<Vec<_>>>()?;
        let others = (0..clients.len()).filter(|to| self.regions[*to] != self.regions[from]);
        let (mut bytes, mut delays) = (0, Vec::new());
        let mut rng = ChaCha8Rng::seed_from_u64(!(load.seed << 8 | from as u64));
        for to in others.cycle().take_while(|_| Instant::now() < end) {
            let key = format!("{:016x}", rng.random::<u64>());
            let value = load.kind.value(load.value_bytes, &mut rng);
            let target = format!("/v1/kv/samples/{key}");
            let earliest = Instant::now() + sites::delay(self.regions[from], self.regions[to]);
            put(&mut clients[from], &target, &value)?;
            pause_until(earliest);
            let has_arrived = poll(POLL, earliest + PATIENCE, || has_key(&mut clients[to], &target))?;
            ensure!(has_arrived, "{target} does not arrive");
            delays.push(earliest.elapsed());
            bytes += key.len() + value.len();
            pause_until(earliest + 100 * POLL);
        }
        Ok((bytes, delays))
    }

    /// Runs a load, and returns its line of the table.
    fn measure(&self, load: RegionLoad) -> Result<String> {
        let (before, began) = (self.bytes_between_regions(), Instant::now());
        let end = began + Duration::from_secs(load.seconds.into());
        let (mut written, mut delays) = (0, Vec::new());
        thread::scope(|scope| {
            let nodes = self.regions.len();
            let write = |writer| scope.spawn(move || Ok((self.write(load, writer, began)?, Vec::new())));
            let mut threads: Vec<_> = (0..WRITERS * nodes as u32).map(write).collect();
            threads.extend((0..nodes).map(|from| scope.spawn(move || self.sample(load, from, end))));
            for thread in threads {
                let (bytes, samples) = result_of(thread)?;
                written += bytes;
                delays.extend(samples);
            }
            anyhow::Ok(())
        })?;
        let rate =
            (f64::from(load.rate * load.seconds) + delays.len() as f64) / began.elapsed().as_secs_f64();
        pause_until(Instant::now() + AFTERMATH);
        let copies = (self.bytes_between_regions() - before) as f64 / (written * (REGIONS.len() - 1)) as f64;
        self.cluster.wait_converged()?;
        delays.sort_unstable();
        let [p50, p99] = [50, 99].map(|share| delays[delays.len() * share / 100].as_secs_f64() * 1e3);
        let (kind, samples) = (format!("{:?}", load.kind).to_lowercase(), delays.len());
        Ok(format!("{kind:7} {rate:9.0} {copies:16.2} {p50:14.0} ms {p99:4.0} ms {samples:8}"))
    }
}

impl ValueKind {
    /// Returns a value of about this size.
    pub fn value(self, bytes: usize, rng: &mut ChaCha8Rng) -> Vec<u8> {
        match self {
            ValueKind::Random => (0..bytes).map(|_| rng.random()).collect(),
            ValueKind::Json => cart(bytes, rng),
        }
    }
}

/// Returns a cart with as many items as fit.
fn cart(bytes: usize, rng: &mut ChaCha8Rng) -> Vec<u8> {
    const COLORS: [&str; 6] = ["black", "white", "navy blue", "olive", "sand", "dark red"];
    const GOODS: [&str; 8] =
        ["shirt", "rain jacket", "socks", "backpack", "mug", "desk lamp", "cap", "scarf"];
    let mut cart = json!({
        "id": format!("{:032x}", rng.random::<u128>()),
        "user": rng.random_range(0..100_000_000),
        "currency": (["EUR", "USD", "JPY"].choose(rng)),
    });
    let (mut items, mut length) = (Vec::new(), cart.to_string().len());
    while length + 100 < bytes {
        let item = json!({
            "sku": format!("{:012x}", rng.random::<u64>() >> 16),
            "name": GOODS.choose(rng),
            "color": COLORS.choose(rng),
            "quantity": rng.random_range(1..5),
            "price_cents": rng.random_range(100..20_000),
            "added_ms": rng.random_range(1_790_000_000_000_u64..1_791_000_000_000),
        });
        length += item.to_string().len() + 1;
        items.push(item);
    }
    cart["items"] = items.into();
    cart.to_string().into_bytes()
}

/// Measures three regions of three nodes, and prints the figures.
///
/// # Errors
/// If a node does not start, a request fails, or a write does not arrive.
pub fn print(directory: &Path, args: &RegionsArgs) -> Result<()> {
    println!("Three regions of three nodes, values of {} bytes. One way: 40, 70, 90 ms.\n", args.value_bytes);
    let cluster = RegionalCluster::start(directory, &[3, 3, 3], &[])?;
    let (value_bytes, seed) = (args.value_bytes as usize, u64::from(args.seed) << 16);
    // A node's first write to a shard lengthens the reports once. That is not measured.
    let mut load = RegionLoad { rate: 1_000, kind: ValueKind::Random, value_bytes: 1, seconds: 10, seed };
    cluster.measure(load)?;
    println!("                     bytes between   visible after one way +");
    println!("values   writes/s regions / copies            median     p99  samples");
    for &rate in &args.rates {
        for kind in [ValueKind::Random, ValueKind::Json] {
            load = RegionLoad { rate, kind, value_bytes, seconds: args.seconds, seed: load.seed + 1 };
            println!("{}", cluster.measure(load)?);
        }
    }
    Ok(())
}

//! A shop in three regions: its jobs, its lock, its stock and a document, through cuts and
//! restarts. Each promise is checked, and gets its price.

mod clerks;
mod audit;

use crate::results::duration;
use crate::sites::{self, Profile, REGIONS};
use crate::threads::result_of;
use anyhow::{Result, ensure};
use clap::Args;
use clerks::{Clerk, Errand, Errands, STOCK, Served};
use meridian_harness::{Cluster, pause_until};
use std::ops::Range;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The customers of each region for 100 items. They differ, so that rights must move.
const DEMAND: [u32; 3] = [60, 40, 20];
/// The faults. Each follows an equally long time without one, and the stock ends in the last.
const OUTAGES: [ShopOutage; 5] = [
    ShopOutage::CutOff(0),
    ShopOutage::Killed(1),
    ShopOutage::CutOff(2),
    ShopOutage::Killed(0),
    ShopOutage::CutOff(1),
];

/// The options of `meridian-chaos shop`.
#[derive(Args)]
pub struct ShopArgs {
    /// Number of items in stock. There are a fifth more customers.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    pub items: u32,
    /// Duration of each fault, and of the time before it, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=30))]
    pub seconds: u32,
}

#[derive(Clone, Copy)]
enum ShopOutage {
    CutOff(usize),
    Killed(usize),
}

/// The result of a run.
pub struct ShopReport {
    /// A table in Markdown, with a row for each promise.
    pub table: String,
    /// True if all promises were kept.
    pub has_passed: bool,
}

/// Runs the shop in an empty directory.
///
/// # Errors
/// If a node does not start, or the cluster does not recover.
pub fn measure(directory: &Path, args: &ShopArgs) -> Result<ShopReport> {
    let (mut cluster, _) = sites::start(Cluster::build(directory).redis(), 0, Profile::Small, 0)?;
    cluster.wait_healthy()?;
    let stocked =
        cluster.request(0, "POST", STOCK, &format!(r#"{{"op":"increment","by":{}}}"#, args.items))?;
    ensure!(stocked.status == 200, "cannot stock up: {}", stocked.text());
    cluster.wait_converged()?;
    let (began, step) = (Instant::now(), Duration::from_secs(args.seconds.into()));
    let hours = began..began + step * 2 * OUTAGES.len() as u32;
    let (times, served) = thread::scope(|scope| {
        let clerks = Errand::ALL.map(|errand| {
            [0, 1, 2].map(|region| {
                let clerk = Clerk::new(errand, region, &cluster.nodes[region]);
                let errands = Errands::spread(errand, hours.clone(), args.items * DEMAND[region] / 100);
                scope.spawn(move || clerk.work(&errands))
            })
        });
        let times: Result<Vec<_>> = OUTAGES
            .iter()
            .zip(0..)
            .map(|(it, n)| it.inject(&mut cluster, began + step * (2 * n + 1), step))
            .collect();
        (times, clerks.map(|clerks| clerks.into_iter().map(result_of).collect::<Result<Vec<_>>>()))
    });
    let times = times?;
    cluster.wait_converged()?;
    let mut report = ShopReport {
        table:
            "| promise | result | median in eu, us, ap | 99 % within | served when cut off | elsewhere |\n\
                |---|---|---:|---:|---:|---:|\n"
                .into(),
        has_passed: true,
    };
    for (errand, served) in Errand::ALL.into_iter().zip(served) {
        let served = served?.concat();
        let finding = audit::audit(errand, &served, &cluster, args.items)?;
        let mark = if finding.is_kept { "" } else { "VIOLATED: " };
        report.table +=
            &format!("| {} | {mark}{} | {} |\n", finding.promise, finding.text, price(&served, &times));
        report.has_passed &= finding.is_kept;
    }
    Ok(report)
}

impl ShopOutage {
    /// Returns the time in which the fault was there.
    fn inject(self, cluster: &mut Cluster, due: Instant, length: Duration) -> Result<Range<Instant>> {
        pause_until(due);
        match self {
            ShopOutage::CutOff(at) => {
                cluster.links().change(|from, to, link| link.is_cut = from == at || to == at);
            }
            ShopOutage::Killed(at) => cluster.nodes[at].kill().map(drop)?,
        }
        let began = Instant::now();
        pause_until(began + length);
        match self {
            ShopOutage::CutOff(_) => cluster.links().change(|_, _, link| link.is_cut = false),
            ShopOutage::Killed(at) => cluster.nodes[at].restart()?,
        }
        Ok(began..began + length)
    }
}

/// Returns the cells with the latencies before the first fault, and with the shares of the faults'
/// seconds in which a region got an answer.
fn price(served: &[Served], times: &[Range<Instant>]) -> String {
    let latency = |region: Option<usize>, percent: usize| {
        let early = served
            .iter()
            .filter(|it| it.time.end < times[0].start && region.is_none_or(|at| at == it.region));
        let mut taken: Vec<Duration> = early.map(Served::taken).collect();
        taken.sort_unstable();
        taken.get(taken.len() * percent / 100).map_or("none".into(), |it| duration(it.as_secs_f64() * 1e3))
    };
    let (mut inside, mut elsewhere) = (Vec::new(), Vec::new());
    for (outage, time) in OUTAGES.iter().zip(times) {
        for region in 0..REGIONS.len() {
            let seconds = (0..(time.end - time.start).as_secs()).map(|second| {
                let in_fault = served.iter().filter(|it| it.region == region && it.time.start >= time.start);
                in_fault.map(|it| (it.time.end - time.start).as_secs()).any(|at| at == second)
            });
            match *outage {
                ShopOutage::CutOff(at) if at == region => inside.extend(seconds),
                ShopOutage::Killed(at) if at == region => {}
                _ => elsewhere.extend(seconds),
            }
        }
    }
    let [inside, elsewhere] =
        [inside, elsewhere].map(|all| 100 * all.iter().filter(|it| **it).count() / all.len());
    let medians = [0, 1, 2].map(|region| latency(Some(region), 50)).join(", ");
    format!("{medians} | {} | {inside} % | {elsewhere} %", latency(None, 99))
}

//! The figures of a soak in each of its periods, and their comparison.

use crate::figures::percentile_ms;
use anyhow::{Context as _, Result};
use meridian_harness::NodeProcess;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::Instant;

pub(super) const PERIODS: u32 = 6;
/// The period with which the last is compared. Caches and logs are full by then.
const SETTLED: usize = 2;
const GROWTH_MAX: f64 = 1.2;

/// A resource of a node.
pub(super) struct Gauge {
    name: &'static str,
    unit: f64,
    read: fn(&NodeProcess) -> Result<u64>,
}

type Samples = [Vec<u64>; PERIODS as usize];

pub(super) struct Periods {
    hours: Range<Instant>,
    /// The unit and the values of each gauge at each node.
    gauges: BTreeMap<String, (f64, Samples)>,
    /// The times of each load's requests, in µs.
    latencies: BTreeMap<&'static str, Samples>,
    /// For each node, true if it has cut its log before the period [`SETTLED`].
    full_logs: BTreeMap<String, bool>,
}

impl Gauge {
    pub(super) const ALL: [Gauge; 4] = [
        Gauge {
            name: "memory, MB",
            unit: 1e6,
            read: |node| node.process()?.memory_bytes("VmRSS")?.context("the node has ended"),
        },
        Gauge {
            name: "open files",
            unit: 1.0,
            read: |node| Ok(fs::read_dir(format!("/proc/{}/fd", node.process()?.id()))?.count() as u64),
        },
        Gauge { name: "disk, MB", unit: 1e6, read: disk_bytes },
        Gauge { name: "log, MB", unit: 1e6, read: |node| node.metric("meridian_log_bytes") },
    ];
}

/// Returns the size of the database's files. A compaction may delete some meanwhile.
fn disk_bytes(node: &NodeProcess) -> Result<u64> {
    Ok(fs::read_dir(node.data().join("db"))?
        .filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()))
        .sum())
}

impl Periods {
    pub(super) fn new(hours: Range<Instant>) -> Periods {
        Periods { hours, gauges: BTreeMap::new(), latencies: BTreeMap::new(), full_logs: BTreeMap::new() }
    }

    pub(super) fn add_gauge(&mut self, gauge: &Gauge, node: &NodeProcess, time: Instant) -> Result<()> {
        let (name, period) = (format!("{}: {}", gauge.name, node.name()), self.period_of(time));
        let value = (gauge.read)(node).with_context(|| format!("cannot measure {name}: {}", node.log()))?;
        self.gauges.entry(name).or_insert((gauge.unit, Samples::default())).1[period].push(value);
        Ok(())
    }

    pub(super) fn add_latency(&mut self, load: &'static str, time: &Range<Instant>) {
        let period = self.period_of(time.start);
        self.latencies.entry(load).or_default()[period].push((time.end - time.start).as_micros() as u64);
    }

    /// Notes the number of deltas that a node has cut from its log since its start.
    pub(super) fn add_cut_deltas(&mut self, node: &str, deltas: u64, time: Instant) {
        let is_full = deltas > 0 && self.period_of(time) < SETTLED;
        *self.full_logs.entry(node.into()).or_default() |= is_full;
    }

    /// Returns the nodes whose logs have reached their limit too late, or never.
    pub(super) fn short_logs(&self) -> Vec<String> {
        self.full_logs.iter().filter(|(_, is_full)| !**is_full).map(|(node, _)| node.clone()).collect()
    }

    /// Returns the table, and the rows that have grown too much or lack a figure.
    pub(super) fn judge(self) -> (String, Vec<String>) {
        let mean = |values: Vec<u64>| values.iter().sum::<u64>() as f64 / values.len() as f64;
        let means = self.gauges.into_iter().map(|(name, (unit, all))| (name, all.map(|it| mean(it) / unit)));
        let percentiles = self.latencies.into_iter().flat_map(|(name, mut all)| {
            [50, 99].map(|percent| {
                let figures = all.each_mut().map(|times| percentile_ms(times, percent).unwrap_or(f64::NAN));
                (format!("p{percent}, ms: {name}"), figures)
            })
        });
        let mut table =
            "| period | 1 | 2 | 3 | 4 | 5 | 6 | 6 ÷ 3 |\n|---|---:|---:|---:|---:|---:|---:|---:|\n"
                .to_owned();
        let mut grown = Vec::new();
        for (name, figures) in means.chain(percentiles) {
            let growth = figures[PERIODS as usize - 1] / figures[SETTLED];
            table +=
                &format!("| {name} | {} | {growth:.2} |\n", figures.map(|it| format!("{it:.1}")).join(" | "));
            grown.extend((growth.is_nan() || growth > GROWTH_MAX).then_some(name));
        }
        (table, grown)
    }

    fn period_of(&self, time: Instant) -> usize {
        let share = (time - self.hours.start).div_duration_f64(self.hours.end - self.hours.start);
        ((share * f64::from(PERIODS)) as usize).min(PERIODS as usize - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_load_fails_if_it_slows_down_by_more_than_a_fifth_or_stops() {
        let began = Instant::now();
        let mut periods = Periods::new(began..began + Duration::from_secs(60));
        for (load, second, ms) in [
            ("even", 5, 1),
            ("even", 25, 100),
            ("even", 55, 119),
            ("slower", 25, 100),
            ("slower", 55, 121),
            ("stopped", 25, 1),
        ] {
            let sent = began + Duration::from_secs(second);
            periods.add_latency(load, &(sent..sent + Duration::from_millis(ms)));
        }
        assert_eq!(
            periods.judge().1,
            ["p50, ms: slower", "p99, ms: slower", "p50, ms: stopped", "p99, ms: stopped"]
        );
    }

    #[test]
    fn a_log_must_reach_its_limit_before_the_third_period() {
        let began = Instant::now();
        let mut periods = Periods::new(began..began + Duration::from_secs(60));
        for (node, deltas, second) in
            [("restarted", 9, 15), ("restarted", 0, 16), ("late", 9, 25), ("never", 0, 5)]
        {
            periods.add_cut_deltas(node, deltas, began + Duration::from_secs(second));
        }
        assert_eq!(periods.short_logs(), ["late", "never"]);
    }
}

//! The figures of a soak in each of its periods, and their comparison.

use crate::figures::percentile_ms;
use anyhow::{Context as _, Result};
use meridian_harness::NodeProcess;
use std::array;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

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
type Figures = [f64; PERIODS as usize];

/// The figures that depend on the speed of the machine.
#[derive(Default)]
pub(super) struct Times {
    /// The times of each load's requests, in µs.
    latencies: BTreeMap<&'static str, Samples>,
    /// The processor time of one node.
    work: [Duration; PERIODS as usize],
}

pub(super) struct Periods {
    hours: Range<Instant>,
    /// The unit and the values of each gauge at each node.
    gauges: BTreeMap<String, (f64, Samples)>,
    times: Times,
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

impl Times {
    pub(super) fn add_latency(&mut self, load: &'static str, period: usize, time: &Range<Instant>) {
        self.latencies.entry(load).or_default()[period].push((time.end - time.start).as_micros() as u64);
    }

    pub(super) fn add_work(&mut self, period: usize, work: Duration) {
        self.work[period] += work;
    }

    fn rows(self) -> impl Iterator<Item = (String, Figures)> {
        let percentiles = self.latencies.into_iter().flat_map(|(name, mut all)| {
            [50, 99].map(|percent| {
                let figures = all.each_mut().map(|times| percentile_ms(times, percent).unwrap_or(f64::NAN));
                (format!("p{percent}, ms: {name}"), figures)
            })
        });
        percentiles.chain([("processor, s".into(), self.work.map(|work| work.as_secs_f64()))])
    }
}

impl Periods {
    pub(super) fn new(hours: Range<Instant>) -> Periods {
        Periods { hours, gauges: BTreeMap::new(), times: Times::default(), full_logs: BTreeMap::new() }
    }

    pub(super) fn add_gauge(&mut self, gauge: &Gauge, node: &NodeProcess, time: Instant) -> Result<()> {
        let (name, period) = (format!("{}: {}", gauge.name, node.name()), self.period_of(time));
        let value = (gauge.read)(node).with_context(|| format!("cannot measure {name}: {}", node.log()))?;
        self.gauges.entry(name).or_insert((gauge.unit, Samples::default())).1[period].push(value);
        Ok(())
    }

    pub(super) fn add_latency(&mut self, load: &'static str, time: &Range<Instant>) {
        self.times.add_latency(load, self.period_of(time.start), time);
    }

    /// Adds processor time of the node that never restarts.
    pub(super) fn add_work(&mut self, work: Duration, time: Instant) {
        self.times.add_work(self.period_of(time), work);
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

    /// Returns the table, and the rows that have grown too much or lack a figure. Where the control
    /// has the same row, the growth is that of the ratio to it.
    pub(super) fn judge(self, control: Times) -> (String, Vec<String>) {
        let mean = |values: Vec<u64>| values.iter().sum::<u64>() as f64 / values.len() as f64;
        let means = self.gauges.into_iter().map(|(name, (unit, all))| (name, all.map(|it| mean(it) / unit)));
        let control = BTreeMap::from_iter(control.rows());
        let mut table =
            "| period | 1 | 2 | 3 | 4 | 5 | 6 | 6 ÷ 3 |\n|---|---:|---:|---:|---:|---:|---:|---:|\n"
                .to_owned();
        let mut add_row = |name: &str, figures: Figures| {
            let growth = figures[PERIODS as usize - 1] / figures[SETTLED];
            table +=
                &format!("| {name} | {} | {growth:.2} |\n", figures.map(|it| format!("{it:.2}")).join(" | "));
            growth
        };
        let mut grown = Vec::new();
        for (name, figures) in means.chain(self.times.rows()) {
            let mut growth = add_row(&name, figures);
            if let Some(young) = control.get(&name) {
                add_row("… of the control", *young);
                growth = add_row("… ÷ control", array::from_fn(|at| figures[at] / young[at]));
            }
            grown.extend((!growth.is_finite() || growth > GROWTH_MAX).then_some(name));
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

    /// Returns times with one request of each load, and the work, in the two periods that count.
    fn times(loads: &[(&'static str, [u64; 2])], work_ms: [u64; 2]) -> Times {
        let (mut times, sent) = (Times::default(), Instant::now());
        for (at, period) in [SETTLED, PERIODS as usize - 1].into_iter().enumerate() {
            for (load, ms) in loads {
                times.add_latency(load, period, &(sent..sent + Duration::from_millis(ms[at])));
            }
            times.add_work(period, Duration::from_millis(work_ms[at]));
        }
        times
    }

    fn grown(times: Times, control: Times) -> Vec<String> {
        Periods { times, ..Periods::new(Instant::now()..Instant::now()) }.judge(control).1
    }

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
            periods.add_work(Duration::from_millis(ms), sent);
        }
        assert_eq!(
            periods.judge(times(&[], [1, 1])).1,
            ["p50, ms: slower", "p99, ms: slower", "p50, ms: stopped", "p99, ms: stopped"]
        );
    }

    #[test]
    fn a_slower_machine_fails_no_load_and_a_faster_one_hides_no_growth() {
        let control = |last| times(&[("near", [10, last])], [10, last]);
        let cluster = |last| times(&[("near", [100, last])], [100, last]);
        let all = ["p50, ms: near", "p99, ms: near", "processor, s"];
        assert_eq!(grown(cluster(238), control(20)), [""; 0]);
        assert_eq!(grown(cluster(242), control(20)), all);
        assert_eq!(grown(cluster(61), control(5)), all);
    }

    #[test]
    fn a_node_that_slows_the_control_down_fails_by_its_processor_time() {
        let [cluster, control] = [[100, 150], [100, 100]].map(|work| times(&[("near", [10, 15])], work));
        assert_eq!(grown(cluster, control), ["processor, s"]);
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

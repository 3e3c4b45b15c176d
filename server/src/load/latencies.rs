//! Histograms of the times of requests. Unlike those of the crate `metrics`, they can be read, and
//! count all requests of a pipeline at once.

use serde::{Deserialize, Serialize};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets. One more bucket has all longer times.
pub(crate) const BOUNDS_SECONDS: [f64; 18] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    30.0, 60.0,
];
const BUCKETS: usize = BOUNDS_SECONDS.len() + 1;

/// The times of all requests of one kind since the start.
#[derive(Default)]
pub(crate) struct Latencies {
    counts: [AtomicU64; BUCKETS],
    sum_micros: AtomicU64,
}

impl Latencies {
    /// Counts requests that have each taken this time.
    pub(crate) fn record(&self, time: Duration, count: u64) {
        if count > 0 {
            let seconds = time.as_secs_f64();
            let bucket = BOUNDS_SECONDS.partition_point(|bound| *bound < seconds);
            self.counts[bucket].fetch_add(count, Ordering::Relaxed);
            self.sum_micros.fetch_add(time.as_micros() as u64 * count, Ordering::Relaxed);
        }
    }

    /// Returns the counts so far.
    pub(super) fn distribution(&self) -> Distribution {
        Distribution(self.counts.each_ref().map(|count| count.load(Ordering::Relaxed)))
    }

    /// Returns the histogram in the text format of Prometheus.
    pub(super) fn render(&self, name: &str, help: &str) -> String {
        let mut text = format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
        let bounds = BOUNDS_SECONDS.iter().map(f64::to_string).chain(["+Inf".into()]);
        let mut all = 0;
        for (bound, count) in bounds.zip(self.distribution().0) {
            all += count;
            writeln!(text, "{name}_bucket{{le=\"{bound}\"}} {all}").expect("a string takes all text");
        }
        let seconds = self.sum_micros.load(Ordering::Relaxed) as f64 / 1e6;
        text + &format!("{name}_sum {seconds}\n{name}_count {all}\n")
    }
}

/// The number of requests in each bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Distribution([u64; BUCKETS]);

impl Distribution {
    /// Returns the number of all requests.
    pub(crate) fn count(&self) -> u64 {
        self.0.iter().fold(0, |all, count| all.saturating_add(*count))
    }

    /// Returns the requests of both.
    pub(crate) fn plus(self, other: Distribution) -> Distribution {
        Distribution(std::array::from_fn(|bucket| self.0[bucket].saturating_add(other.0[bucket])))
    }

    /// Returns the requests that an earlier state of the same histogram lacks.
    pub(super) fn since(self, earlier: Distribution) -> Distribution {
        Distribution(std::array::from_fn(|bucket| self.0[bucket] - earlier.0[bucket]))
    }

    /// Estimates a quantile in milliseconds, within its bucket. Returns `None` without requests.
    pub(crate) fn quantile_ms(&self, share: f64) -> Option<f64> {
        let mut rank = Some(share * self.count() as f64).filter(|rank| *rank > 0.0)?;
        let mut lower = 0.0;
        for (upper, count) in BOUNDS_SECONDS.into_iter().zip(self.0.map(|count| count as f64)) {
            if rank <= count {
                lower += (upper - lower) * rank / count;
                break;
            }
            rank -= count;
            lower = upper;
        }
        Some((lower * 1e6).round() / 1e3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_lie_in_the_buckets_of_their_requests() {
        let latencies = Latencies::default();
        assert_eq!(latencies.distribution().quantile_ms(0.5), None);
        latencies.record(Duration::from_millis(10), 80);
        let earlier = latencies.distribution();
        latencies.record(Duration::from_secs(9), 20);
        let all = latencies.distribution();
        assert_eq!([0.4, 0.8, 0.99].map(|share| all.quantile_ms(share)), [7.5, 10.0, 9_750.0].map(Some));
        assert_eq!(all.since(earlier).count(), 20);
        let text = latencies.render("t", "Times");
        assert!(text.contains("\"0.005\"} 0\nt_bucket{le=\"0.01\"} 80\n"), "{text}");
        assert!(
            text.ends_with("\"60\"} 100\nt_bucket{le=\"+Inf\"} 100\nt_sum 180.8\nt_count 100\n"),
            "{text}"
        );
    }
}

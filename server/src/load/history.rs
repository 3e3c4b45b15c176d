//! The counts of a node's requests, and a sample of them for every few seconds, in memory.

use super::latencies::{Distribution, Latencies};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Time that a sample covers, in milliseconds. Samples end at its multiples, at all nodes.
pub(crate) const STEP_MS: u64 = 5_000;
/// Age at which a sample is dropped, in milliseconds.
const AGE_MS_MAX: u64 = 3_600_000;
/// Maximum bytes of a key that are kept for a slow request. The rest is left out.
pub(crate) const SHOWN_KEY_BYTES_MAX: usize = 128;

/// The requests of a node's clients, over all protocols.
#[derive(Default)]
pub(crate) struct Load {
    pub(crate) http_reads: Latencies,
    pub(crate) http_writes: Latencies,
    pub(crate) redis_reads: Latencies,
    pub(crate) redis_writes: Latencies,
    /// Number of batches, and of other HTTP requests that change something and have no time.
    pub(crate) others: AtomicU64,
    /// Number of requests that the node has failed to serve.
    pub(crate) failed: AtomicU64,
    /// The time of the slowest request since the last sample.
    slowest_micros: AtomicU64,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// The samples, oldest first.
    samples: VecDeque<Sample>,
    /// The counts from the start up to the last sample.
    sampled: Sample,
    slowest: Option<SlowRequest>,
}

/// The requests that were answered in [`STEP_MS`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    /// The end of that time, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    pub(crate) reads: Distribution,
    pub(crate) writes: Distribution,
    pub(crate) others: u64,
    pub(crate) failed: u64,
    /// The longest lag behind a connected data node, at the end.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) slowest: Option<SlowRequest>,
}

/// The slowest request of a sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct SlowRequest {
    /// The time until its answer, in microseconds.
    pub(crate) micros: u64,
    /// `http` or `redis`.
    pub(crate) protocol: String,
    /// The method or the command.
    pub(crate) method: String,
    /// The number of requests that were answered together: more than 1 for a pipeline.
    pub(crate) requests: u64,
    /// The sender, as the logs name it.
    pub(crate) caller: String,
    /// The bucket; `null` for a batch.
    pub(crate) bucket: Option<String>,
    /// The first 128 bytes of the key; `null` if there is none, or the token may not read it.
    pub(crate) key: Option<String>,
}

impl Load {
    /// Keeps a request if it is the slowest since the last sample. Only then is it described.
    pub(crate) fn offer(&self, time: Duration, describe: impl FnOnce() -> SlowRequest) {
        let micros = time.as_micros() as u64;
        if micros > self.slowest_micros.load(Ordering::Relaxed) {
            let request = SlowRequest { micros, ..describe() };
            let mut history = self.history();
            if self.slowest_micros.fetch_max(micros, Ordering::Relaxed) < micros {
                history.slowest = Some(request);
            }
        }
    }

    /// Ends a sample. If the clock was set back, it replaces those that are not older.
    pub(crate) fn sample(&self, time_ms: u64, lag_ms: Option<u64>) {
        let mut history = self.history();
        let all = Sample {
            reads: self.http_reads.distribution().plus(self.redis_reads.distribution()),
            writes: self.http_writes.distribution().plus(self.redis_writes.distribution()),
            others: self.others.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            ..Sample::default()
        };
        self.slowest_micros.store(0, Ordering::Relaxed);
        let sample = Sample {
            time_ms,
            reads: all.reads.since(history.sampled.reads),
            writes: all.writes.since(history.sampled.writes),
            others: all.others - history.sampled.others,
            failed: all.failed - history.sampled.failed,
            lag_ms,
            slowest: history.slowest.take(),
        };
        history.sampled = all;
        history.samples.retain(|kept| kept.time_ms < time_ms && time_ms - kept.time_ms < AGE_MS_MAX);
        history.samples.push_back(sample);
    }

    /// Returns the samples that end after a time, oldest first.
    pub(crate) fn samples(&self, since_ms: u64) -> Vec<Sample> {
        self.history().samples.iter().filter(|sample| sample.time_ms > since_ms).cloned().collect()
    }

    /// Returns the histograms in the text format of Prometheus.
    pub(crate) fn render(&self) -> String {
        [
            (&self.http_reads, "meridian_http_read_seconds", "Seconds to answer a GET or HEAD of a key"),
            (
                &self.http_writes,
                "meridian_http_write_seconds",
                "Seconds to answer a write without `wait`, including its sync to disk",
            ),
            (
                &self.redis_reads,
                "meridian_redis_read_seconds",
                "Seconds to answer a Redis command that reads; in a pipeline, those of the whole pipeline",
            ),
            (
                &self.redis_writes,
                "meridian_redis_write_seconds",
                "Seconds to answer a Redis command that writes, including its sync to disk; in a pipeline, \
                 those of the whole pipeline",
            ),
        ]
        .map(|(latencies, name, help)| latencies.render(name, help))
        .concat()
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_is_in_one_sample_and_an_hour_is_kept() {
        let load = Load::default();
        for step in 1..=1_000 {
            load.redis_writes.record(Duration::from_millis(1), step);
            load.http_writes.record(Duration::from_millis(1), 1);
            for micros in [1, 2_000 - step, 2] {
                load.offer(Duration::from_micros(micros), SlowRequest::default);
            }
            load.sample(step * STEP_MS, None);
        }
        let figures = |sample: &Sample| (sample.writes.count(), sample.slowest.as_ref().unwrap().micros);
        let expected: Vec<_> = (281..=1_000).map(|step| (step + 1, 2_000 - step)).collect();
        assert_eq!(load.samples(0).iter().map(figures).collect::<Vec<_>>(), expected);
        load.sample(999 * STEP_MS, None);
        assert_eq!(load.samples(998 * STEP_MS), [Sample { time_ms: 999 * STEP_MS, ..Sample::default() }]);
    }
}

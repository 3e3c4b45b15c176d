//! Many writes before a race. Every node in use has a log at its limit, and so cuts off an old
//! delta for each new one. A young node does not.

use crate::options::{CeilingOptions, RunOptions};
use crate::workload::Workload;
use anyhow::{Context as _, ensure};
use meridian_api::batch::BATCH;
use meridian_harness::NodeProcess;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::thread;

/// Number of keys that one request writes.
const BATCH_KEYS: u64 = 500;
/// Number of connections that write the keys.
const WRITERS: u64 = 2;
/// Number of keys that fill the log, each of them many times.
const LOG_KEYS: u64 = 100_000;

/// Writes until the log of a node has stopped growing, and then a quarter as much again, so that
/// old epochs are being dropped.
pub(crate) fn fill_log(node: &NodeProcess, options: &CeilingOptions) -> anyhow::Result<()> {
    if options.young {
        return Ok(());
    }
    eprintln!("Filling the log");
    let run = RunOptions { keys: LOG_KEYS, bucket: "log".into(), ..options.run(&[], Workload::Put) };
    let pass = |number: u64| {
        write_keys(node, &RunOptions { seed: number * WRITERS, ..run.clone() })?;
        node.metric("meridian_log_bytes")
    };
    let (mut passes, mut bytes) = (0, 0);
    // Each write takes more bytes in the log than its value has.
    while let later = pass(passes)?
        && later > bytes + LOG_KEYS * options.value_bytes as u64 / 2
    {
        (passes, bytes) = (passes + 1, later);
    }
    (1..=passes / 4).try_for_each(|more| pass(passes + more).map(drop))
}

/// Writes the keys of a run in batches, which is faster than one by one.
pub(crate) fn write_keys(node: &NodeProcess, run: &RunOptions) -> anyhow::Result<()> {
    let write = |writer: u64| {
        let mut client = node.client()?;
        let mut rng = ChaCha8Rng::seed_from_u64(run.seed ^ writer);
        for first in (writer * BATCH_KEYS..run.keys).step_by((WRITERS * BATCH_KEYS) as usize) {
            let put = |key: u64| {
                let value: String = (0..run.value_bytes).map(|_| rng.random_range('a'..='z')).collect();
                let bucket = &run.bucket;
                format!(
                    r#"{{"bucket":"{bucket}","key":"r{key:010}","put":"{value}","content_type":"text/plain"}}"#
                )
            };
            let puts: Vec<String> = (first..run.keys.min(first + BATCH_KEYS)).map(put).collect();
            let answer = client.request(
                "POST",
                BATCH,
                &[],
                format!(r#"{{"ops":[{}]}}"#, puts.join(",")).as_bytes(),
            )?;
            let answer: serde_json::Value = serde_json::from_slice(&answer.body)?;
            let results = answer["results"].as_array().with_context(|| answer.to_string())?;
            let failed = results.iter().find(|result| result["status"] != json!(204));
            ensure!(failed.is_none(), "a write failed: {failed:?}");
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS).map(|writer| scope.spawn(move || write(writer))).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("no thread panics"))
    })
}

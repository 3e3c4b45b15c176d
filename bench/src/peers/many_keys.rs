//! A node with many keys, compared with one that has a tenth of them.

use crate::http::Connection;
use crate::options::{CeilingOptions, RunOptions};
use crate::race::row_with;
use crate::race::servers;
use crate::race::summary::Standing;
use crate::race::{self, Entrant};
use crate::workload::Workload;
use anyhow::{Context as _, ensure};
use meridian_api::batch::BATCH;
use meridian_harness::NodeProcess;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use std::path::Path;
use std::thread;

/// Number of keys that one request writes.
const BATCH_KEYS: u64 = 500;
/// Number of connections that write the keys.
const WRITERS: u64 = 2;

/// Measures reads and writes of random keys, right after they were written.
pub(super) fn run(
    options: &CeilingOptions,
    directory: &Path,
    keys: u64,
    cache: Option<&str>,
) -> anyhow::Result<Vec<Standing>> {
    let start = |keys: u64| -> anyhow::Result<_> {
        eprintln!("Writing {keys} keys");
        let node = servers::node_with_cache(&options.bin, &directory.join(keys.to_string()), cache)?;
        let run = RunOptions { keys, ..options.run(&[node.address()], Workload::Get) };
        fill(&node, &run).context("cannot write the keys")?;
        Ok((node, run))
    };
    let (few, many) = (start(keys / 10)?, start(keys)?);
    let race = |(name, workload): (&str, Workload)| {
        let entrants = [&many, &few].map(|(_, run)| {
            let measure = move |round: u32| {
                // Each round and each workload has other keys.
                let seed =
                    options.seed.wrapping_add(2 * u64::from(round) + u64::from(workload == Workload::Put));
                Ok(row_with::<Connection>(&RunOptions { seed, workload, ..run.clone() })?.into())
            };
            Entrant::new(&format!("{} keys", run.keys), Some(measure))
        });
        race::run(&format!("{name} among many keys"), options.rounds, &entrants)
    };
    [("GET", Workload::Get), ("PUT", Workload::Put)].into_iter().map(race).collect()
}

/// Writes the keys in batches, which is faster than one by one.
fn fill(node: &NodeProcess, run: &RunOptions) -> anyhow::Result<()> {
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

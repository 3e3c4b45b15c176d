//! Large keys, large requests and much data.

use crate::node::NodeProcess;
use anyhow::{Result, ensure};
use rand::distr::Alphanumeric;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;
use std::{panic, thread};

/// Maximum number of operations or members in a request.
const OPERATIONS_MAX: usize = 1_000;
/// Maximum bytes of the body of a request.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Bytes of an operation beside its value, at most.
const OPERATION_BYTES: usize = 200;
/// Number of connections that write at the same time.
const WRITERS: usize = 4;

/// The data that [`enlarge`] writes.
#[derive(Clone, Copy, Debug)]
pub enum Size<'a> {
    /// A set with the members `member 000000000`, `member 000000001`, …
    Members {
        /// The key of the set.
        key: &'a str,
        /// Number of members.
        count: usize,
    },
    /// The keys `0`, `1`, … with random text, which the database cannot compress. For data ten
    /// times the cache, give the node a tenth of their bytes as `--cache-bytes`.
    Values {
        /// Number of keys.
        count: usize,
        /// Bytes of each value.
        bytes: usize,
    },
}

/// Pushes ever smaller items into a queue (`BUCKET/KEY`), until the strong keys have no room for
/// the smallest. Returns their number. A low `--strong-bytes-max` makes it quick.
///
/// # Errors
/// If the node refuses a push for another reason.
pub fn fill_queue(node: &NodeProcess, queue: &str) -> Result<usize> {
    let mut client = node.client()?;
    let (mut items, mut bytes) = (0, 1 << 18);
    while bytes > 0 {
        let push = json!({"op": "push", "value": "x".repeat(bytes)}).to_string();
        let answer = client.request("POST", &format!("/v1/kv/{queue}?timeout=60s"), &[], push.as_bytes())?;
        if answer.status == 200 {
            items += 1;
        } else {
            ensure!(answer.field("code") == "strong_full", "cannot push: {}", answer.text());
            bytes /= 2;
        }
    }
    Ok(items)
}

/// Writes into a bucket, with requests at their limit of 1,000 operations or 4 MiB. In a bucket
/// of strong keys, each request is a transaction.
///
/// # Errors
/// If the node refuses a write.
pub fn enlarge(node: &NodeProcess, bucket: &str, size: Size<'_>) -> Result<()> {
    let (count, at_once) = match size {
        Size::Members { count, .. } => (count, OPERATIONS_MAX),
        Size::Values { count, bytes } => {
            (count, (BODY_BYTES_MAX / (bytes + OPERATION_BYTES)).clamp(1, OPERATIONS_MAX))
        }
    };
    let write = |writer: usize| {
        let mut client = node.client()?;
        for first in (writer * at_once..count).step_by(WRITERS * at_once) {
            let operations = size.operations(bucket, first..count.min(first + at_once));
            let is_strong = bucket.starts_with("strong.");
            let batch = json!({"atomic": is_strong, "ops": operations}).to_string();
            // With a key, the node repeats a transaction that a change of the leader interrupts.
            let key = idempotency_key()?;
            let headers = is_strong.then_some(("Idempotency-Key", key.as_str()));
            let answer =
                client.request("POST", "/v1/batch?timeout=60s", headers.as_slice(), batch.as_bytes())?;
            let is_done = |result: &Json| matches!(result["status"].as_u64(), Some(200 | 204));
            let are_done = || answer.json()["results"].as_array().is_some_and(|all| all.iter().all(is_done));
            ensure!(answer.status == 200 && are_done(), "cannot write {size:?}: {:.2000}", answer.text());
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writers: [_; WRITERS] = std::array::from_fn(|writer| scope.spawn(move || write(writer)));
        writers.into_iter().try_for_each(|writer| writer.join().unwrap_or_else(|it| panic::resume_unwind(it)))
    })
}

/// Returns a key that no other request has.
fn idempotency_key() -> Result<String> {
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let (now, number) = (UNIX_EPOCH.elapsed()?, REQUESTS.fetch_add(1, Ordering::Relaxed));
    Ok(format!("{}:enlarge-{:09}-{number}", now.as_secs(), now.subsec_nanos()))
}

impl Size<'_> {
    fn operations(self, bucket: &str, numbers: Range<usize>) -> Vec<Json> {
        match self {
            Size::Members { key, .. } => {
                let members: Vec<String> = numbers.map(|number| format!("member {number:09}")).collect();
                vec![json!({"bucket": bucket, "key": key, "op": "add", "members": members})]
            }
            Size::Values { bytes, .. } => {
                let mut rng = ChaCha8Rng::seed_from_u64(numbers.start as u64);
                let put = |key: usize| {
                    let value: String = (0..bytes).map(|_| char::from(rng.sample(Alphanumeric))).collect();
                    json!({"bucket": bucket, "key": key.to_string(), "put": value, "content_type": "text/plain"})
                };
                numbers.map(put).collect()
            }
        }
    }
}

//! Faults that bring their own data: more than the links carry, and many keys that expire.

use super::links::{change_links, is_between, is_far};
use crate::run::keys;
use crate::run::state::Run;
use crate::sites::REGIONS;
use crate::threads::poll;
use anyhow::{Result, ensure};
use meridian_harness::links::Bottleneck;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};

/// The limit of each link between two regions.
const NARROW: Bottleneck = Bottleneck { bits_per_s: 1_000_000, queue: Duration::from_millis(200) };
/// A region writes a random value of this length in each interval: 2 Mbit/s.
const BULK_BYTES: usize = 25_000;
const BULK_INTERVAL: Duration = Duration::from_millis(100);
/// Number of keys that get a time to live, and the number in one batch.
const EXPIRING: usize = 2_000;
const BATCH: usize = 200;
/// One in this many keys is made permanent in time.
const PERSIST_EVERY: usize = 10;
/// The time to live. It must last until all regions have the keys, and one has prolonged some.
const LIFE: Duration = Duration::from_secs(5);

/// Limits the links between the regions, while one node gets twice as much as a link carries.
pub(super) fn narrow(run: &mut Run, target: usize) -> Result<Option<String>> {
    let bucket = format!("narrow{}", run.now_us());
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    let mut value = vec![0; BULK_BYTES];
    let mut written = Vec::new();
    change_links(run, |from, to, link| link.bottleneck = is_far(from, to).then_some(NARROW));
    run.hold_in_steps(BULK_INTERVAL, |run, step| {
        rng.fill_bytes(&mut value);
        let answer =
            run.cluster.nodes[target].request("PUT", &format!("/v1/kv/{bucket}/{step}"), &[], &value);
        written.push(answer.and_then(|answer| {
            ensure!(answer.status == 204, "a large value is refused: {}", answer.text());
            Ok(step.to_string())
        }));
    });
    let mut queued = Duration::ZERO;
    run.cluster.links().change(|_, _, link| {
        if link.bottleneck.take().is_some() && link.arrived > 0 {
            queued = queued.max((link.travelled / link.arrived as u32).saturating_sub(link.delay));
        }
    });
    run.keys.expect(&bucket, written.into_iter().collect::<Result<_>>()?);
    let dropped = run.packets(is_far).1;
    let proof = format!("packets waited {} ms at the fullest link, {dropped} dropped", queued.as_millis());
    Ok((queued > NARROW.queue / 10).then_some(proof))
}

/// Lets many keys expire while a region is cut off. That region makes some of them permanent in
/// time. In the end these must exist everywhere, and the others nowhere.
pub(super) fn expiry(run: &mut Run, target: usize) -> Result<Option<String>> {
    let bucket = format!("expiry{}", run.now_us());
    let keys: Vec<String> = (0..EXPIRING).map(|key| key.to_string()).collect();
    let kept: Vec<String> = keys.iter().step_by(PERSIST_EVERY).cloned().collect();
    let other = (target + 1) % REGIONS.len();
    batches(run, other, &bucket, &keys, &json!({ "put": 1, "ttl": format!("{}s", LIFE.as_secs()) }))?;
    let expired_at = Instant::now() + LIFE;
    let mut lived = 0;
    poll(Duration::from_millis(100), expired_at, || {
        lived = keys::list(&run.cluster, target, &bucket)?.len();
        Ok(lived >= EXPIRING)
    })?;
    run.begin();
    change_links(run, |from, to, link| link.is_cut = is_between(target, from, to));
    let persisted = batches(run, target, &bucket, &kept, &json!({ "op": "persist" }));
    run.hold();
    run.pause(expired_at.saturating_duration_since(Instant::now()));
    let left = [keys::list(&run.cluster, target, &bucket)?, keys::list(&run.cluster, other, &bucket)?];
    let (passed, dropped) = run.packets(|from, to| is_between(target, from, to));
    run.cluster.links().change(|_, _, link| link.is_cut = false);
    persisted?;
    run.keys.compare(
        &format!("{bucket} in the region that is cut off"),
        &left[0],
        &kept.iter().cloned().collect(),
    );
    run.keys.compare(&format!("{bucket} in another region"), &left[1], &Default::default());
    run.keys.expect(&bucket, kept.into_iter().collect());
    let proof = format!("{lived} keys were listed, then {}; {dropped} packets dropped", left[1].len());
    Ok((lived == EXPIRING && passed == 0 && dropped > 0).then_some(proof))
}

/// Sends the same operation for each key to a node.
fn batches(run: &Run, node: usize, bucket: &str, keys: &[String], operation: &Json) -> Result<()> {
    for keys in keys.chunks(BATCH) {
        let of_key = |key: &String| {
            let mut operation = operation.clone();
            operation["bucket"] = bucket.into();
            operation["key"] = key.as_str().into();
            operation
        };
        let body = json!({ "ops": keys.iter().map(of_key).collect::<Vec<_>>() });
        let answer = run.cluster.request(node, "POST", "/v1/batch", &body.to_string())?.json();
        let results = answer["results"].as_array().into_iter().flatten();
        let applied = results.filter(|result| result["status"] == 200 || result["status"] == 204);
        ensure!(applied.count() == keys.len(), "{operation} is refused: {:.500}", answer.to_string());
    }
    Ok(())
}

//! The clients of the drill that use the SDK, with all endpoints and its default settings. In each
//! region one writes and reads merging keys at three levels, and one counts under a strong lock.

use super::tally::{RequestKind, Tally};
use crate::sites::REGIONS;
use anyhow::{Result, ensure};
use meridian_client::{Call, Client, Level};
use meridian_harness::NodeProcess;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::thread::Scope;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const BUCKET: &str = "drill";
const STRONG_BUCKET: &str = "strong.drill";
/// The counter under the strong lock.
const GUARDED: &str = "guarded";
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_millis(20);
/// Maximum time for which a client waits for the lock.
const LOCK_WAIT: Duration = Duration::from_secs(60);

/// Starts the clients of a region. The first endpoints are in that region.
pub(super) fn start<'a>(
    scope: &'a Scope<'a, '_>,
    tally: &'a Tally,
    region: &'static str,
    urls: &[String],
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let [merging, strong] = [Client::connect(urls)?, Client::connect(urls)?];
    let merge = async move {
        for round in (0..).take_while(|_| tally.goes_on(&format!("sdk {region}"))) {
            // Most writes are local, and so are the last ones before a node stops.
            let level = match round % 8 {
                0 => "quorum",
                // In a region of two nodes this level needs both, as `all` does.
                4 if region == REGIONS[0] => "region_quorum",
                _ => "local",
            };
            if let Err(error) = write_and_read(&merging, tally, region, round, level).await {
                tally.violate(format!("a request at {level} in {region} has failed: {error:#}"));
            }
            sleep(PAUSE).await;
        }
    };
    let lock = async move {
        while tally.goes_on(&format!("strong {region}")) {
            if let Err(error) = count_under_lock(&strong, tally, region).await {
                tally.violate(format!("a strong request in {region} has failed: {error:#}"));
            }
            sleep(PAUSE).await;
        }
    };
    scope.spawn(move || runtime.block_on(async { tokio::join!(merge, lock) }));
    Ok(())
}

/// Checks that a node has the keys and increments that were acknowledged.
pub(super) fn check(node: &NodeProcess, tally: &Tally) -> Result<()> {
    let written = tally.notes().written.get(BUCKET).cloned().unwrap_or_default();
    check_keys(node, tally, BUCKET, written.into_iter())?;
    for (bucket, counter) in
        REGIONS.map(|region| (BUCKET, region)).into_iter().chain([(STRONG_BUCKET, GUARDED)])
    {
        tally.check_counter(
            node.name(),
            counter,
            &node.get(&format!("/v1/kv/{bucket}/{counter}?timeout=10s"))?.text(),
        );
    }
    Ok(())
}

/// Checks that a node has some keys of a bucket.
pub(super) fn check_keys(
    node: &NodeProcess,
    tally: &Tally,
    bucket: &str,
    keys: impl Iterator<Item = String>,
) -> Result<()> {
    let listed = node.cli(&["ls", bucket, "--timeout=60s"]).run()?;
    let lines = listed.lines().map(serde_json::from_str).collect::<Result<Vec<Json>, _>>()?;
    let listed: BTreeSet<&str> = lines.iter().filter_map(|line| line["key"].as_str()).collect();
    let lost: Vec<String> = keys.filter(|key| !listed.contains(key.as_str())).collect();
    if let Some(first) = lost.first() {
        tally.violate(format!(
            "{} lacks {} acknowledged keys of {bucket}, like {first}",
            node.name(),
            lost.len()
        ));
    }
    Ok(())
}

async fn write_and_read(
    client: &Client,
    tally: &Tally,
    region: &str,
    round: usize,
    level: &str,
) -> Result<()> {
    let (bucket, key) = (client.bucket(BUCKET), format!("{region}/{level}/{round}"));
    let register = bucket.register(key.as_str());
    at_level(tally, register.put_json(&round)?.into(), level).await?;
    tally.notes().written.entry(BUCKET).or_default().insert(key.clone());
    let incremented = at_level(tally, bucket.counter(region).increment(1), level).await;
    tally.count_increment(region, incremented.is_ok());
    incremented?;
    let read = at_level(tally, register.get_json::<usize>(), level).await?;
    ensure!(read == Some(round), "{key} reads {read:?} after its write");
    Ok(())
}

/// Sends a call. It fails if its level is not reached.
async fn at_level<T: Send + 'static>(tally: &Tally, call: Call<T>, level: &str) -> Result<T> {
    let send = async {
        let reached = match level {
            "local" => return Ok(call.await?),
            "quorum" => call.at(Level::Quorum).await?,
            _ => call.at_region_quorum().await?,
        };
        ensure!(reached.missing == 0, "{} copies are missing", reached.missing);
        Ok(reached.value)
    };
    counted(tally, |step| &mut step.sdk, send).await
}

async fn count_under_lock(client: &Client, tally: &Tally, region: &'static str) -> Result<()> {
    let kind: RequestKind = |step| &mut step.strong;
    let bucket = client.strong(STRONG_BUCKET);
    let lock = bucket.lock("lock").wait(LOCK_WAIT).await?;
    let (other, token) = {
        let mut notes = tally.notes();
        (notes.holder.replace(region), std::mem::replace(&mut notes.token, lock.token()))
    };
    if other.is_some() || token >= lock.token() {
        tally.violate(format!(
            "{region} gets the strong lock with token {}; {other:?} has {token}",
            lock.token()
        ));
    }
    let increment = async {
        let count = counted(tally, kind, bucket.key(GUARDED).get()).await?;
        let count = count.map_or(Ok(0), |count| count.value.parse::<u64>())?;
        let written = counted(tally, kind, bucket.transaction().holding(&lock).put(GUARDED, count + 1)).await;
        tally.count_increment(GUARDED, written.is_ok());
        written.map(drop)
    };
    let incremented = increment.await;
    tally.notes().holder = None;
    counted(tally, kind, lock.unlock()).await.and(incremented)
}

async fn counted<T, E: Into<anyhow::Error>>(
    tally: &Tally,
    kind: RequestKind,
    request: impl IntoFuture<Output = Result<T, E>>,
) -> Result<T> {
    let began = Instant::now();
    let result = request.await;
    tally.count(kind, began, result.is_err());
    result.map_err(Into::into)
}

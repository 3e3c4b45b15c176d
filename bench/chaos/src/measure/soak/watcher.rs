//! A watcher of a soak. It keeps the keys of a bucket through all restarts.

use anyhow::{Result, ensure};
use meridian_client::{Client, WatchEvent};
use meridian_harness::PATIENCE;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::timeout;

const BUCKET: &str = "watched";
/// Time without an event after which a watcher compares its keys with a listing.
const QUIET: Duration = Duration::from_secs(2);

/// Watches at the first node that answers, until it has the keys that the writers leave at `end`.
pub(super) fn follow(urls: &[String], end: Instant, is_aborted: &AtomicBool) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let bucket = Client::connect(urls)?.bucket(BUCKET);
        let (mut watch, mut keys) = (bucket.watch().from_start(), BTreeSet::new());
        loop {
            match timeout(QUIET, watch.next()).await.ok().transpose()? {
                Some(WatchEvent::Changed(change)) if change.entry.is_some() => drop(keys.insert(change.key)),
                Some(WatchEvent::Changed(change)) => drop(keys.remove(&change.key)),
                Some(WatchEvent::Restarted) => keys.clear(),
                None if is_aborted.load(Ordering::Relaxed) => return Ok(()),
                None if Instant::now() < end => {}
                None => {
                    let (mut pages, mut listed) = (bucket.keys(), BTreeSet::new());
                    while let Some(page) = pages.next_page().await? {
                        listed.extend(page.keys.into_iter().map(|it| it.key));
                    }
                    if !listed.is_empty() && listed == keys {
                        return Ok(());
                    }
                    ensure!(
                        end.elapsed() < PATIENCE,
                        "a watcher is wrong about {} keys",
                        (&listed ^ &keys).len()
                    );
                }
            }
        }
    })
}

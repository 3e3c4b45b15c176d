//! The checks of the shop's promises, from what its clients saw and what the nodes hold at the end.

use super::clerks::{DOCUMENT, Errand, LOCK_TTL, STOCK, Served};
use crate::sites;
use anyhow::{Result, ensure};
use meridian_harness::resp::Frame;
use meridian_harness::{Cluster, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) struct ShopFinding {
    pub(super) promise: &'static str,
    pub(super) text: String,
    pub(super) is_kept: bool,
}

pub(super) fn audit(errand: Errand, served: &[Served], cluster: &Cluster, items: u32) -> Result<ShopFinding> {
    let mut gains: Vec<&Served> = served.iter().filter(|it| it.gain.is_some()).collect();
    gains.sort_by_key(|it| it.time.end);
    ensure!(!gains.is_empty(), "a client has got nothing, so there is nothing to judge");
    let values =
        |target| cluster.nodes.iter().map(|node| Ok(node.get(target)?.json())).collect::<Result<Vec<_>>>();
    Ok(match errand {
        Errand::Job => jobs(served, &gains, &stored_jobs(cluster)),
        Errand::Lock => lock(&gains),
        Errand::Sale => stock(served.len(), &gains, &values(STOCK)?, items as usize),
        Errand::Edit => edits(served, &values(DOCUMENT)?),
    })
}

fn stored_jobs(cluster: &Cluster) -> BTreeSet<String> {
    let (mut connection, mut lists) = (cluster.nodes[0].redis_client(), Vec::new());
    connection.ask("SELECT 16");
    let read = || {
        lists = ["LRANGE jobs 0 -1", "LRANGE taken 0 -1"].map(|line| connection.ask(line)).into();
        lists.iter().all(|it| matches!(it, Frame::Array(_)))
    };
    wait_until(read, || "the queue does not answer".into());
    lists.iter().flat_map(Frame::items).map(Frame::text).collect()
}

fn jobs(served: &[Served], taken: &[&Served], stored: &BTreeSet<String>) -> ShopFinding {
    let lost = served.iter().filter(|it| !stored.contains(&it.name)).count();
    let twice = taken.len() - taken.iter().map(|it| &it.gain).collect::<BTreeSet<_>>().len();
    let text = format!("{} jobs, {lost} lost, {twice} taken twice", served.len());
    ShopFinding { promise: "a job is taken once", text, is_kept: lost + twice == 0 }
}

fn lock(grants: &[&Served]) -> ShopFinding {
    // Each grant lies between its request and its answer. Times have whole milliseconds.
    let overlaps = grants.windows(2).filter(|pair| {
        let (one, other) = (&pair[0].time, &pair[1].time);
        (other.end - one.start).max(one.end - other.start) + Duration::from_millis(2) < LOCK_TTL
    });
    let overlaps = overlaps.count();
    let text = format!("{} grants, {overlaps} overlap", grants.len());
    ShopFinding { promise: "a lock has one holder", text, is_kept: overlaps == 0 }
}

fn stock(customers: usize, sales: &[&Served], left: &[Value], items: usize) -> ShopFinding {
    let plenty = items * 9 / 10;
    let local = sales.iter().take(plenty).filter(|it| it.taken() < 2 * sites::delay(0, 1)).count();
    let text = format!(
        "{} of {items} sold to {customers} customers, {:.2} % of the first {plenty} without a round trip",
        sales.len(),
        100.0 * local as f64 / plenty as f64
    );
    let is_kept = sales.len() == items && left.iter().all(|value| *value == 0);
    ShopFinding { promise: "stock is not oversold", text, is_kept }
}

fn edits(served: &[Served], documents: &[Value]) -> ShopFinding {
    let lost = served.iter().filter(|it| documents.iter().any(|copy| copy["goods"][&it.name] != 1)).count();
    let text = format!("{} edits, {lost} lost", served.len());
    ShopFinding { promise: "edits of a document merge", text, is_kept: lost == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Instant;

    #[test]
    fn each_check_notices_a_broken_promise() {
        let now = Instant::now();
        let served = [Served { region: 0, time: now..now, name: "a".into(), gain: Some("a".into()) }];
        let (once, twice, stored) = ([&served[0]], [&served[0]; 2], ["a".to_owned()].into());
        let document = json!({"goods": {"a": 1}});
        for (kept, broken) in [
            (jobs(&served, &once, &stored), jobs(&served, &twice, &stored)),
            (jobs(&served, &[], &stored), jobs(&served, &[], &BTreeSet::new())),
            (lock(&once), lock(&twice)),
            (stock(2, &once, &[json!(0)], 1), stock(2, &twice, &[json!(0)], 1)),
            (stock(2, &twice, &[json!(0)], 2), stock(2, &once, &[json!(1)], 2)),
            (edits(&served, std::slice::from_ref(&document)), edits(&served, &[document, json!({})])),
        ] {
            assert!(kept.is_kept && !broken.is_kept, "{}; {}", kept.text, broken.text);
        }
    }
}

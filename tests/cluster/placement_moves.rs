//! Requests to a placement while it moves to other regions.

use crate::residency::{commit, fill, start};
use anyhow::Result;
use meridian_harness::{Cluster, Scratch, conditions, eventually};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

#[test]
fn a_slow_move_loses_nothing_while_the_disks_of_its_sources_are_replaced() -> Result<()> {
    let scratch = Scratch::new("residency-replaced");
    let options = ["--shards=8", "--move-bytes-per-second=20000", "--repair-bytes-per-second=2000000"];
    let mut cluster =
        Cluster::build(scratch.path()).regions(&["de", "fr", "us"]).options(&options).start()?;
    cluster.wait_healthy()?;
    commit(&cluster.nodes[0], "--copies de=1,fr=1")?;
    let keys = (0..100).map(|key| (format!("/v1/kv/users@eu/{key}"), format!("{key:02}").repeat(25_000)));
    for (key, value) in keys.clone() {
        eventually(|| cluster.request(0, "PUT", &format!("{key}?consistency=all"), &value))?;
    }
    cluster.nodes[0].command("plan/commit?placement=eu&copies=fr=1,us=1")?;
    for at in [0, 1, 0, 1] {
        let placements: Value =
            serde_json::from_slice(&cluster.request(at, "GET", "/v1/cluster/placements", "")?.body)?;
        assert!(placements["placements"][0]["moving"].as_u64() > Some(0), "the move has ended: {placements}");
        conditions::replace_disk(&mut cluster.nodes[at])?;
        for (key, value) in keys.clone() {
            assert!(cluster.request(2, "GET", &key, "")?.body == value.as_bytes(), "{key} differs");
        }
    }
    Ok(())
}

#[test]
fn timed_every_request_is_answered_while_all_holders_change() -> Result<()> {
    let scratch = Scratch::new("residency-reroutes");
    let cluster = start(&scratch, &["us", "de", "fr"])?;
    commit(&cluster.nodes[0], "--copies de=1")?;
    fill(&cluster, 0)?;
    let (cluster, is_moving) = (&cluster, &AtomicBool::new(true));
    let ask = |at: usize, method: &str, is_listing: bool| {
        for key in (0..100).cycle().take_while(|_| is_moving.load(Ordering::Relaxed)) {
            let path =
                if is_listing { "/v1/kv/users@eu?limit=1".into() } else { format!("/v1/kv/users@eu/{key}") };
            cluster.request(at, method, &path, "")?;
        }
        anyhow::Ok(())
    };
    thread::scope(|scope| {
        let clients = [(0, "GET", true), (1, "GET", false), (2, "PUT", false)]
            .map(|(at, method, is_listing)| scope.spawn(move || ask(at, method, is_listing)));
        let moved = ["fr", "us", "de"]
            .into_iter()
            .try_for_each(|region| commit(&cluster.nodes[0], &format!("--copies {region}=1")).map(drop));
        is_moving.store(false, Ordering::Relaxed);
        clients.into_iter().try_for_each(|client| client.join().expect("it does not panic")).and(moved)
    })
}

//! Bounded counters: orders that compete for the last items, and the share of a dead node.

use anyhow::{Result, ensure};
use meridian_harness::{Cluster, Scratch, eventually};
use serde_json::json;
use std::sync::Barrier;
use std::thread;

const ROUNDS: usize = 40;

/// Waits until each of the first three nodes may sell.
fn open_shop(cluster: &Cluster) -> Result<()> {
    cluster.wait_healthy()?;
    let target = "/v1/kv/b/{shop}probe?type=bounded&timeout=20s";
    for by in [9, -9] {
        cluster.request(0, "POST", target, &json!({"op": "increment", "by": by}).to_string())?;
    }
    Ok(())
}

fn stock(cluster: &Cluster, item: &str) -> Result<()> {
    let target = format!("/v1/kv/b/{{shop}}{item}?type=bounded&consistency=all&timeout=20s");
    cluster.request(0, "POST", &target, r#"{"op":"increment","by":9}"#).map(drop)
}

/// Returns a batch that takes all of some items.
fn order(items: &[String], is_atomic: bool) -> String {
    let sale = |item| json!({"bucket": "b", "key": format!("{{shop}}{item}"), "op": "increment", "by": -9});
    json!({"atomic": is_atomic, "ops": items.iter().map(sale).collect::<Vec<_>>()}).to_string()
}

#[test]
fn timed_one_of_three_orders_for_the_last_items_wins_within_the_default_timeout() -> Result<()> {
    let scratch = Scratch::new("stock-orders");
    let cluster = Cluster::start(scratch.path(), 3)?;
    open_shop(&cluster)?;
    let mut unsold = Vec::new();
    for round in 0..ROUNDS {
        let items = ["tv", "pc", "cd"].map(|item| format!("{item}{round}"));
        items.iter().try_for_each(|item| stock(&cluster, item))?;
        let start = Barrier::new(3);
        let buy = |at: usize| {
            let mut items = items.clone();
            items.rotate_left(at);
            start.wait();
            let answer = cluster.nodes[at].request("POST", "/v1/batch", &[], order(&items, true).as_bytes());
            answer.map(|answer| answer.status)
        };
        let statuses = thread::scope(|scope| {
            let buyers = [0, 1, 2].map(|at| scope.spawn(move || buy(at)));
            buyers.into_iter().map(|it| it.join().expect("a buyer ends")).collect::<Result<Vec<_>>>()
        })?;
        if statuses.iter().filter(|status| **status == 200).count() != 1 {
            unsold.push(statuses);
        }
    }
    ensure!(unsold.is_empty(), "{} of {ROUNDS} rounds lack their one buyer: {unsold:?}", unsold.len());
    Ok(())
}

#[test]
fn each_refusal_and_the_status_name_the_dead_node_that_has_the_rights() -> Result<()> {
    const ADVICE: &str = "; n3 has 3 and cannot be reached. Wait until n3 is back, or run `meridian cluster \
                          remove n3` if it is gone for good";
    let scratch = Scratch::new("stock-absent");
    let mut cluster =
        Cluster::build(scratch.path()).nodes(3).gateway("g").redis().options(&["--shards=1"]).start()?;
    open_shop(&cluster)?;
    stock(&cluster, "tv")?;
    let mut redis = cluster.nodes[3].redis_client();
    eventually(|| {
        let reply = redis.say("BOUNDED.INCRBY tv 9");
        ensure!(reply == "9", "{reply}");
        Ok(())
    })?;
    cluster.wait_converged()?;
    cluster.nodes[2].kill()?;
    for at in [0, 1, 3] {
        cluster.nodes[at].wait_connected(2)?;
    }
    let (tv, items) = ("/v1/kv/b/{shop}tv?timeout=50ms", ["tv".to_string()]);
    for node in [&cluster.nodes[0], &cluster.nodes[3]] {
        for (method, target, body) in [
            ("POST", tv, r#"{"op":"increment","by":-9}"#),
            ("DELETE", tv, ""),
            ("POST", "/v1/batch?timeout=50ms", &order(&items, true)),
            ("POST", "/v1/batch?timeout=50ms", &order(&items, false)),
        ] {
            let text = node.request(method, target, &[], body.as_bytes())?.text();
            ensure!(text.contains("rights_unreachable") && text.contains(ADVICE), "{method} {body}: {text}");
        }
        let status = node.prints(&["cluster", "status"]);
        ensure!(status.contains("its share of any bounded counter cannot be sold"), "{status}");
    }
    eventually(|| {
        let reply = redis.say("BOUNDED.INCRBY tv -9");
        ensure!(reply.starts_with("-TRYAGAIN n") && reply.contains(ADVICE), "{reply}");
        Ok(())
    })?;

    eventually(|| cluster.nodes[0].command("members/n3/remove"))?;
    eventually(|| cluster.request(3, "DELETE", tv, "")).map(drop)
}

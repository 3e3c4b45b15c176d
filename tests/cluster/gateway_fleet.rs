//! Gateways that come and go, and their choice of a data node.

use meridian_harness::{Cluster, NodeProcess, Program, Scratch, eventually, wait_until, wait_within};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Starts a node that joins another one. Names with a `g` are gateways.
fn join(scratch: &Scratch, name: &str, to: &NodeProcess) -> NodeProcess {
    let mut node = Cluster::build(scratch.path()).prepare_node(name, &["--shards=4"]).expect("free ports");
    node.add_option("--gateway", &name.starts_with('g').to_string());
    node.add_option("--join", &format!("localhost:{}", to.peer().port()));
    node.restart().expect("the node starts");
    node
}

/// Returns the condition that the cluster is healthy, and has these members.
fn has_members(names: &[&str]) -> impl Fn(&Value) -> bool {
    move |status| {
        let members = status["members"].as_array().expect("a list");
        status["healthy"] == true && members.iter().map(|member| &member["name"]).eq(names)
    }
}

#[test]
fn gateways_that_stop_leave_and_can_return() {
    let scratch = Scratch::new("gateways-stop");
    let n1 = NodeProcess::start(scratch.path(), &["--shards=4", "--gateway-grace=1h"]).unwrap();
    let count: usize = std::env::var("MERIDIAN_GATEWAYS").map_or(3, |count| count.parse().unwrap());
    for number in 1..=count {
        assert!(join(&scratch, &format!("g{number}"), &n1).terminate().unwrap().success());
        n1.wait_status(has_members(&["n1"])).unwrap();
    }
    let (n2, _g1) = (join(&scratch, "n2", &n1), join(&scratch, "g1", &n1));
    n1.wait_status(has_members(&["g1", "n1", "n2"])).unwrap();
    n2.wait_status(has_members(&["g1", "n1", "n2"])).unwrap();

    let mistyped = Program::meridian().words("cluster remove n2 g0 --yes --data-dir").arg(n1.data());
    assert!(mistyped.output().unwrap().stderr.contains("no member has the name `g0`"));
    assert!(!n1.get("/v1/cluster").unwrap().text().contains("\"removed\""), "n2 stays");

    // Scripts that remove their stopped gateways work too.
    let remove = format!("cluster remove g{} g{count} --yes --data-dir", count - 1);
    Program::meridian().words(&remove).arg(n1.data()).run().unwrap();
    assert_eq!(n1.get("/v1/cluster").unwrap().text().matches("\"removed\"").count(), 2);
}

#[test]
fn a_gateway_that_dies_is_dropped_and_can_return() {
    let scratch = Scratch::new("gateway-dies");
    let options = ["--shards=4", "--gateway-grace=500ms", "--log-keep-bytes=0"];
    let mut cluster = Cluster::build(scratch.path()).node("n1", &options).start().unwrap();
    let n1 = &cluster.nodes[0];
    let epoch = || n1.get("/v1/cluster").unwrap().field("epoch");
    let mut g1 = join(&scratch, "g1", n1);
    wait_until(|| epoch() == "2", epoch);
    g1.kill().unwrap();
    let killed = Instant::now();
    n1.wait_status(has_members(&["n1"])).unwrap();
    assert!(killed.elapsed() < Duration::from_secs(20), "the grace is a minute only by default");
    // No log is kept for the gateway now.
    let declared = n1.request("PUT", "/v1/buckets/t", &[], br#"{"ttl":"1h"}"#).unwrap();
    assert!(declared.status < 300, "{}", declared.text());
    g1.restart().unwrap();
    wait_until(|| epoch() == "4", epoch);
    n1.wait_status(has_members(&["g1", "n1"])).unwrap();
    cluster.nodes.push(g1);
    cluster.wait_converged().unwrap();
}

#[test]
fn timed_a_gateway_turns_away_from_a_data_node_that_is_cut_off() {
    let scratch = Scratch::new("gateway-cut");
    let cluster = Cluster::start_with(scratch.path(), 3, &["--shards=4"]).unwrap();
    let g1 = join(&scratch, "g1", &cluster.nodes[0]);
    g1.wait_status(has_members(&["g1", "n1", "n2", "n3"])).unwrap();
    let put = g1.request("PUT", "/v1/kv/t/k?consistency=all", &[], b"old").unwrap();
    assert_eq!(put.status, 204, "{}", put.text());
    let served_by = || g1.get("/v1/kv/t/k").unwrap().header("meridian-served-by").unwrap().to_owned();
    // A watch does not name its node, and the gateway can turn to another one with any request.
    let (name, mut watch) = eventually(|| {
        let (before, mut watch) = (served_by(), g1.client()?);
        watch.send(b"GET /v1/watch/t HTTP/1.0\r\n\r\n")?;
        watch.read_until("event: bookmark")?;
        anyhow::ensure!(served_by() == before, "the gateway has left {before}");
        Ok((before, watch))
    })
    .unwrap();
    let chosen = cluster.nodes.iter().position(|node| name.starts_with(node.name())).unwrap();
    cluster.cut_off(chosen).unwrap();
    cluster.request((chosen + 1) % 3, "PUT", "/v1/kv/t/k", "new").unwrap();
    let read = || g1.get("/v1/kv/t/k").unwrap().text();
    wait_within(Duration::from_secs(10), || read() == "new", read);
    watch.read_until("resume the stream").unwrap();
}

//! A link that is too slow is named as the cause, and holds up neither polls nor the coordinator.

use meridian_tests::cluster::Cluster;
use meridian_tests::links::{Bottleneck, Links};
use meridian_tests::process::{NodeProcess, Scratch, wait_until};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
/// A link with a long queue, in which polls could not overtake data.
const NARROW: Bottleneck = Bottleneck { bits_per_s: 2_000_000, queue: Duration::from_millis(600) };

#[test]
fn a_full_link_is_named_and_holds_up_no_poll_or_coordinator() {
    let scratch = Scratch::new("slow-link");
    let (cluster, links) = start(&scratch);
    let status = |at: usize| cluster.nodes[at].get("/v1/cluster").unwrap().json();
    wait_until(PATIENCE, || status(0)["healthy"] == true, || status(0).to_string());
    let coordinator = status(0)["coordinator"].clone();
    let from = cluster.nodes.iter().position(|node| node.name() == coordinator).unwrap();
    let to = (from + 1) % 3;
    links.change(|_, _, link| link.bottleneck = Some(NARROW));

    // These values take 40 s to each of the others.
    let mut client = cluster.nodes[from].client().unwrap();
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    for key in 0..200 {
        let value: Vec<u8> = (0..50_000).map(|_| rng.random()).collect();
        assert_eq!(client.request("PUT", &format!("/v1/kv/t/{key}"), &[], &value).unwrap().status, 204);
    }
    let undisturbed = || {
        let seen = status(to);
        for status in seen["members"].as_array().unwrap().iter().map(|member| &member["status"]) {
            assert!(status.is_null() || status["coordinator"] == coordinator, "an election: {seen}");
        }
        seen
    };
    let text = format!("the link from n{from} (r{from}) to n{to} (r{to}) is full at ");
    let mut mbits = None;
    let is_named = || {
        let problems = undisturbed()["problems"].to_string();
        mbits = problems.split_once(&text).map(|(_, rest)| rest[..4].parse::<f64>().unwrap());
        mbits.is_some()
    };
    wait_until(PATIENCE, is_named, || status(to).to_string());
    assert!(mbits.is_some_and(|mbits| (1.0..2.2).contains(&mbits)), "{mbits:?} Mbit/s");

    // Only a report that overtakes the large values can tell of these writes in time.
    let operations: Vec<Json> =
        (0..500).map(|key| json!({"bucket": "u", "key": key.to_string(), "put": 1})).collect();
    cluster.request(from, "POST", "/v1/batch", &json!({"ops": operations}).to_string()).unwrap();
    wait_until(PATIENCE, || missing(&undisturbed(), &coordinator) > Some(550), || status(to).to_string());

    links.change(|_, _, link| link.bottleneck = None);
    wait_until(PATIENCE, || status(to)["healthy"] == true, || status(to).to_string());
}

/// Starts three nodes in three regions.
fn start(scratch: &Scratch) -> (Cluster, Links) {
    let prepare = |at| {
        let (name, region) = (format!("n{at}"), format!("--region=r{at}"));
        let home = scratch.path().join("home");
        NodeProcess::prepare(&name, &scratch.path().join(&name), &home, &[&region]).expect("free ports")
    };
    let mut nodes: Vec<NodeProcess> = (0..3).map(prepare).collect();
    let links = Links::start(nodes.iter().map(NodeProcess::peer).collect(), 0).expect("free ports");
    links.change(|_, _, link| link.delay = Duration::from_millis(20));
    let addresses = [0, 1, 2].map(|at| links.address(at));
    for (node, address) in nodes.iter_mut().zip(addresses) {
        node.add_option("--advertise", &address.to_string());
    }
    (Cluster::join(nodes, &addresses).expect("the nodes start"), links)
}

/// Returns the number of writes of another node that the asked one knows to lack.
fn missing(status: &Json, of: &Json) -> Option<u64> {
    let own = status["members"].as_array()?.iter().find(|member| member["state"] == "self")?;
    own["status"]["links"].as_array()?.iter().find(|link| link["to"] == *of)?["missing"].as_u64()
}

//! A link that is too slow is named as the cause, and holds up neither polls nor the coordinator.

use meridian_harness::links::Bottleneck;
use meridian_harness::{Cluster, Scratch, wait_until};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// A link with a long queue, in which polls could not overtake data.
const NARROW: Bottleneck = Bottleneck { bits_per_s: 2_000_000, queue: Duration::from_millis(600) };

#[test]
fn a_full_link_is_named_and_holds_up_no_poll_or_coordinator() {
    let scratch = Scratch::new("slow-link");
    let mut cluster = Cluster::build(scratch.path()).regions(&["r1", "r2", "r3"]).links(0).prepare().unwrap();
    cluster.links().change(|_, _, link| link.delay = Duration::from_millis(20));
    cluster.start_nodes().unwrap();
    let status = |at: usize| cluster.nodes[at].status().unwrap();
    cluster.nodes[0].wait_healthy().unwrap();
    let coordinator = status(0)["coordinator"].clone();
    let from = cluster.nodes.iter().position(|node| node.name() == coordinator).unwrap();
    let to = (from + 1) % 3;
    cluster.links().change(|_, _, link| link.bottleneck = Some(NARROW));

    // These values take 40 s to each of the others.
    let mut client = cluster.nodes[from].client().unwrap();
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    for key in 0..200 {
        let mut value = vec![0; 50_000];
        rng.fill(&mut value[..]);
        assert_eq!(client.request("PUT", &format!("/v1/kv/t/{key}"), &[], &value).unwrap().status, 204);
    }
    let undisturbed = || {
        let seen = status(to);
        for status in seen["members"].as_array().unwrap().iter().map(|member| &member["status"]) {
            assert!(status.is_null() || status["coordinator"] == coordinator, "an election: {seen}");
        }
        seen
    };
    let text = format!("the link from n{0} (r{0}) to n{1} (r{1}) is full at ", from + 1, to + 1);
    let mut mbits = None;
    let is_named = || {
        let problems = undisturbed()["problems"].to_string();
        mbits = problems.split_once(&text).map(|(_, rest)| rest[..4].parse::<f64>().unwrap());
        mbits.is_some()
    };
    wait_until(is_named, || status(to).to_string());
    assert!(mbits.is_some_and(|mbits| (1.0..2.2).contains(&mbits)), "{mbits:?} Mbit/s");

    // Only a report that overtakes the large values can tell of these writes in time.
    let operations: Vec<Json> =
        (0..500).map(|key| json!({"bucket": "u", "key": key.to_string(), "put": 1})).collect();
    cluster.request(from, "POST", "/v1/batch", &json!({"ops": operations}).to_string()).unwrap();
    wait_until(|| missing(&undisturbed(), &coordinator) > Some(550), || status(to).to_string());

    cluster.links().change(|_, _, link| link.bottleneck = None);
    cluster.nodes[to].wait_healthy().unwrap();
}

/// Returns the number of writes of another node that the asked one knows to lack.
fn missing(status: &Json, of: &Json) -> Option<u64> {
    let own = status["members"].as_array()?.iter().find(|member| member["state"] == "self")?;
    own["status"]["links"].as_array()?.iter().find(|link| link["to"] == *of)?["missing"].as_u64()
}

#[test]
fn a_job_of_a_queue_database_overtakes_the_values_that_fill_a_link() {
    let scratch = Scratch::new("slow-link-queue");
    let cluster = Cluster::build(scratch.path()).regions(&["r1", "r2"]).redis().links(0).start().unwrap();
    cluster.wait_healthy().unwrap();
    let mut producer = cluster.nodes[0].redis_client();
    producer.say("SELECT 16");
    wait_until(|| producer.say("RPUSH jobs a") == "1", || "the queue has no home".into());
    let narrow = Bottleneck { queue: Duration::from_millis(50), ..NARROW };
    cluster.links().change(|_, _, link| link.bottleneck = Some(narrow));
    // These values take 40 s.
    let (mut rng, mut value) = (ChaCha8Rng::seed_from_u64(0), vec![0; 1_000_000]);
    for key in 0..10 {
        rng.fill(&mut value[..]);
        assert_eq!(
            cluster.nodes[0].request("PUT", &format!("/v1/kv/t/{key}"), &[], &value).unwrap().status,
            204
        );
    }
    assert_eq!(producer.say("RPUSH jobs b"), "2");
    assert_eq!(cluster.nodes[1].get("/v1/kv/t/9").unwrap().status, 404);
}

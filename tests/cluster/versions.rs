//! The switch with real nodes, and the names of idempotency keys.

use meridian_harness::{Cluster, NodeProcess, Scratch};
use serde_json::{Value as Json, json};
use std::fs;
use std::time::SystemTime;

const HOLD: &str = "--hold-version";

fn wait_for(node: &NodeProcess, field: &str, expected: &Json) {
    node.wait_status(|status| status["version"][field] == *expected).expect("the version changes");
}

fn format_file(node: &NodeProcess) -> String {
    fs::read_to_string(node.data().join("FORMAT")).expect("the file exists")
}

/// Returns the beginning of a UUIDv7 of this millisecond.
fn key_time() -> String {
    let ms = SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis();
    format!("{:08x}-{:04x}", ms >> 16, ms & 0xffff)
}

/// Increments two counters of one shard in a batch, and returns their values.
fn count(node: &NodeProcess, key: &str) -> [Json; 2] {
    let ops = ["{u}/views", "{u}/clicks"].map(|key| json!({"bucket": "t", "key": key, "op": "increment"}));
    let body = json!({ "ops": ops }).to_string();
    let answer = node.request("POST", "/v1/batch", &[("idempotency-key", key)], body.as_bytes());
    let answer = answer.expect("the node answers").json();
    [0, 1].map(|at| answer["results"][at]["value"].clone())
}

#[test]
fn a_new_cluster_is_switched_and_tells_similar_keys_apart() {
    let scratch = Scratch::new("versions-new");
    let mut cluster = Cluster::start(scratch.path(), 2).unwrap();
    let time = key_time();
    let ends = [
        "7000-8000-000000005000",
        "7000-8000-000000005001",
        "7000-8000-000000005002",
        "7001-8000-000000005000",
    ];
    let keys = ends.map(|end| format!("{time}-{end}"));
    for (key, expected) in keys.iter().zip(1..) {
        assert_eq!(count(&cluster.nodes[0], key), [expected; 2], "{key}");
    }
    cluster.add("late", &[HOLD]).unwrap();
    cluster.nodes[2].wait_for_log("--hold-version has no effect");
    cluster.wait_converged().unwrap();
    for node in &cluster.nodes {
        assert_eq!(format_file(node), "4");
        keys.iter().for_each(|key| assert_eq!(count(node, key), [4; 2], "{key} again"));
    }
}

#[test]
fn a_cluster_switches_when_no_node_holds_the_version() {
    let scratch = Scratch::new("versions-held");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &[HOLD]).unwrap();
    let key = format!("{}-7000-8000-000000005000", key_time());
    assert_eq!(count(&cluster.nodes[0], &key), [1; 2]);
    cluster.wait_converged().unwrap();
    let mut epoch = cluster.wait_voters(3, 0).unwrap();
    for at in [1, 2] {
        let node = &mut cluster.nodes[at];
        node.kill().unwrap();
        if at == 1 {
            fs::remove_dir_all(node.data()).unwrap();
        } else {
            fs::write(node.data().join("DAMAGED"), "a test").unwrap();
        }
        node.remove_option(HOLD);
        node.restart().unwrap();
        // The coordinator survives the loss of one voter's disk at a time.
        epoch = cluster.wait_voters(3, epoch + 1).unwrap();
    }
    for node in &cluster.nodes {
        wait_for(node, "waits_for", &json!(["n1"]));
        assert_eq!(format_file(node), "3", "an empty database takes the version of its cluster");
    }
    let status = cluster.nodes[0].cli(&["cluster", "status", "--json"]).run().unwrap();
    let status: Json = serde_json::from_str(&status).unwrap();
    assert_eq!(status["version"]["format"], 10);
    let build = concat!(env!("CARGO_PKG_VERSION"), "+format.11");
    assert_eq!(status["version"]["nodes"]["n2"], json!({"build": build, "protocol": 5}));

    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].remove_option(HOLD);
    cluster.nodes[0].restart().unwrap();
    for node in &cluster.nodes {
        wait_for(node, "format", &json!(11));
        assert_eq!(format_file(node), "4");
        assert_eq!(count(node, &key), [1; 2], "a retry across the switch counts once");
    }
}

#[test]
fn neither_the_restart_of_a_gateway_nor_a_removal_ends_a_hold_unannounced() {
    let scratch = Scratch::new("versions-gateway");
    let mut cluster = Cluster::build(scratch.path()).nodes(1).gateway("g").options(&[HOLD]).start().unwrap();
    cluster.wait_healthy().unwrap();
    let [node, gateway] = &mut cluster.nodes[..] else { unreachable!("there are two nodes") };
    node.kill().unwrap();
    node.remove_option(HOLD);
    node.restart().unwrap();
    node.wait_healthy().unwrap();
    assert!(gateway.terminate().unwrap().success());
    wait_for(node, "waits_for", &json!(["g"]));
    assert!(gateway.log().contains("holds the version"), "{}", gateway.log());
    let effect = node.command("members/g/remove").unwrap().text();
    assert!(effect.contains("that switch cannot be undone"), "{effect}");
    wait_for(node, "format", &json!(11));
}

#[test]
fn two_clusters_of_different_versions_stay_apart_until_both_have_switched() {
    let scratch = Scratch::new("versions-two");
    let mut cluster = Cluster::build(scratch.path()).node("old", &[HOLD]).node("new", &[]).prepare().unwrap();
    for node in &mut cluster.nodes {
        node.restart().unwrap();
        assert_eq!(node.request("PUT", &format!("/v1/kv/t/{}", node.name()), &[], b"v").unwrap().status, 204);
    }
    let [old, new] = &mut cluster.nodes[..] else { unreachable!("there are two nodes") };
    old.kill().unwrap();
    old.join(new);
    old.restart().unwrap();
    old.wait_for_log("different data formats");
    assert_eq!(old.get("/v1/kv/t/new").unwrap().status, 404);
    // An empty node is accepted by both, and must not carry the switch from one to the other.
    let mut both = Cluster::build(scratch.path()).prepare_node("both", &[]).unwrap();
    [&*new, &*old].into_iter().for_each(|other| both.join(other));
    both.restart().unwrap();
    both.wait_for_log("different data formats");
    assert_eq!([&*old, &*new].map(format_file), ["3", "4"]);
    old.kill().unwrap();
    old.remove_option(HOLD);
    old.restart().unwrap();
    cluster.nodes.push(both);
    cluster.wait_converged().unwrap();
    assert_eq!(cluster.request(0, "GET", "/v1/kv/t/new", "").unwrap().text(), "v");
    assert_eq!(cluster.request(1, "GET", "/v1/kv/t/old", "").unwrap().text(), "v");
}

//! Today's binary and client with the data, the tokens and the programs of each release. The script
//! `record` has made the fixtures.

#[expect(deprecated, reason = "the program uses the names of its time")]
#[path = "87152d8/program.rs"]
mod program_87152d8;
#[path = "3b63dc9/program.rs"]
mod program_3b63dc9;

use anyhow::Result;
use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, wait_until};
use meridian_tests::released;
use serde::Deserialize;
use std::fs;
use std::time::Duration;

const TIME_MAX: Duration = Duration::from_secs(60);
const INCREMENT: &str = r#"{"op":"increment"}"#;
const TAGGED: &str = "/v1/kv/all/%7B42%7D/visits";

#[tokio::test]
async fn a_cluster_of_87152d8_answers_as_before() -> Result<()> {
    let scratch = Scratch::new("released-87152d8");
    let mut nodes = released::nodes("87152d8", scratch.path())?;
    nodes[0].add_option("--deep-check-hours", "12");
    nodes[0].add_option("--refill-timeout-ms", "20000");
    nodes[0].add_option("--http-cors-origin", "https://example.org");
    let cluster = start(nodes)?;
    wait_healthy(&cluster);
    replay("87152d8", &cluster)?;
    let batch = r#"{"atomic":true,"ops":[{"bucket":"all","key":"{42}/1","op":"increment"},
        {"bucket":"all","key":"{42}/2","op":"increment"},{"bucket":"strong.a","key":"{42}","put":1}]}"#;
    let refused = cluster.nodes[0].request("POST", "/v1/batch", &[], batch.as_bytes())?;
    assert_eq!(refused.field("code"), "spans_shards");
    assert!(refused.text().contains("copy the data into a new cluster"), "{}", refused.text());
    assert_eq!(cluster.nodes[0].metric("meridian_masks")?, 0);
    Ok(program_87152d8::run(&format!("http://{}", cluster.nodes[0].address())).await?)
}

#[tokio::test]
async fn a_cluster_of_3b63dc9_answers_as_before() -> Result<()> {
    let scratch = Scratch::new("released-3b63dc9");
    let cluster = start(released::nodes("3b63dc9", scratch.path())?)?;
    let node = &cluster.nodes[0];
    // Copies of directories do not vote, as after a restore from backups.
    let recovers = || node.administer("recover").is_ok_and(|answer| answer.status == 200);
    wait_until(TIME_MAX, recovers, || node.log());
    wait_healthy(&cluster);
    for node in &cluster.nodes {
        let is_switched = || fs::read(node.data().join("FORMAT")).is_ok_and(|format| format == b"3");
        wait_until(TIME_MAX, is_switched, || node.log());
    }

    let token = |name| fs::read_to_string(released::file("3b63dc9", name)).map(|text| text.trim().to_owned());
    let mut watch = node.client()?;
    let cursor = token("watch-cursor")?;
    watch
        .send(format!("GET /v1/watch/alone?since={cursor} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())?;
    watch.read_until("only at n3")?;

    // The date decides whether the key is still accepted. On no day does the request count again.
    let key = token("idempotency-key")?;
    let headers = [("idempotency-key", &*key), ("content-type", "application/x-www-form-urlencoded")];
    let again = node.request("POST", "/v1/kv/all/once", &headers, INCREMENT.as_bytes())?;
    let is_out_of_date = ["idempotency_expired", "idempotency_key_invalid"].contains(&&*again.field("code"));
    assert!(is_out_of_date || again.header("meridian-duplicate") == Some("true"), "{}", again.text());

    replay("3b63dc9", &cluster)?;
    Ok(program_3b63dc9::run(&format!("http://{}", node.address())).await?)
}

#[test]
fn a_node_that_is_killed_in_its_migration_loses_nothing() -> Result<()> {
    let scratch = Scratch::new("released-killed");
    let mut nodes = released::nodes("87152d8", scratch.path())?;
    for node in &mut nodes {
        node.spawn()?;
        wait_until(TIME_MAX, || node.log().contains("migrating"), || node.log());
        node.kill()?;
    }
    replay("87152d8", &start(nodes)?)
}

#[test]
fn a_node_that_is_migrated_late_is_counted_and_brings_back_no_policy() -> Result<()> {
    let scratch = Scratch::new("released-late");
    let mut nodes = released::nodes("87152d8", scratch.path())?;
    nodes[2].add_option("--hold-version", "true");
    assert!(nodes[2].refuses_to_start()?.1.contains("cannot hold the version"));
    assert_eq!(fs::read(nodes[2].data().join("FORMAT"))?, b"1");
    nodes[0].restart()?;
    assert_eq!(nodes[0].get(TAGGED)?.text(), "6");
    let quorum = "/v1/kv/all/new?consistency=quorum";
    assert_eq!(nodes[0].request("PUT", quorum, &[], b"1")?.field("code"), "level_unreachable");
    assert_eq!(nodes[0].request("DELETE", "/v1/buckets/drafts", &[], b"")?.status, 204);
    nodes[1].restart()?;
    let is_deleted =
        || nodes[1].get("/v1/buckets/drafts").is_ok_and(|answer| answer.field("declared") == "false");
    wait_until(TIME_MAX, is_deleted, || nodes[1].log());
    let has_quorum = || nodes[1].request("PUT", quorum, &[], b"1").is_ok_and(|answer| answer.status == 204);
    wait_until(TIME_MAX, has_quorum, || nodes[1].log());
    Ok(())
}

#[test]
fn merging_buckets_with_strong_names_must_be_empty_before_strong_keys_are_enabled() -> Result<()> {
    let scratch = Scratch::new("released-strong");
    let cluster = start(released::nodes("87152d8", scratch.path())?)?;
    wait_healthy(&cluster);
    let refused = cluster.nodes[0].administer("strong/enable")?;
    assert!(refused.status == 409 && refused.text().contains("`strong.accounts`"), "{}", refused.text());
    let key = "/v1/kv/strong.accounts/ada?consistency=all&timeout=15s";
    assert_eq!(cluster.request(1, "DELETE", key, "")?.header("meridian-revision"), None);
    assert_eq!(cluster.nodes[0].administer("strong/enable")?.status, 200);
    assert_eq!(cluster.request(1, "PUT", key, "1")?.header("meridian-consistency"), Some("strong"));
    Ok(())
}

#[test]
fn damaged_wiped_and_new_nodes_hash_no_tags_either() -> Result<()> {
    let scratch = Scratch::new("released-joined");
    let mut nodes = released::nodes("87152d8", scratch.path())?;
    // The others dial n2. The writes that only n3 has must be salvaged from a log of format 4.
    fs::remove_dir_all(nodes[1].data())?;
    fs::write(nodes[2].data().join("DAMAGED"), "a flipped bit")?;
    let join = nodes[0].peer().to_string();
    nodes.push(released::node("n4", scratch.path())?);
    nodes[3].add_option("--join", &join);
    let mut cluster = start(nodes)?;
    let mut gateway = released::node("g1", scratch.path())?;
    gateway.add_option("--join", &join);
    gateway.add_option("--gateway", "true");
    gateway.restart()?;
    cluster.nodes.push(gateway);
    wait_healthy(&cluster);
    for (node, count) in (0..5).zip(107..) {
        let counted =
            cluster.request(node, "POST", &format!("{TAGGED}?consistency=all&timeout=15s"), INCREMENT)?;
        assert_eq!(counted.text(), count.to_string());
        assert_eq!(cluster.request(node, "GET", "/v1/kv/strong.accounts/ada", "")?.text(), "7");
        assert_eq!(
            cluster.request(node, "GET", "/v1/buckets/drafts", "")?.json()["defaults"]["put"],
            "multi"
        );
    }

    let mut other = released::node("n5", scratch.path())?;
    other.restart()?;
    other.request("POST", TAGGED, &[], INCREMENT.as_bytes())?;
    other.terminate()?;
    other.add_option("--join", &join);
    other.restart()?;
    wait_until(TIME_MAX, || other.log().matches("older than hash tags").count() > 2, || other.log());
    assert_eq!(other.get(TAGGED)?.text(), "1", "a node with data keeps its hash, and stays outside");
    Ok(())
}

/// Starts nodes, and waits until they have the same data.
fn start(mut nodes: Vec<NodeProcess>) -> Result<Cluster> {
    nodes.iter_mut().try_for_each(NodeProcess::spawn)?;
    for node in &nodes {
        // An empty node may start once more before it connects.
        let is_connected = || node.metric("meridian_peers_connected").is_ok_and(|peers| peers > 0);
        wait_until(TIME_MAX, is_connected, || node.log());
    }
    nodes.iter_mut().try_for_each(NodeProcess::wait_ready)?;
    let cluster = Cluster::of(nodes);
    cluster.wait_converged()?;
    Ok(cluster)
}

/// Waits until each node sees all members, three voters, a coordinator and no problem.
fn wait_healthy(cluster: &Cluster) {
    for node in &cluster.nodes {
        let status = || node.get("/v1/cluster").expect("the node answers").json();
        let is_healthy = || {
            let seen: meridian_api::cluster::Cluster = serde_json::from_value(status()).expect("a status");
            let voters = seen.members.iter().filter(|member| member.voter).count();
            seen.healthy
                && seen.coordinator.is_some()
                && voters == 3
                && seen.members.len() == cluster.nodes.len()
        };
        wait_until(TIME_MAX, is_healthy, || status().to_string());
    }
}

/// A request, and the answer of the release. The answer to a refused request is its code.
#[derive(Deserialize)]
struct Recorded {
    method: String,
    path: String,
    body: String,
    header: String,
    status: u16,
    expires: bool,
    answer: String,
}

/// Requires the recorded answers. Each read goes to all nodes, and the writes go to them in turn.
fn replay(release: &str, cluster: &Cluster) -> Result<()> {
    for (index, line) in fs::read_to_string(released::file(release, "answers.jsonl"))?.lines().enumerate() {
        let Recorded { method, path, body, header, status, expires, answer } = serde_json::from_str(line)?;
        let count = if method == "GET" { cluster.nodes.len() } else { 1 };
        for node in cluster.nodes.iter().cycle().skip(index).take(count) {
            let got = node.request(&method, &path, header.split_once(": ").as_slice(), body.as_bytes())?;
            let text = if got.status < 400 { got.text() } else { got.field("code") };
            let got = (got.status, got.header("meridian-expires-in").is_some(), &text);
            assert_eq!(got, (status, expires, &answer), "{method} {path} at {}", node.name());
        }
        cluster.wait_converged()?;
    }
    // The order of siblings depends on random origins, so this answer is not recorded.
    assert_eq!(cluster.request(0, "GET", "/v1/kv/all/multi", "")?.header("meridian-siblings"), Some("2"));
    for node in &cluster.nodes {
        assert!(!node.log().contains("ERROR"), "{}", node.log());
    }
    Ok(())
}

//! Strong keys while nodes are cut off, wiped, lost and restored.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{Cluster, NodeProcess, Scratch, copy_directory, eventually, wait_until};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const KEY: &str = "/v1/kv/strong.b/k";
const RECOVER: &str = "recover?accept_strong_loss=true";

fn start(scratch: &Scratch, count: usize) -> Cluster {
    let cluster = Cluster::start_with(scratch.path(), count, &["--shards=4"]).expect("a cluster");
    cluster.wait_voters(count, count as u64).expect("all voters");
    cluster.enable_strong().expect("strong keys");
    cluster
}

/// Repeats a request until it gets a status.
#[track_caller]
fn answered(status: u16, request: impl Fn() -> anyhow::Result<Answer>) -> Answer {
    let attempt = || {
        let answer = request()?;
        anyhow::ensure!(answer.status == status, "{}", answer.text());
        Ok(answer)
    };
    eventually(attempt).expect("it gets the status")
}

/// Writes the key as soon as the node takes writes, and returns the revision.
#[track_caller]
fn put(node: &NodeProcess, value: &str) -> u64 {
    let answer = answered(204, || node.request("PUT", KEY, &[], value.as_bytes()));
    answer.header("meridian-revision").and_then(|text| text.parse().ok()).expect("a revision")
}

/// Waits until a node has saved the copy that it gave up, in which the key has this value.
fn wait_for_dropped(node: &NodeProcess, value: &str) {
    let path = node.data().join("strong-dropped-1.jsonl");
    wait_until(|| path.exists(), || node.log());
    let line: serde_json::Value = serde_json::from_slice(&fs::read(path).expect("a file")).expect("JSON");
    assert_eq!([&line["bucket"], &line["key"], &line["value"]], ["strong.b", "k", value]);
}

fn watch(node: &NodeProcess, since: u64) -> Client {
    let mut client = node.client().expect("the node listens");
    let request = format!("GET /v1/watch/strong.b?since={since} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    client.send(request.as_bytes()).expect("the node reads");
    client.read_until("event: bookmark").expect("the watch begins");
    client
}

#[test]
fn timed_the_minority_refuses_strong_requests_and_the_majority_goes_on() {
    let scratch = Scratch::new("strong-cut");
    let cluster = start(&scratch, 3);
    let leader = cluster.nodes[0].status().unwrap()["strong"]["leader"].take();
    let cut = cluster.nodes.iter().position(|node| leader == node.name()).unwrap();
    let [minority, majority] = [cut, (cut + 1) % 3].map(|index| &cluster.nodes[index]);
    let before = put(minority, "before");
    // A node whose copy lags would watch at another one, perhaps at the one that is cut off.
    let stale = || majority.get(&format!("{KEY}?stale=true")).unwrap();
    let is_own = |node: &str| node.starts_with(majority.name());
    let has_copy =
        |read: Answer| read.text() == "before" && read.header("meridian-served-by").is_some_and(is_own);
    wait_until(|| has_copy(stale()), || format!("{:?}", stale()));
    let [mut ending, mut lasting] = [minority, majority].map(|node| watch(node, before));
    cluster.wait_healthy().unwrap();
    cluster.cut_off(cut).unwrap();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        let is_late = began.elapsed() >= Duration::from_secs(4);
        let write = minority.request("PUT", &format!("{KEY}?timeout=300ms"), &[], b"never").unwrap();
        assert!(write.status == 503 || write.status == 504 && !is_late, "{}", write.text());
        let read = minority.get(&format!("{KEY}?timeout=300ms")).unwrap();
        assert_eq!((read.field("code"), read.field("outcome")), ("no_majority".into(), "not_applied".into()));
        cluster.request(cut, "POST", "/v1/kv/merging/n", r#"{"op":"increment"}"#).unwrap();
    }
    put(majority, "after");
    lasting.read_until("after").unwrap();
    ending.read_until("no_majority").unwrap();
    assert_eq!(minority.get("/v1/watch/strong.b").unwrap().field("code"), "no_majority");
    assert_eq!(minority.get(&format!("{KEY}?stale=true")).unwrap().text(), "before");
    minority.wait_for("/v1/cluster", "strong keys are refused");
    cluster.heal(cut).unwrap();
    assert_eq!(answered(200, || minority.get(KEY)).text(), "after");
    assert!(!lasting.unread().contains("never"));
}

#[test]
fn a_gateway_serves_strong_keys_and_a_wiped_voter_gets_them_back() {
    let scratch = Scratch::new("strong-wiped");
    let mut cluster = start(&scratch, 3);
    cluster.add("g", &["--gateway"]).unwrap();
    let gateway = cluster.nodes.remove(3);
    let first = put(&gateway, "first");
    let mut watch = watch(&gateway, first - 1);
    put(&gateway, "second");
    watch.read_until("second").unwrap();
    assert!(watch.unread().contains("first"));
    gateway.wait_for("/v1/kv/strong.b?stale=true&values=true", "second");
    let stale = gateway.get(&format!("{KEY}?stale=true")).unwrap();
    assert!(stale.header("meridian-served-by").is_some_and(|node| node.starts_with('n')), "{stale:?}");
    assert!(
        cluster.nodes[0].administer("members/n3/remove?dry_run=true").unwrap().text().contains("one disk")
    );

    cluster.nodes[1].kill().unwrap();
    fs::remove_dir_all(cluster.nodes[1].data()).unwrap();
    cluster.nodes[1].restart().unwrap();
    cluster.nodes[1].wait_healthy().unwrap();
    cluster.nodes[0].kill().unwrap();
    for node in [&gateway, &cluster.nodes[1]] {
        assert_eq!(answered(200, || node.get(KEY)).text(), "second");
    }
}

#[test]
fn a_recovery_needs_consent_raises_the_tokens_and_saves_what_it_gives_up() {
    let scratch = Scratch::new("strong-recover");
    let mut cluster = start(&scratch, 3);
    let kept = put(&cluster.nodes[0], "kept");
    cluster.cut_off(0).unwrap();
    let lost = put(&cluster.nodes[1], "lost");
    cluster.nodes[1].wait_for(&format!("{KEY}?stale=true"), "lost");
    let [survivor, others @ ..] = &mut cluster.nodes[..] else { unreachable!() };
    others.iter_mut().for_each(|node| assert!(!node.kill().unwrap().success()));
    let effect = survivor.command(&format!("{RECOVER}&dry_run=true")).unwrap().text();
    assert!(effect.contains("Writes of strong keys that this node lacks are lost"), "{effect}");
    for command in ["recover?dry_run=true", "recover"] {
        let refusal = || survivor.administer(command).unwrap().text();
        wait_until(|| refusal().contains("--accept-strong-loss"), refusal);
    }
    let status = || survivor.get("/v1/cluster").unwrap().text();
    wait_until(|| status().contains("at another node first"), status);
    assert!(!status().contains("cluster remove") && !status().contains("recover`"), "{}", status());
    survivor.command(RECOVER).unwrap();
    assert_eq!(answered(200, || survivor.get(KEY)).text(), "kept");
    assert!(put(survivor, "recovered") > lost);
    assert_eq!(survivor.get(&format!("/v1/watch/strong.b?since={kept}")).unwrap().status, 410);

    cluster.heal(0).unwrap();
    let returned = &mut cluster.nodes[1];
    returned.restart().unwrap();
    wait_for_dropped(returned, "lost");
    assert_eq!(answered(200, || returned.get(KEY)).text(), "recovered");
}

#[test]
fn two_clusters_with_strong_keys_stay_apart_until_one_is_recovered() {
    let scratch = Scratch::new("strong-rivals");
    let [staying, mut yielding] = ["staying", "yielding"].map(|name| {
        let mut node = Cluster::build(scratch.path()).prepare_node(name, &["--shards=4"]).unwrap();
        node.restart().unwrap();
        node.command("strong/enable").unwrap();
        put(&node, name);
        node
    });
    yielding.terminate().unwrap();
    yielding.join(&staying);
    yielding.restart().unwrap();
    staying.wait_for("/v1/cluster", "other_cluster");
    assert_eq!(answered(200, || yielding.get(KEY)).text(), "yielding");
    assert_eq!(staying.administer("recover").unwrap().status, 409);
    assert!(staying.command(RECOVER).unwrap().text().contains("save them to a file"));
    wait_for_dropped(&yielding, "yielding");
    assert_eq!(answered(200, || yielding.get(KEY)).text(), "staying");
}

#[test]
fn a_single_node_under_a_backup_refuses_until_it_is_recovered() {
    let scratch = Scratch::new("strong-backup");
    let node = &mut start(&scratch, 1).nodes[0];
    let backup = scratch.path().join("backup");
    let restart_after_copy = |node: &mut NodeProcess, from: &Path, to: &Path| {
        node.terminate().unwrap();
        // The files of two databases must not mix.
        if to.exists() {
            fs::remove_dir_all(to.join("db")).unwrap();
        }
        copy_directory(from, to).unwrap();
        node.restart().unwrap();
    };
    let data = node.data();
    put(node, "old");
    restart_after_copy(node, &data, &backup);
    let token = put(node, "forgotten");
    restart_after_copy(node, &backup, &data);
    assert_eq!(
        node.request("PUT", &format!("{KEY}?timeout=3s"), &[], b"").unwrap().field("code"),
        "no_majority"
    );
    assert_eq!(node.request("PUT", "/v1/kv/merging/k", &[], b"").unwrap().status, 204);
    assert_eq!(node.administer(&format!("{RECOVER}&dry_run=true")).unwrap().status, 200);
    assert_eq!(node.administer(RECOVER).unwrap().status, 200);
    assert_eq!(answered(200, || node.get(KEY)).text(), "old");
    assert!(put(node, "new") > token);
}

//! Data directories that are wiped, or restored from a backup.

use meridian_harness::{Cluster, NodeProcess, Program, Scratch, copy_directory, wait_until};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const KEY: &str = "/v1/kv/t/k?consistency=all";

fn start(scratch: &Scratch, count: usize) -> Cluster {
    let options = ["--shards=8", "--bootstrap-timeout-ms=100"];
    let cluster = Cluster::start_with(scratch.path(), count, &options).expect("a cluster");
    cluster.wait_voters(if count < 3 { 1 } else { 3 }, count as u64).expect("all voters");
    cluster.nodes[0].wait_healthy().expect("a healthy cluster");
    cluster
}

/// Stops all nodes, changes their directories, and starts them again.
fn restart_all(cluster: &mut Cluster, change: impl Fn(&Path)) {
    for node in &mut cluster.nodes {
        node.terminate().expect("the node stops");
        change(&node.data());
    }
    cluster.nodes.iter_mut().for_each(|node| node.restart().expect("the node starts"));
}

#[test]
fn two_wiped_nodes_wait_for_the_third_or_for_an_operator() {
    let scratch = Scratch::new("disks-wiped");
    let mut cluster = start(&scratch, 3);
    cluster.request(2, "PUT", KEY, "written").unwrap();
    assert_eq!(cluster.nodes[0].administer("accept-loss").unwrap().status, 409);
    for node in &mut cluster.nodes {
        node.kill().unwrap();
    }
    for node in &mut cluster.nodes[..2] {
        fs::remove_dir_all(node.data()).unwrap();
        node.spawn().unwrap();
    }
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    first.wait_for("/v1/cluster", "\"epoch\":2");
    second.wait_for("/readyz", "not_ready");
    first.wait_for("/readyz", "`meridian cluster accept-loss` on n1");
    first.wait_for("/readyz", &format!("cannot reach {}", third.peer()));
    assert_eq!(first.request("POST", "/v1/cluster/accept-loss", &[], b"").unwrap().status, 401);
    assert_eq!(first.administer("accept-loss?dry_run=true").unwrap().status, 200);
    // A new cluster would begin after a second.
    let began = Instant::now();
    let keeps_refusing = || {
        assert_eq!([&first, &second].map(|node| node.get(KEY).unwrap().status), [503; 2]);
        began.elapsed() > Duration::from_millis(1_500)
    };
    wait_until(keeps_refusing, String::new);
    assert_eq!(first.get("/v1/cluster").unwrap().field("healthy"), "false");

    Program::meridian().words("cluster accept-loss --yes --data-dir").arg(first.data()).run().unwrap();
    second.wait_for(KEY, "key_not_found");
    third.restart().unwrap();
    cluster.nodes.iter().for_each(|node| node.wait_for("/v1/kv/t/k", "written"));
}

#[test]
fn an_empty_disk_replaces_the_only_copy_only_with_consent() {
    let scratch = Scratch::new("disks-only-copy");
    let mut cluster = start(&scratch, 2);
    let paths: Vec<String> = (0..30).map(|number| format!("/v1/kv/t/k{number}")).collect();
    for path in &paths {
        cluster.request(0, "PUT", path, "written").unwrap();
    }
    let [other, node] = &mut cluster.nodes[..] else { unreachable!() };
    other.command("plan/commit?copies=1").unwrap();
    other.wait_status(|status| status["placement"] == "1 copy of each shard").unwrap();
    let count = |status| paths.iter().filter(|path| other.get(path).unwrap().status == status).count();
    let refuses = |node: &mut NodeProcess| {
        node.spawn().unwrap();
        node.wait_for("/readyz", "no node has a complete copy of 4 shards");
        assert!(count(503) > 0 && count(404) == 0);
        assert_eq!(other.get("/v1/cluster").unwrap().field("healthy"), "false");
        assert!(node.log().lines().any(|line| line.contains("ERROR") && line.contains("4 shards")));
    };
    node.kill().unwrap();
    fs::remove_dir_all(node.data()).unwrap();
    refuses(node);
    // Without an address to join, the node learns of its loss when the other one connects.
    node.kill().unwrap();
    fs::remove_dir_all(node.data()).unwrap();
    node.remove_option("--join");
    refuses(node);
    node.kill().unwrap();
    refuses(node);

    other.wait_for("/v1/cluster", "`meridian cluster accept-loss` on n2");
    for command in ["plan/commit?copies=2", "plan/commit?weights=n2=0"] {
        let refusal = other.administer(command).unwrap();
        assert!(refusal.status == 409 && refusal.text().contains("accept-loss"), "{}", refusal.text());
    }
    let metrics = || other.get("/metrics").unwrap().text();
    let is_loss = |line: &str| line.contains("kind=\"lost_shards\"") && line.ends_with(" 1");
    wait_until(|| metrics().lines().any(is_loss), metrics);
    Program::meridian().words("cluster accept-loss --yes --data-dir").arg(node.data()).run().unwrap();
    node.wait_ready().unwrap();
    node.kill().unwrap();
    node.restart().unwrap();
    wait_until(|| count(503) == 0, || node.log());
}

#[test]
fn a_move_under_way_does_not_accept_the_loss_of_the_only_copy() {
    let scratch = Scratch::new("disks-moving");
    let mut cluster = start(&scratch, 2);
    let paths: Vec<String> = (0..30).map(|number| format!("/v1/kv/t/k{number}")).collect();
    cluster.spread(1).unwrap();
    paths.iter().for_each(|path| drop(cluster.request(0, "PUT", path, "written").unwrap()));
    let [other, node] = &mut cluster.nodes[..] else { unreachable!() };
    let (data, volume) = (node.data(), node.data().with_extension("volume"));
    node.kill().unwrap();
    fs::rename(&data, &volume).unwrap();
    other.command("plan/commit?weights=n2=0").unwrap();
    node.spawn().unwrap();
    node.wait_for("/readyz", "no node has a complete copy of 4 shards");
    assert_eq!(other.status().unwrap()["moving"], 4);
    assert!(paths.iter().all(|path| other.get(path).unwrap().status != 404));

    node.kill().unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&volume, &data).unwrap();
    node.restart().unwrap();
    other.wait_status(|status| status["moving"] == 0).unwrap();
    paths.iter().for_each(|path| other.wait_for(path, "written"));
}

#[test]
fn the_documented_restore_of_all_nodes_gives_a_healthy_cluster() {
    let scratch = Scratch::new("disks-restored");
    let mut cluster = start(&scratch, 3);
    cluster.request(0, "PUT", KEY, "before").unwrap();
    cluster.wait_converged().unwrap();
    restart_all(&mut cluster, |data| copy_directory(data, &data.with_extension("backup")).unwrap());
    cluster.nodes[0].wait_healthy().unwrap();
    // The second time, the backup is copied over the files beside the database.
    for removed in ["", "db"] {
        cluster.request(0, "PUT", KEY, "after").unwrap();
        restart_all(&mut cluster, |data| {
            fs::remove_dir_all(data.join(removed)).unwrap();
            copy_directory(&data.with_extension("backup"), data).unwrap();
        });
        let first = &cluster.nodes[0];
        assert!(first.log().contains("was restored or copied"), "{}", first.log());
        first.wait_for("/v1/cluster", "meridian cluster recover");
        // Without `--yes`, the command begins with this request.
        first.command("recover?dry_run=true").unwrap();
        Program::meridian().words("cluster recover --yes --data-dir").arg(first.data()).run().unwrap();
        for node in &cluster.nodes {
            node.wait_healthy().unwrap();
            node.wait_for(KEY, "before");
        }
    }
}

/// Returns those of `texts` that are in a file of a node's database.
fn on_disk<'a>(node: &NodeProcess, texts: &[&'a str]) -> Vec<&'a str> {
    let files = fs::read_dir(node.data().join("db")).expect("a database");
    // A compaction may delete a file meanwhile, and its rows may be in a file that is not listed.
    let files: Result<Vec<Vec<u8>>, _> = files.map(|file| fs::read(file?.path())).collect();
    let Ok(files) = files else { return texts.to_vec() };
    let has = |text: &&str| files.iter().any(|file| file.windows(text.len()).any(|it| it == text.as_bytes()));
    texts.iter().copied().filter(has).collect()
}

#[test]
fn with_erase_after_old_values_leave_the_disks_also_while_a_node_is_away() {
    let scratch = Scratch::new("disks-erased");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &["--shards=4", "--erase-after=8s"]).unwrap();
    cluster.wait_voters(3, 3).unwrap();
    cluster.nodes[0].command("strong/enable").unwrap();
    // No two share four letters, so compression leaves them readable.
    let old = ["Zq81xkPw7bT", "hV3nR0yLc5D", "mJ6uEa2GiW9", "Ko4sXf8QdYz", "tB7gNr1CvHe", "wU5pFl0AjSx"];
    let [deleted, replaced, member, strong, item, field] = old;
    let kept = "yM9cI3oDqTk";
    let send = |cluster: &Cluster, method: &str, path: &str, body: &str| {
        let ms = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let key = format!("{:08x}-{:04x}-7000-8000-000000000000", ms >> 16, ms & 0xffff);
        let headers = [("idempotency-key", &key[..])];
        let headers = if path.contains("strong.") { &headers[..] } else { &[] };
        let answer = cluster.nodes[0].request(method, path, headers, body.as_bytes()).unwrap();
        assert!(answer.status < 300, "{method} {path}: {}", answer.text());
    };
    let lease =
        cluster.request(0, "POST", "/v1/leases?timeout=30s", r#"{"ttl":"1m"}"#).unwrap().field("lease");
    for (method, path, body) in [
        ("PUT", "b/deleted", deleted.into()),
        ("PUT", "b/replaced", replaced.into()),
        ("POST", "b/set", format!(r#"{{"op":"add","members":["{member}"]}}"#)),
        ("POST", "b/map", format!(r#"{{"path":["f"],"op":"set","value":"{field}"}}"#)),
        ("PUT", "strong.b/k", strong.into()),
        ("POST", "strong.b/q", format!(r#"{{"op":"push","value":"{item}"}}"#)),
    ] {
        send(&cluster, method, &format!("/v1/kv/{path}?timeout=30s"), &body);
    }
    send(&cluster, "POST", &format!("/v1/kv/strong.b/q?timeout=30s&lease={lease}"), r#"{"op":"take"}"#);
    cluster.wait_converged().unwrap();
    wait_until(|| on_disk(&cluster.nodes[1], &old) == old, || "the search finds nothing".into());
    cluster.nodes[2].terminate().unwrap();
    send(&cluster, "PUT", "/v1/kv/b/replaced", kept);
    for key in ["b/deleted", "b/set", "b/map", "strong.b/k"] {
        send(&cluster, "DELETE", &format!("/v1/kv/{key}?timeout=30s"), "");
    }
    cluster.nodes[0].prints(&["del", "strong.b", "--all", "--yes", "--timeout=30s"]);
    let is_erased = |node: &NodeProcess| {
        let left = || on_disk(node, &[&old[..], &[kept]].concat());
        wait_until(|| left() == [kept], || format!("{} has {:?}", node.name(), left()));
    };
    cluster.nodes[..2].iter().for_each(is_erased);
    cluster.nodes[2].restart().unwrap();
    cluster.wait_converged().unwrap();
    is_erased(&cluster.nodes[2]);
    assert_eq!(cluster.nodes[2].get("/v1/kv/b/deleted").unwrap().status, 404);
    assert_eq!(cluster.nodes[2].get("/v1/kv/b/replaced").unwrap().text(), kept);
}

//! Data directories that are wiped, or restored from a backup.

use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, binary, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Maximum time for a condition.
const PATIENCE: Duration = Duration::from_secs(30);
const KEY: &str = "/v1/kv/t/k?consistency=all";
const HEALTHY: &str = "\"healthy\":true";

fn start(scratch: &Scratch, count: usize) -> Cluster {
    let options = ["--shards=8", "--bootstrap-timeout-ms=100"];
    let cluster = Cluster::start_with(scratch.path(), count, &options).expect("a cluster");
    cluster.wait_voters(if count < 3 { 1 } else { 3 }, count as u64).expect("all voters");
    wait_for(&cluster.nodes[0], "/v1/cluster", HEALTHY);
    cluster
}

fn wait_for(node: &NodeProcess, path: &str, expected: &str) {
    let seen = || node.get(path).map_or_else(|error| error.to_string(), |answer| answer.text());
    wait_until(PATIENCE, || seen().contains(expected), || format!("{path}: {} {}", seen(), node.log()));
}

fn wait_for_success(node: &NodeProcess, command: &str) {
    let answer = || node.administer(command).expect("the node answers");
    wait_until(PATIENCE, || answer().status == 200, || answer().text());
}

/// Runs `meridian cluster VERB` on a node.
fn run(node: &NodeProcess, verb: &str) {
    let output =
        Command::new(binary()).args(["cluster", verb, "--yes", "--data-dir"]).arg(node.data()).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
}

/// Copies the content of a directory into another one, which may exist.
fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().expect("cp runs").success());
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
    wait_for(first, "/v1/cluster", "\"epoch\":2");
    wait_for(first, "/readyz", "`meridian cluster accept-loss` on n1");
    wait_for(first, "/readyz", &format!("cannot reach {}", third.peer()));
    assert_eq!(first.request("POST", "/v1/cluster/accept-loss", &[], b"").unwrap().status, 401);
    assert_eq!(first.administer("accept-loss?dry_run=true").unwrap().status, 200);
    // A new cluster would begin after a second.
    let began = Instant::now();
    let keeps_refusing = || {
        assert_eq!([&first, &second].map(|node| node.get(KEY).unwrap().status), [503; 2]);
        began.elapsed() > Duration::from_millis(1_500)
    };
    wait_until(PATIENCE, keeps_refusing, String::new);
    assert_eq!(first.get("/v1/cluster").unwrap().field("healthy"), "false");

    run(first, "accept-loss");
    wait_for(second, KEY, "key_not_found");
    third.restart().unwrap();
    cluster.nodes.iter().for_each(|node| wait_for(node, "/v1/kv/t/k", "written"));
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
    wait_for_success(other, "plan/commit?copies=1");
    let placement = || other.get("/v1/cluster").unwrap().json()["placement"].to_string();
    wait_until(PATIENCE, || placement() == "\"1 copy of each shard\"", placement);
    let count = |status| paths.iter().filter(|path| other.get(path).unwrap().status == status).count();
    let refuses = |node: &mut NodeProcess| {
        node.spawn().unwrap();
        wait_for(node, "/readyz", "no node has a complete copy of 4 shards");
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

    wait_for(other, "/v1/cluster", "`meridian cluster accept-loss` on n2");
    let metrics = || other.get("/metrics").unwrap().text();
    let is_loss = |line: &str| line.contains("kind=\"lost_shards\"") && line.ends_with(" 1");
    wait_until(PATIENCE, || metrics().lines().any(is_loss), metrics);
    run(node, "accept-loss");
    node.wait_ready().unwrap();
    node.kill().unwrap();
    node.restart().unwrap();
    wait_until(PATIENCE, || count(503) == 0, || node.log());
}

#[test]
fn the_documented_restore_of_all_nodes_gives_a_healthy_cluster() {
    let scratch = Scratch::new("disks-restored");
    let mut cluster = start(&scratch, 3);
    cluster.request(0, "PUT", KEY, "before").unwrap();
    cluster.wait_converged().unwrap();
    restart_all(&mut cluster, |data| copy(data, &data.with_extension("backup")));
    wait_for(&cluster.nodes[0], "/v1/cluster", HEALTHY);
    // The second time, the backup is copied over the files beside the database.
    for removed in ["", "db"] {
        cluster.request(0, "PUT", KEY, "after").unwrap();
        restart_all(&mut cluster, |data| {
            fs::remove_dir_all(data.join(removed)).unwrap();
            copy(&data.with_extension("backup"), data);
        });
        let first = &cluster.nodes[0];
        assert!(first.log().contains("was restored or copied"), "{}", first.log());
        wait_for(first, "/v1/cluster", "meridian cluster recover");
        // Without `--yes`, the command begins with this request.
        wait_for_success(first, "recover?dry_run=true");
        run(first, "recover");
        for node in &cluster.nodes {
            wait_for(node, "/v1/cluster", HEALTHY);
            wait_for(node, KEY, "before");
        }
    }
}

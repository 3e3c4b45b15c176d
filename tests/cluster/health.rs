//! The status, its metrics and `/readyz` say when it is not safe to stop a node, and why.

use meridian_harness::conditions::{Disk, break_disk, hang_disk, start_with_disks};
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, Signal, copy_directory, wait_until};
use serde_json::Value as Json;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[test]
fn a_cluster_is_not_healthy_until_its_missing_copies_exist() {
    let scratch = Scratch::new("health-copies");
    let mut cluster = Cluster::start_with(scratch.path(), 4, &["--shards=8"]).unwrap();
    reports_health(&cluster.nodes[0]);
    let plan = cluster.nodes[0].command("plan?copies=5").unwrap().json();
    assert!(plan["warnings"][0].to_string().contains("too few data nodes for 5 copies"), "{plan}");
    let names: Vec<&Json> = plan["nodes"].as_array().unwrap().iter().map(|node| &node["name"]).collect();
    assert_eq!(names, ["n1", "n2", "n3", "n4"]);
    cluster.nodes[0].command("plan/commit?copies=3").unwrap();
    reports(&cluster.nodes[0], "placement", "\"3 copies of each shard\"");
    // Only n2 fetches slowly, and n1 is asked.
    cluster.nodes[1].terminate().unwrap();
    cluster.nodes[1].add_option("--move-bytes-per-second", "100");
    cluster.nodes[1].restart().unwrap();
    reports_health(&cluster.nodes[0]);
    // Of data from before the placement, n2 might still have a copy, and would fetch nothing.
    for key in 0..100 {
        cluster.request(0, "PUT", &format!("/v1/kv/t/{key}"), &"x".repeat(10_000)).unwrap();
    }
    reports_health(&cluster.nodes[0]);
    cluster.nodes[0].prints(&["cluster", "status", "--check"]);

    cluster.nodes[3].kill().unwrap();
    let [n1, n2, ..] = &mut cluster.nodes[..] else { panic!("four nodes") };
    let plan = n1.command("plan?copies=2").unwrap().text();
    assert!(plan.contains("until n4 answers, new holders sell nothing"), "{plan}");
    n1.command("members/n4/remove").unwrap();
    reports(n1, "problems", "[\"there are fewer than 3 copies of");
    reports(n1, "problems", "the missing ones are being made, for about");
    let plan = n1.command("plan").unwrap().json();
    assert!(plan["seconds"].as_u64() > Some(100), "{plan}");
    n1.cli(&["cluster", "status", "--check"]).output().unwrap().assert_exit(1, "");
    n1.prints(&["cluster", "status"]);
    n1.wait_for_metric(r#"meridian_problems{kind="missing_copies"}"#, |count| count == 1);
    assert_eq!(n1.metric("meridian_healthy").unwrap(), 0);
    for metric in ["meridian_shards_missing_copies", "meridian_shards_moving"] {
        assert!(n1.metric(metric).unwrap() > 0, "{metric}");
    }

    n2.kill().unwrap();
    reports(n1, "placement", "the move waits for n2");
    n1.wait_for_log("cannot connect to another node");
    assert_eq!(n1.status().unwrap()["warnings"], serde_json::json!([]), "the port of n2 was right");
    n2.remove_option("--move-bytes-per-second");
    n2.restart().unwrap();
    reports_health(n1);
    assert_eq!(n1.status().unwrap()["placement"], "3 copies of each shard");
    assert_eq!(n1.metric("meridian_shards_missing_copies").unwrap(), 0);
}

#[test]
fn a_node_behind_one_cut_link_is_not_taken_for_gone() {
    let scratch = Scratch::new("health-link");
    let mut cluster =
        Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"]).faults().start().unwrap();
    reports_health(&cluster.nodes[0]);
    cluster.cut(0, &[1]).unwrap();
    reports(&cluster.nodes[0], "problems", "connected to it: check the network between this node and n2");
    cluster.nodes[1].kill().unwrap();
    reports(&cluster.nodes[0], "problems", " s): start it again or check the network");
}

#[test]
fn restored_voters_are_named_as_the_cause_of_a_missing_coordinator() {
    let scratch = Scratch::new("health-restored");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &["--shards=8"]).unwrap();
    cluster.nodes.iter().for_each(reports_health);
    for node in &mut cluster.nodes {
        node.terminate().unwrap();
        let original = node.data().with_extension("original");
        fs::rename(node.data(), &original).unwrap();
        copy_directory(&original, &node.data()).unwrap();
    }
    cluster.nodes.iter_mut().for_each(|node| node.spawn().unwrap());
    let n1 = &cluster.nodes[0];
    reports(n1, "problems", "disks, which do not vote (n1, n2, n3): run `meridian cluster recover`");
    n1.command("recover").unwrap();
    reports_health(n1);
}

#[test]
fn a_certificate_that_expires_soon_is_a_warning() {
    let scratch = Scratch::new("health-certificate");
    for arguments in [
        "tls init --dir ./authority",
        "tls issue n1 --dir ./authority --out ./n1-tls --host db1.example.org --host 10.0.0.1 --days 1",
    ] {
        Program::meridian().words(arguments).current_dir(scratch.path()).run().unwrap();
    }
    let bundle = format!("--tls-dir={}", scratch.path().join("n1-tls").display());
    let node = NodeProcess::start(scratch.path(), &[&bundle]).unwrap();
    reports_health(&node);
    reports(&node, "warnings", "a certificate of n1 expires in");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_whose_disk_hangs_is_neither_ready_nor_healthy() {
    let scratch = Scratch::new("health-stall");
    let mut node = Cluster::build(scratch.path()).prepare_node("n1", &[]).unwrap();
    Disk::attach(&mut node).unwrap();
    node.restart().unwrap();
    // While a table cannot be synced, the memtables fill up, and then RocksDB blocks the write.
    for (files, value_bytes) in [("SYNCED", 1), (".sst", 1_000_000)] {
        let logged = node.log().len();
        let has_logged = |text: &str| node.log()[logged..].contains(text);
        let disk = hang_disk(&node, files).unwrap();
        let is_healed = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let is_over = || {
                    let put = node.request("PUT", "/v1/kv/t/k", &[], &vec![b'x'; value_bytes]).unwrap();
                    assert_eq!(put.status, 204, "{}", put.text());
                    is_healed.load(SeqCst)
                };
                wait_until(is_over, || format!("{files}: no write hangs"));
            });
            wait_until(|| has_logged("writes are stalled"), || node.log());
            assert_eq!(node.get("/readyz").unwrap().status, 503, "{files}");
            reports(&node, "problems", "writes at n1 are stalled");
            node.wait_for_metric(r#"meridian_problems{kind="stalled"}"#, |count| count == 1);
            is_healed.store(true, SeqCst);
            disk.heal().unwrap();
        });
        wait_until(|| has_logged("no longer stalled"), || node.log());
        reports_health(&node);
        assert_eq!(node.get("/readyz").unwrap().status, 200, "{files}");
    }
}

#[test]
fn a_cluster_is_not_healthy_while_a_node_is_stopping() {
    let scratch = Scratch::new("health-stopping");
    let cluster = Cluster::start_with(scratch.path(), 3, &["--shards=8"]).unwrap();
    reports_health(&cluster.nodes[0]);
    let mut open = cluster.nodes[2].begin_put().unwrap();
    cluster.nodes[2].process().unwrap().signal(Signal::TERM).unwrap();
    reports(&cluster.nodes[0], "problems", "n3 answers no requests for keys: it is stopping");
    open.send(b"v").unwrap();
    open.answer(false).expect("the node waits for an open request");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_whose_disk_fails_is_not_healthy_and_does_not_wait_for_its_requests() {
    let scratch = Scratch::new("health-broken");
    let mut cluster =
        start_with_disks(Cluster::build(scratch.path()).nodes(3).options(&["--shards=8"])).unwrap();
    let [asked, _, broken] = &mut cluster.nodes[..] else { panic!("three nodes") };
    assert_eq!(broken.request("PUT", "/v1/kv/t/before", &[], b"v").unwrap().status, 204);
    reports_health(asked);
    let _open = broken.begin_put().unwrap();
    let disk = break_disk(broken).unwrap();
    let put = broken.request("PUT", "/v1/kv/t/after", &[], b"v");
    assert!(!put.is_ok_and(|put| put.status < 500), "a write that is not synced gets no success");
    broken.wait_for_log("stopping: waiting for open requests");
    assert_eq!(asked.status().unwrap()["healthy"], false);
    broken.wait_for_log("closed connections whose requests took longer than 500ms");
    assert_eq!(broken.wait_exit().unwrap().code(), Some(1), "{}", broken.log());
    broken.wait_for_log("Input/output error");
    disk.heal().unwrap();
    broken.restart().unwrap();
    assert_eq!(broken.get("/v1/kv/t/before").unwrap().text(), "v");
    reports_health(asked);
}

/// Waits until a field of the status, as JSON, contains a text.
#[track_caller]
fn reports(node: &NodeProcess, field: &str, text: &str) {
    node.wait_status(|status| status[field].to_string().contains(text)).expect(text);
}

/// Waits until both the metric and the status say that the cluster is healthy.
#[track_caller]
fn reports_health(node: &NodeProcess) {
    node.wait_for_metric("meridian_healthy", |healthy| healthy == 1);
    reports(node, "healthy", "true");
}

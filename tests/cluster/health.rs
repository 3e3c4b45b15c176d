//! The status, its metrics and `/readyz` say when it is not safe to stop a node, and why.

use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, binary, wait_until};
use serde_json::{Value as Json, json};
use std::fs;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn a_cluster_is_not_healthy_until_its_missing_copies_exist() {
    let scratch = Scratch::new("health-copies");
    let mut cluster = Cluster::start_with(scratch.path(), 4, &["--shards=8"]).unwrap();
    wait_until_healthy(&cluster.nodes[0]);
    let plan = command(&cluster.nodes[0], "plan?copies=5");
    assert!(plan["warnings"][0].to_string().contains("too few data nodes for 5 copies"), "{plan}");
    let names: Vec<&Json> = plan["nodes"].as_array().unwrap().iter().map(|node| &node["name"]).collect();
    assert_eq!(names, ["n1", "n2", "n3", "n4"]);
    command(&cluster.nodes[0], "plan/commit?copies=3");
    wait_for(&cluster.nodes[0], "placement", "\"3 copies of each shard\"");
    // Only n2 fetches slowly, and n1 is asked.
    cluster.nodes[1].terminate().unwrap();
    cluster.nodes[1].add_option("--move-bytes-per-second", "100");
    cluster.nodes[1].restart().unwrap();
    wait_until_healthy(&cluster.nodes[0]);
    // Of data from before the placement, n2 might still have a copy, and would fetch nothing.
    for key in 0..100 {
        cluster.request(0, "PUT", &format!("/v1/kv/t/{key}"), &"x".repeat(10_000)).unwrap();
    }
    wait_until_healthy(&cluster.nodes[0]);
    assert_eq!(exit_code(&cluster.nodes[0], &["--check"]), Some(0));

    cluster.nodes[3].kill().unwrap();
    let [n1, n2, ..] = &mut cluster.nodes[..] else { panic!("four nodes") };
    command(n1, "members/n4/remove");
    wait_for(n1, "problems", "[\"there are fewer than 3 copies of");
    wait_for(n1, "problems", "the missing ones are being made, for about");
    let plan = command(n1, "plan");
    assert!(plan["seconds"].as_u64() > Some(100), "{plan}");
    assert_eq!((exit_code(n1, &["--check"]), exit_code(n1, &[])), (Some(1), Some(0)));
    wait_for_metric(n1, r#"meridian_problems{kind="missing_copies"}"#, 1);
    assert_eq!(n1.metric("meridian_healthy").unwrap(), 0);
    for metric in ["meridian_shards_missing_copies", "meridian_shards_moving"] {
        assert!(n1.metric(metric).unwrap() > 0, "{metric}");
    }

    n2.kill().unwrap();
    wait_for(n1, "placement", "the move waits for n2");
    wait_for(n1, "warnings", &n2.peer().to_string());
    n2.remove_option("--move-bytes-per-second");
    n2.restart().unwrap();
    wait_until_healthy(n1);
    assert_eq!(status(n1)["placement"], "3 copies of each shard");
    assert_eq!(n1.metric("meridian_shards_missing_copies").unwrap(), 0);
}

#[test]
fn restored_voters_are_named_as_the_cause_of_a_missing_coordinator() {
    let scratch = Scratch::new("health-restored");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &["--shards=8"]).unwrap();
    cluster.nodes.iter().for_each(wait_until_healthy);
    for node in &mut cluster.nodes {
        node.terminate().unwrap();
        let original = node.data().with_extension("original");
        fs::rename(node.data(), &original).unwrap();
        assert!(Command::new("cp").arg("-a").args([original, node.data()]).status().unwrap().success());
    }
    cluster.nodes.iter_mut().for_each(|node| node.spawn().unwrap());
    let n1 = &cluster.nodes[0];
    wait_for(n1, "problems", "disks, which do not vote (n1, n2, n3): run `meridian cluster recover`");
    command(n1, "recover");
    wait_until_healthy(n1);
}

#[test]
fn a_certificate_that_expires_soon_is_a_warning() {
    let scratch = Scratch::new("health-certificate");
    for arguments in [
        "tls init --dir ./authority",
        "tls issue n1 --dir ./authority --out ./n1-tls --host db1.example.org --host 10.0.0.1 --days 1",
    ] {
        let output =
            Command::new(binary()).args(arguments.split(' ')).current_dir(scratch.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let bundle = format!("--tls-dir={}", scratch.path().join("n1-tls").display());
    let node = NodeProcess::start(scratch.path(), &[&bundle]).unwrap();
    wait_until_healthy(&node);
    wait_for(&node, "warnings", "a certificate of n1 expires in");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_whose_disk_hangs_is_neither_ready_nor_healthy() {
    let scratch = Scratch::new("health-stall");
    let switch = scratch.path().join("switch");
    let library = scratch.path().join("hanging_disk.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/hanging_disk.c")]);
    compiler.arg(format!("-DSWITCH=\"{}\"", switch.display())).arg("-o").arg(&library);
    assert!(compiler.status().unwrap().success());
    let mut node = NodeProcess::prepare("n1", scratch.path(), &scratch.path().join("home"), &[]).unwrap();
    node.preload(&library);
    node.restart().unwrap();
    // While a table cannot be synced, the memtables fill up, and then RocksDB blocks the write.
    for (files, value_bytes) in [("SYNCED", 1), (".sst", 1_000_000)] {
        let logged = node.log().len();
        let has_logged = |text: &str| node.log()[logged..].contains(text);
        std::os::unix::fs::symlink(files, &switch).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let is_over = || {
                    let put = node.request("PUT", "/v1/kv/t/k", &[], &vec![b'x'; value_bytes]).unwrap();
                    assert_eq!(put.status, 204, "{}", put.text());
                    !switch.is_symlink()
                };
                wait_until(PATIENCE, is_over, || format!("{files}: no write hangs"));
            });
            wait_until(PATIENCE, || has_logged("writes are stalled"), || node.log());
            assert_eq!(node.get("/readyz").unwrap().status, 503, "{files}");
            wait_for(&node, "problems", "writes at n1 are stalled");
            wait_for_metric(&node, r#"meridian_problems{kind="stalled"}"#, 1);
            fs::remove_file(&switch).unwrap();
        });
        wait_until(PATIENCE, || has_logged("no longer stalled"), || node.log());
        wait_until_healthy(&node);
        assert_eq!(node.get("/readyz").unwrap().status, 200, "{files}");
    }
}

/// Returns the status, or the reason why the node does not answer.
fn status(node: &NodeProcess) -> Json {
    node.get("/v1/cluster").map_or_else(|error| json!(error.to_string()), |answer| answer.json())
}

/// Waits until a field of the status, as JSON, contains a text.
#[track_caller]
fn wait_for(node: &NodeProcess, field: &str, text: &str) {
    wait_until(PATIENCE, || status(node)[field].to_string().contains(text), || status(node).to_string());
}

#[track_caller]
fn wait_for_metric(node: &NodeProcess, name: &str, value: u64) {
    wait_until(
        PATIENCE,
        || node.metric(name).expect("the metric exists") == value,
        || status(node).to_string(),
    );
}

#[track_caller]
fn wait_until_healthy(node: &NodeProcess) {
    wait_for_metric(node, "meridian_healthy", 1);
    wait_for(node, "healthy", "true");
}

/// Sends an operator's command until there is a coordinator for it.
fn command(node: &NodeProcess, path: &str) -> Json {
    let mut body = Json::Null;
    let succeeds = || {
        let answer = node.administer(path).expect("the node answers");
        body = answer.json();
        answer.status == 200
    };
    wait_until(PATIENCE, succeeds, || format!("{path}: {}", status(node)));
    body
}

/// Returns the exit code of `meridian cluster status`.
fn exit_code(node: &NodeProcess, options: &[&str]) -> Option<i32> {
    let endpoint = format!("--endpoint=http://{}", node.address());
    Command::new(binary())
        .args(["cluster", "status", &endpoint])
        .args(options)
        .output()
        .expect("it runs")
        .status
        .code()
}

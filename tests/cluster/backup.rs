//! Backups of clusters under load and with cuts. `make backup-test` runs them with a million keys.

use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, binary, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

/// Maximum time for a condition.
const PATIENCE: Duration = Duration::from_secs(60);

fn command(node: &NodeProcess, words: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(words).args(["--endpoint", &node.address().to_string()]);
    command
}

/// Runs a command. Returns its output, or its error.
fn run(node: &NodeProcess, words: &[&str]) -> Result<String, String> {
    let output = command(node, words).output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn path(scratch: &Scratch, name: &str) -> String {
    scratch.path().join(name).to_str().expect("UTF-8").into()
}

fn start(scratch: &Scratch, name: &str, nodes: usize, options: &[&str]) -> Cluster {
    fs::create_dir(scratch.path().join(name)).expect("it is new");
    Cluster::start_with(&scratch.path().join(name), nodes, options).expect("the nodes start")
}

/// Imports keys into the bucket `b`, and returns their export.
fn fill(scratch: &Scratch, node: &NodeProcess, keys: usize, fields: impl Fn(usize) -> String) -> String {
    let lines: String = (0..keys).map(|key| format!("{{\"key\":\"{key:08}\",{}}}\n", fields(key))).collect();
    let export = format!("{{\"meridian_export\":1}}\n{lines}{{\"complete\":{keys}}}\n");
    fs::write(path(scratch, "b.jsonl"), &export).expect("it is written");
    run(node, &["import", "b", &path(scratch, "b.jsonl"), "--timeout", "60s"]).expect("it is imported");
    export
}

fn records(node: &NodeProcess, bucket: &str) -> Vec<Value> {
    let export = run(node, &["export", bucket]).expect("it is exported");
    export
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .filter(|line: &Value| line["key"].is_string())
        .collect()
}

/// Writes numbered keys at a node, and moves amounts between two counters of one shard.
fn load(node: &NodeProcess, acknowledged: &AtomicU64, is_done: &AtomicBool) {
    let mut client = node.client().expect("a connection");
    while !is_done.load(SeqCst) {
        let number = acknowledged.load(SeqCst);
        let moved = |key, by| json!({"bucket": "accounts", "key": format!("{{{}}}{key}", number % 8), "op": "increment", "by": by});
        let batch = json!({"atomic": true, "ops": [moved("a", -1), moved("z", 1)]}).to_string();
        assert_eq!(
            client.request("POST", "/v1/batch", &[], batch.as_bytes()).expect("an answer").status,
            200
        );
        let put = client.request("PUT", &format!("/v1/kv/live/{}-{number}", node.name()), &[], b"1");
        assert_eq!(put.expect("an answer").status, 204);
        acknowledged.store(number + 1, SeqCst);
    }
}

#[test]
fn a_backup_of_spread_data_under_load_has_all_acknowledged_writes_and_whole_batches() {
    let scratch = Scratch::new("backup-spread");
    let keys = std::env::var("BACKUP_KEYS").map_or(5_000, |keys| keys.parse().unwrap());
    let old = start(&scratch, "old", 5, if keys > 100_000 { &[] } else { &["--shards=16"] });
    old.wait_voters(5, 0).unwrap();
    let plan = || old.nodes[0].administer("plan/commit?copies=3").unwrap();
    wait_until(PATIENCE, || plan().status == 200, || plan().text());
    for node in &old.nodes {
        let placement = || node.get("/v1/cluster").unwrap().json()["placement"].to_string();
        wait_until(PATIENCE, || placement().contains("copies") && !placement().contains("moving"), placement);
    }
    let export = fill(&scratch, &old.nodes[1], keys, |key| {
        format!(r#""type":"register","value":"{key:0100}","content_type":"text/plain""#)
    });
    let (counts, is_done) = ([(); 5].map(|()| AtomicU64::new(0)), AtomicBool::new(false));
    let backup = path(&scratch, "backup");
    let (before, saved) = thread::scope(|scope| {
        for (node, count) in old.nodes.iter().zip(&counts) {
            scope.spawn(|| load(node, count, &is_done));
        }
        let began = std::time::Instant::now();
        while counts.iter().any(|count| count.load(SeqCst) < 20) && began.elapsed() < PATIENCE {
            thread::yield_now();
        }
        let before = counts.each_ref().map(|count| count.load(SeqCst));
        let saved = run(&old.nodes[0], &["backup", "--to", &backup, "--timeout", "60s"]);
        is_done.store(true, SeqCst);
        (before, saved)
    });
    let after = counts.each_ref().map(|count| count.load(SeqCst));
    println!("{}writes at each node before the backup: {before:?}, after it: {after:?}", saved.unwrap());
    assert!(before.iter().all(|count| *count >= 20) && after != before, "the cluster served meanwhile");
    let names = old
        .nodes
        .iter()
        .zip(before)
        .flat_map(|(node, count)| (0..count).map(|at| format!("{}-{at}", node.name())));
    let acknowledged: BTreeSet<String> = names.collect();
    drop(old);

    for size in [1, 3] {
        let new = start(&scratch, &format!("new-{size}"), size, &[]);
        run(&new.nodes[0], &["restore", "--from", &backup, "--timeout", "60s"]).unwrap();
        let last = &new.nodes[size - 1];
        assert!(run(last, &["export", "b"]).unwrap() == export, "the keys differ on {size} nodes");
        let live: BTreeSet<String> =
            records(last, "live").iter().map(|line| line["key"].as_str().unwrap().into()).collect();
        assert_eq!(acknowledged.difference(&live).next(), None);
        let balances: Vec<i64> =
            records(last, "accounts").iter().map(|line| line["value"].as_i64().unwrap()).collect();
        assert!(balances.chunks(2).all(|pair| pair[0] < 0 && pair[0] + pair[1] == 0), "{balances:?}");
        assert!(
            balances.iter().map(|amount| amount.unsigned_abs()).sum::<u64>() >= 2 * acknowledged.len() as u64
        );
    }
}

#[test]
fn a_cut_makes_no_backup_look_complete_and_a_killed_restore_counts_nothing_twice() {
    let scratch = Scratch::new("backup-cut");
    let cluster = start(&scratch, "nodes", 2, &["--shards=16"]);
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let export = fill(&scratch, first, 6_000, |key| format!(r#""type":"counter","value":{key}"#));
    cluster.wait_converged().unwrap();
    let part = || {
        cluster.cut_off(0).unwrap();
        (0..2).try_for_each(|index| cluster.wait_alone(index)).unwrap();
    };
    part();
    cluster.request(0, "POST", "/v1/kv/c/key", r#"{"op":"increment"}"#).unwrap();
    cluster.request(1, "POST", "/v1/kv/c/key", r#"{"op":"add","members":["m"]}"#).unwrap();
    let backup = path(&scratch, "backup");
    let error = run(first, &["backup", "--to", &backup, "--timeout", "1s"]).unwrap_err();
    assert!(error.contains("With a lower --consistency"), "{error}");
    assert_eq!(fs::read_dir(&backup).unwrap().count(), 0);
    let alone = run(first, &["backup", "--to", &path(&scratch, "alone"), "--consistency", "local"]).unwrap();
    assert!(alone.contains(r#""consistency":"local""#), "{alone}");
    cluster.heal(0).unwrap();
    run(first, &["backup", "--to", &backup, "--timeout", "60s"]).unwrap();
    let restore = ["restore", "--from", &backup, "--bucket", "b", "--into", "again", "--yes"];
    let error = run(first, &restore[..3]).unwrap_err();
    assert!(error.contains("the bucket c, shard-0") && error.contains("--skip-conflicts"), "{error}");
    let done = run(first, &[&restore[..4], &["c", "--into", "d", "--skip-conflicts"]].concat()).unwrap();
    assert!(done.contains(r#""skipped_conflicts":1"#) && records(second, "d").len() == 1, "{done}");

    // The first attempt reaches only one node, and the second goes through the other.
    part();
    let mut killed =
        command(first, &restore).args(["--consistency", "local"]).stdout(Stdio::null()).spawn().unwrap();
    let has_keys = || first.get("/v1/kv/again?limit=1").unwrap().json()["keys"] != json!([]);
    wait_until(PATIENCE, has_keys, || first.log());
    killed.kill().and_then(|()| killed.wait()).unwrap();
    assert!(run(second, &restore).unwrap_err().contains("Nothing was written"));
    cluster.heal(0).unwrap();
    wait_until(PATIENCE, || run(second, &restore).is_ok(), || run(second, &restore).unwrap_err());
    for node in [first, second] {
        assert!(run(node, &["export", "again"]).unwrap() == export, "the counters differ at {}", node.name());
    }
}

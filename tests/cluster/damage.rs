//! Nodes with damaged files. With peers, such a node moves its database aside, is rebuilt, and
//! recovers the deltas that only it had. Without a peer, it does not start. A damaged node never
//! returns a wrong value, and never reports an existing key as missing.

use meridian_harness::{Cluster, NodeProcess, Scratch, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// Keys of each type.
const KEYS: usize = 150;
const N3: usize = 2;
/// Number of writes during which a background compaction usually ends.
const WRITES: usize = 200;

/// The expected value of each path.
type ExpectedValues = BTreeMap<String, String>;

/// Writes keys of several types on all nodes, and waits until the nodes converge.
fn write_content(cluster: &Cluster) -> ExpectedValues {
    let mut content = ExpectedValues::new();
    for key in 0..KEYS {
        let register = path("register", key);
        let counter = path("counter", key);
        let set = path("set", key);
        let value = format!("value {key} ").repeat(20);
        cluster.request(key % 3, "PUT", &register, &value).expect("the write succeeds");
        let body = format!("{{\"op\":\"increment\",\"by\":{}}}", key + 1);
        cluster.request((key + 1) % 3, "POST", &counter, &body).expect("the write succeeds");
        let body = format!("{{\"op\":\"add\",\"members\":[\"a\",\"{key}\"]}}");
        cluster.request((key + 2) % 3, "POST", &set, &body).expect("the write succeeds");
        content.insert(register, value);
        content.insert(counter, (key + 1).to_string());
        content.insert(set, format!("[\"{key}\",\"a\"]"));
    }
    cluster.wait_converged().expect("the nodes converge");
    content
}

fn path(kind: &str, key: usize) -> String {
    format!("/v1/kv/damage/{kind}-{key}")
}

/// Returns the files of a node's database with this extension.
fn files(node: &NodeProcess, end: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.data().join("db")).expect("the database exists");
    let entries = entries.map(|entry| entry.expect("the entry is readable").path());
    let mut files: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|found| found == end)).collect();
    files.sort();
    files
}

/// Returns the tables of a space. The properties of a table contain the name of its column family.
fn tables(node: &NodeProcess, space: &str) -> Vec<PathBuf> {
    let name = format!("name{space}");
    let names_it = |path: &PathBuf| {
        let bytes = fs::read(path).expect("the file is readable");
        bytes.windows(name.len()).any(|found| found == name.as_bytes())
    };
    let tables: Vec<PathBuf> = files(node, "sst").into_iter().filter(names_it).collect();
    assert!(!tables.is_empty(), "no table of {space} in {:?}", files(node, "sst"));
    tables
}

/// Flips a bit in the first half of a file, which contains rows.
fn flip(file: &Path) {
    let mut bytes = fs::read(file).expect("the file is readable");
    let place = bytes.len() / 3;
    bytes[place] ^= 0x10;
    fs::write(file, bytes).expect("the file is writable");
}

fn damaged_db(node: &NodeProcess, number: usize) -> PathBuf {
    node.data().join(format!("db.damaged-{number}"))
}

/// Reads a key that may be damaged. Returns true if the node returns the value, and false if it
/// refuses. Panics if the value is wrong.
fn reads_correctly(node: &NodeProcess, path: &str, expected: &str) -> bool {
    // The node may be restarting.
    let Ok(answer) = node.get(path) else { return false };
    match answer.status {
        200 => assert_eq!(answer.text(), expected, "{path}"),
        503 => {}
        other => panic!("{path}: {other} {}: {}", answer.text(), node.log()),
    }
    answer.status == 200
}

/// Lists all keys of a node that may be damaged. Returns true if the list is complete, and false if
/// the node refuses. Panics if a key is missing.
fn lists_all(node: &NodeProcess, content: &ExpectedValues) -> bool {
    let Ok(answer) = node.get("/v1/kv/damage?limit=1000") else { return false };
    match answer.status {
        200 => {
            let page = answer.json();
            let entries = page["keys"].as_array().expect("a list");
            let keys = entries.iter().filter_map(|entry| entry["key"].as_str());
            assert!(keys.map(|key| format!("/v1/kv/damage/{key}")).eq(content.keys().cloned()), "{page}");
        }
        503 => {}
        other => panic!("{other} {}: {}", answer.text(), node.log()),
    }
    answer.status == 200
}

/// Reads all keys until the node has moved its damaged database aside and returns all values.
fn read_until_repaired(node: &NodeProcess, content: &ExpectedValues) {
    let right = || content.iter().filter(|(path, expected)| reads_correctly(node, path, expected)).count();
    let is_repaired = || right() == content.len() && damaged_db(node, 1).join("RECOVERED").exists();
    wait_until(is_repaired, || format!("{} of {} are read: {}", right(), content.len(), node.log()));
}

fn check_all_nodes(cluster: &Cluster, content: &ExpectedValues) {
    cluster.wait_converged().expect("the nodes converge");
    for node in &cluster.nodes {
        for (path, expected) in content {
            assert!(reads_correctly(node, path, expected), "{} does not serve {path}", node.name());
        }
    }
}

/// Starts three nodes with data, and stops the third. A bit is flipped in each of its tables of
/// heads.
fn with_damaged_heads(scratch: &Scratch) -> (Cluster, ExpectedValues) {
    let mut cluster = Cluster::start(scratch.path(), 3).expect("the cluster works");
    let content = write_content(&cluster);
    cluster.nodes[N3].terminate().expect("the cluster works");
    for table in tables(&cluster.nodes[N3], "head") {
        flip(&table);
    }
    (cluster, content)
}

#[test]
fn a_flipped_bit_in_a_table_is_repaired_while_clients_read() {
    let scratch = Scratch::new("damage-table");
    // Any write could start a compaction that meets the damage before a client does.
    let (mut cluster, content) = with_damaged_heads(&scratch);
    // While no other node has the data, the node serves what it can read.
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[1].kill().unwrap();
    cluster.nodes[N3].restart().unwrap();
    let node = &cluster.nodes[N3];
    let right = || content.iter().filter(|(path, expected)| reads_correctly(node, path, expected)).count();
    let is_found = || right() < content.len() && node.data().join("DAMAGED").exists();
    wait_until(is_found, || node.log());
    thread::park_timeout(Duration::from_secs(1));
    assert!(node.get("/readyz").unwrap().status == 200 && !damaged_db(node, 1).exists(), "{}", node.log());
    cluster.nodes[0].restart().unwrap();
    cluster.nodes[1].restart().unwrap();
    read_until_repaired(&cluster.nodes[N3], &content);
    check_all_nodes(&cluster, &content);
    let found = fs::read_to_string(damaged_db(&cluster.nodes[N3], 1).join("FOUND")).unwrap();
    assert!(found.contains("damaged row in Head"), "{found}");
    // A restart finds no damage in the new database.
    cluster.nodes[N3].terminate().unwrap();
    cluster.nodes[N3].restart().unwrap();
    check_all_nodes(&cluster, &content);
    assert!(!damaged_db(&cluster.nodes[N3], 2).exists());
}

#[test]
fn a_cluster_is_not_healthy_while_a_damaged_node_waits_to_restart() {
    let scratch = Scratch::new("damage-status");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let content = write_content(&cluster);
    let node = &mut cluster.nodes[N3];
    // RocksDB rewrites a new table once, after a later write. If that met the damage, writes would
    // fail, and the node would restart without waiting for requests.
    node.terminate().unwrap();
    let new = tables(node, "head").remove(0);
    node.restart().unwrap();
    let is_rewritten = || node.request("PUT", "/v1/kv/other/key", &[], b"1").is_ok() && !new.exists();
    wait_until(is_rewritten, || node.log());
    node.terminate().unwrap();
    flip(&tables(node, "head")[0]);
    node.restart().unwrap();
    let node = &cluster.nodes[N3];
    let open = node.begin_put().unwrap();
    assert!(!lists_all(node, &content));
    let problem = "n3 answers no requests for keys: it is restarting: read its log";
    let status = cluster.nodes[0].wait_status(|status| status["problems"].to_string().contains(problem));
    assert_eq!(status.unwrap_or_else(|error| panic!("{error:#}\n{}", node.log()))["healthy"], false);
    drop(open);
    read_until_repaired(node, &content);
}

#[test]
fn a_node_logs_why_its_writes_fail_before_it_restarts() {
    let scratch = Scratch::new("damage-reason");
    let (mut cluster, _) = with_damaged_heads(&scratch);
    cluster.nodes[N3].spawn().unwrap();
    let (node, restarts) = (&cluster.nodes[N3], "restarting without the damaged database");
    let has_failed = || {
        let _may_be_refused = node.request("PUT", "/v1/kv/other/key", &[], b"1");
        node.log().contains(restarts)
    };
    wait_until(has_failed, || node.log());
    let log = node.log();
    assert!(log.split_once(restarts).unwrap().0.contains("block checksum mismatch"), "{log}");
}

#[test]
fn damage_found_by_a_listing_is_repaired() {
    let scratch = Scratch::new("damage-listing");
    let (mut cluster, content) = with_damaged_heads(&scratch);
    cluster.nodes[N3].spawn().unwrap();
    let node = &cluster.nodes[N3];
    let is_repaired = || lists_all(node, &content) && damaged_db(node, 1).join("RECOVERED").exists();
    wait_until(is_repaired, || node.log());
    cluster.nodes[0].wait_for("/v1/cluster", "n3 keeps 1 of at most 3 damaged databases");
    check_all_nodes(&cluster, &content);
}

#[test]
fn damage_found_by_a_compaction_is_repaired() {
    let scratch = Scratch::new("damage-compaction");
    let (mut cluster, mut content) = with_damaged_heads(&scratch);
    // Each stop writes a table, and several tables trigger a compaction. A PUT of a new key reads
    // only the filter of a table of heads, not its rows.
    for round in 0.. {
        assert!(round < 12, "no compaction has read the damaged table: {}", cluster.nodes[N3].log());
        cluster.nodes[N3].restart().unwrap();
        if damaged_db(&cluster.nodes[N3], 1).exists() {
            break;
        }
        let path = path("round", round);
        for write in 0..WRITES {
            // After a failed compaction the database refuses writes, and the process restarts.
            let value = format!("new {write}");
            let put = cluster.nodes[N3].request("PUT", &path, &[], value.as_bytes());
            match put {
                Ok(answer) if answer.status == 204 => content.insert(path.clone(), value),
                _ => break,
            };
        }
        if damaged_db(&cluster.nodes[N3], 1).exists() {
            break;
        }
        cluster.nodes[N3].terminate().unwrap();
    }
    read_until_repaired(&cluster.nodes[N3], &content);
    check_all_nodes(&cluster, &content);
    let found = fs::read_to_string(damaged_db(&cluster.nodes[N3], 1).join("FOUND")).unwrap();
    assert!(
        found.contains("Corruption") && !found.contains("a row of"),
        "only the compaction has read the table: {found}"
    );
}

#[test]
fn a_flipped_bit_in_the_write_ahead_log_is_repaired_at_the_start() {
    let scratch = Scratch::new("damage-log");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let content = write_content(&cluster);
    cluster.nodes[N3].kill().unwrap();
    for log in files(&cluster.nodes[N3], "log") {
        flip(&log);
    }
    cluster.nodes[N3].spawn().unwrap();
    read_until_repaired(&cluster.nodes[N3], &content);
    check_all_nodes(&cluster, &content);
    assert!(
        damaged_db(&cluster.nodes[N3], 1).join("SYNCED").exists(),
        "the marker file is moved with the database"
    );
}

#[test]
fn deltas_that_no_peer_has_are_recovered() {
    let scratch = Scratch::new("damage-own");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let mut content = write_content(&cluster);
    // After the restart, the earlier data is in tables, and new data is in the write-ahead log.
    cluster.nodes[N3].terminate().unwrap();
    cluster.nodes[N3].restart().unwrap();
    cluster.wait_converged().unwrap();
    cluster.cut_off(N3).unwrap();
    cluster.wait_alone(N3).unwrap();
    let own = KEYS;
    for key in 0..own {
        let path = format!("/v1/kv/damage/own-{key}");
        let value = format!("of n3: {key}");
        cluster.request(N3, "PUT", &path, &value).unwrap();
        content.insert(path, value);
    }
    cluster.request(N3, "POST", &path("counter", 0), r#"{"op":"increment","by":1000}"#).unwrap();
    content.insert(path("counter", 0), "1001".into());
    cluster.nodes[N3].kill().unwrap();
    for table in tables(&cluster.nodes[N3], "log") {
        flip(&table);
    }
    cluster.nodes[N3].spawn().unwrap();
    read_until_repaired(&cluster.nodes[N3], &content);
    check_all_nodes(&cluster, &content);
    assert_eq!(
        cluster.nodes[N3].metric("meridian_recovered_deltas_total").expect("the metric exists"),
        own as u64 + 1
    );
    assert!(cluster.nodes[N3].metric("meridian_unreadable_rows").expect("the metric exists") > 0);
}

#[test]
fn without_a_peer_a_damaged_node_exits_and_restores_its_files() {
    let scratch = Scratch::new("damage-alone");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let content = write_content(&cluster);
    for node in [N3, 0, 1] {
        cluster.nodes[node].kill().unwrap();
    }
    let node = &mut cluster.nodes[N3];
    for log in files(node, "log") {
        flip(&log);
    }
    let data = |node: &NodeProcess| {
        let all = [files(node, "log"), files(node, "sst"), vec![node.data().join("SYNCED")]].concat();
        all.into_iter().map(|file| (fs::read(&file).unwrap(), file)).collect::<Vec<_>>()
    };
    let before = data(node);
    node.add_option("--bootstrap-timeout-ms", "1500");
    for _ in 0..2 {
        let began = Instant::now();
        let (status, said) = node.refuses_to_start().unwrap();
        assert!(began.elapsed() < Duration::from_secs(30), "the node has waited as long as by default");
        assert_eq!(status.code(), Some(1), "{said}");
        for words in ["is damaged", "checksum mismatch", "put back unchanged", "Start another node", "backup"]
        {
            assert!(said.contains(words), "{said}");
        }
        assert!(data(node) == before && !damaged_db(node, 1).exists(), "{said}");
        assert!(!node.data().join("db.empty").exists() && !node.data().join("PUTTING_BACK").exists());
    }
    cluster.nodes[0].restart().unwrap();
    cluster.nodes[1].restart().unwrap();
    cluster.nodes[N3].spawn().unwrap();
    read_until_repaired(&cluster.nodes[N3], &content);
    check_all_nodes(&cluster, &content);
}

#[test]
fn a_node_killed_before_its_rebuild_does_not_serve_incomplete_data() {
    let scratch = Scratch::new("damage-killed");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let content = write_content(&cluster);
    for node in [N3, 0, 1] {
        cluster.nodes[node].kill().unwrap();
    }
    for log in files(&cluster.nodes[N3], "log") {
        flip(&log);
    }
    // After each kill, the new database is empty.
    for _ in 0..2 {
        let node = &mut cluster.nodes[N3];
        node.spawn().unwrap();
        let says_no = || node.get("/readyz").is_ok_and(|answer| answer.status == 503);
        wait_until(says_no, || node.log());
        assert!(damaged_db(node, 1).join("FOUND").exists());
        for path in content.keys() {
            assert_eq!(node.get(path).unwrap().status, 503);
        }
        node.kill().unwrap();
    }
    // Two nodes that have lost all data do not copy from each other.
    for log in files(&cluster.nodes[0], "log") {
        flip(&log);
    }
    cluster.nodes[N3].spawn().unwrap();
    cluster.nodes[0].spawn().unwrap();
    cluster.nodes[N3].wait_connected(1).unwrap();
    for path in content.keys() {
        assert_eq!(cluster.nodes[N3].get(path).unwrap().status, 503);
    }
    cluster.nodes[1].restart().unwrap();
    read_until_repaired(&cluster.nodes[N3], &content);
    read_until_repaired(&cluster.nodes[0], &content);
    check_all_nodes(&cluster, &content);
}

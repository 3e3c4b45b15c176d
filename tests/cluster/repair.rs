//! Repairs between processes, if logs no longer have the missing deltas: while clients write, and
//! with a limit on the transferred bytes.

use meridian_harness::{Cluster, NodeProcess, Scratch};
use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// The number of deltas that a node has truncated since its start.
const TRUNCATED: &str = "meridian_log_cut_deltas_total";
const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;

/// Starts nodes that truncate their logs at once, even if a peer lacks the deltas.
fn start_with_truncated_logs(scratch: &Scratch, count: usize) -> Cluster {
    let options = ["--log-keep-bytes=0", "--log-bytes-max=0"];
    Cluster::start_with(scratch.path(), count, &options).expect("the cluster works")
}

fn path(kind: &str, key: usize) -> String {
    format!("/v1/kv/repair/{kind}-{key}")
}

fn add(members: &[String]) -> String {
    format!("{{\"op\":\"add\",\"members\":[{}]}}", members.join(","))
}

/// Reads all paths from a node; `None` for a missing key.
fn read_all(node: &NodeProcess, paths: &[String]) -> BTreeMap<String, Option<String>> {
    let mut client = node.client().expect("the node listens");
    let read = |path: &String| {
        let answer = client.request("GET", path, &[], b"").expect("the node answers");
        let (status, text) = (answer.status, answer.text());
        assert!(status == 200 || status == 404, "{path}: {status} {text}");
        (path.clone(), (status == 200).then_some(text))
    };
    paths.iter().map(read).collect()
}

/// Writes to the first two nodes until `stop` is set. Returns the number of writes.
fn write_until_stopped(cluster: &Cluster, stop: &AtomicBool) -> usize {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let at = if written % 2 == 0 { N1 } else { N2 };
        let body = add(&[format!("\"m{written}\"")]);
        cluster.request(at, "POST", &path("live", written % 20), &body).expect("the write succeeds");
        cluster
            .request(at, "POST", "/v1/kv/repair/count", "{\"op\":\"increment\"}")
            .expect("the write succeeds");
        written += 1;
    }
    written
}

/// Writes keys of several types. Returns all paths, including those of later writes.
fn write_before(cluster: &Cluster) -> Vec<String> {
    let mut paths = vec!["/v1/kv/repair/count".to_string()];
    for key in 0..300 {
        let value = format!("before {key} ").repeat(10);
        cluster.request(key % 3, "PUT", &path("register", key), &value).expect("the cluster works");
        let body = add(&["\"a\"".into(), format!("\"{key}\"")]);
        cluster.request(key % 3, "POST", &path("set", key), &body).expect("the cluster works");
        let body = format!("{{\"op\":\"increment\",\"by\":{key}}}");
        cluster.request(key % 3, "POST", &path("counter", key), &body).expect("the cluster works");
        paths.extend([path("register", key), path("set", key), path("counter", key)]);
    }
    paths.extend((0..20).map(|key| path("live", key)));
    cluster.wait_converged().expect("the cluster works");
    paths
}

/// Deltas of [`write_before`] and [`change_while_away`].
const CHANGES: usize = 300 * 3 + 200 * 3;

fn change_while_away(cluster: &Cluster) {
    for key in 0..300 {
        let at = key % 2;
        match key % 3 {
            0 => {
                cluster.request(at, "DELETE", &path("register", key), "").expect("the cluster works");
                cluster
                    .request(at, "POST", &path("set", key), "{\"op\":\"remove\",\"members\":[\"a\"]}")
                    .expect("the cluster works");
                cluster
                    .request(at, "POST", &path("counter", key), "{\"op\":\"reset\"}")
                    .expect("the cluster works");
            }
            1 => {
                cluster.request(at, "PUT", &path("register", key), "after").expect("the cluster works");
                cluster
                    .request(at, "POST", &path("set", key), &add(&["\"b\"".into()]))
                    .expect("the cluster works");
                cluster
                    .request(at, "POST", &path("counter", key), "{\"op\":\"increment\"}")
                    .expect("the cluster works");
            }
            _ => {}
        }
    }
}

/// Checks that all nodes return the same values, and that deleted data is still deleted.
fn check(cluster: &Cluster, paths: &[String]) {
    cluster.wait_converged().expect("the cluster works");
    let expected = read_all(&cluster.nodes[N1], paths);
    for node in &cluster.nodes[1..] {
        assert_eq!(read_all(node, paths), expected, "{} returns other values", node.name());
    }
    for key in (0..300).step_by(3) {
        assert_eq!(expected[&path("register", key)], None, "the key was deleted");
        assert_eq!(expected[&path("set", key)], Some(format!("[\"{key}\"]")), "the member was removed");
        assert_eq!(expected[&path("counter", key)], Some("0".into()), "the counter was reset");
    }
    for node in &cluster.nodes {
        assert_eq!(node.metric("meridian_divergence_total").expect("the metric exists"), 0);
        assert_eq!(node.metric("meridian_quarantined_replicas").expect("the metric exists"), 0);
        assert_eq!(node.metric("meridian_lost_deltas_total").expect("the metric exists"), 0);
    }
}

/// Restarts `n3` while clients write. Returns the number of writes.
fn restart_under_load(cluster: &mut Cluster) -> usize {
    let stop = AtomicBool::new(false);
    let mut n3 = cluster.nodes.pop().expect("the cluster has three nodes");
    let cluster_of_two = &*cluster;
    let stop = &stop;
    let (written, n3) = thread::scope(|scope| {
        let writer = scope.spawn(move || write_until_stopped(cluster_of_two, stop));
        n3.restart().expect("the node starts and is repaired");
        n3.wait_for_metric("meridian_repairs_total", |repairs| repairs > 0);
        stop.store(true, Ordering::Relaxed);
        (writer.join().expect("all writes succeed"), n3)
    });
    cluster.nodes.push(n3);
    written
}

/// Checks that the repaired node counts each increment of [`write_until_stopped`] once.
fn check_count(cluster: &Cluster, written: usize) {
    let count = cluster.request(N3, "GET", "/v1/kv/repair/count", "").expect("there were increments");
    assert_eq!(count.text(), written.to_string());
}

#[test]
fn a_node_is_repaired_under_load_if_the_logs_were_truncated() {
    let scratch = Scratch::new("repair-away");
    let mut cluster = start_with_truncated_logs(&scratch, 3);
    let paths = write_before(&cluster);
    cluster.nodes[N3].kill().unwrap();
    change_while_away(&cluster);
    cluster.nodes[..N3]
        .iter()
        .for_each(|node| node.wait_for_metric(TRUNCATED, |deltas| deltas as usize >= CHANGES));
    let written = restart_under_load(&mut cluster);
    check(&cluster, &paths);
    check_count(&cluster, written);
    assert!(cluster.nodes[N3].metric("meridian_repair_rows_total").expect("the metric exists") > 0);
}

#[test]
fn an_empty_node_is_repaired_under_load() {
    let scratch = Scratch::new("repair-wiped");
    let mut cluster = start_with_truncated_logs(&scratch, 3);
    let paths = write_before(&cluster);
    cluster.nodes[N3].kill().unwrap();
    change_while_away(&cluster);
    cluster.nodes[..N3]
        .iter()
        .for_each(|node| node.wait_for_metric(TRUNCATED, |deltas| deltas as usize >= CHANGES));
    fs::remove_dir_all(cluster.nodes[N3].data()).unwrap();
    let peer = cluster.nodes[N1].peer().to_string();
    cluster.nodes[N3].add_option("--join", &peer);
    let written = restart_under_load(&mut cluster);
    check(&cluster, &paths);
    check_count(&cluster, written);
}

// -- the cost of a repair ----------------------------------------------------------------

/// Number of members in each set. Every member is a row.
const MEMBERS: usize = 1_000;
/// Number of shards.
const SHARDS: f64 = 256.0;

/// Returns the expected bytes for finding `d` different rows among `n`, without the rows
/// themselves: 16 sums of 8 bytes for each visited tree node, 12 bytes for each row in a visited
/// leaf, and 3 bytes to name a tree node. The shards' roots are the first level of the tree.
fn walk_bytes(n: f64, d: f64) -> f64 {
    let hit = |nodes: f64| nodes * (1.0 - (1.0 - 1.0 / nodes).powf(d));
    let levels = [SHARDS, SHARDS * 16.0, SHARDS * 256.0];
    let leaves = SHARDS * 4_096.0;
    let sums: f64 = levels.iter().map(|nodes| hit(*nodes) * (3.0 + 16.0 * 8.0)).sum();
    16.0 + sums + hit(leaves) * (3.0 + n / leaves * 12.0)
}

fn set(number: usize) -> String {
    format!("/v1/kv/repair/large-{number}")
}

#[test]
fn a_repair_of_few_rows_among_many_transfers_few_bytes() {
    let sets = meridian_harness::sized(200, 1_000);
    let scratch = Scratch::new("repair-bytes");
    let mut cluster = start_with_truncated_logs(&scratch, 2);
    for number in 0..sets {
        let members: Vec<String> = (0..MEMBERS).map(|member| format!("\"member {member}\"")).collect();
        cluster.request(number % 2, "POST", &set(number), &add(&members)).unwrap();
    }
    cluster.wait_converged().unwrap();
    let n = (sets * (MEMBERS + 1)) as f64;
    for (round, differing) in [1, 100, 10_000].into_iter().enumerate() {
        cluster.nodes[N2].terminate().unwrap();
        // The node publishes both figures together, once a tick.
        cluster.nodes[N1].wait_for_metric("meridian_log_bytes", |bytes| bytes == 0);
        let before = cluster.nodes[N1].metric(TRUNCATED).unwrap() as usize;
        let each = differing / sets.min(differing);
        for number in 0..differing / each {
            let members: Vec<String> =
                (0..each).map(|member| format!("\"round {round} {member}\"")).collect();
            cluster.request(N1, "POST", &set(number), &add(&members)).unwrap();
        }
        cluster.nodes[N1].wait_for_metric(TRUNCATED, |deltas| deltas as usize >= before + differing / each);
        cluster.nodes[N2].restart().unwrap();
        // The node has stored its Merkle trees. Counting the rows would take seconds.
        let said = cluster.request(N2, "GET", "/v1/cluster/convergence?all=true", "").unwrap().text();
        assert!(said.contains("\"root\":\"") && !said.contains("\"root\":null"), "{said:.2000}");
        cluster.wait_converged().unwrap();
        let n2 = &cluster.nodes[N2];
        let count = |name: &str| n2.metric(name).expect("the metric exists");
        let all = count("meridian_repair_bytes_sent_total") + count("meridian_repair_bytes_received_total");
        let beside = all - count("meridian_repair_row_bytes_total");
        let rows = count("meridian_repair_rows_total");
        let repairs = count("meridian_repairs_total");
        let requests = count("meridian_repair_requests_total");
        let formula = walk_bytes(n, differing as f64);
        println!(
            "{differing} of {n} rows differ: {beside} bytes beside {rows} rows, by the formula {formula:.0}; {repairs} repairs, \
             {requests} requests"
        );
        assert_eq!(rows, differing as u64, "only rows that differ are sent");
        assert!(beside as f64 <= 2.0 * formula, "{beside} bytes, expected {formula:.0}");
        assert!(requests <= 4 * repairs, "a repair needs the requests Open, Walk, Walk and Rows");
    }
}

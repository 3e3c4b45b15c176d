//! Clusters of processes: cut links, killed nodes, empty and full disks, and invalid peers.
//!
//! This is one file because the tests share their clients and time limits.

use meridian_api::session::{DeltaName, Session};
use meridian_client::{Level, Replicated};
use meridian_harness::conditions::{fill_disk, narrow_links, start_with_disks};
use meridian_harness::http::Client;
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, ports, wait_until};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Maximum time until the nodes converge after a heal.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(2);

fn reads(cluster: &Cluster, path: &str) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.get(path).expect("the node answers").text()).collect()
}

#[test]
fn a_request_that_is_sent_to_disconnected_nodes_counts_once() {
    let scratch = Scratch::new("cluster-retries");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs();
    let send = |index: usize, path: &str, body: &str| {
        let key = format!("{seconds}:{}", path.split_once('?').map_or(path, |(route, _)| route));
        let headers = [("idempotency-key", &key[..])];
        let answer = cluster.nodes[index].request("POST", path, &headers, body.as_bytes()).unwrap();
        let is_duplicate = answer.header("meridian-duplicate") == Some("true");
        (answer.status, answer.text(), is_duplicate)
    };
    let increment = r#"{"op":"increment","by":5}"#;
    let batch =
        r#"{"ops":[{"bucket":"t","key":"a","op":"increment"},{"bucket":"t","key":"b","op":"increment"}]}"#;
    cluster.cut_off(0).unwrap();
    cluster.wait_alone(0).unwrap();
    for index in 0..2 {
        assert_eq!(send(index, "/v1/kv/t/visits", increment), (200, "5".into(), false));
        assert_eq!(send(index, "/v1/kv/t/visits", increment), (200, "5".into(), true));
        assert_eq!(send(index, "/v1/batch", batch).0, 200);
    }
    assert_eq!(send(0, "/v1/kv/t/visits", r#"{"op":"increment"}"#).0, 422, "the key names another request");
    assert_eq!(send(0, "/v1/kv/t/visits?initial_ttl=1m", increment).0, 422);
    cluster.heal(0).unwrap();
    cluster.wait_converged().unwrap();
    for (path, value) in [("/v1/kv/t/visits", "5"), ("/v1/kv/t/a", "1"), ("/v1/kv/t/b", "1")] {
        assert_eq!(reads(&cluster, path), [value; 3], "{path}");
    }
    assert_eq!(send(2, "/v1/kv/t/visits", increment), (200, "5".into(), true));
}

#[test]
fn timed_a_level_is_reached_on_the_side_of_the_majority() {
    let scratch = Scratch::new("cluster-levels");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    let send = |index: usize, method: &str, level: &str| {
        let path = format!("/v1/kv/t/name?consistency={level}");
        let answer = cluster.nodes[index].request(method, &path, &[], b"ada").unwrap();
        (answer.status, answer.header("meridian-consistency").map(str::to_owned))
    };
    let reached = |acks: u8| Some(format!("quorum; acks={acks}"));
    // Each node begins with a cluster of its own.
    let all = (204, Some("all; acks=3".into()));
    let is_one = || (0..3).all(|index| send(index, "PUT", "all") == all);
    wait_until(is_one, || "the nodes are not one cluster".into());
    let client = meridian_client::Client::connect([cluster.nodes[0].url()]).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let missing = async { client.bucket("t").counter("missing").get().at(Level::All).await };
    let Replicated { value, copies, missing, staleness } = runtime.block_on(missing).unwrap();
    assert_eq!((value, copies, missing), (None, 3, 0));
    assert!(staleness < Some(Duration::from_secs(20)), "{staleness:?}");
    cluster.cut_off(0).unwrap();
    // The node has not noticed the cut yet: it applies the write, and waits in vain.
    let increment = async { client.bucket("t").counter("visits").increment(5).at(Level::Quorum).await };
    let increment = runtime.block_on(increment).unwrap();
    assert_eq!(increment, Replicated { value: 5, copies: 1, missing: 1, staleness: None });
    cluster.wait_alone(0).unwrap();
    for index in 0..3 {
        assert_eq!(send(index, "PUT", "local"), (204, Some("local".into())));
        assert_eq!(send(index, "GET", "local"), (200, Some("local".into())));
        assert_eq!(send(index, "PUT", "all").0, 503);
        assert_eq!(send(index, "GET", "all").0, 503);
    }
    for method in ["PUT", "GET"] {
        let began = Instant::now();
        assert_eq!(send(0, method, "quorum").0, 503);
        assert!(began.elapsed() < Duration::from_millis(500), "it knows that the level cannot be reached");
        assert_eq!(send(1, method, "quorum"), (if method == "PUT" { 204 } else { 200 }, reached(2)));
    }
    // What a client has seen elsewhere, or wants to be new, is not there.
    let seen = cluster.nodes[1].request("PUT", "/v1/kv/t/seen", &[], b"by the client").unwrap();
    let session = seen.header("meridian-session").expect("a token").to_owned();
    let read = |path: &str, session: &str| {
        let answer = cluster.nodes[0].request("GET", path, &[("meridian-session", session)], b"").unwrap();
        (answer.status, answer.text())
    };
    for path in ["/v1/kv/t/seen?timeout=100ms", "/v1/kv/t?timeout=100ms"] {
        let (status, text) = read(path, &session);
        assert!(status == 503 && text.contains("session_ahead"), "{path}: {text}");
    }
    let batch = br#"{"ops":[{"bucket":"t","key":"seen","get":true}]}"#;
    let headers = [("meridian-session", &session[..])];
    let refused = cluster.nodes[0].request("POST", "/v1/batch?timeout=100ms", &headers, batch).unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (503, "session_ahead"));
    let old = cluster.nodes[0].get("/v1/kv/t/name?max_staleness=1s").unwrap();
    assert_eq!((old.status, &old.field("code")[..]), (503, "too_stale"));
    cluster.heal(0).unwrap();
    assert_eq!(read("/v1/kv/t/seen?timeout=20s", &session), (200, "by the client".into()));
    assert!(read("/v1/kv/t", &session).1.contains("seen"));
    cluster.wait_converged().unwrap();
    assert_eq!(reads(&cluster, "/v1/kv/t/visits"), ["5"; 3]);
    let mut lost: Session = session.parse().unwrap();
    (0..256).for_each(|shard| lost.set(shard, [DeltaName { origin: 7, seq: 1 }]));
    let (status, text) = read("/v1/kv/t/name", &lost.to_string());
    assert!(status == 409 && text.contains("session_lost"), "{text}");
}

#[test]
fn a_node_that_restarts_alone_does_not_know_the_age_of_its_data() {
    let scratch = Scratch::new("cluster-age");
    let mut cluster = Cluster::start(scratch.path(), 2).unwrap();
    let put = || cluster.nodes[0].request("PUT", "/v1/kv/t/k?consistency=all", &[], b"v").unwrap();
    // Each node begins with a cluster of its own.
    let is_one = || put().header("meridian-consistency") == Some("all; acks=2");
    wait_until(is_one, || "the nodes are not one cluster".into());
    // The name of the node itself cuts all its links.
    let cut = cluster.nodes[0].request("PUT", "/v1/dev/links", &[], br#"{"cut":["n1"]}"#).unwrap();
    assert_eq!(cut.status, 204, "{}", cut.text());
    cluster.wait_alone(0).unwrap();
    for node in &mut cluster.nodes {
        node.kill().unwrap();
    }
    cluster.nodes[0].restart().unwrap();
    let read = cluster.nodes[0].get("/v1/kv/t/k").unwrap();
    assert_eq!((read.text().as_str(), read.header("meridian-staleness")), ("v", Some("unknown")));
}

#[test]
fn timed_disconnected_nodes_accept_writes_and_converge_after_the_heal() {
    let scratch = Scratch::new("cluster-cut");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    let increment = |index: usize, by: i64| {
        cluster
            .request(index, "POST", "/v1/kv/t/counter", &format!("{{\"op\":\"increment\",\"by\":{by}}}"))
            .unwrap()
    };
    let members = |index, op: &str, of: &str| {
        let body = format!("{{\"op\":{op:?},\"members\":[{of:?}]}}");
        cluster.request(index, "POST", "/v1/kv/t/set", &body).unwrap()
    };
    increment(0, 1);
    members(0, "add", "before");
    cluster.request(1, "PUT", "/v1/kv/t/register", "before").unwrap();
    cluster.wait_converged().unwrap();
    cluster.cut_off(0).unwrap();
    cluster.wait_alone(0).unwrap();
    // Both sides accept writes.
    for index in 0..3 {
        increment(index, 10_i64.pow(index as u32 + 1));
        members(index, "add", &format!("at n{}", index + 1));
    }
    members(1, "remove", "before");
    members(0, "add", "before");
    cluster.request(0, "PUT", "/v1/kv/t/register", "alone").unwrap();
    // Timestamps have a resolution of one millisecond. Writes of two nodes in the same one have no
    // fixed order.
    thread::park_timeout(Duration::from_millis(3));
    cluster.request(2, "PUT", "/v1/kv/t/register", "last").unwrap();
    cluster.request(0, "DELETE", "/v1/kv/t/never", "").unwrap();
    assert_eq!(
        cluster.nodes[0].get("/v1/kv/t/counter").unwrap().text(),
        "11",
        "the node does not know the writes of the other side"
    );
    let seen = cluster.nodes[1].get("/v1/cluster/convergence").unwrap();
    assert_eq!(seen.field("converged"), "false", "an unreachable member makes it false: {}", seen.text());
    assert!(seen.text().contains("\"unreachable\":[\"n1\"]"), "{}", seen.text());
    let seen = cluster.nodes[1].get("/v1/cluster").unwrap();
    assert!(
        seen.field("healthy") == "false" && seen.text().contains("n1 does not answer"),
        "{}",
        seen.text()
    );
    cluster.heal(0).unwrap();
    let took = cluster.wait_converged_within(CONVERGENCE_TIME_MAX).unwrap();
    println!("converged {took:?} after the heal");
    cluster.wait_healthy().unwrap();
    assert_eq!(reads(&cluster, "/v1/kv/t/counter"), ["1111"; 3]);
    assert_eq!(reads(&cluster, "/v1/kv/t/set"), [r#"["at n1","at n2","at n3","before"]"#; 3], "an add wins");
    assert_eq!(reads(&cluster, "/v1/kv/t/register"), ["last"; 3], "the last write wins");
    let to_n2 = |name| cluster.nodes[0].metric(&format!("meridian_peer_{name}{{peer=\"n2\"}}")).unwrap();
    assert!(
        to_n2("packets_lost_total") < to_n2("packets_sent_total") && to_n2("congestion_window_bytes") > 0
    );
    assert!(cluster.nodes.iter().all(|node| node.metric("meridian_divergence_total").unwrap() == 0));
}

#[test]
fn a_key_expires_on_all_nodes_and_one_of_them_deletes_it_everywhere() {
    let scratch = Scratch::new("cluster-expiry");
    let cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    cluster.request(0, "PUT", "/v1/kv/t/session?ttl=3s", "ada").expect("n1 answers");
    let is_gone = |node: &NodeProcess| node.get("/v1/kv/t/session").expect("each node answers").status == 404;
    wait_until(|| !is_gone(&cluster.nodes[2]), || "the key does not arrive".into());
    wait_until(|| cluster.nodes.iter().all(is_gone), || "the key does not expire".into());
    let inspect = || cluster.nodes[1].get("/v1/inspect/t/session").expect("n2 answers").json();
    let is_deleted = |replica: &serde_json::Value| replica["head"].as_array().is_some_and(Vec::is_empty);
    let are_deleted = || inspect()["replicas"].as_array().expect("there are replicas").iter().all(is_deleted);
    wait_until(are_deleted, || inspect().to_string());
    assert!(cluster.nodes.iter().all(|node| node.metric("meridian_divergence_total").unwrap() == 0));
}

/// The answers that one writer got: acknowledged and unknown increments, and for each register the
/// values that it may have.
#[derive(Default)]
struct WriterAnswers {
    counted: u64,
    unknown: u64,
    put: BTreeMap<String, Vec<u64>>,
}

/// Writes to one node until `stop` is set. Continues after restarts of the node.
fn write(address: SocketAddr, writer: usize, stop: Arc<AtomicBool>) -> JoinHandle<WriterAnswers> {
    thread::spawn(move || {
        let mut known = WriterAnswers::default();
        let mut number = 0;
        while !stop.load(Ordering::Relaxed) {
            let Ok(mut client) = Client::connect(address) else {
                thread::park_timeout(Duration::from_millis(5));
                continue;
            };
            while !stop.load(Ordering::Relaxed) {
                number += 1;
                let path = format!("/v1/kv/kill/w{writer}-{}", number % 50);
                let may_be = known.put.entry(path.clone()).or_default();
                may_be.push(number);
                match client.request("PUT", &path, &[], number.to_string().as_bytes()) {
                    Ok(answer) if answer.status == 204 => *may_be = vec![number],
                    _ => break,
                }
                match client.request("POST", "/v1/kv/kill/counter", &[], b"{\"op\":\"increment\"}") {
                    Ok(answer) if answer.status == 200 => known.counted += 1,
                    Ok(_) => {}
                    Err(_) => {
                        known.unknown += 1;
                        break;
                    }
                }
            }
        }
        known
    })
}

#[test]
fn killing_each_node_in_turn_loses_no_acknowledged_write() {
    let scratch = Scratch::new("cluster-kill");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(NodeProcess::address).collect();
    let writers: Vec<_> = (0..6).map(|writer| write(addresses[writer % 3], writer, stop.clone())).collect();
    for round in 0..6 {
        let node = &mut cluster.nodes[round % 3];
        let counter = || node.get("/v1/kv/kill/counter").unwrap().text();
        wait_until(|| counter().parse().is_ok_and(|count: usize| count >= 300 * (round + 1)), counter);
        node.kill().unwrap();
        thread::park_timeout(Duration::from_millis(100));
        node.restart().unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let known: Vec<WriterAnswers> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
    // The other nodes must reconnect to the last killed node first.
    cluster.wait_converged().unwrap();
    for node in &cluster.nodes {
        let log = node.log();
        assert!(
            !log.contains("another process with this node's name"),
            "a restarted node was refused: {log}"
        );
    }
    let (counted, unknown) =
        known.iter().fold((0, 0), |sum, known| (sum.0 + known.counted, sum.1 + known.unknown));
    assert!(counted > 500, "too few writes: {counted}");
    let counters = reads(&cluster, "/v1/kv/kill/counter");
    assert!(counters.windows(2).all(|two| two[0] == two[1]), "{counters:?}");
    let counter: u64 = counters[0].parse().unwrap();
    assert!(
        (counted..=counted + unknown).contains(&counter),
        "{counted} acknowledged, {unknown} unknown, {counter} read"
    );
    for (path, may_be) in known.iter().flat_map(|known| &known.put) {
        let found = reads(&cluster, path);
        let may_be: Vec<String> = may_be.iter().map(ToString::to_string).collect();
        let is_there = may_be.contains(&found[0]) && found.windows(2).all(|two| two[0] == two[1]);
        assert!(
            is_there || (may_be.len() > 1 && found[0].contains("key_not_found")),
            "{path}: {found:?}, expected one of {may_be:?}"
        );
    }
    println!("{counted} increments acknowledged, {unknown} unknown, {counter} read");
}

#[test]
fn a_node_with_an_empty_disk_is_ready_after_it_has_copied_all_data() {
    let scratch = Scratch::new("cluster-wipe");
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    for key in 0..300 {
        cluster.request(key % 3, "PUT", &format!("/v1/kv/wipe/{key}"), &format!("value {key}")).unwrap();
    }
    cluster.wait_converged().unwrap();
    cluster.nodes[2].kill().unwrap();
    std::fs::remove_dir_all(cluster.nodes[2].data()).unwrap();
    cluster.request(0, "PUT", "/v1/kv/wipe/while", "away").unwrap();
    cluster.nodes[2].restart().unwrap();
    // A ready node has all data.
    for key in 0..300 {
        assert_eq!(
            cluster.nodes[2].get(&format!("/v1/kv/wipe/{key}")).unwrap().text(),
            format!("value {key}")
        );
    }
    cluster.wait_converged().unwrap();
    assert_eq!(reads(&cluster, "/v1/kv/wipe/while"), ["away"; 3]);

    // A node that was killed while it copied has this file, and goes on before it answers.
    for node in &mut cluster.nodes {
        node.kill().unwrap();
    }
    std::fs::write(cluster.nodes[2].data().join("JOINING"), "").unwrap();
    cluster.nodes[2].spawn().unwrap();
    let status = |path| cluster.nodes[2].get(path).map_or(0, |answer| answer.status);
    wait_until(|| status("/readyz") > 0, || "no answer".into());
    assert_eq!((status("/readyz"), status("/v1/kv/wipe/0")), (503, 503));
    cluster.nodes[0].spawn().unwrap();
    cluster.nodes[2].wait_ready().unwrap();
    assert!(!cluster.nodes[2].data().join("JOINING").exists());

    // Two empty nodes do not take each other for complete.
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[2].kill().unwrap();
    for node in &mut cluster.nodes[1..] {
        std::fs::remove_dir_all(node.data()).unwrap();
        node.spawn().unwrap();
    }
    cluster.nodes[2].wait_for_metric("meridian_peers_connected", |peers| peers == 1);
    thread::park_timeout(Duration::from_millis(300));
    assert_eq!(cluster.nodes[2].get("/v1/kv/wipe/0").unwrap().status, 503);
    cluster.nodes[0].spawn().unwrap();
    cluster.nodes[2].wait_ready().unwrap();
    assert_eq!(cluster.nodes[2].get("/v1/kv/wipe/0").unwrap().text(), "value 0");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_with_a_nearly_full_disk_postpones_the_writes_of_peers() {
    let scratch = Scratch::new("cluster-full");
    let cluster = start_with_disks(Cluster::build(scratch.path()).nodes(3)).unwrap();
    cluster.request(0, "PUT", "/v1/kv/full/before", "written").unwrap();
    cluster.wait_converged().unwrap();
    let full = &cluster.nodes[2];
    let is_full = || full.metric("meridian_disk_full").unwrap() == 1;
    assert!(!is_full(), "the disk has space: {}", full.log());

    let disk = fill_disk(full, 200 << 20).unwrap();
    cluster.request(0, "DELETE", "/v1/kv/full/before", "").unwrap();
    wait_until(|| full.get("/v1/kv/full/before").unwrap().status == 404, || full.log());
    for key in 0..300 {
        cluster.request(key % 2, "PUT", &format!("/v1/kv/full/{key}"), &format!("value {key}")).unwrap();
    }
    // Deltas, announcements and pulls take less time.
    thread::park_timeout(Duration::from_secs(2));
    let members = full.get("/v1/cluster").unwrap().text();
    assert_eq!(members.matches("\"connected\"").count(), 2, "the node is connected: {members}");
    assert_eq!(full.request("PUT", "/v1/kv/full/own", &[], b"v").unwrap().status, 507);
    let listed = full.get("/v1/kv/full").unwrap().text();
    assert!(!listed.contains("299"), "{listed}");
    assert_eq!(reads(&cluster, "/v1/kv/full/299")[..2], ["value 299"; 2], "the others accept writes");
    let seen = cluster.nodes[0].get("/v1/cluster/convergence").unwrap();
    assert_eq!(seen.field("converged"), "false", "the full node has not converged: {}", seen.text());

    disk.heal().unwrap();
    wait_until(|| !is_full(), || full.log());
    cluster.wait_converged().unwrap();
    for key in 0..300 {
        assert_eq!(full.get(&format!("/v1/kv/full/{key}")).unwrap().text(), format!("value {key}"));
    }
    assert_eq!(full.get("/v1/kv/full/before").unwrap().status, 404);
    assert_eq!(full.request("PUT", "/v1/kv/full/own", &[], b"v").unwrap().status, 204);
}

#[test]
fn a_node_that_is_still_fetching_says_how_much_it_has() {
    let scratch = Scratch::new("cluster-fetching");
    let mut cluster = Cluster::build(scratch.path()).nodes(2).links(1).start().unwrap();
    narrow_links(&mut cluster, Some(1)).unwrap();
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let value: Vec<u8> = (0..256 << 10).map(|_| random.random()).collect();
    for key in 0..160 {
        assert_eq!(first.request("PUT", &format!("/v1/kv/b/{key}"), &[], &value).unwrap().status, 204);
    }
    std::fs::remove_dir_all(second.data()).unwrap();
    second.restart_unready().unwrap();
    let answer = || second.get("/readyz").unwrap().text();
    let kib = || answer().split_once("data, and has ")?.1.split_once(" KiB")?.0.parse::<u64>().ok();
    wait_until(|| kib().is_some_and(|kib| (512..40 << 10).contains(&kib)), answer);
}

#[test]
fn an_empty_node_is_not_ready_before_it_reaches_a_peer() {
    let scratch = Scratch::new("cluster-wait");
    let mut cluster = Cluster::build(scratch.path()).nodes(2).prepare().unwrap();
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    second.join(first);
    second.restart_unready().unwrap();
    let answer = second.get("/readyz").unwrap();
    assert_eq!((answer.status, answer.field("code")), (503, "not_ready".to_string()), "{}", answer.text());
    let refused = second.request("PUT", "/v1/kv/b/k", &[], b"v").unwrap();
    assert_eq!((refused.status, refused.field("outcome")), (503, "not_applied".to_string()));
    assert_eq!(
        refused.header("x-content-type-options"),
        Some("nosniff"),
        "refusals have the security headers too"
    );
    let failed = || -> u64 {
        let load = second.get("/v1/cluster/load").unwrap().json();
        load["points"].as_array().unwrap().iter().map(|point| point["failed"].as_u64().unwrap()).sum()
    };
    wait_until(|| failed() > 0, || "no request has failed".into());
    assert_eq!(failed(), 1, "the write has failed, and the probe has not");
    let pop = second.request("POST", "/v1/kv/b/list", &[], br#"{"op":"pop"}"#).unwrap();
    assert_eq!(pop.field("code"), "not_ready");
    let seen = second.get("/v1/cluster/convergence").unwrap();
    assert_eq!(seen.field("converged"), "false", "the node is connected to no peer: {}", seen.text());
    let seen = second.get("/v1/cluster").unwrap();
    assert!(seen.text().contains("n2 answers no requests for keys: "), "{}", seen.text());
    assert_eq!(second.get("/healthz").unwrap().status, 200);
    first.restart().unwrap();
    second.wait_ready().unwrap();
    assert_eq!(second.request("PUT", "/v1/kv/b/k", &[], b"v").unwrap().status, 204);
}

#[test]
fn a_second_process_with_the_same_name_exits_with_an_error() {
    let scratch = Scratch::new("cluster-twin");
    let mut cluster = Cluster::start(scratch.path(), 2).unwrap();
    let mut twin = Cluster::build(&scratch.path().join("twin")).prepare_node("n2", &[]).unwrap();
    twin.set_env("XDG_DATA_HOME", scratch.path().join("home"));
    twin.join(&cluster.nodes[0]);
    let (status, said) = twin.refuses_to_start().unwrap();
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("another process with the name \"n2\""), "{said}");
    cluster.wait_converged().unwrap();
    assert_eq!(cluster.nodes[1].terminate().unwrap().code(), Some(0));
}

#[test]
fn foreign_nodes_and_invalid_packets_are_refused() {
    let scratch = Scratch::new("cluster-strangers");
    let cluster = Cluster::start(scratch.path(), 2).unwrap();
    // The node has a certificate of another cluster.
    let mut foreign = Cluster::build(&scratch.path().join("other")).prepare_node("n3", &[]).unwrap();
    foreign.join(&cluster.nodes[0]);
    foreign.restart_unready().unwrap();
    let socket = UdpSocket::bind(ports::unused().unwrap()).unwrap();
    for round in 0..200_u32 {
        let bytes: Vec<u8> = (0..1200_u32).map(|place| (place * 31 + round * 17) as u8).collect();
        socket.send_to(&bytes[..1 + (round as usize * 7) % 1199], cluster.nodes[0].peer()).unwrap();
        let mut initial = bytes;
        // The first bytes of an Initial packet of QUIC version 1.
        initial[..6].copy_from_slice(&[0xc3, 0, 0, 0, 1, 8]);
        socket.send_to(&initial, cluster.nodes[0].peer()).unwrap();
    }
    cluster.nodes[0].wait_for_metric("meridian_peers_refused_total", |count| count > 0);
    let members = cluster.nodes[0].get("/v1/cluster").unwrap().text();
    assert!(!members.contains("n3"), "{members}");
    assert_eq!(
        foreign.get("/readyz").unwrap().status,
        503,
        "the node is connected to no peer of its cluster"
    );
    cluster.request(0, "PUT", "/v1/kv/b/k", "still here").unwrap();
    cluster.wait_converged().unwrap();
    assert_eq!(reads(&cluster, "/v1/kv/b/k"), ["still here"; 2]);
}

#[test]
fn nodes_with_certificates_of_one_authority_form_a_cluster() {
    let scratch = Scratch::new("cluster-tls");
    let authority = scratch.path().join("authority");
    let tls = |words: &str| Program::meridian().arg("tls").words(words).arg("--dir").arg(&authority).run();
    tls("init").unwrap();
    let mut cluster = Cluster::build(scratch.path()).nodes(2).prepare().unwrap();
    for node in &mut cluster.nodes {
        tls(&format!("issue {}", node.name())).unwrap();
        node.add_option("--tls-dir", &authority.join(node.name()).display().to_string());
        // The nodes have different home directories, so only the certificates connect them.
        node.set_env("XDG_DATA_HOME", node.data().with_file_name("home"));
    }
    cluster.start_nodes().unwrap();
    cluster.request(0, "PUT", "/v1/kv/b/k", "v").unwrap();
    cluster.wait_converged().unwrap();
    assert_eq!(reads(&cluster, "/v1/kv/b/k"), ["v"; 2]);
    // The data still belongs to the cluster.
    cluster.nodes[0].terminate().unwrap();
    cluster.nodes[0].remove_option("--tls-dir");
    let (status, said) = cluster.nodes[0].refuses_to_start().unwrap();
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("belongs to cluster"), "{said}");
}

//! A gateway in front of data nodes that are killed.

use meridian_harness::http::{Answer, Client};
use meridian_harness::{Cluster, Scratch, wait_until};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// A value that is found in the files of each node that stores it.
const MARK: &str = "kX7w-Qz4m-Tb9r-Vp2d";

/// The requests of a client, and the outcomes of its increments.
#[derive(Debug, Default)]
struct Counts {
    requests: u64,
    acknowledged: u64,
    unknown: u64,
    /// Set members whose addition was acknowledged.
    members: Vec<String>,
}

/// Sends at least 1,000 requests, and goes on until `is_over`.
///
/// # Panics
/// If a request fails that can be repeated, or an error does not state its outcome.
fn send_requests(address: SocketAddr, is_over: impl Fn() -> bool) -> Counts {
    let mut client = Client::connect(address).expect("a connection");
    let mut counts = Counts::default();
    let mut send = |method: &str, path: &str, body: &str| -> Answer {
        counts.requests += 1;
        let target = if path.starts_with('/') { path.into() } else { format!("/v1/kv/t/{path}") };
        client.request(method, &target, &[], body.as_bytes()).expect("the node answers")
    };
    // A request that was not applied could be sent to another node, so the client hears of none.
    let is_applied = |answer: &Answer| match (answer.status, &answer.field("outcome")[..]) {
        (200, _) => true,
        (504, "unknown") => false,
        _ => panic!("{answer:?}"),
    };
    for number in (0..).take_while(|number| *number < 200 || !is_over()) {
        let key = format!("k{}", number % 20);
        let put = send("PUT", &key, &number.to_string());
        assert_eq!(put.status, 204, "{}", put.text());
        let read = send("GET", &key, "");
        // Another node may have answered, which does not have the value yet.
        assert!([200, 404].contains(&read.status), "{}", read.text());
        let deleted = send("DELETE", &key, "");
        assert_eq!(deleted.status, 204, "{}", deleted.text());
        let batch = format!(
            "{{\"bucket\":\"t\",\"key\":{key:?},\"put\":1}},{{\"bucket\":\"t\",\"key\":{key:?},\"delete\":true}}"
        );
        let batch = send("POST", "/v1/batch", &format!("{{\"ops\":[{batch}]}}"));
        assert_eq!(batch.text(), r#"{"results":[{"status":204},{"status":204}]}"#);
        let member = number.to_string();
        if is_applied(&send("POST", "set", &format!("{{\"op\":\"add\",\"members\":[{member:?}]}}"))) {
            counts.members.push(member);
        }
        if is_applied(&send("POST", "counter", "{\"op\":\"increment\"}")) {
            counts.acknowledged += 1;
        } else {
            counts.unknown += 1;
        }
    }
    counts
}

/// Kills each data node twice, and starts it again. Each failure ends before the next one begins.
fn kill_in_turn(cluster: &mut Cluster) {
    for round in 0..6 {
        cluster.nodes[round % 3].kill().expect("the node is killed");
        thread::park_timeout(Duration::from_millis(300));
        cluster.nodes[round % 3].restart().expect("the node starts");
        cluster.nodes[3].wait_connected(3).expect("the gateway connects");
        thread::park_timeout(Duration::from_millis(300));
    }
}

/// Returns true if a file in a directory contains [`MARK`].
fn has_mark(directory: &Path) -> bool {
    fs::read_dir(directory).expect("a directory").any(|entry| {
        let path = entry.expect("a directory").path();
        // The database may delete a file meanwhile.
        let bytes = || fs::read(&path).unwrap_or_default();
        if path.is_dir() {
            has_mark(&path)
        } else {
            bytes().windows(MARK.len()).any(|found| found == MARK.as_bytes())
        }
    })
}

#[test]
fn a_gateway_answers_while_the_data_nodes_are_killed_in_turn() {
    let scratch = Scratch::new("gateway");
    let mut cluster = Cluster::build(scratch.path()).nodes(3).gateway("gateway").prepare().unwrap();
    let (status, said) = cluster.nodes[3].refuses_to_start().unwrap();
    assert!(status.code() == Some(1) && said.contains("--join"), "a gateway needs another node: {said}");
    cluster.start_nodes().unwrap();
    let address = cluster.nodes[3].address();

    let counts = thread::scope(|scope| {
        let killer = scope.spawn(|| kill_in_turn(&mut cluster));
        let counts = send_requests(address, || killer.is_finished());
        killer.join().unwrap();
        counts
    });
    cluster.wait_converged().unwrap();
    let counter: u64 = cluster.request(3, "GET", "/v1/kv/t/counter", "").unwrap().text().parse().unwrap();
    let Counts { requests, acknowledged, unknown, members } = counts;
    println!(
        "{requests} requests; {acknowledged} increments acknowledged, {unknown} unknown, {counter} read"
    );
    assert!((acknowledged..=acknowledged + unknown).contains(&counter));
    let set = cluster.request(3, "GET", "/v1/kv/t/set", "").unwrap().json();
    let set: Vec<&str> = set.as_array().unwrap().iter().filter_map(|member| member.as_str()).collect();
    assert!(
        members.iter().all(|member| set.contains(&&member[..])),
        "a member is missing: {members:?}, {set:?}"
    );

    // The write-ahead log may cut one mark in two, and compression may replace the ends of a value.
    let put = cluster.request(3, "PUT", "/v1/kv/t/mark", &format!("<<<{MARK} {MARK}>>>")).unwrap();
    let served_by = put.header("meridian-served-by").unwrap();
    assert!(served_by.starts_with('n'), "a data node answers, not {served_by}");
    cluster.wait_converged().unwrap();
    let listed = cluster.request(3, "GET", "/v1/kv/t?values=true", "").unwrap().text();
    assert!(listed.contains(MARK), "{listed}");
    assert!(cluster.nodes[0].get("/v1/kv/t/mark").unwrap().text().contains(MARK));
    // A flush may move the value to a file that was not listed.
    wait_until(|| has_mark(&cluster.nodes[0].data()), || "no file of a data node has the value".into());
    assert!(!has_mark(&cluster.nodes[3].data()), "the gateway has stored the value");

    // A gateway that is gone for good is removed like any other member.
    cluster.nodes[3].kill().unwrap();
    let converged = || cluster.nodes[0].get("/v1/cluster/convergence").unwrap().field("converged");
    assert_eq!(converged(), "false");
    cluster.nodes[0].command("members/gateway/remove").expect("the cluster accepts it");
    assert_eq!(converged(), "true");
}

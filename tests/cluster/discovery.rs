//! Nodes find each other by names, and refuse a copy of a node that runs.

use meridian_harness::{Cluster, NodeProcess, Program, Scratch, copy_directory, ports, wait_until};
use serde_json::Value;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Prepares a node that joins the name `all`, and looks names up in its own directory.
fn prepare(directory: &Path, number: usize) -> NodeProcess {
    let name = format!("n{number}");
    let names = format!("--fault-names={}", directory.join(&name).display());
    let options = ["--faults", "--shards=4", "--join=all:7481", &names];
    Cluster::build(directory).prepare_node(&name, &options).expect("free ports")
}

/// Sets the addresses that a node gets for a host.
fn set_name(at: &NodeProcess, host: &str, nodes: &[NodeProcess]) {
    let addresses: Vec<String> = nodes.iter().map(|node| node.peer().to_string()).collect();
    fs::write(at.data().with_file_name(host), addresses.join("\n")).expect("the file is written");
}

fn form_one_cluster(nodes: &[NodeProcess]) {
    let is_whole = |status: &Value| {
        status["healthy"] == true && status.to_string().matches("\"connected\"").count() == nodes.len() - 1
    };
    nodes.iter().for_each(|node| drop(node.wait_status(is_whole).expect("the nodes meet")));
}

#[test]
fn six_nodes_behind_one_name_become_one_cluster() {
    for _ in 0..std::env::var("MERIDIAN_FOUNDINGS").map_or(3, |count| count.parse().unwrap()) {
        let scratch = Scratch::new("one-name");
        let mut nodes: Vec<_> = (1..=6).map(|number| prepare(scratch.path(), number)).collect();
        nodes.iter().for_each(|node| set_name(node, "all", &nodes));
        nodes.iter_mut().for_each(|node| node.spawn().unwrap());
        nodes.iter_mut().for_each(|node| node.wait_ready().unwrap());
        form_one_cluster(&nodes);
    }
}

#[test]
fn nodes_follow_a_name_that_changes_and_outlast_a_mute_name_server() {
    let scratch = Scratch::new("name-server");
    let mut nodes: Vec<_> = (1..=2).map(|number| prepare(scratch.path(), number)).collect();
    for node in &mut nodes {
        set_name(node, "all", std::slice::from_ref(node));
        // A lookup of this name never ends.
        Program::new("mkfifo").arg(node.data().with_file_name("mute")).run().unwrap();
        node.add_option("--advertise", &format!("mute:{}", node.peer().port()));
        node.restart_unready().unwrap();
    }
    set_name(&nodes[0], "all", &nodes);
    form_one_cluster(&nodes);

    // Only n2 can dial now, which has never got an answer with the address of n1.
    set_name(&nodes[0], "all", &nodes[..1]);
    nodes[0].terminate().unwrap();
    nodes[1].wait_for_log("the DNS lookup failed");
    nodes[0].restart().unwrap();
    form_one_cluster(&nodes);

    nodes[0].terminate().unwrap();
    assert!(nodes[1].terminate().unwrap().success());
    let log = nodes[1].log();
    assert!(!log.split_once("SIGTERM").unwrap().1.contains("cannot connect"), "{log}");
}

#[test]
fn timed_a_copy_of_a_running_node_acknowledges_no_write() {
    let scratch = Scratch::new("clone");
    let mut cluster = Cluster::start_with(scratch.path(), 2, &["--shards=4"]).unwrap();
    cluster.request(1, "PUT", "/v1/kv/t/k", "original").unwrap();
    let mut copy = Cluster::build(&scratch.path().join("copy"))
        .env("XDG_DATA_HOME", scratch.path().join("home"))
        .prepare_node("n2", &["--shards=4"])
        .unwrap();
    cluster.nodes[1].terminate().unwrap();
    copy_directory(&cluster.nodes[1].data(), &copy.data()).unwrap();
    cluster.nodes[1].restart().unwrap();
    cluster.wait_converged().unwrap();

    copy.spawn().unwrap();
    // The first request waits at the port until the node serves.
    wait_until(|| copy.client().is_ok(), || copy.log());
    for (method, path) in [("PUT", "/v1/kv/t/k"), ("GET", "/v1/kv/t/k"), ("GET", "/readyz")] {
        let answer = copy.request(method, path, &[], b"").unwrap();
        assert!(answer.status == 503 && answer.text().contains("another process"), "{}", answer.text());
    }
    // Without the original, the node has merely moved.
    cluster.nodes[1].terminate().unwrap();
    copy.wait_ready().unwrap();
    assert_eq!(copy.get("/v1/kv/t/k").unwrap().text(), "original");
}

/// Passes datagrams between a client and a node, but none of the client's first attempt to connect.
/// Returns the time of the node's first answer.
fn relay_later_attempts(socket: &UdpSocket, node: SocketAddr, is_done: &AtomicBool) -> Option<Instant> {
    socket.set_read_timeout(Some(Duration::from_millis(100))).expect("the time is valid");
    let (mut buffer, mut client, mut first, mut answered) = ([0; 2_048], node, None, None);
    while !is_done.load(Ordering::Relaxed) {
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        if from == node {
            answered.get_or_insert_with(Instant::now);
        } else {
            client = from;
            // Until it is answered, an attempt keeps the connection id at this place (RFC 9000).
            let id = buffer[6..14].to_vec();
            if *first.get_or_insert_with(|| id.clone()) == id {
                continue;
            }
        }
        socket.send_to(&buffer[..length], if from == node { client } else { node }).expect("loopback works");
    }
    answered
}

#[test]
fn an_attempt_that_a_later_one_has_overtaken_reports_no_timeout() {
    let scratch = Scratch::new("overtaken");
    let lossy = UdpSocket::bind(ports::unused().unwrap()).unwrap();
    let address = lossy.local_addr().unwrap();
    let [mut first, mut joining] = [("n1", "advertise"), ("n2", "join")].map(|(name, option)| {
        let options = ["--shards=4", &format!("--{option}={address}")];
        Cluster::build(scratch.path()).prepare_node(name, &options).unwrap()
    });
    first.restart().unwrap();
    let is_done = Arc::new(AtomicBool::new(false));
    let (peer, ends) = (first.peer(), is_done.clone());
    let relay = thread::spawn(move || relay_later_attempts(&lossy, peer, &ends));
    joining.restart().unwrap();
    first.terminate().unwrap();
    joining.wait_for_log("cannot connect to another node");
    let warned = Instant::now();
    is_done.store(true, Ordering::Relaxed);
    // Only an attempt that has begun after the connection may warn, and it waits for 3 s.
    assert!(warned - relay.join().unwrap().unwrap() >= Duration::from_secs(3), "{}", joining.log());
}

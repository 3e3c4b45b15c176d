//! Members that are lost, removed and return.

use meridian_tests::cluster::Cluster;
use meridian_tests::http::{Answer, Client};
use meridian_tests::process::{NodeProcess, Scratch, binary, wait_until};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// Maximum time for a condition.
const PATIENCE: Duration = Duration::from_secs(20);
/// Number of writes that only the lost node has.
const OWN_WRITES: usize = 1_000;
/// Maximum time until there is a new leader.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum time until a change of the members is refused.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);
/// Number of times that the leader is killed. The variable `MERIDIAN_LEADER_KILLS` sets another
/// one.
const LEADER_KILLS: usize = 4;

/// Sends an operator's command to a node.
fn command(node: &NodeProcess, path: &str) -> Answer {
    node.administer(path).expect("the node answers")
}

/// Waits until a node knows that all nodes are in one cluster, and that it has all its voters.
fn wait_for_one_cluster(node: &NodeProcess, members: usize) {
    let seen = || node.get("/v1/cluster").expect("the node answers");
    let voters = if members < 3 { 1 } else { members };
    let is_one = || {
        let view = seen();
        let is_complete = view.json()["epoch"].as_u64() >= Some(members as u64);
        let count = |text| view.text().matches(text).count();
        is_complete && count("\"name\"") == members && count("\"voter\":true") == voters
    };
    wait_until(PATIENCE, is_one, || seen().text());
}

fn wait_for(node: &NodeProcess, path: &str, expected: &str) {
    let seen = || node.get(path).expect("the node answers").text();
    wait_until(PATIENCE, || seen().contains(expected), || format!("{path}: {} {}", seen(), node.log()));
}

#[test]
fn timed_a_removed_node_hands_over_what_only_it_had() {
    let scratch = Scratch::alone("members-removed");
    let mut cluster = Cluster::start_with(scratch.path(), 3, &["--log-keep-bytes=0"]).unwrap();
    wait_for_one_cluster(&cluster.nodes[0], 3);
    cluster.request(0, "PUT", "/v1/kv/t/deleted", "old").unwrap();
    cluster.wait_converged().unwrap();
    cluster.cut_off(2).unwrap();
    cluster.wait_alone(2).unwrap();
    cluster.request(0, "DELETE", "/v1/kv/t/deleted", "").unwrap();
    cluster.request(0, "PUT", "/v1/kv/t/kept", "for n3").unwrap();
    for number in 0..OWN_WRITES {
        cluster.request(2, "PUT", &format!("/v1/kv/t/own{number}"), "only here").unwrap();
    }
    cluster.nodes[2].kill().unwrap();
    let log_bytes = |node: &NodeProcess| node.metric("meridian_log_bytes").unwrap();
    wait_until(PATIENCE, || log_bytes(&cluster.nodes[1]) > 0, || "no log is kept".into());

    let refused = cluster.nodes[0].request("POST", "/v1/cluster/members/n3/remove", &[], b"").unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (401, "unauthorized"));
    let token =
        format!("Bearer {}", fs::read_to_string(cluster.nodes[0].data().join("admin.token")).unwrap());
    let (path, headers) = ("/v1/cluster/members/n3/remove", [("authorization", &token[..])]);
    let refused = cluster.nodes[0].request("POST", path, &headers, br#"{"dry_run":true}"#).unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (400, "body_invalid"), "it must not be ignored");
    let planned = command(&cluster.nodes[0], "members/n3/remove?dry_run=true");
    assert!(planned.text().contains("n1, n2"), "{}", planned.text());
    let data = cluster.nodes[0].data();
    let mut remove = Command::new(binary());
    remove.args(["cluster", "remove", "n3", "--yes"]).env("MERIDIAN_DATA_DIR", &data);
    let removed = remove.output().unwrap();
    assert!(removed.status.success(), "{removed:?}");
    let began = Instant::now();
    for node in &cluster.nodes[..2] {
        wait_for(node, "/v1/cluster/convergence", "\"converged\":true");
        wait_until(PATIENCE, || log_bytes(node) == 0, || format!("{} bytes", log_bytes(node)));
        let members = || node.metric("meridian_members").unwrap();
        wait_until(PATIENCE, || members() == 2, || format!("{} members", members()));
    }
    println!("converged, and cut the logs, {:?} after the removal", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(10));

    cluster.nodes[2].restart().unwrap();
    for node in &cluster.nodes[..2] {
        let keys = || node.get("/v1/kv/t?prefix=own&limit=1000").unwrap().text().matches("own").count();
        wait_until(PATIENCE, || keys() == OWN_WRITES, || format!("{} keys", keys()));
        assert_eq!(node.get("/v1/kv/t/deleted").unwrap().status, 404);
    }
    // The removed node knows that the others have everything, and passes requests on.
    let unconfirmed = || cluster.nodes[2].metric("meridian_unconfirmed_deltas").unwrap();
    wait_until(PATIENCE, || unconfirmed() == 0, || format!("{} writes only on n3", unconfirmed()));
    wait_for(&cluster.nodes[2], "/v1/cluster", "\"removed\"");
    let answer = cluster.nodes[2].get("/v1/kv/t/own0").unwrap();
    let served_by = answer.header("meridian-served-by").unwrap_or_default();
    assert!(answer.text() == "only here" && !served_by.starts_with("n3"), "{served_by}: {}", answer.text());

    assert_eq!(command(&cluster.nodes[0], "members/n3/add").status, 200);
    cluster.wait_converged().unwrap();
    assert_eq!(cluster.nodes[2].get("/v1/kv/t/deleted").unwrap().status, 404);
}

#[test]
fn timed_either_of_two_sites_can_be_lost() {
    let scratch = Scratch::alone("members-sites");
    let mut cluster = Cluster::start(scratch.path(), 2).unwrap();
    wait_for_one_cluster(&cluster.nodes[0], 2);
    let view = cluster.nodes[0].get("/v1/cluster").unwrap().json();
    let voter = view["members"].as_array().unwrap().iter().position(|member| member["voter"] == true);
    let lost = voter.expect("one of two members is the voter");
    let left = 1 - lost;
    let name = cluster.nodes[lost].name().to_owned();
    cluster.nodes[lost].kill().unwrap();

    // Reads and writes need nobody's help. Membership needs one command.
    cluster.request(left, "PUT", "/v1/kv/t/k", "from the other site").unwrap();
    let remove = format!("members/{name}/remove");
    let began = Instant::now();
    let refused = command(&cluster.nodes[left], &remove);
    assert!(refused.status == 409 && refused.text().contains("recover"), "{}", refused.text());
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    // The loss is noticed after a few seconds.
    let planned = || command(&cluster.nodes[left], "recover?dry_run=true").text();
    wait_until(PATIENCE, || planned().contains(&format!("Unreachable: {name}")), planned);
    assert_eq!(command(&cluster.nodes[left], &remove).status, 409, "a preview changes nothing");
    let recover = || command(&cluster.nodes[left], "recover");
    wait_until(PATIENCE, || recover().status == 200, || recover().text());
    let removed = command(&cluster.nodes[left], &remove);
    assert_eq!(removed.status, 200, "{}", removed.text());
    wait_for(&cluster.nodes[left], "/v1/cluster/convergence", "\"converged\":true");

    cluster.nodes[lost].restart().unwrap();
    wait_for(&cluster.nodes[lost], "/v1/kv/t/k", "from the other site");
    assert_eq!(command(&cluster.nodes[left], &format!("members/{name}/add")).status, 200);
    cluster.wait_converged().unwrap();

    // The only voter can leave while it runs: the other member becomes one first.
    let remove = format!("members/{}/remove", cluster.nodes[left].name());
    let removed = || command(&cluster.nodes[lost], &remove);
    wait_until(PATIENCE, || removed().status == 200, || removed().text());
}

/// State that the clients of all nodes share.
#[derive(Default)]
struct Load {
    /// For each node, how often it was killed or started. Odd while it does not run.
    changes: [AtomicUsize; 5],
    is_over: AtomicBool,
}

/// Sends writes and reads to a node until the load is over, and returns their number. Panics if a
/// request fails while the node runs.
fn send_requests(address: SocketAddr, node: usize, load: Arc<Load>) -> JoinHandle<usize> {
    let send = move || -> anyhow::Result<usize> {
        let mut client = Client::connect(address)?;
        let requests = [("PUT", 204), ("GET", 200)].repeat(10);
        for (method, status) in &requests {
            let answer = client.request(method, "/v1/kv/t/load", &[], b"value")?;
            anyhow::ensure!(answer.status == *status, "{method}: {}", answer.text());
        }
        Ok(requests.len())
    };
    thread::spawn(move || {
        let changes = || load.changes[node].load(Ordering::Relaxed);
        let mut requests = 0;
        while !load.is_over.load(Ordering::Relaxed) {
            let before = changes();
            match send() {
                Ok(sent) => requests += sent,
                Err(error) if before % 2 == 0 && changes() == before => panic!("{address}: {error:#}"),
                Err(_) => thread::park_timeout(Duration::from_millis(10)),
            }
        }
        requests
    })
}

/// Waits until one of the nodes leads the coordinator, and returns it. Asks a running node.
fn wait_for_leader(cluster: &Cluster, asked: usize) -> usize {
    let mut leader = None;
    let is_elected = || {
        let name = cluster.nodes[asked].get("/v1/cluster").expect("the node answers").field("coordinator");
        leader = cluster.nodes.iter().position(|node| node.name() == name);
        leader.is_some()
    };
    wait_until(PATIENCE, is_elected, || "there is no leader".into());
    leader.expect("it was found")
}

/// Kills the leader again and again. Returns the times until there was a new one, in ascending
/// order.
fn kill_leaders(cluster: &mut Cluster, load: &Load, kills: usize) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..kills {
        let lost = wait_for_leader(cluster, 0);
        load.changes[lost].fetch_add(1, Ordering::Relaxed);
        cluster.nodes[lost].kill().expect("the node is killed");
        let began = Instant::now();
        wait_for_leader(cluster, usize::from(lost == 0));
        times.push(began.elapsed());
        cluster.nodes[lost].restart().expect("the node starts");
        load.changes[lost].fetch_add(1, Ordering::Relaxed);
    }
    times.sort_unstable();
    times
}

#[test]
fn timed_no_request_fails_while_leaders_are_killed_and_voters_are_lost() {
    let scratch = Scratch::alone("members-leaders");
    let mut cluster = Cluster::start(scratch.path(), 5).unwrap();
    wait_for_one_cluster(&cluster.nodes[0], 5);
    let kills = env::var("MERIDIAN_LEADER_KILLS").map_or(LEADER_KILLS, |kills| kills.parse().unwrap());
    let load = Arc::new(Load::default());
    let addresses = cluster.nodes.iter().map(NodeProcess::address).enumerate();
    let clients = addresses.map(|(node, address)| send_requests(address, node, load.clone()));
    let clients: Vec<JoinHandle<usize>> = clients.collect();
    let times = kill_leaders(&mut cluster, &load, kills);
    println!("{kills} leaders killed; a new one after {times:?}");
    assert!(times[times.len() * 99 / 100] < ELECTION_TIME_MAX, "{times:?}");

    // One voter of five is left.
    for (node, changes) in cluster.nodes.iter_mut().zip(&load.changes).skip(1) {
        changes.fetch_add(1, Ordering::Relaxed);
        node.kill().unwrap();
    }
    let left = &cluster.nodes[0];
    let began = Instant::now();
    let refused = command(left, "members/n2/remove");
    assert_eq!((refused.status, &refused.field("code")[..]), (503, "no_coordinator"));
    assert!(began.elapsed() < REFUSAL_TIME_MAX, "{:?}", began.elapsed());
    let recover = || command(left, "recover");
    wait_until(PATIENCE, || recover().status == 200, || recover().text());
    assert_eq!(recover().field("effect"), "the cluster was recovered already");
    for name in ["n2", "n3", "n4", "n5"] {
        let removed = command(left, &format!("members/{name}/remove"));
        assert_eq!(removed.status, 200, "{}", removed.text());
    }
    wait_for(left, "/v1/cluster/convergence", "\"converged\":true");
    load.is_over.store(true, Ordering::Relaxed);
    let requests: Vec<usize> = clients.into_iter().map(|client| client.join().unwrap()).collect();
    println!("requests to each node: {requests:?}");
}

#[test]
fn a_recovery_makes_one_cluster_of_two() {
    let scratch = Scratch::new("members-rivals");
    let home = scratch.path().join("home");
    // A node of a cluster whose other member was removed.
    let start = |[own, other]: [&str; 2]| {
        let prepare =
            |name: &str| NodeProcess::prepare(name, &scratch.path().join(name), &home, &[]).unwrap();
        let nodes = vec![prepare(own), prepare(other)];
        let addresses: Vec<SocketAddr> = nodes.iter().map(NodeProcess::peer).collect();
        let mut cluster = Cluster::join(nodes, &addresses).unwrap();
        wait_for_one_cluster(&cluster.nodes[0], 2);
        let removed = || command(&cluster.nodes[0], &format!("members/{other}/remove"));
        wait_until(PATIENCE, || removed().status == 200, || removed().text());
        cluster.nodes.swap_remove(0)
    };
    let [ours, mut theirs] = [["n1", "n2"], ["n3", "n4"]].map(start);
    theirs.terminate().unwrap();
    theirs.add_option("--join", &ours.peer().to_string());
    theirs.restart().unwrap();
    for node in [&ours, &theirs] {
        wait_for(node, "/v1/cluster", "\"other_cluster\"");
        wait_until(PATIENCE, || node.log().contains("meridian cluster recover"), || node.log());
    }
    let recovered = command(&ours, "recover");
    assert!(recovered.status == 200 && recovered.text().contains("n3"), "{}", recovered.text());
    let seen = || [&ours, &theirs].map(|node| node.get("/v1/cluster").unwrap());
    let is_one = || {
        let [ours, theirs] = seen();
        ours.field("epoch") == theirs.field("epoch") && !ours.text().contains("other_cluster")
    };
    wait_until(PATIENCE, is_one, || format!("{:?}", seen().map(|answer| answer.text())));
    // Only the other cluster knew that n4 is gone.
    assert_eq!(command(&ours, "members/n4/remove").status, 200);
    wait_for(&theirs, "/v1/cluster/convergence", "\"converged\":true");
}

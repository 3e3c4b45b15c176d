//! Members that are lost, removed and return.

use meridian_harness::http::Client;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Program, Scratch, wait_until};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{env, thread};

/// Number of writes that only the lost node has.
const OWN_WRITES: usize = 1_000;
/// Maximum time until there is a new leader.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum time until a change of the members is refused.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);
/// Number of times that the leader is killed. The variable `MERIDIAN_LEADER_KILLS` sets another
/// one.
const LEADER_KILLS: usize = 4;

/// Starts nodes, and waits until the first one knows that all are in one cluster with all voters.
fn start(builder: ClusterBuilder) -> Cluster {
    let cluster = builder.faults().start().expect("the nodes start");
    let count = cluster.nodes.len();
    cluster.wait_voters(if count < 3 { 1 } else { count }, count as u64).expect("all voters");
    cluster
}

#[test]
fn timed_a_removed_node_hands_over_what_only_it_had() {
    let scratch = Scratch::new("members-removed");
    let mut cluster = start(Cluster::build(scratch.path()).nodes(3).options(&["--log-keep-bytes=0"]));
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
    cluster.nodes[1].wait_for_metric("meridian_log_bytes", |bytes| bytes > 0);

    let refused = cluster.nodes[0].request("POST", "/v1/cluster/members/n3/remove", &[], b"").unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (401, "unauthorized"));
    let path = "/v1/cluster/members/n3/remove";
    let refused = cluster.nodes[0].request_as_admin("POST", path, r#"{"dry_run":true}"#).unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (400, "body_invalid"), "it must not be ignored");
    let planned = cluster.nodes[0].administer("members/n3/remove?dry_run=true").unwrap();
    assert!(planned.text().contains("n1, n2"), "{}", planned.text());
    let remove = Program::meridian().words("cluster remove n3 --yes");
    remove.env("MERIDIAN_DATA_DIR", cluster.nodes[0].data()).run().unwrap();
    let began = Instant::now();
    for node in &cluster.nodes[..2] {
        node.wait_for("/v1/cluster/convergence", "\"converged\":true");
        node.wait_for_metric("meridian_log_bytes", |bytes| bytes == 0);
        node.wait_for_metric("meridian_members", |members| members == 2);
    }
    println!("converged, and cut the logs, {:?} after the removal", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(10));

    cluster.nodes[2].restart().unwrap();
    for node in &cluster.nodes[..2] {
        let keys = || node.get("/v1/kv/t?prefix=own&limit=1000").unwrap().text().matches("own").count();
        wait_until(|| keys() == OWN_WRITES, || format!("{} keys", keys()));
        assert_eq!(node.get("/v1/kv/t/deleted").unwrap().status, 404);
    }
    // The removed node knows that the others have everything, and passes requests on.
    cluster.nodes[2].wait_for_metric("meridian_unconfirmed_deltas", |deltas| deltas == 0);
    cluster.nodes[2].wait_for("/v1/cluster", "\"removed\"");
    let answer = cluster.nodes[2].get("/v1/kv/t/own0").unwrap();
    let served_by = answer.header("meridian-served-by").unwrap_or_default();
    assert!(answer.text() == "only here" && !served_by.starts_with("n3"), "{served_by}: {}", answer.text());

    assert_eq!(cluster.nodes[0].administer("members/n3/add").unwrap().status, 200);
    cluster.wait_converged().unwrap();
    assert_eq!(cluster.nodes[2].get("/v1/kv/t/deleted").unwrap().status, 404);
}

/// Starts two nodes, and kills the only voter. Returns its position.
fn lose_the_voter(scratch: &Scratch) -> (Cluster, usize) {
    let mut cluster = start(Cluster::build(scratch.path()).nodes(2));
    let view = cluster.nodes[0].status().expect("the node answers");
    let voter = view["members"].as_array().expect("a list").iter().position(|member| member["voter"] == true);
    let lost = voter.expect("one of two members is the voter");
    cluster.nodes[lost].kill().expect("the node runs");
    (cluster, lost)
}

#[test]
fn timed_a_removal_without_the_only_voter_is_refused_at_once() {
    let scratch = Scratch::new("members-refusal");
    let (cluster, lost) = lose_the_voter(&scratch);
    let began = Instant::now();
    let refused = cluster.nodes[1 - lost]
        .administer(&format!("members/{}/remove", cluster.nodes[lost].name()))
        .unwrap();
    assert!(refused.status == 409 && refused.text().contains("recover"), "{}", refused.text());
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
}

#[test]
fn either_of_two_sites_can_be_lost() {
    let scratch = Scratch::new("members-sites");
    let (mut cluster, lost) = lose_the_voter(&scratch);
    let left = 1 - lost;
    let name = cluster.nodes[lost].name().to_owned();

    // Reads and writes need nobody's help. Membership needs one command.
    cluster.request(left, "PUT", "/v1/kv/t/k", "from the other site").unwrap();
    let remove = format!("members/{name}/remove");
    // The loss is noticed after a few seconds.
    let planned = || cluster.nodes[left].administer("recover?dry_run=true").unwrap().text();
    wait_until(|| planned().contains(&format!("Unreachable: {name}")), planned);
    assert_eq!(cluster.nodes[left].administer(&remove).unwrap().status, 409, "a preview changes nothing");
    cluster.nodes[left].command("recover").unwrap();
    let removed = cluster.nodes[left].administer(&remove).unwrap();
    assert_eq!(removed.status, 200, "{}", removed.text());
    cluster.nodes[left].wait_for("/v1/cluster/convergence", "\"converged\":true");

    cluster.nodes[lost].restart().unwrap();
    cluster.nodes[lost].wait_for("/v1/kv/t/k", "from the other site");
    assert_eq!(cluster.nodes[left].administer(&format!("members/{name}/add")).unwrap().status, 200);
    cluster.wait_converged().unwrap();

    // The only voter can leave while it runs: the other member becomes one first.
    let remove = format!("members/{}/remove", cluster.nodes[left].name());
    cluster.nodes[lost].command(&remove).unwrap();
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

/// Returns the leader of the coordinator, as soon as a running node knows one.
fn leader(cluster: &Cluster, asked: usize) -> usize {
    let position =
        |status: &Value| cluster.nodes.iter().position(|node| status["coordinator"] == node.name());
    let status = cluster.nodes[asked].wait_status(|status| position(status).is_some());
    position(&status.expect("there is a leader")).expect("it was found")
}

/// Kills the leader again and again. Returns the times until there was a new one, in ascending
/// order.
fn kill_leaders(cluster: &mut Cluster, load: &Load, kills: usize) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..kills {
        let lost = leader(cluster, 0);
        load.changes[lost].fetch_add(1, Ordering::Relaxed);
        cluster.nodes[lost].kill().expect("the node is killed");
        let began = Instant::now();
        leader(cluster, usize::from(lost == 0));
        times.push(began.elapsed());
        cluster.nodes[lost].restart().expect("the node starts");
        load.changes[lost].fetch_add(1, Ordering::Relaxed);
    }
    times.sort_unstable();
    times
}

#[test]
fn timed_quiet_no_request_fails_while_leaders_are_killed_and_voters_are_lost() {
    let scratch = Scratch::alone("members-leaders");
    let mut cluster = start(Cluster::build(scratch.path()).nodes(5));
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
    let refused = left.administer("members/n2/remove").unwrap();
    assert_eq!((refused.status, &refused.field("code")[..]), (503, "no_coordinator"));
    assert!(began.elapsed() < REFUSAL_TIME_MAX, "{:?}", began.elapsed());
    left.command("recover").unwrap();
    assert_eq!(left.administer("recover").unwrap().field("effect"), "the cluster was recovered already");
    for name in ["n2", "n3", "n4", "n5"] {
        let planned = || left.administer(&format!("members/{name}/remove?dry_run=true")).unwrap().text();
        wait_until(|| planned().contains("if it still runs, stop it first"), planned);
        let removed = left.administer(&format!("members/{name}/remove")).unwrap();
        assert_eq!(removed.status, 200, "{}", removed.text());
    }
    left.wait_for("/v1/cluster/convergence", "\"converged\":true");
    load.is_over.store(true, Ordering::Relaxed);
    let requests: Vec<usize> = clients.into_iter().map(|client| client.join().unwrap()).collect();
    assert!(requests.iter().all(|count| *count > 0), "requests to each node: {requests:?}");
}

#[test]
fn a_recovery_makes_one_cluster_of_two() {
    let scratch = Scratch::new("members-rivals");
    // A node of a cluster whose other member was removed.
    let survivor = |[own, other]: [&str; 2]| {
        let mut cluster = start(Cluster::build(scratch.path()).node(own, &[]).node(other, &[]));
        cluster.nodes[0].command(&format!("members/{other}/remove")).unwrap();
        cluster.nodes.swap_remove(0)
    };
    let [ours, mut theirs] = [["n1", "n2"], ["n3", "n4"]].map(survivor);
    theirs.terminate().unwrap();
    theirs.join(&ours);
    theirs.restart().unwrap();
    for node in [&ours, &theirs] {
        node.wait_for("/v1/cluster", "\"other_cluster\"");
        node.wait_for_log("meridian cluster recover");
    }
    let recovered = ours.administer("recover").unwrap();
    assert!(recovered.status == 200 && recovered.text().contains("n3"), "{}", recovered.text());
    let seen = || [&ours, &theirs].map(|node| node.get("/v1/cluster").unwrap());
    let is_one = || {
        let [ours, theirs] = seen();
        ours.field("epoch") == theirs.field("epoch") && !ours.text().contains("other_cluster")
    };
    wait_until(is_one, || format!("{:?}", seen().map(|answer| answer.text())));
    // Only the other cluster knew that n4 is gone.
    assert_eq!(ours.administer("members/n4/remove").unwrap().status, 200);
    theirs.wait_for("/v1/cluster/convergence", "\"converged\":true");
}

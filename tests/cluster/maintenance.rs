//! Planned work, narrow links, slow disks and single cut links go unnoticed, and lose nothing.

use anyhow::{Context as _, Result};
use meridian_chaos::drill::{self, DrillOptions};
use meridian_harness::conditions::{self, SLOW_SYNC, Size};
use meridian_harness::http::Client;
use meridian_harness::strong::wait_leader;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Scratch, eventually, members, wait_until};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

const KEY: &str = "/v1/kv/strong.b/k?timeout=60s";
/// Three megabytes, which take three seconds on a narrow link.
const LARGE: Size<'_> = Size::Values { count: 3, bytes: 1_000_000 };

fn three_nodes(scratch: &Scratch) -> ClusterBuilder {
    Cluster::build(scratch.path()).nodes(3).faults().options(&["--shards=8"])
}

/// Enables strong keys, and returns the leader.
fn enable(cluster: &Cluster) -> Result<usize> {
    cluster.enable_strong()?;
    cluster.wait_healthy()?;
    wait_leader(cluster)
}

fn received_mb(node: &NodeProcess) -> Result<u64> {
    Ok(node.metric("meridian_peer_bytes_received_total")? / 1_000_000)
}

#[test]
fn timed_quiet_the_short_drill_passes() -> Result<()> {
    let options = DrillOptions { seed: 1, narrow: false, short: true };
    let report =
        drill::run(Scratch::alone("maintenance-drill").path(), options, |step| println!("{step:?}"))?;
    assert!(report.violations.is_empty(), "{}: {:#?}\n{}", options.command(), report.violations, report.logs);
    assert_eq!(report.steps.len(), 4);
    Ok(())
}

#[test]
fn disks_that_are_replaced_after_readyz_keep_the_strong_keys() -> Result<()> {
    let scratch = Scratch::new("maintenance-disks");
    let mut cluster = three_nodes(&scratch).links(0).start()?;
    enable(&cluster)?;
    conditions::enlarge(&cluster.nodes[0], "strong.b", LARGE)?;
    conditions::narrow_links(&mut cluster, None)?;
    conditions::replace_disks(&mut cluster)?;
    assert_eq!(received_mb(&cluster.nodes[2])?, 3, "the copy crosses the link once");
    cluster.nodes[0].kill()?;
    for key in 0..3 {
        let read = cluster.request(2, "GET", &format!("/v1/kv/strong.b/{key}?timeout=60s"), "")?;
        assert_eq!(read.body.len(), 1_000_000);
    }
    Ok(())
}

#[test]
fn a_node_hands_its_writes_over_and_is_ready_only_with_those_that_it_has_missed() -> Result<()> {
    let scratch = Scratch::new("maintenance-writes");
    let mut cluster = three_nodes(&scratch).links(0).start()?;
    cluster.request(0, "PUT", "/v1/kv/t/session?consistency=all&timeout=60s", "open")?;
    conditions::narrow_links(&mut cluster, Some(2))?;
    conditions::enlarge(&cluster.nodes[0], "t", Size::Values { count: 20, bytes: 100_000 })?;
    cluster.request(0, "DELETE", "/v1/kv/t/session", "")?;
    assert!(cluster.nodes[0].terminate()?.success());
    cluster.nodes[2].restart()?;
    for node in &cluster.nodes[1..] {
        let session = node.get("/v1/kv/t/session")?.status;
        let keys = node.get("/v1/kv/t")?.json()["keys"].as_array().map(Vec::len);
        assert_eq!((session, keys), (404, Some(20)), "{} is ready without some writes", node.name());
    }

    cluster.cut_off(2)?;
    cluster.wait_alone(2)?;
    cluster.request(2, "PUT", "/v1/kv/t/alone", "v")?;
    assert_eq!(cluster.nodes[2].get("/readyz")?.status, 200, "a node with its data stays ready");
    cluster.nodes[2].wait_for_metric("meridian_unconfirmed_deltas", |count| count > 0);
    assert!(cluster.nodes[2].terminate()?.success());
    assert!(cluster.nodes[2].log().contains("no other node has confirmed some changes"));
    Ok(())
}

#[test]
fn timed_no_strong_write_fails_while_leaders_are_restarted() -> Result<()> {
    let scratch = Scratch::new("maintenance-handover");
    let mut cluster = three_nodes(&scratch).start()?;
    enable(&cluster)?;
    for _ in 0..3 {
        let leader = wait_leader(&cluster)?;
        let other = cluster.nodes[(leader + 1) % 3].address();
        let (running, stopped) = mpsc::channel::<()>();
        cluster.request(leader, "PUT", KEY, "v")?;
        // These writes have no idempotency key, and the default timeout.
        let client = thread::spawn(move || -> Result<()> {
            let mut client = Client::connect(other)?;
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                let answer = client.request("PUT", "/v1/kv/strong.b/k", &[], b"v")?;
                assert_eq!(answer.status, 204, "{}", answer.text());
            }
            Ok(())
        });
        assert!(cluster.nodes[leader].terminate()?.success());
        cluster.nodes[leader].restart()?;
        drop(running);
        client.join().expect("no write fails")?;
    }
    Ok(())
}

#[test]
fn a_large_write_crosses_a_narrow_link_once_while_a_voter_is_away() -> Result<()> {
    let scratch = Scratch::new("maintenance-narrow");
    let mut cluster = three_nodes(&scratch).links(0).start()?;
    let leader = enable(&cluster)?;
    let [away, other] = [(leader + 1) % 3, (leader + 2) % 3];
    conditions::narrow_links(&mut cluster, Some(away))?;
    conditions::enlarge(&cluster.nodes[leader], "strong.b", LARGE)?;
    cluster.request(other, "PUT", KEY, "after")?;
    assert_eq!(received_mb(&cluster.nodes[other])?, 3);

    let [away, other] = [away, other].map(|at| cluster.nodes[at].name());
    let refusal = cluster.nodes[leader].administer(&format!("members/{other}/remove"))?.text();
    assert!(
        refusal.contains(&format!("no majority of the voters running. First start or remove {away}")),
        "{refusal}"
    );
    cluster.nodes[leader].command(&format!("members/{away}/remove"))?;
    let status = cluster.nodes[leader].wait_status(|status| {
        status["healthy"] == true && status["warnings"].to_string().contains("only voter")
    })?;
    assert_eq!(status["strong"]["enabled"], true);
    Ok(())
}

#[test]
fn a_voter_is_removed_across_round_trips_of_600_ms() -> Result<()> {
    let scratch = Scratch::new("maintenance-far");
    let cluster = three_nodes(&scratch).links(0).start()?;
    let leader = enable(&cluster)?;
    cluster.links().change(|_, _, link| link.delay = Duration::from_millis(300));
    let (node, leaving) = (&cluster.nodes[leader], cluster.nodes[(leader + 1) % 3].name());
    node.wait_status(|status| {
        let mut others = members(status).filter(|member| member["state"] != "self");
        others.all(|member| member["round_trip_ms"].as_f64() > Some(500.0) && member["status"].is_object())
    })?;
    node.command(&format!("members/{leaving}/remove")).map(drop)
}

#[test]
fn nodes_that_reach_the_leader_only_through_a_third_one_are_served() -> Result<()> {
    let scratch = Scratch::new("maintenance-detour");
    let cluster = three_nodes(&scratch).gateway("g").start()?;
    let leader = enable(&cluster)?;
    let cut = [(leader + 1) % 3, 3];
    cluster.cut(leader, &cut)?;
    for at in cut {
        let node = &cluster.nodes[at];
        node.wait_connected(2)?;
        let mut watch = node.client()?;
        cluster.request(at, "PUT", KEY, "first")?;
        watch.send(b"GET /v1/watch/strong.b?since=start HTTP/1.1\r\nhost: localhost\r\n\r\n")?;
        watch.read_until("first")?;
        cluster.request(leader, "PUT", KEY, "second")?;
        assert_eq!(cluster.request(at, "GET", KEY, "")?.text(), "second");
        assert!(!node.status()?["problems"].to_string().contains("recover"));
    }
    Ok(())
}

#[test]
#[cfg(target_os = "linux")]
fn a_leader_with_a_slow_disk_steps_aside_is_named_and_serves_its_clients() -> Result<()> {
    let scratch = Scratch::new("maintenance-slow-disk");
    let cluster = conditions::start_with_disks(three_nodes(&scratch))?;
    let slow = enable(&cluster)?;
    let (name, other) = (cluster.nodes[slow].name(), &cluster.nodes[(slow + 1) % 3]);
    conditions::slow_disk(&cluster.nodes[slow], SLOW_SYNC, Duration::ZERO)?;
    other.wait_status(|status| {
        let is_written = other.request("PUT", KEY, &[], b"v").is_ok_and(|answer| answer.status == 204);
        let is_replaced = status["strong"]["leader"].as_str().is_some_and(|leader| leader != name);
        is_written
            && is_replaced
            && status["warnings"].to_string().contains(&format!("the disk of {name} is slow"))
    })?;
    // Its own clients wait for none of its syncs, which take longer than this.
    eventually(|| cluster.request(slow, "PUT", "/v1/kv/strong.b/k?timeout=300ms", "last"))?;
    let read = eventually(|| cluster.request(slow, "GET", "/v1/kv/strong.b/k?timeout=300ms", ""))?;
    assert_eq!(read.text(), "last");
    Ok(())
}

#[test]
#[cfg(target_os = "linux")]
fn a_gateway_turns_away_from_a_full_node() -> Result<()> {
    let scratch = Scratch::new("maintenance-full");
    let cluster = conditions::start_with_disks(Cluster::build(scratch.path()).nodes(2).gateway("g"))?;
    let served_by =
        || cluster.nodes[2].get("/v1/kv/t/k").unwrap().header("meridian-served-by").map(String::from);
    let first = served_by().expect("a data node answers");
    let full = cluster.nodes.iter().find(|node| first.starts_with(node.name())).unwrap();
    conditions::fill_disk(full, 100 << 20)?;
    wait_until(|| served_by().is_some_and(|node| node != first), || full.log());
    Ok(())
}

#[test]
#[cfg(target_os = "linux")]
fn a_leader_hands_over_although_all_disks_are_nearly_full() -> Result<()> {
    let scratch = Scratch::new("maintenance-all-full");
    let mut cluster = conditions::start_with_disks(three_nodes(&scratch))?;
    enable(&cluster)?;
    cluster.nodes.iter().try_for_each(|node| conditions::fill_disk(node, 100 << 20).map(drop))?;
    for node in &cluster.nodes {
        let refusal = || node.request("PUT", "/v1/kv/t/k", &[], b"v").unwrap().status;
        wait_until(|| refusal() == 507, || node.log());
    }
    let grant =
        |node: &NodeProcess| node.request("POST", "/v1/leases", &[], br#"{"ttl":"60s"}"#).unwrap().status;
    cluster.nodes.iter().for_each(|node| wait_until(|| grant(node) == 200, || node.log()));
    let leads = |node: &NodeProcess| node.status().unwrap()["coordinator"] == node.name();
    let leader = eventually(|| cluster.nodes.iter().position(leads).context("no node leads"))?;
    assert!(cluster.nodes[leader].terminate()?.success());
    let log = cluster.nodes[leader].log();
    assert!(!log.contains("no other voter has taken over"), "{log}");
    Ok(())
}

//! Each of the ten conditions is really present after its call, and acknowledged writes survive it.

use anyhow::Result;
use meridian_harness::conditions::{self, NARROW, PAUSE, SLOW_READ, SLOW_SYNC, Size};
use meridian_harness::http::Client;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, PATIENCE, Scratch, members, wait_until};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// Pause between two writes of the load.
const INTERVAL: Duration = Duration::from_millis(20);

#[test]
fn large_sets_and_values_arrive_whole() -> Result<()> {
    let scratch = Scratch::new("conditions-size");
    let cluster = nodes(&scratch, 2).start()?;
    conditions::enlarge(&cluster.nodes[0], "sets", Size::Members { key: "k", count: 4_500 })?;
    conditions::enlarge(&cluster.nodes[0], "values", Size::Values { count: 4, bytes: 1 << 20 })?;
    let too_large =
        conditions::enlarge(&cluster.nodes[0], "t", Size::Values { count: 1, bytes: (8 << 20) + 1 });
    assert!(too_large.is_err_and(|error| error.to_string().contains("value_too_large")));
    cluster.enable_strong()?;
    conditions::enlarge(&cluster.nodes[0], "strong.t", Size::Values { count: 1_001, bytes: 10 })?;
    assert_eq!(keys(&cluster.nodes[1], "strong.t")?.len(), 1_001);
    cluster.wait_converged()?;
    assert_eq!(cluster.request(1, "GET", "/v1/kv/sets/k", "")?.text().matches("member 0").count(), 4_500);
    assert_eq!(keys(&cluster.nodes[1], "values")?.len(), 4);
    assert_eq!(cluster.request(1, "GET", "/v1/kv/values/3", "")?.body.len(), 1 << 20);
    Ok(())
}

#[test]
fn a_paused_node_stands_still_each_time() -> Result<()> {
    let scratch = Scratch::new("conditions-pauses");
    survives(&mut nodes(&scratch, 2).start()?, |cluster| {
        let node = &cluster.nodes[0];
        let began = Instant::now();
        thread::scope(|scope| {
            let pauses = scope.spawn(|| conditions::pause_repeatedly(node, 3));
            wait_until(|| node.is_frozen().unwrap(), || "the node is never suspended".into());
            pauses.join().unwrap()
        })?;
        assert!(began.elapsed() >= 6 * PAUSE && !node.is_frozen()?);
        Ok(())
    })
}

#[test]
#[cfg(target_os = "linux")]
fn a_slow_disk_delays_the_syncs_and_reads_of_its_node() -> Result<()> {
    const KEYS: u32 = 50;
    let scratch = Scratch::new("conditions-slow-disk");
    let mut cluster = conditions::start_with_disks(nodes(&scratch, 2).options(&["--cache-bytes=500000"]))?;
    conditions::enlarge(&cluster.nodes[0], "cold", Size::Values { count: 5_000, bytes: 1_000 })?;
    // A restart moves the values from the memtables into tables.
    conditions::restart_in_turn(&mut cluster)?;
    survives(&mut cluster, |cluster| {
        let other = conditions::slow_disk(&cluster.nodes[1], Duration::ZERO, Duration::ZERO)?;
        let disk = conditions::slow_disk(&cluster.nodes[0], SLOW_SYNC, SLOW_READ)?;
        let began = Instant::now();
        cluster.request(0, "PUT", "/v1/kv/t/k?timeout=60s", "v")?;
        assert!(began.elapsed() >= SLOW_SYNC && disk.delayed_syncs()? > 0);

        let (began, before) = (Instant::now(), disk.delayed_reads()?);
        for key in 0..KEYS {
            cluster.request(0, "GET", &format!("/v1/kv/cold/{}", 100 * key), "")?;
        }
        // A few of the blocks may be in the cache.
        assert!(began.elapsed() >= KEYS / 2 * SLOW_READ);
        assert!(disk.delayed_reads()? - before >= u64::from(KEYS / 2));
        assert_eq!((other.delayed_syncs()?, other.delayed_reads()?), (0, 0));
        disk.heal()
    })
}

#[test]
fn narrow_links_bound_the_bytes_per_second_while_a_node_is_away() -> Result<()> {
    const BYTES: u64 = 1_000_000;
    let scratch = Scratch::new("conditions-narrow");
    survives(&mut nodes(&scratch, 3).links(0).start()?, |cluster| {
        conditions::narrow_links(cluster, Some(2))?;
        assert!(cluster.nodes[2].client().is_err());
        let began = Instant::now();
        conditions::enlarge(&cluster.nodes[0], "t", Size::Values { count: 10, bytes: BYTES as usize / 10 })?;
        wait_until(|| keys(&cluster.nodes[1], "t").unwrap().len() == 10, || cluster.nodes[1].log());
        assert!(began.elapsed() >= Duration::from_millis(8_000 * BYTES / NARROW.bits_per_s));
        assert!(!cluster.links().take_lateness().is_zero(), "the proxy measures its own delay");
        cluster.nodes[2].restart()
    })
}

#[test]
fn the_ends_of_a_cut_link_see_only_the_third_node() -> Result<()> {
    let scratch = Scratch::new("conditions-cut");
    survives(&mut nodes(&scratch, 3).faults().start()?, |cluster| {
        cluster.cut(0, &[1])?;
        for (node, expected) in cluster.nodes.iter().zip([&["n3"][..], &["n3"], &["n1", "n2"]]) {
            node.wait_status(|status| connected(status) == expected)?;
        }
        cluster.heal(0)
    })
}

#[test]
fn a_rolling_restart_gives_each_node_a_new_process_on_its_old_disk() -> Result<()> {
    assert_eq!(renewed("conditions-restart", conditions::restart_in_turn)?, [(true, false); 3]);
    Ok(())
}

#[test]
fn a_replacement_gives_each_node_a_new_process_and_a_new_disk() -> Result<()> {
    assert_eq!(renewed("conditions-replace", conditions::replace_disks)?, [(true, true); 3]);
    Ok(())
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_refuses_writes_until_it_is_healed() -> Result<()> {
    let scratch = Scratch::new("conditions-full");
    survives(&mut conditions::start_with_disks(nodes(&scratch, 2))?, |cluster| {
        let [full, other] = &mut cluster.nodes[..] else { panic!("two nodes") };
        let put = |node: &NodeProcess| node.request("PUT", "/v1/kv/t/k", &[], b"v").unwrap().status;
        let disk = conditions::fill_disk(full, 100 << 20)?;
        wait_until(|| put(full) == 507, || full.log());
        assert_eq!(put(other), 204);
        conditions::fill_disk(full, 10 << 20)?;
        full.wait_for_log("not even deletes are accepted");
        disk.heal()?;
        wait_until(|| put(full) == 204, || full.log());

        full.kill()?;
        conditions::fill_disk(full, 0)?;
        let (_, log) = full.refuses_to_start()?;
        assert!(log.contains("No space left on device") && disk.refused_writes()? > 0, "{log}");
        disk.heal()?;
        full.restart()
    })
}

#[test]
fn a_restore_brings_back_the_time_of_the_backup_at_the_old_addresses() -> Result<()> {
    let scratch = Scratch::new("conditions-restore");
    let mut cluster = nodes(&scratch, 2).start()?;
    cluster.enable_strong()?;
    let write = |cluster: &Cluster, key: &str| {
        cluster.request(1, "PUT", &format!("/v1/kv/t/{key}"), "v")?;
        cluster.request(1, "PUT", &format!("/v1/kv/strong.t/{key}?timeout=60s"), "v")
    };
    write(&cluster, "before")?;
    let (address, cursor) = conditions::restore_backup(&mut cluster, |old| {
        let cursor = write(old, "after")?.header("meridian-revision").map(String::from);
        Ok((old.nodes[1].address(), cursor.unwrap()))
    })?;
    let resumed = cluster.nodes[0].get(&format!("/v1/watch/strong.t?since={cursor}"))?;
    assert_eq!(resumed.field("code"), "cursor_too_old");
    assert_eq!(Client::connect(address)?.request("GET", "/v1/kv/t/before", &[], b"")?.text(), "v");
    for bucket in ["t", "strong.t"] {
        assert_eq!(keys(&cluster.nodes[0], bucket)?, ["before".into()].into(), "{bucket}");
    }
    Ok(())
}

#[test]
fn the_operator_sees_the_load_and_the_commands() -> Result<()> {
    let scratch = Scratch::new("conditions-operator");
    survives(&mut nodes(&scratch, 1).start()?, |cluster| {
        cluster.enable_strong()?;
        let view = conditions::look(&cluster.nodes[0])?;
        assert_eq!(view.status["strong"]["enabled"], true);
        let writes = view.metrics.lines().find(|line| line.starts_with("meridian_http_write_seconds_count"));
        assert!(writes.is_some_and(|line| !line.ends_with(" 0")), "{}", view.metrics);
        assert!(view.audit.iter().any(|line| line.contains("enable strong keys")), "{:?}", view.audit);
        // The first point of the plots may have ended before the first write.
        let page = || conditions::look(&cluster.nodes[0]).unwrap().dashboard;
        wait_until(|| !page().contains("No writes"), page);
        assert!(view.dashboard.contains("No reads"), "{}", view.dashboard);
        Ok(())
    })
}

fn nodes(scratch: &Scratch, count: usize) -> ClusterBuilder {
    Cluster::build(scratch.path()).nodes(count).options(&["--shards=8"])
}

/// Runs a condition while a client writes at all nodes in turn. Afterwards each node must have all
/// acknowledged writes. They are at `quorum`, since one at `local` may be lost with its disk.
fn survives(cluster: &mut Cluster, condition: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let addresses: Vec<_> = cluster.nodes.iter().map(NodeProcess::address).collect();
    let (running, stopped) = mpsc::channel::<()>();
    let (acknowledge, acknowledged) = mpsc::channel();
    let client = thread::spawn(move || {
        for (key, address) in addresses.iter().cycle().enumerate() {
            let target = format!("/v1/kv/load/{key}?consistency=quorum");
            let answer = Client::connect(*address).and_then(|mut it| it.request("PUT", &target, &[], b"v"));
            if answer.is_ok_and(|answer| answer.status == 204) {
                acknowledge.send(key.to_string()).expect("the test waits for the client");
            }
            if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
    });
    let first = acknowledged.recv_timeout(PATIENCE)?;
    let ended = condition(cluster);
    drop(running);
    client.join().expect("the client does not panic");
    ended?;
    let written: BTreeSet<String> = acknowledged.iter().chain([first]).collect();
    cluster.wait_converged()?;
    for node in &cluster.nodes {
        assert_eq!(written.difference(&keys(node, "load")?).next(), None, "lost at {}", node.name());
    }
    Ok(())
}

/// Runs a condition on three nodes. Returns for each if its process is new, and if its disk is.
fn renewed(name: &str, condition: fn(&mut Cluster) -> Result<()>) -> Result<Vec<(bool, bool)>> {
    let scratch = Scratch::new(name);
    let mut cluster = nodes(&scratch, 3).start()?;
    cluster.wait_healthy()?;
    let mut processes = Vec::new();
    for node in &cluster.nodes {
        processes.push(node.process()?.id());
        fs::write(node.data().join("mark"), "")?;
    }
    survives(&mut cluster, condition)?;
    let compare = |(node, old): (&NodeProcess, u32)| {
        Ok((node.process()?.id() != old, !node.data().join("mark").exists()))
    };
    cluster.nodes.iter().zip(processes).map(compare).collect()
}

/// Returns the keys of a bucket at a node.
fn keys(node: &NodeProcess, bucket: &str) -> Result<BTreeSet<String>> {
    let export = node.cli(&["export", bucket, "--timeout=60s"]).run()?;
    let lines = export.lines().map(serde_json::from_str).collect::<Result<Vec<Json>, _>>()?;
    Ok(lines.iter().filter_map(|line| line["key"].as_str().map(String::from)).collect())
}

fn connected(status: &Json) -> Vec<&str> {
    let mut names: Vec<_> = members(status)
        .filter(|it| it["state"] == "connected")
        .filter_map(|it| it["name"].as_str())
        .collect();
    names.sort_unstable();
    names
}

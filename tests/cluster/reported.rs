//! Faults that were reported for other stores and tools, replayed as in `tests/redis/reported`.

#[cfg(target_os = "linux")]
mod backups;
mod documents;
mod operations;

use crate::leaders::with_witness;
use anyhow::{Result, bail};
use meridian_client::Client;
use meridian_harness::strong::wait_leader;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Scratch, conditions, eventually};
use serde_json::json;
use std::fs;
use std::time::{Duration, Instant};

const KEY: &str = "/v1/kv/strong.b/k?timeout=60s";

fn nodes(scratch: &Scratch, count: usize) -> ClusterBuilder {
    Cluster::build(scratch.path()).nodes(count).options(&["--shards=4"])
}

/// etcd-io/etcd#15247: a leader that hangs in a sync ends all leases.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_lock_outlasts_a_leader_whose_disk_hangs() -> Result<()> {
    const TTL: Duration = Duration::from_secs(30);
    let scratch = Scratch::new("reported-hang");
    let cluster = conditions::start_with_disks(nodes(&scratch, 3))?;
    cluster.enable_strong()?;
    let leader = wait_leader(&cluster)?;
    let bucket = Client::connect([cluster.nodes[(leader + 1) % 3].url()])?.strong("strong.b");
    let lock = bucket.lock("kiln").ttl(TTL).await?;
    let disk = conditions::hang_disk(&cluster.nodes[leader], ".log")?;
    tokio::select! {
        () = lock.lost() => panic!("the lock is lost"),
        rival = bucket.lock("kiln").wait(TTL + TTL / 5) => assert!(rival.is_err(), "a rival has the lock"),
    }
    assert!(disk.delayed_syncs()? > 0);
    disk.heal()?;
    let woken = Client::builder().timeout(TTL).connect([cluster.nodes[leader].url()])?;
    woken.strong("strong.b").transaction().holding(&lock).put("k", 1).await?;
    Ok(())
}

/// etcd-io/etcd#13294: each new leader gives a lease all its time again.
#[test]
fn timed_a_lease_ends_although_its_leaders_keep_restarting() -> Result<()> {
    let scratch = Scratch::new("reported-lease");
    let mut cluster = nodes(&scratch, 3).start()?;
    cluster.enable_strong()?;
    let (leader, began) = (wait_leader(&cluster)?, Instant::now());
    let lease = cluster.request(leader, "POST", "/v1/leases?timeout=60s", r#"{"ttl":"6s"}"#)?.field("lease");
    cluster.request(leader, "PUT", &format!("{KEY}&lease={lease}"), "held")?;
    // A rival waits for 3 s at each leader, and a handover may add 1 s to the lease.
    for _ in 0..4 {
        let leader = wait_leader(&cluster)?;
        let node = &mut cluster.nodes[leader];
        if node.request("PUT", &format!("{KEY}&wait=3s"), &[("If-None-Match", "*")], b"")?.status < 300 {
            assert!(began.elapsed() >= Duration::from_secs(6));
            return Ok(());
        }
        node.terminate()?;
        node.restart()?;
    }
    bail!("the lease goes on")
}

/// etcd-io/etcd#21178: a removed voter panics when it returns empty, in another role.
#[test]
fn a_removed_voter_returns_as_a_witness() -> Result<()> {
    let scratch = Scratch::new("reported-role");
    let mut cluster = nodes(&scratch, 3).start()?;
    cluster.enable_strong()?;
    cluster.request(wait_leader(&cluster)?, "PUT", KEY, "kept")?;
    cluster.nodes[2].kill()?;
    cluster.nodes[0].command("members/n3/remove")?;
    fs::remove_dir_all(cluster.nodes[2].data())?;
    cluster.nodes[2].set_env("MERIDIAN_WITNESS", "true");
    cluster.nodes[2].restart_unready()?;
    cluster.nodes[0].command("members/n3/add")?;
    cluster.nodes[0].wait_status(|status| status["leaders"]["witnesses"] == json!(["n3"]))?;
    cluster.wait_voters(3, 0)?;
    cluster.wait_healthy()?;
    cluster.nodes[0].kill()?;
    assert_eq!(cluster.request(1, "GET", KEY, "")?.text(), "kept");
    Ok(())
}

/// etcd-io/etcd#12285: a forced recovery panics if the cluster had learners.
#[test]
fn one_node_recovers_from_the_loss_of_its_primary_and_its_witness() -> Result<()> {
    let scratch = Scratch::new("reported-recovery");
    let mut cluster = with_witness(&scratch, &["a", "b"], 3)?;
    let order = cluster.nodes[0]
        .cli(&["cluster", "leaders", "n2", "n1", "--yes", "--data-dir"])
        .arg(cluster.nodes[0].data());
    eventually(|| order.run())?;
    let push = |cluster: &Cluster| {
        cluster.request(0, "POST", "/v1/kv/queue:16/todo?timeout=60s", r#"{"op":"push","value":1}"#)
    };
    push(&cluster)?;
    cluster.request(0, "PUT", KEY, "kept")?;
    cluster.wait_converged()?;
    cluster.nodes.truncate(1);
    for command in ["recover?accept_strong_loss=true", "members/n2/remove", "members/w/remove"] {
        cluster.nodes[0].command(command)?;
    }
    cluster.nodes[0].terminate()?;
    cluster.nodes[0].restart()?;
    assert_eq!(cluster.request(0, "GET", KEY, "")?.text(), "kept");
    eventually(|| push(&cluster))?;
    assert_eq!(cluster.nodes[0].get("/v1/kv/queue:16/todo")?.json(), json!([1, 1]));
    cluster.add("n3", &["--region=b"])?;
    cluster.add("w2", &["--witness", "--region=c"])?;
    cluster.wait_voters(3, 0)?;
    cluster.wait_healthy()
}

/// etcd-io/etcd#14303: after a restore, a watcher with a later revision silently misses changes.
#[test]
fn a_strong_watch_from_before_a_restore_must_begin_again() -> Result<()> {
    let scratch = Scratch::new("reported-watch");
    let mut cluster = nodes(&scratch, 1).start()?;
    cluster.enable_strong()?;
    cluster.request(0, "PUT", KEY, "saved")?;
    let last = conditions::restore_backup(&mut cluster, |old| {
        (0..20).try_for_each(|_| old.request(0, "PUT", KEY, "later").map(drop))?;
        old.request(0, "GET", KEY, "")
    })?;
    let revision = last.header("etag").expect("a revision").trim_matches('"');
    let watch = cluster.nodes[0].get(&format!("/v1/watch/strong.b?since={revision}"))?;
    assert_eq!((watch.status, &watch.field("code")[..]), (410, "cursor_too_old"));
    Ok(())
}

/// basho/riak#786: an excluded bucket is passed on through a site in between.
#[test]
fn a_placement_takes_no_detour_through_a_node_outside() -> Result<()> {
    let scratch = Scratch::new("reported-detour");
    let cluster = nodes(&scratch, 0).regions(&["eu", "us", "eu"]).faults().start()?;
    cluster.nodes[0].command("plan/commit?placement=eu&copies=eu=2")?;
    cluster.wait_healthy()?;
    cluster.cut(0, &[2])?;
    for (at, bucket) in [(0, "charts@eu"), (1, "charts@eu"), (2, "charts@eu"), (0, "shared")] {
        eventually(|| {
            cluster.request(at, "PUT", &format!("/v1/kv/{bucket}/{at}"), &format!("marked-{bucket}"))
        })?;
    }
    cluster.nodes[2].wait_for("/v1/kv/shared/0", "marked");
    cluster.heal(0)?;
    cluster.wait_converged()?;
    let found: Result<Vec<_>> = cluster.nodes.iter().map(|node| has_logged(node, "marked-charts")).collect();
    assert_eq!(found?, [true, false, true]);
    Ok(())
}

/// Searches the write-ahead log, which has all that so small a node has written.
fn has_logged(node: &NodeProcess, text: &str) -> Result<bool> {
    for entry in fs::read_dir(node.data().join("db"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "log")
            && String::from_utf8_lossy(&fs::read(path)?).contains(text)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

//! `make upgrade-test`: five nodes with three copies and a gateway are upgraded one by one, while
//! clients write. `MERIDIAN_PREVIOUS_BIN` names the binary of the previous release.

mod load;

use anyhow::{Context as _, Result, ensure};
use load::Load;
use meridian_tests::cluster::Cluster;
use meridian_tests::process::{NodeProcess, Scratch, binary, wait_until};
use meridian_tests::resp::Connection;
use meridian_tests::{redis, transcript};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{env, fs};

/// Maximum time for a condition.
const PATIENCE: Duration = Duration::from_secs(90);
const NAMES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "g1"];
const GATEWAY: usize = 5;
const HOLD: &str = "--hold-version";

fn previous() -> PathBuf {
    env::var_os("MERIDIAN_PREVIOUS_BIN").expect("`make upgrade-test` names the previous binary").into()
}

#[test]
fn a_cluster_is_upgraded_under_load() -> Result<()> {
    let (old, new) = (&previous(), binary());
    let scratch = Scratch::new("upgrade");
    let mut cluster = start(&scratch, &NAMES)?;
    let answers = transcript::of(&cluster.nodes[0], "released")?;
    spread(&cluster);
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis();
    let key = format!("{:08x}-{:04x}-7123-8000-000000005000", now_ms >> 16, now_ms & 0xffff);
    retry(&cluster.nodes[0], &key)?;
    let load = Load::start(&cluster.nodes);
    load.goes_on("all nodes run the previous release");
    for at in 0..GATEWAY {
        replace(&mut cluster, &load, at, new)?;
        transcript::check(&cluster.nodes[at], &format!("at-new-{at}"), &answers);
        transcript::check(&cluster.nodes[GATEWAY], &format!("at-old-{at}"), &answers);
    }
    wait_for(&cluster, 0, "/version/waits_for", &json!(["g1"]));
    wait_for(&cluster, 0, "/version/nodes/g1/protocol", &json!(2));
    cluster.nodes[GATEWAY].add_option(HOLD, "true");
    replace(&mut cluster, &load, GATEWAY, new)?;
    println!("the version is held, so the old binary starts again");
    replace(&mut cluster, &load, 0, old)?;
    cluster.nodes[GATEWAY].remove_option(HOLD);
    replace(&mut cluster, &load, GATEWAY, old)?;
    cluster.nodes[GATEWAY].serve_redis()?;
    replace(&mut cluster, &load, GATEWAY, new)?;
    let refusal = Connection::open(cluster.nodes[GATEWAY].redis()).say("INCR k");
    ensure!(refusal.starts_with("-LOADING"), "{refusal}");
    replace(&mut cluster, &load, 0, new)?;
    (0..NAMES.len()).for_each(|at| wait_for(&cluster, at, "/version/switched", &json!(true)));
    load.goes_on("all nodes have switched");
    assert_eq!(redis::connect(&cluster.nodes[GATEWAY]).say("INCR k"), "1");
    transcript::check(&cluster.nodes[GATEWAY], "switched", &answers);
    refuse_old_binary(&mut cluster.nodes[1])?;
    load.goes_on("n2 has refused the old binary");
    let rounds = load.stop();
    cluster.wait_converged()?;
    for node in &cluster.nodes {
        load::check(node, &rounds);
        retry(node, &key)?;
        check_sound(node)?;
    }
    println!("{} rounds: no request has failed, and nothing is lost", rounds.iter().sum::<u64>());
    Ok(())
}

#[test]
fn empty_nodes_take_the_old_version_and_old_nodes_are_refused_after_the_switch() -> Result<()> {
    let (old, new) = (&previous(), binary());
    let scratch = Scratch::new("upgrade-empty");
    let mut cluster = start(&scratch, &NAMES[..3])?;
    cluster.request(0, "POST", "/v1/kv/t/k", r#"{"op":"increment"}"#)?;
    for at in [1, 2] {
        let epoch = cluster.wait_voters(3, 0)?;
        cluster.wait_converged()?;
        let node = &mut cluster.nodes[at];
        node.terminate()?;
        if at == 1 {
            fs::remove_dir_all(node.data())?;
        } else {
            fs::write(node.data().join("DAMAGED"), "a test")?;
        }
        node.use_binary(new);
        node.restart()?;
        cluster.request(at, "POST", "/v1/kv/t/k?ttl=1h", r#"{"op":"increment"}"#)?;
        cluster.wait_voters(3, epoch + 1)?;
        restart(&mut cluster.nodes[at], old)?;
        wait_for(&cluster, at, "/healthy", &json!(true));
    }
    cluster.wait_converged()?;
    restart(&mut cluster.nodes[0], new)?;
    restart(&mut cluster.nodes[1], new)?;
    command(&cluster.nodes[0], "members/n3/remove");
    (0..2).for_each(|at| wait_for(&cluster, at, "/version/switched", &json!(true)));
    let removed = &cluster.nodes[2];
    wait_until(PATIENCE, || removed.log().contains("refused this node: no common version"), || removed.log());
    cluster.wait_alone(2)?;
    restart(&mut cluster.nodes[2], new)?;
    wait_for(&cluster, 2, "/version/switched", &json!(true));
    for at in 0..3 {
        assert_eq!(cluster.request(at, "GET", "/v1/kv/t/k", "")?.text(), "3");
    }
    Ok(())
}

/// Starts a cluster of the previous release.
fn start(scratch: &Scratch, names: &[&str]) -> Result<Cluster> {
    let mut nodes = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let options: &[&str] = if at == GATEWAY { &["--gateway"] } else { &[] };
        let mut node =
            NodeProcess::prepare(name, &scratch.path().join(name), &scratch.path().join("home"), options)?;
        node.use_binary(&previous());
        nodes.push(node);
    }
    let addresses: Vec<_> = nodes.iter().take(GATEWAY).map(NodeProcess::peer).collect();
    let cluster = Cluster::join(nodes, &addresses)?;
    cluster.wait_voters(addresses.len(), 0)?;
    Ok(cluster)
}

/// Leaves three copies of each shard.
fn spread(cluster: &Cluster) {
    command(&cluster.nodes[0], "plan/commit?copies=3");
    (0..NAMES.len()).for_each(|at| wait_for(cluster, at, "/placement", &json!("3 copies of each shard")));
}

/// Sends an operator's command until there is a coordinator for it.
fn command(node: &NodeProcess, path: &str) {
    let send = || node.administer(path).expect("the node answers");
    wait_until(PATIENCE, || send().status == 200, || send().text());
}

/// Replaces the binary of a node as `docs/upgrading.md` says.
fn replace(cluster: &mut Cluster, load: &Load, at: usize, with: &Path) -> Result<()> {
    let node = &mut cluster.nodes[at];
    stop(node)?;
    load.goes_on(&format!("{} is stopped", NAMES[at]));
    node.use_binary(with);
    node.restart()?;
    wait_for(cluster, at, "/healthy", &json!(true));
    load.goes_on(&format!("{} runs {}", NAMES[at], with.display()));
    Ok(())
}

fn restart(node: &mut NodeProcess, with: &Path) -> Result<()> {
    stop(node)?;
    node.use_binary(with);
    node.restart()
}

fn stop(node: &mut NodeProcess) -> Result<()> {
    check_sound(node)?;
    ensure!(node.terminate()?.success(), "{}", node.log());
    Ok(())
}

/// Checks that a node has understood all rows and messages of this run.
fn check_sound(node: &NodeProcess) -> Result<()> {
    for metric in ["meridian_divergence_total", "meridian_quarantined_replicas", "meridian_lost_deltas_total"]
    {
        ensure!(node.metric(metric)? == 0, "{metric} at {}: {}", node.name(), node.log());
    }
    let log = node.log();
    ensure!(!log.contains("invalid") && !log.contains("unknown kind"), "{}: {log}", node.name());
    // A node would replace a database that it cannot read, and no client would notice.
    ensure!(log.matches("is damaged").count() == log.matches("is damaged: a test").count(), "{log}");
    Ok(())
}

/// Checks that the previous release leaves a switched directory as it is.
fn refuse_old_binary(node: &mut NodeProcess) -> Result<()> {
    stop(node)?;
    let before = files(&node.data())?;
    node.use_binary(&previous());
    let (status, log) = node.refuses_to_start()?;
    ensure!(status.code() == Some(1) && log.contains("newer"), "{status}: {log}");
    ensure!(files(&node.data())? == before, "the old binary has changed the directory");
    node.use_binary(binary());
    node.restart()
}

fn files(directory: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(files(&path)?);
        } else {
            all.insert(path.clone(), fs::read(&path).with_context(|| path.display().to_string())?);
        }
    }
    Ok(all)
}

/// Sends the same batch of increments under the same key, and checks that each counts once.
fn retry(node: &NodeProcess, key: &str) -> Result<()> {
    let ops = ["a", "b"].map(|key| json!({"bucket": "retried", "key": key, "op": "increment"}));
    let body = json!({ "ops": ops }).to_string();
    let answer = node.request("POST", "/v1/batch", &[("idempotency-key", key)], body.as_bytes())?.json();
    ensure!((0..2).all(|at| answer["results"][at]["value"] == 1), "{}: {answer}", node.name());
    Ok(())
}

fn view(node: &NodeProcess) -> Json {
    node.get("/v1/cluster").expect("the node answers").json()
}

fn wait_for(cluster: &Cluster, at: usize, field: &str, expected: &Json) {
    let node = &cluster.nodes[at];
    wait_until(
        PATIENCE,
        || view(node).pointer(field) == Some(expected),
        || format!("{field}: {}", view(node)),
    );
}

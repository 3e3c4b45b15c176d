//! `make upgrade-test`: five nodes with three copies and a gateway are upgraded one by one, rolled
//! back, and upgraded again, while clients write. `MERIDIAN_PREVIOUS_BIN` names the binary of the
//! previous release.

mod answers;
mod load;
mod redis;

use anyhow::{Result, ensure};
use load::Load;
use meridian_harness::resp::Frame;
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, binary, eventually, wait_until};
use meridian_tests::{released, transcript};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

const HOLD: &str = "--hold-version";
const INCREMENT: &str = r#"{"op":"increment"}"#;

fn previous() -> PathBuf {
    env::var_os("MERIDIAN_PREVIOUS_BIN").expect("`make upgrade-test` names the previous binary").into()
}

#[test]
fn a_cluster_is_upgraded_and_rolled_back_under_load() -> Result<()> {
    let (old, new) = (&previous(), binary());
    let scratch = Scratch::new("upgrade");
    let mut cluster = Cluster::build(scratch.path()).binary(old).nodes(5).gateway("g1").redis().start()?;
    let count = cluster.nodes.len();
    cluster.enable_strong()?;
    let answers = transcript::of(&cluster.nodes[0], "released")?;
    cluster.spread(3)?;
    let reader = r#"{"name":"reader","allow":["read"],"buckets":["load"]}"#;
    let token = cluster.nodes[0].request_as_admin("POST", "/v1/tokens", reader)?.field("token");
    let key = uuid_of_now()?;
    retry(&cluster.nodes[0], &key)?;
    cluster.nodes.iter().for_each(|node| drop(node.redis_client()));
    redis::prepare(&cluster.nodes[0]);
    cluster.wait_converged()?;
    let load = Load::start(&cluster.nodes)?;
    load.goes_on("all nodes run the previous release");
    for at in 0..count {
        cluster.nodes[at].add_option(HOLD, "true");
        replace(&mut cluster.nodes[at], &load, new)?;
        let (upgraded, last) = (&cluster.nodes[at], &cluster.nodes[count - 1]);
        transcript::check(upgraded, &format!("at-new-{at}"), &answers);
        transcript::check(last, &format!("at-gateway-{at}"), &answers);
        pass_ticket(&token, last, upgraded)?;
        pass_ticket(&token, upgraded, last)?;
        pass_message(last, upgraded)?;
        pass_message(upgraded, last)?;
    }
    wait_for(&cluster.nodes, "/version/waits_for", &json!(["g1", "n1", "n2", "n3", "n4", "n5"]))?;
    restore_in_previous_release(&cluster.nodes[0], &scratch.path().join("restored"))?;
    for node in &mut cluster.nodes {
        node.remove_option(HOLD);
        replace(node, &load, old)?;
    }
    for node in &mut cluster.nodes[1..] {
        replace(node, &load, new)?;
    }
    wait_for(&cluster.nodes[1..], "/version/waits_for", &json!(["n1"]))?;
    let status = cluster.nodes[1].status()?;
    ensure!(
        status["version"]["format"] == 10 && status["version"]["nodes"]["n1"]["protocol"] == 4,
        "{status}"
    );
    replace(&mut cluster.nodes[0], &load, new)?;
    wait_for(&cluster.nodes, "/version/format", &json!(11))?;
    load.goes_on("all nodes have switched");
    transcript::check(&cluster.nodes[count - 1], "switched", &answers);
    let node = &mut cluster.nodes[1];
    stop(node)?;
    node.use_binary(old);
    released::check_refused(node, "unsupported layout 4")?;
    node.use_binary(new);
    node.restart()?;
    load.goes_on("n2 has refused the old binary");
    let rounds = load.stop();
    cluster.wait_converged()?;
    for node in &cluster.nodes {
        load::check(node, &rounds);
        retry(node, &key)?;
        check_sound(node)?;
    }
    println!("nothing is lost after {rounds:?}");
    Ok(())
}

#[test]
fn empty_nodes_take_the_old_version_and_old_nodes_are_refused_after_the_switch() -> Result<()> {
    let (old, new) = (&previous(), binary());
    let scratch = Scratch::new("upgrade-empty");
    let mut cluster = Cluster::build(scratch.path()).binary(old).nodes(3).start()?;
    cluster.request(0, "POST", "/v1/kv/t/k", INCREMENT)?;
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
        cluster.request(at, "POST", "/v1/kv/t/k?ttl=1h", INCREMENT)?;
        cluster.wait_voters(3, epoch + 1)?;
        restart(&mut cluster.nodes[at], old)?;
        cluster.nodes[at].wait_healthy()?;
    }
    cluster.wait_converged()?;
    restart(&mut cluster.nodes[0], new)?;
    restart(&mut cluster.nodes[1], new)?;
    cluster.nodes[0].command("members/n3/remove")?;
    wait_for(&cluster.nodes[..2], "/version/switched", &json!(true))?;
    cluster.nodes[2].wait_for_log("no common version");
    cluster.wait_alone(2)?;
    restart(&mut cluster.nodes[2], new)?;
    wait_for(&cluster.nodes, "/version/switched", &json!(true))?;
    for at in 0..3 {
        assert_eq!(cluster.request(at, "GET", "/v1/kv/t/k", "")?.text(), "3");
    }
    // A member comes back with a new disk and the old binary.
    cluster.nodes[1].kill()?;
    fs::remove_dir_all(cluster.nodes[1].data())?;
    cluster.nodes[1].use_binary(old);
    cluster.nodes[1].spawn()?;
    let problem = "n2 runs, but cannot connect: no common version";
    cluster.nodes[0].wait_status(|status| status["problems"].to_string().contains(problem))?;
    Ok(())
}

#[test]
fn nodes_that_a_wrong_clock_has_harmed_take_new_keys_as_soon_as_they_are_upgraded() -> Result<()> {
    let scratch = Scratch::new("upgrade-harmed");
    let mut cluster = Cluster::build(scratch.path()).binary(&previous()).nodes(3).faults().start()?;
    let takes_key = |node: &NodeProcess| {
        let key = uuid_of_now().expect("the clock works");
        let answer = node.request("POST", "/v1/kv/t/k", &[("idempotency-key", &key)], INCREMENT.as_bytes());
        answer.is_ok_and(|answer| answer.status == 200)
    };
    // The new node cannot reach the others at first.
    let mut wrong = cluster.prepare_node("n4", &["--fault-clock-ahead", "30d"])?;
    wrong.join(&cluster.nodes[0]);
    cluster.nodes.iter().try_for_each(NodeProcess::freeze)?;
    wrong.restart_unready()?;
    wrong.wait_for_log("cannot connect to another node");
    cluster.nodes.iter().try_for_each(NodeProcess::go_on)?;
    wait_until(|| !cluster.nodes.iter().any(takes_key), || "0.2.0 is not harmed".into());
    stop(&mut wrong)?;
    for node in &mut cluster.nodes {
        restart(node, binary())?;
        wait_until(|| takes_key(node), || node.log());
    }
    assert!(cluster.nodes.iter().all(takes_key));
    Ok(())
}

#[test]
fn a_cluster_that_is_held_at_format_9_stays_there_until_all_its_nodes_are_upgraded() -> Result<()> {
    let scratch = Scratch::new("upgrade-held");
    let key = uuid_of_now()?;
    let mut cluster = held_with_one_new_node(&scratch, &key)?;
    cluster.nodes.iter_mut().step_by(2).try_for_each(stop)?;
    for node in cluster.nodes.iter_mut().step_by(2) {
        node.remove_option(HOLD);
        node.use_binary(binary());
        node.restart()?;
        retry(node, &key)?;
    }
    wait_for(&cluster.nodes, "/version/format", &json!(11))?;
    check_reunited(&cluster, &key)
}

#[test]
fn a_cluster_that_ends_its_hold_of_format_9_takes_a_node_back_that_was_upgraded_early() -> Result<()> {
    let scratch = Scratch::new("upgrade-released");
    let key = uuid_of_now()?;
    let mut cluster = held_with_one_new_node(&scratch, &key)?;
    for node in cluster.nodes.iter_mut().step_by(2) {
        node.remove_option(HOLD);
        restart(node, &previous())?;
    }
    wait_for(&cluster.nodes, "/version/format", &json!(10))?;
    wait_for(&cluster.nodes[1..2], "/version/waits_for", &json!(["n1", "n3"]))?;
    check_reunited(&cluster, &key)
}

/// Starts three nodes of the previous release that hold format 9, and upgrades the second one. Each
/// node then counts once, and the old ones must still have their format.
fn held_with_one_new_node(scratch: &Scratch, key: &str) -> Result<Cluster> {
    let mut cluster = Cluster::build(scratch.path()).binary(&previous()).nodes(3).options(&[HOLD]).start()?;
    retry(&cluster.nodes[0], key)?;
    cluster.wait_voters(3, 0)?;
    cluster.wait_converged()?;
    let node = &mut cluster.nodes[1];
    stop(node)?;
    node.use_binary(binary());
    released::check_refused(node, "Finish the switch to format 10 with the release 0.2.0")?;
    node.remove_option(HOLD);
    node.restart_unready()?;
    node.wait_for_log("raising the data format from 9 to 10");
    // The node is dialled by the others, and dials them.
    node.wait_for_log("let the release 0.2.0 switch them");
    node.wait_for_log("still has data format 9 must switch");
    retry(node, key)?;
    (0..3).try_for_each(|at| cluster.request(at, "POST", "/v1/kv/t/k", INCREMENT).map(drop))?;
    for node in cluster.nodes.iter().step_by(2) {
        node.wait_for_log("peer refused: two clusters with different data formats");
        ensure!(node.status()?["version"]["format"] == 9, "{} has followed", node.name());
    }
    Ok(cluster)
}

/// Checks that the nodes of [`held_with_one_new_node`] have exchanged their writes.
fn check_reunited(cluster: &Cluster, key: &str) -> Result<()> {
    cluster.wait_healthy()?;
    cluster.wait_converged()?;
    for node in &cluster.nodes {
        assert_eq!(node.get("/v1/kv/t/k")?.text(), "3");
        retry(node, key)?;
    }
    Ok(())
}

/// Replaces the binary of a node as `docs/upgrading.md` says.
fn replace(node: &mut NodeProcess, load: &Load, with: &Path) -> Result<()> {
    stop(node)?;
    load.goes_on(&format!("{} is stopped", node.name()));
    node.use_binary(with);
    node.restart()?;
    node.wait_healthy()?;
    load.goes_on(&format!("{} runs {}", node.name(), with.display()));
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

/// Checks that a ticket of one node opens a watch at another.
fn pass_ticket(token: &str, from: &NodeProcess, to: &NodeProcess) -> Result<()> {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    let ticket = from.request("POST", "/v1/watch/load/ticket", &headers, b"")?.field("ticket");
    let mut watch = to.client()?;
    watch
        .send(format!("GET /v1/watch/load?ticket={ticket} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())?;
    watch.read_until("\"key\":")
}

/// Checks that a publication at one node reaches a subscriber at another.
fn pass_message(from: &NodeProcess, to: &NodeProcess) -> Result<()> {
    let mut subscriber = to.redis_client();
    subscriber.ask("SUBSCRIBE news");
    from.redis_client().ask("PUBLISH news upgraded");
    let message = subscriber.receive()?.to_string();
    ensure!(message == r#"["message", "news", "upgraded"]"#, "{message}");
    Ok(())
}

/// Checks that the previous release restores a backup of today's.
fn restore_in_previous_release(source: &NodeProcess, directory: &Path) -> Result<()> {
    let cluster = Cluster::build(directory).binary(&previous()).nodes(1).start()?;
    cluster.enable_strong()?;
    let backup = directory.join("backup");
    source.cli(&["backup", "--without-tokens", "--to"]).arg(&backup).run()?;
    let restore = Program::new(previous()).args(["restore", "--endpoint", &cluster.nodes[0].url()]);
    // It would restore the full backup of a chain, and miss the increments.
    let chains = directory.join("chains");
    let switched = NodeProcess::start(&directory.join("switched"), &[])?;
    eventually(|| switched.cli(&["backup", "--full-every=1h", "--to"]).arg(&chains).run())?;
    let chain = fs::read_dir(chains)?.next().expect("a chain")?.path();
    restore.clone().arg("--from").arg(chain).output()?.assert_exit(1, "use a newer `meridian`");
    restore.arg("--from").arg(&backup).run()?;
    ensure!(cluster.request(0, "GET", "/v1/kv/retried/a", "")?.text() == "1");
    cluster.request(0, "GET", "/v1/kv/strong.load/count", "").map(drop)
}

/// Returns an idempotency key whose name depends on the rule of the cluster.
fn uuid_of_now() -> Result<String> {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis();
    Ok(format!("{:08x}-{:04x}-7123-8000-000000005000", now_ms >> 16, now_ms & 0xffff))
}

/// Sends the same batch of increments under the same key, and checks that each counts once.
fn retry(node: &NodeProcess, key: &str) -> Result<()> {
    let ops = ["a", "b"].map(|key| json!({"bucket": "retried", "key": key, "op": "increment"}));
    let body = json!({ "ops": ops }).to_string();
    let answer = node.request("POST", "/v1/batch", &[("idempotency-key", key)], body.as_bytes())?.json();
    ensure!((0..2).all(|at| answer["results"][at]["value"] == 1), "{}: {answer}", node.name());
    Ok(())
}

fn wait_for(nodes: &[NodeProcess], field: &str, expected: &Json) -> Result<()> {
    let is_so = |status: &Json| status.pointer(field) == Some(expected);
    nodes.iter().try_for_each(|node| node.wait_status(is_so).map(drop))
}

#[test]
fn each_command_that_the_previous_release_lacks_waits_for_the_switch() -> Result<()> {
    let scratch = Scratch::new("upgrade-commands");
    let start = |name: &str, binary: &Path, options: &[&str]| {
        Cluster::build(&scratch.path().join(name)).binary(binary).nodes(1).redis().options(options).start()
    };
    let clusters = [start("old", &previous(), &[])?, start("new", binary(), &[HOLD])?];
    let [mut old, mut new] = clusters.each_ref().map(|cluster| cluster.nodes[0].redis_client());
    let (known, all) = (old.ask("COMMAND LIST"), new.ask("COMMAND LIST"));
    // This one is never passed on to a home.
    let is_new = |name: &&Frame| !known.items().contains(name) && name.text() != "sunsubscribe";
    let names = Vec::from_iter(all.items().iter().filter(is_new).map(Frame::text));
    ensure!(names.contains(&"sort".into()), "{names:?}");
    for name in names {
        let arity: i8 = new.ask(&format!("COMMAND INFO {name}")).items()[0].items()[1].to_string().parse()?;
        let reply = new.say(&format!("{name}{}", " 0".repeat(usize::from(arity.unsigned_abs()) - 1)));
        ensure!(reply.contains("until all nodes are upgraded"), "{name}: {reply}");
    }
    Ok(())
}

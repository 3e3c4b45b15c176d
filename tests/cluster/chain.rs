//! A chain of backups while clients write all types, nodes are killed and shards move.

use meridian_harness::conditions::{Size, enlarge};
use meridian_harness::http::Client;
use meridian_harness::{Cluster, Scratch, eventually};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

const INCREMENTS: usize = 20;
/// The method, the key with its parameters, and the body of each write. `#` stands for its number.
const WRITES: [(&str, &str, &str); 17] = [
    ("PUT", "b/register?", "#"),
    ("PUT", "b/multi?type=multi&overwrite=true&", "#"),
    ("PUT", "b/json?type=json&", r#"{"n":#}"#),
    ("POST", "b/counter?", r#"{"op":"increment"}"#),
    ("POST", "b/bounded?type=bounded&", r#"{"op":"increment"}"#),
    ("POST", "b/set?", r##"{"op":"add","members":["#"]}"##),
    ("POST", "b/flag?", r#"{"op":"enable"}"#),
    ("POST", "b/max?type=max&", r#"{"op":"observe","value":#}"#),
    ("POST", "b/min?type=min&", r#"{"op":"observe","value":-#}"#),
    ("POST", "b/map?", r#"{"op":"increment","path":["n#"]}"#),
    ("POST", "b/sorted?", r##"{"op":"score","member":"#","value":#}"##),
    ("POST", "b/list?", r#"{"op":"push","value":#}"#),
    ("POST", "b/stream?", r##"{"op":"append","fields":{"n":"#"}}"##),
    ("POST", "b/distinct?type=distinct&", r##"{"op":"add","members":["#"]}"##),
    ("PUT", "b/expiring?ttl=#h&", "the same"),
    ("PUT", "strong.b/one?", "#"),
    ("PUT", "strong.b/two?", "#"),
];

/// The status and the body of a read, and the hours until the key expires.
type KeyState = (u16, String, Option<u64>);

/// A state of a key: it begins after `sent`, and each later backup has it or a newer one.
struct Version {
    sent: Instant,
    confirmed: Instant,
    state: KeyState,
}

fn read(client: &mut Client, key: &str) -> anyhow::Result<KeyState> {
    let level = if key.starts_with("strong.") { "" } else { "?consistency=quorum" };
    let answer = client.request("GET", &format!("/v1/kv/{key}{level}"), &[], b"")?;
    anyhow::ensure!([200, 404].contains(&answer.status), "{key}: {}", answer.text());
    let hours = answer
        .header("meridian-expires-in")
        .map(|ms| ms.parse::<u64>().expect("a number").div_ceil(3_600_000));
    Ok((answer.status, if answer.status == 200 { answer.text() } else { String::new() }, hours))
}

fn key_of(target: &str) -> &str {
    target.split('?').next().expect("a key")
}

/// Writes each key in turn, and deletes it now and then. Returns the versions of each.
fn write(client: &mut Client, is_done: &AtomicBool) -> Vec<Vec<Version>> {
    let start = Instant::now();
    let absent = || vec![Version { sent: start, confirmed: start, state: (404, String::new(), None) }];
    let mut versions = Vec::from(WRITES.map(|_| absent()));
    for round in (1..).take_while(|_| !is_done.load(SeqCst)) {
        for (index, (method, target, body)) in WRITES.into_iter().enumerate() {
            let (key, number) = (key_of(target), round.to_string());
            let (method, target, body) = match (round + index) % 4 {
                0 => ("DELETE", format!("{key}?"), String::new()),
                _ => (method, target.replace('#', &number), body.replace('#', &number)),
            };
            let level = if key.starts_with("strong.") { "" } else { "consistency=quorum" };
            let name = format!(
                "{}:{round}-{index}",
                SystemTime::now().duration_since(UNIX_EPOCH).expect("today").as_secs()
            );
            let sent = Instant::now();
            let confirm = || {
                let headers = [("idempotency-key", name.as_str())];
                let answer =
                    client.request(method, &format!("/v1/kv/{target}{level}"), &headers, body.as_bytes())?;
                anyhow::ensure!([200, 204].contains(&answer.status), "{method} {target}: {}", answer.text());
                Ok(Instant::now())
            };
            let confirmed = eventually(confirm).expect("the write is confirmed");
            let state = eventually(|| read(client, key)).expect("the key is read");
            versions[index].push(Version { sent, confirmed, state });
        }
    }
    versions
}

/// Takes the backups through changing nodes. Returns the output of each, and the times of its run.
fn back_up(cluster: &mut Cluster, root: &str) -> anyhow::Result<Vec<(Value, Instant, Instant)>> {
    let mut backups = Vec::new();
    for number in 0..=INCREMENTS {
        // The second and third node are away in turn. Later the shards move to a fourth one.
        let victim = (number < 12).then_some(1 + number / 2 % 2);
        match victim {
            Some(victim) if number % 2 == 0 => drop(cluster.nodes[victim].kill()?),
            Some(victim) => cluster.nodes[victim].restart()?,
            None if number == 13 => cluster.add("n4", &[])?,
            None if number == 15 => drop(eventually(|| {
                cluster.nodes[0]
                    .cli(&["cluster", "commit", "--copies=3", "--yes"])
                    .arg("--data-dir")
                    .arg(cluster.nodes[0].data())
                    .run()
            })?),
            None => {}
        }
        let through = victim
            .map_or(number % cluster.nodes.len(), |victim| if number % 2 == 0 { 3 - victim } else { victim });
        let command =
            cluster.nodes[through].cli(&["backup", "--to", root, "--full-every=1h", "--consistency=quorum"]);
        backups.push(eventually(|| {
            let began = Instant::now();
            Ok((serde_json::from_str(&command.run()?)?, began, Instant::now()))
        })?);
    }
    Ok(backups)
}

#[test]
fn a_restore_to_each_increment_gives_every_key_a_state_that_it_had_during_that_backup() {
    let scratch = Scratch::new("backup-chain");
    let mut cluster = Cluster::start_with(&scratch.path().join("old"), 3, &["--shards=8"]).unwrap();
    cluster.wait_voters(3, 0).unwrap();
    cluster.enable_strong().unwrap();
    let (root, is_done) = (scratch.path().join("all").to_str().unwrap().to_owned(), AtomicBool::new(false));
    let mut first = cluster.nodes[0].client().unwrap();
    let (versions, backups) = thread::scope(|scope| {
        let writer = scope.spawn(|| write(&mut first, &is_done));
        let backups = back_up(&mut cluster, &root);
        is_done.store(true, SeqCst);
        (writer.join().unwrap(), backups.unwrap())
    });
    assert_eq!(backups[INCREMENTS].0["increment"], INCREMENTS, "one chain has gone on");
    let of_changes = backups.iter().filter(|(saved, ..)| saved["whole_parts"] == 0).count();
    assert!(of_changes >= INCREMENTS / 2, "{backups:?}");
    drop(cluster);

    let new = Cluster::start_with(&scratch.path().join("new"), 1, &["--shards=2"]).unwrap();
    new.enable_strong().unwrap();
    let (node, mut client) = (&new.nodes[0], new.nodes[0].client().unwrap());
    for (saved, began, ended) in &backups {
        ["b", "strong.b"].iter().for_each(|bucket| drop(node.prints(&["del", bucket, "--all", "--yes"])));
        node.prints(&[
            "restore",
            "--from",
            &root,
            "--at",
            saved["began"].as_str().unwrap(),
            "--only-missing",
        ]);
        for ((_, target, _), versions) in WRITES.iter().zip(&versions) {
            let oldest = versions.iter().rposition(|it| it.confirmed < *began).unwrap_or(0);
            let allowed = Vec::from_iter(
                versions[oldest..].iter().take_while(|it| it.sent < *ended).map(|it| &it.state),
            );
            let restored = read(&mut client, key_of(target)).unwrap();
            assert!(
                allowed.contains(&&restored),
                "{target} in {saved}: {restored:?} is not among {allowed:?}"
            );
        }
    }
}

#[test]
fn an_increment_from_a_cut_off_node_says_that_it_is_behind_and_the_chain_goes_on() {
    let scratch = Scratch::new("backup-chain-cut");
    let cluster = Cluster::start_with(scratch.path(), 2, &["--shards=2"]).unwrap();
    cluster.wait_healthy().unwrap();
    let run = |at: usize, line: &str| {
        cluster.nodes[at].cli(&[]).words(line).current_dir(scratch.path()).output().unwrap()
    };
    let add = |at| run(at, "backup --to all --full-every 1h --consistency local");
    eventually(|| cluster.request(0, "PUT", "/v1/kv/b/k?consistency=all", "v")).unwrap();
    add(0).assert_exit(0, "");
    cluster.cut_off(1).unwrap();
    cluster.request(0, "DELETE", "/v1/kv/b/k", "").unwrap();
    let ahead: Value = serde_json::from_str(&add(0).stdout).unwrap();
    let warning = format!("lacks writes that the one of {} has", ahead["began"].as_str().unwrap());
    for output in [add(1), add(1), run(1, "backup verify all --at now")] {
        assert!(output.ended_with(0, &warning), "{output:?}");
    }
    cluster.heal(1).unwrap();
    cluster.wait_converged().unwrap();
    add(1).assert_exit(0, "");
    let verified = run(1, "backup verify all --at now");
    assert!(verified.stderr.is_empty() && verified.stdout.contains(r#""keys":0"#), "{verified:?}");
}

#[test]
fn a_long_restore_without_a_terminal_logs_its_progress() -> anyhow::Result<()> {
    let scratch = Scratch::new("chain-progress");
    let cluster = Cluster::start_with(scratch.path(), 1, &["--shards=4"])?;
    let node = &cluster.nodes[0];
    enlarge(node, "b", Size::Values { count: 30_000, bytes: 10 })?;
    let command = |line| node.cli(&[]).words(line).current_dir(scratch.path());
    command("backup --to all").run()?;
    let restore = command("restore --from all --bucket b --into c --timeout 60s");
    let restore = restore.log(scratch.path().join("restore.log")).start()?;
    node.wait_for("/v1/kv/c?limit=1", "\"key\"");
    node.freeze()?;
    restore.wait_for_log(" of 30000 records");
    node.go_on()
}

//! Crashes, stops and damaged files: no acknowledged write is lost, and a damaged database is not
//! opened.

use meridian_harness::conditions::{SLOW_SYNC, slow_disk, start_with_disks};
use meridian_harness::http::Client;
use meridian_harness::{Cluster, NodeProcess, PATIENCE, Scratch};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const WRITERS: usize = 6;
/// Number of kills, each at a random time.
const ROUNDS: u64 = 50;

/// The acknowledged writes of one writer.
#[derive(Default)]
struct WriterState {
    /// The last acknowledged value, and the last value sent.
    register: (u64, u64),
    /// The number of acknowledged increments, and the number sent.
    counter: (u64, u64),
    /// The last acknowledged member, and the last one sent. All earlier members are in the set.
    members: (u64, u64),
}

/// Writes to the writer's own keys until the node is down.
fn write_until_gone(address: SocketAddr, writer: usize, mut known: WriterState) -> WriterState {
    let Ok(mut client) = Client::connect(address) else { return known };
    let mut done = |method: &str, kind: &str, body: String| {
        let answer = client.request(method, &format!("/v1/kv/load/{kind}-{writer}"), &[], body.as_bytes());
        answer.is_ok_and(|answer| {
            assert!(matches!(answer.status, 200 | 204 | 503 | 504), "{}", answer.text());
            answer.status < 300
        })
    };
    loop {
        known.register.1 += 1;
        if !done("PUT", "register", known.register.1.to_string()) {
            return known;
        }
        known.register.0 = known.register.1;
        known.counter.1 += 1;
        if !done("POST", "counter", r#"{"op":"increment"}"#.into()) {
            return known;
        }
        known.counter.0 += 1;
        known.members.1 += 1;
        if !done("POST", "set", format!(r#"{{"op":"add","members":["{}"]}}"#, known.members.1)) {
            return known;
        }
        known.members.0 = known.members.1;
    }
}

/// Checks the values of a writer's keys. Returns them as the state from which the writer continues.
fn check(node: &NodeProcess, writer: usize, known: &WriterState) -> WriterState {
    let read = |kind: &str| {
        let answer = node.get(&format!("/v1/kv/load/{kind}-{writer}")).expect("the node answers");
        if answer.status == 404 { String::new() } else { answer.text() }
    };
    let register = read("register").parse().unwrap_or(0);
    assert!(
        [known.register.0, known.register.1].contains(&register),
        "register {register}, {:?}",
        known.register
    );
    let counter = read("counter").parse().unwrap_or(0);
    assert!((known.counter.0..=known.counter.1).contains(&counter), "counter {counter}, {:?}", known.counter);
    let set = read("set");
    let members: BTreeMap<u64, ()> = set
        .trim_matches(['[', ']'])
        .split(',')
        .filter_map(|m| Some((m.trim_matches('"').parse().ok()?, ())))
        .collect();
    for member in 1..=known.members.0 {
        assert!(members.contains_key(&member), "the acknowledged member {member} is missing");
    }
    let newest = members.keys().last().copied().unwrap_or(0);
    assert!(newest <= known.members.1, "member {newest} was never written");
    WriterState { register: (register, register), counter: (counter, counter), members: (newest, newest) }
}

fn load(node: &NodeProcess, known: Vec<WriterState>) -> Vec<JoinHandle<WriterState>> {
    let address = node.address();
    let writer = |(writer, known)| thread::spawn(move || write_until_gone(address, writer, known));
    known.into_iter().enumerate().map(writer).collect()
}

fn known_by(writers: Vec<JoinHandle<WriterState>>) -> Vec<WriterState> {
    writers.into_iter().map(|writer| writer.join().expect("the writer does not panic")).collect()
}

#[test]
fn kills_under_load_lose_no_acknowledged_write() {
    let scratch = Scratch::new("kills");
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut node = NodeProcess::start(scratch.path(), &[]).expect("the node starts");
    let mut known: Vec<WriterState> = (0..WRITERS).map(|_| WriterState::default()).collect();
    for round in 0..ROUNDS {
        let writers = load(&node, known);
        thread::park_timeout(Duration::from_millis(rng.random_range(20..400)));
        node.kill().expect("the node runs");
        let after = known_by(writers);
        node.restart().unwrap_or_else(|error| panic!("round {round}: {error:#}"));
        known = after.iter().enumerate().map(|(writer, known)| check(&node, writer, known)).collect();
    }
    let written: u64 = known.iter().map(|known| known.counter.0).sum();
    assert!(written > ROUNDS * WRITERS as u64, "too few writes: {written} increments");
}

#[test]
fn a_stopped_node_exits_with_success_and_loses_nothing() {
    let scratch = Scratch::new("stop");
    let mut node = NodeProcess::start(scratch.path(), &[]).expect("the node starts");
    let mut idle = node.client().expect("the node listens");
    assert_eq!(idle.request("GET", "/healthz", &[], b"").expect("the node answers").status, 200);
    let writers = load(&node, (0..WRITERS).map(|_| WriterState::default()).collect());
    for writer in 0..WRITERS {
        node.wait_for(&format!("/v1/kv/load/set-{writer}"), "\"50\"");
    }
    let began = std::time::Instant::now();
    let status = node.terminate().expect("the process exits");
    assert!(status.success(), "{status}: {}", node.log());
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    let known = known_by(writers);
    node.restart().expect("the node restarts");
    for (writer, known) in known.iter().enumerate() {
        let there = check(&node, writer, known);
        assert!(there.counter.0 > 0, "there were writes");
    }
}

#[test]
fn timed_a_node_with_a_slow_disk_and_a_slow_client_stops_within_ten_seconds() -> anyhow::Result<()> {
    let scratch = Scratch::new("slow-stop");
    let mut cluster = start_with_disks(Cluster::build(scratch.path()).node("n1", &[]))?;
    let node = &mut cluster.nodes[0];
    assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], b"kept")?.status, 204);
    let disk = slow_disk(node, SLOW_SYNC, Duration::ZERO)?;
    let _open = node.begin_put()?;
    let began = std::time::Instant::now();
    assert!(node.terminate()?.success(), "{}", node.log());
    assert!((7..10).contains(&began.elapsed().as_secs()), "{:?}: {}", began.elapsed(), node.log());
    disk.heal()?;
    node.restart()?;
    assert_eq!(node.get("/v1/kv/b/k")?.text(), "kept");
    Ok(())
}

#[test]
fn a_node_starts_after_it_was_killed_during_its_first_start() {
    for file in ["LOCK", "FORMAT", "db", "db/CURRENT", "SYNCED", "MEMBERS"] {
        let scratch = Scratch::new("first-start");
        let mut node = Cluster::build(scratch.path()).prepare_node("n1", &[]).expect("free ports");
        node.spawn().expect("the process starts");
        let began = std::time::Instant::now();
        // A pause would miss the moment.
        while !node.data().join(file).exists() {
            assert!(began.elapsed() < PATIENCE, "no {file}: {}", node.log());
        }
        node.kill().expect("the node runs");
        node.restart().unwrap_or_else(|error| panic!("killed after {file}: {error:#}"));
        assert_eq!(node.request("PUT", "/v1/kv/b/k", &[], b"v").expect("the node answers").status, 204);
    }
}

#[test]
fn a_context_is_valid_after_a_restart() {
    let scratch = Scratch::new("again");
    let mut node = NodeProcess::start(scratch.path(), &[]).expect("the node starts");
    let put = node.request("PUT", "/v1/kv/b/k", &[], b"v").expect("the node answers");
    let context = put.context();
    node.kill().expect("the node runs");
    node.restart().expect("the node restarts");
    let deleted = node.request("DELETE", "/v1/kv/b/k", &[("meridian-context", &context)], b"");
    assert_eq!(deleted.expect("the node answers").status, 204);
    assert_eq!(node.get("/v1/kv/b/k").expect("the node answers").status, 404);
}

#[test]
fn a_second_process_cannot_use_the_same_directory() {
    let scratch = Scratch::new("twice");
    let node = NodeProcess::start(scratch.path(), &[]).expect("the node starts");
    let refused = NodeProcess::start(scratch.path(), &[]);
    let words = format!("{:#}", refused.err().expect("the second process is refused"));
    assert!(words.contains("another process uses it"), "{words}");
    assert_eq!(node.get("/healthz").expect("the first process still answers").status, 200);
}

/// Returns a node that was killed after some writes, and the files of its write-ahead log.
fn killed(scratch: &Path) -> (NodeProcess, Vec<PathBuf>) {
    let mut node = NodeProcess::start(scratch, &[]).expect("the node starts");
    let mut client = node.client().expect("the node listens");
    for n in 0..200 {
        let put =
            client.request("PUT", &format!("/v1/kv/b/{n}"), &[], &[b'v'; 200]).expect("the node answers");
        assert_eq!(put.status, 204);
    }
    node.kill().expect("the node runs");
    let files = fs::read_dir(node.data().join("db")).expect("the database exists");
    let paths = files.map(|file| file.expect("the database exists").path());
    let logs = paths.filter(|path| path.extension().is_some_and(|is| is == "log")).collect();
    (node, logs)
}

/// Returns the content of all files below a directory, by path.
fn everything(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("the file is readable") {
        let path = entry.expect("the file is readable").path();
        // RocksDB writes its own log at every start.
        let is_rocksdb_log = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LOG"));
        if path.is_dir() {
            found.extend(everything(&path));
        } else if path.is_file() && !is_rocksdb_log {
            found.insert(path.clone(), fs::read(&path).expect("the file is readable"));
        }
    }
    found
}

type Harm<'a> = &'a dyn Fn(&Path);

#[test]
fn a_node_does_not_start_with_a_damaged_or_missing_log() {
    let flip = |log: &Path| {
        let mut bytes = fs::read(log).expect("the file is readable");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(log, bytes).expect("the file is writable");
    };
    let cut = |log: &Path| {
        let bytes = fs::read(log).expect("the file is readable");
        fs::write(log, &bytes[..bytes.len() / 2]).expect("the file is writable");
    };
    let remove = |log: &Path| fs::remove_file(log).expect("the file can be deleted");
    let harms: [(&str, Harm<'_>); 3] = [("flip", &flip), ("cut", &cut), ("remove", &remove)];
    for (name, harm) in harms {
        let scratch = Scratch::new(name);
        let (mut node, logs) = killed(scratch.path());
        let newest = logs.iter().max_by_key(|log| fs::metadata(log).map_or(0, |log| log.len()));
        harm(newest.expect("there is a log"));
        let before = everything(&node.data());
        let (status, words) = node.refuses_to_start().expect("the node exits");
        assert_eq!(status.code(), Some(1), "{name}: {words}");
        assert!(words.contains("was changed") && words.contains("backup"), "{name}: {words}");
        assert_eq!(everything(&node.data()), before, "{name}: the files have not changed");
    }
}

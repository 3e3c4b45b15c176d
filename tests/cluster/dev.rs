//! `meridian dev` and `meridian demo`: clusters of child processes.

use meridian_tests::http::Client;
use meridian_tests::process::{Scratch, binary, wait_until};
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const TIME_MAX: Duration = Duration::from_secs(30);

/// Returns the first of the ports for three nodes, all of them free. Tests that run in parallel
/// pass different values of `first`, below the ports of `bind_unused`.
pub(crate) fn free_base(first: u16) -> u16 {
    let is_free = |base: u16| {
        let tcp = (base..base + 3)
            .chain(base + 200..base + 203)
            .all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        tcp && (base + 100..base + 103).all(|port| UdpSocket::bind(("127.0.0.1", port)).is_ok())
    };
    let first = first + (std::process::id() % 2_000) as u16;
    (first..first + 2_000).step_by(7).find(|base| is_free(*base)).expect("some ports are free")
}

fn signal(name: &str, pid: u64) {
    let told = Command::new("kill").args([name, &pid.to_string()]).status().expect("kill runs");
    assert!(told.success(), "{told}");
}

fn is_ready(http: &str) -> bool {
    let address: SocketAddr = http.strip_prefix("http://").expect("a URL").parse().expect("an address");
    let answer = Client::connect(address).and_then(|mut client| client.request("GET", "/readyz", &[], b""));
    answer.is_ok_and(|answer| answer.status == 200)
}

fn start(scratch: &Path, base: u16) -> Child {
    start_in(scratch, "dev", base)
}

fn start_in(scratch: &Path, directory: &str, base: u16) -> Child {
    Command::new(binary())
        .env("XDG_DATA_HOME", scratch.join("home"))
        .env("MERIDIAN_VALUE_BYTES_MAX", "4000")
        .args(["dev", "--http-base", &base.to_string(), "--faults", "--data-dir"])
        .arg(scratch.join(directory))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the node starts")
}

/// Returns the command for an example of the client. `make test` has built them all; cargo would
/// compile their dependencies again, with fewer features.
fn example(name: &str) -> Command {
    if let Some(built) = std::env::var_os("BUILT_EXAMPLES") {
        return Command::new(Path::new(&built).join(name));
    }
    let mut cargo = Command::new(std::env::var_os("CARGO").expect("cargo runs the tests"));
    cargo.args(["run", "--release", "--quiet", "-p", "meridian-client", "--example", name]);
    cargo
}

/// Returns the output of the quickstart as the docs show it.
fn printed() -> String {
    let page = include_str!("../../docs/rust-client.md");
    let command = "$ cargo run --release -p meridian-client --example quickstart\n";
    let (_, printed) = page.split_once(command).expect("the page shows the quickstart");
    printed.split("```").next().expect("the block ends").to_owned()
}

#[test]
fn the_quickstart_prints_what_the_docs_say() {
    let scratch = Scratch::new("quickstart");
    let base = free_base(11_000);
    let mut dev = start(scratch.path(), base);
    let mut lines = BufReader::new(dev.stdout.take().expect("the output is piped")).lines();
    let mut said = || lines.next().expect("there is another line").expect("the line is text");
    wait_until(TIME_MAX, || said() == "ready", || "the cluster is not ready".into());
    let endpoints: Vec<String> = (base..base + 3).map(|port| format!("http://127.0.0.1:{port}")).collect();
    // The second run does not depend on data of the first one.
    for _ in 0..2 {
        let run = example("quickstart")
            .env("MERIDIAN_ENDPOINTS", endpoints.join(","))
            .output()
            .expect("the node runs");
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
        assert_eq!(String::from_utf8_lossy(&run.stdout), printed());
    }
    signal("-TERM", dev.id().into());
    assert!(dev.wait().expect("the process exits").success());
}

#[test]
fn a_cluster_lists_its_nodes_and_stops_all_of_them() {
    let scratch = Scratch::new("dev");
    let base = free_base(10_000);
    let mut dev = start(scratch.path(), base);
    let mut lines = BufReader::new(dev.stdout.take().expect("the output is piped")).lines();
    let mut said = || lines.next().expect("there is another line").expect("the line is text");
    wait_until(TIME_MAX, || said() == "ready", || "the cluster is not ready".into());
    let endpoints = scratch.path().join("dev/endpoints.json");
    let read = std::fs::read(&endpoints).expect("the file exists before `ready` is printed");
    let read: serde_json::Value = serde_json::from_slice(&read).expect("the file is JSON");
    let nodes = read["nodes"].as_array().expect("a list");
    let field = |index: usize, name: &str| nodes[index][name].as_str().expect("a string").to_owned();
    for (index, node) in nodes.iter().enumerate() {
        assert_eq!(field(index, "id"), format!("n{}", index + 1));
        assert_eq!(field(index, "http"), format!("http://127.0.0.1:{}", base + index as u16));
        assert_eq!(field(index, "peer"), format!("127.0.0.1:{}", base + 100 + index as u16));
        assert_eq!(field(index, "redis"), format!("127.0.0.1:{}", base + 200 + index as u16));
        let mut redis =
            meridian_tests::resp::Connection::open(field(index, "redis").parse().expect("an address"));
        wait_until(TIME_MAX, || redis.say("SET k 1") == "OK", || "the port does not serve".into());
        assert!(is_ready(&field(index, "http")));
        let mut client =
            Client::connect(field(index, "http")["http://".len()..].parse().expect("an address"));
        let put =
            client.as_mut().expect("it listens").request("PUT", "/v1/kv/strong.b/k?timeout=15s", &[], b"1");
        assert_eq!(put.expect("it answers").status, 204, "a new cluster has strong keys");
        let command = node["command"].as_array().expect("a list");
        assert!(command.contains(&"--value-bytes-max=4000".into()), "environment variables become options");
    }
    // A second cluster in the same directory or on the same ports fails, and does not disturb the
    // first.
    for (directory, its_base) in [("dev", base + 10), ("other", base)] {
        let second =
            start_in(scratch.path(), directory, its_base).wait_with_output().expect("the process exits");
        assert_eq!(second.status.code(), Some(1), "{directory}");
        assert!(!String::from_utf8_lossy(&second.stdout).contains("ready"), "{directory}");
    }
    assert!(endpoints.exists() && (0..3).all(|index| is_ready(&field(index, "http"))));
    assert_ne!(field(0, "region"), field(1, "region"));
    // A killed node is not restarted automatically. Its command restarts it.
    let http = field(1, "http");
    signal("-KILL", nodes[1]["pid"].as_u64().expect("a number"));
    wait_until(TIME_MAX, || !is_ready(&http), || "the node still runs".into());
    let command: Vec<&str> =
        nodes[1]["command"].as_array().expect("a list").iter().filter_map(|word| word.as_str()).collect();
    let mut again = Command::new(command[0])
        .args(&command[1..])
        .env("XDG_DATA_HOME", scratch.path().join("home"))
        .stderr(Stdio::null())
        .spawn()
        .expect("the command starts it");
    wait_until(TIME_MAX, || is_ready(&http), || "the node is not ready".into());
    signal("-TERM", u64::from(dev.id()));
    assert!(dev.wait().expect("the process exits").success());
    assert!(again.wait().expect("the restarted node was stopped too").success());
    assert!(!endpoints.exists(), "the nodes no longer run");
    assert!((0..3).all(|index| !is_ready(&field(index, "http"))));
}

#[test]
fn a_cluster_takes_other_ports_if_the_default_ones_are_in_use() {
    let scratch = Scratch::new("dev-default-ports");
    // If another process listens on the port already, the test needs no listener of its own.
    let _in_use = TcpListener::bind(("127.0.0.1", 7480));
    let mut dev = Command::new(binary())
        .env("XDG_DATA_HOME", scratch.path().join("home"))
        .args(["dev", "--nodes", "1", "--data-dir"])
        .arg(scratch.path().join("dev"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the node starts");
    let mut lines = BufReader::new(dev.stdout.take().expect("the output is piped")).lines();
    let node = lines.next().expect("a line for the node").expect("the line is text");
    let http = node.split_whitespace().find(|word| word.starts_with("http://")).expect("an address");
    assert!(http != "http://127.0.0.1:7480" && is_ready(http), "{node}");
    signal("-TERM", dev.id().into());
    let ended = dev.wait_with_output().expect("the process exits");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success() && said.contains("in use: using"), "{said}");
}

/// Packs the binary as `make dist` does, unpacks the archive, and returns the path of the binary.
fn unpacked(directory: &Path) -> PathBuf {
    let pack = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/dist/pack");
    let packed = Command::new(pack).arg(binary()).arg(directory).output().expect("the script runs");
    assert!(packed.status.success(), "{}", String::from_utf8_lossy(&packed.stderr));
    let archive = PathBuf::from(String::from_utf8_lossy(&packed.stdout).lines().next().expect("a path"));
    let tar = Command::new("tar").arg("-xzf").arg(&archive).current_dir(directory).status();
    assert!(tar.expect("tar runs").success());
    let binary = archive.with_extension("").with_extension("").join("meridian");
    assert!(binary.is_file(), "the archive has the binary");
    binary
}

#[test]
fn the_packed_binary_runs_the_demo_and_leaves_nothing_behind() {
    let dist = Scratch::new("dist");
    let binary = unpacked(dist.path());
    let scratch = Scratch::new("demo");
    let demo = || {
        let mut command = Command::new(&binary);
        command.arg("demo").env_clear().env("TMPDIR", scratch.path());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the node starts")
    };
    let is_empty = || std::fs::read_dir(scratch.path()).expect("the directory exists").next().is_none();
    let ended = demo().wait_with_output().expect("the process exits");
    let story = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{story}{}", String::from_utf8_lossy(&ended.stderr));
    assert!(story.contains("visits  1300              1300              1300"), "{story}");
    for line in ["n1 (eu)  increment  accepted", "n1 (eu)  lock       refused", "n2 (us)  lock       granted"]
    {
        assert!(story.contains(line), "{story}");
    }
    assert!(is_empty());
    // Ctrl-C stops the nodes too.
    let mut interrupted = demo();
    let mut lines = BufReader::new(interrupted.stdout.take().expect("the output is piped")).lines();
    let mut said = || lines.next().expect("there is another line").expect("the line is text");
    let mut http = String::new();
    while !http.starts_with("http://") {
        http = said().split_whitespace().last().unwrap_or_default().to_owned();
    }
    signal("-INT", interrupted.id().into());
    assert_eq!(interrupted.wait().expect("the process exits").code(), Some(1));
    assert!(is_empty() && !is_ready(&http));
}

#[test]
fn a_cluster_stops_if_one_of_its_nodes_cannot_start() {
    let scratch = Scratch::new("dev-port");
    let base = free_base(12_000);
    let taken = TcpListener::bind(("127.0.0.1", base + 1)).expect("the port is free");
    let dev = start(scratch.path(), base).wait_with_output().expect("the process exits");
    assert_eq!(dev.status.code(), Some(1));
    assert!(!String::from_utf8_lossy(&dev.stdout).contains("ready"));
    drop(taken);
    assert!(TcpListener::bind(("127.0.0.1", base)).is_ok(), "n1 was stopped too");
}

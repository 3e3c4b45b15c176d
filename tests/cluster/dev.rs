//! `meridian dev` and `meridian demo`: clusters of child processes.

use meridian_harness::http::Client;
use meridian_harness::{Process, Program, Scratch, Signal, binary, ports, wait_until};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

fn dev(scratch: &Scratch, directory: &str) -> Program {
    let dev = Program::meridian().env("XDG_DATA_HOME", scratch.path().join("home")).with_children();
    dev.words("dev --data-dir").arg(scratch.path().join(directory))
}

fn dev_at(scratch: &Scratch, directory: &str, base: u16) -> Program {
    dev(scratch, directory)
        .env("MERIDIAN_VALUE_BYTES_MAX", "4000")
        .words(&format!("--faults --http-base {base}"))
}

fn is_ready(http: &str) -> bool {
    let address: SocketAddr = http.strip_prefix("http://").expect("a URL").parse().expect("an address");
    let answer = Client::connect(address).and_then(|mut client| client.request("GET", "/readyz", &[], b""));
    answer.is_ok_and(|answer| answer.status == 200)
}

/// Returns the command for an example of the client. `make check` has built them all; cargo would
/// compile their dependencies again, with fewer features.
fn example(name: &str) -> Program {
    if let Some(built) = std::env::var_os("BUILT_EXAMPLES") {
        return Program::new(Path::new(&built).join(name));
    }
    let cargo = Program::new(std::env::var_os("CARGO").expect("cargo runs the tests"));
    cargo.words("run --quiet -p meridian-client --example").arg(name)
}

/// Returns the output of an example as the docs show it.
fn printed(name: &str) -> String {
    let page = include_str!("../../docs/rust-client.md");
    let command = format!("$ cargo run -p meridian-client --example {name}\n");
    let (_, printed) = page.split_once(&command).expect("the page shows the example");
    printed.split("```").next().expect("the block ends").to_owned()
}

#[test]
fn the_quickstart_prints_what_the_docs_say() {
    let scratch = Scratch::new("quickstart");
    let base = ports::block().unwrap();
    let mut dev = dev_at(&scratch, "dev", base).start().unwrap();
    while dev.line().unwrap() != "ready" {}
    let endpoints: Vec<String> = (base..base + 3).map(|port| format!("http://127.0.0.1:{port}")).collect();
    // The second run does not depend on data of the first one.
    for _ in 0..2 {
        assert_eq!(
            example("quickstart").env("MERIDIAN_ENDPOINTS", endpoints.join(",")).run().unwrap(),
            printed("quickstart")
        );
    }
    assert_eq!(
        example("guide").env("MERIDIAN_ENDPOINTS", endpoints.join(",")).run().unwrap(),
        printed("guide")
    );
    dev.signal(Signal::TERM).unwrap();
    assert!(dev.wait().expect("the process exits").success());
}

#[test]
fn a_cluster_lists_its_nodes_and_stops_all_of_them() {
    let scratch = Scratch::new("dev");
    let base = ports::block().unwrap();
    let mut dev = dev_at(&scratch, "dev", base).start().unwrap();
    while dev.line().unwrap() != "ready" {}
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
            meridian_harness::resp::Connection::open(field(index, "redis").parse().expect("an address"));
        wait_until(|| redis.say("SET k 1") == "OK", || "the port does not serve".into());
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
        let second = dev_at(&scratch, directory, its_base).output().unwrap();
        assert_eq!(second.status.code(), Some(1), "{directory}");
        assert!(!second.stdout.contains("ready"), "{directory}");
    }
    assert!(endpoints.exists() && (0..3).all(|index| is_ready(&field(index, "http"))));
    assert_ne!(field(0, "region"), field(1, "region"));
    // A killed node is not restarted automatically. Its command restarts it.
    let http = field(1, "http");
    Program::new("kill").args(["-KILL", &nodes[1]["pid"].to_string()]).run().unwrap();
    wait_until(|| !is_ready(&http), || "the node still runs".into());
    let command: Vec<&str> =
        nodes[1]["command"].as_array().expect("a list").iter().filter_map(|word| word.as_str()).collect();
    let again =
        Program::new(command[0]).args(&command[1..]).env("XDG_DATA_HOME", scratch.path().join("home"));
    let mut again = again.start().unwrap();
    again.wait_ready(|| is_ready(&http)).unwrap();
    dev.signal(Signal::TERM).unwrap();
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
    let mut dev = dev(&scratch, "dev").words("--nodes 1").start().unwrap();
    let node = dev.line().unwrap();
    let http = node.split_whitespace().find(|word| word.starts_with("http://")).expect("an address");
    assert!(http != "http://127.0.0.1:7480" && is_ready(http), "{node}");
    dev.signal(Signal::TERM).unwrap();
    let ended = dev.finish().unwrap();
    assert!(ended.ended_with(0, "in use: using"), "{ended:?}");
}

/// Starts `meridian dev`, and waits until it is ready.
fn ready_dev(scratch: &Scratch, directory: &str, base: u16, nodes: u16) -> Process {
    let mut dev =
        dev_at(scratch, directory, base).words(&format!("--nodes {nodes}")).start().expect("it starts");
    while dev.line().expect("it gets ready") != "ready" {}
    dev
}

/// Returns the command for a node that is started by hand.
fn by_hand(scratch: &Scratch, port: u16, words: &str) -> Program {
    let start =
        Program::meridian().env("XDG_DATA_HOME", scratch.path().join("home")).current_dir(scratch.path());
    start.words(&format!("start --http 127.0.0.1:{port} --peer 127.0.0.1:{} {words}", port + 100))
}

fn ready_by_hand(scratch: &Scratch, port: u16, words: &str) -> Process {
    let mut node = by_hand(scratch, port, words).start().expect("it starts");
    node.wait_ready(|| is_ready(&format!("http://127.0.0.1:{port}"))).expect("it gets ready");
    node
}

fn stop(mut process: Process) {
    process.signal(Signal::TERM).expect("the process runs");
    assert!(process.wait().expect("the process exits").success());
}

/// Returns the status of a request for the key `k` in a bucket.
fn status(port: u16, method: &str, bucket: &str) -> u16 {
    let mut client = Client::connect(([127, 0, 0, 1], port).into()).expect("the node listens");
    client.request(method, &format!("/v1/kv/{bucket}/k"), &[], b"").expect("the node answers").status
}

#[test]
fn two_directories_are_two_clusters_that_refuse_each_other() {
    let scratch = Scratch::new("dev-two");
    let base = ports::block().unwrap();
    let first = ready_dev(&scratch, "a", base, 2);
    assert_eq!(status(base, "PUT", "a"), 204);
    stop(first);
    // The second cluster takes a port that n2 of the first one remembers.
    let second = ready_dev(&scratch, "b", base, 1);
    assert_eq!(status(base, "PUT", "b"), 204);
    let cluster = |node: &str| std::fs::read(scratch.path().join(node).join("CLUSTER")).unwrap();
    assert_eq!(cluster("a/n1"), cluster("a/n2"));
    assert_ne!(cluster("a/n1"), cluster("b/n1"));
    let joined = format!("--name n2 --data-dir a/n2 --join 127.0.0.1:{}", base + 100);
    let refused = by_hand(&scratch, base + 20, &joined).output().unwrap();
    assert!(refused.ended_with(1, "belongs to cluster"), "{refused:?}");
    let first = ready_dev(&scratch, "a", base + 10, 2);
    assert_eq!([status(base + 10, "GET", "a"), status(base + 10, "GET", "b")], [200, 404]);
    assert_eq!([status(base, "GET", "a"), status(base, "GET", "b")], [404, 200]);
    stop(first);
    stop(second);
}

#[test]
fn a_gateway_and_a_node_join_by_the_address_alone() {
    let scratch = Scratch::new("dev-join");
    let base = ports::block().unwrap();
    let dev = ready_dev(&scratch, "dev", base, 1);
    assert_eq!(status(base, "PUT", "a"), 204);
    for (port, words) in
        [(base + 10, "--gateway --name g1 --data-dir g1"), (base + 11, "--name x --data-dir x")]
    {
        let node = ready_by_hand(&scratch, port, &format!("{words} --join 127.0.0.1:{}", base + 100));
        assert_eq!(status(port, "GET", "a"), 200, "{words}");
        stop(node);
    }
    stop(dev);
    // The data names its authority also while `meridian dev` does not run.
    let _node = ready_by_hand(&scratch, base + 11, "--name x --data-dir x");
    assert_eq!(status(base + 11, "GET", "a"), 200);
}

#[test]
fn the_nodes_stop_when_the_terminal_closes() {
    let scratch = Scratch::new("dev-hangup");
    let base = ports::block().unwrap();
    let close_when_ready = "import os, pty, sys
child, terminal = pty.fork()
if child == 0: os.execv(sys.argv[1], sys.argv[1:])
with open(terminal) as lines: next(line for line in lines if line.strip() == 'ready')
os.waitpid(child, 0)";
    let python = Program::new("python3").env("XDG_DATA_HOME", scratch.path().join("home")).with_children();
    let dev = python.args(["-c", close_when_ready]).arg(binary()).current_dir(scratch.path());
    dev.words(&format!("dev --nodes 1 --data-dir dev --http-base {base}")).run().unwrap();
    assert!(TcpListener::bind(("127.0.0.1", base)).is_ok(), "the node still listens");
}

#[test]
fn a_directory_of_the_users_authority_opens_and_grows() {
    let scratch = Scratch::new("dev-shared");
    let base = ports::block().unwrap();
    // 0.2.0 started its nodes like this.
    let node = ready_by_hand(&scratch, base, "--name n1 --region eu --data-dir dev/n1");
    assert_eq!(status(base, "PUT", "a"), 204);
    stop(node);
    let dev = ready_dev(&scratch, "dev", base, 2);
    assert_eq!([status(base, "GET", "a"), status(base + 1, "GET", "a")], [200, 200]);
    stop(dev);
}

/// Packs the binary as `make dist` does, unpacks the archive, and returns the path of the binary.
fn unpacked(directory: &Path) -> PathBuf {
    let pack = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/dist/pack");
    let packed = Program::new(pack).arg(binary()).arg(directory).run().expect("the script works");
    let archive = PathBuf::from(packed.lines().next().expect("a path"));
    Program::new("tar").arg("-xzf").arg(&archive).current_dir(directory).run().expect("tar works");
    let binary = archive.with_extension("").with_extension("").join("meridian");
    assert!(binary.is_file(), "the archive has the binary");
    binary
}

#[test]
fn the_packed_binary_runs_the_demo_and_leaves_nothing_behind() {
    let dist = Scratch::new("dist");
    let binary = unpacked(dist.path());
    let scratch = Scratch::new("demo");
    let demo = Program::new(binary).arg("demo").env_clear().env("TMPDIR", scratch.path()).with_children();
    let is_empty = || std::fs::read_dir(scratch.path()).expect("the directory exists").next().is_none();
    let story = demo.run().unwrap();
    assert!(story.contains("visits  1300                 1300                 1300"), "{story}");
    assert!(story.contains("cart    tea×3 jam×2 egg×1    tea×3 jam×2 egg×1    tea×3 jam×2 egg×1"), "{story}");
    assert!(story.contains("stock   0                    0                    0"), "{story}");
    for line in ["n1 (eu)  increment  accepted", "n1 (eu)  lock       refused", "n2 (us)  lock       granted"]
    {
        assert!(story.contains(line), "{story}");
    }
    assert!(is_empty());
    // Ctrl-C stops the nodes too.
    let mut interrupted = demo.start().unwrap();
    let mut http = String::new();
    while !http.starts_with("http://") {
        http = interrupted.line().unwrap().split_whitespace().last().unwrap_or_default().to_owned();
    }
    interrupted.signal(Signal::INT).unwrap();
    assert_eq!(interrupted.wait().expect("the process exits").code(), Some(1));
    assert!(is_empty() && !is_ready(&http));
}

#[test]
fn a_cluster_stops_if_one_of_its_nodes_cannot_start() {
    let scratch = Scratch::new("dev-port");
    let base = ports::block().unwrap();
    let taken = TcpListener::bind(("127.0.0.1", base + 1)).expect("the port is free");
    let dev = dev_at(&scratch, "dev", base).output().unwrap();
    assert_eq!(dev.status.code(), Some(1));
    assert!(!dev.stdout.contains("ready"));
    drop(taken);
    assert!(TcpListener::bind(("127.0.0.1", base)).is_ok(), "n1 was stopped too");
}

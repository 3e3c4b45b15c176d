//! Nodes that serve the Redis protocol, and a real Redis to compare them with.

use crate::cluster::Cluster;
use crate::process::{NodeProcess, Scratch, wait_until};
use crate::resp::Connection;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

pub use meridian_harness::redis_server::RedisServer;

/// Maximum time for a condition.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Starts the nodes n1, n2, … with `--faults`, `--redis` and the options of each, separated by
/// spaces. Waits until all are connected and none answers `LOADING`.
///
/// # Panics
/// If a node does not start.
pub fn start(scratch: &Scratch, options: &[&str]) -> Cluster {
    let cluster = join(scratch, options);
    cluster.nodes.iter().for_each(|node| drop(connect(node)));
    cluster
}

/// Like [`start`], but the nodes may answer `LOADING`.
///
/// # Panics
/// If a node does not start.
pub fn join(scratch: &Scratch, options: &[&str]) -> Cluster {
    let prepare = |(at, options): (usize, &&str)| {
        let (name, home) = (format!("n{}", at + 1), scratch.path().join("home"));
        let options: Vec<&str> = options.split_whitespace().chain(["--faults"]).collect();
        let mut node = NodeProcess::prepare(&name, &scratch.path().join(&name), &home, &options)?;
        node.serve_redis().map(|()| node)
    };
    let nodes = options.iter().enumerate().map(prepare).collect::<Result<Vec<_>, _>>().expect("free ports");
    let addresses: Vec<SocketAddr> = nodes.iter().map(NodeProcess::peer).collect();
    Cluster::join(nodes, &addresses).expect("the nodes start")
}

/// Connects to a node, and waits until it answers neither `LOADING` nor `TRYAGAIN`.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn connect(node: &NodeProcess) -> Connection {
    let mut connection = Connection::open(node.redis());
    let serves = || {
        let reply = connection.say("EXISTS ready");
        !reply.starts_with("-LOADING") && !reply.starts_with("-TRYAGAIN")
    };
    wait_until(PATIENCE, serves, || format!("{} does not serve: {}", node.name(), node.log()));
    connection
}

/// Returns a command for `redis-server`, `redis-cli` or `redis-benchmark`. The programs lie beside
/// the file that the variable `REDIS` names, or else in the search path.
pub fn program(name: &str) -> Command {
    let server = PathBuf::from(std::env::var_os("REDIS").unwrap_or_default());
    let mut command = Command::new(server.with_file_name(name));
    // Debian's packages are only unpacked, with their libraries.
    let unpacked = server.parent().and_then(Path::parent).map(|usr| usr.join("lib"));
    if let Some(Ok(entries)) = unpacked.map(fs::read_dir) {
        let paths = entries.map(|entry| entry.expect("a readable directory").path());
        let libraries = paths.filter(|path| path.to_string_lossy().contains("-linux-"));
        command.envs(libraries.map(|path| ("LD_LIBRARY_PATH", path)));
    }
    command.stdin(Stdio::null());
    command
}

//! The measured programs, with the settings that they have in all races.

use super::summary::Heat;
use crate::options::CeilingOptions;
use anyhow::Context as _;
use meridian_harness::redis_server::{RedisServer, unpacked};
use meridian_harness::strong::NODES;
use meridian_harness::{Cluster, ClusterBuilder, NodeProcess, Process, Program, ports};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;

/// `meridian-ceiling` as a plain HTTP server. It is killed on drop.
pub(crate) struct BareHttp {
    pub(crate) address: SocketAddr,
    pub(crate) process: Process,
}

/// The figures of `meridian-ceiling` as a plain writer on the disk.
#[derive(Deserialize)]
pub(crate) struct Disk {
    writes_per_second: f64,
    pub(crate) fdatasync_ms: f64,
}

/// Starts a single node.
pub(crate) fn node(binary: &Path, directory: &Path) -> anyhow::Result<NodeProcess> {
    single(settings(binary, directory))
}

/// Starts a single node with a cache of this size, or of the default one.
pub(crate) fn node_with_cache(
    binary: &Path,
    directory: &Path,
    size: Option<&str>,
) -> anyhow::Result<NodeProcess> {
    let option = size.map(|size| format!("--cache-bytes={size}"));
    single(settings(binary, directory).options(option.as_deref().as_slice()))
}

/// Starts a single node, and waits until it serves the Redis protocol.
pub(crate) fn redis_node(binary: &Path, directory: &Path) -> anyhow::Result<NodeProcess> {
    single(settings(binary, directory).redis()).inspect(|node| drop(node.redis_client()))
}

/// Starts three nodes, and waits until they are healthy.
pub(crate) fn cluster(binary: &Path, directory: &Path) -> anyhow::Result<Cluster> {
    three(settings(binary, directory))
}

/// Starts three nodes with Redis ports, and waits until they are healthy.
pub(crate) fn redis_cluster(binary: &Path, directory: &Path) -> anyhow::Result<Cluster> {
    three(settings(binary, directory).redis())
}

/// Returns the HTTP addresses of the nodes.
pub(crate) fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.nodes.iter().map(NodeProcess::address).collect()
}

/// Returns the processes of the nodes that run.
pub(crate) fn processes(cluster: &Cluster) -> impl Iterator<Item = &Process> {
    cluster.nodes.iter().filter_map(|node| node.process().ok())
}

/// Starts a Redis or a Valkey that syncs every write.
pub(crate) fn redis(binary: &Path, directory: &Path) -> anyhow::Result<RedisServer> {
    RedisServer::start_with(unpacked(binary).words("--appendonly yes --appendfsync always"), directory)
}

/// Starts a Kvrocks that syncs every write.
pub(crate) fn kvrocks(binary: &Path, directory: &Path) -> anyhow::Result<RedisServer> {
    RedisServer::start_with(Program::new(binary).words("--rocksdb.write_options.sync yes"), directory)
}

/// Returns the first line that a program prints for `--version`.
pub(crate) fn version(program: &Path) -> anyhow::Result<String> {
    Ok(unpacked(program).arg("--version").run()?.lines().next().unwrap_or_default().into())
}

impl BareHttp {
    /// Starts the server, and waits until it listens.
    pub(crate) fn start(options: &CeilingOptions) -> anyhow::Result<BareHttp> {
        let address = ports::unused()?;
        let mut process = ceiling(options, "http")?.words(&format!("--http {address}")).start()?;
        process.wait_listening(address)?;
        Ok(BareHttp { address, process })
    }
}

impl Disk {
    /// Measures the disk of a directory, and removes what it has written.
    pub(crate) fn measure(options: &CeilingOptions, directory: &Path) -> anyhow::Result<Disk> {
        let CeilingOptions { keys, connections, duration, .. } = options;
        let sizes = format!("--keys {keys} --batch {connections} --seconds {}", duration.as_secs().max(1));
        let data = directory.join("disk");
        let figures = ceiling(options, "disk")?.words(&sizes).arg("--data-dir").arg(&data).run()?;
        std::fs::remove_dir_all(data)?;
        Ok(serde_json::from_str(&figures)?)
    }
}

impl From<Disk> for Heat {
    fn from(disk: Disk) -> Heat {
        Heat::of_rate(disk.writes_per_second)
    }
}

/// Returns the settings that all measured nodes have.
pub(crate) fn settings(binary: &Path, directory: &Path) -> ClusterBuilder {
    Cluster::build(directory).binary(binary).options(&["--log=warn"])
}

fn three(settings: ClusterBuilder) -> anyhow::Result<Cluster> {
    let cluster = settings.nodes(NODES).start()?;
    cluster.wait_healthy()?;
    Ok(cluster)
}

fn single(settings: ClusterBuilder) -> anyhow::Result<NodeProcess> {
    Ok(settings.nodes(1).start()?.nodes.remove(0))
}

/// Returns a command of the `meridian-ceiling` beside the binary.
fn ceiling(options: &CeilingOptions, command: &str) -> anyhow::Result<Program> {
    let binary = options.bin.canonicalize().with_context(|| format!("--bin {}", options.bin.display()))?;
    let program = Program::new(binary.with_file_name("meridian-ceiling"));
    Ok(program.words(&format!("{command} --value-bytes {}", options.value_bytes)))
}

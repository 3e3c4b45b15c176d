//! The measured clusters: three Meridian nodes and three members of etcd, with their default
//! settings, on the same disk. All of them listen on loopback only.

use crate::options::CeilingOptions;
use crate::race::servers;
use anyhow::{Context as _, bail, ensure};
use meridian_harness::cluster::Cluster;
use meridian_harness::http::Client;
use meridian_harness::process::{NodeProcess, bind_unused};
use meridian_harness::strong::{self, NODES};
use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Maximum time until a member of etcd is healthy.
const START_TIME_MAX: Duration = Duration::from_secs(30);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The running clusters. They end when this is dropped.
pub(super) struct Clusters {
    meridian: Cluster,
    etcd: Vec<EtcdMember>,
    directory: TempDir,
}

/// A process of etcd. It is killed when this is dropped.
struct EtcdMember {
    child: Child,
    address: SocketAddr,
    log: PathBuf,
}

impl Clusters {
    /// Starts both clusters, and waits until all nodes serve. Without a binary, etcd has no
    /// members.
    pub(super) fn start(options: &CeilingOptions, etcd: Option<&Path>) -> anyhow::Result<Clusters> {
        let directory = servers::directory(options)?;
        let etcd = etcd.map(|binary| start_etcd(binary, directory.path())).transpose();
        let etcd = etcd.context("cannot start etcd")?.unwrap_or_default();
        let meridian = start_meridian(&options.bin, directory.path()).context("cannot start Meridian")?;
        Ok(Clusters { meridian, etcd, directory })
    }

    /// Returns the URLs of the Meridian nodes.
    pub(super) fn meridian(&self) -> Vec<String> {
        self.meridian.nodes.iter().map(|node| url(node.address())).collect()
    }

    /// Returns the URLs of the members of etcd. Each serves both gRPC and JSON.
    pub(super) fn etcd(&self) -> Vec<String> {
        self.etcd.iter().map(|member| url(member.address)).collect()
    }

    /// Ends the processes and removes what they wrote.
    pub(super) fn stop(self) -> anyhow::Result<()> {
        drop((self.meridian, self.etcd));
        Ok(self.directory.close()?)
    }
}

fn start_meridian(binary: &Path, directory: &Path) -> anyhow::Result<Cluster> {
    let mut nodes = Vec::new();
    for name in (1..=NODES).map(|number| format!("n{number}")) {
        let mut node = NodeProcess::prepare(&name, &directory.join(&name), &directory.join("home"), &[])?;
        node.use_binary(binary);
        nodes.push(node);
    }
    let peers: Vec<SocketAddr> = nodes.iter().map(NodeProcess::peer).collect();
    let cluster = Cluster::join(nodes, &peers)?;
    strong::enable(&cluster)?;
    Ok(cluster)
}

fn start_etcd(binary: &Path, directory: &Path) -> anyhow::Result<Vec<EtcdMember>> {
    let free = || bind_unused(TcpListener::bind)?.local_addr();
    let peers = (1..=NODES).map(|number| Ok((format!("e{number}"), url(free()?))));
    let peers = peers.collect::<anyhow::Result<Vec<_>>>()?;
    let all: Vec<String> = peers.iter().map(|(name, peer)| format!("{name}={peer}")).collect();
    let mut members = Vec::new();
    for (name, peer) in &peers {
        let address = free()?;
        let log = directory.join(format!("{name}.log"));
        let mut command = Command::new(binary);
        // etcd also takes options from the environment.
        for (variable, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_"))
        {
            command.env_remove(variable);
        }
        command.args(["--name", name, "--initial-cluster", &all.join(",")]);
        command.args(["--listen-client-urls", &url(address), "--advertise-client-urls", &url(address)]);
        command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
        command.arg("--data-dir").arg(directory.join(name));
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?).spawn()?;
        members.push(EtcdMember { child, address, log });
    }
    members.iter_mut().try_for_each(EtcdMember::wait_healthy)?;
    Ok(members)
}

fn url(address: SocketAddr) -> String {
    format!("http://{address}")
}

impl EtcdMember {
    fn wait_healthy(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let health = || Client::connect(self.address)?.request("GET", "/health", &[], b"");
        while !health().is_ok_and(|answer| answer.status == 200) {
            if let Some(status) = self.child.try_wait()? {
                bail!("a member exited with {status}: {}", fs::read_to_string(&self.log)?);
            }
            ensure!(
                began.elapsed() < START_TIME_MAX,
                "a member is not healthy: {}",
                fs::read_to_string(&self.log)?
            );
            thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for EtcdMember {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("meridian-bench: cannot end process {}: {error}", self.child.id());
        }
    }
}

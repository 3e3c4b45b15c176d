//! A cluster whose nodes are child processes of this one.

use crate::disk::data_dir::{holder, is_in_use};
use anyhow::{Context as _, bail, ensure};
use meridian_api::strong::ENABLE;
use meridian_client::{Client, Method, Request};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use std::env;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Regions of the first nodes. Further ones are numbered.
const REGIONS: [&str; 6] = ["eu", "us", "ap", "sa", "af", "oc"];
/// Maximum time until all nodes are ready.
const READY_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum time that a node may take to stop. Then it is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(15);
/// Time between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ports of one node on the loopback interface.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    /// TCP port for clients.
    pub(super) http: u16,
    /// UDP port for peers.
    pub(super) peer: u16,
    /// TCP port for Redis clients.
    pub(super) redis: Option<u16>,
}

/// A node, as `endpoints.json` lists it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LocalNode {
    pub(super) id: String,
    pub(super) region: String,
    pub(super) http: String,
    pub(super) redis: Option<SocketAddr>,
    pub(super) peer: SocketAddr,
    pub(super) pid: u32,
    /// Command that starts the node again.
    pub(super) command: Vec<String>,
}

/// Nodes on this machine, each in a region of its own.
pub(super) struct LocalCluster {
    data_dir: PathBuf,
    /// Data directories of the nodes.
    node_dirs: Vec<PathBuf>,
    nodes: Vec<LocalNode>,
    /// The process of each node, until it has exited.
    children: Vec<Option<Child>>,
}

impl LocalCluster {
    /// Creates the directory of a cluster with `count` nodes, and starts none.
    ///
    /// # Errors
    /// A node runs in the directory, or the directory cannot be created.
    pub(super) fn new(data_dir: &Path, count: u16) -> anyhow::Result<LocalCluster> {
        let failed = || format!("cannot create {}", data_dir.display());
        fs::create_dir_all(data_dir).with_context(failed)?;
        let data_dir = fs::canonicalize(data_dir).with_context(failed)?;
        let node_dirs: Vec<PathBuf> = (1..=count).map(|number| data_dir.join(format!("n{number}"))).collect();
        if let Some(path) = node_dirs.iter().find(|path| is_in_use(path)) {
            let process = holder(path).map(|pid| format!(" (process {pid})")).unwrap_or_default();
            bail!("a node is running in {}{process}: stop it, or choose another --data-dir", path.display());
        }
        Ok(LocalCluster { data_dir, node_dirs, nodes: Vec::new(), children: Vec::new() })
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub(super) fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// Starts a node on each of the ports, and waits until all are ready.
    ///
    /// `options` are added to each command. Certificates are kept below `home`, if it is given, and
    /// not in the user's own directory.
    ///
    /// # Errors
    /// A node exits, or is not ready after [`READY_TIME_MAX`].
    pub(super) async fn start(
        &mut self,
        ports: &[Ports],
        options: &[String],
        home: Option<&Path>,
    ) -> anyhow::Result<()> {
        for index in 0..ports.len() {
            self.spawn(index, ports, options, home)?;
        }
        let began = Instant::now();
        for index in 0..self.nodes.len() {
            while let Err(why) = self.check_ready(index).await {
                if let Some((node, status)) = self.take_exited()?.pop() {
                    let log = fs::read_to_string(self.log(&node.id)).unwrap_or_default();
                    let why = log.lines().last().map_or_else(|| status.to_string(), String::from);
                    bail!("{} does not start: {why}", node.id);
                }
                let name = &self.nodes[index].id;
                ensure!(
                    began.elapsed() < READY_TIME_MAX,
                    "{name} is not ready after {READY_TIME_MAX:?}: {why:#}. Its log is {}",
                    self.log(name).display()
                );
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// True if no node has run in the directory.
    pub(super) fn is_new(&self) -> bool {
        !self.node_dirs.iter().any(|path| path.exists())
    }

    /// Enables strong keys, as soon as all nodes are members and the voters are chosen.
    ///
    /// # Errors
    /// The cluster still refuses after [`READY_TIME_MAX`].
    pub(super) async fn enable_strong(&self) -> anyhow::Result<()> {
        let token =
            fs::read_to_string(self.node_dirs[0].join("admin.token")).context("cannot read admin.token")?;
        let client = Client::builder().token(token.trim()).connect([&self.nodes[0].http])?;
        let voters_min = if self.nodes.len() < 3 { 1 } else { 3 };
        let enable = async || {
            let members = client.cluster().await?.members;
            let voters = members.iter().filter(|member| member.voter).count();
            ensure!(
                members.len() >= self.nodes.len() && voters >= voters_min,
                "the voters are not chosen yet"
            );
            anyhow::Ok(client.send(Request::new(Method::POST, ENABLE)).await?)
        };
        let began = Instant::now();
        while let Err(error) = enable().await {
            ensure!(began.elapsed() < READY_TIME_MAX, "cannot enable strong keys: {error}");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn spawn(
        &mut self,
        index: usize,
        ports: &[Ports],
        options: &[String],
        home: Option<&Path>,
    ) -> anyhow::Result<()> {
        let id = name(index);
        let region = REGIONS.get(index).map_or(format!("r{}", index + 1), ToString::to_string);
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, ports[index].http));
        let peer = |ports: &Ports| SocketAddr::from((Ipv4Addr::LOCALHOST, ports.peer));
        let binary = env::current_exe()?;
        let mut command = vec![utf8(&binary)?, "start".into()];
        for (option, value) in [
            ("--name", id.clone()),
            ("--region", region.clone()),
            ("--data-dir", utf8(&self.node_dirs[index])?),
            ("--http", http.to_string()),
            ("--peer", peer(&ports[index]).to_string()),
        ] {
            command.extend([option.to_owned(), value]);
        }
        let redis = ports[index].redis.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        command.extend(redis.into_iter().flat_map(|address| ["--redis".to_owned(), address.to_string()]));
        for (_, other) in ports.iter().enumerate().filter(|(other, _)| *other != index) {
            command.extend(["--join".to_owned(), peer(other).to_string()]);
        }
        command.extend_from_slice(options);
        let child = std::process::Command::new(&command[0])
            .args(&command[1..])
            .envs(home.map(|home| ("XDG_DATA_HOME", home)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(self.log(&id))?)
            .spawn()?;
        let pid = child.id();
        let http = format!("http://{http}");
        self.nodes.push(LocalNode { id, region, http, redis, peer: peer(&ports[index]), pid, command });
        self.children.push(Some(child));
        Ok(())
    }

    fn log(&self, id: &str) -> PathBuf {
        self.data_dir.join(format!("{id}.log"))
    }

    /// Returns true if a node answers that it is ready, and is not another process at the same
    /// address.
    async fn check_ready(&self, index: usize) -> anyhow::Result<()> {
        let node = &self.nodes[index];
        let client = Client::builder().timeout(Duration::from_secs(1)).rounds_max(1).connect([&node.http]);
        let client = client.expect("the address of a node is an endpoint");
        client.send(Request::new(Method::GET, "/readyz")).await?;
        let is_own = holder(&self.node_dirs[index]) == Pid::from_raw(node.pid as i32);
        ensure!(is_own, "another process answers at its address");
        Ok(())
    }

    /// Returns the nodes that have exited since the last call.
    ///
    /// # Errors
    /// The system does not tell the state of a child process.
    pub(super) fn take_exited(&mut self) -> anyhow::Result<Vec<(LocalNode, ExitStatus)>> {
        let mut exited = Vec::new();
        for (node, child) in self.nodes.iter().zip(&mut self.children) {
            if let Some(process) = child
                && let Some(status) = process.try_wait()?
            {
                *child = None;
                exited.push((node.clone(), status));
            }
        }
        Ok(exited)
    }

    /// Stops all nodes, also those that somebody has started again. Kills those that take longer
    /// than [`STOP_TIME_MAX`].
    ///
    /// # Errors
    /// The system does not tell the state of a child process.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let mut signalled = Vec::new();
        loop {
            self.take_exited()?;
            let children =
                self.children.iter().flatten().filter_map(|child| Pid::from_raw(child.id() as i32));
            let holders = self.node_dirs.iter().filter_map(|path| holder(path));
            let signal = if began.elapsed() > STOP_TIME_MAX { Signal::KILL } else { Signal::TERM };
            for pid in children.chain(holders) {
                if !signalled.contains(&(pid, signal)) {
                    signalled.push((pid, signal));
                    // The process may have exited in the meantime.
                    let _exited = kill_process(pid, signal);
                }
            }
            if self.children.iter().all(Option::is_none) && !self.node_dirs.iter().any(|path| is_in_use(path))
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the name of a node. The first has the index 0.
pub(super) fn name(index: usize) -> String {
    format!("n{}", index + 1)
}

fn utf8(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?;
    Ok(text.to_owned())
}

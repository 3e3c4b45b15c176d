//! A cluster of node processes on this machine, and its builder.

use crate::http::Answer;
use crate::links::Links;
use crate::node::{NodeProcess, members};
use crate::wait::{Deadline, PATIENCE};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value as Json, json};
use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The description of a cluster. Its settings apply to all nodes, in whatever order they are given.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClusterBuilder {
    directory: PathBuf,
    /// The name and the own options of each node.
    nodes: Vec<(String, Vec<String>)>,
    options: Vec<String>,
    variables: Vec<(String, OsString)>,
    binary: Option<PathBuf>,
    serves_redis: bool,
    links_seed: Option<u64>,
}

/// Nodes that belong together. They are killed on drop.
pub struct Cluster {
    /// The nodes, in the order in which they were described or added.
    pub nodes: Vec<NodeProcess>,
    links: Option<Arc<Links>>,
    builder: ClusterBuilder,
}

impl ClusterBuilder {
    /// Adds data nodes that are named after their positions: n1, n2, …
    pub fn nodes(self, count: usize) -> Self {
        (0..count).fold(self, |builder, _| builder.numbered(&[]))
    }

    /// Adds a data node in each of these regions, named like those of [`ClusterBuilder::nodes`].
    pub fn regions(self, regions: &[&str]) -> Self {
        regions.iter().fold(self, |builder, region| builder.numbered(&[&format!("--region={region}")]))
    }

    /// Adds a gateway.
    pub fn gateway(self, name: &str) -> Self {
        self.node(name, &["--gateway"])
    }

    /// Adds a node with options of its own.
    pub fn node(mut self, name: &str, options: &[&str]) -> Self {
        self.nodes.push((name.into(), options.iter().map(ToString::to_string).collect()));
        self
    }

    /// Adds options.
    pub fn options(mut self, options: &[&str]) -> Self {
        self.options.extend(options.iter().map(ToString::to_string));
        self
    }

    /// Adds `--faults`, which [`Cluster::cut`] needs.
    pub fn faults(self) -> Self {
        self.options(&["--faults"])
    }

    /// Sets an environment variable, such as `LD_PRELOAD`.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.variables.push((name.into(), value.as_ref().into()));
        self
    }

    /// Sets the program of the nodes.
    pub fn binary(self, binary: &Path) -> Self {
        ClusterBuilder { binary: Some(binary.into()), ..self }
    }

    /// Lets the nodes serve the Redis protocol.
    pub fn redis(self) -> Self {
        ClusterBuilder { serves_redis: true, ..self }
    }

    /// Connects the nodes through [`Cluster::links`]. The seed decides which packets are lost.
    pub fn links(self, seed: u64) -> Self {
        ClusterBuilder { links_seed: Some(seed), ..self }
    }

    /// Starts the nodes, and waits until all are ready and connected.
    ///
    /// # Errors
    /// Those of [`ClusterBuilder::prepare`] and [`Cluster::start_nodes`].
    pub fn start(self) -> Result<Cluster> {
        let mut cluster = self.prepare()?;
        cluster.start_nodes()?;
        Ok(cluster)
    }

    /// Returns the cluster with nodes that are not started yet, and join no other.
    ///
    /// # Errors
    /// If there is no free port, or a directory cannot be created.
    pub fn prepare(self) -> Result<Cluster> {
        let mut nodes = Vec::new();
        for (name, options) in &self.nodes {
            nodes.push(self.prepare_node(name, &options.iter().map(String::as_str).collect::<Vec<_>>())?);
        }
        let start = |seed| Links::start(nodes.iter().map(NodeProcess::peer).collect(), seed).map(Arc::new);
        let links = self.links_seed.map(start).transpose()?;
        if let Some(links) = &links {
            for (at, node) in nodes.iter_mut().enumerate() {
                node.add_option("--advertise", &links.address(at).to_string());
            }
        }
        Ok(Cluster { nodes, links, builder: self })
    }

    /// Returns a single node with these settings. It is not started yet, joins no other, and has no
    /// links. Its files are in the directory of its name.
    ///
    /// # Errors
    /// Those of [`ClusterBuilder::prepare`].
    pub fn prepare_node(&self, name: &str, options: &[&str]) -> Result<NodeProcess> {
        let options: Vec<&str> =
            self.options.iter().map(String::as_str).chain(options.iter().copied()).collect();
        let home = self.directory.join("home");
        let mut node = NodeProcess::prepare(name, &self.directory.join(name), &home, &options)?;
        self.variables.iter().for_each(|(name, value)| node.set_env(name, value));
        self.binary.iter().for_each(|binary| node.use_binary(binary));
        if self.serves_redis {
            node.serve_redis()?;
        }
        Ok(node)
    }

    fn numbered(self, options: &[&str]) -> Self {
        let name = format!("n{}", self.nodes.len() + 1);
        self.node(&name, options)
    }
}

impl Cluster {
    /// Begins the description of a cluster whose files are in `directory`.
    pub fn build(directory: &Path) -> ClusterBuilder {
        ClusterBuilder { directory: directory.into(), ..ClusterBuilder::default() }
    }

    /// Starts the nodes n1, n2, … with `--faults`, and waits until all are ready and connected.
    ///
    /// # Errors
    /// Those of [`ClusterBuilder::start`].
    pub fn start(directory: &Path, count: usize) -> Result<Cluster> {
        Cluster::start_with(directory, count, &[])
    }

    /// Like [`Cluster::start`], with further options for all nodes.
    ///
    /// # Errors
    /// Those of [`ClusterBuilder::start`].
    pub fn start_with(directory: &Path, count: usize, options: &[&str]) -> Result<Cluster> {
        Cluster::build(directory).nodes(count).faults().options(options).start()
    }

    /// Lets each prepared node join the other data nodes, and starts them. Waits until all are
    /// ready and connected.
    ///
    /// The oldest node founds the cluster and is its first voter. The others start once the first
    /// one listens, so that it is the oldest on a busy machine too.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn start_nodes(&mut self) -> Result<()> {
        let data_nodes = self.nodes.iter().filter(|node| !node.is_gateway());
        let addresses: Vec<SocketAddr> = data_nodes.map(NodeProcess::advertised).collect();
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let own = node.advertised();
            for other in addresses.iter().filter(|other| **other != own) {
                node.add_option("--join", &other.to_string());
            }
            node.spawn()?;
            if at == 0 {
                node.wait_listening()?;
            }
        }
        self.nodes.iter_mut().try_for_each(NodeProcess::wait_ready)?;
        self.wait_converged().map(drop)
    }

    /// Starts a further node that joins the first one, and waits until it is ready.
    ///
    /// # Errors
    /// If the node does not become ready, or the cluster has links. A cluster with links must be
    /// prepared with all its nodes: take the later ones out before [`Cluster::start_nodes`].
    pub fn add(&mut self, name: &str, options: &[&str]) -> Result<()> {
        ensure!(self.links.is_none(), "cannot add {name} to the links: prepare it with the other nodes");
        let mut node = self.prepare_node(name, options)?;
        node.join(&self.nodes[0]);
        node.restart()?;
        self.nodes.push(node);
        Ok(())
    }

    /// Returns a node like [`ClusterBuilder::prepare_node`]. It is not one of [`Cluster::nodes`].
    ///
    /// # Errors
    /// Those of [`ClusterBuilder::prepare`].
    pub fn prepare_node(&self, name: &str, options: &[&str]) -> Result<NodeProcess> {
        self.builder.prepare_node(name, options)
    }

    /// Returns the links, which number the nodes in the order of their description.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::links`].
    pub fn links(&self) -> &Arc<Links> {
        self.links.as_ref().expect("the cluster was built with links")
    }

    /// Sends a request that must succeed to a node.
    ///
    /// # Errors
    /// If the request fails.
    pub fn request(&self, index: usize, method: &str, path: &str, body: &str) -> Result<Answer> {
        let answer = self.nodes[index].request(method, path, &[], body.as_bytes())?;
        let name = self.nodes[index].name();
        ensure!((200..300).contains(&answer.status), "{method} {path} at {name}: {}", answer.text());
        Ok(answer)
    }

    /// Cuts the links between a node and some others, in both directions, and heals its other cuts.
    ///
    /// # Errors
    /// If the node refuses, because it runs without `--faults`.
    pub fn cut(&self, index: usize, others: &[usize]) -> Result<()> {
        let names: Vec<&str> = others.iter().map(|other| self.nodes[*other].name()).collect();
        let answer = self.request(index, "PUT", "/v1/dev/links", &json!({"cut": names}).to_string())?;
        ensure!(answer.status == 204, "{}", answer.text());
        Ok(())
    }

    /// Cuts all links of a node.
    ///
    /// # Errors
    /// Those of [`Cluster::cut`].
    pub fn cut_off(&self, index: usize) -> Result<()> {
        self.cut(index, &(0..self.nodes.len()).filter(|other| *other != index).collect::<Vec<_>>())
    }

    /// Heals the cuts that were made at a node.
    ///
    /// # Errors
    /// Those of [`Cluster::cut`].
    pub fn heal(&self, index: usize) -> Result<()> {
        self.cut(index, &[])
    }

    /// Waits until the new cluster has its voters, and enables strong keys.
    ///
    /// # Errors
    /// If the cluster keeps refusing.
    pub fn enable_strong(&self) -> Result<()> {
        let voters = match self.nodes.iter().filter(|node| !node.is_gateway()).count() {
            ..3 => 1,
            3..5 => 3,
            5.. => 5,
        };
        self.wait_voters(voters, 0)?;
        self.nodes[0].command("strong/enable").map(drop)
    }

    /// Leaves so many copies of each shard in a new cluster, and waits until all have moved.
    ///
    /// # Errors
    /// If the cluster keeps refusing, or the shards do not arrive.
    pub fn spread(&self, copies: usize) -> Result<()> {
        // A plan gives nothing to a node that is not in the cluster map yet.
        let is_in_map = |status: &Json, node: &NodeProcess| {
            let holds = |member: &Json| node.is_gateway() || member["shards"] == status["shards"];
            members(status).any(|member| member["name"] == node.name() && holds(member))
        };
        self.nodes[0].wait_status(|status| self.nodes.iter().all(|node| is_in_map(status, node)))?;
        self.nodes[0].command(&format!("plan/commit?copies={copies}"))?;
        let placement = format!("{copies} {} of each shard", if copies == 1 { "copy" } else { "copies" });
        let is_placed = |status: &Json| status["placement"] == placement && status["moving"] == 0;
        self.nodes.iter().try_for_each(|node| node.wait_status(is_placed).map(drop))
    }

    /// Waits until every node says that the cluster is healthy.
    ///
    /// # Errors
    /// Those of [`NodeProcess::wait_healthy`].
    pub fn wait_healthy(&self) -> Result<()> {
        self.nodes.iter().try_for_each(NodeProcess::wait_healthy)
    }

    /// Waits until every node reports that all replicas are equal. Returns the time it took.
    ///
    /// # Errors
    /// If a node does not answer, or after [`PATIENCE`], with the last answer.
    pub fn wait_converged(&self) -> Result<Duration> {
        self.wait_converged_within(PATIENCE)
    }

    /// Like [`Cluster::wait_converged`], for a time that is a promise.
    ///
    /// # Errors
    /// If a node does not answer, or after `time_max`, with the last answer.
    pub fn wait_converged_within(&self, time_max: Duration) -> Result<Duration> {
        let deadline = Deadline::after(time_max);
        for node in &self.nodes {
            loop {
                let seen = node.monitor("/v1/cluster/convergence")?.json();
                if seen["converged"] == true && seen["asked"] == self.nodes.len() {
                    break;
                }
                let failure = || format!("{} has not converged: {:.2000}", node.name(), seen.to_string());
                deadline.pause().with_context(failure)?;
            }
        }
        Ok(deadline.elapsed())
    }

    /// Waits until the first node has a map of this epoch or a later one, with this number of
    /// voters. Returns its epoch.
    ///
    /// # Errors
    /// Those of [`NodeProcess::wait_status`].
    pub fn wait_voters(&self, count: usize, epoch_min: u64) -> Result<u64> {
        let status = self.nodes[0].wait_status(|status| {
            let voters = members(status).filter(|member| member["voter"] == true);
            status["epoch"].as_u64() >= Some(epoch_min) && voters.count() == count
        })?;
        status["epoch"].as_u64().context("the status has no epoch")
    }

    /// Waits until a node is connected to no other node.
    ///
    /// # Errors
    /// Those of [`NodeProcess::wait_status`].
    pub fn wait_alone(&self, index: usize) -> Result<()> {
        self.nodes[index].wait_connected(0)
    }
}

//! A cluster of processes on this machine. Its links can be cut.

use crate::http::Answer;
use crate::process::NodeProcess;
use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// Interval between checks.
const PAUSE: Duration = Duration::from_millis(10);

/// A running cluster.
pub struct Cluster {
    /// The nodes n1, n2, …
    pub nodes: Vec<NodeProcess>,
}

impl Cluster {
    /// Starts nodes in `directory`, and waits until all are ready and connected.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn start(directory: &Path, count: usize) -> Result<Cluster> {
        Cluster::start_with(directory, count, &[])
    }

    /// Like [`Cluster::start`], with further options for all nodes.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn start_with(directory: &Path, count: usize, options: &[&str]) -> Result<Cluster> {
        let name = |index: usize| format!("n{}", index + 1);
        let home = directory.join("home");
        let options = [&["--faults"], options].concat();
        let prepare =
            |index| NodeProcess::prepare(&name(index), &directory.join(name(index)), &home, &options);
        let nodes = (0..count).map(prepare).collect::<Result<Vec<_>>>()?;
        let addresses: Vec<SocketAddr> = nodes.iter().map(NodeProcess::peer).collect();
        Cluster::join(nodes, &addresses)
    }

    /// Starts prepared nodes that reach each other at these addresses, and waits until all are
    /// ready and connected.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn join(mut nodes: Vec<NodeProcess>, addresses: &[SocketAddr]) -> Result<Cluster> {
        for (index, node) in nodes.iter_mut().enumerate() {
            for (_, peer) in addresses.iter().enumerate().filter(|(other, _)| *other != index) {
                node.add_option("--join", &peer.to_string());
            }
            node.spawn()?;
        }
        let mut cluster = Cluster { nodes };
        for node in &mut cluster.nodes {
            node.wait_ready()?;
        }
        cluster.wait_converged(Duration::from_secs(10))?;
        Ok(cluster)
    }

    /// Waits until every node reports that all replicas are equal. Returns the time it took.
    ///
    /// # Errors
    /// After `time_max`, with the last answer.
    pub fn wait_converged(&self, time_max: Duration) -> Result<Duration> {
        let began = Instant::now();
        for node in &self.nodes {
            loop {
                let answer = node.get("/v1/cluster/convergence")?;
                if answer.field("converged") == "true"
                    && answer.field("asked") == self.nodes.len().to_string()
                {
                    break;
                }
                let said = answer.text();
                ensure!(
                    began.elapsed() < time_max,
                    "{}: not converged after {time_max:?}: {said:.2000}",
                    node.name()
                );
                thread::park_timeout(PAUSE);
            }
        }
        Ok(began.elapsed())
    }

    /// Waits until the first node has a map of this epoch or a later one, with this number of
    /// voters. Returns its epoch.
    ///
    /// # Errors
    /// After `time_max`.
    pub fn wait_voters(&self, count: usize, epoch_min: u64, time_max: Duration) -> Result<u64> {
        let began = Instant::now();
        loop {
            let seen = self.nodes[0].get("/v1/cluster")?;
            let epoch = seen.field("epoch").parse()?;
            if epoch >= epoch_min && seen.text().matches("\"voter\":true").count() == count {
                return Ok(epoch);
            }
            ensure!(began.elapsed() < time_max, "not {count} voters after {time_max:?}: {}", seen.text());
            thread::park_timeout(PAUSE);
        }
    }

    /// Waits until a node is connected to no other node. Returns the time it took.
    ///
    /// # Errors
    /// After `time_max`.
    pub fn wait_alone(&self, index: usize, time_max: Duration) -> Result<Duration> {
        let began = Instant::now();
        loop {
            let seen = self.nodes[index].get("/v1/cluster")?.text();
            if !seen.contains("\"connected\"") {
                return Ok(began.elapsed());
            }
            ensure!(began.elapsed() < time_max, "still connected after {time_max:?}: {seen}");
            thread::park_timeout(PAUSE);
        }
    }

    /// Cuts all links of a node, in both directions.
    ///
    /// # Errors
    /// If the node refuses.
    pub fn cut_off(&self, index: usize) -> Result<()> {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != index);
        let names: Vec<String> = others.map(|(_, node)| format!("{:?}", node.name())).collect();
        self.set_links(index, &format!("{{\"cut\":[{}]}}", names.join(",")))
    }

    /// Heals the links after [`Cluster::cut_off`].
    ///
    /// # Errors
    /// If the node refuses.
    pub fn heal(&self, index: usize) -> Result<()> {
        self.set_links(index, "{\"cut\":[]}")
    }

    fn set_links(&self, index: usize, body: &str) -> Result<()> {
        let answer = self.nodes[index].request("PUT", "/v1/dev/links", &[], body.as_bytes())?;
        ensure!(answer.status == 204, "{}", answer.text());
        Ok(())
    }

    /// Sends a request to a node.
    ///
    /// # Errors
    /// If the request fails.
    pub fn request(&self, index: usize, method: &str, path: &str, body: &str) -> Result<Answer> {
        let answer = self.nodes[index].request(method, path, &[], body.as_bytes())?;
        let name = self.nodes[index].name();
        ensure!((200..300).contains(&answer.status), "{method} {path} at {name}: {}", answer.text());
        Ok(answer)
    }
}

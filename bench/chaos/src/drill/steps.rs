//! The maintenance of the drill. Nodes stop with SIGTERM, and a step waits only for `/readyz`.

use crate::companion::{Look, Moment};
use crate::sites::{self, REGIONS};
use anyhow::{Context as _, Result, ensure};
use meridian_harness::{Cluster, NodeProcess, members};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use std::fs;

/// Number of nodes at the beginning: three in the first region, and two in each other.
pub(super) const NODES: usize = 2 * REGIONS.len() + 1;

/// A step. Nodes have their numbers at the beginning.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Restart(usize),
    ReplaceDisk(usize),
    Add,
    Remove(usize),
}

/// The steps that a seed draws.
pub(super) struct DrillPlan {
    pub(super) steps: Vec<Step>,
    /// The region that gets a node, and loses an old one.
    pub(super) new_region: usize,
}

/// The nodes of a drill.
pub(super) struct Maintenance {
    /// The members. The new node is the last.
    pub(super) cluster: Cluster,
    /// The new node, until it is added.
    new: Option<NodeProcess>,
    new_region: usize,
    /// The logs of the runs that have ended.
    logs: String,
}

impl Step {
    /// Draws the steps. The removal comes last, so that the numbers of the nodes stay.
    pub(super) fn plan(rng: &mut ChaCha8Rng, is_short: bool) -> DrillPlan {
        let mut steps = Vec::new();
        for step in [Step::Restart, Step::ReplaceDisk] {
            let mut nodes = Vec::from_iter(0..NODES);
            nodes.shuffle(rng);
            steps.extend(nodes.into_iter().take(if is_short { 1 } else { NODES }).map(step));
        }
        steps.insert(rng.random_range(0..=steps.len()), Step::Add);
        let old = rng.random_range(0..NODES);
        steps.push(Step::Remove(old));
        DrillPlan { steps, new_region: sites::region_of(old) }
    }
}

impl Maintenance {
    pub(super) fn new((cluster, new, new_region): (Cluster, NodeProcess, usize)) -> Maintenance {
        Maintenance { cluster, new: Some(new), new_region, logs: String::new() }
    }

    /// Returns all nodes with their regions, before the first step.
    pub(super) fn sites(&self) -> impl Iterator<Item = (&'static str, &NodeProcess)> {
        let old = self.cluster.nodes.iter().enumerate().map(|(at, node)| (sites::region_of(at), node));
        let all = old.chain(self.new.iter().map(|node| (self.new_region, node)));
        all.map(|(region, node)| (REGIONS[region], node))
    }

    pub(super) fn describe(&self, step: Step) -> String {
        let name = |at: usize| format!("n{} ({})", at + 1, REGIONS[sites::region_of(at)]);
        match step {
            Step::Restart(at) => format!("restart {}", name(at)),
            Step::ReplaceDisk(at) => format!("replace the disk of {}", name(at)),
            Step::Add => format!("add n{} ({})", NODES + 1, REGIONS[self.new_region]),
            Step::Remove(at) => format!("remove {}", name(at)),
        }
    }

    pub(super) fn play(&mut self, step: Step, look: Look<'_>) -> Result<()> {
        match step {
            Step::Restart(at) => self.stop(at, look).and_then(|()| self.cluster.nodes[at].restart()),
            Step::ReplaceDisk(at) => {
                self.stop(at, look)?;
                fs::remove_dir_all(self.cluster.nodes[at].data())?;
                self.cluster.nodes[at].restart()
            }
            Step::Add => {
                let mut node = self.new.take().context("one node is added")?;
                self.cluster.nodes.iter().for_each(|other| node.join(other));
                self.cluster.nodes.push(node);
                self.cluster.nodes[NODES].restart()
            }
            Step::Remove(at) => self.remove(at, look),
        }
    }

    /// Returns the logs of all runs.
    pub(super) fn logs(&self) -> String {
        self.cluster.nodes.iter().fold(self.logs.clone(), |logs, node| logs + &log_of(node))
    }

    /// Removes a running node, as `docs/runbook.md` says.
    fn remove(&mut self, at: usize, look: Look<'_>) -> Result<()> {
        let node = &self.cluster.nodes[at];
        self.cluster.nodes[NODES].command(&format!("members/{}/remove", node.name()))?;
        node.wait_status(|status| {
            members(status).any(|it| {
                it["name"] == node.name() && it["state"] == "removed" && it["status"]["unconfirmed"] == 0
            })
        })?;
        self.stop(at, look)?;
        self.cluster.nodes.remove(at);
        Ok(())
    }

    fn stop(&mut self, at: usize, look: Look<'_>) -> Result<()> {
        let node = &mut self.cluster.nodes[at];
        let status = node.terminate()?;
        self.logs += &log_of(node);
        ensure!(status.success(), "{} has ended with {status}", node.name());
        look(&self.cluster, Moment::Stopped(self.cluster.nodes[at].name()))
    }
}

fn log_of(node: &NodeProcess) -> String {
    node.log().lines().map(|line| [node.name(), " ", line, "\n"].concat()).collect()
}

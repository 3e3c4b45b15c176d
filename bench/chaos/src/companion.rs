//! A check of its own that accompanies a run or a drill.

use anyhow::Result;
use meridian_harness::Cluster;

/// The moments at which a companion gets the cluster.
#[derive(Clone, Copy, Debug)]
pub enum Moment<'a> {
    /// The cluster is ready.
    Start,
    /// The fault or the step with this name has ended.
    After(&'a str),
    /// No fault follows. The companion must stop writing, so that the nodes can converge.
    End,
}

/// The options that a companion needs on all nodes, and its work.
pub struct Companion<'a> {
    /// The options.
    pub options: &'a [&'a str],
    /// The work. An error fails the run.
    pub look: &'a mut dyn FnMut(&Cluster, Moment<'_>) -> Result<()>,
}

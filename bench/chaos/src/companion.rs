//! A check of its own that accompanies a run or a drill.

use anyhow::Result;
use meridian_harness::Cluster;

/// The moments at which a companion gets the cluster.
#[derive(Clone, Copy, Debug)]
pub enum Moment<'a> {
    /// The cluster is ready.
    Start,
    /// The fault with this name has ended.
    After(&'a str),
    /// The drill has stopped the node with this name, and may delete its disk next.
    Stopped(&'a str),
    /// No fault follows. The companion must stop writing, so that the nodes can converge.
    End,
}

/// The work of a companion.
pub type Look<'a> = &'a mut dyn FnMut(&Cluster, Moment<'_>) -> Result<()>;

/// The options that a companion needs on all nodes, and its work.
pub struct Companion<'a> {
    /// The options.
    pub options: &'a [&'a str],
    /// The work. An error fails the run.
    pub look: Look<'a>,
}

//! The ten conditions under which each capability must work, one call each.
//!
//! | | condition | call |
//! |---|---|---|
//! | 1 | a hundred times the size | [`enlarge`] |
//! | 2 | the process is paused again and again | [`pause_repeatedly`] |
//! | 3 | a disk is slow | [`slow_disk`] |
//! | 4 | narrow links, while a node is away | [`narrow_links`] |
//! | 5 | a single link is cut | [`Cluster::cut`] with one other node |
//! | 6 | a rolling restart | [`restart_in_turn`] |
//! | 7 | all disks are replaced in turn | [`replace_disks`] |
//! | 8 | a disk is full, or a quota is reached | [`fill_disk`], [`fill_queue`] |
//! | 9 | a backup is restored | [`restore_backup`] |
//! | 10 | the operator looks | [`look`] |
//!
//! The calls 3 and 8 need a cluster from [`start_with_disks`]. No call brings clients: the test
//! runs its own on other threads. Every node keeps its addresses, so those clients find it again.

mod disk;
mod operator;
mod size;

pub use disk::{Disk, SLOW_READ, SLOW_SYNC, break_disk, fill_disk, hang_disk, slow_disk, start_with_disks};
pub use operator::{OperatorView, look};
pub use size::{Size, enlarge, fill_queue};

use crate::cluster::Cluster;
use crate::links::Bottleneck;
use crate::node::NodeProcess;
use crate::program::Program;
use crate::wait::pause_until;
use anyhow::{Result, ensure};
use std::fs;
use std::time::{Duration, Instant};

/// Length of a pause of [`pause_repeatedly`], and of the time between two pauses.
pub const PAUSE: Duration = Duration::from_millis(300);
/// The limit that [`narrow_links`] gives each direction of a link.
pub const NARROW: Bottleneck = Bottleneck { bits_per_s: 8_000_000, queue: Duration::from_millis(100) };

/// Suspends a node so many times, each time for [`PAUSE`]. Returns when it runs again.
///
/// # Errors
/// If the node is not running.
pub fn pause_repeatedly(node: &NodeProcess, times: usize) -> Result<()> {
    for _ in 0..times {
        pause_until(Instant::now() + PAUSE);
        node.freeze()?;
        pause_until(Instant::now() + PAUSE);
        node.go_on()?;
    }
    Ok(())
}

/// Limits all links to [`NARROW`], and stops the node `away`.
///
/// # Errors
/// If that node does not stop cleanly.
///
/// # Panics
/// If the cluster was built without [links](crate::ClusterBuilder::links).
pub fn narrow_links(cluster: &mut Cluster, away: Option<usize>) -> Result<()> {
    cluster.links().change(|_, _, link| link.bottleneck = Some(NARROW));
    away.map_or(Ok(()), |away| stop(&mut cluster.nodes[away]))
}

/// Stops each node in turn with SIGTERM, starts it again, and waits only for its `/readyz`.
///
/// # Errors
/// If a node does not stop cleanly, or does not become ready.
pub fn restart_in_turn(cluster: &mut Cluster) -> Result<()> {
    for node in &mut cluster.nodes {
        stop(node)?;
        node.restart()?;
    }
    Ok(())
}

/// Like [`restart_in_turn`], but each node returns with an empty data directory.
///
/// # Errors
/// Those of [`restart_in_turn`].
pub fn replace_disks(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.iter_mut().try_for_each(replace_disk)
}

/// Like [`replace_disks`], for one node.
///
/// # Errors
/// Those of [`restart_in_turn`].
pub fn replace_disk(node: &mut NodeProcess) -> Result<()> {
    stop(node)?;
    fs::remove_dir_all(node.data())?;
    node.restart()
}

/// Makes a backup, calls `meanwhile`, and then loses all nodes with their disks. Restores the
/// backup, with its strong keys and tokens, into a new cluster at the same addresses. There every
/// data node holds every shard.
///
/// Returns the result of `meanwhile`: the cursors, sessions or clients that are to return.
///
/// # Errors
/// If a command or `meanwhile` fails, or the new cluster does not start.
pub fn restore_backup<T>(cluster: &mut Cluster, meanwhile: impl FnOnce(&Cluster) -> Result<T>) -> Result<T> {
    let backup = cluster.nodes[0].data().with_file_name("backup");
    let has_strong_keys = cluster.nodes[0].status()?["strong"]["enabled"] == true;
    as_admin(&cluster.nodes[0], &["backup", "--to"]).arg(&backup).run()?;
    let kept = meanwhile(cluster)?;
    for node in &mut cluster.nodes {
        node.kill()?;
        fs::remove_dir_all(node.data())?;
    }
    cluster.nodes.iter_mut().try_for_each(NodeProcess::spawn)?;
    cluster.nodes.iter_mut().try_for_each(NodeProcess::wait_ready)?;
    cluster.wait_healthy()?;
    if has_strong_keys {
        cluster.enable_strong()?;
    }
    as_admin(&cluster.nodes[0], &["restore", "--yes", "--with-tokens", "--from"]).arg(&backup).run()?;
    fs::remove_dir_all(backup)?;
    Ok(kept)
}

fn as_admin(node: &NodeProcess, arguments: &[&str]) -> Program {
    let token = node.data().join("admin.token");
    node.cli(&["--timeout=60s", "--token-file"]).arg(token).args(arguments)
}

fn stop(node: &mut NodeProcess) -> Result<()> {
    let status = node.terminate()?;
    ensure!(status.success(), "{} stopped with {status}: {}", node.name(), node.log());
    Ok(())
}

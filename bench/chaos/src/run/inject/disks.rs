//! Faults of a node's disk: it is full, lost, or set back.

use crate::run::state::Run;
use anyhow::{Result, ensure};
use meridian_harness::conditions::{Disk, fill_disk};
use meridian_harness::copy_directory;
use std::fs;
use std::time::{Duration, Instant};

/// Free space on a nearly full disk. A node accepts only removals then.
const FREE_BYTES: u64 = 100 << 20;
/// Time that a node runs after its backup.
const BACKUP_AGE: Duration = Duration::from_secs(4);

/// Restarts a node on a disk that can be filled, and fills it.
pub(super) fn disk_full(run: &mut Run, target: usize) -> Result<Option<String>> {
    let node = &mut run.cluster.nodes[target];
    ensure!(node.terminate()?.success(), "{} does not stop: {}", node.name(), node.log());
    Disk::attach(node)?;
    node.restart()?;
    let disk = fill_disk(node, FREE_BYTES)?;
    run.begin();
    run.hold();
    let is_full = run.cluster.nodes[target].metric("meridian_disk_full")? == 1;
    disk.heal()?;
    Ok(is_full.then(|| "the node reported a full disk".into()))
}

/// Restarts a node without its data.
pub(super) fn disk_lost(run: &mut Run, target: usize) -> Result<Option<String>> {
    let node = &mut run.cluster.nodes[target];
    node.kill()?;
    fs::remove_dir_all(node.data())?;
    node.spawn()?;
    run.record_replaced(target);
    run.hold();
    let node = &mut run.cluster.nodes[target];
    node.wait_ready()?;
    let is_filled = node.log().contains("the node has all data of its peers");
    Ok(is_filled.then(|| "the node copied all data from others".into()))
}

/// Copies a node's data, lets the node run on, and puts the copy back.
pub(super) fn old_backup(run: &mut Run, target: usize) -> Result<Option<String>> {
    let copy = run.directory.join("backup");
    let node = &mut run.cluster.nodes[target];
    node.kill()?;
    copy_directory(&node.data(), &copy)?;
    let copied = Instant::now();
    node.restart()?;
    run.pause(BACKUP_AGE);
    run.begin();
    let node = &mut run.cluster.nodes[target];
    node.kill()?;
    fs::remove_dir_all(node.data())?;
    let age = copied.elapsed();
    fs::rename(&copy, node.data())?;
    node.spawn()?;
    run.record_replaced(target);
    run.hold();
    run.cluster.nodes[target].wait_ready()?;
    Ok((age >= BACKUP_AGE).then(|| format!("the backup was {:.1} s old", age.as_secs_f64())))
}

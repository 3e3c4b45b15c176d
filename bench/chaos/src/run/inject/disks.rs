//! Faults of a node's disk: it is full, lost, or set back.

use crate::run::state::Run;
use anyhow::{Result, ensure};
use meridian_harness::copy_directory;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::time::{Duration, Instant};

/// Limits of the margin, which is an eighth of the free disk space. A node has this margin above
/// its reserve before and after the fault, and lacks as much during it. Other programs may use or
/// free less than that.
const MARGIN_BYTES_MIN: u64 = 500 << 20;
const MARGIN_BYTES_MAX: u64 = 8 << 30;
/// Time that a node runs after its backup.
const BACKUP_AGE: Duration = Duration::from_secs(4);

/// Restarts a node with little free space above its reserve, and takes that space with a file.
pub(super) fn disk_full(run: &mut Run, target: usize) -> Result<Option<String>> {
    let file = run.directory.join("filling");
    let node = &mut run.cluster.nodes[target];
    let free = node.metric("meridian_disk_free_bytes")?;
    ensure!(node.terminate()?.success(), "{} does not stop: {}", node.name(), node.log());
    let margin = (free / 8).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
    let reserve = free.saturating_sub(margin);
    node.add_option("--disk-reserve-bytes", &reserve.to_string());
    node.restart()?;
    let bytes = node.metric("meridian_disk_free_bytes")?.saturating_sub(reserve) + margin;
    fallocate(File::create(&file)?, FallocateFlags::empty(), 0, bytes)?;
    run.begin();
    run.hold();
    let is_full = run.cluster.nodes[target].metric("meridian_disk_full")? == 1;
    fs::remove_file(&file)?;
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

//! Disks that are slow, hang, fail or are full. The node preloads the library `disk.c`, so the
//! binary needs no switch. Only Linux can do that.

use crate::cluster::{Cluster, ClusterBuilder};
use crate::node::NodeProcess;
use crate::program::Program;
use crate::wait::Deadline;
use anyhow::{Context as _, Result, ensure};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

/// Time of a sync on a slow disk.
pub const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Time of a read on a slow disk.
pub const SLOW_READ: Duration = Duration::from_millis(1);
/// The file beside the data directory that the library maps.
const STATE: &str = "disk.state";
/// Bytes of [`Field::Suffix`], with its closing zero.
const SUFFIX_BYTES: usize = 16;

/// The disk of a node. Its faults last until [`Disk::heal`], also across restarts of the node.
pub struct Disk {
    state: File,
}

/// The fields of `struct state` in `disk.c`. All but the last have 8 bytes.
#[derive(Clone, Copy)]
enum Field {
    SyncUs,
    ReadUs,
    IsBroken,
    IsLimited,
    FreeBytes,
    UsedBytes,
    DelayedSyncs,
    DelayedReads,
    RefusedWrites,
    Suffix,
}

/// Starts a cluster like [`ClusterBuilder::start`], with a [`Disk`] for each node.
///
/// # Errors
/// Those of [`Disk::attach`] and [`ClusterBuilder::start`].
pub fn start_with_disks(builder: ClusterBuilder) -> Result<Cluster> {
    let mut cluster = builder.prepare()?;
    cluster.nodes.iter_mut().try_for_each(Disk::attach)?;
    cluster.start_nodes()?;
    Ok(cluster)
}

/// Delays each sync, and each read at an offset, in the data directory: usually by [`SLOW_SYNC`]
/// and [`SLOW_READ`]. Calls of different threads wait side by side. No read finds its data in the
/// page cache, unless its thread has read ahead.
///
/// # Errors
/// If the node has no [`Disk`].
pub fn slow_disk(node: &NodeProcess, sync: Duration, read: Duration) -> Result<Disk> {
    let disk = Disk::of(node)?;
    disk.delay_syncs("", sync.as_micros().try_into()?)?;
    disk.set(Field::ReadUs, read.as_micros().try_into()?)?;
    Ok(disk)
}

/// Lets the syncs of all files whose names end with `suffix` wait until [`Disk::heal`].
///
/// # Errors
/// If the node has no [`Disk`], or the suffix has more than 15 bytes.
pub fn hang_disk(node: &NodeProcess, suffix: &str) -> Result<Disk> {
    let disk = Disk::of(node)?;
    disk.delay_syncs(suffix, u64::MAX)?;
    Ok(disk)
}

/// Lets every sync fail with `EIO` until [`Disk::heal`].
///
/// # Errors
/// If the node has no [`Disk`].
pub fn break_disk(node: &NodeProcess) -> Result<Disk> {
    let disk = Disk::of(node)?;
    disk.set(Field::IsBroken, 1)?;
    Ok(disk)
}

/// Leaves `free_bytes` on the disk, which must be less than the node's reserve of 256 MiB. Waits
/// until a running node has noticed. Files that grow take that space, and deleted ones add to it.
/// A write that does not fit fails with `ENOSPC`.
///
/// # Errors
/// If the node has no [`Disk`], or does not report a full disk.
pub fn fill_disk(node: &NodeProcess, free_bytes: u64) -> Result<Disk> {
    let disk = Disk::of(node)?;
    disk.set(Field::FreeBytes, free_bytes)?;
    disk.set(Field::UsedBytes, 0)?;
    disk.set(Field::IsLimited, 1)?;
    let deadline = Deadline::default();
    while node.process().is_ok() && node.metric("meridian_disk_full")? == 0 {
        deadline.pause().with_context(|| format!("{} does not report a full disk", node.name()))?;
    }
    Ok(disk)
}

impl Disk {
    /// Gives a node that is not running a disk without faults. Compiles the library with `cc`.
    ///
    /// # Errors
    /// If the node is running, or the library cannot be compiled.
    pub fn attach(node: &mut NodeProcess) -> Result<()> {
        ensure!(node.process().is_err(), "cannot attach a disk: {} is running", node.name());
        let library = node.data().with_file_name("disk.so");
        let compiler = Program::new("cc").words("-shared -fPIC -Wall -x c - -o").arg(&library);
        compiler.input(include_str!("disk.c")).run()?;
        // The library compares the data directory with paths that the kernel has resolved.
        let library = library.canonicalize()?;
        let state = library.with_file_name(STATE);
        fs::write(&state, [0; Field::Suffix.offset() as usize + SUFFIX_BYTES])?;
        node.set_env("LD_PRELOAD", &library);
        node.set_env("DISK_DIRECTORY", library.with_file_name("data"));
        node.set_env("DISK_STATE", state);
        Ok(())
    }

    /// Ends all faults, and releases the calls that wait.
    ///
    /// # Errors
    /// If the state cannot be written.
    pub fn heal(&self) -> Result<()> {
        let faults = [Field::SyncUs, Field::ReadUs, Field::IsBroken, Field::IsLimited];
        faults.into_iter().try_for_each(|field| self.set(field, 0))
    }

    /// Returns the number of syncs that have begun to wait.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn delayed_syncs(&self) -> Result<u64> {
        self.get(Field::DelayedSyncs)
    }

    /// Returns the number of reads that have begun to wait.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn delayed_reads(&self) -> Result<u64> {
        self.get(Field::DelayedReads)
    }

    /// Returns the number of writes and allocations that got `ENOSPC`.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn refused_writes(&self) -> Result<u64> {
        self.get(Field::RefusedWrites)
    }

    fn of(node: &NodeProcess) -> Result<Disk> {
        let state = File::options().read(true).write(true).open(node.data().with_file_name(STATE));
        let failure = || format!("{} has no disk for faults: use `start_with_disks`", node.name());
        Ok(Disk { state: state.with_context(failure)? })
    }

    fn delay_syncs(&self, suffix: &str, time_us: u64) -> Result<()> {
        ensure!(suffix.len() < SUFFIX_BYTES, "the suffix {suffix} is too long");
        self.state.write_all_at(format!("{suffix}\0").as_bytes(), Field::Suffix.offset())?;
        self.set(Field::SyncUs, time_us)
    }

    fn set(&self, field: Field, value: u64) -> Result<()> {
        Ok(self.state.write_all_at(&value.to_ne_bytes(), field.offset())?)
    }

    fn get(&self, field: Field) -> Result<u64> {
        let mut bytes = [0; 8];
        self.state.read_exact_at(&mut bytes, field.offset())?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

impl Field {
    const fn offset(self) -> u64 {
        8 * self as u64
    }
}

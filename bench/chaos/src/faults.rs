//! The faults. Each one is a function that injects the fault, holds it for a while, proves from
//! outside the nodes that it was there, and removes it.

mod load;
mod members;

use super::run::Run;
use super::sites::{self, REGIONS, region_of};
use crate::etcd::{Carried, Etcd};
use anyhow::{Result, ensure};
use clap::ValueEnum;
use meridian_harness::links::Link;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ChaosFault {
    /// The nodes of a region are killed.
    Killed,
    /// A region is cut off from all others.
    CutOff,
    /// The nodes of a region hang.
    Hangs,
    /// Every region is cut off from every other one.
    Alone,
    /// One packet in five is lost.
    Loss,
    /// All nodes are killed at the same time.
    AllKilled,
    /// A region is heard, but hears nothing.
    OneWay,
    /// All links are five times slower.
    Slow,
    /// A region is cut off and reconnected every second.
    Flapping,
    /// A node's disk is nearly full.
    DiskFull,
    /// A node loses its disk.
    DiskLost,
    /// A node's disk is replaced by a backup that is a few seconds old.
    OldBackup,
    /// A region is cut off while each shard has copies in two of the three regions only.
    FewCopies,
    /// One node is cut off, also from the others of its region.
    NodeCutOff,
    /// Each link between regions carries 1 Mbit/s, while a node gets twice as much.
    Narrow,
    /// Many keys expire while a region is cut off, which has prolonged some of them.
    Expiry,
    /// A new node joins.
    Join,
    /// A running node is removed.
    Removal,
}

impl ChaosFault {
    /// The faults of a short run.
    pub const FIRST: [ChaosFault; 5] =
        [ChaosFault::Killed, ChaosFault::CutOff, ChaosFault::Hangs, ChaosFault::Alone, ChaosFault::Loss];

    /// Returns the description of the fault in a region.
    pub fn describe(self, region: &str) -> String {
        match self {
            ChaosFault::Killed => format!("{region} killed"),
            ChaosFault::CutOff => format!("{region} cut off"),
            ChaosFault::Hangs => format!("{region} hangs"),
            ChaosFault::Alone => "every region alone".into(),
            ChaosFault::Loss => "20 % of packets lost".into(),
            ChaosFault::AllKilled => "all nodes killed".into(),
            ChaosFault::OneWay => format!("{region} hears nothing"),
            ChaosFault::Slow => "links 5 times slower".into(),
            ChaosFault::Flapping => format!("{region} flaps"),
            ChaosFault::DiskFull => format!("{region}'s disk nearly full"),
            ChaosFault::DiskLost => format!("{region}'s disk lost"),
            ChaosFault::OldBackup => format!("{region} set back to a backup"),
            ChaosFault::FewCopies => format!("2 copies, {region} cut off"),
            ChaosFault::NodeCutOff => format!("one node in {region} cut off"),
            ChaosFault::Narrow => "links full at 1 Mbit/s".into(),
            ChaosFault::Expiry => format!("keys expire, {region} cut off"),
            ChaosFault::Join => format!("a node joins in {region}"),
            ChaosFault::Removal => format!("a node leaves {region}"),
        }
    }

    /// Returns true if the fault hits one region only.
    pub fn has_target(self) -> bool {
        use ChaosFault::{AllKilled, Alone, FewCopies, Loss, Narrow, Slow};
        // With few copies, the other regions notice that the region is missing.
        !matches!(self, Alone | Loss | AllKilled | Slow | FewCopies | Narrow)
    }

    /// Returns true if all nodes run during the fault. Then every client must get all its answers.
    pub fn leaves_nodes_running(self) -> bool {
        use ChaosFault::{AllKilled, DiskFull, DiskLost, FewCopies, Hangs, Killed, OldBackup};
        !matches!(self, Killed | Hangs | AllKilled | DiskFull | DiskLost | OldBackup | FewCopies)
    }

    /// Returns true if the fault hits etcd in the same way. A TCP proxy can neither lose packets
    /// nor cut one direction, and the other faults concern Meridian's own data or members.
    pub fn applies_to_etcd(self) -> bool {
        use ChaosFault::{AllKilled, Alone, CutOff, Flapping, Hangs, Killed, Slow};
        matches!(self, Killed | AllKilled | Hangs | CutOff | Alone | Flapping | Slow)
    }

    /// Returns true if a new node joins for the fault.
    pub(super) fn needs_spare(self) -> bool {
        matches!(self, ChaosFault::Join | ChaosFault::Removal)
    }

    /// Injects the fault, holds it, and removes it. Returns the evidence that it was there; `None`
    /// if there is none.
    pub(super) fn play(self, run: &mut Run, target: usize) -> Result<Option<String>> {
        match self {
            ChaosFault::Killed => killed(run, &[target]),
            ChaosFault::AllKilled => killed(run, &Vec::from_iter(0..REGIONS.len())),
            ChaosFault::Hangs => hangs(run, target),
            ChaosFault::CutOff => cut_with_etcd(run, |from, to| is_between(target, from, to)),
            ChaosFault::Alone => cut_with_etcd(run, is_far),
            ChaosFault::OneWay => cut(run, |from, to| region_of(from) != target && region_of(to) == target),
            ChaosFault::NodeCutOff => {
                let node = run.cluster.nodes.len() - REGIONS.len() + target;
                cut(run, |from, to| from == node || to == node)
            }
            ChaosFault::Narrow => load::narrow(run, target),
            ChaosFault::Expiry => load::expiry(run, target),
            ChaosFault::Join => members::join(run, target),
            ChaosFault::Removal => members::removal(run, target),
            ChaosFault::Flapping => flapping(run, target),
            ChaosFault::Loss => loss(run),
            ChaosFault::Slow => slow(run),
            ChaosFault::DiskFull => disk_full(run, target),
            ChaosFault::DiskLost => disk_lost(run, target),
            ChaosFault::OldBackup => old_backup(run, target),
            ChaosFault::FewCopies => few_copies(run, target),
        }
    }
}

impl fmt::Display for ChaosFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

/// Signal that ends a process at once.
const SIGKILL: i32 = 9;
/// Free disk space above a node's reserve before the disk becomes nearly full, and the space that
/// is missing then. Other programs may use or free some of it.
const FREE_BYTES: u64 = 600 << 20;
const MISSING_BYTES: u64 = 400 << 20;
/// Time that a node runs after its backup.
const BACKUP_AGE: Duration = Duration::from_secs(4);
/// Number of writes to a node that holds two thirds of the keys.
const WRITES: u32 = 30;

/// Returns true for a link between a region and another one.
fn is_between(region: usize, from: usize, to: usize) -> bool {
    (region_of(from) == region) != (region_of(to) == region)
}

/// Returns true for a link between any two regions.
fn is_far(from: usize, to: usize) -> bool {
    region_of(from) != region_of(to)
}

/// Returns the nodes of some regions.
fn nodes_of(run: &Run, regions: &[usize]) -> Vec<usize> {
    (0..run.cluster.nodes.len()).filter(|node| regions.contains(&region_of(*node))).collect()
}

fn killed(run: &mut Run, regions: &[usize]) -> Result<Option<String>> {
    let proof = |ended: Vec<ExitStatus>| {
        let is_killed = ended.iter().all(|status| status.signal() == Some(SIGKILL));
        is_killed.then(|| format!("{} ended by signal {SIGKILL}", processes(ended.len())))
    };
    let targets = nodes_of(run, regions);
    let ended = targets.iter().map(|node| run.cluster.nodes[*node].kill()).collect::<Result<_>>()?;
    if let Some(etcd) = &mut run.etcd {
        run.etcd_proof =
            proof(regions.iter().map(|region| etcd.members[*region].kill()).collect::<Result<_>>()?);
    }
    run.begin();
    run.hold_silence();
    if let Some(etcd) = &mut run.etcd {
        regions.iter().try_for_each(|region| etcd.members[*region].spawn())?;
    }
    for target in &targets {
        run.cluster.nodes[*target].spawn()?;
    }
    for target in &targets {
        run.cluster.nodes[*target].wait_ready()?;
    }
    Ok(proof(ended))
}

fn processes(count: usize) -> String {
    if count == 1 { "process".into() } else { format!("{count} processes") }
}

fn hangs(run: &mut Run, region: usize) -> Result<Option<String>> {
    let proof = |count| format!("{} suspended by signal STOP", processes(count));
    let targets = nodes_of(run, &[region]);
    targets.iter().try_for_each(|node| run.cluster.nodes[*node].freeze())?;
    run.etcd.iter().try_for_each(|etcd| etcd.members[region].signal(Signal::STOP))?;
    run.begin();
    run.hold_silence();
    let mut is_frozen = true;
    for node in &targets {
        is_frozen &= run.cluster.nodes[*node].is_frozen()?;
        run.cluster.nodes[*node].go_on()?;
    }
    if let Some(etcd) = &run.etcd {
        run.etcd_proof = etcd.members[region].is_frozen()?.then(|| proof(1));
        etcd.members[region].signal(Signal::CONT)?;
    }
    Ok(is_frozen.then(|| proof(targets.len())))
}

/// Records the evidence for etcd, from what its proxies have carried in this phase.
fn prove_for_etcd(run: &mut Run, proof: impl FnOnce(Carried) -> Option<String>) {
    run.etcd_proof = run.etcd.as_ref().map(Etcd::take_carried).and_then(proof);
}

fn stopped(carried: Carried) -> Option<String> {
    (carried.stopped > 0).then(|| format!("connections stopped {} times", carried.stopped))
}

/// Changes all links at once, and counts their packets from now on.
fn change_links(run: &Run, mut change: impl FnMut(usize, usize, &mut Link)) {
    run.links.change(|from, to, link| {
        link.count_anew();
        change(from, to, link);
    });
}

/// Cuts links for the whole time.
fn cut(run: &mut Run, is_cut: impl Fn(usize, usize) -> bool) -> Result<Option<String>> {
    change_links(run, |from, to, link| link.is_cut = is_cut(from, to));
    run.hold_silence();
    let (passed, dropped) = run.packets(&is_cut);
    run.links.change(|_, _, link| link.is_cut = false);
    Ok((passed == 0 && dropped > 0).then(|| format!("{dropped} packets dropped, none passed")))
}

fn cut_with_etcd(run: &mut Run, is_cut: impl Fn(usize, usize) -> bool) -> Result<Option<String>> {
    let proof = cut(run, is_cut)?;
    prove_for_etcd(run, stopped);
    Ok(proof)
}

fn flapping(run: &mut Run, target: usize) -> Result<Option<String>> {
    let is_hit = |from, to| is_between(target, from, to);
    let mut flaps = 0;
    change_links(run, |_, _, _| {});
    run.hold_in_steps(Duration::from_secs(1), |run, step| {
        flaps += u32::from(run.packets(is_hit).1 > 0);
        change_links(run, |from, to, link| link.is_cut = is_hit(from, to) && step % 2 == 0);
    });
    run.links.change(|_, _, link| link.is_cut = false);
    prove_for_etcd(run, stopped);
    Ok((flaps > 1).then(|| format!("packets dropped in {flaps} intervals")))
}

fn loss(run: &mut Run) -> Result<Option<String>> {
    change_links(run, |from, to, link| link.loss = if is_far(from, to) { 0.2 } else { 0.0 });
    run.hold();
    let (passed, dropped) = run.packets(is_far);
    run.links.change(|_, _, link| link.loss = 0.0);
    let packets = passed + dropped;
    let share = dropped as f64 / packets.max(1) as f64;
    Ok((0.15..0.25).contains(&share).then(|| format!("{:.0} % of {packets} packets dropped", share * 100.0)))
}

/// Slows all links down. The proxy measures the time that each packet takes, so a busy machine
/// cannot hide the fault. (A node's round trips would be compared with those before the fault,
/// which are too long on such a machine.)
fn slow(run: &mut Run) -> Result<Option<String>> {
    const FACTOR: u32 = 5;
    change_links(run, |_, _, link| link.delay *= FACTOR);
    run.hold();
    prove_for_etcd(run, |Carried { delivered, travelled, delays, .. }| {
        let shortest = sites::delay(0, 1) * FACTOR * delivered as u32;
        let is_slow = delivered > 0 && travelled > delays.max(shortest).mul_f64(0.8);
        is_slow.then(|| format!("{delivered} pieces of data took {FACTOR} times as long"))
    });
    let mut is_slow = true;
    let mut packets = 0;
    let members = run.cluster.nodes.len();
    run.links.change(|from, to, link| {
        if is_far(from, to) && from.max(to) < members {
            // The first packets were on their way before.
            is_slow &= link.arrived > 0 && link.travelled > link.delay.mul_f64(0.8) * link.arrived as u32;
            packets += link.arrived;
        }
        link.delay /= FACTOR;
    });
    Ok(is_slow.then(|| format!("{packets} packets took {FACTOR} times as long")))
}

/// Restarts a node with little free space above its reserve, and takes that space with a file.
fn disk_full(run: &mut Run, target: usize) -> Result<Option<String>> {
    let file = run.directory.join("filling");
    let node = &mut run.cluster.nodes[target];
    let free = node.metric("meridian_disk_free_bytes")?;
    ensure!(node.terminate()?.success(), "{} does not stop: {}", node.name(), node.log());
    let reserve = free.saturating_sub(FREE_BYTES);
    node.add_option("--disk-reserve-bytes", &reserve.to_string());
    node.restart()?;
    let bytes = node.metric("meridian_disk_free_bytes")?.saturating_sub(reserve) + MISSING_BYTES;
    fallocate(File::create(&file)?, FallocateFlags::empty(), 0, bytes)?;
    run.begin();
    run.hold();
    let is_full = run.cluster.nodes[target].metric("meridian_disk_full")? == 1;
    fs::remove_file(&file)?;
    Ok(is_full.then(|| "the node reported a full disk".into()))
}

fn disk_lost(run: &mut Run, target: usize) -> Result<Option<String>> {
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
fn old_backup(run: &mut Run, target: usize) -> Result<Option<String>> {
    let copy = run.directory.join("backup");
    let node = &mut run.cluster.nodes[target];
    node.kill()?;
    copy_directory(&node.data(), &copy)?;
    node.restart()?;
    run.pause(BACKUP_AGE);
    run.begin();
    let node = &mut run.cluster.nodes[target];
    node.kill()?;
    fs::remove_dir_all(node.data())?;
    let age = fs::metadata(&copy)?.modified()?.elapsed()?;
    fs::rename(&copy, node.data())?;
    node.spawn()?;
    run.record_replaced(target);
    run.hold();
    run.cluster.nodes[target].wait_ready()?;
    Ok((age >= BACKUP_AGE).then(|| format!("the backup was {:.1} s old", age.as_secs_f64())))
}

/// Moves the shards to two regions each, and cuts a region off. Its node must accept writes that
/// only add something, and keep those to keys that it does not hold.
fn few_copies(run: &mut Run, target: usize) -> Result<Option<String>> {
    run.place(2)?;
    run.begin();
    change_links(run, |from, to, link| link.is_cut = is_between(target, from, to));
    run.hold_in_steps(Duration::from_secs(1), |run, _| run.record_moved());
    let mut kept = 0;
    for key in 0..WRITES {
        let path = format!("/v1/kv/few-copies/{key}");
        let answer = run.cluster.request(target, "POST", &path, r#"{"op":"increment"}"#)?;
        kept += u32::from(answer.status == 202);
    }
    run.links.change(|_, _, link| link.is_cut = false);
    run.place(run.cluster.nodes.len())?;
    Ok((kept > 0).then(|| format!("the node kept {kept} of {WRITES} writes for the other regions")))
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else if entry.file_type()?.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

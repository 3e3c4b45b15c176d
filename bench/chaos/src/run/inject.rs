//! The injection of faults. Each one is a function that injects the fault, holds it for a while,
//! proves from outside the nodes that it was there, and removes it.

mod disks;
mod links;
mod load;
mod members;
mod processes;

use super::state::Run;
use crate::faults::ChaosFault;
use crate::sites::{REGIONS, region_of};
use anyhow::Result;
use links::{is_between, is_far};

/// Injects a fault, holds it, and removes it. Returns the evidence that it was there; `None`
/// if there is none.
pub(super) fn play(fault: ChaosFault, run: &mut Run, target: usize) -> Result<Option<String>> {
    match fault {
        ChaosFault::Killed => processes::killed(run, &[target]),
        ChaosFault::AllKilled => processes::killed(run, &Vec::from_iter(0..REGIONS.len())),
        ChaosFault::Hangs => processes::hangs(run, target),
        ChaosFault::CutOff => links::cut_with_etcd(run, |from, to| is_between(target, from, to)),
        ChaosFault::Alone => links::cut_with_etcd(run, is_far),
        ChaosFault::OneWay => {
            links::cut(run, |from, to| region_of(from) != target && region_of(to) == target)
        }
        ChaosFault::NodeCutOff => {
            let node = run.cluster.nodes.len() - REGIONS.len() + target;
            links::cut(run, |from, to| from == node || to == node)
        }
        ChaosFault::Narrow => load::narrow(run, target),
        ChaosFault::Expiry => load::expiry(run, target),
        ChaosFault::Join => members::join(run, target),
        ChaosFault::Removal => members::removal(run, target),
        ChaosFault::Flapping => links::flapping(run, target),
        ChaosFault::Loss => links::loss(run),
        ChaosFault::Slow => links::slow(run),
        ChaosFault::DiskFull => disks::disk_full(run, target),
        ChaosFault::DiskLost => disks::disk_lost(run, target),
        ChaosFault::OldBackup => disks::old_backup(run, target),
        ChaosFault::FewCopies => links::few_copies(run, target),
    }
}

//! Faults of processes: they are killed, or they hang.

use crate::run::state::Run;
use crate::sites::region_of;
use anyhow::Result;
use meridian_harness::Signal;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

/// Signal that ends a process at once.
const SIGKILL: i32 = 9;

/// Returns the nodes of some regions.
fn nodes_of(run: &Run, regions: &[usize]) -> Vec<usize> {
    (0..run.cluster.nodes.len()).filter(|node| regions.contains(&region_of(*node))).collect()
}

/// Kills the nodes of some regions, and starts them again.
pub(super) fn killed(run: &mut Run, regions: &[usize]) -> Result<Option<String>> {
    let proof = |ended: Vec<ExitStatus>| {
        let is_killed = ended.iter().all(|status| status.signal() == Some(SIGKILL));
        is_killed.then(|| format!("{} ended by signal {SIGKILL}", processes(ended.len())))
    };
    let targets = nodes_of(run, regions);
    let ended = targets.iter().map(|node| run.cluster.nodes[*node].kill()).collect::<Result<_>>()?;
    if let Some(etcd) = &mut run.etcd {
        run.etcd_proof =
            proof(regions.iter().map(|region| etcd.members[*region].process.kill()).collect::<Result<_>>()?);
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

/// Suspends the nodes of a region.
pub(super) fn hangs(run: &mut Run, region: usize) -> Result<Option<String>> {
    let proof = |count| format!("{} suspended by signal STOP", processes(count));
    let targets = nodes_of(run, &[region]);
    targets.iter().try_for_each(|node| run.cluster.nodes[*node].freeze())?;
    run.etcd.iter().try_for_each(|etcd| etcd.members[region].process.signal(Signal::STOP))?;
    run.begin();
    run.hold_silence();
    let mut is_frozen = true;
    for node in &targets {
        is_frozen &= run.cluster.nodes[*node].is_frozen()?;
        run.cluster.nodes[*node].go_on()?;
    }
    if let Some(etcd) = &run.etcd {
        run.etcd_proof = etcd.members[region].process.is_suspended()?.then(|| proof(1));
        etcd.members[region].process.signal(Signal::CONT)?;
    }
    Ok(is_frozen.then(|| proof(targets.len())))
}

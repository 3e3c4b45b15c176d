//! Faults of the links: cuts, loss and delay.

use crate::run::state::Run;
use crate::sites::{self, region_of};
use anyhow::Result;
use meridian_harness::etcd::{Carried, Etcd};
use meridian_harness::links::Link;
use std::time::Duration;

/// Number of writes to a node that holds two thirds of the keys.
const WRITES: u32 = 30;

/// Returns true for a link between a region and another one.
pub(super) fn is_between(region: usize, from: usize, to: usize) -> bool {
    (region_of(from) == region) != (region_of(to) == region)
}

/// Returns true for a link between any two regions.
pub(super) fn is_far(from: usize, to: usize) -> bool {
    region_of(from) != region_of(to)
}

/// Records the evidence for etcd, from what its proxies have carried in this phase.
fn prove_for_etcd(run: &mut Run, proof: impl FnOnce(Carried) -> Option<String>) {
    run.etcd_proof = run.etcd.as_ref().map(Etcd::take_carried).and_then(proof);
}

fn stopped(carried: Carried) -> Option<String> {
    (carried.stopped > 0).then(|| format!("connections stopped {} times", carried.stopped))
}

/// Changes all links at once, and counts their packets from now on.
pub(super) fn change_links(run: &Run, mut change: impl FnMut(usize, usize, &mut Link)) {
    run.cluster.links().change(|from, to, link| {
        link.count_anew();
        change(from, to, link);
    });
}

/// Cuts links for the whole time.
pub(super) fn cut(run: &mut Run, is_cut: impl Fn(usize, usize) -> bool) -> Result<Option<String>> {
    change_links(run, |from, to, link| link.is_cut = is_cut(from, to));
    run.hold_silence();
    let (passed, dropped) = run.packets(&is_cut);
    run.cluster.links().change(|_, _, link| link.is_cut = false);
    Ok((passed == 0 && dropped > 0).then(|| format!("{dropped} packets dropped, none passed")))
}

/// Like [`cut`], with evidence for etcd too.
pub(super) fn cut_with_etcd(run: &mut Run, is_cut: impl Fn(usize, usize) -> bool) -> Result<Option<String>> {
    let proof = cut(run, is_cut)?;
    prove_for_etcd(run, stopped);
    Ok(proof)
}

/// Cuts a region off in every other second.
pub(super) fn flapping(run: &mut Run, target: usize) -> Result<Option<String>> {
    let is_hit = |from, to| is_between(target, from, to);
    let mut flaps = 0;
    change_links(run, |_, _, _| {});
    run.hold_in_steps(Duration::from_secs(1), |run, step| {
        flaps += u32::from(run.packets(is_hit).1 > 0);
        change_links(run, |from, to, link| link.is_cut = is_hit(from, to) && step % 2 == 0);
    });
    run.cluster.links().change(|_, _, link| link.is_cut = false);
    prove_for_etcd(run, stopped);
    Ok((flaps > 1).then(|| format!("packets dropped in {flaps} intervals")))
}

/// Drops a fifth of the packets between the regions.
pub(super) fn loss(run: &mut Run) -> Result<Option<String>> {
    change_links(run, |from, to, link| link.loss = if is_far(from, to) { 0.2 } else { 0.0 });
    run.hold();
    let (passed, dropped) = run.packets(is_far);
    run.cluster.links().change(|_, _, link| link.loss = 0.0);
    let packets = passed + dropped;
    let share = dropped as f64 / packets.max(1) as f64;
    Ok((0.15..0.25).contains(&share).then(|| format!("{:.0} % of {packets} packets dropped", share * 100.0)))
}

/// Slows all links down. The proxy measures the time that each packet takes, so a busy machine
/// cannot hide the fault. (A node's round trips would be compared with those before the fault,
/// which are too long on such a machine.)
pub(super) fn slow(run: &mut Run) -> Result<Option<String>> {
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
    run.cluster.links().change(|from, to, link| {
        if is_far(from, to) && from.max(to) < members {
            // The first packets were on their way before.
            is_slow &= link.arrived > 0 && link.travelled > link.delay.mul_f64(0.8) * link.arrived as u32;
            packets += link.arrived;
        }
        link.delay /= FACTOR;
    });
    Ok(is_slow.then(|| format!("{packets} packets took {FACTOR} times as long")))
}

/// Moves the shards to two regions each, and cuts a region off. Its node must accept writes that
/// only add something, and keep those to keys that it does not hold.
pub(super) fn few_copies(run: &mut Run, target: usize) -> Result<Option<String>> {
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
    run.cluster.links().change(|_, _, link| link.is_cut = false);
    run.place(run.cluster.nodes.len())?;
    Ok((kept > 0).then(|| format!("the node kept {kept} of {WRITES} writes for the other regions")))
}

//! The promises of the level `region_quorum`, checked against what the disks hold.
//!
//! - A confirmed write is on two disks of its region, if that has two holders.
//! - A read includes the confirmed writes of its region, also after one disk was lost there.
//! - A region that is cut off answers, also right after one of its nodes has restarted.

use super::Simulation;
use super::machine::node_id;
use super::plan::SECOND;
use meridian_core::base::id::{Dot, RequestId, ShardId};
use meridian_core::cluster::coordinator::{ClusterMap, Lineage};
use meridian_core::node::{Condition, Input, Level, Wait, Waited};
use rand::RngExt;
use std::collections::BTreeMap;

/// Maximum time of a wait, in milliseconds. A node that has restarted connects within it.
const WAIT_MS_MAX: u64 = 5_000;

/// The requests at the level `region_quorum`.
#[derive(Default)]
pub(super) struct RegionLevel {
    open: BTreeMap<RequestId, RegionRequest>,
    /// By shard: the confirmed writes that some node may still lack, and when they were confirmed.
    confirmed: BTreeMap<ShardId, Vec<(u64, RegionRequest)>>,
    /// The times at which disks have lost something, and their regions.
    losses: Vec<(u64, usize)>,
    /// True if every request must succeed.
    is_calm: bool,
}

#[derive(Clone, Copy)]
struct RegionRequest {
    shard: ShardId,
    region: usize,
    began_us: u64,
    /// The map of the node when the request began.
    lineage: Lineage,
    epoch: u64,
    /// The delta of a write; `None` for a read.
    dot: Option<Dot>,
}

impl Simulation {
    /// Lets a write wait for its region, or begins a read without a `dot`.
    pub(super) fn wait_in_region(&mut self, at: usize, shard: ShardId, dot: Option<Dot>) {
        let machine = &self.machines[at];
        let until = match dot {
            Some(dot) => Condition::Copied([dot].into_iter().collect(), Level::RegionQuorum),
            None => Condition::Newest(Level::RegionQuorum),
        };
        let deadline_ms = machine.clock.now(self.now_us).mono_ms + WAIT_MS_MAX;
        let ClusterMap { lineage, epoch, .. } = *machine.map();
        let region = self.plan.region(at);
        self.request_count += 1;
        let id = RequestId(self.request_count);
        self.region_level
            .open
            .insert(id, RegionRequest { shard, region, began_us: self.now_us, lineage, epoch, dot });
        self.enqueue(at, Input::Wait { id, wait: Wait { shard, until, deadline_ms } });
    }

    /// Takes note that a disk has lost something.
    pub(super) fn count_loss_in_region(&mut self, at: usize) {
        self.region_level.losses.push((self.now_us, self.plan.region(at)));
    }

    /// Checks the result of a wait, if it has this level.
    pub(super) fn check_in_region(&mut self, at: usize, id: RequestId, waited: Waited) -> Result<(), String> {
        let Some(request) = self.region_level.open.remove(&id) else { return Ok(()) };
        let RegionRequest { shard, lineage, dot, .. } = request;
        if waited.copies < waited.wanted && self.region_level.is_calm {
            return Err(format!(
                "n{} does not answer for {shard:?} in a region that is cut off: {waited:?}",
                at + 1
            ));
        }
        // Clusters that meet, and recoveries, begin anew. A shard may have moved away since.
        let is_current = self.machines[at].map().lineage == lineage && self.machines[at].node.serves(shard);
        if waited.copies < waited.wanted || !is_current {
            return Ok(());
        }
        let Some(dot) = dot else { return self.check_read_in_region(at, request) };
        let copies =
            self.nodes_in(request.region).filter(|node| self.machines[*node].has(shard, dot)).count();
        if copies < 2 && self.spare_disks(&request) == Some(1) {
            return Err(format!(
                "n{} confirms {dot:?} of {shard:?}, which one disk of its region has",
                at + 1
            ));
        }
        let confirmed = self.region_level.confirmed.entry(shard).or_default();
        confirmed.push((self.now_us, request));
        Ok(())
    }

    fn check_read_in_region(&mut self, at: usize, read: RegionRequest) -> Result<(), String> {
        let RegionRequest { shard, region, began_us, lineage, epoch, .. } = read;
        let holders = self.holders_in(self.machines[at].map(), &read);
        self.figures.region_reads += u64::from(holders > 1);
        let mut confirmed = self.region_level.confirmed.remove(&shard).unwrap_or_default();
        let lacks = |node: usize, write: &RegionRequest| {
            write.dot.is_some_and(|dot| !self.machines[node].has(shard, dot))
        };
        for (confirmed_us, write) in &confirmed {
            let is_earlier = *confirmed_us < began_us && write.region == region && write.lineage == lineage;
            // A node with an old map may take itself for the only holder.
            let is_local = holders < 2 && epoch < write.epoch;
            if is_earlier && !is_local && lacks(at, write) && self.spare_disks(write).is_some() {
                return Err(format!(
                    "n{} reads {shard:?} at region_quorum without {:?}, confirmed there at {confirmed_us} us",
                    at + 1,
                    write.dot
                ));
            }
        }
        confirmed.retain(|(_, write)| {
            (0..self.machines.len()).any(|node| lacks(node, write)) && self.spare_disks(write).is_some()
        });
        self.region_level.confirmed.insert(shard, confirmed);
        Ok(())
    }

    /// Returns the number of disks that the region of a write may still lose; `None` if the promise
    /// has ended. The removal of a holder ends it, and so does a move from or to a single holder.
    fn spare_disks(&self, write: &RegionRequest) -> Option<usize> {
        let maps = self.decisions.maps_since(write.lineage, write.epoch);
        let first = maps.clone().next()?;
        let mut spare = 1;
        for map in maps {
            let is_removed = |node: usize| {
                map.removed.contains_key(&node_id(node))
                    && first.serves(node_id(node), write.shard, self.plan.config.shards)
            };
            let has_moved = map.holders_since(write.shard) != first.holders_since(write.shard);
            if self.holders_in(map, write) < 2 {
                spare = 0;
            }
            if self.nodes_in(write.region).any(is_removed) || spare == 0 && has_moved {
                return None;
            }
        }
        let is_later = |(at_us, region): &&(u64, usize)| *at_us >= write.began_us && *region == write.region;
        usize::checked_sub(spare, self.region_level.losses.iter().filter(is_later).count())
    }

    /// Cuts a region off from a healthy cluster, and restarts one of its nodes. Then reads and
    /// writes at each of its holders must succeed.
    pub(super) fn check_cut_off_region(&mut self) -> Result<(), String> {
        let restarted = self.rng.faults.random_range(0..self.plan.data_nodes());
        for (one, other) in self.links_around_region(restarted) {
            self.network.cut((one, other));
            self.check_link_soon(one, other);
        }
        self.crash(restarted)?;
        self.start(restarted);
        self.region_level.open.clear();
        self.region_level.is_calm = true;
        for at in self.nodes_in(self.plan.region(restarted)) {
            for shard in self.plan.ranges.shards() {
                if self.machines[at].node.serves(shard) && shard != self.plan.config.shards.system() {
                    let replica = self.machines[at].replica(shard);
                    let last = replica.vector().iter().next();
                    self.wait_in_region(at, shard, last);
                    self.wait_in_region(at, shard, None);
                }
            }
        }
        let end_us = self.now_us + WAIT_MS_MAX * 1_000 + SECOND;
        while !self.region_level.open.is_empty() && self.now_us < end_us {
            self.run_until(self.now_us + SECOND / 10)?;
        }
        if self.region_level.open.is_empty() {
            Ok(())
        } else {
            Err("a wait at region_quorum has not ended".into())
        }
    }

    /// Returns the links between the region of a node and all others.
    pub(super) fn links_around_region(&self, at: usize) -> Vec<(usize, usize)> {
        let is_inside = |node: usize| self.plan.region(node) == self.plan.region(at);
        let nodes = 0..self.machines.len();
        let links = nodes.clone().flat_map(|one| nodes.clone().map(move |other| (one, other)));
        links.filter(|(one, other)| is_inside(*one) != is_inside(*other)).collect()
    }

    pub(super) fn nodes_in(&self, region: usize) -> impl Iterator<Item = usize> + use<> {
        Vec::from_iter((0..self.plan.nodes).filter(|at| self.plan.region(*at) == region)).into_iter()
    }

    /// Returns the number of nodes that answer for the shard of a request in its region.
    fn holders_in(&self, map: &ClusterMap, request: &RegionRequest) -> usize {
        let serves = |node: &usize| map.serves(node_id(*node), request.shard, self.plan.config.shards);
        self.nodes_in(request.region).filter(serves).count()
    }
}

//! Promises about the age of data and about consistency levels, checked against what the disks
//! hold.
//!
//! - [`Freshness`]: a node has everything that a peer had acknowledged at the time that it names.
//! - `quorum`: a write with this level is on two disks, and a later read with it includes the
//!   write.
//! - `all`: a read with this level includes what any holder had acknowledged.

use super::Simulation;
use super::machine::{Machine, index_of, node_id};
use super::plan::{FaultKind, SECOND};
use meridian_core::base::id::{Dot, NodeId, RequestId, ShardId};
use meridian_core::cluster::coordinator::{ClusterMap, Lineage};
use meridian_core::node::{Condition, Freshness, Input, Level, Wait, Waited};
use rand::RngExt;
use std::collections::BTreeMap;

/// Maximum time of a wait, in milliseconds.
pub(super) const WAIT_MS_MAX: u64 = 2_000;

/// The acknowledged writes that some node may still lack, and the open waits.
#[derive(Default)]
pub(super) struct Promises {
    acknowledged: BTreeMap<ShardId, Vec<Acknowledged>>,
    /// By shard: deltas that a majority had, the time at which that was known, and the maps.
    copied: BTreeMap<ShardId, Vec<(u64, Lineage, Dot)>>,
    waits: BTreeMap<RequestId, OpenWait>,
    /// Number of times that a disk has lost writes.
    pub(super) losses: u64,
}

/// A write that a node has acknowledged.
struct Acknowledged {
    at_us: u64,
    /// The node, and the cluster that it was in.
    by: usize,
    lineage: Lineage,
    dot: Dot,
    /// True if the shard had moved away from the node, which then keeps the write for the holders.
    is_kept: bool,
}

/// A request that waits for a level.
struct OpenWait {
    shard: ShardId,
    level: Level,
    began_us: u64,
    /// The map of the node when the wait began.
    map: ClusterMap,
    /// The delta of a write; `None` for a read.
    dot: Option<Dot>,
    /// Number of times that a disk had lost writes before.
    losses: u64,
}

impl Simulation {
    /// Takes note of a write that a node has acknowledged. Some of them have the level `quorum`.
    pub(super) fn promise(&mut self, at: usize, shard: ShardId, dot: Dot) {
        self.figures.acknowledged += 1;
        let ClusterMap { lineage, epoch, .. } = *self.machines[at].map();
        let holders = self.decisions.maps_since(lineage, epoch).last().and_then(|map| map.holders(shard));
        let is_kept = holders.is_some_and(|holders| !holders.contains(node_id(at)));
        let acknowledged = self.promises.acknowledged.entry(shard).or_default();
        acknowledged.push(Acknowledged { at_us: self.now_us, by: at, lineage, dot, is_kept });
        if acknowledged.len().is_power_of_two() {
            acknowledged.retain(|write| self.machines.iter().any(|machine| !machine.has(shard, write.dot)));
        }
        if self.rng.rest.random_ratio(1, 4) {
            self.begin_wait(at, shard, Some(dot));
        }
    }

    /// Begins a read with a level now and then.
    pub(super) fn read_with_level(&mut self, at: usize) {
        if !self.is_ending && at < self.plan.data_nodes() && self.rng.rest.random_ratio(1, 8) {
            let shard = self.plan.draw_shard(&mut self.rng.rest);
            self.begin_wait(at, shard, None);
        }
    }

    fn begin_wait(&mut self, at: usize, shard: ShardId, dot: Option<Dot>) {
        if !self.machines[at].is_up || !self.machines[at].node.is_member() {
            return;
        }
        // The checker of this level takes the regions of the nodes as fixed.
        if self.rng.rest.random() && !self.plan.moves_nodes {
            self.wait_in_region(at, shard, dot);
        }
        self.request_count += 1;
        let id = RequestId(self.request_count);
        let level = if self.rng.rest.random_ratio(1, 4) { Level::All } else { Level::Quorum };
        let until = match dot {
            Some(dot) => Condition::Copied([dot].into_iter().collect(), level),
            None => Condition::Newest(level),
        };
        let deadline_ms = self.machines[at].clock.now(self.now_us).mono_ms + WAIT_MS_MAX;
        let map = self.machines[at].map().clone();
        let losses = self.promises.losses;
        self.promises.waits.insert(id, OpenWait { shard, level, began_us: self.now_us, map, dot, losses });
        self.enqueue(at, Input::Wait { id, wait: Wait { shard, until, deadline_ms } });
    }

    /// Checks the result of a wait: a read includes what a majority had before it began.
    pub(super) fn check_waited(&mut self, at: usize, id: RequestId, waited: Waited) -> Result<(), String> {
        self.check_in_region(at, id, waited)?;
        let Some(open) = self.promises.waits.remove(&id) else {
            return self.continue_session(at, id, waited);
        };
        let OpenWait { shard, level, began_us, map: first_map, dot, losses } = open;
        let lineage = first_map.lineage;
        // Clusters that meet, and recoveries, begin anew. A shard may have moved away since.
        let is_current = self.machines[at].map().lineage == lineage && self.machines[at].node.serves(shard);
        if waited.copies < waited.wanted || !is_current {
            return Ok(());
        }
        let copied = self.promises.copied.entry(shard).or_default();
        if let Some(dot) = dot {
            let has_several = |map: &ClusterMap| {
                map.members.keys().filter(|node| map.serves(**node, shard, self.plan.config.shards)).count()
                    > 1
            };
            let needs_two = has_several(&first_map)
                && self.decisions.maps_since(lineage, first_map.epoch).all(has_several);
            let disks = self.machines.iter().filter(|machine| machine.has(shard, dot)).count();
            if needs_two && disks < 2 && losses == self.promises.losses {
                return Err(format!(
                    "n{} confirms {dot:?} of {shard:?} at {level:?}, which one disk has",
                    at + 1
                ));
            }
            copied.push((self.now_us, lineage, dot));
            return Ok(());
        }
        self.figures.level_reads += 1;
        let has = |at: usize, dot: &Dot| self.machines[at].has(shard, *dot);
        let nodes = || 0..self.machines.len();
        // What only removed nodes have is no promise any more: it comes back when they hand it
        // over. A removed node may have returned since the read began.
        let (map, shards) = (self.machines[at].map(), self.plan.config.shards);
        let is_member =
            |node: NodeId| map.members.contains_key(&node) && first_map.members.contains_key(&node);
        let serves = |node: NodeId| map.serves(node, shard, shards) && is_member(node);
        let is_kept = |dot: &Dot| nodes().any(|at| is_member(node_id(at)) && has(at, dot));
        copied.retain(|(_, of, dot)| !nodes().all(|at| has(at, dot)) && (*of != lineage || is_kept(dot)));
        let is_missing = |(copied_us, of, dot): &&(u64, Lineage, Dot)| {
            *copied_us < began_us && *of == lineage && !has(at, dot)
        };
        if let Some((_, _, dot)) = copied.iter().find(is_missing) {
            // The majorities of the old and the new holders overlap after one removal, but not
            // after two. Nodes that are cut off cannot know of these (`docs/promises.md`).
            let removed = |later: &ClusterMap| {
                let holders = map.members.keys().filter(|node| map.serves(**node, shard, shards));
                holders.filter(|node| !later.members.contains_key(node)).count()
            };
            let is_outvoted = self.decisions.maps_since(lineage, map.epoch).any(|later| removed(later) > 1);
            if is_outvoted {
                self.figures.level_reads_excused += 1;
                return Ok(());
            }
            return Err(format!(
                "n{} reads {shard:?} at quorum without {dot:?}, which a majority had",
                at + 1
            ));
        }
        // A read at `all` includes what only one holder had.
        let acknowledged = self.promises.acknowledged.get(&shard).filter(|_| level == Level::All);
        let is_missing = |write: &&Acknowledged| {
            let is_of_holder = write.lineage == lineage && serves(node_id(write.by));
            write.at_us < began_us && is_of_holder && !has(at, &write.dot) && is_kept(&write.dot)
        };
        match acknowledged.into_iter().flatten().find(is_missing) {
            Some(Acknowledged { by, dot, .. }) => {
                Err(format!("n{} reads {shard:?} at all without {dot:?}, which n{} had", at + 1, by + 1))
            }
            None => Ok(()),
        }
    }

    /// Checks that a node has what it says it has, in one shard after the other. A damaged replica
    /// answers no reads, and the node gives no age for it.
    pub(super) fn check_freshness(&mut self, at: usize, freshness: &Freshness) -> Result<(), String> {
        let offset = (self.now_us / SECOND) as usize % self.plan.bucket_shards().count();
        let shard = ShardId::at(self.plan.bucket.placement(), offset);
        let machine = &self.machines[at];
        let Some(acknowledged) = self.promises.acknowledged.get(&shard) else { return Ok(()) };
        let map = machine.map();
        if !map.serves(node_id(at), shard, self.plan.config.shards)
            || !machine.node.holds(shard)
            || machine.is_out_of_service(shard)
            || freshness.damaged.contains(&shard)
        {
            return Ok(());
        }
        let holders = map.holders(shard);
        let now_ms = machine.clock.now(self.now_us).mono_ms;
        let holds = |peer: NodeId| holders.is_none_or(|holders| holders.contains(peer));
        let staleness_ms = freshness.staleness_ms(shard, now_ms, holds);
        let may_move = self.plan.kinds.contains(&FaultKind::Shards);
        // What no disk has was lost with a disk. The end of the run checks that. What only former
        // holders and nodes of another cluster have comes when they hand it over.
        let counts = |at: usize| {
            let is_holder = map.serves(node_id(at), shard, self.plan.config.shards);
            !may_move || is_holder && self.machines[at].map().lineage == map.lineage
        };
        let is_held = |dot: &Dot| {
            self.machines.iter().enumerate().any(|(at, machine)| machine.has(shard, *dot) && counts(at))
        };
        for (peer, known) in freshness.peers.iter().filter(|(peer, _)| holds(**peer)) {
            // If shards have moved, a node may lack what it had acknowledged before. Then others
            // have it.
            let covered_ms = if may_move {
                staleness_ms.map(|staleness_ms| now_ms - staleness_ms)
            } else {
                known.covered_ms_of(shard)
            };
            let Some(covered_ms) = covered_ms else { continue };
            let covered_us = machine.clock.true_us(covered_ms);
            // A node that leaves one cluster for another hands over what it has to that cluster's
            // holders.
            let is_missing = |write: &&Acknowledged| {
                let is_covered = write.at_us < covered_us
                    && node_id(write.by) == *peer
                    && !write.is_kept
                    && (!may_move || write.lineage == map.lineage);
                is_covered && !machine.has(shard, write.dot) && is_held(&write.dot)
            };
            if let Some(Acknowledged { at_us: acknowledged_us, by, dot, .. }) =
                acknowledged.iter().find(is_missing)
            {
                return Err(format!(
                    "n{} says that it has all that n{} had acknowledged at {covered_us} us, and lacks {dot:?} of \
                     {shard:?}, acknowledged at {acknowledged_us} us",
                    at + 1,
                    by + 1
                ));
            }
        }
        Ok(())
    }

    /// Forgets the writes at `quorum` that no member has after a removal. They may come back, but
    /// no read waits for that.
    pub(super) fn forget_promises_of_removed(&mut self, map: &ClusterMap) {
        for (shard, copied) in &mut self.promises.copied {
            let is_kept =
                |dot| map.members.keys().any(|node| self.machines[index_of(*node)].has(*shard, dot));
            copied.retain(|(_, lineage, dot)| *lineage != map.lineage || is_kept(*dot));
        }
    }

    /// Forgets what a node had acknowledged, because its disk has lost some of it.
    pub(super) fn forget_promises(&mut self, at: usize) {
        self.promises.losses += 1;
        self.count_loss_in_region(at);
        self.forget_keyed_increments(at);
        if at < self.plan.data_nodes() {
            self.forget_expiring_writes();
        }
        // A session goes on while another node has all that it has seen.
        self.sessions.retain(|shard, session| {
            let mut others = self.machines.iter().enumerate().filter(|(other, _)| *other != at);
            others.any(|(_, machine)| session.is_kept_by(machine, *shard))
        });
        // If shards move, others may have handed over to it what they had acknowledged.
        let may_move = self.plan.has(FaultKind::Shards);
        for (shard, acknowledged) in &mut self.promises.acknowledged {
            acknowledged.retain(|write| {
                write.by != at && (!may_move || self.machines[write.by].has(*shard, write.dot))
            });
        }
        // An old disk may bring back what all holders have lost. A node may not know yet that it
        // was removed.
        for (shard, copied) in &mut self.promises.copied {
            let others = || self.machines.iter().enumerate().filter(|(other, _)| *other != at);
            let holds = |other: usize, lineage: Lineage| {
                let maps = self.machines.iter().map(Machine::map).filter(|map| map.lineage == lineage);
                let newest = maps.max_by_key(|map| map.epoch);
                newest.is_some_and(|map| map.serves(node_id(other), *shard, self.plan.config.shards))
            };
            copied.retain(|(_, lineage, dot)| {
                others().any(|(other, machine)| machine.has(*shard, *dot) && holds(other, *lineage))
            });
        }
    }
}

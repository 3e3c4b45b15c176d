//! The times within which a queue database is one Redis. The clients of each have their own keys.
//!
//! An era ends only with what `docs/promises.md` names: the version switch, a recovery, the meeting
//! of two clusters, and the loss of a holder's disk or log, or its removal, before the others have
//! made up for the last.

use super::super::machine::{Machine, index_of, node_id};
use super::Simulation;
use meridian_core::base::id::NodeId;
use meridian_core::cluster::coordinator::{ClusterMap, Lineage};
use meridian_core::message::queue_round::StoredVote;
use std::collections::{BTreeMap, BTreeSet};

/// The name of an era.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Era {
    lineage: Lineage,
    /// Number of losses that have ended an era, and the epoch of the last such removal. Without
    /// rounds, each one does.
    losses: u64,
    removed: u64,
    pub(super) has_rounds: bool,
}

/// The ends of eras.
#[derive(Default)]
pub(super) struct EraEnds {
    /// For each cluster, the number of losses that have ended an era, and the epochs of such
    /// removals.
    ends: BTreeMap<Lineage, (u64, BTreeSet<u64>)>,
    /// The node of the last turn, if it had not copied the votes before that turn.
    pub(super) had_no_vote: Option<NodeId>,
}

impl Simulation {
    /// Returns the era of a home, by its own map.
    pub(super) fn era(&self, at: usize, has_rounds: bool) -> Era {
        let ClusterMap { lineage, epoch, removed_ms, .. } = *self.machines[at].map();
        if !has_rounds {
            return Era { lineage, losses: self.promises.losses, removed: removed_ms, has_rounds };
        }
        let ends = self.redis.homes.era_ends.ends.get(&lineage);
        let removed = ends.and_then(|(_, removals)| removals.range(..=epoch).next_back().copied());
        Era { lineage, losses: ends.map_or(0, |ends| ends.0), removed: removed.unwrap_or(0), has_rounds }
    }

    /// True if an era has not ended. A home that is cut off may not know of its end.
    pub(super) fn is_present(&self, at: usize, era: Era) -> bool {
        let removals = self.redis.homes.era_ends.ends.get(&era.lineage).map(|(_, removals)| removals);
        let is_outvoted = era.has_rounds && removals.and_then(BTreeSet::last) > Some(&era.removed);
        self.era(at, era.has_rounds) == era && !is_outvoted
    }

    /// Takes note that a node has lost its disk, or a part of its log.
    pub(in super::super) fn lose_holder(&mut self, at: usize) {
        let was_only_copy = self.is_only_copy(at);
        let maps = self.machines.iter().map(Machine::map);
        let ended: BTreeSet<Lineage> = maps
            .filter(|map| was_only_copy || !self.can_lose(map, node_id(at)))
            .map(|map| map.lineage)
            .collect();
        self.figures.queue_losses += u64::from(self.options.queues);
        self.figures.queue_losses_excused += u64::from(self.options.queues && !ended.is_empty());
        for lineage in ended {
            self.redis.homes.era_ends.ends.entry(lineage).or_default().0 += 1;
        }
    }

    /// Takes note of the first map without a node.
    pub(in super::super) fn remove_holder(&mut self, map: &ClusterMap) {
        let mut removed = map.removed.iter().filter(|(_, epoch)| **epoch == map.epoch);
        let earlier = self
            .machines
            .iter()
            .map(Machine::map)
            .filter(|it| it.lineage == map.lineage && it.epoch < map.epoch);
        let before =
            self.decisions.maps_since(map.lineage, map.epoch - 1).next().filter(|it| it.epoch < map.epoch);
        let holders = before.map(|before| self.queue_holders(before));
        // A holder that removes the only other one has nobody left to ask. Its vote counts as
        // copied from the same turn on, although it has copied nothing.
        let lacking = self.redis.homes.era_ends.had_no_vote;
        let is_uncopied = |node: NodeId| {
            let pair = BTreeSet::from_iter(lacking.into_iter().chain([node]));
            pair.len() == 2 && holders.iter().flatten().any(|nodes| *nodes == pair)
        };
        // The majorities of two maps overlap only if these differ by one holder.
        let is_spared = |node: NodeId| {
            before.is_some_and(|before| self.can_lose(before, node))
                && !is_uncopied(node)
                && !self.is_only_copy(index_of(node))
                && earlier.clone().all(|map| Some(self.queue_holders(map)) == holders)
        };
        let is_counted = self.options.queues && removed.clone().next().is_some();
        let ends_era = !removed.all(|(node, _)| is_spared(*node));
        self.figures.queue_losses += u64::from(is_counted);
        self.figures.queue_losses_excused += u64::from(is_counted && ends_era);
        if ends_era {
            self.redis.homes.era_ends.ends.entry(map.lineage).or_default().1.insert(map.epoch);
        }
    }

    /// True if a node's replica is damaged, and no other one has its rows. New holders can copy its
    /// votes, but not those.
    fn is_only_copy(&self, at: usize) -> bool {
        let (lost, shard) = (&self.machines[at], self.queue_shard());
        let has_rows = |other: &Machine| other.replica(shard).vector().includes(lost.replica(shard).low());
        let mut others = self.machines.iter().enumerate().filter(|(other, _)| *other != at);
        lost.is_out_of_service(shard) && !others.any(|(_, other)| has_rows(other))
    }

    /// True if a node is no holder by a map, or if all other holders have kept their votes.
    fn can_lose(&self, map: &ClusterMap, lost: NodeId) -> bool {
        let shard = self.queue_shard();
        let has_vote = |node: &NodeId| {
            let machine = &self.machines[index_of(*node)];
            let is_kept =
                |vote: StoredVote| vote.copied_at.is_some() && vote.cluster.founder == map.lineage.founder;
            machine.vote(shard).is_some_and(is_kept)
                && !machine.damaged_shards().contains(&shard)
                && !machine.is_out_of_service(shard)
        };
        self.queue_holders(map)
            .into_iter()
            .all(|mut nodes| !nodes.remove(&lost) || !nodes.is_empty() && nodes.iter().all(has_vote))
    }

    /// Returns the sets of nodes of which a round needs a majority.
    fn queue_holders(&self, map: &ClusterMap) -> Vec<BTreeSet<NodeId>> {
        let mut sets = match map.holders(self.queue_shard()) {
            Some(holders) => [holders.nodes.clone()]
                .into_iter()
                .chain(holders.next.iter().map(|next| next.nodes.clone()))
                .collect(),
            None => vec![map.data_nodes().map(|(node, _)| *node).collect::<BTreeSet<_>>()],
        };
        if let Some(region) = map.queues.majority.region() {
            let in_region = |nodes: &BTreeSet<NodeId>| {
                nodes.iter().copied().filter(|node| map.is_in_region(*node, region)).collect()
            };
            sets.extend(sets.iter().map(in_region).collect::<Vec<_>>());
        }
        sets
    }
}

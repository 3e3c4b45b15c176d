//! Writes that come too late to be heard before a purge.
//!
//! A purge asks all holders, so a write on any of them is in time, however long a cut lasts. A
//! write is late only if its key could be purged while
//! - no holder had the write;
//! - the grace was over, and no majority of the holders had the write;
//! - a holder lacked the write, and nodes had lost their disks or were not members of one cluster.

use super::ExpiringKey;
use super::items::{Intent, numbers};
use super::ledger::{LedgerEntry, NEVER};
use crate::sim::Simulation;
use crate::sim::machine::{Machine, node_id};
use meridian_core::causal::cell::Type;

/// Interval between searches for late writes, in milliseconds.
const SEARCH_MS: u64 = 100;

impl Simulation {
    /// Takes note of a node's time, and now and then searches for late writes.
    pub(super) fn follow_time(&mut self, at: usize) {
        let times_ms = [self.time_ms(at), self.purge_time_ms(at)];
        let time_ms = times_ms.into_iter().filter(|ms| self.is_about_right(*ms)).max().unwrap_or(0);
        let before_ms = self.expiring.latest_ms;
        if self.machines[at].map().data_nodes().count() == 1 && !self.is_about_right(times_ms[1]) {
            self.expire_early(at, times_ms[1]);
        }
        if at >= self.plan.data_nodes() || time_ms <= before_ms {
            return;
        }
        self.expiring.latest_ms = time_ms;
        if time_ms / SEARCH_MS > before_ms / SEARCH_MS {
            if !self.is_one_cluster() {
                self.expiring.keys.iter_mut().for_each(|key| key.has_lost_holder = true);
            }
            (0..self.expiring.keys.len()).for_each(|key| self.find_late_writes(key));
        }
    }

    /// Excuses the writes that the only data node of a cluster has taken itself, and may purge by
    /// its wrong clock. No other clock can contradict it.
    fn expire_early(&mut self, at: usize, time_ms: u64) {
        for key in &mut self.expiring.keys {
            let applied = key.ledger.applied(&self.machines[at].replica(key.shard).vector().expanded());
            for index in numbers(applied) {
                let entry = &mut key.ledger.entries[index];
                entry.is_late |= entry.write.moment.node == at && entry.promise.end_ms <= time_ms;
            }
        }
    }

    /// Takes note that a disk has lost writes, or has brought back an old state.
    pub(in crate::sim) fn forget_expiring_writes(&mut self) {
        for key in &mut self.expiring.keys {
            key.has_lost_holder = true;
            key.spreading = key.ledger.select(key.ledger.all(), |entry| !entry.is_late);
        }
    }

    pub(super) fn is_one_cluster(&self) -> bool {
        let nodes = &self.machines[..self.plan.data_nodes()];
        nodes.iter().map(Machine::map).all(|map| {
            let has_all = (0..nodes.len()).all(|at| map.members.contains_key(&node_id(at)));
            has_all && map.lineage == nodes[0].map().lineage
        })
    }

    /// Marks the writes to a key that are late now.
    pub(super) fn find_late_writes(&mut self, key: usize) {
        let now_ms = self.expiring.latest_ms + 2 * SEARCH_MS;
        let key = &mut self.expiring.keys[key];
        for index in numbers(key.spreading) {
            let dots = key.ledger.entries[index].write.dots;
            let has = |machine: &&Machine| {
                let replica = machine.node.replica(key.shard).expect("the shard exists");
                dots.is_none_or(|(_, dot)| replica.vector().covers(dot) || machine.has(key.shard, dot))
            };
            let holders = self.machines.iter().filter(|machine| machine.node.serves(key.shard));
            let copies = holders.clone().filter(has).count();
            let is_everywhere = copies == holders.clone().count();
            // While a shard moves, nodes count different majorities.
            let mut moves = self.machines.iter().map(|machine| machine.map().holders(key.shard));
            let first = moves.next().flatten();
            let is_moving = first.is_some_and(|it| it.next.is_some()) || moves.any(|other| other != first);
            let has_majority = 2 * copies > holders.clone().count() && !is_moving;
            let due_ms = key.due_ms(index);
            let is_late = if key.has_lost_holder || copies == 0 {
                due_ms <= now_ms
            } else {
                due_ms.saturating_add(self.plan.config.expiry_grace_ms) <= now_ms && !has_majority
            };
            let is_durable = |machine: &Machine| dots.is_none_or(|(_, dot)| machine.has(key.shard, dot));
            if is_late && !is_everywhere {
                key.ledger.entries[index].is_late = true;
                // Clients soon turn to a key of which more is promised.
                key.writes_left = key.writes_left.min(2);
            }
            if key.ledger.entries[index].is_late || copies > 0 && holders.clone().all(is_durable) {
                key.spreading &= !(1 << index);
            }
        }
    }
}

impl ExpiringKey {
    /// Returns the time from which a node that lacks a write may want to purge rows that it needs.
    fn due_ms(&self, index: usize) -> u64 {
        let entry = &self.ledger.entries[index];
        if entry.lives.is_empty() && entry.promise.items == 0 {
            return NEVER;
        }
        let has_slots = matches!(self.ledger.items.key_type, Type::Counter | Type::Map);
        let due_ms = |other: &LedgerEntry| match other.write.intent {
            // The slots of a counter are dropped soon after a reset.
            Intent::Delete | Intent::Clear(_) if self.has_lost_holder && has_slots => {
                other.write.dots.map(|_| 0)
            }
            _ => other.lives.iter().map(|life| life.end_ms).min(),
        };
        let others = self.ledger.each(self.ledger.concurrent(index));
        others.filter_map(due_ms).fold(entry.due_ms, u64::min)
    }
}

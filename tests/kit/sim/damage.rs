//! Damaged rows, and writes that may be lost because of a destroyed or damaged disk.
//!
//! - A write may be lost if it is durable on no disk any more. Every machine knows the deltas that
//!   would survive a power failure now. Deltas in the memory of another node do not count, because
//!   a crash may destroy them too.
//! - A node may report a damaged row while the flipped bit is on its disk. After the row is written
//!   again or deleted, the report is a violation.

use super::Simulation;
use super::machine::Machine;
use crate::history::Fact;
use meridian_core::base::id::{Dot, OriginId, Seq, ShardId};
use meridian_core::base::shard_table::ShardTable;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::Output;
use meridian_core::replica::{Replica, ReplicaStatus};
use meridian_core::store::storage::{MemStorage, Read, Space};
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;

/// A reason why an acknowledged write may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A machine restarted with another disk.
    Replaced,
    /// The disk of a damaged replica was replaced at the end, because no peer could repair it.
    Unrepairable,
    /// Deltas in the log of a damaged replica were unreadable, or depended on an unreadable one.
    Unread,
    /// An increment came from a node that was outside the cluster for longer than the grace.
    Outside,
}

impl Cause {
    /// Number of causes.
    pub const COUNT: usize = 4;
}

/// A row with a flipped bit, and its value since then.
#[derive(Clone, Debug)]
struct FlippedRow {
    space: Space,
    row: Vec<u8>,
    value: Vec<u8>,
}

/// The damage of a disk.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskDamage {
    flips: Vec<FlippedRow>,
    /// Shards whose log has unreadable deltas.
    pub(super) unread: BTreeSet<ShardId>,
    /// The server's marks `JOINING` and `REPLACED`, which a copy of the disk has too.
    pub(super) is_joining: bool,
    pub(super) is_replaced: bool,
}

impl DiskDamage {
    /// Returns the flipped rows that are still on the disk.
    fn now<'a>(&'a self, disk: &'a MemStorage) -> impl Iterator<Item = &'a FlippedRow> {
        let is_there = |flip: &&FlippedRow| disk.get(flip.space, &flip.row) == Ok(Some(flip.value.clone()));
        self.flips.iter().filter(is_there)
    }

    /// Returns true if a row outside the logs is damaged now.
    pub(super) fn is_in_cells(&self, disk: &MemStorage) -> bool {
        self.now(disk).any(|flip| flip.space != Space::Log)
    }

    /// Returns the shards that have a damaged row now.
    pub(super) fn shards(&self, disk: &MemStorage) -> BTreeSet<ShardId> {
        let shard_of = |flip: &FlippedRow| match flip.space {
            Space::Log => crate::stored_log::name_of(&flip.row).0,
            _ => ShardId(u16::from_be_bytes([flip.row[0], flip.row[1]])),
        };
        self.now(disk).map(shard_of).collect()
    }
}

impl Simulation {
    /// Flips a bit of a random row, unless that row is damaged already. If every other disk is
    /// damaged, nothing happens: then no node could help another.
    pub(super) fn flip_bit(&mut self, at: usize) {
        let mut others = self.machines.iter().enumerate().filter(|(other, _)| *other != at).peekable();
        let is_alone = others.peek().is_none();
        let helps =
            |machine: &Machine| machine.node.holds(ShardId(0)) && !machine.damage.is_in_cells(&machine.disk);
        if !is_alone && !others.any(|(_, machine)| helps(machine)) {
            return;
        }
        let rng = &mut self.rng.faults;
        let space = *[Space::Head, Space::Cell, Space::Log].choose(rng).expect("not empty");
        let Machine { disk, damage, .. } = &mut self.machines[at];
        let rows: Vec<Vec<u8>> = disk.rows(space).map(|(row, _)| row.to_vec()).collect();
        let Some(row) = rows.choose(rng) else { return };
        let byte = rng.random_range(0..64_usize);
        let bit = rng.random_range(0..8);
        if damage.now(disk).any(|flip| flip.space == space && flip.row == *row) {
            return;
        }
        let mut flipped = Vec::new();
        disk.damage(space, row, |value| {
            let length = value.len().max(1);
            if let Some(byte) = value.get_mut(byte % length) {
                *byte ^= 1 << bit;
            }
            flipped.clone_from(value);
        });
        damage.flips.push(FlippedRow { space, row: row.clone(), value: flipped });
    }

    /// Records that a damaged log has lost deltas, after this is durable. Before that, a restart
    /// could still recover them.
    pub(super) fn record_loss(&mut self, at: usize) {
        self.lose_holder(at);
        self.forget_shown(at);
        self.forget_promises(at);
        self.lose_redis_writes(at);
        self.excuse(Cause::Unread, &ShardTable::default());
    }

    /// Records that nodes may show less than before, because a disk has lost something. Others than
    /// the node itself may have moved their copies to it.
    pub(super) fn forget_shown(&mut self, at: usize) {
        for node in 0..self.machines.len() {
            if node == at || !self.plan.ranges.shards().all(|shard| self.machines[node].node.serves(shard)) {
                self.history.facts.push((self.now_us, Fact::Replaced { node: node as u32 + 1 }));
                self.forget_keyed_increments(node);
            }
        }
    }

    /// Finds the acknowledged writes that are durable on no disk any more, and records that they
    /// may be lost. So may those that only former holders have: they delete what the lost disk had
    /// confirmed.
    pub(super) fn excuse(&mut self, cause: Cause, confirmed: &ShardTable<DurableVector>) {
        let Simulation {
            machines, writes_by_delta, excused, left_to_damaged, history, receipts, now_us, ..
        } = self;
        for ((shard, origin), writes_by_delta) in writes_by_delta {
            let durable = |machine: &Machine| machine.durable[*shard].at(*origin);
            let holders = machines.iter().filter(|machine| machine.node.holds(*shard));
            let held = holders.map(durable).max().unwrap_or(0);
            let on_disks = machines.iter().map(durable).max().unwrap_or(0);
            let had = confirmed.get(*shard).map_or(0, |vector| vector.at(*origin));
            let left = left_to_damaged.entry((*shard, *origin)).or_default();
            let keepers = || machines.iter().filter(|it| it.node.holds(*shard) && durable(it) > 0);
            let is_damaged = |it: &Machine| it.is_out_of_service(*shard) || it.damage.is_in_cells(&it.disk);
            if cause == Cause::Replaced && keepers().all(is_damaged) {
                *left = (*left).max(had.min(held));
            }
            let confirmed = had.clamp(held, on_disks);
            let lost = writes_by_delta.split_off(&(on_disks + 1));
            let mut unconfirmed = writes_by_delta.split_off(&(confirmed + 1));
            let moved = writes_by_delta.split_off(&(held + 1));
            writes_by_delta.append(&mut unconfirmed);
            for (seq, ops) in lost.into_iter().chain(moved) {
                receipts.destroyed.insert((*shard, Dot::new(*origin, seq)));
                // These were lost with their last sound copy, which a repair would have needed.
                let cause =
                    if cause == Cause::Unrepairable && seq <= *left { Cause::Replaced } else { cause };
                for op in ops.into_iter().filter(|op| excused.insert(*op, cause).is_none()) {
                    history.facts.push((*now_us, Fact::Destroyed { op }));
                }
            }
        }
    }
}

/// Returns true if a node reports that it could not recover all deltas of a damaged log.
pub(super) fn reports_loss(output: &Output) -> bool {
    matches!(output, Output::Rebuilt { lost: 1.., .. })
}

/// The version vector of a replica that would survive a power failure.
#[derive(Clone, Debug, Default)]
pub(super) struct DurableVector {
    vector: VersionVector,
    /// The vector before the replica was emptied, while it is being rebuilt.
    had: Option<VersionVector>,
}

impl DurableVector {
    pub(super) fn by(replica: &Replica) -> DurableVector {
        let had = match replica.status() {
            ReplicaStatus::Emptying { had, .. }
            | ReplicaStatus::Installing { had: Some(had), .. }
            | ReplicaStatus::Filling(had) => Some(had.clone()),
            ReplicaStatus::Leaving { .. } => return DurableVector::default(),
            ReplicaStatus::InService
            | ReplicaStatus::Quarantined
            | ReplicaStatus::Ruined
            | ReplicaStatus::Installing { .. } => None,
        };
        DurableVector { vector: replica.vector().clone(), had }
    }

    /// Returns the deltas that reads show.
    pub(super) fn shown(&self) -> &VersionVector {
        &self.vector
    }

    /// Returns the last durable delta of an origin.
    pub(super) fn at(&self, origin: OriginId) -> Seq {
        let had = self.had.as_ref().map_or(0, |had| had.at(origin));
        self.vector.at(origin).max(had)
    }
}

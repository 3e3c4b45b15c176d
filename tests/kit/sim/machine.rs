//! A simulated machine: a node, its disk and clocks, and the server's part between them.
//!
//! As in the server, a turn is written at once. A sync makes all earlier turns durable, and only
//! then are their outputs sent.

use super::damage::{DiskDamage, DurableVector, reports_loss};
use super::expiring::clocks::{AGREED_ERROR_MS_MAX, true_ms};
use super::full_disk::FreeSpace;
use super::members::node_config;
use crate::history::End;
use meridian_core::base::id::{Dot, NodeId, OriginId, RequestId, ShardId};
use meridian_core::base::shard_table::{ShardRanges, ShardTable};
use meridian_core::message::queue_round::StoredVote;
use meridian_core::node::{Config, Input, Node, Now, OpenError, Output, Room, Turn};
use meridian_core::replica::Replica;
use meridian_core::store::storage::{MemStorage, Storage};
use std::collections::{BTreeSet, VecDeque};

/// The true time at which a simulation begins, in milliseconds since 1970.
pub(super) const START_MS: u64 = 1_750_000_000_000;

/// Maximum number of inputs of a turn, as in the server.
const INPUTS_MAX: usize = 32;

pub(super) struct Machine {
    at: usize,
    /// The number of the disk. Each disk that replaces another one has a new number.
    disk_number: u64,
    pub(super) node: Node,
    pub(super) disk: MemStorage,
    /// Number of restarts. Events of an earlier run are ignored.
    pub(super) run: u32,
    pub(super) is_up: bool,
    /// The end of a pause. Until then the node receives nothing.
    pub(super) paused_until_us: u64,
    /// Inputs of the next turns.
    pub(super) inbox: VecDeque<Input>,
    /// True if a turn is scheduled.
    pub(super) is_turn_scheduled: bool,
    /// Written turns that are not synced, oldest first. Each is one batch on the disk.
    pub(super) unsynced: VecDeque<UnsyncedTurn>,
    /// For each shard, the version vector that would survive a power failure now.
    pub(super) durable: ShardTable<DurableVector>,
    /// An empty replica, which stands in for those that the node has not opened.
    unopened: Replica,
    /// Listed pages that are not sent yet, each with the number of turns that must be synced
    /// before.
    pub(super) listed: VecDeque<(usize, RequestId, End)>,
    /// True while a sync is in progress.
    pub(super) syncs: bool,
    /// The time at which the last sync began.
    pub(super) sync_began_us: u64,
    /// Factor by which syncs are slower.
    pub(super) slowness: u64,
    /// An old image of the disk, with its damage.
    pub(super) image: Option<(MemStorage, DiskDamage)>,
    /// The damage of the disk.
    pub(super) damage: DiskDamage,
    /// The free space, while the disk is full.
    pub(super) free_space: Option<FreeSpace>,
    /// The last [`Input::Room`] of the node.
    told_room: Room,
    /// True if the node has taken its disk for nearly full at a tick of this turn. It learns of
    /// free space a moment late.
    pub(super) has_ticked_full: bool,
    /// True if the next sync fails.
    pub(super) sync_fails: bool,
    /// True if the log was cut since the disk has last dropped old epochs.
    has_old_epochs: bool,
    /// True if the process crashes as soon as background work is in progress.
    pub(super) crashes_while_busy: bool,
    pub(super) clock: MachineClock,
    /// The highest time that the node has read, has agreed on with its peers, or has resumed from
    /// its disk, in milliseconds.
    pub(super) wall_ms_highest: u64,
}

/// A turn that is written and not synced.
pub(super) struct UnsyncedTurn {
    /// The outputs, which wait for the sync.
    outputs: Vec<Output>,
    /// The version vectors that the sync makes durable.
    held: Vec<(ShardId, DurableVector)>,
}

/// The clocks of a machine.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MachineClock {
    /// Milliseconds that the wall clock is ahead.
    pub(super) ahead_ms: i64,
    /// Drift of both clocks, in parts per million.
    pub(super) drift_ppm: i64,
}

impl MachineClock {
    /// Returns the time that the node reads.
    pub(super) fn now(self, now_us: u64) -> Now {
        let drifted = now_us.saturating_add_signed(now_us as i64 * self.drift_ppm / 1_000_000);
        let mono_ms = drifted / 1_000;
        // A day in 2025.
        Now { mono_ms, wall_ms: (START_MS + mono_ms).saturating_add_signed(self.ahead_ms) }
    }

    /// Returns a true time that is not later than a time of the monotonic clock.
    pub(super) fn true_us(self, mono_ms: u64) -> u64 {
        let drifted_us = (mono_ms * 1_000) as i64;
        (drifted_us - drifted_us / 1_000_000 * self.drift_ppm - self.drift_ppm.abs()).max(0) as u64
    }
}

impl Machine {
    /// Returns a stopped machine with an empty disk.
    pub(super) fn new(config: &Config, ranges: &ShardRanges, at: usize, origin: OriginId) -> Machine {
        let disk = MemStorage::default();
        let own = node_config(config, at, 0, MachineClock::default(), 0);
        let durable = ShardTable::new(ranges.clone(), ranges.shards().map(|_| DurableVector::default()));
        let node = Node::open(own, &disk, origin).expect("an empty disk opens");
        Machine {
            unopened: node.replica(ShardId(0)).expect("the first shard exists").clone(),
            durable,
            at,
            disk_number: 0,
            node,
            disk,
            run: 0,
            is_up: false,
            paused_until_us: 0,
            inbox: VecDeque::new(),
            is_turn_scheduled: false,
            unsynced: VecDeque::new(),
            listed: VecDeque::new(),
            syncs: false,
            sync_began_us: 0,
            slowness: 1,
            image: None,
            damage: DiskDamage::default(),
            free_space: None,
            told_room: Room::Enough,
            has_ticked_full: false,
            sync_fails: false,
            has_old_epochs: false,
            crashes_while_busy: false,
            clock: MachineClock::default(),
            wall_ms_highest: 0,
        }
    }

    /// Returns a replica. One that the node has not opened is empty.
    pub(super) fn replica(&self, shard: ShardId) -> &Replica {
        self.node.replica(shard).unwrap_or(&self.unopened)
    }

    /// Returns the vote on the queue databases of a shard that the disk has.
    pub(super) fn vote(&self, shard: ShardId) -> Option<StoredVote> {
        StoredVote::read(&self.disk, shard).expect("the disk can be read")
    }

    /// True if requests wait for this machine, because it was paused.
    pub(super) fn is_asked(&self) -> bool {
        self.inbox.iter().any(|input| matches!(input, Input::Request { .. }))
    }

    /// Takes the inputs of the next turn.
    pub(super) fn next_inputs(&mut self) -> Vec<Input> {
        let count = self.inbox.len().min(INPUTS_MAX);
        let mut inputs: Vec<Input> = self.inbox.drain(..count).collect();
        if self.node.has_work() {
            inputs.push(Input::Work);
        }
        inputs
    }

    /// Runs one input. Checks that a node without free disk space accepts nothing from peers.
    pub(super) fn step(&mut self, now_us: u64, input: Input) -> Result<(), String> {
        let now = self.clock.now(now_us);
        self.wall_ms_highest = self.wall_ms_highest.max(now.wall_ms);
        if let Input::Room(room) = input {
            self.told_room = room;
        }
        self.has_ticked_full |= matches!(input, Input::Tick) && self.told_room != Room::Enough;
        let brings = self.told_room != Room::None
            || matches!(input, Input::Request { .. } | Input::Batch { .. } | Input::Work);
        let before = (!brings).then(|| self.received_from_peers());
        let stepped = self.node.step(now, &self.disk, input);
        self.wall_ms_highest = self.wall_ms_highest.max(self.node.agreed_time(now).map_or(0, |time| time.0));
        // A stored time was confirmed, so it cannot have run ahead of most clocks.
        let resumed_ms = self.node.cluster_time(now).0.min(true_ms(now_us) + AGREED_ERROR_MS_MAX);
        self.wall_ms_highest = self.wall_ms_highest.max(resumed_ms);
        stepped.map_err(|error| format!("the node reports an error of a healthy disk: {error}"))?;
        match before {
            // A copy that others hold now may be deleted meanwhile.
            Some((applied, parked))
                if self.received_from_peers().0 > applied || self.received_from_peers().1 > parked =>
            {
                Err("the node accepted deltas from peers although its disk has no space".into())
            }
            _ => Ok(()),
        }
    }

    /// Returns the number of applied deltas, and the bytes of parked ones. The system shard may use
    /// the disk's reserve and does not count. Neither does a shard with an accepted round: its
    /// space was checked before.
    fn received_from_peers(&self) -> (u64, usize) {
        let system = self.durable.ids().take_while(|shard| shard.placement().is_none()).last();
        let shards = self.durable.ids().filter(|shard| Some(*shard) != system);
        let shards = shards.filter(|shard| self.vote(*shard).is_none_or(|vote| vote.round.deltas.is_empty()));
        let of = |shard| {
            let applied = self.node.replica(shard).map_or(0, |replica| replica.vector().deltas());
            (applied, self.node.parked_bytes(shard))
        };
        shards.map(of).fold((0, 0), |sum, of| (sum.0 + of.0, sum.1 + of.1))
    }

    /// Ends the turn and writes its batch. The outputs that are not early wait for a sync. Returns
    /// `None` if the disk is full and the write notices it (`at_once`); otherwise the next sync
    /// fails.
    pub(super) fn end_turn(&mut self, at_once: bool) -> Option<Turn> {
        let turn = self.node.end_turn();
        if !self.takes(&turn.batch) {
            if at_once {
                return None;
            }
            self.sync_fails = true;
        }
        self.disk.write(&turn.batch).expect("a write in memory succeeds");
        self.has_old_epochs |= crate::stored_log::deletions(&turn.batch) > 0;
        let of = |shard: &ShardId| (*shard, DurableVector::by(self.replica(*shard)));
        let held = turn.changed.iter().map(of).collect();
        let outputs = turn.outputs.iter().filter(|output| !output.is_early()).cloned().collect();
        self.unsynced.push_back(UnsyncedTurn { outputs, held });
        Some(turn)
    }

    /// True if the disk has the delta.
    pub(super) fn has(&self, shard: ShardId, dot: Dot) -> bool {
        self.durable[shard].at(dot.origin) >= dot.seq
    }

    /// True if the node answers reads of a shard itself.
    pub(super) fn can_show(&self, shard: ShardId) -> bool {
        self.node.serves(shard) && !self.is_out_of_service(shard)
    }

    /// Makes the first turns durable. Returns their outputs.
    pub(super) fn synced(&mut self, turns: usize) -> Vec<Output> {
        self.disk.sync_first(turns);
        // Looking for old epochs after every sync would take too long.
        if self.disk.unsynced() == 0 && std::mem::take(&mut self.has_old_epochs) {
            crate::stored_log::drop_old_epochs(&mut self.disk);
        }
        for (shard, held) in self.unsynced.iter().take(turns).flat_map(|written| &written.held) {
            self.durable[*shard] = held.clone();
        }
        self.take_outputs(turns)
    }

    /// Takes the outputs of the first turns, synced or not.
    pub(super) fn take_outputs(&mut self, turns: usize) -> Vec<Output> {
        self.syncs = false;
        let written = self.unsynced.drain(..turns.min(self.unsynced.len()));
        written.flat_map(|written| written.outputs).collect()
    }

    /// Returns true if an unsynced turn reports deltas that were lost from a damaged log.
    pub(super) fn has_unsynced_loss(&self) -> bool {
        self.unsynced.iter().flat_map(|written| &written.outputs).any(reports_loss)
    }

    /// Takes the pages that wait only for the first turns.
    pub(super) fn durable_pages(&mut self, turns: usize) -> Vec<(RequestId, End)> {
        for (wait, ..) in &mut self.listed {
            *wait = wait.saturating_sub(turns);
        }
        let durable = self.listed.partition_point(|(wait, ..)| *wait == 0);
        self.listed.drain(..durable).map(|(_, id, end)| (id, end)).collect()
    }

    /// Returns a copy of the disk, with its damage. It lacks what is not synced: a crash of the
    /// original could lose that.
    pub(super) fn copy(&self) -> (MemStorage, DiskDamage) {
        let mut disk = self.disk.clone();
        disk.crash(0);
        (disk, self.damage.clone())
    }

    /// Returns the shards that have a damaged row now.
    pub(super) fn damaged_shards(&self) -> BTreeSet<ShardId> {
        self.damage.shards(&self.disk)
    }

    /// Replaces the disk. The process must end at once.
    pub(super) fn replace_disk(&mut self, disk: MemStorage, damage: DiskDamage) {
        self.disk_number += 1;
        (self.disk, self.damage) = (disk, damage);
    }

    /// Ends the process. The disk keeps `kept` of the unsynced turns, and is opened for the next
    /// run.
    ///
    /// # Errors
    /// Those of [`Node::open`].
    pub(super) fn end(
        &mut self,
        config: &Config,
        now_us: u64,
        kept: usize,
        origin: OriginId,
    ) -> Result<(), OpenError> {
        self.disk.crash(kept);
        self.is_up = false;
        self.run += 1;
        (self.is_turn_scheduled, self.syncs, self.sync_fails, self.crashes_while_busy) =
            (false, false, false, false);
        self.inbox.clear();
        self.unsynced.clear();
        self.listed.clear();
        let own = node_config(config, self.at, self.disk_number, self.clock, now_us);
        self.node = Node::open(own, &self.disk, origin)?;
        self.told_room = Room::Enough;
        let durable = self.durable.ids().map(|shard| DurableVector::by(self.replica(shard)));
        self.durable = ShardTable::new(self.durable.ranges().clone(), durable);
        Ok(())
    }

    /// Returns true while a node purges the rows of a large removal.
    pub(super) fn is_purging(&self) -> bool {
        self.durable.ids().any(|shard| !self.replica(shard).range_tombstones().is_empty())
    }

    pub(super) fn is_out_of_service(&self, shard: ShardId) -> bool {
        self.node.replica(shard).is_some_and(|replica| replica.is_out_of_service())
    }
}

/// Returns the id of the node with this index.
pub(super) fn node_id(at: usize) -> NodeId {
    NodeId(at as u128 + 1)
}

/// Returns the index of a node.
pub(super) fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

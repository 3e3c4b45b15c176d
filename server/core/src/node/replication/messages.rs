//! Messages from peers about a shard: deltas are applied, parked or dropped, and pulls are
//! answered.

use super::relay;
use crate::base::id::{NodeId, ShardId};
use crate::base::name::ShardCount;
use crate::base::planted::Bug;
use crate::causal::delta::Delta;
use crate::causal::version_vector::VersionVector;
use crate::cluster::room::{Room, keep_removals};
use crate::message::{Message, PollScope};
use crate::node::savepoint::BeforeWrites;
use crate::node::shard::Shard;
use crate::node::{Node, Now, Output, Step};
use crate::repair::parking::DeltaUnit;
use crate::replica::delta_log::{self, Rest};
use crate::replica::{Gate, Replica};
use crate::store::rows;
use crate::store::storage::{Disk, Overlay, Read, StorageError};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter;

impl Node {
    /// Takes note of the free space of the disk. When there is room again, what had to wait is
    /// done.
    pub(crate) fn set_room(&mut self, step: Step<'_>, room: Room) -> Result<(), StorageError> {
        let room = if self.config.planted.has(Bug::RoomIgnored) { Room::Enough } else { room };
        if core::mem::replace(&mut self.room, room) == room {
            return Ok(());
        }
        self.shards.values_mut().for_each(|shard| shard.backlog.is_stalled = false);
        if room != Room::Enough {
            return self.abort_repairs(step);
        }
        for shard in self.shards.ids() {
            self.on_shard(shard, |node| node.apply_parked(step, shard))?;
        }
        self.pull_due(step.now);
        self.repairs_due(step)
    }

    /// True if there is room for everything that peers have of a shard.
    pub(crate) fn has_room_for(&self, shard: ShardId) -> bool {
        self.room_for(shard) == Room::Enough
    }

    fn room_for(&self, shard: ShardId) -> Room {
        let room = self.homes.room_for_deltas(self.room, shard, self.stepped_ms);
        room.for_shard(shard == self.config.shards.system(), self.membership.moves_here(shard))
    }

    /// Takes the deltas that an older database of this node still had.
    pub(crate) fn recover(
        &mut self,
        step: Step<'_>,
        own: NodeId,
        shard: ShardId,
        deltas: Vec<Arc<Delta>>,
    ) -> Result<(), StorageError> {
        if let Some(name) = shard.placement() {
            self.residence.open(name, &mut self.shards, &mut self.jobs, &mut self.turn);
        }
        if self.replica(shard).is_none_or(|replica| replica.is_out_of_service()) {
            return Ok(());
        }
        self.on_shard(shard, |node| node.take_in(step, own, shard, deltas))
    }

    /// Handles a message of a peer.
    pub(crate) fn message(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        message: Message,
    ) -> Result<(), StorageError> {
        if let Message::Relay { shard, deltas } = &message
            && self.shards.get(*shard).is_some()
        {
            relay::pass_on(from, *shard, deltas, &self.membership, &mut self.turn.outputs);
        }
        let Some(shard) = message.shard().filter(|shard| self.shards.has_copy(*shard, &self.membership))
        else {
            return Ok(());
        };
        if self.membership.is_removed(from) && self.config.planted.has(Bug::RemovedIgnored) {
            return Ok(());
        }
        self.on_shard(shard, |node| match message {
            Message::Fresh { deltas, .. } => {
                if let Some(has) = node.fresh(step, from, shard, deltas)? {
                    node.pull_gap(step.now, from, shard, has);
                }
                Ok(())
            }
            Message::Relay { deltas, .. } => {
                // Earlier deltas of the author's region are probably on their way through another
                // relay. A pull at once would fetch them a second time.
                let has = node.fresh(step, from, shard, deltas)?;
                if let Some(has) = has.filter(|has| node.shards[shard].replica.lacks(has)) {
                    node.plan_pull(step.now, from, shard, has, false);
                    node.pull_from_all(step.now);
                }
                Ok(())
            }
            Message::Pull { number, bytes_max, have, .. } => {
                let bytes_max = node.config.pull_bytes_max.min(bytes_max as usize);
                node.answer_pull(step.disk, from, shard, number, bytes_max, have)
            }
            Message::Missing { number: Message::EXPRESS, deltas, .. } => {
                let last = deltas.last().map(|delta| delta.dot);
                node.fresh(step, from, shard, deltas)?;
                if last.is_some_and(|last| node.shards[shard].replica.vector().covers(last))
                    && let Some(express) = node.homes.express(shard)
                {
                    express.end_pull(from);
                }
                Ok(())
            }
            Message::Missing { number, deltas, rest, .. } => {
                node.pulled(step, from, shard, number, deltas, rest)
            }
            Message::Ask { id, ask, .. } => {
                node.repair_asked(step, from, shard, id, &ask);
                Ok(())
            }
            Message::Answer { id, answer, .. } => node.repair_answered(step, from, shard, id, answer),
            Message::Poll { .. }
            | Message::Report(_)
            | Message::Coordinator(_)
            | Message::Version(_)
            | Message::Strong(_)
            | Message::Promise(_)
            | Message::Rights(_)
            | Message::Vote(_)
            | Message::Channel(_) => {
                unreachable!("the message has a shard")
            }
        })?;
        self.repairs_due(step)
    }

    /// Takes deltas that were just made. Returns the version vector of their author, unless nothing
    /// can be pulled. Earlier deltas may be missing, and so are these if there is no room.
    pub(crate) fn fresh(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        mut deltas: Vec<Arc<Delta>>,
    ) -> Result<Option<VersionVector>, StorageError> {
        let Some(last) = deltas.last() else { return Ok(None) };
        if self.shards[shard].replica.is_out_of_service() {
            return Ok(None);
        }
        if let Some((poller, id)) = self.early_polls.overtaker(from, shard, last.dot.origin) {
            self.polls.polled(step.now, poller, id, PollScope::Shards([shard].into()));
        }
        let mut has = last.past();
        has.raise(last.dot);
        drop_unfit(self.room_for(shard), &mut self.shards[shard], &mut deltas);
        self.take_in(step, from, shard, deltas)?;
        Ok(Some(has))
    }

    /// Takes the answer to a pull. An answer that cannot be used counts as none.
    fn pulled(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        number: u64,
        mut deltas: Vec<Arc<Delta>>,
        rest: Rest,
    ) -> Result<(), StorageError> {
        let replica = &self.shards[shard].replica;
        if self.room_for(shard) == Room::None || replica.is_out_of_service() {
            self.pull_answered(step.now, from, shard, number, None);
            return Ok(());
        }
        let before = replica.vector().clone();
        self.count_pulled(step.now, from, (number, shard), &deltas);
        let has_unfit = drop_unfit(self.room_for(shard), &mut self.shards[shard], &mut deltas);
        self.shards[shard].backlog.is_stalled = has_unfit || rest == Rest::Truncated;
        self.take_in(step, from, shard, deltas)?;
        let has_progress = *self.shards[shard].replica.vector() != before;
        if has_progress {
            self.catch_up.note_brought(step.now, from, shard, &self.membership);
        }
        if rest == Rest::Truncated {
            self.want_repair(step.now, shard, from);
        }
        // Deltas that did not fit are pulled as soon as there is room.
        let brought = (has_progress || has_unfit).then_some(rest == Rest::More);
        self.pull_answered(step.now, from, shard, number, brought);
        Ok(())
    }

    /// Applies deltas, or parks them.
    fn take_in(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        shard: ShardId,
        deltas: Vec<Arc<Delta>>,
    ) -> Result<(), StorageError> {
        for unit in units(deltas) {
            let origin = unit[0].dot.origin;
            if let Some(delta) = unit.iter().find(|delta| !belongs(delta, shard, self.config.shards)) {
                self.turn.outputs.push(Output::Misplaced { shard, dot: delta.dot, from });
                continue;
            }
            if origin == self.shards[shard].replica.author() {
                let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
                for delta in &unit {
                    if !is_own(&rows, &self.shards[shard].replica, delta)? {
                        self.turn.outputs.push(Output::OriginShared { shard, dot: delta.dot, from });
                    }
                }
                continue;
            }
            unit.iter().for_each(|delta| self.observe(step.now, delta));
            let state = &mut self.shards[shard];
            let gate = match state.replica.gate(&unit[0]) {
                Gate::Ready => self.apply_received(step, shard, unit, false)?,
                Gate::Blocked => {
                    state.parking.park(unit, self.config.parked_bytes_max);
                    continue;
                }
                gate => gate,
            };
            if gate == Gate::NeedsRepair {
                self.want_repair(step.now, shard, from);
            }
        }
        self.apply_parked(step, shard)
    }

    /// Applies a decoded unit of a round, or one whose first delta the gate let through. If the
    /// gate stops a delta, nothing is applied, and its verdict is returned.
    pub(crate) fn apply_received(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        unit: DeltaUnit,
        is_of_round: bool,
    ) -> Result<Gate, StorageError> {
        let before = (unit.len() > 1).then(|| {
            let mut before = BeforeWrites::new(self);
            before.save(&mut self.shards, shard);
            before
        });
        let mut outcome = Ok(Gate::Ready);
        for (index, mut delta) in unit.into_iter().enumerate() {
            let replica = &self.shards[shard].replica;
            outcome = Ok(if index == 0 && !is_of_round { Gate::Ready } else { replica.gate(&delta) });
            // No replica has applied a round before, so its wipes cannot wait for a repair.
            if outcome == Ok(Gate::NeedsRepair) && is_of_round {
                let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
                let can_replay = replica.can_replay(&rows, &self.origins, &delta);
                outcome = can_replay.map(|can| if can { Gate::Ready } else { Gate::NeedsRepair });
            }
            if outcome == Ok(Gate::Ready) {
                // The vote shares the deltas of a round, and most need no copy.
                if delta.deps.is_partly_unknown() {
                    replica.look_up(Arc::make_mut(&mut delta));
                }
                outcome = self.apply(step, &delta, shard).map(|()| Gate::Ready);
            }
            if outcome != Ok(Gate::Ready) {
                break;
            }
        }
        before.into_iter().for_each(|before| before.end(self, outcome == Ok(Gate::Ready)));
        outcome
    }

    /// Moves the clock past the stamp of a delta, if that is not too far ahead.
    pub(crate) fn observe(&mut self, now: Now, delta: &Delta) {
        let skew_ms_max = if self.config.planted.has(Bug::ClockWithoutBound) {
            u64::MAX
        } else {
            self.config.clock_skew_ms_max
        };
        self.clock.observe(delta.hlc, self.cluster_clock.wall_ms(now), skew_ms_max);
    }

    /// Applies parked deltas until none is ready, or there is no room.
    pub(crate) fn apply_parked(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        while self.has_room_for(shard) {
            let Shard { replica, parking, .. } = &mut self.shards[shard];
            let mut fronts = parking.fronts().map(|delta| (delta.dot, replica.gate(delta)));
            let Some((dot, gate)) = fronts.find(|(_, gate)| matches!(gate, Gate::Ready | Gate::Duplicate))
            else {
                return Ok(());
            };
            drop(fronts);
            let unit = parking.take(dot).expect("the delta was found just now");
            if gate == Gate::Ready {
                // A unit that needs a repair is pulled again, from a peer that can be its source.
                self.apply_received(step, shard, unit, false)?;
            }
        }
        Ok(())
    }

    /// Answers a pull with deltas of the log.
    pub(crate) fn answer_pull(
        &mut self,
        disk: &dyn Disk,
        from: NodeId,
        shard: ShardId,
        number: u64,
        bytes_max: usize,
        mut have: VersionVector,
    ) -> Result<(), StorageError> {
        let replica = &self.shards[shard].replica;
        if replica.is_out_of_service() {
            return Ok(());
        }
        if !replica.anchors().look_up(&mut have) {
            // The peer has more than this node, which cannot tell what it lacks.
            let message = Message::Missing { shard, number, deltas: Vec::new(), rest: Rest::None };
            self.turn.outputs.push(Output::Send { to: from, message });
            return Ok(());
        }
        let rows = Overlay { disk, batch: &self.turn.batch };
        let reach = replica.reach();
        let missing = delta_log::missing(&rows, shard, reach, &have, bytes_max)?;
        if number == Message::EXPRESS
            && let Some((express, last)) = self.homes.express(shard).zip(missing.deltas.last())
        {
            express.note_pushed(from, last.dot);
        }
        let deltas = missing.deltas.into_iter().map(Arc::new).collect();
        let is_denied = self.config.planted.has(Bug::TruncationDenied) && missing.rest == Rest::Truncated;
        let rest = if is_denied { Rest::None } else { missing.rest };
        let message = Message::Missing { shard, number, deltas, rest };
        self.turn.outputs.push(Output::Send { to: from, message });
        Ok(())
    }
}

/// Drops the deltas of a peer for which there is no room. Returns true if there were any.
fn drop_unfit(room: Room, state: &mut Shard, deltas: &mut Vec<Arc<Delta>>) -> bool {
    if room == Room::Enough {
        return false;
    }
    let count = deltas.len();
    state.backlog.note(deltas, state.replica.vector());
    if room == Room::None {
        deltas.clear();
    } else if !state.takes_all(room) {
        keep_removals(deltas, state.replica.vector());
    }
    deltas.len() < count
}

/// Checks a delta that came back to its author. If this run did not make it, a clone of this run
/// did.
fn is_own(rows: &dyn Read, replica: &Replica, delta: &Delta) -> Result<bool, StorageError> {
    Ok(replica.low().covers(delta.dot)
        || rows::get_delta(rows, replica.shard(), delta.dot)?.as_ref() == Some(delta))
}

/// Iterates over the units of some deltas.
pub(crate) fn units(deltas: Vec<Arc<Delta>>) -> impl Iterator<Item = DeltaUnit> {
    let mut deltas = deltas.into_iter().peekable();
    iter::from_fn(move || {
        let first = deltas.next()?;
        let origin = first.dot.origin;
        let mut unit: DeltaUnit = [first].into();
        unit.extend(iter::from_fn(|| deltas.next_if(|next| next.continues && next.dot.origin == origin)));
        Some(unit)
    })
}

/// True if all keys of a delta lie in the shard for which it came.
pub(crate) fn belongs(delta: &Delta, shard: ShardId, shards: ShardCount) -> bool {
    (delta.flush.is_none() || shard != shards.system())
        && delta.changes.iter().all(|change| shards.shard_of(&change.bucket, &change.key) == shard)
}

//! The shell of the nodes: writes and syncs turns, delivers outputs, crashes and restarts nodes.

use super::{Disk, Flight, Schedule, TestMachine};
use crate::faults::Fault;
use crate::model::{self, Model};
use crate::trace::hash_turn;
use meridian_core::base::codec::Encode;
use meridian_core::base::expiry::ClusterTime;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, NodeId, OriginId, ShardId};
use meridian_core::cluster::coordinator::{Copies, Placement};
use meridian_core::message::Message;
use meridian_core::node::{Input, Members, Node, Now, Output, Reply, Turn};
use meridian_core::store::storage::MemStorage;
use rand::RngExt;
use std::hash::Hasher;

impl<D: Disk> Schedule<D> {
    pub(super) fn now(&mut self, machine: usize) -> Now {
        let machine = &mut self.machines[machine];
        let wall_ms = self.now_ms.saturating_add_signed(machine.offset_ms);
        machine.wall_ms_highest = machine.wall_ms_highest.max(wall_ms);
        Now { mono_ms: self.now_ms, wall_ms }
    }

    /// Returns the cluster time of a node.
    pub(super) fn cluster_time(&mut self, machine: usize) -> ClusterTime {
        let now = self.now(machine);
        let node = &mut self.machines[machine].node;
        node.agree_on_time(now);
        node.cluster_time(now)
    }

    /// Runs one turn and writes its batch. The outputs are delivered after a sync. Returns the
    /// replies, in order.
    pub(super) fn turn(&mut self, machine: usize, inputs: Vec<Input>) -> Result<Vec<Reply>, String> {
        let now = self.now(machine);
        let TestMachine { node, disk, rotten, wall_ms_highest, .. } = &mut self.machines[machine];
        let asked = inputs.iter().filter(|input| matches!(input, Input::Request { .. })).count();
        for input in inputs {
            node.step(now, &*disk, input).map_err(|error| format!("a healthy disk failed: {error}"))?;
            // A node whose clock is far behind takes the time of the majority.
            *wall_ms_highest = node.agreed_time(now).map_or(0, |time| time.0).max(*wall_ms_highest);
        }
        let turn = node.end_turn();
        disk.write(&turn.batch).expect("a healthy disk");
        let replies = turn.outputs.iter().filter_map(|output| match output {
            Output::Reply { reply, .. } => Some(reply.clone()),
            _ => None,
        });
        let replies: Vec<Reply> = replies.collect();
        if replies.len() != asked {
            return Err(format!("{asked} requests and {} replies", replies.len()));
        }
        let rotten = *rotten;
        self.news(machine, rotten, &turn)?;
        self.hash(machine, &turn);
        self.learn_deletions(machine, &turn)?;
        self.learn_stamps(&turn)?;
        let unchanged = turn.batch.is_empty();
        match self.fault {
            Some(Fault::SyncSkipped) => self.deliver_outputs(machine, turn.outputs),
            _ => self.machines[machine].unsynced.push_back(turn.outputs),
        }
        // A turn that changes no row, nor the version vector, leaves what was compared before.
        if !unchanged
            || self.is_out_of_service(machine)
            || self.vector(machine) != self.machines[machine].model.vector
        {
            self.check(machine)?;
        }
        self.check_clock(machine)?;
        Ok(replies)
    }

    /// Checks the outputs that are neither replies nor messages.
    fn news(&mut self, machine: usize, rotten: bool, turn: &Turn) -> Result<(), String> {
        self.figures.cut += crate::stored_log::deletions(&turn.batch);
        for output in &turn.outputs {
            self.trace(|| format!("n{}: {output:?}", machine + 1));
            match output {
                Output::Reply { .. } | Output::Send { .. } | Output::Freshness(_) => {}
                Output::Quarantined { .. } if rotten => self.figures.quarantines += 1,
                Output::Unread { .. } if rotten => {}
                Output::Repaired { .. } => self.figures.repairs += 1,
                Output::RepairAborted { .. } => self.figures.aborts += 1,
                Output::Rebuilt { lost, .. } => self.rebuilt(machine, *lost)?,
                // The model drops the same increments, and the contents are compared.
                Output::IncrementsDropped { .. } => {}
                complaint => return Err(format!("n{}: a complaint: {complaint:?}", machine + 1)),
            }
        }
        Ok(())
    }

    /// Checks a rebuilt replica: it may lack only deltas that its damaged log has lost.
    fn rebuilt(&mut self, machine: usize, lost: u64) -> Result<(), String> {
        self.figures.rebuilds += 1;
        let vector = self.vector(machine);
        let TestMachine { answered, beyond_repair, rotten, rotten_log, had, .. } =
            &mut self.machines[machine];
        let lacks = had.take().map(|had| {
            had.iter().map(|(origin, last)| last.saturating_sub(model::at(&vector, *origin))).sum::<u64>()
        });
        if lacks.is_some_and(|lacks| lacks > lost) || (lost > 0 && !*rotten_log) {
            return Err(format!("n{}: says that it lost {lost} deltas, and lacks {lacks:?}", machine + 1));
        }
        answered.retain(|dot| model::covers(&vector, *dot));
        (*rotten, *rotten_log) = (*beyond_repair, *beyond_repair);
        self.forget_what_nobody_has();
        Ok(())
    }

    /// Allows events to be lost that no node has any more.
    fn forget_what_nobody_has(&mut self) {
        let has = |machine: &TestMachine<D>, dot: Dot| {
            machine.node.replica(ShardId(0)).is_some_and(|r| r.vector().covers(dot))
        };
        let gone = self.events.keys().filter(|dot| !self.machines.iter().any(|machine| has(machine, **dot)));
        let gone: Vec<Dot> = gone.copied().collect();
        self.lost.extend(gone);
    }

    fn hash(&mut self, machine: usize, turn: &Turn) {
        self.hasher.write_usize(machine);
        hash_turn(turn, &mut self.hasher);
    }

    /// Makes all turns of a node durable, and delivers their outputs.
    pub(super) fn sync(&mut self, machine: usize) {
        let TestMachine { disk, unsynced, .. } = &mut self.machines[machine];
        if self.fault != Some(Fault::SyncSkipped) {
            disk.sync().expect("a healthy disk");
            self.figures.left += crate::stored_log::drop_old_epochs(disk);
        }
        for outputs in std::mem::take(unsynced) {
            self.deliver_outputs(machine, outputs);
        }
    }

    fn deliver_outputs(&mut self, machine: usize, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Reply { id, reply } => {
                    if let (Some(dot), Reply::Written { .. }) = (self.requests.remove(&id), &reply) {
                        self.machines[machine].answered.insert(dot);
                    }
                }
                Output::Send { to, message } => self.send(machine, to, &message),
                _ => {}
            }
        }
    }

    fn send(&mut self, machine: usize, to: NodeId, message: &Message) {
        let from = self.machines[machine].id;
        let Some(to) = self.machines.iter().position(|machine| machine.id == to) else { return };
        if !self.one_in(self.mix.loss) {
            self.flying.push(Flight { from, to, bytes: message.to_bytes() });
        }
    }

    /// Simulates a power failure: some of the unsynced turns stay, and the node restarts.
    pub(super) fn crash(&mut self, machine: usize) -> Result<(), String> {
        let unsynced = self.machines[machine].disk.unsynced();
        let kept = self.rng.random_range(0..=unsynced);
        self.trace(|| format!("n{} crashes, {kept} of {unsynced} unsynced turns stay", machine + 1));
        self.unplug(machine);
        self.machines[machine].disk.crash(kept);
        self.figures.crashes += 1;
        self.restart(machine)?;
        let TestMachine { node, answered, .. } = &self.machines[machine];
        let replica = node.replica(ShardId(0)).expect("the only shard");
        if replica.is_out_of_service() {
            return Ok(());
        }
        let vector = replica.vector();
        match answered.iter().find(|dot| !vector.covers(**dot)) {
            Some(dot) => Err(format!("n{}: {dot:?} was answered and a crash lost it", machine + 1)),
            None => Ok(()),
        }
    }

    /// Replaces the disk of a node by an empty one or by an old copy, and restarts the node.
    pub(super) fn replace_disk(&mut self, machine: usize, disk: D) -> Result<(), String> {
        self.unplug(machine);
        let replaced = &mut self.machines[machine];
        replaced.disk = disk;
        (replaced.rotten, replaced.rotten_log, replaced.beyond_repair) = (false, false, false);
        replaced.answered.clear();
        self.figures.rollbacks += 1;
        self.restart(machine)
    }

    /// Ends a node, so that it lets go of its disk.
    fn unplug(&mut self, machine: usize) {
        let nothing = MemStorage::default();
        let ended = Node::open(self.config.clone(), &nothing, OriginId(0)).expect("an empty disk opens");
        self.machines[machine].node = ended;
    }

    /// Starts a node on its disk.
    fn restart(&mut self, machine: usize) -> Result<(), String> {
        let fresh = self.draw_origin();
        let TestMachine { node, disk, unsynced, .. } = &mut self.machines[machine];
        unsynced.clear();
        match Node::open(self.config.clone(), &*disk, fresh) {
            Ok(opened) => *node = opened,
            Err(_) if self.machines[machine].rotten => return self.replace_disk(machine, D::empty()),
            Err(error) => return Err(format!("a healthy disk does not open: {error}")),
        }
        self.forget_what_nobody_has();
        (self.machines[machine].model, self.machines[machine].had) = (Model::default(), None);
        self.check(machine)?;
        self.introduce(machine)?;
        self.connect(machine)
    }

    /// Stops a node properly, and restarts it.
    pub(super) fn stop(&mut self, machine: usize) -> Result<(), String> {
        self.trace(|| format!("n{} stops and starts", machine + 1));
        let TestMachine { node, disk, .. } = &mut self.machines[machine];
        node.keep_trees();
        disk.write(&node.end_turn().batch).expect("a healthy disk");
        self.sync(machine);
        self.unplug(machine);
        self.restart(machine)
    }

    /// Tells a node who the members are, and which of them hold the shard.
    pub(super) fn introduce(&mut self, machine: usize) -> Result<(), String> {
        let TestMachine { id: own, placement, .. } = self.machines[machine];
        let others = self.machines.iter().map(|machine| machine.id).filter(|id| *id != own);
        let mut members = Members::everywhere(own, others);
        if let Some(holders) = placement.checked_sub(1).map(|last| self.placements[last].clone()) {
            members.placement = Some(Placement {
                copies: Copies::anywhere(1),
                earlier: Copies::anywhere(1),
                shards: vec![holders],
            });
        }
        self.turn(machine, vec![Input::Members(members)]).map(drop)
    }

    /// Tells a node to rebuild its damaged replica.
    pub(super) fn rebuild(&mut self, machine: usize) -> Result<(), String> {
        let origin = self.draw_origin();
        self.turn(machine, vec![Input::Rebuild { shard: ShardId(0), origin }]).map(drop)
    }

    /// Connects a node to all others. An old connection may have ended unnoticed.
    pub(super) fn connect(&mut self, machine: usize) -> Result<(), String> {
        for other in 0..self.machines.len() {
            if other != machine {
                self.meet(machine, other)?;
            }
        }
        Ok(())
    }

    pub(super) fn meet(&mut self, machine: usize, other: usize) -> Result<(), String> {
        self.parted.remove(&(machine.min(other), machine.max(other)));
        let (this, that) = (self.machines[machine].id, self.machines[other].id);
        self.turn(machine, vec![Input::PeerUp(that)])?;
        self.turn(other, vec![Input::PeerUp(this)]).map(drop)
    }

    /// Ends a connection. Messages on their way may still arrive.
    pub(super) fn part(&mut self, machine: usize, other: usize) -> Result<(), String> {
        self.parted.insert((machine.min(other), machine.max(other)));
        let (this, that) = (self.machines[machine].id, self.machines[other].id);
        self.turn(machine, vec![Input::PeerDown(that)])?;
        self.turn(other, vec![Input::PeerDown(this)]).map(drop)
    }

    /// Checks that a node's clock is at most the configured skew ahead of its wall time.
    pub(super) fn check_clock(&self, machine: usize) -> Result<(), String> {
        let TestMachine { node, wall_ms_highest, .. } = &self.machines[machine];
        // One more millisecond: the counter of a stamp may run over.
        let bound = Hlc::from_ms(wall_ms_highest + self.config.clock_skew_ms_max + 1);
        if node.clock().last() <= bound {
            Ok(())
        } else {
            Err(format!("n{}: its clock is at {:?}, beyond {bound:?}", machine + 1, node.clock().last()))
        }
    }
}

//! The begin and the end of a schedule. At the end the faults stop, and all nodes must converge.

use super::{Disk, Schedule};
use crate::model::path_state::PathState;
use crate::model::{self, Model};
use meridian_core::base::id::{NodeId, ShardId};
use meridian_core::cluster::coordinator::Holders;
use meridian_core::node::Input;
use std::collections::BTreeSet;

/// Rounds of polls before the faults end.
const SILENT_ROUNDS: usize = 2;
/// Rounds for nodes to give up their copies.
const MOVE_ROUNDS: usize = 4;
/// Maximum number of rounds until all nodes agree. Far fewer are needed.
const ROUNDS_MAX: usize = 30;

impl<D: Disk> Schedule<D> {
    /// Introduces the nodes. They connect now, unless they reconnect at the end.
    pub(super) fn begin(&mut self) -> Result<(), String> {
        (0..self.machines.len()).try_for_each(|machine| self.introduce(machine))?;
        if self.meets_at_end {
            Ok(())
        } else {
            (0..self.machines.len()).try_for_each(|machine| self.connect(machine))
        }
    }

    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.fall_silent()?;
        (self.mix.loss, self.mix.doubling) = (0, 0);
        for machine in 0..self.machines.len() {
            if self.machines[machine].beyond_repair {
                self.replace_disk(machine, D::empty())?;
            }
        }
        for (machine, other) in self.parted.clone() {
            self.meet(machine, other)?;
        }
        if !self.placements.is_empty() {
            let nodes: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
            let everywhere = |_| nodes.iter().copied().collect();
            self.place_on(everywhere)?;
            self.converge()?;
            // The nodes follow different coordinators: each one believes that the next one holds
            // the shard. None may give up its copy.
            self.place_on(|machine| [nodes[(machine + 1) % nodes.len()]].into())?;
            self.now_ms += self.config.poll_ms;
            (0..nodes.len()).try_for_each(|machine| self.turn(machine, vec![Input::Tick]).map(drop))?;
            self.drain()?;
            // All except one give up their copies, and then get new ones.
            self.place_on(|_| [nodes[0]].into())?;
            for _ in 0..MOVE_ROUNDS {
                self.round(true)?;
            }
            self.place_on(everywhere)?;
        }
        self.converge()?;
        let waits = self.machines.iter().position(|machine| machine.node.parked_bytes(ShardId(0)) > 0);
        // What depends on a lost delta waits in vain.
        if let Some(machine) = waits.filter(|_| self.lost.is_empty()) {
            return Err(format!("n{}: all agree, and deltas still wait", machine + 1));
        }
        let vector = self.vector(0);
        let missing =
            self.events.keys().find(|dot| !model::covers(&vector, **dot) && !self.lost.contains(*dot));
        if let Some(dot) = missing {
            return Err(format!("{dot:?} is lost, and no disk that held it was"));
        }
        let applied = self.events.values().filter(|event| model::covers(&vector, event.dot));
        let expected = Model::of(applied);
        let (expected, found) = (without_traces(&expected), without_traces(&self.machines[0].model));
        if found == expected {
            Ok(())
        } else {
            Err(format!("all agree on\n{found:#?}\nand the set of all events says\n{expected:#?}"))
        }
    }

    /// Lets time pass without writes, while the network loses up to half of the messages.
    fn fall_silent(&mut self) -> Result<(), String> {
        self.mix.loss = self.mix.loss.min(2);
        for _ in 0..SILENT_ROUNDS {
            self.drain()?;
            self.now_ms += self.config.poll_ms;
            for machine in 0..self.machines.len() {
                self.turn(machine, vec![Input::Tick])?;
            }
        }
        self.drain()
    }

    /// Tells each node which nodes hold the shard, all in the same epoch.
    fn place_on(&mut self, holders: impl Fn(usize) -> BTreeSet<NodeId>) -> Result<(), String> {
        let since = self.placements.len() as u64 + 1;
        for machine in 0..self.machines.len() {
            let nodes = holders(machine);
            self.placements.push(Holders { half: nodes.len().div_ceil(2) as u8, nodes, since, next: None });
            self.machines[machine].placement = self.placements.len();
            self.introduce(machine)?;
        }
        Ok(())
    }

    /// Lets each node ask the others, and delivers all messages. Clients may write before the
    /// answers arrive.
    fn round(&mut self, has_writes: bool) -> Result<(), String> {
        for machine in 0..self.machines.len() {
            self.now_ms += self.config.pull_retry_ms;
            if self.meets_at_end {
                self.connect(machine)?;
            }
            if self.is_out_of_service(machine) {
                self.rebuild(machine)?;
            }
            self.turn(machine, vec![Input::Tick])?;
            if has_writes {
                self.write(machine)?;
            }
            self.drain()?;
        }
        Ok(())
    }

    fn converge(&mut self) -> Result<(), String> {
        for round in 0..ROUNDS_MAX {
            self.round(false)?;
            let first = self.vector(0);
            let settled = (1..self.machines.len()).all(|machine| self.vector(machine) == first);
            if settled && (0..self.machines.len()).all(|machine| !self.is_out_of_service(machine)) {
                return Ok(());
            }
            // Damaged replicas that nobody can help: somebody puts in other disks.
            let hopeless =
                |machine: &usize| self.is_out_of_service(*machine) && self.machines[*machine].rotten;
            if round >= ROUNDS_MAX / 2
                && let Some(machine) = (0..self.machines.len()).find(hopeless)
            {
                self.replace_disk(machine, D::empty())?;
            }
        }
        let vectors: Vec<_> = (0..self.machines.len()).map(|machine| self.vector(machine)).collect();
        Err(format!("stalled after {ROUNDS_MAX} rounds: {vectors:?}"))
    }

    fn drain(&mut self) -> Result<(), String> {
        for _ in 0..10_000 {
            for machine in 0..self.machines.len() {
                while self.machines[machine].node.has_work() {
                    self.turn(machine, vec![Input::Work])?;
                }
                self.sync(machine);
            }
            if self.flying.is_empty() {
                return Ok(());
            }
            self.deliver()?;
        }
        Err("the network does not fall silent".into())
    }
}

/// Returns a model without empty keys and paths.
fn without_traces(model: &Model) -> Model {
    let mut model = model.clone();
    for entry in model.keys.values_mut() {
        entry.paths.retain(|_, state| *state != PathState::default());
    }
    model.keys.retain(|_, entry| *entry != model::KeyState::default());
    model
}

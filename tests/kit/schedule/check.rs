//! The comparison of a node with the model after every step.

use super::{Disk, Schedule, TestMachine};
use crate::content::{Content, ContentError};
use crate::model::{self, Model, Vector, WriteEvent};
use meridian_core::base::codec::Encode;
use meridian_core::base::hlc::Hlc;
use meridian_core::base::id::{Dot, OriginId, Seq, ShardId};
use meridian_core::base::name::Key;
use meridian_core::base::path::ROOT;
use meridian_core::causal::cell::{Head, Sibling};
use meridian_core::causal::delta::{Delta, Effect};
use meridian_core::node::Turn;
use meridian_core::replica::ReplicaStatus;
use meridian_core::store::merkle::Tree;
use meridian_core::store::storage::Space;
use std::collections::BTreeMap;

impl<D: Disk> Schedule<D> {
    /// Checks that a node's content is that of the model, and byte for byte that of every node with
    /// an equal version vector.
    pub(super) fn check(&mut self, machine: usize) -> Result<(), String> {
        let replica = self.machines[machine].node.replica(ShardId(0)).expect("the only shard");
        if replica.is_out_of_service() {
            self.figures.installing +=
                u64::from(matches!(replica.status(), ReplicaStatus::Installing { .. }));
            if replica.is_leaving() {
                self.check_given_up(machine)?;
                self.machines[machine].model = Model::default();
                self.machines[machine].bytes = None;
                return Ok(());
            }
            let has_reason = self.machines[machine].rotten
                || matches!(replica.status(), ReplicaStatus::Installing { had: None, .. });
            if !has_reason {
                return Err(format!("n{} is {:?}, and no row is damaged", machine + 1, replica.status()));
            }
            self.machines[machine].model = Model::default();
            self.machines[machine].bytes = None;
            return Ok(());
        }
        self.check_tree(machine)?;
        let vector = self.vector(machine);
        self.check_frontier(machine, &vector)?;
        self.machines[machine].had = Some(vector.clone());
        catch_up(&mut self.machines[machine].model, &vector, &self.events)
            .map_err(|what| format!("n{}: {what}", machine + 1))?;
        let (content, bytes) =
            match Content::of_node(&self.machines[machine].node, &self.machines[machine].disk) {
                Ok(read) => read,
                Err(ContentError::Damaged(_)) if self.machines[machine].rotten => {
                    self.machines[machine].bytes = None;
                    return Ok(());
                }
                Err(ContentError::Damaged(error)) => return Err(format!("n{}: {error}", machine + 1)),
                Err(ContentError::Misplaced(error)) => {
                    return Err(format!("n{}: a row: {error}", machine + 1));
                }
            };
        let expected = Content::of_model(&self.machines[machine].model);
        if content != expected {
            return Err(format!("n{} holds\n{content:#?}\nand the model says\n{expected:#?}", machine + 1));
        }
        self.check_listed(machine)?;
        let twin = self.machines.iter().enumerate().find(|(other, twin)| {
            *other != machine
                && twin.bytes.as_ref().is_some_and(|other| *other != bytes)
                && twin.model.vector == vector
        });
        if let Some((twin, _)) = twin {
            return Err(format!(
                "n{} and n{}: equal version vectors, different content",
                machine + 1,
                twin + 1
            ));
        }
        self.machines[machine].bytes = Some(bytes);
        Ok(())
    }

    /// Checks that other nodes have everything that a node deletes because they hold the shard.
    fn check_given_up(&mut self, machine: usize) -> Result<(), String> {
        let had = std::mem::take(&mut self.machines[machine].model.vector);
        self.machines[machine].answered.clear();
        self.figures.moved += u64::from(!had.is_empty());
        let vectors: Vec<Vector> = (0..self.machines.len()).map(|machine| self.vector(machine)).collect();
        let is_gone = |dot: &&Dot| {
            model::covers(&had, **dot) && !vectors.iter().any(|vector| model::covers(vector, **dot))
        };
        match self.events.keys().find(is_gone) {
            // The disk that had it may be replaced or damaged.
            Some(dot) if self.figures.rollbacks == 0 && self.figures.quarantines == 0 => {
                Err(format!("n{} deletes {dot:?}, and nobody else has it", machine + 1))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a node's Merkle tree matches its rows, and that its log has no hole and reaches
    /// back as far as the node claims.
    fn check_tree(&self, machine: usize) -> Result<(), String> {
        let TestMachine { node, disk, rotten, .. } = &self.machines[machine];
        let replica = node.replica(ShardId(0)).expect("the only shard");
        if *rotten {
            return Ok(());
        }
        let (mut tree, seed) = (Tree::default(), self.config.seed);
        let scanned = replica.scan_content(disk, node.origins(), &mut |space, row, canonical| {
            tree.add(seed.leaf(space, row), seed.row(space, row, canonical));
        });
        scanned.map_err(|error| error.to_string())?;
        if replica.tree().is_some_and(|counted| *counted != tree) {
            return Err(format!("n{}: its tree is not that of its rows", machine + 1));
        }
        let (low, vector) = (replica.low(), replica.vector());
        let mut bytes = 0;
        let mut logged: BTreeMap<OriginId, Vec<Seq>> = BTreeMap::new();
        for row in crate::stored_log::rows(disk) {
            bytes += row.bytes;
            logged.entry(row.dot.origin).or_default().push(row.dot.seq);
        }
        for last in vector.iter() {
            let found = logged.remove(&last.origin).unwrap_or_default();
            let reach = found.into_iter().filter(|seq| *seq > low.at(last.origin));
            if !reach.eq(low.at(last.origin) + 1..=last.seq) {
                return Err(format!(
                    "n{}: the log of {:?} has a hole behind {low:?}",
                    machine + 1,
                    last.origin
                ));
            }
        }
        match replica.log_bytes() {
            Some(counted) if counted != bytes => {
                Err(format!("n{}: its log has {bytes} bytes, and it counts {counted}", machine + 1))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a replica which has the frontier of this one has everything else, too.
    fn check_frontier(&self, machine: usize, vector: &Vector) -> Result<(), String> {
        let replica = self.machines[machine].node.replica(ShardId(0)).expect("the only shard");
        let mut covered = Vector::new();
        for dot in replica.frontier().dots() {
            let event = self.events.get(dot).ok_or_else(|| format!("{dot:?}: nobody made it"))?;
            for (origin, seq) in event.past.iter().chain([(&dot.origin, &dot.seq)]) {
                let last = covered.entry(*origin).or_default();
                *last = (*last).max(*seq);
            }
        }
        if covered == *vector {
            return Ok(());
        }
        Err(format!("n{}: its frontier stands for {covered:?}, not for {vector:?}", machine + 1))
    }

    /// Checks that each existing key has a row for its head, which listings need.
    fn check_listed(&self, machine: usize) -> Result<(), String> {
        let TestMachine { disk, model, .. } = &self.machines[machine];
        let rows = disk.rows(Space::Head);
        let listed =
            |key: &Key| rows.iter().any(|(row, _)| row.strip_prefix(b"\0\0b\0") == Some(key.as_bytes()));
        match self.keys.iter().find(|(key, _)| model.exists(key) && !listed(key)) {
            Some((key, _)) => Err(format!("n{}: {key:?} exists, and no listing would find it", machine + 1)),
            None => Ok(()),
        }
    }

    /// Returns the version vector of a node.
    pub(super) fn vector(&self, machine: usize) -> Vector {
        let replica = self.machines[machine].node.replica(ShardId(0)).expect("the only shard");
        replica.vector().iter().map(|dot| (dot.origin, dot.seq)).collect()
    }

    /// Creates the events of a node that purges by itself.
    pub(super) fn learn_deletions(&mut self, machine: usize, turn: &Turn) -> Result<(), String> {
        let now = self.cluster_time(machine);
        for mut delta in logged(turn)? {
            if self.events.contains_key(&delta.dot) {
                continue;
            }
            let mut model = self.machines[machine].model.clone();
            self.machines[machine].node.replica(ShardId(0)).expect("the only shard").look_up(&mut delta);
            let past = delta.past().iter().map(|dot| (dot.origin, dot.seq)).collect();
            catch_up(&mut model, &past, &self.events)?;
            self.figures.expired += delta.changes.len() as u64;
            self.events.insert(delta.dot, model.purge(&delta, now)?);
        }
        Ok(())
    }

    /// Copies the timestamps that the engine has chosen for registers into the model. Every replica
    /// must log the same ones.
    pub(super) fn learn_stamps(&mut self, turn: &Turn) -> Result<(), String> {
        for delta in logged(turn)? {
            let effects = delta.changes.iter().flat_map(|change| &change.effects);
            let stamps = effects.filter_map(|(path, effect)| match effect {
                Effect::Head { put: Some(Sibling { head: Some(Head::Register(register)), .. }), .. } => {
                    Some((path, register.hlc))
                }
                _ => None,
            });
            for (path, stamp) in stamps {
                let event = self.events.get_mut(&delta.dot).ok_or("a delta was logged that nobody made")?;
                let change = event.changes.get_mut(path);
                let Some(Head::Register(register)) = change.and_then(|change| change.head_put.as_mut())
                else {
                    return Err(format!("{:?} puts a register, and the model does not", delta.dot));
                };
                if register.hlc != Hlc(0) && register.hlc != stamp {
                    return Err(format!("{:?} has two stamps", delta.dot));
                }
                register.hlc = stamp;
            }
        }
        Ok(())
    }

    /// Checks that a put has a higher timestamp than the values that its author saw, whatever the
    /// clocks did.
    pub(super) fn check_stamp(&self, event: Option<Dot>, siblings: &[Dot]) -> Result<(), String> {
        let stamp = |dot: &Dot| match self.events.get(dot)?.changes.get(&ROOT)?.head_put.as_ref()? {
            Head::Register(register) => Some(register.hlc),
            _ => None,
        };
        let Some(put) = event.and_then(|dot| stamp(&dot)) else { return Ok(()) };
        match siblings.iter().filter_map(stamp).max() {
            Some(seen) if seen >= put => Err(format!("{event:?} at {put:?} does not beat {seen:?}")),
            _ => Ok(()),
        }
    }
}

/// Returns the deltas that a turn has logged.
fn logged(turn: &Turn) -> Result<Vec<Delta>, String> {
    let rows = turn.batch.iter().filter(|(space, ..)| *space == Space::Log);
    let deltas = rows.filter_map(|(_, _, value)| value).map(|value| {
        let (body, _) = value.split_last_chunk::<4>().ok_or("a log row without a checksum")?;
        Delta::from_bytes(body).map_err(|error| format!("a log row is unreadable: {error}"))
    });
    deltas.collect()
}

/// Applies events to a model until it has the version vector of its node. This must be possible in
/// causal order and without a gap.
fn catch_up(model: &mut Model, target: &Vector, events: &BTreeMap<Dot, WriteEvent>) -> Result<(), String> {
    if !model::includes(target, &model.vector) {
        return Err(format!("its version vector went back, from {:?} to {target:?}", model.vector));
    }
    loop {
        let before = model.vector.clone();
        for (origin, last) in target {
            while model::at(&model.vector, *origin) < *last {
                let next = Dot::new(*origin, model::at(&model.vector, *origin) + 1);
                let event =
                    events.get(&next).ok_or_else(|| format!("it counts {next:?}, which nobody made"))?;
                if !model::includes(&model.vector, &event.past) {
                    break;
                }
                model.apply(event);
            }
        }
        if model.vector == *target {
            return Ok(());
        }
        if model.vector == before {
            return Err(format!(
                "it applied something before what that depends on: {target:?}, not {before:?}"
            ));
        }
    }
}

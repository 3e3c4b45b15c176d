//! Members that are removed and return, and the checks of the coordinator.
//!
//! Every node begins with a cluster of its own, and all become one. An operator removes nodes, lets
//! them return, and recovers a cluster that has lost its voters. On some seeds the operator also
//! decides how many nodes hold each shard. At the end all data nodes hold all of them again.

use super::Simulation;
use super::machine::{Machine, MachineClock, index_of, node_id};
use super::plan::SECOND;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::cluster::coordinator::{
    Ballot, BallotContent, ClusterCommand, ClusterMap, CoordinatorConfig, CoordinatorMessage, Copies,
    Holders, Lineage,
};
use meridian_core::message::Message;
use meridian_core::node::{Config, Input, Output};
use rand::RngExt;
use std::collections::BTreeMap;

/// Time after which a silent voter is replaced.
const REPLACE_MS: u64 = 15_000;
/// Time after which a voter counts as steady.
pub(super) const STEADY_MS: u64 = 2_000;
/// Time without a leader after which the operator recovers the cluster.
pub(super) const RECOVER_US: u64 = 4 * SECOND;

/// Everything that the coordinator has decided.
#[derive(Default)]
pub(super) struct Decisions {
    /// The leader of each term.
    leaders: BTreeMap<(Lineage, u64), usize>,
    /// The committed map of each epoch.
    maps: BTreeMap<(Lineage, u64), ClusterMap>,
}

impl Decisions {
    /// Returns the committed maps of a cluster from an epoch on.
    pub(super) fn maps_since(
        &self,
        lineage: Lineage,
        epoch: u64,
    ) -> impl Iterator<Item = &ClusterMap> + Clone {
        self.maps.range((lineage, epoch)..=(lineage, u64::MAX)).map(|(_, map)| map)
    }
}

/// Returns the configuration for the next run of a node.
pub(super) fn node_config(config: &Config, at: usize, disk: u64, clock: MachineClock, now_us: u64) -> Config {
    let own = CoordinatorConfig {
        node: node_id(at),
        disk: ((at as u64) << 32) | disk,
        started_ms: clock.now(now_us).wall_ms,
        replace_ms: REPLACE_MS,
        steady_ms: STEADY_MS,
        gateway_grace_ms: REPLACE_MS,
        ..config.coordinator.clone().unwrap_or_default()
    };
    Config { coordinator: Some(own), ..config.clone() }
}

impl Machine {
    pub(super) fn map(&self) -> &ClusterMap {
        self.node.map().expect("the node has a coordinator")
    }
}

/// Checks that no move takes away a copy that an operator wants.
fn check_copies(earlier: &ClusterMap, map: &ClusterMap) -> Result<(), String> {
    let (Some(before), Some(placement)) = (&earlier.placement, &map.placement) else { return Ok(()) };
    let wanted = usize::from(placement.copies.count);
    let is_less = |(before, now): (&Holders, &Holders)| now.nodes.len() < before.nodes.len().min(wanted);
    let has_less = before.shards.iter().zip(&placement.shards).any(is_less);
    if has_less && earlier.members.keys().eq(map.members.keys()) {
        return Err(format!("epoch {} leaves a shard with too few copies", map.epoch));
    }
    Ok(())
}

impl Simulation {
    /// Checks a durable output: a term has one leader, who knows all committed maps, and an epoch
    /// has one map.
    pub(super) fn check_decision(&mut self, at: usize, output: &Output) -> Result<(), String> {
        let Decisions { leaders, maps } = &mut self.decisions;
        match output {
            Output::Map(map) => {
                let map = &**map;
                let is_new = !maps.contains_key(&(map.lineage, map.epoch));
                let known = maps.entry((map.lineage, map.epoch)).or_insert_with(|| map.clone());
                if known != map {
                    return Err(format!("n{} has another map than others at epoch {}", at + 1, map.epoch));
                }
                if let Some(earlier) = maps.get(&(map.lineage, map.epoch - 1)) {
                    check_copies(earlier, map)?;
                }
                if is_new && map.removed.values().any(|epoch| *epoch == map.epoch) {
                    self.forget_promises_of_removed(map);
                    self.remove_holder(map);
                }
            }
            Output::Send { message: Message::Coordinator(message), .. } => {
                let CoordinatorMessage::Ballot(Ballot { lineage, term, content, .. }) = &**message else {
                    return Ok(());
                };
                let BallotContent::Lead { map: Some(map), .. } = content else { return Ok(()) };
                let (this, last) = ((*lineage, *term), (*lineage, u64::MAX));
                let is_new = leaders.range(this..=last).next().is_none();
                let leader = *leaders.entry(this).or_insert(at);
                if leader != at {
                    return Err(format!("n{} and n{} both lead in term {term}", leader + 1, at + 1));
                }
                // The only voter of a map decides without a message, so its term is unknown here.
                let newest = maps.range((*lineage, 0)..=last).next_back().map(|(_, newest)| newest);
                let is_lost = |newest: &&ClusterMap| newest.epoch > map.epoch && newest.voters().count() > 1;
                if let Some(newest) = newest.filter(is_lost).filter(|_| is_new) {
                    return Err(format!("n{} leads without the map of epoch {}", at + 1, newest.epoch));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets an operator change the members, or recover the cluster.
    pub(super) fn change_members(&mut self, at: usize) {
        let map = self.machines[at].map();
        let if_epoch = map.epoch;
        let removed = map.removed.first_key_value().map(|(node, _)| *node);
        let node = node_id(self.rng.faults.random_range(0..self.machines.len()));
        let command = match removed.filter(|_| self.rng.faults.random()) {
            Some(node) => ClusterCommand::Allow { node, if_epoch },
            None => ClusterCommand::Remove { node, if_epoch },
        };
        if self.rng.faults.random_ratio(1, 8) {
            return self.recover(at);
        }
        let id = self.next_id();
        self.enqueue(at, Input::Command { id, command });
    }

    /// Lets an operator spread the shards over some of the nodes, or stop moving them. If there is
    /// another cluster, the operator first makes one of both.
    pub(super) fn place_shards(&mut self, at: usize) {
        if self.machines[at].node.rivals().next().is_some() {
            return self.recover(at);
        }
        let copies = self.rng.faults.random_range(2..=4);
        let id = self.next_id();
        let command =
            if self.rng.faults.random_ratio(1, 8) { ClusterCommand::Cancel } else { self.place(at, copies) };
        self.enqueue(at, Input::Command { id, command });
    }

    fn place(&self, at: usize, copies: u8) -> ClusterCommand {
        ClusterCommand::Place {
            copies: Copies::anywhere(copies),
            shards: self.plan.config.shards,
            if_epoch: self.machines[at].map().epoch,
        }
    }

    /// Lets all data nodes hold all shards again. Returns true while they do not.
    pub(super) fn place_everywhere(&mut self) -> bool {
        let at = self.newest();
        let Some(placement) = &self.machines[at].map().placement else { return false };
        let is_moving = placement.shards.iter().any(|holders| holders.next.is_some());
        let command = self.place(at, self.plan.data_nodes() as u8);
        if !matches!(self.machines[at].map().after(&command), Ok(None)) {
            let id = self.next_id();
            self.enqueue(at, Input::Command { id, command });
            return true;
        }
        is_moving
    }

    /// True if an operator has asked for more copies than the cluster has data nodes.
    pub(super) fn wants_too_many_copies(&self) -> bool {
        let placement = self.machines[self.newest()].map().placement.as_ref();
        placement.is_some_and(|placement| usize::from(placement.copies.count) > self.plan.data_nodes())
    }

    /// Returns the node that answers a request for a shard which a client sends to a node: that
    /// node itself, or one to which it forwards the request. If it is connected to no holder, it
    /// keeps writes.
    pub(super) fn server_of(&self, at: usize, shard: ShardId) -> usize {
        let Some(holders) = self.machines[at].map().holders(shard) else { return at };
        let mut others = holders.nodes.iter().map(|node| index_of(*node));
        match others.clone().find(|other| *other == at) {
            Some(at) => at,
            None => others.find(|other| self.is_connected(at, *other)).unwrap_or(at),
        }
    }

    pub(super) fn is_connected(&self, one: usize, other: usize) -> bool {
        self.connected.contains(&(one.min(other), one.max(other)))
    }

    /// True if a node answers requests for all keys of the workload.
    pub(super) fn serves_all(&self, at: usize) -> bool {
        self.plan.listed_shards().all(|shard| self.machines[at].node.serves(shard))
    }

    pub(super) fn next_id(&mut self) -> RequestId {
        self.request_count += 1;
        RequestId(self.request_count)
    }

    /// Returns the node with the newest map that is a member.
    pub(super) fn newest(&self) -> usize {
        let newer = |one: usize, other: usize| {
            let is_newer = self.machines[other].map().supersedes(self.machines[one].map());
            if is_newer { other } else { one }
        };
        let members = (0..self.machines.len()).filter(|at| self.machines[*at].node.is_member());
        members.reduce(newer).unwrap_or(0)
    }

    /// True if all nodes have the same map, and one of them is the leader.
    pub(super) fn has_one_map(&self) -> bool {
        let map = self.machines[0].map();
        let is_known = |at: usize| {
            let node = node_id(at);
            map.members.contains_key(&node) || map.removed.contains_key(&node)
        };
        (0..self.machines.len()).all(|at| self.machines[at].map() == map && is_known(at)) && self.has_leader()
    }

    fn has_leader(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_up && machine.node.leads().is_some())
    }

    /// Recovers the cluster if it has no leader, or if there are two clusters. Returns true if it
    /// did.
    pub(super) fn recover_if_lost(&mut self) -> bool {
        let has_rivals = self.machines.iter().any(|machine| machine.node.rivals().next().is_some());
        if self.has_leader() && !has_rivals {
            return false;
        }
        // Some nodes do not know of the lost voters, and refuse.
        let at = self.rng.faults.random_range(0..self.machines.len());
        self.trace(|_| format!("the operator recovers the cluster on n{}", at + 1));
        self.recover(at);
        true
    }

    /// Lets a removed node return. Returns true if there is one.
    pub(super) fn allow_next(&mut self) -> bool {
        let at = self.newest();
        let map = self.machines[at].map();
        let if_epoch = map.epoch;
        let Some(node) = map.removed.first_key_value().map(|(node, _)| *node) else { return false };
        let id = self.next_id();
        self.enqueue(at, Input::Command { id, command: ClusterCommand::Allow { node, if_epoch } });
        true
    }
}

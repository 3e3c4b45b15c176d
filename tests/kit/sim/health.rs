//! The health that nodes report, checked against the true state of the machines.
//!
//! One node after the other asks those that it knows, as the server does. If it finds no problem:
//!
//! - every member runs and can write, and each shard has as many holders as an operator wants;
//! - each data node has a copy of the strong keys, if there are any;
//! - each holder has everything that any other data node has had for [`AGE_US`];
//! - no two clocks have been far apart for that time.
//!
//! At the end of a run, every node must find the cluster healthy.

use super::Simulation;
use super::machine::{Machine, index_of, node_id};
use super::members::RECOVER_US;
use super::plan::SECOND;
use meridian_core::base::id::{OriginId, ShardId};
use meridian_core::base::shard_table::ShardTable;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::coordinator::Placement;
use meridian_core::cluster::health::{HealthView, LinkHealth, LinkProblem, NodeHealth, Problem, Remedy};
use meridian_core::node::Lack;
use std::collections::VecDeque;

/// Interval between surveys.
const SURVEY_US: u64 = SECOND / 2;
/// Age of the writes that each holder of a healthy cluster has: 5 s, and the drift of clocks.
const AGE_US: u64 = 5_100_000;
/// Maximum time for which a disk of a healthy cluster has been syncing.
const SYNC_US_MAX: u64 = 2_001_000;
/// Maximum difference of clocks that agree, in milliseconds.
const AGREEMENT_MS: u64 = 2_000;
/// Maximum number of times that the end of a run waits [`RECOVER_US`] for a healthy cluster.
const WAITS_MAX: usize = 15;
/// Further waits if the strong keys are copied in parts of at most [`TINY_PART_BYTES`]. On a long
/// link such a copy takes a minute, and it outlasts the tiny history, so a second one follows.
const COPY_WAITS: usize = 30;
const TINY_PART_BYTES: usize = 200;

/// The states of all machines at the last surveys, oldest first, each with its time.
#[derive(Default)]
pub(super) struct PastStates(VecDeque<(u64, Vec<PastState>)>);

/// The state of a machine at a survey.
struct PastState {
    clock_ahead_ms: i64,
    /// The author and the version vector of each replica that is in service.
    replicas: ShardTable<Option<(OriginId, VersionVector)>>,
}

impl Simulation {
    /// Lets the next node judge the cluster when it is time, and checks a verdict of "healthy".
    pub(super) fn check_health(&mut self) -> Result<(), String> {
        let is_due = self.past.0.back().is_none_or(|(at_us, _)| at_us + SURVEY_US <= self.now_us);
        if !is_due || self.options.only_history {
            return Ok(());
        }
        let states = self.machines.iter().map(|machine| self.state_of(machine)).collect();
        self.past.0.push_back((self.now_us, states));
        while self.past.0.get(1).is_some_and(|(at_us, _)| at_us + AGE_US <= self.now_us) {
            self.past.0.pop_front();
        }
        let at = (self.now_us / SURVEY_US) as usize % self.machines.len();
        if !self.is_awake(at) || !self.problems(at).is_empty() {
            return Ok(());
        }
        self.figures.healthy += u64::from(!self.is_ending);
        self.check_safe(at).map_err(|truth| format!("n{} calls the cluster healthy, but {truth}", at + 1))
    }

    /// Waits until every node finds the cluster healthy. Clocks may have drifted apart.
    pub(super) fn wait_until_healthy(&mut self) -> Result<(), String> {
        let mut problems = Vec::new();
        let has_tiny_parts = self.plan.config.strong.part_bytes_max <= TINY_PART_BYTES;
        for _ in 0..WAITS_MAX + usize::from(has_tiny_parts) * COPY_WAITS {
            let is_drift = |problem: &Problem| match problem {
                Problem::Link(one, other, LinkProblem::Clock(_)) => {
                    self.clocks_apart_ms(index_of(*one), index_of(*other)) > AGREEMENT_MS * 9 / 10
                }
                _ => false,
            };
            problems = (0..self.machines.len()).flat_map(|at| self.problems(at)).collect();
            if self.options.only_history || problems.iter().all(is_drift) && self.unready().is_empty() {
                return Ok(());
            }
            if problems
                .iter()
                .any(|problem| matches!(problem, Problem::VotersReplaced(_) | Problem::NoCoordinator))
            {
                self.recover_if_lost();
            }
            // A command that was long on its way may ask for more copies than there are nodes.
            if self.wants_too_many_copies() {
                self.place_everywhere();
            }
            // A node may be admitted in its new region only after a recovery, and leave its old one
            // empty.
            if problems.iter().any(|it| matches!(it, Problem::MissingCopies(Some(_), _, Remedy::AddNode(_))))
            {
                self.commit_all_regions();
            }
            self.run_until(self.now_us + RECOVER_US)?;
        }
        Err(format!(
            "the cluster is not healthy after all faults have ended: {problems:?}; not ready: {:?}",
            self.unready()
        ))
    }

    /// Returns the numbers of the nodes that are not ready, and what they lack.
    fn unready(&self) -> Vec<(usize, Lack)> {
        (1..)
            .zip(&self.machines)
            .filter_map(|(number, machine)| Some((number, machine.node.lack()?)))
            .collect()
    }

    // -- the server's part ------------------------------------------------------------------------

    /// Returns the problems that a node finds.
    fn problems(&self, at: usize) -> Vec<Problem> {
        let known = (0..self.machines.len()).filter(|other| *other == at || self.is_connected(at, *other));
        let answers = |other: usize| other == at || self.is_awake(other) && self.network.is_open(at, other);
        let view = HealthView {
            map: self.machines[at].map(),
            shards: self.plan.config.shards,
            nodes: known
                .map(|other| (node_id(other), answers(other).then(|| self.health_of(other))))
                .collect(),
            rivals: self.machines[at].node.rivals().collect(),
            planted: self.plan.config.planted,
        };
        view.problems()
    }

    /// Returns the answer of a node about itself.
    fn health_of(&self, at: usize) -> NodeHealth {
        let machine = &self.machines[at];
        let links = machine.node.freshness().peers.into_iter().map(|(peer, mut freshness)| {
            let is_held = |shard| {
                machine.map().holders(shard).is_none_or(|holders| holders.nodes.contains(&node_id(at)))
            };
            freshness.lagging.retain(|shard, _| is_held(*shard));
            let link = LinkHealth {
                is_connected: self.is_connected(at, index_of(peer)),
                behind_ms: freshness.behind_ms(machine.clock.now(self.now_us).mono_ms),
                clock_ahead_ms: freshness.clock_ahead_ms,
            };
            (peer, link)
        });
        let replicas = self.plan.ranges.shards().filter_map(|shard| machine.node.replica(shard));
        NodeHealth {
            links: links.collect(),
            standing: machine.node.standing(),
            is_coordinator: machine.node.leader() == Some(node_id(at)),
            coordinator: machine.node.leader(),
            is_refusing: self.startups[at].is_running(),
            is_disk_full: machine.is_nearly_full(),
            disk_wait_ms: self.sync_wait_us(at) / 1_000,
            damaged_shards: replicas
                .filter(|replica| replica.is_out_of_service() && !replica.is_leaving())
                .count(),
            ..NodeHealth::default()
        }
    }

    // -- the truth --------------------------------------------------------------------------------

    /// Checks that any one member of a node's cluster may stop.
    fn check_safe(&self, at: usize) -> Result<(), String> {
        let members: Vec<usize> = self.machines[at].map().members.keys().copied().map(index_of).collect();
        for member in &members {
            let machine = &self.machines[*member];
            if !self.is_awake(*member) || machine.is_nearly_full() || self.sync_wait_us(*member) > SYNC_US_MAX
            {
                return Err(format!("n{} cannot write", member + 1));
            }
            if machine.map().lineage != self.machines[at].map().lineage || !machine.node.is_member() {
                return Err(format!("n{} is not in this cluster", member + 1));
            }
            let keeps_copy = machine.map().store.is_some() && *member < self.plan.data_nodes();
            let strong = machine.node.strong_state();
            if keeps_copy && strong.revision.is_none() {
                return Err(format!("n{} has no copy of the strong keys", member + 1));
            }
            let is_short = |it: &&Placement| {
                it.shards.iter().any(|holders| holders.nodes.len() < it.copies.count.into())
            };
            if let Some(placement) = machine.map().all_placements().map(|(_, it)| it).find(is_short) {
                return Err(format!("a shard has fewer than {} copies", placement.copies.count));
            }
            for other in members.iter().filter(|other| **other < self.plan.data_nodes()) {
                self.check_pair(*member, *other)?;
            }
        }
        Ok(())
    }

    /// Checks the copies and the clock of a member against those of a data node.
    fn check_pair(&self, at: usize, other: usize) -> Result<(), String> {
        let Some((_, then)) = self.past.0.front().filter(|(at_us, _)| at_us + AGE_US <= self.now_us) else {
            return Ok(());
        };
        let machine = &self.machines[at];
        let shards = self.plan.config.shards;
        for shard in
            self.plan.ranges.shards().filter(|shard| machine.map().serves(node_id(at), *shard, shards))
        {
            let Some((_, own)) = copy_of(machine, shard) else {
                return Err(format!("{shard:?} of n{} is out of service", at + 1));
            };
            let Some((author, had)) = &then[other].replicas[shard] else { continue };
            // A replica that may have lost something meanwhile has another author.
            let is_kept = copy_of(&self.machines[other], shard).is_some_and(|(now, _)| now == *author);
            if is_kept && let Some(dot) = had.iter().find(|dot| !own.covers(*dot)) {
                return Err(format!("n{} lacks {dot:?} of {shard:?}, which n{} has", at + 1, other + 1));
            }
        }
        let is_steady = |at: usize| {
            self.past.0.iter().all(|(_, states)| states[at].clock_ahead_ms == then[at].clock_ahead_ms)
        };
        // A clock is read at some time during a round trip.
        if self.clocks_apart_ms(at, other) > AGREEMENT_MS + AGE_US / 1_000
            && is_steady(at)
            && is_steady(other)
        {
            return Err(format!("the clocks of n{} and n{} disagree", at + 1, other + 1));
        }
        Ok(())
    }

    fn state_of(&self, machine: &Machine) -> PastState {
        let copy = |shard| copy_of(machine, shard).map(|(author, vector)| (author, vector.clone()));
        let replicas = ShardTable::new(self.plan.ranges.clone(), self.plan.ranges.shards().map(copy));
        PastState { clock_ahead_ms: machine.clock.ahead_ms, replicas }
    }

    fn is_awake(&self, at: usize) -> bool {
        self.machines[at].is_up && self.machines[at].paused_until_us <= self.now_us
    }

    fn sync_wait_us(&self, at: usize) -> u64 {
        if self.machines[at].syncs { self.now_us - self.machines[at].sync_began_us } else { 0 }
    }

    fn clocks_apart_ms(&self, one: usize, other: usize) -> u64 {
        let wall_ms = |at: usize| self.machines[at].clock.now(self.now_us).wall_ms;
        wall_ms(one).abs_diff(wall_ms(other))
    }
}

/// Returns the author and the version vector of a replica; `None` if it is out of service.
pub(super) fn copy_of(machine: &Machine, shard: ShardId) -> Option<(OriginId, &VersionVector)> {
    let replica = machine.node.replica(shard).filter(|replica| !replica.is_out_of_service())?;
    Some((replica.author(), replica.vector()))
}

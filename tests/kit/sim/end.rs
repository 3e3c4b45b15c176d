//! The end of a run: stops all faults, waits until the nodes converge, and checks the history.
//!
//! Clients stop, and the faults end 8 s later. The deadline follows from the timers of the
//! protocol, the links and the faults of the run. The time until the operator accepts a loss does
//! not count. Then all nodes must hold the same rows, byte for byte.

use super::Simulation;
use super::damage::Cause;
use super::figures::Figures;
use super::machine::Machine;
use super::members::RECOVER_US;
use super::plan::{Lag, Plan, SECOND};
use super::requests::{end, input};
use crate::checker;
use crate::history::{Asked, End, Fact, Op};
use crate::workload::Drawn;
use meridian_core::base::codec::Encode;
use meridian_core::base::id::{OriginId, RequestId, ShardId};
use meridian_core::causal::context::Context;
use meridian_core::node::{Config, Input, Output, Reply};
use meridian_core::replica::{Replica, ReplicaStatus};
use meridian_core::store::storage::Space;
use std::collections::BTreeSet;
use std::hash::Hasher;

/// Time without writes before the faults end. Nodes pull the deltas that they know to be missing.
const SILENCE_US: u64 = 8 * SECOND;
/// Maximum latency of links and disks at the end of a run with tiny limits, and the minimum
/// bandwidth.
const DELAY_US_TINY: u64 = 500;
const BYTES_PER_SECOND_TINY: u64 = 10_000_000;
/// Time after the convergence in which nothing may change.
const SETTLED_US: u64 = 5 * SECOND;
/// Time until all keys with a short time to live have expired, and one of the nodes has deleted
/// them.
const EXPIRY_US: u64 = 20 * SECOND;
/// Interval between checks for convergence.
const LOOK_US: u64 = SECOND / 10;
/// Time without a change of any replica after which a damaged one is given up: nobody repairs it.
const STUCK_US: u64 = 15 * SECOND;
/// Maximum number of recoveries until all nodes are in one cluster.
const RECOVERIES_MAX: u32 = 50;
/// Maximum time that a node needs to check all its rows.
const CHECK_US: u64 = 20 * SECOND;

impl Simulation {
    /// Ends all faults and client requests, starts all machines, waits until they converge, and
    /// checks the result.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.figures.simulated_us = self.now_us;
        self.is_ending = true;
        (0..self.machines.len()).try_for_each(|at| self.upgrade_if_due(at))?;
        // There are no more writes. A network that loses messages loses every other one, while
        // nodes send, pull and report the last changes.
        self.plan.loss = self.plan.loss.min(2);
        // With tiny limits nodes converge in thousands of round trips.
        if self.plan.is_tiny {
            let Plan { delay_us, jitter_us, sync_us, bytes_per_second, .. } = &mut self.plan;
            for us in [delay_us, jitter_us, sync_us] {
                *us = DELAY_US_TINY.min(*us);
            }
            *bytes_per_second = BYTES_PER_SECOND_TINY.max(*bytes_per_second);
        }
        self.run_until(self.now_us + SILENCE_US)?;
        self.network.make_reliable();
        self.free_disks()?;
        for at in 0..self.machines.len() {
            // A node that has announced its stop leads no more.
            if self.machines[at].is_up && self.machines[at].crashes_while_busy {
                self.crash(at)?;
            }
            (self.machines[at].slowness, self.machines[at].crashes_while_busy) = (1, false);
            self.machines[at].clock.ahead_ms = 0;
            self.start(at);
            self.enqueue(at, Input::SlowSyncs(0));
            (0..at).for_each(|other| self.check_link_soon(other, at));
        }
        // Pauses end at their own time. Then the nodes take the requests that were waiting.
        let paused_until_us = self.machines.iter().map(|machine| machine.paused_until_us).max().unwrap_or(0);
        self.run_until(paused_until_us)?;
        while self.machines.iter().any(Machine::is_asked) {
            self.run_until(self.now_us + LOOK_US)?;
        }
        // Removed nodes hand over what only they have, and then they return.
        self.wait_until_all_agree(false)?;
        self.wait_until_all_agree(true)?;
        self.run_until(self.now_us + EXPIRY_US)?;
        // A single data node forgets receipts later by the time for which it was stopped.
        if self.plan.data_nodes() == 1 {
            self.run_until(self.now_us + self.figures.simulated_us)?;
        }
        // A removal that has got no answer may take effect only now.
        if self.machines.iter().any(|machine| !machine.node.is_member()) {
            self.wait_until_all_agree(true)?;
            self.run_until(self.now_us + EXPIRY_US)?;
        }
        self.wait_until_healthy()?;
        if !self.options.only_history {
            self.check_strong()?;
        }
        // Messages in flight and later reports must not change anything.
        let before = self.roots_now();
        let end_us = self.now_us + SETTLED_US;
        self.run_until(end_us)?;
        // Nodes may be checking their rows at this moment.
        while !self.all_agree() && self.now_us < end_us + CHECK_US {
            self.run_until(self.now_us + LOOK_US)?;
        }
        let is_settled = self.all_agree() && self.roots_now() == before;
        if !is_settled && !self.options.only_history {
            return Err(format!("nodes diverged after they had converged: {}", self.status()));
        }
        if !self.options.only_history {
            self.check_versions()?;
            self.check_bootstraps()?;
            self.compare_contents()?;
            self.check_expiring_keys()?;
            self.check_watchers()?;
            self.check_keyed_increments()?;
            self.check_pinned_writes()?;
            self.check_carts()?;
            self.check_floors()?;
            self.check_redis_keys()?;
        }
        self.excuse_late_increments();
        self.read_all()?;
        checker::check(&self.history).map_err(|violation| violation.to_string())?;
        if self.options.only_history {
            return Ok(());
        }
        self.check_shop()?;
        self.check_queue_database()?;
        // The checks above have written, and the next one begins with a healthy cluster.
        self.wait_until_all_agree(false)?;
        self.check_cut_off_region()
    }

    /// Waits until all nodes agree. With `returns`, removed nodes return before.
    fn wait_until_all_agree(&mut self, returns: bool) -> Result<(), String> {
        let lag = self.lag();
        let mut began_us = self.now_us;
        let mut convergence_us_max = self.plan.convergence_us_max(lag);
        // A message in flight may hold the only copy of a delta whose disk was replaced. The run
        // cannot end before it arrives.
        let carried_us = self.now_us + lag.backlog_us + self.plan.delay_us + self.plan.jitter_us;
        let (mut is_checked, mut recoveries) = (false, 0);
        let (mut changed_us, mut before) = (self.now_us, None);
        loop {
            if self.mend_placement()? {
                (began_us, convergence_us_max) = (self.now_us, self.plan.convergence_us_max(self.lag()));
            }
            // No shard can move while the operator has yet to accept its loss.
            for wait in self.startups.iter_mut().filter_map(|startup| startup.consent.take()) {
                began_us += wait.end.saturating_sub(wait.start.max(began_us));
            }
            let waited_us = self.now_us - began_us;
            let is_changing =
                returns && (self.allow_next() || self.place_everywhere() || self.commit_all_regions());
            let waits_for_members = is_changing || !self.has_one_map();
            let is_done = !waits_for_members && self.requests.is_empty() && self.now_us >= carried_us;
            if is_done && self.all_agree() {
                // A removed node cannot be repaired.
                if !returns || is_checked || self.options.only_history || !self.check_damaged() {
                    break;
                }
                // A flipped bit that no node has read yet is a new fault, so the time starts again.
                (is_checked, began_us) = (true, self.now_us);
            }
            // A removed node repairs nobody. If only it has what a damaged replica lacks, it must
            // return.
            let progress = self.has_damaged_replica().then(|| self.progress());
            if progress.is_none() || progress != before {
                (changed_us, before) = (self.now_us, progress);
            }
            let is_stuck = self.now_us - changed_us > STUCK_US || waited_us > convergence_us_max / 2;
            if !returns && is_stuck && self.has_damaged_replica() {
                return Ok(());
            }
            if waited_us > convergence_us_max {
                if self.options.only_history {
                    break;
                }
                return Err(format!(
                    "nodes have not converged {} s after the last fault: {}",
                    waited_us / SECOND,
                    self.status()
                ));
            }
            // A recovery is a new fault, so the time starts again.
            if waited_us > RECOVER_US && self.recover_if_lost() {
                began_us = self.now_us;
                recoveries += 1;
            }
            if recoveries > RECOVERIES_MAX {
                return Err(format!("{recoveries} recoveries have not made one cluster: {}", self.status()));
            }
            // A replaced disk is a new fault as well, so the time starts again.
            if is_stuck && self.replace_unrepairable_disks()? {
                (began_us, convergence_us_max) = (self.now_us, self.plan.convergence_us_max(self.lag()));
            }
            self.run_until(self.now_us + LOOK_US)?;
        }
        if is_checked && self.machines.iter().any(|machine| machine.damage.is_in_cells(&machine.disk)) {
            return Err("a row is still damaged after all rows were checked".into());
        }
        self.count_convergence(self.now_us - began_us, convergence_us_max);
        Ok(())
    }

    fn count_convergence(&mut self, agreed_us: u64, convergence_us_max: u64) {
        let percent = agreed_us * 100 / convergence_us_max;
        self.figures.convergence_percent_max = self.figures.convergence_percent_max.max(percent);
        let figure = if self.plan.is_tiny {
            &mut self.figures.agreed_tiny_us_max
        } else {
            &mut self.figures.agreed_us_max
        };
        *figure = agreed_us.max(*figure);
        self.trace(|_| format!("converged after {} s", agreed_us as f64 / SECOND as f64));
    }

    fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        self.plan.ranges.shards()
    }

    /// Returns for each replica whether it is in service, and the number of its deltas.
    fn progress(&self) -> Vec<(bool, u64)> {
        let replicas = self
            .machines
            .iter()
            .flat_map(|machine| self.shards().filter_map(|shard| machine.node.replica(shard)));
        replicas.map(|replica| (replica.is_out_of_service(), replica.vector().deltas())).collect()
    }

    fn has_damaged_replica(&self) -> bool {
        (0..self.machines.len())
            .any(|at| self.shards().any(|shard| self.machines[at].is_out_of_service(shard)))
    }

    /// Returns the nodes that hold a shard. At the end the first node holds all.
    fn holders(&self, shard: ShardId) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(move |at| self.machines[*at].node.holds(shard))
    }

    /// Returns true if all replicas are in service and equal, and no node has work left.
    fn all_agree(&self) -> bool {
        let state = |at: usize, shard: ShardId| {
            let replica =
                self.machines[at].node.replica(shard).filter(|replica| !replica.is_out_of_service())?;
            let root = if self.options.only_history { 0 } else { replica.tree()?.root() };
            Some((replica.vector(), root))
        };
        let is_done = |machine: &Machine| machine.is_up && !machine.node.has_work() && !machine.is_asked();
        // A removed node gets no deltas. The members have all that it has, and it knows that.
        let (members, removed): (Vec<usize>, Vec<usize>) =
            (0..self.machines.len()).partition(|at| self.machines[*at].node.is_member());
        let equal = |shard: ShardId| {
            let (holders, former): (Vec<usize>, Vec<usize>) =
                members.iter().copied().partition(|at| self.machines[*at].node.holds(shard));
            let first = holders.first().and_then(|first| state(*first, shard));
            let is_known = |at: &usize| match (first, state(*at, shard)) {
                (Some((all, _)), Some((vector, _))) => all.includes(vector),
                _ => true,
            };
            first.is_some()
                && holders.iter().all(|at| state(*at, shard) == first)
                && former.iter().chain(&removed).all(is_known)
        };
        // Retained deltas may wait for others that a removed node does not get. Then it must
        // return.
        let may_stop = |at: &usize| {
            let Machine { node, disk, .. } = &self.machines[*at];
            node.freshness().unconfirmed == 0 || disk.rows(Space::Stage).next().is_some()
        };
        self.shards().all(equal) && self.machines.iter().all(is_done) && removed.iter().all(may_stop)
    }

    /// Returns the Merkle roots of the first node's replicas.
    fn roots_now(&self) -> Vec<Option<u128>> {
        let replica = |shard| {
            self.machines[0].node.replica(shard).and_then(|replica| replica.tree().map(|tree| tree.root()))
        };
        self.shards().map(replica).collect()
    }

    /// Describes the replicas that have not converged.
    fn status(&self) -> String {
        let mut lines = vec![format!("{:?}", self.plan)];
        for (at, machine) in self.machines.iter().enumerate() {
            for shard in self.shards().filter(|shard| machine.node.holds(*shard)) {
                let replica = machine.replica(shard);
                let behind = self.lacks(at, shard);
                let status = replica.status();
                let root = replica.tree().map(|tree| tree.root() as u16);
                if behind > 0 || replica.is_out_of_service() || root.is_none() || machine.node.has_work() {
                    let works = machine.node.has_work();
                    lines.push(format!(
                        "n{} {shard:?}: lacks {behind} deltas, {status:?}, root {root:?}, has work: {works}",
                        at + 1
                    ));
                }
            }
        }
        lines.join("\n")
    }

    /// Returns the number of deltas that one node lacks and another has applied.
    fn lacks(&self, at: usize, shard: ShardId) -> u64 {
        let vectors =
            || self.machines.iter().filter_map(|machine| machine.node.replica(shard)).map(Replica::vector);
        let own = self.machines[at].replica(shard).vector();
        let origins: BTreeSet<OriginId> =
            vectors().flat_map(|vector| vector.iter().map(|dot| dot.origin)).collect();
        let most = |origin| vectors().map(|vector| vector.at(origin)).max().unwrap_or(0);
        origins.into_iter().map(|origin| most(origin).saturating_sub(own.at(origin))).sum()
    }

    /// Returns the differences between the nodes.
    fn lag(&self) -> Lag {
        // In the end every data node holds every shard.
        let lacked = |at: usize| {
            let is_data = at < self.plan.data_nodes();
            let held = self.shards().filter(|shard| is_data || self.machines[at].node.holds(*shard));
            held.map(|shard| self.lacks(at, shard)).sum()
        };
        let rows = |at: usize| {
            let disk = &self.machines[at].disk;
            (disk.rows(Space::Head).count() + disk.rows(Space::Cell).count()) as u64
        };
        let log_rows = |at: usize| self.machines[at].disk.rows(Space::Log).count() as u64;
        let machines = || 0..self.machines.len();
        let config = &self.plan.config;
        let deltas = machines().map(lacked).max().unwrap_or(0);
        let longest = |at: usize| self.machines[at].disk.rows(Space::Log).map(|(_, delta)| delta.len()).max();
        let delta_bytes = machines().filter_map(longest).max().unwrap_or(0) as u64;
        Lag {
            deltas,
            bytes: deltas * delta_bytes,
            backlog_us: self.network.backlog_us(self.now_us),
            rows: machines().map(rows).max().unwrap_or(0),
            log_rows: machines().map(log_rows).max().unwrap_or(0),
            is_cut: self.figures.cut > 0 || config.repair_empty_min < Config::default().repair_empty_min,
        }
    }

    /// Makes nodes with an undetected damaged row check all rows. Returns true if there are any.
    fn check_damaged(&mut self) -> bool {
        let is_damaged = |at: &usize| self.machines[*at].damage.is_in_cells(&self.machines[*at].disk);
        let damaged: Vec<usize> = (0..self.machines.len()).filter(is_damaged).collect();
        for at in &damaged {
            for shard in self.shards() {
                self.enqueue(*at, Input::Check { shard });
            }
        }
        !damaged.is_empty()
    }

    /// Replaces the disks of damaged replicas that no peer can repair. Returns true if there are
    /// any.
    fn replace_unrepairable_disks(&mut self) -> Result<bool, String> {
        let before = self.figures.unrepairable;
        for at in 0..self.machines.len() {
            if self.shards().any(|shard| self.is_unrepairable(at, shard)) {
                self.figures.unrepairable += 1;
                self.replace_disk(at, Default::default(), Cause::Unrepairable)?;
                self.start(at);
            }
        }
        Ok(self.figures.unrepairable > before)
    }

    /// Returns true if only another disk helps a damaged replica: no replica in service has all the
    /// deltas that its log has lost, or the retained deltas are damaged too.
    fn is_unrepairable(&self, at: usize, shard: ShardId) -> bool {
        let replica = |at: usize| self.machines[at].replica(shard);
        let helps = |other: usize| {
            let holds = self.machines[other].node.holds(shard);
            let serves = other != at && holds && !replica(other).is_out_of_service();
            serves && replica(other).vector().includes(replica(at).low())
        };
        match replica(at).status() {
            ReplicaStatus::Ruined => true,
            ReplicaStatus::Quarantined => !(0..self.machines.len()).any(helps),
            _ => false,
        }
    }

    /// Checks that all replicas have equal rows in canonical form, and that their Merkle trees
    /// match the rows.
    fn compare_contents(&mut self) -> Result<(), String> {
        for shard in self.shards() {
            let mut first = None;
            for at in self.holders(shard) {
                let machine = &self.machines[at];
                let mut rows = Vec::new();
                let mut tree = meridian_core::store::merkle::Tree::default();
                let seed = self.plan.config.seed;
                let replica = machine.replica(shard);
                let scanned = replica.scan_content(
                    &machine.disk,
                    machine.node.origins(),
                    &mut |space, row: &[u8], content| {
                        rows.push((space, row.to_vec(), content.clone()));
                        tree.add(seed.leaf(space, row), seed.row(space, row, content));
                    },
                );
                scanned.map_err(|error| format!("n{}: {error}", at + 1))?;
                if replica.tree() != Some(&tree) {
                    return Err(format!("n{}: the Merkle tree of {shard:?} does not match its rows", at + 1));
                }
                if *first.get_or_insert_with(|| rows.clone()) != rows {
                    return Err(format!(
                        "n{}: {shard:?} at {:?} differs from the first node",
                        at + 1,
                        replica.vector().to_bytes()
                    ));
                }
            }
        }
        Ok(())
    }

    /// Reads every key on every node, and lists all keys.
    fn read_all(&mut self) -> Result<(), String> {
        self.history.facts.push((self.now_us, Fact::Quiet));
        let last_client = self.plan.clients;
        let last_requests: Vec<Drawn<Context>> = self.workload.last_requests().collect();
        for at in 0..self.plan.data_nodes() {
            for first in &last_requests {
                let mut next = Some(first.clone());
                while let Some(drawn) = next {
                    let op = self.record(last_client, at, &drawn);
                    let end = match &drawn.asked {
                        Asked::List(listing) => self.page(at, listing)?,
                        _ => self.read(at, &drawn)?,
                    };
                    // With `only_history`, damaged rows may be left.
                    if matches!(end, End::Fail { .. }) && !self.options.only_history {
                        return Err(format!(
                            "n{}: {:?} of {:?} ends with {end:?}",
                            at + 1,
                            drawn.asked,
                            drawn.key
                        ));
                    }
                    next = drawn.next_page(&end);
                    self.history.ops[op].ended = Some((self.now_us, end));
                }
            }
        }
        Ok(())
    }

    /// Reads a key on a node.
    fn read(&mut self, at: usize, drawn: &Drawn<Context>) -> Result<End, String> {
        let input = input(RequestId(0), drawn, &self.plan).expect("a read");
        Ok(end(drawn, &self.ask(at, input)?).0)
    }

    /// Sends a read to a node, and returns the reply.
    pub(super) fn ask(&mut self, at: usize, input: Input) -> Result<Reply, String> {
        self.machines[at].step(self.now_us, input)?;
        let turn = self.machines[at].end_turn(true).expect("the disk has space");
        let reply = turn.outputs.into_iter().find_map(|output| match output {
            Output::Reply { reply, .. } => Some(reply),
            _ => None,
        });
        reply.ok_or_else(|| "a read has no reply".into())
    }

    /// Returns the statistics of the run.
    pub(super) fn figures(&self) -> Figures {
        let is_open = |op: &&Op| matches!(op.ended, None | Some((_, End::Info { .. })));
        let mut excused = [0; Cause::COUNT];
        // A single node loses all its writes with its disk, which says nothing about replication.
        let is_replicated = self.plan.data_nodes() > 1;
        self.excused.values().for_each(|cause| excused[*cause as usize] += u64::from(is_replicated));
        Figures {
            open: self.history.ops.iter().filter(is_open).count() as u64,
            excused,
            acknowledged: if is_replicated { self.figures.acknowledged } else { 0 },
            messages: self.network.sent,
            dropped: self.network.dropped,
            trace: self.hasher.finish(),
            ..self.figures
        }
    }
}

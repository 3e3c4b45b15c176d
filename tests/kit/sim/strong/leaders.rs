//! The operator who names leaders, and the checker `leaders`. It works on the healthy cluster at
//! the end of a run:
//!
//! - The first entry comes to lead, and no write fails or waits for an election meanwhile.
//! - That holds for the leader's clients too while the first entry reaches no majority.
//! - A write survives its leader if any other voter has it, also a witness.
//! - With members in three regions, strong keys work without any one of them.

use crate::sim::Simulation;
use crate::sim::machine::{index_of, node_id};
use crate::sim::members::STEADY_MS;
use crate::sim::plan::{Plan, SECOND};
use meridian_core::cluster::coordinator::{ClusterCommand, LeaderEntry};
use meridian_core::node::Input;
use meridian_core::strong::StrongError;
use rand::RngExt;
use std::collections::BTreeSet;

/// Maximum time of a message with its syncs at which the checks apply. Beyond it an election takes
/// no longer than a handover.
const HOP_US_MAX: u64 = 60_000;
/// Maximum time of a write during a handover, beside its messages. An election takes over a second.
const HELD_US_MAX: u64 = 500_000;
/// Maximum time until the first entry leads: earlier handovers may have doubled its wait five
/// times.
const LEADS_US_MAX: u64 = 32 * STEADY_MS * 1_000 + 10 * SECOND;
/// Time in which nodes notice that a link is cut or healed, and elect a leader.
const NOTICE_US: u64 = 6 * SECOND;
/// Interval between the writes of each node.
const WRITE_US: u64 = 40_000;

impl Simulation {
    /// Names some leaders now and then.
    pub(super) fn name_leaders_at_times(&mut self) {
        let (rng, plan) = (&mut self.strong.rng, &self.plan);
        if rng.random_ratio(1, 150) {
            let count = rng.random_range(0..4);
            let entry = |_| match rng.random_range(0..plan.nodes) {
                at if rng.random_ratio(1, 4) => LeaderEntry::Region(format!("r{}", plan.region(at))),
                at => LeaderEntry::Node(node_id(at)),
            };
            let entries = (0..count).map(entry).collect();
            let at = rng.random_range(0..plan.nodes);
            self.name_leaders(at, entries);
        }
    }

    pub(super) fn check_leaders(&mut self) -> Result<(), String> {
        let map = self.machines[0].map();
        let is_whole = map.members.len() == self.plan.nodes && map.voters().count() >= 3;
        let is_quick = self.hop_us() <= HOP_US_MAX && self.plan.bytes_per_second > 1_000_000;
        if !(self.options.strong && map.store.is_some() && is_whole && is_quick && self.plan.data_nodes() > 1)
        {
            return Ok(());
        }
        self.settle_order(Vec::new())?;
        self.check_lost_region()?;
        // With tiny rounds, writes queue up without any handover.
        if self.strong.rng.random_bool(0.5) && !self.strong.plan.is_tiny {
            self.check_handover()
        } else {
            self.check_lagging_voter()
        }
    }

    fn check_handover(&mut self) -> Result<(), String> {
        let leader = self.leader()?;
        let data_nodes = self.plan.data_nodes();
        let first = (leader + self.strong.rng.random_range(1..data_nodes)) % data_nodes;
        let entries = vec![LeaderEntry::Node(node_id(first))];
        let voters = self.voters();
        if voters.len() == 5 && voters.contains(&first) {
            self.settle_order(vec![LeaderEntry::Node(node_id(leader))])?;
            let links = self.links_between(&[first], |other| other != leader);
            self.set_cut(&links, true)?;
            self.name_leaders(leader, entries.clone());
            let until_us = self.now_us + NOTICE_US;
            self.write_until(&[leader], |run| Ok(run.now_us > until_us))?;
            self.set_cut(&links, false)?;
        }
        self.name_leaders(leader, entries);
        let until_us = self.now_us + LEADS_US_MAX;
        self.write_until(&Vec::from_iter(0..self.plan.nodes), |run| {
            match run.machines[first].node.leads() {
                None if run.now_us > until_us => Err(format!("n{} is named, and does not lead", first + 1)),
                term => Ok(term.is_some()),
            }
        })?;
        self.figures.strong.handovers += u64::from(first != leader);
        Ok(())
    }

    /// Lets a write reach only a bare majority, with the witnesses. Then cuts the leader off.
    fn check_lagging_voter(&mut self) -> Result<(), String> {
        let leader = self.leader()?;
        let voters = self.voters();
        let lagging: Vec<usize> =
            voters.iter().copied().filter(|at| *at != leader).take(voters.len() / 2).collect();
        let links = self.links_between(&lagging, |_| true);
        self.set_cut(&links, true)?;
        self.check_writes(&[leader])?;
        let around_leader = self.links_between(&[leader], |_| true);
        around_leader.iter().for_each(|link| self.network.cut(*link));
        self.set_cut(&links, false)?;
        around_leader.iter().for_each(|link| self.network.heal(*link));
        self.check_outage(&[leader])
    }

    /// Cuts off one of the regions with the most voters.
    fn check_lost_region(&mut self) -> Result<(), String> {
        let map = self.machines[0].map();
        let eligible = map.members.values().filter(|member| member.is_eligible());
        if eligible.map(|member| &member.site.region).collect::<BTreeSet<_>>().len() < 3 {
            return Ok(());
        }
        let (voters, first) = (self.voters(), self.strong.rng.random_range(0..self.plan.regions));
        let regions = (0..self.plan.regions).map(|turn| (first + turn) % self.plan.regions);
        let count = |region: &usize| voters.iter().filter(|at| self.plan.region(**at) == *region).count();
        let region = regions.max_by_key(count).expect("there are regions");
        self.check_outage(&Vec::from_iter(self.nodes_in(region)))?;
        self.settle_order(Vec::new())
    }

    /// Cuts some nodes off. All others must write.
    fn check_outage(&mut self, lost: &[usize]) -> Result<(), String> {
        let links = self.links_between(lost, |other| !lost.contains(&other));
        self.set_cut(&links, true)?;
        self.check_writes(&Vec::from_iter((0..self.plan.nodes).filter(|at| !lost.contains(at))))?;
        self.figures.strong.outages += 1;
        self.set_cut(&links, false)
    }

    fn check_writes(&mut self, nodes: &[usize]) -> Result<(), String> {
        let sent: Vec<usize> = nodes.iter().map(|at| self.write_at(*at)).collect();
        self.wait_for_writes(&sent, NOTICE_US)
    }

    /// Writes at some nodes all the time. No write may fail, or wait for an election.
    fn write_until(
        &mut self,
        nodes: &[usize],
        is_done: impl Fn(&Self) -> Result<bool, String>,
    ) -> Result<(), String> {
        let mut sent = Vec::new();
        while !is_done(self)? {
            sent.extend(nodes.iter().map(|at| self.write_at(*at)));
            self.run_until(self.now_us + WRITE_US)?;
        }
        self.wait_for_writes(&sent, HELD_US_MAX + 16 * self.hop_us())
    }

    fn wait_for_writes(&mut self, sent: &[usize], us_max: u64) -> Result<(), String> {
        for index in sent {
            let began_us = self.strong.calls.all[*index].began_us;
            while self.strong.calls.all[*index].attempts[0].end.is_none() && self.now_us <= began_us + us_max
            {
                self.run_until(self.now_us + WRITE_US)?;
            }
            let attempt = &self.strong.calls.all[*index].attempts[0];
            let end = attempt.end.as_ref().filter(|end| end.at_us <= began_us + us_max);
            if !end.is_some_and(|end| matches!(end.answer.result, Ok(_) | Err(StrongError::Full))) {
                return Err(format!(
                    "a write at n{} fails, or takes over {us_max} us: {attempt:?}",
                    attempt.to.0 + 1
                ));
            }
        }
        Ok(())
    }

    /// Sets an order, and waits until the voters and the leader have not changed for a while.
    fn settle_order(&mut self, entries: Vec<LeaderEntry>) -> Result<(), String> {
        for _ in 0..10 {
            self.name_leaders(0, entries.clone());
            let before = (self.machines[0].map().epoch, self.leader());
            self.run_until(self.now_us + STEADY_MS * 1_000 + SECOND)?;
            if before == (self.machines[0].map().epoch, self.leader())
                && self.machines[0].map().leaders == entries
            {
                return Ok(());
            }
        }
        Err("the voters or the leader keep changing".into())
    }

    fn name_leaders(&mut self, at: usize, entries: Vec<LeaderEntry>) {
        let id = self.next_id();
        self.enqueue(at, Input::Command { id, command: ClusterCommand::Leaders(entries) });
    }

    /// Cuts or heals links, and waits until the nodes have noticed.
    fn set_cut(&mut self, links: &[(usize, usize)], is_cut: bool) -> Result<(), String> {
        for link in links {
            if is_cut {
                self.network.cut(*link);
            } else {
                self.network.heal(*link);
            }
            self.check_link_soon(link.0, link.1);
        }
        self.run_until(self.now_us + NOTICE_US)
    }

    /// Returns both directions of the links from some nodes to the others that are meant.
    fn links_between(&self, nodes: &[usize], is_meant: impl Fn(usize) -> bool) -> Vec<(usize, usize)> {
        let others = || (0..self.plan.nodes).filter(|other| is_meant(*other));
        let links = nodes.iter().flat_map(|at| others().flat_map(move |other| [(*at, other), (other, *at)]));
        links.filter(|(one, other)| one != other).collect()
    }

    fn leader(&self) -> Result<usize, String> {
        let leads = self.machines.iter().position(|machine| machine.node.leads().is_some());
        leads.ok_or_else(|| "no node leads".into())
    }

    /// Returns the voters. Witnesses come last.
    fn voters(&self) -> Vec<usize> {
        self.machines[0].map().voters().map(|(node, _)| index_of(node)).collect()
    }

    fn hop_us(&self) -> u64 {
        let Plan { delay_us, jitter_us, sync_us, .. } = self.plan;
        delay_us + jitter_us + 2 * sync_us
    }
}

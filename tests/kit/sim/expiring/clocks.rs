//! Wrong clocks, and the time by which a node's answers are judged.

use super::items::DAY_MS;
use crate::sim::Simulation;
use crate::sim::machine::{MachineClock, node_id};
use crate::sim::plan::FaultKind;
use rand::RngExt;

/// Minimum jump of a wrong clock. It is longer than every time to live.
const JUMP_MS: i64 = 2 * DAY_MS as i64;

/// Returns the time of a clock that is right.
pub(super) fn true_ms(now_us: u64) -> u64 {
    MachineClock::default().now(now_us).wall_ms
}

/// Returns the latest time that more than half of these clocks show or have passed.
fn reached_by_majority(mut clocks_ms: Vec<u64>) -> u64 {
    clocks_ms.sort_unstable();
    clocks_ms[(clocks_ms.len() - 1) / 2]
}

impl Simulation {
    /// Draws how far a clock is ahead after a jump. At most a minority of the data nodes is wrong
    /// by days.
    pub(in crate::sim) fn draw_clock_ms(&mut self, at: usize) -> i64 {
        let voters = || 0..self.plan.data_nodes();
        let wrong = voters().filter(|other| *other == at || self.is_wrong_by_days(*other)).count();
        let members = voters().filter(|other| self.machines[at].map().members.contains_key(&node_id(*other)));
        // While members are removed, the majority changes.
        let may_be_wrong = 2 * wrong < members.count() && !self.plan.has(FaultKind::Members);
        let ms: i64 = self.rng.faults.random_range(-5_000..5_000);
        // Two wrong clocks do not agree.
        let jump_ms = ms.signum() * (JUMP_MS + 60_000 * at as i64);
        // While clusters merge, if only into that of a gateway, one data node may be a majority.
        let lineage = self.machines[at].map().lineage;
        let has_formed = self.is_one_cluster() && self.machines.iter().all(|it| it.map().lineage == lineage);
        if may_be_wrong && self.rng.faults.random() && has_formed { jump_ms + ms } else { ms }
    }

    fn is_wrong_by_days(&self, at: usize) -> bool {
        self.machines[at].clock.ahead_ms.abs() >= JUMP_MS
    }

    /// Sets the clocks that are wrong by days. A node that has lost its disk may be alone in a new
    /// cluster, whose time is that of its own clock.
    pub(in crate::sim) fn set_wrong_clocks(&mut self) {
        for at in 0..self.machines.len() {
            if self.is_wrong_by_days(at) {
                self.machines[at].clock.ahead_ms = 0;
            }
        }
    }

    /// Returns the time of a node. Only a node without an agreed time may be wrong by days: any
    /// other is then judged by the true time.
    pub(super) fn time_ms(&self, at: usize) -> u64 {
        let machine = &self.machines[at];
        let now = machine.clock.now(self.now_us);
        let time_ms = machine.node.cluster_time(now).0;
        let must_be_right = machine.node.agreed_time(now).is_some();
        if must_be_right && !self.is_about_right(time_ms) { true_ms(self.now_us) } else { time_ms }
    }

    /// Returns the latest time by which a node may purge. Without an agreed time, that is the time
    /// that a majority of the clocks has reached, though their nodes may follow an older one.
    pub(super) fn purge_time_ms(&self, at: usize) -> u64 {
        let machine = &self.machines[at];
        if machine.node.agreed_time(machine.clock.now(self.now_us)).is_some() {
            return self.time_ms(at);
        }
        let data_nodes = &self.machines[..self.plan.data_nodes()];
        reached_by_majority(data_nodes.iter().map(|other| other.clock.now(self.now_us).wall_ms).collect())
    }

    /// True if a time is not wrong by days.
    pub(super) fn is_about_right(&self, time_ms: u64) -> bool {
        time_ms.abs_diff(true_ms(self.now_us)) < DAY_MS
    }
}

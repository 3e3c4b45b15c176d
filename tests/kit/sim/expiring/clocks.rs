//! Wrong clocks, and the time by which a node's answers are judged.

use super::items::DAY_MS;
use crate::sim::Simulation;
use crate::sim::machine::MachineClock;
use crate::sim::plan::FaultKind;
use rand::RngExt;

/// Minimum jump of a wrong clock. It is longer than every time to live.
const JUMP_MS: i64 = 2 * DAY_MS as i64;

/// Maximum error of an agreed time: most clocks are wrong by up to 5 s, and their reports are late.
pub(in crate::sim) const AGREED_ERROR_MS_MAX: u64 = 10_000;

/// Returns the time of a clock that is right.
pub(in crate::sim) fn true_ms(now_us: u64) -> u64 {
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
        // While members are removed, the majority changes.
        let may_be_wrong = 2 * wrong < self.plan.data_nodes() && !self.plan.has(FaultKind::Members);
        let ms: i64 = self.rng.faults.random_range(-5_000..5_000);
        // Two wrong clocks do not agree.
        let jump_ms = ms.signum() * (JUMP_MS + 60_000 * at as i64);
        if may_be_wrong && self.rng.faults.random() { jump_ms + ms } else { ms }
    }

    fn is_wrong_by_days(&self, at: usize) -> bool {
        self.machines[at].clock.ahead_ms.abs() >= JUMP_MS
    }

    /// Returns the time of a node. It may be wrong by days only until the clocks of several data
    /// nodes have agreed: after that, the node is judged by the true time.
    pub(super) fn time_ms(&self, at: usize) -> u64 {
        let machine = &self.machines[at];
        let now = machine.clock.now(self.now_us);
        let time_ms = machine.node.cluster_time(now).0;
        let must_be_right = machine.node.agreed_time(now).is_some() && machine.map().data_nodes().count() > 1;
        let is_right = time_ms.abs_diff(true_ms(self.now_us)) <= AGREED_ERROR_MS_MAX;
        if must_be_right && !is_right { true_ms(self.now_us) } else { time_ms }
    }

    /// Returns the time for a node's stamps: its own clock, unless that is wrong by days.
    pub(in crate::sim) fn stamp_ms(&self, at: usize) -> u64 {
        let wall_ms = self.machines[at].clock.now(self.now_us).wall_ms;
        let has_peers = self.machines[at].map().data_nodes().count() > 1;
        if self.is_wrong_by_days(at) && has_peers { self.time_ms(at) } else { wall_ms }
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
    pub(in crate::sim) fn is_about_right(&self, time_ms: u64) -> bool {
        time_ms.abs_diff(true_ms(self.now_us)) < DAY_MS
    }
}

//! The work that is due as time passes, in its order.

use super::{Node, Step};
use crate::base::expiry::WRONG_MS;
use crate::store::storage::StorageError;

impl Node {
    /// Does everything that is due.
    pub(super) fn tick(&mut self, step: Step<'_>) -> Result<(), StorageError> {
        let now = step.now;
        let time = self.cluster_time(now);
        // A wrong clock may have left times in the future.
        if self.agreed_time(now).is_some() {
            self.clock.correct(self.cluster_clock.wall_ms(now), WRONG_MS);
            self.cluster_clock.store(now, self.versions.own(), &mut self.turn.batch);
            self.key_window.correct(now, time, &mut self.turn);
            let wrong_ms = self.key_window.latest_ms(time) + WRONG_MS;
            self.strong.iter_mut().for_each(|strong| strong.correct_cut(time, wrong_ms));
        }
        if self.cluster_clock.confirmed_time(now).is_some() {
            self.membership.correct_times(time);
        }
        self.decide_with(step, |coordinator| {
            coordinator.set_time(time);
            coordinator.tick(now.mono_ms);
        })?;
        self.tell_strong(step, |strong, _| strong.tick(now.mono_ms))?;
        self.versions.tick(self.membership.map(), now.mono_ms);
        if let Some(leader) = self.membership.coordinator().filter(|own| own.leads().is_some()) {
            self.versions.lead(leader.map(), self.key_window.latest_ms(self.cluster_time(now)));
        }
        self.poll_due(now)?;
        self.settling.review(self.shards.ranges(), &self.membership);
        self.settling.advance(now.mono_ms, &self.membership, &self.polls);
        self.demands.forget_old(now.mono_ms);
        self.early_polls.forget_old(now);
        self.waits_due(now);
        for shard in self.homes.committed() {
            self.apply_round(step, shard)?;
        }
        self.advance_homes(true);
        self.catch_up.forget_caught_up(&self.shards, &self.membership);
        self.pull_due(now);
        self.repairs_due(step)?;
        self.news.find_due(&self.shards, time);
        self.scrub_due(now);
        self.erase_due(step)?;
        self.readiness_due(now.mono_ms);
        Ok(())
    }
}

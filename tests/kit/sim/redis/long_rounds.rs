//! Scripts that take seconds: the home does nothing else meanwhile, and its shell repeats the
//! request for promises.

use super::super::machine::index_of;
use super::super::plan::{FaultKind, SECOND};
use super::Simulation;
use super::homes::Client;
use meridian_core::node::{LONG_ROUND_MS, Now, RoundStart};
use rand::RngExt;

/// A round that has begun. Its script runs at its end, so that no checker sees the writes before.
pub(super) struct LongRound {
    client: Client,
    began: Now,
    reminded_us: u64,
}

impl Simulation {
    /// Begins the long round that a client has asked for in the turn that has just ended.
    pub(in super::super) fn begin_long_round(&mut self, at: usize) {
        let Some(home) = self.redis.homes.wants_long_round.take().filter(|home| home.0 == at) else { return };
        let (shard, client) = (self.queue_shard(), Client { at, home, era: self.era(at, true) });
        let machine = &mut self.machines[at];
        let began = machine.clock.now(self.now_us);
        if machine.node.begin_round(began, shard) == RoundStart::Begun && machine.node.round_draft().is_some()
        {
            // Now and then the whole process is paused as well, and reminds nobody.
            let is_paused = self.rng.redis.random_ratio(1, 3);
            let us = self.rng.redis.random_range(SECOND / 2..6 * SECOND) + u64::from(is_paused) * 2 * SECOND;
            machine.paused_until_us = self.now_us + us;
            let reminded_us = if is_paused { machine.paused_until_us } else { self.now_us };
            self.redis.homes.long_rounds.insert((at, machine.run), LongRound { client, began, reminded_us });
            // Its connections may end meanwhile, so that it does not hear of a successor at once.
            if is_paused && self.plan.has(FaultKind::Partition) && !self.is_ending {
                let others = (0..self.machines.len()).filter(|other| *other != at);
                self.cut_links(others.flat_map(|other| [(at, other), (other, at)]).collect(), us + SECOND);
            }
            self.trace(|_| format!("n{} begins a long round", at + 1));
        }
    }

    /// Repeats the request of a home that is in a long round, if that is due.
    pub(in super::super) fn remind_holders(&mut self, at: usize) {
        let machine = &self.machines[at];
        if let Some(round) = self.redis.homes.long_rounds.get_mut(&(at, machine.run))
            && let Some(draft) = machine.node.round_draft().filter(|_| machine.is_up)
            && self.now_us >= round.reminded_us + LONG_ROUND_MS * 1_000
        {
            round.reminded_us = self.now_us;
            for (to, message) in draft.reminder.clone().messages() {
                self.send(at, index_of(to), &message);
            }
        }
    }

    /// Ends the long round of a node, if it has one. A turn begins with this.
    pub(in super::super) fn end_long_round(&mut self, at: usize) -> Result<(), String> {
        let Some(round) = self.redis.homes.long_rounds.remove(&(at, self.machines[at].run)) else {
            return Ok(());
        };
        self.figures.queue_long_rounds += 1;
        self.redis.homes.round_time = Some(round.began);
        let ran = self.run_round(round.client);
        self.redis.homes.round_time = None;
        self.redis.homes.waiting_readers.insert(at);
        ran
    }
}

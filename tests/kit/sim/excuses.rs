//! The shares of the cases that the checkers excuse, and their caps. `docs/promises.md` has a
//! sentence for each excuse. A cap keeps it from hiding a fault that strikes more often.

use super::damage::Cause;
use super::figures::Figures;
use std::fmt;

/// Minimum number of runs whose shares are judged. In fewer, a single lost disk decides them.
const RUNS_MIN: u64 = 10;

/// The cases of one kind.
#[derive(Clone, Copy, Debug)]
pub struct ExcusedShare {
    what: &'static str,
    excused: u64,
    all: u64,
    percent_max: f64,
}

impl ExcusedShare {
    fn percent(self) -> f64 {
        100.0 * self.excused as f64 / self.all as f64
    }

    /// True if the share is above its cap by more than chance explains. Cases come in bunches,
    /// because one lost disk takes many writes, so the margin shrinks with the number of runs.
    fn is_excessive(self, runs: u64) -> bool {
        runs >= RUNS_MIN && self.percent() > self.percent_max * (1.0 + 3.0 / (runs as f64).sqrt())
    }
}

impl fmt::Display for ExcusedShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExcusedShare { what, excused, all, .. } = self;
        write!(f, "excused: {excused} of {all} {what} ({:.3} %)", self.percent())
    }
}

impl Figures {
    /// Returns the shares of the kinds of which the runs had a case.
    pub fn excused_shares(&self) -> impl Iterator<Item = ExcusedShare> {
        let lost = |cause: Cause| self.excused[cause as usize];
        let expiring = self.judged.iter().fold((0, 0), |sum, it| (sum.0 + it.excused, sum.1 + it.reads));
        let shares = [
            ("writes: lost with the only disk that had them", lost(Cause::Replaced), self.acknowledged, 45.0),
            (
                "writes: in a shard that no peer could repair",
                lost(Cause::Unrepairable),
                self.acknowledged,
                2.0,
            ),
            ("writes: in a damaged log", lost(Cause::Unread), self.acknowledged, 1.0),
            ("writes: late increments of removed nodes", lost(Cause::Outside), self.acknowledged, 0.5),
            ("pinned writes: lost with their only disk", self.pinned_excused, self.pinned_writes, 20.0),
            ("reads at quorum: after two removals", self.level_reads_excused, self.level_reads, 0.1),
            ("reads of expiring keys: after a late write", expiring.0, expiring.1, 40.0),
            ("carts: edited before the switch", self.carts_excused, self.carts, 25.0),
            ("bounded counters: after a lost sale or a removal", self.stocks_excused, self.stocks, 25.0),
            ("strong stores: recovered from damage", self.stores_excused, self.stores, 10.0),
            (
                "reads of Redis keys: with a part of a command",
                self.redis_reads_excused,
                self.redis_reads,
                12.0,
            ),
            (
                "losses in a queue database: too soon after another",
                self.queue_losses_excused,
                self.queue_losses,
                80.0,
            ),
            ("its answers: under way at such a loss", self.queue_answers_excused, self.queue_answers, 0.5),
            ("its locks: after the jump of a clock", self.queue_locks_excused, self.queue_locks, 40.0),
        ];
        let share = |(what, excused, all, percent_max)| ExcusedShare { what, excused, all, percent_max };
        shares.into_iter().map(share).filter(|share| share.all > 0)
    }

    /// Checks that no share is above its cap.
    ///
    /// # Errors
    /// Names the first one that is.
    pub fn check_excuses(&self) -> Result<(), String> {
        let excessive = self.excused_shares().find(|share| share.is_excessive(self.runs));
        excessive.map_or(Ok(()), |share| Err(format!("{share}, but the cap is {} %", share.percent_max)))
    }
}

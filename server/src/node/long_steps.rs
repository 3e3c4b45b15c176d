//! The commands that hold the driver up: other threads act for it meanwhile, and report them.

use super::clock;
use super::outbox::Outbox;
use super::stalls::Stalls;
use crate::metrics::Metrics;
use meridian_core::node::{HomeReminder, LONG_ROUND_MS};
use meridian_redis::heavy::HeavyUnit;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Time after which a round no longer keeps the role of a home, in milliseconds. No script may take
/// as long, so the driver probably hangs.
const ROUND_MS_MAX: u64 = 90_000;
/// Minimum time between two lines about limits in the log, in milliseconds.
const LOG_INTERVAL_MS: u64 = 1_000;

/// The state that the driver shares with those threads.
#[derive(Default)]
pub(crate) struct LongSteps {
    round: Mutex<Option<RunningRound>>,
    /// The times at which a limit was last reached and logged, in milliseconds; 0 if never.
    limited_ms: AtomicU64,
    logged_ms: AtomicU64,
}

/// A round that the driver is making.
struct RunningRound {
    reminder: HomeReminder,
    began_ms: u64,
    reminded_ms: u64,
}

impl LongSteps {
    /// Takes note that a round begins, or with `None` that it has ended.
    pub(super) fn set_round(&self, reminder: Option<HomeReminder>, now_ms: u64) {
        *self.round() =
            reminder.map(|reminder| RunningRound { reminder, began_ms: now_ms, reminded_ms: now_ms });
    }

    /// Repeats the request of a home whose round is long, unless its disk is the cause.
    pub(crate) fn remind(&self, outbox: &Outbox, stalls: &Stalls) {
        let now_ms = clock::mono_ms();
        // The lock keeps these messages before those of the driver, which may give the promises
        // back.
        if let Some(round) = self.round().as_mut()
            && (round.reminded_ms + LONG_ROUND_MS..round.began_ms + ROUND_MS_MAX).contains(&now_ms)
            && !stalls.is_stalled()
        {
            round.reminded_ms = now_ms;
            outbox.send(round.reminder.messages());
        }
    }

    /// Logs and counts a unit that has just become durable, unless it was quick.
    pub(crate) fn report(&self, unit: HeavyUnit, metrics: &Metrics) {
        let Some(took) = unit.notable_time(Instant::now()) else { return };
        let HeavyUnit { command, database, key, limit, .. } = unit;
        let (took_ms, now_ms) = (took.as_millis() as u64, clock::mono_ms());
        let Some(limit) = limit else {
            metrics.redis_long_commands.increment(1);
            return tracing::warn!(
                command,
                database,
                key,
                took_ms,
                "a Redis command has held up all other writes"
            );
        };
        metrics.redis_limits_reached.increment(1);
        self.limited_ms.store(now_ms, Ordering::Relaxed);
        let next = |last_ms| (last_ms == 0 || now_ms >= last_ms + LOG_INTERVAL_MS).then_some(now_ms);
        if self.logged_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok() {
            tracing::warn!(command, database, key, took_ms, limit, "a Redis command was undone at a limit");
        }
    }

    /// Returns the time since a unit was last undone at a limit, in seconds.
    pub(crate) fn limited_s_ago(&self) -> Option<u64> {
        let limited_ms = self.limited_ms.load(Ordering::Relaxed);
        (limited_ms > 0).then(|| clock::mono_ms().saturating_sub(limited_ms) / 1_000)
    }

    fn round(&self) -> MutexGuard<'_, Option<RunningRound>> {
        self.round.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! The health of the endpoints, and the order in which they are tried.
//!
//! - Healthy endpoints come first, in the order in which the user named them. Failed ones come
//!   last.
//! - A failed endpoint is paused. The pause doubles with each failure. After it, a probe in the
//!   background checks if the endpoint is ready again.
//! - A call with a short timeout says little about an endpoint. Such waiting times add up until the
//!   endpoint answers, so that short calls also leave an endpoint that hangs.
//! - A refusal says little too, because it may concern only one key. It makes a probe due, and the
//!   probe decides.
//! - If the load is spread, the healthy endpoints in the region of the first one take turns.
//! - This module reads no clock: callers pass the time.

use std::time::{Duration, Instant};

/// The pause after the first failure.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// The health of one endpoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    /// Number of consecutive failures.
    pub(crate) failures: u32,
    /// End of the pause; `None` if the endpoint is healthy.
    paused_until: Option<Instant>,
    /// End of the running probe's time. A probe that has not reported by then is lost.
    probed_until: Option<Instant>,
    /// Total time of attempts without an answer since the last answer or failure.
    waited: Duration,
    /// The time before which waiting does not count: it has counted, or an answer has followed it.
    waited_until: Option<Instant>,
    /// True if a probe is due although the endpoint has not failed.
    is_in_question: bool,
    /// The time until which further refusals cause no probe.
    trusted_until: Option<Instant>,
    /// The region that the last probe has named.
    region: Option<String>,
}

impl Health {
    /// True if the endpoint has not failed since its last answer.
    pub(crate) fn is_healthy(&self) -> bool {
        self.paused_until.is_none()
    }
}

/// The health of all endpoints, by their index in the user's list.
#[derive(Debug)]
pub(crate) struct Table(Vec<Health>);

impl Table {
    /// Creates a table of healthy endpoints.
    pub(crate) fn new(endpoints: usize) -> Table {
        Table(vec![Health::default(); endpoints])
    }

    /// Returns the health of each endpoint.
    pub(crate) fn all(&self) -> &[Health] {
        &self.0
    }

    /// Returns the order in which to try the endpoints: healthy ones as the user named them, then
    /// failed ones by the end of their pause.
    pub(crate) fn order(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.0.len()).collect();
        order.sort_by_key(|index| self.0[*index].paused_until);
        order
    }

    /// Like [`Table::order`], with another endpoint of the nearest region first in each turn.
    pub(crate) fn spread_order(&self, turn: usize) -> Vec<usize> {
        let mut order = self.order();
        let Some(region) = &self.0[order[0]].region else { return order };
        let is_near =
            |index: usize| self.0[index].is_healthy() && self.0[index].region.as_ref() == Some(region);
        order.sort_by_key(|index| !is_near(*index));
        let near = order.iter().filter(|index| is_near(**index)).count();
        order[..near].rotate_left(turn % near.max(1));
        order
    }

    /// Makes a probe of each endpoint due, which tells its region.
    pub(crate) fn ask_for_regions(&mut self) {
        for health in &mut self.0 {
            health.is_in_question = true;
        }
    }

    /// Records the region of an endpoint.
    pub(crate) fn set_region(&mut self, index: usize, region: String) {
        self.0[index].region = Some(region);
    }

    /// Records an answer.
    pub(crate) fn succeeded(&mut self, index: usize, now: Instant) {
        let health = &mut self.0[index];
        health.failures = 0;
        health.paused_until = None;
        health.probed_until = None;
        health.waited = Duration::ZERO;
        health.waited_until = Some(now);
    }

    /// Records a refusal whose cause may be the endpoint or the request.
    pub(crate) fn refused(&mut self, index: usize, now: Instant) {
        let health = &mut self.0[index];
        health.waited = Duration::ZERO;
        health.waited_until = Some(now);
        if health.is_healthy() && health.trusted_until.is_none_or(|until| until <= now) {
            health.is_in_question = true;
            health.trusted_until = Some(now + PAUSE_MIN);
        }
    }

    /// Records a failure: the endpoint was unreachable, did not answer, or is not ready.
    ///
    /// `spread` from 0 to 1 shortens the pause by up to a quarter, so that clients do not return at
    /// the same moment.
    pub(crate) fn failed(&mut self, index: usize, now: Instant, spread: f64) {
        let health = &mut self.0[index];
        let pause = PAUSE_MIN.saturating_mul(1 << health.failures.min(10)).min(PAUSE_MAX);
        // Concurrent requests fail together. That is one failure.
        if health.paused_until.is_none_or(|until| until <= now) {
            health.failures = health.failures.saturating_add(1);
            health.paused_until = Some(now + pause.mul_f64(1.0 - spread / 4.0));
        }
        health.probed_until = None;
        health.waited = Duration::ZERO;
        health.waited_until = None;
    }

    /// Records an attempt that its caller ended without an answer. Once such attempts have waited
    /// for `wait_max` in total, the endpoint has failed. Time that overlaps counts once, and time
    /// before the last answer does not count.
    pub(crate) fn timed_out(
        &mut self,
        index: usize,
        (began, now): (Instant, Instant),
        wait_max: Duration,
        spread: f64,
    ) {
        let health = &mut self.0[index];
        let since = health.waited_until.map_or(began, |until| until.max(began));
        health.waited += now.saturating_duration_since(since);
        health.waited_until = Some(now);
        if health.waited >= wait_max {
            self.failed(index, now, spread);
        }
    }

    /// Returns an endpoint that is in question or whose pause is over, and that has no running
    /// probe. The caller must probe it within `time` and record the result.
    pub(crate) fn next_probe(&mut self, now: Instant, time: Duration) -> Option<usize> {
        let is_due = |health: &Health| {
            health.paused_until.map_or(health.is_in_question, |until| until <= now)
                && health.probed_until.is_none_or(|until| until <= now)
        };
        let index = self.0.iter().position(is_due)?;
        self.0[index].probed_until = Some(now + time);
        self.0[index].is_in_question = false;
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn healthy_endpoints_come_first_in_the_order_given() {
        let mut table = Table::new(4);
        let now = Instant::now();
        assert_eq!(table.order(), [0, 1, 2, 3]);
        table.failed(2, now, 0.0);
        table.failed(0, now + MS, 0.0);
        assert_eq!(table.order(), [1, 3, 2, 0]);
        table.succeeded(0, now);
        assert_eq!(table.order(), [0, 1, 3, 2]);
    }

    #[test]
    fn the_pause_doubles_with_each_failure_and_ends_with_one_probe() {
        let mut table = Table::new(2);
        let mut now = Instant::now();
        for pause in [200, 400, 800, 1600, 3200, 6400, 12800, 20000, 20000] {
            table.failed(1, now, 0.0);
            // Concurrent failures count once.
            table.failed(1, now, 0.0);
            assert_eq!(table.next_probe(now + (pause - 1) * MS, MS), None);
            now += pause * MS;
            assert_eq!((table.next_probe(now, MS), table.next_probe(now, MS)), (Some(1), None));
            assert_eq!(table.order(), [0, 1], "only an answer makes it healthy");
        }
        table.succeeded(1, now);
        table.failed(1, now, 0.0);
        assert_eq!(table.next_probe(now + 200 * MS, MS), Some(1), "an answer resets the pause");
    }

    #[test]
    fn a_lost_probe_is_repeated() {
        let mut table = Table::new(1);
        let now = Instant::now();
        table.failed(0, now, 0.0);
        let now = now + 200 * MS;
        assert_eq!(
            (table.next_probe(now, 50 * MS), table.next_probe(now + 49 * MS, 50 * MS)),
            (Some(0), None)
        );
        assert_eq!(table.next_probe(now + 50 * MS, 50 * MS), Some(0));
    }

    #[test]
    fn waiting_times_add_up_until_there_is_an_answer() {
        let mut table = Table::new(1);
        let begin = Instant::now();
        let at = |ms: u32| begin + ms * MS;
        let wait = |table: &mut Table, from, to| table.timed_out(0, (at(from), at(to)), 100 * MS, 0.0);
        wait(&mut table, 0, 60);
        // Overlapping time counts once, and time without an attempt does not count.
        wait(&mut table, 20, 80);
        wait(&mut table, 500, 510);
        assert!(table.all()[0].is_healthy());
        wait(&mut table, 600, 610);
        assert!(!table.all()[0].is_healthy());

        table.succeeded(0, at(700));
        wait(&mut table, 700, 790);
        table.succeeded(0, at(800));
        wait(&mut table, 800, 890);
        assert!(table.all()[0].is_healthy(), "an answer resets the waiting time");
        wait(&mut table, 900, 1000);
        assert_eq!(table.all()[0].failures, 1);

        table.succeeded(0, at(1_990));
        wait(&mut table, 1_000, 2_000);
        assert!(table.all()[0].is_healthy(), "an endpoint that answers other calls is not silent");
    }

    #[test]
    fn many_refusals_cause_one_probe_and_no_pause() {
        let mut table = Table::new(2);
        let now = Instant::now();
        for (ms, probed) in [(0, Some(0)), (199, None), (200, Some(0))] {
            table.refused(0, now + ms * MS);
            assert_eq!((table.next_probe(now + ms * MS, MS), table.order()), (probed, vec![0, 1]));
        }
    }

    #[test]
    fn pauses_are_spread() {
        let mut table = Table::new(1);
        let now = Instant::now();
        table.failed(0, now, 0.8);
        assert_eq!(
            (table.next_probe(now + 159 * MS, MS), table.next_probe(now + 161 * MS, MS)),
            (None, Some(0))
        );
    }
}

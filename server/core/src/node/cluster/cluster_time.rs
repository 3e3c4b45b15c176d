//! Cluster time: the time on which a majority of the data nodes' clocks agree. It decides when keys
//! expire.
//!
//! - Each reported clock is remembered as its lead over this node's monotonic clock, which carries
//!   the time on between reports, and while no majority agrees.
//! - The cluster time does not go back by less than [`AGREEMENT_MS`], so that an expired key does
//!   not appear again.
//! - Until a majority has agreed, a node follows its own clock, but not to before the last
//!   confirmed time on its disk. A machine can start with a clock that is far behind, and each key
//!   that it gave a time to live would have expired already for the other nodes.
//! - The time is *confirmed* if that majority has more than one clock. Only then may it raise a
//!   stored limit, or overrule the node's own wall clock.

use super::membership::Membership;
use crate::base::expiry::{ClusterTime, WRONG_MS};
use crate::base::id::NodeId;
use crate::base::planted::{Bug, Planted};
use crate::base::version::Version;
use crate::node::{Node, Now, Role};
use crate::store::rows;
use crate::store::storage::Batch;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Maximum difference between clocks that agree, in milliseconds. Only clocks that agree decide
/// when keys expire.
pub(crate) const AGREEMENT_MS: i64 = 2_000;

/// Time after which the confirmed time is stored again, in milliseconds.
const STORE_MS: u64 = 10_000;

/// The clocks of the members, and the time on which they agree.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterClock {
    /// Lead of each peer's wall clock over this node's monotonic clock, in milliseconds.
    leads: BTreeMap<NodeId, i64>,
    /// Lead of the cluster time over this node's monotonic clock, in milliseconds.
    lead_ms: i64,
    /// The source of the time; `None` before the first step.
    source: Option<TimeSource>,
    /// Monotonic time at which the cluster time last jumped or changed its source, in milliseconds.
    steady_since_ms: u64,
    /// The confirmed time that the disk has.
    stored: Option<ClusterTime>,
    /// Lead of the time that the disk had at the start, in milliseconds, until a time is agreed.
    resumed_lead_ms: Option<i64>,
    planted: Planted,
}

/// The clocks that a node follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeSource {
    /// The clock of the only data node, or its own because it knows no other node.
    Single,
    /// Its own, or the stored time if that is later, because no majority has agreed yet.
    Own,
    /// Those of a majority of several data nodes.
    Majority,
}

impl ClusterClock {
    pub(crate) fn new(stored: Option<ClusterTime>, planted: Planted) -> ClusterClock {
        ClusterClock { stored, planted, ..ClusterClock::default() }
    }

    /// Returns the time by which this node reads and writes.
    pub(crate) fn time(&self, now: Now) -> ClusterTime {
        if self.source.is_none() || self.planted.has(Bug::OwnClock) {
            return ClusterTime(now.wall_ms);
        }
        ClusterTime(now.mono_ms.saturating_add_signed(self.lead_ms))
    }

    /// Returns the cluster time; `None` until a majority of the data nodes has agreed on it.
    pub(crate) fn agreed_time(&self, now: Now) -> Option<ClusterTime> {
        let is_agreed = matches!(self.source, Some(TimeSource::Single | TimeSource::Majority));
        is_agreed.then(|| self.time(now))
    }

    /// Returns the cluster time; `None` until the clocks of several data nodes have agreed on it.
    pub(crate) fn confirmed_time(&self, now: Now) -> Option<ClusterTime> {
        (self.source == Some(TimeSource::Majority)).then(|| self.time(now))
    }

    /// True if the time rests on a single clock, which this node has not seen run evenly for a span
    /// in milliseconds.
    pub(crate) fn is_unproven(&self, now: Now, span_ms: u64) -> bool {
        self.source == Some(TimeSource::Single) && now.mono_ms.saturating_sub(self.steady_since_ms) < span_ms
    }

    /// Returns the time for stamps: the wall time, or the cluster time if that clock is wrong.
    pub(crate) fn wall_ms(&self, now: Now) -> u64 {
        let time = self.time(now);
        // The clock of a single data node proves no other clock wrong.
        let is_wrong = self.source != Some(TimeSource::Single) && time.0.abs_diff(now.wall_ms) > WRONG_MS;
        if is_wrong { time.0 } else { now.wall_ms }
    }

    /// Stores the confirmed time for the next start, when that is due. A single data node deletes
    /// it, because nothing would correct it.
    pub(crate) fn store(&mut self, now: Now, version: Version, batch: &mut Batch) {
        assert!(self.agreed_time(now).is_some(), "the stored time is replaced without an agreed one");
        // The previous release does not know the row.
        let time = self.confirmed_time(now).filter(|_| version.has_format(11));
        let is_due = match (time, self.stored) {
            (Some(time), Some(stored)) => time.0.abs_diff(stored.0) >= STORE_MS,
            _ => time != self.stored,
        };
        if is_due {
            self.stored = time;
            rows::put_time(batch, time);
            batch.keep();
        }
    }

    /// Returns the time of a peer's clock; `None` until it has reported.
    pub(crate) fn time_of(&self, now: Now, peer: NodeId) -> Option<ClusterTime> {
        Some(ClusterTime(now.mono_ms.saturating_add_signed(*self.leads.get(&peer)?)))
    }

    /// Takes note of a peer's wall clock. This node asked at the monotonic time `asked_ms`.
    pub(crate) fn hear(
        &mut self,
        now: Now,
        peer: NodeId,
        wall_ms: u64,
        asked_ms: u64,
        membership: &Membership,
    ) {
        // After a long pause of this node, the clocks in the waiting reports would all agree.
        let round_trip_ms = now.mono_ms.saturating_sub(asked_ms);
        if round_trip_ms > WRONG_MS / 2 {
            return;
        }
        let lead_ms = heard_lead(self.leads.get(&peer).copied(), lead(now, wall_ms), round_trip_ms);
        self.leads.insert(peer, lead_ms);
        self.agree(now, membership);
    }

    /// Updates the cluster time.
    pub(crate) fn agree(&mut self, now: Now, membership: &Membership) {
        let (source, lead_ms) = (self.source, self.lead_ms);
        if source.is_none() {
            self.resumed_lead_ms = self.stored.map(|time| lead(now, time.0));
        }
        self.follow_most(now, membership);
        if self.source != Some(TimeSource::Own) {
            self.resumed_lead_ms = None;
        }
        if self.source != source || self.lead_ms.abs_diff(lead_ms) > WRONG_MS {
            self.steady_since_ms = now.mono_ms;
        }
    }

    /// Follows the most clocks that agree.
    fn follow_most(&mut self, now: Now, membership: &Membership) {
        let own = lead(now, now.wall_ms);
        let has_peers = membership.connected().next().is_some();
        let members = membership.members();
        if members.is_none_or(|members| members.others.is_empty() && !has_peers) {
            return self.follow(TimeSource::Single, own);
        }
        // A new node does not know the members yet.
        let majority = members.filter(|members| !members.others.is_empty()).and_then(|_| {
            let votes = membership.data_nodes().map(|peer| self.leads.get(&peer).copied());
            let votes = votes.chain((membership.role() == Role::Data).then_some(Some(own)));
            let clocks = votes.clone().count();
            Some((agreed(votes.flatten().collect(), clocks)?, clocks))
        });
        match majority {
            Some((lead_ms, 1)) => self.follow(TimeSource::Single, lead_ms),
            Some((lead_ms, _)) => self.follow(TimeSource::Majority, lead_ms),
            None if self.source == Some(TimeSource::Majority) => {}
            None => self.follow(TimeSource::Own, own.max(self.resumed_lead_ms.unwrap_or(own))),
        }
    }

    /// Takes over the time of a source.
    fn follow(&mut self, source: TimeSource, lead_ms: i64) {
        let leaves_majority = self.source == Some(TimeSource::Majority) && source == TimeSource::Own;
        assert!(!leaves_majority, "a node with peers returns from the agreed time to its own clock");
        let is_new = lead_ms > self.lead_ms || self.lead_ms.saturating_sub(lead_ms) > AGREEMENT_MS;
        if self.source.replace(source) != Some(source) || is_new {
            self.lead_ms = lead_ms;
        }
        let ahead_ms = self.lead_ms.saturating_sub(lead_ms);
        assert!((0..=AGREEMENT_MS).contains(&ahead_ms), "the time is {ahead_ms} ms ahead of its source");
    }
}

/// Returns the lead of a peer's clock after a report that shows `least_ms`. The peer has read its
/// clock at some time during the round trip, so a late report is no sign that it has gone back.
fn heard_lead(known_ms: Option<i64>, least_ms: i64, round_trip_ms: u64) -> i64 {
    known_ms.unwrap_or(least_ms).clamp(least_ms, least_ms.saturating_add_unsigned(round_trip_ms))
}

/// Returns the time on which a majority of `members` clocks agree.
fn agreed(mut leads: Vec<i64>, members: usize) -> Option<i64> {
    leads.sort_unstable();
    let majority = members / 2 + 1;
    let agreeing = leads.windows(majority).find(|some| some[majority - 1] - some[0] <= AGREEMENT_MS)?;
    Some(agreeing[majority / 2])
}

impl Node {
    /// Returns the time by which this node reads and writes.
    pub fn cluster_time(&self, now: Now) -> ClusterTime {
        self.cluster_clock.time(now)
    }

    /// Returns the cluster time; `None` until a majority of the data nodes has agreed on it.
    pub fn agreed_time(&self, now: Now) -> Option<ClusterTime> {
        self.cluster_clock.agreed_time(now)
    }

    /// Returns the lead of the cluster time over this node's monotonic clock, in milliseconds. It
    /// is valid after a step, or after [`Node::agree_on_time`].
    pub fn cluster_lead_ms(&self) -> i64 {
        self.cluster_clock.lead_ms
    }

    /// Updates the cluster time. Each step does so too.
    pub fn agree_on_time(&mut self, now: Now) {
        self.cluster_clock.agree(now, &self.membership);
    }
}

/// Returns the least lead of a peer's clock over the own one, in milliseconds; `None` if the
/// two may agree. The peer has read its clock at some time during the round trip.
pub(crate) fn disagreement_ms(now: Now, wall_ms: u64, round_trip_ms: u64) -> Option<i64> {
    let least_ms = lead(now, wall_ms).saturating_sub(lead(now, now.wall_ms));
    let ahead_ms = 0.clamp(least_ms, least_ms.saturating_add_unsigned(round_trip_ms));
    (ahead_ms.saturating_abs() > AGREEMENT_MS).then_some(ahead_ms)
}

/// Returns the lead of a wall clock over this node's monotonic clock.
fn lead(now: Now, wall_ms: u64) -> i64 {
    i64::try_from(i128::from(wall_ms) - i128::from(now.mono_ms)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_the_clocks_decides() {
        let hour = 3_600_000;
        assert_eq!(agreed(alloc::vec![5], 1), Some(5));
        assert_eq!(agreed(alloc::vec![hour, 7], 2), None, "two clocks that differ");
        assert_eq!(agreed(alloc::vec![900, 7], 2), Some(900));
        assert_eq!(agreed(alloc::vec![hour, 7, 300], 3), Some(300), "one clock is an hour ahead");
        assert_eq!(agreed(alloc::vec![-hour, 7, 300], 3), Some(300), "or behind");
        assert_eq!(agreed(alloc::vec![7], 3), None, "too few have reported");
    }

    #[test]
    fn a_slow_answer_is_not_taken_for_a_wrong_clock() {
        let now = Now { mono_ms: 7, wall_ms: 100_000 };
        assert_eq!(disagreement_ms(now, 105_000, 100), Some(5_000));
        assert_eq!(disagreement_ms(now, 95_000, 100), Some(-4_900));
        assert_eq!(disagreement_ms(now, 95_000, 6_000), None);
        assert_eq!(disagreement_ms(now, 101_500, 0), None);
    }

    #[test]
    fn a_report_that_has_waited_turns_no_clock_back() {
        assert_eq!(heard_lead(Some(500), -7_500, 8_050), 500, "this node was paused for 8 s");
        assert_eq!(heard_lead(Some(500), -7_500, 50), -7_450, "the clock was set back");
        assert_eq!(heard_lead(Some(500), 9_000, 8_050), 9_000, "or forward");
        assert_eq!(heard_lead(None, 70, 50), 70);
    }

    #[test]
    fn the_time_does_not_go_back_a_little() {
        let mut clock = ClusterClock::default();
        for (lead_ms, expected) in [(10, 10), (1_500, 1_500), (0, 1_500), (-1_000, -1_000)] {
            clock.follow(TimeSource::Majority, lead_ms);
            assert_eq!(clock.lead_ms, expected);
        }
    }
}

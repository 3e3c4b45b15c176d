//! A leader hands its office over to another voter: when it stops, when its disk is slow, before it
//! loses its vote, and when another voter is preferred.
//!
//! 1. It no longer says that it leads, so all nodes hold their new calls.
//! 2. It serves the calls that are on their way, and commits everything.
//! 3. It tells a voter that has everything to stand at once, and resigns.
//!
//! An ordinary election follows, so safety depends on none of this.

use super::office::Office;
use super::preference::Obstacle;
use super::{BallotContent, Coordinator, MapStamp};
use crate::base::id::NodeId;
use crate::base::planted::Bug;
use core::cmp::Reverse;

impl Coordinator {
    /// Takes note that this node is about to stop. It leads again only if no other voter does.
    pub(crate) fn retire(&mut self) {
        self.is_stopping = true;
        match &mut self.office {
            Office::Leader(leadership) => (leadership.retires, leadership.serves_until_ms) = (true, 0),
            _ => self.office = Office::Follower,
        }
    }

    /// True if this node leads, and would like another voter to.
    pub(crate) fn hands_over(&self) -> bool {
        let Office::Leader(leadership) = &self.office else { return false };
        leadership.handover_ms.is_some()
    }

    /// True if other voters should be elected before this one.
    pub(super) fn is_reluctant(&self) -> bool {
        self.is_stopping || self.copies.is_outpaced
    }

    /// Returns the voter to which this node has just handed over, once.
    pub(crate) fn take_heir(&mut self) -> Option<NodeId> {
        self.heir.take()
    }

    /// Begins, completes or gives up a handover. After one that has taken too long, the leader
    /// serves for some time before it tries again. One with a slow disk resigns instead: under load
    /// it would never end its work in time, and its late heartbeats make the voters seem away.
    pub(super) fn hand_over_due(&mut self, now_ms: u64) {
        let Office::Leader(leadership) = &self.office else { return };
        let must_go = leadership.retires || self.copies.is_outpaced;
        let target = if must_go { self.successor(now_ms) } else { self.preferred(now_ms) };
        let target = target.map(|node| (node, self.durable.accepted.members[&node].voter_id));
        let (stamp, patience_ms) = (self.stamp(), 2 * self.election_ms());
        let under_way_ms = self.round_trips_ms.values().max().copied().unwrap_or(0).min(patience_ms / 2);
        let Office::Leader(leadership) = &mut self.office else { return };
        let Some(began_ms) = leadership.handover_ms else {
            leadership.handover_ms = target.filter(|_| now_ms >= leadership.serves_until_ms).map(|_| now_ms);
            return;
        };
        let is_drained = now_ms > began_ms + under_way_ms && leadership.is_committed && !self.copies.has_work;
        let has_all = |voter| leadership.answers[&voter].has(leadership.number, stamp.epoch, stamp.revision);
        let is_overdue = now_ms > began_ms + patience_ms;
        let is_ready = target.is_some_and(|(_, voter)| is_drained && has_all(voter));
        if is_ready || is_overdue && self.copies.is_outpaced {
            self.resign_for(now_ms, target.map(|(node, _)| node));
        } else if is_overdue || target.is_none() && !self.copies.is_outpaced {
            let pause_ms = if must_go { patience_ms } else { self.config.steady_ms.max(patience_ms) };
            (leadership.handover_ms, leadership.serves_until_ms) = (None, now_ms + pause_ms);
            leadership.retires &= self.is_stopping;
        } else {
            return;
        }
        if let Some((node, _)) = target.filter(|_| !must_go) {
            self.history.count_handover(node, now_ms);
        }
    }

    /// Gives up the office at once, and asks another voter to stand, which it does if it has
    /// everything.
    pub(super) fn resign_for(&mut self, now_ms: u64, successor: Option<NodeId>) {
        self.heir = successor.filter(|_| !self.planted.has(Bug::HandoverUnannounced));
        if let Some(node) = self.heir {
            let (voter, stamp) = (self.durable.accepted.members[&node].voter_id, self.stamp());
            self.reply(node, voter, BallotContent::TakeOver { stamp });
        }
        self.waits_since_ms = now_ms;
        self.follow(None);
    }

    /// Stands for election without a trial, because the leader of this term asks for it.
    pub(super) fn take_over(&mut self, now_ms: u64, stamp: MapStamp) {
        if stamp == self.stamp() && self.may_lead() && !self.is_stopping {
            self.leader = None;
            self.history.forget_leader();
            self.ask_votes(now_ms, false);
        }
    }

    /// Returns the voter that should lead if this node cannot: of those that have accepted most,
    /// the first in the order of leaders, and then the nearest.
    pub(super) fn successor(&self, now_ms: u64) -> Option<NodeId> {
        let Office::Leader(leadership) = &self.office else { return None };
        let map = &self.durable.accepted;
        let rank = |(node, voter)| {
            let answer = leadership.answers.get(&voter)?;
            let is_fit = answer.epoch > 0 && self.obstacle(now_ms, node) <= Some(Obstacle::Behind);
            let distance = Reverse((map.preference(node), self.round_trips_ms.get(&node)));
            is_fit.then_some((answer.epoch, answer.revision, answer.number, distance, node))
        };
        map.voters().filter_map(rank).max().map(|(.., node)| node)
    }
}

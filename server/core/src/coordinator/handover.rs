//! A leader that stops, or whose disk is slow, hands its office over to another voter.
//!
//! 1. It no longer says that it leads, so all nodes hold their new calls.
//! 2. It serves the calls that are on their way, and commits everything.
//! 3. It tells a voter that has everything to stand at once, and resigns.
//!
//! An ordinary election follows, so safety depends on none of this.

use super::office::Office;
use super::{BallotContent, Coordinator, MapStamp, VoterId};
use crate::id::NodeId;

impl Coordinator {
    /// Takes note that this node is about to stop. It leads again only if no other voter does.
    pub(crate) fn retire(&mut self) {
        self.is_stopping = true;
        match &mut self.office {
            Office::Leader(leadership) => leadership.retires = true,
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

    /// Begins, completes or gives up a handover. After one that has taken too long, the leader
    /// serves for as long before it tries again.
    pub(super) fn hand_over_due(&mut self, now_ms: u64) {
        let (successor, stamp) = (self.successor(now_ms), self.stamp());
        let patience_ms = 2 * self.election_ms();
        let under_way_ms = self.round_trips_ms.values().max().copied().unwrap_or(0).min(patience_ms / 2);
        let Office::Leader(leadership) = &mut self.office else { return };
        let is_wanted = (leadership.retires || self.copies.is_outpaced) && successor.is_some();
        let Some(began_ms) = leadership.handover_ms else {
            leadership.handover_ms = (is_wanted && now_ms >= leadership.serves_until_ms).then_some(now_ms);
            return;
        };
        let has_all = |(_, voter): &(NodeId, VoterId)| {
            leadership.answers[voter].has(leadership.number, stamp.epoch, stamp.revision)
        };
        let is_drained = now_ms > began_ms + under_way_ms && leadership.is_committed;
        if let Some((node, voter)) = successor.filter(has_all).filter(|_| is_drained) {
            if self.is_switched {
                self.reply(node, voter, BallotContent::TakeOver { stamp });
            }
            self.waits_since_ms = now_ms;
            self.follow(None);
        } else if !is_wanted || now_ms > began_ms + patience_ms {
            (leadership.handover_ms, leadership.serves_until_ms) = (None, now_ms + patience_ms);
        }
    }

    /// Stands for election without a trial, because the leader of this term asks for it.
    pub(super) fn take_over(&mut self, now_ms: u64, stamp: MapStamp) {
        if stamp == self.stamp() && self.may_lead() && !self.is_stopping {
            self.leader = None;
            self.ask_votes(now_ms, false);
        }
    }

    /// Returns the voter that should lead next: the nearest of those that have accepted most.
    fn successor(&self, now_ms: u64) -> Option<(NodeId, VoterId)> {
        let Office::Leader(leadership) = &self.office else { return None };
        let rank = |(node, voter): (NodeId, VoterId)| {
            let answer = leadership.answers.get(&voter)?;
            let is_here = self.peers.contains_key(&node) && now_ms <= answer.at_ms + self.election_ms();
            let is_fit = is_here && answer.epoch > 0 && !self.copies.unfit.contains(&node);
            let nearness = u64::MAX - self.round_trips_ms.get(&node).copied().unwrap_or(0);
            is_fit.then_some(((answer.epoch, answer.revision, answer.number, nearness), (node, voter)))
        };
        self.durable.accepted.voters().filter_map(rank).max().map(|(_, voter)| voter)
    }
}

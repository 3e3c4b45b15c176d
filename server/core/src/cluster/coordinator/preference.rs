//! The voter that should lead: the first steady one in the operator's order, or else the one that
//! answers clients soonest. A witness leads only until a data node can.

use super::Coordinator;
use super::office::Office;
use super::order::{LAST_PLACE, LeaderEntry};
use crate::base::id::NodeId;
use crate::base::planted::Bug;
use alloc::vec::Vec;

/// Minimum saving for which a leader makes way for a nearer one, in milliseconds. It must also be a
/// quarter of the cost.
const SAVING_MS_MIN: u64 = 20;

/// The reason why the leader does not hand over to a node. Lower ones end sooner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// It has connected, lost the lead or got it too recently. It counts after so many
    /// milliseconds.
    Unsteady(u64),
    /// Its copy of the strong keys is not current.
    Behind,
    /// It is no voter.
    NoVote,
    /// Its disk is slow or full.
    Disk,
    /// It does not reach a majority of the voters, is stopping, or has a damaged copy.
    Unable,
    /// It does not answer the leader.
    Away,
}

impl Coordinator {
    /// Returns the mean time that a strong write would take if this node led, in milliseconds: its
    /// round trip to a majority, and its mean round trip to the voters. `None` if it should not
    /// lead.
    pub(super) fn estimate_cost_ms(&self) -> Option<u64> {
        let (own, map) = (self.config.node, &self.durable.accepted);
        let is_reached = |node| node == own || self.peers.contains_key(&node);
        let has_majority = map.can_decide(is_reached) || self.planted.has(Bug::HandoverToCutOff);
        let is_able = !self.is_reluctant() && !self.copies.is_damaged && !self.copies.is_spared;
        // A voter that is away costs all others the same, so that its absence moves no leader.
        let distance_ms = |(node, _)| match self.history.distance_ms(node) {
            _ if node == own => 0,
            distance_ms => distance_ms.filter(|_| is_reached(node)).unwrap_or(self.config.election_ms),
        };
        let mut all_ms: Vec<u64> = map.voters().map(distance_ms).collect();
        all_ms.sort_unstable();
        let cost_ms = all_ms[all_ms.len() / 2] + all_ms.iter().sum::<u64>() / all_ms.len() as u64;
        (has_majority && is_able).then_some(cost_ms)
    }

    /// Returns the voter that should lead in place of this node, if there is one.
    pub(super) fn preferred(&self, now_ms: u64) -> Option<NodeId> {
        let (own, map) = (self.config.node, &self.durable.accepted);
        let own_place = map.preference(own);
        let counts = |node: &NodeId| match self.obstacle(now_ms, *node) {
            Some(Obstacle::Unsteady(_)) => own_place == LAST_PLACE,
            obstacle => obstacle.is_none(),
        };
        let others = map.voters().map(|(node, _)| node).filter(|node| *node != own).filter(counts);
        let (place, cost_ms, node) =
            others.filter_map(|node| Some((map.preference(node), self.told_cost_ms(node)?, node))).min()?;
        let saves = |own_ms: u64| cost_ms + SAVING_MS_MIN.max(own_ms / 4) <= own_ms;
        let is_nearer = map.leaders.is_empty() && map.store.is_some() && self.cost_ms.is_some_and(saves);
        (place < own_place || place == own_place && is_nearer).then_some(node)
    }

    /// Returns for each entry before this leader why it does not lead; `None` if it is about to.
    pub(crate) fn obstacles(&self, now_ms: u64) -> Vec<Option<Obstacle>> {
        let map = &self.durable.map;
        let of_entry = |entry: &LeaderEntry| {
            let named = map.members.iter().filter(|(node, member)| entry.names(**node, member));
            named.map(|(node, _)| self.obstacle(now_ms, *node)).min().unwrap_or(Some(Obstacle::Away))
        };
        let earlier = self.leads().map_or(0, |_| map.preference(self.config.node));
        map.leaders.iter().take(earlier).map(of_entry).collect()
    }

    /// Returns the reason why this leader would not hand over to another member.
    pub(super) fn obstacle(&self, now_ms: u64, node: NodeId) -> Option<Obstacle> {
        let Office::Leader(leadership) = &self.office else { return Some(Obstacle::Away) };
        let map = &self.durable.accepted;
        let answer = map.members.get(&node).and_then(|member| leadership.answers.get(&member.voter_id));
        let settles_in_ms = self.history.settles_in_ms(node, now_ms, self.config.steady_ms);
        match answer {
            _ if !self.peers.contains_key(&node) => Some(Obstacle::Away),
            Some(answer) if now_ms > answer.at_ms + self.election_ms() => Some(Obstacle::Away),
            _ if self.copies.unfit.contains(&node) => Some(Obstacle::Disk),
            Some(answer) if answer.epoch == 0 => Some(Obstacle::Behind),
            Some(answer) if answer.cost_ms.is_none() => Some(Obstacle::Unable),
            _ if map.store.is_some() && !self.copies.current.contains(&node) => Some(Obstacle::Behind),
            None => Some(Obstacle::NoVote),
            Some(_) => (settles_in_ms > 0).then_some(Obstacle::Unsteady(settles_in_ms)),
        }
    }

    fn told_cost_ms(&self, node: NodeId) -> Option<u64> {
        let Office::Leader(leadership) = &self.office else { return None };
        leadership.answers.get(&self.durable.accepted.members.get(&node)?.voter_id)?.cost_ms
    }
}

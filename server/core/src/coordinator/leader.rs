//! The leader: proposes maps, one after the other, and commits them.

use super::gateways::AbsentGateways;
use super::map::{ClusterCommand, ClusterError, ClusterMap};
use super::office::{Leadership, Office, VoterAnswer};
use super::{BallotContent, Coordinator, MapStamp, VoterId, voters};
use crate::id::NodeId;
use crate::planted::Bug;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

impl Coordinator {
    /// Begins the term as the leader. The accepted map is proposed again, because a map of an
    /// earlier term is committed only with one of this term.
    pub(super) fn begin_to_lead(&mut self, now_ms: u64) {
        self.leader = Some(self.config.node);
        self.office = Office::Leader(Leadership {
            answers: BTreeMap::new(),
            is_committed: false,
            sent_ms: now_ms,
            waiting: BTreeMap::new(),
            absent_gateways: AbsentGateways::default(),
        });
        self.propose_accepted(now_ms);
        self.advance(now_ms);
    }

    /// Sends the accepted map to its voters, under the current term.
    fn propose_accepted(&mut self, now_ms: u64) {
        let Office::Leader(leadership) = &mut self.office else { return };
        let voters = self.durable.accepted.voters().map(|(_, voter)| voter);
        let answer = |voter| {
            let at_ms = leadership.answers.get(&voter).map_or(now_ms, |answer| answer.at_ms);
            (voter, VoterAnswer { epoch: 0, at_ms })
        };
        leadership.answers = voters.map(answer).collect();
        leadership.is_committed = false;
        self.durable.accepted_term = self.durable.term;
        self.effects.is_changed = true;
        self.send_lead(now_ms);
    }

    /// Tells all voters that this node leads. Those that have not accepted the map get it.
    fn send_lead(&mut self, now_ms: u64) {
        let Office::Leader(leadership) = &mut self.office else { return };
        leadership.sent_ms = now_ms;
        let answers = leadership.answers.clone();
        let map = self.durable.accepted.clone();
        self.send_to_voters(|voter| {
            let has_map = answers.get(&voter).is_some_and(|answer| answer.epoch == map.epoch);
            BallotContent::Lead { map: (!has_map).then(|| Box::new(map.clone())) }
        });
    }

    /// Does what a leader has to do from time to time. It resigns if a majority of the voters does
    /// not answer.
    pub(super) fn lead_due(&mut self, now_ms: u64) {
        let Office::Leader(leadership) = &self.office else { return };
        let own = self.durable.voter_id;
        let since_ms = now_ms.saturating_sub(2 * self.election_ms());
        let answers = |voter| leadership.answers.get(&voter).is_some_and(|answer| answer.at_ms >= since_ms);
        if !self.durable.accepted.has_majority(|_, voter| voter == own || answers(voter)) {
            if !self.take_back() {
                self.waits_since_ms = now_ms;
                return self.follow(None);
            }
            self.propose_accepted(now_ms);
            return self.advance(now_ms);
        }
        if now_ms >= leadership.sent_ms + self.config.heartbeat_ms {
            self.send_lead(now_ms);
        }
        self.advance(now_ms);
    }

    /// Takes the answer of a voter.
    pub(super) fn accepted(&mut self, now_ms: u64, voter: VoterId, stamp: MapStamp) {
        let Office::Leader(leadership) = &mut self.office else { return };
        let Some(answer) = leadership.answers.get_mut(&voter) else { return };
        answer.at_ms = now_ms;
        if stamp.term == self.durable.term {
            answer.epoch = answer.epoch.max(stamp.epoch);
        }
        self.advance(now_ms);
    }

    /// Takes a command, if this node is the leader.
    pub(super) fn proposed(&mut self, now_ms: u64, from: NodeId, command: ClusterCommand) {
        if let ClusterCommand::Admit { member, .. } = &command
            && let Some(known) = self.peers.get_mut(&from)
        {
            *known = Some(member.voter_id);
        }
        if let Office::Leader(leadership) = &mut self.office {
            leadership.waiting.insert(from, command);
            self.advance(now_ms);
        }
    }

    /// Commits the accepted map if a majority has it, proposes the next one, and so on. A leader
    /// that is no voter any more resigns.
    fn advance(&mut self, now_ms: u64) {
        while self.commit() {
            if !self.may_lead() {
                return self.follow(None);
            }
            if !self.propose_next(now_ms) {
                return;
            }
        }
    }

    /// Commits the accepted map if a majority of its voters has it. Returns true if it is
    /// committed.
    fn commit(&mut self) -> bool {
        let Office::Leader(leadership) = &mut self.office else { return false };
        if leadership.is_committed {
            return true;
        }
        let (own, map) = (self.durable.voter_id, &self.durable.accepted);
        let has = |voter| leadership.answers.get(&voter).is_some_and(|answer| answer.epoch == map.epoch);
        if !map.has_majority(|_, voter| voter == own || has(voter)) && !self.planted.has(Bug::MinorityCommits)
        {
            return false;
        }
        leadership.is_committed = true;
        if map.epoch > self.durable.map.epoch {
            self.set_map(map.clone());
            self.tell_all();
        }
        true
    }

    /// Proposes the next map, if a command or the choice of voters asks for one. A proposer whose
    /// command has no effect gets the map, which shows the reason. A map whose voters could not
    /// decide about it now is not proposed, because it could not be taken back.
    fn propose_next(&mut self, now_ms: u64) -> bool {
        let patience_ms = 2 * self.election_ms();
        let Office::Leader(leadership) = &mut self.office else { return false };
        let map = &self.durable.accepted;
        let own = self.config.node;
        let waiting = core::mem::take(&mut leadership.waiting);
        let is_connected = |node: NodeId| node == own || self.peers.contains_key(&node);
        let absent: BTreeSet<NodeId> =
            map.members.keys().copied().filter(|node| !is_connected(*node)).collect();
        leadership.absent_gateways.update(now_ms, map, is_connected);
        let answers = &leadership.answers;
        // True if a node has answered within a time. One that is no voter must be connected. If it
        // has told another voter id than its entry has, it must be admitted first.
        let is_here = |node: NodeId, voter: VoterId, within_ms: u64| {
            let has_told = self.peers.get(&node) == Some(&Some(voter));
            let is_recent = |answer: &VoterAnswer| answer.at_ms + within_ms >= now_ms;
            node == own || answers.get(&voter).map_or(has_told, is_recent)
        };
        let can_decide = |map: &ClusterMap| map.has_majority(|node, voter| is_here(node, voter, patience_ms));
        let mut next = None;
        let mut later = BTreeMap::new();
        let mut leaving = None;
        let mut without_effect = Vec::new();
        for (proposer, command) in waiting {
            match map.after_without(&command, &absent) {
                _ if next.is_some() => drop(later.insert(proposer, command)),
                Ok(Some(after)) => next = Some(after).filter(can_decide),
                Err(ClusterError::OnlyVoter) => leaving = Some((proposer, command)),
                Ok(None) | Err(_) => without_effect.push(proposer),
            }
        }
        if next.is_none() {
            let is_leaving = |node| leaving.as_ref().is_some_and(|(_, command)| command.node() == Some(node));
            let is_present = |node: NodeId| {
                !is_leaving(node) && is_here(node, map.members[&node].voter_id, self.config.replace_ms)
            };
            let change = voters::next_change(map, is_present, is_connected, !self.is_switched);
            next = change.map(|(node, is_voter)| map.with_voter(node, is_voter)).filter(can_decide);
            // The only voter leaves when the next map has another one.
            later.extend(leaving.filter(|_| next.is_some()));
        }
        if next.is_none()
            && self.is_switched
            && let Some(node) = leadership.absent_gateways.overdue(now_ms, self.config.gateway_grace_ms)
        {
            let after = map.after(&ClusterCommand::Leave { node });
            next = after.expect("the leader remains as a voter").filter(can_decide);
        }
        leadership.waiting = later;
        without_effect
            .into_iter()
            .filter(|proposer| *proposer != own)
            .for_each(|proposer| self.tell(proposer));
        let Some(next) = next else { return false };
        self.durable.accepted = next;
        self.propose_accepted(now_ms);
        true
    }
}

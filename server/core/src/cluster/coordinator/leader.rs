//! The leader: proposes maps, one after the other, and commits them.

use super::error::ClusterError;
use super::gateways::AbsentGateways;
use super::map::{ClusterCommand, ClusterMap};
use super::office::{Leadership, Office, VoterAnswer};
use super::rounds::AcceptedRound;
use super::{BallotContent, Coordinator, MapStamp, Proposal, VoterId, voters};
use crate::base::id::NodeId;
use crate::base::planted::Bug;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

impl Coordinator {
    /// Begins the term as the leader. The accepted map and round are proposed again, because a
    /// proposal of an earlier term is committed only with one of this term.
    pub(super) fn begin_to_lead(&mut self, now_ms: u64) {
        self.leader = Some(self.config.node);
        self.office = Office::Leader(Leadership {
            answers: BTreeMap::new(),
            number: 0,
            is_committed: false,
            has_round: false,
            sent_ms: now_ms,
            waiting: BTreeMap::new(),
            absent_gateways: AbsentGateways::default(),
            retires: false,
            handover_ms: None,
            serves_until_ms: 0,
        });
        // The voters have a round that is committed already, or they fetch it.
        let is_committed = self.copies.revision == self.rounds.revision;
        self.propose_accepted(now_ms, !(is_committed && self.has_large_round()));
        self.advance(now_ms);
    }

    /// Sends the accepted map to its voters, under the current term, and the accepted round if it
    /// is new to them. Returns the number of the proposal.
    pub(super) fn propose_accepted(&mut self, now_ms: u64, has_round: bool) -> u64 {
        let Office::Leader(leadership) = &mut self.office else { unreachable!("only a leader proposes") };
        let voters = self.durable.accepted.voters().map(|(_, voter)| voter);
        let answer = |voter| {
            let first = VoterAnswer { at_ms: now_ms, ..VoterAnswer::default() };
            (
                voter,
                VoterAnswer { lacks_round: has_round, ..*leadership.answers.get(&voter).unwrap_or(&first) },
            )
        };
        leadership.answers = voters.map(answer).collect();
        leadership.number += u64::from(self.durable.accepted.store.is_some());
        (leadership.is_committed, leadership.has_round) = (false, has_round);
        let number = leadership.number;
        self.effects.is_changed |= self.durable.accepted_term != self.durable.term;
        self.durable.accepted_term = self.durable.term;
        self.send_proposal();
        number
    }

    /// Tells all voters that this node leads, and repeats the proposal for those that lack it.
    ///
    /// A proposal with a store waits behind the rounds that are on their way, and the heartbeat
    /// does not. So a voter that answers the proposal without accepting it will not get its round
    /// later: only then is the round sent again.
    fn send_heartbeat(&mut self, now_ms: u64) {
        let Office::Leader(leadership) = &mut self.office else { return };
        leadership.sent_ms = now_ms;
        for (node, voter) in self.durable.accepted.voters() {
            let answer = leadership.answers.get_mut(&voter).expect("each voter has an answer");
            // A voter fetches a committed round, and refuses one for which its copy is too old.
            answer.lacks_round &= !leadership.is_committed && !self.copies.lagging.contains(&node);
        }
        if self.durable.accepted.store.is_some() {
            self.send_to_voters(|_| BallotContent::Lead { map: None, proposal: None });
        }
        self.send_proposal();
    }

    /// Sends the proposal to the voters. Only those that lack its map or its round get them.
    fn send_proposal(&mut self) {
        let Office::Leader(leadership) = &mut self.office else { return };
        let map = &self.durable.accepted;
        let AcceptedRound { revision, round } = &self.rounds;
        let mut leads = Vec::new();
        for (node, voter) in map.voters().filter(|(_, voter)| *voter != self.durable.voter_id) {
            let answer = leadership.answers.get_mut(&voter).expect("each voter has an answer");
            let lacks_round = core::mem::take(&mut answer.lacks_round);
            if map.store.is_some() && answer.has(leadership.number, map.epoch, *revision) {
                continue;
            }
            let proposal = map.store.map(|_| Proposal {
                number: leadership.number,
                epoch: map.epoch,
                revision: *revision,
                round: round.clone().filter(|_| lacks_round),
            });
            let map = (answer.epoch != map.epoch).then(|| Box::new(map.clone()));
            leads.push((node, voter, BallotContent::Lead { map, proposal }));
        }
        leads.into_iter().for_each(|(node, voter, lead)| self.reply(node, voter, lead));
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
            self.propose_accepted(now_ms, false);
            return self.advance(now_ms);
        }
        if now_ms >= leadership.sent_ms + self.config.heartbeat_ms {
            self.send_heartbeat(now_ms);
        }
        self.advance(now_ms);
    }

    /// Takes the answer of a voter.
    pub(super) fn accepted(
        &mut self,
        now_ms: u64,
        voter: VoterId,
        stamp: MapStamp,
        number: u64,
        cost_ms: Option<u64>,
    ) {
        let own = self.stamp();
        let Office::Leader(leadership) = &mut self.office else { return };
        let Some(answer) = leadership.answers.get_mut(&voter) else { return };
        (answer.at_ms, answer.cost_ms) = (now_ms, cost_ms);
        if stamp.term == self.durable.term {
            answer.epoch = answer.epoch.max(stamp.epoch);
            answer.revision = answer.revision.max(stamp.revision);
        }
        answer.number = answer.number.max(number);
        if number == leadership.number {
            answer.lacks_round = stamp != own;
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
    pub(super) fn advance(&mut self, now_ms: u64) {
        while self.commit() {
            if !self.may_lead() {
                return self.resign_for(now_ms, self.successor(now_ms));
            }
            if !self.propose_next(now_ms) {
                return;
            }
        }
    }

    /// Commits the last proposal if a majority of the voters has it. Returns true if it is
    /// committed.
    fn commit(&mut self) -> bool {
        let Office::Leader(leadership) = &mut self.office else { return false };
        if leadership.is_committed {
            return true;
        }
        let (own, map) = (self.durable.voter_id, &self.durable.accepted);
        let is_present = |answer: &VoterAnswer| {
            let number =
                if self.planted.has(Bug::OldAcceptCounts) { answer.number } else { leadership.number };
            answer.has(number, map.epoch, self.rounds.revision)
        };
        let has = |voter| leadership.answers.get(&voter).is_some_and(is_present);
        if !map.has_majority(|_, voter| voter == own || has(voter)) && !self.planted.has(Bug::MinorityCommits)
        {
            return false;
        }
        leadership.is_committed = true;
        let has_round = leadership.has_round;
        if map.epoch > self.durable.map.epoch {
            self.set_map(map.clone());
            self.tell_all();
        }
        if has_round {
            self.commit_round();
        }
        true
    }

    /// Lets a leader that is to lose its vote hand over first. Returns false if it cannot, or has
    /// tried in vain.
    fn makes_way(&mut self, now_ms: u64) -> bool {
        let has_successor = self.successor(now_ms).is_some();
        let Office::Leader(leadership) = &mut self.office else { return false };
        let makes_way = has_successor && now_ms >= leadership.serves_until_ms;
        leadership.retires |= makes_way;
        makes_way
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
        // has told another voter id than its entry has, it must be admitted first. If there is a
        // store, its copy must be nearly current.
        let is_here = |node: NodeId, voter: VoterId, within_ms: u64| {
            let has_copy = map.store.is_none() || self.copies.current.contains(&node);
            let has_told = self.peers.get(&node) == Some(&Some(voter)) && has_copy;
            let is_recent = |answer: &VoterAnswer| answer.at_ms + within_ms >= now_ms;
            node == own || answers.get(&voter).map_or(has_told, is_recent)
        };
        // A new leader knows nothing yet of the voters that have not answered it.
        let is_unheard =
            |node, voter| node != own && answers.get(&voter).is_some_and(|answer| answer.epoch == 0);
        let can_decide = |map: &ClusterMap| {
            map.has_majority(|node, voter| is_here(node, voter, patience_ms) && !is_unheard(node, voter))
        };
        let mut next = None;
        let mut later = BTreeMap::new();
        let (mut leaving, mut loses_vote) = (None, false);
        let mut without_effect = Vec::new();
        for (proposer, command) in waiting {
            match map.after_without(&command, &absent, self.planted) {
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
            let change = voters::next_change(map, is_present, is_connected, self.planted);
            loses_vote = change == Some((own, false));
            next = change.map(|(node, is_voter)| map.with_voter(node, is_voter)).filter(can_decide);
            // The only voter leaves when the next map has another one.
            later.extend(leaving.filter(|_| next.is_some()));
        }
        if next.is_none()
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
        let Some(mut next) = next.filter(|_| !(loses_vote && self.makes_way(now_ms))) else { return false };
        next.note_departures(&self.durable.accepted, self.time.0);
        self.durable.accepted = next;
        self.effects.is_changed = true;
        self.propose_accepted(now_ms, false);
        true
    }
}

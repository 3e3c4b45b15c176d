//! Sessions: clients that hop between nodes, and see everything that they have seen before.

use super::Simulation;
use super::machine::{Machine, node_id};
use super::plan::SECOND;
use super::promises::WAIT_MS_MAX;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::cluster::coordinator::{Lineage, Role};
use meridian_core::node::{Condition, Input, Wait, Waited};

/// The part of a shard that a client has seen.
#[derive(Default)]
pub(super) struct Session {
    /// The newest deltas, as its token names them.
    token: VersionVector,
    /// All deltas.
    seen: VersionVector,
    /// The cluster that the node belonged to which has shown it this, if it had joined one.
    lineage: Option<Lineage>,
    open: Option<Open>,
}

impl Session {
    /// True if a machine has everything that the client has seen.
    pub(super) fn is_kept_by(&self, machine: &Machine, shard: ShardId) -> bool {
        machine.durable.get(shard).is_some_and(|durable| durable.shown().includes(&self.seen))
    }
}

/// A request that waits until the node has what the session has seen.
struct Open {
    id: RequestId,
    /// The time at which the client gives it up.
    until_us: u64,
    /// The cluster that the node was in, and the version of its map.
    lineage: Lineage,
    epoch: u64,
    /// The machines that had what the session has seen.
    keepers: Vec<usize>,
}

impl Simulation {
    /// Lets the client of a session read at a node now and then. There is one session for each
    /// shard.
    pub(super) fn read_in_session(&mut self, at: usize) -> Result<(), String> {
        let shard = self.plan.draw_shard(&mut self.rng.rest);
        let machine = &self.machines[at];
        let open = self.sessions.get(&shard).and_then(|session| session.open.as_ref());
        let is_open = open.is_some_and(|open| self.now_us < open.until_us);
        if self.is_ending || is_open || !machine.is_up || !machine.can_show(shard) {
            return Ok(());
        }
        let session = self.sessions.entry(shard).or_default();
        session.open = None;
        if machine.durable[shard].shown().includes(&session.token) {
            return self.show(at, shard);
        }
        self.request_count += 1;
        let id = RequestId(self.request_count);
        let until_us = self.now_us + WAIT_MS_MAX * 2 * SECOND / 1_000;
        let map = machine.map();
        let has = |other: &usize| {
            self.machines[*other].durable.get(shard).is_some_and(|it| it.shown().includes(&session.token))
        };
        let keepers = (0..self.machines.len()).filter(has).collect();
        session.open = Some(Open { id, until_us, lineage: map.lineage, epoch: map.epoch, keepers });
        let until = Condition::Arrived(session.token.clone());
        let deadline_ms = machine.clock.now(self.now_us).mono_ms + WAIT_MS_MAX;
        self.enqueue(at, Input::Wait { id, wait: Wait { shard, until, deadline_ms } });
        Ok(())
    }

    /// Checks the result of a wait. A session is lost only if no member has what it has seen.
    pub(super) fn continue_session(
        &mut self,
        at: usize,
        id: RequestId,
        waited: Waited,
    ) -> Result<(), String> {
        let is_asked = |session: &Session| session.open.as_ref().is_some_and(|open| open.id == id);
        let found = self.sessions.iter_mut().find(|(_, session)| is_asked(session));
        let Some((shard, session)) = found else { return Ok(()) };
        let (shard, open) = (*shard, session.open.take());
        if waited.copies >= waited.wanted {
            return self.show(at, shard);
        }
        let session = &self.sessions[&shard];
        let map = self.machines[at].map();
        // Until clusters meet, each knows its own data only.
        let is_current = |lineage: Lineage| lineage == map.lineage;
        let is_one_cluster = session.lineage.is_some_and(is_current)
            && open.as_ref().is_some_and(|open| is_current(open.lineage));
        // A node that joins meanwhile may bring what was lost.
        let epoch = open.as_ref().map_or(0, |open| open.epoch);
        // So may a removed node that was the only one to have it.
        let is_removed = |keeper: &usize| map.removed.contains_key(&node_id(*keeper));
        if open.is_some_and(|open| !open.keepers.is_empty() && open.keepers.iter().all(is_removed)) {
            return Ok(());
        }
        let has = |other: &usize| {
            let machine = &self.machines[*other];
            let member = map.members.get(&node_id(*other));
            member.is_some_and(|member| member.role == Role::Data && member.joined <= epoch)
                && machine.map().lineage == map.lineage
                && machine.durable[shard].shown().includes(&session.token)
        };
        match (0..self.machines.len()).find(has).filter(|_| waited.is_lost && is_one_cluster) {
            Some(other) => Err(format!(
                "n{} says that what a session has seen of {shard:?} is lost, and n{} has it",
                at + 1,
                other + 1
            )),
            None => Ok(()),
        }
    }

    /// Shows a session what a node has of a shard.
    fn show(&mut self, at: usize, shard: ShardId) -> Result<(), String> {
        let machine = &self.machines[at];
        if !machine.can_show(shard) {
            return Ok(());
        }
        let session = self.sessions.entry(shard).or_default();
        let shown = machine.durable[shard].shown();
        if !shown.includes(&session.seen) {
            let dots = session.seen.iter();
            let lacking: Vec<_> = dots.filter(|dot| shown.at(dot.origin) < dot.seq).collect();
            let at = at + 1;
            return Err(format!("n{at} shows a session {shard:?} without {lacking:?}, which it has seen"));
        }
        // The node's memory is ahead of what it shows until its turns are durable.
        if let Some(replica) = machine.node.replica(shard).filter(|_| machine.unsynced.is_empty()) {
            session.seen = shown.clone();
            let map = machine.map();
            session.lineage = map.members.contains_key(&node_id(at)).then_some(map.lineage);
            session.token = replica.frontier().dots().iter().copied().collect();
            self.figures.session_reads += 1;
        }
        Ok(())
    }
}

//! Recovery: a new start of the coordinator on one node, after most voters were lost for good or
//! beside a rival cluster.
//!
//! A recovery may lose writes of the strong store, so it needs consent if there is one. The
//! store's revision jumps to the wall time in microseconds. So fencing tokens go on rising,
//! although the lost voters may have issued any number of them.

use super::error::ClusterError;
use super::map::{ClusterMap, REPLACED_MAX};
use super::member::ClusterMember;
use super::rounds::AcceptedRound;
use super::{Coordinator, VoterState};
use crate::base::id::RequestId;
use crate::base::planted::Bug;

/// The jump of the revision if the wall time would be no rise.
const REVISION_JUMP: u64 = 1 << 32;

/// The facts that a recovery needs if a store is involved.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoreRecovery {
    /// The reason why the store must not be recovered on this node, if there is one.
    pub(crate) refusal: Option<ClusterError>,
    /// The last revision of this node's copy, whichever lineage it is of.
    pub(crate) revision: u64,
    /// The wall time, in milliseconds since 1970.
    pub(crate) wall_ms: u64,
}

impl Coordinator {
    /// Begins a new lineage with the newest map that this node knows, and with this node as its
    /// only voter. If another cluster does not give way, it does so now. Without one, this is
    /// refused while a majority of the voters is connected.
    ///
    /// Returns the revision to which the copy of the store must jump, if there is a store.
    pub(crate) fn recover(&mut self, id: RequestId, store: StoreRecovery) -> Option<u64> {
        let answer = self.try_recover(store);
        self.effects.answers.push((id, answer));
        answer.ok().and(self.durable.map.store).map(|_| self.rounds.revision)
    }

    fn try_recover(&mut self, store: StoreRecovery) -> Result<u64, ClusterError> {
        let newest = self.map_to_recover()?;
        let is_strong = newest.store.is_some() || self.rivals.values().any(|rival| rival.store.is_some());
        if let Some(refusal) = store.refusal.filter(|_| is_strong) {
            return Err(refusal);
        }
        let voter_id = self.draw_voter_id();
        let member = ClusterMember { voter_id, ..self.own_entry() };
        let rank = self.rivals.values().map(|rival| rival.rank + 1).max().unwrap_or(1);
        let mut map = newest.recovered(self.origin, self.config.node, member, rank);
        let revision = if is_strong { self.recover_store(&mut map, store) } else { 0 };
        let revision = map.store.map_or(0, |_| revision);
        let epoch = map.epoch;
        self.begin_lineage(voter_id, map);
        self.set_rounds(AcceptedRound { revision, round: None });
        self.tell_all();
        Ok(epoch)
    }

    /// Returns the map with which the new lineage begins.
    fn map_to_recover(&self) -> Result<ClusterMap, ClusterError> {
        let VoterState { voter_id, accepted, map, .. } = &self.durable;
        // The accepted map may have been committed by voters that are lost.
        let newest = if accepted.epoch > map.epoch { accepted.clone() } else { map.clone() };
        // A voter whose copy of the store is damaged cannot decide.
        let has_copy = self.can_accept(&self.rounds) || self.copies.refuses_rounds;
        let is_alive = |node, voter| {
            voter == *voter_id && has_copy
                || self.runs_as(node, voter) && !self.copies.unusable.contains(&node)
        };
        if self.rivals.len() == self.disputes().count() && newest.has_majority(is_alive) {
            return Err(self
                .disputes()
                .next()
                .map_or(ClusterError::NotLost, |(_, name)| ClusterError::Disputed(name)));
        }
        // The removal of this node may be what the lost voters had to decide.
        let is_removed = |map: &ClusterMap| map.removed.contains_key(&self.config.node);
        let newest = if is_removed(&newest) { map.clone() } else { newest };
        // If all members have gone to other clusters, none of them can let this node return.
        let is_left = newest.members.keys().all(|member| self.rivals.contains_key(member));
        if is_removed(&newest) && !is_left { Err(ClusterError::Removed) } else { Ok(newest) }
    }

    /// Lets the new map replace the stores of the rivals, and orders it after all earlier
    /// recoveries. Returns the new revision.
    fn recover_store(&self, map: &mut ClusterMap, store: StoreRecovery) -> u64 {
        let stores = self.rivals.values().filter_map(|rival| rival.store);
        let given_up = stores.filter(|given_up| Some(*given_up) != map.store);
        map.replaces = given_up.chain(map.replaces.iter().rev().copied()).take(REPLACED_MAX).collect();
        let recoveries = self.rivals.values().map(|rival| rival.recoveries);
        let known = recoveries.chain([map.lineage.recoveries, store.revision, self.rounds.revision]).max();
        let known = known.expect("this node knows a revision");
        let wall_us = store.wall_ms.saturating_mul(1_000);
        // The other half of the numbers is left for the revisions that follow.
        let is_rise = (known + 1..crate::base::id::SEQ_MAX / 2).contains(&wall_us);
        let revision = if is_rise && !self.planted.has(Bug::RecoveryAddsConstant) {
            wall_us
        } else {
            known + REVISION_JUMP
        };
        if !self.planted.has(Bug::RecoveriesCounted) {
            map.lineage.recoveries = revision;
        }
        revision
    }
}

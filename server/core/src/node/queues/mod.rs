//! The homes of queue databases: one node at a time runs all writes to those of a shard.
//!
//! 1. A node that has clients [claims](claim) the shard, and needs [promises](promiser) from a
//!    majority of its holders. A promise outlasts the time for which the home relies on it.
//! 2. A new home first fetches what a majority has.
//! 3. A reply waits until a majority has all that the home had. That counts only within the tenure.
//! 4. The deltas of a [unit](super::clients::unit) are applied together everywhere.
//!
//! So a home has every write that an earlier one has confirmed. All state is in memory.

pub(super) mod tenure;
mod promiser;
mod claim;
mod election;

use super::clients::condition::{Condition, Wait};
use super::clients::level::Level;
use super::clients::waits::Waiter;
use super::{Node, Output};
use crate::id::{NodeId, OriginId, ShardId};
use crate::name::{Bucket, DATABASES, DATABASES_ALL, ShardCount};
use crate::planted::Bug;
use crate::promise::PromiseMessage;
use crate::room::Room;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use claim::{HomeWait, TENURE_MS};
use election::{HolderFacts, HomeElection};

/// The shards of the queue databases.
#[derive(Clone, Debug)]
pub(crate) struct QueueHomes {
    shards: BTreeMap<ShardId, HomeElection>,
    /// True if this node is about to stop.
    pub(crate) is_stopping: bool,
    /// True while the syncs of the disk are slow.
    pub(crate) has_slow_disk: bool,
}

impl QueueHomes {
    pub(crate) fn new(shards: ShardCount, run: OriginId) -> QueueHomes {
        let shard = |number| shards.shard_of_queue(&Bucket::of_database(number));
        let shards = (DATABASES..DATABASES_ALL).map(|number| (shard(number), HomeElection::new(run)));
        QueueHomes { shards: shards.collect(), is_stopping: false, has_slow_disk: false }
    }

    /// Takes note that a client needs the home of a shard.
    pub(crate) fn want(&mut self, shard: ShardId, now_ms: u64) {
        self.shards.get_mut(&shard).into_iter().for_each(|election| election.want(now_ms));
    }

    /// True if this node may write to the queue databases of a shard.
    pub(crate) fn admits(&self, shard: ShardId, now_ms: u64) -> bool {
        let claim = self.shards.get(&shard).and_then(|election| election.claim.as_ref());
        claim.is_some_and(|claim| claim.admits(now_ms))
    }

    /// Takes the end of a wait of this node as a home.
    pub(crate) fn waited(&mut self, shard: ShardId, deltas: u64, is_met: bool, now_ms: u64) {
        if let Some(claim) = self.shards.get_mut(&shard).and_then(|election| election.claim.as_mut()) {
            claim.waited(deltas, is_met, now_ms);
        }
    }
}

impl Node {
    /// Takes a peer's message about a promise.
    pub(crate) fn hear_promise(&mut self, from: NodeId, message: PromiseMessage) {
        self.elect(message.shard, |election, facts, outputs| election.hear(facts, from, message, outputs));
    }

    /// Does what is due for the shards whose homes are in use, or for all. The waits that it begins
    /// share the poll at the end of the turn.
    pub(crate) fn advance_homes(&mut self, is_for_all: bool) {
        let due = self.homes.shards.iter().filter(|(_, it)| is_for_all || it.is_in_use(self.stepped_ms));
        for shard in due.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            self.elect(shard, HomeElection::advance);
        }
    }

    /// Runs a step of an election, and then the waits and outputs that follow from it.
    fn elect(
        &mut self,
        shard: ShardId,
        act: impl FnOnce(&mut HomeElection, &HolderFacts<'_>, &mut Vec<Output>),
    ) {
        let Some(own) = self.membership.members().map(|members| members.own) else { return };
        if !self.homes.shards.contains_key(&shard) {
            return;
        }
        let (now_ms, planted) = (self.stepped_ms, self.config.planted);
        let is_complete = self.completeness().is_complete(shard);
        let can_serve = self.versions.own().is_switched()
            && self.serves(shard)
            && self.membership.is_voter_of(shard)
            && !self.shards[shard].replica.is_out_of_service()
            && !self.homes.is_stopping;
        let facts = HolderFacts {
            shard,
            own,
            now_ms,
            deltas: self.shards[shard].replica.vector().deltas(),
            is_complete,
            can_serve,
            is_well: !self.homes.has_slow_disk && self.room == Room::Enough && self.lack().is_none(),
            membership: &self.membership,
            planted,
        };
        let election = self.homes.shards.get_mut(&shard).expect("the shard has a queue database");
        let before = election.claim.as_ref().map(|claim| claim.began_ms);
        act(election, &facts, &mut self.turn.outputs);
        if before.is_some() && election.claim.as_ref().map(|claim| claim.began_ms) != before {
            self.waits.forget_home(shard);
        }
        // A wait may end at once.
        let deltas = facts.deltas;
        while let Some(wait) =
            self.homes.shards.get_mut(&shard).and_then(|it| it.claim.as_mut()?.next_wait(deltas))
        {
            let vector = self.shards[shard].replica.vector();
            let (until, deadline_ms) = match wait {
                HomeWait::Newest if planted.has(Bug::HomeLacksWrites) => {
                    (Condition::Arrived(vector.clone()), 0)
                }
                HomeWait::Newest => (Condition::Newest(Level::Quorum), now_ms + TENURE_MS),
                HomeWait::Copied if planted.has(Bug::HomeConfirmsAlone) => {
                    (Condition::Arrived(vector.clone()), 0)
                }
                HomeWait::Copied => (Condition::Copied(vector.clone(), Level::Quorum), u64::MAX),
            };
            self.begin_wait(now_ms, Waiter::Home(deltas), Wait { shard, until, deadline_ms });
        }
        let state = self.homes.shards.get_mut(&shard).and_then(|election| election.news(own, now_ms));
        self.turn.outputs.extend(state.map(|state| Output::Home { shard, state }));
    }
}

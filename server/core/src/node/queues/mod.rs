//! The homes of queue databases: one node at a time runs all writes to those of a shard.
//!
//! 1. A node that has clients [claims](claim) the shard, and needs [promises](promiser) from a
//!    majority of its holders. A promise outlasts the time for which the home relies on it.
//! 2. A new home first fetches what a majority has.
//! 3. A reply waits until a majority has all that the home had. That counts only within the tenure.
//! 4. The deltas of a [unit](super::clients::unit) are applied together everywhere.
//!
//! So a home has every write that an earlier one has confirmed. All state is in memory. An
//! operator chooses [the majority](crate::cluster::coordinator::QueueMajority).

pub(super) mod tenure;
mod promiser;
mod express;
mod claim;
mod holder;
mod election;

use super::clients::condition::{Condition, Wait};
use super::clients::level::Level;
use super::clients::waits::Waiter;
use super::{Members, Node, Output};
use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::base::name::ShardCount;
use crate::base::planted::{Bug, Planted};
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::{ClusterCommand, QueueRules};
use crate::cluster::health::SLOW_MEMORY_MS;
use crate::cluster::room::Room;
use crate::message::promise::PromiseMessage;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use claim::{HomeWait, TENURE_MS};
use election::HomeElection;
use express::Express;
use holder::HolderFacts;

/// Maximum gain of the cluster time that counts as rounding and not as a step, in milliseconds.
const ROUNDING_MS: i64 = 2;

/// The shards of the queue databases.
#[derive(Clone, Debug)]
pub(crate) struct QueueHomes {
    shards: BTreeMap<ShardId, HomeElection>,
    /// True if this node is about to stop.
    pub(crate) is_stopping: bool,
    /// The time until which the disk counts as slow, in milliseconds.
    slow_until_ms: u64,
    /// For each shard with locks: the first own delta after the cluster time has stepped forward,
    /// and its lowest lead since then in milliseconds.
    steady: BTreeMap<ShardId, (Dot, i64)>,
}

impl QueueHomes {
    pub(crate) fn new(shards: ShardCount, run: OriginId) -> QueueHomes {
        let shards = shards.queue_shards().map(|shard| (shard, HomeElection::new(run)));
        QueueHomes { shards: shards.collect(), is_stopping: false, slow_until_ms: 0, steady: BTreeMap::new() }
    }

    /// Takes note whether the last syncs were slow.
    pub(crate) fn set_slow_disk(&mut self, is_slow: bool, now_ms: u64) {
        self.slow_until_ms = if is_slow { u64::MAX } else { self.slow_until_ms.min(now_ms + SLOW_MEMORY_MS) };
    }

    /// Returns the first own delta since which the cluster time has not stepped forward. It does
    /// that when the clocks of other nodes begin to count, which shortens every earlier lock.
    pub(crate) fn steady_since(&mut self, shard: ShardId, next: Dot, lead_ms: i64) -> Dot {
        let (since, lowest_ms) = self.steady.entry(shard).or_insert((Dot::new(next.origin, 1), lead_ms));
        if since.origin != next.origin || lead_ms > lowest_ms.saturating_add(ROUNDING_MS) {
            (*since, *lowest_ms) = (next, lead_ms);
        }
        *lowest_ms = lead_ms.min(*lowest_ms);
        *since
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

    /// Returns the free space that a majority has for the writes of this node as a home.
    pub(crate) fn room(&self, shard: ShardId) -> Room {
        self.shards
            .get(&shard)
            .and_then(|election| election.claim.as_ref())
            .map_or(Room::Enough, |claim| claim.room)
    }

    /// Returns the room that this node's disk has for the deltas of a shard. If a home needs this
    /// replica, they may use the reserve: otherwise no reply would leave, and no queue be drained.
    pub(crate) fn room_for_deltas(&self, own: Room, shard: ShardId, now_ms: u64) -> Room {
        let has_reserve = matches!(own, Room::Low | Room::Removals);
        if has_reserve && self.shards.get(&shard).is_some_and(|it| it.needs_reserve(now_ms)) {
            Room::Enough
        } else {
            own
        }
    }

    /// True while this node would not yet support the successor of some home.
    pub(crate) fn holds_back(&self, now_ms: u64) -> bool {
        self.shards.values().any(|election| election.holds_back(now_ms))
    }

    /// Lets a peer that has connected hear of this node's homes at once. Express deltas may have
    /// been lost with its last connection.
    pub(crate) fn peer_up(&mut self) {
        for claim in self.shards.values_mut().filter_map(|it| it.claim.as_mut()) {
            (claim.has_newcomer, claim.express) = (true, Express::default());
        }
    }

    /// Returns the express deltas of a shard that this node claims.
    pub(crate) fn express(&mut self, shard: ShardId) -> Option<&mut Express> {
        Some(&mut self.shards.get_mut(&shard)?.claim.as_mut()?.express)
    }

    /// Takes the end of a wait of this node as a home.
    pub(crate) fn waited(&mut self, shard: ShardId, deltas: u64, is_met: bool, now_ms: u64) {
        if let Some(claim) = self.shards.get_mut(&shard).and_then(|election| election.claim.as_mut()) {
            claim.waited(deltas, is_met, now_ms);
        }
    }

    /// Returns the next wait that this node needs as a home, and counts it as open.
    fn next_wait(
        &mut self,
        shard: ShardId,
        vector: &VersionVector,
        now_ms: u64,
        planted: Planted,
    ) -> Option<(Waiter, Wait)> {
        let claim = self.shards.get_mut(&shard)?.claim.as_mut()?;
        let level = if claim.majority.needs_all() { Level::Quorum } else { Level::RegionQuorum };
        let (until, deadline_ms) = match claim.next_wait(vector.deltas())? {
            HomeWait::Newest if planted.has(Bug::HomeLacksWrites) => (Condition::Arrived(vector.clone()), 0),
            HomeWait::Newest => (Condition::Newest(level), now_ms + TENURE_MS),
            HomeWait::Copied if planted.has(Bug::HomeConfirmsAlone) => {
                (Condition::Arrived(vector.clone()), 0)
            }
            HomeWait::Copied => (Condition::Copied(vector.clone(), level), u64::MAX),
        };
        Some((
            Waiter::Home(vector.deltas(), claim.majority.is_changing()),
            Wait { shard, until, deadline_ms },
        ))
    }

    /// Returns the news about this node's homes for which a change of the majority waits.
    fn copied(&self, rules: &QueueRules, shards: ShardCount) -> Option<ClusterCommand> {
        let copied = self.shards.iter().filter(|(shard, election)| {
            rules.awaits(**shard)
                && election.claim.as_ref().is_some_and(|claim| claim.has_copied(rules.since))
        });
        let copied: BTreeSet<ShardId> = copied.map(|(shard, _)| *shard).collect();
        (!copied.is_empty()).then_some(ClusterCommand::QueuesCopied { copied, shards, since: rules.since })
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
        if is_for_all && let Some(members) = self.membership.members() {
            let command = self.homes.copied(&members.queues, self.config.shards);
            self.coordinate(|coordinator| coordinator.set_queues_copied(command));
        }
    }

    /// Runs a step of an election, and then the waits and outputs that follow from it.
    fn elect(
        &mut self,
        shard: ShardId,
        act: impl FnOnce(&mut HomeElection, &HolderFacts<'_>, &mut Vec<Output>),
    ) {
        let Some(members @ &Members { own, .. }) = self.membership.members() else { return };
        if !self.homes.shards.contains_key(&shard) {
            return;
        }
        let (now_ms, planted) = (self.stepped_ms, self.config.planted);
        let is_complete = if members.queues.majority.region().is_some_and(|it| members.is_in_region(own, it))
        {
            self.completeness().is_complete_in_region(shard)
        } else {
            self.completeness().is_complete(shard)
        };
        let can_serve = self.serves(shard)
            && self.membership.is_voter_of(shard)
            && !self.shards[shard].replica.is_out_of_service()
            && !self.readiness.is_in_bootstrap()
            && !self.homes.is_stopping;
        let facts = HolderFacts {
            shard,
            own,
            now_ms,
            deltas: self.shards[shard].replica.vector().deltas(),
            is_complete,
            can_serve,
            is_well: now_ms >= self.homes.slow_until_ms && self.room == Room::Enough && self.lack().is_none(),
            room: self.room,
            membership: &self.membership,
            members,
            planted,
        };
        let election = self.homes.shards.get_mut(&shard).expect("the shard has a queue database");
        let before = election.claim.as_ref().map(|claim| claim.began_ms);
        act(election, &facts, &mut self.turn.outputs);
        if before.is_some() && election.claim.as_ref().map(|claim| claim.began_ms) != before {
            self.waits.forget_home(shard);
        }
        // A wait may end at once.
        while let Some((waiter, wait)) =
            self.homes.next_wait(shard, self.shards[shard].replica.vector(), now_ms, planted)
        {
            self.begin_wait(now_ms, waiter, wait);
        }
        let state = self.homes.shards.get_mut(&shard).and_then(|election| election.news(own, now_ms));
        self.turn.outputs.extend(state.map(|state| Output::Home { shard, state }));
    }
}

//! The homes of queue databases: one node at a time runs all writes to those of a shard.
//!
//! 1. A node that has clients [claims](claim) the shard, and needs [promises](promiser) from a
//!    majority of its holders. A promise outlasts the time for which the home relies on it.
//! 2. The home collects its [writes] in rounds. No replica applies a round until a majority has
//!    stored it in its [vote]. So replicas have only committed writes.
//! 3. A new home first takes [office]: it ends the round that its predecessor has left open.
//! 4. The deltas of a [unit](super::clients::unit) are applied together everywhere.
//! 5. A job that was lost with a home runs at the next one, if its [history] shows that no round
//!    has it.
//!
//! Writes are safe by the votes alone. The promises let the home read without asking. An operator
//! chooses [the majority](crate::cluster::coordinator::QueueMajority).
//!
//! Until the switch to format 11 there are no rounds. The home applies a write at once, and its
//! reply waits until a majority has all that the home had.
//!
//! - A term begins with the number of recoveries and the epoch of the holders or of the majority
//!   rule. So a region that was forced out loses when it returns.
//! - Rounds have an origin of their own, because other keys use the run's dots meanwhile. It is
//!   replaced when a round was not applied, so no dot has two contents.
//! - A new replica copies the votes of as many holders as make it complete. An empty disk first
//!   waits until its forgotten answers no longer count, unless all holders answer. So does a move.
//! - Reads run between rounds, at the time of the next one. Otherwise a read could see a key expire
//!   that an open `PERSIST` keeps. Reads at a level, backups and purges wait until the holders that
//!   they ask have no open round. A round that stays open calls for a home.
//! - A round carries the names and replies of its jobs, so the client's node can fetch a lost reply
//!   from any holder. Without one it sends the job once more, unless the job may publish.
//! - Holders promise only under the majority rule that they know. So a home under the joint rule
//!   shows that no earlier home is left, and its first round that both majorities have all writes.
//!   The coordinator ends a change of the rule when each shard has had such a home.
//! - A promise reports the free space of its disk. Without a majority that has room, the home
//!   refuses producers, and asks the holders to take its deltas all the same. Otherwise one
//!   postponed delta would hold up every reply.
//! - A lane belongs to the shard, because a job is applied only after the earlier writes to other
//!   keys there. The home itself sends or fetches what a majority lacks. Only it can tell that from
//!   deltas that are on their way: its polls follow them in the lane.
//! - Homes exist on demand. A cluster that uses no queue database only copies votes when its
//!   holders change.

pub(super) mod tenure;
mod promiser;
mod express;
mod holder;
mod history;
mod vote;
mod canvass;
mod office;
mod claim;
mod rounds;
mod election;
pub(super) mod writes;

use super::clients::condition::{Condition, Wait};
use super::clients::level::Level;
use super::clients::waits::Waiter;
use super::cluster::membership::Membership;
use super::replication::polls::Polls;
use super::shard::Shards;
use super::{Config, Members, Node, Now, Output, Turn};
use crate::base::id::{Dot, NodeId, OriginId, ShardId};
use crate::base::name::ShardCount;
use crate::base::planted::{Bug, Planted};
use crate::causal::version_vector::VersionVector;
use crate::cluster::coordinator::{ClusterCommand, QueueRules};
use crate::cluster::health::SLOW_MEMORY_MS;
use crate::cluster::room::Room;
use crate::message::PollId;
use crate::message::queue_round::QueueRound;
use crate::store::storage::{Read, StorageError};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use claim::{Claim, HomeWait};
use election::HomeElection;
use express::Express;
use holder::{HolderFacts, scope_of};
use promiser::TENURE_MS;
use vote::HolderVote;
use writes::QueueDraft;

/// Maximum gain of the cluster time that counts as rounding and not as a step, in milliseconds.
const ROUNDING_MS: i64 = 2;

/// The shards of the queue databases.
#[derive(Clone, Debug)]
pub(crate) struct QueueHomes {
    shards: BTreeMap<ShardId, HomeElection>,
    /// The round that is being made.
    pub(crate) draft: Option<QueueDraft>,
    /// True if this node is about to stop.
    pub(crate) is_stopping: bool,
    /// The time until which the disk counts as slow, in milliseconds.
    slow_until_ms: u64,
    /// For each shard with locks: the first own delta after the cluster time has stepped forward,
    /// and its lowest lead since then in milliseconds.
    steady: BTreeMap<ShardId, (Dot, i64)>,
}

impl QueueHomes {
    /// Reads the votes. `is_intact` is false for a disk that may have lost some.
    pub(crate) fn open(
        disk: &dyn Read,
        config: &Config,
        run: OriginId,
        is_intact: bool,
    ) -> Result<QueueHomes, StorageError> {
        let open = |shard| Ok((shard, HomeElection::new(run, HolderVote::open(disk, shard, is_intact)?)));
        let shards = config.shards.queue_shards().map(open).collect::<Result<_, StorageError>>()?;
        Ok(QueueHomes { shards, draft: None, is_stopping: false, slow_until_ms: 0, steady: BTreeMap::new() })
    }

    pub(crate) fn has_queues(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// False if a shard has queue databases, and this node has yet to copy the votes on them.
    pub(crate) fn has_copied_votes(&self, shard: ShardId, membership: &Membership) -> bool {
        self.shards.get(&shard).is_none_or(|it| it.rounds.vote.is_copied(scope_of(membership, shard)))
    }

    /// Returns the last delta of a round that this node has accepted and not applied.
    pub(crate) fn open_delta(&self, shard: ShardId, shards: &Shards) -> Option<Dot> {
        self.shards.get(&shard)?.rounds.vote.open_delta(shards[shard].replica.vector())
    }

    /// Returns the shards with a committed round that is not applied here.
    pub(crate) fn committed(&self) -> Vec<ShardId> {
        let committed = self.shards.iter().filter(|(_, it)| it.rounds.vote.committed_round().is_some());
        committed.map(|(shard, _)| *shard).collect()
    }

    /// Keeps a peer's poll of some shards until their open rounds have ended.
    pub(crate) fn hold_poll(
        &mut self,
        now: Now,
        (from, id): (NodeId, PollId),
        polled: Vec<ShardId>,
        membership: &Membership,
        shards: &Shards,
    ) {
        for shard in polled {
            // The peer asks again if this node may have forgotten a round.
            if self.has_copied_votes(shard, membership)
                && let Some(election) = self.shards.get_mut(&shard)
            {
                election.rounds.hold_poll(now, from, id, shards[shard].replica.vector());
            }
        }
    }

    /// Lets the polls be answered whose rounds have ended.
    pub(crate) fn release_polls(&mut self, shards: &Shards, polls: &mut Polls) {
        for (shard, election) in &mut self.shards {
            election.rounds.release_polls(*shard, shards, polls);
        }
    }

    /// Writes the votes that have changed, and tells the holders of committed rounds.
    pub(crate) fn end_turn(&mut self, membership: &Membership, turn: &mut Turn, planted: Planted) {
        for (shard, election) in &mut self.shards {
            election.rounds.end_turn(*shard, membership, turn, planted);
        }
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

    /// True if a node that a question at this level does not reach may return with a round, which
    /// the next home would commit. Only the opening round of a home rules that out.
    pub(crate) fn may_miss_round(
        &self,
        shard: ShardId,
        level: Level,
        membership: &Membership,
        now_ms: u64,
    ) -> bool {
        let Some(election) = self.shards.get(&shard) else { return false };
        let term = election.rounds.vote.round().id.term;
        let may_have_left = term.rule < scope_of(membership, shard).rule();
        let is_home = election.claim.as_ref().is_some_and(|claim| claim.admits(now_ms));
        term.number > 0 && (may_have_left || level != Level::All && !is_home)
    }

    /// True if this node may write to the queue databases of a shard.
    pub(crate) fn admits(&self, shard: ShardId, now_ms: u64) -> bool {
        let is_in_round = self.draft.as_ref().is_some_and(|it| it.shard == shard && it.before.is_some());
        self.claim(shard).is_some_and(|claim| claim.admits(now_ms) && (is_in_round || claim.writes_at_once()))
    }

    /// Returns the free space that a majority has for the writes of this node as a home.
    pub(crate) fn room(&self, shard: ShardId) -> Room {
        self.claim(shard).map_or(Room::Enough, |claim| claim.room)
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

    fn claim(&self, shard: ShardId) -> Option<&Claim> {
        self.shards.get(&shard)?.claim.as_ref()
    }

    /// Proposes the writes of clients.
    fn propose(&mut self, shard: ShardId, round: QueueRound, now_ms: u64) {
        let HomeElection { claim, rounds, .. } = self.shards.get_mut(&shard).expect("the shard has a home");
        let office = claim.as_mut().and_then(|claim| claim.office.as_mut()).expect("the home has rounds");
        assert!(office.is_idle(), "{shard:?} has two open rounds");
        rounds.proposed = round.last();
        office.propose(round, &mut rounds.vote, &mut rounds.canvass, now_ms);
    }

    /// Returns the next wait that this node needs as a home, and counts it as open.
    fn next_wait(
        &mut self,
        shard: ShardId,
        vector: &VersionVector,
        now_ms: u64,
        planted: Planted,
    ) -> Option<(Waiter, Wait)> {
        let HomeElection { claim, rounds, .. } = self.shards.get_mut(&shard)?;
        let claim = claim.as_mut()?;
        let lacks_base = rounds.canvass.is_waiting_for(rounds.vote.round().id);
        let level = if claim.majority.needs_all() { Level::Quorum } else { Level::RegionQuorum };
        let (until, deadline_ms) = match claim.next_wait(vector.deltas(), lacks_base)? {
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

    /// Runs a step of an election, and then the votes, waits and outputs that follow from it.
    pub(super) fn elect(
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
        let replica = &self.shards[shard].replica;
        let is_well =
            now_ms >= self.homes.slow_until_ms && self.room == Room::Enough && self.lack().is_none();
        let has_rounds = self.versions.own().has_format(11);
        let facts = HolderFacts {
            shard,
            own,
            now_ms,
            deltas: replica.vector().deltas(),
            is_complete,
            can_serve,
            // A repair holds up the committed rounds.
            is_well: is_well && !(has_rounds && replica.is_frozen()),
            room: self.room,
            takes_deltas: self.has_room_for(shard),
            has_rounds,
            scope: scope_of(&self.membership, shard),
            replica,
            membership: &self.membership,
            members,
            planted,
        };
        let election = self.homes.shards.get_mut(&shard).expect("the shard has a queue database");
        let before = election.claim.as_ref().map(|claim| claim.began_ms);
        act(election, &facts, &mut self.turn.outputs);
        if has_rounds {
            election.rounds.advance(&facts, election.claim.as_mut(), &mut self.turn.outputs);
        }
        if before.is_some() && election.claim.as_ref().map(|claim| claim.began_ms) != before {
            self.waits.forget_home(shard);
        }
        if let Some((waiter, wait)) = self.homes.next_wait(shard, replica.vector(), now_ms, planted) {
            self.begin_wait(now_ms, waiter, wait);
            // The wait may have ended at once, and the home can go on.
            return self.elect(shard, HomeElection::look);
        }
        let state = self.homes.shards.get_mut(&shard).and_then(|election| election.news(own, now_ms));
        self.turn.outputs.extend(state.map(|state| Output::Home { shard, state }));
    }
}

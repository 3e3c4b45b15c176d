//! Requests that wait for other holders of a shard. Consistency levels and sessions need no more:
//!
//! - A write is applied as always. Then it waits until enough holders have it.
//! - Before a read, the node waits until it has what enough holders have, or what a session has
//!   seen. Then it reads as always.
//!
//! While requests wait for a shard, the node polls the shard's holders: at once, and then with each
//! tick. A majority of the holders that have a write, and a majority that is asked later, have one
//! holder in common. That is true only if no disk forgets what it has acknowledged, so a replica
//! counts only while it is *complete*:
//!
//! - A disk that was empty when its node joined, or is a copy, counts when it has everything that
//!   half of the holders had, or all other nodes if most disks were lost.
//! - When the holders change, each replica counts again when it has what half of them had, itself
//!   included.
//! - After a recovery with an old map, a new copy may be the only one that the map lists. It also
//!   counts when it has what all other nodes had.
//!
//! [`region`](super::region) adds a rule for the level `region_quorum`.
//!
//! While a shard moves, a level needs its part of the holders and its part of the next ones. A
//! former holder waits too, before it deletes its copy ([`moves`](super::moves)), and so does a
//! purge ([`expire`](super::expire)).

use super::condition::{Condition, Wait, Waited};
use super::level::Level;
use super::polls::PolledPeer;
use super::{Node, Now, Output};
use crate::coordinator::Coordinator;
use crate::id::{NodeId, RequestId, ShardId};
use crate::message::{Message, PollId, PollScope, ReplicaReport};
use crate::planted::Bug;
use crate::version_vector::VersionVector;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// Time for former holders of a shard to hand over what only they have, in milliseconds. Until then
/// nothing counts as lost.
const HAND_OVER_MS: u64 = 10_000;
/// Maximum time for the answers to the question of a former holder, in milliseconds. It may have
/// got something new meanwhile.
const ANSWER_MS: u64 = 5_000;
/// Maximum number of requests that wait. Further ones end at once, without success.
const WAITS_MAX: usize = 4_096;

/// A participant that waits for the holders of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Waiter {
    /// This node, which does not hold the shard any more or was removed, and hands its copy over.
    FormerHolder,
    /// The purge of this node.
    Purge,
    /// A request.
    Request(RequestId),
}

impl Waiter {
    /// Returns the range of the requests that wait for a shard.
    fn requests(shard: ShardId) -> RangeInclusive<(ShardId, Waiter)> {
        (shard, Waiter::Request(RequestId(0)))..=(shard, Waiter::Request(RequestId(u64::MAX)))
    }

    /// Returns the range of all that waits for a shard.
    fn all(shard: ShardId) -> RangeInclusive<(ShardId, Waiter)> {
        (shard, Waiter::FormerHolder)..=(shard, Waiter::Request(RequestId(u64::MAX)))
    }
}

/// Everything that waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    open: BTreeMap<(ShardId, Waiter), OpenWait>,
    /// Number of purges among them. They take no room from requests.
    purges: usize,
    /// The poll to send at the end of the turn, and its shards.
    poll: Option<(PollId, BTreeSet<ShardId>)>,
}

#[derive(Clone, Debug)]
struct OpenWait {
    wait: Wait,
    /// The first poll whose answers count.
    first_poll: u64,
    /// The other holders that have answered, or that have what a write waits for.
    holders: BTreeSet<NodeId>,
    /// Those of them whose disks were intact when they answered.
    intact: BTreeSet<NodeId>,
    /// Everything that these holders have.
    joined: VersionVector,
}

impl Waits {
    /// True if a request waits for a shard.
    pub(super) fn has_requests(&self, shard: ShardId) -> bool {
        self.open.range(Waiter::requests(shard)).next().is_some()
    }
}

impl Node {
    /// Begins the wait of a request.
    pub(super) fn wait(&mut self, now: Now, id: RequestId, wait: Wait) {
        if self.waits.open.len() >= WAITS_MAX + self.waits.purges || !self.serves(wait.shard) {
            let waited = Waited { copies: 0, wanted: 1, is_lost: false };
            return self.turn.outputs.push(Output::Waited { id, waited });
        }
        self.begin_wait(now.mono_ms, Waiter::Request(id), wait);
    }

    /// Asks the holders of a shard whether they have everything that this former holder has. Asks
    /// them again if it waits for their answers.
    pub(super) fn ask_holders(&mut self, now: Now, shard: ShardId) {
        if self.waits.open.contains_key(&(shard, Waiter::FormerHolder)) {
            self.poll_shard(now.mono_ms, shard);
            return;
        }
        let until = Condition::Copied(self.shards[shard].replica.vector().clone(), Level::Quorum);
        let deadline_ms = now.mono_ms.saturating_add(ANSWER_MS);
        self.begin_wait(now.mono_ms, Waiter::FormerHolder, Wait { shard, until, deadline_ms });
    }

    /// Begins the wait of a purge, which has its own limit of time.
    pub(super) fn begin_purge_wait(&mut self, shard: ShardId, until: Condition) {
        self.waits.purges += 1;
        self.begin_wait(self.stepped_ms, Waiter::Purge, Wait { shard, until, deadline_ms: u64::MAX });
    }

    /// Ends the wait of a purge without a result.
    pub(super) fn forget_purge_wait(&mut self, shard: ShardId) {
        self.waits.purges -= usize::from(self.waits.open.remove(&(shard, Waiter::Purge)).is_some());
    }

    /// Forgets the answers of the holders of a shard, because it has other holders now.
    pub(super) fn forget_answers(&mut self, shard: ShardId) {
        for (_, open) in self.waits.open.range_mut(Waiter::all(shard)) {
            (open.holders, open.intact, open.joined) = Default::default();
        }
    }

    fn begin_wait(&mut self, now_ms: u64, waiter: Waiter, wait: Wait) {
        let shard = wait.shard;
        let first_poll = self.poll_shard(now_ms, shard);
        let (holders, intact, joined) = Default::default();
        self.waits.open.insert((shard, waiter), OpenWait { wait, first_poll, holders, intact, joined });
        self.end_waits(shard, None);
    }

    /// Ends the waits that have lasted too long, and polls again for the others.
    pub(super) fn waits_due(&mut self, now: Now) {
        let shards: BTreeSet<ShardId> = self.waits.open.keys().map(|(shard, _)| *shard).collect();
        for shard in shards {
            self.end_waits(shard, Some(now.mono_ms));
            // Nobody waits for a former holder or a purge.
            if self.waits.has_requests(shard) {
                self.poll_shard(now.mono_ms, shard);
            }
        }
    }

    /// Adds a shard to the poll at the end of the turn. Returns the number of the poll.
    pub(super) fn poll_shard(&mut self, now_ms: u64, shard: ShardId) -> u64 {
        let (id, mut shards) =
            self.waits.poll.take().unwrap_or_else(|| (self.next_poll(now_ms), BTreeSet::new()));
        shards.insert(shard);
        self.waits.poll = Some((id, shards));
        id.number
    }

    /// True while a wait for a shard needs holders of other regions.
    pub(super) fn waits_for_other_regions(&self, shard: ShardId) -> bool {
        self.waits.open.range(Waiter::all(shard)).any(|(_, open)| !open.wait.until.is_regional())
    }

    /// Ends the waits for the shards that have changed in this turn, and sends the poll. To be
    /// called when the turn's deltas are sent, so that a peer has them when it is polled.
    pub(super) fn end_turn_of_waits(&mut self) {
        if !self.waits.open.is_empty() {
            let changed: Vec<ShardId> = self.turn.changed.iter().copied().collect();
            changed.into_iter().for_each(|shard| self.end_waits(shard, None));
        }
        let Some((id, shards)) = self.waits.poll.take() else { return };
        let mut by_peer: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
        for shard in shards {
            let asks_all = self.waits_for_other_regions(shard);
            self.membership
                .connected_holders(shard)
                .into_iter()
                .filter(|peer| asks_all || self.membership.counts_in_region(*peer))
                .for_each(|peer| by_peer.entry(peer).or_default().push(shard));
        }
        for (to, shards) in by_peer {
            let message = Message::Poll { id, scope: PollScope::Shards(shards) };
            self.turn.outputs.push(Output::Send { to, message });
        }
    }

    /// Takes the states of replicas for which requests wait. What is lacking here is pulled at
    /// once.
    pub(super) fn hear_replicas(&mut self, now: Now, from: NodeId, id: PollId, replicas: Vec<ReplicaReport>) {
        let planted = self.config.planted;
        let is_in_region = self.membership.counts_in_region(from);
        let is_intact = self.is_peer_intact(from);
        for ReplicaReport { shard, vector, holders_since, .. } in replicas {
            // Both nodes must know the same holders.
            if holders_since != self.membership.holders_since(shard)
                || !self.membership.peer_holds(from, shard)
            {
                continue;
            }
            let open = self.waits.open.range_mut(Waiter::all(shard));
            let is_asked =
                |open: &OpenWait| id.number >= open.first_poll || planted.has(Bug::OldAnswerCounts);
            for ((_, waiter), open) in open.filter(|(_, open)| is_asked(open)) {
                let counts = match &open.wait.until {
                    until if until.is_regional() && !is_in_region => false,
                    Condition::Copied(wanted, _) | Condition::Replicated(wanted, _) => {
                        vector.includes(wanted)
                    }
                    // A node that lags would never catch up with a holder's later answers.
                    Condition::Newest(_) if *waiter == Waiter::Purge => !open.holders.contains(&from),
                    Condition::Newest(_) | Condition::Arrived(_) => true,
                };
                if counts {
                    open.holders.insert(from);
                    open.intact.extend(is_intact.then_some(from));
                    open.joined.join(&vector);
                }
            }
            let state = &self.shards[shard];
            let is_holder = self.holds(shard) && self.is_member();
            if is_holder && state.replica.lacks(&vector) && !state.replica.is_out_of_service() {
                self.pull_reported(now, from, shard, vector, true);
            }
            self.end_waits(shard, None);
        }
    }

    /// Ends the waits for a shard whose condition is met, and those whose time is up.
    fn end_waits(&mut self, shard: ShardId, now_ms: Option<u64>) {
        let mut ended = Vec::new();
        for ((_, waiter), open) in self.waits.open.range(Waiter::all(shard)) {
            let waited = self.progress(open);
            let is_late = now_ms.is_some_and(|now_ms| now_ms >= open.wait.deadline_ms);
            if waited.copies >= waited.wanted || waited.is_lost || is_late {
                ended.push((*waiter, waited));
            }
        }
        let has_purge_ended = ended.iter().any(|(waiter, _)| *waiter == Waiter::Purge);
        for (waiter, waited) in ended {
            let open = self.waits.open.remove(&(shard, waiter));
            match (waiter, open.map(|open| open.wait.until)) {
                (Waiter::Request(id), _) => self.turn.outputs.push(Output::Waited { id, waited }),
                (Waiter::FormerHolder, Some(Condition::Copied(asked, _)))
                    if waited.copies >= waited.wanted =>
                {
                    self.give_up_copy(shard, &asked);
                }
                (Waiter::FormerHolder | Waiter::Purge, _) => {}
            }
        }
        if has_purge_ended {
            self.waits.purges -= 1;
            self.advance_purge(shard);
        }
    }

    /// Returns how far a wait is.
    fn progress(&self, open: &OpenWait) -> Waited {
        let OpenWait { wait: Wait { shard, until, .. }, holders, joined, .. } = open;
        let replica = &self.shards[*shard].replica;
        let has = |vector: &VersionVector| !replica.is_out_of_service() && replica.vector().includes(vector);
        match until {
            Condition::Copied(vector, level) => {
                let mut waited =
                    self.count(*shard, holders, has(vector) && self.membership.is_admitted(), *level);
                if self.config.planted.has(Bug::OneCopyIsEnough) {
                    waited.wanted = 1;
                }
                waited
            }
            Condition::Replicated(vector, others) => {
                let copies = holders.len() + usize::from(has(vector));
                Waited { copies, wanted: others.saturating_add(1), is_lost: false }
            }
            Condition::Newest(level) => {
                let mut waited = match level {
                    Level::RegionQuorum => self.count_read_in_region(open),
                    Level::Quorum | Level::All => {
                        self.count(*shard, holders, self.is_complete(*shard), *level)
                    }
                };
                if self.config.planted.has(Bug::MajorityTooSmall) {
                    waited.wanted = (waited.wanted - 1).max(1);
                }
                if !has(joined) {
                    // The answers are complete, and this node still fetches what they have shown.
                    waited.copies = waited.copies.min(waited.wanted - 1);
                }
                waited
            }
            Condition::Arrived(vector) => {
                let has_all = has(vector) || self.config.planted.has(Bug::SessionBehind);
                let mut known = joined.clone();
                known.join(replica.vector());
                let Waited { copies, wanted, .. } =
                    self.count(*shard, holders, self.is_complete(*shard), Level::All);
                // Soon after a shard has moved, a former holder may still have it.
                let handed_over_ms = self.shards[*shard].learned_ms + HAND_OVER_MS;
                let is_moving = self.membership.placed(*shard).is_some() && self.stepped_ms < handed_over_ms;
                let mut is_known = !is_moving;
                // So may a node that was cut off from the holders, and has kept writes for them,
                // and one that is no member: a node with an empty disk meets its cluster again.
                is_known &= self.membership.connected().all(|peer| self.membership.lists(peer));
                for peer in self.membership.data_nodes() {
                    let state =
                        self.shards[*shard].peers.get(&peer).filter(|_| self.membership.is_connected(peer));
                    match state {
                        Some(state) if !state.is_out_of_service() && !state.vector.is_partly_unknown() => {
                            known.join(&state.vector);
                        }
                        _ => is_known = false,
                    }
                }
                let is_lost = copies == wanted && is_known && !known.includes(vector)
                    || self.config.planted.has(Bug::SessionLostEarly);
                Waited { copies: usize::from(has_all), wanted: 1, is_lost: is_lost && !has_all }
            }
        }
    }

    /// True if these peers and this node are enough holders for a level.
    pub(super) fn are_enough(&self, shard: ShardId, peers: &BTreeSet<NodeId>, level: Level) -> bool {
        let Waited { copies, wanted, .. } = self.count(shard, peers, true, level);
        copies >= wanted
    }

    /// Counts the holders that have agreed, this node included if `own_agrees`. While the shard
    /// moves, the part of the holders counts that lacks more.
    fn count(&self, shard: ShardId, agreed: &BTreeSet<NodeId>, own_agrees: bool, level: Level) -> Waited {
        let own = self.membership.members().map(|members| members.own).filter(|_| own_agrees);
        let count = |electorate: BTreeSet<NodeId>| {
            let copies =
                electorate.iter().filter(|node| agreed.contains(node) || own == Some(**node)).count();
            let has_bug = level == Level::RegionQuorum && self.config.planted.has(Bug::RegionMinority);
            let wanted = level.of(electorate.len()) - usize::from(has_bug && electorate.len() > 1);
            Waited { copies, wanted, is_lost: false }
        };
        let electorates = match level {
            Level::RegionQuorum => self.membership.electorates_in_region(shard),
            Level::Quorum | Level::All => self.membership.electorates(shard),
        };
        Waited::least(electorates.into_iter().map(count))
    }

    /// Counts the holders that have answered a read at `region_quorum`. If all holders in the
    /// region have, it does not matter what their disks have lost.
    fn count_read_in_region(&self, open: &OpenWait) -> Waited {
        let OpenWait { wait: Wait { shard, .. }, holders: answered, intact, .. } = open;
        let shard = *shard;
        let is_own = |node: &NodeId| {
            self.membership.is_admitted() && self.membership.members().is_some_and(|it| it.own == *node)
        };
        let mut holders = self.membership.electorates_in_region(shard).into_iter().flatten();
        if holders.all(|node| answered.contains(&node) || is_own(&node)) {
            return self.count(shard, answered, true, Level::RegionQuorum);
        }
        let is_complete = self.is_complete_in_region(shard);
        let waited = self.count(shard, intact, is_complete, Level::RegionQuorum);
        if is_complete { waited } else { Waited { copies: waited.copies.min(waited.wanted - 1), ..waited } }
    }

    // -- complete replicas ------------------------------------------------------------------------

    /// The value of [`is_intact`](super::Membership::is_intact) in the last report of a peer.
    pub(super) fn is_peer_intact(&self, peer: NodeId) -> bool {
        self.polls.peers.get(&peer).is_some_and(|peer| peer.is_intact)
    }

    /// True if a replica has everything that a peer had when both knew the present holders.
    pub(super) fn has_covered(&self, peer: NodeId, shard: ShardId) -> bool {
        self.polls.peers.get(&peer).is_some_and(|peer| {
            let covered_ms = peer.freshness.covered_ms_of(shard);
            peer.epoch >= self.membership.holders_since(shard)
                && covered_ms > Some(self.shards[shard].learned_ms)
        })
    }

    /// True if a replica is complete, and also has the writes of its region.
    pub(super) fn is_complete_in_region(&self, shard: ShardId) -> bool {
        let planted = self.config.planted;
        let has_bug = planted.has(Bug::EmptyReplicaCounts) || planted.has(Bug::FilledTooEarly);
        self.is_complete(shard) && (self.has_writes_of_region(shard) || has_bug)
    }

    /// True if a replica counts for consistency levels.
    pub(super) fn is_complete(&self, shard: ShardId) -> bool {
        if self.shards[shard].replica.is_out_of_service() || !self.membership.is_admitted() {
            return false;
        }
        if !self.holds(shard) {
            return self.config.planted.has(Bug::FormerHolderConfirms);
        }
        let (voters, half) = self.membership.voters_of(shard);
        let since = self.membership.holders_since(shard);
        let is_voter = self.membership.is_voter_of(shard) && !self.membership.is_new_copy(shard);
        let complete_at = self.membership.coordinator().map_or(since, Coordinator::complete_at);
        let has_bug = self.config.planted.has(Bug::EmptyReplicaCounts)
            || self.config.planted.has(Bug::FilledTooEarly) && self.membership.is_awaited(shard);
        if is_voter && complete_at >= since || has_bug {
            return true;
        }
        let is_included =
            |peer: &PolledPeer| peer.freshness.covered_ms_of(shard) > Some(self.shards[shard].learned_ms);
        let is_covered = |holder: &&NodeId| self.has_covered(**holder, shard);
        let holders = self.holders(shard).unwrap_or_default();
        let covered: Vec<&NodeId> = holders.iter().filter(is_covered).collect();
        let is_intact = |holder: &&&NodeId| voters.contains(holder) && self.polls.peers[**holder].is_intact;
        let intact = covered.iter().filter(is_intact).count();
        // After a recovery with an old map, the other copies may be new too.
        let is_new_voter = self.membership.is_new_copy(shard) && self.membership.is_voter_of(shard);
        if !is_new_voter && intact + usize::from(is_voter && self.membership.is_intact()) >= half {
            return true;
        }
        // Only former holders may have the data. Any member may be one, and so may a removed node.
        let lacks = |node: NodeId| !self.polls.peers.get(&node).is_some_and(is_included);
        let mut others = self.membership.data_nodes();
        covered.len() == holders.len() && !others.any(lacks) && !self.membership.connected().any(lacks)
    }

    /// Writes down that all replicas are complete, as soon as they are.
    pub(super) fn become_complete(&mut self) {
        let Some(complete_at) = self.membership.coordinator().map(Coordinator::complete_at) else { return };
        let votes = |shard: &ShardId| self.holds(*shard) && self.membership.is_voter_of(*shard);
        let voted: Vec<ShardId> = self.config.shards.shards().filter(votes).collect();
        let is_current = |shard: &ShardId| complete_at >= self.membership.holders_since(*shard);
        let is_known = complete_at > 0 && voted.iter().all(is_current);
        if !is_known && voted.iter().all(|shard| self.is_complete_in_region(*shard)) {
            let epoch = self.membership.epoch();
            self.coordinate(|coordinator| coordinator.set_complete_at(epoch));
        }
    }

    /// Takes note that a replica has lost deltas that it had acknowledged. It counts again when it
    /// has what half of the other holders had, and it may lack something that it had before.
    pub(super) fn forget_covered(&mut self, shard: ShardId) {
        self.forget_reported(shard);
        self.shards[shard].learned_ms = self.stepped_ms;
        self.coordinate(|coordinator| coordinator.set_complete_at(0));
    }
}

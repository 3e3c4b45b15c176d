//! Requests that wait for other holders of a shard. Consistency levels and sessions need no more:
//!
//! - A write is applied as always. Then it waits until enough holders have it.
//! - Before a read, the node waits until it has what enough holders have, or what a session has
//!   seen. Then it reads as always.
//!
//! While requests wait for a shard, the node polls the shard's holders: at once, and then with each
//! tick. Only [complete](super::completeness) replicas count.
//!
//! While a shard moves, a level needs its part of the holders and its part of the next ones. A
//! former holder waits too, before it deletes its copy ([`moves`](crate::node::cluster::moves)),
//! and so does a purge ([`expire`](crate::node::upkeep::expire)).

use super::completeness::Completeness;
use super::condition::{Condition, Wait, Waited};
use super::level::Level;
use super::open_wait::{OpenWait, OwnRound};
use crate::base::id::{Dot, NodeId, RequestId, ShardId};
use crate::base::planted::{Bug, Planted};
use crate::causal::version_vector::VersionVector;
use crate::message::{Message, PollId, PollScope, ReplicaReport, Report};
use crate::node::cluster::membership::Membership;
use crate::node::replication::polls::Polls;
use crate::node::replication::relay;
use crate::node::{Node, Now, Output, Step};
use crate::store::storage::StorageError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::RangeInclusive;

/// Maximum time for the answers to the question of a former holder, in milliseconds. It may have
/// got something new meanwhile.
const ANSWER_MS: u64 = 5_000;
/// Maximum number of requests that wait for a level or a session. Further ones end at once: a read
/// is 503, and a write 202.
const WAITS_MAX: usize = 4_096;

/// A participant that waits for the holders of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Waiter {
    /// This node, which does not hold the shard any more or was removed, and hands its copy over.
    FormerHolder,
    /// The purge of this node.
    Purge,
    /// This node as the home of queue databases, when its replica had this many deltas. With true,
    /// the condition must be met at `region_quorum` too.
    Home(u64, bool),
    /// A request.
    Request(RequestId),
}

impl Waiter {
    /// Returns the range of the waits for a shard on which clients depend.
    fn requests(shard: ShardId) -> RangeInclusive<(ShardId, Waiter)> {
        (shard, Waiter::Home(0, false))..=(shard, Waiter::Request(RequestId(u64::MAX)))
    }

    /// Returns the range of the waits of a shard's home.
    fn home(shard: ShardId) -> RangeInclusive<(ShardId, Waiter)> {
        (shard, Waiter::Home(0, false))..=(shard, Waiter::Home(u64::MAX, true))
    }

    /// Returns the range of all that waits for a shard.
    fn all(shard: ShardId) -> RangeInclusive<(ShardId, Waiter)> {
        (shard, Waiter::FormerHolder)..=(shard, Waiter::Request(RequestId(u64::MAX)))
    }
}

/// Everything that waits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waits {
    open: BTreeMap<(ShardId, Waiter), OpenWait>,
    /// Number of purges among them. They take no room from requests.
    purges: usize,
    /// The poll to send at the end of the turn, and its shards.
    poll: Option<(PollId, BTreeSet<ShardId>)>,
}

/// The effect of a wait that has ended.
#[derive(Debug)]
enum WaitEnd {
    Request(RequestId, Waited),
    /// Enough holders have everything that this former holder had when it asked.
    HandedOver(VersionVector),
    Purge,
    /// The number in [`Waiter::Home`], and true if the condition is met.
    Home(u64, bool),
}

/// A holder's answer about one shard.
#[derive(Clone, Copy, Debug)]
struct HolderAnswer<'a> {
    from: NodeId,
    /// The number of the poll.
    poll: u64,
    vector: &'a VersionVector,
    is_in_region: bool,
    is_intact: bool,
    /// True if the holder has waited for its open round.
    is_committed: bool,
}

impl Waits {
    /// True if a request waits for a shard.
    pub(crate) fn has_requests(&self, shard: ShardId) -> bool {
        self.open.range(Waiter::requests(shard)).next().is_some()
    }

    /// Ends the wait of a purge without a result.
    pub(crate) fn forget_purge(&mut self, shard: ShardId) {
        if self.open.remove(&(shard, Waiter::Purge)).is_some() {
            self.count_purge_end();
        }
    }

    /// Ends the waits of a home without a result.
    pub(crate) fn forget_home(&mut self, shard: ShardId) {
        self.open.extract_if(Waiter::home(shard), |_, _| true).for_each(drop);
    }

    /// Returns the condition of a home's oldest wait, if that began before a time.
    fn of_home_before(&self, shard: ShardId, before_ms: u64) -> Option<&Condition> {
        let (_, oldest) = self.open.range(Waiter::home(shard)).next()?;
        (oldest.began_ms < before_ms).then_some(&oldest.wait.until)
    }

    /// Forgets the answers of the holders of a shard, because it has other holders now.
    pub(crate) fn forget_answers(&mut self, shard: ShardId) {
        for (_, open) in self.open.range_mut(Waiter::all(shard)) {
            (open.holders, open.intact, open.joined) = Default::default();
        }
    }

    fn has(&self, shard: ShardId, waiter: Waiter) -> bool {
        self.open.contains_key(&(shard, waiter))
    }

    /// True if no further request may wait.
    fn is_full(&self) -> bool {
        self.open.len() >= WAITS_MAX + self.purges
    }

    /// Returns the shards for which something waits.
    fn shards(&self) -> BTreeSet<ShardId> {
        self.open.keys().map(|(shard, _)| *shard).collect()
    }

    /// Begins a wait. Answers count from the poll `first_poll` on.
    fn begin(&mut self, waiter: Waiter, wait: Wait, first_poll: u64, began_ms: u64) {
        let shard = wait.shard;
        let is_polled =
            |(id, shards): &(PollId, BTreeSet<ShardId>)| id.number == first_poll && shards.contains(&shard);
        assert!(self.poll.as_ref().is_some_and(is_polled), "a wait for {shard:?} begins without a poll");
        match waiter {
            Waiter::Request(_) => assert!(!self.is_full(), "too many requests wait"),
            _ => assert!(!self.has(shard, waiter), "{waiter:?} waits twice for {shard:?}"),
        }
        self.purges += usize::from(waiter == Waiter::Purge);
        let (holders, intact, joined) = Default::default();
        let own_round = if wait.awaits_rounds() { OwnRound::Unknown } else { OwnRound::Ended };
        let open = OpenWait { wait, first_poll, began_ms, holders, intact, joined, own_round };
        self.open.insert((shard, waiter), open);
    }

    /// Takes note of the last delta of the round that is open at this node.
    fn see_round(&mut self, shard: ShardId, last: Option<Dot>) {
        for (_, open) in self.open.range_mut(Waiter::all(shard)) {
            open.own_round = match (open.own_round, last) {
                (OwnRound::Unknown, Some(last)) => OwnRound::Open(last),
                (OwnRound::Open(awaited), Some(last)) if awaited == last => continue,
                _ => OwnRound::Ended,
            };
        }
    }

    /// Adds a shard to the poll at the end of the turn. Returns the number of the poll.
    pub(crate) fn poll_shard(&mut self, shard: ShardId, polls: &mut Polls, now_ms: u64) -> u64 {
        let (id, shards) = self.poll.get_or_insert_with(|| (polls.next_id(now_ms), BTreeSet::new()));
        shards.insert(shard);
        id.number
    }

    /// Sends the poll of this turn to the holders whose answers can count.
    fn send_poll(&mut self, membership: &Membership, outputs: &mut Vec<Output>) {
        let Some((id, shards)) = self.poll.take() else { return };
        let mut by_peer: BTreeMap<(NodeId, bool), Vec<ShardId>> = BTreeMap::new();
        for shard in shards {
            let waits = || self.open.range(Waiter::all(shard)).map(|(_, open)| &open.wait);
            let asks_all = waits().any(|wait| !wait.until.is_regional());
            // The waits for other keys of the shard have their own poll, which no round holds up.
            let awaits_rounds = waits().any(Wait::awaits_rounds);
            let has_others = !awaits_rounds || !waits().all(Wait::awaits_rounds);
            for peer in membership.connected_holders(shard) {
                for (kind, is_needed) in [(false, has_others), (true, awaits_rounds)] {
                    if is_needed && (asks_all || membership.counts_in_region(peer)) {
                        by_peer.entry((peer, kind)).or_default().push(shard);
                    }
                }
            }
        }
        for ((to, awaits_rounds), shards) in by_peer {
            let scope = if awaits_rounds { PollScope::Committed(shards) } else { PollScope::Shards(shards) };
            outputs.push(Output::Send { to, message: Message::Poll { id, scope } });
        }
    }

    /// Counts an answer for the waits that it helps.
    fn hear(&mut self, shard: ShardId, answer: HolderAnswer<'_>, planted: Planted) {
        let HolderAnswer { from, poll, vector, is_in_region, is_intact, is_committed } = answer;
        for ((_, waiter), open) in self.open.range_mut(Waiter::all(shard)) {
            let counts = match &open.wait.until {
                _ if poll < open.first_poll && !planted.has(Bug::OldAnswerCounts) => false,
                until if until.is_regional() && !is_in_region => false,
                Condition::Copied(wanted, _) | Condition::Replicated(wanted, _) => vector.includes(wanted),
                // A node that lags would never catch up with a holder's later answers.
                Condition::Newest(_) if matches!(waiter, Waiter::Purge | Waiter::Home(..)) => {
                    !open.holders.contains(&from)
                }
                Condition::Committed(_) => is_committed && !open.holders.contains(&from),
                Condition::Newest(_) | Condition::Arrived(_) => true,
            };
            if counts {
                open.holders.insert(from);
                open.intact.extend(is_intact.then_some(from));
                open.joined.join(vector);
                assert!(open.intact.len() <= open.holders.len(), "an intact holder has not answered");
            }
        }
    }

    /// Ends the waits for a shard whose condition is met, and those whose deadline is not after
    /// `due_ms`. Returns the effects, with that of a purge last.
    fn end(
        &mut self,
        shard: ShardId,
        due_ms: Option<u64>,
        progress: impl Fn(&OpenWait, &Condition) -> Waited,
    ) -> Vec<WaitEnd> {
        let mut ends = Vec::new();
        let mut has_purge_ended = false;
        let is_over = |(_, waiter): &(ShardId, Waiter), open: &mut OpenWait| {
            let mut waited = progress(open, &open.wait.until);
            if let Waiter::Home(_, true) = waiter {
                waited = Waited::least([waited, progress(open, &open.wait.until.in_region())].into_iter());
            }
            let is_met = waited.copies >= waited.wanted;
            let is_late = due_ms.is_some_and(|due_ms| due_ms >= open.wait.deadline_ms);
            if !is_met && !waited.is_lost && !is_late {
                return false;
            }
            match (waiter, &open.wait.until) {
                (Waiter::Request(id), _) => ends.push(WaitEnd::Request(*id, waited)),
                (Waiter::FormerHolder, Condition::Copied(asked, _)) if is_met => {
                    ends.push(WaitEnd::HandedOver(asked.clone()));
                }
                (Waiter::FormerHolder, _) => {}
                (Waiter::Home(deltas, _), _) => ends.push(WaitEnd::Home(*deltas, is_met)),
                (Waiter::Purge, _) => has_purge_ended = true,
            }
            true
        };
        self.open.extract_if(Waiter::all(shard), is_over).for_each(drop);
        if has_purge_ended {
            self.count_purge_end();
            ends.push(WaitEnd::Purge);
        }
        ends
    }

    fn count_purge_end(&mut self) {
        self.purges = self.purges.checked_sub(1).expect("each purge that waits is counted");
        assert!(self.purges <= self.open.len(), "a purge that has ended is still counted");
    }
}

impl Node {
    /// Begins the wait of a request.
    pub(crate) fn wait(&mut self, now: Now, id: RequestId, wait: Wait) {
        if self.waits.is_full() || !self.serves(wait.shard) {
            let waited = Waited { copies: 0, wanted: 1, is_lost: false };
            return self.turn.outputs.push(Output::Waited { id, waited });
        }
        self.begin_wait(now.mono_ms, Waiter::Request(id), wait);
    }

    /// Asks the holders of a shard whether they have everything that this former holder has. Asks
    /// them again if it waits for their answers.
    pub(crate) fn ask_holders(&mut self, now: Now, shard: ShardId) {
        if self.waits.has(shard, Waiter::FormerHolder) {
            self.waits.poll_shard(shard, &mut self.polls, now.mono_ms);
            return;
        }
        let until = Condition::Copied(self.shards[shard].replica.vector().clone(), Level::Quorum);
        let deadline_ms = now.mono_ms.saturating_add(ANSWER_MS);
        self.begin_wait(now.mono_ms, Waiter::FormerHolder, Wait { shard, until, deadline_ms });
    }

    /// Begins a wait, which may end at once.
    pub(crate) fn begin_wait(&mut self, now_ms: u64, waiter: Waiter, mut wait: Wait) {
        let shard = wait.shard;
        let has_rounds = self.versions.own().has_format(11) && self.homes.has_queues(shard);
        if let Condition::Committed(level) = wait.until
            && (!has_rounds || self.config.planted.has(Bug::OpenRoundUnread))
        {
            wait.until = Condition::Newest(level);
        }
        let first_poll = self.waits.poll_shard(shard, &mut self.polls, now_ms);
        self.waits.begin(waiter, wait, first_poll, now_ms);
        self.end_waits(shard, None);
    }

    /// Ends the waits that have lasted too long, and polls again for the others.
    pub(crate) fn waits_due(&mut self, now: Now) {
        for shard in self.waits.shards() {
            self.end_waits(shard, Some(now.mono_ms));
            // Nobody waits for a former holder or a purge.
            if self.waits.has_requests(shard) {
                self.waits.poll_shard(shard, &mut self.polls, now.mono_ms);
            }
        }
    }

    /// Ends the waits for the shards that have changed in this turn, and sends the poll. To be
    /// called when the turn's deltas are sent, so that a peer has them when it is polled.
    pub(crate) fn end_turn_of_waits(&mut self) {
        if !self.waits.open.is_empty() {
            let changed: Vec<ShardId> = self.turn.changed.iter().copied().collect();
            changed.into_iter().for_each(|shard| self.end_waits(shard, None));
        }
        self.advance_homes(false);
        self.waits.send_poll(&self.membership, &mut self.turn.outputs);
    }

    /// Takes the states of replicas for which requests wait. What is lacking here is pulled at
    /// once. A home that has waited for `lacking_ms` also exchanges express deltas.
    pub(crate) fn hear_replicas(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        Report { id, replicas, is_committed, .. }: Report,
    ) -> Result<(), StorageError> {
        // The epochs of another cluster may equal those of this one by chance.
        if self.membership.coordinator().is_some_and(|own| own.is_unrelated(from)) {
            return Ok(());
        }
        let is_in_region = self.membership.counts_in_region(from);
        let is_intact = self.polls.is_intact(from);
        let mut is_lacking = false;
        for ReplicaReport { shard, vector, holders_since, .. } in replicas {
            // Both nodes must know the same holders.
            if holders_since != self.membership.holders_since(shard)
                || !self.membership.peer_holds(from, shard)
            {
                continue;
            }
            let answer = HolderAnswer {
                from,
                poll: id.number,
                vector: &vector,
                is_in_region,
                is_intact,
                is_committed,
            };
            self.waits.hear(shard, answer, self.config.planted);
            if let Some(until) =
                self.waits.of_home_before(shard, id.sent_ms.saturating_sub(self.config.lacking_ms))
                && (is_in_region || !until.is_regional())
                && let Some(express) = self.homes.express(shard)
            {
                let (state, number, bytes_max) =
                    (&self.shards[shard], Message::EXPRESS, self.config.pull_bytes_max);
                if state.replica.lacks(&vector) && express.begin_pull(until, from) {
                    self.turn.outputs.push(state.express_pull(from, bytes_max));
                } else if express.is_push_due(until, from, &vector)
                    && relay::is_recipient(from, shard, &self.membership, &self.polls)
                {
                    let have = vector.clone();
                    self.on_shard(shard, |node| {
                        node.answer_pull(step.disk, from, shard, number, bytes_max, have)
                    })?;
                }
            }
            let state = &self.shards[shard];
            let is_holder = self.holds(shard) && self.is_member();
            if is_holder && state.replica.lacks(&vector) && !state.replica.is_out_of_service() {
                self.plan_pull(step.now, from, shard, vector, true);
                is_lacking = true;
            }
            self.end_waits(shard, None);
        }
        if is_lacking {
            self.pull_from_all(step.now);
        }
        Ok(())
    }

    /// Ends the waits for a shard whose condition is met, and those whose time is up.
    fn end_waits(&mut self, shard: ShardId, due_ms: Option<u64>) {
        let Node { waits, membership, shards, polls, config, stepped_ms, homes, .. } = self;
        if homes.has_queues(shard) && homes.has_copied_votes(shard, membership) {
            waits.see_round(shard, homes.open_delta(shard, shards));
        }
        let facts = Completeness { membership, shards, polls, planted: config.planted };
        for end in waits.end(shard, due_ms, |open, until| open.progress(until, facts, *stepped_ms)) {
            match end {
                WaitEnd::Request(id, waited) => self.turn.outputs.push(Output::Waited { id, waited }),
                WaitEnd::HandedOver(asked) => self.give_up_copy(shard, &asked),
                WaitEnd::Purge => self.advance_purge(shard),
                WaitEnd::Home(deltas, is_met) => self.homes.waited(shard, deltas, is_met, self.stepped_ms),
            }
        }
    }
}

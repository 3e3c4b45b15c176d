//! Purges: a clock only hides data, and a node deletes it after asking the other holders.
//!
//! ```text
//! Listing ------> Listed ---------> Copying ----------> Fetching ---------> Deleting
//! a portion of    other data nodes  the holders get     this node gets      deltas delete what
//! the garbage     have no copy      all that this has   all that they have  is still listed
//! ```
//!
//! After `Copying`, a holder shows a listed generation only if it has an extension that this node
//! lacked. `Fetching` brings that extension, which strikes the key from the list. In a queue
//! database it may be in an open round, which `Fetching` waits for. A repair brings rows without
//! their deltas, so it ends the round.
//!
//! All holders must answer. A majority is enough for keys that expired `expiry_grace_ms` ago, but
//! never for leftovers. These also stay for that time after the removal of a data node, or the
//! visit of a peer that is no member. Either may return with increments of a spent slot.
//!
//! The connected holder with the lowest id purges. Each next one waits for `expire_wait_ms` longer,
//! and finds nothing to do if the first one works.
//!
//! Without an agreed time, a purge follows the earliest clock of a majority of the data nodes, not
//! of the holders alone. With spread data the holders may be a minority whose clocks are all ahead.
//!
//! A former holder that has not reported its copy as deleted may have an extension, so a purge
//! waits for it. It also waits while a next holder fills its copy, which may be such an old one.

use super::purge_round::{PurgePhase, PurgeRound};
use crate::base::expiry::ClusterTime;
use crate::base::id::{NodeId, ShardId};
use crate::base::planted::Bug;
use crate::causal::delta::SlotEnd;
use crate::node::clients::completeness::Completeness;
use crate::node::clients::condition::{Condition, Wait};
use crate::node::clients::level::Level;
use crate::node::clients::waits::Waiter;
use crate::node::cluster::cluster_time::{AGREEMENT_MS, ClusterClock};
use crate::node::cluster::membership::Membership;
use crate::node::{Config, Node, Now, Step};
use crate::query::feed::FeedSource;
use crate::query::rehearsal;
use crate::replica::Draft;
use crate::replica::expire::{self, PurgeList};
use crate::replica::write::{Author, Write, WriteRequest};
use crate::store::storage::{Overlay, StorageError};
use crate::types::Failure;

/// Time for which leftovers are collected before a purge, in milliseconds.
const COLLECT_MS: u64 = 1_000;

impl Node {
    /// Begins the purges that are due, and ends those that cannot succeed.
    pub(crate) fn expire_due(&mut self, now: Now) {
        let time = self.cluster_time(now);
        for shard in self.shards.ids() {
            let state = &self.shards[shard];
            if state.purges.round.is_some() {
                self.continue_round(now, shard);
            } else if state.replica.has_expired(time) || state.replica.has_leftovers() {
                self.shards[shard].purges.round = self.next_round(now, shard);
            } else {
                continue;
            }
            self.update_jobs(shard);
        }
    }

    /// Returns the round that is due, if it is this node's turn and enough holders can answer.
    fn next_round(&mut self, now: Now, shard: ShardId) -> Option<PurgeRound> {
        let wait_ms = self.config.expire_wait_ms.saturating_mul(self.membership.holders_before(shard) as u64);
        let time = purge_time(now, shard, &self.cluster_clock, &self.membership, &self.config)?
            .before(AGREEMENT_MS.unsigned_abs())
            .before(wait_ms);
        let overdue = time.before(self.config.expiry_grace_ms);
        let state = &mut self.shards[shard];
        let has_failed = core::mem::take(&mut state.purges.has_failed);
        let since_ms =
            state.replica.has_leftovers().then(|| *state.purges.leftovers_ms.get_or_insert(now.mono_ms));
        let is_overdue = state.replica.has_expired(overdue);
        let has_expired = state.replica.has_expired(time);
        if is_overdue && (has_failed || !can_ask(self.completeness(), shard, Level::All)) {
            return can_ask(self.completeness(), shard, Level::Quorum)
                .then(|| PurgeRound::new(Level::Quorum, overdue, false));
        }
        let collect_ms = COLLECT_MS.saturating_add(wait_ms);
        let takes_leftovers = !self.membership.awaits_outsider(overdue)
            && since_ms.is_some_and(|since_ms| now.mono_ms.saturating_sub(since_ms) >= collect_ms)
            && self.membership.other_data_nodes(shard).all(|node| self.membership.is_connected(node));
        let is_due = (has_expired || takes_leftovers) && can_ask(self.completeness(), shard, Level::All);
        is_due.then(|| PurgeRound::new(Level::All, time, takes_leftovers))
    }

    /// Asks the holders when the list is ready, and again while their answers are missing. Ends a
    /// round that waits in vain.
    fn continue_round(&mut self, now: Now, shard: ShardId) {
        let Some(round) = self.shards[shard].purges.round.as_ref().filter(|round| !round.has_work()) else {
            return;
        };
        let PurgeRound { level, phase, listed_ms, .. } = *round;
        // A node that keeps writes for absent holders owns slots too.
        let has_reported = |node| self.polls.has_reported_since(node, listed_ms);
        let waited_ms = now.mono_ms.saturating_sub(listed_ms);
        let overdue = self.cluster_time(now).before(self.config.expiry_grace_ms);
        if round.list.has_slots() && self.membership.awaits_outsider(overdue) {
            self.end_purge(shard);
        } else if waited_ms >= self.shards[shard].purges.patience_ms()
            || !can_ask(self.completeness(), shard, level)
        {
            self.shards[shard].purges.record_wait(waited_ms);
            self.shards[shard].purges.has_failed = level == Level::All;
            self.end_purge(shard);
        } else if phase != PurgePhase::Listed {
            self.waits.poll_shard(shard, &mut self.polls, now.mono_ms);
        } else if !round.list.has_slots() || self.membership.other_data_nodes(shard).all(has_reported) {
            self.advance_purge(shard);
        }
    }

    /// Begins the next phase of a round, after the wait of the present one has ended.
    pub(crate) fn advance_purge(&mut self, shard: ShardId) {
        let Some(level) = self.shards[shard].purges.round.as_ref().map(|round| round.level) else { return };
        // In a queue database, a round that none of the asked holders knows of may keep a key.
        if self.homes.may_miss_round(shard, level, &self.membership, self.stepped_ms) {
            self.homes.want(shard, self.stepped_ms);
            return self.end_purge(shard);
        }
        let state = &mut self.shards[shard];
        let Some(round) = &mut state.purges.round else { return };
        let (phase, until) = match round.phase {
            _ if self.config.planted.has(Bug::PurgeWithoutAsking) => (PurgePhase::Deleting, None),
            PurgePhase::Listed => {
                (PurgePhase::Copying, Some(Condition::Copied(state.replica.vector().clone(), round.level)))
            }
            PurgePhase::Copying => (PurgePhase::Fetching, Some(Condition::Committed(round.level))),
            PurgePhase::Fetching => (PurgePhase::Deleting, None),
            phase => unreachable!("the purge of {shard:?} waits while it is {phase:?}"),
        };
        round.phase = phase;
        let waited_ms = self.stepped_ms.saturating_sub(round.listed_ms);
        match until {
            // The round has its own limit of time.
            Some(until) => {
                let wait = Wait { shard, until, deadline_ms: u64::MAX };
                self.begin_wait(self.stepped_ms, Waiter::Purge, wait);
            }
            None => state.purges.record_wait(waited_ms),
        }
        self.update_jobs(shard);
    }

    /// Gives up the rounds that may have asked a peer which connects anew. It may have lost what it
    /// has answered.
    pub(crate) fn end_purges_with(&mut self, peer: NodeId) {
        for shard in self.shards.ids() {
            if self.shards[shard].purges.round.is_some() && self.membership.peer_holds(peer, shard) {
                self.end_purge(shard);
            }
        }
    }

    /// Gives up the round that is under way, if there is one.
    pub(crate) fn end_purge(&mut self, shard: ShardId) {
        self.shards[shard].purges.round = None;
        self.waits.forget_purge(shard);
        self.update_jobs(shard);
    }

    /// Lists a portion of the garbage, or deletes a portion of the list.
    pub(crate) fn delete_expired(&mut self, step: Step<'_>, shard: ShardId) -> Result<(), StorageError> {
        let Some(mut round) = self.shards[shard].purges.round.take() else { return Ok(()) };
        let goes_on = match round.phase {
            PurgePhase::Listing => self.list_garbage(step, shard, &mut round),
            PurgePhase::Deleting => self.delete_garbage(step, shard, &mut round).map(|()| true),
            phase => unreachable!("the purge of {shard:?} works while it is {phase:?}"),
        };
        match goes_on {
            Ok(true) => {
                self.shards[shard].purges.round = Some(round);
                self.continue_round(step.now, shard);
            }
            // After a refusal, the next round tries again.
            Ok(false) | Err(Failure::Refused(_)) => {}
            Err(Failure::Storage(error)) => return Err(error),
        }
        Ok(())
    }

    /// Fills the list of a round from the indexes. Returns false if nothing is left to do.
    fn list_garbage(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        round: &mut PurgeRound,
    ) -> Result<bool, Failure> {
        // The time may have gone back since the round began.
        let Some(time) = purge_time(step.now, shard, &self.cluster_clock, &self.membership, &self.config)
        else {
            return Ok(false);
        };
        round.expired_at = round.expired_at.min(time.before(AGREEMENT_MS.unsigned_abs()));
        let state = &mut self.shards[shard];
        let mut draft = Draft { disk: step.disk, batch: &mut self.turn.batch, origins: &mut self.origins };
        let rows_max = self.config.portion_rows;
        state.replica.list_expired(&mut draft, &mut round.list, round.expired_at, rows_max)?;
        if round.takes_leftovers {
            state.purges.leftovers_ms = None;
            round.takes_leftovers = state.replica.list_leftovers(&mut draft, &mut round.list, rows_max)?;
            // Leftovers may never run out, and keys that expire meanwhile must not wait for them.
            if round.list.has_slots() {
                round.expired_at = time.before(AGREEMENT_MS.unsigned_abs());
            }
        }
        if round.list.is_empty() {
            return Ok(round.takes_leftovers || state.replica.has_expired(round.expired_at));
        }
        round.phase = PurgePhase::Listed;
        round.listed_ms = step.now.mono_ms;
        Ok(true)
    }

    /// Deletes a portion of the list. After the last one, the round lists again.
    fn delete_garbage(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        round: &mut PurgeRound,
    ) -> Result<(), Failure> {
        let drops = !self.config.planted.has(Bug::SlotNotDropped);
        self.delete_listed(step, shard, if drops { SlotEnd::Drop } else { SlotEnd::Reset }, &mut round.list)?;
        if round.list.is_empty() {
            round.phase = PurgePhase::Listing;
        }
        Ok(())
    }

    /// Deletes as much of a list as fits into one delta.
    pub(crate) fn delete_listed(
        &mut self,
        step: Step<'_>,
        shard: ShardId,
        end: SlotEnd,
        list: &mut PurgeList,
    ) -> Result<(), Failure> {
        let now = self.cluster_time(step.now);
        let replica = &self.shards[shard].replica;
        let (keys, origins) = (list.next_keys(), &self.origins);
        step.disk.fetch(keys.len(), &|disk, at| {
            let (rows, (bucket, key)) = (&replica.live_rows(disk, origins), keys[at]);
            let source =
                FeedSource { rows, shard, reach: replica.reach(), frontier: replica.frontier(), now };
            rehearsal::write(source, bucket, key, false, &WriteRequest::of(Write::Delete)).is_ok()
        });
        let rows = Overlay { disk: step.disk, batch: &self.turn.batch };
        let rows = replica.live_rows(&rows, &self.origins);
        let wall_ms = self.cluster_clock.wall_ms(step.now);
        let author = Author {
            origin: replica.author(),
            clock: &mut self.clock,
            wall_ms,
            is_pinned: true,
            is_switched: false,
        };
        if let Some(delta) = expire::deletion(replica, &rows, author, now, end, list)? {
            self.apply_new(step, shard, delta)?;
        }
        self.update_jobs(shard);
        Ok(())
    }
}

/// Returns the time by which this node purges: the agreed time, or else the earliest clock of the
/// connected data nodes. `None` if one of these is unknown, or if they are no majority.
fn purge_time(
    now: Now,
    shard: ShardId,
    clock: &ClusterClock,
    membership: &Membership,
    config: &Config,
) -> Option<ClusterTime> {
    // A node that was about to join has the keys of a cluster, whose clocks may contradict its own.
    if clock.is_unproven(now, config.expiry_grace_ms) && membership.has_met_stranger(ClusterTime(0)) {
        return None;
    }
    clock.agreed_time(now).or_else(|| {
        let mut peers = membership.connected_holders(shard);
        // A round needs a majority of the holders, but these may be few, and all be wrong.
        if membership.placed(shard).is_some() {
            peers = membership.data_nodes().filter(|node| membership.is_connected(*node)).collect();
            if 2 * peers.len() < membership.data_nodes().count() {
                return None;
            }
        }
        let clocks = peers.into_iter().map(|peer| clock.time_of(now, peer));
        clocks.chain([Some(clock.time(now))]).min()?
    })
}

/// True if this node holds a shard, and enough holders are connected for a round.
fn can_ask(facts: Completeness<'_>, shard: ShardId, level: Level) -> bool {
    let (membership, state) = (facts.membership, &facts.shards[shard]);
    let is_holder = membership.members().is_some() && membership.holds(shard) && membership.is_member();
    if !is_holder || state.replica.is_out_of_service() {
        return false;
    }
    let connected = membership.connected_holders(shard);
    // A peer that is no member may belong to the cluster that this node has yet to learn of.
    let knows_holders = !membership.connected().any(|peer| membership.is_stranger(peer));
    // A former holder may have an extension that it has not handed over.
    let is_handed_over = membership.other_data_nodes(shard).all(|node| state.is_empty_at(node));
    let are_enough = facts.are_enough(shard, &connected.into_iter().collect(), level);
    are_enough && knows_holders && (is_handed_over || level == Level::Quorum)
        || facts.planted.has(Bug::PurgeWithoutAsking)
}

//! The choice of one shard's home. Only the promises make it safe: these rules make it quick.
//!
//! - A holder stands while it has clients, reaches a majority, and has promised no other node.
//! - Holders rank by the region that an operator wants, then by the order of leaders.
//! - A candidate makes way for a home, and for a candidate that ranks higher or has a lower id.
//! - A home hands over to a fit holder if it is unfit itself, or ranks lower. It also leaves when
//!   it stops, loses the shard, needs another majority, or has had no client for a while.

use super::claim::Claim;
use super::holder::HolderFacts;
use super::promiser::{PROMISE_MS, Promiser, TENURE_MS};
use super::rounds::ShardRounds;
use super::tenure::{HomeState, Tenure};
use super::vote::HolderVote;
use crate::base::id::{NodeId, OriginId};
use crate::base::planted::Bug;
use crate::cluster::room::Room;
use crate::message::promise::{PromiseContent, PromiseMessage, PromiseRequest};
use crate::node::Output;
use alloc::vec::Vec;

/// Time after a client's request for which a home is wanted, in milliseconds.
const WANTED_MS: u64 = 60_000;
/// Time between two claims, in milliseconds, and more for each holder with a lower id.
const REST_MS: u64 = 100;
/// Time for which the other holders leave the role to a successor, in milliseconds.
const SUCCESSION_MS: u64 = 1_000;

/// This node's part in the choice.
#[derive(Clone, Debug)]
pub(in crate::node) struct HomeElection {
    run: OriginId,
    promiser: Promiser,
    pub(super) claim: Option<Claim>,
    pub(super) rounds: ShardRounds,
    /// The end of the time in which clients need a home, and of that in which this node does not
    /// stand, in milliseconds.
    wanted_until_ms: u64,
    rests_until_ms: u64,
    /// The home that a peer has named, and the time until which that counts.
    named: Option<(NodeId, u64)>,
    /// The time until which a peer's last claim counts, in milliseconds.
    claimed_until_ms: u64,
    /// The last tenure that has ended.
    ended: Tenure,
    /// The state that the shell knows.
    told: HomeState,
}

impl HomeElection {
    pub(super) fn new(run: OriginId, vote: HolderVote) -> HomeElection {
        let (promiser, ended, told) = Default::default();
        HomeElection {
            run,
            promiser,
            claim: None,
            rounds: ShardRounds::new(run, vote),
            wanted_until_ms: 0,
            rests_until_ms: 0,
            named: None,
            claimed_until_ms: 0,
            ended,
            told,
        }
    }

    pub(super) fn want(&mut self, now_ms: u64) {
        self.wanted_until_ms = now_ms + WANTED_MS;
    }

    pub(super) fn is_in_use(&self, now_ms: u64) -> bool {
        self.claim.is_some() || now_ms < self.wanted_until_ms || self.rounds.vote.awaits_deltas()
    }

    /// True if this node must take all deltas of the shard, although its disk is nearly full.
    pub(super) fn needs_reserve(&self, now_ms: u64) -> bool {
        self.claim.is_some() || self.promiser.given(now_ms).is_some_and(|given| given.request.lacks_room)
    }

    /// True if the shard has or gets a home, and this node would not yet support the next one.
    pub(super) fn holds_back(&self, now_ms: u64) -> bool {
        let until_ms = self.named.map_or(0, |(_, until_ms)| until_ms).max(self.claimed_until_ms);
        now_ms < until_ms && self.promiser.is_quiet(now_ms)
    }

    /// Begins, renews or ends the claim, if that is due.
    pub(super) fn advance(&mut self, facts: &HolderFacts<'_>, outputs: &mut Vec<Output>) {
        self.look(facts, outputs);
        let HolderFacts { now_ms, deltas, .. } = *facts;
        let holders_since = facts.membership.holders_since(facts.shard);
        let rules = &facts.members.queues;
        if self.rounds.needs_home(now_ms) {
            self.want(now_ms);
        }
        let is_wanted = now_ms < self.wanted_until_ms || rules.awaits(facts.shard);
        let request = if let Some(claim) = &mut self.claim {
            let successor = facts.successor(claim).or(claim.successor);
            claim.successor = successor;
            let is_needed = is_wanted
                && (claim.tenure().is_some() || facts.can_fetch())
                && claim.request.majority_since == rules.since
                && (claim.request.has_rounds == facts.has_rounds
                    || facts.planted.has(Bug::ClaimOutlivesSwitch));
            let leaves = claim.is_leaving() || successor.is_some() || !facts.can_serve || !is_needed;
            if leaves && claim.leave(deltas, now_ms) {
                return self.end_claim(facts, successor.filter(|_| is_wanted), outputs);
            }
            claim.ask(holders_since, deltas, now_ms)
        } else {
            let is_free = now_ms >= self.rests_until_ms && self.promiser.given(now_ms).is_none();
            let request = PromiseRequest {
                run: self.run,
                asked_ms: now_ms,
                holders_since,
                majority_since: rules.since,
                deltas,
                is_home: false,
                lacks_room: false,
                has_rounds: facts.has_rounds,
            };
            if now_ms < self.wanted_until_ms && is_free && !facts.is_in_region() {
                self.rests_until_ms = now_ms + REST_MS;
                facts.tell_holders(request, PromiseContent::Want, outputs);
            }
            self.claim = (is_wanted && is_free && facts.can_stand())
                .then(|| Claim::new(request, facts.majority().clone()));
            self.claim.as_ref().map(|claim| claim.request)
        };
        if let Some(request) = request {
            facts.tell_holders(request, PromiseContent::Ask, outputs);
            if let Some(PromiseContent::Promise { .. }) = self.answer(facts, facts.own, request) {
                self.count(facts, facts.own, request, false, facts.room);
            }
        }
    }

    /// Replaces the claim after a long round, if it has run out or soon will. The promises are not
    /// given back, because a successor would lack the round. Another node may have been the home
    /// meanwhile, so this one begins as a candidate.
    pub(super) fn stand_again(&mut self, facts: &HolderFacts<'_>, _: &mut Vec<Output>) {
        let now_ms = facts.now_ms;
        let Some(claim) = self.claim.as_mut().filter(|claim| claim.has_run_out(now_ms + TENURE_MS / 2))
        else {
            return;
        };
        if facts.planted.has(Bug::LongRoundKeepsLease) {
            return claim.prolong(now_ms);
        }
        self.ended = claim.tenure().map_or(self.ended, Tenure::ended);
        let request = PromiseRequest { asked_ms: now_ms, is_home: false, ..claim.request };
        *claim = Claim::new(request, claim.majority.clone());
        claim.has_newcomer = true;
        claim.follows_long_round = true;
    }

    /// Takes a peer's message.
    pub(in crate::node) fn hear(
        &mut self,
        facts: &HolderFacts<'_>,
        from: NodeId,
        PromiseMessage { request, content, .. }: PromiseMessage,
        outputs: &mut Vec<Output>,
    ) {
        self.look(facts, outputs);
        let now_ms = facts.now_ms;
        match content {
            PromiseContent::Ask => {
                let is_better = request.is_home || facts.rank(from) < facts.rank(facts.own);
                if is_better && self.claim.as_ref().is_some_and(|claim| !claim.is_home()) {
                    self.end_claim(facts, None, outputs);
                }
                self.claimed_until_ms = now_ms + TENURE_MS;
                if request.is_home {
                    self.named = Some((from, now_ms + TENURE_MS));
                }
                outputs.extend(
                    self.answer(facts, from, request).map(|answer| facts.send(from, request, answer)),
                );
            }
            PromiseContent::Promise { is_fit, room } if request.run == self.run => {
                self.count(facts, from, request, is_fit, room);
            }
            PromiseContent::Want if facts.is_in_region() => self.want(now_ms),
            PromiseContent::Promise { .. } | PromiseContent::Want => {}
            PromiseContent::Redirect(home) => self.named = Some((home, now_ms + TENURE_MS)),
            PromiseContent::Release { successor } => {
                if self.promiser.release(request, now_ms) {
                    self.named.take_if(|(home, _)| *home == from);
                    self.follow(facts, successor);
                }
            }
        }
    }

    /// Returns the state for the shell, if it has changed.
    pub(super) fn news(&mut self, own: NodeId, now_ms: u64) -> Option<HomeState> {
        let promised = self.promiser.given(now_ms).map(|given| given.to);
        let named = self.named.filter(|(_, until_ms)| now_ms < *until_ms).map(|(home, _)| home);
        let is_home = self.claim.as_ref().is_some_and(Claim::is_home);
        let other = promised.into_iter().chain(named).find(|node| *node != own && !is_home);
        let tenure = self.claim.as_ref().and_then(Claim::tenure).unwrap_or(self.ended);
        let state = HomeState { other, is_claimed: other.is_some() || self.claim.is_some(), tenure };
        (core::mem::replace(&mut self.told, state) != state).then_some(state)
    }

    /// Takes note of the time and of the replica. Each step begins with this.
    pub(super) fn look(&mut self, facts: &HolderFacts<'_>, outputs: &mut Vec<Output>) {
        self.promiser
            .look(facts.is_complete.then(|| facts.membership.holders_since(facts.shard)), facts.now_ms);
        // A replica that is rebuilt counts its deltas anew.
        let is_lost = |claim: &Claim| facts.deltas < claim.request.deltas || !facts.membership.is_admitted();
        if self.claim.as_ref().is_some_and(|claim| claim.has_run_out(facts.now_ms) || is_lost(claim)) {
            self.end_claim(facts, None, outputs);
        }
    }

    /// Returns the answer to a request, if there is one.
    fn answer(
        &mut self,
        facts: &HolderFacts<'_>,
        from: NodeId,
        request: PromiseRequest,
    ) -> Option<PromiseContent> {
        let before = self.promiser.given(facts.now_ms);
        // A home would wait in vain for this holder's copy.
        let lacks_writes = facts.deltas < request.deltas || self.rounds.vote.offer_of(from).is_some();
        let is_stuck = facts.room == Room::None && lacks_writes;
        // A home without rounds would apply writes that no majority has.
        let is_outdated =
            facts.has_rounds && !request.has_rounds && !facts.planted.has(Bug::OldHomeSupported);
        if is_stuck
            || is_outdated
            || request.majority_since != facts.members.queues.since
            || !self.promiser.promise(from, request, facts.now_ms, facts.is_alone(), facts.planted)
        {
            let of_home = before.filter(|given| given.request.is_home && given.to != from);
            return of_home.map(|given| PromiseContent::Redirect(given.to));
        }
        // The deltas that came before the last request have had time to arrive.
        let is_current = before.is_some_and(|given| facts.deltas >= given.request.deltas);
        Some(PromiseContent::Promise {
            is_fit: is_current && facts.is_well && facts.can_stand(),
            room: facts.room,
        })
    }

    fn count(
        &mut self,
        facts: &HolderFacts<'_>,
        from: NodeId,
        request: PromiseRequest,
        is_fit: bool,
        room: Room,
    ) {
        if let Some(claim) = &mut self.claim {
            // A holder that was away must learn of the last round now. If it did so only with the
            // next one, it could not run the jobs of that time again as a home.
            let is_back = claim.supporters(facts.now_ms).all(|(node, _)| node != from);
            self.rounds.is_untold |= is_back && claim.request.has_rounds && claim.tenure().is_some();
            let electorates = facts.electorates(&claim.majority);
            claim.count(from, request, is_fit, &electorates, facts.now_ms);
            claim.note_room(from, room, &electorates, |node| facts.is_reached(node));
        }
    }

    /// Gives the promises back.
    fn end_claim(&mut self, facts: &HolderFacts<'_>, successor: Option<NodeId>, outputs: &mut Vec<Output>) {
        let claim = self.claim.take().expect("only a claim ends");
        let is_current = claim.request.majority_since == facts.members.queues.since;
        if facts.planted.has(Bug::PromisesKept) && !claim.is_home() && is_current {
            let again =
                Claim::new(PromiseRequest { asked_ms: facts.now_ms, ..claim.request }, claim.majority);
            self.claim.insert(again).has_newcomer = true;
            return;
        }
        self.ended = claim.tenure().map_or(self.ended, Tenure::ended);
        self.promiser.release(claim.request, facts.now_ms);
        facts.tell_holders(claim.request, PromiseContent::Release { successor }, outputs);
        self.rests_until_ms =
            facts.now_ms + REST_MS * (1 + facts.membership.holders_before(facts.shard) as u64);
        // The release waits for a sync, and a new request would overtake it.
        if successor.is_some() && !facts.is_well {
            self.rests_until_ms = facts.now_ms + PROMISE_MS + SUCCESSION_MS;
        }
        self.follow(facts, successor);
    }

    /// Lets the node that a home has named follow it.
    fn follow(&mut self, facts: &HolderFacts<'_>, successor: Option<NodeId>) {
        if successor == Some(facts.own) {
            // It may still rest for the last successor. A claim must be later than its last one.
            self.rests_until_ms = self.rests_until_ms.min(facts.now_ms + 1);
            self.want(facts.now_ms);
        } else if let Some(successor) = successor {
            self.rests_until_ms = self.rests_until_ms.max(facts.now_ms + SUCCESSION_MS);
            self.named = Some((successor, facts.now_ms + SUCCESSION_MS));
        }
    }
}

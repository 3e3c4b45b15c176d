//! The calls of this node's clients, on their way to the leader and back.
//!
//! A call waits here while there is no leader. It is sent again only if it was certainly not
//! applied, or if a second time does no harm: it has an idempotency key, or changes no row.
//!
//! A node that hears no leader sends its calls to a peer that does: a *detour*. That peer takes
//! them like calls of its own clients, and passes them on only to a leader that it hears itself.

use super::request::{StrongAnswer, StrongCall, StrongError};
use super::wire::{self, CallAttempt, ForwardedCall, ForwardedCalls, Verdict};
use crate::base::id::{NodeId, OriginId, RequestId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Time without a heartbeat after which no further call is sent to a leader, in milliseconds.
const SILENCE_MS: u64 = 1_500;
/// Time without a heartbeat after which a peer that is still current proves that the leader lives,
/// in milliseconds.
const DETOUR_MS: u64 = 2_300;
/// The term that a detour has in place of a leader's.
const DETOUR_TERM: u64 = 0;
/// Maximum number of unanswered calls. Further ones are refused.
const PENDING_MAX: usize = 16_384;

/// A leader in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KnownLeader {
    pub(super) node: NodeId,
    pub(super) run: OriginId,
    pub(super) term: u64,
}

/// The unanswered calls of this node.
#[derive(Clone, Debug, Default)]
pub(super) struct Forwarder {
    leader: Option<KnownLeader>,
    /// The time of the last heartbeat of a leader, in milliseconds.
    heard_ms: u64,
    /// A peer that hears a leader, and the time at which it said so, in milliseconds.
    detour: Option<(KnownLeader, u64)>,
    pending: BTreeMap<RequestId, PendingCall>,
    /// The calls that are at no leader.
    unsent: BTreeSet<RequestId>,
    /// The calls for which nobody waits any more, each with the leader that has it.
    cancelled: Vec<(KnownLeader, RequestId)>,
    /// Number of messages with calls so far.
    messages: u64,
    /// The answers of this turn.
    pub(super) answers: Vec<(RequestId, StrongAnswer)>,
}

#[derive(Clone, Debug)]
struct PendingCall {
    call: Arc<StrongCall>,
    arrived_ms: u64,
    attempts: u64,
    /// The leader that has the last attempt.
    sent_to: Option<KnownLeader>,
    /// True if an earlier attempt may have been applied.
    may_be_applied: bool,
    /// True if the call is a peer's, so that it takes no further detour.
    is_relayed: bool,
}

impl Forwarder {
    pub(super) fn leader(&self) -> Option<KnownLeader> {
        self.leader
    }

    /// Takes a call that has arrived at the cluster at some time.
    pub(super) fn add(&mut self, arrived_ms: u64, id: RequestId, call: Arc<StrongCall>, is_relayed: bool) {
        if self.pending.len() == PENDING_MAX {
            return self.answers.push((id, StrongAnswer::unconfirmed(StrongError::Overloaded)));
        }
        let pending =
            PendingCall { call, arrived_ms, attempts: 0, sent_to: None, may_be_applied: false, is_relayed };
        assert!(self.pending.insert(id, pending).is_none(), "the id of a call is unique");
        self.unsent.insert(id);
    }

    /// Answers a call now, without its leader.
    pub(super) fn give_up(&mut self, id: RequestId) {
        let Some(pending) = self.pending.remove(&id) else { return };
        self.unsent.remove(&id);
        self.cancelled.extend(pending.sent_to.map(|leader| (leader, id)));
        let may_be_applied = pending.may_be_applied || pending.sent_to.is_some();
        let is_unknown = may_be_applied && !pending.call.request.is_read();
        let error = if is_unknown { StrongError::OutcomeUnknown } else { StrongError::NoMajority };
        self.answers.push((id, StrongAnswer::unconfirmed(error)));
    }

    /// Takes the heartbeat of a leader. Returns false if a later one is known.
    pub(super) fn hear(&mut self, now_ms: u64, leader: KnownLeader) -> bool {
        if self.leader.is_some_and(|known| known.term > leader.term) {
            return false;
        }
        self.heard_ms = now_ms;
        if self.leader.replace(leader) != Some(leader) {
            self.interrupt(|earlier| earlier.term < leader.term && earlier.term != DETOUR_TERM);
        }
        true
    }

    /// Sends no further call to a node, because it does not lead.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.leader.take_if(|leader| leader.node == node);
    }

    /// Takes the status of a peer that does not lead. A detour is kept as long as it works.
    pub(super) fn hear_follower(&mut self, now_ms: u64, node: NodeId, run: OriginId, hears_leader: bool) {
        self.forget(node);
        if self.detour.is_none_or(|(detour, _)| detour.node == node) {
            self.detour = hears_leader.then_some((KnownLeader { node, run, term: DETOUR_TERM }, now_ms));
        }
    }

    /// Returns the node to which calls are sent now.
    fn target(&self, now_ms: u64) -> Option<KnownLeader> {
        let detour = self.detour.filter(|_| now_ms > self.heard_ms + DETOUR_MS);
        self.leader.or(detour.map(|(detour, _)| detour))
    }

    /// Takes note that some leaders will not answer.
    pub(super) fn interrupt(&mut self, is_gone: impl Fn(KnownLeader) -> bool) {
        self.leader.take_if(|leader| is_gone(*leader));
        self.detour.take_if(|(detour, _)| is_gone(*detour));
        let lost = self.pending.iter().filter(|(_, pending)| pending.sent_to.is_some_and(&is_gone));
        let lost: Vec<RequestId> = lost.map(|(id, _)| *id).collect();
        lost.into_iter().for_each(|id| self.retry(id, true));
    }

    /// Takes the end of an attempt.
    pub(super) fn verdict(&mut self, from: NodeId, attempt: CallAttempt, verdict: Verdict) {
        let is_last = |pending: &&PendingCall| pending.attempts == attempt.number;
        let Some(pending) = self.pending.get(&attempt.id).filter(is_last) else { return };
        let Some(leader) = pending.sent_to.filter(|leader| leader.node == from) else { return };
        let Verdict::Answered(answer) = verdict else {
            self.leader.take_if(|known| *known == leader);
            self.detour.take_if(|(detour, _)| *detour == leader);
            return self.retry(attempt.id, verdict == Verdict::Interrupted);
        };
        let is_open = pending.may_be_applied && pending.call.request.changes_rows() && !is_final(&answer);
        let answer = if is_open { StrongAnswer::unconfirmed(StrongError::OutcomeUnknown) } else { answer };
        self.pending.remove(&attempt.id);
        self.answers.push((attempt.id, answer));
    }

    fn retry(&mut self, id: RequestId, may_be_applied: bool) {
        let pending = self.pending.get_mut(&id).expect("the call is pending");
        pending.may_be_applied |= may_be_applied;
        if may_be_applied && !pending.call.is_repeatable() {
            return self.give_up(id);
        }
        pending.sent_to = None;
        self.unsent.insert(id);
    }

    /// Gives up the calls whose time is up. Without a leader, a call has no time for waiting.
    pub(super) fn tick(&mut self, now_ms: u64) {
        self.leader.take_if(|_| now_ms > self.heard_ms + SILENCE_MS);
        if let Some((detour, _)) = self.detour.filter(|(_, at_ms)| now_ms > at_ms + SILENCE_MS) {
            self.interrupt(|gone| gone == detour);
        }
        let is_late = |PendingCall { call, arrived_ms, sent_to, .. }: &PendingCall| {
            let waits_until_ms = arrived_ms.saturating_add(call.wait_ms);
            let is_on_detour = sent_to.is_some_and(|peer| peer.term == DETOUR_TERM);
            let from_ms = if self.leader.is_some() || is_on_detour {
                waits_until_ms
            } else {
                self.heard_ms.clamp(*arrived_ms, waits_until_ms)
            };
            now_ms >= from_ms.saturating_add(call.timeout_ms)
        };
        let late: Vec<RequestId> =
            self.pending.iter().filter(|(_, pending)| is_late(pending)).map(|(id, _)| *id).collect();
        late.into_iter().for_each(|id| self.give_up(id));
    }

    /// Returns the messages for leaders: the unsent calls, and those that were given up.
    pub(super) fn flush(&mut self, now_ms: u64, run: OriginId) -> Vec<(NodeId, ForwardedCalls)> {
        let mut all = Vec::new();
        for group in core::mem::take(&mut self.cancelled).chunk_by(|one, other| one.0 == other.0) {
            all.push((group[0].0, Vec::new(), group.iter().map(|(_, id)| *id).collect()));
        }
        if let Some(leader) = self.target(now_ms).filter(|_| !self.unsent.is_empty()) {
            let may_go = |id: &RequestId| leader.term != DETOUR_TERM || !self.pending[id].is_relayed;
            let going: BTreeSet<RequestId>;
            (going, self.unsent) = core::mem::take(&mut self.unsent).into_iter().partition(may_go);
            let calls = going.into_iter().map(|id| self.send(now_ms, leader, id));
            let messages = wire::in_messages(calls.collect(), ForwardedCall::footprint).into_iter();
            all.extend(messages.filter(|calls| !calls.is_empty()).map(|calls| (leader, calls, Vec::new())));
        }
        let numbered = |(leader, calls, cancelled): (KnownLeader, _, _)| {
            self.messages += 1;
            (
                leader.node,
                ForwardedCalls { run, leader_run: leader.run, number: self.messages, calls, cancelled },
            )
        };
        all.into_iter().map(numbered).collect()
    }

    fn send(&mut self, now_ms: u64, leader: KnownLeader, id: RequestId) -> ForwardedCall {
        let pending = self.pending.get_mut(&id).expect("an unsent call is pending");
        assert!(pending.sent_to.replace(leader).is_none(), "a call is at one leader at a time");
        assert!(!pending.may_be_applied || pending.call.is_repeatable(), "a write takes effect once");
        pending.attempts += 1;
        let wait_ms = pending.call.wait_ms.saturating_sub(now_ms.saturating_sub(pending.arrived_ms));
        ForwardedCall {
            attempt: CallAttempt { id, number: pending.attempts },
            wait_ms,
            call: pending.call.clone(),
        }
    }
}

/// True if an answer holds for all attempts of its request. After any other, an earlier attempt
/// that is still on its way may succeed.
fn is_final(answer: &StrongAnswer) -> bool {
    use StrongError::{ConditionFailed, KeyExpired, KeyReused, LeaseNotFound};
    matches!(answer.result, Ok(_) | Err(ConditionFailed(_) | LeaseNotFound | KeyExpired | KeyReused))
}

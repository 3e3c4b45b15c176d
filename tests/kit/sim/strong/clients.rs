//! Clients of the store. Each has one request at a time, besides the renewals of its lease, and
//! sends each attempt to a random node.
//!
//! The keys: `k/…` are plain, `lock/…` and `name/…` are bound to leases, and `q` is a queue.

use super::calls::{CallAttempt, CallEnd, RecordedCall};
use super::plan::{LONG_TTL_MS, StrongPlan, one_of};
use crate::sim::Simulation;
use crate::sim::machine::MachineClock;
use crate::sim::plan::SECOND;
use meridian_core::base::id::RequestId;
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::{Bucket, ContentType, Key};
use meridian_core::cluster::coordinator::Lineage;
use meridian_core::node::Input;
use meridian_core::query::listing::Query;
use meridian_core::strong::{
    KeyAction, KeyOperation, KeyOutcome, LeaseId, Owner, Precondition, Revision, StrongAnswer, StrongCall,
    StrongError, StrongReply, StrongRequest, StrongValue,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

/// Number of plain keys.
const PLAIN_KEYS: u32 = 4;
/// Maximum number of attempts of a request.
const ATTEMPTS_MAX: usize = 4;
/// Number of keys from which clients push no further items.
const KEYS_MAX: usize = 16;

/// The state of a client.
#[derive(Default)]
pub(super) struct StrongClient {
    /// The request for which the client waits, and the time at which it gives up.
    waits: Option<(usize, u64)>,
    /// A request that the client sends again.
    retry: Option<usize>,
    guard: Option<LeaseGuard>,
    /// The last revision that the client has seen of each key.
    known: BTreeMap<Key, Revision>,
}

/// A lease that a client renews, with its lock and its item.
struct LeaseGuard {
    lease: LeaseId,
    ttl_ms: u64,
    /// The time of the last renewal that was sent.
    sent_us: u64,
    /// The time at which the guard is lost.
    until_us: u64,
    lock: Option<(Key, Revision)>,
    item: Option<(Key, Revision)>,
}

pub(super) fn bucket() -> Bucket {
    Bucket::new("strong.sim").expect("a valid name")
}

pub(super) fn key(name: &str) -> Key {
    Key::new(name.as_bytes()).expect("a valid key")
}

/// Returns the time at which a guard is lost, if its last confirmed request was sent at `sent_us`.
pub(super) fn lost_us(sent_us: u64, ttl_ms: u64) -> u64 {
    sent_us + ttl_ms * 900
}

/// Returns the lock and the lease of a request that acquires a lock.
pub(super) fn lock_of(request: &StrongRequest) -> Option<(&Key, LeaseId)> {
    let StrongRequest::Transaction(operations) = request else { return None };
    match &operations[..] {
        [
            KeyOperation {
                key,
                precondition: Precondition::Absent,
                action: KeyAction::Put { lease, .. },
                ..
            },
        ] => Some((key, (*lease)?)),
        _ => None,
    }
}

pub(super) fn operation(key: Key, precondition: Precondition, action: KeyAction) -> KeyOperation {
    KeyOperation { bucket: bucket(), key, precondition, action }
}

/// Returns a value that only the request with this index writes.
pub(super) fn value(index: usize) -> StrongValue {
    let content_type = ContentType::new("application/json").expect("a valid content type");
    StrongValue { content_type, bytes: index.to_string().into_bytes() }
}

impl StrongClient {
    /// Draws a request for plain keys.
    fn draw_plain(&self, rng: &mut ChaCha8Rng, index: usize, only_reads: bool) -> StrongRequest {
        if only_reads && rng.random_ratio(1, 4) {
            let prefix = one_of(rng, &["", "k/", "q/"]).into();
            let limit = one_of(rng, &[2, 100]);
            let query = Query { prefix, limit, reverse: rng.random(), values: true, ..Query::default() };
            return StrongRequest::List { bucket: bucket(), query };
        }
        let first = rng.random_range(0..PLAIN_KEYS);
        let count = one_of(rng, &[1, 1, 1, 2, 3]);
        let draw = |place: u32| {
            let key = key(&format!("k/{}", (first + place) % PLAIN_KEYS));
            let known =
                self.known.get(&key).map_or(Precondition::Absent, |known| Precondition::Revision(*known));
            let precondition =
                one_of(rng, &[Precondition::None, Precondition::None, Precondition::Exists, known]);
            // The value of a put tells which transaction of several keys has made a revision.
            match rng.random_range(0..4) {
                _ if only_reads => operation(key, Precondition::None, KeyAction::Get),
                0 if count == 1 => {
                    operation(key, one_of(rng, &[Precondition::None, known]), KeyAction::Delete)
                }
                0 if place > 0 => operation(key, precondition, KeyAction::Delete),
                1 if place > 0 => operation(key, precondition, KeyAction::Get),
                _ => operation(key, precondition, KeyAction::Put { value: value(index), lease: None }),
            }
        };
        StrongRequest::Transaction((0..count).map(draw).collect())
    }

    /// Draws a request for a lease, a lock, a name or an item.
    fn draw_guarded(&mut self, rng: &mut ChaCha8Rng, index: usize, plan: &StrongPlan) -> StrongRequest {
        let Some(guard) = &mut self.guard else {
            return StrongRequest::Grant {
                ttl_ms: one_of(rng, &[2_000, 4_000, LONG_TTL_MS]).max(plan.ttl_ms_min),
            };
        };
        let put = |lease| KeyAction::Put { value: value(index), lease };
        let lease = guard.lease;
        let operations = match (rng.random_range(0..16), guard.lock.clone(), guard.item.clone()) {
            // Some clients die, and leave their lease to run out. Long leases see several leaders.
            (0, ..) if guard.ttl_ms < LONG_TTL_MS || rng.random_ratio(1, 8) => {
                self.guard = None;
                return if rng.random() {
                    StrongRequest::Revoke(lease)
                } else {
                    self.draw_guarded(rng, index, plan)
                };
            }
            (0 | 1, ..) => {
                vec![operation(key(&format!("name/{}", index % 2)), Precondition::None, put(Some(lease)))]
            }
            (2..=5, Some((lock, token)), _) => vec![
                operation(lock, Precondition::Revision(token), KeyAction::Get),
                operation(key("k/0"), Precondition::None, put(None)),
            ],
            (2..=9, Some((lock, token)), _) => {
                guard.lock = None;
                vec![operation(lock, Precondition::Revision(token), KeyAction::Delete)]
            }
            (2..=9, None, _) => {
                vec![operation(
                    key(one_of(rng, &["lock/0", "lock/1"])),
                    Precondition::Absent,
                    put(Some(lease)),
                )]
            }
            (_, _, Some((item, revision))) => {
                guard.item = None;
                let action = if rng.random_ratio(1, 3) { KeyAction::Release } else { KeyAction::Delete };
                vec![operation(item, Precondition::Revision(revision), action)]
            }
            (_, _, None) => vec![operation(key("q"), Precondition::None, KeyAction::Take(lease))],
        };
        StrongRequest::Transaction(operations)
    }

    /// Takes note of a successful request.
    fn learn(&mut self, recorded: &RecordedCall, revision: Revision, reply: &StrongReply) {
        let request = &recorded.call.request;
        let guard = self.guard.as_mut().filter(|guard| super::model::lease_of(request) == Some(guard.lease));
        match (request, reply, guard) {
            (_, StrongReply::Lease { ttl_ms, .. }, Some(guard)) => {
                guard.until_us = guard.until_us.max(lost_us(recorded.began_us, *ttl_ms));
            }
            (StrongRequest::Grant { .. }, StrongReply::Lease { id, ttl_ms }, _) => {
                let (lease, ttl_ms, sent_us) = (*id, *ttl_ms, recorded.began_us);
                let until_us = lost_us(sent_us, ttl_ms);
                self.guard.get_or_insert(LeaseGuard {
                    lease,
                    ttl_ms,
                    sent_us,
                    until_us,
                    lock: None,
                    item: None,
                });
            }
            (_, StrongReply::Outcomes(outcomes), Some(guard)) => match (&outcomes[0], lock_of(request)) {
                (KeyOutcome::Taken(item, entry), _) => guard.item = Some((item.clone(), entry.revision)),
                (_, Some((lock, _))) => guard.lock = Some((lock.clone(), revision)),
                _ => {}
            },
            (StrongRequest::Transaction(operations), StrongReply::Outcomes(outcomes), None) => {
                for (KeyOperation { key, action, .. }, outcome) in operations.iter().zip(outcomes) {
                    match (action, outcome) {
                        (_, KeyOutcome::Found(entry)) => self.known.insert(key.clone(), entry.revision),
                        (KeyAction::Put { .. }, _) => self.known.insert(key.clone(), revision),
                        _ => self.known.remove(key),
                    };
                }
            }
            _ => {}
        }
    }
}

impl Simulation {
    /// Lets a client renew its lease, give up a request, or send the next one.
    pub(super) fn step_strong_client(&mut self, client: usize) {
        let now_us = self.now_us;
        let state = &mut self.strong.clients[client];
        state.guard.take_if(|guard| guard.until_us <= now_us);
        if let Some(guard) = state.guard.as_mut().filter(|guard| guard.sent_us + guard.ttl_ms * 333 <= now_us)
        {
            guard.sent_us = now_us;
            let call = StrongCall::of(StrongRequest::Renew(guard.lease));
            let index = self.record_call(Some(client), call);
            self.attempt_anywhere(index);
        }
        let state = &mut self.strong.clients[client];
        if let Some((index, _)) = state.waits.take_if(|(_, until_us)| *until_us <= now_us) {
            state.retry = Some(index);
            self.cancel_attempt(index);
        }
        if self.strong.clients[client].waits.is_some() {
            return;
        }
        let may_repeat =
            |recorded: &RecordedCall| recorded.call.key.is_some() && recorded.attempts.len() < ATTEMPTS_MAX;
        let index = match self.strong.clients[client].retry.take() {
            Some(index) if may_repeat(&self.strong.calls.all[index]) => index,
            _ if self.strong.rng.random_ratio(1, self.strong.plan.idle_steps) => self.draw_call(client),
            _ => return,
        };
        self.attempt_anywhere(index);
        let StrongCall { timeout_ms, wait_ms, .. } = self.strong.calls.all[index].call;
        let patience_us =
            one_of(&mut self.strong.rng, &[1, 1, 1, 1, 1, 0]) * (timeout_ms + wait_ms + 200) * 1_000;
        self.strong.clients[client].waits = Some((index, now_us + patience_us));
    }

    fn draw_call(&mut self, client: usize) -> usize {
        let super::StrongKeys { clients, rng, calls, plan, ledgers, .. } = &mut self.strong;
        let index = calls.all.len();
        let has_room =
            ledgers.values().next_back().is_none_or(|ledger| ledger.keys(ledger.last()).len() < KEYS_MAX);
        let only_reads = rng.random_ratio(plan.reads_percent, 100);
        let request = match rng.random_range(0..12) {
            _ if only_reads => clients[client].draw_plain(rng, index, true),
            // A restore skips revisions, and brings an item back.
            0 if index.is_multiple_of(8) => {
                // A ledger has a line for each revision. So no skip reaches those of a recovery.
                let lasts = ledgers.values().map(|ledger| ledger.last()).filter(|last| *last < 1 << 20);
                StrongRequest::Raise(lasts.max().unwrap_or(0) + 5)
            }
            1 if index.is_multiple_of(8) => StrongRequest::Transaction(vec![operation(
                key("q/0000000000000000"),
                Precondition::Absent,
                KeyAction::PutItem { value: value(index), attempts: 3 },
            )]),
            0..=3 => clients[client].draw_plain(rng, index, false),
            4 if has_room => StrongRequest::Transaction(vec![operation(
                key("q"),
                Precondition::None,
                KeyAction::Push(value(index)),
            )]),
            _ => clients[client].draw_guarded(rng, index, plan),
        };
        let is_take = matches!(&request, StrongRequest::Transaction(all) if matches!(all[0].action, KeyAction::Take(_)));
        let may_wait = is_take || lock_of(&request).is_some();
        let time_ms = MachineClock::default().now(self.now_us).wall_ms;
        let call = StrongCall {
            key: (!only_reads && rng.random_ratio(2, 3) && !matches!(request, StrongRequest::Raise(_)))
                .then(|| IdempotencyKey { time_ms, name: rng.random() }),
            timeout_ms: one_of(rng, &[100, 1_000, 1_000, 3_000]),
            wait_ms: if may_wait { one_of(rng, &[0, 500, 3_000]) } else { 0 },
            ..StrongCall::of(request)
        };
        self.record_call(Some(client), call)
    }

    /// Adds a request to the record. Returns its index.
    pub(super) fn record_call(&mut self, client: Option<usize>, call: StrongCall) -> usize {
        let call = StrongCall { owner: client.map(|client| Owner(client as u64)), ..call };
        self.strong.calls.all.push(RecordedCall {
            client,
            call,
            began_us: self.now_us,
            attempts: Vec::new(),
        });
        self.strong.calls.all.len() - 1
    }

    /// Sends a request to a random node that runs. Most writes avoid a node that is cut off, so
    /// that a former leader goes on to get reads with no write in their way.
    fn attempt_anywhere(&mut self, index: usize) {
        let nodes = 0..self.machines.len();
        let is_picky =
            !self.strong.calls.all[index].call.request.is_read() && self.strong.rng.random_ratio(15, 16);
        let drawn = [(); 3].map(|()| self.strong.rng.random_range(nodes.clone()));
        let is_cut_off = |at: usize| {
            nodes.len() > 2 && nodes.clone().all(|other| other == at || !self.network.is_open(at, other))
        };
        if let Some(to) =
            drawn.into_iter().find(|to| self.machines[*to].is_up && !(is_picky && is_cut_off(*to)))
        {
            self.attempt(index, to);
        }
    }

    pub(super) fn attempt(&mut self, index: usize, to: usize) {
        let id = self.next_id();
        let recorded = &mut self.strong.calls.all[index];
        self.strong.calls.open.insert(id, (index, recorded.attempts.len()));
        let run = self.machines[to].run;
        recorded.attempts.push(CallAttempt {
            id,
            to: (to, run),
            began_us: self.now_us,
            is_cancelled: false,
            end: None,
        });
        let call = recorded.call.clone();
        self.trace(|_| format!("n{} is asked {id:?}: {call:?}", to + 1));
        self.enqueue(to, Input::Strong { id, call });
    }

    /// Closes the connection of a request's last attempt, unless the client forgets to.
    fn cancel_attempt(&mut self, index: usize) {
        let Some(attempt) = self.strong.calls.all[index].attempts.last_mut() else { return };
        let (id, (to, run)) = (attempt.id, attempt.to);
        if attempt.end.is_none() && self.machines[to].run == run && self.strong.rng.random() {
            attempt.is_cancelled = true;
            self.enqueue(to, Input::StrongCancel { id });
        }
    }

    /// Records an answer, and passes it to its client.
    pub(super) fn answer_strong(
        &mut self,
        id: RequestId,
        lineage: Option<Lineage>,
        answer: StrongAnswer,
    ) -> Result<(), String> {
        let open = self.strong.calls.open.remove(&id);
        let (index, attempt) = open.ok_or_else(|| format!("revisions: {id:?} is answered twice"))?;
        self.count_answer(&answer);
        let recorded = &mut self.strong.calls.all[index];
        if answer.revision.is_none() && matches!(answer.result, Ok(_) | Err(StrongError::ConditionFailed(_)))
        {
            return Err(format!("revisions: no majority has confirmed {answer:?} for {recorded:?}"));
        }
        if let Some(client) = recorded.client.map(|client| &mut self.strong.clients[client]) {
            let was_waiting = client.waits.take_if(|(waits_for, _)| *waits_for == index).is_some();
            // Some clients repeat a request although it was answered.
            if was_waiting && (answer.revision.is_none() || self.strong.rng.random_ratio(1, 8)) {
                client.retry = Some(index);
            }
            if let (Some(revision), Ok(reply)) = (answer.revision, &answer.result) {
                client.learn(recorded, revision, reply);
            }
        }
        recorded.attempts[attempt].end = Some(CallEnd { at_us: self.now_us, lineage, answer });
        Ok(())
    }

    fn count_answer(&mut self, answer: &StrongAnswer) {
        use StrongError::{Full, KeyExpired, LeaseFull, NoMajority, OutcomeUnknown, Overloaded};
        let figures = &mut self.figures.strong;
        figures.answers += u64::from(answer.revision.is_some());
        figures.repeated += u64::from(answer.is_repeated);
        match &answer.result {
            Ok(StrongReply::Outcomes(outcomes)) => {
                figures.takes += u64::from(matches!(outcomes[..], [KeyOutcome::Taken(..)]));
            }
            Err(OutcomeUnknown) => figures.unknown += 1,
            Err(NoMajority) => figures.refused += 1,
            Err(Full | LeaseFull | Overloaded | KeyExpired) => figures.limited += 1,
            _ => {}
        }
        if answer.revision.is_some() {
            self.strong.operator.answered_us = self.now_us;
        }
    }

    /// Checks that each node has answered all requests that were not cancelled.
    pub(super) fn check_all_answered(&self) -> Result<(), String> {
        for (index, attempt) in self.strong.calls.open.values() {
            let recorded = &self.strong.calls.all[*index];
            let CallAttempt { to: (to, run), began_us, is_cancelled, .. } = recorded.attempts[*attempt];
            if self.machines[to].run == run && !is_cancelled && began_us + 10 * SECOND < self.now_us {
                return Err(format!("n{} never answers {recorded:?}", to + 1));
            }
        }
        Ok(())
    }
}

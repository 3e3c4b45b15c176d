//! Clients that push, append and sell with pins, in runs with the option `pins`. Their attempts go
//! to any node, and are lost, late, or sent while earlier ones are on their way.
//!
//! The promise: an answered write counts once, and any other at most once. A write may be missing
//! if it was destroyed with the last disk that had it. Nothing excuses one that counts twice.
//!
//! A disk is replaced about every 8 seconds, which excuses about 13 % of the writes. CI allows 20
//! %.

use super::Simulation;
use super::machine::{MachineClock, index_of};
use super::plan::SECOND;
use crate::faults::Fault;
use crate::writes::increment;
use meridian_core::base::id::RequestId;
use meridian_core::base::idempotency::{IdempotencyKey, KeyedRequest};
use meridian_core::base::name::{Bucket, ContentType, Key};
use meridian_core::base::pin::Pinning;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::node::{Input, Operation, Reply, Request};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::list::ListOp;
use meridian_core::types::stream::{NewId, StreamOp};
use meridian_core::types::{Refusal, Value};
use meridian_core::value::item_id::End;
use meridian_core::value::stream_entry::EntryFields;
use rand::RngExt;
use std::collections::BTreeMap;

/// Number of writes to each key. The keys are in turn a list, a stream and a bounded counter.
const WRITES: usize = 28;
/// The first write to a counter adds this stock. The others sell 4, 16, 64 and so on, so each digit
/// of the sold amount to the base 4 tells how often one of them counts.
const STOCK: i64 = 1 << (2 * WRITES);
/// Number of the last writes that are sent again.
const REPEATED: usize = 12;
/// Maximum delay of an attempt, beside the time for which its node is down.
const LATE_US: u64 = 8 * SECOND;

#[derive(Default)]
pub(super) struct PinnedWrites {
    writes: Vec<PinnedWrite>,
    /// The pin of the last answer, with which the next write begins.
    last: Option<Pinning>,
    travelling: Vec<PinnedAttempt>,
    /// The attempts whose answers will reach the client: the index of their write.
    awaited: BTreeMap<RequestId, usize>,
}

struct PinnedWrite {
    key: IdempotencyKey,
    pinning: Pinning,
    /// Number of attempts of which the client has heard no refusal.
    open: usize,
    is_answered: bool,
}

struct PinnedAttempt {
    to: usize,
    due_us: u64,
    index: usize,
    pinning: Pinning,
}

fn type_of(index: usize) -> Type {
    [Type::List, Type::Stream, Type::Bounded][index / WRITES % 3]
}

fn request(index: usize, operation: Operation) -> Request {
    let key = Key::new(format!("key/{}", index / WRITES).as_bytes()).expect("a valid key");
    Request { bucket: Bucket::new("pins").expect("a valid name"), key, operation }
}

fn item(index: usize) -> Blob {
    let content_type = ContentType::new("text/plain").expect("a valid content type");
    Blob { content_type, value: index.to_string().into() }
}

fn entry(index: usize) -> EntryFields {
    EntryFields::new(&["write", &index.to_string()]).expect("a pair")
}

fn write_request(index: usize) -> WriteRequest {
    match (type_of(index), index % WRITES) {
        (Type::List, _) => WriteRequest::of(Write::List(vec![ListOp::Push(End::Back, item(index))])),
        (Type::Stream, _) => {
            WriteRequest::of(Write::Stream(vec![StreamOp::Append(NewId::Chosen, entry(index))]))
        }
        (named, position) => {
            let by = if position == 0 { STOCK } else { -(1 << (2 * position)) };
            WriteRequest { named: Some(named), ..WriteRequest::of(increment(by)) }
        }
    }
}

/// Returns how often a write counts in the value of its key.
fn count(index: usize, value: Option<&Value>) -> i128 {
    match value {
        Some(Value::List(page)) => page.items.iter().filter(|it| it.blob == item(index)).count() as i128,
        Some(Value::Stream(page)) => {
            page.entries.iter().filter(|it| it.fields == entry(index)).count() as i128
        }
        Some(Value::Bounded(left)) => {
            let sold = (-left).rem_euclid(STOCK.into());
            match index % WRITES {
                0 => (left + sold) / i128::from(STOCK),
                position => sold >> (2 * position) & 3,
            }
        }
        _ => 0,
    }
}

impl Simulation {
    /// Lets a client send an attempt, and gives a node the attempts that have reached it.
    pub(super) fn use_pins(&mut self, at: usize) {
        if !self.options.pins || self.is_ending || at >= self.plan.data_nodes() {
            return;
        }
        self.send_pinned_attempt(at);
        let is_due = |attempt: &mut PinnedAttempt| attempt.to == at && attempt.due_us <= self.now_us;
        let arrived: Vec<PinnedAttempt> = self.pins.travelling.extract_if(.., is_due).collect();
        let machine = &self.machines[at];
        if machine.is_nearly_full() || !machine.node.is_member() || self.is_apart(at) {
            return;
        }
        for PinnedAttempt { index, pinning, .. } in arrived {
            let id = self.next_id();
            // The other answers are lost.
            if self.rng.pins.random_ratio(7, 8) {
                self.pins.awaited.insert(id, index);
            }
            let keyed = Some(KeyedRequest { key: self.pins.writes[index].key, body: 0 });
            let write = WriteRequest { keyed, pinning, ..write_request(index) };
            self.enqueue(at, Input::Request { id, request: request(index, Operation::Write(write)) });
        }
    }

    /// Sends a new write, or one of the last ones again, to an endpoint.
    fn send_pinned_attempt(&mut self, endpoint: usize) {
        let (pins, rng) = (&mut self.pins, &mut self.rng.pins);
        let count = pins.writes.len();
        let index = if count > 0 && rng.random_ratio(7, 8) {
            rng.random_range(count.saturating_sub(REPEATED)..count)
        } else {
            let time_ms = MachineClock::default().now(self.now_us).wall_ms;
            let key = IdempotencyKey { time_ms, name: rng.random() };
            let pinning = pins.last.unwrap_or(Pinning::New);
            pins.writes.push(PinnedWrite { key, pinning, open: 0, is_answered: false });
            count
        };
        let write = &mut pins.writes[index];
        write.open += 1;
        let to = match write.pinning {
            Pinning::To(pin) if rng.random() => index_of(pin.node),
            _ => endpoint,
        };
        let due_us = self.now_us + if rng.random_ratio(1, 8) { rng.random_range(0..LATE_US) } else { 0 };
        pins.travelling.push(PinnedAttempt { to, due_us, index, pinning: write.pinning });
    }

    /// Tells a client the answer to an attempt.
    pub(super) fn answer_pinned_attempt(&mut self, at: usize, id: RequestId, reply: &Reply) {
        let Some(index) = self.pins.awaited.remove(&id) else { return };
        let offered = Pinning::To(self.machines[at].node.pin());
        self.pins.last = Some(offered);
        let write = &mut self.pins.writes[index];
        if let Reply::Written { is_repeated, .. } = reply {
            self.figures.pinned_writes += u64::from(!write.is_answered);
            self.figures.pinned_repeats += u64::from(*is_repeated);
            write.is_answered = true;
            let key = write.key;
            return self.acknowledge_keyed(at, key);
        }
        write.open -= 1;
        let may_change = write.open == 0 || self.options.bug == Some(Fault::PinChanged);
        if may_change && *reply == Reply::Refused(Refusal::PinRequired) {
            write.pinning = offered;
            self.figures.pins_changed += 1;
        }
    }

    /// Checks at the end how often each write counts.
    pub(super) fn check_pinned_writes(&mut self) -> Result<(), String> {
        for first in (0..self.pins.writes.len()).step_by(WRITES) {
            let read = request(first, Operation::Read(ReadRequest::whole(Some(type_of(first)))));
            let Reply::Read(read) = self.ask(0, Input::Request { id: RequestId(0), request: read })? else {
                return Err(format!("the key of the pinned write {first} cannot be read"));
            };
            for (index, write) in self.pins.writes.iter().enumerate().skip(first).take(WRITES) {
                let count = count(index, read.value.as_ref());
                let is_missing = count == 0 && write.is_answered;
                if is_missing && self.receipts.is_destroyed(write.key) {
                    self.figures.pinned_excused += 1;
                } else if is_missing || count > 1 {
                    return Err(format!(
                        "the pinned write {index} to a {:?} counts {count} times",
                        type_of(index)
                    ));
                }
            }
        }
        Ok(())
    }
}

//! Keys that expire, in a bucket of their own whose policy gives each key two seconds to live.
//!
//! Clocks jump by two days, but never most of them. At the end:
//! - no counter is left, because each had two seconds to live, whatever was added to it;
//! - the registers are there with their last values, because they had a day to live.

use super::Simulation;
use super::plan::FaultKind;
use crate::writes::{increment, put, write_for};
use meridian_core::cell::Type;
use meridian_core::id::RequestId;
use meridian_core::name::{Bucket, Key};
use meridian_core::node::{Input, Operation, Reply, Request};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::storage::Space;
use meridian_core::types::Value;
use rand::RngExt;
use std::collections::BTreeMap;

/// Time to live that the policy gives, and that of the registers.
pub(super) const SHORT_MS: u64 = 2_000;
const LONG_MS: u64 = 24 * 3_600_000;
/// Minimum jump of a wrong clock. It is longer than the long time to live.
const JUMP_MS: i64 = 2 * LONG_MS as i64;
/// Number of counters, and of registers.
const KEYS: usize = 4;

/// The registers that must be there at the end.
#[derive(Default)]
pub(super) struct ExpiringKeys {
    registers: BTreeMap<usize, LongRegister>,
    /// The puts that are not answered yet, by the number of their register.
    puts: BTreeMap<RequestId, usize>,
}

/// A register to which one node puts two values, while others only prolong its life.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongRegister {
    /// The node has acknowledged the first value, or is asked for it.
    First { node: usize, is_answered: bool },
    /// The node is asked for the second value.
    Second { is_answered: bool },
}

/// Returns the bucket of these keys.
pub(super) fn bucket() -> Bucket {
    Bucket::new("other").expect("a valid name")
}

fn register(number: usize) -> Key {
    Key::new(format!("register/{number}").as_bytes()).expect("a valid key")
}

impl Simulation {
    /// Sends a request for one of these keys to a random node that knows the cluster time.
    pub(super) fn use_expiring_key(&mut self) {
        let to = self.rng.clients.random_range(0..self.plan.data_nodes());
        let number = self.rng.clients.random_range(0..KEYS);
        let counts = self.rng.clients.random();
        if !self.knows_cluster(to) {
            return;
        }
        if counts {
            let key = Key::new(format!("counter/{number}").as_bytes()).expect("a valid key");
            self.send_write(to, key, WriteRequest::of(increment(1)));
            return;
        }
        let Operation::Write(touch) = write_for(Write::Touch, LONG_MS) else { return };
        let value = |text| WriteRequest { write: put(text), named: Some(Type::Register), ..touch.clone() };
        let (to, write, next) = match self.expiring.registers.get(&number).copied() {
            None => (to, value("first"), LongRegister::First { node: to, is_answered: false }),
            Some(LongRegister::First { node, is_answered: true })
                if self.rng.clients.random_ratio(1, 4) && self.knows_cluster(node) =>
            {
                (node, value("second"), LongRegister::Second { is_answered: false })
            }
            Some(_) => {
                self.send_write(to, register(number), touch);
                return;
            }
        };
        self.expiring.registers.insert(number, next);
        if let Some(id) = self.send_write(to, register(number), write) {
            self.expiring.puts.insert(id, number);
        }
    }

    /// True if a node holds all keys, and knows all members, what time it is for them, and the
    /// policy of the bucket.
    fn knows_cluster(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let system = self.plan.config.shards.system();
        machine.is_up
            && !machine.is_nearly_full()
            && machine.map().members.len() == self.machines.len()
            && machine.map().placement.is_none()
            && machine.node.agreed_time(machine.clock.now(self.now_us)).is_some()
            && machine.node.replica(system).is_some_and(|replica| !replica.vector().is_empty())
    }

    fn send_write(&mut self, to: usize, key: Key, write: WriteRequest) -> Option<RequestId> {
        if !self.machines[to].is_up || self.machines[to].is_nearly_full() {
            return None;
        }
        self.request_count += 1;
        let id = RequestId(self.request_count);
        let request = Request { bucket: bucket(), key, operation: Operation::Write(write) };
        self.enqueue(to, Input::Request { id, request });
        Some(id)
    }

    /// Takes note of an answer to a put.
    pub(super) fn answer_put(&mut self, id: RequestId, reply: &Reply) {
        let Some(number) = self.expiring.puts.remove(&id) else { return };
        if let (Some(register), Reply::Written { .. }) = (self.expiring.registers.get_mut(&number), reply) {
            match register {
                LongRegister::First { is_answered, .. } | LongRegister::Second { is_answered } => {
                    *is_answered = true;
                }
            }
        }
    }

    /// Draws how far a clock is ahead after a jump. At most a minority of a cluster is wrong by
    /// days.
    pub(super) fn draw_clock_ms(&mut self, at: usize) -> i64 {
        let wrong = (0..self.machines.len()).filter(|other| *other != at && self.is_wrong_by_days(*other));
        let wrong = wrong.count();
        // While members are removed, the majority changes.
        let may_be_wrong =
            2 * (wrong + 1) < self.machines[at].map().members.len() && !self.plan.has(FaultKind::Members);
        let ms: i64 = self.rng.faults.random_range(-5_000..5_000);
        // Two wrong clocks rarely agree.
        if may_be_wrong && self.rng.faults.random() { ms.signum() * JUMP_MS + 100 * ms } else { ms }
    }

    fn is_wrong_by_days(&self, at: usize) -> bool {
        self.machines[at].clock.ahead_ms.abs() >= JUMP_MS
    }

    /// Sets the clocks that are wrong by days. A node that has lost its disk may be alone in a new
    /// cluster, whose time is that of its own clock.
    pub(super) fn set_wrong_clocks(&mut self) {
        for at in 0..self.machines.len() {
            if self.is_wrong_by_days(at) {
                self.machines[at].clock.ahead_ms = 0;
            }
        }
    }

    /// Checks the keys at the end.
    pub(super) fn check_expiring_keys(&mut self) -> Result<(), String> {
        let is_counter = |row: &[u8]| row.get(2..).is_some_and(|name| name.starts_with(b"other\0counter/"));
        for (at, machine) in self.machines.iter().enumerate() {
            let left = machine.disk.rows(Space::Head).filter(|(row, _)| is_counter(row)).count();
            if left > 0 {
                return Err(format!("n{}: {left} counters that have expired are still there", at + 1));
            }
        }
        // Other faults may have destroyed the only disk with a value.
        if self.figures.replaced > 0 || self.figures.quarantines > 0 {
            return Ok(());
        }
        for (number, state) in self.expiring.registers.clone() {
            let expected: &[&str] = match state {
                LongRegister::First { is_answered: true, .. } => &["first"],
                LongRegister::Second { is_answered: true } => &["second"],
                LongRegister::Second { is_answered: false } => &["first", "second"],
                LongRegister::First { .. } => continue,
            };
            let operation = Operation::Read(ReadRequest::default());
            let request = Request { bucket: bucket(), key: register(number), operation };
            let found = match self.ask(0, Input::Request { id: RequestId(0), request })? {
                Reply::Read(found) => found.value,
                other => return Err(format!("a register cannot be read: {other:?}")),
            };
            let is_expected = |value: &Value| match value {
                Value::Register { bytes, .. } => expected.iter().any(|text| text.as_bytes() == bytes),
                _ => false,
            };
            if !found.as_ref().is_some_and(is_expected) {
                return Err(format!("register/{number} reads {found:?} before it expires, not {expected:?}"));
            }
        }
        Ok(())
    }
}

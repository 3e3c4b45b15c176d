//! Increments that clients send to several nodes under one `Idempotency-Key`.
//!
//! The increments of a counter are 1, 4, 16 and so on. So at the end, each digit of its value to
//! the base 4 tells how often one of them counts: never twice, and once if a node has acknowledged
//! it.

use super::Simulation;
use super::machine::MachineClock;
use crate::writes::{increment, keyed, reset};
use meridian_core::base::id::RequestId;
use meridian_core::base::idempotency::IdempotencyKey;
use meridian_core::base::name::{Bucket, Key};
use meridian_core::node::{Input, Operation, Reply, Request};
use meridian_core::replica::write::{Write, Written};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

/// Number of increments of each counter. The sum of four times as much fits into 64 bits.
const INCREMENTS: usize = 30;
/// Number of the last increments that are sent again.
const REPEATED: usize = 5;

/// The increments of all counters, in the order in which they were first sent.
#[derive(Default)]
pub(super) struct KeyedIncrements {
    increments: Vec<KeyedIncrement>,
    /// The requests that are not answered yet: the index of their increment.
    sent: BTreeMap<RequestId, usize>,
}

struct KeyedIncrement {
    key: IdempotencyKey,
    /// The nodes that have acknowledged the request, and have not lost their disk since then.
    acknowledged_by: BTreeSet<usize>,
    is_answered: bool,
}

/// Returns the request of an increment.
fn request(index: usize, key: IdempotencyKey) -> Request {
    Request {
        bucket: Bucket::new("retries").expect("a valid name"),
        key: Key::new(format!("counter/{}", index / INCREMENTS).as_bytes()).expect("a valid key"),
        operation: keyed(increment(1 << (2 * (index % INCREMENTS))), key),
    }
}

impl Simulation {
    /// Sends a new increment, or one of the last ones again, to a random node.
    pub(super) fn send_keyed_increment(&mut self) {
        let to = self.rng.retries.random_range(0..self.plan.data_nodes());
        let Simulation { retries, rng, now_us, .. } = self;
        let count = retries.increments.len();
        let index = if count > 0 && rng.retries.random_ratio(2, 3) {
            rng.retries.random_range(count.saturating_sub(REPEATED)..count)
        } else {
            let time_ms = MachineClock::default().now(*now_us).wall_ms;
            let key = IdempotencyKey { time_ms, name: rng.retries.random() };
            retries.increments.push(KeyedIncrement {
                key,
                acknowledged_by: BTreeSet::new(),
                is_answered: false,
            });
            count
        };
        let request = request(index, self.retries.increments[index].key);
        let to = self.server_of(to, self.plan.config.shards.shard_of(&request.bucket, &request.key));
        let machine = &self.machines[to];
        if !machine.is_up || machine.is_nearly_full() || !machine.node.is_member() || self.is_apart(to) {
            return;
        }
        self.request_count += 1;
        let id = RequestId(self.request_count);
        self.retries.sent.insert(id, index);
        self.enqueue(to, Input::Request { id, request });
    }

    /// True if a node has not met all others, which may have forgotten its requests by then.
    pub(super) fn is_apart(&self, at: usize) -> bool {
        self.machines[at].map().members.len() < self.machines.len() && !self.plan.separates_clusters()
    }

    /// Checks the answer to an increment: a node does nothing when it gets a request again.
    pub(super) fn answer_keyed_increment(
        &mut self,
        at: usize,
        id: RequestId,
        reply: &Reply,
    ) -> Result<(), String> {
        let Some(index) = self.retries.sent.remove(&id) else { return Ok(()) };
        let Reply::Written { is_repeated, .. } = reply else { return Ok(()) };
        self.figures.retries += u64::from(*is_repeated);
        self.retries.increments[index].is_answered = true;
        self.acknowledge_keyed(at, self.retries.increments[index].key);
        let is_first = self.retries.increments[index].acknowledged_by.insert(at);
        let Request { bucket, key, .. } = request(index, self.retries.increments[index].key);
        // A node that keeps writes for the holders may have deleted the copy with its first
        // receipt. It may since have become one of the next holders, which still fetches the shard.
        let shard = self.plan.config.shards.shard_of(&bucket, &key);
        let node = &self.machines[at].node;
        let is_kept = !node.holds(shard) || !node.serves(shard);
        if is_first || is_kept || *is_repeated || self.options.only_history {
            return Ok(());
        }
        Err(format!("n{} has applied the increment {index} for the second time", at + 1))
    }

    /// Takes note that a node may have lost what it had acknowledged.
    pub(super) fn forget_keyed_increments(&mut self, at: usize) {
        for increment in &mut self.retries.increments {
            increment.acknowledged_by.remove(&at);
        }
    }

    /// Checks the counters at the end, and that a reset leaves nothing of them.
    pub(super) fn check_keyed_increments(&mut self) -> Result<(), String> {
        for first in (0..self.retries.increments.len()).step_by(INCREMENTS) {
            let key = self.retries.increments[first].key;
            let value = self.write_counter(request(first, key), Write::Counter(Vec::new()))?;
            let of_counter = self.retries.increments.iter().enumerate().skip(first).take(INCREMENTS);
            for (index, increment) in of_counter {
                let count = value >> (2 * (index - first)) & 3;
                let is_missing =
                    count == 0 && increment.is_answered && !self.receipts.is_destroyed(increment.key);
                if is_missing || count > 1 {
                    let nodes = increment.acknowledged_by.len();
                    return Err(format!(
                        "the increment {index}, acknowledged by {nodes} nodes, counts {count} times"
                    ));
                }
            }
            let value = self.write_counter(request(first, key), reset())?;
            if value != 0 {
                return Err(format!("a counter reads {value} after a reset"));
            }
        }
        Ok(())
    }

    /// Writes to the counter of a request at the first node, and returns the new value.
    fn write_counter(&mut self, mut request: Request, write: Write) -> Result<i128, String> {
        request.operation = Operation::Write(meridian_core::replica::write::WriteRequest::of(write));
        match self.ask(0, Input::Request { id: RequestId(0), request })? {
            Reply::Written { written: Written::Counter(value), .. } => Ok(value),
            other => Err(format!("a counter cannot be written: {other:?}")),
        }
    }
}

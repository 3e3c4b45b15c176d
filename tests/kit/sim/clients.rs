//! The clients of the workload: they send requests to random nodes, and give them up.

use super::{Event, PAGE_US, Pending, SHORT_TIMEOUT_US, Simulation, TIMEOUT_US, expiring, requests};
use crate::history::{Asked, End, Op};
use crate::workload::Drawn;
use meridian_core::base::expiry::Ttl;
use meridian_core::base::id::{RequestId, ShardId};
use meridian_core::base::name::Bucket;
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::node::{Input, Operation, Request};
use meridian_core::replica::write::WriteRequest;
use meridian_core::types::policy::{self, Policy};
use rand::RngExt;
use rand::seq::IndexedRandom;

impl Simulation {
    /// Sends the next request of a client to a random node.
    pub(super) fn next_request(&mut self, client: usize) {
        if self.is_ending {
            return;
        }
        let every_us = self.plan.request_every_us * if self.options.shop { 10 } else { 1 };
        let next_us = self.rng.clients.random_range(1..2 * every_us);
        self.schedule(next_us, Event::ClientRequest { client });
        if self.rng.clients.random_ratio(1, 50) {
            self.put_policy();
        }
        if self.rng.retries.random_ratio(1, 4) {
            self.send_keyed_increment();
        }
        let drawn = self.workload.draw(&mut self.rng.clients, self.plan.keys, client);
        self.send_request(client, drawn);
    }

    /// Writes to the system shard, which gateways hold too. No client waits for the answer.
    fn put_policy(&mut self) {
        let at = self.rng.clients.random_range(0..self.machines.len());
        if self.machines[at].is_nearly_full() || !self.machines[at].node.is_member() {
            return;
        }
        let named = *[Type::Register, Type::Multi].choose(&mut self.rng.clients).expect("not empty");
        let write = Policy { defaults: vec![("put", named)], ttl: Ttl::from_ms(expiring::SHORT_MS) }.write();
        let request = Request {
            bucket: Bucket::policies(),
            key: policy::key_of(&expiring::bucket()),
            operation: Operation::Write(WriteRequest::of(write)),
        };
        self.enqueue(at, Input::Request { id: RequestId(0), request });
    }

    /// Sends a request to a random node, which may pass it on. A gateway always does.
    fn send_request(&mut self, client: usize, drawn: Drawn<Context>) {
        let to = self.rng.clients.random_range(0..self.plan.data_nodes());
        self.log_request(to, &drawn.key);
        let to = match &drawn.asked {
            Asked::List(_) => to,
            _ => self.server_of(to, requests::shard(&drawn, &self.plan)),
        };
        self.request_count += 1;
        let id = RequestId(self.request_count);
        let op = self.record(client, to, &drawn);
        if !self.machines[to].is_up {
            self.history.ops[op].ended = Some((self.now_us, End::Fail { code: "unreachable".into() }));
            return;
        }
        if !self.machines[to].node.is_member() || self.machines[to].node.is_returning() {
            self.history.ops[op].ended = Some((self.now_us, End::Fail { code: "not_member".into() }));
            return;
        }
        if self.machines[to].is_nearly_full() && !matches!(drawn.asked, Asked::Read | Asked::List(_)) {
            self.figures.refused += 1;
            self.history.ops[op].ended = Some((self.now_us, End::Fail { code: "disk_full".into() }));
            return;
        }
        self.figures.requests += 1;
        let timeout_us = if self.rng.clients.random_ratio(1, 8) {
            self.rng.clients.random_range(1..SHORT_TIMEOUT_US)
        } else {
            TIMEOUT_US
        };
        self.schedule(timeout_us, Event::Timeout { request: id });
        let run = self.machines[to].run;
        match requests::input(id, &drawn, &self.plan) {
            Some(input) => self.enqueue(to, input),
            None => {
                let us = self.rng.rest.random_range(1..PAGE_US);
                self.schedule(us, Event::ListPage { machine: to, run, request: id });
            }
        }
        self.requests
            .insert(id, Pending { client, op, drawn, made: false, depends_on: (ShardId(0), Vec::new()) });
    }

    /// Adds a request to the history. Returns its index.
    pub(super) fn record(&mut self, client: usize, to: usize, drawn: &Drawn<Context>) -> usize {
        self.history.ops.push(Op {
            op: self.history.ops.len() as u64 + 1,
            client: client as u32 + 1,
            node: to as u32 + 1,
            began: self.now_us,
            ..drawn.op(drawn.context.as_ref().map(requests::token))
        });
        self.history.ops.len() - 1
    }

    /// Ends a request without an answer. The client may repeat it.
    pub(super) fn time_out(&mut self, request: RequestId) {
        let Some(Pending { client, op, drawn, .. }) = self.requests.remove(&request) else { return };
        self.history.ops[op].ended = Some((self.now_us, End::Info { code: "timeout".into() }));
        if !self.is_ending && self.rng.clients.random() {
            self.figures.repeats += 1;
            self.send_request(client, drawn);
        }
    }
}

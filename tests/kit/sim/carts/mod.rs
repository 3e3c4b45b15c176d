//! Clients that change carts, in runs with the option `shop`: by index, by `update` from old reads,
//! and by writing back what they have read. Some repeat their writes, and some carts expire.
//!
//! The promise: edits of different places all stay, also inside arrays, and nothing counts twice.
//!
//! A cart that expires, or was edited before the version switch, may lack edits, but must show
//! nothing wrong. The short run fails if that excuses a quarter of the carts.

mod ledger;
mod intents;

use super::Simulation;
use super::machine::MachineClock;
use intents::CartIntent;
use ledger::{CartEdit, CartLedger};
use meridian_core::base::expiry::{Lifetime, Ttl};
use meridian_core::base::id::{Dot, RequestId, ShardId};
use meridian_core::base::idempotency::{IdempotencyKey, KeyedRequest};
use meridian_core::base::name::{Bucket, Key};
use meridian_core::base::pin::Pinning;
use meridian_core::causal::cell::Type;
use meridian_core::causal::context::Context;
use meridian_core::causal::version_vector::VersionVector;
use meridian_core::node::{Input, Operation, Output, Reply, Request};
use meridian_core::replica::read::ReadRequest;
use meridian_core::replica::write::{Write, WriteRequest};
use meridian_core::types::Value;
use rand::RngExt;

/// The id of all requests for carts. Their replies are taken from the turn.
const CART: RequestId = RequestId(u64::MAX - 1);
/// Number of writes to a cart. The sum of their payments is exact as a double.
const WRITES: u64 = 26;
/// Every so many carts, one has a short time to live.
const EXPIRING_ONE_IN: usize = 5;

#[derive(Default)]
pub(super) struct Carts(Vec<Cart>);

#[derive(Default)]
struct Cart {
    ledger: CartLedger,
    writes: u64,
    /// The documents that clients have read.
    reads: Vec<(serde_json::Value, Context)>,
    /// The applied writes that have a pin.
    pinned: Vec<WriteRequest>,
}

/// A read and a write in one turn of a node, until their replies are known.
pub(super) struct CartVisit {
    at: usize,
    number: usize,
    /// The deltas that the node had at the read.
    vector: VersionVector,
    /// The write, its delta, and true after the version switch. A repeat is left out.
    write: Option<(CartIntent, WriteRequest, Dot, bool)>,
}

fn request(number: usize, operation: Operation) -> Request {
    let key = Key::new(number.to_string().as_bytes()).expect("a valid key");
    Request { bucket: Bucket::new("carts").expect("a valid name"), key, operation }
}

fn expires(number: usize) -> bool {
    (number + 1).is_multiple_of(EXPIRING_ONE_IN)
}

fn read(number: usize) -> Input {
    Input::Request {
        id: CART,
        request: request(number, Operation::Read(ReadRequest::whole(Some(Type::Json)))),
    }
}

impl Simulation {
    /// Lets a client read and write one of the last two carts at a node.
    pub(super) fn visit_cart(&mut self, at: usize) -> Result<Option<CartVisit>, String> {
        if !self.options.shop || self.is_ending || !self.rng.carts.random_ratio(1, 3) {
            return Ok(None);
        }
        if self.carts.0.last().is_none_or(|cart| cart.writes == WRITES) {
            let mut cart = Cart::default();
            cart.ledger.has_moves = self.rng.carts.random_ratio(1, 3);
            self.carts.0.push(cart);
        }
        let number = self.carts.0.len().saturating_sub(1 + usize::from(self.rng.carts.random_ratio(1, 8)));
        let (shard, machine) = (self.shard_of_cart(number), &self.machines[at]);
        if !machine.node.is_member()
            || machine.is_nearly_full()
            || !machine.can_show(shard)
            || self.is_apart(at)
        {
            return Ok(None);
        }
        let vector = machine.replica(shard).vector().expanded();
        self.machines[at].step(self.now_us, read(number))?;
        let Some((intent, write)) = self.draw_cart_write(at, number) else {
            return Ok(Some(CartVisit { at, number, vector, write: None }));
        };
        self.trace(|_| format!("n{}: cart {number}: {write:?}", at + 1));
        let author = self.author(at, shard);
        let before = self.made(at, shard, author);
        let request = request(number, Operation::Write(write.clone()));
        self.machines[at].step(self.now_us, Input::Request { id: CART, request })?;
        let made = self.made(at, shard, author);
        let is_switched = self.machines[at].node.versions().own().has_format(11);
        let write = intent
            .filter(|_| made > before)
            .map(|intent| (intent, write, Dot::new(author, made), is_switched));
        Ok(Some(CartVisit { at, number, vector, write }))
    }

    /// Returns a new write with its intent, or an earlier write again.
    fn draw_cart_write(&mut self, at: usize, number: usize) -> Option<(Option<CartIntent>, WriteRequest)> {
        let (cart, rng, node) = (&mut self.carts.0[number], &mut self.rng.carts, &self.machines[at].node);
        if cart.writes == WRITES || !cart.pinned.is_empty() && rng.random_ratio(1, 8) {
            return Some((None, cart.pinned.get(rng.random_range(0..cart.pinned.len().max(1)))?.clone()));
        }
        let read = cart.reads.iter().rev().nth(rng.random_range(0..4));
        let intent = CartIntent::draw(rng, cart.writes, read, cart.ledger.has_moves);
        cart.writes += 1;
        let mut write = WriteRequest::of(Write::Json(vec![intent.op.clone()]));
        (write.named, write.context) = (Some(Type::Json), intent.context.clone());
        if expires(number) && rng.random_ratio(1, 3) {
            cart.ledger.may_lack = true;
            write.lifetime =
                Ttl::from_ms(rng.random_range(200..1_500)).map_or(Lifetime::Usual, Lifetime::Ttl);
        }
        if write.write.needs_pin(write.named) && node.versions().own().has_format(11) {
            let key = IdempotencyKey {
                time_ms: MachineClock::default().now(self.now_us).wall_ms,
                name: rng.random(),
            };
            (write.keyed, write.pinning) = (Some(KeyedRequest { key, body: 0 }), Pinning::To(node.pin()));
        }
        Some((Some(intent), write))
    }

    /// Judges the read of a visit, and enters its write into the ledger.
    pub(super) fn judge_cart_visit(&mut self, visit: CartVisit, outputs: &[Output]) -> Result<(), String> {
        let CartVisit { at, number, vector, write } = visit;
        let reply = outputs.iter().find_map(|output| match output {
            Output::Reply { id: CART, reply } => Some(reply),
            _ => None,
        });
        let shown = self.judge_cart(at, number, reply.ok_or("a read has no reply")?, &vector)?;
        let Some((intent, write, dot, is_switched)) = write else { return Ok(()) };
        let shown = shown.ok_or("a node has taken a write of a cart that it cannot read")?;
        let cart = &mut self.carts.0[number];
        // Until the switch, an edit stores its whole array.
        cart.ledger.may_lack |=
            !is_switched && outputs.iter().any(|it| matches!(it, Output::ArraysFolded { .. }));
        for change in intent.changes_of(&shown) {
            cart.ledger.edits.push(CartEdit { dot, past: vector.clone(), change });
        }
        cart.pinned.extend(write.keyed.map(|_| write));
        self.figures.cart_edits += 1;
        Ok(())
    }

    /// Checks at the end that all nodes show the same, and the right carts.
    pub(super) fn check_carts(&mut self) -> Result<(), String> {
        for number in 0..self.carts.0.len() {
            let (shard, mut all) = (self.shard_of_cart(number), Vec::new());
            for at in (0..self.plan.data_nodes())
                .filter(|at| self.machines[*at].can_show(shard))
                .collect::<Vec<_>>()
            {
                let (vector, reply) =
                    (self.machines[at].replica(shard).vector().expanded(), self.ask(at, read(number))?);
                all.push(self.judge_cart(at, number, &reply, &vector)?.ok_or("a cart cannot be read")?);
            }
            if all.iter().any(|cart| *cart != all[0]) {
                return Err(format!("the nodes show the cart {number} as {all:?}"));
            }
            self.figures.carts += u64::from(!expires(number));
            self.figures.carts_excused += u64::from(!expires(number) && self.carts.0[number].ledger.may_lack);
        }
        Ok(())
    }

    /// Judges the reply to a read. Returns the cart, or `None` if the read was refused.
    fn judge_cart(
        &mut self,
        at: usize,
        number: usize,
        reply: &Reply,
        vector: &VersionVector,
    ) -> Result<Option<serde_json::Value>, String> {
        let Reply::Read(found) = reply else { return Ok(None) };
        let cart = &mut self.carts.0[number];
        let mut shown = serde_json::Value::Null;
        if let Some(Value::Json(text)) = &found.value {
            shown = serde_json::from_str(text.as_str()).map_err(|error| format!("{text:?}: {error}"))?;
            cart.reads.push((shown.clone(), found.context.clone()));
        }
        let judged = cart.ledger.judge(&shown, vector);
        judged.map_err(|fault| format!("n{} shows the cart {number} as {shown}, but {fault}", at + 1))?;
        Ok(Some(shown))
    }

    fn shard_of_cart(&self, number: usize) -> ShardId {
        let Request { bucket, key, .. } = request(number, Operation::Read(ReadRequest::default()));
        self.plan.config.shards.shard_of(&bucket, &key)
    }
}

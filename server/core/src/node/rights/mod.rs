//! Moving the rights to [bounded counters](crate::types::bounded) between holders.
//!
//! A holder [asks](demands) when it runs low, and when an [order] lacks rights. A gift is one
//! delta that subtracts and adds. So a lost, late or repeated request changes no sum.
//!
//! - A holder asks ahead when it has less than half as much as the richest. Otherwise it would run
//!   dry several times, and each time its sales would wait.
//! - The older of two orders is served first. While it waits, it claims all its counters with one
//!   age, so the oldest order gets every counter and loses none. An order that needs an absent node
//!   claims nothing else, or it would stop the sale of its other items.
//! - A request names the gifts that have arrived, so a repeated one fetches nothing twice.
//! - A holder that owes the answers to two polls gets no share of new stock.
//! - A new replica spends only after it has fetched what all data nodes have, because one of them
//!   may have sales of its own node. The result is on disk. The first holder inherits the rights of
//!   former holders after the same kind of round.

pub(super) mod settling;
pub(super) mod order;
pub(super) mod demands;

use super::replication::freshness::POLL_MS;
use super::replication::polls::Polls;
use super::{Node, Now, Output, Step};
use crate::base::expiry::Generation;
use crate::base::id::NodeId;
use crate::causal::delta::{Change, Delta};
use crate::cluster::room::Room;
use crate::message::Message;
use crate::message::rights_request::RightsRequest;
use crate::store::rows::KeyRef;
use crate::store::storage::StorageError;
use crate::types::bounded::{Owners, Rights};
use crate::types::shown::ShownKey;
use crate::types::{Failure, Stamp};
use alloc::boxed::Box;
use alloc::vec::Vec;
use demands::Stock;
use order::OrderEnd;

impl Owners {
    /// Leaves out the connected holders that owe the answers to two polls. The connection to a dead
    /// node lasts longer, and rights that it gets meanwhile cannot be sold.
    pub(crate) fn answering(mut self, polls: &Polls, now: Now) -> Owners {
        self.connected.retain(|peer| {
            let round_trip_ms = polls.peers.get(peer).map_or(0, |peer| peer.freshness.round_trip_ms);
            polls.waited_ms(now, *peer) <= 2 * (POLL_MS + round_trip_ms)
        });
        self
    }
}

impl Node {
    /// Ends an attempt of an order, and asks for rights if that is due.
    pub(crate) fn end_order(&mut self, step: Step<'_>, end: OrderEnd) -> Result<(), StorageError> {
        if self.order.0.is_empty() {
            return Ok(());
        }
        let (order, now_ms) = (core::mem::take(&mut self.order), step.now.mono_ms);
        let has_peers = self.membership.connected().next().is_some();
        let mut stocks = Vec::new();
        for ((bucket, key), item) in &order.0 {
            let key = KeyRef::key(item.shard, bucket, key);
            let may_ask = match end {
                OrderEnd::Applied => has_peers && self.demands.end(key, now_ms),
                OrderEnd::Lacking => item.wanted > 0 || item.is_lacking,
                OrderEnd::Failed => false,
            };
            if !may_ask || self.shards[item.shard].replica.is_out_of_service() {
                continue;
            }
            match self.stock(step, key) {
                Ok(found) => stocks.extend(found.map(|(stock, _)| (stock, *item))),
                Err(error) => self.on_shard(item.shard, |_| Err(error))?,
            }
            if item.is_lacking && self.settling.is_in_round(item.shard) {
                self.polls.poll_soon(false);
            }
        }
        let requests = match end {
            OrderEnd::Applied => {
                stocks.iter().filter_map(|(it, _)| Some((it, self.demands.ask_ahead(it, now_ms)?))).collect()
            }
            OrderEnd::Lacking => {
                let since = self.demands.since(&order).unwrap_or(self.cluster_time(step.now));
                self.demands.claim_all(&stocks, (since, now_ms), &self.membership)
            }
            OrderEnd::Failed => {
                self.demands.give_up(&order);
                Vec::new()
            }
        };
        for (stock, request) in requests {
            let receivers = if self.membership.is_connected(request.donor) {
                core::slice::from_ref(&request.donor)
            } else {
                // The gift comes back through a third holder too, which does not pass it on.
                self.waits.poll_shard(stock.key.shard, &mut self.polls, now_ms);
                &stock.owners.connected
            };
            for to in receivers.iter().copied() {
                let message = Message::Rights(Box::new(request.clone()));
                self.turn.outputs.push(Output::Send { to, message });
            }
        }
        Ok(())
    }

    /// Answers a request for rights with a gift, or passes it on.
    pub(crate) fn give_rights(
        &mut self,
        step: Step<'_>,
        from: NodeId,
        request: Box<RightsRequest>,
    ) -> Result<(), StorageError> {
        if self.membership.members().is_none_or(|members| members.own != request.donor) {
            if from == request.asker && self.membership.is_connected(request.donor) {
                self.turn.outputs.push(Output::Send { to: request.donor, message: Message::Rights(request) });
            }
            return Ok(());
        }
        let shard = self.config.shards.shard_of(&request.bucket, &request.key);
        let Some(replica) = self.replica(shard) else { return Ok(()) };
        if replica.is_out_of_service() || !replica.has_room_for(replica.author()) || self.room == Room::None {
            return Ok(());
        }
        let (dot, deps) = (replica.next_dot(), replica.vector().without(replica.author()));
        self.on_shard(shard, |node| {
            let key = KeyRef::key(shard, &request.bucket, &request.key);
            let Some((stock, generation)) = node.stock(step, key)? else { return Ok(()) };
            let amount @ 1.. = node.demands.gift(&stock, &request) else { return Ok(()) };
            let stamp =
                Stamp { dot, hlc: node.clock.stamp(node.cluster_clock.wall_ms(step.now)), generation };
            // Only a slot at its limit refuses a gift, and a restart begins another.
            let Ok(effects) = stock.rights.give(&stock.owners, request.asker, amount, stamp) else {
                return Ok(());
            };
            let change = Change::new(key.bucket.clone(), key.key.clone(), effects).in_generation(generation);
            // Nearly full disks take the gift, because a deletion needs it.
            let delta = Delta { is_of_removal: true, ..Delta::new(dot, deps, stamp.hlc, [change].into()) };
            assert!(delta.is_valid(), "invalid gift: {delta:?}");
            node.apply(step, &delta, shard)?;
            node.fresh.push(shard, delta);
            Ok(())
        })
    }

    /// Reads a counter and its generation; `None` if that is refused now.
    fn stock<'a>(
        &self,
        step: Step<'_>,
        key: KeyRef<'a>,
    ) -> Result<Option<(Stock<'a>, Generation)>, StorageError> {
        let found = self.with_view(step, key, |view| {
            let (shown, head) = ShownKey::open(view)?;
            let rights = Rights::read(shown.view())?;
            let owners = self.settling.owners(&self.membership, view.now, key, &rights);
            let owners = owners.answering(&self.polls, step.now);
            Ok((
                Stock { key, rights, owners },
                head.live_generations(view.now).max().unwrap_or(Generation::FIRST),
            ))
        });
        if let Err(Failure::Storage(error)) = found { Err(error) } else { Ok(found.ok()) }
    }
}

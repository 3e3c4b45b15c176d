//! Relays: a new delta crosses to each other region once.
//!
//! ```text
//!   eu                        us
//!   a ---- Relay -----------> d        a sends to b and c, and to one holder in us
//!   |\                        |\
//!   b c                       e f      d passes the delta on as `Fresh`
//! ```
//!
//! - The n-th data node of a region sends to the n-th connected holder of each other region. So the
//!   work is spread, and acknowledgements travel in the packets of the other direction.
//! - A relay passes deltas on whether it can apply them or not. Nothing depends on it: the others
//!   poll the author as always, and pull what has not arrived.
//! - A request's poll takes the direct way, and may overtake its delta. So a holder answers the
//!   poll again when deltas of the polling run are passed on to it.

use super::{Node, Now, Output, Role};
use crate::delta::Delta;
use crate::id::{NodeId, OriginId, ShardId};
use crate::message::{Message, PollId, PollScope};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Time for which a request's poll is answered again, in milliseconds. The request polls again with
/// each tick.
const OVERTAKEN_MS: u64 = 200;

/// The latest polls of requests in other regions, by shard and polling run.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlyPolls(BTreeMap<(ShardId, OriginId), EarlyPoll>);

#[derive(Clone, Copy, Debug)]
struct EarlyPoll {
    from: NodeId,
    id: PollId,
    arrived_ms: u64,
}

impl Node {
    /// Sends the deltas that this node has made in the turn to the connected holders.
    pub(super) fn send_fresh(&mut self) {
        let rank = self.rank_in_region();
        for (shard, deltas) in core::mem::take(&mut self.fresh) {
            let mut direct = Vec::new();
            let mut regions: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
            for holder in self.membership.connected_holders(shard) {
                match self.membership.other_region(holder) {
                    Some(region) => regions.entry(region).or_default().push(holder),
                    None => direct.push(holder),
                }
            }
            let mut relays = Vec::new();
            for holders in regions.into_values() {
                let list = if holders.len() == 1 { &mut direct } else { &mut relays };
                list.push(holders[rank % holders.len()]);
            }
            for to in direct {
                let message = Message::Fresh { shard, deltas: deltas.clone() };
                self.turn.outputs.push(Output::Send { to, message });
            }
            for to in relays {
                let message = Message::Relay { shard, deltas: deltas.clone() };
                self.turn.outputs.push(Output::Send { to, message });
            }
        }
    }

    /// Sends deltas from another region to the other connected holders in this one.
    pub(super) fn pass_on(&mut self, author: NodeId, shard: ShardId, deltas: &[Arc<Delta>]) {
        if self.shards.get(shard).is_none() {
            return;
        }
        for to in self.membership.connected_holders(shard) {
            if to != author && self.membership.is_in_own_region(to) {
                let message = Message::Fresh { shard, deltas: deltas.to_vec() };
                self.turn.outputs.push(Output::Send { to, message });
            }
        }
    }

    /// Keeps the poll of a request in another region, whose deltas may still be at the relay.
    pub(super) fn keep_early_poll(&mut self, now: Now, from: NodeId, id: PollId, scope: &PollScope) {
        let PollScope::Shards(shards) = scope else { return };
        if self.membership.other_region(from).is_some() {
            let poll = EarlyPoll { from, id, arrived_ms: now.mono_ms };
            let known = shards.iter().filter(|shard| self.shards.get(**shard).is_some());
            self.early_polls.0.extend(known.map(|shard| ((*shard, id.run), poll)));
        }
    }

    /// Answers the polls again that have overtaken these deltas.
    pub(super) fn answer_early_polls(&mut self, now: Now, from: NodeId, shard: ShardId, origin: OriginId) {
        if let Some(poll) = self.early_polls.0.get(&(shard, origin)).filter(|poll| poll.from != from) {
            self.polled(now, poll.from, poll.id, PollScope::Shards([shard].into()));
        }
    }

    /// Forgets the polls whose deltas have had time to arrive.
    pub(super) fn forget_early_polls(&mut self, now: Now) {
        self.early_polls.0.retain(|_, poll| now.mono_ms < poll.arrived_ms + OVERTAKEN_MS);
    }

    /// Returns the number of data nodes in this region that have a smaller id.
    fn rank_in_region(&self) -> usize {
        let Some(members) = self.membership.members().filter(|_| !self.fresh.is_empty()) else { return 0 };
        let before = members.others.range(..members.own);
        before.filter(|(node, role)| **role == Role::Data && self.membership.is_in_own_region(**node)).count()
    }
}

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
//! - A node with a new disk is no relay until it is filled: the data that it fetches would hold up
//!   the deltas on its links.
//! - A relay passes deltas on whether it can apply them or not. Nothing depends on it: the others
//!   poll the author as always, and pull what has not arrived.
//! - A request's poll takes the direct way, and may overtake its delta. So a holder answers the
//!   poll again when deltas of the polling run are passed on to it.

use super::polls::Polls;
use crate::base::id::{NodeId, OriginId, ShardId};
use crate::base::shard_table::ShardRanges;
use crate::causal::delta::Delta;
use crate::message::{Message, PollId, PollScope};
use crate::node::cluster::membership::Membership;
use crate::node::{Now, Output};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Time for which a request's poll is answered again, in milliseconds. The request polls again with
/// each tick.
const OVERTAKEN_MS: u64 = 200;
/// Number of places for deltas that stay allocated between turns.
const FRESH_PLACES_KEPT: usize = 256;

/// The deltas that this node has made in this turn, in their order, for the peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct FreshDeltas(Vec<(ShardId, Delta)>);

/// The latest polls of requests in other regions, by shard and polling run.
#[derive(Clone, Debug, Default)]
pub(crate) struct EarlyPolls(BTreeMap<(ShardId, OriginId), EarlyPoll>);

#[derive(Clone, Copy, Debug)]
struct EarlyPoll {
    from: NodeId,
    id: PollId,
    arrived_ms: u64,
}

impl FreshDeltas {
    /// Keeps a delta until the end of the turn.
    pub(crate) fn push(&mut self, shard: ShardId, delta: Delta) {
        self.0.push((shard, delta));
    }

    /// Returns the number of deltas.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the newest delta.
    pub(crate) fn last(&self) -> Option<&Delta> {
        self.0.last().map(|(_, delta)| delta)
    }

    /// Drops the deltas after the first `count`, because they were undone.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }

    /// Removes and returns the deltas after the first `count`.
    pub(crate) fn split_off(&mut self, count: usize) -> Vec<Arc<Delta>> {
        self.0.drain(count..).map(|(_, delta)| delta.into()).collect()
    }

    /// Sends the deltas to the connected holders.
    pub(crate) fn send(&mut self, membership: &Membership, polls: &Polls, outputs: &mut Vec<Output>) {
        let mut by_shard: BTreeMap<ShardId, Vec<Arc<Delta>>> = BTreeMap::new();
        if membership.connected().next().is_some() {
            self.0.drain(..).for_each(|(shard, delta)| by_shard.entry(shard).or_default().push(delta.into()));
        }
        self.0.clear();
        self.0.shrink_to(FRESH_PLACES_KEPT);
        if by_shard.is_empty() {
            return;
        }
        let rank = rank_in_region(membership);
        for (shard, deltas) in by_shard {
            let (direct, relays) = recipients(shard, rank, membership, polls);
            for to in direct {
                let message = Message::Fresh { shard, deltas: deltas.clone() };
                outputs.push(Output::Send { to, message });
            }
            for to in relays {
                let message = Message::Relay { shard, deltas: deltas.clone() };
                outputs.push(Output::Send { to, message });
            }
        }
    }
}

/// Returns the holders to which the node with this rank sends new deltas: those that only take
/// them, and the relays.
fn recipients(
    shard: ShardId,
    rank: usize,
    membership: &Membership,
    polls: &Polls,
) -> (Vec<NodeId>, Vec<NodeId>) {
    let mut direct = Vec::new();
    let mut regions: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for holder in membership.connected_holders(shard) {
        match membership.other_region(holder) {
            Some(region) => regions.entry(region).or_default().push(holder),
            None => direct.push(holder),
        }
    }
    let mut relays = Vec::new();
    for mut holders in regions.into_values() {
        let list = if holders.len() == 1 { &mut direct } else { &mut relays };
        if holders.iter().any(|holder| polls.is_intact(*holder)) {
            holders.retain(|holder| polls.is_intact(*holder));
        }
        list.push(holders[rank % holders.len()]);
    }
    (direct, relays)
}

/// True if a holder gets this node's new deltas from this node, and not from a relay.
pub(crate) fn is_recipient(holder: NodeId, shard: ShardId, membership: &Membership, polls: &Polls) -> bool {
    let (direct, relays) = recipients(shard, rank_in_region(membership), membership, polls);
    direct.contains(&holder) || relays.contains(&holder)
}

/// Sends deltas from another region to the other connected holders in this one.
pub(crate) fn pass_on(
    author: NodeId,
    shard: ShardId,
    deltas: &[Arc<Delta>],
    membership: &Membership,
    outputs: &mut Vec<Output>,
) {
    for to in membership.connected_holders(shard) {
        if to != author && membership.is_in_own_region(to) {
            let message = Message::Fresh { shard, deltas: deltas.to_vec() };
            outputs.push(Output::Send { to, message });
        }
    }
}

/// Returns the number of data nodes in this region that have a smaller id.
fn rank_in_region(membership: &Membership) -> usize {
    let Some(members) = membership.members() else { return 0 };
    let before = membership.data_nodes().take_while(|node| *node < members.own);
    before.filter(|node| membership.is_in_own_region(*node)).count()
}

impl EarlyPolls {
    /// Keeps the poll of a request in another region, whose deltas may still be at the relay.
    pub(crate) fn keep(&mut self, now: Now, from: NodeId, id: PollId, scope: &PollScope, open: &ShardRanges) {
        let PollScope::Shards(shards) = scope else { return };
        let poll = EarlyPoll { from, id, arrived_ms: now.mono_ms };
        let known = shards.iter().filter(|shard| open.position(**shard).is_some());
        self.0.extend(known.map(|shard| ((*shard, id.run), poll)));
    }

    /// Returns the poll that has overtaken the deltas which `relay` has passed on, and its sender.
    pub(crate) fn overtaker(
        &self,
        relay: NodeId,
        shard: ShardId,
        origin: OriginId,
    ) -> Option<(NodeId, PollId)> {
        self.0.get(&(shard, origin)).filter(|poll| poll.from != relay).map(|poll| (poll.from, poll.id))
    }

    /// Forgets the polls whose deltas have had time to arrive.
    pub(crate) fn forget_old(&mut self, now: Now) {
        self.0.retain(|_, poll| now.mono_ms < poll.arrived_ms + OVERTAKEN_MS);
    }
}

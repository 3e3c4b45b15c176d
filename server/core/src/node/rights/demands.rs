//! The decisions of a holder about rights: when it asks, whom, and how much it gives.
//!
//! No request waits in the node. An order that lacks rights is refused and leaves a *demand* for
//! each of its counters, also for those of which it has enough. They last while the shell repeats
//! the order.
//!
//! All demands of an order have one age, and a holder gives way only to an older demand. So the
//! oldest order in the cluster gets each counter and loses none: orders cannot block each other.

use super::order::{OpenOrder, OrderItem};
use crate::base::expiry::ClusterTime;
use crate::base::id::NodeId;
use crate::base::name::{Bucket, Key};
use crate::message::rights_request::{RightsNeed, RightsRequest};
use crate::node::cluster::membership::Membership;
use crate::store::rows::KeyRef;
use crate::types::bounded::{Owners, Rights};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// Time after which a holder asks again, in milliseconds.
const ASK_INTERVAL_MS: u64 = 250;
/// Time after which a demand ends unless its write is repeated, in milliseconds.
const DEMAND_MS: u64 = 600;
/// Maximum number of remembered demands. For further counters a node asks with each write.
const DEMANDS_MAX: usize = 4_096;

/// The counters for which this node has asked lately.
#[derive(Clone, Debug, Default)]
pub(crate) struct Demands(BTreeMap<(Bucket, Key), Demand>);

#[derive(Clone, Copy, Debug)]
struct Demand {
    need: Option<RightsNeed>,
    renewed_ms: u64,
    /// The time of the last request; `None` while the node has had enough.
    asked_ms: Option<u64>,
}

/// One counter, as a holder sees it.
pub(super) struct Stock<'a> {
    pub(super) key: KeyRef<'a>,
    pub(super) rights: Rights,
    pub(super) owners: Owners,
}

impl Demands {
    pub(crate) fn forget_old(&mut self, now_ms: u64) {
        self.0.retain(|_, demand| now_ms < demand.renewed_ms + DEMAND_MS);
    }

    /// Returns the time since which an order has waited: that of the oldest demand for one of its
    /// counters.
    pub(super) fn since(&self, order: &OpenOrder) -> Option<ClusterTime> {
        order.0.keys().filter_map(|name| Some(self.0.get(name)?.need?.since)).min()
    }

    /// Ends the demands of an order that has failed, so that nobody waits until they have expired.
    /// They are known by an amount, and by their age: the order may have failed at its first item.
    pub(super) fn give_up(&mut self, order: &OpenOrder) {
        let since = order.0.iter().find_map(|(name, item)| {
            let need = self.0.get(name)?.need?;
            (need.wanted == item.wanted).then_some(need.since)
        });
        if let Some(since) = since {
            self.0.retain(|_, demand| demand.need.is_none_or(|need| need.since != since));
        }
    }

    /// Takes note of an order that has waited since a time, and returns the requests to send.
    pub(super) fn claim_all<'a>(
        &mut self,
        stocks: &'a [(Stock<'a>, OrderItem)],
        (since, now_ms): (ClusterTime, u64),
        membership: &Membership,
    ) -> Vec<(&'a Stock<'a>, RightsRequest)> {
        let blocks =
            |stock: &Stock<'_>, item: &OrderItem| item.is_lacking && !stock.has_in_reach(item.wanted);
        let is_blocked = stocks.iter().any(|(stock, item)| blocks(stock, item));
        let mut requests = Vec::new();
        for (stock, item) in stocks {
            // An order that may wait in vain must not keep its other counters from being sold.
            if stock.owners.spends && (!is_blocked || blocks(stock, item)) {
                let new = self.claim(stock, RightsNeed { wanted: item.wanted, since }, now_ms, membership);
                requests.extend(new.into_iter().map(|request| (stock, request)));
            }
        }
        requests
    }

    /// Takes note of what a waiting order needs of a counter, and returns the requests to send. The
    /// first ones go to as few and as near holders as have enough. Later ones go to all: one of
    /// those may hang.
    fn claim(
        &mut self,
        stock: &Stock<'_>,
        need: RightsNeed,
        now_ms: u64,
        membership: &Membership,
    ) -> Vec<RightsRequest> {
        let mut demand = Demand { need: Some(need), renewed_ms: now_ms, asked_ms: None };
        if let Some(&Demand { need: Some(known), renewed_ms, asked_ms }) = self.0.get(&stock.name()) {
            demand.asked_ms = asked_ms;
            // Orders at one node share the demand. Only the largest one renews it.
            if known.wanted > need.wanted {
                demand.need = Some(RightsNeed { wanted: known.wanted, ..need });
                demand.renewed_ms = renewed_ms;
            }
        }
        let donors = match demand.asked_ms {
            _ if stock.own() >= need.wanted.into() => Vec::new(),
            None => stock.nearest_donors(need.wanted, membership),
            Some(asked_ms) if now_ms < asked_ms + ASK_INTERVAL_MS => Vec::new(),
            Some(_) => stock.donors().collect(),
        };
        if !donors.is_empty() {
            demand.asked_ms = Some(now_ms);
        }
        self.remember(stock, demand);
        donors.into_iter().map(|donor| stock.request(donor, demand.need)).collect()
    }

    /// Takes note that a write has succeeded. Returns true unless this node has just asked ahead.
    pub(super) fn end(&mut self, key: KeyRef<'_>, now_ms: u64) -> bool {
        let name = (key.bucket.clone(), key.key.clone());
        let asked_ms = self.0.get(&name).filter(|it| it.need.is_none()).and_then(|it| it.asked_ms);
        let has_asked = asked_ms.is_some_and(|asked_ms| now_ms < asked_ms + ASK_INTERVAL_MS);
        if !has_asked {
            self.0.remove(&name);
        }
        !has_asked
    }

    /// Returns a request to the richest connected holder, if this node runs low.
    pub(super) fn ask_ahead(&mut self, stock: &Stock<'_>, now_ms: u64) -> Option<RightsRequest> {
        let richest = stock.owners.connected.iter().copied().max_by_key(|holder| stock.of(*holder))?;
        (stock.owners.spends && top_up(stock.of(richest), stock.own()) > 0).then(|| {
            self.remember(stock, Demand { need: None, renewed_ms: now_ms, asked_ms: Some(now_ms) });
            stock.request(richest, None)
        })
    }

    /// Returns the rights that this node gives for a request. It keeps what its own client waits
    /// for, unless the request is older or that wait is hopeless.
    pub(super) fn gift(&self, stock: &Stock<'_>, request: &RightsRequest) -> i128 {
        let Stock { rights, owners, .. } = stock;
        let comes_first = |own: &RightsNeed| {
            let is_older =
                request.need.is_none_or(|other| (own.since, owners.own) < (other.since, request.asker));
            is_older && stock.has_in_reach(own.wanted)
        };
        let kept = self.0.get(&stock.name()).and_then(|demand| demand.need).filter(comes_first);
        let free = rights.spendable(owners).saturating_sub(kept.map_or(0, |need| need.wanted.into()));
        let has = request.has.saturating_add(rights.change_since(request.asker, &request.seen));
        match request.need.map(|need| i128::from(need.wanted).saturating_sub(has)) {
            _ if request.asker == owners.own || !owners.holders.contains(&request.asker) => 0,
            Some(..=0) => 0,
            Some(lacking) => lacking.max(free / 2).min(free),
            None => top_up(free, has),
        }
    }

    fn remember(&mut self, stock: &Stock<'_>, demand: Demand) {
        let name = stock.name();
        if self.0.len() < DEMANDS_MAX || self.0.contains_key(&name) {
            self.0.insert(name, demand);
        }
    }
}

/// Returns the gift that makes two holders equal, if one has less than half as much as the other.
fn top_up(rich: i128, poor: i128) -> i128 {
    if poor < rich / 2 { (rich - poor.max(0)) / 2 } else { 0 }
}

impl Stock<'_> {
    /// True if this node may spend, and has that many rights together with the holders that answer.
    fn has_in_reach(&self, wanted: u64) -> bool {
        let others = self.owners.connected.iter().map(|holder| self.of(*holder));
        self.owners.spends && others.fold(self.own(), i128::saturating_add) >= wanted.into()
    }

    fn name(&self) -> (Bucket, Key) {
        (self.key.bucket.clone(), self.key.key.clone())
    }

    fn own(&self) -> i128 {
        self.rights.spendable(&self.owners)
    }

    fn of(&self, holder: NodeId) -> i128 {
        self.rights.of_holder(&self.owners, holder)
    }

    /// Iterates over the other holders that have rights.
    fn donors(&self) -> impl Iterator<Item = NodeId> {
        self.owners
            .holders
            .iter()
            .copied()
            .filter(|holder| *holder != self.owners.own && self.of(*holder) > 0)
    }

    /// Returns as few and as near donors as have enough.
    fn nearest_donors(&self, wanted: u64, membership: &Membership) -> Vec<NodeId> {
        let mut donors: Vec<NodeId> = self.donors().collect();
        donors.sort_by_key(|it| {
            (!self.owners.connected.contains(it), !membership.is_in_own_region(*it), Reverse(self.of(*it)))
        });
        let mut has = self.own();
        donors.retain(|donor| {
            let is_needed = has < wanted.into();
            has = has.saturating_add(self.of(*donor));
            is_needed
        });
        donors
    }

    fn request(&self, donor: NodeId, need: Option<RightsNeed>) -> RightsRequest {
        let ((bucket, key), asker) = (self.name(), self.owners.own);
        RightsRequest { bucket, key, asker, donor, has: self.own(), seen: self.rights.seen(asker), need }
    }
}

//! The decisions of a holder about rights: when it asks, whom, and how much it gives.
//!
//! No request waits in the node. A write that lacks rights is refused and leaves a *demand*, which
//! lasts while the shell repeats the write.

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
    asked_ms: u64,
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

    /// Takes note of a write that lacks rights, and returns the requests to send. The first ones go
    /// to as few and as near holders as have enough. Later ones go to all: one of those may hang.
    pub(super) fn lack(
        &mut self,
        stock: &Stock<'_>,
        wanted: u64,
        now: (ClusterTime, u64),
        membership: &Membership,
    ) -> Vec<RightsRequest> {
        let (since, now_ms) = now;
        if let Some(Demand { need: Some(need), renewed_ms, asked_ms }) = self.0.get_mut(&stock.name()) {
            if wanted >= need.wanted {
                (need.wanted, *renewed_ms) = (wanted, now_ms);
            }
            if now_ms < *asked_ms + ASK_INTERVAL_MS {
                return Vec::new();
            }
            *asked_ms = now_ms;
            return stock.donors().map(|donor| stock.request(donor, Some(*need))).collect();
        }
        let need = Some(RightsNeed { wanted, since });
        self.remember(stock, need, now_ms);
        let mut donors: Vec<NodeId> = stock.donors().collect();
        donors.sort_by_key(|it| {
            (!membership.is_connected(*it), !membership.is_in_own_region(*it), Reverse(stock.of(*it)))
        });
        let mut has = stock.own();
        donors.retain(|donor| {
            let is_needed = has < wanted.into();
            has = has.saturating_add(stock.of(*donor));
            is_needed
        });
        donors.into_iter().map(|donor| stock.request(donor, need)).collect()
    }

    /// Takes note that a write has succeeded. Returns true unless this node has just asked ahead.
    pub(super) fn end(&mut self, key: KeyRef<'_>, now_ms: u64) -> bool {
        let name = (key.bucket.clone(), key.key.clone());
        let has_asked =
            self.0.get(&name).is_some_and(|it| it.need.is_none() && now_ms < it.asked_ms + ASK_INTERVAL_MS);
        if !has_asked {
            self.0.remove(&name);
        }
        !has_asked
    }

    /// Returns a request to the richest connected holder, if this node runs low.
    pub(super) fn ask_ahead(&mut self, stock: &Stock<'_>, now_ms: u64) -> Option<RightsRequest> {
        let richest = stock.owners.connected.iter().copied().max_by_key(|holder| stock.of(*holder))?;
        (stock.owners.spends && top_up(stock.of(richest), stock.own()) > 0).then(|| {
            self.remember(stock, None, now_ms);
            stock.request(richest, None)
        })
    }

    /// Returns the rights that this node gives for a request. It keeps what its own client waits
    /// for, unless the request is older or that wait is hopeless.
    pub(super) fn gift(&self, stock: &Stock<'_>, request: &RightsRequest) -> i128 {
        let Stock { rights, owners, .. } = stock;
        let in_reach =
            owners.connected.iter().map(|it| stock.of(*it)).fold(stock.own(), i128::saturating_add);
        let comes_first = |own: &RightsNeed| {
            let is_older =
                request.need.is_none_or(|other| (own.since, owners.own) < (other.since, request.asker));
            is_older && in_reach >= own.wanted.into()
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

    fn remember(&mut self, stock: &Stock<'_>, need: Option<RightsNeed>, now_ms: u64) {
        if self.0.len() < DEMANDS_MAX {
            self.0.insert(stock.name(), Demand { need, renewed_ms: now_ms, asked_ms: now_ms });
        }
    }
}

/// Returns the gift that makes two holders equal, if one has less than half as much as the other.
fn top_up(rich: i128, poor: i128) -> i128 {
    if poor < rich / 2 { (rich - poor.max(0)) / 2 } else { 0 }
}

impl Stock<'_> {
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

    fn request(&self, donor: NodeId, need: Option<RightsNeed>) -> RightsRequest {
        let ((bucket, key), asker) = (self.name(), self.owners.own);
        RightsRequest { bucket, key, asker, donor, has: self.own(), seen: self.rights.seen(asker), need }
    }
}

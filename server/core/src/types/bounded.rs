//! The bounded counter: one counter for each node, its *rights*. The value is their sum.
//!
//! Only a node subtracts from its own rights, and never below zero. So no order of deltas takes the
//! sum below zero. The *heir* also owns the rights of the nodes that are no holders any more.
//!
//! - An increment is divided equally among the nodes that answer. A silent node still gets a part
//!   in the first 1.5 s of its silence.
//! - A node that runs low asks the richest one for more, before a sale has to wait. If atomic
//!   batches at several nodes want the last units of the same counters, the oldest one gets them
//!   all.
//! - A node keeps its rights through a restart. It sells again once a majority of the voters has
//!   confirmed that it is still a member.
//! - The heir inherits once it has heard from all data nodes. It asks them again when one has a new
//!   disk, and waits while a node of another cluster is connected.
//! - A node that is new, or has a new disk, sells only after it has heard from all data nodes once.
//!   A node whose disk is nearly full sells nothing, but gives its rights away. The part of an
//!   increment that goes to either of them waits too.
//! - A DELETE first fetches all rights, so no decrement is concurrent with it. `FLUSHDB` does not.

mod shortfall;

use super::counter::Slots;
use super::{Refusal, Stamp, View};
use crate::base::id::NodeId;
use crate::base::path::{Field, Path, PathKind};
use crate::base::planted::{Bug, Planted};
use crate::causal::cell::{Slot, SlotId, SlotSeen, SlotUnit};
use crate::causal::delta::{self, Effect};
use crate::store::rows::{self, FieldRow};
use crate::store::storage::StorageError;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use shortfall::RightsShare;

pub use shortfall::Shortfall;

/// Number of slots in a node's rights beyond which it folds them into one.
const SLOTS_MAX: usize = 16;

/// The nodes that may have rights to one counter, as the author of a write knows them.
#[derive(Clone, Debug)]
pub struct Owners {
    pub(crate) own: NodeId,
    /// The holders that answer for the shard. The first one is the heir.
    pub(crate) holders: BTreeSet<NodeId>,
    /// The other holders that are connected, and answer.
    pub(crate) connected: Vec<NodeId>,
    /// True if the replica has every subtraction from this node's rights.
    pub(crate) spends: bool,
    /// True if this node is the heir, and has every subtraction from the rights of former holders.
    pub(crate) inherits: bool,
    pub(crate) planted: Planted,
}

impl Owners {
    /// Returns the owners of a counter that only one node at a time writes.
    pub(crate) fn sole() -> Owners {
        let (own, planted) = Default::default();
        Owners { own, holders: [own].into(), connected: Vec::new(), spends: true, inherits: true, planted }
    }

    /// Returns the holder to which the rights of a node belong.
    fn holder_for(&self, node: NodeId) -> Option<NodeId> {
        self.holders.get(&node).or(self.holders.first()).copied()
    }

    fn may_spend(&self, node: NodeId) -> bool {
        self.spends && (node == self.own || self.inherits && !self.holders.contains(&node))
    }
}

/// The rights of all nodes to one counter.
pub struct Rights(BTreeMap<NodeId, Vec<(SlotId, Slot)>>);

impl Rights {
    pub(crate) fn read(view: View<'_>) -> Result<Rights, StorageError> {
        let mut all: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        let key = view.key_ref.at(PathKind::Rights.top());
        rows::scan_field_slots(view.disk, view.origins, key, &mut |path, row| {
            if let (Some(node), FieldRow::Slot(id, slot)) = (owner(&path), row) {
                all.entry(node).or_default().push((id, slot));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(Rights(all))
    }

    /// Returns the value of the counter.
    pub(crate) fn value(&self) -> i128 {
        self.sum(|_| true)
    }

    /// Iterates over the nodes that have had rights.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// Returns the rights that this node can spend now.
    pub(crate) fn spendable(&self, owners: &Owners) -> i128 {
        self.sum(|node| owners.may_spend(node))
    }

    /// Returns the rights of a holder, with those that it inherits.
    pub(crate) fn of_holder(&self, owners: &Owners, holder: NodeId) -> i128 {
        self.sum(|node| owners.holder_for(node) == Some(holder))
    }

    /// Returns the totals of a node's slots.
    pub(crate) fn seen(&self, node: NodeId) -> Vec<SlotSeen> {
        self.slots(node).seen()
    }

    /// Returns the amount by which a node's rights have changed after some totals.
    pub(crate) fn change_since(&self, node: NodeId, seen: &[SlotSeen]) -> i128 {
        let change = |(id, slot): &(SlotId, Slot)| {
            let known = seen.iter().find(|seen| seen.id == *id).map_or(slot.base, |seen| seen.last);
            if slot.last.seq > known.seq { slot.last.total - known.total } else { 0 }
        };
        self.0.get(&node).into_iter().flatten().map(change).fold(0, i128::saturating_add)
    }

    /// Returns the effects of an increment or a decrement, and the new value.
    pub(crate) fn add(
        &self,
        owners: &Owners,
        amount: i128,
        stamp: Stamp,
    ) -> Result<(Vec<(Path, Effect)>, i128), Refusal> {
        let value = self.value().saturating_add(amount);
        let changes = if !owners.holders.contains(&owners.own) && !owners.spends {
            return Err(Refusal::Moved);
        } else if amount > 0 && value > i64::MAX.into() {
            return Err(Refusal::CounterOverflow);
        } else if amount >= 0 {
            let others = owners.connected.len() as i128;
            let share = amount / (others + 1);
            let shares = owners.connected.iter().filter(|_| share > 0).map(|node| (*node, share));
            shares.chain([(owners.own, amount - share * others)]).collect()
        } else if value < 0 {
            return Err(Refusal::Insufficient { value: clamped(self.value()) });
        } else if self.spendable(owners) < -amount && !owners.planted.has(Bug::SaleChecksValue) {
            return Err(self.lack(owners, -amount));
        } else {
            self.withdrawal(owners, -amount)
        };
        Ok((self.effects(owners, changes, stamp)?, value))
    }

    /// Returns the effects that move rights of this node to another holder.
    pub(crate) fn give(
        &self,
        owners: &Owners,
        to: NodeId,
        amount: i128,
        stamp: Stamp,
    ) -> Result<Vec<(Path, Effect)>, Refusal> {
        assert!((1..=self.spendable(owners)).contains(&amount), "a node gives rights that it lacks");
        let mut changes = self.withdrawal(owners, amount);
        assert!(changes.insert(to, amount).is_none(), "a node gives rights to itself");
        self.effects(owners, changes, stamp)
    }

    /// Refuses a deletion while another node could still spend what it removes.
    pub(crate) fn check_all_owned(&self, owners: &Owners) -> Result<(), Refusal> {
        let others = owners.holders.iter().filter(|holder| **holder != owners.own);
        let elsewhere =
            others.map(|holder| self.of_holder(owners, *holder).max(0)).fold(0, i128::saturating_add);
        let own = self.of_holder(owners, owners.own);
        if elsewhere == 0 && own <= self.spendable(owners) || owners.planted.has(Bug::DeleteWithoutRights) {
            return Ok(());
        }
        Err(self.lack(owners, own.saturating_add(elsewhere)))
    }

    /// Returns the refusal of a write for which this node needs more rights than it can spend.
    fn lack(&self, owners: &Owners, wanted: i128) -> Refusal {
        let share = |node: NodeId| RightsShare {
            node,
            name: None,
            rights: clamped(self.of_holder(owners, node)),
            is_reached: node == owners.own || owners.connected.contains(&node),
        };
        let others = owners.holders.iter().copied().filter(|holder| *holder != owners.own);
        Refusal::RightsLacking(Box::new(Shortfall {
            wanted: clamped(wanted),
            own: share(owners.own),
            others: others.map(share).filter(|share| share.rights > 0).collect(),
            spends: owners.spends,
            inherited: clamped(self.sum(|node| !owners.holders.contains(&node) && !owners.may_spend(node))),
        }))
    }

    /// Returns the changes that subtract from this node's rights. The heir takes over all of its
    /// inheritance.
    fn withdrawal(&self, owners: &Owners, amount: i128) -> BTreeMap<NodeId, i128> {
        let former = self.nodes().filter(|node| *node != owners.own && owners.may_spend(*node));
        let taken = former.map(|node| (node, -self.sum(|it| it == node))).filter(|(_, change)| *change != 0);
        let mut changes: BTreeMap<NodeId, i128> = taken.collect();
        changes.insert(owners.own, changes.values().copied().fold(-amount, i128::saturating_sub));
        changes
    }

    fn effects(
        &self,
        owners: &Owners,
        changes: BTreeMap<NodeId, i128>,
        stamp: Stamp,
    ) -> Result<Vec<(Path, Effect)>, Refusal> {
        let mut effects = Vec::new();
        for (node, mut amount) in changes {
            let (path, mut slots) = (path(node), self.slots(node));
            if node == owners.own && owners.spends && slots.seen().len() > SLOTS_MAX {
                amount = amount.saturating_add(slots.value());
                effects.extend(slots.reset(None).map(|reset| (path.clone(), reset)));
            }
            effects.extend(slots.add(stamp, amount, SlotUnit::Whole)?.map(|effect| (path.clone(), effect)));
        }
        delta::sort(&mut effects);
        Ok(effects)
    }

    fn slots(&self, node: NodeId) -> Slots {
        Slots::of_field(self.0.get(&node).cloned().unwrap_or_default(), true)
    }

    fn sum(&self, takes: impl Fn(NodeId) -> bool) -> i128 {
        let slots = self.0.iter().filter(|(node, _)| takes(**node)).flat_map(|(_, slots)| slots);
        slots.map(|(_, slot)| slot.value()).fold(0, i128::saturating_add)
    }
}

/// Returns the node whose rights lie at a path.
pub fn owner(path: &Path) -> Option<NodeId> {
    Some(NodeId(u128::from_be_bytes(path.fields().first()?.as_bytes().try_into().ok()?)))
}

/// Returns the path of a node's rights.
pub fn path(node: NodeId) -> Path {
    PathKind::Rights.element(Field::from_bytes(&node.0.to_be_bytes()).expect("the name is short"))
}

fn clamped(number: i128) -> u64 {
    number.max(0).try_into().unwrap_or(u64::MAX)
}

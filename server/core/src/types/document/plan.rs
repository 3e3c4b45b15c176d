//! The changes that turn the array of an update's `from` into that of its `to`, and the items at
//! this node that they concern.

use super::compare::{self, Numbers, digest, identity};
use crate::base::planted::{Bug, Planted};
use crate::types::Refusal;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

/// The changes of an array. Positions are those in `from`, until [`ArrayPlan::locate`] has run.
#[derive(Default)]
pub(super) struct ArrayPlan<'a> {
    pub(super) changed: Vec<ChangedItem<'a>>,
    pub(super) removed: Vec<usize>,
    pub(super) gaps: Vec<Gap<'a>>,
}

pub(super) struct ChangedItem<'a> {
    pub(super) position: usize,
    pub(super) from: &'a str,
    pub(super) to: &'a str,
}

/// The items that come between two that stay where they are.
pub(super) struct Gap<'a> {
    /// The position of the item that follows them; `None` at the end of the array.
    pub(super) before: Option<usize>,
    pub(super) entries: Vec<GapEntry<'a>>,
}

pub(super) enum GapEntry<'a> {
    New(Vec<&'a str>),
    /// The item from this position. It stays the same item, so it keeps concurrent edits, and two
    /// concurrent moves do not double it.
    Moved(usize),
}

impl<'a> ArrayPlan<'a> {
    /// Finds the changes between two arrays, whose objects are recognized by the member `id`.
    pub(super) fn between(old: &[&'a str], new: &[&'a str], id: &str, planted: Planted) -> ArrayPlan<'a> {
        let pairs: Vec<(usize, usize)> = if planted.has(Bug::PairedByPosition) && old.len() == new.len() {
            (0..old.len()).zip(0..).collect()
        } else {
            compare::pairs(old, new, id)
        };
        let mut unpaired: BTreeMap<_, VecDeque<usize>> = BTreeMap::new();
        for at in (0..old.len()).filter(|at| pairs.binary_search_by_key(at, |pair| pair.0).is_err()) {
            unpaired.entry(identity(old[at], id)).or_default().push_back(at);
        }
        let (mut plan, mut next) = (ArrayPlan::default(), 0);
        let fixed = pairs.into_iter().map(|(old_at, new_at)| (Some(old_at), new_at));
        for (before, new_at) in fixed.chain([(None, new.len())]) {
            let mut entries = Vec::new();
            for item in &new[next..new_at] {
                let equals =
                    unpaired.get_mut(&identity(item, id)).filter(|_| !planted.has(Bug::MoveCopiesItem));
                match (equals.and_then(VecDeque::pop_front), entries.last_mut()) {
                    (Some(position), _) => {
                        plan.compare(position, old[position], item);
                        entries.push(GapEntry::Moved(position));
                    }
                    (None, Some(GapEntry::New(items))) => items.push(*item),
                    (None, _) => entries.push(GapEntry::New([*item].into())),
                }
            }
            if !entries.is_empty() {
                plan.gaps.push(Gap { before, entries });
            }
            before.into_iter().for_each(|position| plan.compare(position, old[position], new[new_at]));
            next = new_at + 1;
        }
        plan.removed = unpaired.into_values().flatten().collect();
        plan
    }

    fn compare(&mut self, position: usize, from: &'a str, to: &'a str) {
        if from != to && digest(from, Numbers::Exact) != digest(to, Numbers::Exact) {
            self.changed.push(ChangedItem { position, from, to });
        }
    }

    /// Turns the positions in `old` into those in `now`, the array at this node.
    ///
    /// An item is found by its whole value: the second of three equal items is the second of
    /// exactly three. The update is refused if one is not found.
    pub(super) fn locate(&mut self, old: &[&str], now: &[&str], id: &str) -> Result<(), Refusal> {
        if old == now {
            return Ok(());
        }
        self.check_new_ids(old, now, id)?;
        let value = |item: &str| digest(item, Numbers::Double);
        let mut equals: BTreeMap<u128, [Vec<usize>; 2]> =
            self.positions().map(|at| (value(old[*at]), Default::default())).collect();
        if equals.is_empty() {
            return Ok(());
        }
        for (side, items) in [old, now].into_iter().enumerate() {
            for (at, item) in items.iter().enumerate() {
                equals.entry(value(item)).and_modify(|positions| positions[side].push(at));
            }
        }
        for at in self.positions() {
            let [before, after] = &equals[&value(old[*at])];
            if before.len() != after.len() {
                return Err(Refusal::PlaceChanged);
            }
            *at = after[before.partition_point(|other| other < at)];
        }
        Ok(())
    }

    /// Refuses a new item if another one with its id has come since the read.
    fn check_new_ids(&self, old: &[&str], now: &[&str], id: &str) -> Result<(), Refusal> {
        let mut new_ids = BTreeSet::new();
        for entry in self.gaps.iter().flat_map(|gap| &gap.entries) {
            if let GapEntry::New(items) = entry {
                new_ids.extend(items.iter().map(|item| identity(item, id)).filter(|(has_id, _)| *has_id));
            }
        }
        let count =
            |items: &[&str]| items.iter().filter(|item| new_ids.contains(&identity(item, id))).count();
        if new_ids.is_empty() || count(now) <= count(old) { Ok(()) } else { Err(Refusal::PlaceChanged) }
    }

    fn positions(&mut self) -> impl Iterator<Item = &mut usize> {
        let in_gaps = self.gaps.iter_mut().flat_map(|Gap { before, entries }| {
            let moved = entries.iter_mut().filter_map(|entry| match entry {
                GapEntry::Moved(position) => Some(position),
                GapEntry::New(_) => None,
            });
            before.iter_mut().chain(moved)
        });
        self.changed.iter_mut().map(|item| &mut item.position).chain(&mut self.removed).chain(in_gaps)
    }
}

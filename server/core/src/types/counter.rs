//! The counter: a sum of increments that can be reset.
//!
//! The value is the sum of all increments that no applied reset had seen. Each origin adds to a
//! slot of its own. A reset names the last increment that its author had seen in each slot, and
//! removes only the increments up to there. A slot stores the total of all increments and the total
//! at the last reset. Both only grow in sequence, so merging two replicas takes the later one of
//! each and never adds.
//!
//! An origin never continues a spent slot. So a purge can drop the slot once every holder
//! knows that it is spent.

use super::{Refusal, Stamp, View, head_if_missing};
use crate::base::expiry::Generation;
use crate::base::id::Dot;
use crate::causal::cell::{Cell, Head, RunningTotal, Sibling, Slot, SlotId, SlotSeen, SlotUnit, TOTAL_MAX};
use crate::causal::context::Context;
use crate::causal::delta::Effect;
use crate::causal::receipt::Double;
use crate::store::rows::{self, KeyRef};
use crate::store::storage::{Read, StorageError};
use crate::value::decimal::Decimal;
use alloc::vec::Vec;

/// One operation on a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterOp {
    /// Adds a number, which may be negative.
    Increment(i64),
    /// Removes all increments that the client has seen.
    Reset,
    /// Adds a decimal to a [plain](super::plain) number. It is the only operation of its write.
    Fraction(Decimal),
}

/// The slots of a counter, as they were read or as a write leaves them.
#[derive(Default)]
pub(crate) struct Slots {
    slots: Vec<(SlotId, Slot)>,
    /// The increments that several nodes took, if a reset has to count them.
    doubles: Vec<Double>,
    /// True if the counter is a field of a map.
    of_field: bool,
}

impl Slots {
    /// Reads the slots of a counter.
    pub(crate) fn read(view: View<'_>) -> Result<Slots, StorageError> {
        if view.hides() {
            // The stored excess includes that of hidden slots.
            return Slots::read_for_reset(view);
        }
        Ok(Slots::of_field(rows::slots(view.disk, view.key_ref)?, !view.key_ref.path.is_root()))
    }

    /// Wraps slots that are in ascending order.
    pub(crate) fn of_field(slots: Vec<(SlotId, Slot)>, of_field: bool) -> Slots {
        Slots { slots, doubles: Vec::new(), of_field }
    }

    /// Reads a counter that will be reset, to know its value afterwards.
    pub(crate) fn read_for_reset(view: View<'_>) -> Result<Slots, StorageError> {
        Slots::with_doubles(view.disk, view.key_ref, rows::slots(view.disk, view.key_ref)?)
    }

    /// Reads the increments that several nodes took, for the slots of a counter.
    pub(crate) fn with_doubles(
        disk: &dyn Read,
        counter: KeyRef<'_>,
        slots: Vec<(SlotId, Slot)>,
    ) -> Result<Slots, StorageError> {
        let doubles = rows::doubles(disk, counter)?.into_iter().map(|(_, double)| double);
        let mut slots = Slots { slots, doubles: doubles.collect(), of_field: !counter.path.is_root() };
        slots.count_excess();
        Ok(slots)
    }

    /// Leaves out the slots below a generation.
    pub(crate) fn hide_below(&mut self, floor: Generation) {
        self.slots.retain(|(id, slot)| slot.generation >= floor || *id == SlotId::EXCESS);
        self.count_excess();
    }

    /// Returns the slots, ascending.
    pub(crate) fn into_vec(self) -> Vec<(SlotId, Slot)> {
        self.slots
    }

    /// Returns the value of the counter, without its fine slots.
    pub(crate) fn value(&self) -> i128 {
        let whole = self.slots.iter().filter(|(_, slot)| slot.unit == SlotUnit::Whole);
        whole.fold(0, |sum, (_, slot)| sum.saturating_add(slot.value()))
    }

    /// Returns the sum of the fine slots; `None` if all are spent.
    pub(crate) fn fine(&self) -> Option<Decimal> {
        let fine = self.slots.iter().filter(|(_, slot)| slot.unit == SlotUnit::Fine && !slot.is_spent());
        fine.map(|(_, slot)| Decimal(slot.value())).reduce(Decimal::plus)
    }

    /// Returns the sum of slots that are all fine, but for the excess; `None` if all are spent.
    pub(super) fn decimal(&self) -> Option<Decimal> {
        self.fine().map(|sum| sum.plus(Decimal(self.value())))
    }

    /// Returns the totals that a client sees when it reads the counter.
    pub(crate) fn seen(&self) -> Vec<SlotSeen> {
        let is_shown = |(id, slot): &&(SlotId, Slot)| !slot.is_spent() && *id != SlotId::EXCESS;
        let unspent = self.slots.iter().filter(is_shown);
        unspent.map(|(id, slot)| SlotSeen { id: *id, last: slot.last }).collect()
    }

    /// Returns a context that also has the totals of the slots which it covers but does not name.
    pub(crate) fn complete(&self, context: &Context) -> Context {
        let mut slots = self.seen();
        slots.retain(|slot| {
            let is_named = context.slots.binary_search_by_key(&slot.id, |named| named.id).is_ok();
            !is_named && context.seen.vector().covers(Dot::new(slot.id.origin, slot.last.seq))
        });
        slots.extend_from_slice(&context.slots);
        slots.sort_unstable_by_key(|slot| slot.id);
        Context { seen: context.seen.clone(), slots }
    }

    /// Returns the totals that a reset removes: all of them, or those that the context has seen. A
    /// context has no totals for the counters in a map, only deltas. There, a slot is reset only if
    /// the context covers its last increment.
    fn seen_by(&self, context: Option<&Context>) -> Vec<SlotSeen> {
        let Some(context) = context else { return self.seen() };
        if self.of_field {
            let mut seen = self.seen();
            // Only the vector counts: a single delta does not cover the increments before it.
            let vector = context.seen.vector();
            seen.retain(|slot| vector.covers(Dot::new(slot.id.origin, slot.last.seq)));
            return seen;
        }
        let seen_of = |(id, slot): &(SlotId, Slot)| {
            let index = context.slots.binary_search_by_key(id, |seen| seen.id).ok()?;
            let seen = context.slots[index].last;
            let last = if seen.seq < slot.last.seq { seen } else { slot.last };
            (last.seq > slot.base.seq).then_some(SlotSeen { id: *id, last })
        };
        self.slots.iter().filter_map(seen_of).collect()
    }

    /// Resets the slots, up to what the context has seen if there is one. Returns `None` if there
    /// is nothing to reset.
    pub(crate) fn reset(&mut self, context: Option<&Context>) -> Option<Effect> {
        let seen = self.seen_by(context);
        for taken in &seen {
            let index =
                self.slots.binary_search_by_key(&taken.id, |(id, _)| *id).expect("a seen slot exists");
            self.slots[index].1 = reset(self.slots[index].1, taken.last);
        }
        self.count_excess();
        (!seen.is_empty()).then_some(Effect::Reset { seen })
    }

    /// Computes the excess from the doubles, if there are any.
    fn count_excess(&mut self) {
        if !self.doubles.is_empty() {
            let excess: i128 = self.doubles.iter().filter_map(|double| double.excess(&self.slots)).sum();
            self.slots.retain(|(id, _)| *id != SlotId::EXCESS);
            self.slots.insert(0, (SlotId::EXCESS, Slot::excess(excess)));
        }
    }

    /// Returns the effects of an increment, which continues no spent slot.
    pub(super) fn add(
        &mut self,
        stamp: Stamp,
        amount: i128,
        unit: SlotUnit,
    ) -> Result<impl Iterator<Item = Effect> + use<>, Refusal> {
        Ok(self.drop_spent(stamp).into_iter().chain([self.increment(stamp, amount, unit)?]))
    }

    /// Drops the spent slots of a write's origin. Returns `None` if there are none.
    pub(super) fn drop_spent(&mut self, stamp: Stamp) -> Option<Effect> {
        let spent = self.slots.extract_if(.., |(id, slot)| id.origin == stamp.dot.origin && slot.is_spent());
        let births: Vec<Dot> = spent.map(|(id, _)| id.first_dot()).collect();
        (!births.is_empty()).then_some(Effect::Drop { births })
    }

    /// Adds an increment to the latest slot that its origin has with its generation and unit, or to
    /// a new one.
    pub(super) fn increment(
        &mut self,
        stamp: Stamp,
        amount: i128,
        unit: SlotUnit,
    ) -> Result<Effect, Refusal> {
        let Dot { origin, seq } = stamp.dot;
        let generation = stamp.generation;
        let own = self.slots.iter().rposition(|(id, slot)| {
            id.origin == origin && (slot.generation, slot.unit) == (generation, unit)
        });
        let index = own.unwrap_or_else(|| {
            let id = SlotId { origin, birth: seq };
            let index = self.slots.partition_point(|(other, _)| *other < id);
            self.slots.insert(index, (id, Slot { generation, unit, ..Slot::default() }));
            index
        });
        let (id, slot) = &mut self.slots[index];
        let total = slot.last.total.saturating_add(amount);
        if total.unsigned_abs().max(amount.unsigned_abs()) > TOTAL_MAX.unsigned_abs() {
            return Err(Refusal::CounterOverflow);
        }
        let before = core::mem::replace(&mut slot.last, RunningTotal { seq, total });
        Ok(Effect::Increment { birth: id.birth, previous: before.seq, total, amount, unit })
    }
}

/// Returns a slot after a reset up to `seen`.
pub(crate) fn reset(slot: Slot, seen: RunningTotal) -> Slot {
    if seen.seq > slot.base.seq { Slot { base: seen, ..slot } } else { slot }
}

/// Turns the operations of one write into effects, and returns the new value. `slots` is updated to
/// the state after the write.
pub(crate) fn update(
    head: &Cell<Sibling>,
    slots: &mut Slots,
    context: Option<&Context>,
    ops: &[CounterOp],
    stamp: Stamp,
) -> Result<(Vec<Effect>, i128), Refusal> {
    let is_reset = |op: &CounterOp| *op == CounterOp::Reset;
    let since_reset = ops.iter().rposition(is_reset).map_or(0, |index| index + 1);
    let amount: i128 = ops[since_reset..].iter().map(|op| op.amount()).sum();
    let before = slots.value();
    let mut effects = Vec::new();
    if ops.iter().any(is_reset) {
        effects.extend(slots.reset(context));
    }
    let after = slots.value().saturating_add(amount);
    let leaves_i64 = i64::try_from(after).is_err() && after.unsigned_abs() > before.unsigned_abs();
    if leaves_i64 {
        return Err(Refusal::CounterOverflow);
    }
    let only_removes = ops.iter().all(is_reset);
    if !only_removes && (amount != 0 || !head.has_type()) {
        effects.extend(slots.add(stamp, amount, SlotUnit::Whole)?);
    }
    if !effects.is_empty() {
        effects.splice(0..0, head_if_missing(head, Head::Counter));
    }
    Ok((effects, after))
}

impl CounterOp {
    /// Returns the whole number that the operation adds.
    pub(crate) fn amount(self) -> i128 {
        match self {
            CounterOp::Increment(by) => by.into(),
            CounterOp::Reset | CounterOp::Fraction(_) => 0,
        }
    }
}

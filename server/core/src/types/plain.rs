//! Plain keys, for clients that know no conflicts and no counters apart from strings.
//!
//! - A PUT replaces every type.
//! - **A number is its register plus its counter.** An increment leaves an integer register in
//!   place and adds to the slots. A PUT resets the slots that it has seen. Any other register hides
//!   them. Fields of a map work alike.
//! - Increments with a fraction are in fine slots. A register like `1.5` adds only these.
//! - The removal of the last member or field deletes the key.
//!
//! An increment must not convert the register: two nodes would both add it to their slots. Nor does
//! it put a head beside the register of a key: without a time, that would outlive a concurrent TTL.

use super::counter::{CounterOp, Slots};
use super::{Refusal, Stamp, Target, Write, register, removed_heads};
use crate::base::id::Dot;
use crate::causal::cell::{Cell, Head, Sibling, SlotUnit, Type};
use crate::causal::delta::Effect;
use crate::store::storage::StorageError;
use crate::value::decimal::Decimal;
use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::fmt;

/// Parses a number in the one form in which it is printed: no `+`, spaces or leading zeros.
pub fn integer(bytes: &[u8]) -> Option<i64> {
    if !matches!(bytes, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) || bytes.len() > 20 {
        return None;
    }
    core::str::from_utf8(bytes).ok()?.parse().ok()
}

/// Returns the number to which the slots add: 0 without a register, and `None` if the register is
/// not an integer.
pub(crate) fn base(head: &Cell<Sibling>) -> Option<i64> {
    register::winner(head).map_or(Some(0), |(_, register)| integer(&register.value))
}

/// True if a register with this value adds slots.
pub(crate) fn is_number(value: &[u8]) -> bool {
    integer(value).is_some() || Decimal::parse(value).is_some()
}

/// True if the slots of a key or field may add to what it shows.
pub(crate) fn adds_slots(head: &Cell<Sibling>) -> bool {
    register::winner(head).is_none_or(|(_, register)| is_number(&register.value))
}

/// The sum of a register and its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Number {
    Whole(i128),
    Fraction(Decimal),
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Whole(number) => number.fmt(f),
            Number::Fraction(number) => number.fmt(f),
        }
    }
}

/// Returns the number of a key or field; `None` if it shows its register as it is.
pub(crate) fn number(head: &Cell<Sibling>, slots: &Slots) -> Option<Number> {
    let whole = base(head).map(|base| slots.value().saturating_add(base.into()));
    let Some(fine) = slots.fine() else { return whole.map(Number::Whole) };
    let rest = whole.map(Decimal::of_whole).or_else(|| Decimal::parse(&register::winner(head)?.1.value));
    let sum = rest?.plus(fine);
    Some(sum.whole().map_or(Number::Fraction(sum), Number::Whole))
}

/// Returns the register or the number of a key or field; `None` if it has neither.
pub(crate) fn string(
    head: &Cell<Sibling>,
    slots: impl FnOnce() -> Result<Slots, StorageError>,
) -> Result<Option<Vec<u8>>, StorageError> {
    let slots = if adds_slots(head) { slots()? } else { Slots::default() };
    let Some(number) = number(head, &slots) else {
        return Ok(register::winner(head).map(|(_, register)| register.value.clone()));
    };
    let exists = head.heads().any(|(_, head)| is_string(head.key_type())) || !slots.seen().is_empty();
    Ok(exists.then(|| number.to_string().into_bytes()))
}

/// True for the types of which a string consists.
pub(crate) fn is_string(key_type: Type) -> bool {
    matches!(key_type, Type::Register | Type::Counter)
}

/// Returns the type of a write to a key or field with these types, if the rules above decide it.
pub(crate) fn type_for(
    write: &Write,
    named: Option<Type>,
    head: &Cell<Sibling>,
    types: &[Type],
) -> Option<Type> {
    let has_number = |ops: &[CounterOp]| match ops {
        [CounterOp::Fraction(_)] => adds_slots(head),
        _ => base(head).is_some(),
    };
    let chosen = match write {
        Write::Put { .. } => Type::Register,
        Write::Counter(ops) if types.iter().copied().all(is_string) && has_number(ops) => Type::Counter,
        Write::Touch => *types.first()?,
        _ => return None,
    };
    named.is_none_or(|named| named == chosen).then_some(chosen)
}

/// Turns the operations on a number into effects, and returns the new number without its
/// fraction. A reset removes the register too.
pub(super) fn count(
    Target { view, head, context, .. }: &Target<'_>,
    slots: &mut Slots,
    ops: &[CounterOp],
    stamp: Stamp,
) -> Result<(Vec<Effect>, i128), Refusal> {
    let last_reset = ops.iter().rposition(|op| *op == CounterOp::Reset);
    let mut base = base(head).unwrap_or_default();
    let mut kills = Vec::new();
    let mut effects = Vec::new();
    if last_reset.is_some() {
        kills = removed_heads(head, *context, |key_type| key_type == Type::Register);
        base = register::winner(head).filter(|(dot, _)| !kills.contains(dot)).map_or(0, |_| base);
        effects.extend(slots.reset(*context));
    }
    let increments = &ops[last_reset.map_or(0, |index| index + 1)..];
    let fine = slots.fine().unwrap_or_default().whole();
    let fraction = if let [CounterOp::Fraction(fraction)] = ops { Some(fraction.0) } else { None };
    if fine.or(fraction).is_none() {
        return Err(Refusal::WrongType { is: Type::Register });
    }
    let before = slots.value().saturating_add(base.into()).saturating_add(fine.unwrap_or(0));
    let amount: i128 = increments.iter().map(|op| op.amount()).sum();
    let after = before.saturating_add(amount);
    if i64::try_from(after).is_err() && after.unsigned_abs() > before.unsigned_abs() {
        return Err(Refusal::CounterOverflow);
    }
    if !increments.is_empty() {
        let (amount, unit) = fraction.map_or((amount, SlotUnit::Whole), |it| (it, SlotUnit::Fine));
        effects.extend(slots.add(stamp, amount, unit)?);
    }
    let stands_in = |dot: Dot| view.key_ref.path.is_root() && !kills.contains(&dot);
    let lacks_head = !head.heads().any(|(dot, head)| match head {
        Head::Register(_) => stands_in(dot),
        other => *other == Head::Counter,
    });
    if !kills.is_empty() || lacks_head && !effects.is_empty() {
        effects.insert(0, Effect::Head { kills, put: lacks_head.then(|| Head::Counter.into()) });
    }
    Ok((effects, after))
}

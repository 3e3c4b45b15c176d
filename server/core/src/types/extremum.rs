//! The maximum and the minimum: the highest and the lowest of all observed numbers.
//!
//! An observation replaces the numbers that it exceeds. An observation that exceeds none changes
//! nothing and creates no delta. So it does not protect the key from a concurrent DELETE.

use crate::base::id::Dot;
use crate::causal::cell::{Cell, Head, Sibling, Type};
use crate::causal::delta::Effect;
use alloc::vec::Vec;

/// Returns the highest or lowest number, or `None` if there is none of this type.
pub(crate) fn value(head: &Cell<Sibling>, key_type: Type) -> Option<i64> {
    best(key_type, observed(head, key_type).map(|(_, number)| number))
}

fn best(key_type: Type, numbers: impl Iterator<Item = i64>) -> Option<i64> {
    if key_type == Type::Max { numbers.max() } else { numbers.min() }
}

fn observed(head: &Cell<Sibling>, key_type: Type) -> impl Iterator<Item = (Dot, i64)> + '_ {
    head.heads().filter_map(move |(dot, head)| match (head, key_type) {
        (Head::Max(number), Type::Max) | (Head::Min(number), Type::Min) => Some((dot, *number)),
        _ => None,
    })
}

/// Turns observations into an effect, and returns the new value.
///
/// # Panics
/// Panics if `numbers` is empty.
pub(crate) fn update(head: &Cell<Sibling>, key_type: Type, numbers: &[i64]) -> (Option<Effect>, i64) {
    let number = best(key_type, numbers.iter().copied()).expect("a write has at least one operation");
    match value(head, key_type) {
        Some(now) if best(key_type, [now, number].into_iter()) == Some(now) => (None, now),
        _ => {
            let kills: Vec<Dot> = observed(head, key_type).map(|(dot, _)| dot).collect();
            let put = if key_type == Type::Max { Head::Max(number) } else { Head::Min(number) };
            (Some(Effect::Head { kills, put: Some(put.into()) }), number)
        }
    }
}

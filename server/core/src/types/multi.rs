//! The multi-value register: it keeps all concurrent writes.
//!
//! A PUT removes the values that its context has seen, and keeps the others. If there are values, a
//! PUT without a context is refused. So no value is overwritten unseen, and values do not pile up.

use super::register::has_room;
use super::{Refusal, removed_heads};
use crate::base::id::Dot;
use crate::causal::cell::{Blob, Cell, Head, Sibling, Type};
use crate::causal::context::Context;
use crate::causal::delta::Effect;

/// Returns the values with their dots, ascending by dot.
pub(crate) fn values(head: &Cell<Sibling>) -> impl Iterator<Item = (Dot, &Blob)> {
    head.heads().filter_map(|(dot, head)| match head {
        Head::Multi(blob) => Some((dot, blob)),
        _ => None,
    })
}

/// Replaces the values that the context has seen, or all values if `overwrites` is set.
///
/// # Errors
/// Returns [`Refusal::ContextRequired`] if there are values and no context, and
/// [`Refusal::TooManySiblings`] if the context is so old that too many values would remain.
pub(crate) fn put(
    head: &Cell<Sibling>,
    context: Option<&Context>,
    overwrites: bool,
    blob: Blob,
) -> Result<Effect, Refusal> {
    let context = context.filter(|_| !overwrites);
    if context.is_none() && !overwrites && values(head).next().is_some() {
        return Err(Refusal::ContextRequired);
    }
    let kills = removed_heads(head, context, |key_type| key_type == Type::Multi);
    if has_room(head, &kills, &blob.value) {
        Ok(Effect::Head { kills, put: Some(Head::Multi(blob).into()) })
    } else {
        Err(Refusal::TooManySiblings)
    }
}

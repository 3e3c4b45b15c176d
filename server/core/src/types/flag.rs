//! The flag: an enable wins over a concurrent disable.
//!
//! An enable replaces all writes of the flag with its own. A disable turns the enables that it has
//! seen into disables, and the flag is on while an enable is left. So an enable that a disable has
//! not seen survives, and a concurrent removal of the flag leaves nothing of a disable.

use super::removes_dot;
use crate::base::id::Dot;
use crate::causal::cell::{Cell, Head, Sibling};
use crate::causal::context::Context;
use crate::causal::delta::Effect;
use alloc::vec::Vec;

/// One operation on a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagOp {
    /// Switches the flag on.
    Enable,
    /// Switches the flag off.
    Disable,
}

/// Returns the state of the flag, or `None` if there is no flag.
pub(crate) fn value(head: &Cell<Sibling>) -> Option<bool> {
    let mut flags = flags(head).map(|(_, enabled)| enabled).peekable();
    flags.peek()?;
    Some(flags.any(|enabled| enabled))
}

fn flags(head: &Cell<Sibling>) -> impl Iterator<Item = (Dot, bool)> + '_ {
    head.heads().filter_map(|(dot, head)| match head {
        Head::Flag(enabled) => Some((dot, *enabled)),
        _ => None,
    })
}

/// Turns the operations of one write into an effect, and returns the new state.
pub(crate) fn update(
    head: &Cell<Sibling>,
    context: Option<&Context>,
    ops: &[FlagOp],
) -> (Option<Effect>, bool) {
    let put = |kills: Vec<Dot>, enabled| Some(Effect::Head { kills, put: Some(Head::Flag(enabled).into()) });
    if ops.last() == Some(&FlagOp::Enable) {
        // An enable replaces all writes, seen or not, because the flag is on in any case.
        return (put(flags(head).map(|(dot, _)| dot).collect(), true), true);
    }
    let (seen, unseen): (Vec<_>, Vec<_>) = flags(head).partition(|(dot, _)| removes_dot(context, *dot));
    let stays_on = unseen.iter().any(|(_, enabled)| *enabled);
    let dots: Vec<Dot> = seen.iter().filter(|(_, enabled)| *enabled).map(|(dot, _)| *dot).collect();
    let enables = ops.contains(&FlagOp::Enable);
    let creates = value(head).is_none() && enables;
    if !enables && !dots.is_empty() {
        (Some(Effect::Disable { dots }), stays_on)
    } else if creates || !dots.is_empty() {
        (put(seen.into_iter().map(|(dot, _)| dot).collect(), false), stays_on)
    } else {
        (None, stays_on)
    }
}

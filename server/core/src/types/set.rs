//! The set: an add wins over a concurrent remove.
//!
//! A member is in the set while it has a dot. An add stores a new dot and removes the dots that it
//! has seen. A remove removes the dots that it has seen. It cannot have seen the dot of a
//! concurrent add, so the member stays.

use super::{View, head_if_missing, partial_context, removes_dot};
use crate::base::id::Dot;
use crate::base::name::Member;
use crate::causal::cell::{Cell, Head, Sibling};
use crate::causal::context::Context;
use crate::causal::delta::Effect;
use crate::store::rows;
use crate::store::storage::StorageError;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// One operation on a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetOp {
    /// Adds members.
    Add(Vec<Member>),
    /// Removes members.
    Remove(Vec<Member>),
    /// Removes all members.
    Clear,
}

impl SetOp {
    /// Returns the number of members in the operation, at least 1.
    pub(crate) fn size(&self) -> usize {
        match self {
            SetOp::Add(members) | SetOp::Remove(members) => members.len().max(1),
            SetOp::Clear => 1,
        }
    }
}

/// The changes that a write made to a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetChange {
    /// Number of members that were added.
    pub added: u64,
    /// Number of members that were removed. A clear counts only the first [`COUNTED_MAX`] members.
    pub removed: u64,
    /// True if there were more members than were counted.
    pub more: bool,
}

/// Maximum number of members that a `clear` reads, to count them or to find one that its context
/// covers. A larger set is cleared all the same, and the answer has `"more":true`.
pub const COUNTED_MAX: u64 = 10_000;

/// Returns at most `members_max` members in byte order that begin with `prefix` and come after
/// `after`, and whether there are more.
pub(crate) fn members(
    view: View<'_>,
    prefix: &[u8],
    after: Option<&[u8]>,
    members_max: usize,
) -> Result<(Vec<Member>, bool), StorageError> {
    let mut members = Vec::new();
    let mut more = false;
    let from = after.unwrap_or_default();
    rows::scan_members_from(view.disk, view.origins, view.key_ref, prefix, from, &mut |member, _| {
        if after == Some(member.as_bytes()) {
            return ControlFlow::Continue(());
        }
        more = members.len() == members_max;
        if more {
            return ControlFlow::Break(());
        }
        members.push(member);
        ControlFlow::Continue(())
    })?;
    Ok((members, more))
}

/// Returns the effect that removes all members, or those that the context has seen. Returns `None`
/// if there is nothing to remove.
///
/// A context from another node may cover deltas that this replica has not applied. These are
/// ignored.
pub(crate) fn clear(view: View<'_>, context: Option<&Context>) -> Result<Option<Effect>, StorageError> {
    let Some((context, seen)) = partial_context(view, context) else {
        let any = view.parts()?.members;
        return Ok(any.then_some(Effect::Clear { seen: None }));
    };
    let mut any = false;
    let mut looked = 0;
    rows::scan_members(view.disk, view.origins, view.key_ref, &mut |_, cell| {
        looked += 1;
        any = cell.dots().any(|dot| context.covers(dot)) || looked > COUNTED_MAX;
        if any { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(any.then_some(Effect::Clear { seen: Some(seen) }))
}

/// Turns the operations of one write into effects.
pub(crate) fn update(
    view: View<'_>,
    head: &Cell<Sibling>,
    context: Option<&Context>,
    ops: &[SetOp],
) -> Result<(Vec<Effect>, SetChange), StorageError> {
    let last_clear = ops.iter().rposition(|op| *op == SetOp::Clear);
    let mut named = BTreeMap::new();
    for op in &ops[last_clear.map_or(0, |index| index + 1)..] {
        match op {
            SetOp::Add(members) => named.extend(members.iter().map(|member| (member, true))),
            SetOp::Remove(members) => named.extend(members.iter().map(|member| (member, false))),
            SetOp::Clear => unreachable!("the last clear comes before these operations"),
        }
    }
    let mut effects = Vec::new();
    let mut change = SetChange::default();
    if last_clear.is_some() {
        (change.removed, change.more) = cleared(view, context, &named)?;
        effects.extend(clear(view, context)?);
    }
    for (member, put) in named {
        let cell = rows::get_member(view.disk, view.origins, view.key_ref, member)?;
        // A context limits what a remove takes away. An add replaces all dots, seen or not, because
        // the member stays in any case.
        let kills: Vec<Dot> = cell.dots().filter(|dot| put || removes_dot(context, *dot)).collect();
        change.added += u64::from(put && cell.is_empty());
        change.removed += u64::from(!put && !cell.is_empty() && kills.len() == cell.siblings().len());
        if put || !kills.is_empty() {
            effects.push(Effect::Member { member: member.clone(), kills, put });
        }
    }
    if !effects.is_empty() {
        effects.splice(0..0, head_if_missing(head, Head::Set));
    }
    Ok((effects, change))
}

/// Counts the members that a clear removes, except for those that are named after it, and returns
/// whether there are more than are counted.
fn cleared(
    view: View<'_>,
    context: Option<&Context>,
    named: &BTreeMap<&Member, bool>,
) -> Result<(u64, bool), StorageError> {
    let mut count = 0;
    let mut looked = 0;
    let mut more = false;
    rows::scan_members(view.disk, view.origins, view.key_ref, &mut |member, cell| {
        let gone = cell.dots().all(|dot| removes_dot(context, dot)) && !named.contains_key(&member);
        more = looked == COUNTED_MAX;
        looked += 1;
        count += u64::from(gone && !more);
        if more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((count, more))
}

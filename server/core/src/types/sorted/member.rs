//! The score of a member, as its rows give it.

use super::Scored;
use crate::base::expiry::Generation;
use crate::base::id::Dot;
use crate::base::path::{Path, PathKind};
use crate::causal::cell::{Cell, Head, Sibling, SlotId};
use crate::store::rows::{self, FieldRow, KeyRef, Origins};
use crate::store::storage::{Read, StorageError};
use crate::types::View;
use crate::types::counter::Slots;
use crate::types::ordered::PAGE_BYTES_MAX;
use crate::value::decimal::Decimal;
use crate::value::score::{Keep, NAMED_BYTES_MAX, Score, ScoreText, name_of};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

/// Returns the write whose score a member has.
pub(crate) fn winner(head: &Cell<Sibling>) -> Option<(Dot, ScoreText<'_>)> {
    let writes = || {
        head.heads().filter_map(|(dot, head)| match head {
            Head::Register(register) => Some((register.hlc, dot, ScoreText::parse(&register.value)?)),
            _ => None,
        })
    };
    let (_, dot, latest) = writes().max_by_key(|(hlc, dot, _)| (*hlc, *dot))?;
    let is_common = |keep: &Keep| writes().all(|(_, _, text)| text.keep == Some(*keep));
    let best = match latest.keep.filter(is_common) {
        Some(Keep::Highest) => writes().max_by_key(|(_, _, text)| text.score),
        Some(Keep::Lowest) => writes().min_by_key(|(_, _, text)| text.score),
        None => None,
    };
    Some(best.map_or((dot, latest), |(_, dot, text)| (dot, text)))
}

/// Returns the score that a register and increments give; `None` if there are neither.
pub(super) fn sum(base: Option<Score>, increments: Option<Decimal>) -> Option<Score> {
    let base = base.or(increments.map(|_| Score::ZERO))?;
    let Some(increments) = increments.filter(|sum| sum.0 != 0) else { return Some(base) };
    let exact = Decimal::of_float(base.get()).map(|base| base.plus(increments).to_float());
    Score::new(exact.unwrap_or_else(|| base.get() + increments.to_float()))
}

fn score_of(head: &Cell<Sibling>, slots: &Slots) -> Option<Score> {
    sum(winner(head).map(|(_, text)| text.score), slots.decimal())
}

/// Returns the score of a member; `None` if the key lacks it.
pub(crate) fn score(view: View<'_>, member: &[u8]) -> Result<Option<Score>, StorageError> {
    let path = Path::ranked(name_of(member));
    Ok(score_of(&view.at(&path).head()?, &Slots::read(view.at(&path))?))
}

/// Returns the member with a name. The rest of a long one is in its head.
pub(super) fn whole_member(name: &[u8], head: &Cell<Sibling>) -> Vec<u8> {
    match (name.split_at_checked(NAMED_BYTES_MAX), winner(head)) {
        (Some((first, [_, ..])), Some((_, text))) => [first, text.rest].concat(),
        _ => name.to_vec(),
    }
}

/// Returns the scores of a member, each with the floors at which the member has it. `has_slots` is
/// false if all slots of the key's members are spent.
pub(crate) fn scores_by_floor(
    disk: &dyn Read,
    origins: &Origins,
    member: KeyRef<'_>,
    has_slots: bool,
) -> Result<Vec<(Range<Generation>, Score)>, StorageError> {
    let mut head = rows::get_head(disk, origins, member)?;
    let slots = if has_slots { rows::slots(disk, member)? } else { Vec::new() };
    let live = slots.iter().filter(|(id, slot)| *id != SlotId::EXCESS && !slot.is_spent());
    let mut generations: Vec<_> = live.map(|(_, slot)| slot.generation).collect();
    generations.extend(head.payloads().map(|sibling| sibling.generation));
    generations.sort_unstable();
    generations.dedup();
    let mut slots = match generations.len() {
        0 | 1 => Slots::of_field(slots, true),
        _ => Slots::with_doubles(disk, member, slots)?,
    };
    let mut scores = Vec::new();
    let mut floor = Generation::FIRST;
    for generation in generations {
        let next = Generation(generation.0 + 1);
        scores.extend(score_of(&head, &slots).map(|score| (floor..next, score)));
        floor = next;
        head.take(|_, sibling| sibling.generation < floor);
        slots.hide_below(floor);
    }
    Ok(scores)
}

/// Members in the order of their names, and the name at which further ones may follow.
pub(crate) type NamedPage = (Vec<Scored>, Option<Vec<u8>>);

/// Returns the members whose names are not less than `from`: at most `limit`, and fewer if they are
/// long. It needs no stored order.
pub(crate) fn members_from(view: View<'_>, from: &[u8], limit: usize) -> Result<NamedPage, StorageError> {
    let mut paths = BTreeSet::new();
    let all = view.key_ref.at(PathKind::Sorted.top());
    for of_slots in [false, true] {
        rows::scan_fields_from(view.disk, view.origins, all, of_slots, from, &mut |path, row| {
            if paths.len() > limit && paths.last().is_some_and(|last| path > *last) {
                return Ok(ControlFlow::Break(()));
            }
            if !matches!(row, FieldRow::Slot(id, slot) if id == SlotId::EXCESS || slot.is_spent()) {
                paths.insert(path);
            }
            if paths.len().saturating_sub(1) > limit {
                paths.pop_last();
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    let (mut members, mut bytes) = (Vec::new(), 0);
    for (index, path) in paths.iter().enumerate() {
        let name = path.fields()[0].as_bytes();
        if index == limit || bytes > PAGE_BYTES_MAX {
            return Ok((members, Some(name.to_vec())));
        }
        let head = view.at(path).head()?;
        if let Some(score) = score_of(&head, &Slots::read(view.at(path))?) {
            let member = whole_member(name, &head);
            bytes += member.len();
            members.push(Scored { member, score });
        }
    }
    Ok((members, None))
}

//! A trim that removes many elements and keeps fewer. It is a [wipe](crate::store::wipes) that
//! spares the rest, so it costs what it keeps, and merges like any other trim.

use super::elements::{Elements, Removal, TRIMMED_MAX};
use super::list::{ListChange, ListOp};
use super::set::SetChange;
use super::sorted::{Ranking, SortedChange, SortedOp};
use super::stream::{self, StreamChange, StreamOp};
use super::{Failure, Stamp, Target, View, Write, Written};
use crate::base::expiry::Generation;
use crate::base::path::{Field, Path, PathKind};
use crate::causal::delta::{self, Effect, SlotEnd, Spared};
use crate::store::storage::StorageError;
use crate::value::item_id::End;
use crate::value::stream_entry::EntryId;
use alloc::vec::Vec;
use core::ops::Range;

/// Maximum number of elements that such a trim keeps in a database of Redis, whose clients cannot
/// trim in steps. Elsewhere it is [`TRIMMED_MAX`]. Beyond it, elements are removed one by one.
const SPARED_MAX: u64 = 100_000;
/// Maximum bytes of the names of the members that it keeps in a sorted set. Its delta has them.
const NAMES_BYTES_MAX: usize = 4 << 20;
/// Number of a key's wipes that may wait for their purge, however small they are. A further trim is
/// a wipe only if it removes more rows than are still to be purged.
const UNPURGED_MAX: usize = 4;
/// Number of members that are read at once.
const READ_AT_ONCE: u64 = 1_000;

/// The effects of a write, and its result.
type Trimmed = (Vec<(Path, Effect)>, Written);

/// Makes a wipe of a write that only trims, if it removes more than `rows_max` elements.
pub(crate) fn by_wipe(
    target: &Target<'_>,
    write: &Write,
    rows_max: usize,
    stamp: Stamp,
) -> Result<Option<Trimmed>, Failure> {
    let view = target.view;
    if let Write::Sorted(ops) = write
        && let [SortedOp::WipeRanks(first, end)] = ops[..]
    {
        return Ok(of_sorted(view, first..end, rows_max)?);
    }
    let Some((kind, trims)) = trims(write) else { return Ok(None) };
    let all = Elements::open(view, kind)?;
    let kept = trims.into_iter().fold(0..all.count(), shortened);
    let count = kept.end - kept.start;
    let result = Removal { removed: all.count() - count, count, more: false };
    if !suits(view, kind, result, rows_max)? {
        return Ok(None);
    }
    let id = |rank| {
        all.at_end(End::Front, rank)?
            .and_then(|it| Field::from_bytes(it.as_bytes()).ok())
            .ok_or_else(|| all.wrong())
    };
    let ids = match (count, kind) {
        (1.., _) => alloc::vec![id(kept.start)?, id(kept.end - 1)?],
        (0, PathKind::List) => Vec::new(),
        // No entry has this id, so only the consumer groups are spared.
        (0, _) => alloc::vec![Field::from_bytes(&EntryId::ZERO.to_bytes()).expect("an id is short"); 2],
    };
    let mut effects = wipe(kind, ids);
    if kind == PathKind::List {
        return Ok(Some((effects, Written::List(ListChange::Removed(result).into()))));
    }
    let mut state = all.state()?;
    state.removed = state.removed.saturating_add(result.removed);
    delta::merge(&mut effects, stream::update(target, view, &[StreamOp::SetState(state)], stamp)?.0);
    Ok(Some((effects, Written::Stream(StreamChange::Removed(result)))))
}

/// Wipes the members of a sorted set with some ranks. Replicas may have other scores, so the wipe
/// names each member that stays.
fn of_sorted(view: View<'_>, ranks: Range<u64>, rows_max: usize) -> Result<Option<Trimmed>, StorageError> {
    let all = Ranking::open(view)?;
    let removed = ranks.end.min(all.count()).saturating_sub(ranks.start);
    if !suits(
        view,
        PathKind::Sorted,
        Removal { removed, count: all.count() - removed, more: false },
        rows_max,
    )? {
        return Ok(None);
    }
    let (mut names, mut bytes) = (Vec::new(), 0);
    for kept in [0..ranks.start, ranks.end..all.count()] {
        for first in kept.clone().step_by(READ_AT_ONCE as usize) {
            for place in all.places(first..kept.end.min(first + READ_AT_ONCE))? {
                let name = place
                    .split()
                    .and_then(|(_, name)| Field::from_bytes(name).ok())
                    .ok_or_else(|| all.wrong())?;
                bytes += name.as_bytes().len();
                names.push(name);
            }
            if bytes > NAMES_BYTES_MAX {
                return Ok(None);
            }
        }
    }
    names.sort_unstable();
    let change = SetChange { removed, ..SetChange::default() };
    Ok(Some((wipe(PathKind::Sorted, names), Written::Sorted(SortedChange { change, score: None }))))
}

/// True if a wipe pays for a removal, and would take no other type and no expired generation.
fn suits(
    view: View<'_>,
    kind: PathKind,
    Removal { removed, count, .. }: Removal,
    rows_max: usize,
) -> Result<bool, StorageError> {
    let count_max = removed.min(if view.is_plain { SPARED_MAX } else { TRIMMED_MAX });
    let Some(counts) = view.counts()? else { return Ok(false) };
    let shown = counts.from(view.floor);
    let records = if kind == PathKind::Stream { shown.rows_of(PathKind::Group) } else { 0 };
    let is_alone = counts.from(Generation::FIRST).rows() == shown.rows_of(kind) + records;
    // These wipes do not replace each other, so frequent trims must not run ahead of the purge.
    let is_ahead = view.rows.wiped().wipes.count_of(view.key_ref) >= UNPURGED_MAX;
    let removed_min = if is_ahead { counts.dead().min(SPARED_MAX) } else { 0 }.max(rows_max as u64);
    Ok(removed > removed_min && count <= count_max && is_alone)
}

fn wipe(kind: PathKind, names: Vec<Field>) -> Vec<(Path, Effect)> {
    let spared = (!names.is_empty()).then(|| Spared { kind, names: names.into() });
    alloc::vec![(Path::default(), Effect::Wipe { below: Generation::END, end: SlotEnd::Reset, spared })]
}

/// Returns the end and the length of each operation, if all are trims.
fn trims(write: &Write) -> Option<(PathKind, Vec<(End, u64)>)> {
    match write {
        Write::List(ops) => {
            let trim =
                |op: &ListOp| if let ListOp::Trim(end, length) = *op { Some((end, length)) } else { None };
            Some((PathKind::List, ops.iter().map(trim).collect::<Option<_>>()?))
        }
        Write::Stream(ops) => {
            let trim = |op: &StreamOp| {
                if let StreamOp::Trim(length) = *op { Some((End::Front, length)) } else { None }
            };
            Some((PathKind::Stream, ops.iter().map(trim).collect::<Option<_>>()?))
        }
        _ => None,
    }
}

/// Returns the ranks that a trim leaves.
fn shortened(ranks: Range<u64>, (end, length): (End, u64)) -> Range<u64> {
    let length = length.min(ranks.end - ranks.start);
    if end == End::Front { ranks.end - length..ranks.end } else { ranks.start..ranks.start + length }
}

//! Reading and writing lists and streams of any length, as [`super::values`] does for other types.

use super::values::{self, ITEM_BYTES};
use crate::call::{Budget, Call, Name};
use crate::error::Error;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::replica::write::{OPERATIONS_MAX, Write, Written};
use meridian_core::types::elements::{Elements, TRIMMED_MAX};
use meridian_core::types::list::{Item, ListChange, ListOp};
use meridian_core::types::stream::{StreamChange, StreamEntry, StreamOp};
use meridian_core::value::item_id::End;
use meridian_core::value::score::Place;
use std::ops::Range;

/// Number of places that are read first, and at most at once. A search often ends near its start.
const PLACES_AT_ONCE: [u64; 2] = [12, 128];

/// A function that reads an element, and counts it.
pub(super) type ReadElement<T> = fn(&Elements<'_>, &Place, &mut Budget) -> Result<T, Error>;

pub(super) fn item(list: &Elements<'_>, place: &Place, budget: &mut Budget) -> Result<Item, Error> {
    let item = list.item(place)?;
    budget.spend(1, ITEM_BYTES + item.blob.value.len()).map(|()| item)
}

pub(super) fn entry(stream: &Elements<'_>, place: &Place, budget: &mut Budget) -> Result<StreamEntry, Error> {
    counted(stream.entry(place)?, budget)
}

/// Counts an entry that was read.
pub(super) fn counted(entry: StreamEntry, budget: &mut Budget) -> Result<StreamEntry, Error> {
    let items = 3 + 2 * entry.fields.pairs().count();
    budget.spend(1, items * ITEM_BYTES + entry.fields.as_bytes().len()).map(|()| entry)
}

/// Visits the elements with these ranks from one end of them on, while `visit` returns true.
pub(super) fn visit<T>(
    all: &Elements<'_>,
    mut ranks: Range<u64>,
    from: End,
    budget: &mut Budget,
    read: ReadElement<T>,
    visit: &mut dyn FnMut(T) -> Result<bool, Error>,
) -> Result<(), Error> {
    ranks.end = ranks.end.min(all.count());
    let mut step_max = PLACES_AT_ONCE[0];
    while !ranks.is_empty() {
        let step = step_max.min(ranks.end - ranks.start);
        step_max = PLACES_AT_ONCE[1];
        let first = if from == End::Front { ranks.start } else { ranks.end - step };
        let mut places = all.places(first..first + step)?;
        if from == End::Front {
            ranks.start += step;
        } else {
            ranks.end -= step;
            places.reverse();
        }
        for place in &places {
            if !visit(read(all, place, budget)?)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns the elements with these ranks, from one end of them on.
pub(super) fn range<T>(
    all: &Elements<'_>,
    ranks: Range<u64>,
    from: End,
    budget: &mut Budget,
    read: ReadElement<T>,
) -> Result<Vec<T>, Error> {
    budget.expect(ranks.end.min(all.count()).saturating_sub(ranks.start))?;
    let mut found = Vec::new();
    visit(all, ranks, from, budget, read, &mut |element| {
        found.push(element);
        Ok(true)
    })?;
    Ok(found)
}

/// Writes a list. Returns the result of the last operations, if there are any.
pub(super) fn change_list(
    call: &mut Call<'_>,
    name: &Name,
    ops: impl IntoIterator<Item = ListOp>,
    lifetime: Lifetime,
) -> Result<Option<ListChange>, Error> {
    let mut last = None;
    for part in values::parts(ops, OPERATIONS_MAX, |op| (1, op.value().map_or(0, <[u8]>::len))) {
        let written = call.write(name, Write::List(part), Some(Type::List), lifetime)?;
        let Written::List(change) = written else { unreachable!("{written:?} is of no list") };
        last = Some(*change);
    }
    Ok(last)
}

/// Adds items at an end. Returns the length of the list.
pub(super) fn push(
    call: &mut Call<'_>,
    name: &Name,
    end: End,
    values: impl IntoIterator<Item = Blob>,
    lifetime: Lifetime,
) -> Result<u64, Error> {
    let change = change_list(call, name, values.into_iter().map(|value| ListOp::Push(end, value)), lifetime)?;
    Ok(if let Some(ListChange::Stored { count, .. }) = change { count } else { 0 })
}

/// Writes a stream. Returns the result of each part.
pub(super) fn change_stream(
    call: &mut Call<'_>,
    name: &Name,
    ops: impl IntoIterator<Item = StreamOp>,
    lifetime: Lifetime,
) -> Result<Vec<Written>, Error> {
    values::parts(ops, OPERATIONS_MAX, |op| (1, op.value().map_or(0, <[u8]>::len)))
        .map(|part| call.write(name, Write::Stream(part), Some(Type::Stream), lifetime))
        .collect()
}

/// Keeps only the elements with these ranks of a list or stream that has `count`.
pub(super) fn keep_only(
    call: &mut Call<'_>,
    name: &Name,
    of: Type,
    count: u64,
    kept: Range<u64>,
) -> Result<(), Error> {
    let length = kept.end - kept.start;
    let removed = count - length;
    if removed == 0 {
        return Ok(());
    } else if length == 0 && of == Type::List {
        return values::delete(call, name);
    }
    // A trim that keeps fewer elements than it removes is usually done with one write.
    let least = removed.min(length.max(TRIMMED_MAX));
    call.budget.spend_on_trim(least)?;
    let back = (kept.end < count).then_some(ListOp::Trim(End::Back, kept.end));
    let trims = back.into_iter().chain([ListOp::Trim(End::Front, length)]).collect();
    let left = trim_once(call, name, of, trims)?;
    if left > length {
        call.budget.spend_on_trim(removed - least)?;
    }
    trim(call, name, of, End::Back, left, kept.end)?;
    trim(call, name, of, End::Front, left.min(kept.end), length)
}

/// Removes elements at an end of a list or stream that has `count`, until `length` are left. The
/// caller has counted the work.
pub(super) fn trim(
    call: &mut Call<'_>,
    name: &Name,
    of: Type,
    end: End,
    mut count: u64,
    length: u64,
) -> Result<(), Error> {
    while count > length {
        let left = trim_once(call, name, of, vec![ListOp::Trim(end, length)])?;
        // In a rehearsal no write takes effect, so `left` does not shrink.
        count = left.min(count.saturating_sub(TRIMMED_MAX));
    }
    Ok(())
}

/// Trims as much as one write can. Returns the number of elements that are left.
fn trim_once(call: &mut Call<'_>, name: &Name, of: Type, trims: Vec<ListOp>) -> Result<u64, Error> {
    Ok(match call.write(name, Write::List(trims), Some(of), Lifetime::Usual)? {
        Written::List(change) if let ListChange::Removed(removal) = *change => removal.count,
        Written::Stream(StreamChange::Removed(removal)) => removal.count,
        written => unreachable!("{written:?} is of no trim"),
    })
}

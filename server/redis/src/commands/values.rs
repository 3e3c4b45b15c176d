//! Reading and writing values of any size. Large ones are read in pages and written in parts, so
//! that the limits of core's reads and writes do not show.

use crate::call::{Budget, Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::name::{ContentType, Member};
use meridian_core::base::path::Field;
use meridian_core::causal::cell::{Blob, Type};
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::{Write, Written};
use meridian_core::types::Refusal;
use meridian_core::types::flat::FieldValue;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::set::{SetChange, SetOp};
use meridian_core::types::sorted::{Ranking, Scored, SortedChange, SortedOp};
use std::ops::Range;
use std::sync::LazyLock;

/// Number of members or fields that are read or written at once.
const PART: usize = 250;
/// Bytes of values after which a write ends. A delta must fit into a message.
pub(super) const PART_BYTES: usize = 1 << 20;
/// Bytes that a member or field counts besides its content.
pub(super) const ITEM_BYTES: usize = 8;
/// The ranks of all elements of a collection.
pub(super) const ALL_RANKS: Range<u64> = 0..u64::MAX;

static TEXT: LazyLock<ContentType> = LazyLock::new(|| content_type("text/plain; charset=utf-8"));
static BINARY: LazyLock<ContentType> = LazyLock::new(|| content_type("application/octet-stream"));

fn content_type(text: &str) -> ContentType {
    ContentType::new(text).expect("the content type is valid")
}

/// Returns a string with a content type for readers over HTTP.
pub(crate) fn blob(value: &[u8]) -> Blob {
    let content_type = if str::from_utf8(value).is_ok() { &TEXT } else { &BINARY };
    Blob { content_type: ContentType::clone(content_type), value: value.to_vec() }
}

fn put(value: &[u8]) -> Write {
    let Blob { content_type, value } = blob(value);
    Write::Put { content_type, value }
}

/// Returns the first name after a name.
pub(crate) fn after(name: &[u8]) -> Vec<u8> {
    [name, &[0]].concat()
}

// -- reading --------------------------------------------------------------------------------------

/// Returns the string of a key; `None` if it has none.
pub(crate) fn string(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Option<Vec<u8>>, Error> {
    let string = key.string()?;
    budget.spend(0, string.as_ref().map_or(0, Vec::len))?;
    Ok(string)
}

/// Returns the string of a field; `None` if the hash lacks it.
pub(crate) fn field(
    key: &PlainKey<'_>,
    field: &Field,
    budget: &mut Budget,
) -> Result<Option<Vec<u8>>, Error> {
    budget.spend(1, 0)?;
    key.field(field)?.map(|value| field_string(value, budget)).transpose()
}

/// Returns the string of a field.
pub(crate) fn field_string(value: FieldValue, budget: &mut Budget) -> Result<Vec<u8>, Error> {
    let FieldValue::String(string) = value else { return Err(Error::WRONG_TYPE) };
    budget.spend(0, string.len())?;
    Ok(string)
}

/// Counts the name of a member, field or key that is returned.
pub(crate) fn keep(name: &[u8], budget: &mut Budget) -> Result<Vec<u8>, Error> {
    budget.spend(0, ITEM_BYTES + name.len())?;
    Ok(name.to_vec())
}

/// Visits the members of a set that are not less than `from`, while `visit` returns true.
pub(crate) fn visit_members(
    key: &PlainKey<'_>,
    mut from: Vec<u8>,
    budget: &mut Budget,
    visit: &mut dyn FnMut(Member, &mut Budget) -> Result<bool, Error>,
) -> Result<(), Error> {
    loop {
        let page = key.members(&from, PART)?;
        budget.spend(page.len(), 0)?;
        let next = page.get(PART - 1).map(|last| after(last.as_bytes()));
        for member in page {
            if !visit(member, budget)? {
                return Ok(());
            }
        }
        let Some(next) = next else { return Ok(()) };
        from = next;
    }
}

/// Visits the fields of a hash, like [`visit_members`].
pub(crate) fn visit_fields(
    key: &PlainKey<'_>,
    mut from: Vec<u8>,
    budget: &mut Budget,
    visit: &mut dyn FnMut(Field, FieldValue, &mut Budget) -> Result<bool, Error>,
) -> Result<(), Error> {
    loop {
        let (page, has_more) = key.fields(&from, PART)?;
        budget.spend(page.len(), 0)?;
        let next = page.last().filter(|_| has_more).map(|(last, _)| after(last.as_bytes()));
        for (field, value) in page {
            if !visit(field, value, budget)? {
                return Ok(());
            }
        }
        let Some(next) = next else { return Ok(()) };
        from = next;
    }
}

/// Visits the members of a sorted set by name, like [`visit_members`].
pub(crate) fn visit_scored(
    key: &PlainKey<'_>,
    from: Vec<u8>,
    budget: &mut Budget,
    visit: &mut dyn FnMut(Scored, &mut Budget) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut next = Some(from);
    while let Some(from) = next {
        let page;
        (page, next) = key.scored(&from, PART)?;
        budget.spend(page.len(), 0)?;
        for scored in page {
            if !visit(scored, budget)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns the members of a sorted set with these ranks.
pub(crate) fn ranked(
    ranking: &Ranking<'_>,
    ranks: Range<u64>,
    budget: &mut Budget,
) -> Result<Vec<Scored>, Error> {
    budget.expect(ranks.end.min(ranking.count()).saturating_sub(ranks.start))?;
    let mut members = Vec::new();
    for first in ranks.clone().step_by(16 * PART) {
        for place in ranking.places(first..ranks.end.min(first + 16 * PART as u64))? {
            let scored = ranking.member(&place)?;
            budget.spend(1, 2 * ITEM_BYTES + scored.member.len())?;
            members.push(scored);
        }
    }
    Ok(members)
}

/// Returns all members of a sorted set.
pub(crate) fn scored(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Vec<Scored>, Error> {
    let ranking = key.ranking()?;
    ranked(&ranking, 0..ranking.count(), budget)
}

/// Returns the number of fields of a hash, or of members of a set.
pub(crate) fn count(key: &PlainKey<'_>, budget: &mut Budget) -> Result<usize, Error> {
    if let Some(count) = key.items()? {
        return Ok(count as usize);
    }
    let mut count = 0;
    let mut add = || {
        count += 1;
        Ok(true)
    };
    if key.plain_type() == Some(PlainType::Hash) {
        visit_fields(key, Vec::new(), budget, &mut |_, _, _| add())?;
    } else {
        visit_members(key, Vec::new(), budget, &mut |_, _| add())?;
    }
    Ok(count)
}

/// Returns all members of a set.
pub(crate) fn members(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Vec<Member>, Error> {
    let mut members = Vec::new();
    visit_members(key, Vec::new(), budget, &mut |member, budget| {
        budget.spend(0, ITEM_BYTES + member.as_bytes().len())?;
        members.push(member);
        Ok(true)
    })?;
    Ok(members)
}

/// Returns all fields of a hash.
pub(crate) fn fields(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Vec<(Field, Vec<u8>)>, Error> {
    let mut fields = Vec::new();
    visit_fields(key, Vec::new(), budget, &mut |field, value, budget| {
        budget.spend(0, 2 * ITEM_BYTES + field.as_bytes().len())?;
        fields.push((field, field_string(value, budget)?));
        Ok(true)
    })?;
    Ok(fields)
}

// -- writing --------------------------------------------------------------------------------------

/// Replaces a key of any type by a string.
pub(crate) fn set(call: &mut Call<'_>, name: &Name, value: &[u8], lifetime: Lifetime) -> Result<(), Error> {
    replace(call, name, &|| put(value), lifetime)
}

/// Deletes a key, also one that is absent at this node: it may only have expired here.
pub(crate) fn delete(call: &mut Call<'_>, name: &Name) -> Result<(), Error> {
    replace(call, name, &|| Write::Delete, Lifetime::Usual)
}

/// Deletes a key for a command that has the event `del` if the key exists.
pub(crate) fn delete_and_notify(call: &mut Call<'_>, name: &Name) -> Result<(), Error> {
    let existed = call.exists_for_events(name)? == Some(true);
    delete(call, name)?;
    if existed {
        call.notify(name, "del");
    }
    Ok(())
}

/// Gives a key that exists a time to live, or deletes it if the time has passed.
pub(crate) fn expire(call: &mut Call<'_>, name: &Name, lifetime: Option<Lifetime>) -> Result<(), Error> {
    let Some(lifetime) = lifetime else { return delete_and_notify(call, name) };
    call.write(name, Write::Touch, None, lifetime)?;
    call.notify(name, "expire");
    Ok(())
}

/// Replaces a key by the result of a command, which has `count` elements and the keyspace `event`.
pub(crate) fn store<T>(
    call: &mut Call<'_>,
    name: &Name,
    (count, event): (usize, &'static str),
    write: impl FnOnce(&mut Call<'_>) -> Result<T, Error>,
) -> Outcome {
    if count == 0 {
        delete_and_notify(call, name)?;
    } else {
        write(call)?;
        call.notify(name, event);
    }
    Ok(Reply::count(count))
}

fn replace(
    call: &mut Call<'_>,
    name: &Name,
    write: &dyn Fn() -> Write,
    lifetime: Lifetime,
) -> Result<(), Error> {
    let mut from = Vec::new();
    loop {
        match call.write(name, write(), None, lifetime) {
            Err(Error::Refused(Refusal::TooManyCounters)) => {}
            written => return written.map(drop),
        }
        // Without stored counts there is no wipe, and one write resets only so many counters. No
        // limit stops a deletion halfway.
        let budget = std::mem::replace(&mut call.budget, Budget::new(usize::MAX, usize::MAX));
        let (mut fields, mut removals) = (Vec::new(), Vec::new());
        let visited = call.read(name, |key, budget| {
            visit_scored(key, Vec::new(), budget, &mut |scored, _| {
                removals.push(SortedOp::Remove(scored.member));
                Ok(removals.len() < meridian_core::types::map::RESETS_MAX)
            })?;
            visit_fields(key, from.clone(), budget, &mut |field, _, _| {
                fields.push(field);
                Ok(fields.len() < meridian_core::types::map::RESETS_MAX)
            })
        });
        call.budget = budget;
        visited?;
        if fields.is_empty() && removals.is_empty() {
            return Err(Refusal::TooManyCounters.into());
        }
        change_sorted(call, name, removals, Lifetime::Usual)?;
        from = fields.last().map_or(from, |last| after(last.as_bytes()));
        remove_fields(call, name, &fields)?;
    }
}

/// Adds members to a set, or removes them. Returns the number of those that it lacked, or had.
pub(crate) fn change_members(
    call: &mut Call<'_>,
    name: &Name,
    members: &[Member],
    change: fn(Vec<Member>) -> SetOp,
    lifetime: Lifetime,
) -> Result<usize, Error> {
    let mut changed = 0;
    for part in members.chunks(PART) {
        let written = call.write(name, Write::Set(vec![change(part.to_vec())]), None, lifetime)?;
        let Written::Set(SetChange { added, removed, .. }) = written else {
            unreachable!("{written:?} is of no set")
        };
        changed += added + removed;
    }
    Ok(changed as usize)
}

/// Writes a sorted set. Returns the number of members that it has gained or lost.
pub(crate) fn change_sorted(
    call: &mut Call<'_>,
    name: &Name,
    ops: Vec<SortedOp>,
    lifetime: Lifetime,
) -> Result<usize, Error> {
    let mut changed = 0;
    for part in parts(ops, PART, |op| (1, op.member().map_or(0, <[u8]>::len))) {
        let written = call.write(name, Write::Sorted(part), Some(Type::Sorted), lifetime)?;
        let Written::Sorted(SortedChange { change, .. }) = written else {
            unreachable!("{written:?} is of no sorted set")
        };
        changed += change.added + change.removed;
    }
    Ok(changed as usize)
}

/// Replaces a key of any type by a sorted set. Returns the number of its members.
pub(crate) fn set_sorted(
    call: &mut Call<'_>,
    name: &Name,
    members: Vec<Scored>,
    lifetime: Lifetime,
) -> Result<usize, Error> {
    delete(call, name)?;
    let ops = members.into_iter().map(|Scored { member, score }| SortedOp::Score(member, score, None));
    change_sorted(call, name, ops.collect(), lifetime)
}

/// Sets fields of a hash.
pub(crate) fn set_fields<V: AsRef<[u8]>>(
    call: &mut Call<'_>,
    name: &Name,
    fields: &[(Field, V)],
    lifetime: Lifetime,
) -> Result<(), Error> {
    let op = |(field, value): &(Field, V)| FieldWrite {
        path: field.clone().into(),
        named: None,
        write: put(value.as_ref()),
    };
    let size = |op: &FieldWrite| (1, if let Write::Put { value, .. } = &op.write { value.len() } else { 0 });
    parts(fields.iter().map(op), PART, size)
        .try_for_each(|part| call.write(name, Write::Map(part), None, lifetime).map(drop))
}

/// Removes fields of a hash. Returns the number of those that it had.
pub(crate) fn remove_fields(call: &mut Call<'_>, name: &Name, fields: &[Field]) -> Result<usize, Error> {
    let mut removed = 0;
    for part in fields.chunks(PART) {
        let removal =
            |field: &Field| FieldWrite { path: field.clone().into(), named: None, write: Write::Delete };
        let write = Write::Map(part.iter().map(removal).collect());
        let written = call.write(name, write, Some(Type::Map), Lifetime::Usual)?;
        let Written::Map(changed) = written else { unreachable!("{written:?} is of no map") };
        removed += changed;
    }
    Ok(removed as usize)
}

/// Divides operations into those of several writes. `size` returns the rows and the bytes of one. A
/// part ends once it has `rows_max` rows or [`PART_BYTES`].
pub(super) fn parts<T>(
    ops: impl IntoIterator<Item = T>,
    rows_max: usize,
    size: impl Fn(&T) -> (usize, usize),
) -> impl Iterator<Item = Vec<T>> {
    let mut ops = ops.into_iter();
    std::iter::from_fn(move || {
        let (mut part, mut rows, mut bytes) = (Vec::new(), 0, 0);
        while rows < rows_max
            && bytes < PART_BYTES
            && let Some(op) = ops.next()
        {
            let (own_rows, own_bytes) = size(&op);
            rows += own_rows;
            bytes += own_bytes;
            part.push(op);
        }
        (!part.is_empty()).then_some(part)
    })
}

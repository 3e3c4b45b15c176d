//! The commands on HyperLogLogs. They also take a string in which Redis has kept one, as SET
//! leaves it. The first write turns that into a HyperLogLog that merges.

use super::content::{Content, SKETCH_ROWS};
use super::values;
use crate::call::{Budget, Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::{Write, Written};
use meridian_core::value::sketch::Sketch;

fn sketch(key: &PlainKey<'_>, budget: &mut Budget) -> Result<Sketch, Error> {
    budget.spend(SKETCH_ROWS, 0)?;
    if key.plain_type() == Some(PlainType::Distinct) {
        return Ok(key.sketch()?);
    }
    let parsed = values::string(key, budget)?.and_then(|string| Sketch::from_string_form(&string));
    parsed.ok_or(Error::of("WRONGTYPE Key is not a valid HyperLogLog string value."))
}

fn union(call: &mut Call<'_>, keys: &[Name]) -> Result<Sketch, Error> {
    let mut all = Sketch::default();
    for name in keys {
        call.may_read(name)?;
        if let Some(next) = call.read_as(name, PlainType::String, sketch)? {
            all = Sketch::union([all, next]);
        }
    }
    Ok(all)
}

/// Adds the members of a sketch to a key. Returns true if that changes it. If it `converts`, a
/// string becomes a HyperLogLog also without a change.
fn add(call: &mut Call<'_>, name: &Name, added: Sketch, converts: bool) -> Result<bool, Error> {
    let string = call.prepare(name, PlainType::String, |key, budget| {
        let is_string = key.plain_type() == Some(PlainType::String);
        is_string.then(|| Ok((sketch(key, budget)?, key.expiry()))).transpose()
    })?;
    if let Some((old, expiry)) = string.flatten() {
        let new = Sketch::union([old.clone(), added]);
        let is_changed = new != old;
        if is_changed || converts {
            Content::Distinct(new).store(call, name, expiry)?;
        }
        return Ok(is_changed);
    }
    let written =
        call.write(name, Write::Distinct { added, estimates: false }, Some(Type::Distinct), Lifetime::Usual)?;
    Ok(matches!(written, Written::Distinct(change) if change.is_changed))
}

pub(crate) fn pfadd(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    call.budget.spend(words.len().min(SKETCH_ROWS), 0)?;
    let is_changed = add(call, &keys[0], Sketch::of(words[2..].iter().map(Vec::as_slice)), false)?;
    if is_changed {
        call.notify(&keys[0], "pfadd");
    }
    Ok(is_changed.into())
}

pub(crate) fn pfcount(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    union(call, keys).map(|all| Reply::count(all.estimate() as usize))
}

pub(crate) fn pfmerge(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let all = union(call, keys)?;
    add(call, &keys[0], all, true)?;
    call.notify(&keys[0], "pfadd");
    Ok(Reply::OK)
}

//! The commands on hashes.

use super::arguments::{self, integer, is};
use super::{fractions, values};
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::path::Field;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::PlainType;
use meridian_core::replica::write::Write;
use meridian_core::types::counter::CounterOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::types::{Refusal, plain};
use std::collections::BTreeSet;

fn read(call: &mut Call<'_>, name: &Name, field: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let field = Field::from_bytes(field)?;
    Ok(call.read_as(name, PlainType::Hash, |key, budget| values::field(key, &field, budget))?.flatten())
}

fn parse_fields(words: &[Vec<u8>]) -> Result<Vec<Field>, Error> {
    words.iter().map(|word| Ok(Field::from_bytes(word)?)).collect()
}

pub(crate) fn hget(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    Ok(read(call, &keys[0], &words[2])?.into())
}

pub(crate) fn hexists(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    Ok(read(call, &keys[0], &words[2])?.is_some().into())
}

pub(crate) fn hstrlen(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(read(call, &keys[0], &words[2])?.unwrap_or_default().len()))
}

pub(crate) fn hmget(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let fields = parse_fields(&words[2..])?;
    let values = call.read_as(&keys[0], PlainType::Hash, |key, budget| {
        fields.iter().map(|field| values::field(key, field, budget).map(Reply::from)).collect()
    })?;
    Ok(Reply::Array(values.unwrap_or_else(|| vec![Reply::Null; fields.len()])))
}

pub(crate) fn hgetall(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let fields = call.read_as(&keys[0], PlainType::Hash, values::fields)?.into_iter().flatten();
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::bulk(field.as_bytes()), Reply::Bulk(value))).collect()))
}

pub(crate) fn hvals(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let fields = call.read_as(&keys[0], PlainType::Hash, values::fields)?.into_iter().flatten();
    Ok(Reply::Array(fields.map(|(_, value)| Reply::Bulk(value)).collect()))
}

pub(crate) fn hkeys(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let mut names = Vec::new();
    call.read_as(&keys[0], PlainType::Hash, |key, budget| {
        values::visit_fields(key, Vec::new(), budget, &mut |field, _, budget| {
            names.push(Reply::Bulk(values::keep(field.as_bytes(), budget)?));
            Ok(true)
        })
    })?;
    Ok(Reply::Array(names))
}

pub(crate) fn hlen(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(call.read_as(&keys[0], PlainType::Hash, values::count)?.unwrap_or(0)))
}

/// Runs HSET, HMSET and HSETNX.
pub(crate) fn hset(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (pairs, []) = words[2..].as_chunks::<2>() else { return Err(Error::arity(&arguments::name(words))) };
    let mut fields = Vec::with_capacity(pairs.len());
    for [field, value] in pairs {
        call.terms.check_value(value.len())?;
        fields.push((Field::from_bytes(field)?, value));
    }
    call.budget.spend(fields.len(), words.iter().map(Vec::len).sum())?;
    let named: BTreeSet<&Field> = fields.iter().map(|(field, _)| field).collect();
    let existing = call.prepare(&keys[0], PlainType::Hash, |key, _| {
        named.iter().map(|field| Ok(usize::from(key.field(field)?.is_some()))).sum::<Result<usize, Error>>()
    })?;
    let added = named.len() - existing.unwrap_or(0);
    if added > 0 || !is(&words[0], "hsetnx") {
        values::set_fields(call, &keys[0], &fields, Lifetime::Usual)?;
        call.notify(&keys[0], "hset");
    }
    Ok(if is(&words[0], "hmset") { Reply::OK } else { Reply::count(added) })
}

pub(crate) fn hdel(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let fields = parse_fields(&words[2..])?;
    call.budget.spend(fields.len(), 0)?;
    call.prepare(&keys[0], PlainType::Hash, |_, _| Ok(()))?;
    let removed = values::remove_fields(call, &keys[0], &fields)?;
    call.notify_removal(&keys[0], "hdel", removed)?;
    Ok(Reply::count(removed))
}

pub(crate) fn hincrby(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let amount = integer(&words[3])?;
    let field = Field::from_bytes(&words[2])?;
    let old =
        call.prepare(&keys[0], PlainType::Hash, |key, budget| values::field(key, &field, budget))?.flatten();
    let old = old
        .map_or(Some(0), |old| plain::integer(&old))
        .ok_or(Error::of("ERR hash value is not an integer"))?;
    let sum = old.checked_add(amount).ok_or(Refusal::CounterOverflow)?;
    let write = Write::Counter(vec![CounterOp::Increment(amount)]);
    let ops = vec![FieldWrite { path: field.clone().into(), named: None, write }];
    match call.write(&keys[0], Write::Map(ops), None, Lifetime::Usual) {
        // Fractions have made a whole number of a register like `1.5`.
        Err(Error::Refused(Refusal::WrongType { is: Type::Register })) => {
            fractions::add(call, &keys[0], Some(field), old.to_string().as_bytes(), &words[3])?;
        }
        written => drop(written?),
    }
    call.notify(&keys[0], "hincrby");
    Ok(Reply::Integer(sum))
}

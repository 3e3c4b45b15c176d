//! The command on bounded counters. GET and MGET read them.

use super::arguments::integer;
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::causal::cell::Type;
use meridian_core::query::plain_key::PlainType;
use meridian_core::replica::write::{Write, Written};
use meridian_core::types::counter::CounterOp;

pub(crate) fn incrby(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let amount = integer(&words[2])?;
    call.prepare(&keys[0], PlainType::Bounded, |_, _| Ok(()))?;
    let value = add(call, &keys[0], amount)?;
    call.notify(&keys[0], "incrby");
    // Concurrent increments may have taken the value beyond 64 bits.
    Ok(value.try_into().map_or_else(|_| Reply::bulk(value.to_string()), Reply::Integer))
}

/// Adds to a counter, and returns its value.
pub(super) fn add(call: &mut Call<'_>, name: &Name, amount: i64) -> Result<i128, Error> {
    let write = Write::Counter(vec![CounterOp::Increment(amount)]);
    match call.write(name, write, Some(Type::Bounded), Lifetime::Usual)? {
        Written::Bounded(value) => Ok(value),
        written => unreachable!("{written:?} is of no bounded counter"),
    }
}

//! Increments with a fraction. They are decimals with 17 places, which add up across nodes. Beyond
//! that range, an increment sets the result.

use super::arguments::float;
use super::values;
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::Lifetime;
use meridian_core::base::path::Field;
use meridian_core::query::plain_key::PlainType;
use meridian_core::replica::write::Write;
use meridian_core::types::Refusal;
use meridian_core::types::counter::CounterOp;
use meridian_core::types::map::FieldWrite;
use meridian_core::value::decimal::Decimal;

pub(crate) fn incrbyfloat(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let old = call.prepare(&keys[0], PlainType::String, values::string)?.flatten();
    let sum = add(call, &keys[0], None, old.as_deref().unwrap_or(b"0"), &words[2])?;
    call.notify(&keys[0], "incrbyfloat");
    Ok(Reply::bulk(sum))
}

pub(crate) fn hincrbyfloat(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    if float(&words[3])?.is_infinite() {
        return Err(Error::of("ERR value is NaN or Infinity"));
    }
    let field = Field::from_bytes(&words[2])?;
    let old =
        call.prepare(&keys[0], PlainType::Hash, |key, budget| values::field(key, &field, budget))?.flatten();
    let old = old.as_deref().unwrap_or(b"0");
    float(old).or(Err(Error::of("ERR hash value is not a float")))?;
    let sum = add(call, &keys[0], Some(field), old, &words[3])?;
    call.notify(&keys[0], "hincrbyfloat");
    Ok(Reply::bulk(sum))
}

/// Adds a number to a key or a field whose value is `old`. Returns the sum.
pub(super) fn add(
    call: &mut Call<'_>,
    name: &Name,
    field: Option<Field>,
    old: &[u8],
    by: &[u8],
) -> Result<String, Error> {
    let rough = float(old)? + float(by)?;
    if !rough.is_finite() {
        return Err(Error::of("ERR increment would produce NaN or Infinity"));
    }
    call.budget.spend(1, 0)?;
    let exact = Decimal::parse(old).zip(Decimal::parse(by));
    let sum = exact.map_or_else(|| rough.to_string(), |(old, by)| old.plus(by).to_string());
    if let Some((_, by)) = exact {
        let mut write = Write::Counter(vec![CounterOp::Fraction(by)]);
        if let Some(field) = &field {
            write = Write::Map(vec![FieldWrite { path: field.clone().into(), named: None, write }]);
        }
        match call.write(name, write, None, Lifetime::Keep(None)) {
            Err(Error::Refused(Refusal::CounterOverflow)) => {}
            written => return written.map(|_| sum),
        }
    }
    match field {
        Some(field) => values::set_fields(call, name, &[(field, &sum)], Lifetime::Usual)?,
        None => values::set(call, name, sum.as_bytes(), Lifetime::Keep(None))?,
    }
    Ok(sum)
}

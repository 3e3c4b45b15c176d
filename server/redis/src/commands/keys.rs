//! The commands on keys of any type.

use super::arguments::{self, TimeForm, integer, is, until};
use super::values;
use crate::call::{Call, Name, Outcome};
use crate::error::{Error, quoted};
use crate::reply::Reply;
use meridian_core::base::codec::Encode as _;
use meridian_core::base::expiry::{ClusterTime, Lifetime};
use meridian_core::query::plain_key::PlainType;
use meridian_core::replica::write::Write;

/// Returns the name of a type. A type that Redis lacks has its own name.
pub(crate) fn type_name(plain_type: PlainType) -> &'static str {
    match plain_type {
        PlainType::String | PlainType::Distinct => "string",
        PlainType::Hash => "hash",
        PlainType::Set => "set",
        PlainType::Sorted => "zset",
        PlainType::List => "list",
        PlainType::Stream => "stream",
        PlainType::Bounded => "bounded",
        PlainType::Json => "ReJSON-RL",
        PlainType::Other(other) => other.as_str(),
    }
}

/// Returns the expiry time of a key that exists.
fn expiry(call: &mut Call<'_>, name: &Name) -> Result<Option<Option<ClusterTime>>, Error> {
    call.read(name, |key, _| Ok(key.plain_type().map(|_| key.expiry())))
}

/// Returns the form of time that the name of a command implies.
fn time_form(words: &[Vec<u8>]) -> TimeForm {
    let name = arguments::name(words);
    let unit_ms = if name.starts_with('p') { 1 } else { 1_000 };
    TimeForm { unit_ms, is_absolute: name.ends_with("at") || name.ends_with("time") }
}

pub(crate) fn del(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let mut deleted = 0;
    for name in keys {
        deleted += usize::from(call.exists(name)?);
        values::delete_and_notify(call, name)?;
    }
    Ok(Reply::count(deleted))
}

pub(crate) fn exists(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    keys.iter().map(|name| call.exists(name).map(usize::from)).sum::<Result<_, _>>().map(Reply::count)
}

pub(crate) fn key_type(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    call.read(&keys[0], |key, _| Ok(Reply::status(key.plain_type().map_or("none", type_name))))
}

/// Returns a mark for each key. The connection keeps the marks for EXEC.
pub(crate) fn watch(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let marks = keys.iter().map(|name| call.read(name, |key, _| Ok(Reply::Bulk(key.mark().to_bytes()))));
    marks.collect::<Result<_, _>>().map(Reply::Array)
}

/// Runs TTL, PTTL, EXPIRETIME and PEXPIRETIME.
pub(crate) fn ttl(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let TimeForm { unit_ms, is_absolute } = time_form(words);
    let base_ms = if is_absolute { 0 } else { call.now().0 };
    Ok(Reply::Integer(match expiry(call, &keys[0])? {
        None => -2,
        Some(None) => -1,
        Some(Some(time)) => (time.0.saturating_sub(base_ms).cast_signed() + unit_ms / 2) / unit_ms,
    }))
}

/// Runs EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
pub(crate) fn expire(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    const OPTIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];
    if let Some(other) = words[3..].iter().find(|word| !OPTIONS.iter().any(|option| is(word, option))) {
        return Err(format!("ERR Unsupported option {}", quoted(other)).into());
    }
    let [nx, xx, gt, lt] = OPTIONS.map(|option| words[3..].iter().any(|word| is(word, option)));
    if nx && (xx || gt || lt) {
        return Err(Error::of("ERR NX and XX, GT or LT options at the same time are not compatible"));
    } else if gt && lt {
        return Err(Error::of("ERR GT and LT options at the same time are not compatible"));
    }
    let time_ms = time_form(words).time_ms(integer(&words[2])?, call.now(), words)?;
    let Some(present) = expiry(call, &keys[0])? else { return Ok(false.into()) };
    let is_refused = match present.map(|present| present.0.cast_signed()) {
        None => xx || gt,
        Some(present_ms) => nx || gt && time_ms <= present_ms || lt && time_ms >= present_ms,
    };
    if !is_refused {
        values::expire(call, &keys[0], until(time_ms, call.now()))?;
    }
    Ok((!is_refused).into())
}

pub(crate) fn persist(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let expires = expiry(call, &keys[0])?.flatten().is_some();
    if expires {
        call.write(&keys[0], Write::Touch, None, Lifetime::Unlimited)?;
        call.notify(&keys[0], "persist");
    }
    Ok(expires.into())
}

//! The commands on strings and numbers.

use super::arguments::{self, TimeForm, integer, is};
use super::{fractions, values};
use crate::call::{Call, Name, Outcome};
use crate::error::Error;
use crate::reply::Reply;
use meridian_core::base::expiry::{ClusterTime, Lifetime};
use meridian_core::query::feed::FeedSource;
use meridian_core::query::plain_key::{PlainKey, PlainType};
use meridian_core::replica::write::{Write, Written};
use meridian_core::types::counter::CounterOp;
use meridian_core::types::{Refusal, plain};

/// The lifetime of a write that leaves the expiry time as it is.
const KEEP: Lifetime = Lifetime::Keep(None);
/// Time by which the clocks of two homes of a queue database may differ, in milliseconds.
const SKEW_MS_MAX: u64 = 1_000;

pub(super) fn read(call: &mut Call<'_>, name: &Name) -> Result<Option<Vec<u8>>, Error> {
    Ok(call.read_as(name, PlainType::String, values::string)?.flatten())
}

/// Reads the old value for a write that shows it.
fn read_old(call: &mut Call<'_>, name: &Name) -> Result<Option<Vec<u8>>, Error> {
    call.may_read(name)?;
    read(call, name)
}

pub(super) fn write(call: &mut Call<'_>, name: &Name, value: &[u8], lifetime: Lifetime) -> Result<(), Error> {
    call.terms.check_value(value.len())?;
    call.budget.spend(1, value.len())?;
    values::set(call, name, value, lifetime)
}

/// Reads a string for a write that changes a part of it, and returns the lifetime of that write.
pub(super) fn read_for_change(call: &mut Call<'_>, name: &Name) -> Result<(Vec<u8>, Lifetime), Error> {
    Ok(read(call, name)?.map_or((Vec::new(), Lifetime::Usual), |old| (old, KEEP)))
}

/// Appends zeros to a string that is shorter than `length`.
pub(super) fn extend(call: &Call<'_>, string: &mut Vec<u8>, length: usize) -> Result<(), Error> {
    call.terms.check_value(length)?;
    string.resize(length.max(string.len()), 0);
    Ok(())
}

pub(crate) fn get(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    call.read(&keys[0], |key, budget| match values::string(key, budget)? {
        None if key.plain_type().is_some() => Err(Error::WRONG_TYPE),
        string => Ok(string.into()),
    })
}

pub(crate) fn mget(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let values = keys.iter().map(|name| call.read(name, values::string).map(Reply::from));
    values.collect::<Result<_, _>>().map(Reply::Array)
}

pub(crate) fn strlen(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    Ok(Reply::count(read(call, &keys[0])?.unwrap_or_default().len()))
}

pub(crate) fn getrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let start = integer(&words[2])?;
    let end = integer(&words[3])?;
    let value = read(call, &keys[0])?.unwrap_or_default();
    let index = |given: i64| {
        if given < 0 { value.len().saturating_add_signed(given as isize) } else { given as usize }
    };
    let is_empty = start < 0 && end < 0 && start > end;
    let range = value.get(index(start)..value.len().min(index(end).saturating_add(1)));
    Ok(Reply::bulk(range.filter(|_| !is_empty).unwrap_or_default()))
}

/// The options of SET and GETEX.
#[derive(Default)]
struct Options<'a> {
    /// True for XX, and false for NX.
    must_exist: Option<bool>,
    gets: bool,
    /// True for KEEPTTL of SET, and for PERSIST of GETEX.
    has_flag: bool,
    time: Option<(TimeForm, &'a [u8])>,
}

impl<'a> Options<'a> {
    fn parse(words: &'a [Vec<u8>], is_set: bool) -> Result<Self, Error> {
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let form = TimeForm::of_option(word);
            if is_set && (is(word, "nx") || is(word, "xx")) && options.must_exist != Some(is(word, "nx")) {
                options.must_exist = Some(is(word, "xx"));
            } else if is_set && is(word, "get") {
                options.gets = true;
            } else if is(word, if is_set { "keepttl" } else { "persist" }) && options.time.is_none() {
                options.has_flag = true;
            } else if let Some(form) = form
                && !options.has_flag
                && options.time.is_none_or(|(earlier, _)| earlier == form)
            {
                options.time = Some((form, words.next().ok_or(Error::SYNTAX)?));
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }
}

pub(crate) fn set(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let name = &keys[0];
    let Options { must_exist, gets, has_flag, time } = Options::parse(&words[3..], true)?;
    let lifetime = match time {
        Some((form, time)) => form.lifetime(time, call.now(), words)?,
        None => Some(if has_flag { KEEP } else { Lifetime::Usual }),
    };
    let old = gets.then(|| read_old(call, name)).transpose()?;
    if let Some(must_exist) = must_exist
        && call.exists(name)? != must_exist
    {
        return Ok(old.flatten().into());
    } else if must_exist == Some(false)
        && let Some(holder) = lock_of_earlier_clock(call, name)?
    {
        return Ok(gets.then_some(holder).into());
    }
    match lifetime {
        // What is left of an absent key has no time to keep.
        Some(KEEP) if !call.exists(name)? => write(call, name, &words[2], Lifetime::Usual)?,
        Some(lifetime) => write(call, name, &words[2], lifetime)?,
        None => values::delete(call, name)?,
    }
    call.notify(name, "set");
    if time.is_some() {
        call.notify(name, "expire");
    }
    if lifetime.is_none() {
        call.notify(name, "expired");
    }
    Ok(old.map_or(Reply::OK, Reply::from))
}

/// Returns the value of a key that has just expired here, if that need not be so by the clock that
/// set its time. Its holder may still rely on it as a lock.
fn lock_of_earlier_clock(call: &mut Call<'_>, name: &Name) -> Result<Option<Vec<u8>>, Error> {
    if call.queue.is_none() {
        return Ok(None);
    }
    let (own, bucket) = (call.writer().steady_since(name.shard), call.bucket());
    let earlier = ClusterTime(call.now().0.saturating_sub(SKEW_MS_MAX));
    call.read_shard(name.shard, |source, budget| {
        if !PlainKey::open(source, bucket, &name.key)?.has_expired_for_other(own, earlier) {
            return Ok(None);
        }
        values::string(&PlainKey::open(FeedSource { now: earlier, ..source }, bucket, &name.key)?, budget)
    })
}

pub(crate) fn setex(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let form = if is(&words[0], "setex") { TimeForm::EX } else { TimeForm::PX };
    let lifetime =
        form.lifetime(&words[2], call.now(), words)?.expect("a positive time from now has not passed");
    write(call, &keys[0], &words[3], lifetime)?;
    call.notify(&keys[0], "set");
    call.notify(&keys[0], "expire");
    Ok(Reply::OK)
}

pub(crate) fn getset(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let old = read_old(call, &keys[0])?;
    write(call, &keys[0], &words[2], Lifetime::Usual)?;
    call.notify(&keys[0], "set");
    Ok(old.into())
}

pub(crate) fn getdel(call: &mut Call<'_>, keys: &[Name], _: &[Vec<u8>]) -> Outcome {
    let old = read_old(call, &keys[0])?;
    values::delete_and_notify(call, &keys[0])?;
    Ok(old.into())
}

pub(crate) fn getex(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let name = &keys[0];
    let Options { has_flag, time, .. } = Options::parse(&words[2..], false)?;
    let Some(value) = read_old(call, name)? else { return Ok(Reply::Null) };
    match time.map(|(form, time)| form.lifetime(time, call.now(), words)).transpose()? {
        Some(lifetime) => values::expire(call, name, lifetime)?,
        None if has_flag => {
            let expires = call.read(name, |key, _| Ok(key.expiry().is_some()))?;
            call.write(name, Write::Touch, None, Lifetime::Unlimited)?;
            if expires {
                call.notify(name, "persist");
            }
        }
        None => {}
    }
    Ok(Reply::Bulk(value))
}

pub(crate) fn mset(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let values = new_values(call, words)?;
    call.budget.spend(keys.len(), values.clone().map(Vec::len).sum())?;
    for (name, value) in keys.iter().zip(values) {
        values::set(call, name, value, Lifetime::Usual)?;
        call.notify(name, "set");
    }
    Ok(Reply::OK)
}

pub(crate) fn msetnx(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    drop(new_values(call, words)?);
    for name in keys {
        if call.exists(name)? || lock_of_earlier_clock(call, name)?.is_some() {
            return Ok(false.into());
        }
    }
    mset(call, keys, words).map(|_| true.into())
}

/// Checks the values of pairs of a key and a value, and returns them.
fn new_values<'a>(
    call: &Call<'_>,
    words: &'a [Vec<u8>],
) -> Result<impl Iterator<Item = &'a Vec<u8>> + Clone + use<'a>, Error> {
    if words.len().is_multiple_of(2) {
        return Err(Error::arity(&arguments::name(words)));
    }
    let values = words[2..].iter().step_by(2);
    values.clone().try_for_each(|value| call.terms.check_value(value.len()))?;
    Ok(values)
}

pub(crate) fn append(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let (mut value, lifetime) = read_for_change(call, &keys[0])?;
    value.extend_from_slice(&words[2]);
    write(call, &keys[0], &value, lifetime)?;
    call.notify(&keys[0], "append");
    Ok(Reply::count(value.len()))
}

pub(crate) fn setrange(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let offset = usize::try_from(integer(&words[2])?).or(Err(Error::of("ERR offset is out of range")))?;
    let (mut value, lifetime) = read_for_change(call, &keys[0])?;
    if let part @ [_, ..] = &words[3][..] {
        extend(call, &mut value, offset + part.len())?;
        value[offset..][..part.len()].copy_from_slice(part);
        write(call, &keys[0], &value, lifetime)?;
        call.notify(&keys[0], "setrange");
    }
    Ok(Reply::count(value.len()))
}

pub(crate) fn incr(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    add(call, &keys[0], words.get(2).map_or(Ok(1), |word| integer(word))?)
}

pub(crate) fn decr(call: &mut Call<'_>, keys: &[Name], words: &[Vec<u8>]) -> Outcome {
    let amount = words.get(2).map_or(Ok(1), |word| integer(word))?;
    add(call, &keys[0], amount.checked_neg().ok_or(Error::of("ERR decrement would overflow"))?)
}

fn add(call: &mut Call<'_>, name: &Name, amount: i64) -> Outcome {
    call.budget.spend(1, 0)?;
    let increment = |call: &mut Call<'_>| {
        call.write(name, Write::Counter(vec![CounterOp::Increment(amount)]), None, KEEP)
    };
    let written = match increment(call) {
        // The key has other types, which it may not show.
        Err(Error::Refused(Refusal::WrongType { .. } | Refusal::TypeConflict { .. })) => {
            let old = call.prepare(name, PlainType::String, values::string)?.flatten().unwrap_or(b"0".into());
            let sum = plain::integer(&old).ok_or(Error::NOT_INTEGER)?.checked_add(amount);
            match increment(call) {
                // Fractions have made a whole number of a register like `1.5`.
                Err(Error::Refused(Refusal::WrongType { .. })) => {
                    let sum = sum.ok_or(Refusal::CounterOverflow)?;
                    fractions::add(call, name, None, &old, amount.to_string().as_bytes())?;
                    Written::Counter(sum.into())
                }
                written => written?,
            }
        }
        written => written?,
    };
    let Written::Counter(sum) = written else { unreachable!("{written:?} is of no counter") };
    call.notify(name, "incrby");
    // Concurrent increments may have taken the number beyond 64 bits.
    Ok(i64::try_from(sum).map_or_else(|_| Reply::bulk(sum.to_string()), Reply::Integer))
}
